//! What to do about one value, as a function of what is wanted, what is in the store, and what the status remembers.
//!
//! ```text
//!   the value that is there is the wanted one ─────────────────▶ in sync, whoever wrote it and whatever the status says
//!   another one
//!     ├─ ours: the version that the status names, or one with this resource's tag ─────▶ write
//!     ├─ drifted: there was one of ours, and somebody wrote or restored another since ─▶ the drift policy
//!     └─ foreign: there never was one of ours ─────────────────────────────────────────▶ the conflict policy
//! ```
//!
//! Every write names the version that it replaces, so a decision that is late changes nothing.

use holdfast_crds::cluster::Deletion;
use holdfast_crds::config::{ConflictPolicy, DriftPolicy};
use sha2::{Digest, Sha256};

use crate::condition::ConditionStatus;

/// The longest tag that the service takes.
const TAG_BYTES_MAX: usize = 256;

/// A value with its media type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TypedValue {
    pub(super) bytes: Vec<u8>,
    pub(super) content_type: String,
}

/// The version of a key that the store has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StoredValue {
    pub(super) value: TypedValue,
    /// The revision that wrote it.
    pub(super) revision: u64,
    /// The tag of whoever manages it.
    pub(super) managed_by: Option<String>,
}

/// One look at a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyObservation {
    /// The past of the store. After a restore it is another one, and revisions mean something else.
    pub(super) history: String,
    /// The store's revision at this look.
    pub(super) revision: u64,
    pub(super) found: Option<StoredValue>,
}

/// What came of asking the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StoreState {
    /// There is no such `HoldfastCluster`.
    NoCluster,
    /// It is being deleted.
    ClusterDeleting,
    /// It did not answer, and why.
    Unavailable(String),
    /// It has no such namespace.
    NoNamespace,
    /// It will not tell, and why.
    Refused(String),
    /// It told.
    Observed(KeyObservation),
}

/// The version that was in sync last, as the status has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SyncedVersion {
    pub(super) history: String,
    pub(super) revision: u64,
}

/// All that a decision rests on.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ConfigInput {
    /// The tag of what is written for this resource.
    pub(super) owner: String,
    pub(super) on_conflict: ConflictPolicy,
    pub(super) on_drift: DriftPolicy,
    pub(super) on_deletion: Deletion,
    /// Whether the resource is being deleted.
    pub(super) is_deleting: bool,
    /// Whether its deletion waits for the operator.
    pub(super) has_finalizer: bool,
    pub(super) last_synced: Option<SyncedVersion>,
    /// An older resource for the same key.
    pub(super) older: Option<String>,
    /// The tags of younger ones.
    pub(super) younger: Vec<String>,
    pub(super) wanted: Result<TypedValue, SyncProblem>,
    pub(super) store: StoreState,
}

/// What to do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub(super) enum ConfigAction {
    /// Nothing at all: the resource is going.
    Nothing,
    /// Tell how the value does.
    Report(SyncState),
    /// Let the deletion of the resource wait for the operator. Comes before anything is written that would have to go with it.
    AddFinalizer,
    /// Let the deletion wait no longer.
    RemoveFinalizer(ReleaseReason),
    /// Write the value.
    Write {
        /// The version that it replaces; none where there is no such key.
        over: Option<u64>,
        /// The store's revision when that was so.
        seen_at: u64,
        cause: WriteCause,
    },
    /// Delete the key at this version.
    Delete { revision: u64 },
}

/// How a value does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SyncState {
    /// The store has what is wanted.
    Synced(SyncedVersion),
    /// It has not, or nobody can say.
    OutOfSync(SyncProblem),
}

/// Why a value is not in sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SyncProblem {
    pub(super) reason: SyncReason,
    /// What is wrong, and what helps.
    pub(super) message: String,
}

impl SyncProblem {
    pub(super) fn new(reason: SyncReason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

/// What keeps a value from being in sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncReason {
    /// The key was there before.
    Conflict,
    /// Somebody changed it, and that is to be told only, or happens too often.
    Drifted,
    /// An older resource keeps the same key.
    Duplicate,
    /// The spec makes no sense.
    InvalidSpec,
    /// There is no value where the spec says that it is.
    SourceMissing,
    /// There is no such cluster, or not for long.
    ClusterNotFound,
    /// The cluster does not answer.
    ClusterUnavailable,
    /// The cluster has no such namespace.
    NamespaceNotFound,
    /// The cluster does not take the value.
    Refused,
}

impl SyncReason {
    /// The reason as conditions and events have it.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Conflict => "Conflict",
            Self::Drifted => "Drifted",
            Self::Duplicate => "Duplicate",
            Self::InvalidSpec => "InvalidSpec",
            Self::SourceMissing => "SourceMissing",
            Self::ClusterNotFound => "ClusterNotFound",
            Self::ClusterUnavailable => "ClusterUnavailable",
            Self::NamespaceNotFound => "NamespaceNotFound",
            Self::Refused => "Refused",
        }
    }

    /// Whether the key stays out of sync until a user acts. A missing cluster, namespace or source may be applied in
    /// the same release, and drift is either tolerated or about to be corrected.
    pub(super) const fn is_stall(self) -> bool {
        matches!(self, Self::Conflict | Self::Duplicate | Self::InvalidSpec | Self::Refused)
    }

    /// Whether the value is in sync: a cluster that does not answer may well have it.
    pub(super) const fn status(self) -> ConditionStatus {
        match self {
            Self::ClusterUnavailable => ConditionStatus::Unknown,
            Self::Conflict
            | Self::Drifted
            | Self::Duplicate
            | Self::InvalidSpec
            | Self::SourceMissing
            | Self::ClusterNotFound
            | Self::NamespaceNotFound
            | Self::Refused => ConditionStatus::False,
        }
    }
}

/// Why a value is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteCause {
    /// There was none.
    Created,
    /// The resource wants another one than before.
    Updated,
    /// Somebody had changed or deleted it.
    Corrected,
    /// It was somebody else's, or a younger resource's.
    TakenOver,
}

impl WriteCause {
    /// The reason of the event.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Created => "Created",
            Self::Updated => "Updated",
            Self::Corrected => "Corrected",
            Self::TakenOver => "TakenOver",
        }
    }

    /// The same in words.
    pub(super) const fn note(self) -> &'static str {
        match self {
            Self::Created => "created the key",
            Self::Updated => "updated the key to the desired value",
            Self::Corrected => "restored the desired value: the key was changed outside this resource",
            Self::TakenOver => {
                "overwrote an existing value: conflictPolicy is Overwrite, or a newer HoldfastConfig had \
                 written it"
            }
        }
    }
}

/// Why the deletion of a resource need not wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReleaseReason {
    /// The value is to stay.
    Retained,
    /// There is nothing to delete.
    Gone,
    /// An older resource keeps the key.
    Duplicate,
    /// The store is gone, or is going.
    ClusterGone,
    /// The store has another past: what is in it was not written for this resource.
    HistoryChanged,
    /// Somebody else wrote what is there.
    Changed,
}

impl ReleaseReason {
    /// What people should know, if anything.
    pub(super) const fn note(self) -> Option<&'static str> {
        match self {
            Self::Retained | Self::Gone | Self::Duplicate | Self::ClusterGone => None,
            Self::HistoryChanged => Some(
                "the key was not deleted: the cluster was restored or recreated after the value was written",
            ),
            Self::Changed => Some("the key was not deleted: its current value was written by another client"),
        }
    }
}

/// Whose the version is that is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ValueOwner {
    Ours,
    Drifted,
    Foreign,
}

impl ValueOwner {
    fn of(found: &StoredValue, input: &ConfigInput, observed: &KeyObservation) -> Self {
        // The tag alone tells where an answer was lost, or the status.
        let is_tagged = found.managed_by.as_deref() == Some(input.owner.as_str());
        match &input.last_synced {
            Some(last_synced) if last_synced.history != observed.history => Self::Drifted,
            Some(last_synced) if last_synced.revision == found.revision || is_tagged => Self::Ours,
            Some(_) => Self::Drifted,
            None if is_tagged => Self::Ours,
            None => Self::Foreign,
        }
    }
}

/// What to do about a value.
pub(super) fn decide(input: &ConfigInput) -> ConfigAction {
    if input.is_deleting {
        return if input.has_finalizer { decide_deletion(input) } else { ConfigAction::Nothing };
    }
    if input.has_finalizer && input.on_deletion == Deletion::Retain {
        return ConfigAction::RemoveFinalizer(ReleaseReason::Retained);
    }
    let action = match desired_and_observed(input) {
        Ok((wanted, observed)) => decide_sync(input, wanted, observed),
        Err(problem) => ConfigAction::Report(SyncState::OutOfSync(problem)),
    };
    let leaves_a_value =
        matches!(action, ConfigAction::Write { .. } | ConfigAction::Report(SyncState::Synced(_)));
    if leaves_a_value && !input.has_finalizer && input.on_deletion == Deletion::Delete {
        return ConfigAction::AddFinalizer;
    }
    action
}

/// The value that is wanted and the look at its key, where there are both.
fn desired_and_observed(input: &ConfigInput) -> Result<(&TypedValue, &KeyObservation), SyncProblem> {
    if let Some(older) = &input.older {
        let message = format!("the older HoldfastConfig {older} manages the same key; delete one of the two");
        return Err(SyncProblem::new(SyncReason::Duplicate, message));
    }
    let wanted = input.wanted.as_ref().map_err(Clone::clone)?;
    let (reason, message) = match &input.store {
        StoreState::Observed(observed) => return Ok((wanted, observed)),
        StoreState::NoCluster => (
            SyncReason::ClusterNotFound,
            "the HoldfastCluster in spec.clusterRef does not exist in this namespace".to_owned(),
        ),
        StoreState::ClusterDeleting => {
            (SyncReason::ClusterNotFound, "the HoldfastCluster is being deleted".to_owned())
        }
        StoreState::Unavailable(why) => {
            (SyncReason::ClusterUnavailable, format!("the cluster is unavailable: {why}"))
        }
        StoreState::NoNamespace => {
            let message = "the Holdfast namespace does not exist; create it with `holdfast namespace create`";
            (SyncReason::NamespaceNotFound, message.to_owned())
        }
        StoreState::Refused(why) => (SyncReason::Refused, why.clone()),
    };
    Err(SyncProblem { reason, message })
}

/// What to do about a key whose resource stays.
fn decide_sync(input: &ConfigInput, wanted: &TypedValue, observed: &KeyObservation) -> ConfigAction {
    let write = |cause| {
        let over = observed.found.as_ref().map(|found| found.revision);
        ConfigAction::Write { over, seen_at: observed.revision, cause }
    };
    let drifted = |what: &str| match input.on_drift {
        DriftPolicy::Correct => write(WriteCause::Corrected),
        DriftPolicy::Report => {
            let message = format!("{what}; set driftPolicy to Correct to restore the desired value");
            ConfigAction::Report(SyncState::OutOfSync(SyncProblem::new(SyncReason::Drifted, message)))
        }
    };
    let has_other_history =
        input.last_synced.as_ref().is_some_and(|last_synced| last_synced.history != observed.history);
    let Some(found) = &observed.found else {
        return match &input.last_synced {
            None => write(WriteCause::Created),
            Some(_) if has_other_history => {
                drifted("the cluster was restored or recreated and does not have the key")
            }
            Some(_) => drifted("the key was deleted by another client"),
        };
    };
    if found.value.bytes == wanted.bytes {
        if found.value.content_type == wanted.content_type {
            let (history, revision) = (observed.history.clone(), found.revision);
            return ConfigAction::Report(SyncState::Synced(SyncedVersion { history, revision }));
        }
        // No value is lost by putting the media type right, so no policy has a say.
        return write(WriteCause::Updated);
    }
    // It may have been seen first, if both were made in the same second.
    let is_of_younger = found.managed_by.as_ref().is_some_and(|tag| input.younger.contains(tag));
    match (ValueOwner::of(found, input, observed), input.on_conflict) {
        (ValueOwner::Ours, _) => write(WriteCause::Updated),
        (ValueOwner::Drifted, _) if has_other_history => {
            drifted("the cluster was restored or recreated and has a different value")
        }
        (ValueOwner::Drifted, _) => drifted(&format!("the value was changed by {}", author(found))),
        (ValueOwner::Foreign, _) if is_of_younger => write(WriteCause::TakenOver),
        (ValueOwner::Foreign, ConflictPolicy::Overwrite) => write(WriteCause::TakenOver),
        (ValueOwner::Foreign, ConflictPolicy::Fail) => {
            let message = format!(
                "the key already exists and was written by {}; set conflictPolicy to Overwrite to replace it",
                author(found)
            );
            ConfigAction::Report(SyncState::OutOfSync(SyncProblem::new(SyncReason::Conflict, message)))
        }
    }
}

fn author(found: &StoredValue) -> &str {
    found.managed_by.as_deref().unwrap_or("another client")
}

/// What to do about a key whose resource is being deleted.
fn decide_deletion(input: &ConfigInput) -> ConfigAction {
    if input.on_deletion == Deletion::Retain {
        return ConfigAction::RemoveFinalizer(ReleaseReason::Retained);
    }
    if input.older.is_some() {
        return ConfigAction::RemoveFinalizer(ReleaseReason::Duplicate);
    }
    let wait = |reason, why: &str| {
        let message = format!(
            "cannot delete the key: {why}; set deletionPolicy to Retain to delete the resource and keep the \
             key"
        );
        ConfigAction::Report(SyncState::OutOfSync(SyncProblem { reason, message }))
    };
    let observed = match &input.store {
        StoreState::NoCluster | StoreState::ClusterDeleting => {
            return ConfigAction::RemoveFinalizer(ReleaseReason::ClusterGone);
        }
        StoreState::NoNamespace => return ConfigAction::RemoveFinalizer(ReleaseReason::Gone),
        StoreState::Unavailable(why) => return wait(SyncReason::ClusterUnavailable, why),
        StoreState::Refused(why) => return wait(SyncReason::Refused, why),
        StoreState::Observed(observed) => observed,
    };
    if input.last_synced.as_ref().is_some_and(|last_synced| last_synced.history != observed.history) {
        return ConfigAction::RemoveFinalizer(ReleaseReason::HistoryChanged);
    }
    let Some(found) = &observed.found else { return ConfigAction::RemoveFinalizer(ReleaseReason::Gone) };
    match ValueOwner::of(found, input, observed) {
        ValueOwner::Ours => ConfigAction::Delete { revision: found.revision },
        ValueOwner::Drifted | ValueOwner::Foreign => ConfigAction::RemoveFinalizer(ReleaseReason::Changed),
    }
}

/// The tag of what is written for a resource. A name that is too long for it is told by its hash.
pub(super) fn tag(cluster_uid: &str, namespace: &str, name: &str) -> String {
    let tag = |name: &str| format!("holdfast.dev/{cluster_uid}/{namespace}/{name}");
    let whole = tag(name);
    if whole.len() <= TAG_BYTES_MAX { whole } else { tag(&sha256(name.as_bytes())) }
}

/// The idempotency key of a write. It names the version that is replaced or, where there is none, the moment of the look: a key
/// that was made and deleted before is made again, and not answered as the first time.
pub(super) fn idempotency_key(uid: &str, generation: i64, over: Option<u64>, seen_at: u64) -> String {
    format!("{uid}-{generation}-{}", over.unwrap_or(seen_at))
}

/// A SHA-256 in hex.
pub(super) fn sha256(bytes: &[u8]) -> String {
    format!("{:x}", Sha256::digest(bytes))
}
