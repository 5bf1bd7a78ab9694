//! Computes the conditions of a `HoldfastCluster`.
//!
//! Helm, Flux and `kubectl wait` read `Ready`, `Reconciling` and `Stalled`. The documentation of
//! `HoldfastClusterStatus::conditions` lists every type with its reasons.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use holdfast_api::cluster::DiskRoom;
use holdfast_crds::cluster::{MemberState, MemberStatus, QuorumStatus, RepairMode};
use holdfast_crds::names;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::amount::Amount;
use crate::cluster::desired::Desired;
use crate::cluster::observed::{Observed, ObservedSlot, VolumeState};
use crate::cluster::plan::{Activity, Decision, Guard, Plan};
use crate::cluster::stalls;
use crate::condition::{ConditionStatus, ConditionValue, set_condition};

/// The condition that is True while all members enforce the policy.
pub(crate) const SECURED: &str = "Secured";

/// The inputs from which the conditions are computed.
#[derive(Clone, Copy)]
pub(crate) struct ConditionInputs<'a> {
    pub(crate) desired: &'a Desired,
    pub(crate) observed: &'a Observed,
    pub(crate) members: &'a [MemberStatus],
    pub(crate) quorum: Option<&'a QuorumStatus>,
    pub(crate) plan: &'a Plan,
}

fn value(
    status: ConditionStatus,
    reason: impl Into<Cow<'static, str>>,
    message: impl Into<String>,
) -> ConditionValue {
    ConditionValue { status, reason: reason.into(), message: message.into() }
}

/// Computes all conditions. A transition time changes only when the condition's status does.
pub(crate) fn of(inputs: ConditionInputs<'_>, now: Timestamp) -> Vec<Condition> {
    let available = inputs.available();
    let values = [
        ("Ready", inputs.ready(&available)),
        ("Reconciling", inputs.reconciling()),
        ("Stalled", inputs.stalled()),
        ("Available", available),
        ("Progressing", inputs.progressing()),
        ("Degraded", inputs.degraded()),
        (stalls::PODS_BLOCKED, inputs.pods_blocked()),
        ("MembersUpToDate", inputs.up_to_date()),
        ("ClusterIdConsistent", inputs.cluster_id()),
        (stalls::STORAGE_READY, inputs.storage()),
        ("RepairAllowed", inputs.repair()),
        (SECURED, inputs.secured()),
        ("Paused", inputs.paused()),
    ];
    let generation = Some(inputs.desired.identity.generation);
    let mut all = inputs.observed.status.conditions.clone();
    // `security` has set that condition already, unless the cluster is open or lacks its keys.
    let is_secured_set = inputs.observed.has_keys && inputs.observed.status.security.is_some();
    for (kind, value) in values.into_iter().filter(|(kind, _)| *kind != SECURED || !is_secured_set) {
        set_condition(&mut all, kind, value, generation, now);
    }
    all
}

/// Reports stalled members, unless the cluster is degraded for another reason. They keep serving while no member is healthier.
pub(crate) fn add_stalls(all: &mut [Condition], earlier: &[Condition], stalls: &[String], now: Timestamp) {
    let Some(degraded) = all.iter_mut().find(|condition| condition.type_ == "Degraded") else { return };
    if stalls.is_empty() || degraded.reason != "AsExpected" {
        return;
    }
    let mut stalled = earlier.iter().filter(|condition| condition.type_ == "Degraded").cloned().collect();
    let value = value(ConditionStatus::True, "MemberStalled", stalls.join("; "));
    set_condition(&mut stalled, "Degraded", value, degraded.observed_generation, now);
    *degraded = stalled.remove(0);
}

/// Sets the conditions of an invalid resource that has no earlier valid spec. The others stay as they were.
pub(crate) fn invalid(all: &mut Vec<Condition>, message: &str, generation: Option<i64>, now: Timestamp) {
    for (kind, status) in [
        ("Ready", ConditionStatus::False),
        ("Reconciling", ConditionStatus::False),
        ("Stalled", ConditionStatus::True),
    ] {
        set_condition(all, kind, value(status, Guard::InvalidSpec.name(), message), generation, now);
    }
}

/// Whether a guard clears only after user action.
pub(crate) const fn needs_user_action(guard: Guard) -> bool {
    match guard {
        Guard::InvalidSpec
        | Guard::OwnedByOtherOperator
        | Guard::KeysMissing
        | Guard::ForeignData
        | Guard::AllDataLost
        | Guard::QuorumLost
        | Guard::UpdateStalled
        | Guard::ManualRepair
        | Guard::ClaimTerminating
        | Guard::VolumeExpansion
        | Guard::RestoreFailed
        | Guard::PodBlocked
        | Guard::ApplyFailed
        | Guard::ImageTooOld
        | Guard::CertificateUnavailable
        | Guard::ApiUnavailable
        | Guard::EncryptionKeyMissing
        | Guard::NoProgress
        | Guard::Retired => true,
        Guard::Paused
        | Guard::Unreachable
        | Guard::InFlight
        | Guard::QuorumMargin
        | Guard::VoterNotHealthy
        | Guard::CatchingUp
        | Guard::Evidence
        | Guard::ReplacementRate
        | Guard::MachineUnreachable
        | Guard::EarlierResource
        | Guard::SwitchRefused
        | Guard::Securing => false,
    }
}

impl<'a> ConditionInputs<'a> {
    fn slots(self) -> impl Iterator<Item = (String, &'a ObservedSlot)> {
        let cluster = &self.desired.identity.name;
        self.observed.slots.iter().map(move |(slot, seen)| (names::pod(cluster, slot.0), seen))
    }

    /// The guards that block the plan, with their messages.
    fn blockers(self) -> impl Iterator<Item = (Guard, &'a str)> {
        let reasons = match &self.plan.decision {
            Decision::Hold(hold) => hold.reasons.as_slice(),
            Decision::Step(_) | Decision::Done => &[],
        };
        reasons.iter().map(|blocked| (blocked.guard, blocked.reason.as_str()))
    }

    fn is_blocked_by(self, guard: Guard) -> bool {
        self.blockers().any(|(blocker, _)| blocker == guard)
    }

    /// The current activity, as the reason of a condition.
    fn activity_reason(self) -> &'static str {
        if self.plan.activity == Activity::Idle { "Reconciling" } else { self.plan.activity.name() }
    }

    /// The names of the pods with an outdated template.
    fn outdated(self) -> Vec<String> {
        let is_outdated = |seen: &ObservedSlot| {
            seen.pod.as_ref().is_some_and(|pod| !self.desired.accepts(pod.spec_hash.as_ref()))
        };
        self.slots().filter(|(_, seen)| is_outdated(seen)).map(|(pod, _)| pod).collect()
    }

    fn ready(self, available: &ConditionValue) -> ConditionValue {
        // `Available` has the longer message where both have the same reason.
        let stalled = self.stalled();
        if stalled.status == ConditionStatus::True && stalled.reason != available.reason {
            return ConditionValue { status: ConditionStatus::False, ..stalled };
        }
        if available.status != ConditionStatus::True {
            return value(ConditionStatus::False, available.reason.clone(), available.message.clone());
        }
        let voters = self.quorum.map_or(0, |quorum| quorum.voters);
        let wanted = self.desired.size.voters();
        if i64::from(voters) != i64::from(wanted) && !self.desired.is_standby() {
            return value(
                ConditionStatus::False,
                "Scaling",
                format!("voters: {voters} current, {wanted} desired"),
            );
        }
        let outdated = self.outdated();
        if !outdated.is_empty() {
            let message = format!("pods with an outdated template: {}", outdated.join(", "));
            return value(ConditionStatus::False, "Updating", message);
        }
        if matches!(self.plan.decision, Decision::Step(_)) {
            return value(ConditionStatus::False, "StepUnderWay", "a step is in progress");
        }
        // A paused cluster can still match its spec.
        if let Some((guard, reason)) = self.blockers().find(|(guard, _)| *guard != Guard::Paused) {
            return value(ConditionStatus::False, guard.name(), reason);
        }
        if self.quorum.is_some_and(|quorum| quorum.healthy_voters < quorum.voters) {
            return value(ConditionStatus::False, Guard::VoterNotHealthy.name(), available.message.clone());
        }
        value(ConditionStatus::True, "AsDesired", "all members are healthy and match the spec")
    }

    fn reconciling(self) -> ConditionValue {
        match &self.plan.decision {
            Decision::Done => value(ConditionStatus::False, "Settled", "no changes are pending"),
            Decision::Step(_) => {
                value(ConditionStatus::True, self.activity_reason(), "a step is in progress")
            }
            Decision::Hold(hold) => {
                let transient = hold.reasons.iter().find(|blocked| !needs_user_action(blocked.guard));
                let is_stalled = hold.reasons.iter().any(|blocked| needs_user_action(blocked.guard));
                match transient {
                    Some(transient) if !is_stalled && transient.guard != Guard::Paused => {
                        value(ConditionStatus::True, transient.guard.name(), transient.reason.clone())
                    }
                    Some(_) | None => value(ConditionStatus::False, "Held", hold.next.clone()),
                }
            }
        }
    }

    fn stalled(self) -> ConditionValue {
        match self.blockers().find(|(guard, _)| needs_user_action(*guard)) {
            Some((guard, reason)) => value(ConditionStatus::True, guard.name(), reason),
            None => value(ConditionStatus::False, "NotStalled", "no manual action is required"),
        }
    }

    fn available(self) -> ConditionValue {
        let responses = self.observed.slots.values().any(|seen| seen.answer.is_some());
        if super::standby::most_advanced(self.observed).is_some() {
            return value(ConditionStatus::True, "Standby", "a standby serves stale reads and watches");
        }
        if self.observed.is_retired() {
            let message = "the cluster is retired, and serves only stale reads, backups and its standbys; use its successor";
            return value(ConditionStatus::False, "Retired", message);
        }
        if let (Some(_), Some(quorum)) = (self.observed.led(), self.quorum) {
            let message = format!(
                "{} of {} voters are healthy; quorum is {}",
                quorum.healthy_voters, quorum.voters, quorum.size
            );
            let has_margin = quorum.margin > 0 || quorum.voters == 1;
            return value(
                ConditionStatus::True,
                if has_margin { "QuorumHealthy" } else { "QuorumDegraded" },
                message,
            );
        }
        let causes = [Guard::AllDataLost, Guard::ForeignData, Guard::QuorumLost, Guard::Unreachable];
        if let Some((guard, reason)) = self.blockers().find(|(guard, _)| causes.contains(guard)) {
            let status =
                if guard == Guard::Unreachable { ConditionStatus::Unknown } else { ConditionStatus::False };
            let advice =
                if guard == Guard::QuorumLost { quorum_recovery_advice(self) } else { String::new() };
            return value(status, guard.name(), format!("{reason}{advice}"));
        }
        let pods = || self.observed.slots.values().filter_map(|seen| seen.pod.as_ref());
        if self.desired.is_hibernating && pods().next().is_none() {
            return value(
                ConditionStatus::False,
                "Hibernated",
                "all members are stopped; their data is retained",
            );
        }
        if let Some((guard, reason)) =
            self.blockers().find(|(guard, _)| *guard == Guard::KeysMissing && !responses)
        {
            return value(ConditionStatus::Unknown, guard.name(), reason);
        }
        if self.plan.activity != Activity::Idle {
            return value(ConditionStatus::False, self.plan.activity.name(), "the cluster has no leader yet");
        }
        if !responses && pods().any(|pod| pod.is_ready) {
            let message =
                "pods are ready but do not respond to the operator; check whether a NetworkPolicy blocks it";
            return value(ConditionStatus::Unknown, "Unreachable", message);
        }
        value(ConditionStatus::False, "NoLeader", "the cluster has no leader")
    }

    fn progressing(self) -> ConditionValue {
        match &self.plan.decision {
            Decision::Done => value(ConditionStatus::False, "Reconciled", "no changes are pending"),
            Decision::Step(_) => {
                value(ConditionStatus::True, self.activity_reason(), "a step is in progress")
            }
            Decision::Hold(_) if self.is_blocked_by(Guard::Paused) => {
                value(ConditionStatus::False, "Paused", "spec.paused is set")
            }
            Decision::Hold(hold) => match self.blockers().find(|(guard, _)| needs_user_action(*guard)) {
                Some((_, reason)) => value(ConditionStatus::False, "Blocked", reason),
                None if self.plan.activity == Activity::Idle => {
                    value(ConditionStatus::False, "Waiting", hold.next.clone())
                }
                None => value(ConditionStatus::True, self.activity_reason(), hold.next.clone()),
            },
        }
    }

    fn degraded(self) -> ConditionValue {
        let voters = || self.members.iter().filter(|member| member.role == "voter");
        let voters_in =
            |state: MemberState| voters().filter(move |member| member.state == state).collect::<Vec<_>>();
        let degraded_by = |reason: &'static str, members: &[&MemberStatus]| {
            let each = members.iter().map(|member| format!("{}: {}", member.name, member.reason));
            value(ConditionStatus::True, reason, each.collect::<Vec<_>>().join("; "))
        };
        if self.desired.is_hibernating {
            return value(ConditionStatus::False, "Hibernated", "spec.hibernate is set");
        }
        let lost = voters_in(MemberState::DataLost);
        let down = voters_in(MemberState::Down);
        let suspect = voters_in(MemberState::Suspect);
        if lost.len() + down.len() > 1 {
            return degraded_by("MultipleMembersDown", &[lost, down].concat());
        }
        for (reason, members) in [("MemberDataLost", lost), ("MemberDown", down), ("MemberSuspect", suspect)]
        {
            if !members.is_empty() {
                return degraded_by(reason, &members);
            }
        }
        if let Some((pod, room)) = self.slots().find_map(|(pod, seen)| Some((pod, disk_shortage(seen)?))) {
            return value(
                ConditionStatus::True,
                "DiskAlmostFull",
                format!("the volume of {pod} {room}; increase spec.storage.size"),
            );
        }
        if let Some(kube_node) = kube_node_with_quorum(voters()) {
            let message = format!(
                "Kubernetes node {kube_node} hosts a quorum of the voters; if it fails, the cluster becomes \
                 unavailable"
            );
            return value(ConditionStatus::True, "QuorumOnOneNode", message);
        }
        if voters().next().is_some() && voters_in(MemberState::Unknown).len() == voters().count() {
            return value(ConditionStatus::Unknown, "NotObserved", "the health of the voters is unknown");
        }
        value(ConditionStatus::False, "AsExpected", "all voters are healthy")
    }

    fn pods_blocked(self) -> ConditionValue {
        let blocked = stalls::blocked_pods(self.desired, self.observed);
        let Some((_, first)) = blocked.first() else {
            return value(
                ConditionStatus::False,
                "NotBlocked",
                "Kubernetes reports no error in starting the pods",
            );
        };
        let each: Vec<String> = blocked.iter().map(|(object, cause)| format!("{object}: {cause}")).collect();
        value(ConditionStatus::True, first.reason.clone(), each.join("; "))
    }

    fn up_to_date(self) -> ConditionValue {
        let outdated = self.outdated();
        if outdated.is_empty() {
            return value(ConditionStatus::True, "AllUpdated", "all pods use the current template");
        }
        let pods = format!("pods with an outdated template: {}", outdated.join(", "));
        if let Some((guard, reason)) = self.blockers().find(|(guard, _)| *guard == Guard::UpdateStalled) {
            return value(ConditionStatus::False, guard.name(), format!("{reason} ({pods})"));
        }
        if self.is_blocked_by(Guard::QuorumMargin) || self.is_blocked_by(Guard::VoterNotHealthy) {
            return value(ConditionStatus::False, "WaitingForQuorumMargin", pods);
        }
        value(ConditionStatus::False, "UpdatePending", pods)
    }

    fn cluster_id(self) -> ConditionValue {
        let views = || self.slots().filter_map(|(pod, seen)| Some((pod, &seen.answer.as_ref()?.cluster)));
        let ids: BTreeSet<&str> = views().filter_map(|(_, view)| view.cluster_id.as_deref()).collect();
        let known = self.observed.status.cluster_id.as_deref();
        let foreign =
            views().find(|(_, view)| view.cluster_id.is_some() && view.cluster_id.as_deref() != known);
        if let (Some(known), Some((pod, view))) = (known, foreign) {
            let other = view.cluster_id.as_deref().unwrap_or_default();
            let message = format!("{pod} belongs to cluster {other}, expected {known}");
            return value(ConditionStatus::False, "Mismatch", message);
        }
        if ids.len() > 1 {
            let message =
                format!("the members belong to different clusters: {}", Vec::from_iter(ids).join(", "));
            return value(ConditionStatus::False, "Mismatch", message);
        }
        let mut seen = BTreeMap::new();
        for (pod, view) in views() {
            if let Some(other) = seen.insert(view.node_id, pod.clone()) {
                let message =
                    format!("{other} and {pod} have the same node id: one volume is a copy of the other");
                return value(ConditionStatus::False, "DuplicateNodeId", message);
            }
        }
        if ids.is_empty() {
            return value(ConditionStatus::Unknown, "NotObserved", "no member responds");
        }
        value(ConditionStatus::True, "Consistent", "all responding members belong to the same cluster")
    }

    fn storage(self) -> ConditionValue {
        let pvcs = || self.slots().filter_map(|(pod, seen)| Some((pod, seen.claim.as_ref()?)));
        let of = |pod: &str| format!("{}-{pod}", names::DATA_VOLUME);
        if let Some((pod, _)) = pvcs().find(|(_, pvc)| pvc.is_deleting) {
            let message =
                format!("PVC {} is being deleted; its pod or a finalizer may block the deletion", of(&pod));
            return value(ConditionStatus::False, "ClaimTerminating", message);
        }
        for (pod, pvc) in pvcs() {
            match &pvc.volume {
                VolumeState::Lost => {
                    let message = format!("the volume of PVC {} no longer exists", of(&pod));
                    return value(ConditionStatus::False, "Lost", message);
                }
                VolumeState::OnGoneMachine(kube_node) => {
                    let message = format!(
                        "the volume of PVC {} is on Kubernetes node {kube_node}, which no longer exists",
                        of(&pod)
                    );
                    return value(ConditionStatus::False, "MachineGone", message);
                }
                VolumeState::Pending => {
                    let cause = pvc.obstacle.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default();
                    let message = format!("PVC {} is not bound yet{cause}", of(&pod));
                    return value(ConditionStatus::False, "Pending", message);
                }
                VolumeState::Bound | VolumeState::Unknown => {}
            }
        }
        if let Some((message, obstacle)) = stalls::unfinished_resize(self.desired, self.observed) {
            let reason = obstacle.map_or("Expanding", |obstacle| &obstacle.reason);
            return value(ConditionStatus::False, reason.to_owned(), message);
        }
        if let Some((_, reason)) = self.blockers().find(|(guard, _)| *guard == Guard::VolumeExpansion) {
            return value(ConditionStatus::False, "ExpansionUnsupported", reason);
        }
        if self.plan.activity == Activity::GrowingVolumes {
            let size = &self.desired.storage.size.0;
            return value(ConditionStatus::False, "Expanding", format!("expanding the volumes to {size}"));
        }
        if pvcs().next().is_none() {
            return value(ConditionStatus::Unknown, "NotObserved", "no PVCs exist yet");
        }
        let wanted = Amount::of(&self.desired.storage.size);
        if pvcs().any(|(_, pvc)| wanted < pvc.requested.as_ref().and_then(Amount::of)) {
            let message =
                "all PVCs are bound; some are larger than spec.storage.size because volumes cannot shrink";
            return value(ConditionStatus::True, "Bound", message);
        }
        value(ConditionStatus::True, "Bound", "all PVCs are bound")
    }

    fn repair(self) -> ConditionValue {
        if self.desired.is_paused {
            return value(ConditionStatus::False, "Paused", "spec.paused is set");
        }
        if self.desired.repair.mode == RepairMode::Manual {
            return value(
                ConditionStatus::False,
                "ManualMode",
                "spec.repair.mode is Manual: lost members are reported but not replaced",
            );
        }
        if let Some((_, reason)) = self.blockers().find(|(guard, _)| *guard == Guard::ReplacementRate) {
            return value(ConditionStatus::False, "RateLimited", reason);
        }
        match self.quorum {
            None => {
                value(ConditionStatus::False, "NoLeader", "members are not replaced while there is no leader")
            }
            Some(quorum) if quorum.margin < 0 => {
                value(ConditionStatus::False, "QuorumLost", "members are not replaced without a quorum")
            }
            Some(quorum) if quorum.voters - quorum.healthy_voters > 1 => value(
                ConditionStatus::False,
                "MultipleMembersDown",
                "no data is deleted while more than one voter is unavailable",
            ),
            Some(_) => value(ConditionStatus::True, "Allowed", "lost members are replaced automatically"),
        }
    }

    fn secured(self) -> ConditionValue {
        if !self.observed.has_keys {
            let secret = names::keys_secret(&self.desired.identity.name);
            return value(
                ConditionStatus::False,
                "KeysMissing",
                format!("Secret {secret} is missing or lacks a key"),
            );
        }
        let message = "members authenticate each other and admin requests need a token, but clients are not \
             authenticated and only gossip is encrypted; set spec.security.mode, or use a NetworkPolicy to \
             restrict port 7700 to trusted pods";
        value(ConditionStatus::False, "ClientsOpen", message)
    }

    fn paused(self) -> ConditionValue {
        if self.desired.is_paused {
            return value(
                ConditionStatus::True,
                "BySpec",
                "the operator makes no changes; unset spec.paused to resume",
            );
        }
        value(ConditionStatus::False, "NotPaused", "the operator is reconciling the cluster")
    }
}

/// Describes a member's disk if it is short of space.
fn disk_shortage(seen: &ObservedSlot) -> Option<&'static str> {
    match seen.answer.as_ref()?.cluster.disk?.room {
        DiskRoom::Ample => None,
        DiskRoom::Reserve => Some("is almost full, so writes that add data are rejected"),
        DiskRoom::Spent | DiskRoom::Exhausted => Some("is full"),
    }
}

/// Returns the Kubernetes node that hosts a quorum of the voters, if any. A single voter does not count.
fn kube_node_with_quorum<'a>(voters: impl Iterator<Item = &'a MemberStatus>) -> Option<&'a str> {
    let mut count: usize = 0;
    let mut kube_nodes: BTreeMap<&str, usize> = BTreeMap::new();
    for voter in voters {
        count += 1;
        if let Some(kube_node) = &voter.node {
            *kube_nodes.entry(kube_node).or_default() += 1;
        }
    }
    kube_nodes
        .into_iter()
        .find(|(_, voters)| count > 1 && count / 2 < *voters)
        .map(|(kube_node, _)| kube_node)
}

/// Describes how a user recovers from a permanent loss of quorum. The operator never does that by itself.
fn quorum_recovery_advice(inputs: ConditionInputs<'_>) -> String {
    format!(
        ". Bring back the members whose data may be intact. If they are permanently lost, `kubectl holdfast recover {}` and \
         status.recovery show what a recovery would keep",
        inputs.desired.identity.name
    )
}
