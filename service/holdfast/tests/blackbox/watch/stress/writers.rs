//! Clients that write config keys through all nodes, and record the outcome of each write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use holdfast_tests::harness::http_builder;
use holdfast_tests::harness::openapi::send;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Prefixes of keys.
pub(super) const PREFIXES: usize = 20;
const WRITERS: usize = 9;
/// Additional writers during a burst.
const BURST_WRITERS: usize = 30;
/// Pause after a write, outside a burst.
const WRITE_INTERVAL: Duration = Duration::from_millis(25);
/// Timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The prefix with this number.
pub(super) fn prefix(number: usize) -> String {
    format!("p{number:02}/")
}

/// The effect of a write on one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeyEffect {
    Put(String),
    Delete,
}

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    /// It was acknowledged at this revision.
    At(u64),
    /// A delete was acknowledged, but whether the key existed is unknown.
    AtIfThere(u64),
    /// It may have been applied.
    Unknown,
}

/// One write to one key. No two put the same value.
#[derive(Clone, Debug)]
pub(super) struct KeyWrite {
    pub(super) key: String,
    pub(super) effect: KeyEffect,
    pub(super) outcome: WriteOutcome,
}

/// The running writers.
pub(super) struct KeyWriters {
    shared: Arc<WriterContext>,
    tasks: JoinSet<Result<Vec<KeyWrite>>>,
    seed: u64,
    count: usize,
    stop: CancellationToken,
}

struct WriterContext {
    http: reqwest::Client,
    endpoints: Vec<String>,
    last_revision: AtomicU64,
}

impl KeyWriters {
    pub(super) fn start(endpoints: &[String], seed: u64) -> Result<Self> {
        let http = http_builder().timeout(TIMEOUT).build()?;
        let shared =
            Arc::new(WriterContext { http, endpoints: endpoints.to_vec(), last_revision: AtomicU64::new(0) });
        let stop = CancellationToken::new();
        let mut writers = Self { shared, tasks: JoinSet::new(), seed, count: 0, stop: stop.clone() };
        writers.spawn(WRITERS, WRITE_INTERVAL, &stop);
        Ok(writers)
    }

    fn spawn(&mut self, count: usize, pace: Duration, stop: &CancellationToken) {
        for number in self.count..self.count + count {
            let writer = KeyWriter {
                shared: Arc::clone(&self.shared),
                number,
                random: StdRng::seed_from_u64(self.seed + number as u64),
                exists: BTreeMap::new(),
                written: Vec::new(),
                count: 0,
                pace,
            };
            self.tasks.spawn(writer.work(stop.clone()));
        }
        self.count += count;
    }

    /// Writes as fast as the cluster accepts, until the returned guard is dropped.
    pub(super) fn burst(&mut self) -> DropGuard {
        let stop = self.stop.child_token();
        self.spawn(BURST_WRITERS, Duration::ZERO, &stop);
        stop.drop_guard()
    }

    /// The newest revision that was acknowledged.
    pub(super) fn last_revision(&self) -> u64 {
        self.shared.last_revision.load(Ordering::Relaxed)
    }

    /// Stops the writers. Returns their writes and the final content of the store.
    pub(super) async fn finish(
        mut self,
        endpoints: &[String],
    ) -> Result<(Vec<KeyWrite>, BTreeMap<String, String>)> {
        self.stop.cancel();
        let mut written = Vec::new();
        while let Some(ended) = self.tasks.join_next().await {
            written.extend(ended??);
        }
        Ok((written, self.shared.state(endpoints).await?))
    }
}

impl WriterContext {
    /// Every key with its value, read from the leader.
    async fn state(&self, endpoints: &[String]) -> Result<BTreeMap<String, String>> {
        let mut state = BTreeMap::new();
        let mut cursor = String::new();
        loop {
            let url = format!("{}/v1/namespaces/default/config?values=true{cursor}", endpoints[0]);
            let page: Value = serde_json::from_slice(&send(self.http.get(&url)).await?.body)?;
            for item in page["items"].as_array().context("no items")? {
                let text = |name: &str| item[name].as_str().map(str::to_owned).context("an item without it");
                state.insert(text("key")?, text("value")?);
            }
            let Some(next) = page["next_cursor"].as_str() else { return Ok(state) };
            cursor = format!("&cursor={}", holdfast_api::path::segment(next));
        }
    }
}

struct KeyWriter {
    shared: Arc<WriterContext>,
    number: usize,
    random: StdRng,
    /// Whether each key exists, if that is known. No other client writes the keys of this writer.
    exists: BTreeMap<String, Option<bool>>,
    written: Vec<KeyWrite>,
    count: usize,
    /// Pause after a write.
    pace: Duration,
}

impl KeyWriter {
    async fn work(mut self, stop: CancellationToken) -> Result<Vec<KeyWrite>> {
        while !stop.is_cancelled() {
            match self.random.random_range(0..10) {
                0 => self.delete().await?,
                1 | 2 => self.put_several().await?,
                _ => self.put().await?,
            }
            tokio::time::sleep(self.pace).await;
        }
        Ok(self.written)
    }

    fn key(&mut self) -> String {
        format!("{}w{}", prefix(self.random.random_range(0..PREFIXES)), self.number)
    }

    fn value(&mut self) -> String {
        self.count += 1;
        format!("{}-{}", self.number, self.count)
    }

    async fn put(&mut self) -> Result<()> {
        let key = self.key();
        let value = self.value();
        let path = format!("/v1/namespaces/default/config/{key}");
        let outcome = self.send(Method::PUT, &path, Some(value.clone()), None).await?;
        self.note(key, KeyEffect::Put(value), outcome);
        Ok(())
    }

    /// Several keys of different prefixes at one revision.
    async fn put_several(&mut self) -> Result<()> {
        let count = self.random.random_range(2..5);
        let mut puts = BTreeMap::new();
        for _ in 0..count {
            puts.insert(self.key(), self.value());
        }
        let ops = puts.iter().map(|(key, value)| json!({"put": {"key": key, "value": value}}));
        let body = json!({"success": ops.collect::<Vec<_>>()});
        let outcome = self.send(Method::POST, "/v1/namespaces/default/txn", None, Some(body)).await?;
        for (key, value) in puts {
            self.note(key, KeyEffect::Put(value), outcome);
        }
        Ok(())
    }

    async fn delete(&mut self) -> Result<()> {
        let key = self.key();
        let there = self.exists.get(&key).copied().unwrap_or(Some(false));
        let path = format!("/v1/namespaces/default/config/{key}");
        let outcome = match (self.send(Method::DELETE, &path, None, None).await?, there) {
            // The key was absent, so the delete had no effect.
            (Some(WriteOutcome::At(_)), Some(false)) => None,
            (Some(WriteOutcome::At(revision)), None) => Some(WriteOutcome::AtIfThere(revision)),
            (outcome, _) => outcome,
        };
        self.note(key, KeyEffect::Delete, outcome);
        Ok(())
    }

    fn note(&mut self, key: String, effect: KeyEffect, outcome: Option<WriteOutcome>) {
        let Some(outcome) = outcome else { return };
        let exists = match (outcome, &effect) {
            (WriteOutcome::Unknown, _) => None,
            (WriteOutcome::At(_) | WriteOutcome::AtIfThere(_), KeyEffect::Put(_)) => Some(true),
            (WriteOutcome::At(_) | WriteOutcome::AtIfThere(_), KeyEffect::Delete) => Some(false),
        };
        self.exists.insert(key.clone(), exists);
        self.written.push(KeyWrite { key, effect, outcome });
    }

    /// Sends a write and returns its outcome, or `None` if it was definitely not applied.
    async fn send(
        &mut self,
        method: Method,
        path: &str,
        text: Option<String>,
        json: Option<Value>,
    ) -> Result<Option<WriteOutcome>> {
        let node = self.random.random_range(0..self.shared.endpoints.len());
        let mut request = self.shared.http.request(method, format!("{}{path}", self.shared.endpoints[node]));
        if let Some(text) = text {
            request = request.header("Content-Type", "text/plain").body(text);
        }
        if let Some(json) = json {
            request = request.json(&json);
        }
        let response = match send(request).await {
            Ok(response) => response,
            Err(error) if error.is_connect() => return Ok(None),
            Err(_) => return Ok(Some(WriteOutcome::Unknown)),
        };
        let status = response.status.as_u16();
        let revision = response.headers.get("revision").and_then(|value| value.to_str().ok());
        match (status, revision.and_then(|text| text.parse().ok())) {
            (200..300, Some(revision)) => {
                self.shared.last_revision.fetch_max(revision, Ordering::Relaxed);
                Ok(Some(WriteOutcome::At(revision)))
            }
            (503 | 429, _) => Ok(None),
            (500.., _) => Ok(Some(WriteOutcome::Unknown)),
            (_, _) => bail!("{path} returned {status}: {}", response.text()),
        }
    }
}
