//! The steps of a switch of regions.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use holdfast_api::client::Client;
use holdfast_api::cluster::{ClusterView, JoinRole};
use holdfast_api::succession::{JoinRequest, SwitchCheck, SwitchoverRequest};
use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{PromoteMode, RecoveryPhase, RecoveryStatus, StandbyStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use tokio::time::timeout;

use super::bootstrap::status;
use super::membership::{add_at, client, outcome};
use super::recovery::{remove_cluster_id, without_cluster};
use super::{StepContext, StepError, StepOutcome, write_status};
use crate::cluster::desired::Desired;
use crate::cluster::observed::{Observed, Slot};
use crate::cluster::plan::recovery::proposal::id_of;
use crate::cluster::plan::{Blocked, Guard};
use crate::cluster::standby::{self, call};
use crate::kubernetes::now;
use crate::members::{STATUS_TIMEOUT, admin_token};
use futures_util::future::join_all;

/// The time in which the other standbys join during the switch.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The lag of a standby whose primary serves. It is up to a second while that is idle.
const CURRENT_LAG_MS_MAX: u64 = 1_500;

/// Calls a standby. The status names it first, so that an operator that does not get the response calls no other.
pub(super) async fn switch(
    context: StepContext<'_>,
    slot: Slot,
    primary: &str,
) -> Result<StepOutcome, StepError> {
    let StepContext { kube, desired, cluster, observation, .. } = context;
    let promotion = desired.promotion().ok_or(StepError::Stale("spec.standby.promote is no longer set"))?;
    let mut request = match call::request(kube, desired, promotion, primary).await? {
        Ok(request) => request,
        Err(blocked) => return Ok(StepOutcome::Blocked(blocked)),
    };
    let standby = client(context, slot)?.with_attempt_timeout(call::TIMEOUT).with_deadline(call::TIMEOUT);
    let mut cluster = cluster.clone();
    let earlier = status(context);
    if !earlier.recovery.as_ref().is_some_and(|recovery| recovery.phase == RecoveryPhase::Starting) {
        request.dry_run = true;
        let refusal = match standby.switch_over(&request).await {
            Ok(_) => Box::pin(primary_still_serves(context, &request)).await,
            Err(error) => Some(call::refusal(&error)),
        };
        if let Some(blocked) = refusal {
            if request.force && blocked.guard == Guard::SwitchRefused {
                write_status(kube, &cluster, refused(earlier, desired, &blocked)).await?;
            }
            return Ok(StepOutcome::Blocked(blocked));
        }
        let next = begun(&observation.observed, slot, promotion.mode, now());
        cluster =
            write_status(kube, &cluster, next.ok_or(StepError::Stale("the standby no longer responds"))?)
                .await?;
    }

    request.dry_run = false;
    match standby.switch_over(&request).await {
        Ok(_) => {
            // Later steps add the standbys that this misses.
            drop(timeout(JOIN_TIMEOUT, Box::pin(add_siblings(context, slot))).await);
            Ok(StepOutcome::Done)
        }
        Err(error) => {
            if call::is_refusal(&error) {
                write_status(kube, &cluster, HoldfastClusterStatus { recovery: None, ..earlier }).await?;
            }
            Ok(StepOutcome::Blocked(call::refusal(&error)))
        }
    }
}

/// Refuses a forced switch while any standby follows. Its connection can work although the primary accepts no new ones.
async fn primary_still_serves(context: StepContext<'_>, request: &SwitchoverRequest) -> Option<Blocked> {
    if !request.force || request.ignore.contains(&SwitchCheck::Primary) {
        return None;
    }
    let follows = async |known: standby::Standby<'_>| {
        let standby = client(context, known.slot).ok()?.with_deadline(STATUS_TIMEOUT);
        let progress = Box::pin(standby.cluster_health()).await.ok()?.value.standby?;
        let is_current = progress.cause.is_none() && progress.lag_ms < CURRENT_LAG_MS_MAX;
        (is_current && progress.complete_as_of.is_some() && !known.is_primary_retired)
            .then(|| known.view.name.clone())
    };
    let name = join_all(standby::all(&context.observation.observed).map(follows))
        .await
        .into_iter()
        .flatten()
        .next()?;
    let reason = format!(
        "check `primary` failed: {name} still follows the primary; stop that first (`promote.ignore: primary` overrides this)"
    );
    Some(Blocked { guard: Guard::SwitchRefused, reason })
}

/// Returns the status once a forced promotion has been refused.
fn refused(mut status: HoldfastClusterStatus, desired: &Desired, blocked: &Blocked) -> HoldfastClusterStatus {
    let standby = status.standby.get_or_insert_default();
    standby.refused_promotion = standby::promotion_text(desired);
    standby.refused_reason = Some(blocked.reason.clone());
    status
}

/// Makes the other standbys learners of the one that has taken over. Until then they are in the Service and reject writes, so
/// this does not wait for the next reconcile, or for the next operator.
async fn add_siblings(context: StepContext<'_>, promoted: Slot) -> Option<()> {
    let successor = client(context, promoted).ok()?;
    let request = join_request(context, &successor.cluster().await.ok()?.value);
    let siblings = standby::all(&context.observation.observed).map(|standby| standby.slot);
    let siblings = siblings.filter(|slot| *slot != promoted && slot.0 < context.desired.size.voters());
    let prepare = async |slot| {
        let sibling = client(context, slot).ok()?;
        sibling.prepare_to_join(&request).await.ok()?;
        Some((slot, sibling.cluster().await.ok()?.value.this_node))
    };
    let mut prepared = FuturesUnordered::from_iter(siblings.map(prepare));
    while let Some(sibling) = prepared.next().await {
        let Some((slot, node)) = sibling else { continue };
        let log_id = successor.cluster().await.ok()?.value.membership_log_id?;
        add_at(context, &successor, slot, &node, JoinRole::Voter, &log_id).await.ok()?;
    }
    Some(())
}

fn join_request(context: StepContext<'_>, leader: &ClusterView) -> JoinRequest {
    let mut request = JoinRequest::new(leader.cluster_id.clone().unwrap_or_default());
    request.api = Some(leader.this_node.api.clone());
    request.token = context.observation.keys.as_ref().and_then(admin_token);
    request
}

/// Returns the status once the standby in a slot is about to be called.
pub(in crate::cluster) fn begun(
    observed: &Observed,
    slot: Slot,
    mode: PromoteMode,
    now: Timestamp,
) -> Option<HoldfastClusterStatus> {
    let chosen = standby::all(observed).find(|standby| standby.slot == slot)?;
    let mut recovery = RecoveryStatus::default();
    recovery.phase = RecoveryPhase::Starting;
    recovery.started = Some(Time(now));
    recovery.cluster_id = chosen.view.cluster_id.clone()?;
    recovery.member = Some(chosen.view.name.clone());
    recovery.claim_uid = Some(observed.slots.get(&slot)?.claim.as_ref()?.uid.clone());
    recovery.switchover = mode == PromoteMode::Planned;
    recovery.id = id_of(&format!("{} {:?} {mode:?}", recovery.cluster_id, recovery.claim_uid));
    let loss = match &chosen.progress.complete_as_of {
        _ if recovery.switchover => "Nothing is lost, and sessions and locks are kept".to_owned(),
        Some(time) => format!("Writes that were acknowledged after {time} may be lost. All sessions end"),
        None => "It had never caught up, so later writes are lost. All sessions end".to_owned(),
    };
    let view = chosen.view;
    recovery.message =
        format!("Promotes {}, which has revision {} or a later one. {loss}", view.name, view.revision);
    let mut status = HoldfastClusterStatus { recovery: Some(recovery), ..observed.status.clone() };
    // The primary may have been resumed since the standbys last saw it.
    status.conditions.retain(|condition| condition.type_ != standby::PRIMARY_RETIRED);
    Some(status)
}

pub(super) async fn demote(context: StepContext<'_>, cluster_id: &str) -> Result<StepOutcome, StepError> {
    remove_cluster_id(context).await?;
    write_status(context.kube, context.cluster, demoted(status(context), cluster_id)).await?;
    Ok(StepOutcome::Done)
}

/// Returns the status of a resource whose cluster has handed over.
pub(in crate::cluster) fn demoted(status: HoldfastClusterStatus, cluster_id: &str) -> HoldfastClusterStatus {
    let mut status = without_cluster(status);
    status.standby.insert(StandbyStatus::default()).former_cluster_id = Some(cluster_id.to_owned());
    status.conditions.retain(|condition| condition.type_ != standby::PRIMARY_RETIRED);
    status
}

/// Makes a standby follow its promoted sibling, and then wait to be added.
pub(super) async fn prepare_to_join(
    context: StepContext<'_>,
    standby: &Client,
) -> Result<StepOutcome, StepError> {
    let leader =
        context.observation.observed.led().ok_or(StepError::Stale("the cluster no longer has a leader"))?;
    outcome("prepare a standby to join", standby.prepare_to_join(&join_request(context, leader)).await)
}
