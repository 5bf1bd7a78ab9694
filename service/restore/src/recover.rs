//! Makes the data directory of a new cluster from that of a stopped member, whose cluster has lost its quorum for good.

use std::io;
use std::path::Path;

use holdfast_raft::exit::{data_refused, start_failed};
use holdfast_raft::{EntryId, Legacy, StoppedNode};
use holdfast_runtime::exit::Fatal;
use holdfast_storage::data_dir::{DataDir, ExpectedIdentity, NodeIdentity, Restored};
use jiff::Timestamp;
use sha2::{Digest, Sha256};

use crate::new_cluster::NewCluster;
use crate::replaced::ReplacedData;
use crate::{OldCluster, Restoration, RestoreError, RestoreRequest};

/// The data of a stopped member.
pub struct Survivor {
    node: StoppedNode,
    cluster_id: String,
    /// Whether it is a standby of which a copy was promoted by force.
    was_promoted: bool,
    /// On a standby, the time before which it has every acknowledged write.
    pub complete_as_of: Option<Timestamp>,
}

impl Survivor {
    /// Opens and verifies the data of `node`, which is in the directory of the request.
    pub fn open(request: &RestoreRequest<'_>, node: &NodeIdentity) -> Result<Self, Fatal> {
        const ADVICE: &str = "use another member, or a backup";
        let dir: &Path = request.data_dir;
        let data = DataDir::open(dir, &node.name, &ExpectedIdentity::default());
        // The databases have locks of their own. That of the directory must be free for its replacement.
        let data = data.map_err(|error| data_refused(&error))?.with_keys(request.old_keys.clone());
        let opened = StoppedNode::open(&data).map_err(|error| start_failed(dir, &error, ADVICE))?;
        let marker = data.standby_marker().unwrap_or_default();
        let complete_as_of =
            marker.complete_as_of.and_then(|unix_ms| Timestamp::from_millisecond(unix_ms).ok());
        Ok(Self {
            node: opened,
            was_promoted: marker.was_promoted,
            complete_as_of,
            cluster_id: node.cluster_id.clone().unwrap_or_default(),
        })
    }

    /// Returns the last entry of its log.
    pub const fn last_entry(&self) -> Option<EntryId> {
        self.node.last_entry
    }

    /// Returns the revision that it is known to have. Its log can have later ones.
    pub const fn revision(&self) -> u64 {
        self.node.revision.as_u64()
    }

    /// Returns what it knows of its cluster. A damaged log names nothing, and a recovery from it reports the damage. Blocks.
    pub(crate) fn cluster(&self) -> OldCluster {
        let successor = self.node.successor().unwrap_or_default();
        let standbys = self.node.standby_addresses().unwrap_or_default();
        let named = successor.as_ref().map(|it| it.cluster_id.as_str());
        let promoted = self.was_promoted.then(|| "has a successor, a copy of this standby".to_owned());
        let members = self.node.voters().unwrap_or_default();
        let (voters, peers) = members.into_iter().map(|voter| (voter.api, voter.peer)).collect();
        OldCluster {
            id: self.cluster_id.clone(),
            voters,
            peers,
            successor: promoted
                .or_else(|| OldCluster::evidence(named, self.node.is_retired().unwrap_or_default())),
            others: standbys.into_iter().chain(successor.and_then(|it| it.api)).collect(),
            revision: None,
        }
    }

    /// Returns what a cluster that replaces its data must know. Blocks.
    pub(crate) fn legacy(&self) -> io::Result<Legacy> {
        self.node.legacy()
    }

    /// Replaces its directory by that of a new cluster with all of its data. Blocks.
    pub fn rebuild(self, request: &RestoreRequest<'_>) -> Result<Restoration, RestoreError> {
        let request = RestoreRequest { replace: true, ..request.clone() };
        let revision = self.legacy().ok().map(|legacy| legacy.revision.as_u64());
        let old = OldCluster { revision, ..self.cluster() };
        let new = NewCluster::begin(&request, false, ReplacedData::of_survivor(old))?;
        self.node.copy_to(&new.state).map_err(RestoreError::Rows)?;
        drop(self.node);
        new.finish_copy(None, request.with_kind(checksum(&self.cluster_id)))
    }
}

/// Returns the result of an earlier [`Survivor::rebuild`] of this cluster, if that made the directory for the same request.
pub fn earlier_rebuild(
    cluster_id: &str,
    request: &RestoreRequest<'_>,
    node: &NodeIdentity,
    restored: &Restored,
) -> Option<Result<Restoration, RestoreError>> {
    let is_repetition = request.is_met_by(request.with_kind(checksum(cluster_id)), node, restored);
    is_repetition.then(|| Restoration::earlier(request, node.clone(), restored))
}

fn checksum(cluster_id: &str) -> [u8; 32] {
    Sha256::new_with_prefix("survivor of ").chain_update(cluster_id).finalize().into()
}
