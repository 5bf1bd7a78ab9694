//! Names, ids, revisions and limits. `holdfast-core` re-exports them.
//!
//! They are a crate of their own so that a change of the state machine does not rebuild the transport, the CLI or the tests.

pub mod limits;
pub mod znode;

mod clock;
mod config_key;
mod name;
mod node;
mod random;
mod revision;

pub use clock::LogTime;
pub use config_key::ConfigKey;
pub use name::{ClaimId, InvalidName, LockName, NamespaceName, RESERVED_ID_PREFIX, SessionId};
pub use node::{InvalidNodeId, LeaderId, Member, NodeId, Suffrage, Suffrage as VotingRole, Term};
pub use random::Random;
pub use revision::{FencingToken, Revision};

/// The roles that exist without a record.
pub const BUILT_IN_ROLES: [&str; 6] = ["viewer", "user", "owner", "monitor", "backup", "admin"];

/// Details of names that only `holdfast-core` may use.
#[doc(hidden)]
pub mod internal {
    pub use crate::config_key::unescaped;
    pub use crate::name::{ELECTION_MARK, LEASE_PREFIX, validate_segment};
}
