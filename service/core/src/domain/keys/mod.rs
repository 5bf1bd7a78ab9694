//! Config keys, their history and their schemas.

pub(super) mod compaction;
pub(super) mod config;
pub(super) mod note;
pub(super) mod prefix;
pub(super) mod schema;
pub(super) mod txn;
