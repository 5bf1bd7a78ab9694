//! The controller for `HoldfastBackup`: a one-time, verified backup to a PVC or a bucket.
//!
//! | Module | Job |
//! |---|---|
//! | `reconciler` | Observes a backup, writes its status and events, and creates or deletes its Job. |
//! | `decide` | Chooses the next action. Pure. |
//! | `job` | Builds the Job. Pure. |
//! | `status` | Builds the status. Pure. |
//! | `store` | Adds a bucket's variables and Secrets to a Job. Pure. |
//! | `schedule`, `metrics` | The controller for `HoldfastBackupSchedule`, and its metrics. |
//! | [`take`] | Runs inside the Job, and reports the result in the termination message. |
//!
//! The `HoldfastBackup` owns its Job. The backup itself has no owner, so it outlives the resource and the cluster.

mod decide;
mod job;
mod status;
pub(crate) mod store;

pub(crate) mod metrics;
mod reconciler;
pub(crate) mod schedule;

pub mod take;

use std::future::ready;
use std::sync::Arc;

use futures_util::StreamExt;
use holdfast_crds::HoldfastBackup;
use k8s_openapi::api::batch::v1::Job;
use kube::core::DeserializeGuard;
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::watcher;
use tokio_util::sync::CancellationToken;

use crate::backup::reconciler::{BackupReconciler, reconcile};
use crate::controller::{ControllerContext, log_result, requeue_after_error, run_per_namespace, scoped_api};
use crate::kubernetes::CallError;

/// A resource that may fail to deserialize. One invalid object must not break the watch of the others.
type GuardedBackup = DeserializeGuard<HoldfastBackup>;

/// Reconciles all `HoldfastBackup`s until `stop`. Running Jobs continue, and the next operator collects their
/// results.
pub async fn run(context: ControllerContext, stop: CancellationToken) {
    run_per_namespace(&context.namespaces, &stop, |scope| run_controller(context.clone(), scope)).await;
}

/// Runs the controller for one namespace, or for all. Never returns.
async fn run_controller(context: ControllerContext, scope: Option<String>) {
    let kube = &context.kube;
    let scope = scope.as_deref();
    let jobs = watcher::Config::default().labels(job::LABEL_BACKUP);
    // One at a time: two concurrent reconciles could both find the same PVC free.
    let config = Config::default().concurrency(1);
    let results = Controller::<GuardedBackup>::new(scoped_api(kube, scope), watcher::Config::default())
        .owns(scoped_api::<Job>(kube, scope), jobs)
        .with_config(config)
        .run(reconcile, retry, Arc::new(BackupReconciler::new(&context)));
    let logged = results.for_each(|result| {
        log_result(result);
        ready(())
    });
    logged.await;
}

fn retry(_: Arc<GuardedBackup>, error: &CallError, _: Arc<BackupReconciler>) -> Action {
    requeue_after_error(error)
}
