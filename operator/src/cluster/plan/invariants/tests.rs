//! Tests unsafe steps, each against the invariant that it violates.

use holdfast_api::cluster::NodeId;

use super::{InvariantViolation, check};
use crate::cluster::observed::Slot;
use crate::cluster::plan::model::{ClusterModel, ReconcileEnd};
use crate::cluster::plan::{Decision, DeletionWay, PodReason, Step};

fn node(model: &ClusterModel, slot: u32) -> NodeId {
    model.pvcs[&slot].disk.node.unwrap()
}

fn membership_log_id(model: &ClusterModel) -> String {
    model.membership().unwrap().log_id.clone()
}

fn delete_pod(model: &ClusterModel, slot: u32) -> Step {
    let way = DeletionWay::Evict;
    let reason = PodReason::Outdated;
    Step::DeletePod { slot: Slot(slot), pod_uid: model.pods[&slot].uid.clone(), way, reason }
}

fn checked(model: &ClusterModel, step: &Step) -> Result<(), InvariantViolation> {
    check(step, &model.desired, &model.observe(), model.now)
}

#[test]
fn a_healthy_desired_voter_is_not_removed() {
    let model = ClusterModel::bootstrapped(3);
    let step = Step::RemoveMember { node: node(&model, 1), membership_log_id: membership_log_id(&model) };
    assert_eq!(checked(&model, &step), Err(InvariantViolation::StillNeeded("prod-1".to_owned())));
}

#[test]
fn a_leader_is_not_stopped() {
    let mut model = ClusterModel::bootstrapped(3);
    model.change_template("b");
    assert_eq!(checked(&model, &delete_pod(&model, 0)), Err(InvariantViolation::Leads("prod-0".to_owned())));
    assert_eq!(checked(&model, &delete_pod(&model, 1)), Ok(()));
}

#[test]
fn a_second_voter_is_not_stopped() {
    let mut model = ClusterModel::bootstrapped(5);
    model.change_template("b");
    model.pods.get_mut(&1).unwrap().is_deleting = true;
    assert!(matches!(checked(&model, &delete_pod(&model, 2)), Err(InvariantViolation::NotWell(_))));
}

#[test]
fn the_pvc_of_a_member_that_may_recover_is_kept() {
    let mut model = ClusterModel::bootstrapped(3);
    let step = |model: &ClusterModel| {
        let claim_uid = model.pvcs[&2].uid.clone();
        Step::DeleteClaim { slot: Slot(2), claim_uid, keeps_volume: false }
    };
    assert!(matches!(checked(&model, &step(&model)), Err(InvariantViolation::NotLost { .. })));
    model.kube_nodes[2] = Some(model.now);
    model.run_for(1_000);
    assert!(matches!(checked(&model, &step(&model)), Err(InvariantViolation::NotLost { .. })));
}

#[test]
fn scaling_never_takes_the_pod_of_a_member() {
    let model = ClusterModel::bootstrapped(3);
    let stateful_set_uid = model.set.as_ref().unwrap().uid.clone();
    let step = Step::SetReplicas { stateful_set_uid, from: 3, to: 1 };
    assert_eq!(checked(&model, &step), Err(InvariantViolation::MemberWithoutPod { held: 3 }));
}

#[test]
fn a_second_voter_is_promoted_only_when_a_third_has_caught_up() {
    let mut model = ClusterModel::bootstrapped(1);
    model.resize(3);
    while !model.steps.iter().any(|step| step == "AddMember pod prod-1") {
        model.run_for(1);
    }
    let step = Step::Promote { node: node(&model, 1), membership_log_id: membership_log_id(&model) };
    assert_eq!(checked(&model, &step), Err(InvariantViolation::OneOfTwo));
}

#[test]
fn a_second_cluster_is_never_bootstrapped() {
    let mut model = ClusterModel::bootstrapped(3);
    model.empty_disk(1);
    model.tick();
    let step = Step::Bootstrap { slot: Slot(1), node: node(&model, 1), cluster_id: "another".to_owned() };
    assert_eq!(checked(&model, &step), Err(InvariantViolation::NotGranted));
}

#[test]
fn a_step_is_rejected_when_the_cluster_has_changed_since_it_was_planned() {
    let mut model = ClusterModel::bootstrapped(3);
    model.change_template("b");
    model.run_for(1);
    let Decision::Step(step) = model.reconcile(ReconcileEnd::CrashesAfterIntent) else {
        panic!("there is a pod to replace")
    };
    assert_eq!(checked(&model, &step), Ok(()));
    let mut changed = model.clone();
    changed.pods.get_mut(&1).unwrap().is_deleting = true;
    assert!(matches!(checked(&changed, &step), Err(InvariantViolation::NotWell(_))));
    let mut reverted = model.clone();
    reverted.change_template("a");
    assert_eq!(checked(&reverted, &step), Err(InvariantViolation::Stale));
    let mut paused = model.clone();
    paused.desired.is_paused = true;
    assert_eq!(checked(&paused, &step), Err(InvariantViolation::Paused));
    model.take(&step);
    assert_eq!(checked(&model, &step), Err(InvariantViolation::Stale));
}
