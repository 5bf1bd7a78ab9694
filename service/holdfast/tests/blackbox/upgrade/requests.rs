//! Every kind of request, sent to one member. Nothing is retried: while the leader stays, each must succeed at once.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::{BufferedResponse, send};
use holdfast_tests::harness::{Binary, EventStream, http_builder};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use crate::upgrade::{STEP_TIMEOUT, eventually};

pub(super) const ADMIN_TOKEN: &str = "the-admin-token-of-the-upgrade-test";
const GUARD: &str = "Holdfast-Guard";
const IDEMPOTENCY_KEY: &str = "Idempotency-Key";
const TTL_MS: u64 = 600_000;
/// A wait that ends with a grant, and one that runs out.
const LONG_WAIT_MS: u64 = 30_000;
const SHORT_WAIT_MS: u64 = 50;

/// Builds requests to one member. A path without a leading slash is relative to the namespace.
pub(super) struct NodeApi {
    http: reqwest::Client,
    endpoint: String,
    namespace: String,
}

impl NodeApi {
    pub(super) fn new(endpoint: &str, namespace: &str) -> Result<Self> {
        let http = http_builder().timeout(STEP_TIMEOUT).build()?;
        Ok(Self { http, endpoint: endpoint.to_owned(), namespace: namespace.to_owned() })
    }

    fn url(&self, path: &str) -> String {
        let Self { endpoint, namespace, .. } = self;
        if path.starts_with('/') {
            format!("{endpoint}{path}")
        } else {
            format!("{endpoint}/v1/namespaces/{namespace}/{path}")
        }
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, self.url(path)).bearer_auth(ADMIN_TOKEN)
    }

    pub(super) fn get(&self, path: &str) -> RequestBuilder {
        self.request(Method::GET, path)
    }

    pub(super) fn put(&self, path: &str) -> RequestBuilder {
        self.request(Method::PUT, path)
    }

    pub(super) fn post(&self, path: &str) -> RequestBuilder {
        self.request(Method::POST, path)
    }

    pub(super) fn delete(&self, path: &str) -> RequestBuilder {
        self.request(Method::DELETE, path)
    }

    pub(super) async fn create_namespace(&self) -> Result<()> {
        let response = send(self.put(&format!("/v1/namespaces/{}", self.namespace))).await?;
        ensure!(response.status.is_success(), "create a namespace: {}", response.text());
        Ok(())
    }

    /// Makes a name unique in the store.
    fn unique(&self, name: &str) -> String {
        format!("{}-{name}", self.namespace)
    }

    async fn open_session(&self, name: &str) -> Result<String> {
        let id = self.unique(name);
        expect(self.put(&format!("/v1/sessions/{id}")).json(&json!({ "ttl_ms": TTL_MS })), 201).await?;
        Ok(id)
    }

    async fn watch(&self, path: &str) -> Result<EventStream> {
        let opened = EventStream::open(&self.http, &self.url(path), None).await?;
        opened.map_err(|rejected| anyhow::anyhow!("{path}: {rejected:?}"))
    }

    /// Sends a request that waits in the queue of `resource`, then `release`. Returns the first one's response, a grant.
    async fn granted_after(
        &self,
        resource: &str,
        wait: RequestBuilder,
        release: RequestBuilder,
    ) -> Result<Value> {
        let released = async {
            eventually("the claim to be queued", async || {
                let view = expect(self.get(resource), 200).await?;
                ensure!(view["queue"][0].is_object(), "{view}");
                Ok(())
            })
            .await?;
            expect(release, 204).await
        };
        Ok(tokio::try_join!(expect(wait, 201), released)?.0)
    }
}

async fn respond(request: RequestBuilder, status: u16) -> Result<BufferedResponse> {
    let (client, request) = request.build_split();
    let request = request?;
    let line = format!("{} {}", request.method(), request.url());
    let response = Box::pin(send(RequestBuilder::from_parts(client, request))).await.context(line.clone())?;
    ensure!(
        response.status == status,
        "{line} returned {}, not {status}: {}",
        response.status,
        response.text()
    );
    Ok(response)
}

/// Sends a request that must return this status. Returns the body, as a string if it is not JSON.
pub(super) async fn expect(request: RequestBuilder, status: u16) -> Result<Value> {
    let response = respond(request, status).await?;
    Ok(serde_json::from_slice(&response.body).unwrap_or_else(|_| response.text().into()))
}

/// Sends a request that must fail with this status and error code.
pub(super) async fn rejected(request: RequestBuilder, status: u16, code: &str) -> Result<()> {
    let problem = expect(request, status).await?;
    ensure!(problem["code"] == code && problem["applied"] == "no", "not {code}: {problem}");
    Ok(())
}

/// Sends a write of a key, and returns its revision.
async fn written(request: RequestBuilder, status: u16) -> Result<u64> {
    let response = respond(request, status).await?;
    Ok(response.headers.get("ETag").context("a write has an ETag")?.to_str()?.trim_matches('"').parse()?)
}

/// Sends a read, and compares the value at a JSON pointer of its response.
async fn shows(request: RequestBuilder, pointer: &str, expected: impl Into<Value>) -> Result<()> {
    let body = expect(request, 200).await?;
    let expected = expected.into();
    ensure!(body.pointer(pointer) == Some(&expected), "{pointer:?} is not {expected} in {body}");
    Ok(())
}

/// Checks the operation of the first change in the next event.
async fn delivers(stream: &mut EventStream, op: &str) -> Result<()> {
    let event: Value = stream.next_non_progress(STEP_TIMEOUT).await?.parse()?;
    ensure!(event["changes"][0]["op"] == op, "not {op}: {event}");
    Ok(())
}

fn token(claim: &Value) -> Result<u64> {
    claim["fencing_token"].as_u64().with_context(|| format!("no token in {claim}"))
}

/// Uses every route for data, in a new namespace.
pub(super) async fn send_every_kind(api: &NodeApi) -> Result<()> {
    api.create_namespace().await?;
    Box::pin(namespaces(api)).await.context("namespaces")?;
    Box::pin(config(api)).await.context("config")?;
    Box::pin(sessions(api)).await.context("sessions")?;
    Box::pin(locks(api)).await.context("locks")?;
    Box::pin(lock_sets(api)).await.context("lock sets")?;
    Box::pin(elections(api)).await.context("elections")
}

async fn namespaces(api: &NodeApi) -> Result<()> {
    let name = api.unique("empty");
    let path = format!("/v1/namespaces/{name}");
    expect(api.put(&path), 201).await?;
    shows(api.get(&path), "/name", &*name).await?;
    shows(api.get(&format!("/v1/namespaces?prefix={name}")), "/items/0/name", &*name).await?;
    expect(api.delete(&path), 204).await?;
    rejected(api.get(&path), 404, "namespace-not-found").await
}

async fn config(api: &NodeApi) -> Result<()> {
    const KEY: &str = "config/app/a%20b";
    let mut watch = api.watch("watch?prefix=app/").await?;
    let put = |value: &'static str| api.put(KEY).header("Content-Type", "text/x-color").body(value);
    let tag = |revision: u64| format!("\"{revision}\"");
    let red =
        written(put("red").header("If-None-Match", "*").header("Holdfast-Managed-By", "git"), 201).await?;
    delivers(&mut watch, "put").await?;
    let list = || api.get("config?prefix=app/&values=true");
    for (field, value) in [("key", "app/a b"), ("content_type", "text/x-color"), ("managed_by", "git")] {
        shows(list(), &format!("/items/0/{field}"), value).await?;
    }
    rejected(put("grey").header("If-None-Match", "*"), 412, "revision-mismatch").await?;
    rejected(put("grey").header("If-Match", tag(red + 1)), 412, "revision-mismatch").await?;
    let swap = |value| put(value).header("If-Match", tag(red)).header(IDEMPOTENCY_KEY, api.unique("swap"));
    let blue = written(swap("blue"), 200).await?;
    ensure!(written(swap("blue"), 200).await? == blue, "a retry was applied again");
    rejected(swap("grey"), 422, "idempotency-key-reused").await?;

    shows(api.get(KEY), "", "blue").await?;
    shows(api.get(&format!("{KEY}?min_revision={blue}")), "", "blue").await?;
    shows(api.get(&format!("{KEY}?at_revision={red}")), "", "red").await?;
    expect(api.get(KEY).header("If-None-Match", tag(blue)), 304).await?;
    shows(api.get("history/app/a%20b"), "/versions/1/mod_revision", red).await?;
    shows(api.get(&format!("diff/app/a%20b?from={red}")), "/equal", false).await?;
    let rollback = |revision| {
        api.post("rollback/app/a%20b").header("If-Match", tag(revision)).json(&json!({ "to_revision": red }))
    };
    rejected(rollback(red), 412, "revision-mismatch").await?;
    let restored = written(rollback(blue), 200).await?;
    shows(api.get(KEY), "", "red").await?;

    let txn = || {
        api.post("txn").json(&json!({
            "compare": [{ "key": "app/a b", "target": "mod_revision", "op": "=", "value": restored }],
            "success": [{ "put": { "key": "app/a b", "value": "green" } }],
            "failure": [{ "get": { "key": "app/a b" } }],
        }))
    };
    for _ in 0..2 {
        shows(txn().header(IDEMPOTENCY_KEY, api.unique("txn")), "/succeeded", true).await?;
    }
    shows(txn(), "/succeeded", false).await?;
    shows(api.get(KEY), "", "green").await?;
    rejected(api.delete(KEY).header("If-Match", tag(restored)), 412, "revision-mismatch").await?;
    expect(api.delete(KEY), 204).await?;
    rejected(api.get(KEY), 404, "key-not-found").await?;
    for op in ["put", "put", "put", "delete"] {
        delivers(&mut watch, op).await?;
    }
    Ok(())
}

async fn sessions(api: &NodeApi) -> Result<()> {
    let create = || {
        let request = api.post("/v1/sessions").json(&json!({ "ttl_ms": TTL_MS, "name": "nightly" }));
        request.header(IDEMPOTENCY_KEY, api.unique("session"))
    };
    let session = expect(create(), 201).await?;
    let id = session["id"].as_str().context("a session has an id")?;
    ensure!(send(create()).await?.text().contains(id), "a retry created another session");
    let path = format!("/v1/sessions/{id}");
    let mut events = api.watch(&format!("{path}/events")).await?;
    shows(api.get(&path), "/name", "nightly").await?;
    shows(api.get(&format!("/v1/sessions?prefix={id}")), "/items/0/id", id).await?;
    shows(api.post(&format!("{path}/keepalive")), "/ttl_ms", TTL_MS).await?;
    expect(api.put(&format!("config/ephemeral?session={id}")).body("x"), 201).await?;
    expect(api.delete(&path), 204).await?;
    delivers(&mut events, "session-ended").await?;
    rejected(api.get("config/ephemeral"), 404, "key-not-found").await?;
    rejected(api.post(&format!("{path}/keepalive")), 410, "session-expired").await
}

/// The client's call must work whichever of the member and the leader know the combined request.
async fn requeue(api: &NodeApi) -> Result<()> {
    let client = holdfast_api::client::Client::new([&api.endpoint])?;
    let lock = || client.lock(&api.namespace, "turns");
    let first = lock().acquire().await?;
    let token = first.fencing_token();
    let second = lock().acquire_after(first).await?;
    ensure!(token < second.fencing_token());
    Ok(second.release().await?)
}

async fn locks(api: &NodeApi) -> Result<()> {
    Box::pin(requeue(api)).await?;
    const LOCK: &str = "locks/jobs%2Fa";
    let one = api.open_session("one").await?;
    let other = api.open_session("other").await?;
    let mut events = api.watch(&format!("{LOCK}/events")).await?;
    let claim = |id: &str| format!("{LOCK}/claims/{id}");
    let put = |id: &str, session: &str, wait_ms: u64| {
        api.put(&claim(id)).json(&json!({ "session": session, "wait_ms": wait_ms }))
    };
    let post = |wait_ms: u64| {
        api.post(&format!("{LOCK}/claims")).json(&json!({ "ttl_ms": TTL_MS, "wait_ms": wait_ms }))
    };
    let first = token(&expect(put("first", &one, 0), 201).await?)?;
    delivers(&mut events, "granted").await?;
    shows(put("first", &one, 0), "/fencing_token", first).await?;
    shows(api.get(&claim("first")), "/state", "held").await?;
    shows(api.get("locks"), "/items/0/holders/0/fencing_token", first).await?;
    let guarded =
        |token: u64| api.put("config/guarded").header(GUARD, format!("lock=jobs/a; token={token}")).body("x");
    expect(guarded(first), 201).await?;

    rejected(put("try", &other, 0), 409, "lock-held").await?;
    rejected(put("late", &other, SHORT_WAIT_MS), 408, "wait-timeout").await?;
    rejected(put("late", &other, 0), 410, "claim-ended").await?;
    rejected(post(SHORT_WAIT_MS), 408, "wait-timeout").await?;
    let stay = json!({ "session": other, "wait_ms": SHORT_WAIT_MS, "keep_waiting": true });
    expect(api.put(&claim("stays")).json(&stay), 202).await?;
    shows(api.get(LOCK), "/queue/0/claim", "stays").await?;
    expect(api.delete(&claim("stays")), 204).await?;

    let second =
        api.granted_after(LOCK, put("second", &other, LONG_WAIT_MS), api.delete(&claim("first"))).await?;
    let third = api.granted_after(LOCK, post(LONG_WAIT_MS), api.delete(&claim("second"))).await?;
    ensure!(first < token(&second)? && token(&second)? < token(&third)?, "{first}, {second}, {third}");
    rejected(guarded(first), 412, "stale-token").await?;
    let force = |body: &Value| api.post(&format!("{LOCK}/force-release")).json(body);
    let mut body = json!({ "fencing_token": token(&third)?, "reason": "a test", "now": true });
    // A node of the previous release refuses the field, and has only that behaviour.
    if send(force(&json!({ "fencing_token": first, "reason": "a test", "now": true }))).await?.status == 400 {
        body = json!({ "fencing_token": token(&third)?, "reason": "a test" });
    }
    shows(force(&body), "/claim", third["claim"].clone()).await?;

    let keyed = || post(0).header(IDEMPOTENCY_KEY, api.unique("claim"));
    let fourth = token(&expect(keyed(), 201).await?)?;
    shows(keyed(), "/fencing_token", fourth).await?;
    let permits = json!({ "session": one, "mode": "permits", "permits": 2, "of": 3 });
    expect(api.put("locks/pool/claims/two").json(&permits), 201).await?;
    shows(api.get("locks/pool"), "/holders/0/permits", 2).await
}

async fn lock_sets(api: &NodeApi) -> Result<()> {
    let one = api.open_session("set-one").await?;
    let other = api.open_session("set-other").await?;
    let put = |id: &str, session: &str, wait_ms: u64| {
        let set =
            json!({ "session": session, "wait_ms": wait_ms, "locks": [{ "name": "x" }, { "name": "y" }] });
        api.put(&format!("lock-sets/{id}")).json(&set)
    };
    expect(put("first", &one, 0), 201).await?;
    rejected(put("late", &other, SHORT_WAIT_MS), 408, "wait-timeout").await?;
    api.granted_after("locks/x", put("second", &other, LONG_WAIT_MS), api.delete("lock-sets/first")).await?;
    shows(api.get("lock-sets/second"), "/state", "held").await?;
    shows(api.get("locks/y"), "/holders/0/claim", "second").await
}

async fn elections(api: &NodeApi) -> Result<()> {
    const ELECTION: &str = "elections/primary";
    let mut events = api.watch(&format!("{ELECTION}/events")).await?;
    let candidates = format!("{ELECTION}/candidates");
    let first = format!("{ELECTION}/candidates/first");
    let campaign = json!({ "ttl_ms": TTL_MS, "wait_ms": LONG_WAIT_MS });
    let elected = token(&expect(api.put(&first).json(&campaign), 201).await?)?;
    delivers(&mut events, "granted").await?;
    shows(api.get(&first), "/state", "held").await?;
    let publish = || {
        let guard = format!("election=primary; token={elected}");
        api.put(&format!("{ELECTION}/value")).header(GUARD, guard).body("here")
    };
    expect(publish(), 204).await?;
    shows(api.get(ELECTION), "/published/value", "here").await?;
    let second =
        api.granted_after(ELECTION, api.post(&candidates).json(&campaign), api.delete(&first)).await?;
    shows(api.get(ELECTION), "/leader/claim", second["claim"].clone()).await?;
    rejected(publish(), 412, "stale-token").await
}

/// Downloads a backup into `file`, and verifies it with both versions.
pub(super) async fn back_up(api: &NodeApi, file: &Path, versions: [&Binary; 2]) -> Result<()> {
    std::fs::write(file, respond(api.get("/v1/cluster/snapshot"), 200).await?.body)?;
    for binary in versions {
        let mut verify = tokio::process::Command::new(binary.path());
        let output = verify.args(["backup", "verify"]).arg(file).kill_on_drop(true).output().await?;
        ensure!(output.status.success(), "{} rejects the backup: {output:?}", binary.path().display());
    }
    Ok(())
}
