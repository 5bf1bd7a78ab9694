//! The commands of `clients/DRIVER.md` for the Rust client.

mod interruptions;
mod live;
mod worker;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use holdfast_api::ErrorCode;
use holdfast_api::client::{
    Client, ClientError, ConfigError, LiveConfig, LockGuard, LockRequest, Lost, Session, TxnOptions, Watch,
    WatchError, WatchItem, WriteCondition, WriteOptions,
};
use holdfast_api::config::{ConfigItem, ETag, WriteGuard};
use holdfast_api::query::{Initial, ReadQuery, WatchQuery};
use holdfast_api::watch::Change;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Default, Deserialize)]
#[serde(default)]
struct DriverCommand {
    op: String,
    lock: String,
    inner: Option<String>,
    key: String,
    value: String,
    token: u64,
    if_revision: Option<u64>,
    ttl_ms: u64,
    wait_ms: u64,
    forever: bool,
    also: Vec<String>,
    session: Option<String>,
    lock_delay_ms: u64,
    shared: bool,
    min_hold_ms: u64,
    max_hold_ms: u64,
    cancel_ms: Option<u64>,
    keep_sessions: bool,
    worker: String,
    rounds: u64,
    work_ms: u64,
    cleanup_ms: u64,
    seed: u64,
    prefixes: Vec<String>,
    release: Option<String>,
    cache: Option<PathBuf>,
    reject: Option<String>,
    health_file: Option<PathBuf>,
}

struct RustDriver {
    client: Client,
    locks: BTreeMap<String, LockGuard>,
    sessions: BTreeMap<String, Session>,
    watch: Option<Box<Watch<Change>>>,
    live: Option<LiveConfig<Value>>,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    let client = Client::from_environment()?;
    let mut driver =
        RustDriver { client, locks: BTreeMap::new(), sessions: BTreeMap::new(), watch: None, live: None };
    // This thread may block, because the client's tasks run on the workers.
    for line in std::io::stdin().lines() {
        let result = Box::pin(driver.execute(&serde_json::from_str(&line?)?)).await?;
        writeln!(std::io::stdout(), "{result}")?;
    }
    Ok(())
}

/// Waits for the loss of the lock, and names its reason.
async fn reason(guard: &LockGuard) -> &'static str {
    match guard.lost().await {
        Lost::LeaseRanOut => "deadline",
        Lost::GivenUp if guard.is_overdue() => "deadline",
        Lost::SessionEnded | Lost::ClaimEnded => "revoked",
        Lost::GivenUp => "closed",
    }
}

impl RustDriver {
    fn request(&self, lock: &str, command: &DriverCommand) -> LockRequest {
        let wait = if command.forever { Duration::MAX } else { Duration::from_millis(command.wait_ms) };
        let mut request = self
            .client
            .lock(self.client.default_namespace(), lock)
            .also(&command.also)
            .ttl(Duration::from_millis(command.ttl_ms))
            .wait(wait)
            .min_hold(Duration::from_millis(command.min_hold_ms));
        if let Some(session) = command.session.as_ref().and_then(|name| self.sessions.get(name)) {
            request = request.session(session);
        }
        if command.max_hold_ms > 0 {
            request = request.max_hold(Duration::from_millis(command.max_hold_ms));
        }
        if command.shared { request.shared() } else { request }
    }

    async fn execute(&mut self, command: &Value) -> Result<Value> {
        self.dispatch(DriverCommand::deserialize(command)?).await.or_else(|error| {
            let code = if let Some(error) = error.downcast_ref::<ClientError>() {
                error.code()
            } else if let Some(error) = error.downcast_ref::<WatchError>() {
                error.code()
            } else if let Some(error) = error.downcast_ref::<ConfigError>() {
                if let ConfigError::Request(error) = error { error.code() } else { None }
            } else {
                return Err(error);
            };
            Ok(json!({ "error": { "code": code.map_or("", ErrorCode::as_str), "message": error.to_string() } }))
        })
    }

    async fn dispatch(&mut self, command: DriverCommand) -> Result<Value> {
        let request = self.request(&command.lock, &command);
        let lock = command.lock.clone();
        Ok(match command.op.as_str() {
            "session" => {
                let builder = self.client.session(Duration::from_millis(command.ttl_ms));
                let session =
                    builder.lock_delay(Duration::from_millis(command.lock_delay_ms)).start().await?;
                let result = json!({ "id": session.id() });
                self.sessions.insert(command.session.context("no name")?, session);
                result
            }
            "end_session" => {
                self.sessions[&command.session.context("no name")?].clone().end().await?;
                json!({})
            }
            "lock" => {
                let limit = command.cancel_ms.map_or(Duration::MAX, Duration::from_millis);
                let Ok(held) = tokio::time::timeout(limit, request.acquire()).await else {
                    return Ok(json!({ "cancelled": true }));
                };
                self.locks.insert(lock.clone(), held?);
                json!({ "token": self.locks[&lock].fencing_token() })
            }
            "held" => json!({ "held": self.locks.get(&lock).is_some_and(LockGuard::is_held) }),
            "holding" => {
                let held = self.locks.iter().filter(|(_, guard)| guard.is_held());
                json!({ "locks": held.map(|(name, _)| name).collect::<Vec<_>>() })
            }
            "lost" => json!({ "reason": reason(&self.locks[&lock]).await }),
            "downgrade" => {
                self.locks[&lock].downgrade().await?;
                json!({})
            }
            "work" => {
                worker::start(request, command)?;
                json!({})
            }
            "nest" => {
                let outer = request.acquire().await?;
                let inner =
                    self.request(command.inner.as_ref().unwrap_or(&command.lock), &command).acquire().await;
                outer.release().await?;
                inner?.release().await?;
                json!({})
            }
            "interrupt" => {
                let requests: Vec<_> =
                    (0..10).map(|at| self.request(&format!("{lock}/{at}"), &command)).collect();
                json!({ "interrupted": interruptions::run(&requests, command.rounds, command.seed).await })
            }
            "live" => {
                self.live = Some(live::start(&self.client, command).await?);
                json!({})
            }
            "config" => {
                let live = self.live.as_ref().context("no live config")?;
                json!({ "config": *live.get(), "follow_error": live.follow_error() })
            }
            "end_live" => {
                self.live.take().context("no live config")?.close().await;
                json!({})
            }
            // A Rust program has only its sessions and guards to close.
            "close" => {
                for session in std::mem::take(&mut self.sessions).into_values() {
                    if !command.keep_sessions {
                        session.end().await?;
                    }
                }
                for guard in std::mem::take(&mut self.locks).into_values() {
                    if command.keep_sessions {
                        guard.detach();
                    }
                }
                self.client.finish_clean_up().await;
                json!({})
            }
            "release" => {
                self.locks.remove(&lock).context("no such lock")?.release().await?;
                json!({})
            }
            _ => self.dispatch_config(command).await?,
        })
    }

    async fn dispatch_config(&mut self, command: DriverCommand) -> Result<Value> {
        let DriverCommand { op, lock, key, value, token, if_revision, .. } = command;
        let guard = (!lock.is_empty()).then(|| WriteGuard::lock(&lock, token));
        Ok(match op.as_str() {
            "get" => {
                let item = self
                    .client
                    .get_config(self.client.default_namespace(), &key, &ReadQuery::default())
                    .await?
                    .value;
                json!({ "value": str::from_utf8(&item.bytes)?, "revision": item.mod_revision })
            }
            "put" => {
                let condition =
                    if_revision.map_or(WriteCondition::None, |at| WriteCondition::Revision(ETag(at)));
                let options = WriteOptions { condition, guard, ..WriteOptions::default() };
                let written = self
                    .client
                    .put_config(self.client.default_namespace(), &key, value, "text/plain", &options)
                    .await?;
                json!({ "revision": written.value.mod_revision })
            }
            "txn" => {
                let request = serde_json::from_value(json!({
                    "compare": [{ "key": key, "target": "mod_revision", "op": "=", "value": if_revision }],
                    "success": [{ "put": { "key": key, "value": value } }],
                }))?;
                let options = TxnOptions { guard, ..TxnOptions::default() };
                let result =
                    self.client.txn(self.client.default_namespace(), &request, &options).await?.value;
                json!({ "revision": if result.succeeded { result.revision } else { 0 } })
            }
            "watch" => {
                let query =
                    WatchQuery { prefix: vec![key], initial: Some(Initial::State), ..WatchQuery::default() };
                self.watch =
                    Some(Box::new(self.client.watch_config(self.client.default_namespace(), &query)));
                json!({})
            }
            "next" => {
                let items = self.next_items().await?;
                json!({ "values": items.iter().map(|item| json!(item)["value"].take()).collect::<Value>() })
            }
            _ => bail!("unknown op {op}"),
        })
    }

    async fn next_items(&mut self) -> Result<Vec<ConfigItem>> {
        let put = |change| match change {
            Change::Put(item) => Ok(item),
            Change::Delete(_) | Change::Expire(_) => bail!("no scenario deletes a key"),
        };
        loop {
            match self.watch.as_mut().context("no watch")?.next().await? {
                WatchItem::State(state) => return Ok(state.items),
                WatchItem::Change(event) => return event.changes.into_iter().map(put).collect(),
                WatchItem::Progress(_) => {}
            }
        }
    }
}
