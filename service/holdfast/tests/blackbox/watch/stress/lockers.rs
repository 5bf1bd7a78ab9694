//! Clients that acquire locks in long-lived sessions, and record the acknowledged grants.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use holdfast_tests::harness::http_builder;
use holdfast_tests::harness::openapi::send;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// There are more sessions than locks, so that some claims wait.
pub(super) const LOCKS: usize = 5;
pub(super) const SESSIONS: usize = 10;
/// Longer than the scenario.
const TTL_MS: u64 = 600_000;
/// How long a claim waits, and how long it is held.
const WAIT_MS: u64 = 1_000;
const HOLD: Duration = Duration::from_millis(50);
/// Timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for a request that is retried until it has a definite outcome.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(50);

pub(super) fn lock(number: usize) -> String {
    format!("lock-{number}")
}

pub(super) fn session(number: usize) -> String {
    format!("session-{number}")
}

/// An acknowledged grant.
#[derive(Clone, Debug)]
pub(super) struct LockerGrant {
    pub(super) lock: usize,
    pub(super) claim: String,
    pub(super) session: String,
    pub(super) token: u64,
}

/// The running lock clients.
pub(super) struct Lockers {
    nodes: LockerClient,
    tasks: JoinSet<Result<Vec<LockerGrant>>>,
    stop: CancellationToken,
}

#[derive(Clone)]
struct LockerClient {
    http: reqwest::Client,
    endpoints: Vec<String>,
}

impl Lockers {
    /// Creates the sessions.
    pub(super) async fn new(endpoints: &[String]) -> Result<Self> {
        let http = http_builder().timeout(TIMEOUT).build()?;
        let nodes = LockerClient { http, endpoints: endpoints.to_vec() };
        for number in 0..SESSIONS {
            let path = format!("/v1/sessions/{}", session(number));
            nodes.settle(Method::PUT, &path, Some(&json!({"ttl_ms": TTL_MS}))).await?;
        }
        Ok(Self { nodes, tasks: JoinSet::new(), stop: CancellationToken::new() })
    }

    /// Starts acquiring locks.
    pub(super) fn start(&mut self) {
        for number in 0..SESSIONS {
            self.tasks.spawn(take(self.nodes.clone(), number, self.stop.clone()));
        }
    }

    /// Stops the clients and ends their sessions. Returns the acknowledged grants and the final revision.
    pub(super) async fn finish(mut self) -> Result<(Vec<LockerGrant>, u64)> {
        self.stop.cancel();
        let mut grants = Vec::new();
        while let Some(ended) = self.tasks.join_next().await {
            grants.extend(ended??);
        }
        let mut last = 0;
        for number in 0..SESSIONS {
            let path = format!("/v1/sessions/{}", session(number));
            last = self.nodes.settle(Method::DELETE, &path, None).await?.1;
        }
        Ok((grants, last))
    }
}

async fn take(nodes: LockerClient, number: usize, stop: CancellationToken) -> Result<Vec<LockerGrant>> {
    let mut grants = Vec::new();
    for round in 0_usize.. {
        if stop.is_cancelled() {
            break;
        }
        let lock = (number + round) % LOCKS;
        let claim = format!("c{number}-{round}");
        let path = format!("/v1/namespaces/default/locks/{}/claims/{claim}", self::lock(lock));
        let body = json!({"session": session(number), "wait_ms": WAIT_MS});
        let response = nodes.try_once(number + round, Method::PUT, &path, Some(&body)).await;
        if let Ok((StatusCode::OK | StatusCode::CREATED, _, text)) = response {
            let held: Value = serde_json::from_str(&text)?;
            let token = held["fencing_token"].as_u64().context("a grant without a token")?;
            grants.push(LockerGrant { lock, claim, session: session(number), token });
            tokio::time::sleep(HOLD).await;
        } else {
            tokio::time::sleep(PAUSE).await;
        }
        // End the claim, whatever its outcome was.
        nodes.settle(Method::DELETE, &path, None).await?;
    }
    Ok(grants)
}

impl LockerClient {
    async fn try_once(
        &self,
        node: usize,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(StatusCode, u64, String)> {
        let endpoint = &self.endpoints[node % self.endpoints.len()];
        let request = self.http.request(method, format!("{endpoint}{path}"));
        let response = match body {
            Some(body) => send(request.json(body)).await?,
            None => send(request).await?,
        };
        let revision = response.headers.get("revision").context("no revision")?.to_str()?.parse()?;
        Ok((response.status, revision, response.text()))
    }

    /// Retries an idempotent request until it succeeds. Returns its status and the revision after it.
    async fn settle(&self, method: Method, path: &str, body: Option<&Value>) -> Result<(StatusCode, u64)> {
        let deadline = tokio::time::Instant::now() + OUTCOME_TIMEOUT;
        for node in 0.. {
            let response = self.try_once(node, method.clone(), path, body).await;
            match response {
                Ok((status, revision, _)) if status.is_success() => return Ok((status, revision)),
                Ok((status, _, text))
                    if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS =>
                {
                    bail!("{path} returned {status}: {text}")
                }
                other if deadline < tokio::time::Instant::now() => bail!("{path}: last {other:?}"),
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
        bail!("{path} was never asked for")
    }
}
