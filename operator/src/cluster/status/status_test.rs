//! What is told of a cluster, and what is remembered.

use holdfast_api::cluster::{Health, NodeId, Phase};
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{MemberState, Outcome};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::{Difference, begin, difference, next, of_invalid, versions};
use crate::cluster::evidence::assess;
use crate::cluster::observed::{Observed, Slot, SlotSeen};
use crate::cluster::plan::{Activity, Blocked, Decision, Guard, Hold, Plan, Step};
use crate::fixtures::{NAME, at, desired, node, observed, view};

fn plan(decision: Decision, activity: Activity) -> Plan {
    Plan { decision, activity, look_again: std::time::Duration::from_secs(60) }
}

fn done() -> Plan {
    plan(Decision::Done, Activity::Idle)
}

fn held(guard: Guard, activity: Activity) -> Plan {
    let reasons = vec![Blocked { guard, reason: "because".to_owned() }];
    plan(Decision::Hold(Hold { next: "go on".to_owned(), reasons }), activity)
}

/// The status that follows from a look at a cluster that wants three voters.
fn status(observed: &Observed, plan: &Plan, seconds: i64) -> HoldfastClusterStatus {
    let desired = desired(|_| {});
    let evidence = assess(&desired, observed, at(seconds));
    next(&desired, observed, &evidence, plan, at(seconds))
}

fn condition<'s>(status: &'s HoldfastClusterStatus, kind: &str) -> &'s Condition {
    status.conditions.iter().find(|condition| condition.type_ == kind).unwrap()
}

fn said<'s>(status: &'s HoldfastClusterStatus, kind: &str) -> (&'s str, &'s str) {
    let condition = condition(status, kind);
    (condition.status.as_str(), condition.reason.as_str())
}

#[test]
fn a_cluster_that_does_well_is_ready() {
    let status = status(&observed(&desired(|_| {}), 3), &done(), 10);
    assert_eq!(said(&status, "Ready"), ("True", "AsDesired"));
    assert_eq!(said(&status, "Available"), ("True", "QuorumHealthy"));
    assert_eq!(said(&status, "Reconciling"), ("False", "Settled"));
    assert_eq!(said(&status, "Stalled"), ("False", "NotStalled"));
    assert_eq!(said(&status, "Degraded"), ("False", "AsExpected"));
    assert_eq!(said(&status, "Secured"), ("False", "ClientsOpen"));
    assert_eq!((status.phase.as_deref(), status.replicas, status.ready_replicas), (Some("Running"), 3, 3));
    assert_eq!(status.leader.map(|leader| leader.member).as_deref(), Some("prod-0"));
    assert_eq!(status.quorum.map(|quorum| (quorum.voters, quorum.size, quorum.margin)), Some((3, 2, 1)));
    assert_eq!(status.members.len(), 3);
    assert!(status.members.iter().all(|member| member.state == MemberState::Alive && member.role == "voter"));
}

#[test]
fn a_look_that_finds_nothing_else_writes_nothing() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.status = status(&observed, &done(), 10);
    let next = status(&observed, &done(), 500);
    assert_eq!(difference(&observed.status, &next), Difference::None);
}

#[test]
fn a_status_has_no_more_members_than_the_api_server_takes() {
    let mut observed = observed(&desired(|_| {}), 3);
    let left = observed.slots[&Slot(2)].claim.clone();
    observed
        .slots
        .extend((3..40).map(|slot| (Slot(slot), SlotSeen { claim: left.clone(), ..SlotSeen::default() })));
    let members = status(&observed, &done(), 10).members;
    assert_eq!((members.len(), members[2].name.as_str(), members[2].role.as_str()), (16, "prod-2", "voter"));
}

#[test]
fn words_alone_are_told_apart_from_what_is_the_case() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.status = status(&observed, &held(Guard::CatchingUp, Activity::ScalingOut), 10);
    let mut other = held(Guard::CatchingUp, Activity::ScalingOut);
    if let Decision::Hold(hold) = &mut other.decision {
        hold.reasons[0].reason = "100 entries are missing".to_owned();
    }
    assert_eq!(difference(&observed.status, &status(&observed, &other, 20)), Difference::Words);
    assert_eq!(difference(&observed.status, &status(&observed, &done(), 20)), Difference::Facts);
}

#[test]
fn the_time_of_a_condition_moves_only_with_its_status() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.status = status(&observed, &held(Guard::InFlight, Activity::Replacing), 10);
    observed.status = status(&observed, &held(Guard::CatchingUp, Activity::Replacing), 20);
    let ready = condition(&observed.status, "Ready");
    assert_eq!((ready.reason.as_str(), ready.last_transition_time.0), ("CatchingUp", at(10)));
    assert_eq!(condition(&status(&observed, &done(), 30), "Ready").last_transition_time.0, at(30));
}

#[test]
fn a_reason_to_wait_keeps_its_time_while_it_lasts() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.status = status(&observed, &held(Guard::CatchingUp, Activity::ScalingOut), 10);
    let same = status(&observed, &held(Guard::CatchingUp, Activity::ScalingOut), 20);
    let other = status(&observed, &held(Guard::InFlight, Activity::ScalingOut), 20);
    let since = |status: &HoldfastClusterStatus| status.plan.blocked_by[0].since.0;
    assert_eq!((since(&same), since(&other)), (at(10), at(20)));
}

#[test]
fn only_what_waits_for_somebody_is_stalled() {
    let observed = observed(&desired(|_| {}), 3);
    let waits = status(&observed, &held(Guard::CatchingUp, Activity::ScalingOut), 10);
    assert_eq!((said(&waits, "Stalled").0, said(&waits, "Reconciling").0), ("False", "True"));
    let stands = status(&observed, &held(Guard::UpdateStalled, Activity::RollingUpdate), 10);
    assert_eq!(said(&stands, "Stalled"), ("True", "UpdateStalled"));
    assert_eq!(
        (said(&stands, "Reconciling").0, said(&stands, "Progressing")),
        ("False", ("False", "Blocked"))
    );
}

#[test]
fn a_cluster_whose_volumes_cannot_be_expanded_is_stalled_and_available() {
    let observed = observed(&desired(|_| {}), 3);
    let status = status(&observed, &held(Guard::VolumeExpansion, Activity::Idle), 10);
    assert_eq!(
        (said(&status, "Ready"), said(&status, "Available").0),
        (("False", "VolumeExpansion"), "True")
    );
    assert_eq!((said(&status, "Stalled").0, said(&status, "Reconciling").0), ("True", "False"));
    assert_eq!(said(&status, "StorageReady"), ("False", "ExpansionUnsupported"));
}

#[test]
fn a_voter_that_does_not_acknowledge_costs_the_margin() {
    let mut observed = observed(&desired(|_| {}), 3);
    let leader = observed.slots.get_mut(&Slot(0)).and_then(|slot| slot.answer.as_mut()).unwrap();
    leader.cluster.members[2].health = Some(Health::Unreachable);
    let status = status(&observed, &done(), 10);
    assert_eq!(said(&status, "Available"), ("True", "QuorumDegraded"));
    assert_eq!(status.quorum.map(|quorum| (quorum.healthy_voters, quorum.margin)), Some((2, 0)));
}

#[test]
fn a_lost_quorum_names_the_newest_data_and_how_to_save_it() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.status = status(&observed, &done(), 10);
    for (slot, applied) in [(0, None), (1, Some(90)), (2, Some(95))] {
        let seen = observed.slots.get_mut(&Slot(slot)).unwrap();
        seen.answer = seen.answer.take().filter(|_| applied.is_some()).map(|mut answer| {
            answer.cluster.leader = None;
            answer.cluster.phase = Phase::Electing;
            answer.cluster.applied_index = applied.unwrap_or_default();
            answer
        });
    }
    let status = status(&observed, &held(Guard::QuorumLost, Activity::Idle), 20);
    assert_eq!(said(&status, "Available"), ("False", "QuorumLost"));
    let message = &condition(&status, "Available").message;
    assert!(message.contains("prod-2 has the newest reachable data"), "{message}");
    assert!(message.contains("kubectl -n apps exec prod-2"), "{message}");
    assert_eq!((status.phase.as_deref(), status.leader), (Some("QuorumLost"), None));
    assert_eq!(status.membership.map(|membership| membership.voters.len()), Some(3), "it is remembered");
}

#[test]
fn a_cluster_that_is_stopped_has_not_lost_its_quorum() {
    let desired = desired(|spec| spec.hibernate = true);
    let mut observed = observed(&desired, 3);
    observed.status = status(&observed, &done(), 10);
    for seen in observed.slots.values_mut() {
        (seen.pod, seen.answer) = (None, None);
    }
    let asleep = next(&desired, &observed, &assess(&desired, &observed, at(20)), &done(), at(20));
    assert_eq!((asleep.phase.as_deref(), asleep.quorum), (Some("Hibernated"), None));
    assert_eq!(asleep.membership.map(|membership| membership.voters.len()), Some(3), "it is remembered");
}

#[test]
fn one_machine_with_a_quorum_is_told() {
    let mut observed = observed(&desired(|_| {}), 3);
    let first = observed.slots[&Slot(0)].pod.as_ref().unwrap().machine.clone();
    observed.slots.get_mut(&Slot(1)).unwrap().pod.as_mut().unwrap().machine = first;
    assert_eq!(said(&status(&observed, &done(), 10), "Degraded"), ("True", "QuorumOnOneNode"));
}

#[test]
fn nodes_of_two_clusters_are_told_apart() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.slots.get_mut(&Slot(1)).unwrap().answer.as_mut().unwrap().cluster.cluster_id =
        Some("c2".to_owned());
    assert_eq!(said(&status(&observed, &done(), 10), "ClusterIdConsistent"), ("False", "Mismatch"));
}

#[test]
fn an_outdated_pod_is_named() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.slots.get_mut(&Slot(1)).unwrap().pod.as_mut().unwrap().spec_hash = None;
    let status = status(&observed, &done(), 10);
    assert_eq!(said(&status, "MembersUpToDate"), ("False", "UpdatePending"));
    assert!(condition(&status, "MembersUpToDate").message.ends_with("prod-1"));
    assert_eq!(said(&status, "Ready"), ("False", "Updating"));
}

#[test]
fn a_step_names_members_by_their_pods() {
    let mut observed = observed(&desired(|_| {}), 3);
    let hand_over = |to| Step::TransferLeader { from: node(0), to };
    let next = |observed: &Observed, to| {
        let plan = plan(Decision::Step(hand_over(to)), Activity::RollingUpdate);
        status(observed, &plan, 10)
    };
    assert_eq!(next(&observed, node(1)).plan.next_step, "transfer leadership to prod-1");
    let unknown = next(&observed, NodeId(99)).plan.next_step;
    assert_eq!(unknown, "transfer leadership to member 0000000000000063");

    observed.status = next(&observed, node(1));
    begin(&mut observed.status, &hand_over(node(1)), NAME, "RollingUpdate", at(10));
    begin(&mut observed.status, &Step::Release, NAME, "Deleting", at(20));
    assert_eq!(observed.status.past_steps[0].about, "prod-1");
}

#[test]
fn an_intent_is_written_once_and_ends_when_another_takes_its_place() {
    let mut status = HoldfastClusterStatus::default();
    let log_id = || "3-0000000000000001-90".to_owned();
    let promote = |slot| Step::Promote { node: node(slot), membership_log_id: log_id() };
    begin(&mut status, &promote(1), NAME, "ScalingOut", at(10));
    begin(&mut status, &promote(1), NAME, "ScalingOut", at(20));
    assert_eq!(status.intent.as_ref().map(|intent| intent.since.0), Some(at(10)), "the same step goes on");
    begin(&mut status, &promote(2), NAME, "ScalingOut", at(30));
    assert_eq!(status.intent.as_ref().map(|intent| intent.since.0), Some(at(30)));
    let [given_up] = &status.past_steps[..] else { panic!("{:?}", status.past_steps) };
    assert_eq!((given_up.step.as_str(), given_up.outcome), ("Promote", Outcome::Void));
}

#[test]
fn versions_are_sorted_as_people_count_them() {
    let mut observed = observed(&desired(|_| {}), 3);
    for (slot, version) in [(0, "0.10.0"), (1, "0.9.1"), (2, "0.10.0-rc.1")] {
        let mut cluster = view(slot, 3);
        cluster.version = Some(version.to_owned());
        observed.slots.get_mut(&Slot(slot)).unwrap().answer.as_mut().unwrap().cluster = cluster;
    }
    let range = versions(&observed).unwrap();
    assert_eq!((range.lowest.as_str(), range.highest.as_str()), ("0.9.1", "0.10.0"));
}

#[test]
fn what_is_known_of_a_cluster_stays_while_its_resource_is_not_valid() {
    let earlier = status(&observed(&desired(|_| {}), 3), &done(), 10);
    let invalid = of_invalid(&earlier, "spec.replicas: 4 is even", Some(8), at(20));
    assert_eq!(said(&invalid, "Stalled"), ("True", "InvalidSpec"));
    assert_eq!(said(&invalid, "Available"), ("True", "QuorumHealthy"));
    assert_eq!((&invalid.members, &invalid.cluster_id), (&earlier.members, &earlier.cluster_id));
    assert_eq!(
        difference(&invalid, &of_invalid(&invalid, "spec.replicas: 4 is even", Some(8), at(30))),
        Difference::None
    );
}
