//! Rules for the StatefulSet. It creates pods and PVCs and knows nothing of the membership. Its replica count
//! is always set here and never defaulted, so a recreated StatefulSet covers every slot with data.

use holdfast_crds::names;

use crate::cluster::observed::Slot;
use crate::cluster::plan::{Activity, Guard, PodReason, ProposedAction, Situation, Step};

/// Waits for a StatefulSet that is terminating or belongs to an earlier resource of this name. A foreign
/// StatefulSet is never modified.
pub(super) fn await_earlier(situation: &Situation<'_>) -> Option<ProposedAction> {
    let set = situation.observed.stateful_set.as_ref()?;
    let next = "create the StatefulSet";
    let name = names::stateful_set(situation.cluster());
    if set.is_deleting {
        let reason =
            format!("StatefulSet {name} is being deleted; it is recreated when the deletion completes");
        return Some(ProposedAction::hold(Activity::Restarting, next, Guard::EarlierResource, reason));
    }
    let Some(maker) = &set.cluster_uid else {
        let reason = format!(
            "StatefulSet {name} exists but was not created by a HoldfastCluster; use another name for this \
             resource, or delete the StatefulSet if it is not needed"
        );
        return Some(ProposedAction::hold(Activity::Idle, next, Guard::ForeignData, reason));
    };
    if *maker == situation.desired.identity.uid {
        return None;
    }
    if situation.desired.storage.adopt_existing {
        // Its pods keep running, and the next StatefulSet adopts them.
        let step = Step::OrphanStatefulSet { stateful_set_uid: set.uid.clone() };
        return Some(ProposedAction::step(Activity::Restarting, step));
    }
    let reason = format!(
        "StatefulSet {name} was created by an earlier HoldfastCluster of this name; wait for Kubernetes to \
         delete it, delete the StatefulSet manually, or set spec.storage.adoptExisting to adopt it and its \
         data"
    );
    Some(ProposedAction::hold(Activity::Idle, next, Guard::EarlierResource, reason))
}

/// Blocks the plan while pods exist without the keys Secret. A member with new keys could not reach the
/// running ones.
pub(super) fn await_keys(situation: &Situation<'_>) -> Option<ProposedAction> {
    if situation.observed.has_keys || situation.pods().next().is_none() {
        return None;
    }
    let reason = format!(
        "Secret {} is missing or incomplete while members still use its keys; restore it, or set \
         spec.hibernate until all pods have terminated so that new keys are generated",
        names::keys_secret(situation.cluster())
    );
    Some(ProposedAction::hold(Activity::Idle, "reconcile the cluster", Guard::KeysMissing, reason))
}

/// Updates the pod template at once. That restarts no pod, so a pod that fails with the old template never
/// blocks it.
pub(super) fn update_template(situation: &Situation<'_>) -> Option<ProposedAction> {
    let set = situation.observed.stateful_set.as_ref()?;
    let spec_hash = &situation.desired.spec_hash;
    // A standby that has yet to join its promoted sibling can restart only as a standby.
    let has_standby_data = situation.pvcs().any(|(_, pvc)| pvc.cluster_id.is_none());
    if set.spec_hash.as_ref() == Some(spec_hash)
        || (has_standby_data && situation.desired.accepts(set.spec_hash.as_ref()))
    {
        return None;
    }
    let step = Step::UpdateTemplate { stateful_set_uid: set.uid.clone(), spec_hash: spec_hash.clone() };
    Some(ProposedAction::step(Activity::RollingUpdate, step))
}

/// Deletes a pod that lost its PVC before it started and would wait forever. Its successor gets a new PVC.
pub(super) fn delete_pod_without_pvc(situation: &Situation<'_>) -> Option<ProposedAction> {
    let (slot, pod) = situation.pods().find(|(slot, pod)| {
        let has_pvc = situation.pvc(*slot).is_some_and(|pvc| !pvc.is_deleting);
        !pod.is_deleting
            && !has_pvc
            && situation.protects_no_data(*slot, pod)
            && !Situation::is_unreachable(pod)
    })?;
    Some(ProposedAction::step(Activity::Replacing, Step::delete_pod(slot, pod, PodReason::ClaimMissing)))
}

/// Creates a missing StatefulSet, whether a user or an interrupted operation deleted it.
pub(super) fn create(situation: &Situation<'_>) -> Option<ProposedAction> {
    if situation.observed.stateful_set.is_some() {
        return None;
    }
    if let Some((slot, _)) = situation.pods().find(|(_, pod)| pod.owner_uid.is_some() && !pod.is_deleting) {
        let pod = names::pod(situation.cluster(), slot.0);
        let reason = format!(
            "pod {pod} is still owned by a deleted StatefulSet; Kubernetes will orphan or delete it shortly"
        );
        return Some(ProposedAction::hold(
            Activity::Restarting,
            "create the StatefulSet",
            Guard::InFlight,
            reason,
        ));
    }
    let members = situation.members.iter().filter_map(|member| member.slot);
    let replicas = members.map(|slot| slot.0 + 1).max().unwrap_or(1);
    Some(ProposedAction::step(Activity::Restarting, Step::CreateStatefulSet { replicas }))
}

/// Scales the StatefulSet up so that every member has a pod, after hibernation or after a user scaled it
/// down.
pub(super) fn scale_to_members(situation: &Situation<'_>) -> Option<ProposedAction> {
    let set = situation.observed.stateful_set.as_ref()?;
    let held = situation.replicas_required();
    if held <= set.replicas {
        return None;
    }
    let activity = if set.replicas == 0 { Activity::Waking } else { Activity::Restarting };
    let step = Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to: held };
    Some(ProposedAction::step(activity, step))
}

/// Returns the replica count that covers every PVC.
pub(super) fn replicas_for_pvcs(situation: &Situation<'_>) -> u32 {
    situation.pvcs().map(|(Slot(slot), _)| slot + 1).max().unwrap_or(1)
}
