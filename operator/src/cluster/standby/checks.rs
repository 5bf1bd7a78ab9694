//! The checks before a planned switch that only the operator can run. The standby runs the others.

use std::time::Duration;

use holdfast_crds::HoldfastCluster;
use holdfast_crds::cluster::{PromoteMode, RecoveryPhase};

use crate::access::{SwitchOutlook, switch_outlook};
use crate::cluster::context::ClusterContext;
use crate::cluster::desired::Desired;
use crate::cluster::plan::{Blocked, Decision, Guard, Hold, Plan, RecoveryStep, Step};
use crate::cluster::security::goal;
use crate::controller::ControllerContext;

/// Afterwards this region writes the policy, which must end no right that a client has now.
const GRANTS: &str = "grants";
/// The regions must reach and trust each other, or the pods of the active one cannot follow the switch.
const TRUST: &str = "trust";
/// Their names in `promote.ignore`.
pub(super) const NAMES: [&str; 2] = [GRANTS, TRUST];
/// The most rights that a message lists.
const LISTED_MAX: usize = 5;
/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(3);

/// Runs those that are not `ignored`, unless the cluster has no policy.
pub(in crate::cluster) async fn run(
    context: &ClusterContext,
    cluster: &HoldfastCluster,
    ignored: &[String],
) -> Result<(), Blocked> {
    let is_ignored = |name: &str| ignored.iter().any(|ignored| ignored == name);
    if goal::is_open(cluster) || NAMES.into_iter().all(is_ignored) {
        return Ok(());
    }
    let ClusterContext { kube, namespaces, image, .. } = context;
    let context =
        ControllerContext { kube: kube.clone(), namespaces: namespaces.clone(), image: image.clone() };
    let unread = |cause| Blocked {
        guard: Guard::CatchingUp,
        reason: format!("read the policy for the checks: {cause}"),
    };
    let outlook = Box::pin(switch_outlook(&context, cluster)).await.map_err(unread)?;
    let failed = failures(outlook).filter(|(name, _)| !is_ignored(name));
    let failed = failed
        .map(|(name, why)| format!("check `{name}` failed: {why} (`promote.ignore: {name}` overrides this)"));
    let reason = Vec::from_iter(failed).join("; ");
    if reason.is_empty() { Ok(()) } else { Err(Blocked { guard: Guard::SwitchRefused, reason }) }
}

fn failures(
    SwitchOutlook { mut withdrawn, is_unconfirmed }: SwitchOutlook,
) -> impl Iterator<Item = (&'static str, String)> {
    if LISTED_MAX < withdrawn.len() {
        let more = withdrawn.split_off(LISTED_MAX).len();
        withdrawn.push(format!("and {more} more"));
    }
    let grants = format!(
        "only the active region grants these rights, so their holders would lose their locks: {}; create the same tenants and \
         HoldfastAccess resources here",
        withdrawn.join(", ")
    );
    let trust = "the active region has not confirmed that its pods can reach and trust this one; that takes up to 2 minutes \
                 after a change of a CA, and otherwise `kubectl holdfast why` shows the cause there";
    let failures = [
        (!withdrawn.is_empty()).then_some((GRANTS, grants)),
        is_unconfirmed.then(|| (TRUST, trust.to_owned())),
    ];
    failures.into_iter().flatten()
}

/// Holds a planned switch back while one of them fails. A switch that has begun goes on.
pub(in crate::cluster) async fn guard(
    context: &ClusterContext,
    cluster: &HoldfastCluster,
    desired: &Desired,
    plan: Plan,
) -> Plan {
    let recovery = cluster.status.as_ref().and_then(|status| status.recovery.as_ref());
    let begins = matches!(plan.decision, Decision::Step(Step::Recover(RecoveryStep::Switch { .. })))
        && recovery.is_none_or(|recovery| recovery.phase != RecoveryPhase::Starting);
    if let Some(promotion) = desired.promotion().filter(|it| begins && it.mode == PromoteMode::Planned)
        && let Err(blocked) = run(context, cluster, &promotion.ignore).await
    {
        let hold = Hold { next: "promote a standby".to_owned(), reasons: vec![blocked] };
        return Plan { decision: Decision::Hold(hold), look_again: RETRY, ..plan };
    }
    plan
}
