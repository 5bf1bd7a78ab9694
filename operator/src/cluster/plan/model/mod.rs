//! An in-memory model of a cluster, for tests of the plan. It has a minimal Kubernetes, Kubernetes nodes that
//! fail, disks that are lost, members with a log, and operators that crash between recording a step and
//! executing it.
//!
//! Tests alternate a reconcile with a tick of 5 s, in which pods start or terminate and the members elect a
//! leader and write.
//!
//! The model detects broken guarantees from its own state, independently of the operator's invariants: see
//! [`ClusterModel::violations`].

mod kubernetes;
mod members;
mod observe;
mod operator;
mod recovery;
mod standby;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_api::cluster::NodeId;
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::RepairSpec;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::cluster::desired::{ClusterSize, Desired, SpecHash};
use crate::cluster::observed::{ObservedBackup, ObservedJob};
use crate::fixtures;

pub(crate) use operator::ReconcileEnd;
use standby::OtherRegion;

/// Duration of a tick.
const TICK_SECONDS: i64 = 5;
/// Number of Kubernetes nodes, enough for one per pod.
const KUBE_NODES: usize = 7;
/// The template whose image does not exist.
pub(crate) const BROKEN: &str = "broken";
/// The template whose image is too old for the cluster's data.
pub(crate) const TOO_OLD: &str = "too-old";
/// The template whose members are too old for a rolling update.
pub(crate) const OLD_RELEASE: &str = "old-release";
/// The hash of a template whose Secret lacks the encryption key.
pub(crate) const WRONG_KEY: &str = "wrong-key";

/// The whole state of the model.
#[derive(Clone)]
pub(crate) struct ClusterModel {
    pub(crate) now: Timestamp,
    pub(crate) desired: Desired,
    pub(crate) status: HoldfastClusterStatus,
    pub(crate) set: Option<ModelStatefulSet>,
    pub(crate) pods: BTreeMap<u32, ModelPod>,
    pub(crate) pvcs: BTreeMap<u32, ModelPvc>,
    pub(crate) restore: Option<ObservedJob>,
    pub(crate) backup: Option<ObservedBackup>,
    /// The cluster of `spec.standby`.
    pub(crate) other: Option<OtherRegion>,
    /// For each Kubernetes node, the time since which it is unreachable.
    pub(crate) kube_nodes: [Option<Timestamp>; KUBE_NODES],
    pub(crate) can_grow_volumes: bool,
    /// The guarantees that were broken.
    pub(crate) violations: Vec<String>,
    /// The executed steps, each with its name and subject.
    pub(crate) steps: Vec<String>,
    /// Whether the resource's finalizer was removed.
    pub(crate) is_released: bool,
    /// The source of unique UIDs, node IDs and log entries.
    last_number: u64,
    leader: Option<NodeId>,
    /// The log entries that were acknowledged to clients.
    acknowledged: Vec<u64>,
    /// The IDs of all clusters that were ever bootstrapped.
    cluster_ids: BTreeSet<String>,
}

/// The StatefulSet.
#[derive(Clone)]
pub(crate) struct ModelStatefulSet {
    pub(crate) uid: String,
    pub(crate) replicas: u32,
    pub(crate) spec_hash: SpecHash,
    pub(crate) claim_size: Quantity,
    pub(crate) cluster_id: Option<String>,
}

/// A pod.
#[derive(Clone)]
pub(crate) struct ModelPod {
    pub(crate) uid: String,
    pub(crate) spec_hash: SpecHash,
    pub(crate) is_owned: bool,
    pub(crate) is_deleting: bool,
    pub(crate) kube_node: Option<usize>,
    pub(crate) is_started: bool,
    pub(crate) created: Timestamp,
}

/// A PVC and its disk.
#[derive(Clone)]
pub(crate) struct ModelPvc {
    pub(crate) uid: String,
    pub(crate) is_deleting: bool,
    pub(crate) kube_node: Option<usize>,
    pub(crate) size: Quantity,
    pub(crate) cluster_id: Option<String>,
    pub(crate) disk: ModelDisk,
}

/// The contents of a member's disk.
#[derive(Clone, Default)]
pub(crate) struct ModelDisk {
    pub(crate) node: Option<NodeId>,
    pub(crate) cluster_id: Option<String>,
    pub(crate) log: Vec<u64>,
    pub(crate) membership: Option<ModelMembership>,
    pub(crate) is_damaged: bool,
    /// Whether it is a standby's. `cluster_id` is then that of the followed cluster.
    pub(crate) is_standby: bool,
}

/// The latest membership in a log.
#[derive(Debug, Clone, Default)]
pub(crate) struct ModelMembership {
    pub(crate) log_id: String,
    pub(crate) voters: BTreeSet<NodeId>,
    pub(crate) learners: BTreeSet<NodeId>,
    pub(crate) observers: BTreeSet<NodeId>,
    pub(crate) names: BTreeMap<NodeId, String>,
    pub(crate) removed: BTreeSet<NodeId>,
}

impl ClusterModel {
    /// Creates a model that has only a resource with this many replicas.
    pub(crate) fn new(voters: i32) -> Self {
        Self {
            now: Timestamp::UNIX_EPOCH,
            desired: desired(voters),
            status: HoldfastClusterStatus::default(),
            set: None,
            pods: BTreeMap::new(),
            pvcs: BTreeMap::new(),
            restore: None,
            backup: None,
            other: None,
            kube_nodes: [None; KUBE_NODES],
            can_grow_volumes: true,
            violations: Vec::new(),
            steps: Vec::new(),
            is_released: false,
            last_number: 0,
            leader: None,
            acknowledged: Vec::new(),
            cluster_ids: BTreeSet::new(),
        }
    }

    /// Creates a model with a settled cluster of this many voters.
    pub(crate) fn bootstrapped(voters: i32) -> Self {
        Self::with_observers(voters, 0)
    }

    /// Creates a model with a settled cluster of this many voters and observers.
    pub(crate) fn with_observers(voters: i32, observers: u32) -> Self {
        let mut model = Self::new(voters);
        model.desired.observers = observers;
        model.settle();
        model.steps.clear();
        model
    }

    pub(crate) fn resize(&mut self, voters: i32) {
        self.desired.size = ClusterSize::new(voters).unwrap();
    }

    pub(crate) fn change_template(&mut self, spec_hash: &str) {
        self.desired.spec_hash = SpecHash(spec_hash.to_owned());
    }

    /// Deletes the pods of old members together, as the guard `ImageTooOld` asks.
    pub(crate) fn delete_old_pods(&mut self) {
        for pod in self.pods.values_mut().filter(|pod| pod.spec_hash.0 == OLD_RELEASE) {
            pod.is_deleting = true;
        }
    }

    /// Wipes the disk in a slot. Its pod restarts with a new node ID.
    pub(crate) fn empty_disk(&mut self, slot: u32) {
        if let (Some(pvc), Some(pod)) = (self.pvcs.get_mut(&slot), self.pods.get_mut(&slot)) {
            pvc.disk = ModelDisk::default();
            pod.is_started = false;
        }
    }

    /// Corrupts the disk in a slot, so that its member cannot start.
    pub(crate) fn damage_disk(&mut self, slot: u32) {
        if let (Some(pvc), Some(pod)) = (self.pvcs.get_mut(&slot), self.pods.get_mut(&slot)) {
            pvc.disk.is_damaged = true;
            pod.is_started = false;
        }
    }

    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn uid(&mut self, kind: &str) -> String {
        format!("{kind}-{}", self.number())
    }

    /// Describes the violations and the latest steps, for a failed test.
    pub(crate) fn summary(&self) -> String {
        let newest = self.steps.iter().rev().take(30).rev();
        format!("{:?}\nthe last steps: {:#?}", self.violations, newest.collect::<Vec<_>>())
    }
}

fn desired(voters: i32) -> Desired {
    Desired {
        size: ClusterSize::new(voters).unwrap(),
        spec_hash: SpecHash("a".to_owned()),
        repair: RepairSpec { grace_seconds: 60, replacements_per_hour_max: 100, ..RepairSpec::default() },
        ..fixtures::desired(|_| {})
    }
}
