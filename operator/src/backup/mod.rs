//! `HoldfastBackup`: a verified backup in a volume. It happens once.
//!
//! ```text
//!   HoldfastBackup ─▶ keeper ─ decide ─▶ status and events, a Job made or deleted
//!                        ▲                              │
//!                        └────── termination message ◀──┘ take: what the Job runs
//!
//!   decide   what to do, as a function      job   the Job, as a function      standing   what the status tells
//! ```
//!
//! The Job belongs to the `HoldfastBackup` and goes with it; the file and its claim belong to nobody, and stay when the cluster is
//! deleted.

mod decide;
mod job;
mod status;

mod reconciler;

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

/// A resource that may make no sense: one that does not is no reason to miss the others.
type GuardedBackup = DeserializeGuard<HoldfastBackup>;

/// Takes the backups of all `HoldfastBackup`s until `stop`. Jobs that run go on; whoever comes next hears what they report.
pub async fn run(context: ControllerContext, stop: CancellationToken) {
    run_per_namespace(&context.namespaces, &stop, |scope| run_controller(context.clone(), scope)).await;
}

/// Looks after the backups of one namespace, or of all. Never ends.
async fn run_controller(context: ControllerContext, scope: Option<String>) {
    let (kube, scope) = (&context.kube, scope.as_deref());
    let jobs = watcher::Config::default().labels(job::LABEL_BACKUP);
    // One after the other: two that looked at the same moment would both find that nobody writes to their claim.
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
