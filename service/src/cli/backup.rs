//! `holdfast backup`: downloads a backup of a cluster, or verifies one.

use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Read};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use holdfast_api::draft::Draft;
use holdfast_api::query::{Consistency, SnapshotQuery};
use holdfast_cli::output;
use holdfast_cli::progress::ByteProgress;
use holdfast_cli::target::ClientTarget;
use holdfast_core::NodeId;
use holdfast_core::domain::Table;
use holdfast_node::backup::{
    BackupError, BackupItem, BackupSummary, Manifest, RestoreError, Unpacker, hex, read,
};
use holdfast_runtime::exit::{ExitReason, Fatal};
use serde::Serialize;

use crate::cli::restore;

/// The operation that error messages name.
const OPERATION: &str = "back up the cluster";

/// The flags of `holdfast backup`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct BackupArgs {
    /// File to write, or - for standard output
    #[arg(value_name = "FILE", required = true)]
    file: Option<PathBuf>,
    /// Overwrite FILE if it exists
    #[arg(long)]
    force: bool,
    /// Back up the contacted node's local state. Works without a leader, but may miss the
    /// latest writes
    #[arg(long)]
    stale: bool,
    #[command(subcommand)]
    pub(super) command: Option<BackupCommand>,
}

/// The subcommands of `holdfast backup`.
#[derive(Debug, Subcommand)]
pub(super) enum BackupCommand {
    /// Verify a whole backup and print a summary, or the first error
    #[command(after_help = "Examples:
  holdfast backup verify nightly.backup
  ssh db1 cat nightly.backup | holdfast backup verify -")]
    Verify(VerifyArgs),
}

/// The flags of `holdfast backup verify`.
#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
    /// Backup file, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// The JSON and YAML output of a backup.
#[derive(Serialize)]
struct BackupOutput<'a> {
    #[serde(flatten)]
    manifest: &'a Manifest,
    size: u64,
    sha256: String,
}

/// The destination of a backup.
enum BackupSink {
    Output,
    File(Draft),
}

fn is_standard(file: &Path) -> bool {
    file.as_os_str() == "-"
}

/// Takes a backup.
///
/// # Errors
/// [`Fatal`] if the backup fails. The file appears under its name only when it is complete.
pub(super) async fn run(args: BackupArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let BackupArgs { file, force, stale, command: _ } = args;
    let file = file.expect("it is required where no command is given");
    let mut sink = BackupSink::open(&file, force)?;
    let query = SnapshotQuery { consistency: stale.then_some(Consistency::Stale) };
    let mut backup =
        target.client().back_up(&query).await.map_err(|error| target.failed(OPERATION, &error))?.value;
    let mut progress = ByteProgress::start();
    let (mut unpacker, mut bytes, mut rows_left) = (Unpacker::default(), 0, None);
    let advice = "retry; the data received so far is not a usable backup";
    let broken = |why: &str| target.refused(ExitReason::Unavailable, OPERATION, why, advice);
    loop {
        let chunk = backup.chunk().await;
        let chunk =
            chunk.map_err(|error| broken(&format!("the transfer failed after {bytes} bytes: {error}")))?;
        let Some(chunk) = chunk else { break };
        let checked = unpacker.push(&chunk, |piece| {
            rows_left = match piece {
                BackupItem::Manifest(manifest) => Some(manifest.rows_about),
                BackupItem::Rows(rows) => rows_left.map(|left| left.saturating_sub(rows.len() as u64)),
            };
            Ok::<(), BackupError>(())
        });
        checked.map_err(|fault| broken(&fault.to_string()))?;
        sink.write(&file, &chunk)?;
        bytes += chunk.len() as u64;
        progress.update("received", bytes, rows_left);
    }
    let summary = unpacker.finish().map_err(|fault| broken(&fault.to_string()))?;
    drop(progress);
    let text = describe(&summary);
    match sink {
        BackupSink::Output => {
            output::notice(text.trim_end());
            Ok(())
        }
        BackupSink::File(draft) => {
            keep(draft, &summary).map_err(|error| not_written(&file, &error))?;
            let result = BackupOutput {
                manifest: &summary.manifest,
                size: summary.size,
                sha256: hex(&summary.sha256),
            };
            output::result(target.output, &result, |_| output::bytes(text.as_bytes()))
        }
    }
}

impl BackupSink {
    fn open(file: &Path, force: bool) -> Result<Self, Fatal> {
        if !is_standard(file) {
            return Draft::begin(file, force).map(Self::File).map_err(|error| not_written(file, &error));
        }
        if io::stdout().is_terminal() {
            let why = "cannot write a backup to a terminal; give a file name or redirect standard output";
            return Err(Fatal::new(ExitReason::Usage, why));
        }
        Ok(Self::Output)
    }

    fn write(&mut self, file: &Path, bytes: &[u8]) -> Result<(), Fatal> {
        match self {
            Self::Output => output::bytes(bytes).map_err(|fatal| {
                if fatal.exit != ExitReason::OutputClosed {
                    return fatal;
                }
                // A closed pipe is normal for other output, but a partial backup is useless.
                Fatal::new(ExitReason::Refused, "standard output was closed; the backup is incomplete")
            }),
            Self::File(draft) => draft.write(bytes).map_err(|error| not_written(file, &error)),
        }
    }
}

/// Reads the file back from disk, and renames it to its target if it matches the download.
fn keep(mut draft: Draft, summary: &BackupSummary) -> io::Result<()> {
    let written = read::<RestoreError>(draft.read_back()?, |_| (), |_| Ok(()));
    match written {
        Ok(written) if written == *summary => draft.keep(),
        Ok(_) => Err(io::Error::other("the data read back differs from the data written")),
        Err(error) => Err(io::Error::other(format!("read-back verification failed: {error}"))),
    }
}

fn not_written(file: &Path, error: &io::Error) -> Fatal {
    let exit_reason =
        if error.kind() == ErrorKind::AlreadyExists { ExitReason::Conflict } else { ExitReason::Refused };
    Fatal::new(exit_reason, format!("cannot write {}: {error}; the destination is unchanged", file.display()))
}

/// Checks a backup.
///
/// # Errors
/// [`Fatal`] with the first defect.
pub(super) fn verify(args: &VerifyArgs) -> Result<(), Fatal> {
    let VerifyArgs { file } = args;
    let unusable = |error: RestoreError| restore::unusable("verify", file, &error);
    let (from, size): (Box<dyn Read>, Option<u64>) = if is_standard(file) {
        (Box::new(output::stdin()), None)
    } else {
        let opened = File::open(file).map_err(|error| unusable(error.into()))?;
        let size = opened.metadata().map(|file| file.len()).ok();
        (Box::new(opened), size)
    };
    let mut progress = ByteProgress::start();
    let on_progress = |bytes| progress.update("checked", bytes, size.map(|size| size.saturating_sub(bytes)));
    let summary = read::<RestoreError>(from, on_progress, |_| Ok(())).map_err(unusable)?;
    drop(progress);
    output::bytes(describe(&summary).as_bytes())?;
    summary.manifest.check_readable().map_err(|fault| unusable(fault.into()))
}

/// Describes the origin and contents of a backup.
fn describe(summary: &BackupSummary) -> String {
    let Manifest { version, made_at, node_id, cluster_id, revision, applied_index, term, stale, .. } =
        &summary.manifest;
    let node = NodeId::new(*node_id).map_or_else(|_| node_id.to_string(), |node| node.to_string());
    let freshness = if *stale { "that node's local state (may be stale)" } else { "all acknowledged writes" };
    let rows = |table| summary.rows_of(table);
    let held = [
        (rows(Table::Namespace), "namespaces"),
        (rows(Table::ConfigHead), "config keys"),
        (rows(Table::ConfigVersion), "key versions"),
        (rows(Table::Session), "sessions"),
        (rows(Table::Claim), "active and ended claims"),
    ];
    let held = held.map(|(count, what)| format!("{count} {what}")).join(", ");
    format!(
        "revision  {revision}\n\
         size      {} bytes\n\
         sha256    {}\n\
         cluster   {cluster_id}\n\
         made      {made_at} by node {node}, holdfast {version}\n\
         contains  {freshness}, up to entry {applied_index} of term {term}\n\
         holds     {held}, in {} rows\n",
        summary.size,
        hex(&summary.sha256),
        summary.rows(),
    )
}
