//! A standby: a node that follows the committed log of another cluster, its primary, through the API port.
//!
//! | Module | Purpose |
//! |---|---|
//! | `poll` | Asks one member after another for the next entries. |
//! | `load` | Loads a member's state, at first and whenever the log does not reach back far enough. |
//! | `problem` | The reasons why it does not follow. |
//! | `primary` | The addresses of the primary, and the calls to it besides the polls. |
//! | `switch` | The requests that make it a member. |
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
mod switch;
mod takeover;

use std::sync::Arc;

use holdfast_api::operating::StandbyView;
use holdfast_api::succession::SuccessionView;
use holdfast_config::NodeConfig;
use holdfast_peer::PeerPool;
use holdfast_raft::Handle;
use holdfast_restore::successor_view;
use holdfast_runtime::drain::Drain;
use holdfast_runtime::tls::Tls;
use holdfast_storage::data_dir::DataDir;
use jiff::Timestamp;
use tokio::sync::{Mutex, OnceCell, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use self::primary::{configured_ca, own_trust};
use self::problem::Problem;
pub use self::start_over::{is_replaced_member, log_start_over};
use crate::view_of_predecessor;

/// Binds the ports that only a member has, or says why it cannot.
pub type BindPorts = Box<dyn Fn() -> Result<OpenPorts, String> + Send + Sync>;
/// Begins to serve on those ports. Dropping it closes them.
pub type OpenPorts = Box<dyn FnOnce() + Send>;

/// The parts of a node that its standby uses.
pub struct StandbyParts {
    pub config: Arc<NodeConfig>,
    pub data: Arc<DataDir>,
    pub raft: Handle,
    pub peers: PeerPool,
    pub drain: Drain,
    pub tls: Option<Tls>,
    pub bind_ports: BindPorts,
}

/// A node in its role as a standby. A member has one too, because it may have been a standby, or become one.
pub struct Standby {
    config: Arc<NodeConfig>,
    data: Arc<DataDir>,
    raft: Handle,
    peers: PeerPool,
    drain: Drain,
    tls: Option<Tls>,
    bind_ports: BindPorts,
    started: Instant,
    progress: watch::Sender<Progress>,
    /// The source of its secrets, once that is on disk.
    seed: OnceCell<[u8; 32]>,
    /// Held while the log or the state of a standby changes, and while it becomes a member.
    appending: Mutex<Appending>,
    /// Held during an administrator's request.
    switching: Mutex<()>,
    /// Cancelled once the node must start again.
    starts_over: CancellationToken,
}

/// The proof that nothing else appends to a standby's log.
#[derive(Default)]
struct Appending(());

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

impl Standby {
    pub fn new(StandbyParts { config, data, raft, peers, drain, tls, bind_ports }: StandbyParts) -> Self {
        Self {
            config,
            data,
            raft,
            peers,
            drain,
            tls,
            bind_ports,
            started: Instant::now(),
            progress: watch::Sender::default(),
            seed: OnceCell::new(),
            appending: Mutex::default(),
            switching: Mutex::default(),
            starts_over: CancellationToken::new(),
        }
    }

    /// Follows the primary, until this node is a member.
    pub async fn follow(self: Arc<Self>) {
        tokio::join!(
            Box::pin(poll::follow(Arc::clone(&self))),
            Box::pin(primary::find_promoted_standby(&self))
        );
    }

    /// Waits until the node must start again: as a new standby, or to refuse a primary that it may not copy.
    pub async fn must_start_over(&self) {
        self.starts_over.cancelled().await;
    }

    /// Returns the succession as this node's state and settings show it.
    pub fn succession_view(&self) -> SuccessionView {
        let succession = Arc::clone(&self.raft.lineage().succession);
        let mut view = SuccessionView::default();
        view.cluster_id = self.raft.cluster_id().unwrap_or_default();
        view.predecessors = succession.predecessors.iter().map(view_of_predecessor).collect();
        view.successor = succession.successor.as_ref().map(successor_view);
        view.standby = self.raft.is_standby();
        view.switching = self.switching.try_lock().is_err();
        view.access = self.config.access.mode.as_str().to_owned();
        view.client_cas = self.tls.as_ref().map(Tls::client_ca_fingerprints).unwrap_or_default();
        view.etcd_namespace = self.config.etcd.as_ref().map(|etcd| etcd.namespace.to_string());
        view.zookeeper_namespace =
            self.config.zookeeper.as_ref().map(|zookeeper| zookeeper.namespace.to_string());
        view
    }

    /// Remembers the sender of a notice, which a forced switch asks first.
    pub fn note_successor(&self, api: Option<String>) {
        self.progress.send_if_modified(|progress| {
            progress.notifier = api;
            false
        });
    }

    /// Makes the standby look for the successor of its primary at this API address too, even if it must give writes up for that.
    pub fn expect_to_join(&self, api: String, token: Option<String>) {
        self.progress.send_modify(|progress| {
            progress.promoted_standby = Some(api);
            progress.is_joining = true;
            progress.join_token = token;
        });
    }

    /// Makes this node use a token for its handover, and to retire its primary.
    fn use_primary_token(&self, token: Option<String>) {
        self.progress.send_modify(|progress| progress.primary_token = token);
    }

    pub(crate) fn primary_token(&self) -> Option<String> {
        self.progress.borrow().primary_token.clone()
    }

    pub fn view(&self) -> StandbyView {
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
    async fn catch_up(&self) {
        let now = Instant::now();
        // The channel cannot close, because this has its sender.
        drop(self.progress.subscribe().wait_for(|progress| Some(now) < progress.complete_at).await);
    }

    /// Records that this process has just found its primary ready to hand over, or out of service.
    fn expect_handover(&self) {
        self.progress.send_modify(|progress| progress.switch_began = Some(Instant::now()));
    }

    fn report(&self, problem: Option<Problem>) {
        self.progress.send_modify(|progress| progress.problem = problem);
    }
}
