//! Each verdict, and what is not enough for it.

use holdfast_crds::cluster::MemberState;
use jiff::SignedDuration;

use super::{MemberEvidence, assess};
use crate::cluster::observed::{LastEnd, Observed, Slot, VolumeState};
use crate::cluster::plan::model::World;

fn of(world: &World, observed: &Observed, slot: u32) -> MemberEvidence {
    let members = assess(&world.desired, observed, world.now);
    members.into_iter().find(|member| member.slot == Some(Slot(slot))).unwrap()
}

fn state(world: &World, observed: &Observed, slot: u32) -> MemberState {
    of(world, observed, slot).state
}

fn silence(observed: &mut Observed, slot: u32) {
    observed.slots.get_mut(&Slot(slot)).unwrap().answer = None;
}

#[test]
fn a_member_that_the_leader_hears_is_alive_though_the_operator_does_not_reach_it() {
    let world = World::founded(3);
    let mut observed = world.observe();
    silence(&mut observed, 2);
    assert_eq!(state(&world, &observed, 2), MemberState::Alive);
}

#[test]
fn a_member_is_down_when_most_of_all_other_voters_miss_it_and_not_of_those_that_can_be_asked() {
    let mut world = World::founded(5);
    world.machines[4] = Some(world.now);
    let mut observed = world.observe();
    assert_eq!(state(&world, &observed, 4), MemberState::Down);
    silence(&mut observed, 3);
    assert_eq!(state(&world, &observed, 4), MemberState::Down);
    silence(&mut observed, 2);
    assert_eq!(state(&world, &observed, 4), MemberState::Suspect);
}

#[test]
fn nobody_knows_how_members_do_that_have_no_leader() {
    let mut world = World::founded(3);
    for machine in [0, 1] {
        world.machines[machine] = Some(world.now);
    }
    let observed = world.observe();
    assert_eq!(state(&world, &observed, 0), MemberState::Unknown);
    assert_eq!(state(&world, &observed, 2), MemberState::Suspect);
}

#[test]
fn only_the_words_of_the_node_itself_prove_that_its_data_is_damaged() {
    let mut world = World::founded(3);
    world.damage_disk(1);
    let mut observed = world.observe();
    assert_eq!(state(&world, &observed, 1), MemberState::DataLost);
    let end = observed.slots[&Slot(1)].pod.as_ref().unwrap().last_end.clone().unwrap();
    for other in [
        LastEnd { ending: None, ..end.clone() },
        LastEnd { exit_code: 22, ending: Some("disk-full".to_owned()), ..end.clone() },
        LastEnd { exit_code: 137, ending: None, message: "OOMKilled".to_owned(), ..end },
    ] {
        let pod = observed.slots.get_mut(&Slot(1)).unwrap().pod.as_mut().unwrap();
        pod.last_end = Some(other);
        assert_eq!(state(&world, &observed, 1), MemberState::Down);
    }
}

#[test]
fn last_words_say_nothing_of_data_with_which_the_node_was_ready_again() {
    let mut world = World::founded(3);
    world.damage_disk(1);
    let mut observed = world.observe();
    assert_eq!(state(&world, &observed, 1), MemberState::DataLost);
    let pod = observed.slots.get_mut(&Slot(1)).unwrap().pod.as_mut().unwrap();
    pod.waiting_reason = None;
    pod.has_been_ready = true;
    let member = of(&world, &observed, 1);
    assert_eq!((member.state, member.reason.as_str()), (MemberState::Down, "pod is not ready"));
}

#[test]
fn a_volume_on_a_machine_that_left_is_lost_after_the_grace_period() {
    let mut world = World::founded(3);
    world.machines[2] = Some(world.now);
    let is_gone = |observed: &mut Observed| {
        let claim = observed.slots.get_mut(&Slot(2)).unwrap().claim.as_mut().unwrap();
        claim.volume = VolumeState::OnGoneMachine("machine-2".to_owned());
    };
    let since = world.now;
    world.remember_members();
    for (seconds, expected) in
        [(59, MemberState::Down), (1, MemberState::DataLost), (600, MemberState::DataLost)]
    {
        world.now += SignedDuration::from_secs(seconds);
        let mut observed = world.observe();
        is_gone(&mut observed);
        let member = of(&world, &observed, 2);
        assert_eq!((member.state, member.since), (expected, since));
    }
}

#[test]
fn a_member_whose_slot_has_another_node_has_lost_its_data() {
    let mut world = World::founded(3);
    world.empty_disk(1);
    world.start_pods();
    let members = assess(&world.desired, &world.observe(), world.now);
    let told: Vec<_> =
        members.iter().map(|member| (member.slot, member.role.is_some(), member.state)).collect();
    let (alive, lost) = (MemberState::Alive, MemberState::DataLost);
    let expected = [
        (Some(Slot(0)), true, alive),
        (Some(Slot(1)), false, alive),
        (Some(Slot(2)), true, alive),
        (None, true, lost),
    ];
    assert_eq!(told, expected);
}
