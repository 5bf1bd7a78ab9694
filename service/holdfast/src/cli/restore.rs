//! `holdfast restore`: makes the data directory of a new cluster from a backup.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_backup::ChecksumReader;
use holdfast_cli::output;
use holdfast_cli::progress::ByteProgress;
use holdfast_core::access::{Binding, Kind, Policy, Spec, SubjectPattern};
use holdfast_core::{NamespaceName, Revision};
use holdfast_node::backup::{
    EtcdSummary, Restoration, RestoreEncryption, RestoreError, RestoreRequest, RestoreStage, restore,
};
use holdfast_node::config::{check_key_file_outside, check_name};
use holdfast_node::data_refused;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::keys::{KeyRing, Secret};
use holdfast_storage::data_dir::Occupant;
use holdfast_storage::encryption::Keys;

use crate::cli::backup::source::{self, Source, SourceArgs};

/// The highest `--min-revision`: low enough that the new cluster can in turn be backed up and restored.
const MIN_REVISION_MAX: u64 = 8_000_000_000_000_000;

/// The flags of `holdfast restore`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  holdfast restore nightly.backup --data-dir /var/lib/holdfast
  holdfast restore nightly.backup --data-dir /var/lib/holdfast --force --name n1
  holdfast restore etcd-snapshot.db --data-dir /var/lib/holdfast --move
  holdfast restore s3://backups/nightly.backup --identity-file key.txt --data-dir data")]
pub(super) struct RestoreArgs {
    /// Backup or etcd snapshot, which may be gzipped: a file, an s3:// URL, or - for standard input. A pipe is first copied to TMPDIR
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Data directory to create for the first node of the new cluster
    #[arg(long, value_name = "PATH")]
    data_dir: PathBuf,
    /// Replace existing node data, which is moved to PATH.before-restore-N
    #[arg(long)]
    force: bool,
    /// Lower bound for new revisions and fencing tokens. They are normally derived from the
    /// clock; if it may be wrong, or an earlier restore used this flag, give a value above the
    /// last revision you know of
    #[arg(long, value_name = "REV", value_parser = min_revision)]
    min_revision: Option<u64>,
    /// Continue a million above the file's revision, for clients that cannot handle large ones.
    /// Use it only if the source's clients stopped before the file was made, and only once:
    /// otherwise fencing tokens can repeat
    #[arg(long = "move")]
    is_move: bool,
    /// Name that the node will be started with [default: the name given at its first start]
    #[arg(long)]
    name: Option<String>,
    /// Namespace for the keys of an etcd snapshot; start the nodes with the same
    #[arg(long, env = "HOLDFAST_ETCD_NAMESPACE", value_name = "NAME", default_value = "default", value_parser = |name: &str| NamespaceName::new(name))]
    etcd_namespace: NamespaceName,
    /// Encrypt the data directory with the first key of this file; start the nodes with the same. It
    /// need not be a key of the old cluster. An etcd snapshot is first copied to TMPDIR
    #[arg(long, env = "HOLDFAST_ENCRYPTION_KEY_FILE", value_name = "PATH")]
    encryption_key_file: Option<PathBuf>,
    /// Store the data unencrypted, although the cluster of the backup, or the replaced directory, encrypted it
    #[arg(long, conflicts_with = "encryption_key_file")]
    plaintext: bool,
    #[command(flatten)]
    source: SourceArgs,
}

fn min_revision(text: &str) -> Result<u64, String> {
    let revision = text.parse().ok().filter(|revision| *revision <= MIN_REVISION_MAX);
    revision.ok_or_else(|| {
        format!(
            "expected a number up to {MIN_REVISION_MAX}: revisions end at 2^53, and a higher one would leave \
             the new cluster too few"
        )
    })
}

/// Restores a backup.
///
/// # Errors
/// [`Fatal`] with the cause. Nothing has then been changed.
pub(super) fn run(args: RestoreArgs) -> Result<(), Fatal> {
    let RestoreArgs {
        file,
        data_dir,
        force,
        min_revision,
        is_move,
        name,
        etcd_namespace,
        encryption_key_file,
        plaintext,
        source,
    } = args;
    if let Some(name) = &name {
        check_name(name).map_err(|error| Fatal::new(ExitReason::Usage, error.to_string()))?;
    }
    let revision_min = Revision::new(min_revision.unwrap_or(0));
    let encryption = match &encryption_key_file {
        Some(path) => RestoreEncryption::With(read_keys(path, &data_dir)?),
        None if plaintext => RestoreEncryption::Plaintext,
        None => RestoreEncryption::Unspecified,
    };
    let identities = source.identities()?;
    let location = source::location(&file)?;
    let origin = Source::open_rereadable(&file, location)
        .map_err(|error| unusable("restore", &file, &error.into()))?;
    let size = Cell::new(None);
    let open = || -> io::Result<Box<dyn Read>> {
        let (stored, bytes) = origin.read()?;
        size.set(bytes);
        identities.decode(ChecksumReader::new(stored, source.sha256.clone()))
    };
    let request = RestoreRequest {
        open: &open,
        data_dir: &data_dir,
        replace: force,
        revision_min,
        is_move,
        name,
        etcd_namespace,
        encryption,
    };
    let mut progress = ByteProgress::start();
    let restored = restore(&request, |stage, bytes| {
        let doing = match stage {
            RestoreStage::Checking => "checked",
            RestoreStage::Copying => "restored",
        };
        progress.update(doing, bytes, size.get().map(|size| size.saturating_sub(bytes)));
    });
    drop(progress);
    let restored = restored.map_err(|error| match error {
        RestoreError::Taken(occupant) => directory_in_use(&data_dir, &occupant),
        RestoreError::Directory(error) => data_refused(&error),
        RestoreError::State(error) => {
            Fatal::new(ExitReason::DataUnwritable, format!("{error}; nothing was changed"))
        }
        RestoreError::Read(_)
        | RestoreError::Backup(_)
        | RestoreError::Changed
        | RestoreError::EncryptionUnspecified
        | RestoreError::Exhausted(_)
        | RestoreError::Rows(_) => unusable("restore", &file, &error),
    })?;
    output::bytes(describe(&restored, &request, encryption_key_file.as_deref()).as_bytes())
}

fn read_keys(path: &Path, data_dir: &Path) -> Result<Keys, Fatal> {
    check_key_file_outside(path, data_dir)
        .map_err(|error| Fatal::new(ExitReason::Usage, error.to_string()))?;
    Ok(Keys::new(Some(Secret::fixed(KeyRing::read("encryption-key-file", path)?))))
}

/// Returns the error for a backup that cannot be used.
pub(super) fn unusable(verb: &str, file: &Path, error: &RestoreError) -> Fatal {
    let exit_reason = match error {
        _ if error.is_newer() => ExitReason::DataNewer,
        RestoreError::Read(error) if error.kind() == ErrorKind::NotFound => ExitReason::NotFound,
        // An error of the object store has its own exit reason.
        RestoreError::Read(error) => error
            .get_ref()
            .and_then(|cause| cause.downcast_ref())
            .map_or(ExitReason::Refused, |fatal: &Fatal| fatal.exit),
        RestoreError::EncryptionUnspecified => ExitReason::Usage,
        RestoreError::Backup(_)
        | RestoreError::Changed
        | RestoreError::Exhausted(_)
        | RestoreError::Taken(_)
        | RestoreError::Directory(_)
        | RestoreError::State(_)
        | RestoreError::Rows(_) => ExitReason::Refused,
    };
    Fatal::new(exit_reason, format!("cannot {verb} {}: {error}", file.display()))
}

/// Returns the error for a directory that already contains data.
fn directory_in_use(data_dir: &Path, occupant: &Occupant) -> Fatal {
    let whose = match occupant {
        Occupant::Restored(node, _) => {
            format!("it contains an earlier restore for node {}, which was never started", node.node_id)
        }
        Occupant::Node(node) => {
            let cluster = node
                .cluster_id
                .as_deref()
                .map_or_else(|| "no cluster".to_owned(), |id| format!("cluster {id}"));
            format!(
                "it contains the data of node {} ({}), which belongs to {cluster}",
                node.node_id, node.name
            )
        }
        Occupant::Unusable(error) => format!("it contains the data of a node that cannot start: {error}"),
    };
    Fatal::new(
        ExitReason::Conflict,
        format!(
            "cannot restore into {}: {whose}; nothing was changed\n  \
             next:  use another directory, or --force to move the existing data aside",
            data_dir.display()
        ),
    )
}

/// Describes the restored cluster and the next steps.
fn describe(restored: &Restoration, request: &RestoreRequest<'_>, key_file: Option<&Path>) -> String {
    let Restoration { backup, etcd, node_id, cluster_id, revision, kept, earlier, policy } = restored;
    let dir = request.data_dir.display();
    let namespace = &request.etcd_namespace;
    let mut text = match (backup.as_ref().map(|backup| &backup.manifest), etcd) {
        (Some(of), _) if !earlier => format!(
            "restored revision {} of cluster {}, taken at {}\n",
            of.revision, of.cluster_id, of.made_at
        ),
        (_, Some(etcd)) => format!(
            "restored revision {} of an etcd snapshot into namespace {namespace}\n{}",
            etcd.revision,
            describe_etcd(etcd)
        ),
        _ => format!("{dir} was already restored from this backup and never started; nothing was changed\n"),
    };
    // Another restored cluster may have issued higher revisions since then.
    let since =
        if *earlier { " that restore; if another cluster was restored since then, use --force" } else { "" };
    text.push_str(&format!("cluster   {cluster_id}, new, with node {node_id} as its only member\n"));
    let (above, alternative) = if request.is_move {
        ("the source, which must issue no more".to_owned(), "without --move it comes from the clock")
    } else {
        let alternative = "if the source has stopped for good, --move continues just above it";
        (format!("every revision and fencing token issued before{since}"), alternative)
    };
    text.push_str(&format!(
        "revision  {revision}: above {above}\n          --min-revision chooses a higher one; {alternative}\n"
    ));
    let mut flags = if backup.is_some() {
        text.push_str("ended     all sessions, with their claims and ephemeral keys\n");
        String::new()
    } else {
        format!(" --etcd-listen HOST:2379 --etcd-namespace {namespace}")
    };
    flags.extend(key_file.map(|path| format!(" --encryption-key-file {}", path.display())));
    text.extend(policy.as_deref().map(describe_policy));
    if let Some(kept) = kept {
        text.push_str(&format!("kept      {} (the previous data)\n          an erase does not reach it; delete it when it is no longer needed\n", kept.display()));
    }
    text.push_str(&format!(
        "next      start the node: holdfast serve --data-dir {dir}{flags}\n          \
         add nodes with empty data directories: holdfast cluster add --wait NODE_API_URL\n"
    ));
    text
}

pub(super) fn describe_etcd(etcd: &EtcdSummary) -> String {
    let EtcdSummary { keys, leases, orphans, users, roles, .. } = etcd;
    let mut text = format!("keys      {keys}, without their earlier versions\n");
    text.push_str(&format!("leases    {leases}, whose TTLs start again with the node\n"));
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

/// Lists the restored bindings, because an administrator may have deleted some of them since the backup.
fn describe_policy(policy: &Policy) -> String {
    let mut text = format!(
        "dropped   all static tokens, and the bindings that a controller manages\n\
         bindings  {} restored; repeat the deletions and revocations made since the backup\n",
        policy.records(Kind::Binding).count()
    );
    for stored in policy.records(Kind::Binding) {
        let Spec::Binding(Binding { role, subjects, namespace }) = &stored.record.spec else { continue };
        let scope = namespace
            .as_ref()
            .map_or_else(|| "all namespaces".to_owned(), |name| format!("namespace {name}"));
        let subjects = subjects.iter().map(SubjectPattern::as_str).collect::<Vec<_>>().join(", ");
        text.push_str(&format!("          {}: {role} in {scope} for {subjects}\n", stored.record.name));
    }
    text
}
