//! The service layer: every operation that a client can ask of a node, independent of the protocol.
//!
//! A front end authenticates and admits a request, parses it, calls one method of [`Service`] and renders the result. The method authorizes
//! the [`Caller`], routes the operation to the leader if it needs one, retries it where that is safe, and waits. Raft is
//! private to this crate, so no front end can skip one of these steps.

mod acquire;
mod ages;
mod apis;
mod attempts;
mod authorization;
mod backup;
mod browse;
mod caller;
mod cluster;
mod compaction;
mod config_releases;
mod conversion;
mod encryption;
mod etcd;
mod force;
mod force_log;
mod forward;
mod history;
mod holds;
mod key_owner;
mod kv;
mod local_apply;
mod locks;
mod namespaces;
mod operating;
mod policy;
mod prefix;
mod protections;
mod read;
mod report;
mod request;
mod revocation;
mod route;
mod schema;
mod secrets;
#[cfg(test)]
mod service_test;
mod session_ids;
mod sessions;
mod standby;
mod status;
mod succession;
mod switchover;
pub(crate) mod warnings;
mod watch;
mod write;
mod write_cost;
mod zookeeper;

use std::sync::{Arc, Weak};

use holdfast_admission::Meter;
pub use holdfast_admission::{
    Account, Admission, Allowance, AllowanceKind, Charge, Demand, Limit, Permit, Priority, SMALL_BYTES_MAX,
    Share,
};
use holdfast_auth::Authenticator;
use holdfast_auth::audit::Audit;
use holdfast_config::NodeConfig;
use holdfast_core::{NodeId, Revision};
use holdfast_error::Result;
pub use holdfast_error::{ClusterRefusal, ServiceError, Violation};
use holdfast_gossiper::GossipSnapshot;
use holdfast_peer::PeerPool;
pub use holdfast_raft::{ClusterLineage, EntryId};
use holdfast_raft::{Handle, Status};
use holdfast_rollout::Rollouts;
pub use holdfast_rollout::default_pause_ms;
use holdfast_runtime::drain::Drain;
use holdfast_runtime::keys::{KeyRing, Secret};
use holdfast_runtime::serving::Work;
use holdfast_runtime::tls::Tls;
use holdfast_schema::ValidatorPool;
use holdfast_storage::data_dir::DataDir;
use holdfast_succession::{Rivals, Standby};
use holdfast_watch::{Feed, TreeFeed};
use serde::{Deserialize, Serialize};
use tokio::sync::watch::Receiver;

pub use self::acquire::{Acquired, Acquisition, Positions, Tokens};
pub use self::apis::Api;
pub(crate) use self::apis::Apis;
pub(crate) use self::backup::BackupPermits;
pub use self::backup::{Backup, BackupReader};
pub use self::browse::{
    BrowseConfig, BrowseLocks, BrowseSessions, ClaimEvent, ContendedLocks, InspectLock, InspectSession,
    LockDetails, LockFilter, RecentEvents, SessionSummary,
};
pub use self::caller::Caller;
pub use self::cluster::{AsJson, ClusterAdmin, MemberChange};
pub use self::config_releases::{
    ConfigState, Delivery, GetRelease, GetReleaseStatus, ListReleases, REPORT_WAIT_MS_MAX, RolloutSettings,
    merge_layers,
};
pub use self::etcd::{EtcdMember, EtcdStatus, GetLease, LeaseInfo, ListEtcdLocks, ListLeases, WatchSlot};
pub use self::force::{ForceReleased, LockAdmin};
pub(crate) use self::forward::Forwarder;
pub use self::history::GetRetention;
pub use self::holds::hold_view;
pub use self::kv::{
    ConfigVersions, GetConfig, GetHistory, KeyHistory, KeyWrite, ListConfig, TxnOutcome, WriteOptions,
};
pub use self::locks::{GetClaim, GetLock, GetLockSet, ListLocks, LockInfo};
pub use self::namespaces::{GetNamespace, ListNamespaces};
pub use self::operating::describe_quiet_period;
pub use self::policy::{AccessAdmin, RecordChange, SelfInfo};
pub use self::prefix::{DiffPrefix, GetPrefixHistory};
pub use self::read::{PageRequest, Query, ReadMode};
pub(crate) use self::report::DenialLog;
pub use self::report::{Report, ReportRow};
pub use self::revocation::record_time_now_ms;
pub use self::schema::{GetSchema, ListSchemas, SchemaBound};
pub use self::secrets::{ListSecretPrefixes, ValueVisitor};
pub use self::sessions::{GetSession, ListSessions, SessionInfo};
pub use self::watch::{InitialState, OpenWatch, WatchFrom};
pub use self::zookeeper::{GetZnode, TreeSession, TreeStatus};
use crate::leases::Leases;
pub use crate::leases::Renewed;
use crate::metrics::Metrics;
use crate::ready::Readiness;
use crate::waits::Waits;

/// A result, and the revision of the store that it reflects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revised<T> {
    /// The result.
    pub value: T,
    /// The store's revision.
    pub revision: Revision,
}

/// The operations of one node.
pub struct Service {
    pub(crate) this: Weak<Self>,
    pub(crate) node_id: NodeId,
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) data: Arc<DataDir>,
    pub(crate) raft: Handle,
    pub(crate) peers: PeerPool,
    pub(crate) leases: Leases,
    pub(crate) waits: Waits,
    pub(crate) feed: Feed,
    pub(crate) tree_feed: Arc<TreeFeed>,
    pub(crate) rollouts: Rollouts,
    /// Whether this node has applied all that was committed before the start of this process.
    pub(crate) has_caught_up: std::sync::atomic::AtomicBool,
    pub(crate) was_etcd_ready: std::sync::atomic::AtomicBool,
    pub(crate) apis: Apis,
    pub(crate) drain: Drain,
    pub(crate) tls: Option<Tls>,
    pub(crate) peer_keys: Option<Secret<KeyRing>>,
    /// The flags whose secret files every user can read.
    pub(crate) readable_secrets: parking_lot::Mutex<Vec<&'static str>>,
    pub(crate) layerings: secrets::LayeringCache,
    pub(crate) auth: Arc<Authenticator>,
    pub(crate) audit: Arc<Audit>,
    pub(crate) denials: DenialLog,
    pub(crate) admission: Arc<Admission>,
    pub(crate) backups: BackupPermits,
    pub(crate) forwarder: Forwarder,
    pub(crate) validators: ValidatorPool,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) gossip: Receiver<Arc<GossipSnapshot>>,
    pub(crate) standby: Arc<Standby>,
    pub(crate) rivals: Rivals,
}

impl Service {
    pub const fn node_id(&self) -> NodeId {
        self.node_id
    }

    /// Returns the id of the cluster, once this node belongs to one. It changes only on a standby, at a takeover.
    pub fn cluster_id(&self) -> Option<String> {
        self.data.cluster_id()
    }

    /// Returns the settings of this node.
    pub fn config(&self) -> &NodeConfig {
        &self.config
    }

    /// Returns this node's certificates, in a secure mode.
    pub const fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Returns the current peer keys, from which a front end may derive keys that all nodes share.
    pub fn peer_keys(&self) -> Option<Arc<KeyRing>> {
        self.peer_keys.as_ref().map(Secret::current)
    }

    /// Returns the revision that this node has applied.
    pub fn revision(&self) -> Revision {
        self.raft.applied().revision
    }

    /// Returns the authentication of requests, which all front ends share.
    pub fn auth(&self) -> &Authenticator {
        &self.auth
    }

    /// Returns the limits on concurrent requests, which all front ends share.
    pub const fn admission(&self) -> &Arc<Admission> {
        &self.admission
    }

    /// Returns the metrics, in which a front end counts its requests.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Returns the error that stopped Raft, if there is one.
    pub fn fatal_error(&self) -> Option<String> {
        self.raft.status().fatal.clone()
    }

    /// Returns the reasons why this node should get no requests. There are none when it is ready.
    pub fn unready_reasons(&self) -> Vec<String> {
        self.readiness(&self.raft.status()).unready(&self.drain)
    }

    /// Checks that this node accepts new requests. Cluster administration does not need that.
    ///
    /// # Errors
    /// [`ServiceError::ShuttingDown`] if the node is stopping, was removed, or has a state that differs from the quorum's.
    pub fn check_open(&self) -> Result<()> {
        let state = self.drain.serving();
        if state.admits(Work::Request) { Ok(()) } else { Err(ServiceError::closed(state)) }
    }

    /// Returns this node's serving state.
    pub const fn drain(&self) -> &Drain {
        &self.drain
    }

    /// Returns a handle for another thread.
    fn shared(&self) -> Result<Arc<Self>> {
        self.this.upgrade().ok_or_else(ServiceError::shutting_down)
    }

    /// Returns whether this node is a member of a cluster or a standby with data, and accepts requests.
    pub fn is_open_member(&self) -> bool {
        let is_member = self.raft.status().membership.members.contains_key(&self.node_id);
        self.drain.admits(Work::Request)
            && (is_member || (self.raft.is_standby() && self.check_has_state().is_ok()))
    }

    /// Returns whether clients should use another node.
    pub fn is_out_of_service(&self) -> bool {
        !self.drain.admits(Work::Following)
    }

    pub(crate) fn gossip_snapshot(&self) -> Arc<GossipSnapshot> {
        Arc::clone(&self.gossip.borrow())
    }

    fn readiness<'a>(&self, status: &'a Status) -> Readiness<'a> {
        Readiness::new(&self.raft, status)
    }

    /// Attaches this node's revision to a result.
    fn revised<T>(&self, value: T) -> Revised<T> {
        Revised { value, revision: self.revision() }
    }
}
