//! What happens, step by step, when something is wanted or goes wrong.

use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{Deletion, FromBackup, RepairMode};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::guards;
use crate::cluster::plan::Guard;
use crate::cluster::plan::model::{BROKEN, Reach, World};

/// Longer than every timer.
const LONG: usize = 300;

#[track_caller]
fn leads_to(world: &mut World, steps: &[&str]) {
    assert_eq!(world.settle(), steps);
    assert_eq!(world.violations, Vec::<String>::new());
}

#[test]
fn a_cluster_begins_with_one_node_and_goes_from_one_to_three_at_once() {
    leads_to(
        &mut World::new(3),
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
fn a_cluster_begins_with_a_backup() {
    let mut world = World::new(1);
    world.desired.from_backup = Some(FromBackup { claim_name: "backups".to_owned(), file: "one".to_owned() });
    leads_to(
        &mut world,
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
fn a_backup_is_restored_once_more_when_somebody_deletes_its_claim() {
    let mut world = World::new(1);
    world.desired.from_backup = Some(FromBackup { claim_name: "backups".to_owned(), file: "one".to_owned() });
    while !world.steps.iter().any(|step| step == "CreateStatefulSet statefulset prod") {
        world.pass(1);
    }
    world.empty_disk(0);
    let held = world.pass(10);
    assert_eq!(guards(&held), [Guard::RestoreFailed]);
    world.claims.get_mut(&0).unwrap().is_deleting = true;
    leads_to(
        &mut world,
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
fn a_cluster_begins_though_somebody_scaled_its_stateful_set_before() {
    let mut world = World::new(1);
    while world.set.is_none() {
        world.pass(1);
    }
    world.set.as_mut().unwrap().replicas = 3;
    world.tick();
    // Their claims are for a person to judge, and must not come back.
    let held = world.pass(10);
    assert_eq!(guards(&held), [Guard::ForeignData]);
    world.claims.retain(|slot, _| *slot == 0);
    leads_to(&mut world, &["BindGrant cluster prod", "Bootstrap pod prod-0", "Latch cluster prod"]);
}

#[test]
fn a_rolling_change_goes_from_the_last_follower_to_the_leader() {
    let mut world = World::founded(3);
    world.change_template("b");
    leads_to(
        &mut world,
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
fn the_only_node_restarts_when_its_template_changes() {
    let mut world = World::founded(1);
    world.change_template("b");
    leads_to(&mut world, &["UpdateTemplate statefulset prod", "DeletePod pod prod-0"]);
}

#[test]
fn a_template_that_does_not_work_stops_at_the_first_pod_and_is_changed_back() {
    let mut world = World::founded(3);
    world.change_template(BROKEN);
    let held = world.pass(LONG);
    assert_eq!(guards(&held), [Guard::UpdateStalled]);
    assert_eq!(world.steps, ["UpdateTemplate statefulset prod", "DeletePod pod prod-2"]);
    world.change_template("a");
    leads_to(&mut world, &["UpdateTemplate statefulset prod", "DeletePod pod prod-2"]);
}

#[test]
fn a_pod_may_wait_for_a_machine_for_minutes_before_somebody_is_asked() {
    let mut world = World::founded(3);
    world.change_template("b");
    while !world.steps.iter().any(|step| step == "DeletePod pod prod-2") {
        world.pass(1);
    }
    world.machines[2] = Some(world.now);
    let held = world.pass(20);
    assert_eq!(guards(&held), [Guard::CatchingUp]);
    let held = world.pass(LONG);
    assert_eq!(guards(&held), [Guard::UpdateStalled]);
    world.machines[2] = None;
    leads_to(&mut world, &["DeletePod pod prod-1", "TransferLeader prod-1", "DeletePod pod prod-0"]);
}

#[test]
fn new_nodes_meet_a_broken_template_before_voters_do() {
    let mut world = World::founded(3);
    world.change_template(BROKEN);
    world.resize(5);
    let held = world.pass(LONG);
    assert_eq!(guards(&held), [Guard::UpdateStalled]);
    assert_eq!(world.steps, ["UpdateTemplate statefulset prod", "SetReplicas statefulset prod"]);
    world.change_template("a");
    leads_to(
        &mut world,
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
fn surplus_nodes_are_removed_before_any_of_their_pods_ends() {
    let mut world = World::founded(5);
    world.resize(3);
    leads_to(
        &mut world,
        &[
            "RemoveMember prod-4",
            "RemoveMember prod-3",
            "SetReplicas statefulset prod",
            "DeleteClaim PVC data-prod-3",
            "DeleteClaim PVC data-prod-4",
        ],
    );
    world.resize(1);
    leads_to(
        &mut world,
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
fn a_size_that_is_changed_back_takes_effect_in_the_middle() {
    let mut world = World::founded(5);
    world.resize(3);
    world.look(Reach::Acts);
    assert_eq!(world.steps, ["RemoveMember prod-4"]);
    world.tick();
    world.resize(5);
    leads_to(
        &mut world,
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
fn an_emptied_disk_is_a_new_node_in_the_place_of_the_old_one() {
    let mut world = World::founded(3);
    world.empty_disk(1);
    leads_to(&mut world, &["RemoveMember prod-1", "AddMember pod prod-1", "Promote prod-1"]);
}

#[test]
fn damaged_data_is_deleted_after_a_grace_period() {
    let mut world = World::founded(3);
    world.damage_disk(2);
    let held = world.pass(10);
    assert_eq!(guards(&held), [Guard::Evidence]);
    leads_to(
        &mut world,
        &[
            "DeleteClaim PVC data-prod-2",
            "DeletePod pod prod-2",
            "RemoveMember prod-2",
            "AddMember pod prod-2",
            "Latch cluster prod",
            "Promote prod-2",
        ],
    );
    // The second within the hour has to wait for somebody who asks why.
    world.desired.repair.replacements_per_hour_max = 1;
    world.damage_disk(1);
    let held = world.pass(LONG);
    assert_eq!(guards(&held), [Guard::ReplacementRate]);
}

#[test]
fn claims_that_went_with_surplus_nodes_are_no_replacements() {
    let mut world = World::founded(5);
    world.desired.repair.replacements_per_hour_max = 1;
    for voters in [3, 5] {
        world.resize(voters);
        world.settle();
    }
    world.damage_disk(2);
    assert_eq!(world.settle()[0], "DeleteClaim PVC data-prod-2");
}

#[test]
fn a_person_replaces_members_where_that_is_wanted() {
    let mut world = World::founded(3);
    world.desired.repair.mode = RepairMode::Manual;
    world.damage_disk(2);
    let held = world.pass(LONG);
    assert_eq!(guards(&held), [Guard::ManualRepair]);
    assert_eq!(world.steps, Vec::<String>::new());
}

#[test]
fn a_machine_that_does_not_answer_is_waited_for() {
    let mut world = World::founded(3);
    world.machines[2] = Some(world.now);
    let held = world.pass(LONG);
    assert_eq!(guards(&held), [Guard::MachineUnreachable]);
    world.machines[2] = None;
    leads_to(&mut world, &[]);
}

#[test]
fn a_lost_member_is_replaced_before_surplus_ones_leave() {
    let mut world = World::founded(5);
    world.empty_disk(1);
    world.resize(3);
    leads_to(
        &mut world,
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
    let mut world = World::founded(5);
    world.machines[3] = Some(world.now);
    world.resize(3);
    world.pass(LONG);
    let steps = [
        "RemoveMember prod-3",
        "RemoveMember prod-4",
        "SetReplicas statefulset prod",
        "DeleteClaim PVC data-prod-4",
    ];
    assert_eq!(world.steps, steps);
    world.machines[3] = None;
    leads_to(&mut world, &["DeleteClaim PVC data-prod-3"]);
}

#[test]
fn a_leader_whose_claim_was_deleted_hands_over_and_leaves() {
    let mut world = World::founded(3);
    world.claims.get_mut(&0).unwrap().is_deleting = true;
    leads_to(
        &mut world,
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
fn data_survives_somebody_who_deletes_all_claims_at_once() {
    let mut world = World::founded(3);
    for claim in world.claims.values_mut() {
        claim.is_deleting = true;
    }
    leads_to(
        &mut world,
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
fn the_only_data_is_never_given_up() {
    let mut world = World::founded(1);
    world.claims.get_mut(&0).unwrap().is_deleting = true;
    world.change_template("b");
    let held = world.pass(LONG);
    assert_eq!(guards(&held), [Guard::ClaimTerminating]);
    assert_eq!(world.steps, ["UpdateTemplate statefulset prod"]);
}

#[test]
fn nodes_do_not_sleep_while_their_data_would_go() {
    let mut world = World::founded(1);
    world.claims.get_mut(&0).unwrap().is_deleting = true;
    world.desired.is_hibernating = true;
    let held = world.pass(LONG);
    assert_eq!(guards(&held), [Guard::ClaimTerminating]);
    assert_eq!(world.steps, Vec::<String>::new());
}

#[test]
fn a_pod_that_never_ran_may_keep_the_only_data() {
    let mut world = World::founded(1);
    world.change_template(BROKEN);
    world.pass(LONG);
    world.claims.get_mut(&0).unwrap().is_deleting = true;
    let held = world.pass(LONG);
    assert_eq!(guards(&held), [Guard::QuorumLost]);
    assert_eq!(world.steps, ["UpdateTemplate statefulset prod", "DeletePod pod prod-0"]);
}

#[test]
fn a_forgotten_cluster_is_known_again_by_its_data() {
    let mut world = World::founded(3);
    world.status = HoldfastClusterStatus::default();
    world.empty_disk(0);
    leads_to(
        &mut world,
        &["Latch cluster prod", "RemoveMember prod-0", "AddMember pod prod-0", "Promote prod-0"],
    );
}

#[test]
fn a_cluster_that_lost_all_data_is_never_begun_again() {
    let mut world = World::founded(3);
    for slot in 0..3 {
        world.empty_disk(slot);
    }
    let held = world.pass(LONG);
    assert_eq!(guards(&held), [Guard::AllDataLost]);
    assert_eq!(world.steps, Vec::<String>::new());
    // Nor when nobody remembers that there was one.
    world.status = HoldfastClusterStatus::default();
    for claim in world.claims.values_mut() {
        claim.cluster_id = None;
    }
    world.set.as_mut().unwrap().cluster_id = None;
    let held = world.pass(LONG);
    assert_eq!(guards(&held), [Guard::AllDataLost]);
    assert_eq!(world.steps, Vec::<String>::new());
}

#[test]
fn all_nodes_stop_and_come_back() {
    let mut world = World::founded(3);
    world.desired.is_hibernating = true;
    leads_to(&mut world, &["SetReplicas statefulset prod"]);
    assert!(world.pods.is_empty());
    world.desired.is_hibernating = false;
    leads_to(&mut world, &["SetReplicas statefulset prod"]);
    assert!(world.has_quorum());
}

#[test]
fn volumes_grow_while_all_nodes_run() {
    let mut world = World::founded(3);
    let pods: Vec<String> = world.pods.values().map(|pod| pod.uid.clone()).collect();
    world.desired.storage.size = Quantity("20Gi".to_owned());
    leads_to(
        &mut world,
        &[
            "GrowClaim PVC data-prod-0",
            "GrowClaim PVC data-prod-1",
            "GrowClaim PVC data-prod-2",
            "OrphanStatefulSet statefulset prod",
            "CreateStatefulSet statefulset prod",
        ],
    );
    assert!(world.pods.values().map(|pod| &pod.uid).eq(&pods));
}

#[test]
fn volumes_that_cannot_grow_hold_back_nothing_else() {
    let mut world = World::founded(3);
    world.can_grow_volumes = false;
    world.desired.storage.size = Quantity("20Gi".to_owned());
    world.change_template("b");
    let held = world.pass(LONG);
    assert_eq!(guards(&held), [Guard::VolumeExpansion]);
    let steps = [
        "UpdateTemplate statefulset prod",
        "DeletePod pod prod-2",
        "DeletePod pod prod-1",
        "TransferLeader prod-1",
        "DeletePod pod prod-0",
    ];
    assert_eq!(world.steps, steps);
    world.desired.storage.size = Quantity("10Gi".to_owned());
    leads_to(&mut world, &[]);
}

#[test]
fn a_smaller_size_is_for_volumes_that_are_made_later() {
    let mut world = World::founded(3);
    let size = world.claims[&0].size.clone();
    world.desired.storage.size = Quantity("5Gi".to_owned());
    leads_to(&mut world, &["OrphanStatefulSet statefulset prod", "CreateStatefulSet statefulset prod"]);
    assert!(world.claims.values().all(|claim| claim.size == size));
    assert_eq!(world.set.as_ref().unwrap().claim_size, world.desired.storage.size);
}

#[test]
fn a_stateful_set_that_was_deleted_or_scaled_by_hand_gets_all_its_pods_back() {
    let mut world = World::founded(3);
    world.orphan();
    leads_to(&mut world, &["CreateStatefulSet statefulset prod"]);
    world.set.as_mut().unwrap().replicas = 1;
    leads_to(&mut world, &["SetReplicas statefulset prod"]);
}

#[test]
fn a_deleted_resource_takes_its_data_along_if_that_is_wanted() {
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
        let mut world = World::founded(3);
        world.desired.storage.on_cluster_delete = policy;
        world.desired.is_deleting = true;
        // Even if nobody else is to change anything.
        world.desired.is_paused = true;
        for _ in 0..expected.len() {
            world.pass(1);
        }
        assert!(world.is_released);
        assert_eq!(world.steps, expected);
    }
}

#[test]
fn nothing_changes_while_the_resource_is_paused() {
    let mut world = World::founded(3);
    world.desired.is_paused = true;
    world.change_template("b");
    let held = world.pass(3);
    assert_eq!(guards(&held), [Guard::Paused]);
    assert_eq!(world.steps, Vec::<String>::new());
}
