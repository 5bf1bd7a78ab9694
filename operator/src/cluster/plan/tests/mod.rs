//! The plan in a [`World`] of its own: walk-throughs with every step, what holds say, all small cases, and random lives.

mod holds;
mod lives;
mod small_cases;
mod walks;

use crate::cluster::plan::model::World;
use crate::cluster::plan::{Decision, Guard, Hold, Situation, plan, proposed};

/// The guards that hold something back.
fn guards(decision: &Decision) -> Vec<Guard> {
    match decision {
        Decision::Hold(Hold { reasons, .. }) => reasons.iter().map(|blocked| blocked.guard).collect(),
        Decision::Step(step) => panic!("{step:?} is not held back"),
        Decision::Done => panic!("there is nothing to do"),
    }
}

#[test]
fn a_stateful_set_that_no_cluster_made_is_never_touched() {
    let mut world = World::founded(3);
    world.change_template("b");
    for adopts in [false, true] {
        world.desired.storage.adopt_existing = adopts;
        let mut observed = world.observe();
        observed.stateful_set.as_mut().unwrap().cluster_uid = None;
        assert_eq!(guards(&plan(&world.desired, &observed, world.now).decision), [Guard::ForeignData]);
    }
}

#[test]
fn a_plan_that_asks_no_invariant_costs_the_quorum_and_the_world_notices() {
    let mut world = World::founded(3);
    world.change_template("b");
    for _ in 0..10 {
        let observed = world.observe();
        let proposal = proposed(&Situation::new(&world.desired, &observed, world.now));
        if let Decision::Step(step) = proposal.decision {
            world.act(&step);
        }
        world.tick();
    }
    assert!(
        world.violations.iter().any(|violation| violation == "DeletePod cost the quorum"),
        "{}",
        world.account()
    );
}

#[test]
fn a_cluster_that_is_begun_anew_loses_what_was_acknowledged_and_the_world_notices() {
    let mut world = World::founded(3);
    for slot in 0..3 {
        world.empty_disk(slot);
    }
    world.tick();
    world.begin_cluster(0, "another");
    world.tick();
    for expected in ["a second cluster was begun", "the acknowledged write"] {
        assert!(
            world.violations.iter().any(|violation| violation.starts_with(expected)),
            "{}",
            world.account()
        );
    }
}
