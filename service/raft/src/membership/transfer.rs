//! Leadership transfer.
//!
//! Once a transfer starts, the leader stops serving. If the successor does not take over, for instance because it has just
//! crashed, the leader campaigns again after an election timeout, and the next eligible voter is tried.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::NodeId;
use holdfast_core::membership::{Members, Step, StepRefusal, permit, successors};
use tokio::time::Instant;

use crate::handle::Handle;
use crate::membership::connectivity::{Connectivity, RankedSuccessors};
use crate::membership::{MembershipError, unknown};
use crate::status::Status;

/// How long a transfer may take in all.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one successor may take: it needs the log on its disk, and one election.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(1);

impl Handle {
    /// Transfers the leadership to a voter, the best one when none is named, and waits until it leads.
    ///
    /// # Errors
    /// [`MembershipError::Refused`] when the voter is not eligible, or died and another one took over; `PartlyConnected` when
    /// another voter reaches more of the cluster than the named one; `Unknown` when no voter took over in time.
    pub async fn transfer(&self, to: Option<NodeId>) -> Result<Status, MembershipError> {
        let Some((before, ranked)) = self.prepare_transfer(to).await? else {
            return Ok(Status::clone(&self.status()));
        };
        let order = match to {
            Some(to) => named_first(to, &ranked)?,
            None => ranked.iter().map(|(node, _)| *node).collect(),
        };
        let now = self.transfer_to_first(&before, &order).await?;
        check_new_leader(to, &now)
    }

    /// Transfers the leadership to the one of `wanted` that reaches the most voters, the earliest among equals.
    pub async fn transfer_to_one_of(&self, wanted: &[NodeId]) -> Result<(), MembershipError> {
        let Some((before, ranked)) = self.prepare_transfer(None).await? else { return Ok(()) };
        self.transfer_to_first(&before, &wanted_first(wanted, ranked)?).await.map(drop)
    }

    /// Returns the status before a transfer and at least one successor, or nothing when this node is to stay the leader.
    async fn prepare_transfer(
        &self,
        to: Option<NodeId>,
    ) -> Result<Option<(Arc<Status>, RankedSuccessors)>, MembershipError> {
        let decide =
            |_: &Status, members: &Members| Ok(first_eligible(to, &self.without_inconsistent(members))?);
        let (before, Some(node)) = self.permitted(decide).await? else { return Ok(None) };
        let ranked = self.ranked_successors().await;
        let now = self.status();
        if now.leading != before.leading {
            return Err(MembershipError::NotLeading);
        }
        if !now.membership.is_settled() {
            return Err(StepRefusal::ChangeInFlight.into());
        }
        if ranked.is_empty() {
            return Err(MembershipError::PartlyConnected(node));
        }
        Ok(Some((now, ranked)))
    }

    /// Transfers the leadership to each candidate in turn, until another node leads.
    ///
    /// # Errors
    /// `Unknown` when no candidate took over in time.
    pub(crate) async fn transfer_to_first(
        &self,
        before: &Status,
        candidates: &[NodeId],
    ) -> Result<Arc<Status>, MembershipError> {
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        let mut watch = self.watch_status();
        for (attempt, successor) in candidates.iter().copied().cycle().enumerate() {
            // This node serves again, which a second round would interrupt.
            let is_reelected = self.status().leading.is_some_and(|leading| before.term < leading.term.0);
            if is_reelected && candidates.len() <= attempt {
                break;
            }
            self.raft.trigger().transfer_leader(successor).await.map_err(unknown)?;
            let until = deadline.min(Instant::now() + SUCCESSOR_TIMEOUT + self.liveness().election_delay);
            let taken_over =
                watch.wait_for(|now| before.term < now.term && now.leader.is_some_and(|l| l != before.node));
            match tokio::time::timeout_at(until, taken_over).await {
                Ok(Ok(now)) => return Ok(now.clone()),
                Err(_) if Instant::now() < deadline => {
                    tracing::warn!(
                        %successor,
                        "leadership transfer to this voter timed out; trying the next one"
                    );
                }
                Ok(Err(_)) | Err(_) => break,
            }
        }
        Err(unknown("leadership transfer timed out: no voter became leader"))
    }
}

/// Returns the named voter, or else any other, if it responds and is caught up. Nothing when this node is to stay the leader.
fn first_eligible(to: Option<NodeId>, members: &Members) -> Result<Option<NodeId>, StepRefusal> {
    permit(Step::Transfer(to.unwrap_or(members.leader)), members)?;
    if let Some(node) = to.or_else(|| successors(members).first().copied()) {
        return Ok((node != members.leader).then_some(node));
    }
    let silent = members.voter_sets.iter().flatten().find(|node| **node != members.leader);
    silent.map_or(Ok(None), |node| Err(StepRefusal::NotCaughtUp { node: *node, lag: 0 }))
}

/// Orders the successors for a transfer to `to`. One that misses live voters is accepted only if no other one does better.
fn named_first(to: NodeId, ranked: &[(NodeId, Connectivity)]) -> Result<Vec<NodeId>, MembershipError> {
    let is_accepted = |connectivity: Connectivity| {
        connectivity == Connectivity::Unknown || ranked.iter().all(|(_, other)| connectivity <= *other)
    };
    if !ranked.iter().any(|(node, connectivity)| *node == to && is_accepted(*connectivity)) {
        return Err(MembershipError::PartlyConnected(to));
    }
    wanted_first(&[to], ranked.to_vec())
}

/// Orders the successors: first those that are `wanted`, by reach and then as given, and after them the others.
fn wanted_first(wanted: &[NodeId], mut ranked: RankedSuccessors) -> Result<Vec<NodeId>, MembershipError> {
    if let Some(node) = wanted.first()
        && !ranked.iter().any(|(node, _)| wanted.contains(node))
    {
        return Err(MembershipError::PartlyConnected(*node));
    }
    ranked.sort_by_key(|(node, connectivity)| {
        let position = wanted.iter().position(|wanted| wanted == node);
        (position.is_none(), *connectivity, position)
    });
    Ok(ranked.into_iter().map(|(node, _)| node).collect())
}

fn check_new_leader(to: Option<NodeId>, now: &Status) -> Result<Status, MembershipError> {
    match to {
        Some(node) if now.leader != to => Err(StepRefusal::NotCaughtUp { node, lag: 0 }.into()),
        Some(_) | None => Ok(now.clone()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use holdfast_core::NodeId;
    use holdfast_core::membership::{Members, StepRefusal};

    use super::{Connectivity, MembershipError, first_eligible, named_first, wanted_first};

    fn id(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    fn members(voters: u64, live: u64) -> Members {
        let nodes: BTreeSet<NodeId> = (1..=voters).map(id).collect();
        Members {
            leader: id(1),
            voter_sets: vec![nodes.clone()],
            nodes,
            committed: true,
            live: (1..=live).map(id).collect(),
            ..Members::default()
        }
    }

    #[test]
    fn the_named_voter_is_tried_before_the_other_eligible_ones() {
        let ranked = [4, 3, 2].map(|node| (id(node), Connectivity::All));
        assert_eq!(named_first(id(3), &ranked), Ok(vec![id(3), id(4), id(2)]));
        assert_eq!(first_eligible(None, &members(4, 4)), Ok(Some(id(4))));
        assert_eq!(first_eligible(Some(id(1)), &members(4, 4)), Ok(None));
    }

    #[test]
    fn a_named_voter_that_misses_others_leads_only_if_none_does_better() {
        let ranked =
            [(id(2), Connectivity::All), (id(3), Connectivity::Unknown), (id(4), Connectivity::Misses(1))];
        assert_eq!(named_first(id(3), &ranked), Ok(vec![id(3), id(2), id(4)]));
        assert_eq!(named_first(id(4), &ranked), Err(MembershipError::PartlyConnected(id(4))));
        assert_eq!(named_first(id(4), &ranked[2..]), Ok(vec![id(4)]));
        assert_eq!(named_first(id(5), &ranked), Err(MembershipError::PartlyConnected(id(5))));
    }

    #[test]
    fn of_several_wanted_voters_the_best_connected_one_leads() {
        let ranked =
            vec![(id(2), Connectivity::All), (id(3), Connectivity::All), (id(4), Connectivity::Misses(1))];
        assert_eq!(wanted_first(&[id(4), id(3)], ranked.clone()), Ok(vec![id(3), id(4), id(2)]));
        assert_eq!(wanted_first(&[id(3), id(2)], ranked.clone()), Ok(vec![id(3), id(2), id(4)]));
        assert_eq!(wanted_first(&[id(5)], ranked), Err(MembershipError::PartlyConnected(id(5))));
    }

    #[test]
    fn a_leader_stays_only_if_it_is_the_sole_voter() {
        assert_eq!(first_eligible(None, &members(1, 1)), Ok(None));
        let is_silent = StepRefusal::NotCaughtUp { node: id(2), lag: 0 };
        assert_eq!(first_eligible(None, &members(3, 1)), Err(is_silent.clone()));
        assert_eq!(first_eligible(Some(id(2)), &members(3, 1)), Err(is_silent));
        assert_eq!(first_eligible(Some(id(9)), &members(3, 3)), Err(StepRefusal::NotMember(id(9))));
    }
}
