//! Writes at a steady rate through one node after the other, whatever became of those before: one that nobody answers must not
//! hide that others are.

use std::io::Write as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Polled, poll};
use reqwest::StatusCode;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// Between two writes.
const PERIOD: Duration = Duration::from_millis(40);
/// How long a write may take: a node without a leader waits for one for 5 s before it refuses.
const WRITE_LIMIT: Duration = Duration::from_secs(8);
/// For how long an answer is waited for, before the scenario fails for another reason than slowness.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);

/// A write that was answered.
#[derive(Clone, Copy, Debug)]
struct Beat {
    node: usize,
    sent: Instant,
    answered: Instant,
    status: StatusCode,
}

/// Writes until it is ended.
#[derive(Debug)]
pub(super) struct Pulse {
    beats: Arc<Mutex<Vec<Beat>>>,
    beating: JoinSet<()>,
}

impl Pulse {
    /// Begins to write.
    pub(super) fn start(endpoints: Vec<String>) -> Result<Self> {
        let http = reqwest::Client::builder().no_proxy().timeout(WRITE_LIMIT).build()?;
        let beats = Arc::<Mutex<Vec<Beat>>>::default();
        let mut beating = JoinSet::new();
        beating.spawn(beat(http, endpoints, Arc::clone(&beats)));
        Ok(Self { beats, beating })
    }

    /// Ends it, and gives up what is not answered yet.
    pub(super) async fn end(&mut self) {
        self.beating.shutdown().await;
    }

    /// Waits until a write is acknowledged that was sent after `since`, and fails if that took longer than `limit`.
    pub(super) async fn goes_on(&self, since: Instant, limit: Duration) -> Result<()> {
        let first =
            self.answer("a write to be acknowledged", |beat| since < beat.sent && beat.status.is_success());
        let took = first.await?.answered.duration_since(since);
        // Not through `println!`, which the test runner keeps to itself.
        writeln!(
            std::io::stdout(),
            "partition: a write was acknowledged {} ms after the cut",
            took.as_millis()
        )?;
        ensure!(took <= limit, "no write was acknowledged for {took:?}, which is longer than {limit:?}");
        Ok(())
    }

    /// Waits until a node has refused a write that was sent after `since`, as certainly not carried out.
    pub(super) async fn refused_by(&self, node: usize, since: Instant) -> Result<()> {
        let what = format!("n{node} to refuse a write");
        let refusal = StatusCode::SERVICE_UNAVAILABLE;
        self.answer(&what, |beat| beat.node == node && since < beat.sent && beat.status == refusal).await?;
        Ok(())
    }

    /// The longest time without an acknowledged write from `since` until now.
    pub(super) fn longest_gap(&self, since: Instant) -> Duration {
        let beats = self.beats.lock().unwrap_or_else(PoisonError::into_inner);
        let acknowledged = beats.iter().filter(|beat| beat.status.is_success() && since < beat.answered);
        let mut moments: Vec<Instant> = acknowledged.map(|beat| beat.answered).collect();
        moments.extend([since, Instant::now()]);
        moments.sort_unstable();
        moments.windows(2).map(|pair| pair[1].duration_since(pair[0])).max().unwrap_or_default()
    }

    async fn answer(&self, what: &str, is_it: impl Fn(&Beat) -> bool) -> Result<Beat> {
        poll(what, ANSWER_LIMIT, async || {
            let beats = self.beats.lock().unwrap_or_else(PoisonError::into_inner);
            let first = beats.iter().filter(|beat| is_it(beat)).min_by_key(|beat| beat.answered);
            first.map_or_else(|| Polled::NotYet(format!("{:?}", beats.last())), |beat| Polled::Ready(*beat))
        })
        .await
    }
}

async fn beat(http: reqwest::Client, endpoints: Vec<String>, beats: Arc<Mutex<Vec<Beat>>>) {
    let mut turns = tokio::time::interval(PERIOD);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut writes = JoinSet::new();
    for (node, endpoint) in endpoints.iter().enumerate().cycle() {
        turns.tick().await;
        // Those that have ended are not kept.
        while writes.try_join_next().is_some() {}
        let url = format!("{endpoint}/v1/namespaces/default/config/pulse");
        let (http, beats) = (http.clone(), Arc::clone(&beats));
        writes.spawn(async move {
            let sent = Instant::now();
            let answer = send(http.put(&url).header("Content-Type", "text/plain").body("beat")).await;
            // Without an answer nothing is known.
            if let Ok(answer) = answer {
                let beat = Beat { node, sent, answered: Instant::now(), status: answer.status };
                beats.lock().unwrap_or_else(PoisonError::into_inner).push(beat);
            }
        });
    }
}
