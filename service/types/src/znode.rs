//! The records of the ZooKeeper protocol that the state machine stores too. Their fields are a stored format.

use serde::{Deserialize, Serialize};

/// The metadata of a znode. A zxid is a revision, and times are Unix milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stat {
    pub czxid: i64,
    pub mzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    pub ephemeral_owner: i64,
    pub data_length: i32,
    pub num_children: i32,
    pub pzxid: i64,
}

/// An identity that an ACL can name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub scheme: String,
    pub id: String,
}

impl Identity {
    /// The scheme whose id is the distinguished name of a certificate.
    pub const X509: &str = "x509";
    /// The scheme of a digest whose password is a token. Only connections have it, and no ACL does.
    pub const TOKEN: &str = "token";

    #[must_use]
    pub fn new(scheme: &str, id: &str) -> Self {
        Self { scheme: scheme.to_owned(), id: id.to_owned() }
    }

    /// Returns whether a stored ACL may name it.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        match &*self.scheme {
            "world" => self.id == "anyone",
            "digest" => self.id.trim_end_matches(':').split(':').count() == 2,
            "holdfast" => !self.id.is_empty(),
            Self::X509 => self.id.contains('='),
            _ => false,
        }
    }

    /// Returns the id without the hash of a password.
    #[must_use]
    pub fn user(&self) -> &str {
        self.id.split_once(':').filter(|_| self.scheme == "digest").map_or(&self.id, |(user, _)| user)
    }
}

/// One entry of an ACL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl {
    pub permissions: i32,
    pub identity: Identity,
}

impl Acl {
    pub const READ: i32 = 1;
    pub const WRITE: i32 = 2;
    pub const CREATE: i32 = 4;
    pub const DELETE: i32 = 8;
    pub const ADMIN: i32 = 16;
    pub const ALL: i32 = 31;

    /// Returns the ACL that gives every client these permissions.
    #[must_use]
    pub fn world(permissions: i32) -> Vec<Self> {
        vec![Self { permissions, identity: Identity::new("world", "anyone") }]
    }

    /// Returns the approximate memory of an ACL.
    #[must_use]
    pub fn bytes(acl: &[Self]) -> usize {
        acl.iter().map(|entry| 64 + entry.identity.scheme.len() + entry.identity.id.len()).sum()
    }
}

/// An error number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Code(pub i32);

impl Code {
    pub const OK: Self = Self(0);
    /// An earlier operation of the same multi failed.
    pub const NOT_RUN: Self = Self(-2);
    pub const MALFORMED: Self = Self(-5);
    pub const UNIMPLEMENTED: Self = Self(-6);
    pub const BAD_ARGUMENTS: Self = Self(-8);
    pub const NO_NODE: Self = Self(-101);
    pub const NO_AUTH: Self = Self(-102);
    pub const BAD_VERSION: Self = Self(-103);
    pub const EPHEMERAL_PARENT: Self = Self(-108);
    pub const NODE_EXISTS: Self = Self(-110);
    pub const NOT_EMPTY: Self = Self(-111);
    pub const INVALID_ACL: Self = Self(-114);
    pub const AUTH_FAILED: Self = Self(-115);
    pub const NO_WATCHER: Self = Self(-121);
    pub const RECONFIG_DISABLED: Self = Self(-123);
    pub const QUOTA_EXCEEDED: Self = Self(-125);
}

/// The type of a watch event, with its number in the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EventKind {
    Created = 1,
    Deleted = 2,
    DataChanged = 3,
    ChildrenChanged = 4,
}

/// The flags of a create. The first two can be combined.
pub mod flags {
    pub const EPHEMERAL: i32 = 1;
    pub const SEQUENTIAL: i32 = 2;
    pub const CONTAINER: i32 = 4;
    pub const TTL: i32 = 5;
    pub const SEQUENTIAL_TTL: i32 = 6;
}
