//! One client in a scenario, with the means to disturb and to observe it.

use std::net::SocketAddr;

use anyhow::{Context, Result, anyhow, bail, ensure};
use holdfast_api::client::{Client, LockGuard, LockRequest, WriteOptions};
use holdfast_api::holds::LockStatus;
use holdfast_api::locks::{HolderView, QueuedView};
use holdfast_api::query::ReadQuery;
use holdfast_tests::harness::{Polled, http_client, poll};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::{EVENT_TIMEOUT, LONG_MS};
use crate::clients::driver::{Connection, Driver, LOCK_RUN};
use crate::clients::tap::Tap;

/// One client whose endpoints are the first two of a tap. Its lock, and the prefix of its keys, have its name.
pub(super) struct ContractCase {
    pub(super) name: &'static str,
    pub(super) driver: Driver,
    pub(super) tap: Tap,
    pub(super) node: SocketAddr,
    pub(super) admin: Client,
    http: reqwest::Client,
}

impl ContractCase {
    pub(super) async fn start(name: &'static str, node: SocketAddr) -> Result<Self> {
        let tap = Tap::start(node).await?;
        let driver = Driver::start(name, Connection::Endpoints(&[tap.url(0), tap.url(1)])).await?;
        Ok(Self { name, driver, tap, node, admin: Client::new([node.to_string()])?, http: http_client() })
    }

    /// Starts a further process of the client, with these variables.
    pub(super) async fn driver_with(&self, variables: &[(&'static str, &str)]) -> Result<Driver> {
        Driver::start(self.name, Connection::Variables(variables)).await
    }

    pub(super) fn is_lock_run(&self) -> bool {
        self.name == LOCK_RUN
    }

    /// Adds the client's last requests and warnings to an error.
    pub(super) fn explain(&self, error: &anyhow::Error) -> anyhow::Error {
        let warnings = self.driver.file("warnings");
        let lines: Vec<_> = warnings.lines().collect();
        let last = lines[lines.len().saturating_sub(6)..].join("\n    ");
        anyhow!("{error:#}\n  its last requests:\n{}  its last warnings:\n    {last}", self.tap.tail())
    }

    /// Completes a command. By default it names the client's lock, with a session of its own.
    pub(super) fn command(&self, op: &str, mut fields: Value) -> Value {
        fields["op"] = json!(op);
        if fields["lock"].is_null() {
            fields["lock"] = json!(self.name);
        }
        if fields["session"].is_null() && fields["ttl_ms"].is_null() {
            fields["ttl_ms"] = json!(LONG_MS);
        }
        fields
    }

    /// Executes a command, and returns its result or its error.
    pub(super) async fn send(&self, op: &str, fields: Value) -> Result<Value> {
        self.driver.send(&self.command(op, fields)).await
    }

    /// Executes a command that must succeed.
    pub(super) async fn call(&self, op: &str, fields: Value) -> Result<Value> {
        self.driver.call(self.command(op, fields)).await
    }

    pub(super) async fn expect_error(&self, op: &str, fields: Value, code: &str) -> Result<()> {
        self.driver.expect_error(self.command(op, fields), code).await
    }

    /// Executes a command that must fail with any code, and returns the error.
    pub(super) async fn expect_failure(&self, op: &str, fields: Value) -> Result<Value> {
        let mut result = self.send(op, fields).await?;
        ensure!(!result["error"].is_null(), "{op} should have failed, but returned {result}");
        Ok(result["error"].take())
    }

    /// Lets the client cancel an acquire when the lock has reached some state. On a slow machine, that needs further tries.
    pub(super) async fn cancel_acquire(
        &self,
        mut fields: Value,
        is_reached: fn(&LockStatus) -> bool,
    ) -> Result<()> {
        for cancel_ms in [1_000, 4_000, 16_000] {
            fields["cancel_ms"] = json!(cancel_ms);
            let mut acquire = Box::pin(self.call("lock", fields.clone()));
            let reached = self.wait_status("the claim", |status| is_reached(status).then_some(()));
            tokio::select! {
                early = &mut acquire => ensure!(early?["cancelled"] == true, "the acquire was not cancelled"),
                reached = reached => {
                    reached?;
                    ensure!(soon(acquire).await?["cancelled"] == true, "the acquire was not cancelled");
                    return Ok(());
                }
            }
        }
        bail!("no claim has reached the node before it was cancelled")
    }

    /// Waits for the loss signal of the client's lock, which must have this reason.
    pub(super) async fn expect_loss(&self, reason: &str) -> Result<()> {
        let lost = soon(self.call("lost", json!({}))).await.context("the loss signal")?;
        ensure!(lost["reason"] == reason, "the loss is {lost}, not {reason}");
        Ok(())
    }

    pub(super) async fn expect_holding(&self, count: usize) -> Result<()> {
        let held = self.driver.holding().await?;
        ensure!(held == count, "the client reports {held} locks as held, not {count}");
        Ok(())
    }

    /// Checks that the result of `lock` is the grant that the cluster has now.
    pub(super) async fn expect_grant(&self, granted: &Value) -> Result<()> {
        let holders = self.status().await?.lock.holders;
        let is_current = holders.iter().any(|holder| granted["token"] == holder.fencing_token);
        ensure!(is_current, "the client was granted {granted}, but the holders are {holders:?}");
        self.expect_holding(1).await
    }

    /// Starts the session `s`, and returns its id.
    pub(super) async fn session(&self, ttl_ms: u64, lock_delay_ms: u64) -> Result<String> {
        let command =
            json!({ "op": "session", "session": "s", "ttl_ms": ttl_ms, "lock_delay_ms": lock_delay_ms });
        Ok(self.driver.call(command).await?["id"].as_str().context("no id")?.to_owned())
    }

    /// Returns a name below that of the client.
    pub(super) fn below(&self, name: impl std::fmt::Display) -> String {
        format!("{}/{name}", self.name)
    }

    /// Returns the command by which the client writes a key.
    pub(super) fn put_command(&self) -> Value {
        json!({ "op": "put", "key": self.name, "value": "v" })
    }

    /// Writes a key below the client's name as another client, and returns the revision.
    pub(super) async fn put(&self, key: &str, value: &str) -> Result<u64> {
        let key = self.below(key);
        let options = WriteOptions::default();
        let written = self.admin.put_config("default", &key, value.to_owned(), "text/plain", &options);
        Ok(Box::pin(written).await?.value.mod_revision)
    }

    /// Sends a request directly to the node. The path is relative to the namespace.
    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<reqwest::Response> {
        let mut request =
            self.http.request(method, format!("http://{}/v1/namespaces/default/{path}", self.node));
        if !body.is_null() {
            request = request.json(body);
        }
        Ok(request.send().await?)
    }

    /// Like [`Self::request`], for one that must succeed. Returns the JSON of the response, or null.
    pub(super) async fn api(&self, method: Method, path: &str, body: Value) -> Result<Value> {
        let response = self.request(method, path, &body).await?;
        let status = response.status();
        let text = response.text().await?;
        ensure!(status.is_success(), "{path}: {text}");
        Ok(serde_json::from_str(&text).unwrap_or_default())
    }

    pub(super) fn rival(&self) -> LockRequest {
        self.admin.lock("default", self.name)
    }

    /// Waits for the lock as another client.
    pub(super) async fn take_over(&self) -> Result<LockGuard> {
        Box::pin(self.rival().wait(EVENT_TIMEOUT).acquire()).await.context("a rival did not get the lock")
    }

    /// Queues the claim `rival`, which needs no further request.
    pub(super) async fn queue_rival(&self) -> Result<()> {
        let claim = json!({ "ttl_ms": LONG_MS, "wait_ms": 1, "keep_waiting": true });
        self.api(Method::PUT, &format!("locks/{}/claims/rival", self.name), claim).await.map(drop)
    }

    /// Ends the last grant of the lock, or its hold, by a forced release.
    pub(super) async fn revoke(&self) -> Result<()> {
        let fencing_token = self.status().await?.lock.last_token;
        let force = json!({ "fencing_token": fencing_token, "reason": "test" });
        self.api(Method::POST, &format!("locks/{}/force-release", self.name), force).await.map(drop)
    }

    /// Ends a session as an administrator does.
    pub(super) async fn force_end(&self, session: &str) -> Result<()> {
        let request = self.http.post(format!("http://{}/v1/sessions/{session}/force-end", self.node));
        let response = request.json(&json!({})).send().await?;
        ensure!(response.status().is_success(), "{}", response.text().await?);
        Ok(())
    }

    pub(super) async fn status(&self) -> Result<LockStatus> {
        Ok(Box::pin(self.admin.get_lock_status("default", self.name, &ReadQuery::default())).await?.value)
    }

    /// Waits until `find` returns something for the state of the lock.
    pub(super) async fn wait_status<T>(
        &self,
        what: &str,
        find: impl Fn(&LockStatus) -> Option<T>,
    ) -> Result<T> {
        poll(what, EVENT_TIMEOUT, async || {
            let status = self.status().await;
            let found = status.as_ref().ok().and_then(&find);
            found.map_or_else(|| Polled::NotYet(format!("{status:?}")), Polled::Ready)
        })
        .await
    }

    pub(super) async fn wait_for_queue(&self, length: usize) -> Result<Vec<QueuedView>> {
        let what = format!("a queue of {length}");
        self.wait_status(&what, |it| (it.lock.queue.len() == length).then(|| it.lock.queue.clone())).await
    }

    pub(super) async fn wait_for_holder(&self) -> Result<HolderView> {
        self.wait_status("a holder", |it| it.lock.holders.first().cloned()).await
    }

    pub(super) async fn wait_for_no_holder(&self) -> Result<()> {
        self.wait_status("the lock to have no holder", |it| it.lock.holders.is_empty().then_some(())).await
    }
}

/// Lets some events happen during a command, which must return soon after them.
pub(super) async fn during<C, E>(
    command: impl Future<Output = Result<C>>,
    events: impl Future<Output = Result<E>>,
) -> Result<(C, E)> {
    let are_over = Notify::new();
    let events = async { Box::pin(events).await.inspect(|_| are_over.notify_one()) };
    let overdue = async {
        are_over.notified().await;
        sleep(EVENT_TIMEOUT).await;
    };
    let command = async {
        tokio::select! {
            result = Box::pin(command) => result,
            () = overdue => bail!("the command has not returned within {EVENT_TIMEOUT:?} after it should have"),
        }
    };
    tokio::try_join!(command, events)
}

/// Waits for a command that has no reason to take long.
pub(super) async fn soon<C>(command: impl Future<Output = Result<C>>) -> Result<C> {
    Ok(during(command, async { Ok(()) }).await?.0)
}
