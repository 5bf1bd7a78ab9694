//! Watchers that resume after their last event, at the next node if their own has failed.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use holdfast_api::watch::EventId;
use holdfast_tests::harness::{EventStream, SentEvent, http_builder};
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::lockers;

/// A watcher treats its node as dead after this much silence. A pinned watcher waits longer.
const SILENCE_MAX: Duration = Duration::from_secs(5);
const SILENCE_MAX_ONLY: Duration = Duration::from_secs(60);
/// Timeout for opening a stream.
const OPEN_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);
/// Timeout for all streams to start.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The object of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WatchTarget {
    /// Keys with these prefixes, all when there is none.
    Keys(Vec<String>),
    Lock(usize),
    Session(usize),
}

/// The nodes that a watcher uses.
#[derive(Clone, Copy, Debug)]
pub(super) enum NodeAffinity {
    /// This node first, and any other when it fails.
    Any(usize),
    /// Only this node, whatever happens to it.
    Only(usize),
}

/// Where a watch starts.
#[derive(Clone, Copy, Debug)]
pub(super) enum StartPosition {
    Now,
    /// At this revision.
    From(u64),
}

/// The events that one watcher received.
#[derive(Debug)]
pub(super) struct Received {
    pub(super) name: String,
    pub(super) target: WatchTarget,
    /// It must receive every change after this revision.
    pub(super) since: u64,
    /// Revisions with their changes, in the order of arrival.
    pub(super) revisions: Vec<(u64, Vec<Value>)>,
    /// The revision up to which the stream has reported complete delivery.
    pub(super) up_to: u64,
    /// Whether the stream reported the end of the watched session.
    pub(super) is_over: bool,
    pub(super) resumptions: usize,
    /// Why it gave up, if it did.
    pub(super) broken: Option<String>,
}

/// The running watchers.
pub(super) struct WatcherPool {
    shared: Arc<WatcherContext>,
    goal: watch::Sender<Option<u64>>,
    tasks: JoinSet<Result<Received>>,
    count: usize,
}

struct WatcherContext {
    http: reqwest::Client,
    endpoints: Vec<String>,
    next_connection: AtomicU64,
    /// Open connections, each with its node.
    connections: Mutex<BTreeSet<(usize, u64)>>,
    began: watch::Sender<usize>,
}

impl WatcherPool {
    pub(super) fn new(endpoints: &[String]) -> Result<Self> {
        let http = http_builder().connect_timeout(Duration::from_secs(2)).build()?;
        let shared = Arc::new(WatcherContext {
            http,
            endpoints: endpoints.to_vec(),
            next_connection: AtomicU64::new(0),
            connections: Mutex::default(),
            began: watch::Sender::new(0),
        });
        Ok(Self { shared, goal: watch::Sender::new(None), tasks: JoinSet::new(), count: 0 })
    }

    pub(super) fn add(&mut self, target: WatchTarget, affinity: NodeAffinity, begin: StartPosition) {
        let name = format!("watcher {} of {target:?} at {affinity:?} from {begin:?}", self.count);
        self.count += 1;
        let received = Received {
            name,
            target,
            since: 0,
            revisions: Vec::new(),
            up_to: 0,
            is_over: false,
            resumptions: 0,
            broken: None,
        };
        let watcher = StressWatcher {
            shared: Arc::clone(&self.shared),
            affinity,
            begin,
            last: None,
            goal: self.goal.subscribe(),
            received,
        };
        self.tasks.spawn(watcher.work());
    }

    /// Waits until every watcher knows its start revision.
    pub(super) async fn all_began(&self) -> Result<()> {
        let mut began = self.shared.began.subscribe();
        let all = began.wait_for(|began| *began == self.count);
        tokio::time::timeout(BEGIN_TIMEOUT, all).await.context("not all watchers have begun")??;
        Ok(())
    }

    /// The open connections to a node.
    pub(super) fn connections(&self, node: usize) -> BTreeSet<u64> {
        let connections = self.shared.connections.lock().unwrap_or_else(PoisonError::into_inner);
        connections.iter().filter(|(of, _)| *of == node).map(|(_, connection)| *connection).collect()
    }

    /// Lets every watcher read up to `goal`, and returns the events that they received.
    pub(super) async fn finish(mut self, goal: u64, limit: Duration) -> Result<Vec<Received>> {
        self.goal.send_replace(Some(goal));
        let all = async {
            let mut received = Vec::new();
            while let Some(ended) = self.tasks.join_next().await {
                received.push(ended??);
            }
            anyhow::Ok(received)
        };
        tokio::time::timeout(limit, all).await.context("not all watchers have arrived")?
    }
}

struct StressWatcher {
    shared: Arc<WatcherContext>,
    affinity: NodeAffinity,
    begin: StartPosition,
    /// The id of the last event.
    last: Option<EventId>,
    goal: watch::Receiver<Option<u64>>,
    received: Received,
}

/// How a connection ended.
enum Disconnect {
    /// The watcher has received everything.
    Arrived,
    /// The watcher resumes on a new connection.
    Lost,
    /// The watcher cannot resume.
    Broken(String),
}

impl StressWatcher {
    async fn work(mut self) -> Result<Received> {
        let mut node = match self.affinity {
            NodeAffinity::Any(node) | NodeAffinity::Only(node) => node,
        };
        loop {
            match self.read(node).await? {
                Disconnect::Arrived => break,
                Disconnect::Lost => {}
                Disconnect::Broken(why) => {
                    self.received.broken = Some(why);
                    break;
                }
            }
            if let NodeAffinity::Any(_) = self.affinity {
                node = (node + 1) % self.shared.endpoints.len();
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(self.received)
    }

    fn url(&self, node: usize) -> String {
        let mut query = Vec::new();
        let path = match &self.received.target {
            WatchTarget::Keys(prefixes) => {
                query.extend(prefixes.iter().map(|prefix| format!("prefix={prefix}")));
                "/v1/namespaces/default/watch".to_owned()
            }
            WatchTarget::Lock(lock) => {
                format!("/v1/namespaces/default/locks/{}/events", lockers::lock(*lock))
            }
            WatchTarget::Session(session) => format!("/v1/sessions/{}/events", lockers::session(*session)),
        };
        if let StartPosition::From(revision) = self.begin {
            query.push(format!("from_revision={revision}"));
        }
        format!("{}{path}?{}", self.shared.endpoints[node], query.join("&"))
    }

    /// Reads at one node until the connection is lost.
    async fn read(&mut self, node: usize) -> Result<Disconnect> {
        let url = self.url(node);
        let last = self.last.map(|id| id.to_string());
        let opening = EventStream::open(&self.shared.http, &url, last.as_deref());
        let mut stream = match tokio::time::timeout(OPEN_MAX, opening).await {
            Err(_) | Ok(Err(_)) => return Ok(Disconnect::Lost),
            Ok(Ok(Ok(stream))) => stream,
            Ok(Ok(Err(rejected))) => {
                let status = rejected.status.as_u16();
                // 503 and 504 concern the node; any other status concerns the request.
                return Ok(if status == 503 || status == 504 {
                    Disconnect::Lost
                } else {
                    Disconnect::Broken(format!("refused after {last:?}: {rejected:?}"))
                });
            }
        };
        self.received.resumptions += usize::from(self.last.is_some());
        let _open = self.shared.open(node);
        let silence_max = match self.affinity {
            NodeAffinity::Any(_) => SILENCE_MAX,
            NodeAffinity::Only(_) => SILENCE_MAX_ONLY,
        };
        loop {
            if self.has_arrived() {
                return Ok(Disconnect::Arrived);
            }
            let next = tokio::select! {
                next = tokio::time::timeout(silence_max, stream.next()) => next,
                _ = self.goal.changed() => continue,
            };
            let event = match next {
                Err(_) | Ok(Err(_)) => return Ok(Disconnect::Lost),
                Ok(Ok(None)) if self.received.is_over => return Ok(Disconnect::Arrived),
                Ok(Ok(None)) => return Ok(Disconnect::Lost),
                Ok(Ok(Some(event))) => event,
            };
            if let Some(left) = self.note(&event)? {
                return Ok(left);
            }
        }
    }

    fn has_arrived(&self) -> bool {
        self.goal.borrow().is_some_and(|goal| goal <= self.received.up_to)
    }

    fn note(&mut self, event: &SentEvent) -> Result<Option<Disconnect>> {
        let id = event.id.as_deref().map(str::parse::<EventId>).transpose()?;
        match (event.kind.as_str(), id) {
            ("progress" | "change", Some(id)) => {
                if self.last.is_none() {
                    self.received.since = id.revision;
                    self.shared.began.send_modify(|began| *began += 1);
                }
                if event.kind == "change" {
                    let data: Value = event.parse()?;
                    let changes = data["changes"].as_array().cloned().context("no changes")?;
                    self.received.is_over |= changes.iter().any(|change| change["op"] == "session-ended");
                    self.received.revisions.push((id.revision, changes));
                }
                self.last = Some(id);
                self.received.up_to = id.revision;
                Ok(None)
            }
            ("error", None) => {
                let problem: Value = event.parse()?;
                match problem["resume"].as_str() {
                    Some(resume) => {
                        self.last = Some(resume.parse()?);
                        Ok(Some(Disconnect::Lost))
                    }
                    None => Ok(Some(Disconnect::Broken(format!("ended: {problem}")))),
                }
            }
            _ => bail!("{} received {event:?}", self.received.name),
        }
    }
}

/// Registers an open connection until it is dropped.
struct ConnectionGuard {
    shared: Arc<WatcherContext>,
    connection: (usize, u64),
}

impl WatcherContext {
    fn open(self: &Arc<Self>, node: usize) -> ConnectionGuard {
        let connection = (node, self.next_connection.fetch_add(1, Ordering::Relaxed));
        self.connections.lock().unwrap_or_else(PoisonError::into_inner).insert(connection);
        ConnectionGuard { shared: Arc::clone(self), connection }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let mut connections = self.shared.connections.lock().unwrap_or_else(PoisonError::into_inner);
        connections.remove(&self.connection);
    }
}
