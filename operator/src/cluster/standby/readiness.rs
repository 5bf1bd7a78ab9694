//! The condition `SwitchReady`: whether a planned switch would work now. It is the result of a dry run on the best standby.

use std::time::Duration;

use holdfast_api::succession::SwitchoverRequest;
use jiff::Timestamp;

use super::{call, due_promotion, final_refusal, most_advanced};
use crate::cluster::desired::Desired;
use crate::cluster::observe::Observation;
use crate::cluster::plan::Blocked;
use crate::condition::{ConditionStatus, ConditionValue, set_condition};

const CONDITION: &str = "SwitchReady";
/// The shortest interval between dry runs. Each is in the audit logs of both regions.
const PERIOD: Duration = Duration::from_secs(20);
/// The timeout of a dry run.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The last dry run.
#[derive(Debug, Clone)]
pub(crate) struct Rehearsal {
    at: Timestamp,
    /// The generation of the spec, and the followed cluster.
    of: (i64, Option<String>),
    result: ConditionValue,
}

fn not_ready(reason: &'static str, message: String) -> ConditionValue {
    ConditionValue { status: ConditionStatus::False, reason: reason.into(), message }
}

/// Sets the condition of a standby, and removes it from any other cluster. Returns the dry run that it is from.
/// `own_checks` are those of the operator, which run only if they are due.
pub(in crate::cluster) async fn rehearse(
    desired: &Desired,
    observation: &mut Observation,
    own_checks: impl Future<Output = Result<(), Blocked>>,
    last: Option<Rehearsal>,
    now: Timestamp,
) -> Option<Rehearsal> {
    if !desired.is_standby() {
        observation.observed.status.conditions.retain(|condition| condition.type_ != CONDITION);
        return None;
    }
    // The step itself runs the checks, and must not wait for these.
    let observed = &mut observation.observed;
    if due_promotion(desired, observed).is_some() && final_refusal(desired, observed).is_none() {
        let requested = not_ready("Requested", "a switch is requested; see status.plan".to_owned());
        set_condition(
            &mut observed.status.conditions,
            CONDITION,
            requested,
            Some(desired.identity.generation),
            now,
        );
        return None;
    }
    let rehearsal = dry_run(desired, observation, own_checks, last, now).await;
    let not_following = || {
        not_ready("NotFollowing", "no standby follows the primary; see the condition Following".to_owned())
    };
    let result = rehearsal.as_ref().map_or_else(not_following, |rehearsal| rehearsal.result.clone());
    let conditions = &mut observation.observed.status.conditions;
    // The operator takes no step in these states.
    let held =
        conditions.iter().find(|it| matches!(it.type_.as_str(), "Paused" | "Stalled") && it.status == "True");
    let result = held.map_or(result, |held| {
        not_ready("CheckFails", format!("the resource is {}: {}", held.type_, held.message))
    });
    set_condition(conditions, CONDITION, result, Some(desired.identity.generation), now);
    rehearsal
}

async fn dry_run(
    desired: &Desired,
    observation: &Observation,
    own_checks: impl Future<Output = Result<(), Blocked>>,
    last: Option<Rehearsal>,
    now: Timestamp,
) -> Option<Rehearsal> {
    let best = most_advanced(&observation.observed).filter(super::Standby::follows)?;
    let of = (desired.identity.generation, best.view.cluster_id.clone());
    if let Some(last) =
        last.filter(|last| last.of == of && now.duration_since(last.at).unsigned_abs() < PERIOD)
    {
        return Some(last);
    }
    let address = observation.observed.slots.get(&best.slot)?.pod.as_ref()?.ip.as_deref()?;
    let client =
        observation.members.client(address).ok()?.with_attempt_timeout(TIMEOUT).with_deadline(TIMEOUT);
    let mut request = SwitchoverRequest::default();
    request.dry_run = true;
    let checked = async {
        let response = client.switch_over(&request).await.map_err(|error| call::refusal(&error))?;
        own_checks.await.map(|()| response)
    };
    let result = match checked.await {
        Ok(response) => {
            let mut checks = response.value.checks;
            let own = super::checks::NAMES.into_iter().filter(|_| desired.security.is_some());
            checks.extend(own.map(|name| format!("{name}: ok")));
            if desired.security.is_some() && desired.pods.region_issuer.is_none() {
                checks.push(
                    "identities: without spec.standby.issuer, the primary's pods lose their access"
                        .to_owned(),
                );
            }
            ConditionValue {
                status: ConditionStatus::True,
                reason: "ChecksPass".into(),
                message: checks.join("; "),
            }
        }
        Err(blocked) => not_ready("CheckFails", blocked.reason),
    };
    Some(Rehearsal { at: now, of, result })
}
