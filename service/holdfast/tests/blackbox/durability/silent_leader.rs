//! A leader that goes silent is replaced before its lease ends, and follows its successor when it resumes.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, poll};

#[tokio::test]
async fn a_silent_leader_is_replaced_by_a_fast_failover() -> Result<()> {
    // A fast failover starts after 2.5 s, and a gap of half that would disable it.
    let args =
        ["--raft-election-ms-min", "1000", "--raft-election-ms-max", "4000"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start_with(3, &NodeOptions { args, env: vec![] }).await?;
    let result = replace(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn replace(cluster: &mut Cluster) -> Result<()> {
    let silent = cluster.wait_leader().await?;
    let term = cluster.status(silent).await?.term;
    let follower = (silent + 1) % 3;
    cluster.node_mut(silent).pause()?;
    poll("another leader", Duration::from_secs(60), async || match cluster.status(follower).await {
        Ok(status) if term < status.term && status.leader.is_some() => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await?;
    for node in [follower, (silent + 2) % 3].map(|index| &cluster.nodes()[index]) {
        let log = std::fs::read_to_string(node.log())?;
        ensure!(
            log.contains("leader is silent; starting fast failover"),
            "{} waited for the lease",
            node.name()
        );
    }
    let url = |cluster: &Cluster, index: usize| {
        format!("{}/v1/namespaces/default/config/after", cluster.endpoints()[index])
    };
    let written = send(cluster.http().put(url(cluster, follower)).body("new")).await?;
    ensure!(written.status.is_success(), "{}", written.text());

    cluster.node_mut(silent).resume()?;
    cluster.wait_serving().await?;
    ensure!(cluster.wait_leader().await? != silent, "the former leader took over again");
    let read = send(cluster.http().get(url(cluster, silent))).await?;
    ensure!(read.text() == "new", "{}", read.text());
    Ok(())
}
