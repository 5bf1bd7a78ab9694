//! Watches the keys that `HoldfastConfig` resources manage, and triggers a reconcile when one changes. There
//! is one watch for each Holdfast namespace of each cluster.
//!
//! An event is only a trigger: the reconcile reads the key itself. While a watch fails, all of its keys are
//! reconciled every few seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::client::{WatchError, WatchItem};
use holdfast_api::query::WatchQuery;
use holdfast_api::watch::EventId;
use holdfast_crds::HoldfastCluster;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, ResourceExt};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior};

use crate::config::GuardedConfig;
use crate::config::reconciler::ConfigReconciler;
use crate::kubernetes::{CallError, failed};
use crate::members::ServiceClientError;

/// How often missing watches are started. This is also the polling interval for the keys of a failing watch.
const RESTART_INTERVAL: Duration = Duration::from_secs(10);
/// How often a watch checks whether its set of keys has changed.
const KEY_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A watch without any event for this long is dead, because the server sends a progress notification every
/// second.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Limit of the prefixes in one watch, a little below the server's.
const PREFIXES_MAX: usize = 100;
/// Limit of their total size, because they are part of the request line.
const PREFIX_BYTES_MAX: usize = 4_096;

/// The scope of one watch.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct WatchScope {
    /// The Kubernetes namespace of the resources and of their `HoldfastCluster`.
    kube_namespace: String,
    /// The name of the `HoldfastCluster`.
    cluster: String,
    /// The Holdfast namespace.
    namespace: String,
}

/// The keys of a scope, each with the names of the resources that manage it.
type WatchedKeys = BTreeMap<String, BTreeSet<String>>;

/// The cause for which a watch ended.
#[derive(Debug, thiserror::Error)]
enum KeyWatchError {
    #[error(transparent)]
    Kubernetes(#[from] CallError),
    #[error(transparent)]
    Client(#[from] ServiceClientError),
    #[error(transparent)]
    Watch(#[from] WatchError),
    #[error("the watch timed out: no event or progress notification received")]
    IdleTimeout,
    #[error("the cluster's access mode, certificates or admin token have changed")]
    ConnectionOutdated,
    #[error("the controller has stopped")]
    ControllerStopped,
}

/// Keeps a watch running for every scope that has keys. Never returns.
pub(super) async fn watch_keys(
    reconciler: Arc<ConfigReconciler>,
    triggers: mpsc::Sender<ObjectRef<GuardedConfig>>,
) {
    let mut tasks: JoinSet<()> = JoinSet::new();
    let mut open: BTreeMap<WatchScope, AbortHandle> = BTreeMap::new();
    let mut rounds = tokio::time::interval(RESTART_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        while let Some(ended) = tasks.try_join_next() {
            if let Err(error) = ended {
                tracing::error!(%error, "config watch task failed");
            }
        }
        open.retain(|_, task| !task.is_finished());
        for scope in scopes(&reconciler.objects) {
            let reconciler = Arc::clone(&reconciler);
            let triggers = triggers.clone();
            open.entry(scope.clone())
                .or_insert_with(|| tasks.spawn(watch_or_poll(reconciler, scope, triggers)));
        }
    }
}

/// Runs a watch. If it fails, triggers a reconcile of all its keys, because it may have missed changes.
async fn watch_or_poll(
    reconciler: Arc<ConfigReconciler>,
    scope: WatchScope,
    triggers: mpsc::Sender<ObjectRef<GuardedConfig>>,
) {
    let Err(error) = watch_scope(&reconciler, &scope, &triggers).await else { return };
    tracing::debug!(%error, ?scope, "config watch failed; polling until it is restored");
    for name in keys(&reconciler.objects, &scope).values().flatten() {
        if triggers.send(scope.object(name)).await.is_err() {
            return;
        }
    }
}

/// Watches a scope while it has keys and its cluster exists.
async fn watch_scope(
    reconciler: &ConfigReconciler,
    scope: &WatchScope,
    triggers: &mpsc::Sender<ObjectRef<GuardedConfig>>,
) -> Result<(), KeyWatchError> {
    let clusters: Api<HoldfastCluster> = Api::namespaced(reconciler.kube.clone(), &scope.kube_namespace);
    let cluster = clusters.get_opt(&scope.cluster).await.map_err(failed("read the HoldfastCluster"))?;
    let Some(cluster) = cluster else { return Ok(()) };
    let connection = reconciler.connections.get(&reconciler.kube, &cluster).await?;
    let mut watched: WatchedKeys = WatchedKeys::new();
    let mut position: Option<EventId> = None;
    loop {
        let wanted = keys(&reconciler.objects, scope);
        if wanted.is_empty() {
            return Ok(());
        }
        let query = WatchQuery { prefix: prefixes(wanted.keys()), ..WatchQuery::default() };
        let events = connection.client.watch_config(&scope.namespace, &query);
        let mut events = match position {
            Some(position) => events.after(position),
            None => events,
        };
        // Added keys may have changed before the watch started, so its first event triggers them too.
        let added = wanted.iter().filter(|(key, _)| !watched.contains_key(*key)).flat_map(|(_, names)| names);
        let mut added: Vec<String> = added.cloned().collect();
        watched = wanted;
        let mut checked = Instant::now();
        loop {
            if checked.elapsed() >= KEY_CHECK_INTERVAL {
                if keys(&reconciler.objects, scope) != watched {
                    break;
                }
                checked = Instant::now();
            }
            let item =
                connection.outdated.run_until_cancelled(tokio::time::timeout(IDLE_TIMEOUT, events.next()));
            let item = Box::pin(item).await.ok_or(KeyWatchError::ConnectionOutdated)?;
            let item = item.map_err(|_| KeyWatchError::IdleTimeout)??;
            position = events.position();
            let changes = match item {
                WatchItem::Change(event) => event.changes,
                WatchItem::State(_) | WatchItem::Progress(_) => Vec::new(),
            };
            let mut names = std::mem::take(&mut added);
            for change in &changes {
                names.extend(watched.get(change.key()).into_iter().flatten().cloned());
            }
            for name in names {
                triggers.send(scope.object(&name)).await.map_err(|_| KeyWatchError::ControllerStopped)?;
            }
        }
    }
}

impl WatchScope {
    fn of(object: &GuardedConfig) -> Option<Self> {
        let spec = &object.0.as_ref().ok()?.spec;
        let cluster = spec.cluster_ref.clone();
        let namespace = spec.namespace.clone();
        Some(Self { kube_namespace: object.namespace()?, cluster, namespace })
    }

    fn object(&self, name: &str) -> ObjectRef<GuardedConfig> {
        ObjectRef::new(name).within(&self.kube_namespace)
    }
}

fn scopes(objects: &Store<GuardedConfig>) -> BTreeSet<WatchScope> {
    objects.state().iter().filter_map(|object| WatchScope::of(object)).collect()
}

fn keys(objects: &Store<GuardedConfig>, scope: &WatchScope) -> WatchedKeys {
    let mut keys = WatchedKeys::new();
    for object in objects.state_filter(|object| WatchScope::of(object).as_ref() == Some(scope)) {
        if let Ok(config) = &object.0 {
            keys.entry(config.spec.key.clone()).or_default().insert(config.name_any());
        }
    }
    keys
}

/// Returns prefixes that cover all keys: the keys themselves if they are within the limits, otherwise their
/// parents, and so on.
fn prefixes<'k>(keys: impl Iterator<Item = &'k String>) -> Vec<String> {
    let mut prefixes: BTreeSet<&str> = keys.map(String::as_str).collect();
    while prefixes.len() > PREFIXES_MAX
        || prefixes.iter().map(|prefix| prefix.len()).sum::<usize>() > PREFIX_BYTES_MAX
    {
        prefixes = prefixes.into_iter().map(parent_prefix).collect();
    }
    prefixes.into_iter().map(ToOwned::to_owned).collect()
}

/// Returns the parent of a key or prefix, with its trailing slash. The root is the empty string.
fn parent_prefix(prefix: &str) -> &str {
    let inner = prefix.strip_suffix('/').unwrap_or(prefix);
    inner.rfind('/').map_or("", |slash| &inner[..=slash])
}

#[cfg(test)]
mod tests {
    use super::{PREFIXES_MAX, prefixes};

    fn of(keys: &[String]) -> Vec<String> {
        prefixes(keys.iter())
    }

    #[test]
    fn few_keys_are_watched_individually_and_many_by_their_parents() {
        let few = ["app/color".to_owned(), "size".to_owned()];
        assert_eq!(of(&few), few);
        let many: Vec<String> = (0..=PREFIXES_MAX).map(|i| format!("app/{}/{i}", i % 2)).collect();
        assert_eq!(of(&many), ["app/0/", "app/1/"]);
        let folders: Vec<String> = (0..=PREFIXES_MAX).map(|i| format!("app/{i}/x")).collect();
        assert_eq!(of(&folders), ["app/"]);
        let top: Vec<String> = (0..=PREFIXES_MAX).map(|i| i.to_string()).collect();
        assert_eq!(of(&top), [""]);
        let long: Vec<String> = (0..8).map(|i| format!("{i}/{}", "x".repeat(1_000))).collect();
        assert_eq!(of(&long), ["0/", "1/", "2/", "3/", "4/", "5/", "6/", "7/"]);
    }
}
