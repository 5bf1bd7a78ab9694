//! Watches the objects that the access to a cluster depends on, and schedules its reconciles.
//!
//! `kube::runtime::Controller` does not fit here: a cluster depends on objects in other watched namespaces, and needs a
//! reconcile after it is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::future::ready;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream, FuturesUnordered};
use holdfast_crds::HoldfastCluster;
use holdfast_crds::names::LABEL_CLUSTER;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Secret};
use kube::api::PartialObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};

use crate::access::ClusterKey;
use crate::access::certificate::CLIENT_OF;
use crate::access::observe::{GuardedAccess, is_available};
use crate::access::reconciler::{AccessReconciler, Requeue};
use crate::access::trust::{LABEL_TRUST, cluster_of};
use crate::controller::{ControllerContext, scoped_api};

/// Limit of concurrent reconciles.
const CONCURRENCY: usize = 16;
/// Delay from a change to the reconcile, in which further changes are collected.
const DEBOUNCE: Duration = Duration::from_millis(250);
/// Interval of reconciles without a change. They undo direct edits of the operator's records.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// Delay after a failure. After `RETRIES_MAX` failures in a row, it is the resync interval.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRIES_MAX: u32 = 30;

/// A change in Kubernetes.
enum Trigger {
    /// An object that concerns one cluster changed.
    Object(ClusterKey),
    /// A cluster changed, and this is the part of it that matters here. `None` if it is being deleted.
    Cluster(ClusterKey, Option<String>),
    /// A namespace changed.
    Namespace,
}

/// The times at which clusters are to be reconciled.
#[derive(Debug, Default)]
struct Schedule {
    due: BTreeMap<ClusterKey, Instant>,
    running: BTreeSet<ClusterKey>,
    failures: BTreeMap<ClusterKey, u32>,
    /// The last [`Trigger::Cluster`] of each cluster. Its status changes often in ways that do not matter.
    summaries: BTreeMap<ClusterKey, String>,
}

impl Schedule {
    fn add(&mut self, key: ClusterKey, at: Instant) {
        self.due.entry(key).and_modify(|due| *due = at.min(*due)).or_insert(at);
    }

    fn trigger(&mut self, trigger: Trigger, now: Instant) {
        let keys = match trigger {
            Trigger::Object(key) => vec![key],
            Trigger::Cluster(key, Some(summary)) if self.summaries.get(&key) == Some(&summary) => Vec::new(),
            Trigger::Cluster(key, summary) => {
                self.summaries.remove(&key);
                self.summaries.extend(summary.map(|summary| (key.clone(), summary)));
                self.failures.remove(&key);
                vec![key]
            }
            // Every secured cluster is scheduled or running.
            Trigger::Namespace => self.due.keys().chain(&self.running).cloned().collect(),
        };
        keys.into_iter().for_each(|key| self.add(key, now + DEBOUNCE));
    }

    /// Returns the cluster that is due next, and its time.
    fn next(&self) -> Option<(ClusterKey, Instant)> {
        let waiting = self.due.iter().filter(|(key, _)| !self.running.contains(*key));
        let next = waiting.min_by_key(|(_, at)| **at).filter(|_| self.running.len() < CONCURRENCY);
        next.map(|(key, at)| (key.clone(), *at))
    }

    fn start(&mut self, key: &ClusterKey) {
        self.due.remove(key);
        self.running.insert(key.clone());
    }

    fn finish(&mut self, key: ClusterKey, requeue: Requeue, now: Instant) {
        self.running.remove(&key);
        let failures = self.failures.remove(&key).unwrap_or_default();
        match requeue {
            Requeue::Never => {}
            Requeue::Periodically => self.add(key, now + RESYNC_INTERVAL),
            Requeue::Polling => self.add(key, now + RETRY_DELAY),
            Requeue::Soon => {
                self.failures.insert(key.clone(), failures.saturating_add(1));
                self.add(key, now + if failures < RETRIES_MAX { RETRY_DELAY } else { RESYNC_INTERVAL });
            }
        }
    }
}

/// Runs reconciles as they become due. Never returns.
pub(super) async fn run(reconciler: &AccessReconciler) {
    let mut schedule = Schedule::default();
    let mut running = FuturesUnordered::new();
    let mut triggers = stream::select_all(triggers(&reconciler.context));
    loop {
        let next = schedule.next();
        let at = next.as_ref().map_or_else(|| Instant::now() + RESYNC_INTERVAL, |(_, at)| *at);
        tokio::select! {
            Some(trigger) = triggers.next() => schedule.trigger(trigger, Instant::now()),
            Some((key, requeue)) = running.next() => schedule.finish(key, requeue, Instant::now()),
            () = sleep_until(at) => if let Some((key, _)) = next {
                schedule.start(&key);
                running.push(Box::pin(reconcile(reconciler, key)));
            },
        }
    }
}

async fn reconcile(reconciler: &AccessReconciler, key: ClusterKey) -> (ClusterKey, Requeue) {
    let requeue = Box::pin(reconciler.reconcile(&key)).await.unwrap_or_else(|error| {
        // The cluster controller makes the same requests, and warns if they keep failing.
        tracing::debug!(cluster = key.name, namespace = key.namespace, %error, "access reconcile failed");
        Requeue::Soon
    });
    (key, requeue)
}

fn triggers(context: &ControllerContext) -> Vec<BoxStream<'static, Trigger>> {
    let kube = &context.kube;
    let all = watcher::Config::default;
    let mut streams = Vec::new();
    for scope in context.scopes() {
        streams.push(watch(
            scoped_api::<DeserializeGuard<HoldfastCluster>>(kube, scope),
            all(),
            |cluster, is_gone| {
                let key = ClusterKey { namespace: cluster.namespace()?, name: cluster.name_any() };
                Some(Trigger::Cluster(key, cluster.0.ok().filter(|_| !is_gone).as_ref().map(summary)))
            },
        ));
        streams.push(watch(scoped_api::<GuardedAccess>(kube, scope), all(), |access, _| {
            Some(Trigger::Object(ClusterKey::of_access(&access.0.ok()?)))
        }));
        let maps = scoped_api::<PartialObjectMeta<ConfigMap>>(kube, scope);
        streams.push(watch(maps, all().labels(LABEL_TRUST), |map, _| {
            cluster_of(&map.name_any()).map(Trigger::Object)
        }));
        let secrets = scoped_api::<PartialObjectMeta<Secret>>(kube, scope);
        streams.push(watch(secrets.clone(), all().labels(CLIENT_OF), |secret, _| {
            cluster_of(secret.annotations().get(CLIENT_OF)?).map(Trigger::Object)
        }));
        streams.push(watch(secrets, all().labels(LABEL_CLUSTER), |secret, _| {
            let name = secret.labels().get(LABEL_CLUSTER)?.clone();
            Some(Trigger::Object(ClusterKey { namespace: secret.namespace()?, name }))
        }));
    }
    if context.namespaces.is_empty() {
        let namespaces = Api::<PartialObjectMeta<Namespace>>::all(kube.clone());
        streams.push(watch(namespaces, all(), |_, _| Some(Trigger::Namespace)));
    }
    streams
}

fn summary(cluster: &HoldfastCluster) -> String {
    let status = cluster.status.as_ref().map(|status| (&status.cluster_id, &status.security));
    format!("{:?}", (&cluster.metadata.uid, cluster.metadata.generation, status, is_available(cluster)))
}

/// Maps each changed object, and whether it was deleted, to a trigger. A watch that fails, for example for a missing
/// CRD or permission, is retried with a backoff.
fn watch<K>(
    api: Api<K>,
    config: watcher::Config,
    trigger: fn(K, bool) -> Option<Trigger>,
) -> BoxStream<'static, Trigger>
where
    K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let mapped = watcher(api, config).default_backoff().filter_map(move |event| {
        ready(match event {
            Ok(watcher::Event::Apply(object) | watcher::Event::InitApply(object)) => trigger(object, false),
            Ok(watcher::Event::Delete(object)) => trigger(object, true),
            Ok(watcher::Event::Init | watcher::Event::InitDone) => None,
            Err(error) => {
                tracing::debug!(%error, "Kubernetes watch failed");
                None
            }
        })
    });
    mapped.boxed()
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::{DEBOUNCE, RESYNC_INTERVAL, RETRIES_MAX, RETRY_DELAY, Schedule, Trigger};
    use crate::access::ClusterKey;
    use crate::access::reconciler::Requeue;

    #[test]
    fn a_change_during_a_reconcile_causes_another_one_after_it() {
        let key = || ClusterKey { namespace: "data".to_owned(), name: "prod".to_owned() };
        let changed = |summary: &str| Trigger::Cluster(key(), Some(summary.to_owned()));
        let mut schedule = Schedule::default();
        let now = Instant::now();
        schedule.trigger(changed("1"), now);
        schedule.start(&key());
        schedule.trigger(Trigger::Namespace, now);
        assert_eq!(schedule.next(), None);
        schedule.finish(key(), Requeue::Periodically, now);
        assert_eq!(schedule.next(), Some((key(), now + DEBOUNCE)));
        for failures in 0..=RETRIES_MAX {
            schedule.start(&key());
            schedule.finish(key(), Requeue::Soon, now);
            let delay = if failures < RETRIES_MAX { RETRY_DELAY } else { RESYNC_INTERVAL };
            assert_eq!(schedule.next(), Some((key(), now + delay)));
        }
        schedule.start(&key());
        schedule.finish(key(), Requeue::Never, now);
        schedule.trigger(changed("1"), now);
        schedule.trigger(Trigger::Namespace, now);
        assert_eq!(schedule.next(), None);
        schedule.trigger(changed("2"), now);
        assert_eq!(schedule.next(), Some((key(), now + DEBOUNCE)));
    }
}
