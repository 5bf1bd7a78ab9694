//! A standby: a node that follows the committed log of another cluster, its primary, through the API port.
//!
//! | Module | Purpose |
//! |---|---|
//! | `poll` | Asks one member after another for the next entries. |
//! | `load` | Loads a member's state, at first and whenever the log does not reach back far enough. |
//! | `problem` | The reasons why it does not follow. |
//!
//! It is complete as of the time at which it *sent* a poll, once it has synced all entries up to that poll's read index.

mod load;
mod poll;
mod problem;

use holdfast_api::operating::StandbyView;
use jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::poll::follow;
use self::problem::Problem;

/// The progress of a standby.
pub(crate) struct Following {
    started: Instant,
    progress: watch::Sender<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The state has every write that the primary acknowledged before this time.
    complete_as_of: Option<Timestamp>,
    /// The same on the monotonic clock, unless it is from an earlier process.
    complete_at: Option<Instant>,
    /// It started with data. Without `complete_as_of`, that data may be of any age.
    is_resumed: bool,
    problem: Option<Problem>,
}

impl Default for Following {
    fn default() -> Self {
        Self { started: Instant::now(), progress: watch::Sender::default() }
    }
}

impl Following {
    pub(crate) fn view(&self) -> StandbyView {
        let progress = self.progress.borrow();
        let age = |time| Timestamp::now().duration_since(time).try_into().unwrap_or_default();
        let lag = match (progress.complete_at, progress.complete_as_of) {
            (Some(at), _) => at.elapsed(),
            (None, Some(time)) => age(time),
            (None, None) if progress.is_resumed => age(Timestamp::UNIX_EPOCH),
            (None, None) => self.started.elapsed(),
        };
        let mut view = StandbyView::default();
        view.complete_as_of = progress.complete_as_of.map(|time| format!("{time:.3}"));
        view.lag_ms = u64::try_from(lag.as_millis()).unwrap_or(u64::MAX);
        view.cause = progress.problem.as_ref().map(|problem| problem.cause.to_owned());
        view.detail = progress.problem.as_ref().map(|problem| problem.detail.clone());
        view
    }

    /// Waits until the state has every write that the primary acknowledged before this call.
    pub(crate) async fn catch_up(&self) {
        let now = Instant::now();
        // The channel cannot close, because this has its sender.
        drop(self.progress.subscribe().wait_for(|progress| Some(now) < progress.complete_at).await);
    }

    fn report(&self, problem: Option<Problem>) {
        self.progress.send_modify(|progress| progress.problem = problem);
    }
}
