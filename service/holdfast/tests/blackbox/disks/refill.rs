//! Volumes that the nodes fill themselves, with restarts. Deleting the data makes room for more.

use std::io::Write as _;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_tests::harness::{Binary, Cluster, FileSystem, NodeOptions, Polled, poll, soak};

use super::shapes::{NoSpace, Shape, Units};

const WRITERS: u16 = 8;
/// The volumes count as full once a write has been refused for this long.
const FULL_AFTER: Duration = Duration::from_secs(4);
const TIMEOUT: Duration = Duration::from_secs(90);

/// The volumes that fill up. The first node's always does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Filled {
    Alone,
    OneOfThree,
    AllThree,
}

use Filled::{AllThree, Alone, OneOfThree};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn volumes_full_of_keys_take_more_after_deletes() -> Result<()> {
    let long = vec![
        (Shape::LongKeys, Alone, 400),
        (Shape::LongKeys, OneOfThree, 200),
        (Shape::LongKeys, AllThree, 200),
        (Shape::LargeValues, Alone, 1_024),
        (Shape::LargeValues, OneOfThree, 200),
        (Shape::LargeValues, AllThree, 300),
        (Shape::Churn, Alone, 512),
        (Shape::Churn, AllThree, 200),
    ];
    run_cases(soak::amount(vec![(Shape::LongKeys, Alone, 128)], long)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the long form of disks::refill::volumes_full_of_keys, and the other tests of disks::full: make soak"]
async fn volumes_full_of_locks_znodes_or_releases_take_more_after_deletes() -> Result<()> {
    let shapes = [Shape::Znodes, Shape::Releases, Shape::Locks];
    let long = shapes.into_iter().flat_map(|shape| [(shape, Alone, 200), (shape, AllThree, 200)]).collect();
    run_cases(soak::amount(vec![(Shape::Znodes, OneOfThree, 128)], long)).await
}

async fn run_cases(cases: Vec<(Shape, Filled, u64)>) -> Result<()> {
    let mut failures = Vec::new();
    for ((shape, filled, mib), file_system) in cases.into_iter().zip(FileSystem::ALL.into_iter().cycle()) {
        // The default reserve, which the harness would replace.
        let reserve = ((mib / 20).max(32) << 20).to_string();
        let options = NodeOptions {
            args: vec!["--disk-reserve-bytes".to_owned(), reserve, "--compaction-period-ms=500".to_owned()],
            env: Vec::new(),
        };
        let options = if shape == Shape::Znodes { options.with_zookeeper() } else { options };
        let extra_mib = if filled == OneOfThree { 400 } else { 0 };
        let nodes = if filled == Alone { 1 } else { 3 };
        let mut cluster = Cluster::start_on_disks(
            &Binary::locate()?,
            nodes,
            &options,
            file_system.of((mib + extra_mib) << 20),
        )
        .await?;
        if filled == OneOfThree {
            let disk = cluster.nodes()[0].disk()?;
            disk.take("others", disk.free_bytes()? - ((mib - 32) << 20))?;
        }
        let began = Instant::now();
        let result = Box::pin(fill_twice(&mut cluster, shape, filled)).await;
        let case = format!("{shape:?}, {filled:?}, {mib} MiB of {file_system:?}");
        let outcome = match result {
            Ok(units) => format!("{units} units, and half as many again"),
            Err(error) => {
                let outcome = format!("{error:#}");
                failures.push(cluster.explain(error.context(case.clone())));
                outcome
            }
        };
        // Not through `println!`, which the test runner captures.
        writeln!(std::io::stdout(), "{case}: {outcome}; {:.0?}", began.elapsed())?;
    }
    failures.into_iter().next().map_or(Ok(()), Err)
}

/// Repeats a request until it succeeds. Returns false once it has been refused for lack of space for `patience`.
async fn persist(patience: Duration, request: impl AsyncFn() -> Result<()>) -> Result<bool> {
    let began = Instant::now();
    poll("a request to succeed", TIMEOUT, async || match request().await {
        Ok(()) => Polled::Ready(true),
        Err(error) if error.is::<NoSpace>() && patience < began.elapsed() => Polled::Ready(false),
        Err(error) => Polled::NotYet(format!("{error:#}")),
    })
    .await
}

async fn for_each(numbers: Range<u64>, request: impl AsyncFn(u64) -> Result<()>) -> Result<()> {
    let one = async |number| persist(Duration::MAX, async || request(number).await).await.map(drop);
    stream::iter(numbers).map(one).buffer_unordered(WRITERS.into()).try_collect().await
}

/// Checks that no node has exited, and then kills and starts all.
async fn restart(cluster: &mut Cluster) -> Result<()> {
    for node in 0..cluster.nodes().len() {
        ensure!(cluster.node_mut(node).is_running()?, "node {node} has exited");
    }
    cluster.kill_all()?;
    cluster.start_all()?;
    cluster.wait_node_serving(cluster.nodes().len() - 1).await
}

async fn check(cluster: &Cluster, shape: Shape, nodes: Range<usize>, numbers: &[u64]) -> Result<()> {
    let newest = cluster.status(cluster.wait_leader().await?).await?.revision;
    for node in nodes {
        poll("a member to catch up", TIMEOUT, async || match cluster.status(node).await {
            Ok(status) if newest <= status.revision => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        })
        .await?;
        let checks = stream::iter(numbers).map(|number| Units { shape, cluster, node }.check(*number));
        checks.buffer_unordered(WRITERS.into()).try_collect::<()>().await?;
    }
    Ok(())
}

/// Returns the number of units that the volume took the first time.
async fn fill_twice(cluster: &mut Cluster, shape: Shape, filled: Filled) -> Result<u64> {
    let nodes = cluster.nodes().len();
    let node = nodes - 1;
    let mut acknowledged = Vec::new();
    let mut tried = 0;
    let mut is_full = false;
    while !is_full {
        let units = Units { shape, cluster, node };
        let numbers = tried..tried + u64::from(WRITERS);
        tried = numbers.end;
        let results = join_all(
            numbers.clone().map(|number| persist(FULL_AFTER, async move || units.write(number).await)),
        )
        .await;
        for (number, result) in numbers.zip(results) {
            if result? { acknowledged.push(number) } else { is_full = true }
        }
        // The others go on without the full member, which falls behind.
        if filled == OneOfThree {
            let newest = cluster.status(node).await?.revision;
            let follows = async || {
                ensure!(newest <= cluster.status(0).await?.revision, NoSpace);
                Ok(())
            };
            is_full = !persist(FULL_AFTER, follows).await?;
        }
    }
    restart(cluster).await?;
    check(cluster, shape, usize::from(filled == OneOfThree)..nodes, &acknowledged)
        .await
        .context("read the full volumes")?;

    let units = Units { shape, cluster, node };
    persist(Duration::MAX, async || units.set_retention(1).await).await?;
    for_each(0..tried / 2, async |number| units.delete(number).await)
        .await
        .context("delete the first half")?;
    restart(cluster).await?;
    let units = Units { shape, cluster, node };
    for_each(tried / 2..tried, async |number| units.delete(number).await)
        .await
        .context("delete the second half")?;
    poll("the history to go", TIMEOUT, async || {
        match cluster.metric(node, "holdfast_config_history_bytes").await {
            Ok(0.0) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await?;
    persist(Duration::MAX, async || units.set_retention(1 << 30).await).await?;
    check(cluster, shape, 0..nodes, &[]).await.context("wait for the emptied members")?;

    let count = acknowledged.len() as u64;
    let again = tried..tried + count.div_ceil(2);
    for_each(again.clone(), async |number| units.write(number).await).await.context("write again")?;
    restart(cluster).await?;
    check(cluster, shape, 0..nodes, &Vec::from_iter(again)).await.context("read what was written again")?;
    Ok(count)
}
