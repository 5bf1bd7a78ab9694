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

pub use sources::{GossipSays, KubernetesSays, NodeSays, RaftSays, Sources};

use crate::cluster::desired::Desired;
use crate::cluster::observed::{LastEnd, Observed, Slot, SlotSeen, VolumeState};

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
    let case = Case {
        cluster: &desired.identity.name,
        grace_seconds: i64::from(desired.repair.grace_seconds),
        observed,
        led: observed.led(),
        membership: membership(observed),
        now,
    };
    let mut members: Vec<MemberEvidence> = case.slots().into_iter().map(|slot| case.of_slot(slot)).collect();
    let seated: BTreeSet<NodeId> = members.iter().filter_map(|member| member.node).collect();
    let others = case.members().iter().filter(|member| !seated.contains(&member.id));
    members.extend(others.map(|member| case.of_displaced(member)));
    members
}

/// Who belongs to the cluster: as its leader says, or else as the node that has the newest word of it.
fn membership(observed: &Observed) -> Option<&ClusterView> {
    let answers = observed.slots.values().filter_map(|slot| slot.answer.as_ref());
    let members = answers.map(|answer| &answer.cluster).filter(|view| !view.members.is_empty());
    observed.led().or_else(|| members.max_by_key(|view| (view.term, view.applied_index)))
}

/// What all verdicts rest on.
struct Case<'a> {
    cluster: &'a str,
    grace_seconds: i64,
    observed: &'a Observed,
    led: Option<&'a ClusterView>,
    membership: Option<&'a ClusterView>,
    now: Timestamp,
}

impl<'a> Case<'a> {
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
        let answered = seen.and_then(|seen| seen.answer.as_ref()).map(|answer| answer.cluster.node_id);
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
            raft: RaftSays::of(self.led, member),
            gossip: GossipSays::of(self.observed, self.membership, node),
            kubernetes: KubernetesSays::of(seen),
            node: NodeSays::of(seen),
        };
        let last_look = self.last_look(&name, node);
        let (state, reason) = match role {
            Some(_) => self.judge_member(seen, &sources, last_look),
            None => self.judge_other(seen, &sources, node, last_look),
        };
        let since = self.since(last_look, state);
        MemberEvidence { name, slot: Some(slot), node, role, state, since, reason, sources }
    }

    /// What the last look said of a node. Another one in the same slot has another past.
    fn last_look(&self, name: &str, node: Option<NodeId>) -> Option<&'a MemberStatus> {
        let id = node.map(|node| node.to_string());
        self.observed.status.members.iter().find(|member| member.name == name && member.node_id == id)
    }

    /// A member that is not in the slot of its name.
    fn of_displaced(&self, member: &MemberView) -> MemberEvidence {
        let raft = RaftSays::of(self.led, Some(member));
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
            since: self.since(self.last_look(&member.name, Some(member.id)), state),
            reason,
            sources: Sources {
                raft,
                gossip: GossipSays::of(self.observed, self.membership, Some(member.id)),
                kubernetes: KubernetesSays::NoPod,
                node: NodeSays::Nothing,
            },
        }
    }

    fn judge_member(
        &self,
        seen: Option<&SlotSeen>,
        sources: &Sources,
        last_look: Option<&MemberStatus>,
    ) -> (MemberState, String) {
        let Sources { raft, gossip, kubernetes, node } = sources;
        if raft.is_heard() {
            return (MemberState::Alive, raft.to_string());
        }
        let is_silent = *node == NodeSays::Nothing;
        if let Some(loss) = loss(seen).filter(|_| is_silent) {
            return (MemberState::DataLost, loss);
        }
        if self.led.is_none() {
            let state = if is_silent { MemberState::Unknown } else { MemberState::Suspect };
            return (state, format!("{raft}; {kubernetes}"));
        }
        let is_down = is_silent && gossip.is_dead() && *kubernetes != KubernetesSays::Ready;
        if is_down {
            self.down_or_lost(seen, kubernetes, last_look)
        } else {
            (MemberState::Suspect, format!("{raft}; {gossip}; {kubernetes}"))
        }
    }

    /// A node that is no member has nothing that anybody could miss.
    fn judge_other(
        &self,
        seen: Option<&SlotSeen>,
        sources: &Sources,
        node: Option<NodeId>,
        last_look: Option<&MemberStatus>,
    ) -> (MemberState, String) {
        let Sources { kubernetes, node: says, .. } = sources;
        let is_removed = self.led.is_some_and(|led| node.is_some_and(|node| led.removed.contains(&node)));
        match says {
            NodeSays::Does(Phase::Removed) => (MemberState::DataLost, says.to_string()),
            NodeSays::Does(_) if is_removed => {
                (MemberState::DataLost, NodeSays::Does(Phase::Removed).to_string())
            }
            NodeSays::Does(_) => (MemberState::Alive, says.to_string()),
            NodeSays::Nothing => match loss(seen) {
                Some(loss) => (MemberState::DataLost, loss),
                None if gone_machine(seen).is_some() => self.down_or_lost(seen, kubernetes, last_look),
                None => (MemberState::Unknown, kubernetes.to_string()),
            },
        }
    }

    /// A machine that left may come back, and a volume on it with it.
    fn down_or_lost(
        &self,
        seen: Option<&SlotSeen>,
        kubernetes: &KubernetesSays,
        last_look: Option<&MemberStatus>,
    ) -> (MemberState, String) {
        let since = self.since(last_look, MemberState::Down);
        match gone_machine(seen) {
            Some(machine) if self.grace_seconds <= self.now.duration_since(since).as_secs() => (
                MemberState::DataLost,
                format!("its volume was on Kubernetes node {machine}, which no longer exists"),
            ),
            Some(machine) => (
                MemberState::Down,
                format!("its volume is on Kubernetes node {machine}, which no longer exists"),
            ),
            None => (MemberState::Down, kubernetes.to_string()),
        }
    }

    /// Since when a state lasts. What was down and turns out to be lost has been so all the time.
    fn since(&self, last_look: Option<&MemberStatus>, state: MemberState) -> Timestamp {
        let is_out = |state: MemberState| matches!(state, MemberState::Down | MemberState::DataLost);
        let lasts = |last: &&MemberStatus| last.state == state || (is_out(last.state) && is_out(state));
        last_look.filter(lasts).map_or(self.now, |last| last.since.0.min(self.now))
    }
}

/// Proof that the data of a slot is gone or damaged. Nothing else is one: no crash, no missing image, no length of time.
fn loss(seen: Option<&SlotSeen>) -> Option<String> {
    let Some(seen) = seen else { return Some("its pod and PVC no longer exist".to_owned()) };
    match (&seen.pod, &seen.claim) {
        (None, None) => Some("its pod and PVC no longer exist".to_owned()),
        (_, Some(claim)) if claim.volume == VolumeState::Lost => Some("its volume is lost".to_owned()),
        (Some(pod), _) if !pod.is_ready => {
            let end = pod.unsettled_end().filter(|end| says_damaged(end));
            end.map(|end| format!("its data is damaged: {}", end.message.trim()))
        }
        _ => None,
    }
}

/// Whether a node's last words were that its data is damaged.
fn says_damaged(end: &LastEnd) -> bool {
    (end.exit_code, end.ending.as_deref()) == (DATA_DAMAGED.0, Some(DATA_DAMAGED.1))
}

fn gone_machine(seen: Option<&SlotSeen>) -> Option<&str> {
    match &seen?.claim.as_ref()?.volume {
        VolumeState::OnGoneMachine(machine) => Some(machine),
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

#[cfg(test)]
mod tests;
