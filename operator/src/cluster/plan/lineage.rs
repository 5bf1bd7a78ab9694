//! Whose data it is. A cluster's id is drawn once, and then written on `status`, the StatefulSet and the claims: whichever
//! of them is lost, the others tell which cluster it was.

use holdfast_crds::names;

use crate::cluster::observed::{Observed, SlotSeen};
use crate::cluster::plan::{Activity, Guard, Proposal, Situation, Step};

const LOOK: &str = "adopt the existing cluster";

/// Data of a cluster that `status` knows nothing of: it begins at this very moment, or `status` was lost, or the data is
/// older than this resource.
pub(super) fn take_up(situation: &Situation<'_>) -> Option<Proposal> {
    let status = &situation.observed.status;
    if status.cluster_id.is_some() {
        return None;
    }
    let hold = |reason| Some(Proposal::hold(Activity::Idle, LOOK, Guard::ForeignData, reason));
    let uid = &situation.desired.identity.uid;
    let is_foreign = |other: &Option<String>| other.as_ref().is_some_and(|other| other != uid);
    let left = situation.claims().filter(|(_, claim)| is_foreign(&claim.cluster_uid));
    let left: Vec<String> = left.map(|(slot, _)| names::claim(situation.cluster(), slot.0)).collect();
    if !situation.desired.storage.adopt_existing && !left.is_empty() {
        return hold(format!(
            "an earlier HoldfastCluster of this name left PVCs behind: {}; set spec.storage.adoptExisting \
             to adopt their data, or delete them to start empty",
            left.join(", ")
        ));
    }
    let lineages: Vec<&str> = situation.lineages().into_iter().collect();
    match lineages.as_slice() {
        [] => None,
        [one] => {
            // The node that was granted begins the cluster of the grant, and a restored one begins its own.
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
            Some(Proposal::step(Activity::Founding, Step::Latch { cluster_id: (*one).to_owned() }))
        }
        _ => hold(format!(
            "data exists from several clusters: {}. Keep one, and delete the PVCs and pods of the others",
            holders(situation).join("; ")
        )),
    }
}

/// What has data, or the mark, of which cluster.
fn holders(situation: &Situation<'_>) -> Vec<String> {
    let set = situation.observed.stateful_set.as_ref().and_then(|set| set.cluster_id.as_deref());
    let name = names::stateful_set(situation.cluster());
    let set = set.map(|id| {
        format!(
            "StatefulSet {name} is annotated with cluster id {id} (delete it if that is the wrong cluster)"
        )
    });
    let claims = situation.slots().flat_map(|(slot, _)| {
        let claim = names::claim(situation.cluster(), slot.0);
        situation.lineages_in(slot).into_iter().map(move |id| format!("PVC {claim} belongs to cluster {id}"))
    });
    claims.chain(set).collect()
}

/// A node with the data of another cluster would take part in nothing, and a claim with it is not ours to delete.
pub(super) fn refuse_foreign(situation: &Situation<'_>) -> Option<Proposal> {
    let own = situation.observed.status.cluster_id.as_deref()?;
    let used = situation.replicas().max(situation.wanted());
    let foreign = situation.slots().filter(|(slot, _)| slot.0 < used).find_map(|(slot, seen)| {
        let claimed = seen.claim.as_ref().and_then(|claim| claim.cluster_id.as_deref());
        let told = situation.answer(slot).and_then(|view| view.cluster_id.as_deref());
        let other = [claimed, told].into_iter().flatten().find(|id| *id != own)?;
        Some((slot, other))
    });
    let (slot, other) = foreign?;
    let claim = names::claim(situation.cluster(), slot.0);
    let reason = format!(
        "PVC {claim} has data of cluster {other}, expected {own}; delete it and its pod if the data is not \
         needed"
    );
    Some(Proposal::hold(Activity::Idle, "reconcile the cluster", Guard::ForeignData, reason))
}

/// The id is written wherever there is data, before anything else is done with it.
pub(super) fn latch(situation: &Situation<'_>) -> Option<Proposal> {
    let own = situation.observed.status.cluster_id.as_ref()?;
    if is_marked(situation.observed) {
        return None;
    }
    Some(Proposal::step(Activity::Founding, Step::Latch { cluster_id: own.clone() }))
}

/// Whether the StatefulSet and the claim of every member that answers say which cluster they belong to. A node that was just
/// added may not know it yet.
pub(super) fn is_marked(observed: &Observed) -> bool {
    let members = observed.led().map(|led| led.members.as_slice()).unwrap_or_default();
    let is_unmarked = |seen: &SlotSeen| {
        let answer = seen.answer.as_ref().map(|answer| &answer.cluster);
        let node = answer.filter(|view| view.cluster_id.is_some()).map(|view| view.node_id);
        let has_member = members.iter().any(|member| Some(member.id) == node);
        let claim = seen.claim.as_ref().filter(|claim| !claim.is_deleting);
        has_member && claim.is_some_and(|claim| claim.cluster_id.is_none())
    };
    let set = observed.stateful_set.as_ref();
    set.is_none_or(|set| set.cluster_id.is_some()) && !observed.slots.values().any(is_unmarked)
}
