//! The configuration of one node: flags, environment and file become one validated, immutable value.
//!
//! Order of precedence: flag, environment (`HOLDFAST_…`), file, default. What the cluster shares (limits, retention) is
//! replicated; only its beginning, which a founding node proposes, is here.

mod args;
mod file;
mod founding;
mod node;
mod raft;

pub use args::{LogFormat, ServeArgs};
pub use founding::FoundingArgs;
pub use node::{ConfigError, Hosts, NodeConfig, check_name};
pub use raft::RaftArgs;
