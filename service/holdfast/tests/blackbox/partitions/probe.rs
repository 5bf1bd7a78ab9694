//! Writes at a fixed rate through the nodes in turn. It does not wait for earlier writes, so that one that hangs cannot
//! hide that others succeed.

use std::io::Write as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::soak::is_too_slow;
use holdfast_tests::harness::{Polled, http_builder, poll};
use reqwest::StatusCode;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// The interval between two writes.
const PERIOD: Duration = Duration::from_millis(40);
/// Timeout of a write. A node without a leader waits 5 s for one before it rejects a request.
const WRITE_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout for an expected response. A longer wait is reported as a missing response, not as a slow one.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// A write that got a response.
#[derive(Clone, Copy, Debug)]
struct ProbeWrite {
    sent: Instant,
    completed: Instant,
    status: StatusCode,
}

/// Writes until it is stopped.
#[derive(Debug)]
pub(super) struct AvailabilityProbe {
    results: Arc<Mutex<Vec<ProbeWrite>>>,
    writer: JoinSet<()>,
}

impl AvailabilityProbe {
    /// Starts writing.
    pub(super) fn start(endpoints: Vec<String>) -> Result<Self> {
        let http = http_builder().timeout(WRITE_TIMEOUT).build()?;
        let results = Arc::<Mutex<Vec<ProbeWrite>>>::default();
        let mut writer = JoinSet::new();
        writer.spawn(write_forever(http, endpoints, Arc::clone(&results)));
        Ok(Self { results, writer })
    }

    /// Stops writing, and aborts the writes in flight.
    pub(super) async fn end(&mut self) {
        self.writer.shutdown().await;
    }

    /// Waits until a write sent after `since` is acknowledged, and fails if that took longer than `limit`.
    pub(super) async fn wait_write(&self, since: Instant, limit: Duration) -> Result<()> {
        let first = self.first_matching("a write to be acknowledged", |write| {
            since < write.sent && write.status.is_success()
        });
        let took = first.await?.completed.duration_since(since);
        // Not through `println!`, which the test runner captures.
        writeln!(
            std::io::stdout(),
            "partition: a write was acknowledged {} ms after the cut",
            took.as_millis()
        )?;
        ensure!(
            !is_too_slow(took, limit),
            "no write was acknowledged for {took:?}, which is longer than {limit:?}"
        );
        Ok(())
    }

    async fn first_matching(&self, what: &str, is_it: impl Fn(&ProbeWrite) -> bool) -> Result<ProbeWrite> {
        poll(what, RESPONSE_TIMEOUT, async || {
            let results = self.results.lock().unwrap_or_else(PoisonError::into_inner);
            let first = results.iter().filter(|write| is_it(write)).min_by_key(|write| write.completed);
            first.map_or_else(
                || Polled::NotYet(format!("{:?}", results.last())),
                |write| Polled::Ready(*write),
            )
        })
        .await
    }
}

async fn write_forever(http: reqwest::Client, endpoints: Vec<String>, results: Arc<Mutex<Vec<ProbeWrite>>>) {
    let mut turns = tokio::time::interval(PERIOD);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut writes = JoinSet::new();
    for endpoint in endpoints.iter().cycle() {
        turns.tick().await;
        // Reap finished writes.
        while writes.try_join_next().is_some() {}
        let url = format!("{endpoint}/v1/namespaces/default/config/pulse");
        let http = http.clone();
        let results = Arc::clone(&results);
        writes.spawn(async move {
            let sent = Instant::now();
            let response = send(http.put(&url).header("Content-Type", "text/plain").body("beat")).await;
            // A write without a response is not recorded.
            if let Ok(response) = response {
                let write = ProbeWrite { sent, completed: Instant::now(), status: response.status };
                results.lock().unwrap_or_else(PoisonError::into_inner).push(write);
            }
        });
    }
}
