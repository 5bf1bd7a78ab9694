//! The controller for `HoldfastBackupSchedule`. It creates and deletes `HoldfastBackup`s, whose Jobs write to the
//! bucket and prune it. While its CRD is not installed, it waits and does not affect the other controllers.

mod cron;
mod plan;
#[cfg(test)]
mod plan_test;
mod protection;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use holdfast_crds::{HoldfastBackup, HoldfastBackupSchedule, HoldfastCluster};
use jiff::Timestamp;
use kube::api::{DeleteParams, ListParams};
use kube::core::DeserializeGuard;
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::events::{EventType, Recorder};
use kube::runtime::watcher;
use kube::{Api, Client, Resource, ResourceExt};
use tokio_util::sync::CancellationToken;

use crate::backup::GuardedBackup;
use crate::backup::schedule::plan::{LABEL_SCHEDULE, plan};
use crate::backup::schedule::protection::{ENCRYPTED, INHERITED, Protection};
use crate::backup::status::READY;
use crate::condition::{ConditionStatus, ConditionValue, reason_of, set_condition};
use crate::controller::{
    ControllerContext, log_result, publish_event, requeue_after_error, run_per_namespace, scoped_api,
};
use crate::kubernetes::{CallError, failed, is_not_found, now, post_params};
use crate::metrics::OperatorMetrics;

/// The longest time between two reconciles. It bounds the effect of a clock that jumps.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(60);

/// A resource that may fail to deserialize. One invalid object must not break the watch of the others.
type GuardedSchedule = DeserializeGuard<HoldfastBackupSchedule>;

struct ScheduleContext {
    kube: Client,
    recorder: Recorder,
    metrics: Arc<OperatorMetrics>,
}

/// Reconciles all schedules until `stop`.
pub(crate) async fn run(context: ControllerContext, metrics: Arc<OperatorMetrics>, stop: CancellationToken) {
    let shared = Arc::new(ScheduleContext { recorder: context.recorder(), kube: context.kube, metrics });
    run_per_namespace(&context.namespaces, &stop, |scope| run_controller(Arc::clone(&shared), scope)).await;
}

/// Runs the controller for one namespace, or for all. Never returns.
async fn run_controller(context: Arc<ScheduleContext>, scope: Option<String>) {
    let kube = &context.kube;
    let scope = scope.as_deref();
    let results = Controller::<GuardedSchedule>::new(scoped_api(kube, scope), watcher::Config::default())
        .owns(scoped_api::<GuardedBackup>(kube, scope), watcher::Config::default().labels(LABEL_SCHEDULE))
        .run(reconcile, |_, error, _| requeue_after_error(error), Arc::clone(&context));
    let logged = results.for_each(|result| {
        if let Err(controller::Error::ObjectNotFound(deleted)) = &result {
            context.metrics.schedules.forget(deleted.namespace.as_deref().unwrap_or_default(), &deleted.name);
        }
        log_result(result);
        ready(())
    });
    logged.await;
}

async fn reconcile(object: Arc<GuardedSchedule>, context: Arc<ScheduleContext>) -> Result<Action, CallError> {
    let name = object.name_any();
    let namespace = object.namespace().unwrap_or_default();
    let schedules: Api<GuardedSchedule> = Api::namespaced(context.kube.clone(), &namespace);
    let found = schedules.get_opt(&name).await.map_err(failed("read the HoldfastBackupSchedule"))?;
    match found
        .and_then(|found| found.0.ok())
        .filter(|schedule| schedule.metadata.deletion_timestamp.is_none())
    {
        Some(schedule) => Box::pin(step(&context, schedule)).await,
        None => {
            context.metrics.schedules.forget(&namespace, &name);
            Ok(Action::await_change())
        }
    }
}

/// Finds the protection of a schedule's backups, and reports once that it has inherited plaintext.
async fn protection(
    context: &ScheduleContext,
    schedule: &HoldfastBackupSchedule,
) -> Result<Protection, CallError> {
    let clusters: Api<DeserializeGuard<HoldfastCluster>> =
        Api::namespaced(context.kube.clone(), &schedule.namespace().unwrap_or_default());
    let cluster =
        clusters.get_opt(&schedule.spec.cluster_ref).await.map_err(failed("read the HoldfastCluster"))?;
    let cluster_encrypts =
        cluster.and_then(|cluster| cluster.0.ok()).map(|cluster| cluster.spec.encryption.is_some());
    let protection = Protection::of(schedule, cluster_encrypts);
    let recorded = schedule.status.as_ref().and_then(|status| reason_of(&status.conditions, ENCRYPTED));
    if protection == Protection::Inherited && recorded.is_none() {
        let note = protection.condition().message;
        publish_event(&context.recorder, &schedule.object_ref(&()), EventType::Warning, INHERITED, &note)
            .await;
    }
    Ok(protection)
}

/// Observes the schedule's backups, and executes the plan.
async fn step(context: &ScheduleContext, mut schedule: HoldfastBackupSchedule) -> Result<Action, CallError> {
    let name = schedule.name_any();
    let namespace = schedule.namespace().unwrap_or_default();
    let now = now();
    let backups: Api<HoldfastBackup> = Api::namespaced(context.kube.clone(), &namespace);
    let labelled = ListParams::default().labels(&format!("{LABEL_SCHEDULE}={name}"));
    let mut own = backups.list(&labelled).await.map_err(failed("list the HoldfastBackups"))?.items;
    own.retain(|backup| {
        backup.owner_references().iter().any(|owner| Some(&owner.uid) == schedule.metadata.uid.as_ref())
    });
    let protection = Box::pin(protection(context, &schedule)).await?;
    let mut plan = plan(&schedule, own, protection, now);
    if let Some(backup) = &plan.create
        && let Err(error) = backups.create(&post_params(), backup).await
    {
        let message = failed("create the HoldfastBackup")(error).to_string();
        let blocked =
            ConditionValue { status: ConditionStatus::False, reason: "BackupBlocked".into(), message };
        set_condition(&mut plan.status.conditions, READY, blocked, schedule.metadata.generation, now);
    }
    context.metrics.schedules.record(&schedule, &plan.status, plan.overdue_since);
    let next = plan.status.next_schedule_time.as_ref().map(|next| next.0);
    if schedule.status.as_ref() != Some(&plan.status) {
        schedule.status = Some(plan.status);
        let schedules: Api<HoldfastBackupSchedule> = Api::namespaced(context.kube.clone(), &namespace);
        schedules
            .replace_status(&name, &post_params(), &schedule)
            .await
            .map_err(failed("update the status"))?;
    }
    for name in &plan.delete {
        match backups.delete(name, &DeleteParams::background()).await {
            Err(error) if !is_not_found(&error) => return Err(failed("delete an old HoldfastBackup")(error)),
            Ok(_) | Err(_) => {}
        }
    }
    let wait = next.map(|next| Duration::try_from(next.duration_since(Timestamp::now())).unwrap_or_default());
    Ok(Action::requeue(wait.map_or(RECONCILE_INTERVAL, |wait| wait.min(RECONCILE_INTERVAL))))
}
