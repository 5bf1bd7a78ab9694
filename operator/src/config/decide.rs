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

use crate::condition::Truth;

/// The longest tag that the service takes.
const TAG_BYTES_MAX: usize = 256;

/// A value with its media type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Value {
    pub(super) bytes: Vec<u8>,
    pub(super) content_type: String,
}

/// The version of a key that the store has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) value: Value,
    /// The revision that wrote it.
    pub(super) revision: u64,
    /// The tag of whoever manages it.
    pub(super) managed_by: Option<String>,
}

/// One look at a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Look {
    /// The past of the store. After a restore it is another one, and revisions mean something else.
    pub(super) history: String,
    /// The store's revision at this look.
    pub(super) revision: u64,
    pub(super) found: Option<Found>,
}

/// What came of asking the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Store {
    /// There is no such `HoldfastCluster`.
    NoCluster,
    /// It is being deleted.
    ClusterDeleting,
    /// It did not answer, and why.
    Silent(String),
    /// It has no such namespace.
    NoNamespace,
    /// It will not tell, and why.
    Refused(String),
    /// It told.
    Seen(Look),
}

/// The version that was in sync last, as the status has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Remembered {
    pub(super) history: String,
    pub(super) revision: u64,
}

/// All that a decision rests on.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Case {
    /// The tag of what is written for this resource.
    pub(super) owner: String,
    pub(super) on_conflict: ConflictPolicy,
    pub(super) on_drift: DriftPolicy,
    pub(super) on_deletion: Deletion,
    /// Whether the resource is being deleted.
    pub(super) is_deleting: bool,
    /// Whether its deletion waits for the operator.
    pub(super) has_finalizer: bool,
    pub(super) remembered: Option<Remembered>,
    /// An older resource for the same key.
    pub(super) rival: Option<String>,
    /// The tags of younger ones.
    pub(super) younger: Vec<String>,
    pub(super) wanted: Result<Value, Hindrance>,
    pub(super) store: Store,
}

/// What to do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub(super) enum Deed {
    /// Nothing at all: the resource is going.
    Nothing,
    /// Tell how the value does.
    Tell(Standing),
    /// Let the deletion of the resource wait for the operator. Comes before anything is written that would have to go with it.
    Bind,
    /// Let the deletion wait no longer.
    Release(Release),
    /// Write the value.
    Write {
        /// The version that it replaces; none where there is no such key.
        over: Option<u64>,
        /// The store's revision when that was so.
        seen_at: u64,
        cause: Cause,
    },
    /// Delete the key at this version.
    Delete { revision: u64 },
}

/// How a value does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Standing {
    /// The store has what is wanted.
    Synced(Remembered),
    /// It has not, or nobody can say.
    Hindered(Hindrance),
}

/// Why a value is not in sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hindrance {
    pub(super) reason: Reason,
    /// What is wrong, and what helps.
    pub(super) message: String,
}

impl Hindrance {
    pub(super) fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

/// What keeps a value from being in sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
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

impl Reason {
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
    pub(super) const fn truth(self) -> Truth {
        match self {
            Self::ClusterUnavailable => Truth::Unknown,
            Self::Conflict
            | Self::Drifted
            | Self::Duplicate
            | Self::InvalidSpec
            | Self::SourceMissing
            | Self::ClusterNotFound
            | Self::NamespaceNotFound
            | Self::Refused => Truth::False,
        }
    }
}

/// Why a value is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// There was none.
    Created,
    /// The resource wants another one than before.
    Updated,
    /// Somebody had changed or deleted it.
    Corrected,
    /// It was somebody else's, or a younger resource's.
    TakenOver,
}

impl Cause {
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
pub(super) enum Release {
    /// The value is to stay.
    Retained,
    /// There is nothing to delete.
    Gone,
    /// An older resource keeps the key.
    Duplicate,
    /// The store is gone, or is going.
    ClusterGone,
    /// The store has another past: what is in it was not written for this resource.
    OtherPast,
    /// Somebody else wrote what is there.
    Changed,
}

impl Release {
    /// What people should know, if anything.
    pub(super) const fn note(self) -> Option<&'static str> {
        match self {
            Self::Retained | Self::Gone | Self::Duplicate | Self::ClusterGone => None,
            Self::OtherPast => Some(
                "the key was not deleted: the cluster was restored or recreated after the value was written",
            ),
            Self::Changed => Some("the key was not deleted: its current value was written by another client"),
        }
    }
}

/// Whose the version is that is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Whose {
    Ours,
    Drifted,
    Foreign,
}

impl Whose {
    fn of(found: &Found, case: &Case, look: &Look) -> Self {
        // The tag alone tells where an answer was lost, or the status.
        let is_tagged = found.managed_by.as_deref() == Some(case.owner.as_str());
        match &case.remembered {
            Some(remembered) if remembered.history != look.history => Self::Drifted,
            Some(remembered) if remembered.revision == found.revision || is_tagged => Self::Ours,
            Some(_) => Self::Drifted,
            None if is_tagged => Self::Ours,
            None => Self::Foreign,
        }
    }
}

/// What to do about a value.
pub(super) fn decide(case: &Case) -> Deed {
    if case.is_deleting {
        return if case.has_finalizer { let_go(case) } else { Deed::Nothing };
    }
    if case.has_finalizer && case.on_deletion == Deletion::Retain {
        return Deed::Release(Release::Retained);
    }
    let deed = match reachable(case) {
        Ok((wanted, look)) => keep(case, wanted, look),
        Err(hindrance) => Deed::Tell(Standing::Hindered(hindrance)),
    };
    let leaves_a_value = matches!(deed, Deed::Write { .. } | Deed::Tell(Standing::Synced(_)));
    if leaves_a_value && !case.has_finalizer && case.on_deletion == Deletion::Delete {
        return Deed::Bind;
    }
    deed
}

/// The value that is wanted and the look at its key, where there are both.
fn reachable(case: &Case) -> Result<(&Value, &Look), Hindrance> {
    if let Some(rival) = &case.rival {
        let message = format!("the older HoldfastConfig {rival} manages the same key; delete one of the two");
        return Err(Hindrance::new(Reason::Duplicate, message));
    }
    let wanted = case.wanted.as_ref().map_err(Clone::clone)?;
    let (reason, message) = match &case.store {
        Store::Seen(look) => return Ok((wanted, look)),
        Store::NoCluster => (
            Reason::ClusterNotFound,
            "the HoldfastCluster in spec.clusterRef does not exist in this namespace".to_owned(),
        ),
        Store::ClusterDeleting => {
            (Reason::ClusterNotFound, "the HoldfastCluster is being deleted".to_owned())
        }
        Store::Silent(why) => (Reason::ClusterUnavailable, format!("the cluster is unavailable: {why}")),
        Store::NoNamespace => {
            let message = "the Holdfast namespace does not exist; create it with `holdfast namespace create`";
            (Reason::NamespaceNotFound, message.to_owned())
        }
        Store::Refused(why) => (Reason::Refused, why.clone()),
    };
    Err(Hindrance { reason, message })
}

/// What to do about a key whose resource stays.
fn keep(case: &Case, wanted: &Value, look: &Look) -> Deed {
    let write = |cause| {
        let over = look.found.as_ref().map(|found| found.revision);
        Deed::Write { over, seen_at: look.revision, cause }
    };
    let drifted = |what: &str| match case.on_drift {
        DriftPolicy::Correct => write(Cause::Corrected),
        DriftPolicy::Report => {
            let message = format!("{what}; set driftPolicy to Correct to restore the desired value");
            Deed::Tell(Standing::Hindered(Hindrance::new(Reason::Drifted, message)))
        }
    };
    let has_other_past =
        case.remembered.as_ref().is_some_and(|remembered| remembered.history != look.history);
    let Some(found) = &look.found else {
        return match &case.remembered {
            None => write(Cause::Created),
            Some(_) if has_other_past => {
                drifted("the cluster was restored or recreated and does not have the key")
            }
            Some(_) => drifted("the key was deleted by another client"),
        };
    };
    if found.value.bytes == wanted.bytes {
        if found.value.content_type == wanted.content_type {
            let (history, revision) = (look.history.clone(), found.revision);
            return Deed::Tell(Standing::Synced(Remembered { history, revision }));
        }
        // No value is lost by putting the media type right, so no policy has a say.
        return write(Cause::Updated);
    }
    // It may have been seen first, if both were made in the same second.
    let is_of_younger = found.managed_by.as_ref().is_some_and(|tag| case.younger.contains(tag));
    match (Whose::of(found, case, look), case.on_conflict) {
        (Whose::Ours, _) => write(Cause::Updated),
        (Whose::Drifted, _) if has_other_past => {
            drifted("the cluster was restored or recreated and has a different value")
        }
        (Whose::Drifted, _) => drifted(&format!("the value was changed by {}", author(found))),
        (Whose::Foreign, _) if is_of_younger => write(Cause::TakenOver),
        (Whose::Foreign, ConflictPolicy::Overwrite) => write(Cause::TakenOver),
        (Whose::Foreign, ConflictPolicy::Fail) => {
            let message = format!(
                "the key already exists and was written by {}; set conflictPolicy to Overwrite to replace it",
                author(found)
            );
            Deed::Tell(Standing::Hindered(Hindrance::new(Reason::Conflict, message)))
        }
    }
}

fn author(found: &Found) -> &str {
    found.managed_by.as_deref().unwrap_or("another client")
}

/// What to do about a key whose resource is being deleted.
fn let_go(case: &Case) -> Deed {
    if case.on_deletion == Deletion::Retain {
        return Deed::Release(Release::Retained);
    }
    if case.rival.is_some() {
        return Deed::Release(Release::Duplicate);
    }
    let wait = |reason, why: &str| {
        let message = format!(
            "cannot delete the key: {why}; set deletionPolicy to Retain to delete the resource and keep the \
             key"
        );
        Deed::Tell(Standing::Hindered(Hindrance { reason, message }))
    };
    let look = match &case.store {
        Store::NoCluster | Store::ClusterDeleting => return Deed::Release(Release::ClusterGone),
        Store::NoNamespace => return Deed::Release(Release::Gone),
        Store::Silent(why) => return wait(Reason::ClusterUnavailable, why),
        Store::Refused(why) => return wait(Reason::Refused, why),
        Store::Seen(look) => look,
    };
    if case.remembered.as_ref().is_some_and(|remembered| remembered.history != look.history) {
        return Deed::Release(Release::OtherPast);
    }
    let Some(found) = &look.found else { return Deed::Release(Release::Gone) };
    match Whose::of(found, case, look) {
        Whose::Ours => Deed::Delete { revision: found.revision },
        Whose::Drifted | Whose::Foreign => Deed::Release(Release::Changed),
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
