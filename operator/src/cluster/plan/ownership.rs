//! Rules that establish which cluster the data belongs to. The cluster ID is generated once and recorded in
//! the status, on the StatefulSet and on the PVCs, so it survives the loss of any of them.

use holdfast_crds::names;

use crate::cluster::observed::{Observed, ObservedSlot};
use crate::cluster::plan::{Activity, Guard, ProposedAction, Situation, Step};

const ADOPT: &str = "adopt the existing cluster";

/// Handles data whose cluster ID is not in the status: the cluster was just bootstrapped, the status was
/// lost, or the data is older than this resource.
pub(super) fn adopt(situation: &Situation<'_>) -> Option<ProposedAction> {
    let status = &situation.observed.status;
    if status.cluster_id.is_some() {
        return None;
    }
    let hold = |reason| Some(ProposedAction::hold(Activity::Idle, ADOPT, Guard::ForeignData, reason));
    if let Some(hold) = reject_leftovers(situation) {
        return Some(hold);
    }
    let cluster_ids: Vec<&str> = situation.cluster_ids().into_iter().collect();
    match cluster_ids.as_slice() {
        [] => None,
        [one] => {
            // A bootstrapped cluster has the ID of the grant, but a restored one generates its own.
            let is_granted = status.grant.as_ref().is_none_or(|grant| grant.cluster_id == *one);
            if !is_granted
                && situation.desired.from_backup.is_none()
                && !situation.desired.storage.adopt_existing
            {
                return hold(format!(
                    "data exists from a cluster that this resource did not bootstrap: {}. Set \
                     spec.storage.adoptExisting to adopt it, or delete the PVCs and their pods to start \
                     empty",
                    holders(situation).join("; ")
                ));
            }
            Some(ProposedAction::step(Activity::Founding, Step::Latch { cluster_id: (*one).to_owned() }))
        }
        _ => hold(format!(
            "data exists from several clusters: {}. Keep one, and delete the PVCs and pods of the others",
            holders(situation).join("; ")
        )),
    }
}

/// Blocks the plan while PVCs of an earlier resource exist that it may not adopt.
pub(super) fn reject_leftovers(situation: &Situation<'_>) -> Option<ProposedAction> {
    let uid = &situation.desired.identity.uid;
    let is_foreign = |other: &Option<String>| other.as_ref().is_some_and(|other| other != uid);
    let left = situation.pvcs().filter(|(_, pvc)| is_foreign(&pvc.cluster_uid));
    let left: Vec<String> = left.map(|(slot, _)| names::claim(situation.cluster(), slot.0)).collect();
    if situation.desired.storage.adopt_existing || left.is_empty() {
        return None;
    }
    let reason = format!(
        "an earlier HoldfastCluster of this name left PVCs behind: {}; set spec.storage.adoptExisting \
         to adopt their data, or delete them to start empty",
        left.join(", ")
    );
    Some(ProposedAction::hold(Activity::Idle, ADOPT, Guard::ForeignData, reason))
}

/// Describes which cluster ID each PVC and the StatefulSet has.
fn holders(situation: &Situation<'_>) -> Vec<String> {
    let set = situation.observed.stateful_set.as_ref().and_then(|set| set.cluster_id.as_deref());
    let name = names::stateful_set(situation.cluster());
    let set = set.map(|id| {
        format!(
            "StatefulSet {name} is annotated with cluster id {id} (delete it if that is the wrong cluster)"
        )
    });
    let pvcs = situation.slots().flat_map(|(slot, _)| {
        let pvc = names::claim(situation.cluster(), slot.0);
        situation.cluster_ids_in(slot).into_iter().map(move |id| format!("PVC {pvc} belongs to cluster {id}"))
    });
    pvcs.chain(set).collect()
}

/// Blocks the plan if a PVC holds another cluster's data. Its member could never join, and the operator must
/// not delete that data.
pub(super) fn reject_foreign_data(situation: &Situation<'_>) -> Option<ProposedAction> {
    let own = situation.observed.status.cluster_id.as_deref()?;
    let used = situation.replicas().max(situation.wanted_pods());
    let foreign = situation.slots().filter(|(slot, _)| slot.0 < used).find_map(|(slot, seen)| {
        let annotated = seen.claim.as_ref().and_then(|pvc| pvc.cluster_id.as_deref());
        let reported = situation.response(slot).and_then(|view| view.cluster_id.as_deref());
        let other = [annotated, reported].into_iter().flatten().find(|id| *id != own)?;
        Some((slot, other))
    });
    let (slot, other) = foreign?;
    let pvc = names::claim(situation.cluster(), slot.0);
    let reason = format!(
        "PVC {pvc} has data of cluster {other}, expected {own}; delete it and its pod if the data is not \
         needed"
    );
    Some(ProposedAction::hold(Activity::Idle, "reconcile the cluster", Guard::ForeignData, reason))
}

/// Records the cluster ID on every object with data, before any later rule acts on it.
pub(super) fn record_cluster_id(situation: &Situation<'_>) -> Option<ProposedAction> {
    let own = situation.observed.status.cluster_id.as_ref()?;
    if is_cluster_id_recorded(situation.observed) {
        return None;
    }
    Some(ProposedAction::step(Activity::Founding, Step::Latch { cluster_id: own.clone() }))
}

/// Whether the StatefulSet and the PVC of every responding member have the cluster ID. A member that was just
/// added may not know the ID yet, and is skipped.
pub(super) fn is_cluster_id_recorded(observed: &Observed) -> bool {
    let members = observed.led().map(|leader_view| leader_view.members.as_slice()).unwrap_or_default();
    let lacks_cluster_id = |seen: &ObservedSlot| {
        let response = seen.answer.as_ref().map(|response| &response.cluster);
        let node = response.filter(|view| view.cluster_id.is_some()).map(|view| view.node_id);
        let has_member = members.iter().any(|member| Some(member.id) == node);
        let pvc = seen.claim.as_ref().filter(|pvc| !pvc.is_deleting);
        has_member && pvc.is_some_and(|pvc| pvc.cluster_id.is_none())
    };
    let set = observed.stateful_set.as_ref();
    set.is_none_or(|set| set.cluster_id.is_some()) && !observed.slots.values().any(lacks_cluster_id)
}
