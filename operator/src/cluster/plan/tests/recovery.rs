//! A recovery begins only with its confirmation, and ends with a whole cluster wherever the operator crashes.

use holdfast_crds::cluster::{FromBackup, RecoveryPhase, RecoveryStatus, StandbySpec};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use super::guards;
use crate::cluster::observed::{JobState, Observed, ObservedBackup, OtherRegion, Slot, VolumeState};
use crate::cluster::plan::model::{ClusterModel, ReconcileEnd};
use crate::cluster::plan::{Decision, Guard, RecoveryStep, Situation, Step, plan, recovery};

fn with_backup(mut model: ClusterModel, is_encrypted: bool) -> ClusterModel {
    let location =
        FromBackup { claim_name: "backups".to_owned(), file: "monday".to_owned(), ..FromBackup::default() };
    let name = "monday".to_owned();
    model.backup =
        Some(ObservedBackup { name, location, revision: 1, started: Timestamp::UNIX_EPOCH, is_encrypted });
    model
}

/// Loses the disks of all slots but one, in both ways.
fn lose_all_but(model: &mut ClusterModel, survivor: Option<u32>) {
    for slot in Vec::from_iter(model.pvcs.keys().copied()).into_iter().filter(|slot| Some(*slot) != survivor)
    {
        if slot % 2 == 0 { model.empty_disk(slot) } else { model.damage_disk(slot) }
    }
}

fn proposal(model: &mut ClusterModel) -> RecoveryStatus {
    model.run_for(20);
    model.status.recovery.clone().unwrap_or_else(|| panic!("nothing is proposed\n{}", model.summary()))
}

fn confirm(model: &mut ClusterModel) {
    model.desired.recovery.confirm = Some(proposal(model).id);
}

fn run_until(model: &mut ClusterModel, is_reached: impl Fn(&ClusterModel) -> bool) {
    for _ in 0..100 {
        model.reconcile(ReconcileEnd::ExecutesStep);
        if is_reached(model) {
            return;
        }
        model.tick();
    }
    panic!("it never gets there\n{}", model.summary());
}

#[track_caller]
fn assert_recovers(model: &mut ClusterModel, old_id: Option<&str>) {
    for _ in 0..60 {
        model.reconcile(ReconcileEnd::CrashesAfterIntent);
        model.reconcile(ReconcileEnd::ExecutesStep);
        model.tick();
    }
    model.settle();
    assert_eq!(model.violations, [""; 0], "{}", model.summary());
    assert_eq!(model.status.recovery.as_ref().unwrap().phase, RecoveryPhase::Completed);
    assert_ne!(model.status.cluster_id.as_deref(), old_id);
    let membership = model.membership().unwrap();
    assert_eq!((membership.voters.len(), membership.observers.len()), (3, model.desired.observers as usize));
}

#[test]
fn any_survivor_becomes_the_new_cluster_with_all_its_writes() {
    for survivor in 0..4 {
        let mut model = with_backup(ClusterModel::with_observers(3, u32::from(survivor == 3)), false);
        let old_id = model.status.cluster_id.clone();
        let log = model.pvcs[&survivor].disk.log.clone();
        lose_all_but(&mut model, Some(survivor));

        assert_eq!(proposal(&mut model).member, Some(format!("prod-{survivor}")));
        assert!(model.steps.iter().all(|step| step.starts_with("DeletePod")), "{}", model.summary());
        confirm(&mut model);

        assert_recovers(&mut model, old_id.as_deref());
        assert!(model.pvcs[&0].disk.log.starts_with(&log));
    }
}

#[test]
fn the_newest_survivor_is_chosen_and_a_silent_one_is_named() {
    let mut model = ClusterModel::bootstrapped(7);
    model.pvcs.get_mut(&1).unwrap().disk.log.pop();
    model.kube_nodes[3] = Some(model.now);
    [0, 4, 5, 6].into_iter().for_each(|slot| model.empty_disk(slot));

    let proposal = proposal(&mut model);
    assert_eq!(proposal.member.as_deref(), Some("prod-2"));
    assert!(proposal.message.contains("prod-3 does not respond, and may have newer data"), "{proposal:?}");
    assert!(proposal.message.contains("node machine-3, so confirm only if that is off"), "{proposal:?}");
}

#[test]
fn a_recovery_needs_nothing_from_two_lost_zones() {
    for survivor in 0..3 {
        let mut model = ClusterModel::bootstrapped(3);
        let old_id = model.status.cluster_id.clone();
        (0..3).filter(|zone| *zone != survivor).for_each(|zone| model.kube_nodes[zone] = Some(model.now));
        confirm(&mut model);
        for _ in 0..30 {
            if let Decision::Step(Step::DeleteClaim { keeps_volume, .. }) = model.run_for(1) {
                assert!(keeps_volume);
            }
        }
        assert_recovers(&mut model, old_id.as_deref());
    }
}

#[test]
fn without_a_survivor_the_newest_backup_is_used_once_its_key_is_given() {
    let mut model = with_backup(ClusterModel::bootstrapped(3), true);
    let old_id = model.status.cluster_id.clone();
    lose_all_but(&mut model, None);
    confirm(&mut model);
    assert_eq!(guards(&model.run_for(5)), [Guard::RestoreFailed]);

    model.desired.recovery.identity_secret_ref =
        serde_json::from_str(r#"{"name": "a", "key": "b"}"#).unwrap();
    assert_recovers(&mut model, old_id.as_deref());
}

#[test]
fn nothing_is_proposed_for_a_cluster_that_can_elect_a_leader_or_has_no_source() {
    let mut model = with_backup(ClusterModel::bootstrapped(3), false);
    model.kube_nodes[0] = Some(model.now);
    model.run_for(30);
    assert_eq!(model.status.recovery, None);

    let mut model = ClusterModel::bootstrapped(3);
    lose_all_but(&mut model, None);
    model.run_for(30);
    assert_eq!(model.status.recovery, None);
}

#[test]
fn a_confirmation_is_for_one_outage() {
    let mut model = with_backup(ClusterModel::bootstrapped(3), false);
    lose_all_but(&mut model, None);
    let id = proposal(&mut model).id;
    model.desired.recovery.confirm = Some(id.clone());
    model.status.conditions.push(Condition {
        type_: "Available".to_owned(),
        status: "False".to_owned(),
        last_transition_time: Time(model.now),
        message: String::new(),
        observed_generation: None,
        reason: String::new(),
    });

    let later = proposal(&mut model);
    assert_eq!((later.phase, later.id == id), (RecoveryPhase::Proposed, false));
}

#[test]
fn it_can_be_canceled_only_while_no_job_may_have_made_the_new_cluster() {
    let mut model = ClusterModel::bootstrapped(3);
    let old_id = model.status.cluster_id.clone();
    lose_all_but(&mut model, Some(1));
    confirm(&mut model);
    let next = |model: &ClusterModel| plan(&model.desired, &model.observe(), model.now).decision;
    let cancel = Decision::Step(Step::Recover(RecoveryStep::Cancel));

    run_until(&mut model, |model| model.pods.is_empty() || model.pods[&1].is_deleting);
    let mut canceled = model.clone();
    canceled.desired.recovery.confirm = None;
    assert_eq!(next(&canceled), cancel);
    canceled.run_for(10);
    assert!(canceled.runs(1) && canceled.status.cluster_id == old_id);

    run_until(&mut model, |model| model.restore.is_some());
    model.desired.recovery.confirm = None;
    let mut failed = model.clone();
    failed.restore.as_mut().unwrap().state = JobState::Failed("no space".to_owned());
    assert_eq!(next(&failed), cancel);

    // A user deletes the Job before its success is recorded.
    model.restore = None;
    assert_recovers(&mut model, old_id.as_deref());
}

#[test]
fn a_pvc_on_a_deleted_kube_node_is_released_with_its_volume_kept() {
    let mut model = ClusterModel::bootstrapped(3);
    lose_all_but(&mut model, Some(0));
    confirm(&mut model);
    run_until(&mut model, |model| model.set.as_ref().unwrap().replicas == 0);
    model.tick();

    let mut observed = model.observe();
    observed.slots.get_mut(&Slot(2)).unwrap().claim.as_mut().unwrap().volume =
        VolumeState::OnGoneMachine("m".to_owned());
    let decision = plan(&model.desired, &observed, model.now).decision;
    assert!(
        matches!(decision, Decision::Step(Step::DeleteClaim { slot: Slot(2), keeps_volume: true, .. })),
        "{decision:?}"
    );
}

#[test]
fn a_cluster_that_its_standby_has_replaced_is_not_recovered() {
    let mut model = ClusterModel::bootstrapped(3);
    lose_all_but(&mut model, Some(1));
    confirm(&mut model);
    let decide = |model: &ClusterModel, other| {
        let observed = Observed { other_region: Some(other), ..model.observe() };
        let proposed = recovery::status(&Situation::new(&model.desired, &observed, model.now));
        (plan(&model.desired, &observed, model.now).decision, proposed)
    };
    let (_, proposed) = decide(&model, OtherRegion { standby_revision: Some(7), ..OtherRegion::default() });
    assert_ne!(proposed.as_ref().map(|it| &it.id), model.desired.recovery.confirm.as_ref());
    assert!(proposed.unwrap().message.contains("The standby in the other region has revision 7"));

    let successor = OtherRegion { has_replaced: true, ..OtherRegion::default() };
    let (decision, proposed) = decide(&model, successor.clone());
    assert_eq!((guards(&decision), proposed), (vec![Guard::Retired], None));
    let mut planned = model.clone();
    planned.desired.standby = Some(StandbySpec::new(vec!["http://other".to_owned()]));
    let (decision, _) = decide(&planned, OtherRegion { kept_sessions: true, ..successor.clone() });
    assert!(matches!(decision, Decision::Step(Step::Recover(RecoveryStep::Demote { .. }))), "{decision:?}");

    model.reconcile(ReconcileEnd::ExecutesStep);
    assert_eq!(decide(&model, successor).0, Decision::Step(Step::Recover(RecoveryStep::Cancel)));
}
