//! Decides whether the leader gives way and whether a node leaves the Service, from the conditions of all members.
//!
//! Keepalives need a leader but no disk, and an election needs several syncs of a quorum. So a fault alone decides nothing:
//! something changes only if other members would serve clients better.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_core::NodeId;

/// With syncs up to this long, an election fits into the usual timeouts.
pub(super) const FAST_SYNC_MAX: Duration = Duration::from_millis(250);
/// With longer syncs, an election would cost holders their locks, so no leader that runs is replaced.
const VOTE_SYNC_MAX: Duration = Duration::from_millis(1_100);
/// Between those two, the leader's sync must take this many times as long as that of the voters.
const STALL_FACTOR: u32 = 10;
/// The factor by which the voters must be faster than a leader that is only slow.
const SPEEDUP_MIN: u32 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Impairment {
    /// It leads, and has had no sync faster than this for several seconds.
    Slow(Duration),
    /// Its own disk or state machine makes no progress.
    Stalled,
    /// It waits in vain for another member's entries or acknowledgements.
    Starved,
    /// It leads and sends heartbeats, but accepts no calls.
    Unreachable,
}

/// The condition of a member that is not absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Condition {
    pub(super) impairment: Option<Impairment>,
    /// The time that its next sync is expected to take.
    pub(super) sync: Duration,
    pub(super) has_space: bool,
}

pub(super) type Conditions = BTreeMap<NodeId, Condition>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    /// The voters to which the leader should give way, the best first. It stays if there are none.
    pub(super) successors: Vec<NodeId>,
    /// Whether this node should send its clients to others.
    pub(super) leaves_service: bool,
    /// The time in which a quorum can save its votes; zero without a quorum.
    pub(super) vote_time: Duration,
    /// Whether full voters prevent a quorum, even if the leader has space.
    pub(super) quorum_lacks_space: bool,
}

/// Returns the verdict of the member `this`.
pub(super) fn judge(
    this: NodeId,
    leader: Option<NodeId>,
    voter_sets: &[BTreeSet<NodeId>],
    members: &Conditions,
) -> Verdict {
    use Impairment::{Slow, Stalled, Starved, Unreachable};

    let voters = || members.iter().filter(|(node, _)| voter_sets.iter().any(|set| set.contains(node)));
    let is_quorum = |counts: &dyn Fn(NodeId, &Condition) -> bool| {
        voter_sets.iter().all(|set| {
            set.len() / 2
                < voters().filter(|(node, member)| set.contains(node) && counts(**node, member)).count()
        })
    };

    // The longest sync of a voter that is worth an election, and whether the successor needs space.
    let demands = leader.and_then(|leader| members.get(&leader)).and_then(|leader| match leader.impairment {
        Some(Stalled | Starved | Unreachable) => {
            Some(((leader.sync / STALL_FACTOR).clamp(FAST_SYNC_MAX, VOTE_SYNC_MAX), false))
        }
        _ if !leader.has_space => Some((FAST_SYNC_MAX, true)),
        Some(Slow(fastest)) => Some((FAST_SYNC_MAX.min(fastest / SPEEDUP_MIN), true)),
        None => None,
    });
    let mut successors = Vec::new();
    if let Some((sync_max, needs_space)) = demands {
        let votes_in_time =
            |member: &Condition| matches!(member.impairment, None | Some(Starved)) && member.sync <= sync_max;
        if is_quorum(&|_, member| votes_in_time(member)) {
            let fit =
                voters().filter(|(_, member)| votes_in_time(member) && (member.has_space || !needs_space));
            successors.extend(fit.map(|(node, _)| *node).filter(|node| Some(*node) != leader));
            successors.sort_by_key(|node| members[node].sync);
        }
    }

    let mut unimpaired = voters().map(|(_, member)| member).filter(|member| member.impairment.is_none());
    let leaves_service = match members.get(&this).and_then(|own| own.impairment) {
        // While it leads, the others would only forward to it.
        Some(Stalled | Starved) if leader == Some(this) => !successors.is_empty(),
        Some(Stalled) => unimpaired.any(|member| member.sync <= VOTE_SYNC_MAX),
        Some(Starved) => unimpaired.next().is_some(),
        Some(Slow(_) | Unreachable) | None => false,
    };

    let times = voters().map(|(_, member)| member.sync);
    Verdict {
        successors,
        leaves_service,
        vote_time: times
            .filter(|time| is_quorum(&|_, member| member.sync <= *time))
            .min()
            .unwrap_or_default(),
        quorum_lacks_space: voters().any(|(node, member)| Some(*node) != leader && !member.has_space)
            && !is_quorum(&|node, member| Some(node) == leader || member.has_space),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum Disk {
        Fast,
        Slow,
        Hung,
        Full,
        Absent,
    }
    use Disk::{Absent, Fast, Full, Hung, Slow};

    fn id(index: usize) -> NodeId {
        NodeId::new(index as u64 + 1).unwrap()
    }

    fn condition(impairment: Option<Impairment>, sync_ms: u64) -> Condition {
        Condition { impairment, sync: Duration::from_millis(sync_ms), has_space: true }
    }

    /// The first member leads.
    fn conditions(disks: &[Disk]) -> Conditions {
        let of = |(index, disk): (usize, &Disk)| {
            let member = match disk {
                Fast => condition(None, 2),
                Slow => {
                    condition((index == 0).then_some(Impairment::Slow(Duration::from_millis(1_500))), 1_500)
                }
                Hung => condition(Some(Impairment::Stalled), 60_000),
                Full => Condition { has_space: false, ..condition(None, 2) },
                Absent => return None,
            };
            Some((id(index), member))
        };
        disks.iter().enumerate().filter_map(of).collect()
    }

    fn verdict(this: usize, voters: usize, members: &Conditions) -> Verdict {
        judge(id(this), Some(id(0)), &[(0..voters).map(id).collect()], members)
    }

    #[test]
    fn in_every_combination_something_changes_exactly_if_that_helps() {
        for (size, number) in
            (1..=5).flat_map(|size| (0..5_usize.pow(size)).map(move |number| (size, number)))
        {
            let disks: Vec<_> =
                (0..size).map(|at| [Fast, Slow, Hung, Full, Absent][number / 5_usize.pow(at) % 5]).collect();
            let size = disks.len();
            let members = conditions(&disks);
            let having =
                |wanted: &[Disk]| (0..size).filter(|at| wanted.contains(&disks[*at])).collect::<Vec<_>>();
            let can_elect = size / 2 < having(&[Fast, Full]).len();
            let successors = match disks[0] {
                Hung if can_elect => having(&[Fast, Full]),
                Slow | Full if can_elect => having(&[Fast]),
                Fast | Slow | Hung | Full | Absent => Vec::new(),
            };
            let present = having(&[Fast, Slow, Hung, Full]);
            for &this in &present {
                let found = verdict(this, size, &members);
                assert_eq!(
                    found.successors,
                    successors.iter().copied().map(id).collect::<Vec<_>>(),
                    "{disks:?}"
                );
                let has_better = if this == 0 { can_elect } else { !having(&[Fast, Full]).is_empty() };
                assert_eq!(found.leaves_service, disks[this] == Hung && has_better, "{this} of {disks:?}");
                assert_eq!(
                    FAST_SYNC_MAX < found.vote_time,
                    !can_elect && size / 2 < present.len(),
                    "{disks:?}"
                );
            }
            let stays = |this: &usize| !verdict(*this, size, &members).leaves_service;
            assert!(present.is_empty() || present.iter().any(stays), "{disks:?} empties the Service");
        }
    }

    #[test]
    fn the_voters_must_be_much_faster_than_the_leader() {
        let slow = Impairment::Slow(Duration::from_millis(400));
        for (impairment, leader_ms, others_ms, gives_way) in [
            (slow, 400, 100, true),
            (slow, 400, 101, false),
            (Impairment::Stalled, 3_500, 1_000, false),
            (Impairment::Stalled, 10_000, 1_000, true),
            (Impairment::Starved, 2, 2, true),
            (Impairment::Starved, 2, 2_000, false),
            (Impairment::Unreachable, 0, 2, true),
            (Impairment::Unreachable, 0, 2_000, false),
        ] {
            let other = condition(None, others_ms);
            let members =
                [(id(0), condition(Some(impairment), leader_ms)), (id(1), other), (id(2), other)].into();
            assert_eq!(!verdict(1, 3, &members).successors.is_empty(), gives_way, "{members:?}");
        }
    }

    #[test]
    fn only_voters_count_and_each_set_of_them_needs_a_quorum() {
        let lacks_space = |disks: &[Disk]| verdict(0, 3, &conditions(disks)).quorum_lacks_space;
        assert!(!lacks_space(&[Fast, Full, Fast]) && !lacks_space(&[Fast, Absent, Absent]));
        assert!(lacks_space(&[Fast, Full, Full, Fast]) && lacks_space(&[Fast, Full, Absent]));
        assert_eq!(verdict(0, 3, &conditions(&[Hung, Hung, Fast, Fast])).successors, []);
        let joint = |disks: &[Disk]| {
            judge(id(0), Some(id(0)), &[3, 2].map(|size| (0..size).map(id).collect()), &conditions(disks))
        };
        assert!(joint(&[Fast, Full, Fast]).quorum_lacks_space);
        assert_eq!(joint(&[Hung, Fast, Fast]).successors, []);
    }
}
