//! The commands for a tree, with their outcomes and events.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::access::Actor;
use crate::limits::BATCH_ENTRY_BYTES_MAX;
use crate::znode::{Acl, Code, EventKind, Identity, Stat};
use crate::{NamespaceName, Revision};

/// The largest command that fits the entry of a batch, together with its requester.
const USUAL_BYTES_MAX: usize = BATCH_ENTRY_BYTES_MAX - (64 << 10);
/// The bytes that an operation counts for, besides its path, data and ACL.
const OP_OVERHEAD_BYTES: usize = 64;

/// A command for one tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeCommand {
    pub namespace: NamespaceName,
    /// The wall clock, which the leader fills in.
    pub unix_ms: i64,
    pub action: TreeAction,
}

/// The effect of a [`TreeCommand`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TreeAction {
    /// Makes the namespace a tree unless it is one, and creates it if necessary.
    Create,
    /// Opens a session. The revision that this takes is its id, and the number of its first connection.
    Connect {
        timeout_ms: u64,
        password_hash: [u8; 32],
    },
    /// Moves a session to a new connection, whose number is the revision that this takes.
    Resume {
        session: i64,
        password_hash: [u8; 32],
        last_zxid: i64,
    },
    /// Runs requests in order, unless the session has a newer connection. Each is atomic, and takes its own revision.
    Write {
        session: i64,
        connection: Revision,
        identities: Vec<Identity>,
        requests: Vec<Vec<ZnodeOp>>,
    },
    /// Deletes some of the containers and TTL nodes that are due.
    DeleteContainers,
    Import(ImportStep),
    /// Like [`Self::Connect`], for a client that needed the id of its session before it could present its token.
    Open {
        session: i64,
        timeout_ms: u64,
        password_hash: [u8; 32],
        credential: SessionCredential,
    },
    /// Replaces the credential of a session. One without an owner becomes the requester's.
    Identify {
        session: i64,
        connection: Revision,
        credential: SessionCredential,
    },
}

/// The verified token of a session. A client that reconnects takes the response to its handshake as proof that its
/// session lives, and presents its token only afterwards. So that renewal is authorized by this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SessionCredential {
    pub actor: Actor,
    /// The Unix time at which the token expires.
    pub expires_ms: Option<u64>,
    /// Identifies an admin token, but only together with the session's password, which is not stored.
    pub admin_mac: Option<[u8; 32]>,
}

impl SessionCredential {
    #[must_use]
    pub const fn new(actor: Actor, expires_ms: Option<u64>, admin_mac: Option<[u8; 32]>) -> Self {
        Self { actor, expires_ms, admin_mac }
    }
}

/// An operation that writes, or that guards a write. A version of -1 matches any.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ZnodeOp {
    Create { path: String, data: Option<Bytes>, acl: Vec<Acl>, flags: i32 },
    Delete { path: String, version: i32 },
    SetData { path: String, data: Option<Bytes>, version: i32 },
    SetAcl { path: String, acl: Vec<Acl>, version: i32 },
    Check { path: String, version: i32 },
    CreateTtl { path: String, data: Option<Bytes>, acl: Vec<Acl>, is_sequential: bool, ttl_ms: i64 },
}

/// A step of the import of another server's znodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportStep {
    /// Blocks the sessions of an unused tree, and raises the revision above `zxid`. It must be repeated until it has deleted
    /// all that an unfinished import left.
    Begin { zxid: u64 },
    /// Adds znodes, each after its parent. `import` is the revision of the last beginning.
    Add { import: Revision, znodes: Vec<ImportedZnode>, is_last: bool },
}

/// A persistent znode as another server reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedZnode {
    pub path: String,
    pub data: Option<Bytes>,
    pub acl: Vec<Acl>,
    pub stat: Stat,
}

/// The outcome of one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZnodeOutcome {
    /// The revision that it took, or on which it failed.
    pub revision: Revision,
    /// For each operation, the path that it created, if any, and the Stat after it. Or else the index of the one that failed.
    pub result: Result<Vec<(String, Stat)>, (usize, Code)>,
}

/// A change that the connections to a tree must learn of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TreeChange {
    Znode(ZnodeEvent),
    /// This session has a new connection.
    Resumed(i64),
    ImportBegan,
}

/// A watch event, for the connections that `acl` lets read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZnodeEvent {
    pub kind: EventKind,
    pub path: String,
    pub acl: Vec<Acl>,
}

/// The reason why a command cannot change a tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TreeRejection {
    #[error("the namespace has keys or schemas, so it cannot hold a ZooKeeper tree")]
    NamespaceInUse,
    #[error(
        "the namespace holds no ZooKeeper tree; start the nodes with --zookeeper-listen and --zookeeper-namespace"
    )]
    NoTree,
    #[error(
        "the namespace holds a ZooKeeper tree, in which other clients can only put or roll back one existing persistent znode"
    )]
    OtherWriter,
    #[error("a ZooKeeper session can own only its znodes")]
    OtherKey,
    #[error("the session has moved to another connection")]
    SessionMoved,
    #[error("an import into the ZooKeeper tree is unfinished")]
    Importing,
    #[error("the ZooKeeper tree already has znodes")]
    NotEmpty,
    #[error("this import has ended, or another one has replaced it")]
    ImportEnded,
    #[error("the zxid is too high for a revision")]
    ZxidTooHigh,
    #[error("cannot import the znode {path:?}: ZooKeeper error {}", code.0)]
    InvalidZnode { path: String, code: Code },
    #[error("the tree in another namespace still has sessions, which may hold the same locks")]
    OtherTreeInUse,
}

impl ZnodeOp {
    #[must_use]
    pub fn path(&self) -> &str {
        let (Self::Create { path, .. }
        | Self::CreateTtl { path, .. }
        | Self::Delete { path, .. }
        | Self::SetData { path, .. }
        | Self::SetAcl { path, .. }
        | Self::Check { path, .. }) = self;
        path
    }

    /// Returns the data that it writes.
    #[must_use]
    pub const fn data(&self) -> Option<&Bytes> {
        match self {
            Self::Create { data, .. } | Self::CreateTtl { data, .. } | Self::SetData { data, .. } => {
                data.as_ref()
            }
            Self::Delete { .. } | Self::SetAcl { .. } | Self::Check { .. } => None,
        }
    }

    /// Returns the ACL that it sets.
    #[must_use]
    pub fn acl(&self) -> &[Acl] {
        match self {
            Self::Create { acl, .. } | Self::CreateTtl { acl, .. } | Self::SetAcl { acl, .. } => acl,
            Self::Delete { .. } | Self::SetData { .. } | Self::Check { .. } => &[],
        }
    }

    /// Returns whether it creates a TTL node.
    #[must_use]
    pub const fn has_ttl(&self) -> bool {
        matches!(self, Self::CreateTtl { .. })
    }

    fn bytes(&self) -> usize {
        self.path().len() + self.data().map_or(0, Bytes::len) + Acl::bytes(self.acl())
    }
}

impl TreeCommand {
    fn is_large(&self) -> bool {
        postcard::experimental::serialized_size(self).is_ok_and(|bytes| bytes > USUAL_BYTES_MAX)
    }

    /// Returns the operations of all its requests.
    pub fn ops(&self) -> impl Iterator<Item = &ZnodeOp> {
        let requests =
            if let TreeAction::Write { requests, .. } = &self.action { &requests[..] } else { &[] };
        requests.iter().flatten()
    }

    /// Returns whether it needs disk space for new data. A client needs a session to delete anything.
    #[must_use]
    pub fn adds_data(&self) -> bool {
        matches!(self.action, TreeAction::Import(_))
            || self.ops().any(|op| !matches!(op, ZnodeOp::Delete { .. } | ZnodeOp::Check { .. }))
    }

    /// Returns the bytes that count against a write rate. Each operation rewrites a row, however small it is.
    pub(crate) fn sent_bytes(&self) -> usize {
        self.ops().map(|op| OP_OVERHEAD_BYTES + op.bytes()).sum()
    }

    pub(crate) fn has_long_apply(&self) -> bool {
        matches!(self.action, TreeAction::Import(_) | TreeAction::DeleteContainers)
            || self.ops().count() > crate::limits::TXN_OPS_MAX
            || self.is_large()
    }
}
