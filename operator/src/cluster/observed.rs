//! Everything that a decision may rest on, as data. `observe` fills it from quorum reads and from the members' own answers; tests
//! write it by hand.

use std::collections::BTreeMap;
use std::fmt;

use holdfast_api::cluster::{ClusterView, NodeId};
use holdfast_api::gossip::GossipView;
use holdfast_crds::HoldfastClusterStatus;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::cluster::desired::SpecHash;

/// The ordinal of a pod and its claim in the StatefulSet. Nodes in it come and go; ids are never bound to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub u32);

/// One look at a cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Observed {
    /// What the last look wrote down, read again just now.
    pub status: HoldfastClusterStatus,
    /// The StatefulSet.
    pub stateful_set: Option<ObservedStatefulSet>,
    /// Every slot that has a pod or a claim.
    pub slots: BTreeMap<Slot, ObservedSlot>,
    /// The Secret with the keys.
    pub has_keys: bool,
    /// The Job that restores a backup into the first claim.
    pub restore: Option<ObservedJob>,
    /// Whether volumes of the claims' class can grow; unknown where storage classes may not be read.
    pub can_grow_volumes: Option<bool>,
}

/// The StatefulSet.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedStatefulSet {
    /// Its uid.
    pub uid: String,
    /// Whether it is being deleted.
    pub is_deleting: bool,
    /// How many pods it makes.
    pub replicas: u32,
    /// The hash of its pod template.
    pub spec_hash: Option<SpecHash>,
    /// The size of its claim template.
    pub claim_size: Option<Quantity>,
    /// The uid of the `HoldfastCluster` that made it; none if it is somebody else's.
    pub cluster_uid: Option<String>,
    /// The Holdfast cluster whose data it has.
    pub cluster_id: Option<String>,
    /// The installation of the operator that owns it.
    pub operator: Option<String>,
    /// Why it cannot create a missing pod or its PVC.
    pub obstacle: Option<Obstacle>,
}

/// A slot.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ObservedSlot {
    /// Its pod.
    pub pod: Option<ObservedPod>,
    /// Its claim.
    pub claim: Option<ObservedPvc>,
    /// What the node in the pod answered.
    pub answer: Option<MemberResponse>,
}

/// A pod.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedPod {
    /// Its uid.
    pub uid: String,
    /// Where it runs, once it does.
    pub ip: Option<String>,
    /// Whether it takes requests, as the kubelet says.
    pub is_ready: bool,
    /// Whether it is being deleted.
    pub is_deleting: bool,
    /// Whether it waits for a machine.
    pub is_pending: bool,
    /// The hash of the template that it was made from.
    pub spec_hash: Option<SpecHash>,
    /// The uid of the StatefulSet that owns it.
    pub owner_uid: Option<String>,
    /// Why its container does not run, as Kubernetes says, such as `ImagePullBackOff`.
    pub waiting_reason: Option<String>,
    /// How its container ended last.
    pub last_end: Option<Termination>,
    /// Whether it has been ready since its container was started last.
    pub has_been_ready: bool,
    /// How often it was started again.
    pub restarts: u32,
    /// The machine.
    pub machine: Option<KubeNode>,
    /// When it was made.
    pub created: Option<Timestamp>,
    /// Why it cannot be scheduled or started.
    pub obstacle: Option<Obstacle>,
}

/// How a container ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Termination {
    /// Its exit code.
    pub exit_code: i32,
    /// The `ending` of its termination message, such as `data-damaged`.
    pub ending: Option<String>,
    /// The `message` of it.
    pub message: String,
    /// When.
    pub at: Option<Timestamp>,
}

/// A machine of the Kubernetes cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubeNode {
    /// Its name.
    pub name: String,
    /// How it does.
    pub state: KubeNodeState,
}

/// How a machine does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KubeNodeState {
    /// Its kubelet answers.
    Ready,
    /// Its kubelet has not answered since then.
    NotReady(Timestamp),
    /// There is no such Node object.
    Gone,
    /// The operator may not look.
    Unknown,
}

/// A claim.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedPvc {
    /// Its uid.
    pub uid: String,
    /// Whether it is being deleted.
    pub is_deleting: bool,
    /// Whether its volume is lost, as Kubernetes says, or gone with the only machine that had it.
    pub volume: VolumeState,
    /// How large it is to be.
    pub requested: Option<Quantity>,
    /// The current size of its volume.
    pub capacity: Option<Quantity>,
    /// Why it is not bound, or why its volume is smaller than requested.
    pub obstacle: Option<Obstacle>,
    /// The Holdfast cluster whose data it has.
    pub cluster_id: Option<String>,
    /// The uid of the `HoldfastCluster` that made it.
    pub cluster_uid: Option<String>,
    /// Finalizers besides Kubernetes' own protection: somebody else has a say in its deletion.
    pub foreign_finalizers: Vec<String>,
}

/// How the volume of a claim does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeState {
    /// It waits for a volume.
    Pending,
    /// It has one.
    Bound,
    /// It had one that no longer exists.
    Lost,
    /// It has one on a machine whose Node object is gone.
    OnGoneMachine(String),
    /// The operator may not look.
    Unknown,
}

/// A Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedJob {
    /// Its uid.
    pub uid: String,
    /// How it stands.
    pub state: JobState,
    /// Why its pod cannot be created or started.
    pub obstacle: Option<Obstacle>,
}

/// The cause that Kubernetes reports for an object that makes no progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// Kubernetes' reason, such as `FailedCreate` or `Unschedulable`.
    pub reason: String,
    /// Kubernetes' message.
    pub message: String,
    /// Whether it often clears by itself, as when an autoscaler adds a Kubernetes node.
    pub may_clear: bool,
}

impl Obstacle {
    /// Seconds after which an error counts as a stall. Controllers retry, and an event can outlive its cause.
    pub(crate) const ERROR_SECONDS: i64 = 10;
    /// Seconds after which a wait counts as a stall: the default progress deadline of a Deployment.
    pub(crate) const WAIT_SECONDS: i64 = 600;

    /// Whether it needs user action after it has lasted for `seconds`.
    #[must_use]
    pub const fn is_stall_after(&self, seconds: i64) -> bool {
        (if self.may_clear { Self::WAIT_SECONDS } else { Self::ERROR_SECONDS }) <= seconds
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.message.as_str() {
            "" => f.write_str(&self.reason),
            message => write!(f, "{}: {message}", self.reason),
        }
    }
}

/// How a Job stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobState {
    /// It runs, or will.
    Running,
    /// It did what it was for.
    Succeeded,
    /// It gave up, and why.
    Failed(String),
}

/// What a node answered when the operator asked it.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberResponse {
    /// `GET /v1/cluster`.
    pub cluster: ClusterView,
    /// `GET /v1/cluster/gossip`, if it answered that too.
    pub gossip: Option<GossipView>,
}

impl Observed {
    /// The cluster as its leader sees it: of the nodes that lead, serve and hear a majority, the one in the highest term.
    #[must_use]
    pub fn led(&self) -> Option<&ClusterView> {
        let answers = self.slots.values().filter_map(|slot| slot.answer.as_ref());
        let leading = answers.map(|answer| &answer.cluster).filter(|view| {
            view.leader == Some(view.node_id) && view.phase == holdfast_api::cluster::Phase::Serving
        });
        leading.max_by_key(|view| view.term)
    }

    /// The slot in which a node answers.
    #[must_use]
    pub fn slot_of(&self, node: NodeId) -> Option<Slot> {
        let answers =
            |seen: &ObservedSlot| seen.answer.as_ref().is_some_and(|answer| answer.cluster.node_id == node);
        self.slots.iter().find(|(_, seen)| answers(seen)).map(|(slot, _)| *slot)
    }

    /// The name of a node, which is that of its pod, as itself or another node says.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> Option<&str> {
        let views = || self.slots.values().filter_map(|slot| Some(&slot.answer.as_ref()?.cluster));
        let itself = views().find(|view| view.node_id == node).map(|view| view.name.as_str());
        let mut members = views().flat_map(|view| &view.members);
        itself.or_else(|| members.find(|member| member.id == node).map(|member| member.name.as_str()))
    }
}

impl ObservedPod {
    /// What may still be wrong with its container: how the last one ended, unless the pod has been ready since. Kubernetes
    /// remembers that end for as long as the next container runs, which may be for months.
    #[must_use]
    pub fn unsettled_end(&self) -> Option<&Termination> {
        self.last_end.as_ref().filter(|_| !self.has_been_ready)
    }
}

// Aliases for released names.
#[doc(hidden)]
pub use self::{
    KubeNode as Machine, KubeNodeState as MachineState, MemberResponse as NodeAnswer, ObservedJob as JobSeen,
    ObservedPod as PodSeen, ObservedPvc as ClaimSeen, ObservedSlot as SlotSeen,
    ObservedStatefulSet as StatefulSetSeen, Termination as LastEnd,
};
