//! Membership changes over plain HTTP, each retried until the cluster has the desired state.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures_util::future::join_all;
use holdfast_api::cluster::{
    AddMemberRequest, ClusterView, JoinRole, MemberRole, MemberView, NodeId, Phase, PromoteRequest,
    SetAddressRequest, TransferRequest,
};
use holdfast_tests::harness::openapi::{BufferedResponse, send};
use holdfast_tests::harness::{Cluster, Polled, poll};
use reqwest::RequestBuilder;

/// Timeout of a status request to one node, which may be paused.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of one change, kills and restarts included.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The desired role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TargetRole {
    Learner,
    Observer,
    Voter,
    Removed,
}

/// A client that changes the membership through the current leader.
#[derive(Clone, Debug)]
pub(super) struct MembershipAdmin {
    http: reqwest::Client,
    endpoints: Vec<String>,
}

impl MembershipAdmin {
    pub(super) fn of(cluster: &Cluster) -> Self {
        Self { http: cluster.http().clone(), endpoints: cluster.endpoints() }
    }

    /// The cluster as the node with this index sees it.
    pub(super) async fn view(&self, index: usize) -> Result<ClusterView> {
        let url = format!("{}/v1/cluster", self.endpoints[index]);
        let get_view = self.http.get(&url).timeout(STATUS_TIMEOUT);
        let response = send(get_view).await.with_context(|| format!("get {url}"))?;
        serde_json::from_slice(&response.body).with_context(|| format!("{url} returned {}", response.text()))
    }

    /// The leader's index and view. If several nodes claim to lead, the highest term wins.
    pub(super) async fn leader(&self) -> Result<(usize, ClusterView)> {
        let mut leader: Option<(usize, ClusterView)> = None;
        let views = join_all((0..self.endpoints.len()).map(|index| self.view(index))).await;
        for (index, view) in views.into_iter().enumerate() {
            // A node that is down does not respond; the others may still have a leader.
            let Ok(view) = view else { continue };
            let leads = view.leader == Some(view.node_id) && view.phase == Phase::Serving;
            if leads && leader.as_ref().is_none_or(|(_, other)| other.term < view.term) {
                leader = Some((index, view));
            }
        }
        leader.context("no leader")
    }

    /// Sends a request that changes the cluster to the node with this index.
    pub(super) async fn send_to(
        &self,
        index: usize,
        request: impl FnOnce(&reqwest::Client, &str) -> RequestBuilder,
    ) -> Result<BufferedResponse> {
        let url = format!("{}/v1/cluster", self.endpoints[index]);
        Ok(send(request(&self.http, &url)).await?)
    }

    /// Gives the node with this index the role `goal`, retrying lost requests.
    pub(super) async fn make(&self, index: usize, goal: TargetRole) -> Result<()> {
        // Read its id only once: a node that is wiped meanwhile has another id.
        let own = poll("the node to report its id", STEP_TIMEOUT, async || match self.view(index).await {
            Ok(view) => Polled::Ready(view),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        });
        self.converge(&own.await?, goal).await
    }

    /// Like [`Self::make`] for a node that may be down, given the view that it reported earlier.
    pub(super) async fn converge(&self, own: &ClusterView, goal: TargetRole) -> Result<()> {
        let what = format!("{} to be {goal:?}", own.name);
        poll(&what, STEP_TIMEOUT, async || match self.step(own, goal).await {
            Ok(true) => Polled::Ready(()),
            Ok(false) => Polled::NotYet("asked for it".to_owned()),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        })
        .await
    }

    /// Reads the membership and sends at most one change. Returns whether the goal was already reached.
    async fn step(&self, own: &ClusterView, goal: TargetRole) -> Result<bool> {
        let (leader, view) = self.leader().await?;
        ensure!(view.joint.is_none(), "a change is half done");
        let expected = view.membership_log_id.context("a leader has a membership")?;
        let role = view.members.iter().find(|member| member.id == own.node_id).map(|member| member.role);
        let id = own.node_id;
        let response = match (goal, role) {
            (TargetRole::Removed, None)
            | (TargetRole::Voter, Some(MemberRole::Voter))
            | (TargetRole::Learner, Some(MemberRole::Learner | MemberRole::Voter))
            | (TargetRole::Observer, Some(MemberRole::Observer)) => return Ok(true),
            (TargetRole::Removed, Some(_)) => {
                let target = format!("members/{id}?expected_membership_log_id={expected}");
                self.send_to(leader, |http, url| http.delete(format!("{url}/{target}"))).await?
            }
            (TargetRole::Learner | TargetRole::Voter | TargetRole::Observer, None) => {
                let request = join_request(own, goal, expected);
                self.send_to(leader, |http, url| http.post(format!("{url}/members")).json(&request)).await?
            }
            (TargetRole::Voter, Some(MemberRole::Learner)) => {
                let request = PromoteRequest { expected_membership_log_id: expected };
                self.send_to(leader, |http, url| {
                    http.post(format!("{url}/members/{id}/promote")).json(&request)
                })
                .await?
            }
            (TargetRole::Learner | TargetRole::Voter | TargetRole::Observer, Some(role)) => {
                bail!("it is a {role:?} for good")
            }
        };
        // After 409 and 412 the next read decides what to do. After 503 and 504 the change may have been applied.
        if response.status.is_success() { Ok(false) } else { Err(anyhow!("returned {}", response.text())) }
    }

    /// Sends a member's addresses to the node with this index.
    pub(super) async fn set_address(
        &self,
        index: usize,
        id: NodeId,
        request: &SetAddressRequest,
    ) -> Result<BufferedResponse> {
        self.send_to(index, |http, url| http.put(format!("{url}/members/{id}/address")).json(request)).await
    }

    /// Writes a key through the node with this index.
    pub(super) async fn write(&self, index: usize) -> Result<()> {
        let url = format!("{}/v1/namespaces/default/config/written", self.endpoints[index]);
        let written = send(self.http.put(url).header("Content-Type", "text/plain").body("x")).await?;
        ensure!(written.status.is_success(), "through n{index}: {}", written.text());
        Ok(())
    }

    /// Transfers leadership to `to`, or to the best voter if that is `None`.
    pub(super) async fn transfer(&self, to: Option<NodeId>) -> Result<BufferedResponse> {
        let (leader, _) = self.leader().await?;
        let request = TransferRequest { to };
        self.send_to(leader, |http, url| http.post(format!("{url}/transfer-leader")).json(&request)).await
    }

    /// Transfers leadership to the node with this index.
    pub(super) async fn make_lead(&self, index: usize) -> Result<()> {
        let id = self.view(index).await?.node_id;
        poll("the node to lead", STEP_TIMEOUT, async || match self.transfer(Some(id)).await {
            Ok(response) if response.status.is_success() => Polled::Ready(()),
            Ok(response) => Polled::NotYet(response.text()),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        })
        .await
    }

    /// Waits until the leader reports this many voters, no joint configuration, and all members healthy.
    pub(super) async fn wait_settled(&self, voters: usize) -> Result<ClusterView> {
        let well = |member: &MemberView| member.health == Some(holdfast_api::cluster::Health::Ok);
        poll("all members to be well", STEP_TIMEOUT, async || match self.leader().await {
            Ok((_, view)) => {
                let voting = view.members.iter().filter(|member| member.role == MemberRole::Voter).count();
                if voting == voters && view.joint.is_none() && view.members.iter().all(well) {
                    Polled::Ready(view)
                } else {
                    Polled::NotYet(format!("{:?}, joint {:?}", view.members, view.joint))
                }
            }
            Err(error) => Polled::NotYet(format!("{error:#}")),
        })
        .await
    }
}

/// The request that gives a member the addresses that a node advertises.
pub(super) fn address_request(own: &ClusterView, expected: Option<String>) -> SetAddressRequest {
    let node = &own.this_node;
    SetAddressRequest {
        api: node.api.clone(),
        peer: node.peer.clone(),
        gossip: node.gossip.clone(),
        expected_membership_log_id: expected.unwrap_or_default(),
        local: false,
    }
}

/// The request that adds a node with the identity and addresses that it reports.
pub(super) fn join_request(own: &ClusterView, goal: TargetRole, expected: String) -> AddMemberRequest {
    let node = &own.this_node;
    AddMemberRequest {
        id: node.id,
        name: node.name.clone(),
        api: node.api.clone(),
        peer: node.peer.clone(),
        gossip: node.gossip.clone(),
        role: if goal == TargetRole::Observer { JoinRole::Observer } else { JoinRole::Voter },
        expected_membership_log_id: expected,
    }
}
