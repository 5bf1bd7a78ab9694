//! Writers and lock clients that use all nodes and record every acknowledgement.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use holdfast_api::ErrorCode;
use holdfast_api::claims::{ClaimRequest, ClaimView};
use holdfast_api::client::{Client, ClientError, WriteOptions};
use holdfast_api::config::WriteGuard;
use holdfast_api::sessions::SessionRequest;
use holdfast_tests::harness::{Polled, poll};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::durability::ack_log::{AckLog, AckedGrant, AckedWrite};

/// The namespace of all durability tests.
pub(super) const NAMESPACE: &str = "default";
/// Timeout of one attempt; longer than a failover.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout of a call that is bound to one node, which may be down.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than any scenario, so that no claim expires and every tombstone can be read at the end.
const SESSION_TTL_MS: u64 = 3_600_000;
/// How long a lock client waits in the queue.
const LOCK_WAIT_MS: u64 = 5_000;
/// Calls after which a client is rebuilt, so that it starts at its own node again after a failover.
const CALLS_PER_CLIENT: u32 = 50;
/// One in this many writes overwrites an existing key.
const WRITES_PER_OVERWRITE: u32 = 4;
/// Attempts to release one claim before the lock client fails.
const RELEASE_TRIES: usize = 10;
/// Timeout for the load to reach a goal.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// How the calls of a client are spread over the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LoadRouting {
    /// Each call goes through the next node, whether it is up or not.
    EveryNode,
    /// The client library fails over to a node that responds.
    FailOver,
}

/// The size of a load.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadOptions {
    /// Which nodes receive the calls.
    pub(super) route: LoadRouting,
    /// Clients that write config.
    pub(super) writers: u32,
    /// Clients that acquire and release locks, three to a lock.
    pub(super) lockers: u32,
    /// Pause of each client between two calls.
    pub(super) pace: Duration,
}

/// A running load. Dropping it ends its tasks.
pub(super) struct Load {
    acks: SharedAckLog,
    tasks: JoinSet<Result<()>>,
    stop: CancellationToken,
}

/// The log that all clients append to.
#[derive(Clone, Default)]
struct SharedAckLog(Arc<Mutex<AckLog>>);

impl SharedAckLog {
    fn with<T>(&self, access: impl FnOnce(&mut AckLog) -> T) -> T {
        access(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Counts of acknowledged operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AckCounts {
    /// Acknowledged writes.
    pub(super) writes: usize,
    /// Acknowledged grants.
    pub(super) grants: usize,
}

impl Load {
    /// Starts clients whose first choices are the endpoints in turn.
    pub(super) fn start(endpoints: &[String], options: LoadOptions) -> Self {
        let acks = SharedAckLog::default();
        let mut tasks = JoinSet::new();
        let stop = CancellationToken::new();
        for id in 0..options.writers + options.lockers {
            let endpoints = rotated(endpoints, id);
            let acks = acks.clone();
            let clients = Vec::new();
            let worker = LoadWorker { id, endpoints, options, acks, clients, calls: 0 };
            if id < options.writers {
                tasks.spawn(worker.write(stop.clone()));
            } else {
                tasks.spawn(worker.cycle_locks(stop.clone()));
            }
        }
        Self { acks, tasks, stop }
    }

    /// The operations acknowledged so far.
    pub(super) fn done(&self) -> AckCounts {
        self.acks.with(|all| AckCounts { writes: all.writes.len(), grants: all.grants.len() })
    }

    /// How many calls of each writer were acknowledged so far.
    pub(super) fn writes_by_worker(&self) -> Vec<u32> {
        self.acks.with(|all| all.writes_by_worker.clone())
    }

    /// Waits until the totals reach `goal`.
    pub(super) async fn reach(&mut self, goal: AckCounts) -> Result<()> {
        let what = format!("{goal:?} under load");
        let tasks = &mut self.tasks;
        let acks = &self.acks;
        poll(&what, PROGRESS_TIMEOUT, async || {
            // A client exits before it is stopped only if it found an error.
            if let Some(ended) = tasks.try_join_next() {
                return Polled::Ready(Err(anyhow::anyhow!("a client ended: {ended:?}")));
            }
            let done = acks.with(|all| AckCounts { writes: all.writes.len(), grants: all.grants.len() });
            if goal.writes <= done.writes && goal.grants <= done.grants {
                return Polled::Ready(Ok(()));
            }
            Polled::NotYet(format!("{done:?}; last errors {:?}", acks.with(|all| all.last_errors())))
        })
        .await?
    }

    /// Waits until the totals have grown by `by`.
    pub(super) async fn advance(&mut self, by: AckCounts) -> Result<()> {
        let now = self.done();
        self.reach(AckCounts { writes: now.writes + by.writes, grants: now.grants + by.grants }).await
    }

    /// Stops all clients after their current calls, and returns their log.
    pub(super) async fn finish(mut self) -> Result<AckLog> {
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended.context("a client panicked")??;
        }
        Ok(self.acks.with(std::mem::take))
    }
}

fn rotated(endpoints: &[String], by: u32) -> Vec<String> {
    let mut endpoints = endpoints.to_vec();
    if let Some(first) = usize::try_from(by).unwrap_or_default().checked_rem(endpoints.len()) {
        endpoints.rotate_left(first);
    }
    endpoints
}

struct LoadWorker {
    id: u32,
    endpoints: Vec<String>,
    options: LoadOptions,
    acks: SharedAckLog,
    /// One for each node, or one for all.
    clients: Vec<Client>,
    calls: u32,
}

impl LoadWorker {
    /// The client of the next call, and the node that it is bound to.
    fn client(&mut self) -> Result<(Client, Option<String>)> {
        self.calls += 1;
        if self.clients.is_empty() || self.calls.is_multiple_of(CALLS_PER_CLIENT) {
            self.clients = self.new_clients()?;
        }
        let turn = usize::try_from(self.calls)? % self.clients.len();
        let node = match self.options.route {
            LoadRouting::EveryNode => Some(self.endpoints[turn].clone()),
            LoadRouting::FailOver => None,
        };
        Ok((self.clients[turn].clone(), node))
    }

    fn new_clients(&self) -> Result<Vec<Client>> {
        let clients = match self.options.route {
            LoadRouting::EveryNode => self
                .endpoints
                .iter()
                .map(|endpoint| Client::builder([endpoint]).deadline(NODE_TIMEOUT).build())
                .collect::<Result<_, _>>()?,
            LoadRouting::FailOver => {
                vec![Client::builder(&self.endpoints).attempt_timeout(ATTEMPT_TIMEOUT).build()?]
            }
        };
        Ok(clients)
    }

    async fn write(mut self, stop: CancellationToken) -> Result<()> {
        let mut written = 0;
        while !stop.is_cancelled() {
            written += 1;
            let key = if written % WRITES_PER_OVERWRITE == 0 {
                format!("again/{}", self.id)
            } else {
                format!("once/{}/{written}", self.id)
            };
            let value = format!("{}-{written}", self.id);
            self.put(key, value, WriteOptions::default()).await?;
            tokio::time::sleep(self.options.pace).await;
        }
        Ok(())
    }

    async fn put(&mut self, key: String, value: String, options: WriteOptions) -> Result<()> {
        let (client, node) = self.client()?;
        let requested = Instant::now();
        let response = client.put_config(NAMESPACE, &key, value.clone(), "text/plain", &options).await;
        match response {
            Ok(response) => {
                let revision = response.value.mod_revision;
                let write = AckedWrite { key, value, revision };
                self.acks.with(|all| all.acknowledge_write(self.id, write, node));
            }
            // The holder's session is live and it used its own token, so this must not happen.
            Err(ClientError::Problem(problem)) if problem.code() == ErrorCode::StaleToken => {
                bail!("a write with guard {:?} was refused: {problem}", options.guard);
            }
            Err(error) => self.failed("put", requested, &error),
        }
        Ok(())
    }

    fn failed(&self, call: &str, requested: Instant, error: &ClientError) {
        let text = format!("{call} by client {} after {:?}: {error}", self.id, requested.elapsed());
        self.acks.with(|all| all.errors.push(text));
    }

    async fn cycle_locks(mut self, stop: CancellationToken) -> Result<()> {
        let session = format!("taker-{}", self.id);
        let request = SessionRequest { ttl_ms: Some(SESSION_TTL_MS), ..SessionRequest::default() };
        self.client()?.0.put_session(&session, &request).await.context("open a session")?;
        let lock = format!("lock-{}", self.id / 3);
        let mut claims = 0;
        while !stop.is_cancelled() {
            claims += 1;
            let claim = format!("claim-{}-{claims}", self.id);
            self.take(&lock, &claim, &session).await?;
            tokio::time::sleep(self.options.pace).await;
        }
        Ok(())
    }

    async fn take(&mut self, lock: &str, claim: &str, session: &str) -> Result<()> {
        let (client, _) = self.client()?;
        let request = ClaimRequest {
            session: Some(session.to_owned()),
            wait_ms: LOCK_WAIT_MS,
            ..ClaimRequest::default()
        };
        let requested = Instant::now();
        let response = client.put_claim(NAMESPACE, lock, claim, &request).await;
        let acked = Instant::now();
        let mut held = None;
        match response {
            Ok(response) => {
                let ClaimView::Held(view) = response.value else {
                    bail!("claim {claim} on {lock} returned {:?}", response.value)
                };
                held = Some(view.fencing_token);
            }
            Err(error) => self.failed("claim", requested, &error),
        }
        if let Some(token) = held {
            let guard = Some(WriteGuard::lock(lock, token));
            let options = WriteOptions { guard, ..WriteOptions::default() };
            self.put(format!("guarded/{lock}"), claim.to_owned(), options).await?;
        }
        let released = Instant::now();
        if let Some(token) = held {
            let lock = lock.to_owned();
            let claim = claim.to_owned();
            let grant = AckedGrant { lock, claim, token, requested, acked, released };
            self.acks.with(|all| all.grants.push(grant));
        }
        self.release(lock, claim).await
    }

    async fn release(&mut self, lock: &str, claim: &str) -> Result<()> {
        for _ in 0..RELEASE_TRIES {
            let (client, _) = self.client()?;
            let requested = Instant::now();
            match client.delete_claim(NAMESPACE, lock, claim).await {
                Ok(_) => return Ok(()),
                Err(error) => self.failed("release", requested, &error),
            }
        }
        bail!("claim {claim} on {lock} was not released in {RELEASE_TRIES} calls")
    }
}
