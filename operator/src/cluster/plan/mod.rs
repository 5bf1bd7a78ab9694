//! What to do next: exactly one step, or a hold with every reason, or nothing.
//!
//! The plan is a table. Its rows are read from the top, and the first that has something to say wins. A row says what should
//! be done, not whether it may be: that is what the invariants are for, and a step that would break one becomes a hold with
//! their reasons.
//!
//! ```text
//!   deletion      take the cluster down             lineage      mark what belongs to it
//!   stateful_set  make it, cover every member       membership   leader, joint changes, who joins and who leaves
//!   volumes       let them grow                     repair       restart, replace
//!   rollout       another template                  scaling      more or fewer voters
//!   founding      begin a cluster, once
//! ```
//!
//! Nothing but `status` and the world is remembered between two looks, so whatever a crash leaves behind is where the next
//! look begins.

mod bootstrap;
mod deletion;
pub(crate) mod history;
mod intent;
pub mod invariants;
mod membership;
mod ownership;
mod repair;
mod rollout;
mod scaling;
mod situation;
mod stateful_set;
mod step;
mod volumes;

use std::time::Duration;

use jiff::Timestamp;

pub use history::remember;
pub use intent::{IntentState, intent_state};
pub(crate) use situation::{Situation, kube_node_remedy};
pub use step::{DeletionWay, PodReason, Step};

use crate::cluster::desired::Desired;
use crate::cluster::observed::Observed;

/// How soon to look again while something is awaited.
const REQUEUE_BLOCKED: Duration = Duration::from_secs(3);
/// How soon to look again when all is well. Watches tell of most changes; members have none.
const REQUEUE_IDLE: Duration = Duration::from_secs(30);

/// What to do next.
#[derive(Debug, Clone, PartialEq)]
#[must_use]
pub struct Plan {
    /// The decision.
    pub decision: Decision,
    /// What it is part of, for the conditions.
    pub activity: Activity,
    /// When to look again though nothing was heard.
    pub look_again: Duration,
}

impl Plan {
    /// The plan as the status reports it, with causes that the plan itself does not depend on. An invalid spec comes
    /// first, because conditions show the first cause.
    pub(crate) fn blocked_by(self, causes: Vec<Blocked>, describe: impl FnOnce(&Step) -> String) -> Self {
        if causes.is_empty() {
            return self;
        }
        let mut hold = match self.decision {
            Decision::Hold(hold) => hold,
            Decision::Step(step) => Hold { next: describe(&step), reasons: Vec::new() },
            Decision::Done => Hold { next: "finish reconciling".to_owned(), reasons: Vec::new() },
        };
        hold.reasons.extend(causes);
        hold.reasons.sort_by_key(|blocked| blocked.guard != Guard::InvalidSpec);
        Self { decision: Decision::Hold(hold), activity: self.activity, look_again: self.look_again }
    }
}

/// The decision.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// Take this step.
    Step(Step),
    /// There is something to do, and it may not be done yet.
    Hold(Hold),
    /// All is as it should be.
    Done,
}

/// A step that may not be taken yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hold {
    /// What would be done, in words for people.
    pub next: String,
    /// Why not; at least one.
    pub reasons: Vec<Blocked>,
}

/// One reason to wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocked {
    /// The guard that says no.
    pub guard: Guard,
    /// Why, and what helps.
    pub reason: String,
}

/// What a step is part of. `Progressing` and the events name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Activity {
    /// Nothing is under way.
    Idle,
    /// The cluster begins.
    Founding,
    /// It begins with a backup.
    Restoring,
    /// Voters join.
    ScalingOut,
    /// Voters leave.
    ScalingIn,
    /// Pods get another template.
    RollingUpdate,
    /// A lost member is replaced.
    Replacing,
    /// A member is started again.
    Restarting,
    /// Volumes grow.
    GrowingVolumes,
    /// All nodes are being stopped.
    Hibernating,
    /// They come back.
    Waking,
    /// The resource is being deleted.
    Deleting,
}

impl Activity {
    /// Its name, as conditions have it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Idle => "Idle",
            Self::Founding => "Founding",
            Self::Restoring => "Restoring",
            Self::ScalingOut => "ScalingOut",
            Self::ScalingIn => "ScalingIn",
            Self::RollingUpdate => "RollingUpdate",
            Self::Replacing => "Replacing",
            Self::Restarting => "Restarting",
            Self::GrowingVolumes => "GrowingVolumes",
            Self::Hibernating => "Hibernating",
            Self::Waking => "Waking",
            Self::Deleting => "Deleting",
        }
    }
}

/// What can keep a step from being taken. Each is a rule that people can look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Guard {
    /// `spec.paused` is set.
    Paused,
    /// The spec is not valid.
    InvalidSpec,
    /// Another installation of the operator owns the cluster.
    OwnedByOtherOperator,
    /// The Secret with the keys is gone while members run.
    KeysMissing,
    /// Data of another cluster, or of an earlier resource, is in a claim, or somebody else's StatefulSet has the name.
    ForeignData,
    /// Every claim is empty though the cluster had begun.
    AllDataLost,
    /// There is no quorum.
    QuorumLost,
    /// The operator reaches too few members to know.
    Unreachable,
    /// A membership change or another step is not finished.
    InFlight,
    /// One more voter could not be spared.
    QuorumMargin,
    /// A voter does not do well enough for a voluntary step.
    VoterNotHealthy,
    /// A node is not there yet, or has not caught up.
    CatchingUp,
    /// A pod does not become ready with the template that it has.
    UpdateStalled,
    /// Not all who could know agree that a member is lost, or not for long enough.
    Evidence,
    /// As many members as may be were replaced within the hour.
    ReplacementRate,
    /// `spec.repair.mode` is `Manual`.
    ManualRepair,
    /// A claim is being deleted and something keeps it.
    ClaimTerminating,
    /// The machine of a pod does not answer.
    MachineUnreachable,
    /// The volumes cannot be expanded, or an expansion does not finish.
    VolumeExpansion,
    /// The backup could not be restored.
    RestoreFailed,
    /// A StatefulSet of an earlier resource is still being deleted.
    EarlierResource,
    /// Kubernetes cannot create, schedule or start a pod.
    PodBlocked,
    /// The API server rejects a request of the operator, or a foreign object has the name of one of the cluster's.
    ApplyFailed,
}

impl Guard {
    /// Its name, as `status`, events and `kubectl holdfast why` have it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Paused => "Paused",
            Self::InvalidSpec => "InvalidSpec",
            Self::OwnedByOtherOperator => "OwnedByOtherOperator",
            Self::KeysMissing => "KeysMissing",
            Self::ForeignData => "ForeignData",
            Self::AllDataLost => "AllDataLost",
            Self::QuorumLost => "QuorumLost",
            Self::Unreachable => "Unreachable",
            Self::InFlight => "InFlight",
            Self::QuorumMargin => "QuorumMargin",
            Self::VoterNotHealthy => "VoterNotHealthy",
            Self::CatchingUp => "CatchingUp",
            Self::UpdateStalled => "UpdateStalled",
            Self::Evidence => "Evidence",
            Self::ReplacementRate => "ReplacementRate",
            Self::ManualRepair => "ManualRepair",
            Self::ClaimTerminating => "ClaimTerminating",
            Self::MachineUnreachable => "MachineUnreachable",
            Self::VolumeExpansion => "VolumeExpansion",
            Self::RestoreFailed => "RestoreFailed",
            Self::EarlierResource => "EarlierResource",
            Self::PodBlocked => "PodBlocked",
            Self::ApplyFailed => "ApplyFailed",
        }
    }
}

/// A row of the table.
type PlanRule = fn(&Situation<'_>) -> Option<ProposedAction>;

/// What should be done, from the most urgent to the least. What needs no leader comes before what does; what brings back a
/// node comes before what stops one.
const RULES: [PlanRule; 31] = [
    // Nobody needs the cluster, or nobody is to run.
    deletion::delete_cluster,
    stateful_set::await_earlier,
    deletion::hibernate,
    stateful_set::await_keys,
    // Nothing stops by these, and they are what mends a broken template or a full disk.
    stateful_set::update_template,
    volumes::grow,
    stateful_set::delete_pod_without_pvc,
    rollout::replace_failing,
    // Whose data is it?
    ownership::adopt,
    bootstrap::begin,
    ownership::reject_foreign_data,
    // Every member has a pod, and somebody leads.
    stateful_set::create,
    stateful_set::scale_to_members,
    membership::await_leader,
    ownership::record_cluster_id,
    bootstrap::delete_restore_job,
    membership::await_joint_consensus,
    volumes::update_pvc_template,
    // The members become whole, then as many as are wanted.
    membership::remove_lost,
    repair::restart_unresponsive,
    membership::add_or_promote,
    repair::delete_pod_of_deleted_pvc,
    repair::delete_lost_pvc,
    scaling::delete_unused_pvcs,
    scaling::grow,
    repair::remove_voter_losing_pvc,
    scaling::remove_surplus,
    scaling::shrink,
    // Only then does a healthy node stop for another template.
    rollout::replace_outdated,
    volumes::try_to_grow,
    repair::report,
];

/// What a row proposes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ProposedAction {
    /// What it is part of.
    pub(crate) activity: Activity,
    /// The step, or what has to happen by itself first.
    pub(crate) decision: Decision,
}

impl ProposedAction {
    const fn step(activity: Activity, step: Step) -> Self {
        Self { activity, decision: Decision::Step(step) }
    }

    fn hold(activity: Activity, next: &str, guard: Guard, reason: impl Into<String>) -> Self {
        let reasons = vec![Blocked { guard, reason: reason.into() }];
        Self { activity, decision: Decision::Hold(Hold { next: next.to_owned(), reasons }) }
    }
}

/// What to do next.
pub fn plan(desired: &Desired, observed: &Observed, now: Timestamp) -> Plan {
    let situation = Situation::new(desired, observed, now);
    enforce_invariants(&situation, proposed(&situation))
}

/// The first row that has something to say.
pub(crate) fn proposed(situation: &Situation<'_>) -> ProposedAction {
    let proposal = RULES.iter().find_map(|rule| rule(situation));
    proposal.unwrap_or(ProposedAction { activity: Activity::Idle, decision: Decision::Done })
}

/// A step that would break an invariant waits until it does not.
fn enforce_invariants(situation: &Situation<'_>, proposal: ProposedAction) -> Plan {
    let ProposedAction { activity, decision } = proposal;
    let (decision, look_again) = match decision {
        Decision::Step(step) => {
            let step = intent::prefer_pending(situation, step);
            let violations = invariants::violations(&step, situation);
            if violations.is_empty() {
                (Decision::Step(step), Duration::ZERO)
            } else {
                let blocked = |violations: &invariants::InvariantViolation| Blocked {
                    guard: violations.guard(),
                    reason: violations.to_string(),
                };
                let reasons = violations.iter().map(blocked).collect();
                let next = step.in_words(situation.cluster(), situation.observed);
                (Decision::Hold(Hold { next, reasons }), REQUEUE_BLOCKED)
            }
        }
        Decision::Hold(hold) => (Decision::Hold(hold), REQUEUE_BLOCKED),
        Decision::Done => (Decision::Done, REQUEUE_IDLE),
    };
    Plan { decision, activity, look_again }
}

// Aliases for released names.
#[doc(hidden)]
pub use self::{IntentState as Standing, intent_state as standing};

#[cfg(test)]
pub(crate) mod model;
#[cfg(test)]
mod tests;
