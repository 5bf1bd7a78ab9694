//! Health as progress, compared between the members.
//!
//! ```text
//!   own log and state ── progress ──┐             ┌─▶ not ready, watches end
//!                                   ├─▶ verdict ──┼─▶ followers replace a leader that is stalled or unreachable
//!   the members' reports ── members ┘             ├─▶ a leader with a slow or full disk transfers leadership
//!                                                 └─▶ elections wait for slow disks
//! ```
//!
//! The followers replace an unfit leader, because the leader may be unable to do anything but send heartbeats. Each acts on
//! its own observation, and an election needs a quorum of them, so one follower's broken link causes none.
//!
//! All waits are counted in checks, not read from a clock. A process that gets little CPU time runs fewer checks, and does
//! not mistake its own pauses for a stall.

pub(crate) mod check_quorum;
mod clock;
pub(crate) mod consistency;
pub(crate) mod fast_failover;
pub(crate) mod hash_tracker;
pub(crate) mod integrity_scan;
pub(crate) mod leader_contact;
pub(crate) mod leader_regression;
mod leadership;
pub(crate) mod log_regression;
mod members;
mod progress;
pub(crate) mod quorum;
mod seeded;
mod verdict;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use holdfast_core::NodeId;
use holdfast_runtime::scheduling::next_tick;
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use holdfast_storage::space::Fullness;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;

pub(crate) use self::members::KIND_HEALTH;
use self::members::{MemberReports, ProcessClock, condition};
use self::progress::{LogPositions, Progress, Wait, transfer_time};
use self::verdict::{Condition, FAST_SYNC_MAX, Impairment, Verdict, judge};
use crate::replication::network::VOTE_TIMEOUT;
use crate::types::Vote;
use crate::{Handle, Role, Status};

/// The interval between two checks.
const CHECK_PERIOD: Duration = Duration::from_millis(100);
/// The time without progress that counts as a stall, unless three leader leases are longer.
const STALL_TIMEOUT_MIN: Duration = Duration::from_millis(2_400);
/// The interval at which an idle node syncs its log. It has nothing to write then.
const IDLE_SYNC_PERIOD: Duration = Duration::from_secs(1);
/// On a slow disk that interval is this many syncs, so that few writes have to wait behind one.
const IDLE_SYNCS: u32 = 4;
/// On slow disks, the election timeout is this many syncs: a vote can wait for one sync before its own.
const ELECTION_SYNCS: u32 = 3;
/// The interval between the pre-votes of a follower whose leader is unfit.
const CAMPAIGN_PERIOD: Duration = Duration::from_millis(500);
/// The size of a jumbo frame.
const PACKET_BYTES_MAX: usize = 9_000;

/// A fault of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthProblem {
    /// The member.
    pub node: NodeId,
    /// One word: `disk`, `apply`, `commit`, `replication`, `certificate` or `clock`.
    pub cause: String,
    /// A description that follows the member's name.
    pub detail: String,
}

/// The results of the checks.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// Until when a large request of this node may hold up its calls to the leader.
    uploading_until: Mutex<Option<tokio::time::Instant>>,
    /// The responses to large forwarded requests. A poll can wait behind many of those.
    forward_responses: AtomicU64,
    /// The highest commit index that a leader has sent.
    leader_commit: AtomicU64,
    /// Whether this node has waited for its own disk or state machine for half of the stall timeout.
    is_slow: AtomicBool,
    /// The stall that this node reports to the others.
    reported_stall: Mutex<Option<HealthProblem>>,
    /// The stall that keeps this node from serving.
    stall: watch::Sender<Option<HealthProblem>>,
    /// The leader that this node tries to replace.
    unfit_leader: watch::Sender<Option<NodeId>>,
    /// Whether the leader has been unreachable for so long that it should have been replaced.
    lacks_fit_leader: AtomicBool,
    /// Whether this node's election timeout has passed only because the disks are slow.
    defers_campaign: AtomicBool,
    /// The fastest sync of the last seconds, if even that was slow.
    slow_syncs: Mutex<Option<Duration>>,
    verdict: Mutex<Verdict>,
    members: Mutex<MemberReports>,
    clock: ProcessClock,
}

fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| std::mem::replace(current, value) != *current);
}

impl Health {
    /// Records the commit index in a leader's message.
    pub(crate) fn record_leader_commit(&self, index: u64) {
        self.leader_commit.fetch_max(index, Ordering::Relaxed);
    }

    pub(super) fn leader_commit(&self) -> u64 {
        self.leader_commit.load(Ordering::Relaxed)
    }

    /// Whether this node should not become the leader now.
    pub(super) fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed)
    }

    /// Returns the time that slow disks add to a step of an election.
    pub(super) fn election_delay(&self) -> Duration {
        let vote_time = self.verdict.lock().vote_time;
        if vote_time > FAST_SYNC_MAX { VOTE_TIMEOUT.min(vote_time * ELECTION_SYNCS) } else { Duration::ZERO }
    }

    /// Returns the other members that report a stall of their own, or a full disk.
    pub(super) fn impaired_members(&self) -> BTreeSet<NodeId> {
        let mut members = self.members.lock().conditions();
        members
            .retain(|_, member| matches!(member.impairment, Some(Impairment::Stalled)) || !member.has_space);
        members.into_keys().collect()
    }

    /// Whether this node tries to replace `leader`.
    pub(super) fn is_replacing(&self, leader: NodeId) -> bool {
        *self.unfit_leader.borrow() == Some(leader)
    }
}

/// The state that one check leaves to the next.
#[derive(Default)]
struct Checks {
    progress: Progress,
    /// The time for which this node has been able to take over.
    fit: Wait<()>,
    /// The time without a response from the leader, while its heartbeats arrive.
    leader_unreachable: Wait<(u64, u64)>,
    /// The time since this node began or finished saving a vote. It can vote several times in one term.
    vote: Wait<[Option<Vote>; 2]>,
    /// The leadership at the last check.
    leadership: (u64, Option<NodeId>),
    logged: BTreeSet<(NodeId, String)>,
}

impl Handle {
    /// Returns the stall that keeps this node from applying the log, if other members would serve its clients better.
    pub fn stall(&self) -> Option<HealthProblem> {
        self.inner.health.stall.borrow().clone()
    }

    /// Waits until this node has a [stall](Handle::stall).
    pub async fn stalled(&self) {
        // The channel cannot close, because this handle has its sender.
        drop(self.inner.health.stall.subscribe().wait_for(Option::is_some).await);
    }

    /// Whether this node's leader is unreachable, and has not been replaced in time.
    pub fn lacks_fit_leader(&self) -> bool {
        self.inner.health.lacks_fit_leader.load(Ordering::Relaxed)
    }

    /// Returns the problems of this node, and those that it knows of the other members.
    pub fn problems(&self) -> Vec<HealthProblem> {
        let health = &self.inner.health;
        let own = health.reported_stall.lock().clone();
        own.into_iter().chain(health.members.lock().problems()).collect()
    }

    /// Returns whether a member reports a stall, or has stopped following for lack of space.
    pub fn is_member_stalled(&self, node: NodeId) -> bool {
        let health = &self.inner.health;
        if node == self.status().node {
            return health.reported_stall.lock().is_some();
        }
        let has_stall = health.members.lock().get(node).is_some_and(|member| member.stall.is_some());
        has_stall || self.is_stuck_for_space(node)
    }

    /// Returns how far the median of the voters' wall clocks is ahead of this node's, in milliseconds. Small offsets count as
    /// zero.
    pub fn median_clock_offset_ms(&self) -> i64 {
        self.inner.health.members.lock().median_clock_offset_ms(&self.status())
    }

    /// Whether a quorum of the voters has reported its wall clocks, and all agree with this node's.
    pub fn clocks_agree(&self) -> bool {
        let status = self.status();
        let offsets = self.inner.health.members.lock().clock_offsets_ms(&status);
        status.membership.voters().len() < 2 * offsets.len() && offsets.iter().all(|offset| *offset == 0)
    }

    /// Checks the progress of this node and of its leader. Runs for the life of the node.
    pub async fn monitor_health(self) {
        tokio::join!(self.run_checks(), self.replace_unfit_leaders(), Box::pin(self.transfer_on_bad_disk()));
    }

    /// Describes the slowest disk, if slow disks hold up the writes of a quorum or of the leader.
    pub fn slow_disk(&self) -> Option<String> {
        let health = &self.inner.health;
        let status = self.status();
        let mut members = health.members.lock().conditions();
        members.insert(status.node, condition(None, self.disk_report()));
        let is_quorum_slow = !health.election_delay().is_zero();
        members.retain(|node, member| {
            member.sync > FAST_SYNC_MAX && (is_quorum_slow || status.leader == Some(*node))
        });
        let (node, Condition { sync, .. }) = members.into_iter().max_by_key(|(_, member)| member.sync)?;
        let name = &status.membership.members.get(&node)?.name;
        Some(format!("the disk of member {name} takes {:.1} s for a sync", sync.as_secs_f64()))
    }

    /// Whether this node may campaign once its election timeout has passed.
    pub(super) fn may_campaign(&self) -> bool {
        !self.is_withdrawn()
            && !self.is_removed()
            && !self.inner.health.defers_campaign.load(Ordering::Relaxed)
    }

    /// Turns openraft's election timer on or off, after a change of [`Self::may_campaign`].
    pub(super) fn update_election_timer(&self) {
        loop {
            let is_on = self.may_campaign();
            self.raft.runtime_config().elect(is_on);
            // A concurrent change is either seen here, or sets the timer afterwards.
            if is_on == self.may_campaign() {
                return;
            }
        }
    }

    fn stall_timeout(&self) -> Duration {
        STALL_TIMEOUT_MIN.max(3 * Duration::from_millis(self.raft.config().election_timeout_max))
    }

    async fn run_checks(&self) {
        let mut checks = Checks::default();
        let mut idle = Wait::default();
        let stats = self.syncs();
        let mut syncs = FuturesUnordered::new();
        let mut polls = FuturesUnordered::new();
        loop {
            let due = next_tick(CHECK_PERIOD);
            loop {
                tokio::select! {
                    biased;
                    // A failed sync stops the node.
                    Some(_) = syncs.next() => {}
                    Some(()) = polls.next() => {}
                    () = tokio::time::sleep_until(due) => break,
                }
            }
            let status = self.status();
            self.check(&mut checks, &status, !syncs.is_empty());
            let has_log = status.last_log_index.is_some();
            let period = (stats.typical() * IDLE_SYNCS).clamp(IDLE_SYNC_PERIOD, VOTE_TIMEOUT);
            // Only a fast sync brings a stalled node back.
            let period = if self.stall().is_some() { IDLE_SYNC_PERIOD } else { period };
            if period <= idle.count(has_log && syncs.is_empty(), stats.syncs()) + CHECK_PERIOD {
                syncs.push(self.inner.log.wait_synced());
            }
            let is_member = status.membership.members.contains_key(&status.node) && !self.is_removed();
            let members = self.inner.health.members.lock().take_due(&status, is_member);
            polls.extend(members.into_iter().map(|(node, address)| self.poll_member(node, address)));
        }
    }

    fn check(&self, checks: &mut Checks, status: &Status, is_syncing: bool) {
        let health = &self.inner.health;
        let timeout = self.stall_timeout();
        let is_recent = |silence: Option<Duration>| silence.is_some_and(|silence| silence < timeout / 2);
        let leads = status.role == Role::Leader;
        let hears_leader = !leads && is_recent(self.leader_silence());
        let is_member = status.membership.members.contains_key(&status.node);
        let is_full = Fullness::Spent <= self.inner.data.space().fullness || self.is_log_full();
        checks.progress.check(&LogPositions {
            syncs: self.syncs().syncs(),
            is_syncing,
            usual_sync: if leads { Duration::ZERO } else { self.syncs().typical() },
            last: status.last_log_index,
            flushed: *self.inner.log.flushed().borrow(),
            committed: status.committed_index,
            applied: self.applied().index,
            leader_commit: (hears_leader && is_member).then(|| health.leader_commit()),
            leads_quorum: leads && is_recent(status.quorum_ack_ms().map(Duration::from_millis)),
            transfer_time: if leads {
                transfer_time(self.inner.log.db().sizes().largest_after(status.committed_index))
            } else {
                Duration::ZERO
            },
            awaits_snapshot: self.incoming_snapshot().is_some(),
            // A large entry is refused earlier.
            is_full: is_full || !self.disk_report().has_space,
        });
        let is_slow = checks.progress.is_slow(timeout);
        health.is_slow.store(is_slow, Ordering::Relaxed);
        *health.reported_stall.lock() =
            checks.progress.stall(timeout).map(|stall| stall.problem(status.node));
        let silence = self.time_without_response(checks, status, hears_leader);
        // A third longer than a stall, which leaves time to connect again after a short outage.
        let unreachable_for = silence.checked_sub(timeout * 4 / 3);
        health.lacks_fit_leader.store(Some(timeout) <= unreachable_for, Ordering::Relaxed);
        let (verdict, leader) = self.verdict(status, unreachable_for.is_some());

        let blocking = checks.progress.blocking_stall(timeout).filter(|_| verdict.leaves_service);
        publish(&health.stall, blocking.map(|stall| stall.problem(status.node)));
        // The last report of the leader may date from a stall that this node shared or caused.
        let is_fit = timeout / 2 <= checks.fit.count(!is_slow && !is_full, ());
        // A silent leader is replaced anyway, and a full one transfers its leadership.
        let is_unfit = hears_leader && leader.is_some_and(|leader| leader.impairment.is_some());
        let replaces = is_unfit && is_fit && verdict.successors.contains(&status.node);
        publish(&health.unfit_leader, status.leader.filter(|_| replaces));
        self.note_quorum_space(leads, verdict.quorum_lacks_space);
        *health.verdict.lock() = verdict;

        // openraft publishes a vote only once it is durable, and its election timer has expired by then.
        let votes =
            [self.inner.log.vote().unwrap_or_default(), Some(self.raft.metrics().borrow_watched().vote)];
        // An election may still be under way, and a leader whose process runs may be waiting for its disk.
        let waited =
            leader.and(self.leader_silence()).unwrap_or(Duration::MAX).min(checks.vote.count(true, votes));
        let defers = !replaces && waited < health.election_delay() && status.membership.voters().len() > 1;
        let defers = defers || (leads && active(SeededBug::TransferNeverEnds));
        if health.defers_campaign.swap(defers, Ordering::Relaxed) != defers {
            self.update_election_timer();
        }
        self.log_problems(&mut checks.logged, status);
    }

    /// Notes a request that this node sends to the leader. The responses to later calls follow it, and
    /// other members may share its link.
    pub(crate) fn note_upload(&self, bytes: usize) {
        if !transfer_time(bytes as u64).is_zero() {
            let until = tokio::time::Instant::now() + crate::handle::PROPOSE_TIMEOUT;
            *self.inner.health.uploading_until.lock() = Some(until);
        }
    }

    /// Notes that the leader has responded to a forwarded request of this size. A small one shows nothing, because it also passes a
    /// link that drops full packets.
    pub(crate) fn note_forward_response(&self, bytes: usize) {
        if bytes > PACKET_BYTES_MAX {
            self.inner.health.forward_responses.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the time for which the leader has sent heartbeats, but responded to no call.
    fn time_without_response(&self, checks: &mut Checks, status: &Status, hears_leader: bool) -> Duration {
        let mut members = self.inner.health.members.lock();
        let leadership = (status.term, status.leader);
        if std::mem::replace(&mut checks.leadership, leadership) != leadership {
            members.forget_stall(status.leader);
        }
        let leader = status.leader.filter(|_| hears_leader).and_then(|leader| members.get(leader));
        let is_uploading = Some(tokio::time::Instant::now()) < *self.inner.health.uploading_until.lock();
        let forward_responses = self.inner.health.forward_responses.load(Ordering::Relaxed);
        checks.leader_unreachable.count(
            leader.is_some_and(|leader| leader.is_response_due) && !is_uploading,
            (status.term, leader.map_or(0, |leader| leader.responses) + forward_responses),
        )
    }

    /// Returns the verdict on the latest reports, and the condition of the leader unless it is absent.
    fn verdict(&self, status: &Status, is_leader_unreachable: bool) -> (Verdict, Option<Condition>) {
        let health = &self.inner.health;
        let stall = health.reported_stall.lock().clone();
        let mut own = condition(stall.as_ref().map(|stall| stall.cause.as_str()), self.disk_report());
        if status.role == Role::Leader {
            own.impairment = own.impairment.or(health.slow_syncs.lock().map(Impairment::Slow));
        }
        let mut members = health.members.lock().conditions();
        members.insert(status.node, own);
        if let Some(leader) = status.leader.filter(|_| is_leader_unreachable) {
            members.insert(
                leader,
                Condition {
                    impairment: Some(Impairment::Unreachable),
                    sync: Duration::ZERO,
                    has_space: true,
                },
            );
        }
        seeded::distort(&mut members, status);
        let verdict = judge(status.node, status.leader, &status.membership.voter_sets, &members);
        (verdict, status.leader.and_then(|leader| members.remove(&leader)))
    }

    fn note_quorum_space(&self, leads: bool, is_full: bool) {
        if self.set_others_full(leads && is_full) == is_full || !leads {
            return;
        }
        if is_full {
            tracing::warn!(
                "too many voters have full disks to form a quorum; rejecting writes that add data"
            );
        } else {
            tracing::info!("a quorum of voters has free disk space again");
        }
    }

    /// Logs each problem when it begins and when it ends.
    fn log_problems(&self, logged: &mut BTreeSet<(NodeId, String)>, status: &Status) {
        let name = |node| status.membership.members.get(&node).map_or("unknown", |member| &member.name);
        let mut ended = std::mem::take(logged);
        for HealthProblem { node, cause, detail } in self.problems() {
            let key = (node, cause);
            if !ended.remove(&key) {
                tracing::warn!(%node, cause = key.1, "member {} {detail}", name(node));
            }
            logged.insert(key);
        }
        for (node, cause) in ended {
            tracing::info!(%node, cause, "a problem of member {} is no longer reported", name(node));
        }
    }

    async fn replace_unfit_leaders(&self) {
        let mut unfit = self.inner.health.unfit_leader.subscribe();
        while let Ok(Some(leader)) = unfit.wait_for(Option::is_some).await.map(|leader| *leader) {
            tracing::warn!(%leader, "leader is stalled or does not accept calls; trying to replace it");
            while self.inner.health.is_replacing(leader) {
                if let Some(vote) = self.suspend_lease(leader).await {
                    self.campaign_against(vote).await;
                }
                tokio::time::sleep(CAMPAIGN_PERIOD).await;
            }
        }
    }
}
