//! The semantics of etcd's API. An etcd key is a config key, and a lease is a session.
//!
//! The outcome of a transaction has no values. The node that responds reads them from the retained versions.

mod apply;
mod command;
mod locks;
mod plan;
mod read;
pub(crate) mod snapshot;
mod span;

pub use command::{
    EtcdCommand, EtcdCompare, EtcdLimit, EtcdOp, EtcdOutcome, EtcdPut, EtcdRange, EtcdTarget, EtcdTxn,
    SortTarget,
};
pub use locks::{Contender, EtcdLock, contender_suffix};
pub use read::{EtcdResult, RangeResult, ReadBudget};
pub use span::KeySpan;

/// The media type of a value that an etcd client writes.
pub(crate) const CONTENT_TYPE: &str = "application/octet-stream";
