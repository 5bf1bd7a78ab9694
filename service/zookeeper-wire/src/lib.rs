//! The messages of the ZooKeeper protocol, for both of its sides, and a minimal client.

mod client;
mod field;
mod message;
#[cfg(test)]
mod message_test;

pub use holdfast_types::znode::{Acl, Code, EventKind, Identity, Stat, flags};

pub use self::client::Client;
pub use self::field::{Field, put_frame};
pub use self::message::{ConnectRequest, Event, Op, Request, Response, Session};

/// The xid of a watch event.
pub const EVENT_XID: i32 = -1;
/// The xid of a ping.
pub const PING_XID: i32 = -2;
