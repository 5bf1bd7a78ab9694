//! The model of Raft. All running members are connected, so the longest log wins each election. An entry is
//! acknowledged once a quorum has it on disk.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use holdfast_api::cluster::NodeId;

use super::{ClusterModel, ModelDisk, ModelMembership, ModelPod};

impl ClusterModel {
    /// Whether the member in a slot runs.
    pub(crate) fn runs(&self, slot: u32) -> bool {
        let has_disk = self.pvcs.get(&slot).is_some_and(|pvc| !pvc.disk.is_damaged);
        let runs = |pod: &ModelPod| pod.is_started && !pod.is_deleting && self.is_up(pod.kube_node);
        has_disk && self.pods.get(&slot).is_some_and(runs)
    }

    pub(super) fn running(&self) -> impl Iterator<Item = (u32, &ModelDisk)> {
        let pvcs = self.pvcs.iter().filter(|(slot, _)| self.runs(**slot));
        pvcs.map(|(slot, pvc)| (*slot, &pvc.disk))
    }

    /// Returns the membership in the longest log, whether or not its member runs.
    pub(crate) fn membership(&self) -> Option<&ModelMembership> {
        let newest = self.pvcs.values().map(|pvc| &pvc.disk).filter(|disk| disk.membership.is_some());
        newest.max_by_key(|disk| disk.log.len())?.membership.as_ref()
    }

    fn live(&self, voters: &BTreeSet<NodeId>) -> usize {
        self.running().filter(|(_, disk)| disk.node.is_some_and(|node| voters.contains(&node))).count()
    }

    /// Whether a quorum of the voters runs.
    pub(crate) fn has_quorum(&self) -> bool {
        self.membership().is_some_and(|now| now.voters.len() < 2 * self.live(&now.voters))
    }

    pub(crate) fn leader_slot(&self) -> Option<u32> {
        let leads = |disk: &ModelDisk| disk.node.is_some() && disk.node == self.leader;
        self.running().find(|(_, disk)| leads(disk)).map(|(slot, _)| slot)
    }

    /// Whether a quorum of the voters in this member's membership would vote for it.
    fn can_lead(&self, disk: &ModelDisk) -> bool {
        let Some(membership) = &disk.membership else { return false };
        let is_voter = |node: Option<NodeId>| node.is_some_and(|node| membership.voters.contains(&node));
        let votes =
            self.running().filter(|(_, other)| is_voter(other.node) && other.log.len() <= disk.log.len());
        is_voter(disk.node) && membership.voters.len() < 2 * votes.count()
    }

    pub(crate) fn elect(&mut self) {
        let leads_on = self.leader_slot().is_some_and(|slot| self.can_lead(&self.pvcs[&slot].disk));
        if leads_on {
            return;
        }
        let candidates = self.running().filter(|(_, disk)| self.can_lead(disk));
        let elected = candidates.max_by_key(|(slot, disk)| (disk.log.len(), Reverse(*slot)));
        let (leader, log) = elected.map(|(_, disk)| (disk.node, disk.log.clone())).unwrap_or_default();
        self.leader = leader;
        let lost = self.acknowledged.iter().find(|entry| log.binary_search(entry).is_err());
        let is_active = self.leader_slot().is_some_and(|slot| self.successor_of(slot).is_none());
        if let Some(lost) = lost.filter(|_| is_active) {
            self.violations.push(format!("the acknowledged write {lost} is lost"));
        }
    }

    /// Appends an entry on the leader, and replicates its log to all running members.
    pub(super) fn write(&mut self) {
        let Some(slot) = self.leader_slot().filter(|slot| self.successor_of(*slot).is_none()) else { return };
        let entry = self.number();
        let disk = &mut self.pvcs.get_mut(&slot).unwrap().disk;
        disk.log.push(entry);
        let log = disk.log.clone();
        let membership = disk.membership.clone().unwrap();
        let cluster_id = disk.cluster_id.clone();
        let is_member = |node: NodeId| membership.names.contains_key(&node);
        let slots: Vec<u32> = self
            .running()
            .filter(|(_, disk)| disk.node.is_some_and(is_member))
            .map(|(slot, _)| slot)
            .collect();
        for slot in slots {
            let disk = &mut self.pvcs.get_mut(&slot).unwrap().disk;
            disk.log.clone_from(&log);
            disk.cluster_id.clone_from(&cluster_id);
            disk.membership = Some(membership.clone());
        }
        if membership.voters.len() < 2 * self.live(&membership.voters) {
            self.acknowledged.push(entry);
        }
    }

    /// Changes the membership if its log ID is the expected one, and both the old and the new voters have a
    /// quorum.
    pub(super) fn change_members(&mut self, expected: &str, change: impl FnOnce(&mut ModelMembership)) {
        let Some(slot) = self.leader_slot() else { return };
        let mut next = self.pvcs[&slot].disk.membership.clone().unwrap();
        if next.log_id != expected {
            return;
        }
        let can_commit = |members: &ModelMembership| members.voters.len() < 2 * self.live(&members.voters);
        let was_able = can_commit(&next);
        change(&mut next);
        if !next.voters.is_disjoint(&next.observers) {
            self.violations.push("an observer was promoted".to_owned());
            return;
        }
        let stays = self.leader.is_some_and(|leader| next.voters.contains(&leader));
        if !stays || !was_able || !can_commit(&next) {
            return;
        }
        next.log_id = format!("1-0-{}", self.number());
        self.pvcs.get_mut(&slot).unwrap().disk.membership = Some(next);
        self.write();
    }

    pub(super) fn transfer_leadership(&mut self, to: NodeId) {
        if self.running().any(|(_, disk)| disk.node == Some(to) && self.can_lead(disk)) {
            self.leader = Some(to);
        }
    }

    /// Bootstraps a cluster on the disk in a slot.
    pub(crate) fn bootstrap_cluster(&mut self, slot: u32, cluster_id: &str) {
        let name = holdfast_crds::names::pod(&self.desired.identity.name, slot);
        let entry = self.number();
        let disk = &mut self.pvcs.get_mut(&slot).unwrap().disk;
        let Some(node) = disk.node.filter(|_| disk.membership.is_none()) else { return };
        disk.cluster_id = Some(cluster_id.to_owned());
        disk.log.push(entry);
        disk.membership = Some(ModelMembership {
            log_id: format!("1-0-{entry}"),
            voters: [node].into(),
            names: [(node, name)].into(),
            ..ModelMembership::default()
        });
        self.cluster_ids.insert(cluster_id.to_owned());
        if self.cluster_ids.len() > 1 {
            self.violations.push(format!("a second cluster was begun: {:?}", self.cluster_ids));
        }
    }
}
