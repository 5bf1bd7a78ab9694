//! Asks all known addresses whether a cluster that is to be replaced still runs, or has a successor. That needs no credential,
//! because even a denial names its cluster.

use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::terminal::printable;
use holdfast_api::{header, path};
use holdfast_core::Revision;
use holdfast_raft::exit::data_refused;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::plain_http;
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use holdfast_storage::data_dir::{OpenError, record_old_clusters, recorded_old_clusters};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::RECORDED_MS_MIN;

/// The time that a node has to respond.
const DEADLINE: Duration = Duration::from_secs(2);

/// A check that an administrator can override. It is stored, so add variants only at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Check {
    /// The old cluster still runs, or a running member has more of its writes
    Primary,
    /// The old cluster has a successor
    Successor,
}

/// The reason why a cluster must not be replaced.
#[derive(Debug, thiserror::Error)]
pub enum Objection {
    #[error(
        "cluster {cluster_id} {evidence}; nothing was changed\n  \
         next:  for a drill, use `restore --copy`; to replace only one member, remove it from that cluster; \
         else stop all members first, or restore or recover with --ignore primary"
    )]
    StillRuns { cluster_id: String, evidence: String },
    #[error(
        "the member at {} has writes that this data lacks; nothing was changed\n  \
         next:  stop it, and recover there; or give those writes up with --ignore primary",
        printable(.address)
    )]
    HasNewerMember { address: String },
    #[error(
        "cluster {cluster_id} {evidence}; nothing was changed\n  \
         next:  add this node to the successor, or make it a standby of that; only if all its members are lost or stopped, \
         restore or recover with --ignore successor"
    )]
    HasSuccessor { cluster_id: String, evidence: String },
}

impl From<&Objection> for Fatal {
    fn from(objection: &Objection) -> Self {
        Self::new(ExitReason::Conflict, objection.to_string())
    }
}

/// A cluster that is replaced, as its data knows it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct OldCluster {
    pub id: String,
    /// The API addresses of its voters.
    pub voters: Vec<String>,
    /// Their peer addresses, in the same order. A backup of 0.4.0 has none.
    pub peers: Vec<String>,
    /// The API addresses of its standbys and of its successor.
    pub others: Vec<String>,
    /// Its data's record of a successor. That may have any members by now, so no response can show that it is lost.
    #[serde(skip)]
    pub successor: Option<String>,
    /// The revision of a survivor's data. A backup has none, because it is expected to lack writes.
    #[serde(skip)]
    pub revision: Option<u64>,
}

impl OldCluster {
    /// Describes the record of a successor. A cluster that was retired below level 6 could not name one.
    pub(crate) fn evidence(successor: Option<&str>, is_retired: bool) -> Option<String> {
        let named = successor.map(|id| format!("has a successor, cluster {}", printable(id)));
        named.or_else(|| is_retired.then(|| "is retired, so a successor may run".to_owned()))
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = &String> {
        self.voters.iter().chain(&self.others)
    }

    async fn objections(&self, own_address: Option<&str>) -> Vec<(Check, Objection)> {
        let asked = self.addresses().filter(|address| Some(address.as_str()) != own_address);
        let voters = self.voters.iter().zip(&self.peers).filter(|(api, _)| Some(api.as_str()) != own_address);
        let (found, blocked) = tokio::join!(
            join_all(asked.map(async |address| Some((address, probe(address).await?)))),
            join_all(voters.map(async |(api, peer)| is_blocked(api, peer).await.then_some(peer.as_str()))),
        );
        let found = Vec::from_iter(found.into_iter().flatten());
        let members = Vec::from_iter(
            found.iter().filter(|(_, node)| node.cluster_id == self.id && !node.is("standby")),
        );
        let cluster_id = || self.id.clone();

        // A standby of a successor shows that as well as its members do.
        let knows_successor = |node: &ProbedNode| {
            node.replaces.contains(&self.id) || (node.cluster_id == self.id && node.is("replaced"))
        };
        let witness = found.iter().find(|(_, node)| knows_successor(node));
        let witness =
            witness.map(|(address, _)| format!("has a successor, says the node at {}", printable(address)));
        let successor = self.successor.clone().or(witness);
        let successor =
            successor.map(|evidence| Objection::HasSuccessor { cluster_id: cluster_id(), evidence });

        // The members may have changed since the data was written, so one that has a leader is enough.
        let running = Vec::from_iter(members.iter().map(|(address, _)| address.as_str()));
        let blocked = Vec::from_iter(blocked.into_iter().flatten());
        let voters =
            self.voters.iter().filter(|voter| running.contains(&voter.as_str())).count() + blocked.len();
        let runs = self.voters.len() / 2 < voters || members.iter().any(|(_, node)| node.state.is_none());
        let runs = runs.then(|| Objection::StillRuns {
            cluster_id: cluster_id(),
            evidence: format!("still runs, at {}", printable(&[running, blocked].concat().join(", "))),
        });
        let newer = members.iter().find(|(_, node)| self.revision.is_some_and(|own| own < node.revision));
        let newer = newer.map(|(address, _)| Objection::HasNewerMember { address: (*address).clone() });

        let all = [(Check::Successor, successor), (Check::Primary, runs), (Check::Primary, newer)];
        all.into_iter().filter_map(|(check, objection)| Some((check, objection?))).collect()
    }
}

/// All that a new data directory replaces. It keeps this until its first start, which asks again.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct OldClusters {
    pub(crate) clusters: Vec<OldCluster>,
    pub(crate) ignored: Vec<Check>,
    /// The objection to an earlier start.
    pub(crate) refusal: Option<String>,
    /// The Unix time of the restore in milliseconds, if its first revision follows the clock.
    pub(crate) made_at_ms: Option<i64>,
}

impl OldClusters {
    /// Returns the first objection that is not ignored. A node that starts does not respond at its `own_address` yet.
    pub async fn ask(&self, own_address: Option<&str>) -> Result<(), Objection> {
        if active(SeededBug::RestoreIgnoresOldCluster) {
            return Ok(());
        }
        let all = join_all(self.clusters.iter().map(|old| old.objections(own_address))).await;
        let objection = all.into_iter().flatten().find(|(check, _)| !self.ignored.contains(check));
        objection.map_or(Ok(()), |(_, objection)| Err(objection))
    }

    /// Asks again if a directory was restored and never started. The old cluster may have returned since, or the same backup may
    /// have been restored on another member too.
    ///
    /// A refusal lasts. A supervisor would otherwise repeat the start until the other cluster is down for a moment.
    pub async fn ask_before_start(root: &Path, own_address: &str) -> Result<Self, Fatal> {
        let mut old: Self =
            recorded_old_clusters(root).map_err(|error| data_refused(&error))?.unwrap_or_default();
        if old.refusal.is_none() {
            let Err(objection) = old.ask(Some(own_address)).await else { return Ok(old) };
            old.refusal = Some(objection.to_string());
            record_old_clusters(root, &old).map_err(|error| data_refused(&error))?;
        }
        let refusal = old.refusal.unwrap_or_default();
        let advice = "this directory does not start until the command that made it is repeated; to join the other cluster, empty it";
        Err(Fatal::new(ExitReason::Conflict, format!("{refusal}\n  note:  {advice}")))
    }

    /// Returns whether a running successor of a replaced cluster is a reason not to start.
    pub fn heeds_successors(&self) -> bool {
        !self.clusters.is_empty() && !self.ignored.contains(&Check::Successor)
    }

    /// Returns the revisions by which the clock has advanced since the restore, if a later restore may have granted locks by now.
    pub fn revisions_missed(&self) -> u64 {
        let now_ms = Timestamp::now().as_millisecond();
        let made_at_ms = self.made_at_ms.filter(|ms| ms + RECORDED_MS_MIN.cast_signed() <= now_ms);
        made_at_ms.map_or(0, |ms| Revision::by_clock(now_ms).as_u64() - Revision::by_clock(ms).as_u64())
    }

    /// Lets the first start of a restored directory ask again, and ignore these checks. Blocks.
    pub fn renew(root: &Path, ignored: &[Check]) -> Result<(), OpenError> {
        let is_outdated = |old: &Self| old.ignored != ignored || old.refusal.is_some();
        let Some(old) = recorded_old_clusters(root)?.filter(is_outdated) else { return Ok(()) };
        record_old_clusters(root, &Self { ignored: ignored.to_vec(), refusal: None, ..old })
    }
}

/// The facts that a node gives about itself in every response.
pub struct ProbedNode {
    pub cluster_id: String,
    pub replaces: Vec<String>,
    /// The reason why it grants no locks. 0.4.0 gives none.
    state: Option<String>,
    revision: u64,
}

impl ProbedNode {
    fn is(&self, state: &str) -> bool {
        self.state.as_deref() == Some(state)
    }

    /// Returns whether it grants locks, or may do so after an election.
    pub fn may_serve(&self) -> bool {
        self.state.is_none() || self.is("no-leader")
    }
}

/// Returns the URL for an API address, with the scheme of these endpoints.
pub fn url_like(endpoints: &[String], api: &str) -> String {
    let is_secure = endpoints.iter().any(|url| url.starts_with("https://"));
    format!("{}://{api}", if is_secure { "https" } else { "http" })
}

/// Returns whether a node runs behind a firewall that closes only its API port. The peer port would be enough to remove it.
async fn is_blocked(api: &str, peer: &str) -> bool {
    let accepts =
        async |address: &str| matches!(timeout(DEADLINE, TcpStream::connect(address)).await, Ok(Ok(_)));
    // In this order, a node that is just starting does not count.
    accepts(peer).await && !accepts(api).await
}

/// Asks the node at an API address. Returns `None` if that is silent, or is in no cluster.
pub async fn probe(address: &str) -> Option<ProbedNode> {
    let request = plain_http::client().ok()?.get(format!("http://{address}{}", path::CLUSTER));
    let response = request.timeout(DEADLINE).send().await.ok()?;
    let text = |name: &str| response.headers().get(name)?.to_str().ok();
    let replaces = text(header::CLUSTER_REPLACES).unwrap_or_default();
    Some(ProbedNode {
        cluster_id: text(header::CLUSTER_ID)?.to_owned(),
        replaces: replaces.split(',').map(|id| id.trim().to_owned()).collect(),
        state: text(header::NODE_STATE).map(str::to_owned),
        revision: text(header::REVISION)?.parse().ok()?,
    })
}
