//! The commands of etcd's API, and their outcomes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::domain::{Comparison, KeySpan};
use crate::limits::{ETCD_KEYS_MAX, ETCD_RESPONSE_BYTES_MAX};
use crate::{ConfigKey, NamespaceName, NodeId, Revision};

/// A command that only the etcd API sends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EtcdCommand {
    /// Runs a transaction. All its writes share one revision.
    Txn {
        namespace: NamespaceName,
        /// The transaction.
        txn: EtcdTxn,
    },
    /// Creates the session of a lease.
    GrantLease {
        /// The lease's id.
        id: i64,
        /// Its time to live in milliseconds.
        ttl_ms: u64,
    },
    /// Ends a lease, and deletes its keys. Unlike the end of a session, it is rejected if there is none.
    RevokeLease {
        /// The lease's id.
        id: i64,
    },
    /// Sets the oldest revision at which etcd clients may read a namespace. The leader may then trim the history.
    Compact {
        namespace: NamespaceName,
        /// The new floor.
        revision: Revision,
    },
    /// Records the URL at which a member serves etcd clients.
    Advertise {
        /// The member.
        node: NodeId,
        /// The URL; `None` if it does not serve them.
        url: Option<String>,
    },
    /// Makes a namespace the only one that etcd clients can write, unless leases still have keys in the present one.
    Serve { namespace: NamespaceName },
}

/// Conditions, and two lists of operations. A key is put at most once on a path, and never also deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdTxn {
    /// The conditions. Those of a nested transaction also see the state before the outermost one.
    pub compare: Vec<EtcdCompare>,
    /// The operations to run if all conditions hold.
    pub success: Vec<EtcdOp>,
    /// The operations to run otherwise.
    pub failure: Vec<EtcdOp>,
}

/// A condition that every key of a span must meet. Without a key there, numbers are 0 and no value compares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdCompare {
    pub span: KeySpan,
    /// The operator.
    pub comparison: Comparison,
    /// The field and the operand.
    pub target: EtcdTarget,
}

/// A field of a key, with the operand to compare it with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EtcdTarget {
    /// The number of writes since it was created.
    Version(i64),
    /// The revision that created it.
    Create(i64),
    /// The revision of its last write.
    Mod(i64),
    Value(Bytes),
    Lease(i64),
}

/// An operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EtcdOp {
    /// Reads keys.
    Range(EtcdRange),
    /// Writes a key.
    Put(EtcdPut),
    /// Deletes keys.
    Delete {
        span: KeySpan,
        /// Whether the response has the deleted items.
        prev_kv: bool,
    },
    /// A nested transaction.
    Txn(EtcdTxn),
}

/// Writes a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdPut {
    pub key: ConfigKey,
    /// The value; `None` keeps that of the key, which must exist.
    pub value: Option<Bytes>,
    /// The lease, or 0 for none; `None` keeps the owner of the key, which must exist.
    pub lease: Option<i64>,
    /// Whether the response has the replaced item.
    pub prev_kv: bool,
}

/// Reads keys: filters them, sorts them, and then applies the limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdRange {
    pub span: KeySpan,
    /// An earlier revision to read at.
    pub at: Option<Revision>,
    /// The maximum number of items; 0 for all.
    pub limit: u64,
    /// The field to sort by. Ties are in the order of the keys.
    pub sort_by: SortTarget,
    /// Whether the largest come first.
    pub descending: bool,
    /// Whether to leave out the values.
    pub keys_only: bool,
    /// Whether to return only the number of keys.
    pub count_only: bool,
    /// The lowest and highest revision of the last write; 0 is no bound.
    pub mod_revisions: [i64; 2],
    /// The same for the revision that created a key.
    pub create_revisions: [i64; 2],
}

/// The field that a range is sorted by.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    Version,
    /// The revision that created the key.
    Create,
    /// The revision of the last write.
    Mod,
    Value,
}

/// The outcome of a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdOutcome {
    /// The revision that its conditions saw.
    pub before: Revision,
    /// The revision of its writes, or `before` if it changed nothing.
    pub revision: Revision,
    /// Whether the conditions held, for each transaction on its path, in the order of their beginnings.
    pub branches: Vec<bool>,
    /// The number of keys that each delete on its path removed.
    pub deleted: Vec<u64>,
}

/// A limit on the work of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum EtcdLimit {
    /// The keys that it examines.
    #[error("one transaction can compare and delete at most {ETCD_KEYS_MAX} keys; use smaller ranges")]
    Keys,
    /// The keys and values that it reads.
    #[error("one request can read at most {ETCD_RESPONSE_BYTES_MAX} bytes; use a limit or a smaller range")]
    Bytes,
}

impl EtcdTxn {
    /// Returns the transaction that runs one operation.
    #[must_use]
    pub fn of(op: EtcdOp) -> Self {
        Self { success: vec![op], ..Self::default() }
    }

    /// Returns the operations of one branch.
    #[must_use]
    pub fn branch(&self, succeeded: bool) -> &[EtcdOp] {
        if succeeded { &self.success } else { &self.failure }
    }

    /// Returns the operations of both branches at every depth. A nested transaction precedes its own.
    #[must_use]
    pub fn ops(&self) -> Vec<&EtcdOp> {
        let mut ops = Vec::with_capacity(self.success.len() + self.failure.len());
        for op in self.success.iter().chain(&self.failure) {
            ops.push(op);
            if let EtcdOp::Txn(nested) = op {
                ops.extend(nested.ops());
            }
        }
        ops
    }

    /// Returns the conditions at every depth.
    pub fn compares(&self) -> impl Iterator<Item = &EtcdCompare> {
        let nested =
            self.ops().into_iter().filter_map(|op| if let EtcdOp::Txn(txn) = op { Some(txn) } else { None });
        self.compare.iter().chain(nested.flat_map(|txn| &txn.compare))
    }

    /// Returns the puts of both branches at every depth.
    pub fn puts(&self) -> impl Iterator<Item = &EtcdPut> {
        self.ops().into_iter().filter_map(|op| if let EtcdOp::Put(put) = op { Some(put) } else { None })
    }

    /// Returns whether no branch writes.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.ops().iter().all(|op| matches!(op, EtcdOp::Range(_) | EtcdOp::Txn(_)))
    }

    /// Returns whether it compares or deletes a range, which may have many keys.
    #[must_use]
    pub fn has_long_apply(&self) -> bool {
        self.compares().any(|compare| !compare.span.is_single())
            || self.ops().iter().any(|op| matches!(op, EtcdOp::Delete { span, .. } if !span.is_single()))
    }
}
