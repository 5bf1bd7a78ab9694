//! Requests, responses and events. The operation decides which fields of a message are sent.

use bytes::Bytes;
use holdfast_types::limits::ZNODE_OPS_MAX;

use crate::field::records;
use crate::{Acl, Code, EVENT_XID, EventKind, Field, Identity, Stat, flags, put_frame};

/// The header that ends the parts of a multi: an opcode, whether it is the end, and an error.
const END_OF_PARTS: (i32, bool, Code) = (-1, true, Code(-1));
/// The state of the connection in every event from a server.
const CONNECTED: i32 = 3;

/// The first message of a client. A session id of 0 asks for a new session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectRequest {
    pub protocol: i32,
    pub last_zxid: i64,
    pub session: Session,
}

/// A session as it is requested or granted. A granted timeout of 0 means that it has expired.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Session {
    pub timeout_ms: i32,
    pub id: i64,
    pub password: Option<Bytes>,
    pub is_read_only: Option<bool>,
}

records! {
    ConnectRequest { protocol, last_zxid, session }
    Session { timeout_ms, id, password, is_read_only }
}

/// A watch event.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Event {
    pub zxid: i64,
    pub kind: EventKind,
    pub path: String,
}

/// A request, or one part of a multi.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    pub op: Op,
    pub path: String,
    pub data: Option<Bytes>,
    pub acl: Vec<Acl>,
    /// The flags of a create, or the type of a watch.
    pub mode: i32,
    /// The expected version; -1 is any.
    pub version: i32,
    pub watch: bool,
    pub ttl_ms: i64,
    pub scheme: String,
    /// The last zxid that the client saw, before it lost the watches below.
    pub zxid: i64,
    pub data_watches: Vec<String>,
    pub exist_watches: Vec<String>,
    pub child_watches: Vec<String>,
    pub persistent_watches: Vec<String>,
    pub recursive_watches: Vec<String>,
    pub parts: Vec<Self>,
}

/// A response, or one part of that to a multi. A part that failed or was rolled back has [`Op::Error`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Response {
    pub op: Op,
    pub error: Code,
    pub path: String,
    pub data: Option<Bytes>,
    pub stat: Stat,
    pub acl: Vec<Acl>,
    pub names: Vec<String>,
    pub count: i32,
    pub identities: Vec<Identity>,
    pub parts: Vec<Self>,
}

macro_rules! operations {
    ($($op:ident = $code:literal: $request:tt -> $response:tt;)*) => {
        /// An operation, with its opcode.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, strum::FromRepr, strum::IntoStaticStr)]
        #[strum(serialize_all = "camelCase", prefix = "zookeeper/")]
        #[repr(i32)]
        pub enum Op {
            #[default]
            $($op = $code,)*
        }

        operations!(@body Request $($op $request)*);
        operations!(@body Response $($op $response)*);
    };
    (@body $message:ident $($op:ident ($($field:ident),*))*) => {
        impl $message {
            fn put_body(&self, out: &mut Vec<u8>) {
                match self.op {
                    $(Op::$op => { $(self.$field.put(out);)* })*
                }
            }

            /// Decodes what follows the header.
            pub fn take_body(op: Op, input: &mut Bytes) -> Result<Self, Code> {
                Ok(match op {
                    $(Op::$op => Self { op, $($field: Field::take(input)?,)* ..Self::default() },)*
                })
            }
        }

        impl Field for Vec<$message> {
            fn put(&self, out: &mut Vec<u8>) {
                for part in self {
                    (part.op as i32, false, part.error()).put(out);
                    part.put_body(out);
                }
                END_OF_PARTS.put(out);
            }

            fn take(input: &mut Bytes) -> Result<Self, Code> {
                take_parts(input, $message::take_body)
            }
        }
    };
}

operations! {
    Error = -1: () -> (error);
    CloseSession = -11: () -> ();
    Create = 1: (path, data, acl, mode) -> (path);
    Delete = 2: (path, version) -> ();
    Exists = 3: (path, watch) -> (stat);
    GetData = 4: (path, watch) -> (data, stat);
    SetData = 5: (path, data, version) -> (stat);
    GetAcl = 6: (path) -> (acl, stat);
    SetAcl = 7: (path, acl, version) -> (stat);
    GetChildren = 8: (path, watch) -> (names);
    Sync = 9: (path) -> (path);
    Ping = 11: () -> ();
    GetChildren2 = 12: (path, watch) -> (names, stat);
    Check = 13: (path, version) -> ();
    Multi = 14: (parts) -> (parts);
    Create2 = 15: (path, data, acl, mode) -> (path, stat);
    Reconfig = 16: () -> ();
    CheckWatches = 17: (path, mode) -> ();
    RemoveWatches = 18: (path, mode) -> ();
    CreateContainer = 19: (path, data, acl, mode) -> (path, stat);
    CreateTtl = 21: (path, data, acl, mode, ttl_ms) -> (path, stat);
    MultiRead = 22: (parts) -> (parts);
    Auth = 100: (mode, scheme, data) -> ();
    SetWatches = 101: (zxid, data_watches, exist_watches, child_watches) -> ();
    Sasl = 102: () -> ();
    GetEphemerals = 103: (path) -> (names);
    GetAllChildrenNumber = 104: (path) -> (count);
    SetWatches2 = 105: (zxid, data_watches, exist_watches, child_watches, persistent_watches, recursive_watches) -> ();
    AddWatch = 106: (path, mode) -> (error);
    WhoAmI = 107: () -> (identities);
}

fn take_parts<T>(input: &mut Bytes, take: fn(Op, &mut Bytes) -> Result<T, Code>) -> Result<Vec<T>, Code> {
    let mut parts = Vec::new();
    while let (op, false, Code(_)) = Field::take(input)? {
        let op = Op::from_repr(op).filter(|op| !matches!(op, Op::Multi | Op::MultiRead));
        if parts.len() == ZNODE_OPS_MAX {
            return Err(Code::BAD_ARGUMENTS);
        }
        parts.push(take(op.ok_or(Code::MALFORMED)?, input)?);
    }
    Ok(parts)
}

impl Request {
    /// Returns a request that accepts any version, and sets no watch.
    pub fn new(op: Op, path: impl Into<String>) -> Self {
        Self { op, path: path.into(), version: -1, ..Self::default() }
    }

    /// Returns a read that sets a watch.
    pub fn watching(op: Op, path: impl Into<String>) -> Self {
        Self { watch: true, ..Self::new(op, path) }
    }

    /// Returns the creation of a znode that every client may use.
    pub fn create(path: impl Into<String>, data: impl Into<Bytes>, mode: i32) -> Self {
        let op = match mode {
            flags::CONTAINER => Op::CreateContainer,
            flags::TTL | flags::SEQUENTIAL_TTL => Op::CreateTtl,
            _ => Op::Create2,
        };
        Self { op, acl: Acl::world(Acl::ALL), mode, ..Self::set(path, data) }
    }

    pub fn set(path: impl Into<String>, data: impl Into<Bytes>) -> Self {
        Self { data: Some(data.into()), ..Self::new(Op::SetData, path) }
    }

    pub fn multi(parts: impl IntoIterator<Item = Self>) -> Self {
        Self { op: Op::Multi, parts: parts.into_iter().collect(), ..Self::default() }
    }

    /// Returns the authentication with `user:password`.
    pub fn digest(credential: impl Into<Bytes>) -> Self {
        Self { op: Op::Auth, scheme: "digest".to_owned(), ..Self::set("", credential) }
    }

    /// Appends its frame.
    pub fn encode(&self, xid: i32, out: &mut Vec<u8>) {
        put_frame(out, |out| {
            xid.put(out);
            (self.op as i32).put(out);
            self.put_body(out);
        });
    }

    const fn error(&self) -> Code {
        END_OF_PARTS.2
    }
}

impl Response {
    #[must_use]
    pub fn of(op: Op) -> Self {
        Self { op, ..Self::default() }
    }

    /// Appends its frame.
    pub fn encode(&self, xid: i32, zxid: i64, out: &mut Vec<u8>) {
        put_frame(out, |out| {
            (xid, zxid, self.error).put(out);
            if self.error == Code::OK {
                self.put_body(out);
            }
        });
    }

    /// Returns its error, or else the first one of its parts.
    #[must_use]
    pub fn error(&self) -> Code {
        self.parts.iter().map(|part| part.error).find(|error| *error != Code::OK).unwrap_or(self.error)
    }
}

impl From<Code> for Response {
    fn from(error: Code) -> Self {
        Self { error, ..Self::default() }
    }
}

impl Event {
    /// Appends its frame.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_frame(out, |out| {
            (EVENT_XID, self.zxid, Code::OK).put(out);
            (self.kind, CONNECTED, self.path).put(out);
        });
    }
}
