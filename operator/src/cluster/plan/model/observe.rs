//! Converts the model into the observation that the operator would make of a real cluster.

use std::collections::BTreeSet;

use holdfast_api::cluster::{
    AccessPolicy, ClusterView, Health, MemberRole, MemberView, NodeId, NodeView, Phase,
};
use holdfast_api::gossip::{GossipNode, GossipView, NodeRecord, NodeStatus, RaftRole};
use holdfast_crds::names;

use super::{
    BROKEN, ClusterModel, ModelDisk, ModelMembership, ModelPod, ModelPvc, OLD_RELEASE, TOO_OLD, WRONG_KEY,
};
use crate::cluster::observed::{
    KubeNode, KubeNodeState, MemberResponse, Observed, ObservedPod, ObservedPvc, ObservedSlot,
    ObservedStatefulSet, Slot, Termination, VolumeState,
};

impl ClusterModel {
    pub(crate) fn observe(&self) -> Observed {
        let mut observed = self.observe_as_is();
        crate::cluster::standby::settle_role(&mut self.desired.clone(), &mut observed);
        observed
    }

    pub(super) fn observe_as_is(&self) -> Observed {
        let slots: BTreeSet<u32> = self.pods.keys().chain(self.pvcs.keys()).copied().collect();
        let seen = |slot: u32| ObservedSlot {
            pod: self.pods.get(&slot).map(|pod| self.observed_pod(slot, pod)),
            claim: self.pvcs.get(&slot).map(|pvc| self.observed_pvc(pvc)),
            answer: self.runs(slot).then(|| self.response(slot)),
        };
        let set = self.set.as_ref().map(|set| ObservedStatefulSet {
            uid: set.uid.clone(),
            is_deleting: false,
            replicas: set.replicas,
            spec_hash: Some(set.spec_hash.clone()),
            claim_size: Some(set.claim_size.clone()),
            cluster_uid: Some(self.desired.identity.uid.clone()),
            cluster_id: set.cluster_id.clone(),
            operator: None,
            obstacle: None,
        });
        Observed {
            other_region: self.other_region(),
            status: self.status.clone(),
            stateful_set: set,
            slots: slots.into_iter().map(|slot| (Slot(slot), seen(slot))).collect(),
            has_keys: true,
            restore: self.restore.clone(),
            can_grow_volumes: Some(self.can_grow_volumes),
            backup: self.backup.clone(),
        }
    }

    fn observed_pod(&self, slot: u32, pod: &ModelPod) -> ObservedPod {
        let is_damaged = self.pvcs.get(&slot).is_some_and(|pvc| pvc.disk.is_damaged);
        let is_too_old = pod.kube_node.is_some() && pod.spec_hash.0 == TOO_OLD;
        let lacks_key = pod.kube_node.is_some() && pod.spec_hash.0 == WRONG_KEY;
        let waiting_reason = match pod.kube_node {
            Some(_) if pod.is_started => None,
            Some(_) if pod.spec_hash.0 == BROKEN => Some("ImagePullBackOff"),
            Some(_) if is_damaged || is_too_old || lacks_key => Some("CrashLoopBackOff"),
            Some(_) => Some("ContainerCreating"),
            None => None,
        };
        let exit = if is_too_old {
            Some((13, "data-newer", "the cluster is at level 2"))
        } else if lacks_key {
            Some((17, "key-missing", "the data needs the encryption key 0123456789abcdef"))
        } else {
            is_damaged.then_some((14, "data-damaged", "entry 7 is damaged"))
        };
        let last_end = exit.map(|(exit_code, ending, message)| Termination {
            exit_code,
            ending: Some(ending.to_owned()),
            message: message.to_owned(),
            at: Some(self.now),
        });
        let kube_node = |kube_node: usize| KubeNode {
            name: format!("machine-{kube_node}"),
            state: self.kube_nodes[kube_node].map_or(KubeNodeState::Ready, KubeNodeState::NotReady),
        };
        ObservedPod {
            serves_zookeeper: false,
            uid: pod.uid.clone(),
            ip: Some("10.0.0.1".to_owned()),
            is_ready: self.runs(slot)
                && self.phase(slot) == Phase::Serving
                && self.successor_of(slot).is_none(),
            is_deleting: pod.is_deleting,
            is_pending: pod.kube_node.is_none(),
            spec_hash: Some(pod.spec_hash.clone()),
            owner_uid: self.set.as_ref().filter(|_| pod.is_owned).map(|set| set.uid.clone()),
            waiting_reason: waiting_reason.map(str::to_owned),
            restarts: if last_end.is_some() { 5 } else { 0 },
            last_end,
            has_been_ready: pod.is_started,
            machine: pod.kube_node.map(kube_node),
            created: Some(pod.created),
            obstacle: None,
        }
    }

    fn observed_pvc(&self, pvc: &ModelPvc) -> ObservedPvc {
        ObservedPvc {
            uid: pvc.uid.clone(),
            is_deleting: pvc.is_deleting,
            volume: if pvc.kube_node.is_some() { VolumeState::Bound } else { VolumeState::Pending },
            requested: Some(pvc.size.clone()),
            capacity: Some(pvc.size.clone()),
            obstacle: None,
            cluster_id: pvc.cluster_id.clone(),
            cluster_uid: Some(self.desired.identity.uid.clone()),
            foreign_finalizers: Vec::new(),
        }
    }

    fn phase(&self, slot: u32) -> Phase {
        let disk = &self.pvcs[&slot].disk;
        let removed = self.membership().map(|now| &now.removed);
        let is_removed = disk.node.is_some_and(|node| removed.is_some_and(|removed| removed.contains(&node)));
        match disk.membership {
            None if disk.is_standby && disk.cluster_id.is_some() => Phase::Serving,
            None => Phase::Waiting,
            Some(_) if is_removed => Phase::Removed,
            Some(_) if self.leader_slot().is_some() => Phase::Serving,
            Some(_) => Phase::Electing,
        }
    }

    fn response(&self, slot: u32) -> MemberResponse {
        let disk = &self.pvcs[&slot].disk;
        let node = disk.node.unwrap();
        let name = names::pod(&self.desired.identity.name, slot);
        let leader = self.leader_slot().filter(|_| disk.membership.is_some());
        let members = disk.membership.as_ref().map(|now| self.members(now, leader == Some(slot)));
        let address = format!("{name}:1");
        let this_node = NodeView {
            id: node,
            name: name.clone(),
            api: address.clone(),
            peer: address.clone(),
            gossip: address.clone(),
            ops: address,
        };
        let cluster = ClusterView {
            cluster_id: disk.cluster_id.clone(),
            node_id: node,
            name,
            leader: leader.and_then(|leader| self.pvcs[&leader].disk.node),
            term: 1,
            phase: self.phase(slot),
            revision: 1,
            applied_index: u64::try_from(disk.log.len()).unwrap(),
            membership_log_id: disk.membership.as_ref().map(|now| now.log_id.clone()),
            members: members.unwrap_or_default(),
            this_node,
            policy: AccessPolicy::Open,
            disk: None,
            joint: None,
            removed: disk.membership.iter().flat_map(|now| now.removed.iter().copied()).collect(),
            quorum_ack_ms: None,
            snapshot_progress: None,
            version: Some(
                if self.pods[&slot].spec_hash.0 == OLD_RELEASE { "0.3.9" } else { "0.10.0" }.to_owned(),
            ),
        };
        self.with_succession(slot, MemberResponse::new(cluster, Some(self.gossip(disk))))
    }

    fn members(&self, now: &ModelMembership, leads: bool) -> Vec<MemberView> {
        let view = |(node, name): (&NodeId, &String)| {
            let runs = self.running().any(|(_, disk)| disk.node == Some(*node));
            MemberView {
                id: *node,
                name: name.clone(),
                role: if now.voters.contains(node) {
                    MemberRole::Voter
                } else if now.observers.contains(node) {
                    MemberRole::Observer
                } else {
                    MemberRole::Learner
                },
                api: String::new(),
                peer: String::new(),
                gossip: String::new(),
                matched_index: None,
                lag: leads.then_some(0),
                health: leads.then_some(if runs { Health::Ok } else { Health::Unreachable }),
                last_ack_ms: None,
                version: None,
                state_hash_ok: None,
            }
        };
        now.names.iter().map(view).collect()
    }

    /// Builds a member's gossip view: running members are alive, and the rest of its membership is dead.
    fn gossip(&self, own: &ModelDisk) -> GossipView {
        let running: BTreeSet<NodeId> = self.running().filter_map(|(_, disk)| disk.node).collect();
        let known = own.membership.iter().flat_map(|now| now.names.keys().copied());
        let nodes: BTreeSet<NodeId> = running.iter().copied().chain(known).collect();
        let node = |id: NodeId| GossipNode {
            id,
            name: String::new(),
            status: if running.contains(&id) { NodeStatus::Alive } else { NodeStatus::Dead },
            phi: 0.0,
            dead_by: 0,
            alive_by: 0,
            since_ms: 0,
            record: NodeRecord {
                api: String::new(),
                peer: String::new(),
                gossip: String::new(),
                role: RaftRole::Follower,
                term: 1,
                applied_index: 0,
                lag: 0,
                fsync_p99_us: None,
                disk_free_bytes: None,
                quorum_ack_ms: None,
                version: String::new(),
                leaving: false,
            },
        };
        GossipView { nodes: nodes.into_iter().map(node).collect() }
    }
}
