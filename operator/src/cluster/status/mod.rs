//! Builds the next status of a cluster.
//!
//! Reported values are derived from one observation. The operator's own state is carried over: the cluster
//! ID, the grant, the intent, the past steps, the default image, the platform, and the times at which states began.

use std::collections::BTreeSet;

use holdfast_api::cluster::{ClusterView, Health, MemberRole};
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{
    BlockedBy, Intent, LeaderStatus, MemberStatus, MembershipStatus, Outcome, PastStep, PlanStatus,
    QuorumStatus, VersionRange,
};
use holdfast_crds::names;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::cluster::build;
use crate::cluster::conditions::{self, ConditionInputs};
use crate::cluster::desired::Desired;
use crate::cluster::evidence::{MemberEvidence, role_to_text};
use crate::cluster::observe::ClusterLevels;
use crate::cluster::observed::Observed;
use crate::cluster::plan::{
    Activity, Decision, Guard, IntentState, Plan, Situation, Step, intent_state, recovery, remember,
};

/// The CRD's limit for `status.members`. PVCs are matched by name, so any number of foreign ones may add
/// slots.
const MEMBERS_MAX: usize = 16;
/// The CRD's limit for `status.membership.removed`.
const REMOVED_MAX: usize = 20;
/// The CRD's limit for `status.plan.blockedBy`.
const REASONS_MAX: usize = 16;

/// Builds the next status. It keeps the intent, which only [`begin`] and [`settle`] change.
pub(crate) fn next(
    desired: &Desired,
    observed: &Observed,
    evidence: &[MemberEvidence],
    plan: &Plan,
    now: Timestamp,
) -> HoldfastClusterStatus {
    let earlier = &observed.status;
    let leader_view = observed.led();
    let members = evidence.iter().filter_map(|member| member_status(member, observed));
    let members: Vec<MemberStatus> = members.take(MEMBERS_MAX).collect();
    let membership = leader_view.map(membership).or_else(|| earlier.membership.clone());
    // A cluster that is meant to be stopped reports no quorum, so that no alert fires.
    let is_stopped = (desired.is_hibernating || desired.is_deleting) && leader_view.is_none();
    let voting = membership.as_ref().filter(|_| !is_stopped);
    let quorum = voting.map(|membership| quorum(membership, observed));
    let inputs = ConditionInputs { desired, observed, members: &members, quorum: quorum.as_ref(), plan };
    let conditions = conditions::of(inputs, now);
    let pods = observed.slots.values().filter_map(|slot| slot.pod.as_ref());
    HoldfastClusterStatus {
        observed_generation: Some(desired.identity.generation),
        phase: Some(phase(desired, observed, plan).to_owned()),
        cluster_id: earlier.cluster_id.clone(),
        selector: Some(build::selector(&desired.identity)),
        replicas: observed.stateful_set.as_ref().map_or(0, |set| count(set.replicas)),
        ready_replicas: count(pods.filter(|pod| pod.is_ready).count()),
        image: earlier.image.clone(),
        platform: earlier.platform,
        version: versions(observed).or_else(|| earlier.version.clone()),
        level: earlier.level,
        leader: leader_view.map(leader),
        membership,
        quorum,
        security: earlier.security.clone(),
        encryption: earlier.encryption.clone(),
        recovery: recovery::status(&Situation::new(desired, observed, now)),
        standby: earlier.standby.clone(),
        members,
        grant: earlier.grant.clone(),
        intent: earlier.intent.clone(),
        past_steps: earlier.past_steps.clone(),
        plan: plan_status(desired, observed, plan, now),
        conditions,
    }
}

/// Adds the cluster level and each member's version and supported level. The cluster level never decreases,
/// so the recorded one stays if no member reports it or only lagging members do.
pub(crate) fn add_levels(status: &mut HoldfastClusterStatus, levels: &ClusterLevels) {
    status.level = status.level.max(levels.level.map(i64::from));
    for member in &mut status.members {
        let Some(node) = member.node_id.as_deref().and_then(|id| id.parse().ok()) else { continue };
        member.version = levels.version(node);
        member.supported_level = levels.supported_level(node).map(i64::from);
    }
}

/// The status of an invalid resource that has no earlier valid spec: the last known state, and what is wrong.
pub(crate) fn of_invalid(
    earlier: &HoldfastClusterStatus,
    message: &str,
    generation: Option<i64>,
    now: Timestamp,
) -> HoldfastClusterStatus {
    let mut next = earlier.clone();
    let guard = Guard::InvalidSpec.name().to_owned();
    let since = earlier.plan.blocked_by.iter().find(|blocked| blocked.guard == guard);
    let since = since.map_or(Time(now), |blocked| blocked.since.clone());
    conditions::invalid(&mut next.conditions, message, generation, now);
    next.phase = Some(guard.clone());
    next.plan = PlanStatus {
        next_step: "continue once the spec is valid".to_owned(),
        blocked_by: vec![BlockedBy { guard, reason: message.to_owned(), since }],
    };
    next.observed_generation = generation;
    next
}

/// Converts a small count for the status.
fn count(of: impl TryInto<i32>) -> i32 {
    of.try_into().unwrap_or(i32::MAX)
}

/// Builds the status of the member in a slot. A member without a slot appears only in `status.membership`.
fn member_status(member: &MemberEvidence, observed: &Observed) -> Option<MemberStatus> {
    let slot = member.slot?;
    let pod = observed.slots.get(&slot).and_then(|seen| seen.pod.as_ref());
    Some(MemberStatus {
        name: member.name.clone(),
        slot: count(slot.0),
        node_id: member.node.map(|node| node.to_string()),
        role: role_to_text(member.role).to_owned(),
        state: member.state,
        since: Time(member.since),
        reason: member.reason.clone(),
        node: pod.and_then(|pod| Some(pod.machine.as_ref()?.name.clone())),
        version: None,
        supported_level: None,
    })
}

fn leader(leader_view: &ClusterView) -> LeaderStatus {
    let term = i64::try_from(leader_view.term).unwrap_or(i64::MAX);
    LeaderStatus { member: leader_view.name.clone(), node_id: leader_view.node_id.to_string(), term }
}

fn membership(leader_view: &ClusterView) -> MembershipStatus {
    let of = |votes: bool| {
        let members =
            leader_view.members.iter().filter(move |member| (member.role == MemberRole::Voter) == votes);
        members.map(|member| member.id.to_string()).collect()
    };
    let shown = leader_view.removed.len().saturating_sub(REMOVED_MAX);
    MembershipStatus {
        log_id: leader_view.membership_log_id.clone().unwrap_or_default(),
        joint: leader_view.joint.is_some(),
        voters: of(true),
        learners: of(false),
        removed: leader_view.removed.iter().skip(shown).map(ToString::to_string).collect(),
    }
}

/// Computes the quorum margin from the leader's view or, without a leader, from the voters that respond.
fn quorum(membership: &MembershipStatus, observed: &Observed) -> QuorumStatus {
    let healthy = match observed.led() {
        Some(leader_view) => {
            let acknowledges =
                |health: Option<Health>| health.is_some_and(|health| health != Health::Unreachable);
            let voters = leader_view.members.iter().filter(|member| member.role == MemberRole::Voter);
            voters.filter(|voter| acknowledges(voter.health)).count()
        }
        None => {
            let responses = observed.slots.values().filter_map(|slot| slot.answer.as_ref());
            let nodes: BTreeSet<String> =
                responses.map(|response| response.cluster.node_id.to_string()).collect();
            membership.voters.iter().filter(|voter| nodes.contains(*voter)).count()
        }
    };
    let voters = count(membership.voters.len());
    let healthy_voters = count(healthy);
    let size = voters / 2 + 1;
    QuorumStatus { voters, size, healthy_voters, margin: healthy_voters - size }
}

/// Returns the oldest and newest version that the members report.
fn versions(observed: &Observed) -> Option<VersionRange> {
    let responses = observed.slots.values().filter_map(|slot| slot.answer.as_ref());
    let mut versions: Vec<&str> =
        responses.filter_map(|response| response.cluster.version.as_deref()).collect();
    versions.sort_by_key(|&version| version_order(version));
    let lowest = versions.first()?;
    let highest = versions.last()?;
    Some(VersionRange { lowest: (*lowest).to_owned(), highest: (*highest).to_owned() })
}

/// Returns the sort key of a version: 0.10 follows 0.9, and 1.0 follows 1.0-rc.1.
pub(super) fn version_order(version: &str) -> (Vec<u64>, bool, &str) {
    let (numbers, rest) = version.split_once('-').unwrap_or((version, ""));
    let numbers = numbers.split('.').map(|number| number.parse().unwrap_or(0)).collect();
    (numbers, rest.is_empty(), rest)
}

/// Summarizes the status in one word.
fn phase(desired: &Desired, observed: &Observed, plan: &Plan) -> &'static str {
    if desired.is_deleting {
        return "Deleting";
    }
    if let Decision::Hold(hold) = &plan.decision {
        let phase_guards = [
            Guard::InvalidSpec,
            Guard::Paused,
            Guard::AllDataLost,
            Guard::ForeignData,
            Guard::QuorumLost,
            Guard::Unreachable,
        ];
        let mut guards = hold.reasons.iter().map(|blocked| blocked.guard);
        if let Some(guard) = guards.find(|guard| phase_guards.contains(guard)) {
            return guard.name();
        }
        if plan.activity == Activity::Restarting && !super::stalls::blocked_pods(desired, observed).is_empty()
        {
            return super::stalls::PODS_BLOCKED;
        }
    }
    // It comes before the activity, because the pods of a replaced cluster never become ready.
    if observed.is_retired() && !desired.is_hibernating {
        return "Retired";
    }
    if plan.activity != Activity::Idle {
        return plan.activity.name();
    }
    match (desired.is_hibernating, observed.led()) {
        (true, _) => "Hibernated",
        (false, Some(_)) => "Running",
        (false, None) if desired.is_standby() => "Standby",
        (false, None) => "Unavailable",
    }
}

fn plan_status(desired: &Desired, observed: &Observed, plan: &Plan, now: Timestamp) -> PlanStatus {
    let hold = match &plan.decision {
        Decision::Done => return PlanStatus::default(),
        Decision::Step(step) => {
            let next_step = step.in_words(&desired.identity.name, observed);
            return PlanStatus { next_step, blocked_by: Vec::new() };
        }
        Decision::Hold(hold) => hold,
    };
    let blocked_by = hold.reasons.iter().take(REASONS_MAX).map(|blocked| {
        let guard = blocked.guard.name();
        let since = observed.status.plan.blocked_by.iter().find(|earlier| earlier.guard == guard);
        BlockedBy {
            guard: guard.to_owned(),
            reason: blocked.reason.clone(),
            since: since.map_or(Time(now), |earlier| earlier.since.clone()),
        }
    });
    PlanStatus { next_step: hold.next.clone(), blocked_by: blocked_by.collect() }
}

/// Moves the observed intent to the history if its step is done or void.
pub(crate) fn settle(desired: &Desired, observed: &mut Observed, now: Timestamp) {
    let Some(intent) = &observed.status.intent else { return };
    let outcome = match intent_state(intent, desired, observed) {
        IntentState::Pending => return,
        IntentState::Done => Outcome::Done,
        IntentState::Void => Outcome::Void,
    };
    end(&mut observed.status, &desired.identity.name, outcome, now);
}

/// Records a step as the intent, unless it is the intent already.
pub(crate) fn begin(
    status: &mut HoldfastClusterStatus,
    step: &Step,
    cluster: &str,
    why: &str,
    now: Timestamp,
) {
    let intent = step.intent(now, why);
    let is_same = |earlier: &Intent| {
        let since = earlier.since.clone();
        let reason = earlier.reason.clone();
        Intent { since, reason, ..intent.clone() } == *earlier
    };
    if status.intent.as_ref().is_some_and(is_same) {
        return;
    }
    // The new step supersedes the pending one.
    end(status, cluster, Outcome::Void, now);
    status.intent = Some(intent);
}

fn end(status: &mut HoldfastClusterStatus, cluster: &str, outcome: Outcome, now: Timestamp) {
    let Some(intent) = status.intent.take() else { return };
    let about = match intent.slot.and_then(|slot| u32::try_from(slot).ok()) {
        Some(slot) => names::pod(cluster, slot),
        None => {
            let about = intent.target.or(intent.node_id);
            let member = status.members.iter().find(|member| about.is_some() && member.node_id == about);
            member.map(|member| member.name.clone()).or(about).unwrap_or_default()
        }
    };
    let step = intent.step;
    let reason = intent.reason;
    remember(&mut status.past_steps, PastStep { step, ended: Time(now), about, outcome, reason });
}

/// The kind of difference between two statuses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StatusChange {
    /// They are equal.
    None,
    /// Only messages differ, which may change in every reconcile.
    Text,
    /// Other fields differ.
    State,
}

/// Compares the next status with the previous one.
pub(crate) fn difference(earlier: &HoldfastClusterStatus, next: &HoldfastClusterStatus) -> StatusChange {
    if earlier == next {
        return StatusChange::None;
    }
    if without_text(earlier) == without_text(next) { StatusChange::Text } else { StatusChange::State }
}

fn without_text(status: &HoldfastClusterStatus) -> HoldfastClusterStatus {
    let mut status = status.clone();
    status.members.iter_mut().for_each(|member| member.reason.clear());
    status.conditions.iter_mut().for_each(|condition| condition.message.clear());
    status.plan.next_step.clear();
    if let Some(standby) = &mut status.standby {
        standby.revision = 0;
        standby.complete_as_of = None;
    }
    status.plan.blocked_by.iter_mut().for_each(|blocked| blocked.reason.clear());
    status
}

#[cfg(test)]
mod status_test;
