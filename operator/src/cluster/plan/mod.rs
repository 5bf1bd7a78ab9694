//! Plans the next action for a cluster: one step, a hold with all of its reasons, or nothing.
//!
//! The plan is an ordered list of rules, and the first that applies wins. A rule proposes what should be done.
//! The [`invariants`] decide whether it is safe, and turn an unsafe step into a hold.
//!
//! | Module | Rules for |
//! |---|---|
//! | `deletion` | Deleting the cluster, and hibernation. |
//! | `recovery` | Rebuilding a cluster that has lost its quorum, after a confirmation. |
//! | `standby` | Running standbys, promoting one, and making a replaced cluster a standby. |
//! | `stateful_set` | Creating the StatefulSet, and giving every member a pod. |
//! | `volumes` | Expanding volumes. |
//! | `old_members` | Members that are too old for a rolling update. |
//! | `rollout` | Rolling updates. |
//! | `bootstrap`, `ownership` | Bootstrapping once, and recording the cluster ID. |
//! | `membership` | Waiting for a leader, and adding and removing members. |
//! | `repair` | Restarting and replacing members. |
//! | `scaling` | Scaling out and in. |
//! | `observers` | Adding, removing and replacing observers. |
//!
//! A plan depends only on the spec, the status and the observed state, so the next reconcile continues from
//! wherever a crash left off.

mod bootstrap;
mod deletion;
pub(crate) mod history;
mod intent;
pub mod invariants;
mod membership;
mod observers;
mod old_members;
mod ownership;
pub(crate) mod recovery;
mod repair;
mod rollout;
mod scaling;
mod situation;
pub(crate) mod standby;
mod stateful_set;
mod step;
mod volumes;

use std::time::Duration;

use jiff::Timestamp;
use strum::IntoStaticStr;

use crate::cluster::desired::Desired;
use crate::cluster::observed::Observed;
pub use history::remember;
pub use intent::{IntentState, intent_state};
pub use recovery::step::RecoveryStep;
pub(crate) use situation::{Situation, kube_node_remedy};
pub use step::{DeletionWay, PodReason, Step};

/// Requeue delay while the plan is blocked.
const REQUEUE_BLOCKED: Duration = Duration::from_secs(3);
/// Requeue delay when there is nothing to do. Watches report changes of objects, but not those of members.
const REQUEUE_IDLE: Duration = Duration::from_secs(30);

/// The next action for a cluster.
#[derive(Debug, Clone, PartialEq)]
#[must_use]
pub struct Plan {
    pub decision: Decision,
    /// The activity that it is part of, for the conditions.
    pub activity: Activity,
    /// The requeue delay, unless a watch triggers a reconcile sooner.
    pub look_again: Duration,
}

impl Plan {
    /// The plan as the status reports it, with causes that the plan itself does not depend on. An invalid spec and an
    /// old image come first, because conditions show the first cause.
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
        hold.reasons.sort_by_key(|blocked| {
            (blocked.guard != Guard::InvalidSpec, blocked.guard != Guard::ImageTooOld)
        });
        Self { decision: Decision::Hold(hold), activity: self.activity, look_again: self.look_again }
    }
}

/// The decision of a plan.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// Execute this step.
    Step(Step),
    /// There is work to do, but it is blocked.
    Hold(Hold),
    /// The cluster matches its spec.
    Done,
}

/// A blocked step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hold {
    /// Description of the step.
    pub next: String,
    /// The guards that block it. Never empty.
    pub reasons: Vec<Blocked>,
}

/// One reason for which a step is blocked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocked {
    pub guard: Guard,
    /// The cause and, where there is one, the remedy.
    pub reason: String,
}

/// The operation that a step is part of. The phase and the `Progressing` condition name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr)]
#[strum(const_into_str)]
pub enum Activity {
    /// No operation is in progress.
    Idle,
    /// The cluster is being bootstrapped.
    Founding,
    /// The cluster is being bootstrapped from a backup.
    Restoring,
    /// The cluster is being rebuilt from a survivor or a backup.
    Recovering,
    /// Members are being added.
    ScalingOut,
    /// Members are being removed.
    ScalingIn,
    /// Pods are being restarted with a new template.
    RollingUpdate,
    /// A member that lost its data is being replaced.
    Replacing,
    /// A member is starting or being restarted.
    Restarting,
    /// Volumes are being expanded.
    GrowingVolumes,
    /// All members are being stopped.
    Hibernating,
    /// Members are starting after hibernation.
    Waking,
    /// The resource is being deleted.
    Deleting,
}

impl Activity {
    /// Returns the name used in the status.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

/// A safety check that can block a step. The CRD documents each by its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr)]
#[strum(const_into_str)]
pub enum Guard {
    /// `spec.paused` is set.
    Paused,
    /// The spec is not valid.
    InvalidSpec,
    /// Another installation of the operator owns the cluster.
    OwnedByOtherOperator,
    /// The keys Secret is missing while members run.
    KeysMissing,
    /// A PVC holds data of another cluster or an earlier resource, or a foreign StatefulSet has the cluster's
    /// name.
    ForeignData,
    /// The cluster was bootstrapped, but no PVC has its data.
    AllDataLost,
    /// There is no quorum.
    QuorumLost,
    /// The operator reaches too few members to decide.
    Unreachable,
    /// A membership change or another step is not finished.
    InFlight,
    /// The step would leave too few voters for a quorum.
    QuorumMargin,
    /// A voter is not healthy enough for a voluntary disruption.
    VoterNotHealthy,
    /// A member is starting, or has not caught up.
    CatchingUp,
    /// A pod does not become Ready with its template.
    UpdateStalled,
    /// The loss of a member's data is not confirmed, or the grace period has not elapsed.
    Evidence,
    /// The hourly limit of replacements is reached.
    ReplacementRate,
    /// `spec.repair.mode` is `Manual`.
    ManualRepair,
    /// A PVC's deletion is blocked or would destroy data, or a leftover PVC is in the way.
    ClaimTerminating,
    /// A pod's Kubernetes node is unreachable.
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
    /// A member is too old for the operator, or for `spec.level`.
    ImageTooOld,
    /// The source of the members' certificate has no usable one.
    CertificateUnavailable,
    /// A part of securing the cluster has not finished.
    Securing,
    /// The etcd or ZooKeeper API refuses all clients.
    ApiUnavailable,
    /// A member could not start with the present encryption keys.
    EncryptionKeyMissing,
    /// A guard that should clear by itself has not.
    NoProgress,
    /// A check before a switch of regions fails.
    SwitchRefused,
    /// The cluster has a successor, and does not become its standby.
    Retired,
}

impl Guard {
    /// Returns the name used in the status, in events and by `kubectl holdfast why`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

/// A rule, which proposes an action if it applies.
type PlanRule = fn(&Situation<'_>) -> Option<ProposedAction>;

/// The rules, most urgent first. Those that need no leader precede those that do, and those that restore a
/// member precede those that stop one.
const RULES: [PlanRule; 40] = [
    // The cluster is being deleted, or no member may start.
    deletion::delete_cluster,
    stateful_set::await_earlier,
    recovery::recover,
    deletion::hibernate,
    stateful_set::await_keys,
    standby::demote,
    // These stop no working member, and they fix a broken template or a full disk.
    stateful_set::update_template,
    volumes::grow,
    old_members::await_restart,
    stateful_set::delete_pod_without_pvc,
    standby::follow,
    rollout::replace_failing,
    // Establish which cluster the data belongs to.
    ownership::adopt,
    bootstrap::begin,
    ownership::reject_foreign_data,
    // Give every member a pod, and wait for a leader.
    stateful_set::create,
    stateful_set::scale_to_members,
    standby::report_replaced,
    membership::await_leader,
    ownership::record_cluster_id,
    bootstrap::delete_restore_job,
    membership::await_joint_consensus,
    volumes::update_pvc_template,
    // Repair the membership, then scale it.
    membership::remove_lost,
    observers::remove_unwanted,
    repair::restart_unresponsive,
    membership::add_or_promote,
    repair::delete_pod_of_deleted_pvc,
    repair::delete_lost_pvc,
    scaling::delete_unused_pvcs,
    scaling::grow,
    repair::remove_voter_losing_pvc,
    scaling::remove_surplus,
    scaling::shrink,
    observers::delete_lost_pvc,
    observers::add,
    // Only then restart a healthy member for a new template.
    rollout::replace_outdated,
    observers::grow,
    volumes::try_to_grow,
    repair::report,
];

/// The action that a rule proposes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ProposedAction {
    /// The activity that it is part of.
    pub(crate) activity: Activity,
    /// The step, or the event to wait for.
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

/// Plans the next action for a cluster.
pub fn plan(desired: &Desired, observed: &Observed, now: Timestamp) -> Plan {
    let situation = Situation::new(desired, observed, now);
    enforce_invariants(&situation, proposed(&situation))
}

/// Returns the proposal of the first rule that applies.
pub(crate) fn proposed(situation: &Situation<'_>) -> ProposedAction {
    let proposal = RULES.iter().find_map(|rule| rule(situation));
    proposal.unwrap_or(ProposedAction { activity: Activity::Idle, decision: Decision::Done })
}

/// Turns a proposed step that would violate an invariant into a hold.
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

pub(crate) use self::rollout::evictions_must_wait;

#[cfg(test)]
pub(crate) mod model;
#[cfg(test)]
mod tests;
