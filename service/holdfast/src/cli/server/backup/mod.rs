//! `holdfast backup`: downloads a backup of a cluster, verifies one, or lists those in a bucket.

mod sink;
pub(super) mod source;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use holdfast_api::query::{Consistency, SnapshotQuery};
use holdfast_backup::{
    BackupName, Checksum, ChecksumReader, Encoder, Location, Recipients, Store, StoredBackup, Upload,
};
use holdfast_cli::output;
use holdfast_cli::progress::ByteProgress;
use holdfast_cli::run::runtime;
use holdfast_cli::target::ClientTarget;
use holdfast_core::NodeId;
use holdfast_core::domain::Table;
use holdfast_restore::{BackupError, BackupItem, BackupSummary, Manifest, RestoreError, Unpacker};
use holdfast_runtime::exit::{ExitReason, Fatal};
use serde::Serialize;

use crate::cli::server::backup::sink::{BackupSink, failed};
use crate::cli::server::backup::source::{Source, SourceArgs};
use crate::cli::server::restore;

/// The operation that error messages name.
const OPERATION: &str = "back up the cluster";

/// The flags of `holdfast backup`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct BackupArgs {
    /// File or s3:// URL to write, or - for standard output. Below a URL that ends with a
    /// slash, the backup gets a new name
    #[arg(value_name = "FILE", required = true)]
    file: Option<PathBuf>,
    /// Overwrite FILE if it exists
    #[arg(long)]
    force: bool,
    /// Back up the contacted node's local state. Works without a leader, but may miss the
    /// latest writes
    #[arg(long)]
    stale: bool,
    /// Encrypt the backup to this age public key; may be repeated
    #[arg(long, value_name = "KEY")]
    recipient: Vec<String>,
    /// Write the backup unencrypted, although the cluster encrypts its data
    #[arg(long, conflicts_with = "recipient")]
    plaintext: bool,
    /// After the backup is verified, delete all but the newest N of this cluster's backups in
    /// the same s3:// folder
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,
    #[command(subcommand)]
    pub(super) command: Option<BackupCommand>,
}

/// The subcommands of `holdfast backup`.
#[derive(Debug, Subcommand)]
pub(super) enum BackupCommand {
    /// Verify a whole backup and print a summary, or the first error
    #[command(after_help = "Examples:
  holdfast backup verify nightly.backup
  holdfast backup verify s3://backups/nightly.backup --identity-file key.txt
  ssh db1 cat nightly.backup | holdfast backup verify -")]
    Verify(VerifyArgs),
    /// List the backups in a folder of a bucket, the newest last
    ///
    /// Includes subfolders. Shows the backups that Holdfast named, and no other objects.
    #[command(after_help = "Example:
  holdfast backup list s3://backups/prod/")]
    List(ListArgs),
}

/// The flags of `holdfast backup verify`.
#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
    /// Backup file or s3:// URL, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    source: SourceArgs,
}

/// The flags of `holdfast backup list`.
#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// Bucket or folder, as s3://BUCKET/PATH/
    url: String,
}

/// The JSON and YAML output of a backup. The size and the checksum are those of the stored bytes.
#[derive(Serialize)]
struct BackupOutput<'a> {
    #[serde(flatten)]
    manifest: &'a Manifest,
    size: u64,
    sha256: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    url: Option<&'a str>,
}

fn is_standard(file: &Path) -> bool {
    file.as_os_str() == "-"
}

/// Takes a backup, and prints its summary. Then deletes old ones, if that is requested.
///
/// # Errors
/// [`Fatal`] if either fails. The backup appears under its name only when it is complete.
pub(super) async fn run(args: BackupArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let BackupArgs { file, force, stale, recipient, plaintext, keep, command: _ } = args;
    let file = file.expect("it is required where no command is given");
    let encoder = Encoder::new(Recipients::parse(&recipient)?);
    let location = source::location(&file)?;
    let is_encrypted = encoder.encrypts();
    if keep.is_some() && !location.as_ref().is_some_and(Location::is_folder) {
        return Err(Fatal::new(ExitReason::Usage, "--keep requires an s3:// URL that ends with a slash"));
    }
    let (mut sink, folder) = match location {
        None => (BackupSink::local(&file, force)?, None),
        Some(location) => {
            let not_written = |error| failed("write", &location, &error);
            let store = Store::open(location.clone()).await.map_err(not_written)?;
            let upload = Upload::begin(store.clone(), force).await.map_err(not_written)?;
            (BackupSink::Bucket(Box::new(upload)), Some((store, location)))
        }
    };
    let (summary, stored) = match Box::pin(download(target, stale, plaintext, encoder, &mut sink)).await {
        Ok(downloaded) => downloaded,
        Err(error) => {
            sink.abort().await;
            return Err(error);
        }
    };
    if summary.manifest.retired {
        output::warning(
            "this cluster is retired; if it has a successor, the backup lacks all writes to that",
        );
    }
    let text = describe(&summary, &stored);
    if matches!(sink, BackupSink::Output) {
        output::notice(text.trim_end());
        return Ok(());
    }
    let url = Box::pin(sink.keep(&stored)).await?;
    let result = BackupOutput {
        manifest: &summary.manifest,
        size: stored.size(),
        sha256: stored.sha256(),
        url: url.as_deref(),
    };
    let text = url.as_ref().map(|url| format!("url       {url}\n")).unwrap_or_default() + &text;
    output::result(target.output, &result, |_| output::bytes(text.as_bytes()))?;
    let Some(((store, folder), keep)) = folder.zip(keep) else { return Ok(()) };
    let deleted = |object| output::notice(&format!("deleted   {object}"));
    let pruned = store.prune(&name_of(&summary.manifest, is_encrypted), keep.get(), deleted).await;
    pruned.map_err(|error| failed("delete old backups from", &folder, &error))
}

/// Streams a backup into `sink`, and verifies it before it is encrypted.
async fn download(
    target: &ClientTarget,
    stale: bool,
    may_be_plaintext: bool,
    mut encoder: Encoder,
    sink: &mut BackupSink,
) -> Result<(BackupSummary, Checksum), Fatal> {
    let query = SnapshotQuery { consistency: stale.then_some(Consistency::Stale) };
    let mut backup =
        target.client().back_up(&query).await.map_err(|error| target.failed(OPERATION, &error))?.value;
    let mut progress = ByteProgress::start();
    let mut stored = Checksum::default();
    let mut unpacker = Unpacker::default();
    let mut bytes = 0;
    let mut rows_left = None;
    let mut exposes_data = false;
    let advice = "retry; the data received so far is not a usable backup";
    let broken = |why: &str| target.refused(ExitReason::Unavailable, OPERATION, why, advice);
    loop {
        let chunk = backup.chunk().await;
        let chunk =
            chunk.map_err(|error| broken(&format!("the transfer failed after {bytes} bytes: {error}")))?;
        let Some(chunk) = chunk else { break };
        let checked = unpacker.push(&chunk, |piece| {
            match piece {
                BackupItem::Manifest(manifest) => {
                    rows_left = Some(manifest.rows_about);
                    exposes_data = manifest.encrypted_at_rest && !encoder.encrypts();
                    if let BackupSink::Bucket(upload) = sink {
                        upload.name(&name_of(manifest, encoder.encrypts()));
                    }
                }
                BackupItem::Rows(rows) => {
                    rows_left = rows_left.map(|left| left.saturating_sub(rows.len() as u64))
                }
            }
            Ok::<(), BackupError>(())
        });
        checked.map_err(|fault| broken(&fault.to_string()))?;
        // The manifest comes first, so no row has been written.
        if exposes_data && !may_be_plaintext {
            let why = "it encrypts its data, but the backup would be plaintext";
            let advice = "encrypt the backup with --recipient, or add --plaintext";
            return Err(target.refused(ExitReason::Refused, OPERATION, why, advice));
        }
        let encoded = encoder.push(&chunk);
        stored.update(&encoded);
        sink.write(&encoded).await?;
        bytes += chunk.len() as u64;
        progress.update("received", bytes, rows_left);
    }
    let summary = unpacker.finish().map_err(|fault| broken(&fault.to_string()))?;
    let encoded = encoder.finish();
    stored.update(&encoded);
    sink.write(&encoded).await?;
    Ok((summary, stored))
}

fn name_of(manifest: &Manifest, is_encrypted: bool) -> BackupName {
    let Manifest { made_at, history_id, revision, .. } = manifest;
    BackupName {
        taken: made_at.parse().unwrap_or_default(),
        history_id: *history_id,
        revision: *revision,
        is_encrypted,
    }
}

impl BackupCommand {
    /// Runs the subcommand.
    pub(super) fn run(&self) -> Result<(), Fatal> {
        match self {
            Self::Verify(args) => verify(args),
            Self::List(args) => list(args),
        }
    }
}

/// Checks a backup, and fails with its first defect.
fn verify(args: &VerifyArgs) -> Result<(), Fatal> {
    let VerifyArgs { file, source } = args;
    let unusable = |error: RestoreError| restore::unusable("verify", file, &error);
    let unreadable = |error: std::io::Error| unusable(error.into());
    let identities = source.identities()?;
    let location = source::location(file)?;
    let origin =
        if is_standard(file) { Source::Input } else { Source::open(file, location).map_err(unreadable)? };
    let (stored, size) = origin.read().map_err(unreadable)?;
    let mut stored = ChecksumReader::new(stored, source.sha256.clone());
    let from = identities.decode(&mut stored).map_err(unreadable)?;
    let mut progress = ByteProgress::start();
    let on_progress = |bytes| progress.update("checked", bytes, size.map(|size| size.saturating_sub(bytes)));
    let verified = holdfast_restore::verify(from, on_progress).map_err(unusable)?;
    drop(progress);
    if let Some(etcd) = &verified.etcd {
        let text = format!(
            "revision  {} of an etcd snapshot\nsize      {} bytes\nsha256    {}\n{}",
            etcd.revision,
            stored.checksum.size(),
            stored.checksum.sha256(),
            restore::describe_etcd(etcd),
        );
        output::bytes(text.as_bytes())?;
    }
    let Some(summary) = verified.backup else { return Ok(()) };
    output::bytes(describe(&summary, &stored.checksum).as_bytes())?;
    summary.manifest.check_readable().map_err(|fault| unusable(fault.into()))
}

/// Prints the backups in a folder.
fn list(args: &ListArgs) -> Result<(), Fatal> {
    let folder = Location::parse(&args.url)?;
    let listed = runtime()?.block_on(Box::pin(async { Store::open(folder.clone()).await?.list().await }));
    let backups = listed.map_err(|error| failed("list", &folder, &error))?;
    if backups.is_empty() {
        return Err(Fatal::new(ExitReason::NotFound, format!("there are no backups in {folder}")));
    }
    let row = |StoredBackup { location, name, size }: &StoredBackup| {
        vec![name.taken.to_string(), name.revision.to_string(), size.to_string(), location.to_string()]
    };
    output::table(&["TAKEN", "REVISION", "BYTES", "URL"], &backups.iter().map(row).collect::<Vec<_>>())
}

/// Describes the origin and contents of a backup.
fn describe(summary: &BackupSummary, stored: &Checksum) -> String {
    let Manifest { version, made_at, node_id, cluster_id, revision, applied_index, term, stale, .. } =
        &summary.manifest;
    let node = NodeId::new(*node_id).map_or_else(|_| node_id.to_string(), |node| node.to_string());
    let freshness = if *stale { "that node's local state (may be stale)" } else { "all acknowledged writes" };
    let rows = |table| summary.rows_of(table);
    let held = [
        (rows(Table::Namespace), "namespaces"),
        (rows(Table::ConfigHead), "config keys"),
        (summary.versions(), "key versions"),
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
        stored.size(),
        stored.sha256(),
        summary.rows(),
    )
}
