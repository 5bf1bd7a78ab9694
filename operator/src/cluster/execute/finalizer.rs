//! The finalizer of a `HoldfastCluster`. It is set only if the PVCs are to be deleted with the resource,
//! because nothing else needs the operator during a deletion.

use holdfast_crds::HoldfastCluster;
use kube::api::Patch;
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::kubernetes::{CallError, failed, patch_params};

/// Delays the deletion of a resource until its PVCs are deleted.
pub(crate) const FINALIZER: &str = "holdfast.dev/data";

/// Adds or removes the finalizer. Returns whether the resource changed.
///
/// # Errors
/// [`CallError`], also if the resource was modified since it was read.
pub(crate) async fn set_finalizer(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
    is_wanted: bool,
) -> Result<bool, CallError> {
    let Some(finalizers) = with_finalizer(cluster.finalizers(), is_wanted) else { return Ok(false) };
    let clusters: Api<HoldfastCluster> =
        Api::namespaced(kube.clone(), &cluster.namespace().unwrap_or_default());
    let patch =
        json!({"metadata": {"resourceVersion": cluster.resource_version(), "finalizers": finalizers}});
    let patched = clusters.patch_metadata(&cluster.name_any(), &patch_params(), &Patch::Merge(patch)).await;
    patched.map_err(failed("update the finalizer"))?;
    Ok(true)
}

/// Returns the new list of finalizers, or `None` if it needs no change.
fn with_finalizer(current: &[String], is_wanted: bool) -> Option<Vec<String>> {
    let is_present = current.iter().any(|finalizer| finalizer == FINALIZER);
    if is_present == is_wanted {
        return None;
    }
    let others = current.iter().filter(|finalizer| *finalizer != FINALIZER).cloned();
    Some(others.chain(is_wanted.then(|| FINALIZER.to_owned())).collect())
}

#[cfg(test)]
mod tests {
    use super::{FINALIZER, with_finalizer};

    #[test]
    fn foreign_finalizers_are_kept() {
        let other = || "example.com/other".to_owned();
        let both = vec![other(), FINALIZER.to_owned()];
        assert_eq!(with_finalizer(&[other()], true), Some(both.clone()));
        assert_eq!(with_finalizer(&both, true), None);
        assert_eq!(with_finalizer(&both, false), Some(vec![other()]));
        assert_eq!(with_finalizer(&[other()], false), None);
    }
}
