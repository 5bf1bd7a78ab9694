//! Syncs that hang, in a cluster without writes.

use anyhow::{Result, ensure};
use holdfast_etcd_wire::{WatchCreateRequest, WatchRequest, WatchResponse};
use holdfast_tests::harness::{Cluster, GrpcClient, HostFaults, Shell};

use super::{TIMEOUT, expect_end, open_watch, wait_health, wait_logged, wait_readyz, wait_write, write};

const HANGS: &str = "a sync of its Raft log does not complete";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_node_whose_syncs_hang_is_not_ready_and_does_not_lead() -> Result<()> {
    let faults = HostFaults::compile()?;
    let cluster = Cluster::start_with(3, &faults.options().with_etcd().with_workers()).await?;
    let result = async {
        cluster.wait_etcd().await?;
        hang_everywhere(&cluster, &faults).await?;
        hang_on_leader(&cluster, &faults).await
    };
    result.await.map_err(|error| cluster.explain(error))
}

/// No node can do better than the leader, so it stays, and all are ready. The node whose disk recovers last leaves the Service,
/// is no successor, and does not count for the quorum after a removal.
async fn hang_everywhere(cluster: &Cluster, faults: &HostFaults) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let other = (leader + 1) % 3;
    let last = (leader + 2) % 3;
    let term = cluster.status(leader).await?.term;
    let watch = open_watch(cluster, last).await?;
    let create = WatchCreateRequest { key: "key".into(), ..WatchCreateRequest::default() };
    let request = WatchRequest { create_request: Some(create), ..WatchRequest::default() };
    let etcd = GrpcClient::plain(cluster.nodes()[last].etcd_address())?;
    let mut etcd_watch = etcd.stream::<_, WatchResponse>("/etcdserverpb.Watch/Watch", request).await?;
    ensure!(etcd_watch.next().await?.created);

    cluster.nodes().iter().try_for_each(|node| faults.hang_syncs(node, true))?;
    for node in 0..3 {
        cluster.wait_metric_above(node, "holdfast_raft_is_stalled", 0.0, TIMEOUT).await?;
    }
    for node in 0..3 {
        wait_readyz(cluster, node, "ok").await?;
    }
    let shell = Shell::at(&[cluster.nodes()[other].api_url()])?;
    wait_health(&shell, "degraded", leader, HANGS).await?;

    for node in [leader, other] {
        faults.hang_syncs(&cluster.nodes()[node], false)?;
    }
    wait_readyz(cluster, last, HANGS).await?;
    expect_end(watch).await?;
    let ended = tokio::time::timeout(TIMEOUT, etcd_watch.next()).await?;
    ensure!(format!("{ended:?}").contains("server stopped"), "{ended:?}");
    wait_write(cluster, other).await?;
    let removal = shell.run(&["cluster", "remove", cluster.nodes()[other].name(), "--timeout", "3s"])?;
    ensure!(String::from_utf8_lossy(&removal.stderr).contains("only 1 of 2 voters"), "{removal:?}");
    // This waits for the refusal. A request that only timed out could still succeed once the disk recovers.
    let url = format!("{}/v1/cluster/transfer-leader", cluster.nodes()[leader].api_url());
    let request = serde_json::json!({ "to": cluster.status(last).await?.this.id });
    let transfer = cluster.http().post(url).json(&request).send().await?.text().await?;
    ensure!(transfer.contains("not-caught-up"), "{transfer}");
    faults.hang_syncs(&cluster.nodes()[last], false)?;
    cluster.wait_serving().await?;
    ensure!(cluster.status(leader).await?.term == term, "there was an election");
    Ok(())
}

async fn hang_on_leader(cluster: &Cluster, faults: &HostFaults) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let follower = (leader + 1) % 3;
    faults.hang_syncs(&cluster.nodes()[leader], true)?;
    wait_readyz(cluster, leader, HANGS).await?;
    ensure!(cluster.wait_leader().await? != leader);
    wait_write(cluster, follower).await?;
    wait_health(&Shell::at(&[cluster.nodes()[follower].api_url()])?, "degraded", leader, HANGS).await?;
    wait_logged(cluster, leader, "disk").await?;

    faults.hang_syncs(&cluster.nodes()[leader], false)?;
    wait_readyz(cluster, leader, "ok").await?;
    wait_write(cluster, leader).await
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn a_node_whose_worker_is_blocked_by_its_file_system_is_not_ready() -> Result<()> {
    let faults = HostFaults::compile()?;
    let mut options = faults.options();
    options.env.push(("TOKIO_WORKER_THREADS".to_owned(), "1".to_owned()));
    let cluster = Cluster::start_with(3, &options).await?;
    let leader = cluster.wait_leader().await?;
    faults.hang_writes(&cluster.nodes()[leader], true)?;
    ensure!(write(&cluster, leader, "key").await == 0);
    // For any reason.
    wait_readyz(&cluster, leader, "").await?;
    faults.hang_writes(&cluster.nodes()[leader], false)?;
    wait_readyz(&cluster, leader, "ok").await
}
