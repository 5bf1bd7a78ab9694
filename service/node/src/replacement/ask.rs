//! Asks all known addresses whether a cluster that is to be replaced still runs, or has a successor. That needs no credential,
//! because even a denial names its cluster.

use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::terminal::printable;
use holdfast_api::{header, path};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::plain_http;
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use holdfast_storage::data_dir::{OpenError, record_old_clusters, recorded_old_clusters};
use serde::{Deserialize, Serialize};

use crate::data_refused;

/// The time that a node has to respond.
const DEADLINE: Duration = Duration::from_secs(2);

/// A check that an administrator can override. It is stored, so add variants only at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Check {
    /// A majority of the old voters responds
    Primary,
    /// The old cluster has a successor
    Successor,
}

/// The reason why a cluster must not be replaced.
#[derive(Debug, thiserror::Error)]
pub enum Objection {
    #[error(
        "cluster {cluster_id} still runs: {} of its {voters} voters respond, at {}; nothing was changed\n  \
         next:  for a drill, use `restore --copy`; to replace only one member, remove it from that cluster; \
         else stop all members first, or restore or recover with --ignore primary",
        .running.len(), printable(&.running.join(", "))
    )]
    StillRuns { cluster_id: String, running: Vec<String>, voters: usize },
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
    pub(crate) id: String,
    /// The API addresses of its voters.
    pub(crate) voters: Vec<String>,
    /// Those of its standbys and of its successor.
    pub(crate) others: Vec<String>,
    /// What its data says about a successor. That may have any members by now, so no response can show that it is lost.
    #[serde(skip)]
    pub(crate) successor: Option<String>,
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
        let found = join_all(asked.map(async |address| Some((address, probe(address).await?)))).await;
        let members = Vec::from_iter(found.into_iter().flatten().filter(|(_, node)| !node.is_standby));
        let successor = members.iter().find(|(_, node)| node.replaces.contains(&self.id));
        let successor =
            successor.map(|(address, _)| format!("has a successor, which runs at {}", printable(address)));
        let responds = |voter: &&String| {
            members.iter().any(|(address, node)| address == voter && node.cluster_id == self.id)
        };
        let running = Vec::from_iter(self.voters.iter().filter(responds).cloned());

        let mut objections = Vec::from_iter(self.successor.clone().or(successor).map(|evidence| {
            (Check::Successor, Objection::HasSuccessor { cluster_id: self.id.clone(), evidence })
        }));
        let voters = self.voters.len();
        if voters / 2 < running.len() {
            objections.push((
                Check::Primary,
                Objection::StillRuns { cluster_id: self.id.clone(), running, voters },
            ));
        }
        objections
    }
}

/// All that a new data directory replaces. It keeps this until its first start, which asks again.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct OldClusters {
    pub(crate) clusters: Vec<OldCluster>,
    pub(crate) ignored: Vec<Check>,
}

impl OldClusters {
    /// Returns the first objection that is not ignored. A node that starts does not respond at its `own_address` yet.
    pub(crate) async fn ask(&self, own_address: Option<&str>) -> Result<(), Objection> {
        if active(SeededBug::RestoreIgnoresOldCluster) {
            return Ok(());
        }
        let all = join_all(self.clusters.iter().map(|old| old.objections(own_address))).await;
        let objection = all.into_iter().flatten().find(|(check, _)| !self.ignored.contains(check));
        objection.map_or(Ok(()), |(_, objection)| Err(objection))
    }

    /// Asks again if a directory was restored and never started. The old cluster may have returned since, or the same backup may
    /// have been restored on another member too.
    pub(crate) async fn ask_before_start(root: &Path, own_address: &str) -> Result<(), Fatal> {
        let old: Self =
            recorded_old_clusters(root).map_err(|error| data_refused(&error))?.unwrap_or_default();
        old.ask(Some(own_address)).await.map_err(|objection| Fatal::from(&objection))
    }

    /// Changes the checks that the first start of a restored directory ignores. Blocks.
    pub(crate) fn ignore_at_start(root: &Path, ignored: &[Check]) -> Result<(), OpenError> {
        let Some(old) = recorded_old_clusters::<Self>(root)?.filter(|old| old.ignored != ignored) else {
            return Ok(());
        };
        record_old_clusters(root, &Self { ignored: ignored.to_vec(), ..old })
    }
}

/// What a node says about itself in every response.
pub(super) struct ProbedNode {
    pub(super) cluster_id: String,
    pub(super) replaces: Vec<String>,
    pub(super) is_standby: bool,
    pub(super) may_serve: bool,
}

/// Asks the node at an API address. Returns `None` if that is silent, or is in no cluster.
pub(super) async fn probe(address: &str) -> Option<ProbedNode> {
    let request = plain_http::client().ok()?.get(format!("http://{address}{}", path::CLUSTER));
    let response = request.timeout(DEADLINE).send().await.ok()?;
    let text = |name: &str| response.headers().get(name)?.to_str().ok();
    let replaces = text(header::CLUSTER_REPLACES).unwrap_or_default();
    Some(ProbedNode {
        cluster_id: text(header::CLUSTER_ID)?.to_owned(),
        replaces: replaces.split(',').map(|id| id.trim().to_owned()).collect(),
        is_standby: text(header::NODE_STATE) == Some("standby"),
        may_serve: text(header::NODE_STATE).is_none(),
    })
}
