//! The stages of a graceful shutdown.
//!
//! A running node that is out of service is closed in the same way: temporarily while its state is
//! known to be wrong (withdrawn), or permanently once it was removed from its cluster. An isolated
//! node is not closed, because it still serves stale reads, but it also sends its clients to other
//! nodes.

use tokio::sync::watch;

/// The stage of a node's shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DrainStage {
    /// The node serves normally.
    Serving,
    /// The node reports that it is not ready and transfers leadership. It still accepts requests.
    TransferringLeadership,
    /// The node rejects new requests and ends waiting ones.
    Closing,
}

/// Observes the shutdown stage. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Drain {
    stage: watch::Receiver<DrainStage>,
    withdrawn: watch::Receiver<bool>,
    removed: watch::Receiver<bool>,
    isolated: watch::Receiver<bool>,
    stalled: watch::Receiver<bool>,
    retired: watch::Receiver<bool>,
}

/// Advances the shutdown stage.
#[derive(Debug)]
pub struct DrainControl {
    stage: watch::Sender<DrainStage>,
}

/// Creates a drain in the stage [`DrainStage::Serving`], and its control.
pub fn drain() -> (DrainControl, Drain) {
    let (sender, stage) = watch::channel(DrainStage::Serving);
    // Without Raft a node is never withdrawn, removed, isolated, stalled or retired.
    let never = watch::Sender::new(false).subscribe();
    (
        DrainControl { stage: sender },
        Drain {
            stage,
            withdrawn: never.clone(),
            removed: never.clone(),
            isolated: never.clone(),
            stalled: never.clone(),
            retired: never,
        },
    )
}

impl DrainControl {
    /// Advances to a later stage. An earlier one is ignored.
    pub fn advance(&self, to: DrainStage) {
        self.stage.send_if_modified(|stage| {
            let later = *stage < to;
            *stage = (*stage).max(to);
            later
        });
    }
}

impl Drain {
    /// Returns this drain with a channel that closes the node while its state is known to be wrong.
    pub fn with_withdrawal(self, withdrawn: watch::Receiver<bool>) -> Self {
        Self { withdrawn, ..self }
    }

    /// Returns this drain with a channel that closes the node once it is removed from its cluster.
    pub fn with_removal(self, removed: watch::Receiver<bool>) -> Self {
        Self { removed, ..self }
    }

    /// Returns this drain with a channel that says whether the node is isolated.
    pub fn with_isolation(self, isolated: watch::Receiver<bool>) -> Self {
        Self { isolated, ..self }
    }

    /// Whether the node has had no contact with a leader, or as the leader with a quorum, for longer than an
    /// election takes.
    pub fn is_isolated(&self) -> bool {
        *self.isolated.borrow()
    }

    /// Waits until the node is isolated.
    pub async fn isolated(&self) {
        wait_until_set(self.isolated.clone()).await;
    }

    /// Returns this drain with a channel that says whether the node is stalled while others are not.
    pub fn with_stalls(self, stalled: watch::Receiver<bool>) -> Self {
        Self { stalled, ..self }
    }

    /// Whether the node is isolated or stalled, so that its state falls behind that of the others.
    pub fn is_behind(&self) -> bool {
        self.is_isolated() || *self.stalled.borrow()
    }

    /// Waits until the node is [behind](Self::is_behind).
    pub async fn behind(&self) {
        tokio::select! {
            () = self.isolated() => {}
            () = wait_until_set(self.stalled.clone()) => {}
        }
    }

    /// Returns this drain with a channel that says whether the cluster is retired.
    pub fn with_retirement(self, retired: watch::Receiver<bool>) -> Self {
        Self { retired, ..self }
    }

    /// Whether the cluster is retired. Its nodes then count as isolated too.
    pub fn is_retired(&self) -> bool {
        *self.retired.borrow()
    }

    /// Waits until the cluster is retired.
    pub async fn retired(&self) {
        wait_until_set(self.retired.clone()).await;
    }

    /// Whether the node is out of service until its state is replaced.
    pub fn is_withdrawn(&self) -> bool {
        *self.withdrawn.borrow()
    }

    /// Whether the node was removed from its cluster, which is permanent.
    pub fn is_removed(&self) -> bool {
        *self.removed.borrow()
    }

    /// Whether the node is shutting down.
    pub fn is_leaving(&self) -> bool {
        DrainStage::TransferringLeadership <= *self.stage.borrow()
    }

    /// Whether the node rejects new requests.
    pub fn is_closed(&self) -> bool {
        DrainStage::Closing <= *self.stage.borrow() || self.is_withdrawn() || self.is_removed()
    }

    /// Waits until the node rejects new requests.
    pub async fn closing(&self) {
        let mut stage = self.stage.clone();
        // A dropped control also means that the node is stopping.
        let exit = async { drop(stage.wait_for(|stage| DrainStage::Closing <= *stage).await) };
        tokio::select! {
            () = exit => {}
            () = wait_until_set(self.withdrawn.clone()) => {}
            () = wait_until_set(self.removed.clone()) => {}
        }
    }
}

/// Waits until the flag is set. Never returns if its sender is dropped first.
async fn wait_until_set(mut flag: watch::Receiver<bool>) {
    if flag.wait_for(|is_set| *is_set).await.is_err() {
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::watch;

    use super::drain;

    #[tokio::test]
    async fn withdrawal_closes_a_node_temporarily_and_removal_permanently() {
        let withdrawn = watch::Sender::new(false);
        let removed = watch::Sender::new(false);
        let (_control, drain) = drain();
        assert!(drain.closing().now_or_never().is_none(), "nobody said that it is out of service");
        let drain = drain.with_withdrawal(withdrawn.subscribe()).with_removal(removed.subscribe());
        assert!(!drain.is_closed());
        withdrawn.send_replace(true);
        drain.closing().await;
        assert!(drain.is_closed() && drain.is_withdrawn() && !drain.is_leaving());
        withdrawn.send_replace(false);
        assert!(!drain.is_closed());
        removed.send_replace(true);
        drain.closing().await;
        assert!(drain.is_closed() && drain.is_removed() && !drain.is_leaving());
    }
}
