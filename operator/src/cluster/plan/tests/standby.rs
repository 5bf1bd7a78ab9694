//! Standbys never become a cluster by themselves, and a switch makes exactly one, whatever fails and whatever Git applies again.

use holdfast_crds::cluster::{PromoteMode, PromoteSpec, RecoveryPhase, RecoveryStatus};

use super::guards;
use crate::cluster::plan::model::{ClusterModel, ReconcileEnd};
use crate::cluster::plan::{Decision, Guard, RecoveryStep, Step};

fn promote(model: &mut ClusterModel, mode: PromoteMode, names_primary: bool) {
    let mut promotion = PromoteSpec::new(mode);
    promotion.cluster_id = names_primary.then(|| model.other.as_ref().unwrap().cluster_id.clone());
    model.other.as_mut().unwrap().is_down |= mode == PromoteMode::Forced;
    model.desired.standby.as_mut().unwrap().promote = Some(promotion);
}

fn count(steps: &[String], name: &str) -> usize {
    steps.iter().filter(|step| step.starts_with(name)).count()
}

#[track_caller]
fn assert_active(model: &mut ClusterModel) {
    model.settle();
    assert_eq!(model.violations, [""; 0], "{}", model.summary());
    assert_eq!(model.status.cluster_id, model.other.as_ref().unwrap().successor.clone().map(|(id, _)| id));
    assert_eq!(model.status.recovery.as_ref().unwrap().phase, RecoveryPhase::Completed);
    assert_eq!(model.membership().unwrap().voters.len(), 3);
}

#[track_caller]
fn assert_follows(model: &mut ClusterModel) {
    model.settle();
    assert_eq!(model.violations, [""; 0], "{}", model.summary());
    let primary = model.other.as_ref().unwrap();
    assert_eq!((&model.status.cluster_id, &primary.successor), (&None, &None));
    assert!(
        model
            .pvcs
            .values()
            .all(|pvc| pvc.disk.is_standby && pvc.disk.cluster_id.as_ref() == Some(&primary.cluster_id))
    );
}

#[test]
fn a_switch_restarts_no_pod_and_deletes_no_pvc_that_a_voter_needs() {
    for (standbys, mode) in [1, 2, 3, 5]
        .into_iter()
        .flat_map(|count| [(count, PromoteMode::Planned), (count, PromoteMode::Forced)])
    {
        let mut model = ClusterModel::of_standbys(standbys);
        assert_follows(&mut model);
        promote(&mut model, mode, false);
        let steps = model.settle();
        assert_active(&mut model);
        let surplus = usize::try_from(standbys - 3).unwrap_or(0);
        assert_eq!(
            ["Switch", "DeletePod", "DeleteClaim"].map(|name| count(&steps, name)),
            [1, 0, surplus],
            "{steps:#?}"
        );
    }
}

#[test]
fn a_promotion_that_stays_in_the_spec_is_not_repeated_after_the_switch_back() {
    for names_primary in [false, true] {
        let mut model = ClusterModel::of_standbys(3);
        promote(&mut model, PromoteMode::Planned, names_primary);
        assert_active(&mut model);
        model.hand_over();
        assert_follows(&mut model);

        promote(&mut model, PromoteMode::Planned, true);
        assert_active(&mut model);
        assert_eq!(count(&model.steps, "DeleteClaim"), 0);
    }
}

#[test]
fn an_outage_of_any_pod_or_a_lost_status_at_any_step_leaves_one_cluster() {
    for mode in [PromoteMode::Planned, PromoteMode::Forced] {
        for (steps, fault) in (0..14).flat_map(|steps| (0..7).map(move |fault| (steps, fault))) {
            let mut model = ClusterModel::of_standbys(3);
            promote(&mut model, mode, true);
            for _ in 0..steps {
                model.reconcile(ReconcileEnd::CrashesAfterIntent);
                model.run_for(1);
            }
            match fault {
                0..3 => model.kube_nodes[fault] = Some(model.now),
                3..6 => model.pods.values_mut().nth(fault - 3).unwrap().is_deleting = true,
                _ => model.status = holdfast_crds::HoldfastClusterStatus::default(),
            }
            model.run_for(20);
            model.kube_nodes.fill(None);
            model.settle();
            assert_eq!(model.violations, [""; 0], "{mode:?} {steps} {fault}: {}", model.summary());
            assert_eq!((count(&model.steps, "Switch"), model.membership().unwrap().voters.len()), (1, 3));
        }
    }
}

#[test]
fn a_planned_switch_waits_for_its_primary_and_a_forced_one_for_a_starting_pod() {
    let mut model = ClusterModel::of_standbys(2);
    model.other.as_mut().unwrap().is_down = true;
    promote(&mut model, PromoteMode::Planned, true);
    model.run_for(20);
    assert_eq!((&model.status.recovery, &model.status.cluster_id), (&None, &None));

    model.pods.remove(&1);
    promote(&mut model, PromoteMode::Forced, true);
    assert_eq!(guards(&model.run_for(1)), [Guard::CatchingUp]);
    assert_active(&mut model);
    let message = model.status.recovery.unwrap().message;
    assert!(message.contains("after 2027-01-01T00:00:00.000Z may be lost"), "{message}");
}

#[test]
fn a_resource_that_is_created_with_a_promotion_waits() {
    let mut model = ClusterModel::of_standbys(1);
    model.desired.identity.generation = 1;
    promote(&mut model, PromoteMode::Forced, true);
    assert_eq!(guards(&model.run_for(5)), [Guard::InvalidSpec]);
}

#[test]
fn a_standby_cancels_a_recovery_in_its_status_and_switches_instead() {
    let mut model = ClusterModel::of_standbys(1);
    promote(&mut model, PromoteMode::Planned, false);
    let recovery = model.status.recovery.insert(RecoveryStatus::default());
    recovery.phase = RecoveryPhase::Rebuilding;
    recovery.member = Some("prod-0".to_owned());
    recovery.claim_uid = Some(model.pvcs[&0].uid.clone());
    model.set.as_mut().unwrap().replicas = 0;
    model.pods.clear();

    assert_eq!(model.run_for(1), Decision::Step(Step::Recover(RecoveryStep::Cancel)));
    assert_active(&mut model);
}

#[test]
fn a_forced_promotion_that_was_refused_does_not_happen_in_a_later_outage() {
    let mut model = ClusterModel::of_standbys(1);
    promote(&mut model, PromoteMode::Forced, true);
    let status = model.status.standby.get_or_insert_default();
    status.refused_promotion = crate::cluster::standby::promotion_text(&model.desired);
    status.refused_reason = Some("the primary still serves".to_owned());
    model.desired.identity.generation += 1;
    assert_eq!(guards(&model.run_for(20)), [Guard::SwitchRefused]);
    model.desired.standby.as_mut().unwrap().promote.as_mut().unwrap().ignore = vec!["primary".to_owned()];
    assert_active(&mut model);
}
