//! A store that has been emptied returns its space by itself, although its disk has room.

use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use holdfast_tests::harness::{Cluster, Polled, poll, soak};

use super::shapes::{Shape, Units};
use super::volumes::with_args;

/// Returns the size of a data directory without its reserve. A file with several names counts once.
fn used_bytes(dir: &Path) -> Result<u64> {
    let output = std::process::Command::new("du").args(["-sB1", "--exclude=reserve"]).arg(dir).output()?;
    Ok(String::from_utf8(output.stdout)?.split('\t').next().unwrap_or_default().parse()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn an_emptied_store_shrinks_to_a_tenth() -> Result<()> {
    let long = vec![(Shape::LargeValues, 400), (Shape::LongKeys, 150), (Shape::Churn, 100)];
    for (shape, count) in soak::amount(vec![(Shape::LargeValues, 100)], long) {
        let cluster =
            Cluster::start_with(soak::amount(1, 3), &with_args("--compaction-period-ms=1000")).await?;
        fill_and_empty(&cluster, shape, count).await.map_err(|error| cluster.explain(error))?;
    }
    Ok(())
}

async fn fill_and_empty(cluster: &Cluster, shape: Shape, count: u64) -> Result<()> {
    let units = Units { shape, cluster, node: 0 };
    for number in 0..count {
        units.write(number).await?;
    }
    let sizes = || cluster.nodes().iter().map(|node| used_bytes(node.data_dir())).collect::<Result<Vec<_>>>();
    let full = sizes()?;
    units.set_retention(1).await?;
    for number in 0..count {
        units.delete(number).await?;
    }

    let began = Instant::now();
    let has_shrunk = |now: &[u64]| now.iter().zip(&full).all(|(now, full)| *now < full / 10);
    let left = poll("the files to shrink", Duration::from_secs(120), async || match sizes() {
        Ok(now) if has_shrunk(&now) => Polled::Ready(now),
        other => Polled::NotYet(format!("{other:?} of {full:?} bytes are left")),
    })
    .await?;
    // Not through `println!`, which the test runner captures.
    writeln!(std::io::stdout(), "{shape:?}: {full:?} bytes, and {left:?} after {:.0?}", began.elapsed())?;
    Ok(())
}
