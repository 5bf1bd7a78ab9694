//! What is wanted and what there is, with the questions that both the plan and the invariants ask of it. One answer serves
//! both, so that they cannot disagree.

use std::collections::BTreeSet;

use holdfast_api::cluster::{ClusterView, MemberRole, NodeId, Phase};
use holdfast_crds::cluster::MemberState;
use holdfast_crds::names;
use jiff::Timestamp;

use crate::cluster::build::KEYS_PATH;
use crate::cluster::desired::Desired;
use crate::cluster::evidence::{self, MemberEvidence, PodEvidence, RaftEvidence};
use crate::cluster::observed::{
    KubeNodeState, Observed, ObservedPod, ObservedPvc, ObservedSlot, Slot, Termination, VolumeState,
};
use crate::exit::ExitReason;

/// A node that ended less than this ago may do so again: the next one waits.
const SETTLED_SECONDS: i64 = 10;
/// A pod that is not ready for so long, and that nobody hears, does not get there by itself.
const TRANSIENT_SECONDS: i64 = 60;
/// A pod may wait so long for a machine, a volume or an image before somebody is asked to see to it: an autoscaler needs
/// minutes for a new machine, and so does a large image on a slow line. Kubernetes gives a Deployment as long.
const PROGRESS_DEADLINE_SECONDS: i64 = 600;

/// One look at a cluster, with the verdicts about its members.
pub(crate) struct Situation<'a> {
    /// What is wanted.
    pub(crate) desired: &'a Desired,
    /// What there is.
    pub(crate) observed: &'a Observed,
    /// When.
    pub(crate) now: Timestamp,
    /// The cluster as its leader sees it.
    pub(crate) leader_view: Option<&'a ClusterView>,
    /// How the members do, and the nodes in slots that are none.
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

    // === What is wanted ===

    pub(crate) fn cluster(&self) -> &'a str {
        &self.desired.identity.name
    }

    pub(crate) fn wanted(&self) -> u32 {
        self.desired.size.voters()
    }

    pub(crate) fn is_wanted(&self, slot: Slot) -> bool {
        slot.0 < self.wanted()
    }

    /// How many nodes join at once. A cluster of two survives no loss, so both that make three are ready before the first
    /// votes.
    pub(crate) fn joining_max(&self) -> usize {
        if self.voters().count() == 1 && 1 < self.wanted() { 2 } else { 1 }
    }

    // === What Kubernetes has ===

    /// The number of pods that the StatefulSet makes.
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

    /// Whether the present StatefulSet would make the same pod again.
    pub(crate) fn is_outdated(&self, pod: &ObservedPod) -> bool {
        pod.spec_hash.as_ref() != Some(&self.desired.spec_hash)
    }

    /// Whether this resource made the claim, or the cluster's data is in it.
    pub(crate) fn is_own(&self, pvc: &ObservedPvc) -> bool {
        let cluster_id = self.observed.status.cluster_id.as_deref();
        let has_our_data = cluster_id.is_some() && pvc.cluster_id.as_deref() == cluster_id;
        has_our_data || pvc.cluster_uid.as_ref() == Some(&self.desired.identity.uid)
    }

    /// The slot of the node that may begin the cluster.
    pub(crate) fn granted_slot(&self) -> Slot {
        let granted = self.observed.status.grant.as_ref().map(|grant| grant.slot);
        Slot(granted.and_then(|slot| u32::try_from(slot).ok()).unwrap_or(0))
    }

    // === Who is where ===

    /// What the node in a slot answers.
    pub(crate) fn response(&self, slot: Slot) -> Option<&'a ClusterView> {
        self.observed.slots.get(&slot)?.answer.as_ref().map(|response| &response.cluster)
    }

    /// The node in a slot that waits to be told what to join.
    pub(crate) fn waiting(&self, slot: Slot) -> Option<NodeId> {
        self.response(slot).filter(|view| view.phase == Phase::Waiting).map(|view| view.node_id)
    }

    /// Whether the node in a slot says that it was removed, or the leader does.
    pub(crate) fn is_removed(&self, slot: Slot) -> bool {
        let removed = self.leader_view.map(|leader_view| leader_view.removed.as_slice()).unwrap_or_default();
        self.response(slot)
            .is_some_and(|view| view.phase == Phase::Removed || removed.contains(&view.node_id))
    }

    /// What is known of the node in a slot.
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

    /// Whether a member's place is not among those that are wanted.
    pub(crate) fn is_surplus(&self, member: &MemberEvidence) -> bool {
        member.slot.is_none_or(|slot| !self.is_wanted(slot))
    }

    pub(crate) fn is_leader(&self, member: &MemberEvidence) -> bool {
        self.leader_view.is_some_and(|leader_view| member.node == Some(leader_view.node_id))
    }

    /// Whether nothing is left of what a member was: another node has its place, or its pod and its claim are gone.
    pub(crate) fn is_gone(&self, member: &MemberEvidence) -> bool {
        let is_empty = |slot: Slot| self.pod(slot).is_none() && self.pvc(slot).is_none();
        member.state == MemberState::DataLost && member.slot.is_none_or(is_empty)
    }

    /// Whether a node's claim is being deleted, and its data with its next restart.
    pub(crate) fn is_losing_pvc(&self, member: &MemberEvidence) -> bool {
        member.slot.and_then(|slot| self.pvc(slot)).is_some_and(|pvc| pvc.is_deleting)
    }

    /// Names the membership in force, for steps that change it.
    pub(crate) fn membership_log_id(&self) -> Option<String> {
        self.leader_view?.membership_log_id.clone()
    }

    /// The number of pods below which somebody would lose one that has data of the cluster.
    pub(crate) fn replicas_required(&self) -> u32 {
        let cluster_id = self.observed.status.cluster_id.as_deref();
        let holds = |slot: &Slot| {
            let is_member = self.in_slot(*slot).is_some_and(|node| node.role.is_some());
            // Without a leader nobody says who was removed, so every claim with the cluster's data counts.
            let has_data = self.pvc(*slot).is_some_and(|pvc| pvc.cluster_id.as_deref() == cluster_id);
            is_member || (self.leader_view.is_none() && cluster_id.is_some() && has_data)
        };
        self.slots().map(|(slot, _)| slot).filter(holds).map(|slot| slot.0 + 1).max().unwrap_or(0)
    }

    // === How they do ===

    /// Whether something is known to have been so for a while.
    pub(crate) fn is_older(&self, then: Option<Timestamp>, seconds: i64) -> bool {
        then.is_some_and(|then| seconds <= self.now.duration_since(then).as_secs())
    }

    /// Whether a member has been as it is for so short that this may pass by itself.
    pub(crate) fn is_recent(&self, member: &MemberEvidence) -> bool {
        !self.is_older(Some(member.since), TRANSIENT_SECONDS)
    }

    /// The machine of a pod, if it does not answer or is gone.
    pub(crate) fn unreachable_kube_node(pod: &ObservedPod) -> Option<&str> {
        let kube_node = pod.machine.as_ref()?;
        match kube_node.state {
            KubeNodeState::NotReady(_) | KubeNodeState::Gone => Some(&kube_node.name),
            KubeNodeState::Ready | KubeNodeState::Unknown => None,
        }
    }

    /// Whether the machine of a pod does not answer, or is gone.
    pub(crate) fn is_unreachable(pod: &ObservedPod) -> bool {
        Self::unreachable_kube_node(pod).is_some()
    }

    /// Why a member could not take over the work of another one at this moment, and what helps if time does not.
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

    /// What somebody can do about a member that does not get well by itself.
    fn remedy(&self, member: &MemberEvidence) -> Option<String> {
        if member.sources.raft == RaftEvidence::Differs {
            // The member itself answers nobody.
            let (leader, namespace) = (&self.leader_view?.name, &self.desired.identity.namespace);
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
        if let Some(remedy) = self.downgrade_remedy(member) {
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

    /// Returns the remedy for a member that exits because its image is too old for its data.
    pub(crate) fn downgrade_remedy(&self, member: &MemberEvidence) -> Option<&'static str> {
        let end = self.pod(member.slot?)?.unsettled_end()?;
        (end.ending.as_deref() == Some(ExitReason::DataNewer.name())).then_some(
            "its data is intact but needs a newer Holdfast version: set spec.image back to the version \
             that it ran before, and keep its PVC",
        )
    }

    /// Whether a pod does not run with the template that it has, so that it might as well have another one.
    pub(crate) fn is_broken(&self, pod: &ObservedPod) -> bool {
        match pod.waiting_reason.as_deref() {
            // So does every pod at first.
            Some("ContainerCreating" | "PodInitializing") => self.is_older(pod.created, TRANSIENT_SECONDS),
            Some(_) => true,
            None => pod.is_pending && self.is_older(pod.created, SETTLED_SECONDS),
        }
    }

    /// Whether a pod does not run, and will not unless somebody does something: Kubernetes says what is wrong with its image,
    /// its configuration or its program, or it has waited for longer than anything takes.
    pub(crate) fn needs_intervention(&self, pod: &ObservedPod) -> bool {
        let may_come =
            matches!(pod.waiting_reason.as_deref(), None | Some("ContainerCreating" | "PodInitializing"));
        self.is_broken(pod) && (!may_come || self.is_older(pod.created, PROGRESS_DEADLINE_SECONDS))
    }

    /// Whether nobody has had any use of the pod in a slot for a while, so that deleting it costs nothing.
    pub(crate) fn is_disposable(&self, slot: Slot) -> bool {
        let Some(pod) = self.pod(slot) else { return false };
        let is_silent =
            self.in_slot(slot).is_some_and(|node| node.state != MemberState::Alive && !self.is_recent(node));
        // A voter that has just come back may be what was missing for an election.
        let is_settled = self.leader_view.is_some() || !self.voters().any(|voter| self.is_recent(voter));
        !pod.is_ready && (self.is_broken(pod) || (is_silent && is_settled))
    }

    /// Whether a pod keeps no data: it has waited since it was made, and will for ever if its claim is gone. One that has a
    /// machine keeps a claim that is being deleted, though it never ran itself, and with it the data of those before it.
    pub(crate) fn protects_no_data(&self, slot: Slot, pod: &ObservedPod) -> bool {
        let has_begun =
            pod.is_ready || pod.restarts != 0 || pod.last_end.is_some() || self.response(slot).is_some();
        let has_data = self.pvc(slot).is_some_and(|pvc| pvc.cluster_id.is_some());
        let waits = pod.is_pending || (pod.waiting_reason.is_some() && !has_data);
        waits && !has_begun && self.is_older(pod.created, SETTLED_SECONDS)
    }

    /// A pod that fails because of the present template: another one would fare no better. One without hope goes first.
    pub(crate) fn stalled(&self) -> Option<(Slot, &'a ObservedPod)> {
        // An error about the member's own disk or damaged data is not caused by the template.
        let causes = [ExitReason::Usage, ExitReason::DataNewer, ExitReason::DataOlder].map(ExitReason::name);
        let blames_template =
            |end: &Termination| end.ending.as_deref().is_none_or(|ending| causes.contains(&ending));
        let fails =
            |pod: &ObservedPod| self.is_broken(pod) && pod.last_end.as_ref().is_none_or(blames_template);
        let failing = self.pods().filter(|(_, pod)| !self.is_outdated(pod) && fails(pod));
        failing.max_by_key(|(_, pod)| self.needs_intervention(pod))
    }

    /// What is known of a slot, for people.
    pub(crate) fn describe_slot(&self, slot: Slot) -> String {
        match self.in_slot(slot) {
            Some(node) => self.with_remedy(node, &node.reason),
            None => format!("{}: pod does not exist yet", names::pod(self.cluster(), slot.0)),
        }
    }

    /// The Holdfast clusters of which there is data, as objects and nodes say.
    pub(crate) fn cluster_ids(&self) -> BTreeSet<&'a str> {
        let set = self.observed.stateful_set.as_ref().and_then(|set| set.cluster_id.as_deref());
        let slots = self.slots().flat_map(|(slot, _)| self.cluster_ids_in(slot));
        set.into_iter().chain(slots).collect()
    }

    /// Those in one slot: more than one only if its claim and its node disagree.
    pub(crate) fn cluster_ids_in(&self, slot: Slot) -> BTreeSet<&'a str> {
        let pvc = self.pvc(slot).and_then(|pvc| pvc.cluster_id.as_deref());
        // A node that waits has nothing, whatever it was told.
        let node = self.response(slot).filter(|view| view.phase != Phase::Waiting);
        pvc.into_iter().chain(node.and_then(|view| view.cluster_id.as_deref())).collect()
    }
}

/// What helps against a machine that does not answer.
pub(crate) fn kube_node_remedy(kube_node: &str) -> String {
    format!(
        "recover Kubernetes node {kube_node}; if it is permanently lost, delete its Node object so that the \
         operator can continue without it"
    )
}
