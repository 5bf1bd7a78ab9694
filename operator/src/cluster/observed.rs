//! The observed state of a cluster, as plain data. It is the plan's only input besides the desired state.
//! `observe` fills it from quorum reads and the members' responses; tests build it directly.

use std::collections::BTreeMap;
use std::fmt;

use holdfast_api::cluster::{ClusterView, LogPosition, NodeId};
use holdfast_api::gossip::GossipView;
use holdfast_api::operating::StandbyView;
use holdfast_api::succession::{PredecessorView, SuccessorView};
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::FromBackup;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::cluster::desired::SpecHash;

/// The exit code of a member whose settings are invalid.
const EXIT_SETTINGS: i32 = 2;

/// The StatefulSet ordinal of a pod and its PVC. A slot is not tied to a node ID: a replacement gets a new
/// one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub u32);

/// The observed state of a cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Observed {
    /// The freshly read status, as the previous reconcile wrote it.
    pub status: HoldfastClusterStatus,
    pub stateful_set: Option<ObservedStatefulSet>,
    /// Every slot that has a pod or a PVC.
    pub slots: BTreeMap<Slot, ObservedSlot>,
    /// Whether the keys Secret exists and is complete.
    pub has_keys: bool,
    /// The Job that restores a backup into the first PVC, or the pod that prepares a PVC in a recovery.
    pub restore: Option<ObservedJob>,
    /// Whether the PVCs' storage class allows expansion. `None` if it was not read, or may not be.
    pub can_grow_volumes: Option<bool>,
    /// The newest backup of the cluster. It is looked for only while there is no leader.
    pub backup: Option<ObservedBackup>,
    /// The cluster at `spec.standby.endpoints`, if it was asked and has responded.
    pub other_region: Option<OtherRegion>,
}

/// The observed state of the cluster in the other region.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OtherRegion {
    pub cluster_id: String,
    /// Whether its cluster has taken over from this one.
    pub has_replaced: bool,
    /// Whether it has done so by plan.
    pub kept_sessions: bool,
    /// Whether that is another cluster, which has a leader and is not retired.
    pub is_active: bool,
    /// Its revision, if it is a standby of this cluster.
    pub standby_revision: Option<u64>,
}

/// A completed `HoldfastBackup`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObservedBackup {
    pub name: String,
    pub location: FromBackup,
    pub revision: u64,
    pub started: Timestamp,
    pub is_encrypted: bool,
}

/// The observed StatefulSet.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedStatefulSet {
    pub uid: String,
    /// Whether it is being deleted.
    pub is_deleting: bool,
    /// Its replica count.
    pub replicas: u32,
    /// The hash of its pod template. `None` counts as outdated.
    pub spec_hash: Option<SpecHash>,
    /// The size in its PVC template.
    pub claim_size: Option<Quantity>,
    /// The UID of the `HoldfastCluster` that created it. `None` for a foreign StatefulSet.
    pub cluster_uid: Option<String>,
    /// The cluster ID in its annotation.
    pub cluster_id: Option<String>,
    /// The operator installation that owns it.
    pub operator: Option<String>,
    /// Why it cannot create a missing pod or its PVC.
    pub obstacle: Option<Obstacle>,
}

/// An observed slot.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ObservedSlot {
    pub pod: Option<ObservedPod>,
    pub claim: Option<ObservedPvc>,
    /// The response of the member in the pod.
    pub answer: Option<MemberResponse>,
}

/// An observed pod.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedPod {
    pub uid: String,
    /// Its IP address, once it has one.
    pub ip: Option<String>,
    pub is_ready: bool,
    /// Whether it is being deleted.
    pub is_deleting: bool,
    /// Whether it has yet to be scheduled.
    pub is_pending: bool,
    /// The hash of the template that it was created from. `None` counts as outdated.
    pub spec_hash: Option<SpecHash>,
    /// The UID of the StatefulSet that owns it.
    pub owner_uid: Option<String>,
    /// The reason for which its container is waiting, such as `ImagePullBackOff`.
    pub waiting_reason: Option<String>,
    /// The last termination of its container.
    pub last_end: Option<Termination>,
    /// Whether it has been Ready since its container last started.
    pub has_been_ready: bool,
    /// The restart count of its container.
    pub restarts: u32,
    /// Its Kubernetes node.
    pub machine: Option<KubeNode>,
    /// Its creation time.
    pub created: Option<Timestamp>,
    /// Whether it has the port of the ZooKeeper API.
    pub serves_zookeeper: bool,
    /// Why it cannot be scheduled or started.
    pub obstacle: Option<Obstacle>,
}

/// The termination of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Termination {
    pub exit_code: i32,
    /// The `ending` of its termination message, such as `data-damaged`.
    pub ending: Option<String>,
    /// The `message` of its termination message, or else the text or reason that Kubernetes reports.
    pub message: String,
    /// Time of the termination.
    pub at: Option<Timestamp>,
}

/// A Kubernetes node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubeNode {
    pub name: String,
    pub state: KubeNodeState,
}

/// The state of a Kubernetes node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KubeNodeState {
    Ready,
    /// It has not been Ready since this time.
    NotReady(Timestamp),
    /// Its Node object does not exist.
    Gone,
    /// The operator cannot read it, or it has no `Ready` condition.
    Unknown,
}

/// An observed PVC.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedPvc {
    pub uid: String,
    /// Whether it is being deleted.
    pub is_deleting: bool,
    pub volume: VolumeState,
    /// Its requested size.
    pub requested: Option<Quantity>,
    /// The current size of its volume.
    pub capacity: Option<Quantity>,
    /// Why it is not bound, or why its volume is smaller than requested.
    pub obstacle: Option<Obstacle>,
    /// The cluster ID in its annotation.
    pub cluster_id: Option<String>,
    /// The UID of the `HoldfastCluster` that created it.
    pub cluster_uid: Option<String>,
    /// Finalizers other than Kubernetes' PVC protection, with which another controller can block its
    /// deletion.
    pub foreign_finalizers: Vec<String>,
}

/// The state of a PVC's volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeState {
    /// The PVC is not bound yet.
    Pending,
    /// The PVC is bound.
    Bound,
    /// The volume no longer exists.
    Lost,
    /// The volume is local to this Kubernetes node, whose Node object was deleted.
    OnGoneMachine(String),
    /// The operator cannot read the volume or the Nodes.
    Unknown,
}

/// An observed Job, or a pod that runs one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedJob {
    pub uid: String,
    pub state: JobState,
    /// Why its pod cannot be created or started.
    pub obstacle: Option<Obstacle>,
    /// The UID of the PVC that it prepares, in a recovery.
    pub claim_uid: Option<String>,
    /// Its slot, if it is no Job but the pod of a member.
    pub slot: Option<Slot>,
    /// Whether no Kubernetes node that works can run that pod.
    pub is_stranded: bool,
}

impl ObservedJob {
    /// Returns its kind and name.
    pub(crate) fn title(&self, cluster: &str) -> String {
        match self.slot {
            Some(slot) => format!("pod {}", holdfast_crds::names::pod(cluster, slot.0)),
            None => format!("Job {}", holdfast_crds::names::restore_job(cluster)),
        }
    }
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

/// The state of a Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobState {
    /// It has not finished.
    Running,
    /// It completed.
    Succeeded,
    /// It failed. Holds the cause.
    Failed(String),
}

/// A member's response to the operator.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberResponse {
    /// `GET /v1/cluster`.
    pub cluster: ClusterView,
    /// `GET /v1/cluster/gossip`, if that request succeeded too.
    pub gossip: Option<GossipView>,
    /// The end of its log, while it does not serve.
    pub last_log: Option<LogPosition>,
    /// Its progress, if it is a standby.
    pub standby: Option<StandbyView>,
    /// Whether its cluster is retired.
    pub is_retired: bool,
    /// The clusters that its own has replaced, the newest first.
    pub predecessors: Vec<PredecessorView>,
    /// The cluster that replaces its own.
    pub successor: Option<SuccessorView>,
    /// Whether a standby has followed its cluster lately.
    pub has_standbys: bool,
    /// Whether it accepts ZooKeeper clients without TLS, from whichever source it has that setting.
    pub allows_plaintext: bool,
}

impl MemberResponse {
    /// Creates a response that has only these views.
    pub(crate) const fn new(cluster: ClusterView, gossip: Option<GossipView>) -> Self {
        Self {
            cluster,
            gossip,
            last_log: None,
            standby: None,
            is_retired: false,
            predecessors: Vec::new(),
            successor: None,
            has_standbys: false,
            allows_plaintext: false,
        }
    }
}

impl Observed {
    /// Returns the responses of all pods.
    pub(crate) fn responses(&self) -> impl Iterator<Item = &MemberResponse> {
        self.slots.values().filter_map(|seen| seen.answer.as_ref())
    }

    /// Whether the leader reports that the cluster is retired.
    pub(crate) fn is_retired(&self) -> bool {
        let leader = self.led().map(|view| view.node_id);
        self.slots
            .values()
            .filter_map(|seen| seen.answer.as_ref())
            .any(|it| it.is_retired && Some(it.cluster.node_id) == leader)
    }

    /// Returns the ID of a successor that the members may not know of, because they have no leader.
    pub(crate) fn successor_found(&self) -> Option<&str> {
        let other = self.other_region.as_ref().filter(|other| other.has_replaced && self.led().is_none())?;
        Some(&other.cluster_id)
    }

    /// Returns the leader's view: of the members that lead and serve with a quorum, the one with the highest
    /// term.
    #[must_use]
    pub fn led(&self) -> Option<&ClusterView> {
        let answers = self.slots.values().filter_map(|slot| slot.answer.as_ref());
        let leading = answers.map(|answer| &answer.cluster).filter(|view| {
            view.leader == Some(view.node_id) && view.phase == holdfast_api::cluster::Phase::Serving
        });
        leading.max_by_key(|view| view.term)
    }

    /// Returns the slot in which a node ID responds.
    #[must_use]
    pub fn slot_of(&self, node: NodeId) -> Option<Slot> {
        let answers =
            |seen: &ObservedSlot| seen.answer.as_ref().is_some_and(|answer| answer.cluster.node_id == node);
        self.slots.iter().find(|(_, seen)| answers(seen)).map(|(slot, _)| *slot)
    }

    /// Returns the name of a member, which is also its pod name, from its own response or that of another
    /// member.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> Option<&str> {
        let views = || self.slots.values().filter_map(|slot| Some(&slot.answer.as_ref()?.cluster));
        let itself = views().find(|view| view.node_id == node).map(|view| view.name.as_str());
        let mut members = views().flat_map(|view| &view.members);
        itself.or_else(|| members.find(|member| member.id == node).map(|member| member.name.as_str()))
    }
}

impl ObservedPod {
    /// Returns the container's last termination, unless the pod has been Ready since. Kubernetes keeps a
    /// termination for as long as the next container runs, which can be months.
    #[must_use]
    pub fn unsettled_end(&self) -> Option<&Termination> {
        self.last_end.as_ref().filter(|_| !self.has_been_ready)
    }

    /// Whether its member exits at the start because of its settings, such as a mode that its data forbids.
    pub(crate) fn rejects_settings(&self) -> bool {
        self.unsettled_end().is_some_and(|end| end.exit_code == EXIT_SETTINGS)
    }
}
