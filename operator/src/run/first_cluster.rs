//! Applies the chart's first cluster. Helm cannot install a CRD and a resource of that kind in one release,
//! so the chart ships the `HoldfastCluster` in a ConfigMap. The operator applies each version of its text
//! once.
//!
//! Edits such as `kubectl scale` therefore last until the chart's values change, and a deleted cluster stays
//! deleted.
//!
//! Helm never sees that cluster. So that `helm install --wait` fails if the API server rejects it, a new
//! operator pod is not Ready until a dry run has passed.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_crds::HoldfastCluster;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::runtime::events::{EventType, Recorder};
use kube::{Api, Resource, ResourceExt};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::controller::publish_event;
use crate::kubernetes::{CallError, failed};

/// The ConfigMap key that holds the manifest.
const KEY: &str = "cluster.yaml";
/// Annotation of the ConfigMap: the hash of the text that was applied last.
const ANNOTATION_APPLIED: &str = "holdfast.dev/applied";
/// The field manager of the apply. It differs from the operator's own, so that fields removed from the
/// chart's values are removed from the cluster.
const MANAGER: &str = "holdfast-first-cluster";
/// Polling interval of the ConfigMap.
const PERIOD: Duration = Duration::from_secs(15);
/// Interval between dry runs. The first ones fail if the CRD is not established yet.
const CHECK_PERIOD: Duration = Duration::from_secs(2);

/// Failure to apply the first cluster.
#[derive(Debug, thiserror::Error)]
enum FirstClusterError {
    #[error(transparent)]
    Kubernetes(#[from] CallError),
    #[error("the ConfigMap has no cluster.yaml")]
    Missing,
    #[error("cluster.yaml is not valid YAML: {0}")]
    Yaml(#[from] serde_yaml::Error),
    #[error("cluster.yaml must be a HoldfastCluster with metadata.name")]
    NoCluster,
}

/// The ConfigMap that holds the first cluster.
#[derive(Clone)]
pub(crate) struct FirstCluster {
    pub(crate) kube: kube::Client,
    pub(crate) namespace: String,
    pub(crate) config_map: String,
}

impl FirstCluster {
    /// Applies the cluster whenever its text changes.
    pub(crate) async fn run(&self, recorder: &Recorder) {
        let mut logged = String::new();
        loop {
            let error = self.apply_or_report(recorder).await.err().map(|error| error.to_string());
            let error = error.unwrap_or_default();
            // The same error is logged once, for as long as it lasts.
            if !error.is_empty() && error != logged {
                warn!(
                    config_map = self.config_map,
                    namespace = self.namespace,
                    error,
                    "failed to apply the first cluster"
                );
            }
            logged = error;
            sleep(PERIOD).await;
        }
    }

    /// Returns once the cluster is applied or passes a dry run. Until then, `unready` holds the error.
    pub(crate) async fn check(&self, unready: &watch::Sender<Option<String>>) {
        while let Err(error) = self.dry_run().await {
            unready.send_replace(Some(error.to_string()));
            sleep(CHECK_PERIOD).await;
        }
        unready.send_replace(None);
    }

    async fn dry_run(&self) -> Result<(), FirstClusterError> {
        let Some(found) = self.unapplied().await? else { return Ok(()) };
        self.apply(&found, PatchParams::apply(MANAGER).dry_run()).await
    }

    async fn apply_or_report(&self, recorder: &Recorder) -> Result<(), FirstClusterError> {
        let Some(found) = self.unapplied().await? else { return Ok(()) };
        if let Err(error) = self.apply(&found, PatchParams::apply(MANAGER)).await {
            let about = found.object_ref(&());
            publish_event(recorder, &about, EventType::Warning, "FirstClusterRejected", &error.to_string())
                .await;
            return Err(error);
        }
        info!(config_map = self.config_map, namespace = self.namespace, "applied the first cluster");
        let applied = BTreeMap::from([(ANNOTATION_APPLIED, hash(&found))]);
        let patch =
            json!({"metadata": {"resourceVersion": found.resource_version(), "annotations": applied}});
        let noted =
            self.config_maps().patch(&self.config_map, &PatchParams::default(), &Patch::Merge(patch)).await;
        noted.map_err(failed("mark the ConfigMap of the first cluster as applied"))?;
        Ok(())
    }

    /// The ConfigMap, if it exists and its text has not been applied.
    async fn unapplied(&self) -> Result<Option<ConfigMap>, CallError> {
        let found = self.config_maps().get_opt(&self.config_map).await;
        let found = found.map_err(failed("read the ConfigMap of the first cluster"))?;
        Ok(found.filter(|found| found.annotations().get(ANNOTATION_APPLIED) != Some(&hash(found))))
    }

    async fn apply(&self, found: &ConfigMap, params: PatchParams) -> Result<(), FirstClusterError> {
        let cluster = cluster(text(found).ok_or(FirstClusterError::Missing)?)?;
        let name = cluster["metadata"]["name"].as_str().unwrap_or_default();
        let kind = ApiResource::erase::<HoldfastCluster>(&());
        let clusters: Api<DynamicObject> = Api::namespaced_with(self.kube.clone(), &self.namespace, &kind);
        let applied = clusters.patch(name, &params.force(), &Patch::Apply(&cluster)).await;
        applied.map_err(failed("apply the first cluster"))?;
        Ok(())
    }

    fn config_maps(&self) -> Api<ConfigMap> {
        Api::namespaced(self.kube.clone(), &self.namespace)
    }
}

fn text(config_map: &ConfigMap) -> Option<&str> {
    config_map.data.as_ref()?.get(KEY).map(String::as_str)
}

fn hash(config_map: &ConfigMap) -> String {
    hex::encode(Sha256::digest(text(config_map).unwrap_or_default()))
}

/// Parses the manifest without adding defaults, so that the apply owns no field that the text omits.
fn cluster(text: &str) -> Result<Value, FirstClusterError> {
    let mut cluster: Value = serde_yaml::from_str(text)?;
    let kind = ApiResource::erase::<HoldfastCluster>(&());
    if cluster["kind"] != kind.kind.as_str() || !cluster["metadata"]["name"].is_string() {
        return Err(FirstClusterError::NoCluster);
    }
    cluster["apiVersion"] = Value::String(kind.api_version);
    // The cluster goes into the namespace of its ConfigMap, where the operator has permission to create it.
    if let Some(metadata) = cluster["metadata"].as_object_mut() {
        metadata.remove("namespace");
    }
    Ok(cluster)
}

#[cfg(test)]
mod tests {
    use kube::core::Status;
    use kube::runtime::events::Recorder;
    use serde_json::json;
    use tokio::sync::watch;

    use super::{FirstCluster, cluster};
    use crate::fixtures::api_server::ApiServer;

    #[tokio::test]
    async fn a_rejected_cluster_is_reported_in_an_event_and_keeps_the_operator_unready() {
        let data =
            json!({"cluster.yaml": "{kind: HoldfastCluster, metadata: {name: prod}, spec: {replicas: 4}}"});
        let config_map = json!({"metadata": {"name": "first", "namespace": "apps"}, "data": data});
        let server = ApiServer::with([("configmaps/first", config_map)]).on_request(|asked, _| {
            let invalid = Status::failure("spec.replicas: Unsupported value: 4", "Invalid").with_code(422);
            (asked == "PATCH holdfastclusters/prod").then_some(invalid)
        });
        let first = FirstCluster {
            kube: server.client(),
            namespace: "apps".to_owned(),
            config_map: "first".to_owned(),
        };
        let recorder = Recorder::new(server.client(), "operator".into());
        Box::pin(first.apply_or_report(&recorder)).await.unwrap_err();
        assert_eq!(server.changes(), ["POST events"]);

        let (unready, mut reported) = watch::channel(None);
        tokio::select! {
            () = Box::pin(first.check(&unready)) => panic!("the dry run passed"),
            _ = reported.changed() => {}
        }
        assert_eq!(
            reported.borrow().as_deref(),
            Some("apply the first cluster: spec.replicas: Unsupported value: 4")
        );

        let server = server.on_request(|_, _| None);
        Box::pin(FirstCluster { kube: server.client(), ..first }.check(&unready)).await;
        assert_eq!(*reported.borrow(), None);
    }

    #[test]
    fn only_the_fields_of_the_manifest_are_applied() {
        let text = "kind: HoldfastCluster\nmetadata: {name: prod, namespace: other}\nspec: {replicas: 1}\n";
        let expected = json!({
            "apiVersion": "holdfast.dev/v1alpha1",
            "kind": "HoldfastCluster",
            "metadata": {"name": "prod"},
            "spec": {"replicas": 1},
        });
        assert_eq!(cluster(text).unwrap(), expected);
    }

    #[test]
    fn a_manifest_that_is_not_a_cluster_is_rejected() {
        for text in ["", "kind: Pod\nmetadata: {name: prod}", "kind: HoldfastCluster", "{"] {
            assert!(cluster(text).is_err(), "{text}");
        }
    }
}
