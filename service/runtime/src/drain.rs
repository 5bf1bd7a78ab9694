//! The stages of a graceful shutdown, and the [`Serving`] state that results from them and from the node's own state.

use tokio::sync::watch;

use crate::serving::{Serving, Work};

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

/// Observes the serving state. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Drain(watch::Receiver<State>);

/// Changes the serving state. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DrainControl(watch::Sender<State>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct State {
    stage: DrainStage,
    /// The state apart from the shutdown.
    running: Serving,
}

impl State {
    fn serving(self) -> Serving {
        let is_closing = self.stage == DrainStage::Closing && self.running.admits(Work::Request);
        if is_closing { Serving::Closing } else { self.running }
    }
}

/// Creates the drain of a member that serves, and its control.
pub fn drain() -> (DrainControl, Drain) {
    let (sender, receiver) = watch::channel(State { stage: DrainStage::Serving, running: Serving::Member });
    (DrainControl(sender), Drain(receiver))
}

impl DrainControl {
    /// Advances to a later stage. An earlier one is ignored.
    pub fn advance(&self, to: DrainStage) {
        self.change(|state| state.stage = state.stage.max(to));
    }

    /// Sets the state that the node has until it closes.
    pub fn publish(&self, running: Serving) {
        self.change(|state| state.running = running);
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        self.0.send_if_modified(|state| {
            let before = *state;
            change(state);
            before != *state
        });
    }
}

impl Drain {
    /// Returns the node's state.
    pub fn serving(&self) -> Serving {
        self.0.borrow().serving()
    }

    /// Returns whether the node admits such work now.
    pub fn admits(&self, work: Work) -> bool {
        self.serving().admits(work)
    }

    /// Waits until the node refuses such work, and returns the state in which it does.
    pub async fn refusal(&self, work: Work) -> Serving {
        let mut state = self.0.clone();
        let refusing = state.wait_for(|state| !state.serving().admits(work)).await;
        // A dropped control also means that the node is stopping.
        refusing.map_or(Serving::Closing, |state| state.serving())
    }

    /// Resolves once the node admits such work, or is stopping.
    pub async fn admission(&self, work: Work) {
        drop(self.0.clone().wait_for(|state| state.serving().admits(work)).await);
    }

    /// Whether the node is shutting down.
    pub fn is_leaving(&self) -> bool {
        DrainStage::TransferringLeadership <= self.0.borrow().stage
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::{DrainStage, Serving, Work, drain};

    #[tokio::test]
    async fn a_refusal_names_the_state_and_a_shutdown_does_not_hide_a_removal() {
        let (control, drain) = drain();
        assert!(drain.refusal(Work::Following).now_or_never().is_none());
        control.publish(Serving::Retired);
        assert_eq!(drain.refusal(Work::Following).await, Serving::Retired);
        assert!(drain.admits(Work::Request) && !drain.is_leaving());

        control.advance(DrainStage::Closing);
        assert_eq!(drain.refusal(Work::Request).await, Serving::Closing);
        control.publish(Serving::Removed);
        assert_eq!(drain.serving(), Serving::Removed);
    }
}
