//! Tests the plan against a [`ClusterModel`]: step-by-step scenarios, the messages of blocked plans, all
//! small cases, and random faults.

mod blocked;
mod observers;
mod old_members;
mod random;
mod recovery;
mod scenarios;
mod small_cases;
mod standby;

use crate::cluster::plan::model::ClusterModel;
use crate::cluster::plan::{Decision, Guard, Hold, Situation, plan, proposed};

/// Returns the guards that block a decision.
fn guards(decision: &Decision) -> Vec<Guard> {
    match decision {
        Decision::Hold(Hold { reasons, .. }) => reasons.iter().map(|blocked| blocked.guard).collect(),
        Decision::Step(step) => panic!("{step:?} is not held back"),
        Decision::Done => panic!("there is nothing to do"),
    }
}

#[test]
fn a_foreign_stateful_set_is_never_modified() {
    let mut model = ClusterModel::bootstrapped(3);
    model.change_template("b");
    for adopts in [false, true] {
        model.desired.storage.adopt_existing = adopts;
        let mut observed = model.observe();
        observed.stateful_set.as_mut().unwrap().cluster_uid = None;
        assert_eq!(guards(&plan(&model.desired, &observed, model.now).decision), [Guard::ForeignData]);
    }
}

#[test]
fn the_model_detects_the_quorum_loss_of_a_plan_without_invariants() {
    let mut model = ClusterModel::bootstrapped(3);
    model.change_template("b");
    for _ in 0..10 {
        let observed = model.observe();
        let proposal = proposed(&Situation::new(&model.desired, &observed, model.now));
        if let Decision::Step(step) = proposal.decision {
            model.act(&step);
        }
        model.tick();
    }
    assert!(
        model.violations.iter().any(|violation| violation == "DeletePod cost the quorum"),
        "{}",
        model.summary()
    );
}

#[test]
fn the_model_detects_a_second_bootstrap_and_its_lost_writes() {
    let mut model = ClusterModel::bootstrapped(3);
    for slot in 0..3 {
        model.empty_disk(slot);
    }
    model.tick();
    model.bootstrap_cluster(0, "another");
    model.tick();
    for expected in ["a second cluster was begun", "the acknowledged write"] {
        assert!(
            model.violations.iter().any(|violation| violation.starts_with(expected)),
            "{}",
            model.summary()
        );
    }
}
