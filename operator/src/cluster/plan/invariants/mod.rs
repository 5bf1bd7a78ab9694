//! What no step may break. `plan` holds a step back that breaks one, and says which; before a step is taken the same rules
//! are asked again on a fresh look, so a step that was chosen for another world changes nothing.
//!
//! ```text
//!    1  a step names what it changes, and that is still there      9  only a waiting node is added, in a wanted slot, once
//!    2  nothing changes while the resource is paused              10  data is deleted only when it is lost, or nobody's
//!    3  one membership change at a time, under a leader           11  ... with room for it: others have pods, few an hour
//!    4  a majority answers before and after each change           12  no pod is deleted whose machine does not answer
//!    5  a well voter stops only when all others are well          13  a pod is deleted for a reason that is so
//!    6  only those leave that are surplus or have lost all        14  a member keeps its pod
//!    7  a leader hands over first                                 15  no pod is made on a claim that somebody left behind
//!    8  only those vote or lead that have the log                 16  a cluster begins once
//! ```
//!
//! While the resource is being deleted only the first one holds: nobody needs the cluster any more.

mod data;
mod members;
mod pods;

use crate::cluster::desired::Desired;
use crate::cluster::observed::Observed;
use crate::cluster::plan::{Guard, Situation, Step, kube_node_remedy};
use jiff::Timestamp;

/// An invariant: whether a step keeps it.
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

/// What a step would break.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvariantViolation {
    /// What the step is about is not there, or another one is.
    #[error("the step's target has changed since the step was planned")]
    Stale,
    /// The resource is paused.
    #[error("spec.paused is set; unset it to resume")]
    Paused,
    /// Nobody leads.
    #[error("the cluster has no leader, so the operator cannot verify that the step is safe")]
    NoLeader,
    /// A change is half done.
    #[error("a membership change is in progress (joint consensus); the members complete it automatically")]
    ChangeInFlight,
    /// Too few voters would answer.
    #[error("only {live} of {voters} voters would be available; quorum is {needed}")]
    QuorumAtRisk {
        /// Voters that answer.
        live: usize,
        /// Voters.
        voters: usize,
        /// A majority of them.
        needed: usize,
    },
    /// Nobody would vote.
    #[error("the last voter cannot be removed")]
    LastVoter,
    /// Another voter could not take over the work.
    #[error("all other voters must be healthy first; {0}")]
    NotWell(String),
    /// The member is wanted, and its data may be whole.
    #[error("{0} is still needed and its data may be intact")]
    StillNeeded(String),
    /// The leader has to hand over first.
    #[error("{0} is the leader and must transfer leadership first")]
    Leads(String),
    /// The node lacks too much of the log, or does not answer.
    #[error("{0} has not caught up")]
    NotCaughtUp(String),
    /// Two learners have to be ready before a second node votes.
    #[error(
        "two learners must catch up before either is promoted: a cluster of two voters tolerates no failure"
    )]
    OneOfTwo,
    /// The node may not join.
    #[error(
        "{0} cannot join yet: a member of that name still exists, its node id was removed, or its ordinal \
         is beyond spec.replicas"
    )]
    NotWelcome(String),
    /// Not all witnesses agree, or not for long enough.
    #[error("{member} may still recover with its data: {reason}")]
    NotLost {
        /// The member.
        member: String,
        /// What speaks for it.
        reason: String,
    },
    /// Lost members are not replaced without being told to.
    #[error("spec.repair.mode is Manual; delete PVC {claim} and its pod manually, or set the mode to Auto")]
    Manual {
        /// The claim.
        claim: String,
    },
    /// Too many claims were deleted lately.
    #[error(
        "replacement limit reached ({count} in the last hour); find out why members are being lost before \
         you raise spec.repair.replacementsPerHourMax"
    )]
    TooMany {
        /// How many.
        count: usize,
    },
    /// While a claim is being deleted, Kubernetes makes no pod in other slots.
    #[error(
        "pod {0} is missing or terminating, and Kubernetes would not recreate it while a PVC is being \
         deleted"
    )]
    SlotWithoutPod(String),
    /// Somebody else has a say in a claim's deletion.
    #[error("PVC {claim} has the finalizer {finalizer}; its owner must remove it first")]
    Finalizer {
        /// The claim.
        claim: String,
        /// The finalizer.
        finalizer: String,
    },
    /// The machine of the pod does not answer.
    #[error("the Kubernetes node of {pod} is unreachable; {}", kube_node_remedy(.machine))]
    MachineUnreachable {
        /// The pod.
        pod: String,
        /// Its machine.
        machine: String,
    },
    /// The pod's claim is being deleted: a restart would lose the data.
    #[error(
        "the PVC of {0} is being deleted, so its data is lost when the pod stops; take a backup, or scale \
         to three voters so that the member can be replaced"
    )]
    ClaimGoing(String),
    /// A member would have no pod.
    #[error("the replica count must be at least {held} so that every member has a pod")]
    MemberWithoutPod {
        /// So many.
        held: u32,
    },
    /// The claim of a slot that is to be filled is there already.
    #[error(
        "PVC {0} is left over from an earlier member and must be deleted before a new member can use its \
         ordinal; delete it if its data is not needed"
    )]
    ClaimInTheWay(String),
    /// Another resource made the claim.
    #[error("PVC {0} was not created by this HoldfastCluster; delete it manually if its data is not needed")]
    NotOurs(String),
    /// There is data, or another node was told to begin.
    #[error("bootstrap is allowed only if no cluster data exists, and only as authorized in status.grant")]
    NotGranted,
}

impl InvariantViolation {
    /// The guard that says no.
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

/// Whether a step may be taken on what was just observed.
///
/// The first invariant that it would break.
pub fn check(
    step: &Step,
    desired: &Desired,
    observed: &Observed,
    now: Timestamp,
) -> Result<(), InvariantViolation> {
    violations(step, &Situation::new(desired, observed, now)).into_iter().next().map_or(Ok(()), Err)
}

/// Everything that a step would break.
pub(crate) fn violations(step: &Step, situation: &Situation<'_>) -> Vec<InvariantViolation> {
    let invariants = if situation.desired.is_deleting { &ALL[..1] } else { &ALL[..] };
    invariants.iter().filter_map(|keeps| keeps(step, situation).err()).collect()
}

/// Rule 2: Whoever pauses it wants to do something by hand.
fn is_not_paused(_: &Step, situation: &Situation<'_>) -> Result<(), InvariantViolation> {
    if situation.desired.is_paused { Err(InvariantViolation::Paused) } else { Ok(()) }
}

// Aliases for released names.
#[doc(hidden)]
pub use self::InvariantViolation as Broken;

#[cfg(test)]
mod tests;
