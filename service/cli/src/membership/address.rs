//! `holdfast cluster set-address`: stores the addresses that moved nodes advertise in the membership.
//!
//! The members may be unable to forward requests to each other, so every request goes directly to the node that it is for.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use holdfast_api::cluster::{ClusterView, MemberView, MembershipView, NodeView, Phase, SetAddressRequest};
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::membership::{ClusterClient, LEADER_DEADLINE};
use crate::output::{self, Format};

/// How long the members have to elect a leader once they know each other's addresses.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval of the checks for that leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One member, and its view of the cluster.
struct MemberNode {
    at: ClusterClient,
    view: ClusterView,
}

impl MemberNode {
    /// Reads the view again, and returns whether the same node responded.
    async fn refresh(&mut self) -> bool {
        let view = quick_view(&self.at).await.filter(|view| view.node_id == self.view.node_id);
        view.map(|view| self.view = view).is_some()
    }

    fn leads(&self) -> bool {
        self.view.leader == Some(self.view.node_id) && self.view.phase == Phase::Serving
    }

    async fn set_address(&self, of: &NodeView, expected: &str, local: bool) -> Result<MembershipView, Fatal> {
        let request = SetAddressRequest {
            api: of.api.clone(),
            peer: of.peer.clone(),
            gossip: of.gossip.clone(),
            expected_membership_log_id: expected.to_owned(),
            local,
        };
        let set = self.at.client().set_member_address(of.id, &request).await;
        Ok(set.map_err(|error| self.at.failed(&format!("change the address of {}", of.name), &error))?.value)
    }

    fn membership_log_id(&self) -> &str {
        self.view.membership_log_id.as_deref().unwrap_or_default()
    }
}

impl ClusterClient {
    /// Changes the addresses of the members at `urls` to those that they advertise.
    ///
    /// # Errors
    /// [`Fatal`] when one is not a member or cannot be verified, or when no leader is elected.
    pub(crate) async fn set_addresses(&self, urls: &[String], output: Format) -> Result<(), Fatal> {
        let mut nodes = self.named_nodes(urls).await?;
        let moved: Vec<NodeView> = nodes.iter().map(|node| node.view.this_node.clone()).collect();
        let Some(first) = nodes.first() else { return Ok(()) };
        let others = first.view.members.iter().filter(|member| moved.iter().all(|node| node.id != member.id));
        let others = join_all(others.map(|member| self.member_node(member))).await;
        nodes.extend(others.into_iter().flatten());
        if !nodes.iter().any(MemberNode::leads) {
            distribute_addresses(&nodes, &moved).await?;
        }
        let leader = wait_for_leader(nodes).await?;
        let mut membership = MembershipView {
            membership_log_id: leader.membership_log_id().to_owned(),
            members: leader.view.members.clone(),
        };
        let mut lines = Vec::new();
        for node in &moved {
            let verb = if has_moved(node, &membership.members) { "is now at" } else { "was already at" };
            membership = leader.set_address(node, &membership.membership_log_id, false).await?;
            lines.push(format!("{} ({}) {verb} {}", node.name, node.id, node.api));
        }
        output::result(output, &membership, |_| output::line(&lines.join("\n")))
    }

    /// Prints the remedy if the node that responded advertises other addresses than the membership has.
    pub(crate) fn show_moved(&self, view: &ClusterView) -> Result<(), Fatal> {
        if !has_moved(&view.this_node, &view.members) {
            return Ok(());
        }
        output::line(&format!(
            "\nThe addresses of {} differ from those in the membership. If it has moved, run `holdfast \
             cluster set-address {}`.",
            view.name,
            self.endpoints.node_url(&view.this_node.api)
        ))
    }

    async fn named_nodes(&self, urls: &[String]) -> Result<Vec<MemberNode>, Fatal> {
        let mut nodes: Vec<MemberNode> = Vec::new();
        for url in urls {
            let at = Self::new(self.endpoints.at_node(url)?);
            let view = at.view().await?;
            let what = format!("change the address of {} ({})", view.name, view.node_id);
            if view.phase == Phase::Removed || view.members.iter().all(|member| member.id != view.node_id) {
                let advice = "start it on the member's data directory, or add it as a new node with `holdfast cluster add`";
                return Err(at.refused(
                    ExitReason::NotFound,
                    &what,
                    "the node is not a member of a cluster",
                    advice,
                ));
            }
            if nodes
                .iter()
                .any(|other| other.view.cluster_id != view.cluster_id || other.view.node_id == view.node_id)
            {
                let why = "the node is listed twice, or is in another cluster than the first one";
                return Err(at.refused(
                    ExitReason::Usage,
                    &what,
                    why,
                    "list each moved member of one cluster once",
                ));
            }
            nodes.push(MemberNode { at, view });
        }
        Ok(nodes)
    }

    /// Returns a member if it responds at the API address that the membership has.
    async fn member_node(&self, member: &MemberView) -> Option<MemberNode> {
        let at = Self::new(self.endpoints.at_node(&self.endpoints.node_url(&member.api)).ok()?);
        let view = quick_view(&at).await.filter(|view| view.node_id == member.id)?;
        Some(MemberNode { at, view })
    }
}

async fn quick_view(at: &ClusterClient) -> Option<ClusterView> {
    Some(at.client().with_deadline(LEADER_DEADLINE).cluster().await.ok()?.value)
}

fn has_moved(node: &NodeView, members: &[MemberView]) -> bool {
    let member = members.iter().find(|member| member.id == node.id);
    member.is_some_and(|member| {
        [&member.api, &member.peer, &member.gossip] != [&node.api, &node.peer, &node.gossip]
    })
}

/// Gives every node the addresses of the moved ones, so that they can elect a leader.
async fn distribute_addresses(nodes: &[MemberNode], moved: &[NodeView]) -> Result<(), Fatal> {
    for node in nodes {
        let others = moved.iter().filter(|other| other.id != node.view.node_id);
        for other in others.filter(|other| has_moved(other, &node.view.members)) {
            node.set_address(other, node.membership_log_id(), true).await?;
        }
    }
    Ok(())
}

async fn wait_for_leader(mut nodes: Vec<MemberNode>) -> Result<MemberNode, Fatal> {
    let started_at = Instant::now();
    loop {
        let responded = join_all(nodes.iter_mut().map(MemberNode::refresh)).await;
        let leaders = nodes.iter().enumerate().filter(|(index, node)| responded[*index] && node.leads());
        if let Some(index) = leaders.max_by_key(|(_, node)| node.view.term).map(|(index, _)| index) {
            return Ok(nodes.swap_remove(index));
        }
        if started_at.elapsed() >= ELECTION_TIMEOUT {
            let names: Vec<&str> = nodes.iter().map(|node| node.view.name.as_str()).collect();
            return Err(Fatal::new(
                ExitReason::Unavailable,
                format!(
                    "cannot change the addresses: none of the members that responded is the leader\n  tried: {}\n  \
                     next:  start a quorum of the voters, and list the API URLs of all running members",
                    names.join(", ")
                ),
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
