//! The model of Kubernetes, limited to its hazards: pods take time to start and to terminate, a PVC stays
//! while a pod uses it, and a terminating PVC keeps the StatefulSet from creating any pod.

use holdfast_api::cluster::NodeId;
use jiff::SignedDuration;

use super::{BROKEN, ClusterModel, ModelDisk, ModelPod, ModelPvc, TICK_SECONDS, TOO_OLD, WRONG_KEY};
use crate::cluster::observed::JobState;

impl ClusterModel {
    /// Advances the time by one tick, and every object by one stage.
    pub(crate) fn tick(&mut self) {
        self.now += SignedDuration::from_secs(TICK_SECONDS);
        self.start_pods();
        self.place_pods();
        self.make_pods();
        self.end_pods();
        self.run_task();
        self.follow();
        self.elect();
        self.write();
    }

    /// Completes the Job, or the pod that prepares a PVC unless its Kubernetes node is lost.
    fn run_task(&mut self) {
        let pvc = self.restore.as_ref().and_then(|job| self.pvcs.get(&job.slot?.0));
        let is_stranded = pvc.is_some_and(|pvc| !self.is_up(pvc.kube_node));
        match &mut self.restore {
            Some(job) if is_stranded => job.is_stranded = true,
            Some(job) => job.state = JobState::Succeeded,
            None => {}
        }
    }

    pub(crate) fn is_up(&self, kube_node: Option<usize>) -> bool {
        kube_node.is_none_or(|kube_node| self.kube_nodes[kube_node].is_none())
    }

    /// Starts every pod that can start.
    pub(crate) fn start_pods(&mut self) {
        let slots: Vec<u32> = self.pods.keys().copied().collect();
        for slot in slots {
            let pod = &self.pods[&slot];
            let can_start = pod.kube_node.is_some()
                && self.is_up(pod.kube_node)
                && ![BROKEN, TOO_OLD, WRONG_KEY].contains(&pod.spec_hash.0.as_str());
            let has_disk = self.pvcs.get(&slot).is_some_and(|pvc| !pvc.is_deleting && !pvc.disk.is_damaged);
            if pod.is_started || pod.is_deleting || !can_start || !has_disk || !self.assume_role(slot) {
                continue;
            }
            let fresh = self.number();
            let disk = &mut self.pvcs.get_mut(&slot).unwrap().disk;
            disk.node = disk.node.or(Some(NodeId(fresh)));
            self.pods.get_mut(&slot).unwrap().is_started = true;
        }
    }

    fn place_pods(&mut self) {
        for (slot, pod) in &mut self.pods {
            let Some(pvc) = self.pvcs.get_mut(slot) else { continue };
            if pod.kube_node.is_some() || pod.is_deleting || pvc.is_deleting {
                continue;
            }
            // A volume stays on the Kubernetes node where it was provisioned.
            let own = usize::try_from(*slot).unwrap() % self.kube_nodes.len();
            let is_recovered = self.status.recovery.as_ref().is_some_and(|it| !it.prepared.is_empty());
            let spare = self.kube_nodes.iter().position(Option::is_none);
            let own = spare.filter(|_| is_recovered && self.kube_nodes[own].is_some()).unwrap_or(own);
            let kube_node = pvc.kube_node.unwrap_or(own);
            if self.kube_nodes[kube_node].is_none() {
                pvc.kube_node = Some(kube_node);
                pod.kube_node = Some(kube_node);
            }
        }
    }

    fn make_pods(&mut self) {
        let Some(set) = &self.set else { return };
        let replicas = set.replicas;
        let spec_hash = set.spec_hash.clone();
        let size = set.claim_size.clone();
        for (slot, pod) in &mut self.pods {
            pod.is_owned = true;
            pod.is_deleting |= replicas <= *slot;
        }
        for slot in (0..replicas).filter(|slot| !self.pods.contains_key(slot)).collect::<Vec<_>>() {
            match self.pvcs.get(&slot) {
                Some(pvc) if pvc.is_deleting => return,
                Some(_) => {}
                None => {
                    let uid = self.uid("claim");
                    let size = size.clone();
                    let disk = ModelDisk::default();
                    let pvc =
                        ModelPvc { uid, is_deleting: false, kube_node: None, size, cluster_id: None, disk };
                    self.pvcs.insert(slot, pvc);
                }
            }
            let pod = ModelPod {
                uid: self.uid("pod"),
                spec_hash: spec_hash.clone(),
                is_owned: true,
                is_deleting: false,
                kube_node: None,
                is_started: false,
                created: self.now,
            };
            self.pods.insert(slot, pod);
        }
    }

    fn end_pods(&mut self) {
        let kube_nodes = self.kube_nodes;
        let can_end = |pod: &ModelPod| pod.kube_node.is_none_or(|kube_node| kube_nodes[kube_node].is_none());
        self.pods.retain(|_, pod| !pod.is_deleting || !can_end(pod));
        let pods = &self.pods;
        let is_used = |slot: &u32| pods.get(slot).is_some_and(|pod| pod.kube_node.is_some());
        self.pvcs.retain(|slot, pvc| !pvc.is_deleting || is_used(slot));
    }
}
