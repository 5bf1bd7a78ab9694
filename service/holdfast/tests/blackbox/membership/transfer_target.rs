//! Leadership is transferred only to a voter that reaches all the others.

use anyhow::{Context, Result, ensure};
use holdfast_api::cluster::SetAddressRequest;
use holdfast_tests::harness::{Cluster, NodeOptions, Relay};

use crate::membership::admin::{MembershipAdmin, TargetRole, address_request};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_cannot_reach_another_is_not_chosen_as_transfer_target() -> Result<()> {
    let cluster = Cluster::launch(3, &NodeOptions::default()).await?;
    let result = pass_over(&cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn pass_over(cluster: &Cluster) -> Result<()> {
    cluster.bootstrap().await?;
    let admin = MembershipAdmin::of(cluster);
    // Among equals the highest id is chosen, so that is the voter that must be skipped.
    let mut views = [admin.view(1).await?, admin.view(2).await?];
    views.sort_by_key(|view| view.node_id);
    let [connected, partial] = views;
    admin.converge(&partial, TargetRole::Voter).await?;

    // The membership has an address at which the other one no longer listens, and only the leader is given the right one.
    let mut hidden = connected.clone();
    hidden.this_node.peer = connected.this_node.peer.replace("127.0.0.1", "127.0.0.2");
    let relay = Relay::start(hidden.this_node.peer.parse()?, connected.this_node.peer.parse()?).await?;
    admin.converge(&hidden, TargetRole::Learner).await?;
    drop(relay);
    let request = address_request(&connected, admin.view(0).await?.membership_log_id);
    let set = admin.set_address(0, connected.node_id, &SetAddressRequest { local: true, ..request }).await?;
    ensure!(set.status.is_success(), "{}", set.text());
    admin.converge(&hidden, TargetRole::Voter).await?;
    cluster.wait_serving().await?;

    let rejected = admin.transfer(Some(partial.node_id)).await?;
    let text = rejected.text();
    ensure!(text.contains("not-caught-up") && text.contains("cannot connect to all voters"), "{text}");
    let transferred = admin.transfer(None).await?;
    ensure!(transferred.status.is_success(), "{}", transferred.text());
    let leader = admin.view(0).await?.leader.context("there is a leader")?;
    ensure!(leader == connected.node_id, "{leader} leads");
    Ok(())
}
