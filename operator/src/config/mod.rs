//! The controller for `HoldfastConfig`: keeps a key in sync with its resource.
//!
//! | Module | Job |
//! |---|---|
//! | `reconciler` | Reads the inputs, then writes or deletes the key and updates the finalizer and status. |
//! | `decide` | Chooses the next action. Pure. |
//! | `status` | Builds the status. Pure. |
//! | `source` | Reads the desired value, and watches ConfigMaps and Secrets. |
//! | `watch` | Watches the managed keys in the clusters. |
//! | `connection` | Holds a client for each cluster. |
//! | `rate_limit` | Limits the rate of writes. |
//!
//! Watches only trigger reconciles. Each step reads its inputs afresh: the cluster, the source of the value and
//! the key. Only the other resources for the same key come from a cache, where an older resource normally
//! appears first. If two were created in the same second and the younger one wrote first, the older one
//! overwrites its value.

mod decide;
mod rate_limit;
mod status;

mod connection;
mod reconciler;
mod source;
mod watch;

#[cfg(test)]
mod decide_test;
#[cfg(test)]
mod model_test;

use std::future::ready;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream;
use holdfast_crds::{HoldfastCluster, HoldfastConfig};
use kube::core::DeserializeGuard;
use kube::runtime::controller::{Config, ReconcileRequest, trigger_self};
use kube::runtime::reflector::{self, ObjectRef};
use kube::runtime::{WatchStreamExt, applier, watcher};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::config::reconciler::ConfigReconciler;
use crate::controller::{ControllerContext, log_result, requeue_after_error, run_per_namespace, scoped_api};
use crate::kubernetes::CallError;

/// A resource that may fail to deserialize. One invalid object must not break the watch of the others.
type GuardedConfig = DeserializeGuard<HoldfastConfig>;

/// Delays the deletion of a `HoldfastConfig` until its key is deleted.
pub const FINALIZER: &str = "holdfast.dev/value";

/// Limit of concurrent reconciles.
const CONCURRENCY: u16 = 16;
/// Limit of queued reconcile triggers. A key watch waits while the queue is full.
const TRIGGER_QUEUE_MAX: usize = 256;

/// Reconciles all `HoldfastConfig`s until `stop`.
pub async fn run(context: ControllerContext, stop: CancellationToken) {
    run_per_namespace(&context.namespaces, &stop, |scope| run_controller(context.clone(), scope)).await;
}

/// Runs the controller for one namespace, or for all. Never returns.
async fn run_controller(context: ControllerContext, scope: Option<String>) {
    let kube = &context.kube;
    let scope = scope.as_deref();
    let (objects, writer) = reflector::store::<GuardedConfig>();
    let watched = watcher(scoped_api::<GuardedConfig>(kube, scope), watcher::Config::default());
    let watched = watched.default_backoff().reflect(writer).applied_objects();
    let (triggers, triggered) = mpsc::channel::<ObjectRef<GuardedConfig>>(TRIGGER_QUEUE_MAX);
    let key_changes = stream::unfold(triggered, |mut triggered| async move {
        let object = triggered.recv().await?;
        Some((Ok::<_, watcher::Error>(ReconcileRequest::from(object)), triggered))
    });
    let queue = stream::select_all([
        trigger_self::<GuardedConfig, _>(watched, ()).boxed(),
        source::config_maps(kube, scope, objects.clone()),
        source::secrets(kube, scope, objects.clone()),
        key_changes.boxed(),
    ]);
    let reconciler = Arc::new(ConfigReconciler::new(&context, objects.clone()));
    let results = applier(
        |object, context| Box::pin(reconciler::reconcile(object, context)),
        |_: Arc<GuardedConfig>, error: &CallError, _: Arc<ConfigReconciler>| requeue_after_error(error),
        Arc::clone(&reconciler),
        objects,
        queue,
        Config::default().concurrency(CONCURRENCY),
    );
    let logged = results.for_each(|result| {
        log_result(result);
        ready(())
    });
    let clusters =
        watcher(scoped_api::<DeserializeGuard<HoldfastCluster>>(kube, scope), watcher::Config::default());
    let followed = clusters.default_backoff().applied_objects().for_each(|cluster| {
        if let Ok(DeserializeGuard(Ok(cluster))) = cluster {
            reconciler.connections.drop_outdated(&cluster);
        }
        ready(())
    });
    tokio::join!(logged, Box::pin(followed), watch::watch_keys(Arc::clone(&reconciler), triggers));
}
