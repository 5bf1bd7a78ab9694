//! Builds the status of a `HoldfastConfig` from its sync state and its previous status.

use std::time::Duration;

use holdfast_crds::config::ValueTarget;
use holdfast_crds::{HoldfastConfig, HoldfastConfigSpec, HoldfastConfigStatus};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::condition::{ConditionStatus, ConditionValue, set_condition, set_stalled};
use crate::config::decide::{SyncReason, SyncState, SyncedVersion};

/// The condition that is True while the key has the desired value.
pub(super) const SYNCED: &str = "Synced";
/// A copy of `Synced`, for tools that wait for `Ready`.
const READY: &str = "Ready";

/// How often `lastSyncedTime` is refreshed. Updating it in every reconcile would write each status every few
/// minutes.
const SYNCED_TIME_REFRESH: SignedDuration = SignedDuration::from_secs(3_600);

/// Returns the version that was last in sync.
pub(super) fn last_synced(config: &HoldfastConfig) -> Option<SyncedVersion> {
    let status = config.status.as_ref()?;
    let revision = u64::try_from(status.revision?).ok()?;
    Some(SyncedVersion { history: status.history_id.clone()?, revision })
}

/// Returns the location of the value: where it was written, or else the one in the spec.
pub(super) fn target(config: &HoldfastConfig) -> ValueTarget {
    let written = config.status.as_ref().and_then(|status| status.target.clone());
    written.unwrap_or_else(|| wanted_target(&config.spec))
}

/// Whether the spec names another location than the one that was written. An API server without CEL allows
/// such an edit.
pub(super) fn is_moved(config: &HoldfastConfig) -> bool {
    target(config) != wanted_target(&config.spec)
}

fn wanted_target(spec: &HoldfastConfigSpec) -> ValueTarget {
    let cluster_ref = spec.cluster_ref.clone();
    let namespace = spec.namespace.clone();
    ValueTarget { cluster_ref, namespace, key: spec.key.clone() }
}

/// Builds the next status. It keeps the last synced version while the key differs, so that drift is
/// recognized.
///
/// `sha256` is the hash of the desired value, or `None` if it must not be disclosed.
pub(super) fn next(
    config: &HoldfastConfig,
    state: &SyncState,
    sha256: Option<String>,
    now: Timestamp,
) -> HoldfastConfigStatus {
    let mut status = config.status.clone().unwrap_or_default();
    let generation = config.metadata.generation;
    status.observed_generation = generation;
    let condition = match state {
        SyncState::Synced(SyncedVersion { history, revision }) => {
            let revision = i64::try_from(*revision).ok();
            let is_unchanged = status.history_id.as_ref() == Some(history)
                && status.revision == revision
                && status.value_sha256 == sha256;
            let earlier = status.last_synced_time.as_ref().filter(|_| is_unchanged).map(|time| time.0);
            if earlier.is_none_or(|earlier| now.duration_since(earlier) >= SYNCED_TIME_REFRESH) {
                status.last_synced_time = Some(Time(now));
            }
            status.target = Some(target(config));
            status.history_id = Some(history.clone());
            status.revision = revision;
            status.value_sha256 = sha256;
            ConditionValue {
                status: ConditionStatus::True,
                reason: SYNCED.into(),
                message: "the key has the desired value".to_owned(),
            }
        }
        SyncState::OutOfSync(problem) => ConditionValue {
            status: problem.reason.status(),
            reason: problem.reason.name().into(),
            message: problem.message.clone(),
        },
    };
    set_condition(&mut status.conditions, SYNCED, condition.clone(), generation, now);
    set_condition(&mut status.conditions, READY, condition.clone(), generation, now);
    let is_stalled = matches!(state, SyncState::OutOfSync(problem) if problem.reason.is_stall());
    set_stalled(&mut status.conditions, is_stalled.then_some(condition), generation, now);
    status
}

/// Returns the requeue delay. Watches report changes of the key and its source, so this covers only other
/// changes.
pub(super) fn requeue_interval(config: &HoldfastConfig, state: &SyncState) -> Duration {
    let seconds = match state {
        SyncState::Synced(_) if config.spec.value_from.is_some() => 60,
        SyncState::Synced(_) => 300,
        SyncState::OutOfSync(problem) => match problem.reason {
            SyncReason::ClusterNotFound | SyncReason::ClusterUnavailable | SyncReason::NamespaceNotFound => {
                10
            }
            SyncReason::Duplicate => 15,
            SyncReason::SourceMissing | SyncReason::Refused => 60,
            SyncReason::Conflict | SyncReason::Drifted | SyncReason::InvalidSpec => 300,
        },
    };
    Duration::from_secs(seconds)
}

#[cfg(test)]
mod tests {
    use super::{last_synced, next};
    use crate::config::decide::{SyncProblem, SyncReason, SyncState, SyncedVersion};
    use crate::config::decide_test::resource;
    use jiff::Timestamp;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    #[test]
    fn the_last_synced_version_is_kept_during_drift() {
        let mut config = resource("color", "red");
        assert_eq!(last_synced(&config), None);
        let version = SyncedVersion { history: "1f".to_owned(), revision: 7 };
        let synced = SyncState::Synced(version.clone());
        config.status = Some(next(&config, &synced, Some("ab".to_owned()), at(1)));
        assert_eq!(last_synced(&config), Some(version.clone()));

        let drifted = SyncState::OutOfSync(SyncProblem::new(
            SyncReason::Drifted,
            "the key was deleted by another client",
        ));
        let status = next(&config, &drifted, Some("ab".to_owned()), at(2));
        let earlier: Vec<_> = status.conditions.iter().map(|c| (&*c.type_, &*c.status, &*c.reason)).collect();
        assert_eq!(earlier, [("Synced", "False", "Drifted"), ("Ready", "False", "Drifted")]);
        config.status = Some(status);
        assert_eq!(last_synced(&config), Some(version));
    }

    #[test]
    fn a_conflict_is_stalled_until_the_key_is_in_sync() {
        let mut config = resource("color", "red");
        let conflict = SyncState::OutOfSync(SyncProblem::new(SyncReason::Conflict, "the key already exists"));
        let status = next(&config, &conflict, None, at(1));
        let stalled = status.conditions.iter().find(|one| one.type_ == "Stalled").unwrap();
        assert_eq!((&*stalled.status, &*stalled.reason), ("True", "Conflict"));
        config.status = Some(status);
        let synced = SyncState::Synced(SyncedVersion { history: "1f".to_owned(), revision: 7 });
        assert!(next(&config, &synced, None, at(2)).conditions.iter().all(|one| one.type_ != "Stalled"));
    }

    #[test]
    fn an_unchanged_status_is_refreshed_hourly() {
        let mut config = resource("color", "red");
        let synced = SyncState::Synced(SyncedVersion { history: "1f".to_owned(), revision: 7 });
        config.status = Some(next(&config, &synced, None, at(1)));
        assert_eq!(config.status, Some(next(&config, &synced, None, at(3_600))));
        let later = next(&config, &synced, None, at(3_601));
        assert_eq!(later.last_synced_time.map(|time| time.0), Some(at(3_601)));
        let elsewhere = SyncState::Synced(SyncedVersion { history: "1f".to_owned(), revision: 8 });
        let changed = next(&config, &elsewhere, None, at(2));
        assert_eq!(changed.last_synced_time.map(|time| time.0), Some(at(2)));
    }
}
