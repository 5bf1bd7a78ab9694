//! A removed node learns of its removal even if it was down, and does not disrupt the others.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use holdfast_api::cluster::Phase;
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, EventStream, NodeOptions, http_builder};
use reqwest::StatusCode;
use serde_json::json;

use crate::membership::admin::{MembershipAdmin, TargetRole};
use crate::membership::scaling::wait_removed;

/// Timeout for a stream to end.
const END_TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_removed_while_down_learns_of_it_and_causes_no_disruption() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = remove_while_down(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn remove_while_down(cluster: &mut Cluster) -> Result<()> {
    let admin = MembershipAdmin::of(cluster);
    let (leader, before) = admin.leader().await?;
    let gone = (leader + 1) % 3;
    let own = admin.view(gone).await?;
    cluster.node_mut(gone).kill()?;
    admin.converge(&own, TargetRole::Removed).await?;

    // It learns of the removal again at every start.
    for _ in 0..2 {
        cluster.node_mut(gone).restart()?;
        let view = wait_removed(&admin, gone).await?;
        ensure!(view.node_id == own.node_id, "{view:?}");
    }
    rejects_everything(cluster, &admin, gone).await?;
    // A busy machine may cause one election; a node that keeps campaigning causes many.
    let (_, after) = admin.leader().await?;
    ensure!(after.term <= before.term + 1, "from term {} to {}", before.term, after.term);
    ensure!(after.removed == [own.node_id], "{after:?}");
    Ok(())
}

async fn rejects_everything(cluster: &Cluster, admin: &MembershipAdmin, gone: usize) -> Result<()> {
    let node = &cluster.nodes()[gone];
    let read = format!("{}/v1/namespaces/default/config/a?consistency=stale", node.api_url());
    let read = send(cluster.http().get(read)).await?;
    ensure!(read.status == StatusCode::SERVICE_UNAVAILABLE, "{}", read.text());
    ensure!(read.text().contains("removed from its cluster"), "{}", read.text());
    let transfer = admin
        .send_to(gone, |http, url| http.post(format!("{url}/transfer-leader")).json(&json!({ "to": null })))
        .await?;
    ensure!(transfer.status == StatusCode::SERVICE_UNAVAILABLE, "{}", transfer.text());
    let own = admin.view(gone).await?;
    let body = json!({ "node_id": own.node_id, "cluster_id": own.cluster_id });
    let begun = admin.send_to(gone, |http, url| http.post(format!("{url}/bootstrap")).json(&body)).await?;
    ensure!(begun.status == StatusCode::CONFLICT, "{}", begun.text());

    let live = cluster.http().get(format!("{}/livez", node.ops_url())).send().await?;
    ensure!(live.status() == StatusCode::OK);
    let ready = cluster.http().get(format!("{}/readyz", node.ops_url())).send().await?;
    ensure!(ready.status() == StatusCode::SERVICE_UNAVAILABLE);
    let reasons = ready.text().await?;
    ensure!(reasons.contains("removed") && !reasons.contains("shutting down"), "{reasons}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_streams_of_a_removed_node_end_with_a_resume_position() -> Result<()> {
    let cluster = Cluster::launch(2, &NodeOptions::default()).await?;
    let result = end_streams(&cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn end_streams(cluster: &Cluster) -> Result<()> {
    cluster.bootstrap().await?;
    let admin = MembershipAdmin::of(cluster);
    admin.make(1, TargetRole::Observer).await?;
    cluster.wait_node_serving(1).await?;
    let url = format!("{}/v1/namespaces/default/watch", cluster.endpoints()[1]);
    let streaming = http_builder().build()?;
    let mut stream = match EventStream::open(&streaming, &url, None).await? {
        Ok(stream) => stream,
        Err(rejected) => bail!("no stream: {rejected:?}"),
    };
    admin.make(1, TargetRole::Removed).await?;
    let last = stream.next_non_progress(END_TIMEOUT).await?;
    ensure!(last.kind == "error" && last.data.contains("shutting-down"), "{last:?}");
    ensure!(last.data.contains("resume"), "{last:?}");
    ensure!(wait_removed(&admin, 1).await?.phase == Phase::Removed);
    // The remaining node is a cluster by itself, and still leads.
    ensure!(admin.leader().await?.0 == 0);
    Ok(())
}
