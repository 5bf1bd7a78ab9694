//! Tests each member state, and the evidence that is not enough for it.

use holdfast_crds::cluster::MemberState;
use jiff::SignedDuration;

use super::{MemberEvidence, assess};
use crate::cluster::observed::{Observed, Slot, Termination, VolumeState};
use crate::cluster::plan::model::ClusterModel;

fn of(model: &ClusterModel, observed: &Observed, slot: u32) -> MemberEvidence {
    let members = assess(&model.desired, observed, model.now);
    members.into_iter().find(|member| member.slot == Some(Slot(slot))).unwrap()
}

fn state(model: &ClusterModel, observed: &Observed, slot: u32) -> MemberState {
    of(model, observed, slot).state
}

fn silence(observed: &mut Observed, slot: u32) {
    observed.slots.get_mut(&Slot(slot)).unwrap().answer = None;
}

#[test]
fn a_member_in_contact_with_the_leader_is_alive_even_if_the_operator_cannot_reach_it() {
    let model = ClusterModel::bootstrapped(3);
    let mut observed = model.observe();
    silence(&mut observed, 2);
    assert_eq!(state(&model, &observed, 2), MemberState::Alive);
}

#[test]
fn down_needs_a_majority_of_all_other_voters_including_unreachable_ones() {
    let mut model = ClusterModel::bootstrapped(5);
    model.kube_nodes[4] = Some(model.now);
    let mut observed = model.observe();
    assert_eq!(state(&model, &observed, 4), MemberState::Down);
    silence(&mut observed, 3);
    assert_eq!(state(&model, &observed, 4), MemberState::Down);
    silence(&mut observed, 2);
    assert_eq!(state(&model, &observed, 4), MemberState::Suspect);
}

#[test]
fn without_a_leader_members_are_unknown_or_suspect() {
    let mut model = ClusterModel::bootstrapped(3);
    for kube_node in [0, 1] {
        model.kube_nodes[kube_node] = Some(model.now);
    }
    let observed = model.observe();
    assert_eq!(state(&model, &observed, 0), MemberState::Unknown);
    assert_eq!(state(&model, &observed, 2), MemberState::Suspect);
}

#[test]
fn only_the_members_termination_message_proves_damaged_data() {
    let mut model = ClusterModel::bootstrapped(3);
    model.damage_disk(1);
    let mut observed = model.observe();
    assert_eq!(state(&model, &observed, 1), MemberState::DataLost);
    let end = observed.slots[&Slot(1)].pod.as_ref().unwrap().last_end.clone().unwrap();
    for other in [
        Termination { ending: None, ..end.clone() },
        Termination { exit_code: 22, ending: Some("disk-full".to_owned()), ..end.clone() },
        Termination { exit_code: 137, ending: None, message: "OOMKilled".to_owned(), ..end },
    ] {
        let pod = observed.slots.get_mut(&Slot(1)).unwrap().pod.as_mut().unwrap();
        pod.last_end = Some(other);
        assert_eq!(state(&model, &observed, 1), MemberState::Down);
    }
}

#[test]
fn a_termination_message_is_ignored_once_the_pod_has_been_ready() {
    let mut model = ClusterModel::bootstrapped(3);
    model.damage_disk(1);
    let mut observed = model.observe();
    assert_eq!(state(&model, &observed, 1), MemberState::DataLost);
    let pod = observed.slots.get_mut(&Slot(1)).unwrap().pod.as_mut().unwrap();
    pod.waiting_reason = None;
    pod.has_been_ready = true;
    let member = of(&model, &observed, 1);
    assert_eq!((member.state, member.reason.as_str()), (MemberState::Down, "pod is not ready"));
}

#[test]
fn a_volume_on_a_deleted_kube_node_is_lost_after_the_grace_period() {
    let mut model = ClusterModel::bootstrapped(3);
    model.kube_nodes[2] = Some(model.now);
    let is_gone = |observed: &mut Observed| {
        let pvc = observed.slots.get_mut(&Slot(2)).unwrap().claim.as_mut().unwrap();
        pvc.volume = VolumeState::OnGoneMachine("machine-2".to_owned());
    };
    let since = model.now;
    model.remember_members();
    for (seconds, expected) in
        [(59, MemberState::Down), (1, MemberState::DataLost), (600, MemberState::DataLost)]
    {
        model.now += SignedDuration::from_secs(seconds);
        let mut observed = model.observe();
        is_gone(&mut observed);
        let member = of(&model, &observed, 2);
        assert_eq!((member.state, member.since), (expected, since));
    }
}

#[test]
fn a_member_whose_pod_runs_another_member_has_lost_its_data() {
    let mut model = ClusterModel::bootstrapped(3);
    model.empty_disk(1);
    model.start_pods();
    let members = assess(&model.desired, &model.observe(), model.now);
    let states: Vec<_> =
        members.iter().map(|member| (member.slot, member.role.is_some(), member.state)).collect();
    let alive = MemberState::Alive;
    let lost = MemberState::DataLost;
    let expected = [
        (Some(Slot(0)), true, alive),
        (Some(Slot(1)), false, alive),
        (Some(Slot(2)), true, alive),
        (None, true, lost),
    ];
    assert_eq!(states, expected);
}
