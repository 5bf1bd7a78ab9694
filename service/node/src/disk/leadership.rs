//! Transfers leadership from a leader with a full or slow disk to a voter with a healthy one.
//!
//! Every node measures its disk by the fsyncs of its Raft log, and reports the result when the
//! leader asks. Each second is represented by its fastest fsync, and a disk is slow only if several
//! consecutive seconds are slow: a briefly busy machine still has an occasional fast fsync. The
//! target's disk must have been much faster in each of those seconds, because nodes that share a
//! slow disk all have occasional fast ones. A cooldown keeps leadership from flapping.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_core::{LeaderId, NodeId};
use holdfast_peer::PeerPool;
use holdfast_raft::{DiskReport, Handle, Status};
use tokio::time::{Instant, MissedTickBehavior};

/// Interval at which a node evaluates its disk and the leader polls the other voters.
const PERIOD: Duration = Duration::from_secs(1);
/// Number of seconds with writes that an evaluation needs.
const WINDOW_SECONDS: usize = 5;
/// After this many seconds without writes, earlier measurements are discarded.
const IDLE_SECONDS_MAX: usize = 10;
/// The factor by which the target's disk must be faster.
const SPEEDUP_MIN: u32 = 4;
/// Minimum time as leader before a disk can cause a transfer, and the pause after a failed
/// transfer.
const TRANSFER_COOLDOWN: Duration = Duration::from_secs(10);
/// A report stays valid for this long, so that a member may miss one or two polls.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);

/// The fastest fsync of each of the last seconds with writes.
#[derive(Debug, Default)]
struct LatencyWindow {
    seconds: VecDeque<Duration>,
    idle: usize,
}

impl LatencyWindow {
    /// Records one second, and returns the minimum and the maximum over the window. Returns `None`
    /// until the window is full.
    fn record(&mut self, fastest: Option<Duration>) -> Option<(Duration, Duration)> {
        match fastest {
            Some(fastest) => {
                self.idle = 0;
                self.seconds.push_back(fastest);
                if WINDOW_SECONDS < self.seconds.len() {
                    self.seconds.pop_front();
                }
            }
            None => {
                self.idle += 1;
                if IDLE_SECONDS_MAX <= self.idle {
                    self.seconds.clear();
                }
            }
        }
        if self.seconds.len() < WINDOW_SECONDS {
            return None;
        }
        self.seconds.iter().min().copied().zip(self.seconds.iter().max().copied())
    }
}

/// The disk reports of the other voters.
type DiskReports = BTreeMap<NodeId, DiskReport>;

/// Returns the voter to transfer leadership to, with the reason, or `None` if no voter is better.
/// Compares the leader's fastest second with the slowest second of each other voter.
fn transfer_target(own: DiskReport, others: &DiskReports, slow: Duration) -> Option<(NodeId, &'static str)> {
    let why = if !own.has_space {
        "leader's disk is full"
    } else if own.sync.is_some_and(|sync| slow < sync) {
        "leader's disk is slow"
    } else {
        return None;
    };
    let is_better = |other: &DiskReport| {
        let is_faster = match (own.sync, other.sync) {
            (Some(own), Some(other)) => other * SPEEDUP_MIN <= own,
            (None, _) | (_, None) => false,
        };
        other.has_space && (is_faster || !own.has_space)
    };
    let better = others.iter().filter(|(_, other)| is_better(other));
    let best = better.min_by_key(|(node, other)| (other.sync.unwrap_or(Duration::MAX), **node));
    best.map(|(node, _)| (*node, why))
}

/// Returns whether full voters prevent a quorum from accepting more data, regardless of the
/// leader's own disk. A voter that does not respond counts neither as full nor as having space.
fn quorum_lacks_space(leader: NodeId, voter_sets: &[BTreeSet<NodeId>], others: &DiskReports) -> bool {
    voter_sets.iter().any(|voters| {
        let is_full = |voter: &&NodeId| others.get(*voter).is_some_and(|other| !other.has_space);
        let has_space =
            |voter: &&NodeId| **voter == leader || others.get(*voter).is_some_and(|other| other.has_space);
        voters.iter().any(|voter| is_full(&voter))
            && voters.iter().filter(has_space).count() <= voters.len() / 2
    })
}

/// Polls the other voters and returns the reports that have not expired.
async fn poll_voters(
    handle: &Handle,
    peers: &PeerPool,
    status: &Status,
    received: &mut BTreeMap<NodeId, (Instant, DiskReport)>,
) -> DiskReports {
    let mut requests = Vec::new();
    for voter in status.membership.voters().into_iter().filter(|voter| *voter != status.node) {
        if let Some(member) = status.membership.members.get(&voter) {
            requests.push(async move { (voter, handle.fetch_disk_report(peers, voter, member).await) });
        }
    }
    let now = Instant::now();
    for (voter, report) in join_all(requests).await {
        if let Some(report) = report {
            received.insert(voter, (now, report));
        }
    }
    received.retain(|_, (at, _)| at.elapsed() <= REPORT_AGE_MAX);
    received.iter().map(|(voter, (_, report))| (*voter, *report)).collect()
}

/// Evaluates this node's disk and, while the node leads, transfers leadership if the disk is full
/// or slow. An fsync is slow if it takes longer than `slow`. Runs for the life of the node.
pub(crate) async fn transfer_on_bad_disk(handle: Handle, peers: PeerPool, slow: Duration) {
    let (syncs, mut window) = (handle.syncs(), LatencyWindow::default());
    let mut received = BTreeMap::new();
    // The current leadership and the start of its cooldown.
    let mut settled: Option<(LeaderId, Instant)> = None;
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let latency = window.record(syncs.take_fastest(PERIOD));
        handle.set_sync_latency(latency.map(|(_, of_slowest_second)| of_slowest_second));
        let status = handle.status();
        let Some(leader) = status.leading else {
            received.clear();
            handle.set_others_full(false);
            continue;
        };
        let since = match settled {
            Some((same, since)) if same == leader => since,
            Some(_) | None => Instant::now(),
        };
        settled = Some((leader, since));
        let others = poll_voters(&handle, &peers, &status, &mut received).await;
        let full = quorum_lacks_space(status.node, &status.membership.voter_sets, &others);
        match (handle.set_others_full(full), full) {
            (false, true) => {
                tracing::warn!(
                    "too many voters have full disks to form a quorum; rejecting writes that add data"
                )
            }
            (true, false) => tracing::info!("a quorum of voters has free disk space again"),
            (true, true) | (false, false) => {}
        }
        let own = DiskReport { sync: latency.map(|(fastest, _)| fastest), ..handle.disk_report() };
        let better =
            if since.elapsed() < TRANSFER_COOLDOWN { None } else { transfer_target(own, &others, slow) };
        let Some((to, why)) = better else { continue };
        tracing::warn!(%to, why, "transferring leadership");
        // Offer all better voters, because the one with the best disk may not reach all other
        // members.
        let is_better =
            |node: &NodeId| transfer_target(own, &DiskReports::from([(*node, others[node])]), slow).is_some();
        let wanted: Vec<NodeId> =
            std::iter::once(to).chain(others.keys().copied().filter(is_better)).collect();
        if let Err(error) = handle.transfer_to_one_of(&wanted).await {
            tracing::warn!(%error, "leadership transfer failed");
        }
        settled = Some((leader, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::{
        BTreeSet, DiskReport, DiskReports, Duration, IDLE_SECONDS_MAX, LatencyWindow, NodeId,
        quorum_lacks_space, transfer_target,
    };

    const SLOW: Duration = Duration::from_millis(200);

    /// Builds the fastest fsync of a second, if it had one.
    fn ms(fastest: impl Into<Option<u64>>) -> Option<Duration> {
        fastest.into().map(Duration::from_millis)
    }

    fn id(n: u64) -> NodeId {
        NodeId::new(n).unwrap()
    }

    fn disk(has_space: bool, sync: Option<Duration>) -> DiskReport {
        DiskReport { has_space, sync }
    }

    #[test]
    fn a_disk_is_slow_only_when_no_fsync_in_the_window_was_fast() {
        let mut window = LatencyWindow::default();
        let latency = [900, 800, 700, 900, 900, 5].map(|sync: u64| window.record(ms(sync)));
        let between = |fastest: u64, slowest: u64| ms(fastest).zip(ms(slowest));
        assert_eq!(latency, [None, None, None, None, between(700, 900), between(5, 900)]);
        for _ in 0..4 {
            assert_eq!(window.record(ms(900)), between(5, 900));
        }
        assert_eq!(window.record(None), between(5, 900), "a second without writes says nothing");
        assert_eq!(window.record(ms(900)), between(900, 900));
        let idle: Vec<_> = (0..IDLE_SECONDS_MAX).map(|_| window.record(None)).collect();
        assert_eq!((idle[0], idle[IDLE_SECONDS_MAX - 1]), (between(900, 900), None));
    }

    #[test]
    fn a_slow_leader_transfers_only_to_a_much_faster_voter() {
        let own = disk(true, ms(400));
        let others = |b, c| DiskReports::from([(id(2), b), (id(3), c)]);
        let to = |others: DiskReports| transfer_target(own, &others, SLOW).map(|(to, _)| to);
        assert_eq!(to(others(disk(true, ms(90)), disk(true, ms(3)))), Some(id(3)));
        assert_eq!(to(others(disk(true, ms(101)), disk(false, ms(3)))), None);
        assert_eq!(to(others(disk(true, None), disk(true, ms(300)))), None);
        let quick = disk(true, ms(200));
        assert_eq!(transfer_target(quick, &others(disk(true, ms(1)), disk(true, ms(1))), SLOW), None);
        assert_eq!(
            transfer_target(disk(true, None), &others(disk(true, ms(1)), disk(true, ms(1))), SLOW),
            None
        );
    }

    #[test]
    fn a_full_leader_transfers_to_any_voter_with_free_space() {
        let own = disk(false, ms(1));
        let others = DiskReports::from([(id(2), disk(false, ms(1))), (id(3), disk(true, None))]);
        assert_eq!(transfer_target(own, &others, SLOW).map(|(to, _)| to), Some(id(3)));
        assert_eq!(transfer_target(own, &DiskReports::from([(id(2), own)]), SLOW), None);
    }

    #[test]
    fn writes_need_free_space_on_a_quorum_of_each_voter_set() {
        let (free, full) = (disk(true, None), disk(false, None));
        let voters: [BTreeSet<NodeId>; 1] = [[id(1), id(2), id(3)].into()];
        let lacks_space = |others: DiskReports| quorum_lacks_space(id(1), &voters, &others);
        assert!(!lacks_space(DiskReports::from([(id(2), full), (id(3), free)])));
        assert!(lacks_space(DiskReports::from([(id(2), full), (id(3), full)])));
        assert!(lacks_space(DiskReports::from([(id(2), full)])), "the third does not respond");
        assert!(!lacks_space(DiskReports::new()), "a member that does not respond is not full");
        let joint: [BTreeSet<NodeId>; 2] = [[id(1), id(2), id(3)].into(), [id(1), id(2)].into()];
        assert!(quorum_lacks_space(id(1), &joint, &DiskReports::from([(id(2), full), (id(3), free)])));
    }
}
