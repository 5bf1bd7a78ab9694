//! The parts of Kubernetes that can hurt: pods take time to start and to end, a claim stays while a pod uses it, and one
//! that is being deleted keeps the StatefulSet from making any pod.

use holdfast_api::cluster::NodeId;
use jiff::SignedDuration;

use super::{BROKEN, Claim, Disk, Pod, TICK_SECONDS, World};
use crate::cluster::observed::JobState;

impl World {
    /// Lets some time pass. Each thing gets one stage further.
    pub(crate) fn tick(&mut self) {
        self.now += SignedDuration::from_secs(TICK_SECONDS);
        self.start_pods();
        self.place_pods();
        self.make_pods();
        self.end_pods();
        if let Some(job) = &mut self.restore {
            job.state = JobState::Succeeded;
        }
        self.elect();
        self.write();
    }

    pub(crate) fn is_up(&self, machine: Option<usize>) -> bool {
        machine.is_none_or(|machine| self.machines[machine].is_none())
    }

    /// Starts those that can start.
    pub(crate) fn start_pods(&mut self) {
        let slots: Vec<u32> = self.pods.keys().copied().collect();
        for slot in slots {
            let pod = &self.pods[&slot];
            let can_start = pod.machine.is_some() && self.is_up(pod.machine) && pod.spec_hash.0 != BROKEN;
            let has_disk =
                self.claims.get(&slot).is_some_and(|claim| !claim.is_deleting && !claim.disk.is_damaged);
            if pod.is_started || pod.is_deleting || !can_start || !has_disk {
                continue;
            }
            let fresh = self.number();
            let disk = &mut self.claims.get_mut(&slot).unwrap().disk;
            disk.node = disk.node.or(Some(NodeId(fresh)));
            self.pods.get_mut(&slot).unwrap().is_started = true;
        }
    }

    fn place_pods(&mut self) {
        for (slot, pod) in &mut self.pods {
            let Some(claim) = self.claims.get_mut(slot) else { continue };
            if pod.machine.is_some() || pod.is_deleting || claim.is_deleting {
                continue;
            }
            // A volume stays on the machine where it was made.
            let own = usize::try_from(*slot).unwrap() % self.machines.len();
            let machine = claim.machine.unwrap_or(own);
            if self.machines[machine].is_none() {
                claim.machine = Some(machine);
                pod.machine = Some(machine);
            }
        }
    }

    fn make_pods(&mut self) {
        let Some(set) = &self.set else { return };
        let (replicas, spec_hash, size) = (set.replicas, set.spec_hash.clone(), set.claim_size.clone());
        for (slot, pod) in &mut self.pods {
            pod.is_owned = true;
            pod.is_deleting |= replicas <= *slot;
        }
        for slot in (0..replicas).filter(|slot| !self.pods.contains_key(slot)).collect::<Vec<_>>() {
            match self.claims.get(&slot) {
                Some(claim) if claim.is_deleting => return,
                Some(_) => {}
                None => {
                    let (uid, size, disk) = (self.uid("claim"), size.clone(), Disk::default());
                    let claim =
                        Claim { uid, is_deleting: false, machine: None, size, cluster_id: None, disk };
                    self.claims.insert(slot, claim);
                }
            }
            let pod = Pod {
                uid: self.uid("pod"),
                spec_hash: spec_hash.clone(),
                is_owned: true,
                is_deleting: false,
                machine: None,
                is_started: false,
                created: self.now,
            };
            self.pods.insert(slot, pod);
        }
    }

    fn end_pods(&mut self) {
        let machines = self.machines;
        let can_end = |pod: &Pod| pod.machine.is_none_or(|machine| machines[machine].is_none());
        self.pods.retain(|_, pod| !pod.is_deleting || !can_end(pod));
        let pods = &self.pods;
        let is_used = |slot: &u32| pods.get(slot).is_some_and(|pod| pod.machine.is_some());
        self.claims.retain(|slot, claim| !claim.is_deleting || is_used(slot));
    }
}
