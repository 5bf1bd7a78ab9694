//! A retired cluster promises nothing more, until it is resumed.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use futures_util::future::try_join_all;
use holdfast_api::client::Client;
use holdfast_api::query::ReadQuery;
use holdfast_etcd_wire::{SnapshotResponse, WatchCreateRequest, WatchRequest, WatchResponse};
use holdfast_tests::harness::{Cluster, EventStream, GrpcClient, NodeOptions, Polled, Scratch, Shell, poll};
use serde_json::{Value, json};

use super::{
    NAMESPACE, TIMEOUT, check_value, client, cluster_id, get, impatient, put, refusal, rejected, run,
    wait_value,
};

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_retired_cluster_serves_only_stale_reads_and_backups_under_any_leader() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let all = client(&cluster)?;
    let shell = Shell::at(&cluster.endpoints())?;
    put(&all, "key", "value").await?;
    let lock = all.lock(NAMESPACE, "job").ttl(Duration::from_secs(300)).acquire().await?;
    let id = cluster_id(&all).await?;

    let error = refusal(&shell, 2, &["cluster", "retire", "--cluster-id", "another"]).await?;
    ensure!(error.contains(&id), "{error}");
    run(&shell, &["cluster", "retire", "--cluster-id", &id]).await?;
    let leader = cluster.wait_leader().await?;
    cluster.node_mut(leader).restart()?;
    cluster.wait_serving().await?;

    let scratch = Scratch::new()?;
    for (index, endpoint) in cluster.endpoints().into_iter().enumerate() {
        let node = impatient(&Client::new([&endpoint])?);
        rejected(put(&node, "key", "other").await, "cluster-retired")?;
        rejected(node.keepalive(lock.session()).await, "cluster-retired")?;
        rejected(get(&node, "key", &ReadQuery::default()).await, "cluster-retired")?;
        wait_value(&node, "key", "value").await?;
        let file = scratch.path().join(index.to_string()).display().to_string();
        run(&Shell::at(&[endpoint])?, &["backup", &file]).await?;
    }
    run(&shell, &["cluster", "retire", "--cluster-id", &id]).await?;

    refusal(&shell, 4, &["cluster", "resume"]).await?;
    run(&shell, &["cluster", "resume", "--cluster-id", &id, "--yes"]).await?;
    check_value(&all, "key", "value").await?;
    all.keepalive(lock.session()).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_in_flight_during_a_retirement_have_a_known_outcome() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let id = cluster_id(&client(&cluster)?).await?;
    let write = async |writer: usize| {
        let url = cluster.nodes()[writer % 3].api_url() + &holdfast_api::path::config_key(NAMESPACE, "key");
        let mut rejected_since: Option<Instant> = None;
        // Longer than a node takes to end its waits.
        while rejected_since.is_none_or(|since| since.elapsed() < Duration::from_millis(500)) {
            let response = cluster.http().put(&url).body("value").send().await?;
            if response.status().is_success() {
                continue;
            }
            let problem: Value = response.json().await?;
            if problem["cause"] != "cluster-retired" {
                bail!("{problem}");
            }
            rejected_since.get_or_insert_with(Instant::now);
        }
        Ok(())
    };
    let retire = ["cluster", "retire", "--cluster-id", &id];
    tokio::try_join!(try_join_all((0..12).map(write)), run(&shell, &retire))?;
    Ok(())
}

#[tokio::test]
async fn with_the_endpoints_of_two_clusters_only_the_named_one_is_retired_or_resumed() -> Result<()> {
    let (old, new) = tokio::try_join!(Cluster::start(1), Cluster::start(1))?;
    let old_id = cluster_id(&client(&old)?).await?;
    let new_id = cluster_id(&client(&new)?).await?;
    let old_first = Shell::at(&[old.endpoints(), new.endpoints()].concat())?;
    let new_first = Shell::at(&[new.endpoints(), old.endpoints()].concat())?;
    run(&new_first, &["cluster", "retire", "--cluster-id", &old_id, "--wait"]).await?;

    refusal(&old_first, 2, &["cluster", "resume", "--yes"]).await?;
    refusal(&old_first, 2, &["cluster", "resume", "--yes", "--cluster-id", "another"]).await?;
    run(&old_first, &["cluster", "resume", "--yes", "--cluster-id", &new_id]).await?;
    rejected(put(&impatient(&client(&old)?), "key", "value").await, "cluster-retired")?;
    let backup = old_first.run(&["backup", "-"])?;
    ensure!(String::from_utf8(backup.stderr)?.contains("this cluster is retired"));

    run(&new_first, &["cluster", "resume", "--yes", "--cluster-id", &old_id]).await?;
    put(&client(&old)?, "key", "value").await?;
    Ok(())
}

#[tokio::test]
async fn a_node_that_lags_behind_a_retirement_does_not_prevent_its_end() -> Result<()> {
    let (cluster, mut relays) = Cluster::start_relayed(3, 3, &NodeOptions::default()).await?;
    let all = client(&cluster)?;
    let id = cluster_id(&all).await?;
    let leader = cluster.wait_leader().await?;
    let at_leader = Shell::at(&[cluster.nodes()[leader].api_url()])?;
    let lagging = (leader + 1) % 3;
    drop(relays.peers.remove(lagging));
    run(&at_leader, &["cluster", "retire", "--cluster-id", &id]).await?;

    let lagging_first = Shell::at(&[lagging, leader].map(|node| cluster.nodes()[node].api_url()))?;
    run(&lagging_first, &["cluster", "resume", "--cluster-id", &id, "--yes"]).await?;
    put(&Client::new([cluster.nodes()[leader].api_url()])?, "key", "value").await?;
    Ok(())
}

#[tokio::test]
async fn a_watch_that_a_retirement_ends_names_the_cause() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let url = format!("{}/v1/namespaces/{NAMESPACE}/watch", cluster.nodes()[0].api_url());
    let mut watch = EventStream::open(cluster.http(), &url, None).await?.unwrap();

    let id = cluster_id(&client(&cluster)?).await?;
    run(&Shell::at(&cluster.endpoints())?, &["cluster", "retire", "--cluster-id", &id]).await?;
    let problem: Value = watch.next_non_progress(TIMEOUT).await?.parse()?;
    ensure!(problem["cause"] == "cluster-retired" && problem["retryable"] == true, "{problem}");
    Ok(())
}

#[tokio::test]
async fn a_retirement_sends_etcd_clients_away_but_serves_their_snapshots() -> Result<()> {
    let cluster = Cluster::start_with(1, &NodeOptions::default().with_etcd()).await?;
    cluster.wait_etcd().await?;
    let address = cluster.nodes()[0].etcd_address();
    let etcd = GrpcClient::plain(address)?;
    let create_request = Some(WatchCreateRequest { key: "key".into(), ..WatchCreateRequest::default() });
    let request = WatchRequest { create_request, ..WatchRequest::default() };
    let mut watches = Vec::new();
    for client in [GrpcClient::plain(address)?, GrpcClient::plain(address)?.requiring_leader()] {
        let mut watch =
            client.stream::<_, WatchResponse>("/etcdserverpb.Watch/Watch", request.clone()).await?;
        ensure!(watch.next().await?.created);
        watches.push(watch);
    }

    let id = cluster_id(&client(&cluster)?).await?;
    run(&Shell::at(&cluster.endpoints())?, &["cluster", "retire", "--cluster-id", &id]).await?;
    for mut watch in watches {
        let ended = watch.next().await;
        ensure!(format!("{ended:?}").contains("server stopped"), "{ended:?}");
    }
    for (path, status) in [("health", 503), ("readyz", 503), ("livez", 200)] {
        let response = cluster.http().get(format!("http://{address}/{path}")).send().await?;
        ensure!(response.status() == status, "{response:?}");
    }
    let mut snapshot = etcd.stream::<_, SnapshotResponse>("/etcdserverpb.Maintenance/Snapshot", ()).await?;
    while snapshot.next().await?.remaining_bytes > 0 {}
    Ok(())
}

#[tokio::test]
async fn a_wait_that_a_retired_cluster_cannot_cancel_names_its_claim() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let all = client(&cluster)?;
    let _held = all.lock(NAMESPACE, "job").ttl(Duration::from_secs(300)).acquire().await?;
    let node = cluster.nodes()[0].api_url();
    let lock = format!("{node}/v1/namespaces/{NAMESPACE}/locks/job");
    let body = json!({ "ttl_ms": 300_000, "wait_ms": 60_000 });
    let wait =
        async { Ok(cluster.http().post(format!("{lock}/claims")).json(&body).send().await?.json().await?) };
    let retire = async {
        let queued = poll("the claim to queue", TIMEOUT, async || {
            match async { cluster.http().get(&lock).send().await?.json::<Value>().await }.await {
                Ok(view) if view["queue"][0]["claim"].is_string() => {
                    Polled::Ready(view["queue"][0]["claim"].clone())
                }
                other => Polled::NotYet(format!("{other:?}")),
            }
        });
        let claim = queued.await?;
        let id = cluster_id(&all).await?;
        run(&Shell::at(&cluster.endpoints())?, &["cluster", "retire", "--cluster-id", &id]).await?;
        anyhow::Ok(claim)
    };
    let (problem, claim): (Value, _) = tokio::try_join!(wait, retire)?;
    let advice =
        format!("DELETE /v1/namespaces/{NAMESPACE}/locks/job/claims/{}", claim.as_str().unwrap_or_default());
    ensure!(problem["detail"].as_str().is_some_and(|detail| detail.ends_with(&advice)), "{problem}");
    Ok(())
}
