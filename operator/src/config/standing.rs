//! What the status tells of a value, as a function of how it does and what was told before.

use std::time::Duration;

use holdfast_crds::config::ValueTarget;
use holdfast_crds::{HoldfastConfig, HoldfastConfigSpec, HoldfastConfigStatus};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::condition::{Said, Truth, say, say_stalled};
use crate::config::decide::{Reason, Remembered, Standing};

/// The condition that says whether the store has what is wanted.
pub(super) const SYNCED: &str = "Synced";
/// The same, for those who wait for any resource to be ready.
const READY: &str = "Ready";

/// How old the time of the last look that found all well may become: telling each would be a write every few minutes for each value.
const SYNCED_TIME_STEP: SignedDuration = SignedDuration::from_secs(3_600);

/// The version that the status remembers.
pub(super) fn remembered(config: &HoldfastConfig) -> Option<Remembered> {
    let status = config.status.as_ref()?;
    let revision = u64::try_from(status.revision?).ok()?;
    Some(Remembered { history: status.history_id.clone()?, revision })
}

/// Where the value is kept: where it was written, else where the spec wants it.
pub(super) fn target(config: &HoldfastConfig) -> ValueTarget {
    let written = config.status.as_ref().and_then(|status| status.target.clone());
    written.unwrap_or_else(|| wanted_target(&config.spec))
}

/// Whether the spec wants the value elsewhere than where it was written. API servers that evaluate no rules let it.
pub(super) fn is_moved(config: &HoldfastConfig) -> bool {
    target(config) != wanted_target(&config.spec)
}

fn wanted_target(spec: &HoldfastConfigSpec) -> ValueTarget {
    let (cluster_ref, namespace) = (spec.cluster_ref.clone(), spec.namespace.clone());
    ValueTarget { cluster_ref, namespace, key: spec.key.clone() }
}

/// The next status. What was in sync last stays in it while something else is there, so that it is known to be a drift.
///
/// `sha256` is that of the value that is wanted; none where nobody should know it.
pub(super) fn next(
    config: &HoldfastConfig,
    standing: &Standing,
    sha256: Option<String>,
    now: Timestamp,
) -> HoldfastConfigStatus {
    let mut status = config.status.clone().unwrap_or_default();
    let generation = config.metadata.generation;
    status.observed_generation = generation;
    let said = match standing {
        Standing::Synced(Remembered { history, revision }) => {
            let revision = i64::try_from(*revision).ok();
            let is_told = status.history_id.as_ref() == Some(history)
                && status.revision == revision
                && status.value_sha256 == sha256;
            let told = status.last_synced_time.as_ref().filter(|_| is_told).map(|time| time.0);
            if told.is_none_or(|told| SYNCED_TIME_STEP <= now.duration_since(told)) {
                status.last_synced_time = Some(Time(now));
            }
            status.target = Some(target(config));
            status.history_id = Some(history.clone());
            status.revision = revision;
            status.value_sha256 = sha256;
            Said {
                truth: Truth::True,
                reason: SYNCED.into(),
                message: "the key has the desired value".to_owned(),
            }
        }
        Standing::Hindered(hindrance) => Said {
            truth: hindrance.reason.truth(),
            reason: hindrance.reason.name().into(),
            message: hindrance.message.clone(),
        },
    };
    say(&mut status.conditions, SYNCED, said.clone(), generation, now);
    say(&mut status.conditions, READY, said.clone(), generation, now);
    let is_stalled = matches!(standing, Standing::Hindered(hindrance) if hindrance.reason.is_stall());
    say_stalled(&mut status.conditions, is_stalled.then_some(said), generation, now);
    status
}

/// When to look again though nothing was heard. Changes in the store and of sources are heard of, so this is for what nobody tells.
pub(super) fn rest(config: &HoldfastConfig, standing: &Standing) -> Duration {
    let seconds = match standing {
        Standing::Synced(_) if config.spec.value_from.is_some() => 60,
        Standing::Synced(_) => 300,
        Standing::Hindered(hindrance) => match hindrance.reason {
            Reason::ClusterNotFound | Reason::ClusterUnavailable | Reason::NamespaceNotFound => 10,
            Reason::Duplicate => 15,
            Reason::SourceMissing | Reason::Refused => 60,
            Reason::Conflict | Reason::Drifted | Reason::InvalidSpec => 300,
        },
    };
    Duration::from_secs(seconds)
}

#[cfg(test)]
mod tests {
    use super::{next, remembered};
    use crate::config::decide::{Hindrance, Reason, Remembered, Standing};
    use crate::config::decide_test::resource;
    use jiff::Timestamp;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    #[test]
    fn the_last_version_in_sync_is_remembered_while_another_is_there() {
        let mut config = resource("color", "red");
        assert_eq!(remembered(&config), None);
        let version = Remembered { history: "1f".to_owned(), revision: 7 };
        let synced = Standing::Synced(version.clone());
        config.status = Some(next(&config, &synced, Some("ab".to_owned()), at(1)));
        assert_eq!(remembered(&config), Some(version.clone()));

        let drifted =
            Standing::Hindered(Hindrance::new(Reason::Drifted, "the key was deleted by another client"));
        let status = next(&config, &drifted, Some("ab".to_owned()), at(2));
        let told: Vec<_> = status.conditions.iter().map(|c| (&*c.type_, &*c.status, &*c.reason)).collect();
        assert_eq!(told, [("Synced", "False", "Drifted"), ("Ready", "False", "Drifted")]);
        config.status = Some(status);
        assert_eq!(remembered(&config), Some(version));
    }

    #[test]
    fn a_conflict_is_stalled_until_the_key_is_in_sync() {
        let mut config = resource("color", "red");
        let conflict = Standing::Hindered(Hindrance::new(Reason::Conflict, "the key already exists"));
        let status = next(&config, &conflict, None, at(1));
        let stalled = status.conditions.iter().find(|one| one.type_ == "Stalled").unwrap();
        assert_eq!((&*stalled.status, &*stalled.reason), ("True", "Conflict"));
        config.status = Some(status);
        let synced = Standing::Synced(Remembered { history: "1f".to_owned(), revision: 7 });
        assert!(next(&config, &synced, None, at(2)).conditions.iter().all(|one| one.type_ != "Stalled"));
    }

    #[test]
    fn a_status_that_says_it_all_stays_as_it_is_for_an_hour() {
        let mut config = resource("color", "red");
        let synced = Standing::Synced(Remembered { history: "1f".to_owned(), revision: 7 });
        config.status = Some(next(&config, &synced, None, at(1)));
        assert_eq!(config.status, Some(next(&config, &synced, None, at(3_600))));
        let later = next(&config, &synced, None, at(3_601));
        assert_eq!(later.last_synced_time.map(|time| time.0), Some(at(3_601)));
        let elsewhere = Standing::Synced(Remembered { history: "1f".to_owned(), revision: 8 });
        let changed = next(&config, &elsewhere, None, at(2));
        assert_eq!(changed.last_synced_time.map(|time| time.0), Some(at(2)));
    }
}
