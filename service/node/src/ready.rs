//! The readiness of a node: whether it should get requests, and the phase that its status shows.

use holdfast_api::cluster::Phase;
use holdfast_core::NodeId;
use holdfast_raft::{Handle, HealthProblem, Role, Status};
use holdfast_runtime::drain::Drain;

/// A follower that lacks more entries than this is not caught up.
const LAG_MAX: u64 = 1_000;

/// The facts that decide a node's readiness.
pub(crate) struct Readiness<'a> {
    status: &'a Status,
    /// Whether its state was proved wrong.
    is_withdrawn: bool,
    /// The leader, if it is this node or is in contact with it.
    pub(crate) leader: Option<NodeId>,
    has_lost_quorum: bool,
    is_removed: bool,
    stall: Option<HealthProblem>,
    lacks_fit_leader: bool,
    is_standby: bool,
}

impl<'a> Readiness<'a> {
    /// Collects them at one moment.
    pub(crate) fn new(handle: &Handle, status: &'a Status) -> Self {
        Self {
            status,
            is_withdrawn: handle.is_withdrawn(),
            leader: handle.leader_in_contact(status),
            has_lost_quorum: handle.has_lost_quorum(),
            is_removed: handle.is_removed(),
            stall: handle.stall(),
            lacks_fit_leader: handle.lacks_fit_leader(),
            is_standby: handle.is_standby(),
        }
    }

    /// Returns the node's phase.
    pub(crate) fn phase(&self) -> Phase {
        let status = self.status;
        // It stays ready without its primary, because that is when its reads are needed.
        if self.is_standby {
            let has_data = status.applied_index.is_some() && !self.is_withdrawn;
            return if has_data { Phase::Serving } else { Phase::Synchronizing };
        }
        if self.is_removed {
            return Phase::Removed;
        }
        if status.membership.members.is_empty() {
            return Phase::Waiting;
        }
        // A joining node first replays the memberships from before it was added.
        if !status.membership.members.contains_key(&status.node) {
            return Phase::Synchronizing;
        }
        if self.is_withdrawn {
            return Phase::Synchronizing;
        }
        match (status.role, self.leader) {
            (Role::Leader, _) if status.leading.is_none() => Phase::Synchronizing,
            (Role::Leader, _) if self.has_lost_quorum => Phase::NoQuorum,
            (Role::Leader, _) | (Role::Follower | Role::Learner, Some(_)) if self.stall.is_some() => {
                Phase::Synchronizing
            }
            (Role::Leader, _) => Phase::Serving,
            (Role::Follower | Role::Learner, Some(_)) if self.lag() > LAG_MAX => Phase::Synchronizing,
            (Role::Follower | Role::Learner, Some(_)) => Phase::Serving,
            (Role::Follower | Role::Learner | Role::Candidate | Role::Idle, _) => Phase::Electing,
        }
    }

    fn lag(&self) -> u64 {
        let known = self.status.committed_index.max(self.status.last_log_index).unwrap_or(0);
        known.saturating_sub(self.status.applied_index.unwrap_or(0))
    }

    /// Returns the reasons why the node should get no requests.
    pub(crate) fn unready(&self, drain: &Drain) -> Vec<String> {
        let mut reasons = Vec::new();
        if drain.is_leaving() {
            reasons.push("the node is shutting down".to_owned());
        }
        if let Some(fatal) = &self.status.fatal {
            reasons.push(format!("Raft has stopped: {fatal}"));
        }
        reasons.extend(self.stall.as_ref().map(|stall| format!("the node {}", stall.detail)));
        if self.lacks_fit_leader {
            reasons.push("the leader does not accept this node's calls".to_owned());
        }
        match self.phase() {
            Phase::Serving => {}
            Phase::Waiting => reasons.push("the node has not joined a cluster yet".to_owned()),
            Phase::Electing => reasons.push("the node has no contact with a leader".to_owned()),
            Phase::Synchronizing if self.is_standby => {
                reasons.push("the standby has not loaded the state of its primary yet".to_owned())
            }
            Phase::Synchronizing if self.is_withdrawn => reasons.push(
                "the node's state differs from that of a quorum; run `holdfast cluster rebuild`".to_owned(),
            ),
            Phase::Synchronizing if self.stall.is_some() => {}
            Phase::Synchronizing => {
                reasons.push("the node has not applied all committed entries yet".to_owned())
            }
            Phase::NoQuorum => reasons.push("the node is the leader but cannot reach a quorum".to_owned()),
            Phase::Removed => reasons.push(
                "the node was permanently removed from the cluster; restart it with an empty data directory \
                 to join as a new member"
                    .to_owned(),
            ),
        }
        reasons
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_api::cluster::Phase;
    use holdfast_core::{LeaderId, Member, NodeId, Term};
    use holdfast_raft::{Membership, Role, Status};

    use super::{LAG_MAX, Readiness};

    fn node(id: u64) -> NodeId {
        NodeId::new(id).unwrap()
    }

    /// A member of a cluster of two.
    fn member() -> Status {
        let members = BTreeMap::from([1, 2].map(|id| (node(id), Member::default())));
        Status { membership: Membership { members, ..Membership::default() }, ..Status::initial(node(1)) }
    }

    fn phase(status: &Status, has_lost_quorum: bool) -> Phase {
        Readiness {
            status,
            is_withdrawn: false,
            leader: status.leader,
            has_lost_quorum,
            is_removed: false,
            stall: None,
            lacks_fit_leader: false,
            is_standby: false,
        }
        .phase()
    }

    #[test]
    fn a_leader_serves_once_it_has_applied_the_first_entry_of_its_term() {
        let candidate = Status { role: Role::Candidate, ..member() };
        assert_eq!(phase(&candidate, false), Phase::Electing);
        let elected = Status { role: Role::Leader, leader: Some(node(1)), ..member() };
        assert_eq!(phase(&elected, false), Phase::Synchronizing);
        let leads = Status { leading: Some(LeaderId { term: Term(1), node: node(1) }), ..elected };
        assert_eq!(phase(&leads, false), Phase::Serving);
        assert_eq!(phase(&leads, true), Phase::NoQuorum);
    }

    #[test]
    fn a_follower_serves_once_it_has_applied_nearly_all_that_is_committed() {
        let follower = |applied| Status {
            leader: Some(node(2)),
            committed_index: Some(LAG_MAX + 10),
            applied_index: Some(applied),
            ..member()
        };
        assert_eq!(phase(&follower(9), false), Phase::Synchronizing);
        assert_eq!(phase(&follower(10), false), Phase::Serving);
        assert_eq!(phase(&Status { leader: None, ..follower(10) }, false), Phase::Electing);
    }
}
