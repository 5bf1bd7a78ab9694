//! Tests every combination of faults in three slots. Each must have a plan, and its step must keep the
//! invariants.

use holdfast_crds::cluster::Intent;
use jiff::{SignedDuration, Timestamp};

use crate::cluster::desired::{ClusterSize, Desired, SpecHash};
use crate::cluster::observed::Observed;
use crate::cluster::plan::invariants::check;
use crate::cluster::plan::model::{BROKEN, ClusterModel, ReconcileEnd};
use crate::cluster::plan::{Decision, IntentState, Plan, intent_state, plan};

/// A fault of one slot.
#[derive(Debug, Clone, Copy)]
enum SlotFault {
    Nothing,
    KubeNodeStopped,
    ImageMissing,
    DataDamaged,
    DiskEmptied,
    PodMissing,
    AllMissing,
    PvcTerminating,
    PodTerminating,
    Outdated,
}

const FAULTS: [SlotFault; 10] = [
    SlotFault::Nothing,
    SlotFault::KubeNodeStopped,
    SlotFault::ImageMissing,
    SlotFault::DataDamaged,
    SlotFault::DiskEmptied,
    SlotFault::PodMissing,
    SlotFault::AllMissing,
    SlotFault::PvcTerminating,
    SlotFault::PodTerminating,
    SlotFault::Outdated,
];

fn inject(model: &mut ClusterModel, slot: u32, fault: SlotFault) {
    match fault {
        SlotFault::Nothing => {}
        SlotFault::KubeNodeStopped => {
            let kube_node = usize::try_from(slot).unwrap();
            model.kube_nodes[kube_node] = Some(model.now);
        }
        SlotFault::DataDamaged => model.damage_disk(slot),
        SlotFault::DiskEmptied => {
            model.empty_disk(slot);
            model.start_pods();
        }
        SlotFault::PodMissing => drop(model.pods.remove(&slot)),
        SlotFault::AllMissing => {
            model.pods.remove(&slot);
            model.pvcs.remove(&slot);
        }
        SlotFault::PvcTerminating => {
            if let Some(pvc) = model.pvcs.get_mut(&slot) {
                pvc.is_deleting = true;
            }
        }
        SlotFault::ImageMissing => {
            if let Some(pod) = model.pods.get_mut(&slot) {
                pod.spec_hash = SpecHash(BROKEN.to_owned());
                pod.is_started = false;
            }
        }
        SlotFault::PodTerminating => {
            if let Some(pod) = model.pods.get_mut(&slot) {
                pod.is_deleting = true;
            }
        }
        SlotFault::Outdated => {
            if let Some(pod) = model.pods.get_mut(&slot) {
                pod.spec_hash = SpecHash("old".to_owned());
            }
        }
    }
}

/// Returns three voters; two voters and a removed member; and one voter with two learners.
fn initial_states() -> [ClusterModel; 3] {
    let whole = ClusterModel::bootstrapped(3);
    let mut leaving = whole.clone();
    leaving.resize(1);
    leaving.reconcile(ReconcileEnd::ExecutesStep);
    assert_eq!(leaving.steps, ["RemoveMember prod-2"]);
    let mut joining = ClusterModel::bootstrapped(1);
    joining.resize(3);
    while !joining.steps.iter().any(|step| step == "AddMember pod prod-2") {
        joining.run_for(1);
    }
    [whole, leaving, joining]
}

/// Returns the desired state after each kind of edit.
fn spec_changes(desired: &Desired) -> Vec<Desired> {
    let sizes = ClusterSize::ALL.into_iter().map(|size| Desired { size, ..desired.clone() });
    let others = [
        Desired { is_paused: true, ..desired.clone() },
        Desired { is_hibernating: true, ..desired.clone() },
        Desired { is_deleting: true, ..desired.clone() },
    ];
    sizes.chain(others).collect()
}

/// Checks the plan for one case, and returns the intent of its step, if it has one.
fn check_plan(
    desired: &Desired,
    observed: &Observed,
    now: Timestamp,
    faults: [SlotFault; 3],
) -> Option<Intent> {
    let Plan { decision, .. } = plan(desired, observed, now);
    match decision {
        Decision::Step(step) => {
            assert_eq!(check(&step, desired, observed, now), Ok(()), "{step:?}, {faults:?}, {desired:?}");
            assert!(!desired.is_paused, "{step:?}, {faults:?}");
            let intent = step.intent(now, "");
            // A step that counted as finished before its execution would be repeated forever.
            let intent_state = intent_state(&intent, desired, observed);
            assert_eq!(intent_state, IntentState::Pending, "{step:?}, {faults:?}, {desired:?}");
            Some(intent)
        }
        Decision::Hold(hold) => {
            assert!(!hold.next.is_empty() && !hold.reasons.is_empty(), "{hold:?}, {faults:?}");
            assert!(hold.reasons.iter().all(|blocked| !blocked.reason.is_empty()), "{hold:?}, {faults:?}");
            None
        }
        Decision::Done => None,
    }
}

#[test]
#[ignore = "slow: make test-all"]
fn every_small_case_has_a_plan_that_violates_no_invariant() {
    let mut steps = 0;
    let mut holds = 0;
    let mut begun = None;
    for initial in initial_states() {
        for number in 0..FAULTS.len().pow(3) {
            let faults = [1, 10, 100].map(|place| FAULTS[number / place % FAULTS.len()]);
            let mut model = initial.clone();
            for (slot, fault) in (0..).zip(faults) {
                inject(&mut model, slot, fault);
            }
            model.elect();
            model.remember_members();
            model.now += SignedDuration::from_secs(1_000);
            let mut observed = model.observe();
            for desired in spec_changes(&model.desired) {
                observed.status.intent = None;
                let intent = check_plan(&desired, &observed, model.now, faults);
                if intent.is_some() {
                    steps += 1;
                } else {
                    holds += 1;
                }
                // Check again with the intent of an unrelated case.
                observed.status.intent = begun;
                check_plan(&desired, &observed, model.now, faults);
                begun = intent.or(observed.status.intent.take());
            }
        }
    }
    assert!(steps > 5_000 && holds > 3_000, "{steps} steps, {holds} holds");
}
