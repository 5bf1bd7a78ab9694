//! This build opens everything that the releases stored, without loss. `tests/fixtures/README.md` describes the
//! fixtures.

mod copies;
mod exchanges;
mod fixture;
mod old_rules;
mod standbys;
mod stores;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_core::domain::{FLOOR, LEVEL};
use holdfast_tests::harness::{Cluster, Node, Polled, Shell, poll};

pub(crate) use self::fixture::Fixture;

/// The clusters that have one of everything.
const RELEASES: [Fixture; 10] = [
    Fixture("7091c85"),
    Fixture("eb45051"),
    Fixture("eb45051-level-3"),
    Fixture("21fffc84"),
    Fixture("fbbdfd7f"),
    Fixture("295b785a"),
    Fixture("295b785a-encrypted"),
    Fixture("4d293e7d-level-5"),
    Fixture("4d293e7d"),
    Fixture("4d293e7d-encrypted"),
];
pub(crate) const VOTERS: [&str; 3] = ["n0", "n1", "n2"];
const TIMEOUT: Duration = Duration::from_secs(60);
const LEVEL_METRIC: &str = "holdfast_cluster_level";
const EXIT_CONFLICT: i32 = 4;

/// Waits until every node has this value of a metric.
async fn wait_metric(cluster: &Cluster, name: &str, value: f64) -> Result<()> {
    for index in 0..cluster.nodes().len() {
        let reached = poll(name, TIMEOUT, async || match cluster.metric(index, name).await {
            Ok(found) if found == value => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        });
        reached.await.map_err(|error| cluster.explain(error))?;
    }
    Ok(())
}

/// Waits until every node is at the floor, where no request has to bring it.
async fn wait_floor(cluster: &Cluster) -> Result<()> {
    wait_metric(cluster, LEVEL_METRIC, FLOOR.0.into()).await
}

/// Checks that a new cluster is at the newest level as soon as it serves.
async fn check_newest_level(cluster: &Cluster) -> Result<()> {
    let level = cluster.metric(0, LEVEL_METRIC).await?;
    ensure!(level == f64::from(LEVEL.0), "it serves at level {level}");
    Ok(())
}

/// Makes a new cluster from the directory of a member, with the id that the first attempt prints.
fn recover(member: &Node, release: Fixture) -> Result<()> {
    let shell = Shell::without_endpoint()?;
    let data_dir = member.data_dir().to_string_lossy();
    let key = release.options().args;
    let mut recover = vec!["recover", "--data-dir", &data_dir];
    recover.extend(key.iter().map(String::as_str));
    let asked = shell.run(&recover)?;
    ensure!(asked.status.code() == Some(EXIT_CONFLICT), "{asked:?}");
    let advice = String::from_utf8(asked.stderr)?;
    let (_, id) = advice.split_once("--cluster-id ").with_context(|| advice.clone())?;
    recover.extend(["--cluster-id", id.trim()]);
    shell.text(&recover).map(drop)
}
