//! Sessions that are kept alive however busy the test process is.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use holdfast_tests::harness::http_builder;
use holdfast_tests::harness::openapi::send;
use reqwest::{Client, StatusCode};
use serde_json::json;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

const TTL_MS: u64 = 10_000;
const RENEWAL: Duration = Duration::from_secs(2);

/// Sessions that hold one lock each. A dedicated thread renews them, because the flood of writes saturates all others.
pub(super) struct RenewedSessions {
    stop: oneshot::Sender<()>,
    thread: std::thread::JoinHandle<Result<usize>>,
}

impl RenewedSessions {
    /// Opens sessions and acquires their locks. Each session is renewed through one of the endpoints.
    pub(super) async fn open(endpoints: Vec<String>, number: usize) -> Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let (ready, all_open) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::spawn(move || {
            runtime.block_on(async {
                let http = http_builder().timeout(Duration::from_secs(5)).build()?;
                let mut kept = JoinSet::new();
                for session in 0..number {
                    let endpoint = endpoints[session % endpoints.len()].clone();
                    open_and_acquire(&http, &endpoint, session).await?;
                    kept.spawn(renew(http.clone(), endpoint, session));
                }
                // The caller may have stopped waiting.
                let _ = ready.send(());
                tokio::select! {
                    _ = stopped => {}
                    Some(ended) = kept.join_next() => ended??,
                }
                for session in 0..number {
                    check_held(&http, &endpoints[0], session).await?;
                }
                Ok(number)
            })
        });
        if all_open.await.is_err() {
            let why = ended(thread).await.err();
            return Err(why.unwrap_or_else(|| anyhow!("no session was opened")));
        }
        Ok(Self { stop, thread })
    }

    /// Stops the renewals. Fails if a session or its lock was lost.
    pub(super) async fn all_alive(self) -> Result<usize> {
        // The thread exits by itself when a session is lost.
        let _ = self.stop.send(());
        ended(self.thread).await
    }
}

async fn ended(thread: std::thread::JoinHandle<Result<usize>>) -> Result<usize> {
    let joined = tokio::task::spawn_blocking(move || thread.join()).await?;
    joined.map_err(|_| anyhow!("the sessions' thread panicked"))?
}

async fn open_and_acquire(http: &Client, endpoint: &str, session: usize) -> Result<()> {
    let opened =
        http.put(format!("{endpoint}/v1/sessions/kept-{session}")).json(&json!({ "ttl_ms": TTL_MS }));
    ensure!(send(opened).await?.status == StatusCode::CREATED, "session {session} was not opened");
    let claim = http.put(format!("{endpoint}/v1/namespaces/default/locks/kept-{session}/claims/a"));
    let taken = send(claim.json(&json!({ "session": format!("kept-{session}") }))).await?;
    ensure!(taken.status == StatusCode::CREATED, "lock {session} was not acquired");
    Ok(())
}

/// Renews a session until it is lost. Like any client, it retries after no response, 503 or 504. A keepalive must never
/// get 429.
async fn renew(http: Client, endpoint: String, session: usize) -> Result<()> {
    let mut ticks = tokio::time::interval(RENEWAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let sent = send(http.post(format!("{endpoint}/v1/sessions/kept-{session}/keepalive"))).await;
        let Ok(response) = sent else { continue };
        let status = response.status;
        ensure!(
            status == StatusCode::OK || status.is_server_error(),
            "the keepalive of session {session} returned {status}: {}",
            response.text()
        );
    }
}

async fn check_held(http: &Client, endpoint: &str, session: usize) -> Result<()> {
    let url = format!("{endpoint}/v1/namespaces/default/locks/kept-{session}/claims/a");
    let claim = send(http.get(&url)).await?;
    let claim: serde_json::Value = serde_json::from_slice(&claim.body).context("read a claim")?;
    ensure!(claim["state"] == "held", "session {session} lost its lock: {claim}");
    Ok(())
}
