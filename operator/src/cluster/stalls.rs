//! Finds the objects with which Kubernetes makes no progress, and decides when a wait needs user action.
//!
//! A cause is reported at once in a condition of its own. It makes the cluster `Stalled` only after that condition has
//! lasted a while, because Helm and Flux treat `Stalled` as a failure.

use holdfast_crds::cluster::MemberState;
use holdfast_crds::names;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::amount::Amount;
use crate::cluster::conditions::needs_user_action;
use crate::cluster::desired::Desired;
use crate::cluster::observed::{Observed, Obstacle, VolumeState};
use crate::cluster::plan::{Blocked, Decision, Guard, Plan};

/// The condition that is True while Kubernetes cannot create, schedule or start a pod.
pub(crate) const PODS_BLOCKED: &str = "PodsBlocked";
/// The condition that is False while a volume is missing or too small.
pub(crate) const STORAGE_READY: &str = "StorageReady";

/// The time after which any wait is a stall. It allows for the transfer of a large snapshot.
const NO_PROGRESS_SECONDS: i64 = 1_800;
/// The same for an API that refuses all clients.
const API_SECONDS: i64 = 30;

/// The objects that keep a pod from running, errors before waits. It omits pods that the operator replaces by itself.
pub(crate) fn blocked_pods<'a>(desired: &Desired, observed: &'a Observed) -> Vec<(String, &'a Obstacle)> {
    if desired.is_hibernating || desired.is_deleting {
        return Vec::new();
    }
    let cluster = &desired.identity.name;
    let set = observed.stateful_set.as_ref().and_then(|set| set.obstacle.as_ref());
    let set = set.map(|obstacle| (format!("StatefulSet {}", names::stateful_set(cluster)), obstacle));
    let job = observed.restore.as_ref().and_then(|job| Some((job.title(cluster), job.obstacle.as_ref()?)));
    let slots = observed.slots.iter().filter_map(|(slot, seen)| {
        let pod = names::pod(cluster, slot.0);
        let mut members = observed.status.members.iter();
        if members.any(|member| member.name == pod && member.state == MemberState::DataLost) {
            return None;
        }
        match seen.claim.as_ref().map(|pvc| (&pvc.volume, &pvc.obstacle)) {
            Some((VolumeState::Lost | VolumeState::OnGoneMachine(_), _)) => None,
            Some((VolumeState::Pending, Some(obstacle))) => {
                Some((format!("PVC {}", names::claim(cluster, slot.0)), obstacle))
            }
            Some(_) | None => Some((format!("pod {pod}"), seen.pod.as_ref()?.obstacle.as_ref()?)),
        }
    });
    let mut blocked: Vec<_> = set.into_iter().chain(job).chain(slots).collect();
    blocked.sort_by_key(|(_, obstacle)| obstacle.may_clear);
    blocked
}

/// The guard for a pod that has been blocked for too long.
pub(crate) fn pod(desired: &Desired, observed: &Observed, now: Timestamp) -> Option<Blocked> {
    let (object, obstacle) = blocked_pods(desired, observed).into_iter().next()?;
    let is_stalled = obstacle.is_stall_after(seconds_in(observed, PODS_BLOCKED, "True", now));
    is_stalled.then(|| Blocked { guard: Guard::PodBlocked, reason: format!("{object}: {obstacle}") })
}

/// Describes a volume that is smaller than both its PVC and the spec request, and returns Kubernetes' cause. A PVC's
/// request cannot always be lowered again, so reverting the spec is enough to give up an expansion.
pub(crate) fn unfinished_resize<'a>(
    desired: &Desired,
    observed: &'a Observed,
) -> Option<(String, Option<&'a Obstacle>)> {
    let unfinished = observed.slots.iter().filter_map(|(slot, seen)| {
        let pvc = seen.claim.as_ref().filter(|pvc| !pvc.is_deleting)?;
        let capacity = pvc.capacity.as_ref()?;
        let requested = pvc.requested.as_ref()?;
        let is_below = |size: &Quantity| Amount::of(capacity) < Amount::of(size);
        (is_below(requested) && is_below(&desired.storage.size)).then(|| {
            let name = names::claim(&desired.identity.name, slot.0);
            let cause = pvc.obstacle.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default();
            let message = format!("PVC {name} requests {} but has {}{cause}", requested.0, capacity.0);
            (message, pvc.obstacle.as_ref())
        })
    });
    unfinished.min_by_key(|(_, obstacle)| obstacle.is_none_or(|obstacle| obstacle.may_clear))
}

/// The guard for a volume whose expansion has not finished.
pub(crate) fn resize(desired: &Desired, observed: &Observed, now: Timestamp) -> Option<Blocked> {
    let (message, obstacle) = unfinished_resize(desired, observed)?;
    let seconds = seconds_in(observed, STORAGE_READY, "False", now);
    if obstacle.map_or(seconds >= Obstacle::WAIT_SECONDS, |obstacle| obstacle.is_stall_after(seconds)) {
        let reason =
            format!("{message}; fix the cause or revert spec.storage.size (other steps are not blocked)");
        return Some(Blocked { guard: Guard::VolumeExpansion, reason });
    }
    Some(Blocked { guard: Guard::InFlight, reason: message })
}

/// The guard for an API that refuses all clients.
pub(crate) fn api(reason: String, desired: &Desired, observed: &Observed, now: Timestamp) -> Blocked {
    let is_stalled = has_waited(Guard::ApiUnavailable, API_SECONDS, desired, observed, now);
    Blocked { guard: if is_stalled { Guard::ApiUnavailable } else { Guard::InFlight }, reason }
}

/// The guard for a plan that has been held for too long, by guards that should have cleared by themselves.
pub(crate) fn no_progress(
    plan: &Plan,
    desired: &Desired,
    observed: &Observed,
    now: Timestamp,
) -> Option<Blocked> {
    let Decision::Hold(hold) = &plan.decision else { return None };
    let has_own_end =
        |guard| needs_user_action(guard) || matches!(guard, Guard::Paused | Guard::ReplacementRate);
    let seconds = NO_PROGRESS_SECONDS + i64::from(desired.repair.grace_seconds);
    if hold.reasons.iter().any(|blocked| has_own_end(blocked.guard))
        || !has_waited(Guard::NoProgress, seconds, desired, observed, now)
    {
        return None;
    }
    let reason = format!(
        "has waited over {} minutes to {}: {}",
        seconds / 60,
        hold.next,
        hold.reasons.first()?.reason
    );
    Some(Blocked { guard: Guard::NoProgress, reason })
}

/// Whether the operator has been reconciling for this long without finishing a step, or has reported that as `stall`. Unlike
/// the times of members and guards, this one does not restart when they flap.
fn has_waited(stall: Guard, seconds: i64, desired: &Desired, observed: &Observed, now: Timestamp) -> bool {
    let status = &observed.status;
    let is_reported = status.observed_generation == Some(desired.identity.generation)
        && status.plan.blocked_by.iter().any(|blocked| blocked.guard == stall.name());
    let has_recent_step =
        status.past_steps.iter().any(|step| now.duration_since(step.ended.0).as_secs() < seconds);
    is_reported || (!has_recent_step && seconds <= seconds_in(observed, "Reconciling", "True", now))
}

/// Seconds for which a condition has had this status.
fn seconds_in(observed: &Observed, type_: &str, status: &str, now: Timestamp) -> i64 {
    let found = observed.status.conditions.iter().find(|one| one.type_ == type_ && one.status == status);
    found.map_or(0, |condition| now.duration_since(condition.last_transition_time.0).as_secs())
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

    use crate::cluster::desired::Desired;
    use crate::cluster::evidence::assess;
    use crate::cluster::observed::{Observed, Obstacle, Slot, VolumeState};
    use crate::cluster::plan::plan;
    use crate::cluster::status;
    use crate::fixtures::{at, desired, observed};

    fn obstacle(reason: &str, may_clear: bool) -> Obstacle {
        Obstacle { reason: reason.to_owned(), message: "the cause".to_owned(), may_clear }
    }

    /// Reconciles the status at this time, and returns three conditions as `STATUS REASON`.
    fn conditions(desired: &Desired, observed: &mut Observed, seconds: i64, third: &str) -> [String; 3] {
        let now = at(seconds);
        let causes = super::pod(desired, observed, now).into_iter().collect();
        let plan = plan(desired, observed, now).blocked_by(causes, |step| step.name().to_owned());
        let causes = super::no_progress(&plan, desired, observed, now).into_iter().collect();
        let plan = plan.blocked_by(causes, |step| step.name().to_owned());
        observed.status = status::next(desired, observed, &assess(desired, observed, now), &plan, now);
        ["Ready", "Stalled", third].map(|kind| {
            let found = observed.status.conditions.iter().find(|one| one.type_ == kind).unwrap();
            assert!(
                kind != "Stalled"
                    || found.status == "False"
                    || ["NoProgress", "KeysMissing"].contains(&&*found.reason)
                    || found.message.contains("the cause"),
                "{found:?}"
            );
            format!("{} {}", found.status, found.reason)
        })
    }

    #[test]
    fn a_pod_that_cannot_be_created_is_reported_at_once_and_stalls_after_ten_seconds() {
        let desired = desired(|_| {});
        let mut observed = observed(&desired, 3);
        let healthy = observed.clone();
        observed.slots.get_mut(&Slot(2)).unwrap().pod = None;
        observed.stateful_set.as_mut().unwrap().obstacle = Some(obstacle("FailedCreate", false));
        let first = conditions(&desired, &mut observed, 100, "PodsBlocked");
        assert_eq!(first[1..], ["False NotStalled", "True FailedCreate"]);
        let later = conditions(&desired, &mut observed, 110, "PodsBlocked");
        assert_eq!(later, ["False PodBlocked", "True PodBlocked", "True FailedCreate"]);
        let mut observed = Observed { status: observed.status, ..healthy };
        let cleared = conditions(&desired, &mut observed, 120, "PodsBlocked");
        assert_eq!(cleared, ["True AsDesired", "False NotStalled", "False NotBlocked"]);
    }

    #[test]
    fn an_unschedulable_pod_stalls_after_ten_minutes_unless_the_operator_replaces_it() {
        let desired = desired(|_| {});
        let mut observed = observed(&desired, 3);
        let pod = observed.slots.get_mut(&Slot(2)).unwrap().pod.as_mut().unwrap();
        pod.is_ready = false;
        pod.is_pending = true;
        pod.obstacle = Some(obstacle("Unschedulable", true));
        for (seconds, stalled) in
            [(0, "False NotStalled"), (599, "False NotStalled"), (600, "True PodBlocked")]
        {
            assert_eq!(
                conditions(&desired, &mut observed, seconds, "PodsBlocked")[1..],
                [stalled, "True Unschedulable"]
            );
        }
        let pvc = observed.slots.get_mut(&Slot(2)).unwrap().claim.as_mut().unwrap();
        pvc.volume = VolumeState::OnGoneMachine("m2".to_owned());
        assert_eq!(
            conditions(&desired, &mut observed, 700, "PodsBlocked")[1..],
            ["False NotStalled", "False NotBlocked"]
        );
    }

    #[test]
    fn a_wait_that_does_not_end_becomes_a_stall_until_it_does() {
        let desired = desired(|spec| spec.repair.grace_seconds = 60);
        let healthy = observed(&desired, 3);
        let mut observed = healthy.clone();
        observed.slots.values_mut().for_each(|seen| seen.answer = None);
        for (seconds, stalled) in [
            (0, "False NotStalled"),
            (1_859, "False NotStalled"),
            (1_860, "True NoProgress"),
            (1_861, "True NoProgress"),
        ] {
            assert_eq!(conditions(&desired, &mut observed, seconds, "Available")[1], stalled);
        }
        let mut observed = Observed { status: observed.status, ..healthy };
        assert_eq!(conditions(&desired, &mut observed, 1_900, "Available")[0], "True AsDesired");
    }

    #[test]
    fn missing_keys_are_not_blamed_on_the_network() {
        let desired = desired(|_| {});
        let mut observed = Observed { has_keys: false, ..observed(&desired, 3) };
        observed.slots.values_mut().for_each(|seen| seen.answer = None);
        let found = conditions(&desired, &mut observed, 0, "Available");
        assert_eq!(found, ["False KeysMissing", "True KeysMissing", "Unknown KeysMissing"]);
    }

    #[test]
    fn an_unfinished_resize_is_not_ready_and_a_failed_one_stalls_until_it_is_reverted() {
        let larger = desired(|spec| spec.storage.size = Quantity("20Gi".to_owned()));
        let mut observed = observed(&larger, 3);
        let pvc = observed.slots.get_mut(&Slot(1)).unwrap().claim.as_mut().unwrap();
        pvc.capacity = Some(Quantity("10Gi".to_owned()));
        let waiting = conditions(&larger, &mut observed, 0, "StorageReady");
        assert_eq!(waiting, ["False InFlight", "False NotStalled", "False Expanding"]);
        let pvc = observed.slots.get_mut(&Slot(1)).unwrap().claim.as_mut().unwrap();
        pvc.obstacle = Some(obstacle("ControllerResizeError", false));
        let failed = conditions(&larger, &mut observed, 10, "StorageReady");
        assert_eq!(failed, ["False VolumeExpansion", "True VolumeExpansion", "False ControllerResizeError"]);
        assert_eq!(super::resize(&desired(|_| {}), &observed, at(20)), None);
    }
}
