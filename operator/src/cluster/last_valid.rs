//! Keeps the last valid spec of a `HoldfastCluster`, which stays in effect while an edit is invalid.
//!
//! The spec is recorded in an annotation before the operator acts on it, so that it survives an operator restart and
//! is never older than what the cluster runs.

use holdfast_crds::cluster::{ImageSpec, RepairMode};
use holdfast_crds::names::{self, ANNOTATION_LAST_VALID_SPEC};
use holdfast_crds::{HoldfastCluster, HoldfastClusterSpec};
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::api::Patch;
use kube::{Api, ResourceExt};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::cluster::build::pod_template;
use crate::cluster::desired::Desired;
use crate::cluster::effects::{UnusedNamespaces, refused_edits};
use crate::cluster::validate::{InvalidSpec, validate};
use crate::kubernetes::{CallError, failed, patch_params};

/// The content of the annotation.
#[derive(Serialize, Deserialize)]
struct SpecRecord {
    /// The UID of the resource. An exported manifest carries the annotation to other resources.
    uid: Option<String>,
    spec: HoldfastClusterSpec,
}

/// The spec that a reconcile works with.
pub(crate) struct InEffect {
    /// The newest valid spec.
    pub(crate) spec: HoldfastClusterSpec,
    pub(crate) desired: Desired,
    /// The errors in the resource's own spec. Empty if that is the one in effect.
    pub(crate) faults: Vec<InvalidSpec>,
}

/// The spec in a resource's annotation.
pub(crate) fn recorded(cluster: &HoldfastCluster) -> Option<HoldfastClusterSpec> {
    let record: SpecRecord =
        serde_json::from_str(cluster.annotations().get(ANNOTATION_LAST_VALID_SPEC)?).ok()?;
    (record.uid == cluster.metadata.uid).then_some(record.spec)
}

/// Chooses between the resource's spec and the `last` valid one. The inner error means that neither is valid.
///
/// # Errors
/// [`CallError`] when the API server cannot say whether it accepts a new pod template.
pub(crate) async fn in_effect(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
    last: Option<HoldfastClusterSpec>,
    unused: &UnusedNamespaces,
    image: &ImageSpec,
) -> Result<Result<InEffect, Vec<InvalidSpec>>, CallError> {
    let earlier = last.filter(|last| *last != cluster.spec).and_then(|spec| {
        let desired = validate(&HoldfastCluster { spec: spec.clone(), ..cluster.clone() }, image).ok()?;
        Some((spec, desired))
    });
    let refused = earlier.as_ref().map(|(spec, _)| refused_edits(cluster, spec, unused)).unwrap_or_default();
    let faults = match validate(cluster, image) {
        Ok(desired) if !desired.is_deleting && !refused.is_empty() => refused,
        Ok(desired) => {
            let is_new_template =
                earlier.as_ref().is_some_and(|(_, earlier)| earlier.spec_hash != desired.spec_hash);
            let rejected =
                if is_new_template && !desired.is_deleting { dry_run(kube, &desired).await? } else { None };
            let Some(fault) = rejected else {
                return Ok(Ok(InEffect { spec: cluster.spec.clone(), desired, faults: Vec::new() }));
            };
            vec![fault]
        }
        Err(faults) => faults,
    };
    let Some((spec, mut desired)) = earlier else { return Ok(Err(faults)) };
    // A user must be able to stop the operator without fixing the spec first.
    desired.is_paused |= cluster.spec.paused;
    if cluster.spec.repair.mode == RepairMode::Manual {
        desired.repair.mode = RepairMode::Manual;
    }
    Ok(Ok(InEffect { spec, desired, faults }))
}

/// Returns the API server's error if it rejects the pod template. Updating the template precedes all repairs, so a
/// template that is rejected only then would block them.
async fn dry_run(kube: &kube::Client, desired: &Desired) -> Result<Option<InvalidSpec>, CallError> {
    let sets: Api<StatefulSet> = Api::namespaced(kube.clone(), &desired.identity.namespace);
    let template = pod_template(&desired.identity, &desired.pods);
    let patch = json!([{"op": "replace", "path": "/spec/template", "value": template}]);
    let patch =
        Patch::Json::<()>(serde_json::from_value(patch).expect("this is an operation of a JSON patch"));
    let patched =
        sets.patch(&names::stateful_set(&desired.identity.name), &patch_params().dry_run(), &patch).await;
    match patched.map_err(failed("check the pod template")) {
        Ok(_) => Ok(None),
        Err(error) if error.is_stale() => Ok(None),
        Err(error) if error.is_rejected() => {
            Ok(Some(InvalidSpec { field: "spec".to_owned(), reason: error.to_string() }))
        }
        Err(error) => Err(error),
    }
}

/// Records the spec of `cluster`, which must be valid, and updates its metadata.
///
/// # Errors
/// [`CallError`], also when the resource has changed since it was read.
pub(crate) async fn record(kube: &kube::Client, cluster: &mut HoldfastCluster) -> Result<(), CallError> {
    let earlier = recorded(cluster);
    if earlier.as_ref() == Some(&cluster.spec) {
        return Ok(());
    }
    let text = json!(SpecRecord { uid: cluster.uid(), spec: cluster.spec.clone() }).to_string();
    let metadata = json!({"resourceVersion": cluster.resource_version(), "annotations": {ANNOTATION_LAST_VALID_SPEC: text}});
    let clusters: Api<HoldfastCluster> =
        Api::namespaced(kube.clone(), &cluster.namespace().unwrap_or_default());
    let patch = Patch::Merge(json!({"metadata": metadata}));
    let patched = clusters.patch_metadata(&cluster.name_any(), &patch_params(), &patch).await;
    match patched.map_err(failed("record the last valid spec")) {
        Ok(patched) => cluster.metadata = patched.metadata,
        // An admission policy may forbid the annotation. Only an outdated record is harmful.
        Err(error) if error.is_rejected() && earlier.is_none() => {}
        Err(error) => return Err(error),
    }
    Ok(())
}
