//! An erasure beside writers.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_api::client::{Client, WriteOptions};
use holdfast_api::config::EraseRequest;
use holdfast_tests::harness::{Binary, Cluster, NodeOptions};

/// More than the versions of one step, which takes at least as long as a write.
const WRITERS: u32 = 250;
/// With this delay, the round trips set the pace of the writers and of the erasure, whatever the speed of the machine.
const NETWORK_DELAY: Duration = Duration::from_millis(75);
const TIMEOUT: Duration = Duration::from_secs(40);

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn an_erasure_ends_although_clients_keep_writing_its_key() -> Result<()> {
    let (cluster, _relays) =
        Cluster::start_distant(&Binary::locate()?, 2, &NodeOptions::default(), NETWORK_DELAY).await?;
    let leader = cluster.wait_leader().await?;
    let endpoint = cluster.nodes()[leader].api_url();
    let client = Client::builder([endpoint.clone()]).build()?;
    client.raise_cluster_level(5).await?;

    let url = format!("{endpoint}/v1/namespaces/default/config/busy");
    let write = async |_| -> Result<()> {
        loop {
            cluster.http().put(&url).body("value").send().await?.error_for_status()?;
        }
    };
    let erase = async {
        let backlog = 2 * WRITERS;
        cluster
            .wait_metric_above(leader, "holdfast_config_superseded_versions", backlog.into(), TIMEOUT)
            .await?;
        let erased = client.erase("default", &EraseRequest::key("busy")).await?.value;
        ensure!(erased.erased > u64::from(backlog) && erased.existing == 1, "{erased:?}");
        Ok(())
    };
    tokio::select! {
        written = futures_util::future::try_join_all((0..WRITERS).map(write)) => bail!("the writers stopped: {written:?}"),
        erased = tokio::time::timeout(TIMEOUT, erase) => erased.context("the erasure did not end")?,
    }
}

#[tokio::test]
async fn an_erasure_does_not_affect_the_past_reads_and_watches_of_other_folders() -> Result<()> {
    let cluster = Cluster::start_with(1, &NodeOptions::default().with_etcd()).await?;
    cluster.wait_etcd().await?;
    let client = Client::new(cluster.endpoints())?;
    let put = async |key, value| {
        client.put_config("default", key, value, "text/plain", &WriteOptions::default()).await
    };
    let first = put("app/mode", "old").await?.revision.context("a write has a revision")?;
    put("db/password", "leaked").await?;
    put("db/password", "changed").await?;
    client.erase("default", &EraseRequest::key("db/password")).await?;

    // These are `app/mode` and `db/password` in base64.
    for (key, status) in [("YXBwL21vZGU=", 200), ("ZGIvcGFzc3dvcmQ=", 400)] {
        let range = cluster.http().post(format!("http://{}/v3/kv/range", cluster.nodes()[0].etcd_address()));
        let response = range.json(&serde_json::json!({ "key": key, "revision": first })).send().await?;
        ensure!(response.status() == status, "{}", response.text().await?);
    }

    let watch = async |prefix: &str| {
        let path = format!("/v1/namespaces/default/watch?prefix={prefix}&from_revision={first}");
        cluster.http().get(cluster.nodes()[0].api_url() + &path).send().await
    };
    for prefix in ["db/", ""] {
        ensure!(watch(prefix).await?.status() == 410, "{prefix:?}");
    }
    let mut events = watch("app/").await?.error_for_status()?;
    let mut text = String::new();
    while !text.contains("app/mode") {
        text += &String::from_utf8_lossy(&events.chunk().await?.context("the watch has ended")?);
    }
    Ok(())
}
