//! etcd's own robustness model judges the whole store, with its ranges, transactions, compactions and watches.
//!
//! `tests/outside/go/robustness` has the clients and the judge. The model begins with an empty store, so each round has a new cluster.

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use holdfast_tests::harness::{
    Binary, Cluster, FaultMix, Nemesis, Network, NodeOptions, Schedule, Scratch, Shell, soak,
};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::differential::start_etcd;
use super::{outside_program, start_with_bug};

const SEED: u64 = 20_270_105;
const TRAFFIC: [&str; 3] = ["kubernetes", "put", "delete"];
/// The traffic before and after the faults.
const CALM: Duration = Duration::from_secs(2);

/// Sends traffic during `faults`, and returns the verdict. `source` is the flag that says where the order of the writes is.
async fn judge(
    addresses: &[SocketAddr],
    source: &str,
    traffic: &str,
    faults: impl Future<Output = Result<()>>,
) -> Result<String> {
    let endpoints = addresses.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",");
    let mut command = Command::new(outside_program("robustness").await?);
    command.env_clear().args([source, "-traffic", traffic, "-endpoints", &endpoints]);
    let mut program = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(program.stdout.take().context("stdout")?).lines();
    let first = lines.next_line().await?;
    ensure!(first.as_deref() == Some("ready"), "{first:?}");
    sleep(CALM).await;
    faults.await?;
    sleep(CALM).await;
    drop(program.stdin.take());
    lines.next_line().await?.context("there is no verdict")
}

/// Returns the addresses of a new cluster, and the flag for its history, which it is made to keep.
async fn prepare(cluster: &Cluster) -> Result<(Vec<SocketAddr>, String)> {
    cluster.wait_etcd().await?;
    Shell::at(&cluster.endpoints())?.text(&["config", "retention", "--etcd-compact=keep"])?;
    let addresses = cluster.nodes().iter().map(|node| node.etcd_address()).collect();
    Ok((addresses, format!("-rest={}", cluster.nodes()[0].api_url())))
}

/// Injects kills, freezes and a partition, in a random order.
async fn inject(cluster: &mut Cluster, network: &Network, rng: &mut StdRng) -> Result<()> {
    let mix = FaultMix { gap_ms_max: 1_000, down_ms_max: 2_000, ..FaultMix::default() };
    let partition_at = rng.random_range(0..3);
    for step in 0..3 {
        let schedule = Schedule::seeded(rng.random(), 1, 3, mix);
        Nemesis::default().run(&schedule, cluster, &CancellationToken::new()).await?;
        if step == partition_at {
            let leader = cluster.wait_leader().await?;
            let follower = (leader + 1) % 3;
            match rng.random_range(0..4) {
                0 => network.cut(|from, to| (from == follower) != (to == follower))?,
                1 => network.cut(|from, to| from != leader && to == leader)?,
                _ => network.cut(|from, to| (from == leader) != (to == leader))?,
            }
            sleep(Duration::from_millis(rng.random_range(1_500..4_000))).await;
            network.heal()?;
        }
    }
    cluster.wait_serving().await
}

#[test]
#[ignore = "needs an outside program: make test-ecosystem"]
fn histories_under_kills_freezes_and_partitions_pass() -> Result<()> {
    Network::new(3)?.run(async |network| {
        let seed = soak::seed(SEED)?;
        let mut rng = StdRng::seed_from_u64(seed);
        let mut judged = Duration::ZERO;
        for (round, traffic) in TRAFFIC.iter().cycle().enumerate() {
            if round >= TRAFFIC.len() && judged >= Duration::from_secs(soak::amount(0, 600)) {
                break;
            }
            let options = NodeOptions::default().with_etcd();
            let mut cluster = Cluster::start_in(&network, &Binary::locate()?, &options).await?;
            let (addresses, source) = prepare(&cluster).await?;
            let faults = async {
                let began = Instant::now();
                Box::pin(inject(&mut cluster, &network, &mut rng)).await?;
                judged += began.elapsed() + 2 * CALM;
                Ok(())
            };
            let verdict = judge(&addresses, &source, traffic, faults).await?;
            writeln!(
                std::io::stdout(),
                "seed {seed}, round {round}, {traffic}, {judged:.0?} so far: {verdict}"
            )?;
            ensure!(verdict.starts_with("passed"), "{verdict}");
        }
        Ok(())
    })
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn etcd_passes_too() -> Result<()> {
    for traffic in TRAFFIC {
        let scratch = Scratch::new()?;
        let (_etcd, address) = start_etcd(&scratch).await?;
        let source = format!("-etcd-data={}", scratch.path().join("etcd").display());
        let verdict = judge(&[address], &source, traffic, async { Ok(()) }).await?;
        ensure!(verdict.starts_with("passed"), "{traffic}: {verdict}");
    }
    Ok(())
}

async fn is_caught(bug: &str, traffic: &str, parts: &[&str]) -> Result<()> {
    let cluster = start_with_bug(3, bug).await?;
    let (addresses, source) = prepare(&cluster).await?;
    let verdict = judge(&addresses, &source, traffic, async { Ok(()) }).await?;
    ensure!(parts.iter().any(|part| verdict.starts_with(&format!("failed: {part}"))), "{verdict}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn a_range_that_ignores_its_revision_is_caught() -> Result<()> {
    is_caught("etcd-range-ignores-revision", "put", &["serializable", "linearization"]).await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn a_watch_that_loses_events_is_caught() -> Result<()> {
    is_caught("etcd-watch-loses-event", "put", &["watch"]).await
}
