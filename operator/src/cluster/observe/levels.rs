//! Reads the cluster level, and the version and supported level of each member.

use std::collections::BTreeMap;

use futures_util::future::try_join;
use holdfast_api::client::Client;
use holdfast_api::cluster::{LevelView, MemberProblem, NodeId};
use tracing::debug;

use crate::cluster::observed::{MemberResponse, Observed, Slot};

/// Requests the levels while `status`, the status request to the same member, runs. Gives up when `status`
/// fails, so that a member that is down costs no additional time.
pub(crate) async fn with_level<T>(
    client: &Client,
    status: impl Future<Output = Option<T>>,
) -> Option<(T, Option<LevelView>)> {
    let level = async {
        let response = Box::pin(client.cluster_level()).await;
        Ok(response
            .inspect_err(|error| debug!(%error, "cluster level request failed"))
            .ok()
            .map(|it| it.value))
    };
    try_join(async { status.await.ok_or(()) }, level).await.ok()
}

/// The versions, levels and stalls that the members of one cluster report.
#[derive(Debug, Default)]
pub(crate) struct ClusterLevels {
    /// The highest cluster level that a member reports. A member that lags may still report a lower one.
    pub(crate) level: Option<u32>,
    /// A description of each stalled member.
    pub(crate) stalls: Vec<String>,
    /// For each API, the problem of the first member that refuses all its clients. Its detail starts with the pod.
    pub(crate) refusals: BTreeMap<String, MemberProblem>,
    versions: BTreeMap<NodeId, String>,
    supported: BTreeMap<NodeId, u32>,
}

impl ClusterLevels {
    /// Keeps the problems that a member reports about itself.
    pub(crate) fn record_problems(&mut self, pod: &str, problems: &[MemberProblem]) {
        let with_cause = |causes: &'static [&str]| {
            problems.iter().filter(move |problem| causes.contains(&problem.cause.as_str()))
        };
        let describe = |problem: &MemberProblem| format!("{pod} {}", problem.detail);
        self.stalls.extend(with_cause(&["disk", "apply", "commit", "replication"]).next().map(describe));
        for problem in with_cause(&["etcd", "zookeeper"]) {
            let mut refusal = problem.clone();
            refusal.detail = describe(problem);
            self.refusals.entry(problem.cause.clone()).or_insert(refusal);
        }
    }

    /// Stores the status response of a slot in `observed`, and keeps its version and levels.
    pub(crate) fn record(
        &mut self,
        observed: &mut Observed,
        slot: Slot,
        responses: Option<(MemberResponse, Option<LevelView>)>,
    ) {
        let Some((status, level)) = responses else { return };
        let node = status.cluster.node_id;
        self.versions.extend(status.cluster.version.clone().map(|version| (node, version)));
        let level = level.map(|view| {
            for member in view.members {
                self.versions.extend(member.version.map(|version| (member.id, version)));
                self.supported.extend(member.supported_level.map(|level| (member.id, level)));
            }
            view.level
        });
        // A pod may hold no data yet, or the data of another cluster.
        if status.cluster.cluster_id.is_some() && status.cluster.cluster_id == observed.status.cluster_id {
            self.level = self.level.max(level);
        }
        observed.slots.entry(slot).or_default().answer = Some(status);
    }

    /// Returns the Holdfast version of a member, if it responded to the operator or to another member.
    pub(crate) fn version(&self, node: NodeId) -> Option<String> {
        self.versions.get(&node).cloned()
    }

    /// Returns the highest level that a member supports, if it responded to the operator or to another member.
    pub(crate) fn supported_level(&self, node: NodeId) -> Option<u32> {
        self.supported.get(&node).copied()
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use axum::Router;
    use axum::http::{StatusCode, header};
    use holdfast_api::cluster::{LevelView, MemberLevelView};
    use holdfast_api::{ErrorCode, Problem};
    use tokio::net::TcpListener;

    use super::{ClusterLevels, with_level};
    use crate::cluster::observed::{MemberResponse, Slot};
    use crate::fixtures::{desired, node, observed, view};
    use crate::members::Members;

    fn status(slot: u32) -> MemberResponse {
        MemberResponse::new(view(slot, 3), None)
    }

    /// The view of a member that supports level 2 and reaches no other member.
    fn own_view(slot: u32, level: u32) -> LevelView {
        let member = |other: u32| {
            let is_own = other == slot;
            let version = is_own.then(|| "2.0.0".to_owned());
            MemberLevelView::new(node(other), format!("prod-{other}"), version, is_own.then_some(2))
        };
        LevelView::new(level, (0..3).map(member).collect())
    }

    #[test]
    fn a_member_has_the_version_and_the_level_that_were_reported() {
        let mut observed = observed(&desired(|_| {}), 3);
        let mut levels = ClusterLevels::default();
        levels.record(&mut observed, Slot(0), Some((status(0), None)));
        levels.record(&mut observed, Slot(1), Some((status(1), Some(own_view(1, 1)))));
        levels.record(&mut observed, Slot(2), None);

        assert_eq!(levels.level, Some(1));
        assert_eq!([0, 1, 2].map(|slot| levels.supported_level(node(slot))), [None, Some(2), None]);
        let versions = [0, 1, 2].map(|slot| levels.version(node(slot)));
        assert_eq!(versions, [Some("1.2.3".to_owned()), Some("2.0.0".to_owned()), None]);
    }

    #[test]
    fn neither_a_lagging_member_nor_another_cluster_changes_the_level() {
        let mut observed = observed(&desired(|_| {}), 3);
        let mut levels = ClusterLevels::default();
        let mut foreign = status(2);
        foreign.cluster.cluster_id = Some("another".to_owned());
        levels.record(&mut observed, Slot(0), Some((status(0), Some(own_view(0, 2)))));
        levels.record(&mut observed, Slot(1), Some((status(1), Some(own_view(1, 1)))));
        levels.record(&mut observed, Slot(2), Some((foreign, Some(own_view(2, 3)))));

        assert_eq!(levels.level, Some(2));
    }

    #[tokio::test]
    async fn a_member_whose_level_request_fails_still_has_a_status() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Members::new(None).client(&listener.local_addr().unwrap().to_string()).unwrap();
        let problem = serde_json::to_string(&Problem::new(ErrorCode::RouteNotFound, "no route")).unwrap();
        let response = (StatusCode::NOT_FOUND, [(header::CONTENT_TYPE, "application/problem+json")], problem);
        let member = Router::new().fallback(move || ready(response.clone()));
        tokio::spawn(async move { axum::serve(listener, member).await });

        let responses = with_level(&client, ready(Some(status(0)))).await;

        assert!(matches!(responses, Some((_, None))), "{responses:?}");
    }
}
