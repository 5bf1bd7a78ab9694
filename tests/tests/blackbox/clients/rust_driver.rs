//! The commands of `clients/DRIVER.md` for the Rust client.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use holdfast_api::ErrorCode;
use holdfast_api::client::{
    Client, ClientError, LockGuard, Lost, TxnOptions, Watch, WatchError, WatchItem, WriteCondition,
    WriteOptions,
};
use holdfast_api::config::{ConfigItem, ETag, WriteGuard};
use holdfast_api::query::{Initial, ReadQuery, WatchQuery};
use holdfast_api::watch::Change;
use serde::Deserialize;
use serde_json::{Value, json};

const NAMESPACE: &str = "default";

#[derive(Default, Deserialize)]
#[serde(default)]
struct DriverCommand {
    op: String,
    lock: String,
    key: String,
    value: String,
    token: u64,
    if_revision: Option<u64>,
    ttl_ms: u64,
    wait_ms: u64,
}

pub(super) struct RustDriver {
    client: Client,
    locks: BTreeMap<String, LockGuard>,
    watch: Option<Box<Watch<Change>>>,
}

impl RustDriver {
    pub(super) const fn new(client: Client) -> Self {
        Self { client, locks: BTreeMap::new(), watch: None }
    }

    pub(super) async fn execute(&mut self, command: &Value) -> Result<Value> {
        self.dispatch(DriverCommand::deserialize(command)?).await.or_else(|error| {
            let code = match (error.downcast_ref::<ClientError>(), error.downcast_ref::<WatchError>()) {
                (Some(error), _) => error.code(),
                (_, Some(error)) => error.code(),
                (None, None) => return Err(error),
            };
            Ok(json!({ "error": { "code": code.map_or("", ErrorCode::as_str), "message": error.to_string() } }))
        })
    }

    async fn dispatch(&mut self, command: DriverCommand) -> Result<Value> {
        let DriverCommand { op, lock, key, value, token, if_revision, ttl_ms, wait_ms } = command;
        let guard = Some(WriteGuard::lock(&lock, token));
        Ok(match op.as_str() {
            "lock" => {
                let request = self.client.lock(NAMESPACE, &lock).ttl(Duration::from_millis(ttl_ms));
                let held = request.wait(Duration::from_millis(wait_ms)).acquire().await?;
                let token = held.fencing_token();
                self.locks.insert(lock, held);
                json!({ "token": token })
            }
            "held" => json!({ "held": self.locks[&lock].is_held() }),
            "lost" => match self.locks[&lock].lost().await {
                Lost::LeaseRanOut => json!({ "reason": "deadline" }),
                Lost::SessionEnded | Lost::ClaimEnded => json!({ "reason": "revoked" }),
                Lost::GivenUp => bail!("the lock was released"),
            },
            "release" => {
                self.locks.remove(&lock).context("no such lock")?.release().await?;
                json!({})
            }
            "get" => {
                let item = self.client.get_config(NAMESPACE, &key, &ReadQuery::default()).await?.value;
                json!({ "value": str::from_utf8(&item.bytes)?, "revision": item.mod_revision })
            }
            "put" => {
                let condition =
                    if_revision.map_or(WriteCondition::None, |at| WriteCondition::Revision(ETag(at)));
                let options = WriteOptions { condition, guard, ..WriteOptions::default() };
                let written = self.client.put_config(NAMESPACE, &key, value, "text/plain", &options).await?;
                json!({ "revision": written.value.mod_revision })
            }
            "txn" => {
                let request = serde_json::from_value(json!({
                    "compare": [{ "key": key, "target": "mod_revision", "op": "=", "value": if_revision }],
                    "success": [{ "put": { "key": key, "value": value } }],
                }))?;
                let options = TxnOptions { guard, ..TxnOptions::default() };
                let result = self.client.txn(NAMESPACE, &request, &options).await?.value;
                json!({ "revision": if result.succeeded { result.revision } else { 0 } })
            }
            "watch" => {
                let query =
                    WatchQuery { prefix: vec![key], initial: Some(Initial::State), ..WatchQuery::default() };
                self.watch = Some(Box::new(self.client.watch_config(NAMESPACE, &query)));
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
