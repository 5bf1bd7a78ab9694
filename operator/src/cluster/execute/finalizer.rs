//! The finalizer: it is there only where the data is to go with the resource, because only then something is left to do.

use holdfast_crds::HoldfastCluster;
use kube::api::Patch;
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::kubernetes::{CallError, failed, patch_params};

/// Keeps a resource until the volumes of its nodes are deleted.
pub(crate) const FINALIZER: &str = "holdfast.dev/data";

/// Adds the finalizer or takes it away. Returns whether that changed anything.
///
/// # Errors
/// [`CallError`], also when somebody else changed the resource since it was read.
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

/// The finalizers that are to be, if they are not.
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
