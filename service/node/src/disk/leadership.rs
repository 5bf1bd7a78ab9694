//! A leader whose disk is full or slow hands over to a voter whose disk is neither.
//!
//! Every node measures its own disk by what it writes anyway, the syncs of the log, and tells it when the leader asks. A second
//! counts by its quickest sync, and a disk is slow when all of some seconds in a row are: a machine that is busy for a moment
//! still has a quick one now and then. Only a disk that was much quicker in each of those seconds is worth a change: nodes that
//! share a slow one are all quick now and then. And every leadership lasts a while, so that it never goes to and fro.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_core::{LeaderId, NodeId};
use holdfast_peer::PeerPool;
use holdfast_raft::{DiskReport, Handle, Status};
use tokio::time::{Instant, MissedTickBehavior};

/// How often the disk is judged, and the leader asks the others.
const PERIOD: Duration = Duration::from_secs(1);
/// So many seconds with writes make a judgement.
const WINDOW_SECONDS: usize = 5;
/// After so many seconds without any, the ones before say nothing.
const IDLE_SECONDS_MAX: usize = 10;
/// Another disk is worth a change when it is so many times as quick.
const SPEEDUP_MIN: u32 = 4;
/// How long a leadership lasts before a disk can end it, and the pause after a vain attempt.
const TRANSFER_COOLDOWN: Duration = Duration::from_secs(10);
/// A member that misses a question or two is still taken to be as it said.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);

/// The last seconds in which something was written, each by its quickest sync.
#[derive(Debug, Default)]
struct LatencyWindow {
    seconds: VecDeque<Duration>,
    idle: usize,
}

impl LatencyWindow {
    /// Notes a second, and judges the last ones: how long the quickest sync of all took, and that of the slowest second.
    /// Nothing when there are too few.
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

/// What the other voters said of their disks.
type DiskReports = BTreeMap<NodeId, DiskReport>;

/// Who should lead instead, and why; nothing when nobody does better. Of the leader counts the quickest sync, of the others
/// that of their slowest second.
fn transfer_target(own: DiskReport, others: &DiskReports, slow: Duration) -> Option<(NodeId, &'static str)> {
    let why = if !own.takes_data {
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
        other.takes_data && (is_faster || !own.takes_data)
    };
    let better = others.iter().filter(|(_, other)| is_better(other));
    let best = better.min_by_key(|(node, other)| (other.sync.unwrap_or(Duration::MAX), **node));
    best.map(|(node, _)| (*node, why))
}

/// Whether so many voters are full that no majority could take more data, whatever room the leader has. One that does not
/// answer is not full, but nobody can count on it either.
fn quorum_lacks_space(leader: NodeId, voter_sets: &[BTreeSet<NodeId>], others: &DiskReports) -> bool {
    voter_sets.iter().any(|voters| {
        let is_full = |voter: &&NodeId| others.get(*voter).is_some_and(|other| !other.takes_data);
        let has_space =
            |voter: &&NodeId| **voter == leader || others.get(*voter).is_some_and(|other| other.takes_data);
        voters.iter().any(|voter| is_full(&voter))
            && voters.iter().filter(has_space).count() <= voters.len() / 2
    })
}

/// Asks the other voters, and forgets what nobody has repeated for long.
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

/// Judges this node's disk, and while it leads, looks whether another one should. A disk is slow when a sync takes longer than
/// `slow`. Runs for the life of the node.
pub async fn transfer_on_bad_disk(handle: Handle, peers: PeerPool, slow: Duration) {
    let (syncs, mut window) = (handle.syncs(), LatencyWindow::default());
    let mut received = BTreeMap::new();
    // A leadership, and since when no disk has moved it.
    let mut settled: Option<(LeaderId, Instant)> = None;
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let latency = window.record(syncs.take_quickest(PERIOD));
        handle.note_sync(latency.map(|(_, of_slowest_second)| of_slowest_second));
        let status = handle.status();
        let Some(leader) = status.leading else {
            received.clear();
            handle.note_others_full(false);
            continue;
        };
        let since = match settled {
            Some((same, since)) if same == leader => since,
            Some(_) | None => Instant::now(),
        };
        settled = Some((leader, since));
        let others = poll_voters(&handle, &peers, &status, &mut received).await;
        let full = quorum_lacks_space(status.node, &status.membership.voter_sets, &others);
        match (handle.note_others_full(full), full) {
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
        // The voter with the best disk may not reach all the others.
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

    /// The quickest sync of a second, if there was one.
    fn ms(fastest: impl Into<Option<u64>>) -> Option<Duration> {
        fastest.into().map(Duration::from_millis)
    }

    fn id(n: u64) -> NodeId {
        NodeId::new(n).unwrap()
    }

    fn disk(takes_data: bool, sync: Option<Duration>) -> DiskReport {
        DiskReport { takes_data, sync }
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
        assert!(lacks_space(DiskReports::from([(id(2), full)])), "the third does not answer");
        assert!(!lacks_space(DiskReports::new()), "whoever does not answer is not full");
        let joint: [BTreeSet<NodeId>; 2] = [[id(1), id(2), id(3)].into(), [id(1), id(2)].into()];
        assert!(quorum_lacks_space(id(1), &joint, &DiskReports::from([(id(2), full), (id(3), free)])));
    }
}
