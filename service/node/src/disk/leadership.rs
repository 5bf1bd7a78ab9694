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
const SECONDS: usize = 5;
/// After so many seconds without any, the ones before say nothing.
const IDLE_SECONDS_MAX: usize = 10;
/// Another disk is worth a change when it is so many times as quick.
const QUICKER: u32 = 4;
/// How long a leadership lasts before a disk can end it, and the pause after a vain attempt.
const REST: Duration = Duration::from_secs(10);
/// A member that misses a question or two is still taken to be as it said.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);

/// The last seconds in which something was written, each by its quickest sync.
#[derive(Debug, Default)]
struct Pace {
    seconds: VecDeque<Duration>,
    idle: usize,
}

impl Pace {
    /// Notes a second, and judges the last ones: how long the quickest sync of all took, and that of the slowest second.
    /// Nothing when there are too few.
    fn note(&mut self, quickest: Option<Duration>) -> Option<(Duration, Duration)> {
        match quickest {
            Some(quickest) => {
                self.idle = 0;
                self.seconds.push_back(quickest);
                if SECONDS < self.seconds.len() {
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
        if self.seconds.len() < SECONDS {
            return None;
        }
        self.seconds.iter().min().copied().zip(self.seconds.iter().max().copied())
    }
}

/// What the other voters said of their disks.
type Reports = BTreeMap<NodeId, DiskReport>;

/// Who should lead instead, and why; nothing when nobody does better. Of the leader counts the quickest sync, of the others
/// that of their slowest second.
fn successor(own: DiskReport, others: &Reports, slow: Duration) -> Option<(NodeId, &'static str)> {
    let why = if !own.takes_data {
        "leader's disk is full"
    } else if own.sync.is_some_and(|sync| slow < sync) {
        "leader's disk is slow"
    } else {
        return None;
    };
    let is_better = |other: &DiskReport| {
        let quicker = match (own.sync, other.sync) {
            (Some(own), Some(other)) => other * QUICKER <= own,
            (None, _) | (_, None) => false,
        };
        other.takes_data && (quicker || !own.takes_data)
    };
    let better = others.iter().filter(|(_, other)| is_better(other));
    let best = better.min_by_key(|(node, other)| (other.sync.unwrap_or(Duration::MAX), **node));
    best.map(|(node, _)| (*node, why))
}

/// Whether so many voters are full that no majority could take more data, whatever room the leader has. One that does not
/// answer is not full, but nobody can count on it either.
fn no_majority_has_room(leader: NodeId, voter_sets: &[BTreeSet<NodeId>], others: &Reports) -> bool {
    voter_sets.iter().any(|voters| {
        let is_full = |voter: &&NodeId| others.get(*voter).is_some_and(|other| !other.takes_data);
        let has_room =
            |voter: &&NodeId| **voter == leader || others.get(*voter).is_some_and(|other| other.takes_data);
        voters.iter().any(|voter| is_full(&voter))
            && voters.iter().filter(has_room).count() <= voters.len() / 2
    })
}

/// Asks the other voters, and forgets what nobody has repeated for long.
async fn ask(
    handle: &Handle,
    peers: &PeerPool,
    status: &Status,
    heard: &mut BTreeMap<NodeId, (Instant, DiskReport)>,
) -> Reports {
    let mut asked = Vec::new();
    for voter in status.membership.voters().into_iter().filter(|voter| *voter != status.node) {
        if let Some(member) = status.membership.members.get(&voter) {
            asked.push(async move { (voter, handle.fetch_disk_report(peers, voter, member).await) });
        }
    }
    let now = Instant::now();
    for (voter, report) in join_all(asked).await {
        if let Some(report) = report {
            heard.insert(voter, (now, report));
        }
    }
    heard.retain(|_, (at, _)| at.elapsed() <= REPORT_AGE_MAX);
    heard.iter().map(|(voter, (_, report))| (*voter, *report)).collect()
}

/// Judges this node's disk, and while it leads, looks whether another one should. A disk is slow when a sync takes longer than
/// `slow`. Runs for the life of the node.
pub async fn transfer_on_bad_disk(handle: Handle, peers: PeerPool, slow: Duration) {
    let (syncs, mut pace) = (handle.syncs(), Pace::default());
    let mut heard = BTreeMap::new();
    // A leadership, and since when no disk has moved it.
    let mut settled: Option<(LeaderId, Instant)> = None;
    let mut looks = tokio::time::interval(PERIOD);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let judged = pace.note(syncs.take_quickest(PERIOD));
        handle.note_sync(judged.map(|(_, of_slowest_second)| of_slowest_second));
        let status = handle.status();
        let Some(leader) = status.leading else {
            heard.clear();
            handle.note_others_full(false);
            continue;
        };
        let since = match settled {
            Some((same, since)) if same == leader => since,
            Some(_) | None => Instant::now(),
        };
        settled = Some((leader, since));
        let others = ask(&handle, &peers, &status, &mut heard).await;
        let full = no_majority_has_room(status.node, &status.membership.voter_sets, &others);
        match (handle.note_others_full(full), full) {
            (false, true) => {
                tracing::warn!(
                    "too many voters have full disks to form a quorum; rejecting writes that add data"
                )
            }
            (true, false) => tracing::info!("a quorum of voters has free disk space again"),
            (true, true) | (false, false) => {}
        }
        let own = DiskReport { sync: judged.map(|(quickest, _)| quickest), ..handle.disk_report() };
        let better = if since.elapsed() < REST { None } else { successor(own, &others, slow) };
        let Some((to, why)) = better else { continue };
        tracing::warn!(%to, why, "transferring leadership");
        // The voter with the best disk may not reach all the others.
        let is_better =
            |node: &NodeId| successor(own, &Reports::from([(*node, others[node])]), slow).is_some();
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
        BTreeSet, DiskReport, Duration, IDLE_SECONDS_MAX, NodeId, Pace, Reports, no_majority_has_room,
        successor,
    };

    const SLOW: Duration = Duration::from_millis(200);

    /// The quickest sync of a second, if there was one.
    fn ms(quickest: impl Into<Option<u64>>) -> Option<Duration> {
        quickest.into().map(Duration::from_millis)
    }

    fn id(n: u64) -> NodeId {
        NodeId::new(n).unwrap()
    }

    fn disk(takes_data: bool, sync: Option<Duration>) -> DiskReport {
        DiskReport { takes_data, sync }
    }

    #[test]
    fn a_disk_is_slow_only_when_no_sync_of_some_seconds_was_quick() {
        let mut pace = Pace::default();
        let judged = [900, 800, 700, 900, 900, 5].map(|sync: u64| pace.note(ms(sync)));
        let between = |quickest: u64, slowest: u64| ms(quickest).zip(ms(slowest));
        assert_eq!(judged, [None, None, None, None, between(700, 900), between(5, 900)]);
        for _ in 0..4 {
            assert_eq!(pace.note(ms(900)), between(5, 900));
        }
        assert_eq!(pace.note(None), between(5, 900), "a second without writes says nothing");
        assert_eq!(pace.note(ms(900)), between(900, 900));
        let idle: Vec<_> = (0..IDLE_SECONDS_MAX).map(|_| pace.note(None)).collect();
        assert_eq!((idle[0], idle[IDLE_SECONDS_MAX - 1]), (between(900, 900), None));
    }

    #[test]
    fn a_slow_leader_hands_over_to_a_much_quicker_voter_only() {
        let own = disk(true, ms(400));
        let others = |b, c| Reports::from([(id(2), b), (id(3), c)]);
        let to = |others: Reports| successor(own, &others, SLOW).map(|(to, _)| to);
        assert_eq!(to(others(disk(true, ms(90)), disk(true, ms(3)))), Some(id(3)));
        assert_eq!(to(others(disk(true, ms(101)), disk(false, ms(3)))), None);
        assert_eq!(to(others(disk(true, None), disk(true, ms(300)))), None);
        let quick = disk(true, ms(200));
        assert_eq!(successor(quick, &others(disk(true, ms(1)), disk(true, ms(1))), SLOW), None);
        assert_eq!(successor(disk(true, None), &others(disk(true, ms(1)), disk(true, ms(1))), SLOW), None);
    }

    #[test]
    fn a_full_leader_hands_over_to_whoever_has_room() {
        let own = disk(false, ms(1));
        let others = Reports::from([(id(2), disk(false, ms(1))), (id(3), disk(true, None))]);
        assert_eq!(successor(own, &others, SLOW).map(|(to, _)| to), Some(id(3)));
        assert_eq!(successor(own, &Reports::from([(id(2), own)]), SLOW), None);
    }

    #[test]
    fn data_needs_room_on_a_majority_of_each_set_of_voters() {
        let (room, full) = (disk(true, None), disk(false, None));
        let voters: [BTreeSet<NodeId>; 1] = [[id(1), id(2), id(3)].into()];
        let no_room = |others: Reports| no_majority_has_room(id(1), &voters, &others);
        assert!(!no_room(Reports::from([(id(2), full), (id(3), room)])));
        assert!(no_room(Reports::from([(id(2), full), (id(3), full)])));
        assert!(no_room(Reports::from([(id(2), full)])), "the third does not answer");
        assert!(!no_room(Reports::new()), "whoever does not answer is not full");
        let joint: [BTreeSet<NodeId>; 2] = [[id(1), id(2), id(3)].into(), [id(1), id(2)].into()];
        assert!(no_majority_has_room(id(1), &joint, &Reports::from([(id(2), full), (id(3), room)])));
    }
}
