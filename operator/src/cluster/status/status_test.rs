//! Tests the reported and the carried-over fields of the status.

use holdfast_api::cluster::{Health, NodeId, Phase};
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{MemberState, Outcome};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::{StatusChange, add_levels, begin, difference, next, of_invalid, versions};
use crate::cluster::conditions::add_stalls;
use crate::cluster::evidence::assess;
use crate::cluster::observe::ClusterLevels;
use crate::cluster::observed::{Observed, ObservedSlot, Slot};
use crate::cluster::plan::{Activity, Blocked, Decision, Guard, Hold, Plan, Step};
use crate::fixtures::{NAME, at, desired, node, observed, view};

fn plan(decision: Decision, activity: Activity) -> Plan {
    Plan { decision, activity, look_again: std::time::Duration::from_secs(60) }
}

fn done() -> Plan {
    plan(Decision::Done, Activity::Idle)
}

fn blocked(guard: Guard, activity: Activity) -> Plan {
    let reasons = vec![Blocked { guard, reason: "because".to_owned() }];
    plan(Decision::Hold(Hold { next: "go on".to_owned(), reasons }), activity)
}

/// Builds the status for an observation of a cluster with three replicas.
fn status(observed: &Observed, plan: &Plan, seconds: i64) -> HoldfastClusterStatus {
    let desired = desired(|_| {});
    let evidence = assess(&desired, observed, at(seconds));
    next(&desired, observed, &evidence, plan, at(seconds))
}

fn condition<'s>(status: &'s HoldfastClusterStatus, kind: &str) -> &'s Condition {
    status.conditions.iter().find(|condition| condition.type_ == kind).unwrap()
}

fn status_and_reason<'s>(status: &'s HoldfastClusterStatus, kind: &str) -> (&'s str, &'s str) {
    let condition = condition(status, kind);
    (condition.status.as_str(), condition.reason.as_str())
}

#[test]
fn a_healthy_cluster_is_ready() {
    let status = status(&observed(&desired(|_| {}), 3), &done(), 10);
    assert_eq!(status_and_reason(&status, "Ready"), ("True", "AsDesired"));
    assert_eq!(status_and_reason(&status, "Available"), ("True", "QuorumHealthy"));
    assert_eq!(status_and_reason(&status, "Reconciling"), ("False", "Settled"));
    assert_eq!(status_and_reason(&status, "Stalled"), ("False", "NotStalled"));
    assert_eq!(status_and_reason(&status, "Degraded"), ("False", "AsExpected"));
    assert_eq!(status_and_reason(&status, "Secured"), ("False", "ClientsOpen"));
    assert_eq!((status.phase.as_deref(), status.replicas, status.ready_replicas), (Some("Running"), 3, 3));
    assert_eq!(status.leader.map(|leader| leader.member).as_deref(), Some("prod-0"));
    assert_eq!(status.quorum.map(|quorum| (quorum.voters, quorum.size, quorum.margin)), Some((3, 2, 1)));
    assert_eq!(status.members.len(), 3);
    assert!(status.members.iter().all(|member| member.state == MemberState::Alive && member.role == "voter"));
}

#[test]
fn an_unchanged_cluster_has_an_unchanged_status() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.status = status(&observed, &done(), 10);
    let next = status(&observed, &done(), 500);
    assert_eq!(difference(&observed.status, &next), StatusChange::None);
}

#[test]
fn the_member_list_fits_the_limit_of_the_crd() {
    let mut observed = observed(&desired(|_| {}), 3);
    let left = observed.slots[&Slot(2)].claim.clone();
    observed.slots.extend(
        (3..40).map(|slot| (Slot(slot), ObservedSlot { claim: left.clone(), ..ObservedSlot::default() })),
    );
    let members = status(&observed, &done(), 10).members;
    assert_eq!((members.len(), members[2].name.as_str(), members[2].role.as_str()), (16, "prod-2", "voter"));
}

#[test]
fn text_changes_are_distinguished_from_state_changes() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.status = status(&observed, &blocked(Guard::CatchingUp, Activity::ScalingOut), 10);
    let mut other = blocked(Guard::CatchingUp, Activity::ScalingOut);
    if let Decision::Hold(hold) = &mut other.decision {
        hold.reasons[0].reason = "100 entries are missing".to_owned();
    }
    assert_eq!(difference(&observed.status, &status(&observed, &other, 20)), StatusChange::Text);
    assert_eq!(difference(&observed.status, &status(&observed, &done(), 20)), StatusChange::State);
}

#[test]
fn a_conditions_transition_time_changes_only_with_its_status() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.status = status(&observed, &blocked(Guard::InFlight, Activity::Replacing), 10);
    observed.status = status(&observed, &blocked(Guard::CatchingUp, Activity::Replacing), 20);
    let ready = condition(&observed.status, "Ready");
    assert_eq!((ready.reason.as_str(), ready.last_transition_time.0), ("CatchingUp", at(10)));
    assert_eq!(condition(&status(&observed, &done(), 30), "Ready").last_transition_time.0, at(30));
}

#[test]
fn a_guard_keeps_its_start_time_while_it_blocks() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.status = status(&observed, &blocked(Guard::CatchingUp, Activity::ScalingOut), 10);
    let same = status(&observed, &blocked(Guard::CatchingUp, Activity::ScalingOut), 20);
    let other = status(&observed, &blocked(Guard::InFlight, Activity::ScalingOut), 20);
    let since = |status: &HoldfastClusterStatus| status.plan.blocked_by[0].since.0;
    assert_eq!((since(&same), since(&other)), (at(10), at(20)));
}

#[test]
fn only_a_guard_that_needs_user_action_stalls() {
    let observed = observed(&desired(|_| {}), 3);
    let waits = status(&observed, &blocked(Guard::CatchingUp, Activity::ScalingOut), 10);
    assert_eq!(
        (status_and_reason(&waits, "Stalled").0, status_and_reason(&waits, "Reconciling").0),
        ("False", "True")
    );
    let stands = status(&observed, &blocked(Guard::UpdateStalled, Activity::RollingUpdate), 10);
    assert_eq!(status_and_reason(&stands, "Stalled"), ("True", "UpdateStalled"));
    assert_eq!(
        (status_and_reason(&stands, "Reconciling").0, status_and_reason(&stands, "Progressing")),
        ("False", ("False", "Blocked"))
    );
}

#[test]
fn a_cluster_whose_volumes_cannot_be_expanded_is_stalled_and_available() {
    let observed = observed(&desired(|_| {}), 3);
    let status = status(&observed, &blocked(Guard::VolumeExpansion, Activity::Idle), 10);
    assert_eq!(
        (status_and_reason(&status, "Ready"), status_and_reason(&status, "Available").0),
        (("False", "VolumeExpansion"), "True")
    );
    assert_eq!(
        (status_and_reason(&status, "Stalled").0, status_and_reason(&status, "Reconciling").0),
        ("True", "False")
    );
    assert_eq!(status_and_reason(&status, "StorageReady"), ("False", "ExpansionUnsupported"));
}

#[test]
fn a_voter_that_does_not_acknowledge_costs_the_margin() {
    let mut observed = observed(&desired(|_| {}), 3);
    let leader = observed.slots.get_mut(&Slot(0)).and_then(|slot| slot.answer.as_mut()).unwrap();
    leader.cluster.members[2].health = Some(Health::Unreachable);
    let status = status(&observed, &done(), 10);
    assert_eq!(status_and_reason(&status, "Available"), ("True", "QuorumDegraded"));
    assert_eq!(status.quorum.map(|quorum| (quorum.healthy_voters, quorum.margin)), Some((2, 0)));
}

#[test]
fn a_lost_quorum_names_the_command_that_recovers_it() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.status = status(&observed, &done(), 10);
    for (slot, applied) in [(0, None), (1, Some(90)), (2, Some(95))] {
        let seen = observed.slots.get_mut(&Slot(slot)).unwrap();
        seen.answer = seen.answer.take().filter(|_| applied.is_some()).map(|mut response| {
            response.cluster.leader = None;
            response.cluster.phase = Phase::Electing;
            response.cluster.applied_index = applied.unwrap_or_default();
            response
        });
    }
    let status = status(&observed, &blocked(Guard::QuorumLost, Activity::Idle), 20);
    assert_eq!(status_and_reason(&status, "Available"), ("False", "QuorumLost"));
    let message = &condition(&status, "Available").message;
    assert!(message.contains("`kubectl holdfast recover prod`"), "{message}");
    assert_eq!((status.phase.as_deref(), status.leader), (Some("QuorumLost"), None));
    assert_eq!(status.membership.map(|membership| membership.voters.len()), Some(3), "it is remembered");
}

#[test]
fn a_replaced_cluster_is_retired_although_its_pods_are_not_ready() {
    let mut observed = observed(&desired(|_| {}), 3);
    for seen in observed.slots.values_mut() {
        seen.pod.as_mut().unwrap().is_ready = false;
        seen.answer.as_mut().unwrap().is_retired = true;
    }
    let status = status(&observed, &blocked(Guard::VoterNotHealthy, Activity::Restarting), 10);
    assert_eq!(status.phase.as_deref(), Some("Retired"));
}

#[test]
fn a_hibernated_cluster_reports_no_quorum_loss() {
    let desired = desired(|spec| spec.hibernate = true);
    let mut observed = observed(&desired, 3);
    observed.status = status(&observed, &done(), 10);
    for seen in observed.slots.values_mut() {
        seen.pod = None;
        seen.answer = None;
    }
    let asleep = next(&desired, &observed, &assess(&desired, &observed, at(20)), &done(), at(20));
    assert_eq!((asleep.phase.as_deref(), asleep.quorum), (Some("Hibernated"), None));
    assert_eq!(asleep.membership.map(|membership| membership.voters.len()), Some(3), "it is remembered");
}

#[test]
fn a_quorum_on_one_kube_node_is_degraded() {
    let mut observed = observed(&desired(|_| {}), 3);
    let first = observed.slots[&Slot(0)].pod.as_ref().unwrap().machine.clone();
    observed.slots.get_mut(&Slot(1)).unwrap().pod.as_mut().unwrap().machine = first;
    assert_eq!(status_and_reason(&status(&observed, &done(), 10), "Degraded"), ("True", "QuorumOnOneNode"));
}

#[test]
fn members_of_different_clusters_are_a_mismatch() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.slots.get_mut(&Slot(1)).unwrap().answer.as_mut().unwrap().cluster.cluster_id =
        Some("c2".to_owned());
    assert_eq!(
        status_and_reason(&status(&observed, &done(), 10), "ClusterIdConsistent"),
        ("False", "Mismatch")
    );
}

#[test]
fn an_outdated_pod_is_named() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.slots.get_mut(&Slot(1)).unwrap().pod.as_mut().unwrap().spec_hash = None;
    let status = status(&observed, &done(), 10);
    assert_eq!(status_and_reason(&status, "MembersUpToDate"), ("False", "UpdatePending"));
    assert!(condition(&status, "MembersUpToDate").message.ends_with("prod-1"));
    assert_eq!(status_and_reason(&status, "Ready"), ("False", "Updating"));
}

#[test]
fn a_step_names_members_by_their_pods() {
    let mut observed = observed(&desired(|_| {}), 3);
    let transfer = |to| Step::TransferLeader { from: node(0), to };
    let next = |observed: &Observed, to| {
        let plan = plan(Decision::Step(transfer(to)), Activity::RollingUpdate);
        status(observed, &plan, 10)
    };
    assert_eq!(next(&observed, node(1)).plan.next_step, "transfer leadership to prod-1");
    let unknown = next(&observed, NodeId(99)).plan.next_step;
    assert_eq!(unknown, "transfer leadership to member 0000000000000063");

    observed.status = next(&observed, node(1));
    begin(&mut observed.status, &transfer(node(1)), NAME, "RollingUpdate", at(10));
    begin(&mut observed.status, &Step::Release, NAME, "Deleting", at(20));
    assert_eq!(observed.status.past_steps[0].about, "prod-1");
}

#[test]
fn an_intent_is_recorded_once_and_voided_by_a_different_step() {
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
fn versions_sort_numerically_with_prereleases_first() {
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
fn an_invalid_resource_keeps_its_last_known_status() {
    let earlier = status(&observed(&desired(|_| {}), 3), &done(), 10);
    let invalid = of_invalid(&earlier, "spec.replicas: 4 is even", Some(8), at(20));
    assert_eq!(status_and_reason(&invalid, "Stalled"), ("True", "InvalidSpec"));
    assert_eq!(status_and_reason(&invalid, "Available"), ("True", "QuorumHealthy"));
    assert_eq!((&invalid.members, &invalid.cluster_id), (&earlier.members, &earlier.cluster_id));
    assert_eq!(
        difference(&invalid, &of_invalid(&invalid, "spec.replicas: 4 is even", Some(8), at(30))),
        StatusChange::None
    );
}

#[test]
fn the_level_is_kept_while_no_member_responds() {
    let mut observed = observed(&desired(|_| {}), 3);
    observed.status.level = Some(2);
    let mut next = status(&observed, &done(), 10);

    add_levels(&mut next, &ClusterLevels::default());

    assert_eq!((next.level, next.members[0].supported_level), (Some(2), None));
}

#[test]
fn a_stalled_member_degrades_the_cluster_from_one_transition_on() {
    let mut observed = observed(&desired(|_| {}), 3);
    let mut reconcile = |stalls: &[String], second| {
        let mut next = status(&observed, &done(), second);
        add_stalls(&mut next.conditions, &observed.status.conditions, stalls, at(second));
        observed.status = next.clone();
        next
    };
    let stalls = ["prod-0 waits for its disk".to_owned()];
    let stalled = reconcile(&stalls, 10);
    assert_eq!(status_and_reason(&stalled, "Degraded"), ("True", "MemberStalled"));
    assert_eq!(reconcile(&stalls, 20).conditions, stalled.conditions);
    assert_eq!(status_and_reason(&reconcile(&[], 30), "Degraded"), ("False", "AsExpected"));
}
