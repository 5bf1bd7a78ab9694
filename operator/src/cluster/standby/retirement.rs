//! The condition `PrimaryRetired`. The members retire their old primary, and the operator reports what they know.

use futures_util::future::join_all;
use holdfast_api::succession::PredecessorView;
use jiff::Timestamp;
use tracing::debug;

use super::{all, call};
use crate::cluster::desired::Desired;
use crate::cluster::observe::Observation;
use crate::cluster::observed::MemberResponse;
use crate::condition::{ConditionStatus, ConditionValue, reason_of, set_condition};
use crate::kubernetes::CallError;

pub(in crate::cluster) const PRIMARY_RETIRED: &str = "PrimaryRetired";

/// Sets the condition. While it is false after a switch, the members get the admin token of the spec.
pub(in crate::cluster) async fn retire_primary(
    kube: &kube::Client,
    desired: &Desired,
    observation: &mut Observation,
    now: Timestamp,
) -> Result<(), CallError> {
    let observed = &observation.observed;
    // A cluster that was never a standby has no primary.
    let had_primary = observed.status.standby.as_ref().is_some_and(|it| !it.primary_cluster_id.is_empty());
    if desired.standby.is_none() || (!desired.is_standby() && !had_primary) {
        return Ok(());
    }
    let was_retired = reason_of(&observed.status.conditions, PRIMARY_RETIRED) == Some("Retired");
    let replaced = observed.responses().filter_map(predecessor).max_by_key(|old| old.retired);
    let (reason, message) = match replaced {
        _ if desired.is_standby() => {
            // A standby that follows also sees the end of a retirement.
            let seen = all(observed).filter(super::Standby::follows).map(|it| it.is_primary_retired).max();
            if seen.unwrap_or(was_retired) { RETIRED } else { NOT_RETIRED }
        }
        _ if was_retired => RETIRED,
        Some(old) if old.retired => RETIRED,
        Some(old) => {
            Box::pin(lend_token(kube, desired, observation, &old.cluster_id)).await?;
            RETIRING
        }
        None => NOT_RETIRED,
    };
    let status = if reason == RETIRED.0 { ConditionStatus::True } else { ConditionStatus::False };
    let value = ConditionValue { status, reason: reason.into(), message: message.to_owned() };
    let conditions = &mut observation.observed.status.conditions;
    set_condition(conditions, PRIMARY_RETIRED, value, Some(desired.identity.generation), now);
    Ok(())
}

/// A reason and its message.
type Finding = (&'static str, &'static str);

const RETIRED: Finding = ("Retired", "the primary is retired");
const NOT_RETIRED: Finding = ("NotRetired", "the primary may still grant locks and accept writes");
const RETIRING: Finding = (
    "Retiring",
    "the primary is retired as soon as it responds, if the standbys had its role admin or adminTokenSecretRef is set",
);

/// Returns the primary that a member's cluster has replaced.
fn predecessor(response: &MemberResponse) -> Option<&PredecessorView> {
    response.predecessors.iter().find(|old| !old.restored).filter(|_| response.standby.is_none())
}

/// Repeats the request for the switch on each member, which keeps its token only in memory.
async fn lend_token(
    kube: &kube::Client,
    desired: &Desired,
    observation: &Observation,
    primary: &str,
) -> Result<(), CallError> {
    let promotion = desired.standby.as_ref().and_then(|standby| standby.promote.as_ref());
    let Some(promotion) = promotion.filter(|it| it.admin_token_secret_ref.is_some() && !desired.is_paused)
    else {
        return Ok(());
    };
    let Ok(request) = call::request(kube, desired, promotion, primary).await? else { return Ok(()) };
    let members = observation.observed.slots.values().filter_map(|seen| {
        predecessor(seen.answer.as_ref()?)?;
        observation.members.client(seen.pod.as_ref()?.ip.as_deref()?).ok()
    });
    for result in join_all(members.map(async |member| Box::pin(member.switch_over(&request)).await)).await {
        if let Err(error) = result {
            debug!(%error, "failed to give a member the admin token of its old primary");
        }
    }
    Ok(())
}
