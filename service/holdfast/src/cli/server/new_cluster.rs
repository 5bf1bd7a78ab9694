//! The flags and the output that all commands share which create the first node of a new cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use holdfast_api::duration;
use holdfast_cli::switchover::QuietMs;
use holdfast_config::{check_key_file_outside, check_name};
use holdfast_core::access::{Binding, Kind, Policy, Spec, SubjectPattern};
use holdfast_core::domain::RestoreKind;
use holdfast_core::limits::RAISED_REVISION_MAX;
use holdfast_core::{NamespaceName, Revision};
use holdfast_raft::exit::data_refused;
use holdfast_restore::{
    Check, Quiet, QuietPeriod, Restoration, RestoreEncryption, RestoreError, RestoreRequest,
};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::keys::{KeyRing, Secret};
use holdfast_storage::data_dir::Occupant;
use holdfast_storage::encryption::Keys;

/// The flags of the new cluster.
#[derive(Debug, Clone, Args)]
pub(super) struct NewClusterArgs {
    /// Data directory for the first node of the new cluster
    #[arg(long, value_name = "PATH")]
    pub(super) data_dir: PathBuf,
    /// Time for which the new cluster grants no session or lock, so that the leases of the old one
    /// run out: a time such as 2m, or auto for the longest lease of the last 30 days, which from a
    /// backup is at least the cluster's max-ttl, or else 10m [default: auto; 0s for a copy or a move]
    #[arg(long, env = "HOLDFAST_QUIET_PERIOD", value_name = "TIME", value_parser = quiet_period)]
    quiet_period: Option<QuietPeriod>,
    /// Go on although this check fails. The new cluster then retires the one that it meets, with
    /// any later writes, and a lock can have two holders
    #[arg(long, env = "HOLDFAST_RESTORE_IGNORE", value_name = "CHECK", value_delimiter = ',')]
    ignore: Vec<Check>,
    /// Lower bound for new revisions and fencing tokens. They are normally derived from the
    /// clock; if it may be wrong, or an earlier restore used this flag, give a value above the
    /// last revision you know of
    #[arg(long, value_name = "REV", value_parser = min_revision)]
    min_revision: Option<u64>,
    /// Name that the node will be started with [default: the name given at its first start]
    #[arg(long)]
    name: Option<String>,
    /// Encrypt the data directory with the first key of this file; start the nodes with the same
    #[arg(long, env = "HOLDFAST_ENCRYPTION_KEY_FILE", value_name = "PATH")]
    encryption_key_file: Option<PathBuf>,
    /// Store the data unencrypted, although the old cluster, or the replaced directory, encrypted it.
    /// An --encryption-key-file then only reads that directory
    #[arg(long)]
    plaintext: bool,
}

fn min_revision(text: &str) -> Result<u64, String> {
    let revision = text.parse().ok().filter(|revision| *revision <= RAISED_REVISION_MAX);
    revision.ok_or_else(|| {
        format!(
            "expected a number up to {RAISED_REVISION_MAX}: revisions end at 2^53, and a higher one would leave \
             the new cluster too few"
        )
    })
}

fn quiet_period(text: &str) -> Result<QuietPeriod, String> {
    let QuietMs(ms) = holdfast_cli::switchover::quiet_period(text)?;
    Ok(ms.map_or(QuietPeriod::Automatic, |ms| QuietPeriod::For(Duration::from_millis(ms))))
}

impl NewClusterArgs {
    /// Checks the flags, and reads the keys.
    pub(super) fn request(&self, kind: RestoreKind) -> Result<RestoreRequest<'_>, Fatal> {
        let usage = |error: holdfast_config::ConfigError| Fatal::new(ExitReason::Usage, error.to_string());
        self.name.as_deref().map(check_name).transpose().map_err(usage)?;
        let mut keys = Keys::default();
        if let Some(path) = &self.encryption_key_file {
            check_key_file_outside(path, &self.data_dir).map_err(usage)?;
            keys = Keys::new(Some(Secret::fixed(KeyRing::read("encryption-key-file", path)?)));
        }
        let encryption = match &self.encryption_key_file {
            _ if self.plaintext => RestoreEncryption::Plaintext,
            Some(_) => RestoreEncryption::With(keys.clone()),
            None => RestoreEncryption::Unspecified,
        };
        Ok(RestoreRequest {
            data_dir: &self.data_dir,
            replace: false,
            revision_min: Revision::new(self.min_revision.unwrap_or(0)),
            is_move: false,
            name: self.name.clone(),
            etcd_namespace: NamespaceName::default_namespace(),
            encryption,
            old_keys: keys,
            kind,
            quiet: self.quiet_period,
            ignore: self.ignore.clone(),
            gives_up_successor: false,
        })
    }

    /// Converts the errors of the new directory. `of_source` converts all others.
    pub(super) fn failed(
        &self,
        error: &RestoreError,
        advice: &str,
        of_source: impl FnOnce() -> Fatal,
    ) -> Fatal {
        match error {
            RestoreError::Taken(occupant) => directory_in_use(&self.data_dir, occupant, advice),
            RestoreError::Objection(objection) => objection.into(),
            RestoreError::Directory(error) => data_refused(error),
            RestoreError::State(error) => {
                Fatal::new(ExitReason::DataUnwritable, format!("{error}; nothing was changed"))
            }
            RestoreError::Read(_)
            | RestoreError::Backup(_)
            | RestoreError::Changed
            | RestoreError::EncryptionUnspecified
            | RestoreError::MoveOverCluster
            | RestoreError::OldKeyMissing
            | RestoreError::QuietUnspecified
            | RestoreError::Exhausted(_)
            | RestoreError::Rows(_) => of_source(),
        }
    }

    /// Describes the new cluster and the next steps.
    pub(super) fn describe(&self, restored: &Restoration, request: &RestoreRequest<'_>) -> String {
        let Restoration { etcd, node_id, cluster_id, revision, kept, earlier, policy, quiet, .. } = restored;
        let mut lines = vec![format!("cluster   {cluster_id}, new, with node {node_id} as its only member")];
        // Another restored cluster may have issued higher revisions since then.
        let since = if *earlier {
            " that restore; if another cluster was restored since then, use --force"
        } else {
            ""
        };
        let (above, alternative) = match (request.is_move, request.kind) {
            (true, _) => (
                "the source, which must issue no more".to_owned(),
                "; without --move it comes from the clock",
            ),
            (false, RestoreKind::Backup | RestoreKind::Copy) => (
                format!("every revision and fencing token issued before{since}"),
                "; if no client has used the source since this file was made, --move continues just above it",
            ),
            (false, _) => ("every revision and fencing token issued before".to_owned(), ""),
        };
        lines.push(format!("revision  {revision}: above {above}"));
        lines.push(format!("          --min-revision chooses a higher one{alternative}"));

        let mut flags = String::new();
        if etcd.is_some() || (restored.backup.is_none() && request.kind != RestoreKind::Recovery) {
            flags = format!(" --etcd-listen HOST:2379 --etcd-namespace {}", request.etcd_namespace);
        } else {
            lines.push("ended     all sessions, with their claims and ephemeral keys".to_owned());
        }
        let key_file = self.encryption_key_file.iter().filter(|_| !self.plaintext);
        flags.extend(key_file.map(|path| format!(" --encryption-key-file {}", path.display())));
        if restored.access_mode.is_secure() {
            flags += " --config NODE.yaml";
        }
        lines.extend(quiet.iter().flat_map(|quiet| describe_quiet(quiet, cluster_id)));
        lines.extend(policy.iter().flat_map(|policy| describe_policy(policy)));
        if let Some(kept) = kept {
            lines.push(format!("kept      {} (the previous data)", kept.display()));
            lines.push(
                "          an erase does not reach it; delete it when it is no longer needed".to_owned(),
            );
        }
        lines.push(format!(
            "next      start the node: holdfast serve --data-dir {}{flags}",
            self.data_dir.display()
        ));
        lines.push(if request.kind == RestoreKind::Copy {
            "          at addresses that no client of the source uses".to_owned()
        } else {
            "          with the old settings, but no --standby-of".to_owned()
        });
        lines.push(
            "          add nodes with empty data directories: holdfast cluster add --wait NODE_API_URL"
                .to_owned(),
        );
        lines.join("\n") + "\n"
    }
}

fn describe_quiet(Quiet { period_ms, reason, .. }: &Quiet, cluster_id: &str) -> Vec<String> {
    if *period_ms == 0 {
        return Vec::new();
    }
    let period = duration::brief(*period_ms);
    vec![
        format!("quiet     no session or lock is granted in the first {period} after the start"),
        format!("          {reason}"),
        format!(
            "          if no old holder is left, end it: holdfast cluster resume --cluster-id {cluster_id}"
        ),
    ]
}

/// Lists the restored bindings, because an administrator may have deleted some of them since the backup.
fn describe_policy(policy: &Policy) -> Vec<String> {
    let mut lines = vec!["dropped   the bindings that a controller manages".to_owned()];
    let suspended = policy
        .records(Kind::Token)
        .filter(|stored| matches!(stored.record.spec, Spec::SuspendedToken(_)))
        .count();
    if suspended > 0 {
        lines.push(format!(
            "tokens    {suspended} suspended, because some may have been deleted since; see `holdfast access token resume`"
        ));
    }
    let count = policy.records(Kind::Binding).count();
    lines.push(format!(
        "bindings  {count} restored; repeat the deletions and revocations made since the backup"
    ));
    for stored in policy.records(Kind::Binding) {
        let Spec::Binding(Binding { role, subjects, namespace }) = &stored.record.spec else { continue };
        let scope = namespace
            .as_ref()
            .map_or_else(|| "all namespaces".to_owned(), |name| format!("namespace {name}"));
        let subjects = subjects.iter().map(SubjectPattern::as_str).collect::<Vec<_>>().join(", ");
        lines.push(format!("          {}: {role} in {scope} for {subjects}", stored.record.name));
    }
    lines
}

/// Returns the error for a directory that already contains data.
fn directory_in_use(data_dir: &Path, occupant: &Occupant, advice: &str) -> Fatal {
    let whose = match occupant {
        Occupant::Restored(node, _) => {
            let cluster = node.cluster_id.as_deref().unwrap_or_default();
            format!(
                "it contains an earlier restore for node {} of cluster {cluster}, which was never started",
                node.node_id
            )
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
             next:  {advice}",
            data_dir.display()
        ),
    )
}
