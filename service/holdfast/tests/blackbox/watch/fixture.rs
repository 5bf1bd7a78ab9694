//! A cluster to watch, and the requests that change its data.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::watch::{EventId, Progress};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, EventStream, NodeOptions, RejectedStream, SentEvent, http_builder};
use reqwest::Method;
use serde_json::Value;

/// A generous timeout for anything that should happen promptly.
pub(super) const EVENT_TIMEOUT: Duration = Duration::from_secs(20);

/// The cluster of a test.
#[derive(Debug)]
pub(super) struct WatchFixture {
    pub(super) cluster: Cluster,
    /// Has no timeout, because streams are long-lived.
    pub(super) http: reqwest::Client,
}

/// A response with its revision.
#[derive(Debug)]
pub(super) struct NodeResponse {
    pub(super) status: u16,
    pub(super) revision: u64,
    pub(super) body: String,
}

impl WatchFixture {
    pub(super) async fn start(count: usize, args: &[&str]) -> Result<Self> {
        let args = args.iter().map(ToString::to_string).collect();
        let cluster = Cluster::start_with(count, &NodeOptions { args, env: Vec::new() }).await?;
        let http = http_builder().build()?;
        Ok(Self { cluster, http })
    }

    pub(super) fn url(&self, node: usize, path: &str) -> String {
        format!("{}{path}", self.cluster.nodes()[node].api_url())
    }

    /// A request to the first node.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: impl Into<RequestBody>,
    ) -> Result<NodeResponse> {
        self.send_to(0, method, path, body).await
    }

    pub(super) async fn send_to(
        &self,
        node: usize,
        method: Method,
        path: &str,
        body: impl Into<RequestBody>,
    ) -> Result<NodeResponse> {
        let request = self.http.request(method, self.url(node, path)).timeout(EVENT_TIMEOUT);
        let request = match body.into() {
            RequestBody::None => request,
            RequestBody::Json(value) => request.json(&value),
            RequestBody::Bytes(bytes) => request.header("Content-Type", "text/plain").body(bytes),
        };
        let response = send(request).await.with_context(|| format!("ask for {path}"))?;
        let revision = response.headers.get("revision").context("no revision")?.to_str()?.parse()?;
        Ok(NodeResponse { status: response.status.as_u16(), revision, body: response.text() })
    }

    /// Sends a request that must succeed, and returns the revision after it.
    pub(super) async fn done(&self, method: Method, path: &str, body: impl Into<RequestBody>) -> Result<u64> {
        let response = self.send(method, path, body).await?;
        ensure!(response.status < 300, "{path} returned {response:?}");
        Ok(response.revision)
    }

    /// Writes a key of the default namespace, and returns its revision.
    pub(super) async fn put(&self, key: &str, value: impl Into<Vec<u8>>) -> Result<u64> {
        let path = format!("/v1/namespaces/default/config/{key}");
        self.done(Method::PUT, &path, RequestBody::Bytes(value.into())).await
    }

    /// Opens a stream on the first node, which must succeed.
    pub(super) async fn open(&self, path: &str) -> Result<EventStream> {
        self.open_after(0, path, None).await
    }

    pub(super) async fn open_after(
        &self,
        node: usize,
        path: &str,
        last_event_id: Option<&str>,
    ) -> Result<EventStream> {
        let opened = EventStream::open(&self.http, &self.url(node, path), last_event_id).await?;
        opened.map_err(|rejected| anyhow::anyhow!("{path} was refused: {rejected:?}"))
    }

    /// Requests a stream that must be rejected, and returns the error.
    pub(super) async fn rejected(&self, path: &str, last_event_id: Option<&str>) -> Result<RejectedStream> {
        match EventStream::open(&self.http, &self.url(0, path), last_event_id).await? {
            Ok(_) => anyhow::bail!("{path} was not refused"),
            Err(rejected) => Ok(rejected),
        }
    }
}

/// The body of a request.
#[derive(Debug)]
pub(super) enum RequestBody {
    None,
    Json(Value),
    Bytes(Vec<u8>),
}

impl From<()> for RequestBody {
    fn from((): ()) -> Self {
        Self::None
    }
}

impl From<Value> for RequestBody {
    fn from(value: Value) -> Self {
        Self::Json(value)
    }
}

/// The status and the code of an error.
pub(super) fn code(rejected: &RejectedStream) -> (u16, &str) {
    (rejected.status.as_u16(), rejected.problem["code"].as_str().unwrap_or_default())
}

/// Reads the first event of a stream without an initial state, and returns its start position.
pub(super) async fn start_position(stream: &mut EventStream) -> Result<EventId> {
    let event = stream.next_within(EVENT_TIMEOUT).await?;
    ensure!(event.kind == "progress", "a stream begins with {event:?}");
    let id = id_of(&event)?;
    let progress: Progress = event.parse()?;
    ensure!(progress.revision == id.revision, "{event:?}");
    Ok(id)
}

/// The id of an event, which must have one.
pub(super) fn id_of(event: &SentEvent) -> Result<EventId> {
    let id = event.id.as_deref().with_context(|| format!("{event:?} has no id"))?;
    id.parse().with_context(|| format!("{event:?}"))
}

/// Checks that an event has this kind, and returns its data as JSON.
pub(super) fn data(event: &SentEvent, kind: &str) -> Result<Value> {
    ensure!(event.kind == kind, "{event:?} is no {kind}");
    event.parse()
}
