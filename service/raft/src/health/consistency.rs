//! The consistency check: members compare state hashes, and one that a strict majority of the voters contradicts is
//! withdrawn from service.
//!
//! Every few seconds each member fetches the hash reports of all others and evaluates them independently. A withdrawn
//! member serves no clients, does not campaign, and transfers its leadership away. It still acknowledges entries and
//! votes, so the cluster keeps its fault tolerance. It stays withdrawn, also across restarts, until its state is
//! replaced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use holdfast_core::NodeId;
use holdfast_core::agreement::{Standing, Testimony, judge};
use holdfast_core::membership::Members;
use holdfast_peer::{CallChannel, Peer, PeerPool};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Handle;
use crate::health::hash_tracker::{HashReport, HashTracker};
use crate::health::leader_regression::RefusedLeader;
use crate::replication::network::decode_response;
use crate::snapshots::rebuild::Rebuilds;
use crate::status::{Role, Status};

/// The request for a node's [`HashReport`].
pub(crate) const KIND_HASH_REPORT: u8 = 0x20;

/// The interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The time that a member has to return its report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which a withdrawn leader retries the leadership transfer.
const STEP_DOWN_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A withdrawn node campaigns after this many leases without a leader. It may be the only node with the complete log,
/// and must then lead until it has replicated that log.
const LEADERLESS_LEASES: u32 = 5;

/// The results of the consistency check for all members, including this node.
pub(crate) struct ConsistencyCheck {
    pub(crate) hash_tracker: Arc<HashTracker>,
    pub(crate) rebuilds: Rebuilds,
    pub(crate) refused_leader: RefusedLeader,
    results: Mutex<BTreeMap<NodeId, Standing>>,
}

impl ConsistencyCheck {
    pub(crate) fn new(hash_tracker: Arc<HashTracker>, rebuilds: Rebuilds) -> Self {
        Self { hash_tracker, rebuilds, refused_leader: RefusedLeader::default(), results: Mutex::default() }
    }

    /// Discards the result for a member whose state was replaced.
    pub(crate) fn clear_result(&self, node: NodeId) {
        self.results.lock().remove(&node);
    }

    /// Stores the results of a check, and logs those that changed.
    fn record_results(&self, status: &Status, found: BTreeMap<NodeId, Standing>) {
        let mut results = self.results.lock();
        results.retain(|node, _| status.membership.members.contains_key(node));
        for (node, result) in found {
            if results.insert(node, result) == Some(result) {
                continue;
            }
            match result {
                Standing::Disputed if node == status.node => tracing::error!(
                    "consistency check failed: this node's state is damaged or differs from another \
                     member's, and no quorum agrees on the correct state; all members keep serving; compare \
                     the members before rebuilding one"
                ),
                // `withdraw` logs this case.
                Standing::Differs if node == status.node => {}
                Standing::Differs => {
                    tracing::warn!(
                        %node,
                        "consistency check failed: a member's state differs from that of a quorum"
                    )
                }
                Standing::Agrees | Standing::Disputed => {}
            }
        }
    }
}

async fn fetch_report(peer: &Peer) -> Option<HashReport> {
    let response =
        peer.call(CallChannel::Control, KIND_HASH_REPORT, Bytes::new(), REPORT_TIMEOUT).await.ok()?;
    decode_response(&response).ok()
}

impl Handle {
    /// Returns the latest result of the consistency check for a member, if its state could be compared.
    pub fn consistency_of(&self, node: NodeId) -> Option<Standing> {
        self.consistency().results.lock().get(&node).copied()
    }

    /// Whether this node is out of service because its state differs from that of a quorum.
    pub fn is_withdrawn(&self) -> bool {
        self.consistency().hash_tracker.is_withdrawn()
    }

    /// Subscribes to [`Handle::is_withdrawn`].
    pub fn watch_withdrawn(&self) -> watch::Receiver<bool> {
        self.consistency().hash_tracker.watch_withdrawn()
    }

    /// Runs the consistency check periodically, for the life of the node.
    pub async fn run_consistency_check(self, peers: PeerPool) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let status = self.status();
            if status.membership.members.contains_key(&status.node) && self.check_same_history().is_ok() {
                self.check_once(&status, &peers).await;
            }
        }
    }

    async fn check_once(&self, status: &Status, peers: &PeerPool) {
        let members = status.membership.members.iter().filter(|(node, _)| **node != status.node);
        let others: Vec<(NodeId, Peer)> =
            members.map(|(node, member)| (*node, peers.peer(*node, &member.peer))).collect();
        let requests =
            others.into_iter().map(|(node, peer)| async move { (node, fetch_report(&peer).await) });
        let responses = join_all(requests).await;
        // Taken last, so that it covers the entries that the others applied most recently.
        let (generation, own) = self.consistency().hash_tracker.report();
        let comparable =
            |report: HashReport| (report.base_index == own.base_index).then_some(report.testimony);
        let received = responses.into_iter().filter_map(|(node, report)| Some((node, comparable(report?)?)));
        let mut reports: BTreeMap<NodeId, Testimony> = received.collect();
        reports.insert(status.node, own.testimony);
        let found = judge(&status.membership.voter_sets, &reports);
        let differs = found.get(&status.node) == Some(&Standing::Differs);
        // The logs may differ too. Until the next check, the leader's first entries show whether it has regressed.
        let is_certain = self.matches_leader() || self.consistency_of(status.node) == Some(Standing::Differs);
        self.consistency().record_results(status, found);
        if differs && is_certain && !self.is_withdrawn() {
            self.withdraw(generation).await;
        }
    }

    async fn withdraw(&self, generation: u64) {
        let hash_tracker = Arc::clone(&self.consistency().hash_tracker);
        match tokio::task::spawn_blocking(move || hash_tracker.withdraw(generation)).await {
            Ok(Ok(true)) => tracing::error!(
                "consistency check failed: this node's state differs from that of a quorum; it does not \
                 serve clients or become leader until it is rebuilt; run `holdfast cluster rebuild` to copy \
                 the leader's state"
            ),
            Ok(Ok(false)) => {}
            // The database has failed, which stops the node.
            Ok(Err(error)) => tracing::error!(%error, "failed to mark this node's state as inconsistent"),
            Err(error) => tracing::error!(%error, "failed to mark this node's state as inconsistent"),
        }
    }

    /// Whether this node may campaign before its election timeout.
    pub(crate) fn may_lead(&self) -> bool {
        self.may_campaign() && !self.liveness().is_slow
    }

    /// Returns `members` with the inconsistent ones marked as not live, which excludes them as successors.
    pub(crate) fn without_inconsistent(&self, members: &Members) -> Members {
        let results = self.consistency().results.lock();
        let mut fit = members.clone();
        fit.live.retain(|node| results.get(node) != Some(&Standing::Differs));
        fit
    }

    /// Keeps this node from leading while it is out of service. Runs for the life of the node.
    pub async fn avoid_leading_while_withdrawn(self) {
        let leaderless_max = LEADERLESS_LEASES * self.inner.health.timeouts.lease;
        let mut withdrawn = self.watch_withdrawn();
        while withdrawn.wait_for(|withdrawn| *withdrawn).await.is_ok() {
            self.raft.runtime_config().elect(false);
            let since = Instant::now();
            while *withdrawn.borrow_and_update() {
                let status = self.status();
                let silence = self.leader_silence().unwrap_or_else(|| since.elapsed()).min(since.elapsed());
                if status.role == Role::Leader {
                    self.resign(&status).await;
                } else if leaderless_max < silence && !self.is_removed() {
                    // Fails only during shutdown.
                    let _ = self.raft.trigger().elect(true).await;
                }
                // The loop checks again after a change and after a timeout.
                let _ = tokio::time::timeout(STEP_DOWN_RETRY_INTERVAL, withdrawn.changed()).await;
            }
            self.update_election_timer();
        }
    }

    /// Transfers the leadership away, if another voter can take it.
    async fn resign(&self, status: &Status) {
        let fit: Vec<NodeId> = self.ranked_successors().await.into_iter().map(|(node, _)| node).collect();
        if !fit.is_empty()
            && let Err(error) = self.transfer_to_first(status, &fit).await
        {
            tracing::warn!(
                %error,
                "leadership transfer failed; this node is out of service but still the leader"
            );
        }
    }
}
