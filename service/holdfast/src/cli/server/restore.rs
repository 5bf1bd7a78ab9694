//! `holdfast restore`: makes the data directory of a new cluster from a backup.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_backup::ChecksumReader;
use holdfast_cli::output;
use holdfast_cli::progress::ByteProgress;
use holdfast_core::NamespaceName;
use holdfast_core::domain::RestoreKind;
use holdfast_restore::{EtcdSummary, Restoration, RestoreError, RestoreRequest, RestoreStage, restore};
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::cli::server::backup::source::{self, Source, SourceArgs};
use crate::cli::server::new_cluster::NewClusterArgs;

/// The flags of `holdfast restore`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  holdfast restore nightly.backup --data-dir /var/lib/holdfast
  holdfast restore nightly.backup --data-dir drill --copy
  holdfast restore nightly.backup --data-dir /var/lib/holdfast --quiet-period 2m --force --name n1
  holdfast restore etcd-snapshot.db --data-dir /var/lib/holdfast --move
  holdfast restore s3://backups/nightly.backup --identity-file key.txt --data-dir data")]
pub(crate) struct RestoreArgs {
    /// Backup or etcd snapshot, which may be gzipped: a file, an s3:// URL, or - for standard input. A pipe is first copied to
    /// TMPDIR, and so is an etcd snapshot that is to be encrypted
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    cluster: NewClusterArgs,
    /// Replace existing node data, which is moved to PATH.before-restore-N
    #[arg(long)]
    force: bool,
    /// Continue a million above the file's revision, for clients that cannot handle large ones.
    /// Use it only if the source's clients stopped before the file was made, and only once:
    /// otherwise fencing tokens can repeat
    #[arg(long = "move")]
    is_move: bool,
    /// Make an independent copy, as for a drill. It replaces no cluster, so the source can go on
    #[arg(long, conflicts_with_all = ["force", "ignore"])]
    copy: bool,
    /// Namespace for the keys of an etcd snapshot; start the nodes with the same
    #[arg(long, env = "HOLDFAST_ETCD_NAMESPACE", value_name = "NAME", default_value = "default", value_parser = |name: &str| NamespaceName::new(name))]
    etcd_namespace: NamespaceName,
    #[command(flatten)]
    source: SourceArgs,
}

/// Restores a backup.
///
/// # Errors
/// [`Fatal`] with the cause. Nothing has then been changed.
pub(super) fn run(args: RestoreArgs) -> Result<(), Fatal> {
    let RestoreArgs { file, cluster, force, is_move, copy, etcd_namespace, source } = args;
    let request = cluster.request(if copy { RestoreKind::Copy } else { RestoreKind::Backup })?;
    let request = RestoreRequest { replace: force, is_move, etcd_namespace, ..request };
    let advice = if copy {
        "use an empty directory"
    } else {
        "use another directory, or --force to move the existing data aside"
    };
    restore_file(&file, &source, &cluster, &request, advice)
}

/// Restores a file, and prints the result. `advice` is for a directory that is in use.
pub(super) fn restore_file(
    file: &Path,
    source: &SourceArgs,
    cluster: &NewClusterArgs,
    request: &RestoreRequest<'_>,
    advice: &str,
) -> Result<(), Fatal> {
    let identities = source.identities()?;
    let location = source::location(file)?;
    let origin =
        Source::open_rereadable(file, location).map_err(|error| unusable("restore", file, &error.into()))?;
    let size = Cell::new(None);
    let open = || -> io::Result<Box<dyn Read>> {
        let (stored, bytes) = origin.read()?;
        size.set(bytes);
        identities.decode(ChecksumReader::new(stored, source.sha256.clone()))
    };
    let mut progress = ByteProgress::start();
    let restored = restore(&open, request, |stage, bytes| {
        let doing = match stage {
            RestoreStage::Checking => "checked",
            RestoreStage::Copying => "restored",
        };
        progress.update(doing, bytes, size.get().map(|size| size.saturating_sub(bytes)));
    });
    drop(progress);
    let restored =
        restored.map_err(|error| cluster.failed(&error, advice, || unusable("restore", file, &error)))?;
    output::bytes((describe_source(&restored, request) + &cluster.describe(&restored, request)).as_bytes())?;
    if restored.replaced_unreadable {
        output::warning(
            "the replaced data is damaged or needs another key, so the new cluster does not wait for its sessions, and does not retire \
             an old primary that it had replaced by force; repeat the restore with the old key in --encryption-key-file, or on a node \
             with readable data",
        );
    }
    Ok(())
}

/// Returns the error for a backup that cannot be used.
pub(super) fn unusable(verb: &str, file: &Path, error: &RestoreError) -> Fatal {
    Fatal::new(exit_reason(error), format!("cannot {verb} {}: {error}", file.display()))
}

/// Returns the exit reason for a source that cannot be used.
pub(super) fn exit_reason(error: &RestoreError) -> ExitReason {
    match error {
        _ if error.is_newer() => ExitReason::DataNewer,
        RestoreError::Read(error) if error.kind() == ErrorKind::NotFound => ExitReason::NotFound,
        // An error of the object store has its own exit reason.
        RestoreError::Read(error) => error
            .get_ref()
            .and_then(|cause| cause.downcast_ref())
            .map_or(ExitReason::Refused, |fatal: &Fatal| fatal.exit),
        RestoreError::EncryptionUnspecified
        | RestoreError::MoveOverCluster
        | RestoreError::OldKeyMissing
        | RestoreError::QuietUnspecified => ExitReason::Usage,
        RestoreError::Objection(_) => ExitReason::Conflict,
        RestoreError::Backup(_)
        | RestoreError::Changed
        | RestoreError::Exhausted(_)
        | RestoreError::Taken(_)
        | RestoreError::Directory(_)
        | RestoreError::State(_)
        | RestoreError::Rows(_) => ExitReason::Refused,
    }
}

fn describe_source(restored: &Restoration, request: &RestoreRequest<'_>) -> String {
    match (restored.backup.as_ref().map(|backup| &backup.manifest), &restored.etcd) {
        (Some(of), _) if !restored.earlier => format!(
            "restored revision {} of cluster {}, taken at {}\n",
            of.revision, of.cluster_id, of.made_at
        ),
        (_, Some(etcd)) => format!(
            "restored revision {} of an etcd snapshot into namespace {}\n{}{}",
            etcd.revision,
            request.etcd_namespace,
            describe_etcd(etcd),
            warning_for_lua(etcd.revision, restored.revision).unwrap_or_default()
        ),
        _ => format!(
            "{} was already restored from this backup and never started; nothing was changed\n",
            request.data_dir.display()
        ),
    }
}

/// Returns a warning if the restore has made revisions longer than the 14 digits that Lua's JSON keeps.
fn warning_for_lua(before: u64, after: u64) -> Option<&'static str> {
    const ROUNDED: u64 = 100_000_000_000_000;
    (before < ROUNDED && ROUNDED <= after).then_some(
        "warning   revisions now have over 14 digits, which Lua clients such as APISIX round; if you have any, restore into a \
         new directory with --move before a client connects\n",
    )
}

pub(super) fn describe_etcd(etcd: &EtcdSummary) -> String {
    let EtcdSummary { keys, leases, orphans, users, roles, .. } = etcd;
    let mut text = format!("keys      {keys}, without their earlier versions\n");
    let fate = if etcd.have_leases_ended {
        "which have ended with their keys"
    } else {
        "whose TTLs start again with the node"
    };
    text.push_str(&format!("leases    {leases}, {fate}\n"));
    if *orphans > 0 {
        text.push_str(&format!(
            "orphans   {orphans} of the keys had a lease that is gone, and never expire\n"
        ));
    }
    for (kind, names) in
        [("users", users), ("roles", roles)].into_iter().filter(|(_, names)| !names.is_empty())
    {
        text.push_str(&format!("left out  the {kind} {names:?}; replace them with `holdfast access`\n"));
    }
    text.extend(etcd.warnings().iter().map(|warning| format!("warning   {warning}\n")));
    text
}
