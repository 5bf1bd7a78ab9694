//! Chooses the source of a recovery, and says what would be lost.

use holdfast_api::cluster::{ClusterView, LogPosition, NodeId, Phase};
use holdfast_crds::cluster::{FromBackup, MemberState, RecoveryStatus};
use holdfast_crds::names;
use sha2::{Digest, Sha256};

use crate::cluster::observed::{MemberResponse, ObservedPvc, Slot};
use crate::cluster::plan::{Decision, Guard, Situation, membership, old_members};

/// The length of an ID in hex digits.
const ID_DIGITS: usize = 10;

/// A member that responds, and has data of the cluster.
pub(crate) struct Survivor<'a> {
    pub(crate) view: &'a ClusterView,
    pub(in crate::cluster::plan) claim_uid: &'a str,
    pub(in crate::cluster::plan) last_log: LogPosition,
}

/// Returns the recovery that a user could confirm now.
pub(super) fn propose(situation: &Situation<'_>) -> Option<RecoveryStatus> {
    let status = &situation.observed.status;
    let cluster_id = status.cluster_id.as_ref().filter(|_| is_quorum_lost(situation))?;
    if situation.observed.successor_found().is_some() || !old_members::slots(situation).is_empty() {
        return None;
    }
    // Its time tells outages apart, so that an old confirmation never applies to a new one.
    let available = status.conditions.iter().find(|condition| condition.type_ == "Available");
    if available.is_some_and(|condition| condition.status == "True") {
        return None;
    }

    let mut recovery = RecoveryStatus::default();
    recovery.cluster_id.clone_from(cluster_id);
    let survivor = newest_survivor(situation, cluster_id);
    let newest = situation.observed.backup.as_ref();
    let (source, mut sentences) = match (&situation.desired.recovery.from_backup, &survivor) {
        (Some(backup), _) => {
            let mut sentences = from_backup(&mut recovery, backup, &format!("the backup {backup}"));
            sentences.extend(survivor.map(|it| format!("The data of {} is not used", it.view.name)));
            (backup.to_string(), sentences)
        }
        (None, Some(survivor)) => {
            let mut sentences = from_survivor(&mut recovery, survivor);
            sentences.extend(newest.filter(|backup| survivor.view.revision < backup.revision).map(|backup| {
                let name = &backup.name;
                let revision = backup.revision;
                format!("HoldfastBackup {name} has revision {revision}; to use it instead, set spec.recovery.fromBackup")
            }));
            // Its log can still grow, which only makes the loss smaller.
            (survivor.claim_uid.to_owned(), sentences)
        }
        (None, None) => {
            let backup = newest?;
            let what = format!(
                "HoldfastBackup {} (revision {}, taken at {})",
                backup.name, backup.revision, backup.started
            );
            (backup.location.to_string(), from_backup(&mut recovery, &backup.location, &what))
        }
    };
    sentences.extend(unused_data(situation));
    sentences.extend(of_standby(situation));
    sentences.extend(situation.pods().filter_map(|(slot, pod)| {
        let kube_node = Situation::unreachable_kube_node(pod)?;
        let name = names::pod(situation.cluster(), slot.0);
        Some(format!("{name} may still run on the unreachable Kubernetes node {kube_node}, so confirm only if that is off"))
    }));
    sentences.push(match super::quiet_seconds(situation.desired, &recovery) {
        Some(seconds) => {
            format!("All sessions end, and no lock is granted for {seconds} s, as spec.recovery sets")
        }
        None => "All sessions end, and no lock is granted until their leases have run out".to_owned(),
    });
    recovery.message = sentences.join(". ");
    let outage = available.map(|condition| condition.last_transition_time.0);
    // A confirmation that was given while the standby was known not to have taken over ends with that knowledge.
    let asked = if situation.observed.other_region.is_some() { " asked" } else { "" };
    recovery.id = id_of(&format!("{cluster_id} {outage:?} {source}{asked}"));
    Some(recovery)
}

/// Returns a short ID that YAML cannot take for a number.
pub(crate) fn id_of(text: &str) -> String {
    format!("r{}", &hex::encode(Sha256::digest(text))[..ID_DIGITS])
}

/// Whether too few members are left for an election. A Ready pod has a leader, even if the operator cannot reach it.
fn is_quorum_lost(situation: &Situation<'_>) -> bool {
    let Some(Decision::Hold(hold)) = membership::await_leader(situation).map(|action| action.decision) else {
        return false;
    };
    let responding = situation.voters().filter_map(|voter| situation.response(voter.slot?)).count();
    hold.reasons.iter().any(|blocked| matches!(blocked.guard, Guard::QuorumLost | Guard::AllDataLost))
        && responding <= situation.voters().count() / 2
        && !situation.desired.is_hibernating
        && !situation.pods().any(|(_, pod)| pod.is_ready)
}

/// Returns the member with the newest log of those whose data outlasts a stop.
pub(crate) fn newest_survivor<'a>(situation: &Situation<'a>, cluster_id: &str) -> Option<Survivor<'a>> {
    let survivors = situation.slots().filter_map(|(_, seen)| {
        let MemberResponse { cluster: view, last_log, .. } = seen.answer.as_ref()?;
        let pvc = seen.claim.as_ref().filter(|pvc| !pvc.is_deleting)?;
        let differs = view.members.iter().any(|it| it.id == view.node_id && it.state_hash_ok == Some(false));
        let has_data = view.cluster_id.as_deref() == Some(cluster_id)
            && view.phase != Phase::Waiting
            && view.revision > 0;
        // A member that still serves does not report the end of its log.
        let last_log = last_log.unwrap_or(LogPosition::new(0, NodeId(0), view.applied_index));
        (has_data && !differs).then_some(Survivor { view, claim_uid: &pvc.uid, last_log })
    });
    // Of equals, this takes the last.
    survivors.collect::<Vec<_>>().into_iter().rev().max_by_key(|survivor| survivor.last_log)
}

fn from_survivor(recovery: &mut RecoveryStatus, survivor: &Survivor<'_>) -> Vec<String> {
    let ClusterView { name, revision, .. } = survivor.view;
    recovery.member = Some(name.clone());
    recovery.claim_uid = Some(survivor.claim_uid.to_owned());
    vec![
        format!(
            "Rebuilds the cluster from {name}, which has the newest data (revision {revision}, log entry {})",
            survivor.last_log.index
        ),
        format!("Writes that had not reached {name} are lost"),
    ]
}

fn from_backup(recovery: &mut RecoveryStatus, backup: &FromBackup, what: &str) -> Vec<String> {
    recovery.backup = Some(backup.clone());
    vec![
        format!("Rebuilds the cluster from {what}"),
        "All later writes are lost".to_owned(),
        "Static tokens stop working, and `holdfast access token resume` brings them back".to_owned(),
    ]
}

/// Describes a standby, which may have newer data, or may have taken over.
fn of_standby(situation: &Situation<'_>) -> Option<String> {
    let observed = situation.observed;
    if let Some(revision) = observed.other_region.as_ref().and_then(|other| other.standby_revision) {
        return Some(format!(
            "The standby in the other region has revision {revision}; to use that instead, run `kubectl holdfast switchover --force` there. \
             After a recovery, it must be loaded again"
        ));
    }
    let has_standby = situation.desired.standby.is_some() || observed.responses().any(|it| it.has_standbys);
    has_standby
        .then(|| "The operator cannot ask the standby, so confirm only if that has not taken over".to_owned())
}

/// Describes the members that may have newer data than the source.
fn unused_data(situation: &Situation<'_>) -> Vec<String> {
    let describe = |(slot, pvc): (Slot, &ObservedPvc)| {
        let name = names::pod(situation.cluster(), slot.0);
        let is_lost = situation.in_slot(slot).is_some_and(|member| member.state == MemberState::DataLost);
        match situation.response(slot) {
            _ if pvc.cluster_id.is_none() || is_lost || situation.waiting(slot).is_some() => None,
            None => Some(format!("{name} does not respond, and may have newer data")),
            Some(_) if pvc.is_deleting => Some(format!(
                "The PVC of {name} is being deleted, so its data is gone once it stops; to keep it, first create a \
                 HoldfastBackup with staleSlot: {}",
                slot.0
            )),
            Some(_) => None,
        }
    };
    situation.pvcs().filter_map(describe).collect()
}
