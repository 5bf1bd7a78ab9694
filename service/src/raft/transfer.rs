//! Handing the leadership over.
//!
//! The consensus library stops a leader's work the moment it is told to hand over, and never lets it go on: from there on only
//! another leader ends the standstill. So a successor that does not take over, because it died at that very moment, is followed
//! by the next voter that was fit.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::NodeId;
use holdfast_core::membership::{Members, Step, StepRefusal, permit, successors};
use tokio::time::Instant;

use crate::raft::handle::Handle;
use crate::raft::membership::{MembershipError, unknown};
use crate::raft::status::Status;

/// How long a transfer may take in all.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one successor may take: it needs the log on its disk, and one election.
const SUCCESSION_PATIENCE: Duration = Duration::from_secs(1);

impl Handle {
    /// Hands the leadership to a voter, the best one when none is named, and waits until it leads.
    ///
    /// # Errors
    /// [`MembershipError::Refused`] when the voter is not fit, or died and another one took over; `Unknown` when nobody took
    /// over in time.
    pub(crate) async fn transfer(&self, to: Option<NodeId>) -> Result<Status, MembershipError> {
        let decide = |_: &Status, members: &Members| Ok(candidates(to, &self.fit_to_lead(members))?);
        let (led, candidates) = self.permitted(decide).await?;
        if candidates.is_empty() {
            return Ok(Status::clone(&led));
        }
        let now = self.hand_over(&led, &candidates).await?;
        taken_over_as_asked(to, &now)
    }

    /// Asks one voter after the other to lead, until another node than this one does.
    ///
    /// # Errors
    /// `Unknown` when nobody took over in time.
    pub(super) async fn hand_over(
        &self,
        led: &Status,
        candidates: &[NodeId],
    ) -> Result<Arc<Status>, MembershipError> {
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        let mut watch = self.watch_status();
        for successor in candidates.iter().copied().cycle() {
            self.raft.trigger().transfer_leader(successor).await.map_err(unknown)?;
            let until = deadline.min(Instant::now() + SUCCESSION_PATIENCE);
            let taken_over =
                watch.wait_for(|now| led.term < now.term && now.leader.is_some_and(|l| l != led.node));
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

/// Who is asked to lead, in this order; nobody when this node stays.
fn candidates(to: Option<NodeId>, members: &Members) -> Result<Vec<NodeId>, StepRefusal> {
    permit(Step::Transfer(to.unwrap_or(members.leader)), members)?;
    if to == Some(members.leader) {
        return Ok(Vec::new());
    }
    let mut fit = successors(members);
    // The sort is stable: the one that was named goes first, and the order of the others stays.
    fit.sort_by_key(|node| Some(*node) != to);
    let silent = members.voter_sets.iter().flatten().find(|node| **node != members.leader);
    match silent {
        Some(node) if fit.is_empty() => Err(StepRefusal::NotCaughtUp { node: *node, lag: 0 }),
        Some(_) | None => Ok(fit),
    }
}

fn taken_over_as_asked(to: Option<NodeId>, now: &Status) -> Result<Status, MembershipError> {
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

    use super::candidates;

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
    fn the_voter_that_is_named_is_asked_first_and_the_other_fit_ones_after_it() {
        assert_eq!(candidates(None, &members(4, 4)), Ok(vec![id(4), id(3), id(2)]));
        assert_eq!(candidates(Some(id(3)), &members(4, 4)), Ok(vec![id(3), id(4), id(2)]));
        assert_eq!(candidates(Some(id(1)), &members(4, 4)), Ok(vec![]));
    }

    #[test]
    fn a_leader_stays_only_when_nobody_else_votes() {
        assert_eq!(candidates(None, &members(1, 1)), Ok(vec![]));
        let is_silent = StepRefusal::NotCaughtUp { node: id(2), lag: 0 };
        assert_eq!(candidates(None, &members(3, 1)), Err(is_silent.clone()));
        assert_eq!(candidates(Some(id(2)), &members(3, 1)), Err(is_silent));
        assert_eq!(candidates(Some(id(9)), &members(3, 3)), Err(StepRefusal::NotMember(id(9))));
    }
}
