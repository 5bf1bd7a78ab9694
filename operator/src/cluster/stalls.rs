//! Finds the objects with which Kubernetes makes no progress, and decides when that needs user action.
//!
//! A cause is reported at once in a condition of its own. It makes the cluster `Stalled` only after that condition has
//! lasted a while, because Helm and Flux treat `Stalled` as a failure.

use holdfast_crds::cluster::MemberState;
use holdfast_crds::names;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::amount::Amount;
use crate::cluster::desired::Desired;
use crate::cluster::observed::{Observed, Obstacle, VolumeState};
use crate::cluster::plan::{Blocked, Guard};

/// The condition that is True while Kubernetes cannot create, schedule or start a pod.
pub(crate) const PODS_BLOCKED: &str = "PodsBlocked";
/// The condition that is False while a volume is missing or too small.
pub(crate) const STORAGE_READY: &str = "StorageReady";

/// The objects that keep a pod from running, errors before waits. It omits pods that the operator replaces by itself.
pub(crate) fn blocked_pods<'a>(desired: &Desired, observed: &'a Observed) -> Vec<(String, &'a Obstacle)> {
    if desired.is_hibernating || desired.is_deleting {
        return Vec::new();
    }
    let cluster = &desired.identity.name;
    let set = observed.stateful_set.as_ref().and_then(|set| set.obstacle.as_ref());
    let set = set.map(|obstacle| (format!("StatefulSet {}", names::stateful_set(cluster)), obstacle));
    let job = observed.restore.as_ref().and_then(|job| job.obstacle.as_ref());
    let job = job.map(|obstacle| (format!("Job {}", names::restore_job(cluster)), obstacle));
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
        let (capacity, requested) = (pvc.capacity.as_ref()?, pvc.requested.as_ref()?);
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
    if obstacle.map_or(Obstacle::WAIT_SECONDS <= seconds, |obstacle| obstacle.is_stall_after(seconds)) {
        let reason =
            format!("{message}; fix the cause or revert spec.storage.size (other steps are not blocked)");
        return Some(Blocked { guard: Guard::VolumeExpansion, reason });
    }
    Some(Blocked { guard: Guard::InFlight, reason: message })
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
        observed.status = status::next(desired, observed, &assess(desired, observed, now), &plan, now);
        ["Ready", "Stalled", third].map(|kind| {
            let found = observed.status.conditions.iter().find(|one| one.type_ == kind).unwrap();
            assert!(
                kind != "Stalled" || found.status == "False" || found.message.contains("the cause"),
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
        (pod.is_ready, pod.is_pending, pod.obstacle) = (false, true, Some(obstacle("Unschedulable", true)));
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
