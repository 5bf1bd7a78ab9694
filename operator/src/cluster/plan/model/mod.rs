//! A whole world in memory, as simple as it can be and still go wrong: a Kubernetes that makes pods and keeps claims,
//! machines that stop, disks that are lost, nodes with a log, and operators that die between writing a step down and taking
//! it.
//!
//! ```text
//!   look (an operator observes, plans, acts) ─▶ tick (5 s pass: pods start or end, nodes elect and write) ─▶ look …
//! ```
//!
//! The world itself notices when something is lost that was promised, by its own knowledge and not by the operator's rules:
//! see [`ClusterModel::violations`].

mod kubernetes;
mod members;
mod observe;
mod operator;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_api::cluster::NodeId;
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::RepairSpec;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::cluster::desired::{ClusterSize, Desired, SpecHash};
use crate::cluster::observed::ObservedJob;
use crate::fixtures;

pub(crate) use operator::ReconcileEnd;

/// What passes between two looks.
const TICK_SECONDS: i64 = 5;
/// The machines. Each pod finds one of its own.
const KUBE_NODES: usize = 7;
/// The template whose image does not exist.
pub(crate) const BROKEN: &str = "broken";
/// The template whose image is too old for the cluster's data.
pub(crate) const TOO_OLD: &str = "too-old";

/// Everything there is.
#[derive(Clone)]
pub(crate) struct ClusterModel {
    pub(crate) now: Timestamp,
    pub(crate) desired: Desired,
    pub(crate) status: HoldfastClusterStatus,
    pub(crate) set: Option<ModelStatefulSet>,
    pub(crate) pods: BTreeMap<u32, ModelPod>,
    pub(crate) pvcs: BTreeMap<u32, ModelPvc>,
    pub(crate) restore: Option<ObservedJob>,
    /// Since when each machine does not answer, if it does not.
    pub(crate) kube_nodes: [Option<Timestamp>; KUBE_NODES],
    pub(crate) can_grow_volumes: bool,
    /// What was promised and not kept.
    pub(crate) violations: Vec<String>,
    /// The steps that were taken, as `name about`.
    pub(crate) steps: Vec<String>,
    /// Whether the resource's finalizer was taken off.
    pub(crate) is_released: bool,
    /// Numbers that are used once: uids, ids and entries of logs.
    last_number: u64,
    leader: Option<NodeId>,
    /// Entries that clients were told to be safe.
    acknowledged: Vec<u64>,
    /// Clusters that were begun.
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

/// A claim, with the disk behind it.
#[derive(Clone)]
pub(crate) struct ModelPvc {
    pub(crate) uid: String,
    pub(crate) is_deleting: bool,
    pub(crate) kube_node: Option<usize>,
    pub(crate) size: Quantity,
    pub(crate) cluster_id: Option<String>,
    pub(crate) disk: ModelDisk,
}

/// What a node has on its disk.
#[derive(Clone, Default)]
pub(crate) struct ModelDisk {
    pub(crate) node: Option<NodeId>,
    pub(crate) cluster_id: Option<String>,
    pub(crate) log: Vec<u64>,
    pub(crate) membership: Option<ModelMembership>,
    pub(crate) is_damaged: bool,
}

/// A membership, as the last entry about it in a log says.
#[derive(Debug, Clone, Default)]
pub(crate) struct ModelMembership {
    pub(crate) log_id: String,
    pub(crate) voters: BTreeSet<NodeId>,
    pub(crate) learners: BTreeSet<NodeId>,
    pub(crate) names: BTreeMap<NodeId, String>,
    pub(crate) removed: BTreeSet<NodeId>,
}

impl ClusterModel {
    /// Nothing but a resource that wants so many voters.
    pub(crate) fn new(voters: i32) -> Self {
        Self {
            now: Timestamp::UNIX_EPOCH,
            desired: desired(voters),
            status: HoldfastClusterStatus::default(),
            set: None,
            pods: BTreeMap::new(),
            pvcs: BTreeMap::new(),
            restore: None,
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

    /// A cluster of so many voters that has come to rest.
    pub(crate) fn bootstrapped(voters: i32) -> Self {
        let mut model = Self::new(voters);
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

    /// The disk in a slot loses everything, and its node starts anew.
    pub(crate) fn empty_disk(&mut self, slot: u32) {
        if let (Some(pvc), Some(pod)) = (self.pvcs.get_mut(&slot), self.pods.get_mut(&slot)) {
            pvc.disk = ModelDisk::default();
            pod.is_started = false;
        }
    }

    /// The disk in a slot returns what was never written to it.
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

    /// For messages of failed tests.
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
