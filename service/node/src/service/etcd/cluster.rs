//! The cluster as etcd clients see it, and the record of the URL at which this node serves them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_core::agreement::Standing;
use holdfast_core::domain::{Command, ConfigItem, EtcdCommand, HistoryCommand, Retention};
use holdfast_core::{NamespaceName, NodeId, Revision};

use crate::service::request::AccessRequest;
use crate::service::write::Propose;
use crate::service::{Api, Caller, Result, Revised, Service, ServiceError};

/// The pause between two attempts to record the URL.
const ADVERTISE_PAUSE: Duration = Duration::from_millis(250);

/// This node's view of the cluster.
#[derive(Debug)]
pub struct EtcdStatus {
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// The last committed log index.
    pub committed_index: u64,
    /// The last applied log index.
    pub applied_index: u64,
    /// The size of this node's state on disk.
    pub state_bytes: u64,
    /// The free space of its disk.
    pub free_bytes: u64,
    /// Whether this node has no disk space for new data.
    pub is_full: bool,
    /// The revision of the last compaction by an etcd client.
    pub floor: Option<Revision>,
    pub members: Vec<EtcdMember>,
}

/// A member of the cluster.
#[derive(Debug)]
pub struct EtcdMember {
    pub id: NodeId,
    pub name: String,
    /// Its peer address.
    pub peer: String,
    /// The URL at which it serves etcd clients, if it does.
    pub url: Option<String>,
    /// Whether it votes.
    pub is_voter: bool,
    /// Whether this node knows that its state differs from the quorum's.
    pub is_corrupt: bool,
}

impl Service {
    /// Returns whether this node has a store, and a new cluster has its defaults (`adopt_etcd_defaults`). After
    /// a first write, it would no longer get them.
    pub fn is_etcd_ready(&self) -> bool {
        if self.was_etcd_ready.load(Ordering::Relaxed) {
            return true;
        }
        let is_ready = self.raft.is_founded() && self.raft.read(|view| view.is_new_to_etcd()) == Ok(false);
        self.was_etcd_ready.fetch_or(is_ready, Ordering::Relaxed);
        is_ready
    }

    /// Returns this node's Raft term.
    pub fn term(&self) -> u64 {
        self.raft.status().term
    }

    /// Returns whether this node leads or hears from a leader.
    pub fn has_leader(&self) -> bool {
        self.raft.leader_in_contact(&self.raft.status()).is_some()
    }

    /// Returns the id of the store's history, which a restore changes.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn history_id(&self) -> Result<u64> {
        Ok(self.raft.read(|view| view.meta())?.history_id)
    }

    /// Returns this node's view of the cluster. Any valid credential may read it, because clients find the members with it.
    ///
    /// # Errors
    /// The caller has no valid credential, or the state cannot be read.
    pub async fn etcd_status(
        &self,
        caller: &Caller,
        namespace: &NamespaceName,
    ) -> Result<Revised<EtcdStatus>> {
        let audited = self.authorize(caller, AccessRequest::Own("etcd-status")).await?;
        let status = self.raft.status();
        audited.finish(self.read_state(None, |state| {
            let mut urls = state.view.etcd_urls()?;
            let members = status.membership.members.iter().map(|(id, member)| EtcdMember {
                id: *id,
                name: member.name.clone(),
                peer: member.peer.clone(),
                url: urls.remove(id),
                is_voter: status.membership.is_voter(*id),
                is_corrupt: self.raft.consistency_of(*id) == Some(Standing::Differs),
            });
            Ok(EtcdStatus {
                leader: self.raft.leader_in_contact(&status),
                committed_index: status.committed_index.unwrap_or(0),
                applied_index: status.applied_index.unwrap_or(0),
                state_bytes: self.raft.databases().1.size(),
                free_bytes: self.data.space().free_bytes,
                is_full: self.raft.is_full(),
                floor: state.view.etcd_floor(namespace)?,
                members: members.collect(),
            })
        }))
    }

    /// Records this node's URL, or deletes the record of a node that no longer has one.
    pub(crate) async fn advertise_etcd(self: Arc<Self>) {
        let node = self.node_id;
        let url = self.config.etcd.as_ref().map(|etcd| etcd.url.clone());
        if url.is_none()
            && !self.raft.read(|view| view.etcd_urls()).is_ok_and(|urls| urls.contains_key(&node))
        {
            return;
        }
        let write = Propose::new(Command::Etcd(EtcdCommand::Advertise { node, url }), None);
        loop {
            self.raft.wait_for_leadership(|status| status.leader.is_some()).await;
            let advertising = async {
                self.adopt_etcd_defaults().await?;
                self.reach(self.propose_own(&write).await?.revision).await
            };
            match Box::pin(advertising).await {
                Ok(()) => {
                    self.set_setup_failure(Api::Etcd, None);
                    return self.has_caught_up.store(true, Ordering::SeqCst);
                }
                Err(ServiceError::Cluster(_, why)) => self.set_setup_failure(Api::Etcd, Some(why)),
                Err(error) => tracing::debug!(?error, "failed to record the etcd URL; retrying"),
            }
            tokio::time::sleep(ADVERTISE_PAUSE).await;
        }
    }

    /// Makes compactions free old versions, if the cluster is new.
    pub(in crate::service) async fn adopt_etcd_defaults(&self) -> Result<()> {
        let is_new = || self.raft.read(|view| view.is_new_to_etcd());
        if !is_new()? {
            return Ok(());
        }
        // This node may lag.
        self.reach(self.propose_own(&Propose::new(Command::Tick, None)).await?.revision).await?;
        if !is_new()? {
            return Ok(());
        }
        let retention = Some(Retention { etcd_compact_frees: Some(true), ..Retention::default() });
        let command = Command::History(HistoryCommand::SetRetention { namespace: None, retention });
        self.propose_own(&Propose::new(command, None)).await.map(drop)
    }

    /// Deletes all that etcd clients have compacted, and rewrites this node's files without it, unless the retention keeps it.
    pub async fn etcd_defragment(&self, caller: &Caller, namespace: &NamespaceName) -> Result<()> {
        let audited = self.authorize(caller, AccessRequest::admin("defragment", "cluster")).await?;
        let done = async {
            if !self.raft.read(|view| view.retention(Some(namespace)))?.etcd_compact_frees {
                return Ok(());
            }
            self.apply_committed(caller).await?;
            self.free_compacted(namespace, true).await?;
            self.apply_committed(caller).await?;
            // It goes on if the client gives up.
            let raft = self.raft.clone();
            let scrubbed = tokio::spawn(async move { raft.scrub().await }).await;
            scrubbed.map_err(|_| ServiceError::shutting_down())?.map_err(|error| {
                tracing::warn!(%error, "the files were not rewritten for a defragmentation");
                ServiceError::Overloaded(format!(
                    "compacted values are still in this member's files: {error}"
                ))
            })
        };
        audited.finish_with(Box::pin(done).await, |()| None)
    }

    /// Folds the keys that a namespace has at a revision, or else now, into a checksum. It holds one value at a time.
    pub async fn etcd_hash(
        &self,
        caller: &Caller,
        namespace: NamespaceName,
        at: Option<Revision>,
        add: fn(u32, &ConfigItem) -> u32,
    ) -> Result<Revised<u32>> {
        self.cluster_admin(caller).await?;
        let this = self.shared()?;
        let hashing = caller.permit.scan_until_cancelled(move |cancelled| {
            this.read_state(None, |state| {
                if let Some(at) = at {
                    state.view.check_complete(&namespace, at)??;
                }
                let mut hash = 0;
                state.view.each_item_at(&namespace, at.unwrap_or(Revision::MAX), |item| {
                    hash = add(hash, item);
                    !cancelled.is_cancelled()
                })?;
                Ok(hash)
            })
        });
        hashing.await?
    }

    /// Returns whether this node has no space for new data, and whether its state differs from the quorum's.
    #[must_use]
    pub fn etcd_alarms(&self) -> [bool; 2] {
        [self.raft.is_full(), self.raft.is_withdrawn()]
    }
}
