//! Waits until this node has applied a write, for the protocols whose clients then read its state.

use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_core::NodeId;
use holdfast_core::access::Requester;
use holdfast_core::domain::{Command, Success};
use serde::{Deserialize, Serialize};

use crate::service::attempts::Effect;
use crate::service::forward::{Lane, Operation};
use crate::service::request::AccessRequest;
use crate::service::route::Executor;
use crate::service::write::Propose;
use crate::service::{Caller, Result, Revised, Service, ServiceError};

/// The timeout for applying an entry that the leader has applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Proposes a command for another node, and returns a log index that includes it.
#[derive(Serialize, Deserialize)]
pub(super) struct ProposeForFollower {
    propose: Propose,
    follower: NodeId,
}

impl Operation for ProposeForFollower {
    type Output = (Revised<Success>, u64);

    fn effect_and_lane(&self) -> (Effect, Lane) {
        self.propose.effect_and_lane()
    }

    fn lane_from(&self, node: &Service) -> Lane {
        self.propose.lane_from(node)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        let applied_index = || leader.raft.applied().index.unwrap_or(0);
        // If the entry is the next one, the follower applies it at the same time as the leader.
        leader.raft.announce_commit_to(self.follower, applied_index() + 1);
        let applied = self.propose.execute(leader, requester).await?;
        // This is read after the leader has applied the entry, so it is at least the entry's index.
        let index = applied_index();
        leader.raft.announce_commit_to(self.follower, index);
        Ok((applied, index))
    }
}

impl Service {
    /// Executes a write, and waits until this node has applied it.
    pub(super) fn write_and_apply<'a>(
        &'a self,
        caller: &'a Caller,
        command: Command,
    ) -> BoxFuture<'a, Result<Revised<Success>>> {
        Box::pin(async move {
            let propose = Propose::new(command, None);
            let write = &ProposeForFollower { propose, follower: self.node_id() };
            let audited = self.authorize(caller, AccessRequest::Write(&write.propose.command)).await?;
            let _turn = caller.permit.turn_for_write(write.propose.command.sent_bytes()).await?;

            let written = self.route(caller, write.effect(), |executor| async move {
                match executor {
                    // The leader applies the entry before it responds, so there is no index to wait for.
                    Executor::Local(_) => Ok((self.call(caller, executor, &write.propose).await?, 0)),
                    Executor::Remote { .. } => self.call(caller, executor, write).await,
                }
            });
            let written = written.await;

            // The audit record comes before the wait, because the write has happened even if this node fails to apply it in time.
            let (applied, index) = match (&write.propose.command, &written) {
                (Command::Tree(tree), Ok((Revised { value: Success::Znodes(outcomes), .. }, _))) => {
                    audited.finish_znode_writes(tree, outcomes);
                    written?
                }
                _ => audited.finish_with(written, |(applied, _)| Some(applied.revision))?,
            };
            self.wait_applied(index).await?;
            Ok(applied)
        })
    }

    /// Proposes a command of this node itself, once, and waits until this node has applied it.
    pub(super) async fn propose_own_and_apply(&self, command: Command) -> Result<()> {
        let write = ProposeForFollower { propose: Propose::new(command, None), follower: self.node_id() };
        let (_, index) = self.on_leader_once(&write).await?;
        self.wait_applied(index).await
    }

    /// Waits until this node has applied every write that was acknowledged before this call.
    pub(super) async fn apply_committed(&self, caller: &Caller) -> Result<()> {
        let confirmed = self.route(caller, Effect::ReadOnly, |executor| self.read_index(caller, executor));
        self.wait_applied(confirmed.await?).await?;
        self.has_caught_up.store(true, std::sync::atomic::Ordering::SeqCst);
        Ok(())
    }

    pub(super) async fn wait_applied(&self, index: u64) -> Result<()> {
        if self.raft.wait_applied_for(index, APPLY_TIMEOUT).await && !self.raft.is_withdrawn() {
            return Ok(());
        }
        // The write may be committed, so the error must not say that nothing was changed or invite a retry.
        Err(ServiceError::unknown("this node lags behind the leader", false))
    }
}
