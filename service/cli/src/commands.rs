//! The commands that are clients of a cluster. They run here, because a future is compiled in the crate that polls it, and the
//! server's crate is optimized.

use std::process::ExitCode;

use clap::Subcommand;

use crate::run::run_client_command;
use crate::target::GlobalArgs;
use crate::{access, cluster, config, elect, lock, namespace, session, switchover, zookeeper};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a command under a lock, inspect locks, or force a release
    Lock(lock::LockArgs),
    /// Read, write, watch and roll back configuration values
    Config(config::ConfigArgs),
    /// Run a command as the leader of an election, or show the leader
    Elect(elect::ElectArgs),
    /// List, inspect and end the sessions that own locks and keys
    Session(session::SessionArgs),
    /// Manage namespaces, which separate the locks and keys of teams
    Namespace(namespace::NamespaceArgs),
    /// Move from ZooKeeper
    Zookeeper(zookeeper::ZookeeperArgs),
    /// Manage the tokens, roles, bindings and quotas of a secure cluster
    ///
    /// A request is allowed if a binding gives its subject a role that covers it. These commands
    /// require TLS, and an admin token or the role admin.
    #[command(after_help = "Example:
  holdfast access token create ci --role user > ci.token
  holdfast whoami --token-file ci.token")]
    Access(access::AccessArgs),
    /// Show your subject, roles and quota usage in a secure cluster
    #[command(after_help = "Examples:
  holdfast whoami
  holdfast whoami --token-file ci.token -o json")]
    Whoami,
    /// Check whether the policy allows an action
    ///
    /// Prints yes and exits with 0, or prints no and exits with 1. In mode permissive, this is
    /// the decision that mode enforced would make.
    #[command(after_help = "Examples:
  holdfast can-i acquire locks/nightly
  holdfast can-i read 'keys/app/*' -n shop --as sa:billing/worker
  holdfast can-i backup")]
    CanI(access::CanIArgs),
    /// Bootstrap a cluster, show its status, and manage its members
    ///
    /// Members are added and removed one at a time while the cluster serves requests. A change
    /// that would lose quorum is rejected. If the nodes have admin tokens, every command that
    /// changes the cluster requires one. If they enforce an access policy, a change requires the
    /// role admin, and a command that only shows something requires the role monitor.
    Cluster(cluster::ClusterArgs),
    /// Switch to a standby, which `holdfast serve --standby-of` runs in another region
    #[command(
        subcommand,
        after_help = "Example:
  holdfast standby switchover http://10.1.0.1:7700"
    )]
    Standby(StandbyCommand),
}

/// The subcommands of `holdfast standby`.
#[derive(Debug, Subcommand)]
pub enum StandbyCommand {
    /// Make a running standby the successor of its primary
    ///
    /// The standby runs its checks, has the primary retire, and then leads a new cluster at the
    /// same address. Nothing is lost, and sessions, locks and watches go on. If the command fails
    /// or is interrupted, repeat it. It needs the role admin.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast standby switchover http://10.1.0.1:7700 --dry-run
  holdfast standby switchover http://10.1.0.1:7700 http://10.1.0.2:7700 http://10.1.0.3:7700
  holdfast standby switchover http://10.1.0.1:7700 --force"
    )]
    Switchover(switchover::SwitchoverArgs),
}

/// Runs the command.
pub fn run(command: Command, globals: GlobalArgs) -> ExitCode {
    match command {
        Command::Lock(args) => run_client_command(globals, async |target| lock::run(args, &target).await),
        Command::Config(args) => run_client_command(globals, async |target| config::run(args, &target).await),
        Command::Elect(args) => run_client_command(globals, async |target| elect::run(args, &target).await),
        Command::Session(args) => {
            run_client_command(globals, async |target| session::run(args, &target).await)
        }
        Command::Zookeeper(args) => {
            run_client_command(globals, async |target| zookeeper::run(args, &target).await)
        }
        Command::Namespace(args) => {
            run_client_command(globals, async |target| namespace::run(args, &target).await)
        }
        Command::Access(args) => run_client_command(globals, async |target| access::run(args, &target).await),
        Command::Whoami => run_client_command(globals, async |target| access::whoami(&target).await),
        Command::CanI(args) => run_client_command(globals, async |target| access::can_i(args, &target).await),
        Command::Cluster(args) => {
            run_client_command(globals, async |target| cluster::run(args, target).await)
        }
        Command::Standby(StandbyCommand::Switchover(args)) => {
            run_client_command(globals.at(args.url.clone()), async |target| {
                switchover::run(args, target).await
            })
        }
    }
}
