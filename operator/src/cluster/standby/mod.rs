//! A cluster with `spec.standby`: its role, its status, and the calls to its standbys.
//!
//! The standbys run in the members' StatefulSet, so they have the same certificates, keys, volumes and Service, and become members
//! in their pods.

pub(super) mod call;
pub(super) mod checks;
pub(super) mod marker;
mod readiness;
mod retirement;
pub(super) mod rival;

use holdfast_api::cluster::{ClusterView, Phase};
use holdfast_api::operating::StandbyView;
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{PromoteSpec, RecoveryPhase};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

pub(super) use self::readiness::{Rehearsal, rehearse};
pub(super) use self::retirement::{PRIMARY_RETIRED, retire_primary};
use crate::cluster::desired::Desired;
use crate::cluster::observed::{MemberResponse, Observed, Slot};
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

/// Returns `spec.standby.promote`, if it is for the cluster that the standbys follow and has not been carried out.
pub(crate) fn due_promotion<'a>(desired: &'a Desired, observed: &Observed) -> Option<&'a PromoteSpec> {
    let promotion = desired.promotion()?;
    let status = observed.status.standby.as_ref();
    let responding = most_advanced(observed).and_then(|standby| standby.view.cluster_id.as_ref());
    let primary = responding.or(status.map(|status| &status.primary_cluster_id));
    let is_for_primary = match &promotion.cluster_id {
        Some(cluster_id) => Some(cluster_id) == primary,
        None => status.is_none_or(|status| status.former_cluster_id.is_none()),
    };
    let done =
        observed.status.recovery.as_ref().filter(|recovery| recovery.phase == RecoveryPhase::Completed);
    (is_for_primary && done.is_none_or(|done| Some(&done.cluster_id) != primary)).then_some(promotion)
}

/// Returns the text by which the status names the promotion in the spec.
pub(crate) fn promotion_text(desired: &Desired) -> Option<String> {
    serde_json::to_string(desired.standby.as_ref()?.promote.as_ref()?).ok()
}

/// Returns why the forced promotion in the spec was refused. It is not tried again, or any later outage would set it off.
pub(crate) fn final_refusal<'a>(desired: &Desired, observed: &'a Observed) -> Option<&'a str> {
    let status = observed.status.standby.as_ref()?;
    status.refused_reason.as_deref().filter(|_| status.refused_promotion == promotion_text(desired))
}

/// Whether the status records that the pods are members, or that a recovery has prepared their volumes for that.
pub(crate) fn is_promoted(status: &HoldfastClusterStatus) -> bool {
    let starting = status.recovery.as_ref().filter(|recovery| recovery.phase == RecoveryPhase::Starting);
    status.cluster_id.is_some() || starting.is_some_and(|recovery| !recovery.prepared.is_empty())
}

/// Decides from the data whether the pods are standbys, and presents those that have yet to change their role as the plan needs them.
pub(crate) fn settle_role(desired: &mut Desired, observed: &mut Observed) {
    if desired.standby.is_none() {
        return;
    }
    // A member of the cluster that has handed over is only a pod that must be restarted.
    let former = observed.status.standby.as_ref().and_then(|status| status.former_cluster_id.as_ref());
    let is_former = |it: &mut MemberResponse| {
        it.standby.is_none() && former.is_some() && it.cluster.cluster_id.as_ref() == former
    };
    observed.slots.values_mut().for_each(|seen| drop(seen.answer.take_if(is_former)));
    if desired.is_standby() && has_member_data(observed) {
        desired.end_standby();
    }
    if !desired.is_standby() {
        present_as_waiting(observed);
    }
}

/// The other standbys of a promoted one join it like empty nodes, although they have data.
fn present_as_waiting(observed: &mut Observed) {
    let leader = observed.led().cloned();
    for response in observed.slots.values_mut().filter_map(|seen| seen.answer.as_mut()) {
        let view = &mut response.cluster;
        let knows = |by: &ClusterView| {
            by.members.iter().any(|it| it.id == view.node_id) || by.removed.contains(&view.node_id)
        };
        let is_prepared = leader
            .as_ref()
            .is_some_and(|leader| leader.cluster_id == view.cluster_id && !knows(leader) && !knows(view));
        if response.standby.is_some() || (is_prepared && view.phase != Phase::Removed) {
            view.phase = Phase::Waiting;
            view.cluster_id = None;
            view.leader = None;
            view.members.clear();
        }
    }
}

/// Whether the data shows that the pods are members: just after a switch, or if the status was lost.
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
    if final_refusal(desired, observed).is_none()
        && let Some(status) = &mut observed.status.standby
    {
        status.refused_promotion = None;
        status.refused_reason = None;
    }
    let following = following(desired, observed);
    let progress = most_advanced(observed).map(|Standby { view, progress, .. }| {
        let mut status = observed.status.standby.clone().unwrap_or_default();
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
        return not("Promoted", "the pods are the members of a cluster, and not standbys".to_owned());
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
