//! Members compare their states. One that a strict majority of the voters proves wrong leaves service.
//!
//! Every member asks all others every few seconds what they say of their states, and judges by itself. A member that is out of
//! service answers no client, does not stand for election and hands over its leadership. It still acknowledges the log and
//! votes, so that the cluster does not lose a vote with it. Only another state ends that, also after a restart.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use holdfast_core::NodeId;
use holdfast_core::agreement::{Standing, Testimony, judge};
use holdfast_core::membership::Members;
use holdfast_peer::{CallChannel, Peer, PeerPool};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Handle;
use crate::network::decode_answer;
use crate::rebuild::Donor;
use crate::status::{Role, Status};
use crate::witness::{Said, Witness};

/// The question what a node says of its state.
pub(super) const KIND_TESTIMONY: u8 = 0x20;

/// Between two comparisons.
const COMPARE_PERIOD: Duration = Duration::from_secs(2);
/// How long a member may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two attempts of a node that is out of service to get rid of its leadership.
const ASIDE_PAUSE: Duration = Duration::from_millis(500);
/// So many leases without a leader pass before a node that is out of service stands for election: the only one that has all of
/// the log must lead, for as long as it takes to pass that on.
const LEADERLESS_LEASES: u64 = 5;

/// What a node knows of the members' states, its own included.
pub(super) struct Agreement {
    pub(super) witness: Arc<Witness>,
    pub(super) donor: Donor,
    standings: Mutex<BTreeMap<NodeId, Standing>>,
}

impl Agreement {
    pub(super) fn new(witness: Arc<Witness>, donor: Donor) -> Self {
        Self { witness, donor, standings: Mutex::default() }
    }

    fn standings(&self) -> MutexGuard<'_, BTreeMap<NodeId, Standing>> {
        self.standings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The state of a member was replaced: what was known of it is of the one before.
    pub(super) fn forget(&self, node: NodeId) {
        self.standings().remove(&node);
    }

    /// Keeps what was found out, and tells what is new.
    fn note(&self, status: &Status, found: BTreeMap<NodeId, Standing>) {
        let mut standings = self.standings();
        standings.retain(|node, _| status.membership.members.contains_key(node));
        for (node, standing) in found {
            if standings.insert(node, standing) == Some(standing) {
                continue;
            }
            match standing {
                Standing::Disputed if node == status.node => tracing::error!(
                    "consistency check failed: this node's state is damaged or differs from another \
                     member's, and no quorum agrees on the correct state; all members keep serving; compare \
                     the members before rebuilding one"
                ),
                // The node itself tells that it leaves service.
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

async fn ask(peer: &Peer) -> Option<Said> {
    let answer = peer.call(CallChannel::Control, KIND_TESTIMONY, Bytes::new(), ANSWER_TIMEOUT).await.ok()?;
    decode_answer(&answer).ok()
}

impl Handle {
    /// How the state of a member stands to the others', as far as this node could compare them.
    pub fn consistency_of(&self, node: NodeId) -> Option<Standing> {
        self.agreement().standings().get(&node).copied()
    }

    /// Whether this node is out of service, because its state was proved wrong.
    pub fn is_withdrawn(&self) -> bool {
        self.agreement().witness.is_withdrawn()
    }

    /// The same, and its changes.
    pub fn watch_withdrawn(&self) -> watch::Receiver<bool> {
        self.agreement().witness.watch_withdrawn()
    }

    /// Compares this node's state with the others' again and again. Runs for the life of the node.
    pub async fn compare_states(self, peers: PeerPool) {
        loop {
            tokio::time::sleep(COMPARE_PERIOD).await;
            let status = self.status();
            if status.membership.members.contains_key(&status.node) {
                self.compare_once(&status, &peers).await;
            }
        }
    }

    async fn compare_once(&self, status: &Status, peers: &PeerPool) {
        let members = status.membership.members.iter().filter(|(node, _)| **node != status.node);
        let others: Vec<(NodeId, Peer)> =
            members.map(|(node, member)| (*node, peers.peer(*node, &member.peer))).collect();
        let asked = others.into_iter().map(|(node, peer)| async move { (node, ask(&peer).await) });
        let answers = join_all(asked).await;
        // The last to speak, so that it has what the others applied last.
        let (generation, own) = self.agreement().witness.says();
        let comparable = |said: Said| (said.begun == own.begun).then_some(said.testimony);
        let heard = answers.into_iter().filter_map(|(node, said)| Some((node, comparable(said?)?)));
        let mut said: BTreeMap<NodeId, Testimony> = heard.collect();
        said.insert(status.node, own.testimony);
        let found = judge(&status.membership.voter_sets, &said);
        let differs = found.get(&status.node) == Some(&Standing::Differs);
        self.agreement().note(status, found);
        if differs && !self.is_withdrawn() {
            self.withdraw(generation).await;
        }
    }

    async fn withdraw(&self, generation: u64) {
        let witness = Arc::clone(&self.agreement().witness);
        match tokio::task::spawn_blocking(move || witness.withdraw(generation)).await {
            Ok(Ok(true)) => tracing::error!(
                "consistency check failed: this node's state differs from that of a quorum; it does not \
                 serve clients or become leader until it is rebuilt; run `holdfast cluster rebuild` to copy \
                 the leader's state"
            ),
            Ok(Ok(false)) => {}
            // The database has failed, and the node ends with it.
            Ok(Err(error)) => tracing::error!(%error, "failed to mark this node's state as inconsistent"),
            Err(error) => tracing::error!(%error, "failed to mark this node's state as inconsistent"),
        }
    }

    /// Whether this node may stand for election.
    pub(super) fn may_lead(&self) -> bool {
        !self.is_withdrawn() && !self.is_removed()
    }

    /// The members as the rules see them when one of them is to lead. One whose state differs is none of those who are fit.
    pub(super) fn fit_to_lead(&self, members: &Members) -> Members {
        let standings = self.agreement().standings();
        let mut fit = members.clone();
        fit.live.retain(|node| standings.get(node) != Some(&Standing::Differs));
        fit
    }

    /// Keeps this node from leading while it is out of service. Runs for the life of the node.
    pub async fn avoid_leading_while_withdrawn(self, election_ms_max: u64) {
        let leaderless_max = Duration::from_millis(LEADERLESS_LEASES * election_ms_max);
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
                    // It only fails while this node ends.
                    let _ = self.raft.trigger().elect(true).await;
                }
                // Either way it looks again.
                let _ = tokio::time::timeout(ASIDE_PAUSE, withdrawn.changed()).await;
            }
            self.raft.runtime_config().elect(true);
            // Looked at after that: whoever learns it meanwhile says so after it, or is seen here.
            if self.is_removed() {
                self.raft.runtime_config().elect(false);
            }
        }
    }

    /// Gives up a leadership that this node must not keep, if another voter can take it.
    async fn resign(&self, status: &Status) {
        let fit: Vec<NodeId> = self.ranked_successors().await.into_iter().map(|(node, _)| node).collect();
        if !fit.is_empty()
            && let Err(error) = self.hand_over(status, &fit).await
        {
            tracing::warn!(
                %error,
                "leadership transfer failed; this node is out of service but still the leader"
            );
        }
    }
}
