//! Retires a cluster, so that a successor can take over its sessions.
//!
//! The successor gives every session a full TTL from its own start. That covers each keepalive that arrived before the
//! retirement was proposed, but no later one. A keepalive does not wait for a slow disk, so the applied state cannot tell the
//! leader when to stop: it stops before it proposes, and stays stopped until it knows the outcome. A later leader serves only
//! after it has applied all earlier entries.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_core::domain::{Applied, Command};
use holdfast_runtime::seeded_bugs::{SeededBug, active};

use crate::{Handle, ProposeError, ReadError};

/// The pause between two attempts to learn the outcome of a retirement.
const SETTLE_PAUSE: Duration = Duration::from_millis(100);

/// The number of retirements that this node has proposed, and whose outcome it does not know.
#[derive(Debug, Default)]
pub(crate) struct PendingRetirements(AtomicUsize);

impl Handle {
    /// Returns whether the cluster is retired, as far as this node has applied the log.
    pub fn is_retired(&self) -> bool {
        self.applied().operating.is_retired
    }

    /// Returns whether this node's cluster has a successor that no longer needs it, so that the node should get no requests.
    pub fn is_replaced(&self) -> bool {
        !self.is_standby() && self.lineage().succession.successor.as_ref().is_some_and(|it| !it.is_waiting)
    }

    /// Returns the rest of the quiet period, in milliseconds.
    pub fn quiet_remaining_ms(&self) -> u64 {
        self.applied().operating.quiet_until.ms_since(self.current_time())
    }

    pub(crate) fn check_not_retired(&self) -> Result<(), ReadError> {
        self.note_request();
        if self.is_retired() {
            return Err(ReadError::Retired);
        }
        if self.may_be_replaced() { Err(ReadError::NotLeading) } else { Ok(()) }
    }

    /// Checks that a command is possible in a cluster that is retired, or that may be about to learn of its successor.
    pub(crate) fn check_may_propose(&self, command: &Command) -> Result<(), ProposeError> {
        if self.is_retired() {
            return if command.works_when_retired() { Ok(()) } else { Err(ProposeError::Retired) };
        }
        // Any entry raises an older cluster to the floor, where it would no longer wait for a standby that it has not recorded.
        let may_precede_notice = if self.is_below_floor() {
            command.retires()
        } else {
            // The wait can show a rival's leases and tokens, and this cluster must allow for them before it ends.
            command.works_when_retired() || matches!(command, Command::Operate(_))
        };
        if may_precede_notice || !self.may_be_replaced() { Ok(()) } else { Err(ProposeError::NotLeading) }
    }

    /// Checks that this leader may promise a session more time.
    pub(crate) fn check_may_renew(&self) -> Result<(), ReadError> {
        // This is read first: the count falls only after the state has changed.
        let is_pending = self.inner.retirements.0.load(Ordering::SeqCst) > 0;
        self.check_not_retired()?;
        if is_pending && !active(SeededBug::RenewalDuringRetirement) {
            return Err(ReadError::NotLeading);
        }
        Ok(())
    }

    /// Proposes a command that may retire the cluster. Cancel-safe.
    pub async fn operate(&self, command: Command) -> Result<Applied, ProposeError> {
        if !command.retires() {
            return self.propose(command, None).await;
        }
        let (send, outcome) = tokio::sync::oneshot::channel();
        let handle = self.clone();
        tokio::spawn(async move {
            handle.inner.retirements.0.fetch_add(1, Ordering::SeqCst);
            let outcome = Box::pin(handle.propose(command, None)).await;
            let is_unknown = matches!(outcome, Err(ProposeError::Unknown { .. }));
            // The client may have gone.
            let _ = send.send(outcome);
            if is_unknown {
                Box::pin(handle.settle_retirement()).await;
            }
            handle.inner.retirements.0.fetch_sub(1, Ordering::SeqCst);
        });
        outcome.await.unwrap_or_else(|_| Err(ProposeError::Unknown { reason: "Raft has stopped".to_owned() }))
    }

    /// Waits until an entry behind the retirement is applied, or until this node no longer leads.
    async fn settle_retirement(&self) {
        while self.status().leading.is_some() && self.propose(Command::Tick, None).await.is_err() {
            tokio::time::sleep(SETTLE_PAUSE).await;
        }
    }
}
