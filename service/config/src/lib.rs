//! The configuration of one node: flags, environment and file are merged into one validated,
//! immutable value.
//!
//! Order of precedence: flag, environment (`HOLDFAST_…`), file, default. Cluster-wide settings
//! (limits, retention) are replicated; this crate has only the initial values that a bootstrapping
//! node proposes.

mod access;
mod args;
mod bootstrap;
mod etcd;
mod file;
mod node;
mod raft;
mod security_args;
mod standby;
mod tls;
mod zookeeper;

pub use holdfast_auth::{AccessConfig, AuditLevel};
pub use holdfast_runtime::tls::AccessMode;

pub use args::{LogFormat, ServeArgs};
pub use bootstrap::BootstrapArgs;
pub use etcd::{EtcdArgs, EtcdConfig};
pub use node::{ConfigError, Hosts, NodeConfig, check_key_file_outside, check_name};
pub use raft::RaftArgs;
pub use security_args::{AccessArgs, TlsArgs};
pub use standby::{StandbyArgs, StandbyConfig};
pub use zookeeper::{ZookeeperArgs, ZookeeperConfig};
