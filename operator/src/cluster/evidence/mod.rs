//! Assesses the health of each member from four sources: the leader, gossip, Kubernetes and the member itself.
//!
//! | Leader reaches it | Gossip | Kubernetes | Member responds | State | Consequence |
//! |---|---|---|---|---|---|
//! | yes | any | any | any | `Alive` | None. |
//! | no | alive | any | any | `Suspect` | The operator waits. |
//! | no | dead | Ready | any | `Suspect` | Its pod may be restarted; its data is kept. |
//! | no | dead | not Ready | no | `Down` | The same. |
//! | no | any | data loss | no | `DataLost` | It is replaced after a grace period. |
//! | no leader | any | any | yes | `Suspect` | Usually an election is in progress. |
//! | no leader | any | any | no | `Unknown` | Nothing destructive. |
//!
//! Data loss means that the volume is lost, or that the member exited because its data is damaged and has not
//! been Ready since. No other exit code counts, in particular not 13, which follows a downgrade.
//!
//! "Dead" needs a majority of **all** other voters, including those that the operator cannot reach. A deleted
//! Node object does not prove a lost disk: its volumes count as lost only after the grace period.

mod sources;

use std::collections::BTreeSet;

use holdfast_api::cluster::{ClusterView, MemberRole, MemberView, NodeId, Phase};
use holdfast_crds::cluster::{MemberState, MemberStatus};
use holdfast_crds::names;
use jiff::Timestamp;

pub use sources::{GossipEvidence, PodEvidence, RaftEvidence, SelfReport, Sources};

use crate::cluster::desired::Desired;
use crate::cluster::observed::{Observed, ObservedSlot, Slot, Termination, VolumeState};

/// The exit code, and the `ending` in the termination message, of a member that found its data damaged.
const DATA_DAMAGED: (i32, &str) = (14, "data-damaged");

/// The assessed state of a member, and the evidence for it.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberEvidence {
    /// Name of its pod.
    pub name: String,
    /// Its slot. `None` if it runs in no pod of the cluster, as when another node ID has taken its slot.
    pub slot: Option<Slot>,
    /// Its node ID, if known.
    pub node: Option<NodeId>,
    /// Its Raft role. `None` if it is not in the membership.
    pub role: Option<MemberRole>,
    /// The assessed state.
    pub state: MemberState,
    /// Time at which it entered this state.
    pub since: Timestamp,
    /// Short explanation of the state.
    pub reason: String,
    /// The report of each source.
    pub sources: Sources,
}

/// Assesses every slot, and then every member that is in no slot.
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

/// Returns the view with the best membership: the leader's, or else the one with the newest log.
fn membership(observed: &Observed) -> Option<&ClusterView> {
    let responses = observed.slots.values().filter_map(|slot| slot.answer.as_ref());
    let members = responses.map(|response| &response.cluster).filter(|view| !view.members.is_empty());
    observed.led().or_else(|| members.max_by_key(|view| (view.term, view.applied_index)))
}

/// The inputs of all assessments.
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

    /// Returns every slot with a pod, a PVC or a member. If no member responds, the status supplies the
    /// members.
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
        let responded = seen.and_then(|seen| seen.answer.as_ref()).map(|response| response.cluster.node_id);
        let mut named = self.members().iter().filter(|member| member.name == name);
        // Two members of one name are successive occupants of a slot. The status records which one is
        // current.
        let by_name = named.clone().find(|member| Some(member.id) == remembered).or_else(|| named.next());
        let node = responded.or_else(|| by_name.map(|member| member.id)).or(remembered);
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

    /// Returns the recorded status of a member. That of an earlier member in the same slot does not count.
    fn previous(&self, name: &str, node: Option<NodeId>) -> Option<&'a MemberStatus> {
        let id = node.map(|node| node.to_string());
        self.observed.status.members.iter().find(|member| member.name == name && member.node_id == id)
    }

    /// Assesses a member that is not in the slot of its name.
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
        // The status has one entry for each slot, so the time is that of the member which has taken it.
        let successor = self.observed.status.members.iter().find(|other| {
            other.name == member.name
                && other.node_id != Some(member.id.to_string())
                && state == MemberState::DataLost
        });
        let own_since = self.since(self.previous(&member.name, Some(member.id)), state);
        MemberEvidence {
            name: member.name.clone(),
            slot: None,
            node: Some(member.id),
            role: Some(member.role),
            state,
            since: successor.map_or(own_since, |successor| successor.since.0.min(self.now)),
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

    /// Assesses a slot that is not in the membership, so that the cluster does not depend on its data.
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

    /// Chooses between `Down` and `DataLost`. A deleted Kubernetes node may return with its volume during the
    /// grace period.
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

    /// Returns the time at which a state began. A change between `Down` and `DataLost` keeps the time.
    fn since(&self, previous: Option<&MemberStatus>, state: MemberState) -> Timestamp {
        let is_out = |state: MemberState| matches!(state, MemberState::Down | MemberState::DataLost);
        let lasts = |last: &&MemberStatus| last.state == state || (is_out(last.state) && is_out(state));
        previous.filter(lasts).map_or(self.now, |last| last.since.0.min(self.now))
    }
}

/// Returns the proof that a slot's data is lost or damaged. A crash, a missing image or downtime is never
/// proof.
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

/// Whether a termination message reports damaged data.
fn reports_damage(end: &Termination) -> bool {
    (end.exit_code, end.ending.as_deref()) == (DATA_DAMAGED.0, Some(DATA_DAMAGED.1))
}

fn deleted_kube_node(seen: Option<&ObservedSlot>) -> Option<&str> {
    match &seen?.claim.as_ref()?.volume {
        VolumeState::OnGoneMachine(kube_node) => Some(kube_node),
        VolumeState::Pending | VolumeState::Bound | VolumeState::Lost | VolumeState::Unknown => None,
    }
}

/// Returns a role as the status spells it: `none` for a slot that is not in the membership.
pub(crate) const fn role_to_text(role: Option<MemberRole>) -> &'static str {
    match role {
        Some(MemberRole::Voter) => "voter",
        Some(MemberRole::Learner) => "learner",
        Some(MemberRole::Observer) => "observer",
        None => "none",
    }
}

/// The inverse of [`role_to_text`].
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
