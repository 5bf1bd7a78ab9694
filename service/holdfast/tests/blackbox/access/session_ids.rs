//! Every subject chooses its session ids without regard to the others.

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_tests::harness::{AccessMode, Binary, Cluster, NodeOptions, Security};
use reqwest::Method;
use serde_json::{Value, json};

const SESSION: &str = "sessions/worker-1";

struct Tenant<'a> {
    cluster: &'a Cluster,
    name: String,
    http: reqwest::Client,
}

impl<'a> Tenant<'a> {
    async fn new(cluster: &'a Cluster, name: &str) -> Result<Self> {
        let token = cluster.token_with_role(name, "user", Some("default")).await?;
        Ok(Self { cluster, name: name.to_owned(), http: cluster.security().http(Some(&token))? })
    }

    async fn send(&self, node: usize, method: Method, path: &str, body: Value) -> Result<reqwest::Response> {
        let node = &self.cluster.nodes()[node % self.cluster.nodes().len()];
        let request = self.http.request(method, format!("{}/v1/{path}", node.api_url()));
        Ok(if body.is_null() { request } else { request.json(&body) }.send().await?)
    }

    async fn expect(
        &self,
        status: u16,
        node: usize,
        method: Method,
        path: &str,
        body: Value,
    ) -> Result<Value> {
        let response = self.send(node, method, path, body).await?;
        let found = response.status();
        let text = response.text().await?;
        ensure!(found == status, "{} got {found} for {path}: {text}", self.name);
        Ok(serde_json::from_str(&text).unwrap_or_default())
    }

    /// Uses its session on every route that takes one, each through another node.
    async fn fill_session(&self, stored: &Value) -> Result<()> {
        let name = &self.name;
        let of = |path: String| format!("namespaces/default/{path}");
        let claim = json!({ "session": "worker-1" });
        let held = self.expect(201, 0, Method::PUT, &of(format!("locks/{name}/claims/a")), claim).await?;
        ensure!(held["session"] == *stored, "{held}");
        let set = json!({ "session": "worker-1", "locks": [{ "name": format!("{name}-set") }] });
        self.expect(201, 1, Method::PUT, &of(format!("lock-sets/{name}")), set).await?;
        self.expect(201, 2, Method::PUT, &of(format!("config/{name}?session=worker-1")), json!(1)).await?;
        let put = json!({ "success": [{ "put": { "key": format!("{name}-txn"), "value": "v", "session": "worker-1" } }] });
        self.expect(200, 0, Method::POST, &of("txn".to_owned()), put).await?;
        self.expect(200, 1, Method::POST, &format!("{SESSION}/keepalive"), Value::Null).await?;
        let renewed =
            self.expect(200, 1, Method::POST, "keepalives", json!({ "sessions": ["worker-1"] })).await?;
        ensure!(renewed["renewed"]["worker-1"]["claims"].to_string().contains(name), "{renewed}");
        let view = self.expect(200, 2, Method::GET, SESSION, Value::Null).await?;
        ensure!(view["id"] == *stored && view["keys"] == 2, "{view}");
        let listed = self.expect(200, 2, Method::GET, "sessions?prefix=worker", Value::Null).await?;
        ensure!(listed["items"][0]["id"] == *stored, "{listed}");
        let mut events = self
            .send(0, Method::GET, &format!("{SESSION}/events?initial=state"), Value::Null)
            .await?
            .error_for_status()?;
        let mut text = String::new();
        while !text.contains(stored.as_str().context("an id")?) {
            text += str::from_utf8(&events.chunk().await?.context("the watch ended")?)?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn tenants_with_the_same_session_id_each_have_their_own_session() -> Result<()> {
    let cluster = Cluster::start_secure(3, AccessMode::Enforced).await?;
    let shop = Tenant::new(&cluster, "shop").await?;
    let billing = Tenant::new(&cluster, "billing").await?;
    let settings = json!({ "ttl_ms": 120_000 });
    let first = shop.expect(201, 0, Method::PUT, SESSION, settings.clone()).await?;
    // Ending a session that is not its own must not look like a success.
    billing.expect(403, 1, Method::DELETE, SESSION, Value::Null).await?;
    let second = billing.expect(201, 1, Method::PUT, SESSION, settings.clone()).await?;
    ensure!(first["id"] == "worker-1" && second["id"] != "worker-1", "{first} {second}");
    shop.fill_session(&first["id"]).await?;
    billing.fill_session(&second["id"]).await?;

    let admin = cluster.admin()?;
    let taken = admin.put_session("worker-1", &serde_json::from_value(settings.clone())?).await;
    ensure!(
        taken.as_ref().is_err_and(|error| error.code() == Some(holdfast_api::ErrorCode::SessionExists)),
        "{taken:?}"
    );

    let stored = format!("sessions/{}", second["id"].as_str().context("an id")?);
    shop.expect(403, 0, Method::DELETE, &stored, Value::Null).await?;
    shop.expect(204, 0, Method::DELETE, SESSION, Value::Null).await?;
    billing.expect(200, 2, Method::PUT, SESSION, settings.clone()).await?;
    billing.expect(200, 2, Method::GET, &stored, Value::Null).await?;

    // Nobody can take the id that would stand for another's.
    let other = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let shop = Tenant::new(&other, "shop").await?;
    shop.expect(201, 0, Method::PUT, SESSION, settings.clone()).await?;
    shop.expect(201, 0, Method::PUT, &stored, settings.clone()).await?;
    shop.expect(204, 0, Method::DELETE, &stored, Value::Null).await?;
    let again = Tenant::new(&other, "billing").await?.expect(201, 0, Method::PUT, SESSION, settings).await?;
    ensure!(again["id"] == second["id"], "{again}");
    Ok(())
}

#[tokio::test]
async fn tenants_that_choose_an_id_at_the_same_moment_all_get_their_locks() -> Result<()> {
    let cluster = Cluster::start_secure(3, AccessMode::Enforced).await?;
    let mut tenants = Vec::new();
    for name in ["a", "b", "c"] {
        tenants.push(Tenant::new(&cluster, name).await?);
    }
    for round in 0..10 {
        let id = format!("{round}{}", "x".repeat(round * 14));
        let body = json!({ "session": id, "new_session": { "ttl_ms": 60_000 } });
        let acquire = async |(node, tenant): (usize, &Tenant<'_>)| {
            let path = format!("namespaces/default/locks/{}-{round}/claims/a", tenant.name);
            let held = tenant.expect(201, node, Method::PUT, &path, body.clone()).await?;
            tenant
                .expect(200, node + 1, Method::POST, &format!("sessions/{id}/keepalive"), Value::Null)
                .await?;
            anyhow::Ok(held["session"].to_string())
        };
        let sessions = std::collections::BTreeSet::from_iter(
            try_join_all(tenants.iter().enumerate().map(acquire)).await?,
        );
        ensure!(sessions.len() == 3, "{sessions:?}");
    }
    Ok(())
}

#[tokio::test]
async fn ids_are_shared_until_no_member_of_the_previous_release_can_run() -> Result<()> {
    let options = NodeOptions::default().with_level_max(6);
    let cluster =
        Cluster::start_secured(&Binary::locate()?, 1, AccessMode::Enforced, &Security::generate()?, &options)
            .await?;
    let shop = Tenant::new(&cluster, "shop").await?;
    let billing = Tenant::new(&cluster, "billing").await?;
    let settings = json!({ "ttl_ms": 120_000 });
    shop.expect(201, 0, Method::PUT, SESSION, settings.clone()).await?;
    billing.expect(403, 0, Method::PUT, SESSION, settings.clone()).await?;
    cluster.admin()?.raise_cluster_level(7).await?;
    billing.expect(201, 0, Method::PUT, SESSION, settings).await?;
    ensure!(shop.expect(200, 0, Method::GET, SESSION, Value::Null).await?["id"] == "worker-1");
    Ok(())
}
