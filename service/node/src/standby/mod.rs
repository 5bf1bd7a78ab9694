//! A standby: a node that follows the committed log of another cluster, its primary, through the API port.
//!
//! | Module | Purpose |
//! |---|---|
//! | `poll` | Asks one member after another for the next entries. |
//! | `load` | Loads a member's state, at first and whenever the log does not reach back far enough. |
//! | `problem` | The reasons why it does not follow. |
//! | `primary` | The addresses of the primary, and the calls to it besides the polls. |
//! | `checks` | The checks before a switch. |
//! | `takeover` | Makes it a member. |
//! | `start_over` | Makes a node of a replaced cluster a standby of the successor. |
//!
//! It is complete as of the time at which it *sent* a poll, once it has synced all entries up to that poll's read index.

mod checks;
mod load;
mod poll;
mod primary;
mod problem;
mod start_over;
mod takeover;

use holdfast_api::operating::StandbyView;
use jiff::Timestamp;
use tokio::sync::{Mutex, OnceCell, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use self::checks::Checks;
pub(crate) use self::poll::follow;
pub(crate) use self::primary::{
    configured_ca, contact_of_primary, find_promoted_standby, own_trust, primary_client, primary_endpoints,
    url_like,
};
use self::problem::Problem;
pub(crate) use self::start_over::{follow_successor, is_replaced_member, log_start_over};
use self::takeover::was_promoted;
pub(crate) use self::takeover::{become_member, take_over};

/// The progress of a standby.
pub(crate) struct Following {
    started: Instant,
    progress: watch::Sender<Progress>,
    /// The source of its secrets, once that is on disk.
    seed: OnceCell<[u8; 32]>,
    /// Held while the log or the state of a standby changes, and while it becomes a member.
    pub(crate) appending: Mutex<Appending>,
    /// Held during an administrator's request.
    pub(crate) switching: Mutex<()>,
    /// Cancelled once the node must start again: see [`crate::NodeEnd::StartsOver`].
    pub(crate) starts_over: CancellationToken,
}

/// The proof that nothing else appends to a standby's log.
#[derive(Default)]
pub(crate) struct Appending(());

#[derive(Default)]
struct Progress {
    /// The API address in the last notice that the primary is replaced. Anyone can send one, so it gets no token.
    notifier: Option<String>,
    /// The state has every write that the primary acknowledged before this time.
    complete_as_of: Option<Timestamp>,
    /// The same on the monotonic clock, unless it is from an earlier process.
    complete_at: Option<Instant>,
    /// It started with data. Without `complete_as_of`, that data may be of any age.
    is_resumed: bool,
    problem: Option<Problem>,
    /// The endpoint that it has last followed.
    endpoint: Option<String>,
    /// Whether it follows a successor of the cluster at its configured endpoints.
    follows_successor: bool,
    /// The API address of another standby whose cluster has replaced its primary.
    promoted_standby: Option<String>,
    /// Whether an administrator has asked it to join a successor.
    is_joining: bool,
    /// The token for that successor, if the request had one.
    join_token: Option<String>,
    /// An admin token of its primary, if a request for a switch had one.
    primary_token: Option<String>,
    /// The time at which this process asked for its takeover.
    switch_began: Option<Instant>,
}

impl Default for Following {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            progress: watch::Sender::default(),
            seed: OnceCell::new(),
            appending: Mutex::default(),
            switching: Mutex::default(),
            starts_over: CancellationToken::new(),
        }
    }
}

impl Following {
    /// Returns the time since this node's start.
    pub(crate) fn uptime(&self) -> std::time::Duration {
        self.started.elapsed()
    }

    /// Remembers the sender of a notice, which a forced switch asks first.
    pub(crate) fn note_successor(&self, api: Option<String>) {
        self.progress.send_if_modified(|progress| {
            progress.notifier = api;
            false
        });
    }

    /// Makes the standby look for the successor of its primary at this API address too, even if it must give writes up for that.
    pub(crate) fn expect_to_join(&self, api: String, token: Option<String>) {
        self.progress.send_modify(|progress| {
            progress.promoted_standby = Some(api);
            progress.is_joining = true;
            progress.join_token = token;
        });
    }

    /// Makes this node use a token for its handover, and to retire its primary.
    pub(crate) fn use_primary_token(&self, token: Option<String>) {
        self.progress.send_modify(|progress| progress.primary_token = token);
    }

    pub(crate) fn primary_token(&self) -> Option<String> {
        self.progress.borrow().primary_token.clone()
    }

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

    /// Records that this process has just found its primary ready to hand over, or out of service.
    pub(crate) fn expect_handover(&self) {
        self.progress.send_modify(|progress| progress.switch_began = Some(Instant::now()));
    }

    fn report(&self, problem: Option<Problem>) {
        self.progress.send_modify(|progress| progress.problem = problem);
    }
}
