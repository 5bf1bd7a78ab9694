//! Cluster administration: bootstrap, membership changes, leadership transfers and rebuilds.

use anyhow::{Context, Result};
use holdfast_api::client::Client;
use holdfast_api::cluster::{ClusterView, MemberRole, NodeView};
use serde_json::json;

use super::liveness::eventually;
use crate::cluster::{Cluster, host_of};
use crate::coverage::Goal;
use crate::model::model;
use crate::os::{HostId, secs};
use crate::settings::{pick, random_ms};
use crate::workloads::request;

pub async fn leader_view(cluster: &Cluster) -> Result<ClusterView> {
    let leader = model().log.leader();
    Ok(cluster.client_of(leader).with_deadline(secs(1)).cluster().await?.value)
}

fn admin(cluster: &Cluster) -> Client {
    cluster.client_builder(cluster.hosts()).deadline(secs(6)).build().expect("valid endpoints")
}

pub async fn bootstrap(cluster: &Cluster) {
    eventually("the bootstrap", secs(10), async || {
        let node_id = leader_view(cluster).await?.node_id;
        Ok(cluster
            .client_of(1)
            .bootstrap(&request(json!({ "node_id": node_id, "cluster_id": "simulated" })))
            .await?)
    })
    .await;
    for host in 2..=cluster.settings.voters {
        eventually("a join", secs(10), async || join(cluster, host, "voter").await).await;
    }
}

async fn join(cluster: &Cluster, host: HostId, role: &str) -> Result<()> {
    tracing::info!("add n{host} as {role}");
    let NodeView { id, name, api, peer, gossip, .. } =
        cluster.client_of(host).cluster().await?.value.this_node;
    let expected = leader_view(cluster).await?.membership_log_id.context("no membership")?;
    let add = json!({ "id": id, "name": name, "api": api, "peer": peer, "gossip": gossip, "role": role, "expected_membership_log_id": expected });
    let expected = admin(cluster).add_member(&request(add)).await?.value.membership_log_id;
    if role == "voter" {
        admin(cluster)
            .promote_member(id, &request(json!({ "expected_membership_log_id": expected })))
            .await?;
    }
    Ok(())
}

/// Asks the leader once to transfer its leadership. It may fail.
pub async fn transfer_to(cluster: &Cluster, host: HostId) {
    let transfer = async {
        let to = cluster.client_of(host).cluster().await?.value.this_node.id;
        let leader = model().log.leader();
        cluster.client_of(leader).with_deadline(secs(6)).transfer_leader(&request(json!({ "to": to }))).await
    };
    let result = transfer.await.map(drop);
    tracing::info!("transfer to n{host}: {result:?}");
}

/// Adds, promotes or removes a member. The cluster may refuse.
pub async fn change_membership(cluster: &Cluster) {
    let change = async {
        let view = leader_view(cluster).await?;
        let is_outside = |host: &HostId| {
            view.members
                .iter()
                .all(|member| host_of(member.id.0) != *host || member.role == MemberRole::Learner)
        };
        let grows = view.members.len() < cluster.settings.voters.max(2) || rand::random_bool(0.6);
        if let Some(host) = cluster.hosts().find(is_outside).filter(|_| grows) {
            let role = if view.members.len() == cluster.settings.voters {
                pick(&["voter", "observer"])
            } else {
                "voter"
            };
            return join(cluster, host, role).await.map(|()| Goal::MemberAdded.reach());
        }
        let member = pick(&view.members);
        let expected = view.membership_log_id.context("no membership")?;
        tracing::info!("remove {}", member.name);
        admin(cluster).remove_member(member.id, &expected).await?;
        Goal::MemberRemoved.reach();
        Ok(())
    };
    if let Err(error) = change.await {
        tracing::info!("the membership change failed: {error}");
    }
}

/// Transfers the leadership to a host, or to any.
async fn transfer(cluster: &Cluster, to: Option<HostId>) -> Option<()> {
    tracing::info!("transfer the leadership to {to:?}");
    let view = leader_view(cluster).await.ok()?;
    let to = view.members.iter().map(|member| member.id).find(|id| Some(host_of(id.0)) == to);
    cluster
        .client_of(host_of(view.node_id.0))
        .transfer_leader(&request(json!({ "to": to })))
        .await
        .ok()
        .map(drop)
}

pub async fn transfer_and_back(cluster: &Cluster) {
    let first = model().log.leader();
    transfer(cluster, None).await;
    tokio::time::sleep(random_ms(0..1_000)).await;
    transfer(cluster, Some(first)).await;
}

pub async fn rebuild(cluster: &Cluster) -> Option<()> {
    let member = pick(&leader_view(cluster).await.ok().filter(|view| !view.members.is_empty())?.members);
    tracing::info!("rebuild {}", member.name);
    admin(cluster)
        .rebuild_member(member.id)
        .await
        .ok()
        .map(|result| Goal::MemberRebuilt.reach_if(result.value.rebuilt))
}
