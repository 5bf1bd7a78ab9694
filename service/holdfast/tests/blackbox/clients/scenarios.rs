//! One scenario for each fault. In each, all clients run at once on the same cluster.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_api::client::Client;
use holdfast_api::query::WatchQuery;
use holdfast_tests::harness::issuer::MockIssuer;
use holdfast_tests::harness::{
    AccessMode, Binary, Cluster, Node, NodeOptions, Polled, Security, poll, poll_every, soak,
};
use jiff::Timestamp;
use serde_json::json;
use tokio::time::sleep;

use super::contenders::{COUNTER, Contenders, TTL};
use super::driver::{Connection, Driver, TIMEOUT};
use super::lossy_proxy::LossyProxy;

type NodeAction = fn(&mut Node) -> Result<()>;

/// Takes the leader away for longer than the TTL, while the clients hold locks, wait for one and watch.
async fn without_the_leader(fail: NodeAction, recover: NodeAction) -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let mut endpoints = cluster.endpoints();
    // The clients connect to the first endpoint.
    endpoints.rotate_left(cluster.wait_leader().await?);
    let clients = Contenders::start(&Client::new(&endpoints)?, Connection::Endpoints(&endpoints)).await?;
    let own = clients.lock_own(TTL).await?;
    for _ in 0..soak::amount(1, 8) {
        let leader = cluster.wait_leader().await?;
        let outage = async {
            clients.progress(1).await?;
            fail(cluster.node_mut(leader))?;
            tokio::join!(clients.progress(3), sleep(TTL)).0
        };
        clients.contend_during(outage).await?;
        clients.verify().await?;
        recover(cluster.node_mut(leader))?;
        cluster.wait_serving().await?;
    }
    clients.each(async |index, client| client.finish(&own[index]).await).await?;
    clients.verify().await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn leader_killed() -> Result<()> {
    Box::pin(without_the_leader(Node::kill, Node::start)).await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn node_frozen() -> Result<()> {
    Box::pin(without_the_leader(Node::pause, Node::resume)).await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn forced_release() -> Result<()> {
    let cluster = Cluster::start(soak::amount(1, 3)).await?;
    let admin = Client::new(cluster.endpoints())?;
    let endpoints = cluster.endpoints();
    let clients = Contenders::start(&admin, Connection::Endpoints(&endpoints)).await?;
    for _ in 0..soak::amount(1, 10) {
        let old = clients.lock_own(TTL).await?;
        // Each client waits for the lock of the next one.
        let (new, _) = tokio::try_join!(
            clients.each(async |index, client| client.lock(&old[(index + 1) % old.len()].name, TTL).await),
            clients.each(async |index, client| client.revoke(&admin, &old[index]).await),
        )?;
        clients
            .each(async |index, client| {
                client.driver.expect_error(old[index].put(COUNTER, 0), "stale-token").await?;
                client.expect_loss(&old[index], "revoked").await?;
                client.driver.call(json!({ "op": "release", "lock": old[index].name })).await
            })
            .await?;
        clients.each(async |index, client| client.finish(&new[index]).await).await?;
    }
    clients.contend_during(clients.progress(1)).await?;
    clients.verify().await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn lost_response() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let proxy = LossyProxy::start(cluster.nodes()[0].addresses().api).await?;
    let connection = Connection::Endpoints(std::slice::from_ref(&proxy.endpoint));
    let clients = Contenders::start(&Client::new(cluster.endpoints())?, connection).await?;
    clients.contend_during(clients.progress(soak::amount(3, 60))).await?;
    for (request, at_least) in
        [("put /v1/namespaces/default/locks/", 9), ("/config/", 6), ("/txn", 3), ("delete /", 9)]
    {
        ensure!(at_least <= proxy.lost(request), "{request}: {} responses were lost", proxy.lost(request));
    }
    clients.verify().await
}

/// The clients have no settings but a pod's volume, with a ServiceAccount token and the CA of an enforced cluster.
#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn expired_token() -> Result<()> {
    let issuer = MockIssuer::start().await?;
    let security = Security::generate()?;
    let options = NodeOptions { args: issuer.node_flags(), ..NodeOptions::default() };
    let size = soak::amount(1, 3);
    let cluster =
        Cluster::start_secured(&Binary::locate()?, size, AccessMode::Enforced, &security, &options).await?;
    cluster.bind("sa:shop/*", "user", Some("default")).await?;
    let endpoint = cluster.nodes()[0].api_url();
    let project = |pod: &str, seconds_left: i64| {
        let mut claims = issuer.service_account_claims("shop", pod);
        let now = Timestamp::now().as_second();
        // Nodes allow for a clock skew of a minute.
        claims["iat"] = json!(now - 600);
        claims["nbf"] = json!(now - 600);
        claims["exp"] = json!(now - 60 + seconds_left);
        security.pod_dir(pod, &endpoint, &issuer.sign(&claims))
    };
    let clients =
        Contenders::start(&cluster.admin()?, Connection::PodDir(&project("worker", 3_600)?)).await?;
    let get = json!({ "op": "get", "key": COUNTER });

    // The token expires under held locks and open watches, and is replaced once a keepalive has been due.
    let own = clients.lock_own(TTL).await?;
    project("worker", 4)?;
    clients.watch().await?;
    let pause = Duration::from_millis(100);
    poll_every(pause, "the token to expire", TIMEOUT, async || {
        match clients.all[0].driver.send(&get).await {
            Ok(result) if result["error"]["code"] == "unauthenticated" => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await?;
    let rejected =
        clients.each(async |_, client| client.driver.expect_error(get.clone(), "unauthenticated").await);
    tokio::join!(rejected, sleep(TTL / 3)).0?;
    project("worker", 3_600)?;
    // Without a renewal, the locks would expire during this time.
    clients.contend_during(async { tokio::join!(clients.progress(3), sleep(TTL * 2 / 3)).0 }).await?;
    clients.each(async |index, client| client.finish(&own[index]).await).await?;
    clients.verify().await?;

    // The token is not replaced. Each client must give up its lock before a rival gets it.
    let own = clients.lock_own(TTL / 3).await?;
    project("worker", -1)?;
    let rival_dir = project("rival", 3_600)?;
    clients
        .each(async |index, client| {
            let rival = clients.contender(
                Driver::start("rust", Connection::PodDir(&rival_dir)).await?,
                u32::try_from(clients.all.len() + index)?,
            );
            let belief = poll("the lease to end", TIMEOUT, async || match client.holds(&own[index]).await {
                Ok(false) => Polled::Ready(()),
                other => Polled::NotYet(format!("{other:?}")),
            });
            tokio::try_join!(rival.lock(&own[index].name, TTL), belief)?;
            client.expect_loss(&own[index], "deadline").await
        })
        .await?;
    clients.verify().await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn compacted_watch() -> Result<()> {
    let args = ["--compaction-period-ms=100", "--found-history-versions=1", "--found-history-ms=1"];
    let options = NodeOptions { args: args.map(str::to_owned).to_vec(), ..NodeOptions::default() };
    let mut cluster = Cluster::start_with(1, &options).await?;
    let admin = Client::new(cluster.endpoints())?;
    let endpoints = cluster.endpoints();
    let clients = Contenders::start(&admin, Connection::Endpoints(&endpoints)).await?;
    for _ in 0..soak::amount(1, 10) {
        // The restart breaks the streams, and a watch reconnects only when it is read.
        cluster.node_mut(0).restart()?;
        cluster.wait_serving().await?;
        let from_revision = cluster.status(0).await?.revision.map(|revision| revision + 1);
        clients.contend_during(clients.progress(1)).await?;
        poll("the compaction", TIMEOUT, async || {
            match admin
                .watch_config("default", &WatchQuery { from_revision, ..WatchQuery::default() })
                .next()
                .await
            {
                Err(error) if error.code() == Some(ErrorCode::RevisionCompacted) => Polled::Ready(()),
                other => Polled::NotYet(format!("{other:?}")),
            }
        })
        .await?;
        let next = json!({ "op": "next" });
        clients
            .each(async |_, client| client.driver.expect_error(next.clone(), "revision-compacted").await)
            .await?;
        clients.watch().await?;
    }
    clients.verify().await
}
