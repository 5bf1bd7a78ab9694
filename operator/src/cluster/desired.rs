//! What is wanted: a `HoldfastCluster` whose fields were checked, with the operator's own defaults filled in.

use holdfast_crds::cluster::{
    Deletion, FromBackup, LogSpec, PodTemplateSpec, PullPolicy, RaftSpec, RepairSpec, ResourcesSpec, ScaleIn,
    SchedulingSpec, ServiceSpec,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// Which resource it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Its name.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// Its uid: another resource of the same name has another one.
    pub uid: String,
    /// The generation of its spec.
    pub generation: i64,
}

/// How many nodes vote. Even numbers survive no more failures than the next smaller one, and are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterSize(u32);

impl ClusterSize {
    /// All that there are.
    pub const ALL: [Self; 4] = [Self(1), Self(3), Self(5), Self(7)];

    /// A size, if it is one.
    #[must_use]
    pub fn new(replicas: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|size| i64::from(size.0) == i64::from(replicas))
    }

    /// The number of voters.
    #[must_use]
    pub const fn voters(self) -> u32 {
        self.0
    }
}

/// The image of the nodes, whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    /// `repository:tag` or `repository@digest`.
    pub reference: String,
    /// When it is fetched.
    pub pull_policy: PullPolicy,
    /// Secrets to fetch it with.
    pub pull_secrets: Vec<String>,
}

/// All that the pod template is made of. It has nothing of the number of nodes, of who is a member, or of the version of the
/// operator or the chart: those change without restarting anybody.
#[derive(Debug, Clone, PartialEq)]
pub struct PodShape {
    /// The image.
    pub image: Image,
    /// What each node may use.
    pub resources: ResourcesSpec,
    /// Timing of the consensus.
    pub raft: RaftSpec,
    /// How fast state is sent.
    pub snapshot_megabytes_per_second: i32,
    /// What is logged.
    pub log: LogSpec,
    /// Where pods run.
    pub scheduling: SchedulingSpec,
    /// Labels and annotations of one's own.
    pub own: PodTemplateSpec,
}

/// The volumes.
#[derive(Debug, Clone, PartialEq)]
pub struct Storage {
    /// How large each is.
    pub size: Quantity,
    /// Their class.
    pub class_name: Option<String>,
    /// What becomes of them when the resource is deleted.
    pub on_cluster_delete: Deletion,
    /// What becomes of one that is no longer wanted.
    pub on_scale_in: ScaleIn,
    /// Whether those of an earlier resource are taken over.
    pub adopt_existing: bool,
}

/// A hash of a pod template, by which an outdated pod is known.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SpecHash(pub String);

/// What is wanted of one cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Desired {
    /// Which resource says so.
    pub identity: Identity,
    /// Whether that is being deleted.
    pub is_deleting: bool,
    /// How many nodes vote.
    pub size: ClusterSize,
    /// Whether nothing is to be changed.
    pub is_paused: bool,
    /// Whether all nodes are to be stopped.
    pub is_hibernating: bool,
    /// The pods.
    pub pods: PodShape,
    /// The hash of the pod template that is made of them.
    pub spec_hash: SpecHash,
    /// The volumes.
    pub storage: Storage,
    /// What is done about lost members.
    pub repair: RepairSpec,
    /// The Service for clients.
    pub service: ServiceSpec,
    /// Whether Prometheus is told of the nodes.
    pub has_service_monitor: bool,
    /// The backup that the cluster begins with.
    pub from_backup: Option<FromBackup>,
}
