//! `kubectl holdfast status`: shows a cluster's members, their health and the evidence for it. It observes
//! and assesses them with the same functions as the operator.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::cluster::{LevelView, Phase};
use holdfast_api::terminal;
use holdfast_crds::HoldfastCluster;
use holdfast_crds::cluster::{ImageSpec, MemberState, MemberStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use serde::Serialize;

use crate::cluster::evidence::{
    self, GossipEvidence, MemberEvidence, PodEvidence, RaftEvidence, SelfReport, Sources, role_to_text,
};
use crate::cluster::observe::{self, ClusterLevels};
use crate::cluster::observed::{MemberResponse, Observed, Slot};
use crate::cluster::validate::validate;
use crate::members::{Members, url};
use crate::plugin::error::PluginError;
use crate::plugin::output::{self, OutputFormat};
use crate::plugin::target::{KubeTarget, MemberPod};
use crate::plugin::why;

/// Timeout of a member's response. A port-forward needs several round trips before the request is sent.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a pod that is not ready. It may be down, but without a quorum it is the only source.
const NOT_READY_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The role that counts toward the quorum.
const VOTER: &str = "voter";

/// Runs the command.
pub(super) async fn run(
    target: &KubeTarget,
    cluster: Option<&str>,
    format: OutputFormat,
) -> Result<(), PluginError> {
    let cluster = target.cluster(cluster).await?;
    let now = Timestamp::now();
    let report = match Box::pin(observe_cluster(target, &cluster, now)).await {
        Ok((observed, members, levels)) => {
            StatusReport::of_observation(&cluster, &observed, members).with_levels(&levels)
        }
        Err(why) => {
            output::warning(&format!(
                "showing the status last recorded by the operator, because the members could not \
                 be queried: {why}"
            ));
            StatusReport::of_status(&cluster)
        }
    };
    if let Some(outage) = report.outage().filter(|_| format != OutputFormat::Table) {
        output::warning(&outage);
    }
    output::print_result(format, &report, |report| report.text(now))
}

/// Observes a cluster as the operator does, and assesses its members.
///
/// # Errors
/// The cause if that is impossible, such as a missing permission.
async fn observe_cluster(
    target: &KubeTarget,
    cluster: &HoldfastCluster,
    now: Timestamp,
) -> Result<(Observed, Vec<MemberEvidence>, ClusterLevels), String> {
    // The assessment does not depend on the image, and only the operator knows its default.
    let some = Some("unknown".to_owned());
    let image = ImageSpec { repository: some.clone(), tag: some, ..ImageSpec::default() };
    let desired = validate(cluster, &image).map_err(|faults| {
        let faults: Vec<String> = faults.iter().map(ToString::to_string).collect();
        format!("the HoldfastCluster is invalid: {}", faults.join("; "))
    })?;
    let pods = target.pods(&cluster.name_any()).await.map_err(|error| error.reason)?;
    let permitted =
        join_all(pods.iter().max_by_key(|pod| pod.is_ready).map(|pod| target.check_port_forward(pod)));
    let (permitted, objects) = tokio::join!(permitted, Box::pin(observe::objects(&target.kube, cluster)));
    permitted.into_iter().try_for_each(|checked| checked.map_err(|error| error.reason))?;
    let observe::Observation { mut observed, members, .. } =
        objects.map_err(|error| format!("cannot {error}"))?;
    let members = &members;
    let requests = pods.iter().map(|pod| async move { (pod.slot, query_member(target, members, pod).await) });
    let mut levels = ClusterLevels::default();
    for (slot, responses) in join_all(requests).await {
        levels.record(&mut observed, Slot(slot), responses);
    }
    let evidence = evidence::assess(&desired, &observed, now);
    Ok((observed, evidence, levels))
}

/// Requests the status and the levels of the member in a pod.
async fn query_member(
    target: &KubeTarget,
    members: &Members,
    pod: &MemberPod,
) -> Option<(MemberResponse, Option<LevelView>)> {
    let route = target.route_to(pod).await.ok()?;
    let client = members.client(&url(&route.endpoint(), pod.is_secured)).ok()?;
    let timeout = target.timeout.unwrap_or(if pod.is_ready { RESPONSE_TIMEOUT } else { NOT_READY_TIMEOUT });
    let client = client.with_attempt_timeout(timeout).with_deadline(timeout);
    let responses = observe::with_level(&client, observe::query_status(&client, &pod.name)).await;
    // Without this, a broken port-forward would look like a member that is down.
    if let Some(last_error) = route.last_error().filter(|_| responses.is_none()) {
        output::warning(&terminal::printable(&last_error));
    }
    responses
}

/// The output of the command.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct StatusReport {
    cluster: String,
    /// Whether the members were just queried. If not, all values are those that the operator last recorded.
    is_live: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    phase: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<LeaderSummary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    level: Option<i64>,
    next_step: String,
    is_held_back: bool,
    members: Vec<MemberRow>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct LeaderSummary {
    name: String,
    node_id: String,
    term: u64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberRow {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    node_id: Option<String>,
    role: String,
    state: MemberState,
    since: Time,
    reason: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    machine: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    supported_level: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    evidence: Option<EvidenceSummary>,
}

/// A state as the resource spells it.
const fn state_name(state: MemberState) -> &'static str {
    match state {
        MemberState::Alive => "Alive",
        MemberState::Suspect => "Suspect",
        MemberState::Down => "Down",
        MemberState::DataLost => "DataLost",
        MemberState::Unknown => "Unknown",
    }
}

/// The report of each source about a member, in a few words.
#[derive(Debug, Serialize)]
struct EvidenceSummary {
    raft: String,
    gossip: String,
    kubernetes: String,
    asked: String,
    /// The table cells for the same four sources. The values above are JSON output and must stay stable.
    #[serde(skip)]
    cells: [String; 4],
}

impl StatusReport {
    /// Builds the report from the resource's status alone.
    fn of_status(cluster: &HoldfastCluster) -> Self {
        let status = cluster.status.clone().unwrap_or_default();
        let leader = status.leader.map(|leader| LeaderSummary {
            name: leader.member,
            node_id: leader.node_id,
            term: u64::try_from(leader.term).unwrap_or(0),
        });
        Self {
            cluster: cluster.name_any(),
            is_live: false,
            phase: status.phase,
            cluster_id: status.cluster_id,
            leader,
            revision: None,
            level: status.level,
            is_held_back: !status.plan.blocked_by.is_empty(),
            next_step: status.plan.next_step,
            members: status.members.into_iter().map(MemberRow::of_status).collect(),
        }
    }

    /// Builds the report from the status and a fresh observation.
    fn of_observation(cluster: &HoldfastCluster, observed: &Observed, members: Vec<MemberEvidence>) -> Self {
        let leader_view = observed.led();
        let leader = leader_view.map(|leader_view| LeaderSummary {
            name: leader_view.name.clone(),
            node_id: leader_view.node_id.to_string(),
            term: leader_view.term,
        });
        Self {
            is_live: true,
            leader,
            revision: leader_view.map(|leader_view| leader_view.revision),
            members: members.into_iter().map(|member| MemberRow::of_observation(member, observed)).collect(),
            ..Self::of_status(cluster)
        }
    }

    /// Adds the versions and levels that the members have just reported.
    fn with_levels(mut self, levels: &ClusterLevels) -> Self {
        self.level = self.level.max(levels.level.map(i64::from));
        for member in &mut self.members {
            let Some(node) = member.node_id.as_deref().and_then(|id| id.parse().ok()) else { continue };
            member.version = levels.version(node);
            member.supported_level = levels.supported_level(node).map(i64::from);
        }
        self
    }

    /// Whether the table has columns for versions. It has none if no member has responded.
    fn has_versions(&self) -> bool {
        self.members.iter().any(|member| member.version.is_some())
    }

    /// Returns the headline for a bootstrapped cluster without a serving leader. The phase cannot show that: it
    /// is the operator's, and stays as it is while the operator is down.
    fn outage(&self) -> Option<String> {
        (self.is_live && self.cluster_id.is_some() && self.leader.is_none()).then(|| {
            format!(
                "NO QUORUM: no member that responded is a leader with a quorum.\n\
                 Run `kubectl holdfast why {}` to see the operator's plan.",
                self.cluster
            )
        })
    }

    fn text(&self, now: Timestamp) -> String {
        let Some(phase) = &self.phase else { return why::not_reconciled_text(&self.cluster) };
        let leader = self.leader.as_ref().map_or_else(
            || "none".to_owned(),
            |LeaderSummary { name, node_id, term }| format!("{name} ({node_id}) in term {term}"),
        );
        let mut facts = vec![
            ("cluster", self.cluster.clone()),
            ("id", self.cluster_id.clone().unwrap_or_else(|| "none yet".to_owned())),
            ("phase", phase.clone()),
            ("leader", leader),
            ("voters", self.voters()),
        ];
        facts.extend(self.revision.map(|revision| ("revision", revision.to_string())));
        facts.extend(self.level.map(|level| ("level", level.to_string())));
        if self.is_held_back {
            let by = format!("blocked; run `kubectl holdfast why {}` for details", self.cluster);
            facts.push(("next", format!("{} ({by})", self.next_step)));
        } else if !self.next_step.is_empty() {
            facts.push(("next", self.next_step.clone()));
        }
        let rows: Vec<Vec<String>> = self.members.iter().map(|member| self.row(member, now)).collect();
        let mut headings = vec!["MEMBER", "ROLE", "STATE", "DURATION", "NODE"];
        if self.is_live {
            headings.extend(["RAFT", "GOSSIP", "KUBERNETES", "SELF-REPORT"]);
        }
        if self.has_versions() {
            headings.extend(["VERSION", "SUPPORTED-LEVEL"]);
        }
        let outage = self.outage().map(|outage| outage + "\n\n").unwrap_or_default();
        let mut text = format!("{outage}{}\n{}", terminal::facts(&facts), terminal::table(&headings, &rows));
        for member in self.members.iter().filter(|member| member.state != MemberState::Alive) {
            let MemberRow { name, state, reason, .. } = member;
            text.push_str(&format!("\n{name} is {}: {}", state_name(*state), terminal::printable(reason)));
        }
        text.trim_end().to_owned() + "\n"
    }

    fn voters(&self) -> String {
        let voters = || self.members.iter().filter(|member| member.role == VOTER);
        let alive = voters().filter(|voter| voter.state == MemberState::Alive).count();
        match voters().count() {
            0 => "none".to_owned(),
            count => format!("{alive} of {count} alive, quorum is {}", count / 2 + 1),
        }
    }

    fn row(&self, member: &MemberRow, now: Timestamp) -> Vec<String> {
        let unknown = || "-".to_owned();
        let leads =
            self.leader.as_ref().is_some_and(|leader| Some(&leader.node_id) == member.node_id.as_ref());
        let mut row = vec![
            member.name.clone(),
            if leads { "leader".to_owned() } else { member.role.clone() },
            state_name(member.state).to_owned(),
            output::age(member.since.0, now),
            member.machine.clone().unwrap_or_else(unknown),
        ];
        if let Some(evidence) = &member.evidence {
            row.extend_from_slice(&evidence.cells);
        }
        if self.has_versions() {
            row.push(member.version.clone().unwrap_or_else(unknown));
            row.push(member.supported_level.map_or_else(unknown, |level| level.to_string()));
        }
        row
    }
}

impl MemberRow {
    fn of_status(member: MemberStatus) -> Self {
        let MemberStatus {
            name,
            slot: _,
            node_id,
            role,
            state,
            since,
            reason,
            node,
            version,
            supported_level,
        } = member;
        Self {
            name,
            node_id,
            role,
            state,
            since,
            reason,
            machine: node,
            version,
            supported_level,
            evidence: None,
        }
    }

    fn of_observation(member: MemberEvidence, observed: &Observed) -> Self {
        let MemberEvidence { name, slot, node, role, state, since, reason, sources } = member;
        let pod = slot.and_then(|slot| observed.slots.get(&slot)?.pod.as_ref());
        Self {
            name,
            node_id: node.map(|node| node.to_string()),
            role: role_to_text(role).to_owned(),
            state,
            since: Time(since),
            reason,
            machine: pod.and_then(|pod| Some(pod.machine.as_ref()?.name.clone())),
            version: None,
            supported_level: None,
            evidence: Some(EvidenceSummary::of(&sources)),
        }
    }
}

impl EvidenceSummary {
    fn cells(Sources { raft, gossip, kubernetes, node }: &Sources) -> [String; 4] {
        let GossipEvidence { dead_by, alive_by, of } = *gossip;
        let raft = match raft {
            RaftEvidence::Hears => "ok".to_owned(),
            RaftEvidence::Lags(lag) => format!("lagging by {lag}"),
            RaftEvidence::Differs => "state differs".to_owned(),
            RaftEvidence::Silent => "unreachable".to_owned(),
            RaftEvidence::NoMember => "not a member".to_owned(),
            RaftEvidence::NoLeader => "no leader".to_owned(),
        };
        let gossip = match dead_by {
            0 => format!("{alive_by}/{of} alive"),
            _ => format!("{alive_by}/{of} alive, {dead_by} dead"),
        };
        let kubernetes = match kubernetes {
            PodEvidence::Ready => "ready",
            PodEvidence::NotReady(_) => "not ready",
            PodEvidence::Ending => "terminating",
            PodEvidence::NoPod => "no pod",
            PodEvidence::MachineSilent { .. } => "node NotReady",
            PodEvidence::MachineGone { .. } => "node deleted",
        };
        let node = match node {
            SelfReport::Does(Phase::Waiting) => "waiting to join",
            SelfReport::Does(Phase::Electing) => "electing",
            SelfReport::Does(Phase::Synchronizing) => "catching up",
            SelfReport::Does(Phase::Serving) => "serving",
            SelfReport::Does(Phase::NoQuorum) => "no quorum",
            SelfReport::Does(Phase::Removed) => "removed",
            SelfReport::Nothing => "no response",
        };
        [raft, gossip, kubernetes.to_owned(), node.to_owned()]
    }

    fn of(sources: &Sources) -> Self {
        let Sources { raft, gossip, kubernetes, node } = sources;
        let GossipEvidence { dead_by, alive_by, of } = *gossip;
        Self {
            cells: Self::cells(sources),
            raft: match raft {
                RaftEvidence::Hears => "heard".to_owned(),
                RaftEvidence::Lags(lag) => format!("heard, lacks {lag}"),
                RaftEvidence::Differs => "heard, state differs".to_owned(),
                RaftEvidence::Silent => "silent".to_owned(),
                RaftEvidence::NoMember => "no member".to_owned(),
                RaftEvidence::NoLeader => "no leader".to_owned(),
            },
            gossip: match dead_by {
                0 => format!("heard by {alive_by} of {of}"),
                _ => format!("heard by {alive_by} of {of}, not by {dead_by}"),
            },
            kubernetes: match kubernetes {
                PodEvidence::Ready => "ready".to_owned(),
                PodEvidence::NotReady(_) => "not ready".to_owned(),
                PodEvidence::Ending => "ending".to_owned(),
                PodEvidence::NoPod => "no pod".to_owned(),
                PodEvidence::MachineSilent { .. } => "machine silent".to_owned(),
                PodEvidence::MachineGone { .. } => "machine gone".to_owned(),
            },
            asked: match node {
                SelfReport::Does(Phase::Waiting) => "waits to join",
                SelfReport::Does(Phase::Electing) => "looks for a leader",
                SelfReport::Does(Phase::Synchronizing) => "catches up",
                SelfReport::Does(Phase::Serving) => "serves",
                SelfReport::Does(Phase::NoQuorum) => "lacks a quorum",
                SelfReport::Does(Phase::Removed) => "was removed",
                SelfReport::Nothing => "silent",
            }
            .to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_api::cluster::{MemberRole, NodeId};
    use serde_json::json;

    use super::*;
    use crate::cluster::observed::ObservedSlot;

    fn cluster() -> HoldfastCluster {
        let member = |name: &str, id: u64, state: &str, reason: &str| {
            json!({
                "name": name, "slot": 0, "nodeId": NodeId(id), "role": "voter", "state": state, "reason": reason,
                "since": "2026-03-01T11:00:00Z", "node": "machine-a",
            })
        };
        serde_json::from_value(json!({
            "apiVersion": "holdfast.dev/v1alpha1", "kind": "HoldfastCluster", "metadata": {"name": "prod"}, "spec": {},
            "status": {
                "phase": "Running", "clusterId": "7f3a",
                "leader": {"member": "prod-0", "nodeId": NodeId(1), "term": 3},
                "members": [
                    member("prod-0", 1, "Alive", "in contact with the leader"),
                    member("prod-1", 2, "Down", "CrashLoopBackOff"),
                ],
                "plan": {
                    "nextStep": "rest when all nodes are well",
                    "blockedBy": [{"guard": "VoterNotHealthy", "reason": "x", "since": "2026-03-01T11:00:00Z"}],
                },
            },
        }))
        .unwrap()
    }

    fn now() -> Timestamp {
        "2026-03-01T12:00:00Z".parse().unwrap()
    }

    #[test]
    fn without_permissions_the_recorded_status_is_shown() {
        assert_eq!(
            StatusReport::of_status(&cluster()).text(now()),
            "\
cluster  prod
id       7f3a
phase    Running
leader   prod-0 (0000000000000001) in term 3
voters   1 of 2 alive, quorum is 2
next     rest when all nodes are well (blocked; run `kubectl holdfast why prod` for details)

MEMBER  ROLE    STATE  DURATION  NODE
prod-0  leader  Alive  1h0m      machine-a
prod-1  voter   Down   1h0m      machine-a

prod-1 is Down: CrashLoopBackOff
"
        );
    }

    #[test]
    fn each_state_is_shown_with_its_evidence() {
        let view = json!({
            "cluster_id": "7f3a", "node_id": NodeId(1), "name": "prod-0", "leader": NodeId(1), "term": 4, "phase": "serving",
            "revision": 812, "applied_index": 90, "membership_log_id": "4-1-7", "members": [],
            "self": {"id": NodeId(1), "name": "prod-0", "api": "a:1", "peer": "a:2", "gossip": "a:3", "ops": "a:4"},
            "policy": "open", "joint": null, "removed": [], "quorum_ack_ms": 4, "snapshot_progress": null,
        });
        let answer = MemberResponse::new(serde_json::from_value(view).unwrap(), None);
        let leading = ObservedSlot { answer: Some(answer), ..ObservedSlot::default() };
        let observed = Observed {
            other_region: None,
            status: cluster().status.unwrap(),
            stateful_set: None,
            slots: BTreeMap::from([(Slot(0), leading)]),
            has_keys: true,
            restore: None,
            can_grow_volumes: None,
            backup: None,
        };
        let member = |slot: u32, state, reason: &str, sources| MemberEvidence {
            name: format!("prod-{slot}"),
            slot: Some(Slot(slot)),
            node: Some(NodeId(u64::from(slot) + 1)),
            role: Some(MemberRole::Voter),
            state,
            since: "2026-03-01T11:57:55Z".parse().unwrap(),
            reason: reason.to_owned(),
            sources,
        };
        let heard = Sources {
            raft: RaftEvidence::Hears,
            gossip: GossipEvidence { dead_by: 0, alive_by: 1, of: 1 },
            kubernetes: PodEvidence::Ready,
            node: SelfReport::Does(Phase::Serving),
        };
        let silent = Sources {
            raft: RaftEvidence::Silent,
            gossip: GossipEvidence { dead_by: 1, alive_by: 0, of: 1 },
            kubernetes: PodEvidence::NotReady("CrashLoopBackOff".to_owned()),
            node: SelfReport::Nothing,
        };
        let members = vec![
            member(0, MemberState::Alive, "in contact with the leader", heard),
            member(1, MemberState::Down, "CrashLoopBackOff", silent),
        ];
        assert_eq!(
            StatusReport::of_observation(&cluster(), &observed, members).text(now()),
            "\
cluster   prod
id        7f3a
phase     Running
leader    prod-0 (0000000000000001) in term 4
voters    1 of 2 alive, quorum is 2
revision  812
next      rest when all nodes are well (blocked; run `kubectl holdfast why prod` for details)

MEMBER  ROLE    STATE  DURATION  NODE  RAFT         GOSSIP             KUBERNETES  SELF-REPORT
prod-0  leader  Alive  2m5s      -     ok           1/1 alive          ready       serving
prod-1  voter   Down   2m5s      -     unreachable  0/1 alive, 1 dead  not ready   no response

prod-1 is Down: CrashLoopBackOff
"
        );
    }

    #[test]
    fn versions_and_levels_are_shown_when_they_are_known() {
        let mut cluster = cluster();
        let status = cluster.status.as_mut().unwrap();
        status.level = Some(1);
        status.members[0].version = Some("1.2.3".to_owned());
        status.members[0].supported_level = Some(2);
        let report = StatusReport::of_status(&cluster);

        let text = report.text(now());
        let table = "\
MEMBER  ROLE    STATE  DURATION  NODE       VERSION  SUPPORTED-LEVEL
prod-0  leader  Alive  1h0m      machine-a  1.2.3    2
prod-1  voter   Down   1h0m      machine-a  -        -
";
        assert!(text.contains("\nlevel    1\n") && text.contains(table), "{text}");
        let json = json!(report);
        assert_eq!(json!([json["level"], json["members"][0]["supportedLevel"]]), json!([1, 2]));
    }

    #[test]
    fn a_lost_quorum_comes_first_even_if_the_recorded_phase_is_running() {
        let report = StatusReport { is_live: true, leader: None, ..StatusReport::of_status(&cluster()) };
        let text = report.text(now());
        assert!(text.starts_with("NO QUORUM: ") && text.contains("phase    Running"), "{text}");
        assert_eq!(StatusReport { cluster_id: None, ..report }.outage(), None);
    }

    #[test]
    fn a_resource_that_was_never_reconciled_is_reported() {
        let new = HoldfastCluster { status: None, ..cluster() };
        assert!(
            StatusReport::of_status(&new).text(now()).starts_with("No operator has reconciled prod yet.")
        );
    }
}
