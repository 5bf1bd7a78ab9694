//! Credentials on nodes that lag, join or restart.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_api::client::Client;
use holdfast_api::path;
use holdfast_tests::harness::issuer::{KUBERNETES_KEYS, MockIssuer, TokenSigner};
use holdfast_tests::harness::{AccessMode, Cluster, NodeOptions, Polled, poll};
use serde_json::json;

use super::{TIMEOUT, accepted, now, rejected, send, start, token_record, whoami, with};

const WORKER: &str = "sa:billing/worker";

/// Waits until a node has the API server's keys, and has or has not recorded an outage.
async fn wait_outage(cluster: &Cluster, node: usize, is_down: bool) -> Result<()> {
    poll("the state of the API server", TIMEOUT, async || {
        match cluster.status(node).await.ok().and_then(|status| status.access?.kubernetes) {
            Some(keys) if keys.keys > 0 && keys.unreachable_since.is_some() == is_down => Polled::Ready(()),
            keys => Polled::NotYet(format!("{keys:?}")),
        }
    })
    .await
}

#[tokio::test]
async fn new_keys_and_tokens_work_at_once_on_a_follower_and_outlast_an_outage() -> Result<()> {
    let issuer = MockIssuer::start().await?;
    let mut cluster = start(3, &issuer, &[]).await?;
    let leader = cluster.wait_leader().await?;
    let follower = (leader + 1) % 3;
    wait_outage(&cluster, follower, false).await?;
    let claims = issuer.service_account_claims("billing", "worker");

    // The issuer rotates its key, and the kubelet the nodes' own token.
    let next = TokenSigner::generate("ES256", "next")?;
    issuer.list_keys(&[&next]);
    issuer.rotate_node_token()?;
    let fetches = issuer.requests(KUBERNETES_KEYS);
    let began = Instant::now();
    accepted(whoami(&cluster, follower, &next.sign(&claims)), WORKER).await?;
    accepted(whoami(&cluster, follower, &issuer.sign(&claims)), WORKER).await?;
    for number in 0..9 {
        let unknown = TokenSigner::generate("ES256", &number.to_string())?.sign(&claims);
        rejected(whoami(&cluster, number % 3, &unknown), "does not list").await?;
    }
    let allowed = 1 + usize::try_from(began.elapsed().as_secs() / 10)?;
    assert!(issuer.requests(KUBERNETES_KEYS) - fetches <= allowed, "at most one fetch in 10 s");

    // The follower receives a request before it has applied the entries that make its token valid.
    let admin = Client::builder([cluster.nodes()[leader].api_url()]).tls(cluster.security().tls()?);
    let admin = admin.token(cluster.security().admin_token()).build()?;
    cluster.node_mut(follower).pause()?;
    for number in 0..4 {
        let url =
            cluster.nodes()[leader].api_url() + &path::config_key("default", &format!("large-{number}"));
        assert_eq!(send(cluster.http().put(url).body(vec![b'x'; 256 << 10])).await?.0, 201);
    }
    admin.put_record(&token_record("new", "a-token-that-is-new")).await?;
    let mut request = Box::pin(accepted(whoami(&cluster, follower, "a-token-that-is-new"), "token:new"));
    assert!(tokio::time::timeout(Duration::from_millis(50), &mut request).await.is_err());
    cluster.node_mut(follower).resume()?;
    request.await?;

    // A new leader finds the API server down.
    let expired =
        |seconds: i64| next.sign(&with(&claims, &json!({ "iat": now() - 3_600, "exp": now() - seconds })));
    let recently = expired(61);
    let long_ago = expired(600);
    rejected(whoami(&cluster, follower, &recently), "has expired").await?;
    issuer.set_down(true);
    let leader = cluster.wait_leader().await?;
    let survivor = (leader + 1) % 3;
    cluster.node_mut(leader).kill()?;
    wait_outage(&cluster, survivor, true).await?;
    accepted(whoami(&cluster, survivor, &recently), WORKER).await?;

    // All nodes restart during the outage.
    for node in 0..3 {
        cluster.node_mut(node).restart()?;
    }
    cluster.wait_serving().await?;
    for node in 0..3 {
        accepted(whoami(&cluster, node, &recently), WORKER).await?;
        rejected(whoami(&cluster, node, &long_ago), "has expired").await?;
    }
    cluster.wait_metric_above(follower, "holdfast_kubernetes_api_outage", 0.0, TIMEOUT).await?;

    // Afterwards the kubelet has ten minutes.
    issuer.set_down(false);
    wait_outage(&cluster, follower, false).await?;
    let view = accepted(whoami(&cluster, follower, &recently), WORKER).await?;
    assert!((500..=601).contains(&(view["expires_at"].as_i64().unwrap() - now())), "{view}");
    Ok(())
}

#[tokio::test]
async fn a_learner_that_is_catching_up_serves_no_unauthenticated_client() -> Result<()> {
    let mut cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let key = path::config_key("default", "secret");
    assert_eq!(send(cluster.http().put(cluster.nodes()[0].api_url() + &key).body("1")).await?.0, 201);
    let token = cluster.token_with_role("reader", "viewer", None).await?;
    let learner = cluster.start_another(&NodeOptions::default()).await?;
    let url = format!("{}{key}?consistency=stale", cluster.nodes()[learner].api_url());
    let anonymous = cluster.security().http(None)?;
    let probe = async || {
        rejected(anonymous.get(&url), "no credential").await?;
        let (status, body) = send(anonymous.get(&url).bearer_auth("mistyped")).await?;
        ensure!([401, 503].contains(&status), "an unknown token got {status}: {body}");
        let (status, body) = send(anonymous.get(&url).bearer_auth(&token)).await?;
        ensure!([200, 503].contains(&status), "a valid token got {status}: {body}");
        Ok(status)
    };
    assert_eq!(probe().await?, 503);

    let is_voter = Cell::new(false);
    let join = async { cluster.add_voter(learner).await.map(|()| is_voter.set(true)) };
    let probes = async {
        while !is_voter.get() {
            probe().await?;
        }
        Ok(())
    };
    tokio::try_join!(join, probes)?;
    assert_eq!(probe().await?, 200);
    Ok(())
}
