//! `HoldfastConfig`: a value in a store, kept as the resource says.
//!
//! ```text
//!   HoldfastConfig ─┐                                    ┌─▶ the store: one write or deletion, of the version that was seen
//!   ConfigMap       ├─ asks for a look ─▶ keeper ─ decide┼─▶ the finalizer
//!   Secret          │                      ▲             └─▶ status and events
//!   the store ──────┘ (hearing)            └─ look again after each step
//!
//!   decide     what to do, as a function         source    the value that is wanted
//!   pace       how fast                          link      the clients of the clusters
//!   standing   what the status tells             hearing   changes in the stores
//! ```
//!
//! What is heard only says when to look. A look reads everything anew: the resource, its cluster, the source of its value and the
//! key. The one thing that is taken from memory is who else keeps the same key: an older resource is seen first. One that is not,
//! because both were made in the same second, writes over what the younger one wrote.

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
use holdfast_crds::HoldfastConfig;
use kube::core::DeserializeGuard;
use kube::runtime::controller::{Config, ReconcileRequest, trigger_self};
use kube::runtime::reflector::{self, ObjectRef};
use kube::runtime::{WatchStreamExt, applier, watcher};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::config::reconciler::ConfigReconciler;
use crate::controller::{ControllerContext, log_result, requeue_after_error, run_per_namespace, scoped_api};
use crate::kubernetes::CallError;

/// A resource that may make no sense: one that does not is no reason to miss the others.
type GuardedConfig = DeserializeGuard<HoldfastConfig>;

/// Lets the deletion of a `HoldfastConfig` wait until its value is deleted.
pub const FINALIZER: &str = "holdfast.dev/value";

/// How many values are looked at in the same moment.
const CONCURRENCY: u16 = 16;
/// Looks that were asked for and have not begun. Whoever asks for more waits.
const TRIGGER_QUEUE_MAX: usize = 256;

/// Keeps the values of all `HoldfastConfig`s until `stop`.
pub async fn run(context: ControllerContext, stop: CancellationToken) {
    run_per_namespace(&context.namespaces, &stop, |scope| run_controller(context.clone(), scope)).await;
}

/// Keeps the values of one namespace, or of all. Never ends.
async fn run_controller(context: ControllerContext, scope: Option<String>) {
    let (kube, scope) = (&context.kube, scope.as_deref());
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
    tokio::join!(logged, watch::watch_keys(reconciler, triggers));
}
