//! A cluster that the tests share, and callers that send plain requests to one of its nodes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{AccessMode, Cluster, EventStream};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::sync::Mutex;

pub(in crate::access) const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the enforced cluster of the running tests. It is dropped with the last of them.
pub(in crate::access) async fn shared_cluster() -> Result<Arc<Cluster>> {
    static SHARED: Mutex<Weak<Cluster>> = Mutex::const_new(Weak::new());
    let mut slot = SHARED.lock().await;
    if let Some(running) = slot.upgrade() {
        return Ok(running);
    }
    let cluster = Arc::new(Cluster::start_secure(3, AccessMode::Enforced).await?);
    *slot = Arc::downgrade(&cluster);
    Ok(cluster)
}

/// One credential, and the node that gets its requests. Paths that do not begin with `/` are below its namespace.
#[derive(Clone)]
pub(in crate::access) struct TestCaller {
    http: reqwest::Client,
    url: String,
    namespace: String,
}

impl TestCaller {
    /// Returns a caller with the admin token at a follower, or at the only node, and creates its namespace.
    pub(in crate::access) async fn admin(cluster: &Cluster, namespace: &str) -> Result<Self> {
        let admin = Self::new(cluster, Some(cluster.security().admin_token()), namespace)?;
        let status = admin.call("GET", "/cluster", Value::Null, 200).await?;
        let admin =
            admin.at(cluster, usize::from(status["leader"] == status["node_id"]) % cluster.nodes().len());
        admin.call("PUT", &format!("/namespaces/{namespace}"), Value::Null, 201).await?;
        Ok(admin)
    }

    pub(in crate::access) fn new(cluster: &Cluster, token: Option<&str>, namespace: &str) -> Result<Self> {
        let http = cluster.security().http(token)?;
        let url = cluster.nodes()[0].api_url();
        Ok(Self { http, url, namespace: namespace.to_owned() })
    }

    pub(in crate::access) fn at(&self, cluster: &Cluster, node: usize) -> Self {
        Self { url: cluster.nodes()[node].api_url(), ..self.clone() }
    }

    /// As an administrator, registers the subject `token:NAMESPACE-NAME` with these rules, and returns it as a caller.
    pub(in crate::access) async fn add_user(
        &self,
        cluster: &Cluster,
        name: &str,
        rules: &[&str],
    ) -> Result<Self> {
        let record = format!("{}-{name}", self.namespace);
        let namespace = &self.namespace;
        let token = format!("{:032x}", rand::random::<u128>());
        let sha256 = hex::encode(Sha256::digest(&token));
        self.call("PUT", &format!("/access/tokens/{record}"), json!({ "sha256": sha256 }), 200).await?;
        self.set_rules(name, rules).await?;
        let binding =
            json!({ "role": record, "subjects": [format!("token:{record}")], "namespace": namespace });
        self.call("PUT", &format!("/access/bindings/{record}"), binding, 200).await?;
        Ok(Self { http: cluster.security().http(Some(&token))?, ..self.clone() })
    }

    /// As an administrator, replaces the rules of a user. Each is written as `VERB RESOURCE NAME`.
    pub(in crate::access) async fn set_rules(&self, name: &str, rules: &[&str]) -> Result<()> {
        let rule = |rule: &&str| {
            let parts: Vec<_> = rule.split(' ').collect();
            json!({ "verb": parts[0], "resource": parts[1], "name": parts[2] })
        };
        let role = json!({ "rules": rules.iter().map(rule).collect::<Vec<_>>() });
        self.call("PUT", &format!("/access/roles/{}-{name}", self.namespace), role, 200).await.map(drop)
    }

    fn url(&self, path: &str) -> String {
        match path.strip_prefix('/') {
            Some(path) => format!("{}/v1/{path}", self.url),
            None => format!("{}/v1/namespaces/{}/{path}", self.url, self.namespace),
        }
    }

    /// Builds a request. A string is sent as it is, and any other body but `null` as JSON.
    pub(in crate::access) fn request(&self, method: &str, path: &str, body: Value) -> RequestBuilder {
        let request = self.http.request(method.parse().expect("a method"), self.url(path)).timeout(TIMEOUT);
        if let Value::String(text) = body {
            return request.header("Content-Type", "text/plain").body(text);
        }
        if body.is_null() { request } else { request.json(&body) }
    }

    pub(in crate::access) async fn call(
        &self,
        method: &str,
        path: &str,
        body: Value,
        status: u16,
    ) -> Result<Value> {
        expect(self.request(method, path, body), status).await
    }

    pub(in crate::access) async fn get(&self, path: &str, status: u16) -> Result<Value> {
        self.call("GET", path, Value::Null, status).await
    }

    pub(in crate::access) async fn watch(&self, path: &str) -> Result<EventStream> {
        self.resume(path, None).await
    }

    pub(in crate::access) async fn resume(
        &self,
        path: &str,
        last_event_id: Option<&str>,
    ) -> Result<EventStream> {
        let opened = EventStream::open(&self.http, &self.url(path), last_event_id).await?;
        opened.map_err(|rejected| anyhow!("watch {path}: {rejected:?}"))
    }
}

/// Sends a request that must get this status. Returns the body as JSON, or else as a string.
pub(in crate::access) async fn expect(request: RequestBuilder, status: u16) -> Result<Value> {
    let sent = request.try_clone().and_then(|request| request.build().ok());
    let sent = sent.map(|request| format!("{} {}", request.method(), request.url())).unwrap_or_default();
    let response = send(request).await?;
    let text = response.text();
    ensure!(response.status == status, "{sent}: expected {status}, got {}: {text}", response.status);
    Ok(serde_json::from_str(&text).unwrap_or(Value::String(text)))
}

/// Returns one text field of each element of an array.
pub(in crate::access) fn texts<'a>(array: &'a Value, field: &str) -> Vec<&'a str> {
    array.as_array().into_iter().flatten().filter_map(|item| item[field].as_str()).collect()
}
