//! Tests of the membership rules: an example of each, all small clusters against a naive model, and
//! random cluster histories.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::{CAUGHT_UP_LAG_MAX, Members, Step, StepRefusal, permit, successors};
use crate::NodeId;
use crate::domain::tests::property;

fn id(n: u64) -> NodeId {
    NodeId::new(n).unwrap()
}

/// Leader 1, voters 1 to `voters`, everybody live and caught up.
fn cluster(voters: u64, learners: u64) -> Members {
    let nodes: BTreeSet<NodeId> = (1..=voters + learners).map(id).collect();
    Members {
        leader: id(1),
        voter_sets: vec![(1..=voters).map(id).collect()],
        matched: nodes.iter().map(|node| (*node, 5_000)).collect(),
        live: nodes.clone(),
        nodes,
        observers: BTreeSet::new(),
        committed: true,
        removed: BTreeSet::new(),
        last_index: 5_000,
    }
}

#[test]
fn nothing_is_permitted_while_a_change_is_under_way() {
    let mut joint = cluster(3, 1);
    joint.voter_sets.push(BTreeSet::from([id(1)]));
    let mut uncommitted = cluster(3, 1);
    uncommitted.committed = false;
    for members in [joint, uncommitted] {
        for step in
            [Step::AddLearner(id(9)), Step::Promote(id(4)), Step::Remove(id(2)), Step::Transfer(id(2))]
        {
            assert_eq!(permit(step, &members), Err(StepRefusal::ChangeInFlight));
        }
    }
}

#[test]
fn a_learner_is_promoted_only_when_it_has_the_log_and_answers() {
    let mut members = cluster(2, 1);
    assert_eq!(permit(Step::Promote(id(3)), &members), Ok(()));
    members.matched.insert(id(3), 3_999);
    let lags = StepRefusal::NotCaughtUp { node: id(3), lag: 1_001 };
    assert_eq!(permit(Step::Promote(id(3)), &members), Err(lags));
    members.matched.insert(id(3), 5_000);
    members.live.remove(&id(3));
    let is_silent = StepRefusal::NotCaughtUp { node: id(3), lag: 0 };
    assert_eq!(permit(Step::Promote(id(3)), &members), Err(is_silent));
    assert_eq!(permit(Step::Promote(id(8)), &members), Err(StepRefusal::NotMember(id(8))));
}

#[test]
fn an_observer_is_never_promoted_and_never_leads() {
    let mut members = cluster(1, 1);
    members.observers.insert(id(2));
    assert_eq!(permit(Step::Promote(id(2)), &members), Err(StepRefusal::Observer(id(2))));
    assert_eq!(permit(Step::Transfer(id(2)), &members), Err(StepRefusal::NotVoter(id(2))));
    assert_eq!(permit(Step::Remove(id(2)), &members), Ok(()));
}

#[test]
fn a_removal_that_the_remaining_voters_could_not_carry_is_refused() {
    let mut members = cluster(3, 0);
    members.live.remove(&id(3));
    assert_eq!(permit(Step::Remove(id(3)), &members), Ok(()), "the dead one may go");
    let refusal = StepRefusal::WouldLoseQuorum { ready: 1, voters: 2, needed: 2 };
    assert_eq!(permit(Step::Remove(id(2)), &members), Err(refusal.clone()), "a live one may not");
    // A voter that responds but lags commits no more than a dead one.
    members.live.insert(id(3));
    assert_eq!(permit(Step::Remove(id(2)), &members), Ok(()));
    members.matched.insert(id(3), 3_999);
    assert_eq!(permit(Step::Remove(id(2)), &members), Err(refusal));
    assert_eq!(permit(Step::Remove(id(3)), &members), Ok(()), "the one that lags may go");
    assert_eq!(permit(Step::Remove(id(1)), &cluster(1, 1)), Err(StepRefusal::LastVoter));
    assert_eq!(permit(Step::Remove(id(2)), &cluster(1, 1)), Ok(()), "a learner may");
}

#[test]
fn a_dead_half_cannot_be_removed_by_the_other_half() {
    let mut members = cluster(2, 0);
    members.live.remove(&id(2));
    let refusal = StepRefusal::NoQuorum { live: 1, voters: 2, needed: 2 };
    assert_eq!(permit(Step::Remove(id(2)), &members), Err(refusal));
}

#[test]
fn a_removed_id_never_comes_back() {
    let mut members = cluster(1, 0);
    members.removed.insert(id(7));
    assert_eq!(permit(Step::AddLearner(id(7)), &members), Err(StepRefusal::Removed(id(7))));
}

#[test]
fn the_successor_is_the_live_voter_with_the_longest_log() {
    let mut members = cluster(5, 1);
    members.matched.insert(id(2), 4_990);
    members.matched.insert(id(4), 3_000);
    members.live.remove(&id(3));
    assert_eq!(successors(&members), [id(5), id(2)]);
    assert_eq!(permit(Step::Transfer(id(6)), &members), Err(StepRefusal::NotVoter(id(6))));
    assert!(successors(&cluster(1, 3)).is_empty());
}

/// Whether some majority of the voters consists of these nodes alone, found by looking at every set of them.
fn decides(voters: &BTreeSet<NodeId>, nodes: &BTreeSet<NodeId>) -> bool {
    let voters: Vec<&NodeId> = voters.iter().collect();
    (0_u32..1 << voters.len()).any(|chosen| {
        let group: Vec<_> = (0..voters.len()).filter(|at| chosen & (1 << at) != 0).collect();
        voters.len() < 2 * group.len() && group.iter().all(|at| nodes.contains(voters[*at]))
    })
}

/// Returns the members that respond and are caught up.
fn ready(members: &Members) -> BTreeSet<NodeId> {
    let has_log = |node: &NodeId| members.last_index <= members.matched[node] + CAUGHT_UP_LAG_MAX;
    let others = members.live.iter().copied().filter(|node| members.nodes.contains(node) && has_log(node));
    others.chain([members.leader]).collect()
}

/// Returns all reasons to reject a step in a stable cluster, each checked independently.
fn objections(step: Step, members: &Members) -> Vec<StepRefusal> {
    let voters = &members.voter_sets[0];
    let live: BTreeSet<NodeId> = members.live.iter().copied().chain([members.leader]).collect();
    let (Step::AddLearner(node) | Step::Promote(node) | Step::Remove(node) | Step::Transfer(node)) = step;
    let mut found = Vec::new();
    if let Step::AddLearner(_) = step {
        found.extend(members.removed.contains(&node).then_some(StepRefusal::Removed(node)));
        return found;
    }
    if !members.nodes.contains(&node) {
        return vec![StepRefusal::NotMember(node)];
    }
    let matched = if node == members.leader { members.last_index } else { members.matched[&node] };
    let lag = members.last_index - matched;
    let ready = ready(members);
    let lags = !ready.contains(&node);
    let mut after = voters.clone();
    match step {
        Step::AddLearner(_) => {}
        Step::Transfer(_) => {
            found.extend((!voters.contains(&node)).then_some(StepRefusal::NotVoter(node)));
            found.extend(lags.then_some(StepRefusal::NotCaughtUp { node, lag }));
        }
        Step::Promote(_) if after.insert(node) => {
            found.extend(members.observers.contains(&node).then_some(StepRefusal::Observer(node)));
            found.extend(lags.then_some(StepRefusal::NotCaughtUp { node, lag }));
        }
        Step::Remove(_) if after.remove(&node) && after.is_empty() => return vec![StepRefusal::LastVoter],
        Step::Promote(_) | Step::Remove(_) => {}
    }
    if after != *voters {
        let count = |voters: &BTreeSet<NodeId>, nodes: &BTreeSet<NodeId>| {
            (voters.intersection(nodes).count(), voters.len(), (voters.len() + 2) / 2)
        };
        if !decides(voters, &live) {
            let (live, voters, needed) = count(voters, &live);
            found.push(StepRefusal::NoQuorum { live, voters, needed });
        }
        if !decides(&after, &ready) {
            let (ready, voters, needed) = count(&after, &ready);
            found.push(StepRefusal::WouldLoseQuorum { ready, voters, needed });
        }
    }
    found
}

/// Checks that a step is permitted exactly if there is no reason against it, and that a rejection
/// gives a true reason.
fn judge(step: Step, members: &Members) -> bool {
    let objections = objections(step, members);
    match permit(step, members) {
        Ok(()) => assert!(objections.is_empty(), "{step:?} of {members:?}: {objections:?}"),
        Err(refusal) => {
            assert!(objections.contains(&refusal), "{step:?} of {members:?}: {refusal:?}, {objections:?}");
        }
    }
    objections.is_empty()
}

fn steps(node: NodeId) -> [Step; 4] {
    [Step::AddLearner(node), Step::Promote(node), Step::Remove(node), Step::Transfer(node)]
}

/// The states of a node: not a member, removed, or a learner, observer or voter that is live or
/// not, and caught up or not.
const NODE_STATES: usize = 14;

fn set_state(members: &mut Members, node: NodeId, state: usize) {
    if state < 2 {
        members.removed.extend((state == 1).then_some(node));
        return;
    }
    let part = (state - 2) / 4;
    let live = state & 1 != 0;
    let caught_up = state & 2 != 0;
    members.nodes.insert(node);
    match part {
        0 => {}
        1 => drop(members.observers.insert(node)),
        _ => drop(members.voter_sets[0].insert(node)),
    }
    members.live.extend(live.then_some(node));
    members.matched.insert(node, if caught_up { members.last_index } else { 0 });
}

#[test]
fn every_step_of_every_small_cluster_is_judged_as_a_naive_model_judges_it() {
    let mut permitted = 0;
    let mut refused = 0;
    for number in 0..NODE_STATES.pow(3) {
        let mut members = cluster(1, 0);
        for (node, place) in [(2, 1), (3, NODE_STATES), (4, NODE_STATES * NODE_STATES)] {
            set_state(&mut members, id(node), number / place % NODE_STATES);
        }
        for step in (1..=5).flat_map(|node| steps(id(node))) {
            if judge(step, &members) {
                permitted += 1;
            } else {
                refused += 1;
            }
        }
    }
    assert_eq!(permitted + refused, 14 * 14 * 14 * 20);
    assert!(permitted > 10_000 && refused > 10_000, "{permitted} permitted, {refused} refused");
}

/// A cluster whose nodes stop, return and lag at random.
struct RandomCluster {
    members: Members,
    /// The processes that run.
    up: BTreeSet<NodeId>,
}

impl RandomCluster {
    fn new() -> Self {
        Self { members: cluster(1, 0), up: (1..=NODES).map(id).collect() }
    }

    /// Returns whether there is a leader. One that lost its quorum still receives requests, and
    /// must reject them.
    fn elects(&mut self) -> bool {
        let voters = &self.members.voter_sets[0];
        if !self.up.contains(&self.members.leader) && decides(voters, &self.up) {
            let live = voters.intersection(&self.up).next();
            self.members.leader = *live.expect("a majority is somebody");
        }
        self.up.contains(&self.members.leader)
    }

    /// Tries a step, and carries it out if it is permitted.
    fn attempt(&mut self, step: Step) {
        if !self.elects() {
            return;
        }
        self.members.live = self.up.clone();
        let before = self.members.voter_sets[0].clone();
        if !judge(step, &self.members) {
            return;
        }
        match step {
            Step::AddLearner(node) => {
                // Every third id is one that never votes.
                let observes = self.members.nodes.insert(node) && node.as_u64().is_multiple_of(3);
                self.members.observers.extend(observes.then_some(node));
                self.members.matched.entry(node).or_default();
            }
            Step::Promote(node) => drop(self.members.voter_sets[0].insert(node)),
            Step::Transfer(node) => self.members.leader = node,
            Step::Remove(node) => {
                if node == self.members.leader {
                    // The leader transfers leadership first, and stays while no voter can take
                    // over.
                    let Some(next) = successors(&self.members).first().copied() else { return };
                    self.members.leader = next;
                }
                self.members.voter_sets[0].remove(&node);
                self.members.nodes.remove(&node);
                self.members.observers.remove(&node);
                self.members.removed.insert(node);
            }
        }
        let after = &self.members.voter_sets[0];
        if before != *after {
            assert_eq!(before.symmetric_difference(after).count(), 1, "one voter at a time");
            assert!(decides(&before, &self.up), "{step:?} could not be committed by {before:?}");
            let ready = ready(&self.members);
            assert!(decides(after, &ready), "{step:?} left {after:?} without a majority of {ready:?}");
        }
        assert!(after.is_disjoint(&self.members.observers), "an observer votes");
        assert!(self.members.nodes.is_disjoint(&self.members.removed), "a removed node came back");
    }
}

/// Number of nodes in a random history.
const NODES: u64 = 7;

proptest! {
    #![proptest_config(property(400))]

    #[test]
    fn no_life_of_a_cluster_has_a_step_that_costs_it_its_majority(
        actions in proptest::collection::vec((0_usize..10, 1..=NODES), 0..120),
    ) {
        let mut random_cluster = RandomCluster::new();
        for (action, node) in actions {
            let node = id(node);
            match action {
                0 => drop(random_cluster.up.remove(&node)),
                1 | 2 => drop(random_cluster.up.insert(node)),
                3 => {
                    random_cluster.members.last_index += CAUGHT_UP_LAG_MAX + 1;
                    let leader = random_cluster.members.leader;
                    random_cluster.members.matched.insert(leader, random_cluster.members.last_index);
                }
                4 | 5 => {
                    let last = random_cluster.members.last_index;
                    if let Some(matched) = random_cluster.members.matched.get_mut(&node) {
                        *matched = last;
                    }
                }
                step => random_cluster.attempt(steps(node)[step - 6]),
            }
        }
    }
}
