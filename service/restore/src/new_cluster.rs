//! Turns a copy of a store into the data directory of a new cluster. The copy can come from a backup, from a stopped member
//! or from a standby.
//!
//! The new directory is installed only when it is complete and durable. Until then the target is empty or has its previous data.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_core::access::{Kind, Policy};
use holdfast_core::domain::{Command, KeyFingerprint, Lineage, OperatingCommand, Predecessor, RestoreKind};
use holdfast_core::{NamespaceName, NodeId, Revision};
use holdfast_raft::{self as raft, OldLeases};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_runtime::tls::AccessMode;
use holdfast_storage::data_dir::{
    NewDirectory, NodeIdentity, Occupant, RestoreTarget, Restored, record_access_mode, record_old_clusters,
    recorded_access_mode,
};
use holdfast_storage::encryption::Keys;
use holdfast_storage::state_db::StateDb;
use holdfast_storage::sticky_error::StorageError;
use jiff::Timestamp;

use crate::etcd::EtcdSummary;
use crate::replaced::{ReplacedData, predecessors_with_rivals};
use crate::{
    BackupItem, BackupSummary, Check, Manifest, OldCluster, OldClusters, Quiet, QuietPeriod, RestoreError,
};

/// The highest revision at which a restored cluster starts. The 2^48 that remain last nine years at a million a second.
pub(crate) const FIRST_REVISION_MAX: u64 = (1 << 53) - (1 << 48);

/// The revisions that a move skips. After its clients have stopped, the source still takes some as their leases expire.
const REVISIONS_OF_MOVE: u64 = 1_000_000;

/// The parameters of a restore.
#[derive(Debug, Clone)]
pub struct RestoreRequest<'a> {
    /// The data directory to create.
    pub data_dir: &'a Path,
    /// Whether to replace existing data.
    pub replace: bool,
    /// The lower bound of the first revision.
    pub revision_min: Revision,
    /// Whether the source has stopped for good at the revision of the backup, so that the new cluster can continue from there.
    pub is_move: bool,
    /// The name of its node; without one, that of its first start.
    pub name: Option<String>,
    /// The namespace for the keys of an etcd snapshot.
    pub etcd_namespace: NamespaceName,
    pub encryption: RestoreEncryption,
    /// The keys that decrypt the data in the directory.
    pub old_keys: Keys,
    pub kind: RestoreKind,
    /// The quiet period, if the user has chosen one.
    pub quiet: Option<QuietPeriod>,
    /// The checks whose failure does not stop it.
    pub ignore: Vec<Check>,
    /// Whether to go on although the data itself names a successor, as long as that does not respond.
    pub gives_up_successor: bool,
}

/// Whether a restore encrypts the data directory.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum RestoreEncryption {
    /// It does not, and neither restores the backup of an encrypted cluster nor replaces an encrypted directory.
    Unspecified,
    Plaintext,
    /// It encrypts all rows with the first of these keys.
    With(Keys),
}

impl RestoreEncryption {
    pub(crate) fn key(&self) -> Option<KeyFingerprint> {
        match self {
            Self::With(keys) => keys.first(),
            Self::Unspecified | Self::Plaintext => None,
        }
    }

    /// Opens the empty state of a new directory.
    fn open_state(&self, path: &Path) -> Result<StateDb, StorageError> {
        let state = StateDb::open(path)?;
        let (Self::With(keys), Some(key)) = (self, self.key()) else {
            // Without a key, the rows stay plain.
            return Ok(state);
        };
        let state = state.unlock(keys)?;
        state.switch_key(key)?;
        Ok(state)
    }
}

/// The result of a restore.
#[derive(Debug)]
pub struct Restoration {
    /// The summary of the backup, if the copy is one.
    pub backup: Option<BackupSummary>,
    /// The summary of an imported etcd snapshot.
    pub etcd: Option<EtcdSummary>,
    /// The node of the directory.
    pub node_id: NodeId,
    pub cluster_id: String,
    /// The cluster's first revision.
    pub revision: u64,
    /// The new path of the replaced data.
    pub kept: Option<PathBuf>,
    /// Whether an earlier restore of the same backup made it, and this one changed nothing.
    pub earlier: bool,
    /// The restored access policy. `None` if the backup has none, or the restore is an earlier one.
    pub policy: Option<Arc<Policy>>,
    /// The mode that the data has inherited.
    pub access_mode: AccessMode,
    /// The quiet period. `None` if the restore is an earlier one.
    pub quiet: Option<Quiet>,
    /// Whether it has replaced data that it could not read.
    pub replaced_unreadable: bool,
}

impl Restoration {
    /// Describes a directory that an earlier restore has made.
    pub(crate) fn earlier(
        request: &RestoreRequest<'_>,
        node: NodeIdentity,
        restored: &Restored,
    ) -> Result<Self, RestoreError> {
        // Its first start may have been refused, with the advice to repeat the command.
        OldClusters::renew(request.data_dir, &request.ignore)?;
        Ok(Self {
            backup: None,
            etcd: None,
            node_id: node.node_id,
            cluster_id: node.cluster_id.unwrap_or_default(),
            revision: restored.revision,
            kept: None,
            earlier: true,
            policy: None,
            access_mode: request.access_mode_of_directory().unwrap_or_default(),
            quiet: None,
            replaced_unreadable: false,
        })
    }
}

/// A data directory that is being filled. Dropping it removes what was written.
pub(crate) struct NewCluster<'a> {
    request: &'a RestoreRequest<'a>,
    /// Declared before the directory, so that it is closed first.
    pub(crate) state: StateDb,
    directory: NewDirectory,
    identity: NodeIdentity,
    cluster_id: String,
    /// The cluster of the data that the directory replaces.
    replaced_cluster: Option<String>,
    replaced: ReplacedData,
    /// The strongest mode of the data that it is made from or replaces.
    access_mode: AccessMode,
}

impl<'a> NewCluster<'a> {
    /// Begins the directory of a request, for a copy of a cluster that `was_encrypted` or not. It refuses while a cluster that it
    /// would replace may run.
    pub(crate) fn begin(
        request: &'a RestoreRequest<'a>,
        was_encrypted: bool,
        mut replaced: ReplacedData,
    ) -> Result<Self, RestoreError> {
        request.check_encryption(was_encrypted)?;
        let replaced_cluster = match Occupant::of(request.data_dir)? {
            Some(Occupant::Node(node)) => node.cluster_id,
            Some(Occupant::Restored(..) | Occupant::Unusable(_)) | None => None,
        };
        let directory = match NewDirectory::begin(request.data_dir, request.replace)? {
            RestoreTarget::Free(directory) => directory,
            RestoreTarget::Taken(occupant) => return Err(RestoreError::Taken(occupant)),
        };
        let state = request.encryption.open_state(&directory.state_dir())?;
        let cluster_id = new_cluster_id();
        let identity = NodeIdentity::new_bootstrap_node(request.name.clone(), &cluster_id);
        let clusters = std::mem::take(&mut replaced.clusters);
        let mut new = Self {
            request,
            state,
            directory,
            identity,
            cluster_id,
            replaced_cluster,
            replaced,
            access_mode: request.access_mode_of_directory().unwrap_or_default(),
        };
        new.replace(clusters)?;
        Ok(new)
    }

    /// Adds clusters to those that it replaces. It refuses while one of them may run, now and at the first start.
    pub(crate) fn replace(&mut self, mut clusters: Vec<OldCluster>) -> Result<(), RestoreError> {
        if self.request.gives_up_successor {
            clusters.iter_mut().for_each(|old| old.successor = None);
        }
        self.replaced.clusters.extend(clusters);
        let clusters = self.replaced.clusters.clone();
        let made_at_ms = (!self.request.is_move).then(|| Timestamp::now().as_millisecond());
        let old = OldClusters { clusters, ignored: self.request.ignore.clone(), refusal: None, made_at_ms };
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(old.ask(None))?;
        Ok(record_old_clusters(self.directory.root(), &old)?)
    }

    /// Gives the directory at least the mode of the copy.
    pub(crate) fn inherit(&mut self, mode: AccessMode) {
        self.access_mode = self.access_mode.max(mode);
    }

    /// Stores the rows of a part of a backup.
    pub(crate) fn write(&self, item: &BackupItem<'_>) -> Result<(), RestoreError> {
        let BackupItem::Rows(rows) = item else { return Ok(()) };
        Ok(self.state.write(rows.iter().map(|(key, value)| (key, Some(value))))?)
    }

    /// Returns the new identity of a store that has reached the revision `last`, was copied at the time `taken`, and has its `own`
    /// predecessors.
    pub(crate) fn lineage(
        &self,
        last: Revision,
        taken: Option<Timestamp>,
        own: Vec<Predecessor>,
    ) -> Result<Lineage, RestoreError> {
        let revision = self.request.first_revision(last, taken, self.replaced.revision)?;
        Ok(Lineage {
            cluster_id: self.cluster_id.clone(),
            history_id: new_history_id(),
            revision,
            member: self.identity.node_id,
            also_replaces: self.replaced_cluster.clone(),
            earlier: self.replaced.to_retire(own, revision, self.access_mode),
        })
    }

    /// Completes a directory that has all rows of a store. A backup has its `manifest`.
    pub(crate) fn finish_copy(
        mut self,
        manifest: Option<&Manifest>,
        checksum: [u8; 32],
    ) -> Result<Restoration, RestoreError> {
        let mut leases = raft::old_leases(&self.state).map_err(RestoreError::Rows)?;
        // Longer leases may have begun since the backup.
        leases.is_recorded &= manifest.is_none();
        // Before the restore drops the managed bindings.
        let policy = raft::stored_policy(&self.state).map_err(RestoreError::Rows)?;
        let unrecorded = AccessMode::of_unrecorded(policy.records(Kind::Binding).next().is_some());
        let recorded =
            manifest.map_or_else(|| self.request.access_mode_of_directory(), Manifest::access_mode);
        self.inherit(recorded.unwrap_or(unrecorded));
        let last = raft::revision_of(&self.state).map_err(RestoreError::Rows)?;
        let succession = raft::stored_succession(&self.state).map_err(RestoreError::Rows)?;
        let taken = manifest.and_then(|manifest| manifest.made_at.parse().ok());
        let lineage = self.lineage(last, taken, predecessors_with_rivals(&succession))?;
        // A recovery from a backup may revive no more than a restore does.
        let is_from_backup = manifest.is_some() && self.request.kind == RestoreKind::Recovery;
        let kind = if is_from_backup { RestoreKind::Backup } else { self.request.kind };
        raft::begin_lineage(&self.state, kind, &lineage).map_err(RestoreError::Rows)?;
        self.finish(&lineage, leases, checksum)
    }

    /// Completes a directory whose state has begun its lineage. `checksum` identifies the copy.
    pub(crate) fn finish(
        self,
        lineage: &Lineage,
        leases: OldLeases,
        checksum: [u8; 32],
    ) -> Result<Restoration, RestoreError> {
        let Self { request, state, directory, identity, cluster_id, replaced, access_mode, .. } = self;
        let apply =
            |command| raft::apply_to_restored(&state, identity.node_id, command).map_err(RestoreError::Rows);
        if let Some(fingerprint) = request.encryption.key() {
            apply(Command::SetEncryptionKey { fingerprint })?;
        }
        let inherited_ms = leases.quiet_ms;
        let quiet = request.quiet_period().after(&leases.with(replaced.leases));
        if quiet.period_ms != inherited_ms && !seeded_bugs::active(SeededBug::QuietPeriodSkipped) {
            apply(Command::Operate(OperatingCommand::Quiet { period_ms: quiet.period_ms }))?;
        }
        let policy = raft::stored_policy(&state).map_err(RestoreError::Rows)?;
        let policy = (policy.revision() != Revision::ZERO).then_some(policy);
        state.flush()?;
        drop(state);

        let revision = lineage.revision.as_u64();
        record_access_mode(directory.root(), access_mode)?;
        let kept = directory.complete(&identity, &Restored { backup: checksum, revision })?;
        Ok(Restoration {
            backup: None,
            etcd: None,
            node_id: identity.node_id,
            cluster_id,
            revision,
            kept,
            earlier: false,
            policy,
            access_mode,
            quiet: Some(quiet),
            replaced_unreadable: replaced.is_unreadable,
        })
    }
}

impl RestoreRequest<'_> {
    /// Returns the quiet period. By default there is one, unless the source has no clients left, or keeps them.
    pub(crate) fn quiet_period(&self) -> QuietPeriod {
        let waits = !self.is_move && self.kind != RestoreKind::Copy;
        self.quiet.unwrap_or(if waits { QuietPeriod::Automatic } else { QuietPeriod::NONE })
    }

    /// Checks that the request says what becomes of data that was encrypted.
    pub(crate) fn check_encryption(&self, was_encrypted: bool) -> Result<(), RestoreError> {
        let was_encrypted =
            was_encrypted || self.replaced_states().any(|state| state.key_list().current().is_some());
        if was_encrypted && matches!(self.encryption, RestoreEncryption::Unspecified) {
            return Err(RestoreError::EncryptionUnspecified);
        }
        Ok(())
    }

    /// Returns the mode that the directory has recorded. A damaged record may have been of any mode.
    fn access_mode_of_directory(&self) -> Option<AccessMode> {
        recorded_access_mode(self.data_dir).unwrap_or(Some(AccessMode::Enforced))
    }

    /// Opens the readable states of the data that is being replaced.
    pub(crate) fn replaced_states(&self) -> impl Iterator<Item = StateDb> + use<> {
        let states = std::fs::read_dir(self.data_dir.join("state")).ok().filter(|_| self.replace);
        states
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| StateDb::open_checkpoint(&entry.path()).ok())
    }

    /// Returns a revision above those of the data that is being replaced, which had reached `known`. If its log is damaged, a state may
    /// still be readable, but lags.
    fn above_replaced(&self, known: Option<Revision>) -> Option<Revision> {
        let of_states = self.replaced_states().filter_map(|state| raft::revision_of(&state).ok());
        let revision = of_states.chain(known).max()?;
        Some(Revision::new(revision.as_u64() + REVISIONS_OF_MOVE))
    }

    /// Returns the first revision of a cluster restored from a backup at revision `backup`.
    fn first_revision(
        &self,
        backup: Revision,
        taken: Option<Timestamp>,
        replaced: Option<Revision>,
    ) -> Result<Revision, RestoreError> {
        if seeded_bugs::active(SeededBug::RestoreKeepsRevision) {
            return Ok(backup);
        }
        let at_least = self.revision_min.max(self.above_replaced(replaced).unwrap_or_default());
        if self.is_move {
            return within_limit(Revision::new(backup.as_u64() + REVISIONS_OF_MOVE).max(at_least));
        }
        first_revision_by_clock(backup, taken, at_least)
    }
}

/// Returns the first revision of a cluster that replaces one whose state is at `last` now.
pub fn first_revision_now(last: Revision, at_least: Revision) -> Result<Revision, RestoreError> {
    first_revision_by_clock(last, None, at_least)
}

fn first_revision_by_clock(
    last: Revision,
    taken: Option<Timestamp>,
    at_least: Revision,
) -> Result<Revision, RestoreError> {
    let since_2025_ms = |time: Timestamp| Revision::since_2025_ms(time.as_millisecond());
    let now_ms = since_2025_ms(Timestamp::now());
    let ahead = Revision::of_restore_ahead(last, taken.map_or(now_ms, since_2025_ms), now_ms);
    let at_least = ahead.unwrap_or_default().max(at_least);
    within_limit(Revision::of_restore(last, now_ms, at_least).unwrap_or(Revision::MAX))
}

const fn within_limit(first: Revision) -> Result<Revision, RestoreError> {
    if first.as_u64() > FIRST_REVISION_MAX { Err(RestoreError::Exhausted(first)) } else { Ok(first) }
}

pub fn new_cluster_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// It has 53 bits, so that a client that reads it as a number reads it exactly.
pub fn new_history_id() -> u64 {
    rand::random::<u64>() >> 11
}
