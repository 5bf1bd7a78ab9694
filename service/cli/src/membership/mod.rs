//! Cluster status and membership operations for the commands, using only the REST API, with actionable
//! errors.

mod address;

use std::fmt;
use std::time::{Duration, Instant};

use holdfast_api::ErrorCode;
use holdfast_api::access::ClusterStatus;
use holdfast_api::client::{Client, ClientBuilder, ClientError};
use holdfast_api::cluster::{
    AddMemberRequest, ClusterHealth, ClusterView, JoinRole, MemberRole, MemberView, MembershipView, NodeId,
    NodeView, Phase, PromoteRequest, SnapshotProgress,
};
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::target::{Endpoints, Retries};

/// The default timeout of a status request.
const STATUS_DEADLINE: Duration = Duration::from_secs(5);
/// The timeout for the leader's view. Without it, the view of the responding node is used.
const LEADER_DEADLINE: Duration = Duration::from_secs(2);
/// The timeout for a joining node's progress. The node may be restarting.
const PROGRESS_DEADLINE: Duration = Duration::from_secs(1);
/// The interval between checks of a node that is catching up.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time without progress after which a join fails.
const JOIN_STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The role that a joining node should reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinGoal {
    /// A member that replicates the log and can be promoted.
    Learner,
    /// A member that votes.
    Voter,
    /// A member that replicates the log and never votes.
    Observer,
}

/// The progress of a joining node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinProgress {
    name: String,
    is_member: bool,
    /// The snapshot that the node is receiving or installing.
    pub snapshot: Option<SnapshotProgress>,
    /// The number of log entries that the node lacks, if the leader reported it.
    pub lag: Option<u64>,
}

impl JoinProgress {
    fn of(node: &NodeView, member: Option<&MemberView>, snapshot: Option<SnapshotProgress>) -> Self {
        let name = node.name.clone();
        let lag = member.and_then(|member| member.lag);
        Self { name, is_member: member.is_some(), snapshot, lag }
    }
}

impl fmt::Display for JoinProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, is_member, snapshot, lag } = self;
        match (snapshot, lag) {
            _ if !is_member => write!(f, "{name}: added"),
            (Some(SnapshotProgress { bytes_done, bytes_total }), _) => {
                let mb = bytes_total.div_ceil(1_000_000);
                if bytes_total <= bytes_done {
                    return write!(f, "{name}: learner, installing a snapshot of {mb} MB");
                }
                // Steps of 10 %, because each change is a new line when standard error is not a terminal.
                let tens = 10 * bytes_done / bytes_total;
                write!(f, "{name}: learner, received {} % of a snapshot of {mb} MB", 10 * tens)
            }
            (None, Some(lag)) => write!(f, "{name}: learner, {lag} entries behind"),
            (None, None) => write!(f, "{name}: learner"),
        }
    }
}

/// A client for the status and membership of a cluster.
#[derive(Debug)]
pub struct ClusterClient {
    endpoints: Endpoints,
}

impl ClusterClient {
    /// Creates a client for these endpoints without sending a request.
    pub fn at(endpoints: &[String]) -> Result<Self, Fatal> {
        Self::with(Client::builder(endpoints))
    }

    /// Like [`at`](Self::at), with the endpoints, credentials and TLS settings of a builder.
    pub fn with(builder: ClientBuilder) -> Result<Self, Fatal> {
        Endpoints::new(builder, Retries::default()).map(Self::new)
    }

    /// Returns a client for the status of one node, which need not be a member.
    pub(crate) fn for_status_of(&self, address: &str, retries: Retries) -> Result<Self, Fatal> {
        self.endpoints.for_status_of(address, retries).map(Self::new)
    }

    /// Returns a client for each endpoint.
    pub(crate) fn each(&self) -> Result<Vec<Self>, Fatal> {
        self.client().endpoints().map(|url| self.endpoints.only(&[url]).map(Self::new)).collect()
    }

    /// Returns the endpoints that lead to members of one cluster, because applications list those of both regions. If none is known
    /// to, these are the ones that do not respond, or else all.
    pub(crate) async fn of_cluster(&self, cluster_id: &str) -> Result<Self, Fatal> {
        let is_member = |health: &ClusterHealth| {
            health.standby.is_none() && health.status.cluster.cluster_id.as_deref() == Some(cluster_id)
        };
        let found = self.health_of_each().await;
        let those = |wanted: Option<bool>| {
            let matching = found.iter().filter(|(_, health)| health.as_ref().map(is_member) == wanted);
            Vec::from_iter(matching.map(|(url, _)| *url))
        };
        let Some(urls) = [those(Some(true)), those(None)].into_iter().find(|urls| !urls.is_empty()) else {
            return Ok(Self::new(self.endpoints.clone()));
        };
        self.endpoints.only(&urls).map(Self::new)
    }

    /// Returns the endpoints of the active cluster, if the first one that responds leads to a standby or a retired cluster.
    pub(crate) async fn of_active_cluster(&self) -> Result<Self, Fatal> {
        let is_passive = |health: &ClusterHealth| {
            health.standby.is_some() || health.operating.is_some_and(|state| state.retired)
        };
        let all = Self::new(self.endpoints.clone());
        if self.client().endpoints().count() == 1 {
            return Ok(all);
        }
        // The command itself reports a failure, and its retries.
        let first = self.endpoints.quietly()?.client().with_deadline(LEADER_DEADLINE).cluster_health().await;
        if !first.is_ok_and(|first| is_passive(&first.value)) {
            return Ok(all);
        }
        let found = self.health_of_each().await;
        let is_active =
            |health: &ClusterHealth| !is_passive(health) && health.status.cluster.cluster_id.is_some();
        let active = found.iter().filter(|(_, health)| health.as_ref().is_some_and(is_active));
        let urls = Vec::from_iter(active.map(|(url, _)| *url));
        if urls.is_empty() { Ok(all) } else { self.endpoints.only(&urls).map(Self::new) }
    }

    /// Returns a client for one node, with the same credentials.
    pub(crate) fn at_node(&self, address: &str) -> Result<Self, Fatal> {
        self.endpoints.at_node(address).map(Self::new)
    }

    /// Returns the status at each endpoint, or `None` for one that does not report it. A single endpoint is not asked, because
    /// there is nothing to compare.
    pub(crate) async fn health_of_each(&self) -> Vec<(&str, Option<ClusterHealth>)> {
        let urls = Vec::from_iter(self.client().endpoints());
        if urls.len() == 1 {
            return Vec::new();
        }
        let health_at = async |url: &str| {
            let node = self.endpoints.at_node(url).ok()?.client().with_deadline(LEADER_DEADLINE);
            Some(node.cluster_health().await.ok()?.value)
        };
        let found = futures_util::future::join_all(urls.iter().map(|url| health_at(url))).await;
        urls.into_iter().zip(found).collect()
    }

    /// Wraps existing endpoints.
    pub(crate) const fn new(endpoints: Endpoints) -> Self {
        Self { endpoints }
    }

    /// Returns the underlying client.
    pub const fn client(&self) -> &Client {
        self.endpoints.client()
    }

    /// Returns the client for status requests, whose default timeout is shorter.
    pub(crate) fn status_client(&self) -> Client {
        self.endpoints.client_with_default_timeout(STATUS_DEADLINE)
    }

    /// As [`Endpoints::failed`].
    pub fn failed(&self, what: &str, error: &ClientError) -> Fatal {
        self.endpoints.failed(what, error)
    }

    /// As [`Endpoints::refused`].
    pub fn refused(&self, exit_reason: ExitReason, what: &str, why: &str, advice: &str) -> Fatal {
        self.endpoints.refused(exit_reason, what, why, advice)
    }

    /// Returns the cluster status as seen by an endpoint that responds, a member if there is one.
    ///
    /// # Errors
    /// [`Fatal`] if no endpoint responds.
    pub async fn view(&self) -> Result<ClusterView, Fatal> {
        Ok(self.status().await?.cluster)
    }

    async fn status(&self) -> Result<ClusterStatus, Fatal> {
        let response = self.status_client().cluster_status().await;
        let status = response.map_err(|error| self.failed("get the cluster status", &error))?.value;
        // A node that is not a member, or no longer, responds too.
        let is_member =
            |status: &ClusterStatus| !matches!(status.cluster.phase, Phase::Waiting | Phase::Removed);
        let urls: Vec<_> = self.client().endpoints().collect();
        if !is_member(&status) && urls.len() > 1 {
            for url in urls {
                let response = Self::new(self.endpoints.at_node(url)?).status_client().cluster_status().await;
                if let Some(other) = response.ok().map(|response| response.value).filter(is_member) {
                    return Ok(other);
                }
            }
        }
        Ok(status)
    }

    /// Returns the cluster status with the leader's view of the members, if the leader is reachable. Only the
    /// leader knows their health.
    pub(crate) async fn view_with_health(&self) -> Result<ClusterView, Fatal> {
        Ok(self.status_with_health().await?.cluster)
    }

    /// Like [`view_with_health`](Self::view_with_health), with the access state of the responding node.
    pub(crate) async fn status_with_health(&self) -> Result<ClusterStatus, Fatal> {
        let ClusterStatus { cluster: mut view, access } = self.status().await?;
        if let Some(led) = leader_view(self, &view).await {
            view.members = led.members;
            view.membership_log_id = led.membership_log_id;
            view.joint = led.joint;
            view.removed = led.removed;
        }
        Ok(ClusterStatus { cluster: view, access })
    }

    /// Returns the cluster status and the membership log id that a change must expect.
    ///
    /// # Errors
    /// [`Fatal`] when there is no cluster yet.
    pub async fn membership(&self, what: &str) -> Result<(ClusterView, String), Fatal> {
        let view = self.view_with_health().await?;
        match view.membership_log_id.clone() {
            Some(expected) => Ok((view, expected)),
            None => Err(self.refused(
                ExitReason::Unavailable,
                what,
                &format!("node {} ({}) is not in a cluster yet", view.name, view.node_id),
                "create a cluster with `holdfast cluster bootstrap`, or point --endpoint at a member of an \
                 existing one",
            )),
        }
    }

    /// Finds a member by its id, or by a name that is unique.
    ///
    /// # Errors
    /// [`Fatal`] with a list of the members if none or several match.
    pub fn member<'a>(
        &self,
        view: &'a ClusterView,
        what: &str,
        named: &str,
    ) -> Result<&'a MemberView, Fatal> {
        let by_id =
            named.parse::<NodeId>().ok().and_then(|id| view.members.iter().find(|member| member.id == id));
        let mut by_name = view.members.iter().filter(|member| member.name == named);
        let members = || {
            let each = view.members.iter().map(|member| format!("{} ({})", member.name, member.id));
            each.collect::<Vec<_>>().join(", ")
        };
        match (by_id, by_name.next(), by_name.next()) {
            (Some(member), _, _) | (None, Some(member), None) => Ok(member),
            (None, None, _) => Err(self.refused(
                ExitReason::NotFound,
                what,
                &format!("no member has the ID or name {named}"),
                &format!("specify one of the members: {}", members()),
            )),
            (None, Some(_), Some(_)) => Err(self.refused(
                ExitReason::Usage,
                what,
                &format!("several members are named {named}"),
                &format!("specify the member by ID: {}", members()),
            )),
        }
    }

    /// Returns the progress of the snapshot that this node is receiving, if it reports one.
    async fn incoming_snapshot(&self) -> Option<SnapshotProgress> {
        let view = self.client().with_deadline(PROGRESS_DEADLINE).cluster().await;
        view.ok()?.value.snapshot_progress
    }

    /// Adds a node and promotes it as far as `goal`, reporting progress. An existing member stays a member.
    /// `joining` addresses that node alone, at a URL that is reachable from here.
    ///
    /// # Errors
    /// [`Fatal`] if a step is rejected permanently, or the join stalls.
    pub async fn join(
        &self,
        joining: &Self,
        node: &NodeView,
        goal: JoinGoal,
        mut on_progress: impl FnMut(&JoinProgress),
    ) -> Result<MembershipView, Fatal> {
        let what = format!("add {} ({}, {})", node.name, node.id, node.api);
        let mut reported = None;
        let mut reported_at = Instant::now();
        loop {
            let (view, expected) = self.membership(&what).await?;
            if view.removed.contains(&node.id) {
                return Err(self.refused(
                    ExitReason::Conflict,
                    &what,
                    "the node was permanently removed from this cluster",
                    "restart it on an empty data directory, then add it as a new node",
                ));
            }
            let member = view.members.iter().find(|member| member.id == node.id);
            let settled = view.joint.is_none();
            let step = match member {
                Some(member) if goal == JoinGoal::Observer && member.role != MemberRole::Observer => {
                    return Err(self.refused(
                        ExitReason::Conflict,
                        &what,
                        "the node is already a voter or learner",
                        "remove it, then add a node with an empty data directory as the observer",
                    ));
                }
                Some(MemberView { role: MemberRole::Voter | MemberRole::Observer, .. }) if settled => None,
                Some(_) if goal == JoinGoal::Learner => None,
                Some(member) if member.role == MemberRole::Learner => {
                    let request = PromoteRequest { expected_membership_log_id: expected.clone() };
                    Some(self.client().promote_member(node.id, &request).await)
                }
                // A joint configuration completes by itself.
                Some(_) => Some(Err(change_in_flight())),
                None => Some(self.client().add_member(&join_request(node, goal, expected.clone())).await),
            };
            match step {
                None => return Ok(MembershipView { membership_log_id: expected, members: view.members }),
                Some(Ok(_)) => {}
                Some(Err(error)) if goal == JoinGoal::Voter && is_transient(&error) => {}
                Some(Err(error)) => return Err(self.failed(&what, &error)),
            }
            let snapshot = if member.is_some() { joining.incoming_snapshot().await } else { None };
            let now = JoinProgress::of(node, member, snapshot);
            if reported.as_ref() != Some(&now) {
                on_progress(&now);
                reported = Some(now);
                reported_at = Instant::now();
            } else if reported_at.elapsed() >= JOIN_STALL_TIMEOUT {
                let why = format!("no progress for {} s: {now}", JOIN_STALL_TIMEOUT.as_secs());
                let advice = "check the node's log: it and the leader must be able to reach each other's \
                              peer address; run this command again to resume";
                return Err(self.refused(ExitReason::Unavailable, &what, &why, advice));
            }
            tokio::time::sleep(JOIN_POLL_INTERVAL).await;
        }
    }
}

/// Returns the leader's view, if the leader is not the responding node and is reachable from here.
async fn leader_view(cluster: &ClusterClient, view: &ClusterView) -> Option<ClusterView> {
    let leader = view.leader.filter(|leader| *leader != view.node_id)?;
    let member = view.members.iter().find(|member| member.id == leader)?;
    let client =
        cluster.for_status_of(&member.api, Retries::default()).ok()?.client().with_deadline(LEADER_DEADLINE);
    let led = client.cluster().await.ok()?.value;
    (led.cluster_id == view.cluster_id && led.leader == Some(led.node_id)).then_some(led)
}

fn join_request(node: &NodeView, goal: JoinGoal, expected_membership_log_id: String) -> AddMemberRequest {
    AddMemberRequest {
        id: node.id,
        name: node.name.clone(),
        api: node.api.clone(),
        peer: node.peer.clone(),
        gossip: node.gossip.clone(),
        role: match goal {
            JoinGoal::Learner | JoinGoal::Voter => JoinRole::Voter,
            JoinGoal::Observer => JoinRole::Observer,
        },
        expected_membership_log_id,
    }
}

/// Returns whether the step may turn out to be done or possible after the status is read again.
fn is_transient(error: &ClientError) -> bool {
    let passing = [ErrorCode::ChangeInFlight, ErrorCode::NotCaughtUp, ErrorCode::MembershipChanged];
    error.code().is_some_and(|code| passing.contains(&code))
}

fn change_in_flight() -> ClientError {
    holdfast_api::Problem::new(ErrorCode::ChangeInFlight, "another membership change is in progress").into()
}

#[cfg(test)]
mod tests {
    use super::{JoinProgress, SnapshotProgress};

    #[test]
    fn join_progress_shows_the_snapshot_in_ten_steps_and_then_the_lag() {
        let joining = |snapshot: Option<(u64, u64)>, lag| JoinProgress {
            name: "n3".to_owned(),
            is_member: true,
            snapshot: snapshot.map(|(bytes_done, bytes_total)| SnapshotProgress { bytes_done, bytes_total }),
            lag,
        };
        let whole = 12_000_001;
        for (bytes_done, text) in [
            (0, "n3: learner, received 0 % of a snapshot of 13 MB"),
            (2_399_999, "n3: learner, received 10 % of a snapshot of 13 MB"),
            (12_000_000, "n3: learner, received 90 % of a snapshot of 13 MB"),
            (whole, "n3: learner, installing a snapshot of 13 MB"),
        ] {
            assert_eq!(joining(Some((bytes_done, whole)), Some(9)).to_string(), text);
        }
        assert_eq!(joining(Some((0, 0)), None).to_string(), "n3: learner, installing a snapshot of 0 MB");
        assert_eq!(joining(None, Some(9)).to_string(), "n3: learner, 9 entries behind");
    }
}
