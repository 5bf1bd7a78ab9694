//! A REST client of Holdfast that uses one connection.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use holdfast_api::sessions::KeepalivesView;
use holdfast_tests::harness::Server;
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use crate::http::HttpConnection;
use crate::scenario::value;

const NAMESPACE: &str = "/v1/namespaces/default";
/// The wait time of a lock request, longer than any measurement.
const WAIT_MS: u64 = 600_000;

fn random_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// A client of Holdfast.
#[derive(Debug)]
pub(super) struct HoldfastClient {
    connection: HttpConnection,
    /// The session that its locks belong to.
    pub(super) session: Option<String>,
    /// Whether it sends what the client libraries do by default: an idempotency key with each put, and claims with a session of
    /// their own.
    pub(super) is_like_library: bool,
}

impl HoldfastClient {
    pub(super) fn new(server: Server) -> Result<Self> {
        Ok(Self { connection: HttpConnection::new(server)?, session: None, is_like_library: false })
    }

    async fn expect(
        &mut self,
        method: Method,
        path: &str,
        json: bool,
        body: Bytes,
        expected: &[StatusCode],
    ) -> Result<Bytes> {
        let (status, response) = self.connection.call(method, path, json, body).await?;
        if !expected.contains(&status) {
            bail!("{path} returned {status}: {}", String::from_utf8_lossy(&response));
        }
        Ok(response)
    }

    pub(super) async fn put(&mut self, key: &str, value: Bytes) -> Result<()> {
        let path = format!("{NAMESPACE}/config/{key}");
        self.connection.idempotency_key = self.is_like_library.then(random_id);
        self.expect(Method::PUT, &path, false, value, &[StatusCode::OK, StatusCode::CREATED]).await.map(drop)
    }

    pub(super) async fn get(&mut self, key: &str) -> Result<Bytes> {
        let path = format!("{NAMESPACE}/config/{key}");
        self.expect(Method::GET, &path, false, Bytes::new(), &[StatusCode::OK]).await
    }

    /// Reads the first page of the keys with a prefix.
    pub(super) async fn list(&mut self, prefix: &str) -> Result<()> {
        let path = format!("{NAMESPACE}/config?prefix={prefix}");
        self.expect(Method::GET, &path, false, Bytes::new(), &[StatusCode::OK]).await.map(drop)
    }

    pub(super) async fn put_all(&mut self, keys: &[String]) -> Result<()> {
        let puts: Vec<_> =
            keys.iter().map(|key| serde_json::json!({ "put": { "key": key, "value": value() } })).collect();
        self.transact(puts).await
    }

    pub(super) async fn transact(&mut self, operations: Vec<serde_json::Value>) -> Result<()> {
        let body = serde_json::to_vec(&serde_json::json!({ "success": operations }))?;
        let path = format!("{NAMESPACE}/txn");
        self.expect(Method::POST, &path, true, body.into(), &[StatusCode::OK]).await.map(drop)
    }

    pub(super) async fn open_session(&mut self, ttl_seconds: u32) -> Result<String> {
        let id = format!("bench-{:016x}", rand::random::<u64>());
        let body = format!("{{\"ttl_ms\":{}}}", u64::from(ttl_seconds) * 1_000);
        let path = format!("/v1/sessions/{id}");
        self.expect(Method::PUT, &path, true, body.into(), &[StatusCode::CREATED]).await?;
        self.session = Some(id.clone());
        Ok(id)
    }

    pub(super) async fn keep_alive(&mut self, session: &str) -> Result<()> {
        let path = format!("/v1/sessions/{session}/keepalive");
        self.expect(Method::POST, &path, false, Bytes::new(), &[StatusCode::OK]).await.map(drop)
    }

    pub(super) async fn keep_all_alive(&mut self, sessions: &[&str]) -> Result<()> {
        let body = serde_json::to_vec(&serde_json::json!({ "sessions": sessions }))?;
        let response =
            self.expect(Method::POST, "/v1/keepalives", true, body.into(), &[StatusCode::OK]).await?;
        let renewed = serde_json::from_slice::<KeepalivesView>(&response)?.renewed.len();
        ensure!(renewed == sessions.len(), "{renewed} of {} sessions were renewed", sessions.len());
        Ok(())
    }

    /// Acquires a lock, waiting until it is free. Returns the path of the claim. The same request releases `held`.
    pub(super) async fn lock(&mut self, name: &str, held: Option<&Bytes>) -> Result<Bytes> {
        let path = format!("{NAMESPACE}/locks/{name}/claims/{}", random_id());
        let body = if self.is_like_library {
            format!(
                "{{\"ttl_ms\":15000,\"label\":\"host:bench\",\"keep_waiting\":true,\"wait_ms\":{WAIT_MS}}}"
            )
        } else {
            let session = self.session.as_deref().context("locking requires a session")?;
            format!("{{\"session\":\"{session}\",\"wait_ms\":{WAIT_MS}}}")
        };
        let held = held.and_then(|held| std::str::from_utf8(held).ok()?.rsplit('/').next());
        let target = held.map(|claim| format!("{path}?release={claim}"));
        self.expect(Method::PUT, target.as_ref().unwrap_or(&path), true, body.into(), &[StatusCode::CREATED])
            .await?;
        Ok(path.into())
    }

    pub(super) async fn unlock(&mut self, claim: &Bytes) -> Result<()> {
        let path = std::str::from_utf8(claim)?;
        self.expect(Method::DELETE, path, false, Bytes::new(), &[StatusCode::NO_CONTENT]).await.map(drop)
    }

    /// Checks that the id of an ended claim has expired.
    pub(super) async fn expect_forgotten(&mut self, claim: &Bytes) -> Result<()> {
        let path = std::str::from_utf8(claim)?;
        self.expect(Method::GET, path, false, Bytes::new(), &[StatusCode::NOT_FOUND]).await.map(drop)
    }

    pub(super) async fn watch(mut self, prefix: &str) -> Result<HoldfastWatch> {
        let path = format!("{NAMESPACE}/watch?prefix={prefix}");
        let response = self.connection.send(Method::GET, &path, false, Bytes::new()).await?;
        if response.status() != StatusCode::OK {
            bail!("{path} returned {}", response.status());
        }
        Ok(HoldfastWatch { body: response.into_body(), text: Vec::new(), _client: self })
    }
}

/// A stream of changes.
#[derive(Debug)]
pub(super) struct HoldfastWatch {
    body: Incoming,
    text: Vec<u8>,
    _client: HoldfastClient,
}

impl HoldfastWatch {
    /// Waits for the next events, and calls `each` with the value of every key that was written.
    pub(super) async fn next(&mut self, each: &mut impl FnMut(&[u8])) -> Result<()> {
        let Some(frame) = self.body.frame().await else { bail!("the stream has ended") };
        let Some(data) = frame?.into_data().ok() else { return Ok(()) };
        self.text.extend_from_slice(&data);
        let mut consumed = 0;
        while let Some(end) = self.text[consumed..].windows(2).position(|pair| pair == b"\n\n") {
            let event = std::str::from_utf8(&self.text[consumed..consumed + end])?;
            if event.contains("event: error") {
                bail!("the stream has ended: {event}");
            }
            for (_, value) in
                event.match_indices("\"value\":\"").map(|(at, found)| (at, &event[at + found.len()..]))
            {
                each(value.as_bytes());
            }
            consumed += end + 2;
        }
        self.text.drain(..consumed);
        Ok(())
    }
}
