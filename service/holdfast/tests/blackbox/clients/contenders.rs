//! Clients that contend for one lock to increment a counter, and the history of what they believed.
//!
//! The checkers let a lock end once its session's TTL has passed since the last renewal. A client's own renewals are not
//! visible here, so each lock is recorded with a TTL of zero, and with a renewal whenever the client reports it as held. A
//! client that still reports a lock after the next grant then violates mutual exclusion.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_api::client::{Client, WriteOptions};
use holdfast_api::locks::ForceReleaseRequest;
use holdfast_tests::harness::{Polled, Recorder, poll, soak};
use holdfast_tests::history::{
    Budget, Call, CallResult, ClaimName, ClientId, Condition, Guard, Key, LockName, Outcome, Recording,
    SessionName, ValueId, check,
};
use serde_json::{Value, json};

use super::driver::{Connection, Driver, TIMEOUT};

/// Leaves four seconds for a failover after a keepalive has become due.
pub(super) const TTL: Duration = Duration::from_secs(6);
pub(super) const COUNTER: &str = "counter";

/// A grant, as its client reported it.
pub(super) struct HeldLock {
    pub(super) name: String,
    pub(super) token: u64,
}

impl HeldLock {
    fn session(&self) -> SessionName {
        SessionName::new(self.token.to_string())
    }

    fn claim(&self) -> (LockName, ClaimName) {
        (LockName::new(&self.name), ClaimName::new(self.token.to_string()))
    }

    /// Returns a write that this lock guards.
    pub(super) fn put(&self, key: &str, value: u64) -> Value {
        json!({ "op": "put", "key": key, "value": value.to_string(), "lock": self.name, "token": self.token })
    }
}

pub(super) struct Contender {
    pub(super) driver: Driver,
    id: ClientId,
    recorder: Recorder,
    increments: Cell<u64>,
}

impl Contender {
    fn record(&self, sent_ns: u64, call: Call, answer: CallResult) {
        self.recorder.record(self.id, sent_ns, call, Outcome::Ok { at_ns: self.recorder.now_ns(), answer });
    }

    pub(super) async fn lock(&self, name: &str, ttl: Duration) -> Result<HeldLock> {
        let sent_ns = self.recorder.now_ns();
        let wait_ms = 60_000;
        let command = json!({ "op": "lock", "lock": name, "ttl_ms": ttl.as_millis(), "wait_ms": wait_ms });
        let token = number(&self.driver.call(command).await?["token"])?;
        let held = HeldLock { name: name.to_owned(), token };
        let (lock, claim) = held.claim();
        self.record(
            sent_ns,
            Call::OpenSession { session: held.session(), ttl_ms: 0 },
            CallResult::SessionOpen,
        );
        self.record(
            sent_ns,
            Call::Acquire { lock, claim, session: held.session(), wait_ms },
            CallResult::Held { token },
        );
        Ok(held)
    }

    pub(super) async fn holds(&self, held: &HeldLock) -> Result<bool> {
        let sent_ns = self.recorder.now_ns();
        let holds = self.driver.call(json!({ "op": "held", "lock": held.name })).await?["held"] == true;
        if holds {
            self.record(sent_ns, Call::KeepAlive { session: held.session() }, CallResult::Renewed);
        }
        Ok(holds)
    }

    /// Waits for the loss signal, which must have this reason.
    pub(super) async fn expect_loss(&self, held: &HeldLock, reason: &str) -> Result<()> {
        let lost = self.driver.call(json!({ "op": "lost", "lock": held.name })).await?;
        ensure!(lost["reason"] == reason && !self.holds(held).await?, "{}: {lost}", self.driver.name);
        Ok(())
    }

    /// Releases a lock that both the client and the cluster must still consider held.
    pub(super) async fn finish(&self, held: &HeldLock) -> Result<()> {
        self.driver.call(held.put("guarded", held.token)).await?;
        self.release(held).await
    }

    async fn release(&self, held: &HeldLock) -> Result<()> {
        ensure!(self.holds(held).await?, "{} has lost {}", self.driver.name, held.name);
        let sent_ns = self.recorder.now_ns();
        let (lock, claim) = held.claim();
        self.driver.call(json!({ "op": "release", "lock": held.name })).await?;
        self.record(sent_ns, Call::Release { lock, claim }, CallResult::Released);
        Ok(())
    }

    /// Force-releases this client's lock without its knowledge.
    pub(super) async fn revoke(&self, admin: &Client, held: &HeldLock) -> Result<()> {
        let sent_ns = self.recorder.now_ns();
        let (lock, claim) = held.claim();
        let request =
            ForceReleaseRequest { fencing_token: held.token, reason: "test".to_owned(), now: false };
        admin.force_release("default", &held.name, &request).await?;
        self.record(sent_ns, Call::Release { lock, claim }, CallResult::Released);
        Ok(())
    }

    /// Increments the counter under the shared lock: by a put, a compare-and-set or a transaction, in turn.
    async fn increment(&self) -> Result<()> {
        let held = self.lock("shared", TTL).await?;
        let sent_ns = self.recorder.now_ns();
        let key = Key::new(COUNTER);
        let item = self.driver.call(json!({ "op": "get", "key": COUNTER })).await?;
        let value = item["value"].as_str().context("a value")?.parse()?;
        let revision = number(&item["revision"])?;
        let read = CallResult::Item { value: ValueId(value), mod_revision: revision };
        self.record(sent_ns, Call::Read { key: key.clone() }, read);
        // The work under the lock, which also limits the load.
        tokio::time::sleep(Duration::from_millis(soak::amount(150, 10))).await;

        let mut command = held.put(COUNTER, value + 1);
        let turn = self.increments.get() % 3;
        let condition = if turn == 0 { Condition::Always } else { Condition::Revision(revision) };
        command["if_revision"] = json!((turn != 0).then_some(revision));
        command["op"] = json!(if turn == 2 { "txn" } else { "put" });
        let sent_ns = self.recorder.now_ns();
        let mod_revision = number(&self.driver.call(command).await?["revision"])?;
        ensure!(revision < mod_revision, "{}: the transaction failed", self.driver.name);
        let guard = Some(Guard { lock: LockName::new(&held.name), token: held.token });
        let write = Call::Write { key, value: ValueId(value + 1), condition, guard };
        self.record(sent_ns, write, CallResult::Written { mod_revision });
        self.increments.set(self.increments.get() + 1);
        self.release(&held).await
    }

    /// Reads the next event of the watch, which must have this value of the counter.
    pub(super) async fn expect_event(&self, value: u64) -> Result<()> {
        let event = self.driver.call(json!({ "op": "next" })).await?;
        ensure!(event["values"] == json!([value.to_string()]), "{}: {event}, not {value}", self.driver.name);
        Ok(())
    }
}

/// One client of each language. Every call must succeed: a client has to hide the faults of these scenarios.
pub(super) struct Contenders {
    pub(super) all: Vec<Contender>,
    recorder: Recorder,
    /// The value of the counter up to which the watches have been read.
    watched: Cell<u64>,
}

impl Contenders {
    /// Creates the counter, and starts the clients with a watch of it.
    pub(super) async fn start(admin: &Client, connection: Connection<'_>) -> Result<Self> {
        let mut this = Self { all: Vec::new(), recorder: Recorder::default(), watched: Cell::new(0) };
        this.all = Driver::start_all(connection)
            .await?
            .into_iter()
            .zip(0..)
            .map(|(driver, id)| this.contender(driver, id))
            .collect();
        let written =
            admin.put_config("default", COUNTER, "0", "text/plain", &WriteOptions::default()).await?;
        let write = Call::Write {
            key: Key::new(COUNTER),
            value: ValueId(0),
            condition: Condition::Always,
            guard: None,
        };
        this.all[0].record(0, write, CallResult::Written { mod_revision: written.value.mod_revision });
        this.watch().await?;
        Ok(this)
    }

    /// Returns a client whose operations belong to the same history.
    pub(super) fn contender(&self, driver: Driver, id: u32) -> Contender {
        Contender { driver, id: ClientId(id), recorder: self.recorder.clone(), increments: Cell::new(0) }
    }

    /// Runs a step on all clients at once.
    pub(super) async fn each<T>(&self, step: impl AsyncFn(usize, &Contender) -> Result<T>) -> Result<Vec<T>> {
        try_join_all(self.all.iter().enumerate().map(|(index, contender)| step(index, contender))).await
    }

    /// Lets each client acquire a lock of its own.
    pub(super) async fn lock_own(&self, ttl: Duration) -> Result<Vec<HeldLock>> {
        self.each(async |_, contender| contender.lock(contender.driver.name, ttl).await).await
    }

    /// Starts new watches, whose initial state must be current.
    pub(super) async fn watch(&self) -> Result<()> {
        self.watched.set(self.count());
        let watch = async |_, contender: &Contender| {
            contender.driver.call(json!({ "op": "watch", "key": COUNTER })).await?;
            contender.expect_event(self.count()).await
        };
        self.each(watch).await.map(drop)
    }

    fn count(&self) -> u64 {
        self.all.iter().map(|contender| contender.increments.get()).sum()
    }

    /// Lets the clients contend until `scenario` ends.
    pub(super) async fn contend_during(&self, scenario: impl Future<Output = Result<()>>) -> Result<()> {
        let is_over = Cell::new(false);
        let contention = self.each(async |_, contender| {
            while !is_over.get() {
                contender.increment().await?;
            }
            Ok(())
        });
        let scenario = async { scenario.await.map(|()| is_over.set(true)) };
        tokio::try_join!(Box::pin(contention), Box::pin(scenario)).map(drop)
    }

    /// Waits until every client has made this many more increments.
    pub(super) async fn progress(&self, increments: u64) -> Result<()> {
        let counts = || self.all.iter().map(|contender| contender.increments.get()).collect::<Vec<_>>();
        let before = counts();
        poll("every client to make progress", TIMEOUT, async || {
            let is_done = counts().iter().zip(&before).all(|(now, before)| before + increments <= *now);
            if is_done {
                Polled::Ready(())
            } else {
                Polled::NotYet(format!("{:?} after {before:?}", counts()))
            }
        })
        .await
    }

    /// Checks that every watch delivers each increment once and in order, and runs the history checkers.
    pub(super) async fn verify(&self) -> Result<()> {
        for value in self.watched.replace(self.count()) + 1..=self.count() {
            self.each(async |_, contender| contender.expect_event(value).await).await?;
        }
        let recording = Recording { history: self.recorder.history(), ..Recording::default() };
        let report = check(&recording, Budget::default());
        ensure!(report.is_clean(), "{}", report.explain(&recording.history.operations));
        Ok(())
    }
}

fn number(value: &Value) -> Result<u64> {
    value.as_u64().with_context(|| format!("{value} is not a number"))
}
