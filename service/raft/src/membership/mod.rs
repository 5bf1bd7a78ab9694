//! Executes membership changes one at a time, and completes those that a crash interrupted.
//!
//! Each change adds or removes one voter, which takes one entry. A stored log can also have a change by joint consensus: one entry
//! with both voter sets, then one with only the new set. If such a leader crashes between them, the next one writes the second.

pub(crate) mod addresses;
pub(crate) mod connectivity;
pub(crate) mod level;
mod level_rules;
pub(crate) mod locations;
#[cfg(test)]
mod membership_test;
pub(crate) mod removal;
pub(crate) mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::membership::{Members, Step, StepRefusal, permit};
use holdfast_core::{Member, NodeId};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use openraft::ChangeMembers;
use openraft::errors::{
    ChangeMembershipError, ClientWriteError, InitializeError, PreconditionFailed, RaftError,
};
use openraft::raft::Precondition;
use tokio::time::Instant;

use crate::ReadError;
use crate::handle::{Handle, IN_FLIGHT_MAX};
use crate::membership::level::{LevelUnsupported, raft_leader_id};
use crate::state_machine::leader_of;
use crate::status::{Role, Status};
use crate::types::{LogId, Payload, TypeConfig};

/// The time after which the outcome of a change is reported as unknown. It allows for a slow disk.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a step waits for a member that has not acknowledged the leader since the step was requested.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(1);
/// The time after which a joint configuration written by the current leader counts as abandoned.
const JOINT_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The reason why a membership step failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// This node is not the leader. Nothing changed.
    #[error("this node is not the leader")]
    NotLeading,
    /// The membership differs from the one that the caller expects.
    #[error("membership has changed: it is {actual}, but the request expects {expected}")]
    Changed {
        /// The expected membership log id.
        expected: String,
        /// The current membership log id.
        actual: String,
    },
    /// The step is not safe at the moment.
    #[error("{0}")]
    Refused(#[from] StepRefusal),
    /// The node is a member with another name, role or address than the request to add it has.
    #[error("node {0} is already a member with a different name, role or address")]
    OtherMember(NodeId),
    /// The node is not connected well enough to lead.
    #[error("node {0} cannot connect to all voters that are up, so it cannot become the leader yet")]
    PartlyConnected(NodeId),
    /// The member is not at its new address, or still runs at its old one.
    #[error("{0}; nothing was changed")]
    Unverified(String),
    /// The node to add did not report its level.
    #[error("the leader must reach {name} on its peer port to check its cluster level: {cause}")]
    Unreachable { name: String, cause: String },
    /// The node to add lacks the cluster's level.
    #[error(transparent)]
    LevelUnsupported(#[from] LevelUnsupported),
    /// The node to add lacks encryption keys that the members use.
    #[error("the cluster is encrypted, and the --encryption-key-file of {name} lacks {keys}")]
    KeyMissing { name: String, keys: String },
    /// The node to add would store the leader's snapshot as it is.
    #[error(
        "the leader is still encrypting its files, and would send plaintext to a new member; wait with `holdfast cluster \
         encryption --wait`"
    )]
    HasPlaintext,
    /// The step may or may not take effect.
    #[error("{reason}")]
    Unknown {
        /// The cause.
        reason: String,
    },
}

pub(crate) fn unknown(reason: impl ToString) -> MembershipError {
    MembershipError::Unknown { reason: reason.to_string() }
}

impl From<ReadError> for MembershipError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeading | ReadError::NoQuorum | ReadError::Retired => Self::NotLeading,
            ReadError::NotReached { .. } | ReadError::Failed { .. } => unknown(error),
        }
    }
}

impl Handle {
    /// Bootstraps a cluster with this node as its only member. Does nothing if the node is already a member.
    ///
    /// # Errors
    /// [`MembershipError::Unknown`] when Raft fails.
    pub async fn initialize(&self, member: Member) -> Result<(), MembershipError> {
        let members = BTreeMap::from([(self.status().node, member)]);
        match self.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(unknown(error)),
        }
    }

    /// Adds a non-voter: a learner, or a permanent observer. Adding the same member again changes nothing.
    ///
    /// # Errors
    /// [`MembershipError`]; nothing has changed unless it is `Unknown`.
    pub async fn add_learner(
        &self,
        id: NodeId,
        member: Member,
        expected: &str,
    ) -> Result<(), MembershipError> {
        let status = self.leading()?;
        if status.membership.is_settled()
            && let Some(known) = status.membership.members.get(&id)
        {
            // A deposed leader does not know the current membership.
            self.confirm_even_if_retired().await?;
            return if *known == member { Ok(()) } else { Err(MembershipError::OtherMember(id)) };
        }
        let add = |_: &Status| ChangeMembers::AddNodes(BTreeMap::from([(id, member)]));
        self.change(Step::AddLearner(id), add, expected).await
    }

    /// Lets a caught-up learner vote. Promoting a voter changes nothing.
    pub async fn promote(&self, id: NodeId, expected: &str) -> Result<(), MembershipError> {
        let status = self.leading()?;
        if status.membership.is_settled() && status.membership.is_voter(id) {
            self.confirm_even_if_retired().await?;
            return Ok(());
        }
        let promote = |_: &Status| ChangeMembers::AddVoterIds(BTreeSet::from([id]));
        self.change(Step::Promote(id), promote, expected).await
    }

    /// Removes a member permanently. To remove itself, the leader transfers its leadership and leaves the removal to
    /// its successor.
    ///
    /// # Errors
    /// As [`Handle::add_learner`]; `NotLeading` after the leadership was transferred.
    pub async fn remove(&self, id: NodeId, expected: &str) -> Result<(), MembershipError> {
        if id == self.leading()?.node {
            let (status, _) =
                self.permitted(|status, members| check(Step::Remove(id), expected, status, members)).await?;
            return Err(match self.transfer(None).await {
                // Whatever the outcome of the transfer, the removal has not started.
                Ok(_) | Err(MembershipError::Unknown { .. }) => MembershipError::NotLeading,
                // No other voter can lead, so none counts as ready.
                Err(
                    MembershipError::Refused(StepRefusal::NotCaughtUp { .. })
                    | MembershipError::PartlyConnected(_),
                ) => {
                    let voters = status.membership.voters().len() - 1;
                    StepRefusal::WouldLoseQuorum { ready: 0, voters, needed: voters / 2 + 1 }.into()
                }
                Err(refused) => refused,
            });
        }
        let remove = |status: &Status| {
            let ids = BTreeSet::from([id]);
            if status.membership.is_voter(id) {
                ChangeMembers::RemoveVoters(ids)
            } else {
                ChangeMembers::RemoveNodes(ids)
            }
        };
        self.change(Step::Remove(id), remove, expected).await
    }

    pub(crate) fn leading(&self) -> Result<Arc<Status>, MembershipError> {
        let status = self.status();
        if status.leading.is_some() { Ok(status) } else { Err(MembershipError::NotLeading) }
    }

    /// Runs `decide` on this leader's view of the members, and returns its result with the status that it used. A
    /// member is live if it has acknowledged the leader since this call, and stores the entries that were committed before it.
    /// A rejection that an acknowledgement could lift
    /// is retried briefly.
    pub(crate) async fn permitted<T>(
        &self,
        decide: impl Fn(&Status, &Members) -> Result<T, MembershipError>,
    ) -> Result<(Arc<Status>, T), MembershipError> {
        let begun = Instant::now();
        let committed = self.applied().index;
        let deadline = begun + LIVENESS_TIMEOUT;
        // Get acknowledgements without waiting for the next scheduled heartbeat. Fails only during shutdown.
        let _ = self.raft.trigger().heartbeat().await;
        let mut watch = self.watch_status();
        loop {
            let status = watch.borrow_and_update().clone();
            if status.leading.is_none() {
                return Err(MembershipError::NotLeading);
            }
            match decide(&status, &self.members(&status, begun, committed)?) {
                Err(MembershipError::Refused(refusal)) if refusal.may_pass() && Instant::now() < deadline => {
                }
                decided => return decided.map(|decided| (status, decided)),
            }
            if let Ok(Err(_)) = tokio::time::timeout_at(deadline, watch.changed()).await {
                return Err(MembershipError::NotLeading);
            }
        }
    }

    /// Returns the input of the membership rules.
    fn members(
        &self,
        status: &Status,
        since: Instant,
        committed: Option<u64>,
    ) -> Result<Members, MembershipError> {
        let applied = self.applied().index;
        let in_force = status.membership.log_id.as_deref().and_then(parse_log_id);
        // The state lists a removed id only once the removing entry is applied.
        let is_applied = in_force.is_some_and(|id| Some(id.index()) <= applied);
        let removed = self.read(|view| view.removed_nodes())?.into_iter().collect();
        let mut observed = observed_members(status, since);
        if seeded_bugs::active(SeededBug::RemovalIgnoresLag) {
            observed.last_index = 0;
        } else {
            // Heartbeats need no disk, so only entries show that a member can help to commit.
            observed.live.retain(|node| committed <= status.matched.get(node).copied().flatten());
            // A quiet cluster has no entries. If most disks are impaired, changes must stay possible to replace them.
            let fit = &observed.live - &self.inner.health.impaired_members();
            let count = |voters: &BTreeSet<NodeId>| {
                voters.iter().filter(|node| **node == status.node || fit.contains(node)).count()
            };
            if observed.voter_sets.iter().all(|voters| voters.len() / 2 < count(voters)) {
                observed.live = fit;
            }
        }
        Ok(Members { committed: observed.committed && is_applied, removed, ..observed })
    }

    pub(crate) async fn change(
        &self,
        step: Step,
        change: impl FnOnce(&Status) -> ChangeMembers<NodeId, Member>,
        expected: &str,
    ) -> Result<(), MembershipError> {
        let (status, from) = self.permitted(|status, members| check(step, expected, status, members)).await?;
        let change = change(&status);
        let mut preconditions =
            vec![Precondition::LastMembershipLogId { last_membership_log_id: Some(from) }];
        let mut level_guard = None;
        if let ChangeMembers::AddNodes(nodes) = &change {
            level_guard = Some(self.check_joining(nodes).await?);
            // Another leader could raise the level.
            let leader = status.leading.ok_or(MembershipError::NotLeading)?;
            preconditions
                .push(Precondition::CommittedLeaderId { committed_leader_id: raft_leader_id(leader) });
        }
        if seeded_bugs::active(SeededBug::ChangeLeftHalfDone)
            && let ChangeMembers::AddVoterIds(added) = &change
        {
            let old = status.membership.voters();
            let new = &old | added;
            let joint = openraft::Membership::new(vec![old, new], status.membership.members.clone())
                .map_err(unknown)?;
            self.raft.append_membership(joint, Payload::Blank, []).await.map_err(unknown)?;
            seeded_bugs::die();
        }
        let mut _all_proposals = None;
        if seeded_bugs::active(SeededBug::ChangeStopsWrites) {
            let all = u32::try_from(IN_FLIGHT_MAX).unwrap_or(u32::MAX);
            _all_proposals = Some(self.inner.in_flight.acquire_many(all).await);
        }
        // Spawned, so that a caller that disconnects cannot leave the change half done.
        let changing = tokio::spawn({
            let raft = self.raft.clone();
            async move {
                let _level_guard = level_guard;
                raft.change_membership_if(change, false, preconditions).await
            }
        });
        let result = match tokio::time::timeout(CHANGE_TIMEOUT, changing).await {
            // The task continues until its entry is committed or discarded.
            Err(_) => return Err(unknown("timed out waiting for a quorum")),
            Ok(ended) => ended.map_err(unknown)?,
        };
        let done = match result {
            Ok(changed) => log_id_text(&changed.log_id),
            Err(RaftError::APIError(error)) => return Err(self.change_error(error, from, expected).await),
            Err(RaftError::Fatal(fatal)) => return Err(unknown(fatal)),
        };
        // Wait until the status shows the change, because the next step may follow immediately.
        let mut watch = self.watch_status();
        let seen =
            watch.wait_for(|now| now.membership.committed && now.membership.log_id.as_ref() == Some(&done));
        // The change is committed even if the status lags.
        let _ = tokio::time::timeout(JOINT_RETRY_DELAY, seen).await;
        Ok(())
    }

    /// Maps the error of a failed change. Only a rejection before the append proves that nothing changed.
    async fn change_error(
        &self,
        error: ClientWriteError<TypeConfig>,
        from: LogId,
        expected: &str,
    ) -> MembershipError {
        match error {
            ClientWriteError::ForwardToLeader(_)
            | ClientWriteError::PreconditionFailed(PreconditionFailed::CommittedLeaderIdMismatch {
                ..
            }) => {
                let membership =
                    self.raft.with_raft_state(|state| *state.membership_state.effective().log_id()).await;
                if membership.is_ok_and(|id| id == Some(from)) {
                    MembershipError::NotLeading
                } else {
                    unknown(
                        "leadership changed during the membership change; the next leader completes a change \
                         that has begun",
                    )
                }
            }
            ClientWriteError::PreconditionFailed(PreconditionFailed::LastMembershipLogIdMismatch {
                expected: Some(id),
                actual,
            }) if id == from => {
                let actual = actual.as_ref().map(log_id_text).unwrap_or_default();
                MembershipError::Changed { expected: expected.to_owned(), actual }
            }
            ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
            ) => StepRefusal::ChangeInFlight.into(),
            ClientWriteError::PreconditionFailed(_)
            | ClientWriteError::LogEntryDiscarded(_)
            | ClientWriteError::ChangeMembershipError(_) => unknown(error),
        }
    }

    /// Completes changes whose leader crashed between their two entries. Runs for the life of the node.
    pub async fn finish_joint_changes(self) {
        let mut watch = self.watch_status();
        loop {
            let Ok(found) = watch.wait_for(|now| is_half_done(now)).await.map(|now| now.clone()) else {
                return;
            };
            let id = found.membership.log_id.as_deref().and_then(parse_log_id);
            if id.as_ref().map(leader_of) == found.leading {
                // This leader wrote the joint entry, and normally completes the change within this delay.
                tokio::time::sleep(JOINT_RETRY_DELAY).await;
                if self.status().membership.log_id != found.membership.log_id {
                    continue;
                }
            }
            let preconditions =
                [Precondition::<TypeConfig>::LastMembershipLogId { last_membership_log_id: id }];
            let finish = ChangeMembers::AddVoterIds(BTreeSet::new());
            match self.raft.change_membership_if(finish, false, preconditions).await {
                Ok(_) => {
                    let membership = &found.membership.log_id;
                    tracing::info!(membership, "completed an interrupted membership change");
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot complete an interrupted membership change yet; retrying");
                    tokio::time::sleep(JOINT_RETRY_DELAY).await;
                }
            }
        }
    }
}

/// Returns the members as seen in the status alone, without reading the state. A member is live if it has acknowledged
/// the leader after `since`.
pub(crate) fn observed_members(status: &Status, since: Instant) -> Members {
    Members {
        leader: status.node,
        voter_sets: status.membership.voter_sets.clone(),
        nodes: status.membership.members.keys().copied().collect(),
        observers: status.membership.observers().collect(),
        committed: status.membership.committed,
        removed: BTreeSet::new(),
        last_index: status.last_log_index.unwrap_or(0),
        matched: status.matched.iter().map(|(node, index)| (*node, index.unwrap_or(0))).collect(),
        live: status.acked_since(since).collect(),
    }
}

/// Whether this node leads and finds a change whose first entry is committed and whose second one is missing.
fn is_half_done(status: &Status) -> bool {
    status.role == Role::Leader
        && status.leading.is_some()
        && status.membership.is_joint()
        && status.membership.committed
}

/// Checks a step against the expected membership and then against the rules. Returns the log id of the membership that
/// it changes.
pub(crate) fn check(
    step: Step,
    expected: &str,
    status: &Status,
    members: &Members,
) -> Result<LogId, MembershipError> {
    let changed = || MembershipError::Changed {
        expected: expected.to_owned(),
        actual: status.membership.log_id.clone().unwrap_or_default(),
    };
    if status.membership.log_id.as_deref() != Some(expected) {
        return Err(changed());
    }
    permit(step, members)?;
    parse_log_id(expected).ok_or_else(changed)
}

/// Formats a log id for clients.
pub(crate) fn log_id_text(id: &LogId) -> String {
    let leader = id.committed_leader_id();
    format!("{}-{}-{}", leader.term, leader.node_id, id.index())
}

/// The inverse of [`log_id_text`].
pub(crate) fn parse_log_id(text: &str) -> Option<LogId> {
    let mut parts = text.splitn(3, '-');
    let term = parts.next()?;
    let node = parts.next()?;
    let index = parts.next()?;
    Some(crate::types::log_id(term.parse().ok()?, node.parse().ok()?, index.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::{log_id_text, parse_log_id};

    #[test]
    fn a_membership_log_id_reads_back_from_its_text() {
        let text = "7-00000000000000ab-42";
        assert_eq!(log_id_text(&parse_log_id(text).unwrap()), text);
        for bad in ["", "7", "7-ab-42", "7-00000000000000ab-", "x-00000000000000ab-1"] {
            assert_eq!(parse_log_id(bad), None, "{bad}");
        }
    }
}
