//! Decides the next action for a key, as a pure function of the desired value, the stored value and the status.
//!
//! | Stored value | Action |
//! |---|---|
//! | Equals the desired value, whatever its writer and the status | Report it as in sync. |
//! | Ours: it has the revision in the status, or this resource's tag | Write. |
//! | Drifted: it replaced one of ours, by a write or a restore | Follow `driftPolicy`. |
//! | Foreign: the key never had one of ours | Follow `conflictPolicy`. |
//!
//! Every write is conditional on the revision that it replaces, so a stale decision changes nothing.

use holdfast_crds::cluster::Deletion;
use holdfast_crds::config::{ConflictPolicy, DriftPolicy};
use sha2::{Digest, Sha256};
use strum::IntoStaticStr;

use crate::condition::ConditionStatus;

/// The longest `managed_by` tag that the server accepts.
const TAG_BYTES_MAX: usize = 256;

/// A value with its media type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TypedValue {
    pub(super) bytes: Vec<u8>,
    pub(super) content_type: String,
}

/// The current version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StoredValue {
    pub(super) value: TypedValue,
    /// The revision that wrote it.
    pub(super) revision: u64,
    /// The tag of the client that manages it.
    pub(super) managed_by: Option<String>,
}

/// One read of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyObservation {
    /// The store's history ID. A restore changes it, and revisions of different histories are not comparable.
    pub(super) history: String,
    /// The store's revision at the time of the read.
    pub(super) revision: u64,
    pub(super) found: Option<StoredValue>,
}

/// Result of reading a key from its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StoreState {
    /// The `HoldfastCluster` does not exist.
    NoCluster,
    /// The `HoldfastCluster` is being deleted.
    ClusterDeleting,
    /// The cluster is a standby, so the resources of the other region manage its keys.
    Standby,
    /// The cluster did not respond. Holds the cause.
    Unavailable(String),
    /// The Holdfast namespace does not exist.
    NoNamespace,
    /// The cluster rejected the read. Holds the cause.
    Refused(String),
    /// The read succeeded.
    Observed(KeyObservation),
}

/// The version that was last in sync, as recorded in the status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SyncedVersion {
    pub(super) history: String,
    pub(super) revision: u64,
}

/// All inputs of a decision.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ConfigInput {
    /// The `managed_by` tag of this resource's writes.
    pub(super) owner: String,
    pub(super) on_conflict: ConflictPolicy,
    pub(super) on_drift: DriftPolicy,
    pub(super) on_deletion: Deletion,
    /// Whether the resource is being deleted.
    pub(super) is_deleting: bool,
    /// Whether the resource has the operator's finalizer.
    pub(super) has_finalizer: bool,
    pub(super) last_synced: Option<SyncedVersion>,
    /// The name of an older resource for the same key.
    pub(super) older: Option<String>,
    /// Whether the cluster has `spec.standby`, so that this resource can have a twin in the other region.
    pub(super) has_two_regions: bool,
    /// The tags of younger resources for the same key.
    pub(super) younger: Vec<String>,
    pub(super) wanted: Result<TypedValue, SyncProblem>,
    pub(super) store: StoreState,
}

/// The next action for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub(super) enum ConfigAction {
    /// Nothing: the resource is being deleted and has no finalizer.
    Nothing,
    Report(SyncState),
    /// Add the finalizer. This precedes any write whose value must be deleted with the resource.
    AddFinalizer,
    RemoveFinalizer(ReleaseReason),
    /// Write the value.
    Write {
        /// The revision to replace, or `None` if the key does not exist.
        over: Option<u64>,
        /// The store's revision when the key was read.
        seen_at: u64,
        cause: WriteCause,
    },
    /// Delete the key if it has this revision.
    Delete {
        revision: u64,
    },
}

impl ConfigAction {
    /// Whether the key has the desired value afterwards.
    pub(super) const fn leaves_a_value(&self) -> bool {
        matches!(self, Self::Write { .. } | Self::Report(SyncState::Synced(_)))
    }
}

/// Whether a key is in sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SyncState {
    /// The key has the desired value.
    Synced(SyncedVersion),
    /// The key does not have the desired value, or its value is unknown.
    OutOfSync(SyncProblem),
}

/// The cause for which a key is not in sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SyncProblem {
    pub(super) reason: SyncReason,
    /// The cause and the remedy.
    pub(super) message: String,
}

impl SyncProblem {
    pub(super) fn new(reason: SyncReason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

/// Reason of the `Synced` condition of a key that is not in sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
#[strum(const_into_str)]
pub(super) enum SyncReason {
    /// The key already existed with another value.
    Conflict,
    /// Another client changed the key, and the policy is `Report` or corrections are being delayed.
    Drifted,
    /// An older resource manages the same key.
    Duplicate,
    InvalidSpec,
    /// The source in `valueFrom` does not exist.
    SourceMissing,
    /// The cluster does not exist or is being deleted.
    ClusterNotFound,
    /// The cluster does not respond.
    ClusterUnavailable,
    /// The Holdfast namespace does not exist.
    NamespaceNotFound,
    /// The cluster rejected the request.
    Refused,
}

impl SyncReason {
    /// Returns the reason as it appears in conditions and events.
    pub(super) const fn name(self) -> &'static str {
        self.into_str()
    }

    /// Whether the key stays out of sync until a user acts. A missing cluster, namespace or source may be applied in
    /// the same release, and drift is either tolerated or about to be corrected.
    pub(super) const fn is_stall(self) -> bool {
        matches!(self, Self::Conflict | Self::Duplicate | Self::InvalidSpec | Self::Refused)
    }

    /// Returns the status of the `Synced` condition. An unavailable cluster may well have the desired value.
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

/// The cause of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteCause {
    /// The key did not exist.
    Created,
    /// The desired value changed.
    Updated,
    /// Another client changed or deleted the key.
    Corrected,
    /// The value was written by another client or a younger resource.
    TakenOver,
}

impl WriteCause {
    /// Returns the reason of the event.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Created => "Created",
            Self::Updated => "Updated",
            Self::Corrected => "Corrected",
            Self::TakenOver => "TakenOver",
        }
    }

    /// Returns the note of the event.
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

/// The cause for removing the finalizer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReleaseReason {
    /// The deletion policy is `Retain`.
    Retained,
    /// The key does not exist.
    Gone,
    /// An older resource manages the key.
    Duplicate,
    /// The cluster does not exist or is being deleted.
    ClusterGone,
    /// The other region is active.
    Standby,
    /// The store has another history ID, so its value was not written for this resource.
    HistoryChanged,
    /// Another client wrote the current value.
    Changed,
}

impl ReleaseReason {
    /// Returns the note of an event, if the user should know that the key was kept.
    pub(super) const fn note(self) -> Option<&'static str> {
        match self {
            Self::Retained | Self::Gone | Self::Duplicate | Self::ClusterGone => None,
            Self::HistoryChanged => Some(
                "the key was not deleted: the cluster was restored or recreated after the value was written",
            ),
            Self::Standby => Some("the key was not deleted: the resources of the active region manage it"),
            Self::Changed => Some("the key was not deleted: its current value was written by another client"),
        }
    }
}

/// The writer of the stored value, from this resource's point of view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ValueOwner {
    Ours,
    Drifted,
    Foreign,
}

impl ValueOwner {
    fn of(found: &StoredValue, input: &ConfigInput, observed: &KeyObservation) -> Self {
        // If the response to a write or the status was lost, only the tag identifies the value as ours.
        let is_own =
            |tag: &str| tag == input.owner || (input.has_two_regions && are_twins(tag, &input.owner));
        let is_tagged = found.managed_by.as_deref().is_some_and(is_own);
        match &input.last_synced {
            Some(last_synced) if last_synced.history != observed.history => Self::Drifted,
            Some(last_synced) if last_synced.revision == found.revision || is_tagged => Self::Ours,
            Some(_) => Self::Drifted,
            None if is_tagged => Self::Ours,
            None => Self::Foreign,
        }
    }
}

/// Returns the next action for a key.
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
    if action.leaves_a_value() && !input.has_finalizer && input.on_deletion == Deletion::Delete {
        return ConfigAction::AddFinalizer;
    }
    action
}

/// Returns the desired value and the observed key, or the problem that makes one of them unavailable.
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
        StoreState::Standby => (
            SyncReason::ClusterUnavailable,
            "the cluster is a standby; this resource takes effect when its region is active".to_owned(),
        ),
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

/// Decides for a resource that is not being deleted.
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
            let history = observed.history.clone();
            let revision = found.revision;
            return ConfigAction::Report(SyncState::Synced(SyncedVersion { history, revision }));
        }
        // Correcting the media type loses no value, so no policy applies.
        return write(WriteCause::Updated);
    }
    // A younger resource created in the same second may have been reconciled first.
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

/// Decides for a resource that is being deleted.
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
        StoreState::Standby => return ConfigAction::RemoveFinalizer(ReleaseReason::Standby),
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

/// Returns the `managed_by` tag of a resource. A name that does not fit is replaced by its hash.
pub(super) fn tag(cluster_uid: &str, namespace: &str, name: &str) -> String {
    let tag = |name: &str| format!("holdfast.dev/{cluster_uid}/{namespace}/{name}");
    let whole = tag(name);
    if whole.len() <= TAG_BYTES_MAX { whole } else { tag(&sha256(name.as_bytes())) }
}

/// Whether two tags are those of resources with one namespace and name, in any regions.
fn are_twins(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|tag| Some(tag.strip_prefix("holdfast.dev/")?.split_once('/')?.1));
    one.is_some() && one == other
}

/// Returns the idempotency key of a write. It includes the replaced revision or, for a new key, the revision
/// of the read. Recreating a deleted key is therefore a new write and not a replay of the first.
pub(super) fn idempotency_key(uid: &str, generation: i64, over: Option<u64>, seen_at: u64) -> String {
    format!("{uid}-{generation}-{}", over.unwrap_or(seen_at))
}

/// Returns the SHA-256 of `bytes`, in hex.
pub(super) fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}
