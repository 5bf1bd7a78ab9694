//! The desired and observed state, with the predicates that the rules and the invariants share. Both use the
//! same definitions, so they cannot disagree.

use std::collections::BTreeSet;

use holdfast_api::cluster::{ClusterView, MemberRole, NodeId, Phase};
use holdfast_crds::cluster::{MemberState, RecoveryStatus};
use holdfast_crds::names;
use jiff::Timestamp;

use crate::cluster::build::KEYS_PATH;
use crate::cluster::desired::Desired;
use crate::cluster::evidence::{self, MemberEvidence, PodEvidence, RaftEvidence};
use crate::cluster::observed::{
    KubeNodeState, Observed, ObservedPod, ObservedPvc, ObservedSlot, Slot, Termination, VolumeState,
};
use crate::exit::ExitReason;

/// A member that restarted more recently than this may crash again, and does not count as healthy.
const SETTLED_SECONDS: i64 = 10;
/// A member or pod that has been unhealthy for longer than this is not expected to recover by itself.
const TRANSIENT_SECONDS: i64 = 60;
/// How long a pod may wait for a Kubernetes node, a volume or an image before that needs user action. An
/// autoscaler or a large image takes minutes. This is the default progress deadline of a Deployment.
const PROGRESS_DEADLINE_SECONDS: i64 = 600;

/// One observation of a cluster, with the assessment of its members.
pub(crate) struct Situation<'a> {
    pub(crate) desired: &'a Desired,
    pub(crate) observed: &'a Observed,
    pub(crate) now: Timestamp,
    pub(crate) leader_view: Option<&'a ClusterView>,
    /// The assessment of every member, and of every slot that is not in the membership.
    pub(crate) members: Vec<MemberEvidence>,
}

impl<'a> Situation<'a> {
    pub(crate) fn new(desired: &'a Desired, observed: &'a Observed, now: Timestamp) -> Self {
        Self {
            desired,
            observed,
            now,
            leader_view: observed.led(),
            members: evidence::assess(desired, observed, now),
        }
    }

    // === Desired state ===

    pub(crate) fn cluster(&self) -> &'a str {
        &self.desired.identity.name
    }

    /// Returns the desired number of voters.
    pub(crate) fn wanted(&self) -> u32 {
        self.desired.size.voters()
    }

    /// Returns the desired number of pods: voters and observers.
    pub(crate) fn wanted_pods(&self) -> u32 {
        self.desired.observer_slots().end
    }

    /// Whether a slot is meant for a voter.
    pub(crate) fn is_wanted(&self, slot: Slot) -> bool {
        slot.0 < self.wanted()
    }

    /// Whether a slot is meant for an observer.
    pub(crate) fn is_observer_slot(&self, slot: Slot) -> bool {
        self.desired.observer_slots().contains(&slot.0)
    }

    /// Whether a slot has an observer, or is free for one.
    pub(crate) fn observes(&self, slot: Slot) -> bool {
        let role = self.in_slot(slot).and_then(|member| member.role);
        role.map_or(self.is_observer_slot(slot), |role| role == MemberRole::Observer)
    }

    /// Returns how many members join at once. Two voters tolerate no failure, so a single voter gets two
    /// learners before either is promoted.
    pub(crate) fn joining_max(&self) -> usize {
        if self.voters().count() == 1 && self.wanted() > 1 { 2 } else { 1 }
    }

    // === Kubernetes objects ===

    /// Returns the StatefulSet's replica count.
    pub(crate) fn replicas(&self) -> u32 {
        self.observed.stateful_set.as_ref().map_or(0, |set| set.replicas)
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = (Slot, &'a ObservedSlot)> {
        self.observed.slots.iter().map(|(slot, seen)| (*slot, seen))
    }

    pub(crate) fn pods(&self) -> impl Iterator<Item = (Slot, &'a ObservedPod)> {
        self.slots().filter_map(|(slot, seen)| Some((slot, seen.pod.as_ref()?)))
    }

    pub(crate) fn pvcs(&self) -> impl Iterator<Item = (Slot, &'a ObservedPvc)> {
        self.slots().filter_map(|(slot, seen)| Some((slot, seen.claim.as_ref()?)))
    }

    pub(crate) fn pod(&self, slot: Slot) -> Option<&'a ObservedPod> {
        self.observed.slots.get(&slot)?.pod.as_ref()
    }

    pub(crate) fn pvc(&self, slot: Slot) -> Option<&'a ObservedPvc> {
        self.observed.slots.get(&slot)?.claim.as_ref()
    }

    /// Whether a pod's template differs from the desired one.
    pub(crate) fn is_outdated(&self, pod: &ObservedPod) -> bool {
        !self.desired.accepts(pod.spec_hash.as_ref())
    }

    /// Whether this resource created the PVC, or it holds this cluster's data.
    pub(crate) fn is_own(&self, pvc: &ObservedPvc) -> bool {
        let cluster_id = self.observed.status.cluster_id.as_deref();
        let has_our_data = cluster_id.is_some() && pvc.cluster_id.as_deref() == cluster_id;
        has_our_data || pvc.cluster_uid.as_ref() == Some(&self.desired.identity.uid)
    }

    /// Whether a confirmed recovery has yet to start the new cluster.
    pub(crate) fn is_recovering(&self) -> bool {
        self.observed.status.recovery.as_ref().is_some_and(RecoveryStatus::stops_members)
    }

    /// Returns the slot that is authorized to bootstrap.
    pub(crate) fn granted_slot(&self) -> Slot {
        let granted = self.observed.status.grant.as_ref().map(|grant| grant.slot);
        Slot(granted.and_then(|slot| u32::try_from(slot).ok()).unwrap_or(0))
    }

    // === Membership ===

    /// Returns the cluster view of the member in a slot.
    pub(crate) fn response(&self, slot: Slot) -> Option<&'a ClusterView> {
        self.observed.slots.get(&slot)?.answer.as_ref().map(|response| &response.cluster)
    }

    /// Returns the node ID in a slot, if that member waits to join a cluster.
    pub(crate) fn waiting(&self, slot: Slot) -> Option<NodeId> {
        self.response(slot).filter(|view| view.phase == Phase::Waiting).map(|view| view.node_id)
    }

    /// Whether the member in a slot was removed, according to itself or the leader.
    pub(crate) fn is_removed(&self, slot: Slot) -> bool {
        let removed = self.leader_view.map(|leader_view| leader_view.removed.as_slice()).unwrap_or_default();
        self.response(slot)
            .is_some_and(|view| view.phase == Phase::Removed || removed.contains(&view.node_id))
    }

    /// Returns the assessment of a slot.
    pub(crate) fn in_slot(&self, slot: Slot) -> Option<&MemberEvidence> {
        self.members.iter().find(|member| member.slot == Some(slot))
    }

    pub(crate) fn member(&self, node: NodeId) -> Option<&MemberEvidence> {
        self.members.iter().find(|member| member.node == Some(node) && member.role.is_some())
    }

    pub(crate) fn of_role(&self, role: MemberRole) -> impl Iterator<Item = &MemberEvidence> {
        self.members.iter().filter(move |member| member.role == Some(role))
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &MemberEvidence> {
        self.of_role(MemberRole::Voter)
    }

    /// Whether a member has no slot, or one that is not meant for its role.
    pub(crate) fn is_surplus(&self, member: &MemberEvidence) -> bool {
        let is_observer = member.role == Some(MemberRole::Observer);
        !member
            .slot
            .is_some_and(|slot| if is_observer { self.is_observer_slot(slot) } else { self.is_wanted(slot) })
    }

    pub(crate) fn is_leader(&self, member: &MemberEvidence) -> bool {
        self.leader_view.is_some_and(|leader_view| member.node == Some(leader_view.node_id))
    }

    /// Whether nothing is left of a member: another node ID has its slot, or both its pod and its PVC are
    /// gone.
    pub(crate) fn is_gone(&self, member: &MemberEvidence) -> bool {
        let is_empty = |slot: Slot| self.pod(slot).is_none() && self.pvc(slot).is_none();
        member.state == MemberState::DataLost && member.slot.is_none_or(is_empty)
    }

    /// Whether a member's PVC is terminating, so that its next restart loses its data.
    pub(crate) fn is_losing_pvc(&self, member: &MemberEvidence) -> bool {
        member.slot.and_then(|slot| self.pvc(slot)).is_some_and(|pvc| pvc.is_deleting)
    }

    /// Returns the log ID of the current membership, the precondition of a membership change.
    pub(crate) fn membership_log_id(&self) -> Option<String> {
        self.leader_view?.membership_log_id.clone()
    }

    /// Returns the lowest replica count at which every member keeps its pod.
    pub(crate) fn replicas_required(&self) -> u32 {
        let cluster_id = self.observed.status.cluster_id.as_deref();
        let holds = |slot: &Slot| {
            let is_member = self.in_slot(*slot).is_some_and(|node| node.role.is_some());
            // Without a leader, removals are unknown, so every PVC with the cluster's data counts.
            let has_data = self.pvc(*slot).is_some_and(|pvc| pvc.cluster_id.as_deref() == cluster_id);
            is_member || (self.leader_view.is_none() && cluster_id.is_some() && has_data)
        };
        self.slots().map(|(slot, _)| slot).filter(holds).map(|slot| slot.0 + 1).max().unwrap_or(0)
    }

    // === Health ===

    /// Whether `then` is known and at least `seconds` ago.
    pub(crate) fn is_older(&self, then: Option<Timestamp>, seconds: i64) -> bool {
        then.is_some_and(|then| seconds <= self.now.duration_since(then).as_secs())
    }

    /// Whether a member entered its state so recently that it may be transient.
    pub(crate) fn is_recent(&self, member: &MemberEvidence) -> bool {
        !self.is_older(Some(member.since), TRANSIENT_SECONDS)
    }

    /// Returns the pod's Kubernetes node if that is NotReady or deleted.
    pub(crate) fn unreachable_kube_node(pod: &ObservedPod) -> Option<&str> {
        let kube_node = pod.machine.as_ref()?;
        match kube_node.state {
            KubeNodeState::NotReady(_) | KubeNodeState::Gone => Some(&kube_node.name),
            KubeNodeState::Ready | KubeNodeState::Unknown => None,
        }
    }

    /// Whether the pod's Kubernetes node is NotReady or deleted.
    pub(crate) fn is_unreachable(pod: &ObservedPod) -> bool {
        Self::unreachable_kube_node(pod).is_some()
    }

    /// Describes why a member is not fully healthy, with the remedy if it will not recover by itself.
    pub(crate) fn health_problem(&self, member: &MemberEvidence) -> Option<String> {
        Some(self.with_remedy(member, &self.unhealthy_reason(member)?))
    }

    fn with_remedy(&self, member: &MemberEvidence, what: &str) -> String {
        let remedy = self.remedy(member).map(|remedy| format!("; {remedy}")).unwrap_or_default();
        format!("{}: {what}{remedy}", member.name)
    }

    fn unhealthy_reason(&self, member: &MemberEvidence) -> Option<String> {
        if member.state != MemberState::Alive {
            return Some(member.reason.clone());
        }
        if member.sources.raft != RaftEvidence::Hears {
            return Some(member.sources.raft.to_string());
        }
        if member.sources.gossip.is_dead() {
            return Some(member.sources.gossip.to_string());
        }
        let Some(pod) = member.slot.and_then(|slot| self.pod(slot)) else {
            return Some("pod does not exist".to_owned());
        };
        if !pod.is_ready || pod.is_deleting || Self::is_unreachable(pod) {
            return Some(member.sources.kubernetes.to_string());
        }
        let ended = pod.last_end.as_ref().and_then(|end| end.at);
        let is_new = ended.is_some() && !self.is_older(ended, SETTLED_SECONDS);
        is_new.then(|| "restarted a few seconds ago".to_owned())
    }

    /// Returns the user action for a member that will not recover by itself.
    fn remedy(&self, member: &MemberEvidence) -> Option<String> {
        if member.sources.raft == RaftEvidence::Differs {
            // The command runs on the leader, because the member itself serves no requests.
            let leader = &self.leader_view?.name;
            let namespace = &self.desired.identity.namespace;
            return Some(format!(
                "rebuild it from the leader's state: kubectl -n {namespace} exec {leader} -c {} -- holdfast \
                 cluster rebuild {} --token-file {KEYS_PATH}/{}",
                names::CONTAINER,
                member.name,
                names::SECRET_ADMIN_TOKEN,
            ));
        }
        if let PodEvidence::MachineSilent { machine: kube_node, .. } = &member.sources.kubernetes {
            return Some(kube_node_remedy(kube_node));
        }
        if let Some(remedy) = self.intact_data_remedy(member) {
            return Some(remedy.to_owned());
        }
        let slot = member.slot.filter(|_| member.state == MemberState::Down)?;
        let is_hidden = self.pvc(slot).is_some_and(|pvc| pvc.volume == VolumeState::Unknown);
        is_hidden.then(|| {
            format!(
                "the operator cannot inspect its volume; if the disk is lost, delete PVC {} and pod {} to \
                 replace the member",
                names::claim(self.cluster(), slot.0),
                member.name,
            )
        })
    }

    /// Returns the remedy for a member that exits although its data is intact: its image is too old, or it lacks a key.
    pub(crate) fn intact_data_remedy(&self, member: &MemberEvidence) -> Option<&'static str> {
        let ending = self.pod(member.slot?)?.unsettled_end()?.ending.as_deref()?;
        if ending == ExitReason::KeyMissing.name() {
            return Some("put that key back into the source in spec.encryption, and keep its PVC");
        }
        (ending == ExitReason::DataNewer.name()).then_some(
            "its data is intact but needs a newer Holdfast version: set spec.image back to the version \
             that it ran before, and keep its PVC",
        )
    }

    /// Whether a pod fails to run with its template, so that replacing it loses nothing.
    pub(crate) fn is_broken(&self, pod: &ObservedPod) -> bool {
        match pod.waiting_reason.as_deref() {
            // Every pod passes through these states.
            Some("ContainerCreating" | "PodInitializing") => self.is_older(pod.created, TRANSIENT_SECONDS),
            Some(_) => true,
            None => pod.is_pending && self.is_older(pod.created, SETTLED_SECONDS),
        }
    }

    /// Whether a pod will not run without user action: Kubernetes reports an error in its image,
    /// configuration or process, or it has waited beyond the progress deadline.
    pub(crate) fn needs_intervention(&self, pod: &ObservedPod) -> bool {
        let may_come =
            matches!(pod.waiting_reason.as_deref(), None | Some("ContainerCreating" | "PodInitializing"));
        self.is_broken(pod) && (!may_come || self.is_older(pod.created, PROGRESS_DEADLINE_SECONDS))
    }

    /// Whether the pod in a slot has been of no use for a while, so that deleting it costs no availability.
    pub(crate) fn is_disposable(&self, slot: Slot) -> bool {
        let Some(pod) = self.pod(slot) else { return false };
        let is_unhealthy =
            self.in_slot(slot).is_some_and(|node| node.state != MemberState::Alive && !self.is_recent(node));
        // A voter that has just returned may complete the quorum for an election.
        let is_settled = self.leader_view.is_some() || !self.voters().any(|voter| self.is_recent(voter));
        !pod.is_ready && (self.is_broken(pod) || (is_unhealthy && is_settled))
    }

    /// Whether deleting a pod cannot lose data, because it has never started. Without its PVC it would wait
    /// forever. A scheduled pod does protect a terminating PVC, and with it the data of earlier pods.
    pub(crate) fn protects_no_data(&self, slot: Slot, pod: &ObservedPod) -> bool {
        let has_begun =
            pod.is_ready || pod.restarts != 0 || pod.last_end.is_some() || self.response(slot).is_some();
        let has_data = self.pvc(slot).is_some_and(|pvc| pvc.cluster_id.is_some());
        let waits = pod.is_pending || (pod.waiting_reason.is_some() && !has_data);
        waits && !has_begun && self.is_older(pod.created, SETTLED_SECONDS)
    }

    /// Returns a pod that fails with the current template, as any other pod would. Prefers one that needs
    /// user action.
    pub(crate) fn stalled(&self) -> Option<(Slot, &'a ObservedPod)> {
        // An error about the member's own disk or damaged data is not caused by the template.
        let causes =
            [ExitReason::Usage, ExitReason::DataNewer, ExitReason::DataOlder, ExitReason::KeyMissing]
                .map(ExitReason::name);
        let blames_template =
            |end: &Termination| end.ending.as_deref().is_none_or(|ending| causes.contains(&ending));
        let fails =
            |pod: &ObservedPod| self.is_broken(pod) && pod.last_end.as_ref().is_none_or(blames_template);
        let failing = self.pods().filter(|(_, pod)| !self.is_outdated(pod) && fails(pod));
        failing.max_by_key(|(_, pod)| self.needs_intervention(pod))
    }

    /// Describes the state of a slot for users.
    pub(crate) fn describe_slot(&self, slot: Slot) -> String {
        match self.in_slot(slot) {
            Some(node) => self.with_remedy(node, &node.reason),
            None => format!("{}: pod does not exist yet", names::pod(self.cluster(), slot.0)),
        }
    }

    /// Returns the cluster IDs that the StatefulSet, the PVCs and the members have.
    pub(crate) fn cluster_ids(&self) -> BTreeSet<&'a str> {
        let set = self.observed.stateful_set.as_ref().and_then(|set| set.cluster_id.as_deref());
        let slots = self.slots().flat_map(|(slot, _)| self.cluster_ids_in(slot));
        set.into_iter().chain(slots).collect()
    }

    /// Returns the cluster IDs of one slot. There are two only if its PVC and its member disagree.
    pub(crate) fn cluster_ids_in(&self, slot: Slot) -> BTreeSet<&'a str> {
        let pvc = self.pvc(slot).and_then(|pvc| pvc.cluster_id.as_deref());
        // A waiting member has no data, whatever cluster ID it was given.
        let node = self.response(slot).filter(|view| view.phase != Phase::Waiting);
        pvc.into_iter().chain(node.and_then(|view| view.cluster_id.as_deref())).collect()
    }
}

/// Returns the remedy for an unreachable Kubernetes node.
pub(crate) fn kube_node_remedy(kube_node: &str) -> String {
    format!(
        "recover Kubernetes node {kube_node}; if it is permanently lost, delete its Node object so that the \
         operator can continue without it"
    )
}
