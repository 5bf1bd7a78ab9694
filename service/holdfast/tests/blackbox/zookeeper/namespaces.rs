//! Clients never see two trees at the same time, whatever the flags of the members say.

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Cluster, NodeOptions, Shell};
use holdfast_zookeeper_wire::{Client, ConnectRequest, Op, Request, flags};

use super::{connect, expect_logged, expect_unhealthy, start};

async fn restart_with(cluster: &mut Cluster, node: usize, variable: &str, value: &str) -> Result<()> {
    cluster.node_mut(node).set_env(variable, value);
    cluster.node_mut(node).restart()?;
    cluster.wait_serving().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_rollout_of_another_namespace_gives_a_lock_no_second_holder() -> Result<()> {
    let (mut cluster, servers) = start(3).await?;
    let mut holder = Client::connect(servers[0], ConnectRequest::new(120_000)).await?;
    holder.run(Request::create("/lock", "", flags::EPHEMERAL)).await?;
    for node in [2, 1] {
        restart_with(&mut cluster, node, "HOLDFAST_ZOOKEEPER_NAMESPACE", "other").await?;
        expect_logged(&cluster, node, &["has --zookeeper-namespace zookeeper"]).await?;
        ensure!(connect(servers[node]).await.is_err());
    }
    expect_unhealthy(&cluster, "serves no ZooKeeper clients from the namespace other").await?;
    restart_with(&mut cluster, 0, "HOLDFAST_ZOOKEEPER_NAMESPACE", "other").await?;
    expect_unhealthy(&cluster, "still has sessions").await?;
    for server in &servers {
        ensure!(connect(*server).await.is_err());
    }

    for node in 0..3 {
        restart_with(&mut cluster, node, "HOLDFAST_ZOOKEEPER_NAMESPACE", "zookeeper").await?;
    }
    let mut holder = Client::connect(cluster.wait_zookeeper().await?[1], holder.resume).await?;
    holder.run(Request::new(Op::Exists, "/lock")).await?;
    Ok(())
}

#[tokio::test]
async fn a_limit_that_differs_between_members_is_a_warning() -> Result<()> {
    let (mut cluster, _) = start(2).await?;
    restart_with(&mut cluster, 1, "HOLDFAST_ZOOKEEPER_MAX_REQUEST_BYTES", "2000000").await?;
    expect_logged(&cluster, 1, &["WARN", "has --zookeeper-max-request-bytes"]).await?;
    connect(cluster.wait_zookeeper().await?[1]).await.map(drop)
}

#[tokio::test]
async fn a_new_cluster_with_both_apis_has_the_defaults_for_etcd() -> Result<()> {
    for _ in 0..4 {
        let cluster = Cluster::start_with(1, &NodeOptions::default().with_etcd().with_zookeeper()).await?;
        cluster.wait_zookeeper().await?;
        ensure!(
            Shell::at(&cluster.endpoints())?.json(&["config", "retention"])?["etcd_compact_frees"] == true
        );
    }
    Ok(())
}
