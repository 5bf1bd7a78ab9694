//! Quotas stop a tenant at its limits, never its renewals and releases, and leave other tenants alone.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_api::access::Quota;
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{AccessMode, Cluster, soak};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::patterns::fixture::TestCaller;

/// Returns a user of a new namespace of this name, with a quota for both.
async fn tenant(cluster: &Cluster, name: &str, limits: Quota) -> Result<TestCaller> {
    let admin = TestCaller::admin(cluster, name).await?;
    let user = admin.add_user(cluster, "user", &["write keys *", "acquire locks *"]).await?;
    let namespace = Some(name.to_owned());
    let account = Some(format!("token:{name}-user"));
    cluster.put_record(&Quota { name: name.to_owned(), namespace, account, ..limits }).await?;
    Ok(user)
}

#[tokio::test]
async fn a_stored_amount_stops_at_its_quota_until_something_is_freed() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let one = Some(1);
    let limits = Quota { bytes: Some(100), keys: one, claims: one, sessions: one, ..Quota::default() };
    let user = tenant(&cluster, "small", limits).await?;
    let exceeded = async |path: &str, body: Value, resource: &str| {
        let problem = user.call("PUT", path, body, 403).await?;
        ensure!(problem["quota"]["resource"] == resource, "{problem}");
        Ok(())
    };
    exceeded("config/a", json!("x".repeat(100)), "bytes").await?;
    user.get("config/a", 404).await?;
    let kinds = [
        ("keys", "config/a", "config/b", json!("x")),
        ("sessions", "/sessions/a", "/sessions/b", json!({ "ttl_ms": 600_000 })),
        ("claims", "locks/a/claims/a", "locks/b/claims/b", json!({ "session": "b" })),
    ];
    for (resource, first, second, body) in kinds {
        user.call("PUT", first, body.clone(), 201).await?;
        exceeded(second, body.clone(), resource).await?;
        user.call("PUT", first, body.clone(), 200).await?;
        user.call("DELETE", first, Value::Null, 204).await?;
        user.call("PUT", second, body, 201).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn a_tenant_that_floods_a_node_is_rejected_and_nobody_loses_a_lease() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let noisy = tenant(&cluster, "noisy", Quota { writes_per_second: Some(20), ..Quota::default() }).await?;
    let quiet = tenant(&cluster, "quiet", Quota::default()).await?;
    let tenants = [("noisy", &noisy), ("quiet", &quiet)];
    for (name, user) in tenants {
        user.call("PUT", &format!("/sessions/{name}"), json!({ "ttl_ms": 10_000 }), 201).await?;
        user.call("PUT", "locks/held/claims/held", json!({ "session": name }), 201).await?;
    }

    // More requests at once than the share of the account, but fewer connections than one address may open at once.
    let until = Instant::now() + Duration::from_secs(soak::amount(0, 20));
    let mut flood = JoinSet::new();
    for _ in 0..soak::amount(140, 240) {
        let noisy = noisy.clone();
        flood.spawn(async move {
            let mut statuses = BTreeSet::new();
            for _ in (0..).take_while(|sent| *sent < 2 || Instant::now() < until) {
                statuses.insert(send(noisy.request("PUT", "config/key", json!("x"))).await?.status.as_u16());
            }
            anyhow::Ok(statuses)
        });
    }
    let mut statuses = BTreeSet::new();
    let mut renewals = tokio::time::interval(Duration::from_millis(100));
    while !flood.is_empty() {
        renewals.tick().await;
        for (name, user) in tenants {
            let renewed = user.call("POST", &format!("/sessions/{name}/keepalive"), Value::Null, 200).await?;
            assert_eq!(renewed["claims"].as_array().map(Vec::len), Some(1), "{renewed}");
        }
        quiet.call("PUT", "config/key", json!("x"), 201).await?;
        quiet.call("DELETE", "config/key", Value::Null, 204).await?;
        while let Some(ended) = flood.try_join_next() {
            statuses.extend(ended??);
        }
    }
    assert_eq!(statuses, BTreeSet::from([200, 201, 429]));
    noisy.call("DELETE", "locks/held/claims/held", Value::Null, 204).await.map(drop)
}
