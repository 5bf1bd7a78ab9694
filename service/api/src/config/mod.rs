//! Configuration: `/v1/namespaces/{ns}/config`, `…/history`, `…/diff`, `…/rollback` and `…/txn`.
//!
//! - Items: [`ConfigItem`], [`ConfigList`] and [`ETag`].
//! - History, diffs and rollbacks: [`ConfigHistory`], [`ConfigDiff`] and [`RollbackRequest`].
//! - Writes that are fenced by a lock or an election: [`WriteGuard`].
//! - Atomic conditional writes to several keys: [`TxnRequest`] and [`TxnAnswer`].

mod guard;
mod history;
mod item;
mod txn;
pub(crate) mod value;

pub use guard::{InvalidWriteGuard, WriteGuard};
pub use history::{
    ConfigDiff, ConfigHistory, ConfigVersion, ConfigWrite, DeletedVersion, RollbackRequest, WrittenVersion,
};
pub use item::{ConfigItem, ConfigList, ETag, InvalidETag};
pub use txn::{
    CompareOp, RevisionTarget, TxnAnswer, TxnCompare, TxnDeleted, TxnKey, TxnOp, TxnPut, TxnRead, TxnRequest,
    TxnResult,
};

pub(crate) use item::decimal;
