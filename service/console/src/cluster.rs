//! The members of the cluster, as the leader and gossip see them: a summary, a picture and a table.

use std::f64::consts::TAU;

use askama::Template;
use axum::Extension;
use holdfast_api::access::ClusterStatus;
use holdfast_api::cluster::{Health, MemberRole, MemberView};
use holdfast_api::gossip::{GossipNode, NodeStatus};

use crate::context::{Context, WithContext};
use crate::error::Result;
use crate::format::{count, shorten, size};
use crate::frame::Screen;

/// The value of a cell that has no data.
const UNKNOWN: &str = "–";

pub(crate) struct MemberRow {
    pub(crate) name: String,
    short_name: String,
    id: String,
    api: String,
    role: &'static str,
    pub(crate) health: &'static str,
    /// `ok`, `warn`, `bad`, or `idle` if the health is unknown.
    pub(crate) tone: &'static str,
    lag: String,
    pub(crate) gossip: &'static str,
    phi: String,
    fsync: String,
    disk_free: String,
    version: String,
    is_this_node: bool,
    /// Its position in the picture.
    x: String,
    y: String,
}

impl MemberRow {
    fn new(member: &MemberView, status: &ClusterStatus, gossip: Option<&GossipNode>, turn: f64) -> Self {
        let known = |text: Option<String>| text.unwrap_or_else(|| UNKNOWN.to_owned());
        let (health, tone) = match member.health {
            Some(Health::Ok) => ("healthy", "ok"),
            Some(Health::Lagging) => ("lagging", "warn"),
            Some(Health::Unreachable) => ("unreachable", "bad"),
            Some(Health::StateDiffers) => ("inconsistent", "bad"),
            None => ("unknown", "idle"),
        };
        let record = gossip.map(|node| &node.record);
        let radius = if status.cluster.members.len() == 1 { 0.0 } else { 1.0 };
        Self {
            name: member.name.clone(),
            short_name: shorten(&member.name, 16),
            id: member.id.to_string(),
            api: member.api.clone(),
            role: match member.role {
                MemberRole::Voter if status.cluster.leader == Some(member.id) => "leader",
                MemberRole::Voter => "follower",
                MemberRole::Learner => "learner",
                MemberRole::Observer => "observer",
            },
            health,
            tone,
            lag: known(member.lag.map(count)),
            gossip: gossip.map_or("unknown", |node| NodeStatus::as_str(node.status)),
            phi: known(gossip.map(|node| format!("{:.1}", node.phi))),
            fsync: known(
                record.and_then(|record| record.fsync_p99_us).map(|us| format!("{:.1} ms", us as f64 / 1e3)),
            ),
            disk_free: known(record.and_then(|record| record.disk_free_bytes).map(size)),
            version: known(member.version.clone().or_else(|| record.map(|record| record.version.clone()))),
            is_this_node: member.id == status.cluster.node_id,
            x: format!("{:.0}", 220.0 + 150.0 * radius * (TAU * turn).sin()),
            y: format!("{:.0}", 165.0 - 115.0 * radius * (TAU * turn).cos()),
        }
    }
}

#[derive(Template)]
#[template(path = "cluster.html")]
pub(crate) struct ClusterPage {
    pub(crate) status: ClusterStatus,
    pub(crate) headline: &'static str,
    pub(crate) tone: &'static str,
    pub(crate) leader: String,
    pub(crate) voters: usize,
    /// The number of healthy voters, if a leader reported it.
    pub(crate) healthy: String,
    /// The number of voters that can fail before the quorum is lost.
    tolerance: String,
    pub(crate) members: Vec<MemberRow>,
}

impl ClusterPage {
    pub(crate) async fn read(context: &Context) -> Result<Self> {
        let service = &context.service;
        let caller = &context.caller;
        let mut status = Box::pin(service.cluster_status(caller)).await?.value;
        let gossip = Box::pin(service.gossip_view(caller)).await?.value.nodes;
        if context.lacks_quorum() {
            status.cluster.leader = None;
        } else if !context.is_stale {
            status.cluster.members = Box::pin(service.members_from_leader(caller)).await?.value;
        }
        status.cluster.members.sort_by(|a, b| a.name.cmp(&b.name));
        let all = &status.cluster.members;
        let members: Vec<_> = all
            .iter()
            .enumerate()
            .map(|(at, member)| {
                let gossip = gossip.iter().find(|node| node.id == member.id);
                MemberRow::new(member, &status, gossip, at as f64 / all.len() as f64)
            })
            .collect();
        let voters = || all.iter().filter(|member| member.role == MemberRole::Voter);
        let healthy = voters().filter(|voter| voter.health == Some(Health::Ok)).count();
        let voters = voters().count();
        let (headline, tone) = if all.is_empty() {
            ("Not in a cluster", "idle")
        } else if context.lacks_quorum() {
            ("No quorum", "bad")
        } else if context.is_stale {
            ("Unconfirmed", "warn")
        } else if members.iter().all(|member| member.tone == "ok") {
            ("Healthy", "ok")
        } else {
            ("Degraded", "warn")
        };
        let leader = members.iter().find(|member| member.role == "leader");
        let confirmed =
            |number: usize| if context.is_stale { UNKNOWN.to_owned() } else { number.to_string() };
        Ok(Self {
            headline,
            tone,
            leader: leader.map_or(UNKNOWN, |leader| &leader.name).to_owned(),
            voters,
            healthy: confirmed(healthy),
            tolerance: confirmed(healthy.saturating_sub(voters / 2 + 1)),
            members,
            status,
        })
    }
}

pub(crate) async fn show(Extension(context): WithContext) -> Result<Screen> {
    Ok(Screen::live("Cluster", &ClusterPage::read(&context).await?))
}
