//! The Job that retires the primary, and the condition `PrimaryRetired`.
//!
//! It is no step of the plan: after a forced promotion, it waits for the old primary for as long as that takes.

use holdfast_crds::cluster::PromoteMode;
use holdfast_crds::names;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use kube::api::DeleteParams;
use kube::{Api, ResourceExt};

use super::{all, most_advanced};
use crate::cluster::build;
use crate::cluster::desired::Desired;
use crate::cluster::observe::objects;
use crate::cluster::observed::{JobState, Observed};
use crate::cluster::plan::standby::is_promoted_at_creation;
use crate::condition::{ConditionStatus, ConditionValue, reason_of, set_condition};
use crate::kubernetes::{CallError, failed, post_params};

const CONDITION: &str = "PrimaryRetired";

/// Creates or deletes the Job as the spec requires, and sets the condition.
pub(in crate::cluster) async fn retire_primary(
    kube: &kube::Client,
    desired: &Desired,
    observed: &mut Observed,
    now: Timestamp,
) -> Result<(), CallError> {
    let Some(spec) = &desired.standby else { return Ok(()) };
    let jobs: Api<Job> = Api::namespaced(kube.clone(), &desired.identity.namespace);
    let name = names::retire_job(&desired.identity.name);
    let token = spec.promote.as_ref().and_then(|promote| promote.admin_token_secret_ref.as_ref());
    let is_own = |job: &Job| job.owner_references().iter().any(|owner| owner.uid == desired.identity.uid);
    let found = match &spec.promote {
        Some(_) => {
            jobs.get_opt(&name).await.map_err(failed("read the Job that retires the primary"))?.filter(is_own)
        }
        None => None,
    };
    let state = found.as_ref().map(|job| objects::job(job).state);
    let value = condition(observed, &name, state.as_ref());
    let is_retired = value.status == ConditionStatus::True;
    set_condition(&mut observed.status.conditions, CONDITION, value, Some(desired.identity.generation), now);
    if desired.is_paused || desired.is_deleting {
        return Ok(());
    }

    match (token, found, &observed.status.standby) {
        (None, Some(_), _) => {
            let deleted = jobs.delete(&name, &DeleteParams::background()).await;
            deleted.map(drop).map_err(failed("delete the Job that retires the primary"))
        }
        (Some(token), None, Some(standby)) if !is_retired && may_retire(desired, observed) => {
            let job = build::retire_job(desired, spec, token, &standby.primary_cluster_id);
            jobs.create(&post_params(), &job)
                .await
                .map(drop)
                .map_err(failed("create the Job that retires the primary"))
        }
        (Some(_), ..) | (None, None, _) => Ok(()),
    }
}

/// A retirement stops the primary's service, so there must be a successor.
fn may_retire(desired: &Desired, observed: &Observed) -> bool {
    let Some(promotion) = desired.promotion() else { return super::is_promoted(&observed.status) };
    let can_take_over = match most_advanced(observed) {
        Some(standby) => standby.follows() || promotion.mode == PromoteMode::Forced,
        None => observed.status.recovery.as_ref().is_some_and(|recovery| recovery.stops_members()),
    };
    can_take_over && !desired.is_hibernating && !is_promoted_at_creation(desired)
}

fn condition(observed: &Observed, name: &str, job: Option<&JobState>) -> ConditionValue {
    let was_retired = reason_of(&observed.status.conditions, CONDITION) == Some("Retired");
    // A standby that follows also sees the end of a retirement.
    let seen = all(observed).filter(super::Standby::follows).map(|standby| standby.is_primary_retired).max();
    let (is_retired, reason, message) = match (seen, job) {
        (Some(true), _) | (None, Some(JobState::Succeeded)) => {
            (true, "Retired", "the primary is retired".to_owned())
        }
        (None, _) if was_retired => (true, "Retired", "the primary is retired".to_owned()),
        (_, Some(JobState::Running)) => {
            (false, "Retiring", format!("Job {name} retires the primary as soon as that responds"))
        }
        (_, Some(JobState::Failed(why))) => (
            false,
            "RetireFailed",
            format!("Job {name} failed: {why}; check its pod's log, and delete the Job to retry"),
        ),
        (Some(false), _) | (None, None) => {
            (false, "NotRetired", "the primary may still grant locks and accept writes".to_owned())
        }
    };
    let status = if is_retired { ConditionStatus::True } else { ConditionStatus::False };
    ConditionValue { status, reason: reason.into(), message }
}
