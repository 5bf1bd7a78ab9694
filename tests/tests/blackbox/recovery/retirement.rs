//! A retired cluster promises nothing more, until it is resumed.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::client::Client;
use holdfast_api::query::ReadQuery;
use holdfast_tests::harness::{Cluster, Scratch, Shell};

use super::{
    NAMESPACE, check_value, client, cluster_id, get, impatient, put, refusal, rejected, run, wait_value,
};

#[tokio::test]
async fn a_retired_cluster_serves_only_stale_reads_and_backups_under_any_leader() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let all = client(&cluster)?;
    let shell = Shell::at(&cluster.endpoints())?;
    put(&all, "key", "value").await?;
    let lock = all.lock(NAMESPACE, "job").ttl(Duration::from_secs(300)).acquire().await?;
    let id = cluster_id(&all).await?;

    let error = refusal(&shell, 2, &["cluster", "retire", "--cluster-id", "another"]).await?;
    ensure!(error.contains(&id), "{error}");
    run(&shell, &["cluster", "retire", "--cluster-id", &id]).await?;
    let leader = cluster.wait_leader().await?;
    cluster.node_mut(leader).restart()?;
    cluster.wait_serving().await?;

    let scratch = Scratch::new()?;
    for (index, endpoint) in cluster.endpoints().into_iter().enumerate() {
        let node = impatient(&Client::new([&endpoint])?);
        rejected(put(&node, "key", "other").await, "cluster-retired")?;
        rejected(node.keepalive(lock.session()).await, "cluster-retired")?;
        rejected(get(&node, "key", &ReadQuery::default()).await, "cluster-retired")?;
        wait_value(&node, "key", "value").await?;
        let file = scratch.path().join(index.to_string()).display().to_string();
        run(&Shell::at(&[endpoint])?, &["backup", &file]).await?;
    }
    run(&shell, &["cluster", "retire", "--cluster-id", &id]).await?;

    refusal(&shell, 4, &["cluster", "resume"]).await?;
    run(&shell, &["cluster", "resume", "--yes"]).await?;
    check_value(&all, "key", "value").await?;
    all.keepalive(lock.session()).await?;
    Ok(())
}
