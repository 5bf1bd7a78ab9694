//! Configuration: `/v1/namespaces/{ns}/config`, `…/history`, `…/diff`, `…/rollback`, `…/txn`, `…/batch`
//! and `…/schema`.
//!
//! - Items: [`ConfigItem`], [`ConfigList`] and [`ETag`].
//! - History, diffs and rollbacks: [`ConfigHistory`], [`ConfigDiff`] and [`RollbackRequest`].
//! - Writes that are fenced by a lock or an election: [`WriteGuard`].
//! - Atomic conditional writes to several keys: [`TxnRequest`] and [`TxnAnswer`].
//! - Many keys at once: [`BatchRequest`], [`PrefixDiff`] and [`PrefixHistory`].
//! - How much history is kept, and erasing: [`Retention`] and [`EraseRequest`].
//! - Schemas: [`ConfigSchema`] and [`SchemaViolation`].

mod batch;
mod guard;
mod history;
mod item;
mod prefix;
mod retention;
mod schema;
mod secret;
mod txn;
pub(crate) mod value;
mod znodes;

pub use batch::{BatchPut, BatchRequest, BatchResult};
pub use guard::{InvalidWriteGuard, WriteGuard};
pub use history::{
    AnnotatedHistory, AnnotatedVersion, ChangeNote, ConfigDiff, ConfigHistory, ConfigVersion, ConfigWrite,
    DeletedVersion, RollbackRequest, WrittenVersion,
};
pub use item::{ConfigItem, ConfigList, ETag, InvalidETag};
pub use prefix::{KeyChange, PrefixDiff, PrefixHistory, PrefixRevision};
pub use retention::{EraseRequest, EraseResult, Retention, RetentionChange};
pub use schema::{ConfigSchema, SchemaList, SchemaReport, SchemaViolation};
pub use secret::{SecretMark, SecretPrefixes};
pub use txn::{
    CompareOp, RevisionTarget, TxnAnswer, TxnCompare, TxnDeleted, TxnKey, TxnOp, TxnPut, TxnRead, TxnRequest,
    TxnResult,
};
pub use znodes::{Znode, ZnodeImport, ZnodeImportId};

pub(crate) use item::decimal;
