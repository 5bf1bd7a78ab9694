//! What is said while something is held back: each reason names what helps, if time alone does not.

use holdfast_api::cluster::{Health, Phase};
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{MemberState, ScaleIn};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::cluster::observed::{Observed, Slot, StatefulSetSeen, VolumeState};
use crate::cluster::plan::model::World;
use crate::cluster::plan::{Decision, Hold, Step, plan};

/// Why nothing is done.
fn reasons(world: &World, observed: &Observed) -> String {
    let Decision::Hold(Hold { reasons, .. }) = plan(&world.desired, observed, world.now).decision else {
        panic!("nothing is held back");
    };
    let reasons: Vec<String> = reasons.into_iter().map(|blocked| blocked.reason).collect();
    reasons.join("\n")
}

#[track_caller]
fn says(world: &World, observed: &Observed, expected: &str) {
    let reasons = reasons(world, observed);
    assert!(reasons.contains(expected), "{reasons}");
}

/// Lets the leader say how a member does.
fn judge(observed: &mut Observed, member: &str, health: Health) {
    let leader = observed.slots.get_mut(&Slot(0)).and_then(|seen| seen.answer.as_mut()).unwrap();
    let judged = leader.cluster.members.iter_mut().find(|known| known.name == member).unwrap();
    judged.health = Some(health);
}

#[test]
fn a_voter_whose_state_differs_is_to_be_rebuilt() {
    let world = World::founded(3);
    let mut observed = world.observe();
    judge(&mut observed, "prod-1", Health::StateDiffers);
    says(
        &world,
        &observed,
        "kubectl -n apps exec prod-0 -c holdfast -- holdfast cluster rebuild prod-1 --token-file",
    );
}

#[test]
fn a_machine_that_never_returns_is_to_be_forgotten() {
    let mut world = World::founded(3);
    world.machines[2] = Some(world.now);
    says(
        &world,
        &world.observe(),
        "recover Kubernetes node machine-2; if it is permanently lost, delete its Node object",
    );
}

#[test]
fn a_disk_that_the_operator_may_not_look_at_is_for_somebody_else_to_judge() {
    let mut world = World::founded(3);
    world.pods.get_mut(&2).unwrap().is_started = false;
    let mut observed = world.observe();
    observed.slots.get_mut(&Slot(2)).and_then(|seen| seen.claim.as_mut()).unwrap().volume =
        VolumeState::Unknown;
    says(&world, &observed, "if the disk is lost, delete PVC data-prod-2 and pod prod-2");
}

#[test]
fn a_majority_that_lost_its_data_calls_for_a_backup() {
    let mut world = World::founded(3);
    for slot in [0, 1] {
        world.damage_disk(slot);
    }
    world.elect();
    world.remember_members();
    world.now += SignedDuration::from_secs(1_000);
    says(&world, &world.observe(), "new HoldfastCluster from a backup (spec.bootstrap.fromBackup)");
}

#[test]
fn voters_that_elect_nobody_may_not_reach_each_other() {
    let mut world = World::founded(3);
    world.now += SignedDuration::from_secs(1_000);
    let mut observed = world.observe();
    for answer in observed.slots.values_mut().filter_map(|seen| seen.answer.as_mut()) {
        answer.cluster.leader = None;
        answer.cluster.phase = Phase::Electing;
    }
    says(&world, &observed, "the voters are electing a leader");
    for member in &mut observed.status.members {
        member.state = MemberState::Suspect;
    }
    says(&world, &observed, "check that they can reach each other on port 7701");
}

#[test]
fn each_claim_is_named_with_the_cluster_whose_data_it_has() {
    let world = World::founded(3);
    let own = world.status.cluster_id.clone().unwrap();
    let mut observed = world.observe();
    observed.status = HoldfastClusterStatus::default();
    observed.slots.get_mut(&Slot(1)).and_then(|seen| seen.claim.as_mut()).unwrap().cluster_id =
        Some("another".to_owned());
    says(
        &world,
        &observed,
        &format!("PVC data-prod-0 belongs to cluster {own}; PVC data-prod-1 belongs to cluster another"),
    );
}

#[test]
fn only_an_earlier_cluster_gives_up_its_stateful_set() {
    let mut world = World::founded(3);
    let mut observed = world.observe();
    let mut made_by = |uid: Option<&str>, operator: Option<&str>| {
        let set = observed.stateful_set.take().unwrap();
        let (cluster_uid, operator) = (uid.map(str::to_owned), operator.map(str::to_owned));
        observed.stateful_set = Some(StatefulSetSeen { cluster_uid, operator, ..set });
        observed.clone()
    };
    let (earlier, strange) = (made_by(Some("hfc-0"), Some("locks/holdfast")), made_by(None, None));
    says(&world, &earlier, "delete the StatefulSet manually");
    world.desired.storage.adopt_existing = true;
    let adopted = plan(&world.desired, &earlier, world.now).decision;
    assert!(matches!(adopted, Decision::Step(Step::OrphanStatefulSet { .. })), "{adopted:?}");
    says(&world, &strange, "use another name for this resource");
}

#[test]
fn a_voter_that_is_not_well_gets_another_template_first() {
    let mut world = World::founded(3);
    world.change_template("b");
    world.pass(1);
    let mut observed = world.observe();
    judge(&mut observed, "prod-1", Health::Lagging);
    let next = plan(&world.desired, &observed, world.now).decision;
    assert!(matches!(next, Decision::Step(Step::DeletePod { slot: Slot(1), .. })), "{next:?}");
}

#[test]
fn nobody_is_called_while_the_pod_of_lost_data_ends() {
    let mut world = World::founded(3);
    world.damage_disk(2);
    world.claims.get_mut(&2).unwrap().is_deleting = true;
    world.pods.get_mut(&2).unwrap().is_deleting = true;
    says(&world, &world.observe(), "PVC data-prod-2 will be deleted once its pod has terminated");
}

#[test]
fn a_begun_deletion_treats_the_volume_as_the_resource_says_last() {
    let mut world = World::founded(3);
    world.resize(1);
    while world.pods.len() != 1 {
        world.pass(1);
    }
    let mut observed = world.observe();
    for policy in [ScaleIn::RetainVolume, ScaleIn::Delete] {
        world.desired.storage.on_scale_in = policy;
        let next = plan(&world.desired, &observed, world.now).decision;
        let Decision::Step(step @ Step::DeleteClaim { keeps_volume, .. }) = &next else { panic!("{next:?}") };
        assert_eq!(*keeps_volume, policy == ScaleIn::RetainVolume);
        observed.status.intent = Some(step.intent(world.now, "because"));
    }
}

#[test]
fn growth_that_is_refused_lets_all_else_go_on() {
    let mut world = World::founded(3);
    world.desired.storage.size = Quantity("20Gi".to_owned());
    world.resize(5);
    let mut observed = world.observe();
    let next = |observed: &Observed, seconds: i64| {
        let now = world.now + SignedDuration::from_secs(seconds);
        let Decision::Step(step) = plan(&world.desired, observed, now).decision else {
            panic!("nothing is done after {seconds} s");
        };
        step
    };
    observed.status.intent = Some(next(&observed, 0).intent(world.now, "because"));
    let names = [0, 29, 30, 599, 600].map(|seconds| next(&observed, seconds).name());
    assert_eq!(names, ["GrowClaim", "GrowClaim", "SetReplicas", "SetReplicas", "GrowClaim"]);
}
