//! The model of the steps and the pods of a recovery.

use holdfast_api::cluster::NodeId;
use holdfast_crds::cluster::RecoveryPhase;

use super::{ClusterModel, ModelDisk, ModelPvc};
use crate::cluster::execute::{demoted, without_cluster};
use crate::cluster::observed::Slot;
use crate::cluster::plan::RecoveryStep;
use crate::cluster::plan::recovery::source_slot;

impl ClusterModel {
    pub(super) fn recover(&mut self, step: &RecoveryStep) {
        let earlier = self.status.recovery.take();
        let mut recovery = earlier.clone().unwrap_or_default();
        match step {
            RecoveryStep::Switch { slot, .. } => {
                self.status.recovery = earlier;
                return self.switch(*slot);
            }
            RecoveryStep::Demote { cluster_id } => {
                self.status = demoted(self.status.clone(), cluster_id);
                self.status.recovery = earlier;
                return self.remove_cluster_id();
            }
            RecoveryStep::AbandonPod { slot, .. } => drop(self.pods.remove(&slot.0)),
            RecoveryStep::Begin { .. } => recovery.phase = RecoveryPhase::Stopping,
            RecoveryStep::Cancel => {
                self.restore = None;
                return;
            }
            RecoveryStep::PrepareClaim { slot } => {
                recovery.phase = RecoveryPhase::Rebuilding;
                let is_source = *slot == source_slot(&self.desired.identity.name, &recovery);
                self.prepare_claim(*slot, is_source, &recovery.cluster_id, recovery.backup.is_some());
            }
            RecoveryStep::RecordClaim { claim_uid } => recovery.prepared.push(claim_uid.clone()),
            RecoveryStep::Finish => {
                recovery.phase = RecoveryPhase::Starting;
                self.status = without_cluster(self.status.clone());
                self.remove_cluster_id();
                if self.pvcs.values().any(|pvc| pvc.disk.cluster_id.as_ref() == Some(&recovery.cluster_id)) {
                    self.violations.push("an old member can start again".to_owned());
                }
            }
        }
        self.status.recovery = Some(recovery);
    }

    fn remove_cluster_id(&mut self) {
        self.set.iter_mut().for_each(|set| set.cluster_id = None);
        self.pvcs.values_mut().for_each(|pvc| pvc.cluster_id = None);
    }

    fn prepare_claim(&mut self, Slot(slot): Slot, is_source: bool, old_id: &str, is_backup: bool) {
        if !self.pods.is_empty() {
            self.violations.push("a recovery changes data while a member runs".to_owned());
        }
        let uid = self.uid("claim");
        let size = self.desired.storage.size.clone();
        let new = ModelPvc {
            uid,
            is_deleting: false,
            kube_node: None,
            size,
            cluster_id: None,
            disk: ModelDisk::default(),
        };
        let node = NodeId(self.number());
        let pvc = self.pvcs.entry(slot).or_insert(new);
        let claim_uid = pvc.uid.clone();
        let is_repeated = pvc.disk.cluster_id.as_deref().is_some_and(|id| id != old_id);
        if pvc.kube_node.is_some_and(|kube_node| self.kube_nodes[kube_node].is_some()) {
            // The pod never starts.
        } else if !is_source {
            pvc.disk = ModelDisk::default();
        } else if !is_repeated {
            let log = if is_backup { Vec::new() } else { std::mem::take(&mut pvc.disk.log) };
            // The confirmation gives up the writes that the source lacks, and only those.
            self.acknowledged.retain(|entry| log.contains(entry));
            pvc.disk = ModelDisk { node: Some(node), log, ..ModelDisk::default() };
            self.cluster_ids.remove(old_id);
            let cluster_id = self.uid("recovered");
            self.bootstrap_cluster(slot, &cluster_id);
        }
        self.start_job(Some((Slot(slot), claim_uid)));
    }
}
