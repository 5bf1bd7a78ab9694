//! The subcommands of `holdfast standby`.

use clap::Subcommand;
use holdfast_cli::switchover::SwitchoverArgs;

/// The subcommands of `holdfast standby`.
#[derive(Debug, Subcommand)]
pub(super) enum StandbyCommand {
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
    Switchover(SwitchoverArgs),
}
