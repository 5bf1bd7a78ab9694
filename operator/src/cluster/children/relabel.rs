//! Keeps `spec.labels` on the objects that are created once and never applied: the StatefulSet, PVCs and Secrets.

use std::collections::BTreeMap;
use std::fmt::Debug;

use holdfast_crds::names;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::api::{ObjectMeta, Patch};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cluster::build::{KEPT_BY_GITOPS, set_labels};
use crate::cluster::desired::Desired;
use crate::cluster::observe::Observation;
use crate::kubernetes::{CallError, failed, patch_params};

/// Updates the objects whose labels differ from the spec.
///
/// # Errors
/// [`CallError`] of the first update that fails.
pub(crate) async fn relabel(
    kube: &kube::Client,
    desired: &Desired,
    observation: &Observation,
) -> Result<(), CallError> {
    let mut secrets: Vec<ObjectMeta> =
        observation.keys.iter().chain(&observation.tls).map(|secret| secret.metadata.clone()).collect();
    // The CA Secrets are not observed. They go first, so that the others still differ if an update fails.
    if secrets.iter().any(|secret| patch_for(secret, desired).is_some()) {
        let api: Api<Secret> = Api::namespaced(kube.clone(), &desired.identity.namespace);
        for name in [names::ca_secret, names::client_ca_secret] {
            let ca = api.get_metadata_opt(&name(&desired.identity.name)).await;
            secrets.splice(..0, ca.map_err(failed("read the CA Secret"))?.map(|ca| ca.metadata));
        }
    }
    update::<StatefulSet>(kube, desired, observation.set_metadata.as_slice()).await?;
    update::<PersistentVolumeClaim>(kube, desired, &observation.pvc_metadata).await?;
    update::<Secret>(kube, desired, &secrets).await?;
    protect_pvcs(kube, desired, &observation.pvc_metadata).await
}

/// Adds the annotations of [`KEPT_BY_GITOPS`] that a PVC lacks. Those of a StatefulSet's template cannot be changed.
async fn protect_pvcs(kube: &kube::Client, desired: &Desired, pvcs: &[ObjectMeta]) -> Result<(), CallError> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(kube.clone(), &desired.identity.namespace);
    for pvc in pvcs.iter().filter(|pvc| is_own(pvc, desired)) {
        let lacks =
            |(key, _): &(&str, &str)| pvc.annotations.as_ref().is_none_or(|all| !all.contains_key(*key));
        let missing = BTreeMap::from_iter(KEPT_BY_GITOPS.into_iter().filter(lacks));
        let Some(name) = pvc.name.as_ref().filter(|_| !missing.is_empty()) else { continue };
        let patch = Patch::Merge(json!({"metadata": {"annotations": missing}}));
        api.patch_metadata(name, &patch_params(), &patch).await.map_err(failed("annotate a PVC"))?;
    }
    Ok(())
}

fn is_own(object: &ObjectMeta, desired: &Desired) -> bool {
    object.labels.as_ref().and_then(|labels| labels.get(names::LABEL_CLUSTER)) == Some(&desired.identity.name)
}

/// Returns the patch that an object needs. An unrelated object of the same name needs none.
fn patch_for(object: &ObjectMeta, desired: &Desired) -> Option<Value> {
    if !is_own(object, desired) {
        return None;
    }
    let mut metadata = set_labels(&mut object.clone(), &desired.pods.overrides.labels)?;
    metadata["resourceVersion"] = json!(object.resource_version);
    Some(json!({"metadata": metadata}))
}

async fn update<K>(kube: &kube::Client, desired: &Desired, objects: &[ObjectMeta]) -> Result<(), CallError>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    let api: Api<K> = Api::namespaced(kube.clone(), &desired.identity.namespace);
    for object in objects {
        let Some((name, patch)) = object.name.as_ref().zip(patch_for(object, desired)) else { continue };
        let patched = api.patch_metadata(name, &patch_params(), &Patch::Merge(patch)).await;
        patched.map_err(failed("apply spec.labels"))?;
    }
    Ok(())
}
