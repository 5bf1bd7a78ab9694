//! `holdfast cluster health`, and the quorum check that `holdfast cluster status` shares with it.

use holdfast_api::client::ClientError;
use holdfast_api::cluster::{
    ClusterHealth, ClusterView, DiskRoom, Health, MemberProblem, MemberRole, MemberView, Phase,
};
use holdfast_api::gossip::{GossipNode, NodeStatus};
use holdfast_api::operating::StandbyView;
use holdfast_api::query::ReadQuery;
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_types::NamespaceName;
use serde::Serialize;

use crate::membership::ClusterClient;
use crate::output::{self, Format};
use crate::{encryption, standby, survey};

/// The output of `cluster health`.
#[derive(Debug, Serialize)]
struct HealthOutput {
    /// `healthy`, `degraded` or `unavailable`.
    status: &'static str,
    problems: Vec<String>,
    /// Differences between clocks or flags, a quiet period and a change of the encryption key, which do not change the status.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// Runs `holdfast cluster health`.
///
/// # Errors
/// [`Fatal`] unless the cluster is healthy.
pub(crate) async fn run(cluster: &ClusterClient, format: Format) -> Result<(), Fatal> {
    // A node reports the causes even without a quorum.
    let active = cluster.of_active_cluster().await?;
    let client = active.status_client();
    let (found, reported, rivals, keys) = tokio::join!(
        problems(&active),
        client.cluster_health(),
        survey::rival_clusters(cluster),
        client.cluster_encryption()
    );
    let reported = reported.ok().map(|reported| reported.value);
    // With a member among the endpoints, the question is about its cluster.
    let standby = reported.as_ref().filter(|_| found.is_err() && client.endpoints().count() == 1);
    let standby = standby.and_then(|health| Some((&health.status.cluster, health.standby.as_ref()?)));
    let found = standby.map_or(found, |(view, standby)| standby_problems(view, standby));
    let (mut causes, mut warnings) = reported.as_ref().map(describe).unwrap_or_default();
    if let Ok(keys) = keys {
        encryption::judge(&keys.value, &mut causes, &mut warnings);
    }
    let (status, mut problems, outcome) = match found {
        _ if rivals.is_some() => {
            let reason = "the endpoints lead to several active clusters, which can grant the same locks\n  \
                          next:  stop or retire all but one, or correct --endpoint";
            ("degraded", Vec::from_iter(rivals), Err(Fatal::new(ExitReason::Refused, reason)))
        }
        Ok(problems) if problems.is_empty() && causes.is_empty() => ("healthy", problems, Ok(())),
        Ok(problems) => {
            let reason = match standby {
                Some(_) => "the standby serves stale reads, but does not keep up with its primary",
                None => {
                    "the cluster has a quorum but is degraded\n  \
                     next:  `holdfast cluster status` and `holdfast cluster gossip` show each member"
                }
            };
            ("degraded", problems, Err(Fatal::new(ExitReason::Refused, reason)))
        }
        Err(fatal) => {
            let problems = fatal.reason.lines().take(1).map(str::to_owned).collect();
            ("unavailable", problems, Err(fatal))
        }
    };
    problems.extend(causes);
    let printed = output::result(format, &HealthOutput { status, problems, warnings }, |report| {
        output::line(report.status)?;
        let warnings = report.warnings.iter().map(|warning| format!("warning: {warning}"));
        let mut lines = report.problems.iter().cloned().chain(warnings);
        lines.try_for_each(|line| output::line(&format!("  {}", printable(&line))))
    });
    // A closed standard output ends a command with 0, which must not hide an unhealthy cluster.
    outcome.and(printed)
}

/// Returns the problems that one node reports, and separately those that are only warnings.
pub(crate) fn describe(health: &ClusterHealth) -> (Vec<String>, Vec<String>) {
    let view = &health.status.cluster;
    let line = |MemberProblem { id, detail, .. }: &MemberProblem| {
        let name = view.members.iter().find(|member| member.id == *id).map_or("node", |member| &member.name);
        format!("{name} ({id}) {detail} (reported by {})", view.name)
    };
    let is_warning =
        |problem: &MemberProblem| matches!(&*problem.cause, "clock" | "settings" | "erase" | "overlap");
    let lines = |of_warnings: bool| {
        health.problems.iter().filter(|problem| is_warning(problem) == of_warnings).map(line).collect()
    };
    let mut warnings: Vec<String> = lines(true);
    warnings.extend(
        health.operating.and_then(crate::operating::describe).map(|state| format!("the cluster is {state}")),
    );
    (lines(false), warnings)
}

/// Lists the problems of a standby that has data.
fn standby_problems(view: &ClusterView, standby: &StandbyView) -> Result<Vec<String>, Fatal> {
    let problems = standby::problems(standby);
    match standby::lacks_data(view) {
        Some(why) => Err(Fatal::new(
            ExitReason::Unavailable,
            format!("the standby serves nothing: {why}; {}", problems.join("; ")),
        )),
        None => Ok(problems),
    }
}

/// Lists the problems of a cluster that has a quorum.
async fn problems(cluster: &ClusterClient) -> Result<Vec<String>, Fatal> {
    // A node's status can be seconds out of date, but a linearizable read needs a quorum now.
    let client = cluster.status_client();
    let namespace = NamespaceName::default_namespace();
    let read = client.get_namespace(namespace.as_str(), &ReadQuery::default()).await;
    // The role monitor may not read a namespace, but a node confirms a missing right with a quorum too.
    let is_missing_right =
        |error: &ClientError| matches!(error, ClientError::Problem(problem) if problem.missing.is_some());
    if let Some(error) = read.err().filter(|error| !is_missing_right(error)) {
        return Err(cluster.failed("confirm a quorum", &error));
    }
    let view = cluster.view_with_health().await?;
    // Behind a proxy or a load balancer, the leader's own address may be out of reach.
    let gossip = if view.members.iter().any(|member| member.health.is_none()) {
        client.gossip().await.map_err(|error| cluster.failed("get the gossip view", &error))?.value.nodes
    } else {
        Vec::new()
    };
    let mut problems: Vec<String> =
        view.members.iter().filter_map(|member| member_problem(member, &gossip)).collect();
    if view.disk.is_some_and(|disk| disk.room != DiskRoom::Ample) {
        problems.push(format!("the disk of {} is nearly full", view.name));
    }
    Ok(problems)
}

fn member_problem(member: &MemberView, gossip: &[GossipNode]) -> Option<String> {
    let gossiped = gossip.iter().find(|node| node.id == member.id).map(|node| node.status);
    let problem = match (member.health, gossiped) {
        (Some(Health::Ok), _) | (None, Some(NodeStatus::Alive)) => return None,
        (Some(Health::Lagging), _) => "lags behind the leader",
        (Some(Health::Unreachable), _) => "does not respond to the leader",
        (Some(Health::StateDiffers), _) => "has diverged state; run `holdfast cluster rebuild`",
        (None, Some(NodeStatus::Suspect | NodeStatus::Dead) | None) => "does not respond to gossip",
    };
    Some(format!("{} ({}) {problem}", member.name, member.id))
}

/// Returns the headline of a status in which the reporting node cannot serve for lack of a quorum.
pub(crate) fn outage(view: &ClusterView) -> Option<String> {
    let name = printable(&view.name);
    let voters = || view.members.iter().filter(|member| member.role == MemberRole::Voter);
    let count = voters().count();
    let quorum = voters().count() / 2 + 1;
    // The leader marks members as unreachable before its own phase changes, and before its followers notice.
    let reachable = voters().filter(|voter| voter.health != Some(Health::Unreachable)).count();
    let cause = match view.phase {
        Phase::Waiting => return None,
        Phase::Removed => {
            return Some(format!(
                "REMOVED: {name} is not a member, and its view is out of date. Point --endpoint at a member."
            ));
        }
        Phase::Electing => format!("{name} has no leader"),
        Phase::Serving | Phase::Synchronizing if count == 0 || quorum <= reachable => return None,
        Phase::NoQuorum | Phase::Serving | Phase::Synchronizing => {
            "the leader has lost its quorum".to_owned()
        }
    };
    Some(format!(
        "NO QUORUM: {cause}, so reads and writes through it fail.\n\
         {quorum} of {count} voters must be running and connected; `holdfast cluster gossip` shows which are."
    ))
}

#[cfg(test)]
mod tests {
    use holdfast_api::cluster::NodeId;
    use serde_json::{Value, json};

    use super::*;

    fn view(phase: &str, health: [Option<&str>; 3]) -> ClusterView {
        let members = (1..).zip(health).map(|(id, health)| {
            json!({
                "id": NodeId(id), "name": format!("n{id}"), "role": "voter", "health": health,
                "api": "a:1", "peer": "a:2", "gossip": "a:3",
            })
        });
        serde_json::from_value(json!({
            "cluster_id": "7f3a", "node_id": NodeId(1), "name": "n1", "leader": null, "term": 3, "phase": phase,
            "revision": 8, "applied_index": 9, "membership_log_id": "3-1-7", "members": members.collect::<Value>(),
            "self": {"id": NodeId(1), "name": "n1", "api": "a:1", "peer": "a:2", "gossip": "a:3", "ops": "a:4"},
            "policy": "open", "joint": null, "removed": [], "quorum_ack_ms": null, "snapshot_progress": null,
        }))
        .unwrap()
    }

    #[test]
    fn an_outage_is_recognized_by_the_phase_or_by_the_voters_that_the_leader_reaches() {
        let ok = Some("ok");
        let down = Some("unreachable");
        assert_eq!(outage(&view("serving", [ok, ok, down])), None);
        assert_eq!(outage(&view("serving", [None; 3])), None);
        for (view, start) in [
            (view("serving", [ok, down, down]), "NO QUORUM: the leader has lost its quorum"),
            (view("no-quorum", [ok; 3]), "NO QUORUM: the leader has lost its quorum"),
            (view("electing", [None; 3]), "NO QUORUM: n1 has no leader"),
            (view("removed", [None; 3]), "REMOVED: n1"),
        ] {
            assert!(outage(&view).unwrap().starts_with(start), "{view:?}");
        }
    }

    #[test]
    fn gossip_decides_only_when_the_leader_reports_no_health() {
        let members = view("serving", [Some("ok"), Some("lagging"), None]).members;
        let problems = |status: &str| {
            let node = |id| {
                let record = json!({
                    "api": "a:1", "peer": "a:2", "gossip": "a:3", "role": "follower", "term": 3,
                    "applied_index": 9, "lag": 0, "version": "1", "leaving": false,
                });
                let node = json!({
                    "id": NodeId(id), "name": "n", "status": status, "phi": 0.0, "dead_by": 0, "alive_by": 0,
                    "since_ms": 0, "record": record,
                });
                serde_json::from_value(node).unwrap()
            };
            let gossip: [GossipNode; 3] = [1, 2, 3].map(node);
            members.iter().filter_map(|member| member_problem(member, &gossip)).collect::<Vec<_>>()
        };
        let lagging = "n2 (0000000000000002) lags behind the leader";
        assert_eq!(problems("alive"), [lagging]);
        assert_eq!(problems("dead"), [lagging, "n3 (0000000000000003) does not respond to gossip"]);
    }
}
