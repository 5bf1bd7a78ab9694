//! `holdfast prune`: deletes the earlier data that a restore, a recovery or a switch has kept.

use std::path::PathBuf;

use clap::Args;
use holdfast_cli::output;
use holdfast_raft::exit::data_refused;
use holdfast_runtime::exit::Fatal;
use holdfast_storage::data_dir::{delete_kept, kept_data};

/// The flags of `holdfast prune`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  holdfast prune --data-dir /var/lib/holdfast/data
  holdfast prune --data-dir /var/lib/holdfast/data --yes")]
pub(crate) struct PruneArgs {
    /// Data directory of the node, which may be running
    #[arg(long, env = "HOLDFAST_DATA_DIR", value_name = "PATH")]
    data_dir: PathBuf,
    /// Delete the folders. Without it, the command only lists them
    #[arg(long, short)]
    yes: bool,
}

/// Runs the command.
pub(super) fn run(args: &PruneArgs) -> Result<(), Fatal> {
    let kept = kept_data(&args.data_dir).map_err(|error| data_refused(&error))?;
    if kept.is_empty() {
        return output::line(&format!("{} has no earlier data", args.data_dir.display()));
    }
    if !args.yes {
        kept.iter().try_for_each(|path| output::line(&format!("kept      {}", path.display())))?;
        return output::line(
            "next      they can have writes that the cluster lacks; to delete them, repeat with --yes",
        );
    }
    for path in kept {
        delete_kept(&path).map_err(|error| data_refused(&error))?;
        output::line(&format!("deleted   {}", path.display()))?;
    }
    Ok(())
}
