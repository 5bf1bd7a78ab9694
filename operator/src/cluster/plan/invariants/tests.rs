//! Steps that nobody should take, each with the invariant that it breaks.

use holdfast_api::cluster::NodeId;

use super::{Broken, check};
use crate::cluster::observed::Slot;
use crate::cluster::plan::model::{Reach, World};
use crate::cluster::plan::{Decision, DeletionWay, PodReason, Step};

fn node(world: &World, slot: u32) -> NodeId {
    world.claims[&slot].disk.node.unwrap()
}

fn membership_log_id(world: &World) -> String {
    world.membership().unwrap().log_id.clone()
}

fn delete_pod(world: &World, slot: u32) -> Step {
    let (way, reason) = (DeletionWay::Evict, PodReason::Outdated);
    Step::DeletePod { slot: Slot(slot), pod_uid: world.pods[&slot].uid.clone(), way, reason }
}

fn judged(world: &World, step: &Step) -> Result<(), Broken> {
    check(step, &world.desired, &world.observe(), world.now)
}

#[test]
fn a_voter_that_is_well_and_wanted_stays() {
    let world = World::founded(3);
    let step = Step::RemoveMember { node: node(&world, 1), membership_log_id: membership_log_id(&world) };
    assert_eq!(judged(&world, &step), Err(Broken::StillNeeded("prod-1".to_owned())));
}

#[test]
fn a_leader_is_not_stopped() {
    let mut world = World::founded(3);
    world.change_template("b");
    assert_eq!(judged(&world, &delete_pod(&world, 0)), Err(Broken::Leads("prod-0".to_owned())));
    assert_eq!(judged(&world, &delete_pod(&world, 1)), Ok(()));
}

#[test]
fn a_second_voter_is_not_stopped() {
    let mut world = World::founded(5);
    world.change_template("b");
    world.pods.get_mut(&1).unwrap().is_deleting = true;
    assert!(matches!(judged(&world, &delete_pod(&world, 2)), Err(Broken::NotWell(_))));
}

#[test]
fn the_data_of_a_member_that_may_come_back_is_kept() {
    let mut world = World::founded(3);
    let step = |world: &World| {
        let claim_uid = world.claims[&2].uid.clone();
        Step::DeleteClaim { slot: Slot(2), claim_uid, keeps_volume: false }
    };
    assert!(matches!(judged(&world, &step(&world)), Err(Broken::NotLost { .. })));
    world.machines[2] = Some(world.now);
    world.pass(1_000);
    assert!(matches!(judged(&world, &step(&world)), Err(Broken::NotLost { .. })));
}

#[test]
fn no_member_loses_its_pod_to_another_number_of_them() {
    let world = World::founded(3);
    let stateful_set_uid = world.set.as_ref().unwrap().uid.clone();
    let step = Step::SetReplicas { stateful_set_uid, from: 3, to: 1 };
    assert_eq!(judged(&world, &step), Err(Broken::MemberWithoutPod { held: 3 }));
}

#[test]
fn a_second_node_votes_only_when_a_third_is_ready() {
    let mut world = World::founded(1);
    world.resize(3);
    while !world.steps.iter().any(|step| step == "AddMember pod prod-1") {
        world.pass(1);
    }
    let step = Step::Promote { node: node(&world, 1), membership_log_id: membership_log_id(&world) };
    assert_eq!(judged(&world, &step), Err(Broken::OneOfTwo));
}

#[test]
fn no_cluster_is_begun_beside_another() {
    let mut world = World::founded(3);
    world.empty_disk(1);
    world.tick();
    let step = Step::Bootstrap { slot: Slot(1), node: node(&world, 1), cluster_id: "another".to_owned() };
    assert_eq!(judged(&world, &step), Err(Broken::NotGranted));
}

#[test]
fn a_step_that_was_chosen_for_another_world_is_refused() {
    let mut world = World::founded(3);
    world.change_template("b");
    world.pass(1);
    let Decision::Step(step) = world.look(Reach::WritesDown) else { panic!("there is a pod to replace") };
    assert_eq!(judged(&world, &step), Ok(()));
    let mut changed = world.clone();
    changed.pods.get_mut(&1).unwrap().is_deleting = true;
    assert!(matches!(judged(&changed, &step), Err(Broken::NotWell(_))));
    let mut reverted = world.clone();
    reverted.change_template("a");
    assert_eq!(judged(&reverted, &step), Err(Broken::Stale));
    let mut paused = world.clone();
    paused.desired.is_paused = true;
    assert_eq!(judged(&paused, &step), Err(Broken::Paused));
    world.take(&step);
    assert_eq!(judged(&world, &step), Err(Broken::Stale));
}
