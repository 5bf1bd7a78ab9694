//! Tests the steps for observers, and that the voters never depend on them.

use crate::cluster::observed::Slot;
use crate::cluster::plan::invariants::{InvariantViolation, check};
use crate::cluster::plan::model::{ClusterModel, ReconcileEnd};
use crate::cluster::plan::tests::guards;
use crate::cluster::plan::{Decision, Guard, Situation, Step, history, plan};

/// Settles the model, and returns its steps without those that only record the cluster ID.
fn settle(model: &mut ClusterModel) -> String {
    let mut steps = model.settle();
    assert!(model.violations.is_empty(), "{}", model.summary());
    steps.retain(|step| !step.starts_with("Latch"));
    steps.join(", ").replace(" statefulset prod", "").replace("pod ", "").replace("PVC data-", "")
}

#[test]
fn observers_are_added_and_removed_without_touching_a_voter() {
    let mut model = ClusterModel::bootstrapped(3);
    model.desired.observers = 2;
    assert_eq!(settle(&mut model), "SetReplicas, AddObserver prod-3, AddObserver prod-4");
    model.desired.observers = 1;
    assert_eq!(settle(&mut model), "RemoveMember prod-4, SetReplicas, DeleteClaim prod-4");
}

#[test]
fn slots_change_their_role_one_at_a_time_and_count_as_no_replacement() {
    let mut model = ClusterModel::with_observers(3, 2);
    model.resize(5);
    let renewed = |slot: u32| {
        format!(
            "RemoveMember prod-{slot}, DeleteClaim prod-{slot}, DeletePod prod-{slot}, AddMember prod-{slot}, Promote prod-{slot}"
        )
    };
    let expected =
        format!("{}, {}, SetReplicas, AddObserver prod-5, AddObserver prod-6", renewed(3), renewed(4));
    assert_eq!(settle(&mut model), expected);
    assert_eq!(history::replacements(&Situation::new(&model.desired, &model.observe(), model.now)), 0);
}

#[test]
fn both_surplus_voters_leave_before_their_slots_get_observers() {
    let mut model = ClusterModel::bootstrapped(3);
    model.resize(1);
    model.desired.observers = 2;
    let steps = settle(&mut model);
    assert!(steps.starts_with("RemoveMember prod-2, RemoveMember prod-1, DeleteClaim"), "{steps}");
    assert_eq!(model.membership().unwrap().observers.len(), 2);
}

#[test]
fn a_rolling_update_restarts_observers_first_and_one_at_a_time() {
    let mut model = ClusterModel::with_observers(3, 2);
    model.change_template("b");
    while model.run_for(1) != Decision::Done {
        assert!((0..5).filter(|slot| model.runs(*slot)).count() >= 4, "{}", model.summary());
    }
    assert_eq!(model.steps[1..4], ["DeletePod pod prod-4", "DeletePod pod prod-3", "DeletePod pod prod-2"]);
}

#[test]
fn an_unreachable_observer_is_reported_and_blocks_no_repair_or_update_of_voters() {
    let mut model = ClusterModel::with_observers(3, 1);
    model.kube_nodes[3] = Some(model.now);
    model.pods.get_mut(&3).unwrap().is_deleting = true;
    model.damage_disk(1);
    model.change_template("b");
    assert!(guards(&model.run_for(100)).contains(&Guard::CatchingUp));
    assert!(model.steps.iter().any(|step| step == "Promote prod-1"), "{}", model.summary());
    assert!((0..3).all(|slot| model.runs(slot) && model.pods[&slot].spec_hash == model.desired.spec_hash));
}

#[test]
fn an_observer_that_lost_its_data_is_replaced() {
    let mut model = ClusterModel::with_observers(3, 1);
    model.damage_disk(3);
    assert_eq!(
        settle(&mut model),
        "RemoveMember prod-3, DeleteClaim prod-3, DeletePod prod-3, AddObserver prod-3"
    );
    model.empty_disk(3);
    assert_eq!(settle(&mut model), "RemoveMember prod-3, AddObserver prod-3");
}

#[test]
fn observers_do_not_replace_a_lost_quorum() {
    let mut model = ClusterModel::with_observers(3, 4);
    model.kube_nodes[1] = Some(model.now);
    model.kube_nodes[2] = Some(model.now);
    model.tick();
    assert_eq!(guards(&model.run_for(30)), [Guard::QuorumLost]);
    assert!(model.steps.is_empty(), "{}", model.summary());
}

#[test]
fn an_observer_outside_the_pods_is_left_alone() {
    let model = ClusterModel::with_observers(3, 1);
    let mut observed = model.observe();
    let leader = &mut observed.slots.get_mut(&Slot(0)).unwrap().answer.as_mut().unwrap().cluster;
    let mut remote = leader.members[3].clone();
    remote.id.0 = 9_999;
    remote.name = "remote".to_owned();
    leader.members.push(remote);
    assert_eq!(plan(&model.desired, &observed, model.now).decision, Decision::Done);
}

#[test]
fn the_invariants_keep_each_slot_in_its_role() {
    let mut model = ClusterModel::with_observers(3, 1);
    let checked = |model: &ClusterModel, step| check(&step, &model.desired, &model.observe(), model.now);
    let log_id = model.membership().unwrap().log_id.clone();
    let node = model.pvcs[&3].disk.node.unwrap();
    let name = "prod-3".to_owned();
    let remove = Step::RemoveMember { node, membership_log_id: log_id.clone() };
    assert_eq!(checked(&model, remove), Err(InvariantViolation::StillNeeded(name.clone())));
    let promote = Step::Promote { node, membership_log_id: log_id.clone() };
    assert_eq!(checked(&model, promote), Err(InvariantViolation::NotCaughtUp(name)));

    model.desired.observers = 2;
    model.reconcile(ReconcileEnd::ExecutesStep);
    while !model.runs(4) {
        model.tick();
    }
    let slot = Slot(4);
    let node = model.pvcs[&4].disk.node.unwrap();
    let rejected = Err(InvariantViolation::NotWelcome("prod-4".to_owned()));
    assert_eq!(checked(&model, Step::AddMember { slot, node, membership_log_id: log_id.clone() }), rejected);
    let add = Step::AddObserver { slot, node, membership_log_id: log_id };
    assert_eq!(checked(&model, add.clone()), Ok(()));
    model.resize(5);
    assert_eq!(checked(&model, add), rejected);
}
