//! The `HoldfastCluster` controller loop. It watches clusters and their objects, and schedules reconciles. A
//! watch is only a trigger: each reconcile reads what it needs from the API server.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::ready;
use holdfast_crds::names::LABEL_CLUSTER;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::PartialObjectMeta;
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use kube::{Resource, ResourceExt};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use crate::cluster::context::ClusterContext;
use crate::cluster::reconcile::{GuardedCluster, ReconcileError, reconcile};
use crate::controller::{run_per_namespace, scoped_api};
use crate::metrics::ReconcileResult;

/// Limit of concurrent reconciles.
const CONCURRENCY: u16 = 16;
/// Timeout of a reconcile. It covers two observations and a membership change.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(60);
/// Requeue delay after a concurrent modification.
const STALE_RETRY: Duration = Duration::from_millis(200);
/// Limit of the backoff after failed reconciles.
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Reconciles the clusters in these namespaces, or in all, until `stop`.
pub(crate) async fn run(context: Arc<ClusterContext>, namespaces: &[String], stop: CancellationToken) {
    tokio::select! {
        () = run_per_namespace(namespaces, &stop, |scope| Box::pin(watch(Arc::clone(&context), scope))) => {}
        () = Box::pin(context.monitor.run(&context.kube)) => {}
    }
}

async fn watch(context: Arc<ClusterContext>, scope: Option<String>) {
    let kube = context.kube.clone();
    let scope = scope.as_deref();
    let of_clusters = || watcher::Config::default().labels(LABEL_CLUSTER);
    let config = controller::Config::default().concurrency(CONCURRENCY);
    let shared = Arc::clone(&context);
    Controller::new(scoped_api::<GuardedCluster>(&kube, scope), watcher::Config::default())
        .with_config(config)
        .watches(scoped_api::<PartialObjectMeta<StatefulSet>>(&kube, scope), of_clusters(), cluster_of)
        .watches(scoped_api::<PartialObjectMeta<Pod>>(&kube, scope), of_clusters(), cluster_of)
        .watches(
            scoped_api::<PartialObjectMeta<PersistentVolumeClaim>>(&kube, scope),
            of_clusters(),
            cluster_of,
        )
        .watches(scoped_api::<PartialObjectMeta<Service>>(&kube, scope), of_clusters(), cluster_of)
        .watches(scoped_api::<PartialObjectMeta<Secret>>(&kube, scope), of_clusters(), cluster_of)
        .watches(scoped_api::<PartialObjectMeta<Job>>(&kube, scope), of_clusters(), cluster_of)
        .watches(
            scoped_api::<PartialObjectMeta<PodDisruptionBudget>>(&kube, scope),
            of_clusters(),
            cluster_of,
        )
        .run(reconcile_with_timeout, error_policy, context)
        .for_each(|ended| {
            log_result(&shared, ended);
            ready(())
        })
        .await;
}

/// Maps an object to the cluster that its label names.
fn cluster_of<K: Resource>(object: PartialObjectMeta<K>) -> Option<ObjectRef<GuardedCluster>> {
    let cluster = object.labels().get(LABEL_CLUSTER)?;
    Some(ObjectRef::new(cluster).within(&object.namespace()?))
}

async fn reconcile_with_timeout(
    cluster: Arc<GuardedCluster>,
    context: Arc<ClusterContext>,
) -> Result<Action, ReconcileError> {
    let namespace = cluster.namespace().unwrap_or_default();
    let name = cluster.name_any();
    let reference = cluster.object_ref(&());
    let began = Instant::now();
    let result =
        tokio::time::timeout(RECONCILE_TIMEOUT, Box::pin(reconcile(&context, &namespace, &name))).await;
    let result = result.unwrap_or(Err(ReconcileError::Timeout(RECONCILE_TIMEOUT)));
    let ended = match &result {
        Ok(_) => ReconcileResult::Ok,
        Err(error) if error.is_stale() => ReconcileResult::Stale,
        Err(_) => ReconcileResult::Error,
    };
    context.metrics.record_reconcile(ended, began.elapsed());
    if let Err(error) = &result
        && ended == ReconcileResult::Error
    {
        context.warn(&reference, "ReconcileFailed", error.to_string()).await;
    }
    if result.is_ok() && context.memories.succeeded(&reference) > 1 {
        info!(cluster = name, namespace, "reconcile succeeded after earlier failures");
    }
    Ok(result?.map_or_else(Action::await_change, Action::requeue))
}

/// Returns the backoff after a failed reconcile. Logs a warning once for each series of failures.
fn error_policy(
    cluster: Arc<GuardedCluster>,
    error: &ReconcileError,
    context: Arc<ClusterContext>,
) -> Action {
    if error.is_stale() {
        return Action::requeue(STALE_RETRY);
    }
    let failures = context.memories.failed(&cluster.object_ref(&()));
    let name = cluster.name_any();
    let namespace = cluster.namespace();
    if failures == 2 {
        warn!(cluster = name, namespace, %error, "reconcile failed; retrying with backoff");
    } else {
        debug!(cluster = name, namespace, %error, failures, "reconcile failed");
    }
    Action::requeue(RETRY_MAX.min(Duration::from_secs(1 << failures.min(5))))
}

/// Handles the controller's own errors, which belong to no single reconcile.
fn log_result<T>(
    context: &ClusterContext,
    ended: Result<T, controller::Error<ReconcileError, watcher::Error>>,
) {
    match ended {
        // The error policy has logged a failed reconcile.
        Ok(_) | Err(controller::Error::ReconcilerFailed(..)) => {}
        // The objects of a deleted cluster trigger reconciles for a while.
        Err(controller::Error::ObjectNotFound(gone)) => {
            let namespace = gone.namespace.as_deref().unwrap_or_default();
            context.memories.forget(namespace, &gone.name);
            context.monitor.forget(namespace, &gone.name);
        }
        Err(controller::Error::QueueError(error)) => debug!(%error, "Kubernetes watch failed; restarting it"),
        Err(controller::Error::RunnerError(error)) => error!(%error, "cluster controller stopped"),
    }
}
