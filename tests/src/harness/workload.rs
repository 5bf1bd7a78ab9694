//! Seeded concurrent clients that use all nodes and record into one history.
//!
//! Config clients read, write, compare-and-set and delete a few keys. Lock clients keep a session each, acquire and
//! release a few locks, and make guarded writes while they hold one. Writers only write, so the gaps between their
//! acknowledgements measure write outages. Writes carry no idempotency key, so an unknown outcome stays unknown.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::harness::client::{CallClient, CallScope};
use crate::harness::http::http_builder;
use crate::harness::recorder::Recorder;
use crate::history::{
    Call, CallRejection, CallResult, ClaimName, ClientId, Condition, Guard, History, Key, LockName, Outcome,
    SessionName, ValueId,
};

/// Attempts for one claim after an unknown outcome, before the client abandons the claim.
const REPLAYS_MAX: u32 = 20;
/// Pause after a node did not serve a call. Without it, a node that is down would flood the history with rejections.
const REJECTED_PAUSE: Duration = Duration::from_millis(20);
/// One in this many writes of a writer creates a new key, which is read back at the end. The others overwrite one key.
const WRITES_PER_NEW_KEY: u32 = 5;

/// The size and shape of a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkloadOptions {
    /// The seed of all client choices. It does not determine the cluster's responses.
    pub seed: u64,
    /// Clients that work on config.
    pub config_clients: u32,
    /// Clients that work on locks.
    pub lock_clients: u32,
    /// Clients that only write.
    pub writers: u32,
    /// The prefix of all key, lock, session and claim names, so that several workloads can use one cluster in turn.
    pub scope: String,
    /// Keys that the config clients share.
    pub keys: u32,
    /// Locks that the lock clients share; each guards a key of its own.
    pub locks: u32,
    /// Rounds of each client, unless stopped before. A config round is one call, a lock round several.
    pub rounds: u32,
    /// TTL of the lock clients' sessions.
    pub ttl_ms: u64,
    /// Attempts to end a session that may hold a lock. If all fail, the lock is held until the session expires.
    pub end_session_attempts: u32,
    /// Timeout of one call; longer than `wait_ms_max`.
    pub call_limit: Duration,
    /// Maximum wait for a lock.
    pub wait_ms_max: u64,
    /// Pause of a client after each call, which spreads the calls over the fault schedule.
    pub pace: Duration,
}

impl Default for WorkloadOptions {
    fn default() -> Self {
        Self {
            seed: 1,
            config_clients: 6,
            lock_clients: 6,
            writers: 0,
            scope: String::new(),
            keys: 4,
            locks: 2,
            rounds: 500,
            ttl_ms: 5_000,
            end_session_attempts: 1,
            call_limit: Duration::from_secs(5),
            wait_ms_max: 2_000,
            pace: Duration::ZERO,
        }
    }
}

impl WorkloadOptions {
    /// The ids of the clients that only write.
    pub fn writer_ids(&self) -> Range<u32> {
        let others = self.config_clients + self.lock_clients;
        others..others + self.writers
    }
}

/// The outcomes of a workload's operations, with which a test shows that it was not vacuous.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OperationCounts {
    /// All operations.
    pub operations: usize,
    /// Acknowledged writes.
    pub writes: usize,
    /// Acknowledged grants; a replayed one counts again.
    pub grants: usize,
    /// Rejections.
    pub refused: usize,
    /// Unknown outcomes.
    pub unknown: usize,
}

impl OperationCounts {
    /// Counts a history.
    pub fn of(history: &History) -> Self {
        let mut counts = Self { operations: history.operations.len(), ..Self::default() };
        for op in &history.operations {
            match &op.outcome {
                Outcome::Ok { answer: CallResult::Written { .. }, .. } => counts.writes += 1,
                Outcome::Ok { answer: CallResult::Held { .. }, .. } => counts.grants += 1,
                Outcome::Ok { .. } => {}
                Outcome::Refused { .. } => counts.refused += 1,
                Outcome::Unknown => counts.unknown += 1,
            }
        }
        counts
    }
}

/// A workload against given endpoints.
#[derive(Clone, Debug)]
pub struct Workload {
    options: WorkloadOptions,
    endpoints: Vec<String>,
    recorder: Recorder,
    writer_pools: Vec<reqwest::Client>,
    http: Option<reqwest::Client>,
    call_scope: CallScope,
}

impl Workload {
    /// Prepares clients for the base URLs `endpoints`; nothing is sent yet.
    pub fn new(options: WorkloadOptions, endpoints: Vec<String>) -> Self {
        Self {
            options,
            endpoints,
            recorder: Recorder::default(),
            writer_pools: Vec::new(),
            http: None,
            call_scope: CallScope::default(),
        }
    }

    /// Builds the HTTP client from `http`, for example with a CA and a token.
    pub fn with_http(self, http: reqwest::ClientBuilder) -> Result<Self> {
        Ok(Self { http: Some(http.timeout(self.options.call_limit).build()?), ..self })
    }

    /// Sets the namespace and the credential of all calls.
    #[must_use]
    pub fn with_call_scope(self, call_scope: CallScope) -> Self {
        Self { call_scope, ..self }
    }

    /// Gives the writers these connection pools, in order, instead of the one that all clients share.
    #[must_use]
    pub fn with_writer_pools(self, writer_pools: Vec<reqwest::Client>) -> Self {
        Self { writer_pools, ..self }
    }

    /// Runs all clients until their rounds are over or `stop` is cancelled; each completes its last call. Fails on the
    /// first response that violates the API.
    pub async fn run(&self, stop: &CancellationToken) -> Result<History> {
        let mut clients = JoinSet::new();
        let http =
            self.http.clone().map_or_else(|| http_builder().timeout(self.options.call_limit).build(), Ok)?;
        let writers = self.options.writer_ids();
        let mut writer_pools = self.writer_pools.iter();
        for id in 0..writers.end {
            let http = if writers.contains(&id) { writer_pools.next().unwrap_or(&http) } else { &http };
            let client = WorkloadClient {
                calls: CallClient::new(http.clone(), self.recorder.clone(), ClientId(id))
                    .with_scope(self.call_scope.clone()),
                options: self.options.clone(),
                endpoints: self.endpoints.clone(),
                rng: StdRng::seed_from_u64(self.options.seed ^ (u64::from(id) << 32)),
                id,
                values: 0,
                names: 0,
                known_revisions: BTreeMap::new(),
            };
            let stop = stop.clone();
            if id < self.options.config_clients {
                clients.spawn(client.work_on_config(stop));
            } else if writers.contains(&id) {
                clients.spawn(client.only_write(stop));
            } else {
                clients.spawn(client.work_on_locks(stop));
            }
        }
        while let Some(ended) = clients.join_next().await {
            ended.context("a client panicked")??;
        }
        Ok(self.recorder.history())
    }

    /// The recorder that all clients share.
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }
}

/// The outcome of an attempt to acquire a lock.
enum AcquireOutcome {
    Held(u64),
    Nothing,
    Unknown,
}

struct WorkloadClient {
    calls: CallClient,
    options: WorkloadOptions,
    endpoints: Vec<String>,
    rng: StdRng,
    id: u32,
    values: u32,
    names: u32,
    /// The last revision that this client saw of each key, for compare-and-set.
    known_revisions: BTreeMap<Key, u64>,
}

impl WorkloadClient {
    async fn work_on_config(mut self, stop: CancellationToken) -> Result<()> {
        for _ in 0..self.options.rounds {
            if stop.is_cancelled() {
                break;
            }
            let number = self.rng.random_range(0..self.options.keys);
            let key = self.key(&format!("key-{number}"));
            let call = self.config_call(key.clone());
            if let Outcome::Ok { answer, .. } = self.send(call).await? {
                self.remember(key, &answer);
            }
        }
        Ok(())
    }

    fn config_call(&mut self, key: Key) -> Call {
        let value = self.fresh_value();
        let known = self.known_revisions.get(&key).copied();
        match self.rng.random_range(0..100) {
            0..40 => Call::Read { key },
            40..65 => Call::Write { key, value, condition: Condition::Always, guard: None },
            65..90 => {
                let condition = known.map_or(Condition::Absent, Condition::Revision);
                Call::Write { key, value, condition, guard: None }
            }
            90..95 => Call::Delete { key, condition: Condition::Always },
            _ => Call::Delete { key, condition: known.map_or(Condition::Always, Condition::Revision) },
        }
    }

    fn remember(&mut self, key: Key, answer: &CallResult) {
        match answer {
            CallResult::Item { mod_revision, .. } | CallResult::Written { mod_revision } => {
                self.known_revisions.insert(key, *mod_revision);
            }
            CallResult::NoItem | CallResult::Deleted => {
                self.known_revisions.remove(&key);
            }
            CallResult::SessionOpen
            | CallResult::Renewed
            | CallResult::SessionEnded
            | CallResult::Held { .. }
            | CallResult::Released
            | CallResult::Lock { .. } => {}
        }
    }

    async fn only_write(mut self, stop: CancellationToken) -> Result<()> {
        let mut written_once = Vec::new();
        for round in 0..self.options.rounds {
            if stop.is_cancelled() {
                break;
            }
            let is_new = round.is_multiple_of(WRITES_PER_NEW_KEY);
            let name =
                if is_new { format!("once-{}-{round}", self.id) } else { format!("again-{}", self.id) };
            let key = self.key(&name);
            let value = self.fresh_value();
            self.send(Call::Write { key: key.clone(), value, condition: Condition::Always, guard: None })
                .await?;
            if is_new {
                written_once.push(key);
            }
        }
        for key in written_once {
            self.read_back(key).await?;
        }
        Ok(())
    }

    /// Retries a read until it succeeds. The checkers decide whether the result is correct.
    async fn read_back(&mut self, key: Key) -> Result<()> {
        for _ in 0..REPLAYS_MAX {
            if matches!(self.send_at_once(Call::Read { key: key.clone() }).await?, Outcome::Ok { .. }) {
                return Ok(());
            }
        }
        bail!("key {key} could not be read in {REPLAYS_MAX} calls")
    }

    async fn work_on_locks(mut self, stop: CancellationToken) -> Result<()> {
        let mut session = None;
        for _ in 0..self.options.rounds {
            if stop.is_cancelled() {
                break;
            }
            let live = match session.take() {
                Some(live) => live,
                None => match self.open_session().await? {
                    Some(opened) => opened,
                    None => continue,
                },
            };
            if self.lock_round(&live).await? {
                session = Some(live);
            }
        }
        if let Some(session) = session {
            self.send(Call::EndSession { session }).await?;
        }
        Ok(())
    }

    async fn open_session(&mut self) -> Result<Option<SessionName>> {
        let session = SessionName::new(self.fresh_name("session"));
        let ttl_ms = self.options.ttl_ms;
        let outcome = self.send(Call::OpenSession { session: session.clone(), ttl_ms }).await?;
        Ok(matches!(outcome, Outcome::Ok { .. }).then_some(session))
    }

    /// Renews the session, then acquires, uses and releases a lock. Returns false if the session may have ended.
    async fn lock_round(&mut self, session: &SessionName) -> Result<bool> {
        if !matches!(self.send(Call::KeepAlive { session: session.clone() }).await?, Outcome::Ok { .. }) {
            // The renewal failed or its outcome is unknown. End the session so that it holds nothing.
            self.send(Call::EndSession { session: session.clone() }).await?;
            return Ok(false);
        }
        let number = self.rng.random_range(0..self.options.locks);
        let lock = LockName::new(format!("{}lock-{number}", self.options.scope));
        if self.rng.random_bool(0.1) {
            self.send(Call::LookAtLock { lock: lock.clone() }).await?;
        }
        let claim = ClaimName::new(self.fresh_name("claim"));
        let is_clean = match self.acquire(&lock, &claim, session).await? {
            AcquireOutcome::Held(token) => {
                self.use_lock(&lock, token).await?;
                // Occasionally the lock is released only by ending the session.
                !self.rng.random_bool(0.05) && self.release(&lock, &claim).await?
            }
            AcquireOutcome::Nothing => true,
            AcquireOutcome::Unknown => self.release(&lock, &claim).await?,
        };
        if !is_clean {
            for _ in 0..self.options.end_session_attempts {
                if let Outcome::Ok { .. } = self.send(Call::EndSession { session: session.clone() }).await? {
                    break;
                }
            }
        }
        Ok(is_clean)
    }

    /// Retries with the same claim id until the outcome is definite.
    async fn acquire(
        &mut self,
        lock: &LockName,
        claim: &ClaimName,
        session: &SessionName,
    ) -> Result<AcquireOutcome> {
        let tries = self.rng.random_bool(0.5);
        let wait_ms = if tries { 0 } else { self.rng.random_range(1..=self.options.wait_ms_max.max(1)) };
        let call =
            Call::Acquire { lock: lock.clone(), claim: claim.clone(), session: session.clone(), wait_ms };
        let mut is_open = false;
        for _ in 0..REPLAYS_MAX {
            match self.send(call.clone()).await? {
                Outcome::Ok { answer: CallResult::Held { token }, .. } => {
                    return Ok(AcquireOutcome::Held(token));
                }
                Outcome::Refused { refusal: CallRejection::NotServed { .. }, .. } if is_open => {}
                // An earlier request may still be in flight, and the rejection of this one does not cancel it.
                Outcome::Ok { .. } | Outcome::Refused { .. } if is_open => {
                    return Ok(AcquireOutcome::Unknown);
                }
                Outcome::Ok { .. } | Outcome::Refused { .. } => return Ok(AcquireOutcome::Nothing),
                Outcome::Unknown => is_open = true,
            }
        }
        Ok(AcquireOutcome::Unknown)
    }

    /// Retries a release until it is acknowledged, and returns whether it was.
    async fn release(&mut self, lock: &LockName, claim: &ClaimName) -> Result<bool> {
        let call = Call::Release { lock: lock.clone(), claim: claim.clone() };
        for _ in 0..REPLAYS_MAX {
            if matches!(self.send(call.clone()).await?, Outcome::Ok { .. }) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn use_lock(&mut self, lock: &LockName, token: u64) -> Result<()> {
        for _ in 0..self.rng.random_range(0..3) {
            let guard = Some(Guard { lock: lock.clone(), token });
            let key = Key::new(format!("of-{lock}"));
            let value = self.fresh_value();
            self.send(Call::Write { key, value, condition: Condition::Always, guard }).await?;
        }
        Ok(())
    }

    async fn send(&mut self, call: Call) -> Result<Outcome> {
        let outcome = self.send_at_once(call).await?;
        if !self.options.pace.is_zero() {
            tokio::time::sleep(self.options.pace).await;
        }
        Ok(outcome)
    }

    async fn send_at_once(&mut self, call: Call) -> Result<Outcome> {
        let endpoint = self.endpoints.choose(&mut self.rng).context("a workload needs an endpoint")?;
        let outcome = self.calls.send(endpoint, call).await?;
        if matches!(&outcome, Outcome::Refused { refusal: CallRejection::NotServed { .. }, .. }) {
            tokio::time::sleep(REJECTED_PAUSE).await;
        }
        Ok(outcome)
    }

    fn key(&self, name: &str) -> Key {
        Key::new(format!("{}{name}", self.options.scope))
    }

    fn fresh_value(&mut self) -> ValueId {
        self.values += 1;
        ValueId(u64::from(self.id) << 32 | u64::from(self.values))
    }

    fn fresh_name(&mut self, kind: &str) -> String {
        self.names += 1;
        let WorkloadOptions { scope, seed, .. } = &self.options;
        format!("{scope}{kind}-{seed}-{}-{}", self.id, self.names)
    }
}
