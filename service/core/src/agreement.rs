//! The consistency check: finds the members whose state differs from the others'. It is a pure
//! function of the state hashes that the members report.
//!
//! Replicas that applied the same entries are identical byte for byte. One that differs was
//! corrupted by its disk, its memory or a bug. No node knows the correct state, so the voters
//! decide: only a strict majority that agrees proves a member wrong. Any lesser disagreement proves
//! only that some member is wrong.

use std::collections::{BTreeMap, BTreeSet};

use crate::NodeId;
use crate::domain::StateHash;

pub use self::{Standing as Consistency, Testimony as HashReport};

/// A member's report of its state hashes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Testimony {
    /// Whether the member found that its rows differ from those it wrote. Its hashes then count for
    /// nothing.
    pub is_damaged: bool,
    /// The state hash after the entry at each of several log indexes.
    pub hashes: BTreeMap<u64, StateHash>,
}

/// The result of the consistency check for one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// Its state equals that of a strict majority of the voters.
    Agrees,
    /// It is damaged or differs from another member, and no strict majority decides which is right.
    Disputed,
    /// A strict majority of the voters agrees on a different state.
    Differs,
}

/// Evaluates each member at the newest log index at which a majority agrees. Members that cannot be
/// compared with any other are omitted. In a joint configuration, majorities of both the old and
/// the new voters must agree.
///
/// A member that is not proved wrong becomes disputed as soon as it differs from another such
/// member at a newer index, because the majority may just have diverged.
#[must_use]
pub fn judge(
    voter_sets: &[BTreeSet<NodeId>],
    reports: &BTreeMap<NodeId, Testimony>,
) -> BTreeMap<NodeId, Standing> {
    let indexes: BTreeSet<u64> = reports.values().flat_map(|member| member.hashes.keys().copied()).collect();
    let mut judged = BTreeMap::new();
    let mut undecided = Vec::new();
    for index in indexes.into_iter().rev() {
        let hash_at = |member: &Testimony| {
            let hash = member.hashes.get(&index)?;
            Some((!member.is_damaged).then_some(*hash))
        };
        let hashes: BTreeMap<NodeId, Option<StateHash>> =
            reports.iter().filter_map(|(node, member)| Some((*node, hash_at(member)?))).collect();
        let Some(right) = agreed(voter_sets, &hashes) else {
            undecided.push((index, hashes));
            continue;
        };
        for (node, hash) in hashes {
            let standing = if hash == Some(right) { Standing::Agrees } else { Standing::Differs };
            judged.entry(node).or_insert((index, standing));
        }
    }
    let mut standings: BTreeMap<NodeId, Standing> =
        judged.iter().map(|(node, (_, standing))| (*node, *standing)).collect();
    for (index, mut hashes) in undecided {
        hashes.retain(|node, _| !matches!(judged.get(node), Some((_, Standing::Differs))));
        let news = disputing(&hashes).filter(|node| judged.get(node).is_none_or(|(at, _)| *at < index));
        standings.extend(news.map(|node| (node, Standing::Disputed)));
    }
    standings
}

/// Returns the hash that a strict majority of every voter set reports.
fn agreed(
    voter_sets: &[BTreeSet<NodeId>],
    hashes: &BTreeMap<NodeId, Option<StateHash>>,
) -> Option<StateHash> {
    let has = |voter: &NodeId, hash: StateHash| hashes.get(voter) == Some(&Some(hash));
    let is_agreed = |hash: StateHash| {
        let by_majority = |voters: &BTreeSet<NodeId>| {
            voters.len() < 2 * voters.iter().filter(|voter| has(voter, hash)).count()
        };
        !voter_sets.is_empty() && voter_sets.iter().all(by_majority)
    };
    hashes.values().flatten().copied().find(|hash| is_agreed(*hash))
}

/// Returns the damaged members, and all others too if any two of them differ.
fn disputing(hashes: &BTreeMap<NodeId, Option<StateHash>>) -> impl Iterator<Item = NodeId> {
    let different: BTreeSet<StateHash> = hashes.values().flatten().copied().collect();
    let all = different.len() > 1;
    hashes.iter().filter(move |(_, hash)| all || hash.is_none()).map(|(node, _)| *node)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::{Standing, Testimony, judge};
    use crate::NodeId;
    use crate::domain::StateHash;

    /// A member's report at one index.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum ReportedHash {
        Nothing,
        Damaged,
        Hash(u64),
    }

    const ALL: [ReportedHash; 5] = [
        ReportedHash::Nothing,
        ReportedHash::Damaged,
        ReportedHash::Hash(1),
        ReportedHash::Hash(2),
        ReportedHash::Hash(3),
    ];

    fn node(number: usize) -> NodeId {
        NodeId::new(number as u64 + 1).unwrap()
    }

    fn nodes(numbers: impl IntoIterator<Item = usize>) -> BTreeSet<NodeId> {
        numbers.into_iter().map(node).collect()
    }

    fn testimony(reported: &[(u64, ReportedHash)]) -> Testimony {
        let mut testimony = Testimony::default();
        for (index, reported) in reported {
            let rows = match reported {
                ReportedHash::Nothing => continue,
                ReportedHash::Damaged => 9,
                ReportedHash::Hash(rows) => *rows,
            };
            testimony.is_damaged |= *reported == ReportedHash::Damaged;
            testimony.hashes.insert(*index, StateHash { rows, written: 0 });
        }
        testimony
    }

    /// Returns all assignments of `choices` to `members` members.
    fn assignments<T: Copy>(members: usize, choices: &[T]) -> Vec<Vec<T>> {
        (0..members).fold(vec![Vec::new()], |assignments, _| {
            let longer = assignments
                .iter()
                .flat_map(|assignment| choices.iter().map(move |choice| (assignment, *choice)));
            longer.map(|(assignment, choice)| [assignment.as_slice(), &[choice]].concat()).collect()
        })
    }

    /// Restates the rule independently, for one index.
    fn expected(assignment: &[ReportedHash], voters: usize, member: usize) -> Option<Standing> {
        let supporters = |hash| {
            assignment[..voters].iter().filter(|reported| **reported == ReportedHash::Hash(hash)).count()
        };
        let right = (1..=3).find(|hash| voters / 2 < supporters(*hash));
        let hashes: BTreeSet<u64> = assignment
            .iter()
            .filter_map(|reported| if let ReportedHash::Hash(hash) = reported { Some(*hash) } else { None })
            .collect();
        match (assignment[member], right) {
            (ReportedHash::Nothing, _) => None,
            (ReportedHash::Hash(hash), Some(right)) if hash == right => Some(Standing::Agrees),
            (ReportedHash::Hash(_) | ReportedHash::Damaged, Some(_)) => Some(Standing::Differs),
            (ReportedHash::Damaged, None) => Some(Standing::Disputed),
            (ReportedHash::Hash(_), None) => (hashes.len() > 1).then_some(Standing::Disputed),
        }
    }

    #[test]
    fn only_a_strict_majority_of_the_voters_proves_a_member_wrong() {
        let mut differing = 0;
        for voters in 1..=5 {
            // Add a learner.
            for assignment in assignments(voters + usize::from(voters < 5), &ALL) {
                let reports = assignment
                    .iter()
                    .enumerate()
                    .map(|(number, reported)| (node(number), testimony(&[(7, *reported)])));
                let standings = judge(&[nodes(0..voters)], &reports.collect());
                for member in 0..assignment.len() {
                    let expected = expected(&assignment, voters, member);
                    assert_eq!(standings.get(&node(member)).copied(), expected, "{member} of {assignment:?}");
                }
                let out =
                    (0..voters).filter(|voter| standings.get(&node(*voter)) == Some(&Standing::Differs));
                let out = out.count();
                assert!(2 * out < voters, "{out} of {voters} voters are out in {assignment:?}");
                differing += out;
            }
        }
        assert!(differing > 1_000);
    }

    #[test]
    fn several_indexes_never_put_half_of_the_voters_out() {
        let at_one = [ReportedHash::Nothing, ReportedHash::Hash(1), ReportedHash::Hash(2)];
        let choices = assignments(2, &at_one);
        let choices: Vec<[ReportedHash; 2]> =
            choices.iter().map(|reported| [reported[0], reported[1]]).collect();
        for voters in 1..=4 {
            for assignment in assignments(voters, &choices) {
                let reports = assignment.iter().enumerate();
                let reports =
                    reports.map(|(number, [old, new])| (node(number), testimony(&[(1, *old), (2, *new)])));
                let standings = judge(&[nodes(0..voters)], &reports.collect());
                let out = standings.values().filter(|standing| **standing == Standing::Differs).count();
                assert!(2 * out < voters, "{assignment:?}: {standings:?}");
            }
        }
    }

    #[test]
    fn the_newest_index_at_which_a_majority_agrees_decides() {
        let reports = BTreeMap::from([
            (node(0), testimony(&[(1, ReportedHash::Hash(1)), (2, ReportedHash::Hash(2))])),
            (node(1), testimony(&[(1, ReportedHash::Hash(1)), (2, ReportedHash::Hash(2))])),
            (node(2), testimony(&[(1, ReportedHash::Hash(3)), (2, ReportedHash::Hash(2))])),
            // This member lags, and is compared at its own index.
            (node(3), testimony(&[(1, ReportedHash::Hash(3))])),
        ]);
        let standings = judge(&[nodes(0..3)], &reports);
        let expected = [Standing::Agrees, Standing::Agrees, Standing::Agrees, Standing::Differs];
        assert_eq!(standings.into_values().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_majority_that_diverges_is_reported_immediately() {
        let reports = |assignments: [&[(u64, ReportedHash)]; 3]| {
            let reports =
                assignments.iter().enumerate().map(|(number, reported)| (node(number), testimony(reported)));
            judge(&[nodes(0..3)], &reports.collect()).into_values().collect::<Vec<_>>()
        };
        let together = (1, ReportedHash::Hash(1));
        let apart = [ReportedHash::Hash(1), ReportedHash::Hash(2), ReportedHash::Hash(3)]
            .map(|reported| [together, (2, reported)]);
        assert_eq!(reports([&apart[0], &apart[1], &apart[2]]), [Standing::Disputed; 3]);
        let again = apart.map(|[old, new]| [old, new, (3, ReportedHash::Hash(1))]);
        assert_eq!(reports([&again[0], &again[1], &again[2]]), [Standing::Agrees; 3]);
        // A member that is proved wrong cannot dispute the others, even though one of them has not
        // reported yet.
        let wrong = [(1, ReportedHash::Hash(2)), (2, ReportedHash::Hash(2))];
        let expected = [Standing::Agrees, Standing::Agrees, Standing::Differs];
        assert_eq!(reports([&[together, (2, ReportedHash::Hash(3))], &[together], &wrong]), expected);
    }

    #[test]
    fn both_halves_of_a_change_of_voters_must_agree() {
        let reported = [
            ReportedHash::Hash(1),
            ReportedHash::Hash(1),
            ReportedHash::Hash(2),
            ReportedHash::Hash(2),
            ReportedHash::Hash(2),
        ];
        let reports = reported
            .iter()
            .enumerate()
            .map(|(number, reported)| (node(number), testimony(&[(7, *reported)])));
        let reports: BTreeMap<NodeId, Testimony> = reports.collect();
        let standing = |voter_sets: &[BTreeSet<NodeId>]| judge(voter_sets, &reports).get(&node(2)).copied();
        assert_eq!(standing(&[nodes(0..3)]), Some(Standing::Differs));
        assert_eq!(standing(&[nodes(0..3), nodes(0..5)]), Some(Standing::Disputed));
        assert_eq!(standing(&[nodes(0..3), nodes(0..2)]), Some(Standing::Differs));
        assert_eq!(standing(&[]), Some(Standing::Disputed));
    }
}
