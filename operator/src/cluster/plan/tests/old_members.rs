//! While a member is too old for a rolling update, only the template changes. The cluster continues once a user has
//! deleted the pods of such members.

use super::guards;
use crate::cluster::desired::SpecHash;
use crate::cluster::observed::Slot;
use crate::cluster::plan::model::{ClusterModel, OLD_RELEASE};
use crate::cluster::plan::{Decision, Guard, plan};

/// Enough reconciles to outlast every timer.
const LONG: usize = 300;
const UPDATE: &str = "UpdateTemplate statefulset prod";

/// Makes the members in these slots old ones, and asks for a new image.
fn with_old(mut model: ClusterModel, slots: &[u32]) -> ClusterModel {
    for slot in slots {
        model.pods.get_mut(slot).unwrap().spec_hash = SpecHash(OLD_RELEASE.to_owned());
    }
    model.steps.clear();
    model.change_template("b");
    // The model of standbys computes its hash from the pods.
    model.desired.pods.image.reference = "b".to_owned();
    model
}

#[track_caller]
fn assert_waits(model: &mut ClusterModel, pods: &str) {
    let decision = model.run_for(LONG);
    assert_eq!(model.steps, [UPDATE]);
    assert_eq!(guards(&decision), [Guard::ImageTooOld]);
    let Decision::Hold(hold) = decision else { unreachable!() };
    let reason = &hold.reasons[0].reason;
    assert!(reason.contains("take a backup, set spec.image"), "{reason}");
    assert!(reason.ends_with(&format!("kubectl -n apps delete pod {pods}")), "{reason}");
}

#[test]
fn old_members_and_standbys_get_only_a_new_template_until_their_pods_are_deleted() {
    let mut standbys = ClusterModel::of_standbys(3);
    standbys.settle();
    for model in [ClusterModel::bootstrapped(3), standbys] {
        let mut model = with_old(model, &[0, 1, 2]);
        assert_waits(&mut model, "prod-0 prod-1 prod-2");

        model.delete_old_pods();
        model.settle();
        assert_eq!(model.steps, [UPDATE]);
        assert_eq!(model.violations, [""; 0]);
    }
}

#[test]
fn one_old_member_stops_repairs_and_scaling() {
    let faults: [fn(&mut ClusterModel); 5] = [
        |model| model.empty_disk(2),
        |model| model.damage_disk(2),
        |model| model.pvcs.get_mut(&2).unwrap().is_deleting = true,
        |model| model.resize(1),
        |model| model.resize(5),
    ];
    for fault in faults {
        let mut model = with_old(ClusterModel::bootstrapped(3), &[1]);
        fault(&mut model);
        assert_waits(&mut model, "prod-1");

        model.delete_old_pods();
        model.settle();
        assert_eq!(model.violations, [""; 0], "{}", model.summary());
    }
}

#[test]
fn a_recovery_is_proposed_only_once_the_survivor_is_upgraded() {
    let mut model = with_old(ClusterModel::bootstrapped(3), &[0]);
    model.damage_disk(1);
    model.damage_disk(2);
    assert_waits(&mut model, "prod-0");
    assert_eq!(model.status.recovery, None);

    model.delete_old_pods();
    model.run_for(40);
    assert_eq!(model.status.recovery.unwrap().member.as_deref(), Some("prod-0"));
}

#[test]
fn hibernation_also_restarts_old_members_together() {
    let mut model = with_old(ClusterModel::bootstrapped(3), &[0, 1, 2]);
    for is_hibernating in [true, false] {
        model.desired.is_hibernating = is_hibernating;
        model.settle();
    }
    assert!(model.pods.values().all(|pod| pod.spec_hash == model.desired.spec_hash) && model.has_quorum());
    assert_eq!(model.violations, [""; 0]);
}

#[test]
fn the_previous_release_is_not_too_old() {
    let model = ClusterModel::bootstrapped(3);
    let mut observed = model.observe();
    for (version, is_managed) in [("0.3.10", false), ("0.4.0", true), ("0.10.0", true), ("1.0.0-rc.1", true)]
    {
        let response = observed.slots.get_mut(&Slot(1)).unwrap().answer.as_mut().unwrap();
        response.cluster.version = Some(version.to_owned());
        assert_eq!(
            plan(&model.desired, &observed, model.now).decision == Decision::Done,
            is_managed,
            "{version}"
        );
    }
}
