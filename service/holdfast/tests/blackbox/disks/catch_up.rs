//! A member that is far behind catches up in bounded memory, and with one snapshot.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Cluster, PeakMemory, Polled, poll, soak};

use super::shapes::{Shape, Units};
use super::volumes::with_args;

const APPLIED: &str = "holdfast_raft_applied_index";
const INSTALLED: &str = "holdfast_raft_snapshots_installed";

async fn wait_caught_up(cluster: &Cluster, leader: usize, member: usize, timeout: Duration) -> Result<()> {
    let applied = cluster.metric(leader, APPLIED).await?;
    cluster.wait_metric_above(member, APPLIED, applied - 1.0, timeout).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the long form of durability::catch_up::a_follower_behind_the_retained_log: make soak"]
async fn a_member_applies_a_gibibyte_of_log_in_bounded_memory() -> Result<()> {
    let options = with_args("--raft-snapshot-bytes=2147483648 --found-history-bytes=2147483648");
    let mut cluster = Cluster::start_with(3, &options).await?;
    let leader = cluster.wait_leader().await?;
    let member = (leader + 1) % 3;
    cluster.node_mut(member).kill()?;
    for number in 0..soak::amount(500, 1_170) {
        Units { shape: Shape::LargeValues, cluster: &cluster, node: leader }.write(number).await?;
    }

    cluster.node_mut(member).start()?;
    let memory = PeakMemory::watch(&cluster);
    let began = Instant::now();
    wait_caught_up(&cluster, leader, member, Duration::from_secs(180)).await?;
    // Not through `println!`, which the test runner captures.
    writeln!(
        std::io::stdout(),
        "caught up from the log in {:.0?}, with at most {} MiB on any node",
        began.elapsed(),
        memory.mib()
    )?;
    ensure!(cluster.metric(member, INSTALLED).await? == 0.0);
    ensure!(memory.mib() < 512, "{} MiB", memory.mib());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn a_snapshot_exceeds_its_rate_before_the_log_for_its_member_is_gone() -> Result<()> {
    let options = with_args("--raft-snapshot-bytes=4194304 --snapshot-mb-per-s=1");
    let mut cluster = Cluster::start_with(3, &options).await?;
    let leader = cluster.wait_leader().await?;
    let member = (leader + 1) % 3;
    cluster.node_mut(member).kill()?;
    // At its rate, this snapshot takes longer than the test waits.
    for number in 0..90 {
        // A fast writer fills so small a log between two purges, and then has to repeat its write.
        let units = Units { shape: Shape::LargeValues, cluster: &cluster, node: leader };
        let write = async || match units.write(number).await {
            Err(error) if error.to_string().starts_with("429") => Polled::NotYet(error.to_string()),
            result => Polled::Ready(result),
        };
        poll("space in the log", Duration::from_secs(60), write).await??;
    }

    cluster.node_mut(member).start()?;
    let url = format!("{}/v1/namespaces/default/config/busy", cluster.nodes()[leader].api_url());
    let keep_writing = async || -> Result<()> {
        loop {
            cluster.http().put(&url).body(vec![b'x'; 1 << 19]).send().await?;
        }
    };
    tokio::select! {
        result = keep_writing() => result?,
        installed = cluster.wait_metric_above(member, INSTALLED, 0.0, Duration::from_secs(60)) => drop(installed?),
    }
    wait_caught_up(&cluster, leader, member, Duration::from_secs(60)).await?;
    ensure!(cluster.metric(member, INSTALLED).await? == 1.0);
    Ok(())
}
