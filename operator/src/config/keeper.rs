//! Looks after one value: reads everything that the decision rests on, and does what was decided, one step after the other.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use holdfast_api::client::{IdempotencyKey, WriteCondition, WriteOptions};
use holdfast_api::config::ETag;
use holdfast_crds::{HoldfastCluster, HoldfastConfig};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::Patch;
use kube::runtime::controller::Action;
use kube::runtime::events::{EventType, Recorder};
use kube::runtime::reflector::Store as Objects;
use kube::{Api, Resource, ResourceExt};
use serde_json::json;

use crate::condition::reason;
use crate::config::decide::{
    Case, Deed, Hindrance, Reason, Standing, Store, decide, idempotency_key, sha256, tag,
};
use crate::config::link::{Link, Links, Setback};
use crate::config::pace::Pace;
use crate::config::{FINALIZER, Guarded, source, standing};
use crate::entries::{EntriesContext, tell};
use crate::kubernetes::{CallError, changing, failed, making};

/// Steps of one look: a finalizer, a write and the look that finds it are three.
const STEPS_MAX: u32 = 6;
/// How soon to look again when the last look settled nothing.
const UNSETTLED: Duration = Duration::from_secs(1);

/// What all values share.
pub(super) struct Keeper {
    pub(super) kube: kube::Client,
    /// The resources as the watch has them.
    pub(super) objects: Objects<Guarded>,
    pub(super) links: Links,
    recorder: Recorder,
    pace: Mutex<Pace>,
}

/// What came of a step.
enum Next {
    /// Look again at once, at the resource as it is after it.
    Look(Box<HoldfastConfig>),
    /// Leave it for now.
    Rest(Action),
}

/// One look, and the way to the store.
struct Scene {
    case: Case,
    link: Option<Arc<Link>>,
}

/// Brings one value to where its resource wants it, as far as possible now.
///
/// # Errors
/// [`CallError`] when the API server did not do what it was asked.
pub(super) async fn look_after(object: Arc<Guarded>, keeper: Arc<Keeper>) -> Result<Action, CallError> {
    let (name, namespace) = (object.name_any(), object.namespace().unwrap_or_default());
    let objects: Api<Guarded> = Api::namespaced(keeper.kube.clone(), &namespace);
    let object = objects.get_opt(&name).await.map_err(failed("read the HoldfastConfig"))?;
    let Some(object) = object else { return Ok(Action::await_change()) };
    let about = object.object_ref(&());
    let mut config = match object.0 {
        Ok(config) => Box::new(config),
        Err(invalid) => {
            let reason = Reason::InvalidSpec.name();
            tell(&keeper.recorder, &about, EventType::Warning, reason, &invalid.to_string()).await;
            return Ok(Action::await_change());
        }
    };
    for _ in 0..STEPS_MAX {
        match keeper.step(config).await? {
            Next::Look(changed) => config = changed,
            Next::Rest(action) => return Ok(action),
        }
    }
    Ok(Action::requeue(UNSETTLED))
}

impl Keeper {
    pub(super) fn new(context: &EntriesContext, objects: Objects<Guarded>) -> Self {
        Self {
            kube: context.kube.clone(),
            objects,
            links: Links::default(),
            recorder: context.recorder(),
            pace: Mutex::default(),
        }
    }

    /// Looks, decides and does one thing.
    async fn step(&self, config: Box<HoldfastConfig>) -> Result<Next, CallError> {
        let Scene { case, link } = self.look(&config).await?;
        match decide(&case) {
            Deed::Nothing => Ok(Next::Rest(Action::await_change())),
            Deed::Tell(standing) => {
                let source = config.spec.value_from.as_ref();
                let is_secret = source.is_some_and(|source| source.secret_key_ref.is_some());
                // Whoever may read the status could try out what a short secret is.
                let value = case.wanted.ok().filter(|_| !is_secret);
                self.report(&config, &standing, value.map(|value| sha256(&value.bytes))).await
            }
            Deed::Bind => {
                let finalizers = config.finalizers().iter().cloned().chain([FINALIZER.to_owned()]);
                self.set_finalizers(&config, finalizers.collect()).await.map(Next::Look)
            }
            Deed::Release(release) => {
                if let Some(note) = release.note() {
                    self.tell(&config, EventType::Normal, "ValueKept", note).await;
                }
                let others = config.finalizers().iter().filter(|finalizer| *finalizer != FINALIZER);
                let released = self.set_finalizers(&config, others.cloned().collect()).await?;
                let is_going = case.is_deleting;
                Ok(if is_going { Next::Rest(Action::await_change()) } else { Next::Look(released) })
            }
            Deed::Write { over, seen_at, cause } => {
                let (Some(link), Ok(value)) = (link, case.wanted) else { return Ok(unsettled()) };
                if let Err(pause) = self.may_write(&link, &config, &value.bytes) {
                    return self.wait(&config, pause).await;
                }
                let options = options(&config, over, seen_at, Some(case.owner));
                let (namespace, key) = (&config.spec.namespace, &config.spec.key);
                let written =
                    link.client.put_config(namespace, key, value.bytes, &value.content_type, &options);
                match written.await {
                    Ok(_) => {
                        self.tell(&config, EventType::Normal, cause.name(), cause.note()).await;
                        Ok(Next::Look(config))
                    }
                    Err(error) => self.set_back(&config, Setback::of(&error)).await,
                }
            }
            Deed::Delete { revision } => {
                let Some(link) = link else { return Ok(unsettled()) };
                if let Err(pause) = self.may_write(&link, &config, b"") {
                    return Ok(Next::Rest(Action::requeue(pause)));
                }
                let options = options(&config, Some(revision), revision, None);
                let target = standing::target(&config);
                let deleted = link.client.delete_config(&target.namespace, &target.key, &options);
                match deleted.await {
                    Ok(_) => {
                        self.tell(&config, EventType::Normal, "Deleted", "deleted the key").await;
                        Ok(Next::Look(config))
                    }
                    Err(error) => self.set_back(&config, Setback::of(&error)).await,
                }
            }
        }
    }

    /// Reads all that a decision rests on.
    async fn look(&self, config: &HoldfastConfig) -> Result<Scene, CallError> {
        let (name, namespace) = (config.name_any(), config.namespace().unwrap_or_default());
        let (spec, target) = (&config.spec, standing::target(config));
        let clusters: Api<HoldfastCluster> = Api::namespaced(self.kube.clone(), &namespace);
        let cluster =
            clusters.get_opt(&target.cluster_ref).await.map_err(failed("read the HoldfastCluster"))?;
        let cluster_uid = cluster.as_ref().and_then(ResourceExt::uid).unwrap_or_default();
        let wanted = source::wanted(&self.kube, config).await?;
        let (store, link) = match cluster {
            None => {
                self.links.forget(&namespace, &target.cluster_ref);
                (Store::NoCluster, None)
            }
            Some(cluster) if cluster.metadata.deletion_timestamp.is_some() => (Store::ClusterDeleting, None),
            // Its Service may not exist yet, and DNS would cache that for every client.
            Some(cluster) if cluster.status.as_ref().is_none_or(|status| status.conditions.is_empty()) => {
                (Store::Silent("the operator has not created it yet".to_owned()), None)
            }
            Some(cluster) => match self.links.to(&self.kube, &cluster).await {
                Ok(link) => (link.see(&target.namespace, &target.key).await, Some(link)),
                Err(error) => (Store::Silent(error.to_string()), None),
            },
        };
        let (rival, younger) = rivals(&self.objects, config);
        let case = Case {
            owner: tag(&cluster_uid, &namespace, &name),
            on_conflict: spec.conflict_policy,
            on_drift: spec.drift_policy,
            on_deletion: spec.deletion_policy,
            is_deleting: config.metadata.deletion_timestamp.is_some(),
            has_finalizer: config.finalizers().iter().any(|finalizer| finalizer == FINALIZER),
            remembered: standing::remembered(config),
            rival,
            younger: younger.iter().map(|name| tag(&cluster_uid, &namespace, name)).collect(),
            wanted,
            store,
        };
        Ok(Scene { case, link })
    }

    /// Whether a write may be sent now; else how long it has to wait. Who wants another value than before, or none any more,
    /// fights with nobody, and does not wait for what was written until then.
    fn may_write(&self, link: &Link, config: &HoldfastConfig, wanted: &[u8]) -> Result<(), Duration> {
        let value = format!("{}-{}", config.uid().unwrap_or_default(), sha256(wanted));
        let mut pace = self.pace.lock().unwrap_or_else(PoisonError::into_inner);
        pace.take(&link.cluster_uid, &value, Instant::now())
    }

    /// Waits before a write. That may take minutes, in which the status must not say that all is well.
    async fn wait(&self, config: &HoldfastConfig, pause: Duration) -> Result<Next, CallError> {
        if UNSETTLED < pause && told(config) == Some(standing::SYNCED) {
            let why = "another client keeps changing the value; restoring it with increasing backoff";
            let drifted = Standing::Hindered(Hindrance::new(Reason::Drifted, why));
            self.report(config, &drifted, None).await?;
        }
        Ok(Next::Rest(Action::requeue(pause)))
    }

    /// Goes on after a write that failed.
    async fn set_back(&self, config: &HoldfastConfig, setback: Setback) -> Result<Next, CallError> {
        let hindrance = match setback {
            Setback::Stale(why) => {
                tracing::debug!(config = %config.name_any(), %why, "write not confirmed; reconciling again");
                return Ok(unsettled());
            }
            Setback::Silent(why) => {
                Hindrance::new(Reason::ClusterUnavailable, format!("the cluster is unavailable: {why}"))
            }
            // The next look says so.
            Setback::NoNamespace => return Ok(unsettled()),
            Setback::Refused(why) => Hindrance::new(Reason::Refused, why),
        };
        self.report(config, &Standing::Hindered(hindrance), None).await
    }

    /// Tells how the value does, where that is not told yet.
    async fn report(
        &self,
        config: &HoldfastConfig,
        standing: &Standing,
        sha256: Option<String>,
    ) -> Result<Next, CallError> {
        let rest = Next::Rest(Action::requeue(standing::rest(config, standing)));
        let status = standing::next(config, standing, sha256, Timestamp::now());
        if config.status.as_ref() == Some(&status) {
            return Ok(rest);
        }
        if let Standing::Hindered(hindrance) = standing
            && told(config) != Some(hindrance.reason.name())
        {
            self.tell(config, EventType::Warning, hindrance.reason.name(), &hindrance.message).await;
        }
        let (objects, name) = (self.api(config), config.name_any());
        let told = HoldfastConfig { status: Some(status), ..config.clone() };
        objects.replace_status(&name, &making(), &told).await.map_err(failed("update the status"))?;
        Ok(rest)
    }

    /// Replaces the finalizers, if the resource is as it was.
    async fn set_finalizers(
        &self,
        config: &HoldfastConfig,
        finalizers: Vec<String>,
    ) -> Result<Box<HoldfastConfig>, CallError> {
        let metadata = json!({ "resourceVersion": config.resource_version(), "finalizers": finalizers });
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        let changed = self.api(config).patch(&config.name_any(), &changing(), &patch).await;
        changed.map(Box::new).map_err(failed("update the finalizers"))
    }

    async fn tell(&self, config: &HoldfastConfig, type_: EventType, reason: &str, note: &str) {
        tell(&self.recorder, &config.object_ref(&()), type_, reason, note).await;
    }

    fn api(&self, config: &HoldfastConfig) -> Api<HoldfastConfig> {
        Api::namespaced(self.kube.clone(), &config.namespace().unwrap_or_default())
    }
}

/// The names of the other resources for the same key: the oldest, if it is older than this one, and all that are younger.
fn rivals(objects: &Objects<Guarded>, config: &HoldfastConfig) -> (Option<String>, Vec<String>) {
    let target = standing::target(config);
    let is_rival = |other: &Guarded| {
        other.0.as_ref().is_ok_and(|other| standing::target(other) == target)
            && other.namespace() == config.namespace()
            && other.uid() != config.uid()
    };
    let mut rivals = objects.state_filter(is_rival);
    rivals.sort_by_key(|rival| age(rival.meta()));
    let older = rivals.partition_point(|rival| age(rival.meta()) < age(config.meta()));
    let (older, younger) = rivals.split_at(older);
    let oldest = older.first().map(|rival| rival.name_any());
    (oldest, younger.iter().map(|rival| rival.name_any()).collect())
}

/// What resources for the same key are sorted by: those of the same second have an order, too.
fn age(metadata: &ObjectMeta) -> (Option<Time>, Option<String>) {
    (metadata.creation_timestamp.clone(), metadata.uid.clone())
}

const fn unsettled() -> Next {
    Next::Rest(Action::requeue(UNSETTLED))
}

/// The reason that the status gives for how the value does.
fn told(config: &HoldfastConfig) -> Option<&str> {
    reason(&config.status.as_ref()?.conditions, standing::SYNCED)
}

/// Everything about a write but the value. Where there is no key to replace, there must still be none.
fn options(config: &HoldfastConfig, over: Option<u64>, seen_at: u64, owner: Option<String>) -> WriteOptions {
    let (uid, generation) =
        (config.uid().unwrap_or_default(), config.metadata.generation.unwrap_or_default());
    WriteOptions {
        condition: over.map_or(WriteCondition::Absent, |revision| WriteCondition::Revision(ETag(revision))),
        managed_by: owner,
        idempotency_key: IdempotencyKey::Given(idempotency_key(&uid, generation, over, seen_at)),
        ..WriteOptions::default()
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use kube::core::DeserializeGuard;
    use kube::runtime::{reflector, watcher};

    use super::rivals;
    use crate::config::Guarded;
    use crate::config::decide_test::resource;

    #[test]
    fn resources_of_the_same_second_agree_on_who_is_older() {
        let (objects, mut writer) = reflector::store::<Guarded>();
        let [old, one, other] =
            [("old", 1, "c"), ("one", 2, "a"), ("other", 2, "b")].map(|(name, made, uid)| {
                let mut config = resource(name, "red");
                config.spec.key = "color".to_owned();
                config.metadata.creation_timestamp = Some(Time(Timestamp::from_second(made).unwrap()));
                config.metadata.uid = Some(uid.to_owned());
                writer.apply_watcher_event(&watcher::Event::Apply(DeserializeGuard(Ok(config.clone()))));
                config
            });
        let (old_name, one_name, other_name) = ("old".to_owned(), "one".to_owned(), "other".to_owned());
        assert_eq!(rivals(&objects, &old), (None, vec![one_name, other_name.clone()]));
        assert_eq!(rivals(&objects, &one), (Some(old_name.clone()), vec![other_name]));
        assert_eq!(rivals(&objects, &other), (Some(old_name), Vec::new()));
    }
}
