//! Slow disks cost no holder its lock, and can still elect a leader.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_api::client::Client;
use holdfast_api::path;
use holdfast_tests::harness::{Cluster, HostFaults, Polled, Relay, http_client, poll, soak};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::{TIMEOUT, write};

const TTL: Duration = Duration::from_secs(10);
/// The shortest and the longest sync of a slow disk, in milliseconds.
const SYNCS: [(u16, u16); 5] = [(500, 500), (1_500, 1_500), (3_000, 3_000), (6_000, 6_000), (1_000, 5_000)];
/// The members with such a disk. The leader is 0.
const SLOW_MEMBERS: [&[usize]; 5] = [&[0], &[1], &[0, 1], &[1, 2], &[0, 1, 2]];

#[tokio::test]
#[ignore = "the long form of the other tests of progress::slow_disks: make soak"]
async fn a_holder_behind_a_service_keeps_its_lock() -> Result<()> {
    let all = SYNCS.into_iter().flat_map(|sync| SLOW_MEMBERS.map(|slow| (sync, slow))).collect();
    let cases = soak::amount(
        vec![(SYNCS[3], SLOW_MEMBERS[0]), (SYNCS[3], SLOW_MEMBERS[4]), (SYNCS[4], SLOW_MEMBERS[4])],
        all,
    );
    let faults = &HostFaults::compile()?;
    let run = |(sync, slow)| async move {
        let cluster = Cluster::start_with(3, &faults.options()).await?;
        let held = Box::pin(hold(&cluster, faults, sync, slow)).await;
        held.map_err(|error| cluster.explain(error))
            .with_context(|| format!("syncs of {sync:?} ms on {slow:?}"))
    };
    // The clusters mostly wait.
    stream::iter(cases).map(run).buffer_unordered(5).try_collect().await
}

async fn hold(cluster: &Cluster, faults: &HostFaults, sync: (u16, u16), slow: &[usize]) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let client = Client::new([format!("http://{}", listener.local_addr()?)])?;
    let endpoints = watch::Sender::new(vec![cluster.nodes()[(leader + slow[0]) % 3].addresses().api]);
    let _service = Relay::balance_between(listener, endpoints.subscribe(), soak::seed(38)?);
    let guard = client.lock("default", "job").ttl(TTL).acquire().await?;
    slow.iter().try_for_each(|offset| faults.delay_syncs(&cluster.nodes()[(leader + offset) % 3], sync))?;
    let writes = async {
        let mut seconds = tokio::time::interval(Duration::from_secs(1));
        for second in 0..soak::amount(15, 35) {
            seconds.tick().await;
            write(cluster, second % 3, "key").await;
        }
    };
    tokio::select! {
        lost = guard.lost() => bail!("the lock is lost: {lost:?}"),
        emptied = probe_readiness(cluster, &endpoints) => emptied?,
        () = writes => {}
    }
    // Only a leader whose followers are both fast gives way.
    let now = cluster.leader().await?;
    ensure!(now.is_some() && (now != Some(leader)) == (slow == [0]), "n{leader} led, and now {now:?}");
    Ok(())
}

/// Probes the nodes as the operator has the kubelet do. Fails if the Service has no endpoint.
async fn probe_readiness(cluster: &Cluster, endpoints: &watch::Sender<Vec<SocketAddr>>) -> Result<()> {
    let mut failures = [0; 3];
    let mut probes = tokio::time::interval(Duration::from_secs(2));
    loop {
        probes.tick().await;
        let mut ready = Vec::new();
        for (node, failed) in cluster.nodes().iter().zip(&mut failures) {
            let response = cluster.http().get(node.ops_url() + "/readyz").send().await?;
            *failed = if response.status().is_success() { 0 } else { *failed + 1 };
            ready.extend((*failed < 3).then_some(node.addresses().api));
        }
        ensure!(!ready.is_empty(), "the Service has no endpoint");
        endpoints.send_replace(ready);
    }
}

/// Writes a key, and waits for as long as the node does.
async fn put(cluster: &Cluster, node: usize) -> Result<(u16, String)> {
    let url = cluster.nodes()[node].api_url() + &path::config_key("default", "key");
    let response = http_client().put(url).body("x").send().await?;
    Ok((response.status().as_u16(), response.text().await?))
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn slow_disks_replace_a_leader_that_was_killed() -> Result<()> {
    let faults = HostFaults::compile()?;
    for &(voters, sync_ms) in &[(3, 1_000), (5, 1_000), (3, 500), (3, 3_000)][..soak::amount(1, 4)] {
        let mut cluster = Cluster::start_with(voters, &faults.options()).await?;
        let leader = cluster.wait_leader().await?;
        cluster.nodes().iter().try_for_each(|node| faults.delay_syncs(node, (sync_ms, sync_ms)))?;
        ensure!(put(&cluster, leader).await?.0 == 201);
        cluster.node_mut(leader).kill()?;
        let what = format!("a write on {voters} voters with syncs of {sync_ms} ms");
        let written = poll(&what, TIMEOUT, async || match put(&cluster, (leader + 1) % voters).await {
            Ok((200, _)) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        });
        written.await.map_err(|error| cluster.explain(error))?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn a_write_waits_until_its_deadline_and_then_names_the_disk() -> Result<()> {
    let faults = HostFaults::compile()?;
    let cluster = Cluster::start_with(1, &faults.options()).await?;
    faults.delay_syncs(&cluster.nodes()[0], (3_000, 3_000))?;
    let (status, text) = put(&cluster, 0).await?;
    ensure!(status == 201, "{text}");
    faults.hang_syncs(&cluster.nodes()[0], true)?;
    let (status, text) = put(&cluster, 0).await?;
    ensure!(status == 504 && text.contains("the disk of member n0 takes"), "{text}");
    Ok(())
}
