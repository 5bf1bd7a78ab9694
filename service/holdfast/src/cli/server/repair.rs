//! `holdfast repair`: cuts off the invalid end of a stopped node's write-ahead log or MANIFEST, and gives up writes that are
//! missing from the end of its log.

use std::io::ErrorKind;
use std::path::PathBuf;

use clap::Args;
use holdfast_cli::output;
use holdfast_raft::exit::{damage_advice, open_failed};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_storage::data_dir::{Repair, RepairError, StandbyMarker};
use holdfast_storage::wal_check::{InvalidTail, WalError};

const LOG_RISK: &str = "\
risk      If the node had acknowledged these entries or votes, it forgets them. The cluster can then
          lose acknowledged writes, grant a lock twice, or elect two leaders in one term. A leader
          that remembers the acknowledgement stops this node with code 14 again.
instead   If the other members have a quorum, remove this member and add a new node on an empty
          data directory. That loses nothing. If a file was only moved away, put it back.";

const STANDBY_RISK: &str = "\
risk      The standby forgets these entries. Until it has caught up again, a forced switch loses them,
          and cannot report since when writes are missing.
instead   If its primary is intact, start this standby with an empty data directory. That loses
          nothing. If a file was only moved away, put it back.";

const AFTER_LOSS: &str = "\
then      Keep clients away until you have backed up the cluster and restored it. A restore ends all
          sessions, and makes sure that no fencing token is issued twice.";

const MANIFEST_LOSS: &str = "\
RocksDB's latest changes to its list of files, and no data: the node recovers from its
          logs or its snapshot, or exits with an error if it cannot";

/// The flags of `holdfast repair`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  holdfast repair --data-dir /var/lib/holdfast
  holdfast repair --data-dir /var/lib/holdfast --force")]
pub(crate) struct RepairArgs {
    /// Data directory of the stopped node
    #[arg(long, value_name = "PATH")]
    data_dir: PathBuf,
    /// Make the cuts, after copying what they remove to PATH/repair, and give up missing writes.
    /// Without this flag, only report them
    #[arg(long)]
    force: bool,
}

/// Reports the cuts that a data directory needs, and makes them if forced.
///
/// # Errors
/// [`Fatal`] when cuts are needed but not forced, or cannot repair the directory.
pub(super) fn run(RepairArgs { data_dir, force }: &RepairArgs) -> Result<(), Fatal> {
    let is_standby = StandbyMarker::is_in(data_dir);
    let failed = |error| failed(error, is_standby);
    let repair = Repair::plan(data_dir).map_err(failed)?;
    if repair.tails().is_empty() && repair.missing().is_none() {
        return output::line(
            "nothing to cut off: the write-ahead logs and MANIFEST files are valid (other files were not checked)",
        );
    }
    let mut report: Vec<String> = repair.tails().iter().map(describe).collect();
    report.extend(repair.missing().map(|missing| format!("missing   {missing}")));
    let is_risky = repair.missing().is_some()
        || repair.tails().iter().any(|tail| tail.loss.is_some() && tail.damage.is_some());
    if is_risky {
        report.push(if is_standby { STANDBY_RISK } else { LOG_RISK }.to_owned());
    }
    // A closed standard output must not make a repair that was not done look successful.
    output::line(&report.join("\n")).map_err(|fatal| Fatal::new(ExitReason::Refused, fatal.reason))?;
    if !force {
        return Err(Fatal::new(
            ExitReason::Conflict,
            "nothing was changed; repeat with --force to accept these losses",
        ));
    }
    let copies: Vec<PathBuf> =
        repair.tails().iter().map(|tail| repair.cut(tail)).collect::<Result<_, _>>().map_err(failed)?;
    repair.accept_missing().map_err(failed)?;
    for copy in copies {
        output::line(&format!("kept      {} (the bytes that were cut off)", copy.display()))?;
    }
    output::line("next      start the node")?;
    if is_risky && !is_standby { output::line(AFTER_LOSS) } else { Ok(()) }
}

fn describe(tail: &InvalidTail) -> String {
    let InvalidTail { path, offset, bytes, damage, loss } = tail;
    let problem = damage.map_or("an incomplete last write", |(_, why)| why);
    let loss = loss.map_or_else(|| MANIFEST_LOSS.to_owned(), |loss| loss.to_string());
    format!(
        "file      {}\nproblem   {problem}\ncut       the last {} bytes, from offset {offset}\nloses     {loss}",
        path.display(),
        bytes.len()
    )
}

fn failed(error: RepairError, is_standby: bool) -> Fatal {
    let remedy = if is_standby { damage_advice(true) } else { "replace the member" };
    match &error {
        RepairError::NoData(_) => Fatal::new(ExitReason::NotFound, error.to_string()),
        RepairError::Directory(error) => open_failed(error, damage_advice(is_standby)),
        RepairError::Database(WalError::Io { source, .. }) if source.kind() != ErrorKind::NotFound => {
            Fatal::new(ExitReason::StorageFailed, error.to_string())
        }
        RepairError::Database(_) => Fatal::new(
            ExitReason::DataDamaged,
            format!("{error}; this cannot be repaired: {remedy}, or restore a backup"),
        ),
    }
}
