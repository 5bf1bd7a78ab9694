//! Tests the exact sequence of steps after each edit or fault.

use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{Deletion, FromBackup, RepairMode};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::guards;
use crate::cluster::plan::Guard;
use crate::cluster::plan::model::{BROKEN, ClusterModel, ReconcileEnd};

/// Enough reconciles to outlast every timer.
const LONG: usize = 300;

#[track_caller]
fn assert_steps(model: &mut ClusterModel, steps: &[&str]) {
    assert_eq!(model.settle(), steps);
    assert_eq!(model.violations, Vec::<String>::new());
}

#[test]
fn a_cluster_bootstraps_with_one_member_and_adds_two_learners_before_promoting() {
    assert_steps(
        &mut ClusterModel::new(3),
        &[
            "Grant cluster prod",
            "CreateStatefulSet statefulset prod",
            "BindGrant cluster prod",
            "Bootstrap pod prod-0",
            "Latch cluster prod",
            "SetReplicas statefulset prod",
            "SetReplicas statefulset prod",
            "AddMember pod prod-1",
            "Latch cluster prod",
            "AddMember pod prod-2",
            "Latch cluster prod",
            "Promote prod-1",
            "Promote prod-2",
        ],
    );
}

#[test]
fn a_cluster_bootstraps_from_a_backup() {
    let mut model = ClusterModel::new(1);
    model.desired.from_backup = Some(FromBackup {
        claim_name: "backups".to_owned(),
        file: "one".to_owned(),
        ..FromBackup::default()
    });
    assert_steps(
        &mut model,
        &[
            "Grant cluster prod",
            "Restore job prod-restore",
            "CreateStatefulSet statefulset prod",
            "Latch cluster prod",
            "DeleteRestoreJob job prod-restore",
        ],
    );
}

#[test]
fn a_backup_is_restored_again_when_the_restored_pvc_is_deleted() {
    let mut model = ClusterModel::new(1);
    model.desired.from_backup = Some(FromBackup {
        claim_name: "backups".to_owned(),
        file: "one".to_owned(),
        ..FromBackup::default()
    });
    while !model.steps.iter().any(|step| step == "CreateStatefulSet statefulset prod") {
        model.run_for(1);
    }
    model.empty_disk(0);
    let decision = model.run_for(10);
    assert_eq!(guards(&decision), [Guard::RestoreFailed]);
    model.pvcs.get_mut(&0).unwrap().is_deleting = true;
    assert_steps(
        &mut model,
        &[
            "OrphanStatefulSet statefulset prod",
            "DeletePod pod prod-0",
            "DeleteRestoreJob job prod-restore",
            "Restore job prod-restore",
            "CreateStatefulSet statefulset prod",
            "Latch cluster prod",
            "DeleteRestoreJob job prod-restore",
        ],
    );
}

#[test]
fn a_cluster_bootstraps_after_its_stateful_set_was_scaled_by_hand() {
    let mut model = ClusterModel::new(1);
    while model.set.is_none() {
        model.run_for(1);
    }
    model.set.as_mut().unwrap().replicas = 3;
    model.tick();
    // A user must decide about the surplus PVCs, and they must not be recreated once deleted.
    let decision = model.run_for(10);
    assert_eq!(guards(&decision), [Guard::ForeignData]);
    model.pvcs.retain(|slot, _| *slot == 0);
    assert_steps(&mut model, &["BindGrant cluster prod", "Bootstrap pod prod-0", "Latch cluster prod"]);
}

#[test]
fn a_rolling_update_goes_from_the_last_follower_to_the_leader() {
    let mut model = ClusterModel::bootstrapped(3);
    model.change_template("b");
    assert_steps(
        &mut model,
        &[
            "UpdateTemplate statefulset prod",
            "DeletePod pod prod-2",
            "DeletePod pod prod-1",
            "TransferLeader prod-1",
            "DeletePod pod prod-0",
        ],
    );
}

#[test]
fn a_single_member_restarts_when_its_template_changes() {
    let mut model = ClusterModel::bootstrapped(1);
    model.change_template("b");
    assert_steps(&mut model, &["UpdateTemplate statefulset prod", "DeletePod pod prod-0"]);
}

#[test]
fn a_broken_template_stops_the_update_at_the_first_pod_and_can_be_reverted() {
    let mut model = ClusterModel::bootstrapped(3);
    model.change_template(BROKEN);
    let decision = model.run_for(LONG);
    assert_eq!(guards(&decision), [Guard::UpdateStalled]);
    assert_eq!(model.steps, ["UpdateTemplate statefulset prod", "DeletePod pod prod-2"]);
    model.change_template("a");
    assert_steps(&mut model, &["UpdateTemplate statefulset prod", "DeletePod pod prod-2"]);
}

#[test]
fn an_unscheduled_pod_stalls_the_update_only_after_minutes() {
    let mut model = ClusterModel::bootstrapped(3);
    model.change_template("b");
    while !model.steps.iter().any(|step| step == "DeletePod pod prod-2") {
        model.run_for(1);
    }
    model.kube_nodes[2] = Some(model.now);
    let decision = model.run_for(20);
    assert_eq!(guards(&decision), [Guard::CatchingUp]);
    let decision = model.run_for(LONG);
    assert_eq!(guards(&decision), [Guard::UpdateStalled]);
    model.kube_nodes[2] = None;
    assert_steps(&mut model, &["DeletePod pod prod-1", "TransferLeader prod-1", "DeletePod pod prod-0"]);
}

#[test]
fn new_members_get_a_broken_template_before_voters_do() {
    let mut model = ClusterModel::bootstrapped(3);
    model.change_template(BROKEN);
    model.resize(5);
    let decision = model.run_for(LONG);
    assert_eq!(guards(&decision), [Guard::UpdateStalled]);
    assert_eq!(model.steps, ["UpdateTemplate statefulset prod", "SetReplicas statefulset prod"]);
    model.change_template("a");
    assert_steps(
        &mut model,
        &[
            "UpdateTemplate statefulset prod",
            "DeletePod pod prod-3",
            "AddMember pod prod-3",
            "Latch cluster prod",
            "Promote prod-3",
            "SetReplicas statefulset prod",
            "AddMember pod prod-4",
            "Latch cluster prod",
            "Promote prod-4",
        ],
    );
}

#[test]
fn surplus_members_are_removed_before_their_pods_are_deleted() {
    let mut model = ClusterModel::bootstrapped(5);
    model.resize(3);
    assert_steps(
        &mut model,
        &[
            "RemoveMember prod-4",
            "RemoveMember prod-3",
            "SetReplicas statefulset prod",
            "DeleteClaim PVC data-prod-3",
            "DeleteClaim PVC data-prod-4",
        ],
    );
    model.resize(1);
    assert_steps(
        &mut model,
        &[
            "RemoveMember prod-2",
            "RemoveMember prod-1",
            "SetReplicas statefulset prod",
            "DeleteClaim PVC data-prod-1",
            "DeleteClaim PVC data-prod-2",
        ],
    );
}

#[test]
fn a_scale_in_can_be_reverted_midway() {
    let mut model = ClusterModel::bootstrapped(5);
    model.resize(3);
    model.reconcile(ReconcileEnd::ExecutesStep);
    assert_eq!(model.steps, ["RemoveMember prod-4"]);
    model.tick();
    model.resize(5);
    assert_steps(
        &mut model,
        &[
            "DeleteClaim PVC data-prod-4",
            "DeletePod pod prod-4",
            "AddMember pod prod-4",
            "Latch cluster prod",
            "Promote prod-4",
        ],
    );
}

#[test]
fn a_wiped_disk_joins_as_a_new_member() {
    let mut model = ClusterModel::bootstrapped(3);
    model.empty_disk(1);
    assert_steps(&mut model, &["RemoveMember prod-1", "AddMember pod prod-1", "Promote prod-1"]);
}

#[test]
fn damaged_data_is_deleted_after_a_grace_period() {
    let mut model = ClusterModel::bootstrapped(3);
    model.damage_disk(2);
    let decision = model.run_for(10);
    assert_eq!(guards(&decision), [Guard::Evidence]);
    assert_steps(
        &mut model,
        &[
            "DeleteClaim PVC data-prod-2",
            "DeletePod pod prod-2",
            "RemoveMember prod-2",
            "AddMember pod prod-2",
            "Latch cluster prod",
            "Promote prod-2",
        ],
    );
    // A second replacement within the hour waits, so that a user can investigate.
    model.desired.repair.replacements_per_hour_max = 1;
    model.damage_disk(1);
    let decision = model.run_for(LONG);
    assert_eq!(guards(&decision), [Guard::ReplacementRate]);
}

#[test]
fn pvcs_deleted_by_a_scale_in_do_not_count_as_replacements() {
    let mut model = ClusterModel::bootstrapped(5);
    model.desired.repair.replacements_per_hour_max = 1;
    for voters in [3, 5] {
        model.resize(voters);
        model.settle();
    }
    model.damage_disk(2);
    assert_eq!(model.settle()[0], "DeleteClaim PVC data-prod-2");
}

#[test]
fn manual_repair_mode_replaces_no_member() {
    let mut model = ClusterModel::bootstrapped(3);
    model.desired.repair.mode = RepairMode::Manual;
    model.damage_disk(2);
    let decision = model.run_for(LONG);
    assert_eq!(guards(&decision), [Guard::ManualRepair]);
    assert_eq!(model.steps, Vec::<String>::new());
}

#[test]
fn an_unreachable_kube_node_is_waited_for() {
    let mut model = ClusterModel::bootstrapped(3);
    model.kube_nodes[2] = Some(model.now);
    let decision = model.run_for(LONG);
    assert_eq!(guards(&decision), [Guard::MachineUnreachable]);
    model.kube_nodes[2] = None;
    assert_steps(&mut model, &[]);
}

#[test]
fn a_lost_member_is_replaced_before_surplus_ones_leave() {
    let mut model = ClusterModel::bootstrapped(5);
    model.empty_disk(1);
    model.resize(3);
    assert_steps(
        &mut model,
        &[
            "RemoveMember prod-1",
            "AddMember pod prod-1",
            "Promote prod-1",
            "RemoveMember prod-4",
            "RemoveMember prod-3",
            "SetReplicas statefulset prod",
            "DeleteClaim PVC data-prod-3",
            "DeleteClaim PVC data-prod-4",
        ],
    );
}

#[test]
fn a_surplus_member_that_is_down_leaves_first() {
    let mut model = ClusterModel::bootstrapped(5);
    model.kube_nodes[3] = Some(model.now);
    model.resize(3);
    model.run_for(LONG);
    let steps = [
        "RemoveMember prod-3",
        "RemoveMember prod-4",
        "SetReplicas statefulset prod",
        "DeleteClaim PVC data-prod-4",
    ];
    assert_eq!(model.steps, steps);
    model.kube_nodes[3] = None;
    assert_steps(&mut model, &["DeleteClaim PVC data-prod-3"]);
}

#[test]
fn a_leader_whose_pvc_was_deleted_transfers_leadership_and_leaves() {
    let mut model = ClusterModel::bootstrapped(3);
    model.pvcs.get_mut(&0).unwrap().is_deleting = true;
    assert_steps(
        &mut model,
        &[
            "TransferLeader prod-1",
            "RemoveMember prod-0",
            "DeletePod pod prod-0",
            "AddMember pod prod-0",
            "Latch cluster prod",
            "Promote prod-0",
        ],
    );
}

#[test]
fn data_survives_the_deletion_of_all_pvcs_at_once() {
    let mut model = ClusterModel::bootstrapped(3);
    for pvc in model.pvcs.values_mut() {
        pvc.is_deleting = true;
    }
    assert_steps(
        &mut model,
        &[
            "TransferLeader prod-1",
            "RemoveMember prod-0",
            "DeletePod pod prod-0",
            "AddMember pod prod-0",
            "Latch cluster prod",
            "Promote prod-0",
            "TransferLeader prod-0",
            "RemoveMember prod-1",
            "DeletePod pod prod-1",
            "AddMember pod prod-1",
            "Latch cluster prod",
            "Promote prod-1",
            "RemoveMember prod-2",
            "DeletePod pod prod-2",
            "AddMember pod prod-2",
            "Latch cluster prod",
            "Promote prod-2",
        ],
    );
}

#[test]
fn the_only_copy_of_the_data_is_never_deleted() {
    let mut model = ClusterModel::bootstrapped(1);
    model.pvcs.get_mut(&0).unwrap().is_deleting = true;
    model.change_template("b");
    let decision = model.run_for(LONG);
    assert_eq!(guards(&decision), [Guard::ClaimTerminating]);
    assert_eq!(model.steps, ["UpdateTemplate statefulset prod"]);
}

#[test]
fn hibernation_waits_while_it_would_lose_the_data() {
    let mut model = ClusterModel::bootstrapped(1);
    model.pvcs.get_mut(&0).unwrap().is_deleting = true;
    model.desired.is_hibernating = true;
    let decision = model.run_for(LONG);
    assert_eq!(guards(&decision), [Guard::ClaimTerminating]);
    assert_eq!(model.steps, Vec::<String>::new());
}

#[test]
fn a_pod_that_never_ran_is_kept_if_it_protects_the_only_pvc() {
    let mut model = ClusterModel::bootstrapped(1);
    model.change_template(BROKEN);
    model.run_for(LONG);
    model.pvcs.get_mut(&0).unwrap().is_deleting = true;
    let decision = model.run_for(LONG);
    assert_eq!(guards(&decision), [Guard::QuorumLost]);
    assert_eq!(model.steps, ["UpdateTemplate statefulset prod", "DeletePod pod prod-0"]);
}

#[test]
fn a_lost_status_is_recovered_from_the_data() {
    let mut model = ClusterModel::bootstrapped(3);
    model.status = HoldfastClusterStatus::default();
    model.empty_disk(0);
    assert_steps(
        &mut model,
        &["Latch cluster prod", "RemoveMember prod-0", "AddMember pod prod-0", "Promote prod-0"],
    );
}

#[test]
fn a_cluster_that_lost_all_data_is_never_bootstrapped_again() {
    let mut model = ClusterModel::bootstrapped(3);
    for slot in 0..3 {
        model.empty_disk(slot);
    }
    let decision = model.run_for(LONG);
    assert_eq!(guards(&decision), [Guard::AllDataLost]);
    assert_eq!(model.steps, Vec::<String>::new());
    // Nor is it bootstrapped when no object records the cluster ID any more.
    model.status = HoldfastClusterStatus::default();
    for pvc in model.pvcs.values_mut() {
        pvc.cluster_id = None;
    }
    model.set.as_mut().unwrap().cluster_id = None;
    let decision = model.run_for(LONG);
    assert_eq!(guards(&decision), [Guard::AllDataLost]);
    assert_eq!(model.steps, Vec::<String>::new());
}

#[test]
fn a_cluster_hibernates_and_wakes() {
    let mut model = ClusterModel::bootstrapped(3);
    model.desired.is_hibernating = true;
    assert_steps(&mut model, &["SetReplicas statefulset prod"]);
    assert!(model.pods.is_empty());
    model.desired.is_hibernating = false;
    assert_steps(&mut model, &["SetReplicas statefulset prod"]);
    assert!(model.has_quorum());
}

#[test]
fn volumes_expand_without_a_pod_restart() {
    let mut model = ClusterModel::bootstrapped(3);
    let pods: Vec<String> = model.pods.values().map(|pod| pod.uid.clone()).collect();
    model.desired.storage.size = Quantity("20Gi".to_owned());
    assert_steps(
        &mut model,
        &[
            "GrowClaim PVC data-prod-0",
            "GrowClaim PVC data-prod-1",
            "GrowClaim PVC data-prod-2",
            "OrphanStatefulSet statefulset prod",
            "CreateStatefulSet statefulset prod",
        ],
    );
    assert!(model.pods.values().map(|pod| &pod.uid).eq(&pods));
}

#[test]
fn volumes_that_cannot_expand_block_nothing_else() {
    let mut model = ClusterModel::bootstrapped(3);
    model.can_grow_volumes = false;
    model.desired.storage.size = Quantity("20Gi".to_owned());
    model.change_template("b");
    let decision = model.run_for(LONG);
    assert_eq!(guards(&decision), [Guard::VolumeExpansion]);
    let steps = [
        "UpdateTemplate statefulset prod",
        "DeletePod pod prod-2",
        "DeletePod pod prod-1",
        "TransferLeader prod-1",
        "DeletePod pod prod-0",
    ];
    assert_eq!(model.steps, steps);
    model.desired.storage.size = Quantity("10Gi".to_owned());
    assert_steps(&mut model, &[]);
}

#[test]
fn a_smaller_size_applies_only_to_new_volumes() {
    let mut model = ClusterModel::bootstrapped(3);
    let size = model.pvcs[&0].size.clone();
    model.desired.storage.size = Quantity("5Gi".to_owned());
    assert_steps(&mut model, &["OrphanStatefulSet statefulset prod", "CreateStatefulSet statefulset prod"]);
    assert!(model.pvcs.values().all(|pvc| pvc.size == size));
    assert_eq!(model.set.as_ref().unwrap().claim_size, model.desired.storage.size);
}

#[test]
fn a_stateful_set_that_was_deleted_or_scaled_by_hand_gets_all_its_pods_back() {
    let mut model = ClusterModel::bootstrapped(3);
    model.orphan();
    assert_steps(&mut model, &["CreateStatefulSet statefulset prod"]);
    model.set.as_mut().unwrap().replicas = 1;
    assert_steps(&mut model, &["SetReplicas statefulset prod"]);
}

#[test]
fn deleting_the_resource_follows_the_pvc_policy() {
    for (policy, expected) in [
        (Deletion::Retain, vec!["Release cluster prod"]),
        (
            Deletion::Delete,
            vec![
                "SetReplicas statefulset prod",
                "DeleteClaim PVC data-prod-0",
                "DeleteClaim PVC data-prod-1",
                "DeleteClaim PVC data-prod-2",
                "Release cluster prod",
            ],
        ),
    ] {
        let mut model = ClusterModel::bootstrapped(3);
        model.desired.storage.on_cluster_delete = policy;
        model.desired.is_deleting = true;
        // A deletion proceeds even while the resource is paused.
        model.desired.is_paused = true;
        for _ in 0..expected.len() {
            model.run_for(1);
        }
        assert!(model.is_released);
        assert_eq!(model.steps, expected);
    }
}

#[test]
fn nothing_changes_while_the_resource_is_paused() {
    let mut model = ClusterModel::bootstrapped(3);
    model.desired.is_paused = true;
    model.change_template("b");
    let decision = model.run_for(3);
    assert_eq!(guards(&decision), [Guard::Paused]);
    assert_eq!(model.steps, Vec::<String>::new());
}
