//! The first cluster: the chart cannot hold a `HoldfastCluster` itself, because a resource cannot come in the release
//! that brings its definition. It holds a ConfigMap with one, which is applied here, once for each text that it has.
//!
//! So `kubectl scale` and the like stay in force until the chart's values change, and a cluster that was deleted stays
//! deleted.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_crds::HoldfastCluster;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::kubernetes::{CallError, failed};

/// The key of the ConfigMap.
const KEY: &str = "cluster.yaml";
/// Annotation of the ConfigMap: the hash of the text that was applied last.
const ANNOTATION_APPLIED: &str = "holdfast.dev/applied";
/// Who applies it: another one than who else changes clusters, so that what the chart no longer says goes away.
const MANAGER: &str = "holdfast-first-cluster";
/// Between two looks at the ConfigMap.
const PERIOD: Duration = Duration::from_secs(15);

/// Why there is no first cluster.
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

/// Applies the cluster in a ConfigMap whenever its text changes.
pub(crate) async fn run(kube: kube::Client, namespace: String, config_map: String) {
    let mut told = String::new();
    loop {
        let trouble = apply(&kube, &namespace, &config_map).await.err().map(|error| error.to_string());
        let trouble = trouble.unwrap_or_default();
        // The same trouble is told once, for as long as it lasts.
        if !trouble.is_empty() && trouble != told {
            warn!(config_map, namespace, error = trouble, "failed to apply the first cluster");
        }
        told = trouble;
        sleep(PERIOD).await;
    }
}

async fn apply(kube: &kube::Client, namespace: &str, config_map: &str) -> Result<(), FirstClusterError> {
    let config_maps: Api<ConfigMap> = Api::namespaced(kube.clone(), namespace);
    let found =
        config_maps.get_opt(config_map).await.map_err(failed("read the ConfigMap of the first cluster"))?;
    let Some(found) = found else { return Ok(()) };
    let text = found.data.as_ref().and_then(|data| data.get(KEY)).ok_or(FirstClusterError::Missing)?;
    let hash = format!("{:x}", Sha256::digest(text));
    if found.annotations().get(ANNOTATION_APPLIED) == Some(&hash) {
        return Ok(());
    }
    let cluster = cluster(text)?;
    let name = cluster["metadata"]["name"].as_str().unwrap_or_default();
    let kind = ApiResource::erase::<HoldfastCluster>(&());
    let clusters: Api<DynamicObject> = Api::namespaced_with(kube.clone(), namespace, &kind);
    let params = PatchParams::apply(MANAGER).force();
    clusters
        .patch(name, &params, &Patch::Apply(&cluster))
        .await
        .map_err(failed("apply the first cluster"))?;
    info!(cluster = name, namespace, "applied the first cluster from its ConfigMap");
    let applied = BTreeMap::from([(ANNOTATION_APPLIED, hash)]);
    let patch = json!({"metadata": {"resourceVersion": found.resource_version(), "annotations": applied}});
    let noted = config_maps.patch(config_map, &PatchParams::default(), &Patch::Merge(patch)).await;
    noted.map_err(failed("mark the ConfigMap of the first cluster as applied"))?;
    Ok(())
}

/// The cluster as it is applied: only what the text says, so that everything else stays free to change.
fn cluster(text: &str) -> Result<Value, FirstClusterError> {
    let mut cluster: Value = serde_yaml::from_str(text)?;
    let kind = ApiResource::erase::<HoldfastCluster>(&());
    if cluster["kind"] != kind.kind.as_str() || !cluster["metadata"]["name"].is_string() {
        return Err(FirstClusterError::NoCluster);
    }
    cluster["apiVersion"] = Value::String(kind.api_version);
    // It stands beside its ConfigMap, where this copy may make it.
    if let Some(metadata) = cluster["metadata"].as_object_mut() {
        metadata.remove("namespace");
    }
    Ok(cluster)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::cluster;

    #[test]
    fn nothing_is_applied_but_what_the_text_says() {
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
    fn a_text_that_is_no_cluster_is_refused() {
        for text in ["", "kind: Pod\nmetadata: {name: prod}", "kind: HoldfastCluster", "{"] {
            assert!(cluster(text).is_err(), "{text}");
        }
    }
}
