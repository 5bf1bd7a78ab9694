//! The conditions of a cluster: what is told of it in a form that people, Helm and `kubectl wait` read.
//!
//! ```text
//!   Ready        all is as the resource says            Available         locks and writes work
//!   Reconciling  the operator is at work                Degraded          something is wrong that may get worse
//!   Stalled      it cannot go on without somebody       MembersUpToDate   all pods have the present template
//!   Progressing  what it is at                          RepairAllowed     a lost member would be replaced
//!   Paused       it is told to change nothing           StorageReady · ClusterIdConsistent · Secured
//!   PodsBlocked  Kubernetes cannot start a pod
//! ```
//!
//! `Ready`, `Reconciling` and `Stalled` are those that tools know.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use holdfast_api::cluster::{ClusterView, DiskRoom};
use holdfast_crds::cluster::{MemberState, MemberStatus, QuorumStatus, RepairMode};
use holdfast_crds::names;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::amount::Amount;
use crate::cluster::build::KEYS_PATH;
use crate::cluster::desired::Desired;
use crate::cluster::observed::{Observed, SlotSeen, VolumeState};
use crate::cluster::plan::{Activity, Decision, Guard, Plan};
use crate::cluster::stalls;
use crate::condition::{Said, Truth, say};

/// Everything that conditions are made of.
#[derive(Clone, Copy)]
pub(crate) struct Facts<'a> {
    pub(crate) desired: &'a Desired,
    pub(crate) observed: &'a Observed,
    pub(crate) members: &'a [MemberStatus],
    pub(crate) quorum: Option<&'a QuorumStatus>,
    pub(crate) plan: &'a Plan,
}

fn said(truth: Truth, reason: impl Into<Cow<'static, str>>, message: impl Into<String>) -> Said {
    Said { truth, reason: reason.into(), message: message.into() }
}

/// All conditions. The time since when one has been so moves only when its status does.
pub(crate) fn of(facts: Facts<'_>, now: Timestamp) -> Vec<Condition> {
    let available = facts.available();
    let told = [
        ("Ready", facts.ready(&available)),
        ("Reconciling", facts.reconciling()),
        ("Stalled", facts.stalled()),
        ("Available", available),
        ("Progressing", facts.progressing()),
        ("Degraded", facts.degraded()),
        (stalls::PODS_BLOCKED, facts.pods_blocked()),
        ("MembersUpToDate", facts.up_to_date()),
        ("ClusterIdConsistent", facts.cluster_id()),
        (stalls::STORAGE_READY, facts.storage()),
        ("RepairAllowed", facts.repair()),
        ("Secured", facts.secured()),
        ("Paused", facts.paused()),
    ];
    let generation = Some(facts.desired.identity.generation);
    let mut all = facts.observed.status.conditions.clone();
    for (kind, said) in told {
        say(&mut all, kind, said, generation, now);
    }
    all
}

/// Sets the conditions of an invalid resource that has no earlier valid spec. The others stay as they were.
pub(crate) fn invalid(all: &mut Vec<Condition>, message: &str, generation: Option<i64>, now: Timestamp) {
    for (kind, truth) in [("Ready", Truth::False), ("Reconciling", Truth::False), ("Stalled", Truth::True)] {
        say(all, kind, said(truth, Guard::InvalidSpec.name(), message), generation, now);
    }
}

/// Whether what a guard waits for comes only when somebody does something about it.
pub(crate) const fn needs_somebody(guard: Guard) -> bool {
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
        | Guard::ApplyFailed => true,
        Guard::Paused
        | Guard::Unreachable
        | Guard::InFlight
        | Guard::QuorumMargin
        | Guard::VoterNotHealthy
        | Guard::CatchingUp
        | Guard::Evidence
        | Guard::ReplacementRate
        | Guard::MachineUnreachable
        | Guard::EarlierResource => false,
    }
}

impl<'a> Facts<'a> {
    fn slots(self) -> impl Iterator<Item = (String, &'a SlotSeen)> {
        let cluster = &self.desired.identity.name;
        self.observed.slots.iter().map(move |(slot, seen)| (names::pod(cluster, slot.0), seen))
    }

    /// What the plan is held back by, with the reasons in words.
    fn held(self) -> impl Iterator<Item = (Guard, &'a str)> {
        let reasons = match &self.plan.decision {
            Decision::Hold(hold) => hold.reasons.as_slice(),
            Decision::Step(_) | Decision::Done => &[],
        };
        reasons.iter().map(|blocked| (blocked.guard, blocked.reason.as_str()))
    }

    fn is_held_by(self, guard: Guard) -> bool {
        self.held().any(|(held, _)| held == guard)
    }

    /// What the operator is at, as a reason.
    fn doing(self) -> &'static str {
        if self.plan.activity == Activity::Idle { "Reconciling" } else { self.plan.activity.name() }
    }

    /// The pods that were made from another template.
    fn outdated(self) -> Vec<String> {
        let hash = Some(&self.desired.spec_hash);
        let is_outdated =
            |seen: &SlotSeen| seen.pod.as_ref().is_some_and(|pod| pod.spec_hash.as_ref() != hash);
        self.slots().filter(|(_, seen)| is_outdated(seen)).map(|(pod, _)| pod).collect()
    }

    fn ready(self, available: &Said) -> Said {
        // `Available` has the longer message where both have the same reason.
        let stalled = self.stalled();
        if stalled.truth == Truth::True && stalled.reason != available.reason {
            return Said { truth: Truth::False, ..stalled };
        }
        if available.truth != Truth::True {
            return said(Truth::False, available.reason.clone(), available.message.clone());
        }
        let (voters, wanted) = (self.quorum.map_or(0, |quorum| quorum.voters), self.desired.size.voters());
        if i64::from(voters) != i64::from(wanted) {
            return said(Truth::False, "Scaling", format!("voters: {voters} current, {wanted} desired"));
        }
        let outdated = self.outdated();
        if !outdated.is_empty() {
            let message = format!("pods with an outdated template: {}", outdated.join(", "));
            return said(Truth::False, "Updating", message);
        }
        if matches!(self.plan.decision, Decision::Step(_)) {
            return said(Truth::False, "StepUnderWay", "a step is in progress");
        }
        // A paused cluster can still match its spec.
        if let Some((guard, reason)) = self.held().find(|(guard, _)| *guard != Guard::Paused) {
            return said(Truth::False, guard.name(), reason);
        }
        if self.quorum.is_some_and(|quorum| quorum.healthy_voters < quorum.voters) {
            return said(Truth::False, Guard::VoterNotHealthy.name(), available.message.clone());
        }
        said(Truth::True, "AsDesired", "all members are voters and match the spec")
    }

    fn reconciling(self) -> Said {
        match &self.plan.decision {
            Decision::Done => said(Truth::False, "Settled", "no changes are pending"),
            Decision::Step(_) => said(Truth::True, self.doing(), "a step is in progress"),
            Decision::Hold(hold) => {
                let waits = hold.reasons.iter().find(|blocked| !needs_somebody(blocked.guard));
                let stands = hold.reasons.iter().any(|blocked| needs_somebody(blocked.guard));
                match waits {
                    Some(waits) if !stands && waits.guard != Guard::Paused => {
                        said(Truth::True, waits.guard.name(), waits.reason.clone())
                    }
                    Some(_) | None => said(Truth::False, "Held", hold.next.clone()),
                }
            }
        }
    }

    fn stalled(self) -> Said {
        match self.held().find(|(guard, _)| needs_somebody(*guard)) {
            Some((guard, reason)) => said(Truth::True, guard.name(), reason),
            None => said(Truth::False, "NotStalled", "no manual action is required"),
        }
    }

    fn available(self) -> Said {
        let answers = self.observed.slots.values().any(|seen| seen.answer.is_some());
        if let (Some(_), Some(quorum)) = (self.observed.led(), self.quorum) {
            let message = format!(
                "{} of {} voters are healthy; quorum is {}",
                quorum.healthy_voters, quorum.voters, quorum.size
            );
            let spare = 0 < quorum.margin || quorum.voters == 1;
            return said(Truth::True, if spare { "QuorumHealthy" } else { "QuorumDegraded" }, message);
        }
        let told = [Guard::AllDataLost, Guard::ForeignData, Guard::QuorumLost, Guard::Unreachable];
        if let Some((guard, reason)) = self.held().find(|(guard, _)| told.contains(guard)) {
            let truth = if guard == Guard::Unreachable { Truth::Unknown } else { Truth::False };
            let advice = if guard == Guard::QuorumLost { quorum_lost(self) } else { String::new() };
            return said(truth, guard.name(), format!("{reason}{advice}"));
        }
        let pods = || self.observed.slots.values().filter_map(|seen| seen.pod.as_ref());
        if self.desired.is_hibernating && pods().next().is_none() {
            return said(Truth::False, "Hibernated", "all members are stopped; their data is retained");
        }
        if self.plan.activity != Activity::Idle {
            return said(Truth::False, self.plan.activity.name(), "the cluster has no leader yet");
        }
        if !answers && pods().any(|pod| pod.is_ready) {
            let message =
                "pods are ready but do not respond to the operator; check whether a NetworkPolicy blocks it";
            return said(Truth::Unknown, "Unreachable", message);
        }
        said(Truth::False, "NoLeader", "the cluster has no leader")
    }

    fn progressing(self) -> Said {
        match &self.plan.decision {
            Decision::Done => said(Truth::False, "Reconciled", "no changes are pending"),
            Decision::Step(_) => said(Truth::True, self.doing(), "a step is in progress"),
            Decision::Hold(_) if self.is_held_by(Guard::Paused) => {
                said(Truth::False, "Paused", "spec.paused is set")
            }
            Decision::Hold(hold) => match self.held().find(|(guard, _)| needs_somebody(*guard)) {
                Some((_, reason)) => said(Truth::False, "Blocked", reason),
                None if self.plan.activity == Activity::Idle => {
                    said(Truth::False, "Waiting", hold.next.clone())
                }
                None => said(Truth::True, self.doing(), hold.next.clone()),
            },
        }
    }

    fn degraded(self) -> Said {
        let voters = || self.members.iter().filter(|member| member.role == "voter");
        let ill =
            |state: MemberState| voters().filter(move |member| member.state == state).collect::<Vec<_>>();
        let tell = |reason: &'static str, members: &[&MemberStatus]| {
            let each = members.iter().map(|member| format!("{}: {}", member.name, member.reason));
            said(Truth::True, reason, each.collect::<Vec<_>>().join("; "))
        };
        if self.desired.is_hibernating {
            return said(Truth::False, "Hibernated", "spec.hibernate is set");
        }
        let (lost, down, suspect) =
            (ill(MemberState::DataLost), ill(MemberState::Down), ill(MemberState::Suspect));
        if 1 < lost.len() + down.len() {
            return tell("MultipleMembersDown", &[lost, down].concat());
        }
        for (reason, members) in [("MemberDataLost", lost), ("MemberDown", down), ("MemberSuspect", suspect)]
        {
            if !members.is_empty() {
                return tell(reason, &members);
            }
        }
        if let Some((pod, room)) = self.slots().find_map(|(pod, seen)| Some((pod, short_disk(seen)?))) {
            return said(
                Truth::True,
                "DiskAlmostFull",
                format!("the volume of {pod} {room}; increase spec.storage.size"),
            );
        }
        if let Some(machine) = quorum_on_one(voters()) {
            let message = format!(
                "Kubernetes node {machine} hosts a quorum of the voters; if it fails, the cluster becomes \
                 unavailable"
            );
            return said(Truth::True, "QuorumOnOneNode", message);
        }
        if voters().next().is_some() && ill(MemberState::Unknown).len() == voters().count() {
            return said(Truth::Unknown, "NotObserved", "the health of the voters is unknown");
        }
        said(Truth::False, "AsExpected", "all voters are healthy")
    }

    fn pods_blocked(self) -> Said {
        let blocked = stalls::blocked_pods(self.desired, self.observed);
        let Some((_, first)) = blocked.first() else {
            return said(Truth::False, "NotBlocked", "Kubernetes reports no error in starting the pods");
        };
        let each: Vec<String> = blocked.iter().map(|(object, cause)| format!("{object}: {cause}")).collect();
        said(Truth::True, first.reason.clone(), each.join("; "))
    }

    fn up_to_date(self) -> Said {
        let outdated = self.outdated();
        if outdated.is_empty() {
            return said(Truth::True, "AllUpdated", "all pods use the current template");
        }
        let pods = format!("pods with an outdated template: {}", outdated.join(", "));
        if let Some((guard, reason)) = self.held().find(|(guard, _)| *guard == Guard::UpdateStalled) {
            return said(Truth::False, guard.name(), format!("{reason} ({pods})"));
        }
        if self.is_held_by(Guard::QuorumMargin) || self.is_held_by(Guard::VoterNotHealthy) {
            return said(Truth::False, "WaitingForQuorumMargin", pods);
        }
        said(Truth::False, "UpdatePending", pods)
    }

    fn cluster_id(self) -> Said {
        let views = || self.slots().filter_map(|(pod, seen)| Some((pod, &seen.answer.as_ref()?.cluster)));
        let ids: BTreeSet<&str> = views().filter_map(|(_, view)| view.cluster_id.as_deref()).collect();
        let known = self.observed.status.cluster_id.as_deref();
        let foreign =
            views().find(|(_, view)| view.cluster_id.is_some() && view.cluster_id.as_deref() != known);
        if let (Some(known), Some((pod, view))) = (known, foreign) {
            let other = view.cluster_id.as_deref().unwrap_or_default();
            let message = format!("{pod} belongs to cluster {other}, expected {known}");
            return said(Truth::False, "Mismatch", message);
        }
        if 1 < ids.len() {
            let message =
                format!("the members belong to different clusters: {}", Vec::from_iter(ids).join(", "));
            return said(Truth::False, "Mismatch", message);
        }
        let mut seen = BTreeMap::new();
        for (pod, view) in views() {
            if let Some(other) = seen.insert(view.node_id, pod.clone()) {
                let message =
                    format!("{other} and {pod} have the same node id: one volume is a copy of the other");
                return said(Truth::False, "DuplicateNodeId", message);
            }
        }
        if ids.is_empty() {
            return said(Truth::Unknown, "NotObserved", "no member responds");
        }
        said(Truth::True, "Consistent", "all responding members belong to the same cluster")
    }

    fn storage(self) -> Said {
        let claims = || self.slots().filter_map(|(pod, seen)| Some((pod, seen.claim.as_ref()?)));
        let of = |pod: &str| format!("{}-{pod}", names::DATA_VOLUME);
        if let Some((pod, _)) = claims().find(|(_, claim)| claim.is_deleting) {
            let message =
                format!("PVC {} is being deleted; its pod or a finalizer may block the deletion", of(&pod));
            return said(Truth::False, "ClaimTerminating", message);
        }
        for (pod, claim) in claims() {
            match &claim.volume {
                VolumeState::Lost => {
                    let message = format!("the volume of PVC {} no longer exists", of(&pod));
                    return said(Truth::False, "Lost", message);
                }
                VolumeState::OnGoneMachine(machine) => {
                    let message = format!(
                        "the volume of PVC {} is on Kubernetes node {machine}, which no longer exists",
                        of(&pod)
                    );
                    return said(Truth::False, "MachineGone", message);
                }
                VolumeState::Pending => {
                    let cause =
                        claim.obstacle.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default();
                    let message = format!("PVC {} is not bound yet{cause}", of(&pod));
                    return said(Truth::False, "Pending", message);
                }
                VolumeState::Bound | VolumeState::Unknown => {}
            }
        }
        if let Some((message, obstacle)) = stalls::unfinished_resize(self.desired, self.observed) {
            let reason = obstacle.map_or("Expanding", |obstacle| &obstacle.reason);
            return said(Truth::False, reason.to_owned(), message);
        }
        if let Some((_, reason)) = self.held().find(|(guard, _)| *guard == Guard::VolumeExpansion) {
            return said(Truth::False, "ExpansionUnsupported", reason);
        }
        if self.plan.activity == Activity::GrowingVolumes {
            let size = &self.desired.storage.size.0;
            return said(Truth::False, "Expanding", format!("expanding the volumes to {size}"));
        }
        if claims().next().is_none() {
            return said(Truth::Unknown, "NotObserved", "no PVCs exist yet");
        }
        let wanted = Amount::of(&self.desired.storage.size);
        if claims().any(|(_, claim)| wanted < claim.requested.as_ref().and_then(Amount::of)) {
            let message =
                "all PVCs are bound; some are larger than spec.storage.size because volumes cannot shrink";
            return said(Truth::True, "Bound", message);
        }
        said(Truth::True, "Bound", "all PVCs are bound")
    }

    fn repair(self) -> Said {
        if self.desired.is_paused {
            return said(Truth::False, "Paused", "spec.paused is set");
        }
        if self.desired.repair.mode == RepairMode::Manual {
            return said(
                Truth::False,
                "ManualMode",
                "spec.repair.mode is Manual: lost members are reported but not replaced",
            );
        }
        if let Some((_, reason)) = self.held().find(|(guard, _)| *guard == Guard::ReplacementRate) {
            return said(Truth::False, "RateLimited", reason);
        }
        match self.quorum {
            None => said(Truth::False, "NoLeader", "members are not replaced while there is no leader"),
            Some(quorum) if quorum.margin < 0 => {
                said(Truth::False, "QuorumLost", "members are not replaced without a quorum")
            }
            Some(quorum) if 1 < quorum.voters - quorum.healthy_voters => said(
                Truth::False,
                "MultipleMembersDown",
                "no data is deleted while more than one voter is unavailable",
            ),
            Some(_) => said(Truth::True, "Allowed", "lost members are replaced automatically"),
        }
    }

    fn secured(self) -> Said {
        if !self.observed.has_keys {
            let secret = names::keys_secret(&self.desired.identity.name);
            return said(Truth::False, "KeysMissing", format!("Secret {secret} is missing or lacks a key"));
        }
        let message = "members authenticate each other and admin requests need a token, but clients are not \
             authenticated and only gossip is encrypted; use a NetworkPolicy to restrict port 7700 to \
             trusted pods";
        said(Truth::False, "ClientsOpen", message)
    }

    fn paused(self) -> Said {
        if self.desired.is_paused {
            return said(Truth::True, "BySpec", "the operator makes no changes; unset spec.paused to resume");
        }
        said(Truth::False, "NotPaused", "the operator is reconciling the cluster")
    }
}

/// What little room a node's disk has, if it is little.
fn short_disk(seen: &SlotSeen) -> Option<&'static str> {
    match seen.answer.as_ref()?.cluster.disk?.room {
        DiskRoom::Ample => None,
        DiskRoom::Reserve => Some("is almost full, so writes that add data are rejected"),
        DiskRoom::Spent | DiskRoom::Exhausted => Some("is full"),
    }
}

/// The machine that has a quorum of the voters, if one has. A single voter is always on one machine.
fn quorum_on_one<'a>(voters: impl Iterator<Item = &'a MemberStatus>) -> Option<&'a str> {
    let (mut count, mut machines): (usize, BTreeMap<&str, usize>) = (0, BTreeMap::new());
    for voter in voters {
        count += 1;
        if let Some(machine) = &voter.node {
            *machines.entry(machine).or_default() += 1;
        }
    }
    machines.into_iter().find(|(_, voters)| 1 < count && count / 2 < *voters).map(|(machine, _)| machine)
}

/// What somebody can do when too many voters are lost for ever. The operator never does it.
fn quorum_lost(facts: Facts<'_>) -> String {
    let namespace = &facts.desired.identity.namespace;
    let newest = facts
        .slots()
        .filter_map(|(pod, seen)| Some((pod, &seen.answer.as_ref()?.cluster)))
        .filter(|(_, view)| view.cluster_id.is_some())
        .max_by_key(|(_, view)| (view.term, view.applied_index));
    let Some((pod, ClusterView { term, applied_index, .. })) = newest else {
        return ". No member responds. Recover the pods and Kubernetes nodes whose data may be intact. If \
                there are none, create a new HoldfastCluster from a backup (spec.bootstrap.fromBackup)"
            .to_owned();
    };
    format!(
        ". Recover the other members if you can: their data may be intact. If they are permanently lost, \
         {pod} has the newest reachable data (term {term}, index {applied_index}). Back it up: kubectl -n \
         {namespace} exec {pod} -c {} -- holdfast backup --stale --token-file {KEYS_PATH}/{} - > \
         saved.backup. Then copy the file to a PVC and create a new HoldfastCluster from it \
         (spec.bootstrap.fromBackup)",
        names::CONTAINER,
        names::SECRET_ADMIN_TOKEN,
    )
}
