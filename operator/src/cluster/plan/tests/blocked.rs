//! Tests the messages of blocked plans. Each must name the remedy if waiting is not enough.

use holdfast_api::cluster::{Health, Phase};
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{MemberState, ScaleIn};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::guards;
use crate::cluster::observed::{Observed, ObservedStatefulSet, Slot, VolumeState};
use crate::cluster::plan::model::{ClusterModel, TOO_OLD, WRONG_KEY};
use crate::cluster::plan::{Decision, Guard, Hold, Step, plan};

/// Returns the messages of all guards that block the plan.
fn reasons(model: &ClusterModel, observed: &Observed) -> String {
    let Decision::Hold(Hold { reasons, .. }) = plan(&model.desired, observed, model.now).decision else {
        panic!("nothing is held back");
    };
    let reasons: Vec<String> = reasons.into_iter().map(|blocked| blocked.reason).collect();
    reasons.join("\n")
}

#[track_caller]
fn assert_reason(model: &ClusterModel, observed: &Observed, expected: &str) {
    let reasons = reasons(model, observed);
    assert!(reasons.contains(expected), "{reasons}");
}

/// Sets a member's health in the leader's view.
fn set_health(observed: &mut Observed, member: &str, health: Health) {
    let leader = observed.slots.get_mut(&Slot(0)).and_then(|seen| seen.answer.as_mut()).unwrap();
    let judged = leader.cluster.members.iter_mut().find(|known| known.name == member).unwrap();
    judged.health = Some(health);
}

#[test]
fn a_state_hash_mismatch_recommends_a_rebuild() {
    let model = ClusterModel::bootstrapped(3);
    let mut observed = model.observe();
    set_health(&mut observed, "prod-1", Health::StateDiffers);
    assert_reason(
        &model,
        &observed,
        "kubectl -n apps exec prod-0 -c holdfast -- holdfast cluster rebuild prod-1 --token-file",
    );
}

#[test]
fn an_unreachable_kube_node_recommends_recovery_or_deletion() {
    let mut model = ClusterModel::bootstrapped(3);
    model.kube_nodes[2] = Some(model.now);
    assert_reason(
        &model,
        &model.observe(),
        "recover Kubernetes node machine-2; if it is permanently lost, delete its Node object",
    );
}

#[test]
fn a_volume_that_the_operator_cannot_inspect_is_left_to_the_user() {
    let mut model = ClusterModel::bootstrapped(3);
    model.pods.get_mut(&2).unwrap().is_started = false;
    let mut observed = model.observe();
    observed.slots.get_mut(&Slot(2)).and_then(|seen| seen.claim.as_mut()).unwrap().volume =
        VolumeState::Unknown;
    assert_reason(&model, &observed, "if the disk is lost, delete PVC data-prod-2 and pod prod-2");
}

#[test]
fn data_loss_on_a_quorum_is_reported_as_permanent() {
    let mut model = ClusterModel::bootstrapped(3);
    for slot in [0, 1] {
        model.damage_disk(slot);
    }
    model.elect();
    model.remember_members();
    model.now += SignedDuration::from_secs(1_000);
    assert_reason(&model, &model.observe(), "too many voters have lost their data");
}

#[test]
fn a_lasting_election_recommends_checking_the_peer_port() {
    let mut model = ClusterModel::bootstrapped(3);
    model.now += SignedDuration::from_secs(1_000);
    let mut observed = model.observe();
    for response in observed.slots.values_mut().filter_map(|seen| seen.answer.as_mut()) {
        response.cluster.leader = None;
        response.cluster.phase = Phase::Electing;
    }
    assert_reason(&model, &observed, "the voters are electing a leader");
    for member in &mut observed.status.members {
        member.state = MemberState::Suspect;
    }
    assert_reason(&model, &observed, "check that they can reach each other on port 7701");
}

#[test]
fn each_pvc_is_listed_with_its_cluster_id() {
    let model = ClusterModel::bootstrapped(3);
    let own = model.status.cluster_id.clone().unwrap();
    let mut observed = model.observe();
    observed.status = HoldfastClusterStatus::default();
    observed.slots.get_mut(&Slot(1)).and_then(|seen| seen.claim.as_mut()).unwrap().cluster_id =
        Some("another".to_owned());
    assert_reason(
        &model,
        &observed,
        &format!("PVC data-prod-0 belongs to cluster {own}; PVC data-prod-1 belongs to cluster another"),
    );
}

#[test]
fn only_the_stateful_set_of_an_earlier_cluster_can_be_adopted() {
    let mut model = ClusterModel::bootstrapped(3);
    let mut observed = model.observe();
    let mut made_by = |uid: Option<&str>, operator: Option<&str>| {
        let set = observed.stateful_set.take().unwrap();
        let cluster_uid = uid.map(str::to_owned);
        let operator = operator.map(str::to_owned);
        observed.stateful_set = Some(ObservedStatefulSet { cluster_uid, operator, ..set });
        observed.clone()
    };
    let earlier = made_by(Some("hfc-0"), Some("locks/holdfast"));
    let strange = made_by(None, None);
    assert_reason(&model, &earlier, "delete the StatefulSet manually");
    model.desired.storage.adopt_existing = true;
    let adopted = plan(&model.desired, &earlier, model.now).decision;
    assert!(matches!(adopted, Decision::Step(Step::OrphanStatefulSet { .. })), "{adopted:?}");
    assert_reason(&model, &strange, "use another name for this resource");
}

#[test]
fn an_unhealthy_voter_is_updated_first() {
    let mut model = ClusterModel::bootstrapped(3);
    model.change_template("b");
    model.run_for(1);
    let mut observed = model.observe();
    set_health(&mut observed, "prod-1", Health::Lagging);
    let next = plan(&model.desired, &observed, model.now).decision;
    assert!(matches!(next, Decision::Step(Step::DeletePod { slot: Slot(1), .. })), "{next:?}");
}

#[test]
fn a_deleted_pvc_waits_for_its_terminating_pod() {
    let mut model = ClusterModel::bootstrapped(3);
    model.damage_disk(2);
    model.pvcs.get_mut(&2).unwrap().is_deleting = true;
    model.pods.get_mut(&2).unwrap().is_deleting = true;
    assert_reason(&model, &model.observe(), "PVC data-prod-2 will be deleted once its pod has terminated");
}

#[test]
fn a_pending_pvc_deletion_follows_the_current_volume_policy() {
    let mut model = ClusterModel::bootstrapped(3);
    model.resize(1);
    while model.pods.len() != 1 {
        model.run_for(1);
    }
    let mut observed = model.observe();
    for policy in [ScaleIn::RetainVolume, ScaleIn::Delete] {
        model.desired.storage.on_scale_in = policy;
        let next = plan(&model.desired, &observed, model.now).decision;
        let Decision::Step(step @ Step::DeleteClaim { keeps_volume, .. }) = &next else { panic!("{next:?}") };
        assert_eq!(*keeps_volume, policy == ScaleIn::RetainVolume);
        observed.status.intent = Some(step.intent(model.now, "because"));
    }
}

#[test]
fn a_rejected_expansion_does_not_block_other_steps() {
    let mut model = ClusterModel::bootstrapped(3);
    model.desired.storage.size = Quantity("20Gi".to_owned());
    model.resize(5);
    let mut observed = model.observe();
    let next = |observed: &Observed, seconds: i64| {
        let now = model.now + SignedDuration::from_secs(seconds);
        let Decision::Step(step) = plan(&model.desired, observed, now).decision else {
            panic!("nothing is done after {seconds} s");
        };
        step
    };
    observed.status.intent = Some(next(&observed, 0).intent(model.now, "because"));
    let names = [0, 29, 30, 599, 600].map(|seconds| next(&observed, seconds).name());
    assert_eq!(names, ["GrowClaim", "GrowClaim", "SetReplicas", "SetReplicas", "GrowClaim"]);
}

const DOWNGRADE: &str = "the cluster is at level 2; its data is intact but needs a newer Holdfast version";

#[test]
fn a_downgrade_below_the_cluster_level_stalls_at_the_first_member_and_keeps_its_data() {
    let mut model = ClusterModel::bootstrapped(3);
    model.change_template(TOO_OLD);

    assert_eq!(guards(&model.run_for(300)), [Guard::UpdateStalled]);
    assert_eq!(model.steps, ["UpdateTemplate statefulset prod", "DeletePod pod prod-2"]);
    assert_eq!(model.status.members[2].state, MemberState::Down);
    let mut observed = model.observe();
    assert_reason(&model, &observed, DOWNGRADE);
    // Without access to the volume, the usual advice would be to delete the PVC.
    observed.slots.get_mut(&Slot(2)).unwrap().claim.as_mut().unwrap().volume = VolumeState::Unknown;
    assert!(!reasons(&model, &observed).contains("delete PVC"));

    model.change_template("a");
    assert_eq!(model.settle(), ["UpdateTemplate statefulset prod", "DeletePod pod prod-2"]);
}

#[test]
fn a_downgrade_of_all_members_loses_no_data_and_can_be_reverted() {
    for voters in [1, 3] {
        let mut model = ClusterModel::bootstrapped(voters);
        model.change_template(TOO_OLD);
        model.run_for(1);
        model.pods.clear();

        assert_eq!(guards(&model.run_for(300)), [Guard::QuorumLost]);
        assert_reason(&model, &model.observe(), DOWNGRADE);

        model.change_template("a");
        model.settle();
        let restarts = |step: &String| step.starts_with("UpdateTemplate") || step.starts_with("DeletePod");
        assert!(model.steps.iter().all(restarts) && model.violations.is_empty(), "{}", model.summary());
    }
}

#[test]
fn a_wrong_encryption_key_costs_no_pvc_and_can_be_corrected() {
    for (voters, hits_all, guard) in
        [(3, false, Guard::UpdateStalled), (3, true, Guard::QuorumLost), (1, true, Guard::QuorumLost)]
    {
        let mut model = ClusterModel::bootstrapped(voters);
        model.change_template(WRONG_KEY);
        model.run_for(1);
        if hits_all {
            model.pods.clear();
        }

        assert_eq!(guards(&model.run_for(1_000)), [guard]);
        assert_reason(&model, &model.observe(), "0123456789abcdef; put that key back");

        model.change_template("a");
        model.settle();
        let restarts = |step: &String| step.starts_with("UpdateTemplate") || step.starts_with("DeletePod");
        assert!(model.steps.iter().all(restarts) && model.violations.is_empty(), "{}", model.summary());
    }
}

#[test]
fn a_quorum_whose_disks_were_replaced_is_reported_as_lost() {
    let mut model = ClusterModel::bootstrapped(3);
    model.empty_disk(1);
    model.empty_disk(2);

    assert_eq!(guards(&model.run_for(140)), [Guard::QuorumLost]);
    assert_reason(&model, &model.observe(), "too many voters have lost their data");
}

#[test]
fn a_rollout_waits_until_zookeeper_clients_can_find_the_restarted_member() {
    let mut model = ClusterModel::bootstrapped(3);
    model.change_template("b");
    model.run_for(1);
    let mut observed = model.observe();
    for pod in observed.slots.values_mut().filter_map(|seen| seen.pod.as_mut()) {
        pod.serves_zookeeper = true;
        pod.created = Some(model.now);
    }
    model.now += SignedDuration::from_secs(64);
    assert_reason(&model, &observed, "ZooKeeper clients can have the old address");
    let later = plan(&model.desired, &observed, model.now + SignedDuration::from_secs(1));
    assert!(matches!(later.decision, Decision::Step(Step::DeletePod { .. })), "{later:?}");
}
