//! The invariants that every step must keep.
//!
//! The plan blocks a step that violates one, and names it. They are checked again on a fresh observation just
//! before the step is executed, so a step that was planned for an outdated state changes nothing.
//!
//! 1. The objects that the step names still exist.
//! 2. Nothing changes while the resource is paused.
//! 3. The membership changes one step at a time, and only under a leader.
//! 4. A quorum responds before and after each membership change.
//! 5. A healthy voter is disrupted only while all others are healthy.
//! 6. Only surplus members and those that lose their data are removed.
//! 7. The leader transfers leadership before it is disrupted.
//! 8. Only members that have caught up vote or lead.
//! 9. Only a waiting member in a desired slot is added, only once, and in the role of that slot.
//! 10. Data is deleted only if it is lost or unused.
//! 11. A replacement needs pods in all other slots but those of observers, and respects the repair policy.
//! 12. No pod on an unreachable Kubernetes node is deleted.
//! 13. The reason for deleting a pod still holds.
//! 14. Every member keeps its pod.
//! 15. No new member starts on a leftover PVC.
//! 16. A cluster is bootstrapped only once.
//!
//! While the resource is being deleted, only the first applies. Standbys have no membership, and need only 1, 2, 12, 14 and 16.

mod data;
mod members;
mod pods;

use crate::cluster::desired::Desired;
use crate::cluster::observed::Observed;
use crate::cluster::plan::{Guard, Situation, Step, kube_node_remedy};
use jiff::Timestamp;

/// Checks one invariant for a step.
type StepInvariant = fn(&Step, &Situation<'_>) -> Result<(), InvariantViolation>;

const ALL: [StepInvariant; 16] = [
    pods::is_current,
    is_not_paused,
    members::one_change_at_a_time,
    members::keeps_the_quorum,
    members::other_voters_are_healthy,
    members::only_surplus_or_lost_members_are_removed,
    members::the_leader_transfers_leadership_first,
    members::only_caught_up_members_vote_or_lead,
    members::only_eligible_members_are_added,
    data::only_lost_data_is_deleted,
    data::replacement_is_permitted,
    pods::the_kube_node_is_reachable,
    pods::the_deletion_reason_holds,
    pods::a_member_keeps_its_pod,
    data::no_pod_reuses_a_leftover_pvc,
    data::a_cluster_is_bootstrapped_once,
];

const OF_STANDBYS: [StepInvariant; 5] = [
    pods::is_current,
    is_not_paused,
    pods::the_kube_node_is_reachable,
    pods::a_member_keeps_its_pod,
    data::a_cluster_is_bootstrapped_once,
];

/// An invariant that a step would violate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvariantViolation {
    /// The step's object no longer exists, or was replaced.
    #[error("the step's target has changed since the step was planned")]
    Stale,
    /// The resource is paused.
    #[error("spec.paused is set; unset it to resume")]
    Paused,
    /// There is no leader.
    #[error("the cluster has no leader, so the operator cannot verify that the step is safe")]
    NoLeader,
    /// A membership change is in progress.
    #[error("a membership change is in progress (joint consensus); the members complete it automatically")]
    ChangeInFlight,
    /// Too few voters would be available.
    #[error("only {live} of {voters} voters would be available; quorum is {needed}")]
    QuorumAtRisk {
        /// Number of available voters.
        live: usize,
        /// Number of voters.
        voters: usize,
        /// Quorum size.
        needed: usize,
    },
    /// No voter would remain.
    #[error("the last voter cannot be removed")]
    LastVoter,
    /// Another voter is unhealthy.
    #[error("all other voters must be healthy first; {0}")]
    NotWell(String),
    /// The member is desired, and its data may be intact.
    #[error("{0} is still needed and its data may be intact")]
    StillNeeded(String),
    /// The member must transfer leadership first.
    #[error("{0} is the leader and must transfer leadership first")]
    Leads(String),
    /// The member lags too far behind, or does not respond.
    #[error("{0} has not caught up")]
    NotCaughtUp(String),
    /// Two learners must catch up before a second voter is promoted.
    #[error(
        "two learners must catch up before either is promoted: a cluster of two voters tolerates no failure"
    )]
    OneOfTwo,
    /// The member may not join.
    #[error(
        "{0} cannot join yet: a member of that name still exists, its node id was removed, or its ordinal \
         is not meant for that role"
    )]
    NotWelcome(String),
    /// The evidence of data loss is incomplete, or the grace period has not elapsed.
    #[error("{member} may still recover with its data: {reason}")]
    NotLost {
        /// Name of the member.
        member: String,
        /// The evidence against its loss.
        reason: String,
    },
    /// The repair mode is `Manual`.
    #[error("spec.repair.mode is Manual; delete PVC {claim} and its pod manually, or set the mode to Auto")]
    Manual {
        /// Name of the PVC.
        claim: String,
    },
    /// The hourly limit of replacements is reached.
    #[error(
        "replacement limit reached ({count} in the last hour); find out why members are being lost before \
         you raise spec.repair.replacementsPerHourMax"
    )]
    TooMany {
        /// Number of replacements in the last hour.
        count: usize,
    },
    /// Another slot has no pod, and the StatefulSet creates none while a PVC is terminating.
    #[error(
        "pod {0} is missing or terminating, and Kubernetes would not recreate it while a PVC is being \
         deleted"
    )]
    SlotWithoutPod(String),
    /// A foreign finalizer would block the PVC's deletion.
    #[error("PVC {claim} has the finalizer {finalizer}; its owner must remove it first")]
    Finalizer {
        /// Name of the PVC.
        claim: String,
        /// Name of the finalizer.
        finalizer: String,
    },
    /// The pod's Kubernetes node is unreachable.
    #[error("the Kubernetes node of {pod} is unreachable; {}", kube_node_remedy(.machine))]
    MachineUnreachable {
        /// Name of the pod.
        pod: String,
        /// Name of the Kubernetes node.
        machine: String,
    },
    /// The pod's PVC is terminating, so a restart would lose its data.
    #[error(
        "the PVC of {0} is being deleted, so its data is lost when the pod stops; take a backup, or scale \
         to three voters so that the member can be replaced"
    )]
    ClaimGoing(String),
    /// A member would have no pod.
    #[error("the replica count must be at least {held} so that every member has a pod")]
    MemberWithoutPod {
        /// The minimum replica count.
        held: u32,
    },
    /// The slot of a new member has a leftover PVC.
    #[error(
        "PVC {0} is left over from an earlier member and must be deleted before a new member can use its \
         ordinal; delete it if its data is not needed"
    )]
    ClaimInTheWay(String),
    /// Another resource created the PVC.
    #[error("PVC {0} was not created by this HoldfastCluster; delete it manually if its data is not needed")]
    NotOurs(String),
    /// Cluster data exists, or another member was authorized to bootstrap.
    #[error("bootstrap is allowed only if no cluster data exists, and only as authorized in status.grant")]
    NotGranted,
}

impl InvariantViolation {
    /// Returns the guard under which the violation is reported.
    #[must_use]
    pub const fn guard(&self) -> Guard {
        match self {
            Self::Stale | Self::ChangeInFlight | Self::Leads(_) => Guard::InFlight,
            Self::Paused => Guard::Paused,
            Self::NoLeader => Guard::QuorumLost,
            Self::QuorumAtRisk { .. } | Self::LastVoter => Guard::QuorumMargin,
            Self::NotWell(_) | Self::SlotWithoutPod(_) => Guard::VoterNotHealthy,
            Self::StillNeeded(_) | Self::NotLost { .. } => Guard::Evidence,
            Self::NotCaughtUp(_) | Self::OneOfTwo | Self::NotWelcome(_) => Guard::CatchingUp,
            Self::Manual { .. } => Guard::ManualRepair,
            Self::TooMany { .. } => Guard::ReplacementRate,
            Self::Finalizer { .. } | Self::ClaimGoing(_) | Self::ClaimInTheWay(_) => Guard::ClaimTerminating,
            Self::MachineUnreachable { .. } => Guard::MachineUnreachable,
            Self::MemberWithoutPod { .. } => Guard::Evidence,
            Self::NotOurs(_) | Self::NotGranted => Guard::ForeignData,
        }
    }
}

/// Checks a step against a fresh observation.
///
/// # Errors
/// The first invariant that the step would violate.
pub fn check(
    step: &Step,
    desired: &Desired,
    observed: &Observed,
    now: Timestamp,
) -> Result<(), InvariantViolation> {
    violations(step, &Situation::new(desired, observed, now)).into_iter().next().map_or(Ok(()), Err)
}

/// Returns all invariants that a step would violate.
pub(crate) fn violations(step: &Step, situation: &Situation<'_>) -> Vec<InvariantViolation> {
    let invariants = if situation.desired.is_deleting {
        &ALL[..1]
    } else if situation.desired.is_standby() {
        &OF_STANDBYS[..]
    } else {
        &ALL[..]
    };
    invariants.iter().filter_map(|keeps| keeps(step, situation).err()).collect()
}

/// Invariant 2. A user pauses the operator to make changes by hand.
fn is_not_paused(_: &Step, situation: &Situation<'_>) -> Result<(), InvariantViolation> {
    if situation.desired.is_paused { Err(InvariantViolation::Paused) } else { Ok(()) }
}

#[cfg(test)]
mod tests;
