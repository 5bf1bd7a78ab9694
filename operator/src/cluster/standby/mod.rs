//! A cluster with `spec.standby`: its status, and the Job that retires its primary.
//!
//! The standbys run in the members' StatefulSet, so they have the same certificates, keys, volumes and Service. A promotion is a
//! recovery from the most advanced of them, which `spec.standby.promote` confirms.

mod retirement;

use holdfast_api::cluster::{ClusterView, Phase};
use holdfast_api::operating::StandbyView;
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{RecoveryPhase, StandbyStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

pub(super) use self::retirement::retire_primary;
use crate::cluster::desired::Desired;
use crate::cluster::observed::{Observed, Slot};
use crate::condition::{ConditionStatus, ConditionValue, set_condition};

/// The lag up to which a standby counts as following. That of an idle primary's is up to a second.
const LAG_MS_MAX: u64 = 30_000;

/// A standby that responds.
#[derive(Clone, Copy)]
pub(crate) struct Standby<'a> {
    pub(crate) slot: Slot,
    pub(crate) view: &'a ClusterView,
    pub(crate) progress: &'a StandbyView,
    pub(crate) is_primary_retired: bool,
}

impl Standby<'_> {
    /// Whether its last poll was recent and complete.
    pub(crate) fn follows(&self) -> bool {
        self.progress.cause.is_none()
            && self.progress.complete_as_of.is_some()
            && self.progress.lag_ms < LAG_MS_MAX
    }

    /// Describes why it does not follow.
    pub(crate) fn problem(&self) -> String {
        let lag = || match self.progress.complete_as_of {
            Some(_) => format!("it lags by {} s", self.progress.lag_ms / 1_000),
            None => "it has not caught up yet".to_owned(),
        };
        format!("{}: {}", self.view.name, self.progress.detail.clone().unwrap_or_else(lag))
    }
}

/// Returns the standbys that respond.
pub(crate) fn all(observed: &Observed) -> impl Iterator<Item = Standby<'_>> {
    observed.slots.iter().filter_map(|(slot, seen)| {
        let answer = seen.answer.as_ref()?;
        let progress = answer.standby.as_ref()?;
        Some(Standby { slot: *slot, view: &answer.cluster, progress, is_primary_retired: answer.is_retired })
    })
}

/// Returns the standby with the newest data of those whose data outlasts a stop. Of equals, it is the first.
pub(crate) fn most_advanced(observed: &Observed) -> Option<Standby<'_>> {
    let keeps_data = |slot: Slot| observed.slots[&slot].claim.as_ref().is_some_and(|pvc| !pvc.is_deleting);
    let usable =
        all(observed).filter(|standby| standby.view.phase == Phase::Serving && keeps_data(standby.slot));
    usable.max_by_key(|standby| {
        (standby.view.revision, standby.view.applied_index, std::cmp::Reverse(standby.slot))
    })
}

/// Whether the status records that a cluster was made from the standbys.
pub(crate) fn is_promoted(status: &HoldfastClusterStatus) -> bool {
    let phase = status.recovery.as_ref().map(|recovery| recovery.phase);
    status.cluster_id.is_some() || matches!(phase, Some(RecoveryPhase::Starting | RecoveryPhase::Completed))
}

/// Whether the data shows that, in case the status was lost.
pub(crate) fn has_member_data(observed: &Observed) -> bool {
    let is_annotated = observed.stateful_set.as_ref().is_some_and(|set| set.cluster_id.is_some());
    is_annotated
        || observed.slots.values().any(|seen| {
            let is_member = seen
                .answer
                .as_ref()
                .is_some_and(|it| it.standby.is_none() && it.cluster.cluster_id.is_some());
            is_member || seen.claim.as_ref().is_some_and(|pvc| pvc.cluster_id.is_some())
        })
}

/// Sets `status.standby` and the condition `Following`.
pub(super) fn record(desired: &Desired, observed: &mut Observed, now: Timestamp) {
    if desired.standby.is_none() {
        return;
    }
    let following = following(desired, observed);
    let progress = most_advanced(observed).map(|Standby { view, progress, .. }| {
        let mut status = StandbyStatus::default();
        status.primary_cluster_id = view.cluster_id.clone().unwrap_or_default();
        status.revision = i64::try_from(view.revision).unwrap_or(i64::MAX);
        let time = progress.complete_as_of.as_ref().and_then(|time| time.parse::<Timestamp>().ok());
        // The API server keeps whole seconds, and an earlier time is still true.
        status.complete_as_of = time.and_then(|time| Timestamp::from_second(time.as_second()).ok()).map(Time);
        status
    });
    let status = &mut observed.status;
    status.standby = progress.or(status.standby.take());
    set_condition(&mut status.conditions, "Following", following, Some(desired.identity.generation), now);
}

fn following(desired: &Desired, observed: &Observed) -> ConditionValue {
    let not = |reason: &'static str, message: String| ConditionValue {
        status: ConditionStatus::False,
        reason: reason.into(),
        message,
    };
    if !desired.is_standby() {
        return not("Promoted", "the standbys were promoted to this cluster".to_owned());
    }
    let problems =
        Vec::from_iter(all(observed).filter(|standby| !standby.follows()).map(|standby| standby.problem()));
    if !problems.is_empty() {
        return not("NotFollowing", problems.join("; "));
    }
    if all(observed).next().is_none() {
        return not("NotObserved", "no standby responds".to_owned());
    }
    let message = "all responding standbys follow the primary; see status.standby".to_owned();
    ConditionValue { status: ConditionStatus::True, reason: "Following".into(), message }
}
