//! Who says what of a member: four witnesses, none of whom is believed alone.

use std::fmt;

use holdfast_api::cluster::{ClusterView, Health, MemberRole, MemberView, NodeId, Phase};
use holdfast_api::gossip::{GossipNode, GossipView, NodeStatus};
use jiff::Timestamp;

use crate::cluster::observed::{KubeNode, KubeNodeState, Observed, ObservedPod, ObservedSlot};

/// What each of those who could know says of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sources {
    /// The leader.
    pub raft: RaftEvidence,
    /// The other voters, by gossip.
    pub gossip: GossipEvidence,
    /// Kubernetes, of its pod.
    pub kubernetes: PodEvidence,
    /// The node itself, when the operator asks it.
    pub node: SelfReport,
}

/// What the leader says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaftEvidence {
    /// It acknowledges and has nearly all of the log.
    Hears,
    /// It acknowledges and lacks so many entries.
    Lags(u64),
    /// It acknowledges, but its state is not that of the majority.
    Differs,
    /// It does not acknowledge.
    Silent,
    /// It is no member.
    NoMember,
    /// Nobody leads.
    NoLeader,
}

/// What the other voters say. Those who cannot be asked count as well: they are what a majority is a majority of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GossipEvidence {
    /// So many do not hear it.
    pub dead_by: usize,
    /// So many do.
    pub alive_by: usize,
    /// So many other voters there are.
    pub of: usize,
}

/// What Kubernetes says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodEvidence {
    /// Its pod takes requests.
    Ready,
    /// Its pod does not, and why.
    NotReady(String),
    /// Its pod is being deleted.
    Ending,
    /// It has no pod.
    NoPod,
    /// The machine of its pod does not answer.
    MachineSilent {
        /// The machine.
        machine: String,
        /// Since when.
        since: Timestamp,
    },
    /// The machine of its pod is no longer part of the Kubernetes cluster.
    MachineGone {
        /// The machine.
        machine: String,
    },
}

/// What a node says when the operator asks it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SelfReport {
    /// What it is doing.
    Does(Phase),
    /// Nothing.
    Nothing,
}

impl RaftEvidence {
    /// What the leader's view has of a member.
    pub(super) fn of(leader_view: Option<&ClusterView>, member: Option<&MemberView>) -> Self {
        if leader_view.is_none() {
            return Self::NoLeader;
        }
        let Some(member) = member else { return Self::NoMember };
        match member.health {
            Some(Health::Ok) => Self::Hears,
            Some(Health::Lagging) => Self::Lags(member.lag.unwrap_or(0)),
            Some(Health::StateDiffers) => Self::Differs,
            Some(Health::Unreachable) | None => Self::Silent,
        }
    }

    /// Whether the leader hears it.
    #[must_use]
    pub const fn is_heard(self) -> bool {
        match self {
            Self::Hears | Self::Lags(_) | Self::Differs => true,
            Self::Silent | Self::NoMember | Self::NoLeader => false,
        }
    }
}

impl GossipEvidence {
    /// Asks all voters but the node itself.
    pub(super) fn of(observed: &Observed, membership: Option<&ClusterView>, node: Option<NodeId>) -> Self {
        let members = membership.map(|view| view.members.as_slice()).unwrap_or_default();
        let others =
            members.iter().filter(|member| member.role == MemberRole::Voter && Some(member.id) != node);
        let mut report = Self { dead_by: 0, alive_by: 0, of: 0 };
        for other in others {
            report.of += 1;
            let mut responses = observed.slots.values().filter_map(|slot| slot.answer.as_ref());
            let asked = responses.find(|response| response.cluster.node_id == other.id);
            let heard = asked.and_then(|response| response.gossip.as_ref()).zip(node);
            match heard.and_then(|(gossip, node)| reports_alive(gossip, other.id, node)) {
                Some(true) => report.alive_by += 1,
                Some(false) => report.dead_by += 1,
                None => {}
            }
        }
        report
    }

    /// Whether more than half of all other voters do not hear it.
    #[must_use]
    pub const fn is_dead(self) -> bool {
        self.of / 2 < self.dead_by
    }
}

/// Whether a voter hears a node. One that hears nobody at all is cut off itself and cannot say.
fn reports_alive(gossip: &GossipView, voter: NodeId, node: NodeId) -> Option<bool> {
    if let Some(known) = gossip.nodes.iter().find(|known| known.id == node) {
        return Some(known.status != NodeStatus::Dead);
    }
    // A voter that was started after the node had died never heard of it.
    let is_live_peer = |known: &GossipNode| known.id != voter && known.status == NodeStatus::Alive;
    gossip.nodes.iter().any(is_live_peer).then_some(false)
}

impl PodEvidence {
    /// What there is of a pod.
    pub(super) fn of(slot: Option<&ObservedSlot>) -> Self {
        let Some(pod) = slot.and_then(|slot| slot.pod.as_ref()) else { return Self::NoPod };
        match &pod.machine {
            Some(KubeNode { name, state: KubeNodeState::NotReady(since) }) => {
                Self::MachineSilent { machine: name.clone(), since: *since }
            }
            Some(KubeNode { name, state: KubeNodeState::Gone }) => {
                Self::MachineGone { machine: name.clone() }
            }
            Some(KubeNode { state: KubeNodeState::Ready | KubeNodeState::Unknown, .. }) | None => {
                if pod.is_deleting {
                    Self::Ending
                } else if pod.is_ready {
                    Self::Ready
                } else {
                    Self::NotReady(not_ready_reason(pod))
                }
            }
        }
    }
}

/// Why a pod does not take requests, as far as Kubernetes tells.
fn not_ready_reason(pod: &ObservedPod) -> String {
    if pod.is_pending {
        let cause = pod.obstacle.as_ref().map(|obstacle| format!(" ({obstacle})")).unwrap_or_default();
        return format!("pod is not scheduled yet{cause}");
    }
    let end = pod.unsettled_end().map(|end| match end.message.trim() {
        "" => format!("container exited with code {}", end.exit_code),
        message => format!("container exited: {message}"),
    });
    match (&pod.waiting_reason, end) {
        (Some(reason), Some(end)) => format!("{reason}, {end}"),
        (Some(reason), None) => pod.obstacle.as_ref().map_or_else(|| reason.clone(), ToString::to_string),
        (None, Some(end)) => format!("restarted after the {end}"),
        (None, None) => "pod is not ready".to_owned(),
    }
}

impl SelfReport {
    /// What a node answered.
    pub(super) fn of(slot: Option<&ObservedSlot>) -> Self {
        let response = slot.and_then(|slot| slot.answer.as_ref());
        response.map_or(Self::Nothing, |response| Self::Does(response.cluster.phase))
    }
}

impl fmt::Display for RaftEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hears => f.write_str("in contact with the leader"),
            Self::Lags(lag) => write!(f, "{lag} log entries behind the leader"),
            Self::Differs => f.write_str("its state hash differs from the quorum's"),
            Self::Silent => f.write_str("unreachable from the leader"),
            Self::NoMember => f.write_str("not a member"),
            Self::NoLeader => f.write_str("the cluster has no leader"),
        }
    }
}

impl fmt::Display for GossipEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { dead_by, alive_by, of } = self;
        write!(f, "gossip: {alive_by} of {of} other voters report it alive, {dead_by} report it dead")
    }
}

impl fmt::Display for PodEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready => f.write_str("pod is ready"),
            Self::NotReady(reason) => f.write_str(reason),
            Self::Ending => f.write_str("pod is terminating"),
            Self::NoPod => f.write_str("pod does not exist"),
            Self::MachineSilent { machine: kube_node, since } => {
                write!(f, "Kubernetes node {kube_node} has been NotReady since {since:.0}")
            }
            Self::MachineGone { machine: kube_node } => {
                write!(f, "Kubernetes node {kube_node} no longer exists")
            }
        }
    }
}

impl fmt::Display for SelfReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Does(Phase::Waiting) => "waiting to join a cluster",
            Self::Does(Phase::Electing) => "waiting for a leader election",
            Self::Does(Phase::Synchronizing) => "catching up",
            Self::Does(Phase::Serving) => "serving",
            Self::Does(Phase::NoQuorum) => "leader without a quorum",
            Self::Does(Phase::Removed) => "removed from the cluster",
            Self::Nothing => "not responding to the operator",
        })
    }
}
