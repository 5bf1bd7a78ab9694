//! Reconciles one `HoldfastConfig`: reads the inputs of the decision and executes its action, repeatedly.

use std::sync::Arc;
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
use parking_lot::Mutex;
use serde_json::json;

use crate::condition::reason_of;
use crate::config::connection::{RequestFailure, StoreConnection, StoreConnections};
use crate::config::decide::{
    ConfigAction, ConfigInput, StoreState, SyncProblem, SyncReason, SyncState, decide, idempotency_key,
    sha256, tag,
};
use crate::config::rate_limit::WriteLimiter;
use crate::config::{FINALIZER, GuardedConfig, source, status};
use crate::controller::{ControllerContext, publish_event};
use crate::kubernetes::{CallError, failed, patch_params, post_params};

/// Limit of the steps in one reconcile. A new key takes three: the finalizer, the write, and the read that
/// confirms it.
const STEPS_MAX: u32 = 6;
/// Requeue delay after a reconcile that reached no final state.
const RETRY_SOON: Duration = Duration::from_secs(1);

/// State that the reconciles of all `HoldfastConfig`s share.
pub(super) struct ConfigReconciler {
    pub(super) kube: kube::Client,
    /// The watch cache of the resources.
    pub(super) objects: Objects<GuardedConfig>,
    pub(super) connections: StoreConnections,
    recorder: Recorder,
    rate_limit: Mutex<WriteLimiter>,
}

/// How a reconcile continues after a step.
enum NextStep {
    /// Take another step, with the updated resource.
    Continue(Box<HoldfastConfig>),
    /// End the reconcile.
    Requeue(Action),
}

/// The inputs of a decision, and the connection through which the key was read.
struct ConfigObservation {
    input: ConfigInput,
    connection: Option<Arc<StoreConnection>>,
}

/// Brings a key as close to its desired state as is possible now.
pub(super) async fn reconcile(
    object: Arc<GuardedConfig>,
    reconciler: Arc<ConfigReconciler>,
) -> Result<Action, CallError> {
    let name = object.name_any();
    let namespace = object.namespace().unwrap_or_default();
    let objects: Api<GuardedConfig> = Api::namespaced(reconciler.kube.clone(), &namespace);
    let object = objects.get_opt(&name).await.map_err(failed("read the HoldfastConfig"))?;
    let Some(object) = object else { return Ok(Action::await_change()) };
    let about = object.object_ref(&());
    let mut config = match object.0 {
        Ok(config) => Box::new(config),
        Err(invalid) => {
            let reason = SyncReason::InvalidSpec.name();
            publish_event(&reconciler.recorder, &about, EventType::Warning, reason, &invalid.to_string())
                .await;
            return Ok(Action::await_change());
        }
    };
    for _ in 0..STEPS_MAX {
        match reconciler.step(config).await? {
            NextStep::Continue(changed) => config = changed,
            NextStep::Requeue(action) => return Ok(action),
        }
    }
    Ok(Action::requeue(RETRY_SOON))
}

impl ConfigReconciler {
    pub(super) fn new(context: &ControllerContext, objects: Objects<GuardedConfig>) -> Self {
        Self {
            kube: context.kube.clone(),
            objects,
            connections: StoreConnections::default(),
            recorder: context.recorder(),
            rate_limit: Mutex::default(),
        }
    }

    /// Observes the key and executes one action.
    async fn step(&self, config: Box<HoldfastConfig>) -> Result<NextStep, CallError> {
        let ConfigObservation { input, connection } = self.observe(&config).await?;
        let action = decide(&input);
        let is_secret = config.spec.value_from.as_ref().is_some_and(|source| source.secret_key_ref.is_some());
        if let Some(connection) = connection.as_ref().filter(|_| is_secret && action.leaves_a_value())
            && let Err(error) =
                Box::pin(connection.mark_secret(&config.spec.namespace, &config.spec.key)).await
        {
            return self.handle_failure(&config, RequestFailure::of(&error)).await;
        }
        match action {
            ConfigAction::Nothing => Ok(NextStep::Requeue(Action::await_change())),
            ConfigAction::Report(state) => {
                // Anyone who can read the status could brute-force a short secret from its hash.
                let value = input.wanted.ok().filter(|_| !is_secret);
                self.report(&config, &state, value.map(|value| sha256(&value.bytes))).await
            }
            ConfigAction::AddFinalizer => {
                let finalizers = config.finalizers().iter().cloned().chain([FINALIZER.to_owned()]);
                self.set_finalizers(&config, finalizers.collect()).await.map(NextStep::Continue)
            }
            ConfigAction::RemoveFinalizer(release) => {
                if let Some(note) = release.note() {
                    self.publish_event(&config, EventType::Normal, "ValueKept", note).await;
                }
                let others = config.finalizers().iter().filter(|finalizer| *finalizer != FINALIZER);
                let released = self.set_finalizers(&config, others.cloned().collect()).await?;
                let is_going = input.is_deleting;
                Ok(if is_going {
                    NextStep::Requeue(Action::await_change())
                } else {
                    NextStep::Continue(released)
                })
            }
            ConfigAction::Write { over, seen_at, cause } => {
                let (Some(connection), Ok(value)) = (connection, input.wanted) else {
                    return Ok(retry_soon());
                };
                if let Err(pause) = self.may_write(&connection, &config, &value.bytes) {
                    return self.wait(&config, pause).await;
                }
                let options = options(&config, over, seen_at, Some(input.owner));
                let namespace = &config.spec.namespace;
                let key = &config.spec.key;
                let written =
                    connection.client.put_config(namespace, key, value.bytes, &value.content_type, &options);
                match written.await {
                    Ok(_) => {
                        self.publish_event(&config, EventType::Normal, cause.name(), cause.note()).await;
                        Ok(NextStep::Continue(config))
                    }
                    Err(error) => self.handle_failure(&config, RequestFailure::of(&error)).await,
                }
            }
            ConfigAction::Delete { revision } => {
                let Some(connection) = connection else { return Ok(retry_soon()) };
                if let Err(pause) = self.may_write(&connection, &config, b"") {
                    return Ok(NextStep::Requeue(Action::requeue(pause)));
                }
                let options = options(&config, Some(revision), revision, None);
                let target = status::target(&config);
                let deleted = connection.client.delete_config(&target.namespace, &target.key, &options);
                match deleted.await {
                    Ok(_) => {
                        self.publish_event(&config, EventType::Normal, "Deleted", "deleted the key").await;
                        Ok(NextStep::Continue(config))
                    }
                    Err(error) => self.handle_failure(&config, RequestFailure::of(&error)).await,
                }
            }
        }
    }

    /// Reads all inputs of a decision.
    async fn observe(&self, config: &HoldfastConfig) -> Result<ConfigObservation, CallError> {
        let name = config.name_any();
        let namespace = config.namespace().unwrap_or_default();
        let spec = &config.spec;
        let target = status::target(config);
        let clusters: Api<HoldfastCluster> = Api::namespaced(self.kube.clone(), &namespace);
        let cluster =
            clusters.get_opt(&target.cluster_ref).await.map_err(failed("read the HoldfastCluster"))?;
        let cluster_uid = cluster.as_ref().and_then(ResourceExt::uid).unwrap_or_default();
        let has_two_regions = cluster.as_ref().is_some_and(|cluster| cluster.spec.standby.is_some());
        let wanted = source::wanted(&self.kube, config).await?;
        let (store, connection) = match cluster {
            None => {
                self.connections.forget(&namespace, &target.cluster_ref);
                (StoreState::NoCluster, None)
            }
            Some(cluster) if cluster.metadata.deletion_timestamp.is_some() => {
                (StoreState::ClusterDeleting, None)
            }
            // Its Service may not exist yet, and DNS would cache that for every client.
            Some(cluster) if cluster.status.as_ref().is_none_or(|status| status.conditions.is_empty()) => {
                (StoreState::Unavailable("the operator has not created it yet".to_owned()), None)
            }
            Some(HoldfastCluster { status: Some(status), .. })
                if has_two_regions && status.cluster_id.is_none() =>
            {
                (StoreState::Standby, None)
            }
            Some(cluster) => match self.connections.get(&self.kube, &cluster).await {
                Ok(connection) => {
                    (connection.observe(&target.namespace, &target.key).await, Some(connection))
                }
                Err(error) => (StoreState::Unavailable(error.to_string()), None),
            },
        };
        let (older, younger) = duplicates(&self.objects, config);
        let input = ConfigInput {
            owner: tag(&cluster_uid, &namespace, &name),
            on_conflict: spec.conflict_policy,
            on_drift: spec.drift_policy,
            on_deletion: spec.deletion_policy,
            is_deleting: config.metadata.deletion_timestamp.is_some(),
            has_finalizer: config.finalizers().iter().any(|finalizer| finalizer == FINALIZER),
            last_synced: status::last_synced(config),
            older,
            has_two_regions,
            younger: younger.iter().map(|name| tag(&cluster_uid, &namespace, name)).collect(),
            wanted,
            store,
        };
        Ok(ConfigObservation { input, connection })
    }

    /// Checks the rate limits, and returns the time to wait if a write must be delayed. The backoff is per
    /// desired value, so an edit or deletion of the resource does not wait for earlier corrections.
    fn may_write(
        &self,
        connection: &StoreConnection,
        config: &HoldfastConfig,
        wanted: &[u8],
    ) -> Result<(), Duration> {
        let value = format!("{}-{}", config.uid().unwrap_or_default(), sha256(wanted));
        let mut rate_limit = self.rate_limit.lock();
        rate_limit.try_acquire(&connection.cluster_uid, &value, Instant::now())
    }

    /// Delays a write. The delay can be minutes, during which the status must not report the key as in sync.
    async fn wait(&self, config: &HoldfastConfig, pause: Duration) -> Result<NextStep, CallError> {
        if pause > RETRY_SOON && synced_reason(config) == Some(status::SYNCED) {
            let why = "another client keeps changing the value; restoring it with increasing backoff";
            let drifted = SyncState::OutOfSync(SyncProblem::new(SyncReason::Drifted, why));
            self.report(config, &drifted, None).await?;
        }
        Ok(NextStep::Requeue(Action::requeue(pause)))
    }

    /// Handles a failed write.
    async fn handle_failure(
        &self,
        config: &HoldfastConfig,
        failure: RequestFailure,
    ) -> Result<NextStep, CallError> {
        let problem = match failure {
            RequestFailure::Stale(why) => {
                tracing::debug!(config = %config.name_any(), %why, "write not confirmed; reconciling again");
                return Ok(retry_soon());
            }
            RequestFailure::Unavailable(why) => {
                SyncProblem::new(SyncReason::ClusterUnavailable, format!("the cluster is unavailable: {why}"))
            }
            // The next reconcile reports it.
            RequestFailure::NoNamespace => return Ok(retry_soon()),
            RequestFailure::Refused(why) => SyncProblem::new(SyncReason::Refused, why),
        };
        self.report(config, &SyncState::OutOfSync(problem), None).await
    }

    /// Writes the sync state to the status, if it has changed.
    async fn report(
        &self,
        config: &HoldfastConfig,
        state: &SyncState,
        sha256: Option<String>,
    ) -> Result<NextStep, CallError> {
        let requeue = NextStep::Requeue(Action::requeue(status::requeue_interval(config, state)));
        let status = status::next(config, state, sha256, Timestamp::now());
        if config.status.as_ref() == Some(&status) {
            return Ok(requeue);
        }
        if let SyncState::OutOfSync(problem) = state
            && synced_reason(config) != Some(problem.reason.name())
        {
            self.publish_event(config, EventType::Warning, problem.reason.name(), &problem.message).await;
        }
        let objects = self.api(config);
        let name = config.name_any();
        let updated = HoldfastConfig { status: Some(status), ..config.clone() };
        objects.replace_status(&name, &post_params(), &updated).await.map_err(failed("update the status"))?;
        Ok(requeue)
    }

    /// Replaces the finalizers unless the resource was modified since it was read.
    async fn set_finalizers(
        &self,
        config: &HoldfastConfig,
        finalizers: Vec<String>,
    ) -> Result<Box<HoldfastConfig>, CallError> {
        let metadata = json!({ "resourceVersion": config.resource_version(), "finalizers": finalizers });
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        let changed = self.api(config).patch(&config.name_any(), &patch_params(), &patch).await;
        changed.map(Box::new).map_err(failed("update the finalizers"))
    }

    async fn publish_event(&self, config: &HoldfastConfig, type_: EventType, reason: &str, note: &str) {
        publish_event(&self.recorder, &config.object_ref(&()), type_, reason, note).await;
    }

    fn api(&self, config: &HoldfastConfig) -> Api<HoldfastConfig> {
        Api::namespaced(self.kube.clone(), &config.namespace().unwrap_or_default())
    }
}

/// Returns the other resources for the same key: the oldest, if it is older than this one, and all younger
/// ones.
fn duplicates(objects: &Objects<GuardedConfig>, config: &HoldfastConfig) -> (Option<String>, Vec<String>) {
    let target = status::target(config);
    let is_duplicate = |other: &GuardedConfig| {
        other.0.as_ref().is_ok_and(|other| status::target(other) == target)
            && other.namespace() == config.namespace()
            && other.uid() != config.uid()
    };
    let mut duplicates = objects.state_filter(is_duplicate);
    duplicates.sort_by_key(|other| creation_order(other.meta()));
    let older =
        duplicates.partition_point(|other| creation_order(other.meta()) < creation_order(config.meta()));
    let (older, younger) = duplicates.split_at(older);
    let oldest = older.first().map(|other| other.name_any());
    (oldest, younger.iter().map(|other| other.name_any()).collect())
}

/// The sort key of resources for the same key. The UID orders those created in the same second.
fn creation_order(metadata: &ObjectMeta) -> (Option<Time>, Option<String>) {
    (metadata.creation_timestamp.clone(), metadata.uid.clone())
}

const fn retry_soon() -> NextStep {
    NextStep::Requeue(Action::requeue(RETRY_SOON))
}

/// Returns the reason of the `Synced` condition.
fn synced_reason(config: &HoldfastConfig) -> Option<&str> {
    reason_of(&config.status.as_ref()?.conditions, status::SYNCED)
}

/// Builds the options of a write. It requires the observed revision, or that the key is still absent.
fn options(config: &HoldfastConfig, over: Option<u64>, seen_at: u64, owner: Option<String>) -> WriteOptions {
    let uid = config.uid().unwrap_or_default();
    let generation = config.metadata.generation.unwrap_or_default();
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

    use super::duplicates;
    use crate::config::GuardedConfig;
    use crate::config::decide_test::resource;

    #[test]
    fn resources_created_in_the_same_second_agree_on_their_order() {
        let (objects, mut writer) = reflector::store::<GuardedConfig>();
        let [old, one, other] =
            [("old", 1, "c"), ("one", 2, "a"), ("other", 2, "b")].map(|(name, made, uid)| {
                let mut config = resource(name, "red");
                config.spec.key = "color".to_owned();
                config.metadata.creation_timestamp = Some(Time(Timestamp::from_second(made).unwrap()));
                config.metadata.uid = Some(uid.to_owned());
                writer.apply_watcher_event(&watcher::Event::Apply(DeserializeGuard(Ok(config.clone()))));
                config
            });
        let old_name = "old".to_owned();
        let one_name = "one".to_owned();
        let other_name = "other".to_owned();
        assert_eq!(duplicates(&objects, &old), (None, vec![one_name, other_name.clone()]));
        assert_eq!(duplicates(&objects, &one), (Some(old_name.clone()), vec![other_name]));
        assert_eq!(duplicates(&objects, &other), (Some(old_name), Vec::new()));
    }
}
