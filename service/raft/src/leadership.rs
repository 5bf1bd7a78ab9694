//! Waits for a change of leader, and runs the jobs of a leader.
//!
//! The status changes several times for each group of entries. If every request in flight watched it, each change would wake them
//! all. So they wait for a signal that follows only the term and the leader.

use std::sync::Arc;

use holdfast_core::{LeaderId, NodeId};

use crate::{Handle, Status};

tokio::task_local! {
    /// The argument of [`Handle::only_in_term`].
    static BOUND_TERM: u64;
}

impl Status {
    /// Returns the parts that say who leads.
    pub const fn leadership(&self) -> (u64, Option<NodeId>, Option<LeaderId>) {
        (self.term, self.leader, self.leading)
    }
}

impl Handle {
    /// Waits for a condition that depends only on [`Status::leadership`], and returns the status that meets it.
    pub async fn wait_for_leadership(&self, condition: impl Fn(&Status) -> bool) -> Arc<Status> {
        loop {
            // Created before the check, so that it receives a signal that follows the check.
            let changed = self.inner.leadership_changed.notified();
            let status = self.status();
            if condition(&status) {
                return status;
            }
            changed.await;
        }
    }

    /// Resolves when the leader of a later term is known.
    pub async fn leader_replaced(&self, term: u64) {
        self.wait_for_leadership(|now| term < now.term && now.leader.is_some()).await;
    }

    /// Runs `job` once for each time that this node leads. Never returns.
    ///
    /// The job is dropped when the leadership ends, so it must be safe to drop at every await. It is [bound](Self::only_in_term) to
    /// its term, because it can run for a moment after the end.
    pub async fn while_leading<F: Future<Output = ()>>(&self, job: impl Fn(LeaderId) -> F) {
        loop {
            let elected = self.wait_for_leadership(|now| now.leading.is_some()).await.leading;
            let leader = elected.expect("the wait has checked it");
            let ended = || self.wait_for_leadership(|now| now.leading != elected);
            tokio::select! {
                // The job goes first, so that it can report a result that has just arrived.
                biased;
                () = Self::only_in_term(leader.term.0, job(leader)) => drop(ended().await),
                _ = ended() => {}
            }
        }
    }

    /// Runs `work` so that its proposals fail with [`ProposeError::NotLeading`](crate::ProposeError::NotLeading) in any other
    /// term. Tasks that it spawns are not restricted.
    pub fn only_in_term<F: Future>(term: u64, work: F) -> impl Future<Output = F::Output> {
        BOUND_TERM.scope(term, work)
    }

    /// Returns the term to which the running work is bound. Such work must not be passed on to another leader.
    pub fn bound_term() -> Option<u64> {
        BOUND_TERM.try_with(|term| *term).ok()
    }
}
