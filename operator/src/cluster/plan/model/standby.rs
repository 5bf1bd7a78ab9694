//! The model of the other region, and of the members' rules of succession.
//!
//! A forced switch has no checks here, because a partition can hide a rival from those. So the plan alone must avoid one.

use holdfast_api::cluster::NodeId;
use holdfast_api::operating::StandbyView;
use holdfast_api::succession::{PredecessorView, SuccessorView};
use holdfast_crds::cluster::{PromoteMode, RecoveryPhase, StandbySpec};

use super::{ClusterModel, ModelDisk};
use crate::cluster::execute::begun;
use crate::cluster::observed::{self, MemberResponse, Slot};
use crate::cluster::standby;

/// The cluster at the endpoints of `spec.standby`.
#[derive(Clone, Default)]
pub(crate) struct OtherRegion {
    pub(crate) cluster_id: String,
    pub(crate) is_down: bool,
    /// The cluster of this region that it has replaced by plan.
    has_replaced: Option<String>,
    /// The cluster of this region that has replaced it, and whether by plan.
    pub(crate) successor: Option<(String, bool)>,
    log: Vec<u64>,
}

impl ClusterModel {
    /// Creates a model with this many standbys, which will become three voters.
    pub(crate) fn of_standbys(count: i32) -> Self {
        let mut model = Self::new(3);
        let mut spec = StandbySpec::new(vec!["http://eu:7700".to_owned()]);
        spec.replicas = count;
        model.desired.standby = Some(spec);
        model.desired.identity.generation = 2;
        model.other = Some(OtherRegion { cluster_id: model.uid("primary"), ..OtherRegion::default() });
        model.settle();
        model
    }

    /// Makes the other region the planned successor of this one's cluster.
    pub(crate) fn hand_over(&mut self) {
        let disk = self.pvcs[&self.leader_slot().unwrap()].disk.clone();
        let cluster_id = self.uid("primary");
        self.other = Some(OtherRegion {
            cluster_id,
            has_replaced: disk.cluster_id,
            log: disk.log,
            ..OtherRegion::default()
        });
        self.cluster_ids.clear();
    }

    /// Does what a reconcile does before it plans.
    pub(super) fn settle_role(&mut self) {
        if self.other.is_none() {
            return;
        }
        self.desired.pods.standby =
            self.desired.standby.clone().filter(|_| !standby::is_promoted(&self.status));
        self.desired.hash_templates();
        let mut observed = self.observe_as_is();
        standby::settle_role(&mut self.desired, &mut observed);
        standby::record(&self.desired, &mut observed, self.now);
        self.status = observed.status;
    }

    /// Returns whether the pod in a slot can start with its disk, which it may first make a standby's.
    pub(super) fn assume_role(&mut self, slot: u32) -> bool {
        let Some(other) = &self.other else { return true };
        let mut promoted = self.desired.clone();
        promoted.end_standby();
        let has_flags = Some(&self.pods[&slot].spec_hash) == promoted.standby_hash.as_ref();
        let disk = &mut self.pvcs.get_mut(&slot).unwrap().disk;
        if has_flags
            && !disk.is_standby
            && (disk.cluster_id.is_none() || disk.cluster_id == other.has_replaced)
        {
            *disk = ModelDisk { is_standby: true, ..ModelDisk::default() };
        }
        has_flags || !disk.is_standby
    }

    /// Lets the other region write, and the running standbys copy its log.
    pub(super) fn follow(&mut self) {
        // A replaced member that still has the flags of a standby needs no restart.
        for slot in Vec::from_iter(self.running().map(|(slot, _)| slot)) {
            if self.successor_of(slot).is_some() {
                self.assume_role(slot);
                let fresh = NodeId(self.number());
                self.pvcs.get_mut(&slot).unwrap().disk.node.get_or_insert(fresh);
            }
        }
        let entry = self.number();
        let slots = Vec::from_iter(self.running().filter(|(_, disk)| disk.is_standby).map(|(slot, _)| slot));
        let Some(other) = self.other.as_mut().filter(|other| !other.is_down && other.successor.is_none())
        else {
            return;
        };
        other.log.push(entry);
        self.acknowledged.clone_from(&other.log);
        for slot in slots {
            let disk = &mut self.pvcs.get_mut(&slot).unwrap().disk;
            disk.cluster_id = Some(other.cluster_id.clone());
            disk.log.clone_from(&other.log);
        }
    }

    pub(super) fn switch(&mut self, slot: Slot) {
        let mode = self.desired.promotion().unwrap().mode;
        let is_planned = mode == PromoteMode::Planned;
        let other = self.other.clone().unwrap();
        if is_planned && (other.is_down || other.successor.is_some()) {
            return;
        }
        if !self.status.recovery.as_ref().is_some_and(|recovery| recovery.phase == RecoveryPhase::Starting) {
            self.status = begun(&self.observe(), slot, mode, self.now).unwrap();
        }

        let cluster_id = self.uid("successor");
        let disk = &mut self.pvcs.get_mut(&slot.0).unwrap().disk;
        disk.is_standby = false;
        if is_planned {
            disk.log = other.log;
        } else {
            self.acknowledged.retain(|entry| disk.log.contains(entry));
        }
        self.bootstrap_cluster(slot.0, &cluster_id);
        self.other.as_mut().unwrap().successor = Some((cluster_id, is_planned));
        // Only some of the others join in the same step.
        for sibling in 0..self.desired.size.voters() {
            if sibling != slot.0 && self.number().is_multiple_of(2) {
                self.add_sibling(sibling);
            }
        }
    }

    fn add_sibling(&mut self, slot: u32) {
        self.elect();
        let Some(log_id) = self.membership().map(|members| members.log_id.clone()) else { return };
        let Some(node) = self.running().find(|(other, _)| *other == slot).and_then(|(_, disk)| disk.node)
        else {
            return;
        };
        self.prepare_to_join(slot);
        let name = holdfast_crds::names::pod(&self.desired.identity.name, slot);
        self.change_members(&log_id, |members| {
            members.learners.insert(node);
            members.names.insert(node, name);
        });
    }

    pub(super) fn prepare_to_join(&mut self, slot: u32) {
        let Some(leader) = self.leader_slot() else { return };
        let copy = self.pvcs[&leader].disk.clone();
        let disk = &mut self.pvcs.get_mut(&slot).unwrap().disk;
        *disk = ModelDisk { node: disk.node, ..copy };
    }

    pub(super) fn other_region(&self) -> Option<observed::OtherRegion> {
        let other = self.other.as_ref().filter(|other| !other.is_down)?;
        let has_replaced = other.has_replaced.is_some() && other.has_replaced == self.status.cluster_id;
        Some(observed::OtherRegion {
            cluster_id: other.cluster_id.clone(),
            has_replaced,
            ..observed::OtherRegion::default()
        })
    }

    pub(super) fn successor_of(&self, slot: u32) -> Option<SuccessorView> {
        let other = self.other.as_ref().filter(|other| other.has_replaced.is_some())?;
        (self.pvcs[&slot].disk.cluster_id == other.has_replaced)
            .then(|| SuccessorView::new(other.cluster_id.clone(), NodeId(1)))
    }

    /// Adds what a node reports of the succession.
    pub(super) fn with_succession(&self, slot: u32, mut response: MemberResponse) -> MemberResponse {
        let Some(other) = &self.other else { return response };
        let disk = &self.pvcs[&slot].disk;
        response.successor = self.successor_of(slot);
        response.is_retired = response.successor.is_some();
        if disk.is_standby {
            let progress = response.standby.insert(StandbyView::default());
            progress.complete_as_of = disk.cluster_id.as_ref().map(|_| "2027-01-01T00:00:00.000Z".to_owned());
            progress.cause = (other.is_down || other.successor.is_some()).then(|| "unreachable".to_owned());
        } else if let Some((_, is_planned)) =
            other.successor.as_ref().filter(|(id, _)| Some(id) == disk.cluster_id.as_ref())
        {
            let mut old = PredecessorView::default();
            old.cluster_id.clone_from(&other.cluster_id);
            old.kept_sessions = *is_planned;
            response.predecessors.push(old);
        }
        response
    }
}
