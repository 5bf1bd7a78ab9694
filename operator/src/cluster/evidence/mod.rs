//! How each member does, by all who could know.
//!
//! ```text
//!   leader hears it   gossip       Kubernetes        the node answers   verdict     what may follow
//!   ───────────────   ──────────   ───────────────   ────────────────   ─────────   ─────────────────────────────────────
//!   yes               any          any               any                Alive       nothing
//!   no                alive        any               any                Suspect     waiting: somebody does hear it
//!   no                dead         pod is ready      any                Suspect     its pod is started again, data is kept
//!   no                dead         pod is not        no                 Down        the same; never is its data deleted
//!   no                any          volume lost, or the server said that   DataLost    it is replaced, after a grace period
//!                                  its data is damaged, and has not been
//!                                  ready since
//!   nobody leads      any          any               yes                Suspect     an election, as a rule
//!   nobody leads      any          any               no                 Unknown     nothing that destroys
//! ```
//!
//! "Dead" by gossip takes a majority of **all** other voters, not of those that can be reached. A deleted Node object is no
//! lost disk: a volume on it counts as lost only after the same grace period as a machine that does not answer.

mod sources;

use std::collections::BTreeSet;

use holdfast_api::cluster::{ClusterView, MemberRole, MemberView, NodeId, Phase};
use holdfast_crds::cluster::{MemberState, MemberStatus};
use holdfast_crds::names;
use jiff::Timestamp;

pub use sources::{GossipEvidence, PodEvidence, RaftEvidence, SelfReport, Sources};

use crate::cluster::desired::Desired;
use crate::cluster::observed::{Observed, ObservedSlot, Slot, Termination, VolumeState};

/// How a node ends that finds its data damaged: exit code, and `ending` of its last words.
const DATA_DAMAGED: (i32, &str) = (14, "data-damaged");

/// How a member does, and why that is believed.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberEvidence {
    /// The name of its pod.
    pub name: String,
    /// Its slot; none of a member whose place another node has taken.
    pub slot: Option<Slot>,
    /// Its id, as far as known.
    pub node: Option<NodeId>,
    /// Its part in the cluster; none of a node that is no member.
    pub role: Option<MemberRole>,
    /// The verdict.
    pub state: MemberState,
    /// Since when it is so.
    pub since: Timestamp,
    /// Why, in a few words.
    pub reason: String,
    /// Who says what.
    pub sources: Sources,
}

/// How every member does: first what is in each slot, then members whose slot has another node.
#[must_use]
pub fn assess(desired: &Desired, observed: &Observed, now: Timestamp) -> Vec<MemberEvidence> {
    let assessment = Assessment {
        cluster: &desired.identity.name,
        grace_seconds: i64::from(desired.repair.grace_seconds),
        observed,
        leader_view: observed.led(),
        membership: membership(observed),
        now,
    };
    let mut members: Vec<MemberEvidence> =
        assessment.slots().into_iter().map(|slot| assessment.of_slot(slot)).collect();
    let in_slots: BTreeSet<NodeId> = members.iter().filter_map(|member| member.node).collect();
    let others = assessment.members().iter().filter(|member| !in_slots.contains(&member.id));
    members.extend(others.map(|member| assessment.of_displaced(member)));
    members
}

/// Who belongs to the cluster: as its leader says, or else as the node that has the newest word of it.
fn membership(observed: &Observed) -> Option<&ClusterView> {
    let responses = observed.slots.values().filter_map(|slot| slot.answer.as_ref());
    let members = responses.map(|response| &response.cluster).filter(|view| !view.members.is_empty());
    observed.led().or_else(|| members.max_by_key(|view| (view.term, view.applied_index)))
}

/// What all verdicts rest on.
struct Assessment<'a> {
    cluster: &'a str,
    grace_seconds: i64,
    observed: &'a Observed,
    leader_view: Option<&'a ClusterView>,
    membership: Option<&'a ClusterView>,
    now: Timestamp,
}

impl<'a> Assessment<'a> {
    fn members(&self) -> &'a [MemberView] {
        self.membership.map(|view| view.members.as_slice()).unwrap_or_default()
    }

    /// Every slot with a pod, a claim or a member. While nobody answers, the last look knows who the members are.
    fn slots(&self) -> BTreeSet<Slot> {
        let seen = self.observed.slots.keys().copied();
        let named = self.members().iter().filter_map(|member| names::slot_of_pod(self.cluster, &member.name));
        let remembered = self
            .observed
            .status
            .members
            .iter()
            .filter(|member| self.membership.is_none() && role_from_text(&member.role).is_some());
        let remembered = remembered.filter_map(|member| names::slot_of_pod(self.cluster, &member.name));
        seen.chain(named.chain(remembered).map(Slot)).collect()
    }

    fn of_slot(&self, slot: Slot) -> MemberEvidence {
        let name = names::pod(self.cluster, slot.0);
        let seen = self.observed.slots.get(&slot);
        let before = self.observed.status.members.iter().find(|member| member.name == name);
        let remembered = before.and_then(|member| member.node_id.as_deref()?.parse::<NodeId>().ok());
        let answered = seen.and_then(|seen| seen.answer.as_ref()).map(|response| response.cluster.node_id);
        let mut named = self.members().iter().filter(|member| member.name == name);
        // Two members of one name are two lives of one slot. The last look knows which of them is there.
        let by_name = named.clone().find(|member| Some(member.id) == remembered).or_else(|| named.next());
        let node = answered.or_else(|| by_name.map(|member| member.id)).or(remembered);
        let member = self.members().iter().find(|member| Some(member.id) == node);
        let role = match self.membership {
            Some(_) => member.map(|member| member.role),
            None => before.filter(|_| remembered == node).and_then(|before| role_from_text(&before.role)),
        };
        let sources = Sources {
            raft: RaftEvidence::of(self.leader_view, member),
            gossip: GossipEvidence::of(self.observed, self.membership, node),
            kubernetes: PodEvidence::of(seen),
            node: SelfReport::of(seen),
        };
        let previous = self.previous(&name, node);
        let (state, reason) = match role {
            Some(_) => self.assess_member(seen, &sources, previous),
            None => self.assess_non_member(seen, &sources, node, previous),
        };
        let since = self.since(previous, state);
        MemberEvidence { name, slot: Some(slot), node, role, state, since, reason, sources }
    }

    /// What the last look said of a node. Another one in the same slot has another past.
    fn previous(&self, name: &str, node: Option<NodeId>) -> Option<&'a MemberStatus> {
        let id = node.map(|node| node.to_string());
        self.observed.status.members.iter().find(|member| member.name == name && member.node_id == id)
    }

    /// A member that is not in the slot of its name.
    fn of_displaced(&self, member: &MemberView) -> MemberEvidence {
        let raft = RaftEvidence::of(self.leader_view, Some(member));
        let is_elsewhere = names::slot_of_pod(self.cluster, &member.name).is_none();
        let (state, reason) = if raft.is_heard() {
            (
                MemberState::Alive,
                "in contact with the leader, but not running in a pod of this cluster".to_owned(),
            )
        } else if is_elsewhere {
            (
                MemberState::Suspect,
                "unreachable from the leader, and not running in a pod of this cluster".to_owned(),
            )
        } else {
            (
                MemberState::DataLost,
                format!("pod {} now runs a different member: its disk was wiped", member.name),
            )
        };
        MemberEvidence {
            name: member.name.clone(),
            slot: None,
            node: Some(member.id),
            role: Some(member.role),
            state,
            since: self.since(self.previous(&member.name, Some(member.id)), state),
            reason,
            sources: Sources {
                raft,
                gossip: GossipEvidence::of(self.observed, self.membership, Some(member.id)),
                kubernetes: PodEvidence::NoPod,
                node: SelfReport::Nothing,
            },
        }
    }

    fn assess_member(
        &self,
        seen: Option<&ObservedSlot>,
        sources: &Sources,
        previous: Option<&MemberStatus>,
    ) -> (MemberState, String) {
        let Sources { raft, gossip, kubernetes, node } = sources;
        if raft.is_heard() {
            return (MemberState::Alive, raft.to_string());
        }
        let is_unresponsive = *node == SelfReport::Nothing;
        if let Some(data_loss) = data_loss(seen).filter(|_| is_unresponsive) {
            return (MemberState::DataLost, data_loss);
        }
        if self.leader_view.is_none() {
            let state = if is_unresponsive { MemberState::Unknown } else { MemberState::Suspect };
            return (state, format!("{raft}; {kubernetes}"));
        }
        let is_down = is_unresponsive && gossip.is_dead() && *kubernetes != PodEvidence::Ready;
        if is_down {
            self.down_or_lost(seen, kubernetes, previous)
        } else {
            (MemberState::Suspect, format!("{raft}; {gossip}; {kubernetes}"))
        }
    }

    /// A node that is no member has nothing that anybody could miss.
    fn assess_non_member(
        &self,
        seen: Option<&ObservedSlot>,
        sources: &Sources,
        node: Option<NodeId>,
        previous: Option<&MemberStatus>,
    ) -> (MemberState, String) {
        let Sources { kubernetes, node: says, .. } = sources;
        let is_removed = self
            .leader_view
            .is_some_and(|leader_view| node.is_some_and(|node| leader_view.removed.contains(&node)));
        match says {
            SelfReport::Does(Phase::Removed) => (MemberState::DataLost, says.to_string()),
            SelfReport::Does(_) if is_removed => {
                (MemberState::DataLost, SelfReport::Does(Phase::Removed).to_string())
            }
            SelfReport::Does(_) => (MemberState::Alive, says.to_string()),
            SelfReport::Nothing => match data_loss(seen) {
                Some(data_loss) => (MemberState::DataLost, data_loss),
                None if deleted_kube_node(seen).is_some() => self.down_or_lost(seen, kubernetes, previous),
                None => (MemberState::Unknown, kubernetes.to_string()),
            },
        }
    }

    /// A machine that left may come back, and a volume on it with it.
    fn down_or_lost(
        &self,
        seen: Option<&ObservedSlot>,
        kubernetes: &PodEvidence,
        previous: Option<&MemberStatus>,
    ) -> (MemberState, String) {
        let since = self.since(previous, MemberState::Down);
        match deleted_kube_node(seen) {
            Some(kube_node) if self.grace_seconds <= self.now.duration_since(since).as_secs() => (
                MemberState::DataLost,
                format!("its volume was on Kubernetes node {kube_node}, which no longer exists"),
            ),
            Some(kube_node) => (
                MemberState::Down,
                format!("its volume is on Kubernetes node {kube_node}, which no longer exists"),
            ),
            None => (MemberState::Down, kubernetes.to_string()),
        }
    }

    /// Since when a state lasts. What was down and turns out to be lost has been so all the time.
    fn since(&self, previous: Option<&MemberStatus>, state: MemberState) -> Timestamp {
        let is_out = |state: MemberState| matches!(state, MemberState::Down | MemberState::DataLost);
        let lasts = |last: &&MemberStatus| last.state == state || (is_out(last.state) && is_out(state));
        previous.filter(lasts).map_or(self.now, |last| last.since.0.min(self.now))
    }
}

/// Proof that the data of a slot is gone or damaged. Nothing else is one: no crash, no missing image, no length of time.
fn data_loss(seen: Option<&ObservedSlot>) -> Option<String> {
    let Some(seen) = seen else { return Some("its pod and PVC no longer exist".to_owned()) };
    match (&seen.pod, &seen.claim) {
        (None, None) => Some("its pod and PVC no longer exist".to_owned()),
        (_, Some(pvc)) if pvc.volume == VolumeState::Lost => Some("its volume is lost".to_owned()),
        (Some(pod), _) if !pod.is_ready => {
            let end = pod.unsettled_end().filter(|end| reports_damage(end));
            end.map(|end| format!("its data is damaged: {}", end.message.trim()))
        }
        _ => None,
    }
}

/// Whether a node's last words were that its data is damaged.
fn reports_damage(end: &Termination) -> bool {
    (end.exit_code, end.ending.as_deref()) == (DATA_DAMAGED.0, Some(DATA_DAMAGED.1))
}

fn deleted_kube_node(seen: Option<&ObservedSlot>) -> Option<&str> {
    match &seen?.claim.as_ref()?.volume {
        VolumeState::OnGoneMachine(kube_node) => Some(kube_node),
        VolumeState::Pending | VolumeState::Bound | VolumeState::Lost | VolumeState::Unknown => None,
    }
}

/// A role as `status` has it; `none` of a node that is no member.
pub(crate) const fn role_to_text(role: Option<MemberRole>) -> &'static str {
    match role {
        Some(MemberRole::Voter) => "voter",
        Some(MemberRole::Learner) => "learner",
        Some(MemberRole::Observer) => "observer",
        None => "none",
    }
}

/// The role that [`role_to_text`] has written.
fn role_from_text(role: &str) -> Option<MemberRole> {
    match role {
        "voter" => Some(MemberRole::Voter),
        "learner" => Some(MemberRole::Learner),
        "observer" => Some(MemberRole::Observer),
        _ => None,
    }
}

// Aliases for released names.
#[doc(hidden)]
pub use self::{
    GossipEvidence as GossipSays, PodEvidence as KubernetesSays, RaftEvidence as RaftSays,
    SelfReport as NodeSays,
};

#[cfg(test)]
mod tests;
