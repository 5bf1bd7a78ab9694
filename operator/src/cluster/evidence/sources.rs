//! The four sources of evidence about a member. The operator relies on none of them alone.

use std::fmt;

use holdfast_api::cluster::{ClusterView, Health, MemberRole, MemberView, NodeId, Phase};
use holdfast_api::gossip::{GossipNode, GossipView, NodeStatus};
use jiff::Timestamp;

use crate::cluster::observed::{KubeNode, KubeNodeState, Observed, ObservedPod, ObservedSlot};

/// The report of each source about one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sources {
    /// The leader's view.
    pub raft: RaftEvidence,
    /// The other voters' view, through gossip.
    pub gossip: GossipEvidence,
    /// The state of its pod.
    pub kubernetes: PodEvidence,
    /// Its own response to the operator.
    pub node: SelfReport,
}

/// The leader's view of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaftEvidence {
    /// It responds and has nearly the whole log.
    Hears,
    /// It responds and lacks this many entries.
    Lags(u64),
    /// It responds, but its state hash differs from the quorum's.
    Differs,
    /// It does not respond.
    Silent,
    /// It is not in the membership.
    NoMember,
    /// There is no leader.
    NoLeader,
}

/// The other voters' gossip view of a member. Voters that the operator cannot reach still count toward the
/// total.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GossipEvidence {
    /// Number of voters that report it dead.
    pub dead_by: usize,
    /// Number of voters that report it alive.
    pub alive_by: usize,
    /// Number of other voters.
    pub of: usize,
}

/// The state of a member's pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodEvidence {
    Ready,
    /// The pod is not Ready. Holds the cause.
    NotReady(String),
    /// The pod is terminating.
    Ending,
    /// There is no pod.
    NoPod,
    /// The pod's Kubernetes node is NotReady.
    MachineSilent {
        /// Name of the Kubernetes node.
        machine: String,
        /// Time at which it became NotReady.
        since: Timestamp,
    },
    /// The pod's Node object was deleted.
    MachineGone {
        /// Name of the Kubernetes node.
        machine: String,
    },
}

/// A member's own response to the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SelfReport {
    /// It responded with this phase.
    Does(Phase),
    /// It did not respond.
    Nothing,
}

impl RaftEvidence {
    /// Reads the health of a member from the leader's view.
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

    /// Whether the member responds to the leader.
    #[must_use]
    pub const fn is_heard(self) -> bool {
        match self {
            Self::Hears | Self::Lags(_) | Self::Differs => true,
            Self::Silent | Self::NoMember | Self::NoLeader => false,
        }
    }
}

impl GossipEvidence {
    /// Counts the gossip views of all voters except the member itself.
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

    /// Whether a majority of all other voters report the member dead.
    #[must_use]
    pub const fn is_dead(self) -> bool {
        self.of / 2 < self.dead_by
    }
}

/// Whether a voter's gossip has a member alive. `None` if it knows neither that member nor any live peer,
/// because the voter may be partitioned itself.
fn reports_alive(gossip: &GossipView, voter: NodeId, node: NodeId) -> Option<bool> {
    if let Some(known) = gossip.nodes.iter().find(|known| known.id == node) {
        return Some(known.status != NodeStatus::Dead);
    }
    // A voter that started after the member died has no record of it.
    let is_live_peer = |known: &GossipNode| known.id != voter && known.status == NodeStatus::Alive;
    gossip.nodes.iter().any(is_live_peer).then_some(false)
}

impl PodEvidence {
    /// Reads the state of a slot's pod.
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

/// Describes why a pod is not Ready, as far as Kubernetes reports it.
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
    /// Reads the response of the member in a slot.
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
