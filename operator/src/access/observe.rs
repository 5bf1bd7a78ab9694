//! Reads what Kubernetes declares about the access to one cluster.

use std::collections::BTreeMap;

use holdfast_crds::access::ALL_NAMESPACES;
use holdfast_crds::names::ANNOTATION_CLUSTERS;
use holdfast_crds::{HoldfastAccess, HoldfastCluster};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ListParams, ObjectMeta};
use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};

use crate::access::ClusterKey;
use crate::controller::{ControllerContext, scoped_api};
use crate::kubernetes::{CallError, failed, is_not_found};

/// A resource that may fail to deserialize. It then grants nothing, and does not hide the others.
pub(super) type GuardedAccess = DeserializeGuard<HoldfastAccess>;

/// The Kubernetes namespace of a possible tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TenantNamespace {
    Exists {
        uid: String,
        is_terminating: bool,
    },
    /// The spec names it, and the operator does not watch it.
    Unwatched,
    /// The request for it failed.
    Unreadable,
}

/// The `HoldfastAccess` resources that refer to a cluster.
#[derive(Debug, Default)]
pub(super) struct AccessList {
    pub(super) items: Vec<HoldfastAccess>,
    /// The namespaces in which they could not be listed. `None` means all.
    pub(super) unlisted: Vec<Option<String>>,
}

impl AccessList {
    /// Whether `items` has all resources of a namespace.
    pub(super) fn is_complete_in(&self, namespace: &str) -> bool {
        self.unlisted.iter().all(|scope| scope.as_ref().is_some_and(|scope| scope != namespace))
    }
}

/// Whether the cluster controller reports that the cluster serves requests.
pub(super) fn is_available(cluster: &HoldfastCluster) -> bool {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| condition.type_ == "Available" && condition.status == "True")
}

/// Lists the resources that refer to a cluster. Failures are added to `problems`, except that of a missing CRD.
pub(super) async fn accesses(
    context: &ControllerContext,
    cluster: &ClusterKey,
    problems: &mut Vec<String>,
) -> AccessList {
    let mut list = AccessList::default();
    for scope in context.scopes() {
        match scoped_api::<GuardedAccess>(&context.kube, scope).list(&ListParams::default()).await {
            Ok(found) => {
                let valid = found.items.into_iter().filter_map(|access| access.0.ok());
                list.items.extend(valid.filter(|access| ClusterKey::of_access(access) == *cluster));
            }
            Err(error) => {
                list.unlisted.push(scope.map(str::to_owned));
                if !is_not_found(&error) {
                    problems.push(failed("list the HoldfastAccess resources")(error).to_string());
                }
            }
        }
    }
    list
}

/// Reads the namespaces that `spec.security.tenants` selects. One that does not exist or refuses the cluster is left out.
pub(super) async fn tenants(
    context: &ControllerContext,
    cluster: &ClusterKey,
    tenants: &[String],
    problems: &mut Vec<String>,
) -> Result<BTreeMap<String, TenantNamespace>, CallError> {
    let is_selected = |name: &str| tenants.iter().any(|tenant| tenant == name || tenant == ALL_NAMESPACES);
    let exists = |metadata: ObjectMeta| TenantNamespace::Exists {
        uid: metadata.uid.unwrap_or_default(),
        is_terminating: metadata.deletion_timestamp.is_some(),
    };
    let api: Api<Namespace> = Api::all(context.kube.clone());
    let unwatched = tenants.iter().filter(|name| *name != ALL_NAMESPACES && !context.watches(name));
    let mut found: BTreeMap<_, _> =
        unwatched.map(|name| (name.clone(), TenantNamespace::Unwatched)).collect();
    if context.namespaces.is_empty() && !tenants.is_empty() {
        let all = api.list_metadata(&ListParams::default()).await.map_err(failed("list the namespaces"))?;
        let selected = all
            .into_iter()
            .filter(|namespace| is_selected(&namespace.name_any()) && admits(&namespace.metadata, cluster));
        found.extend(selected.map(|namespace| (namespace.name_any(), exists(namespace.metadata))));
    }
    for name in context.namespaces.iter().filter(|name| is_selected(name)) {
        match api.get_metadata_opt(name).await {
            Ok(namespace) => {
                let admitting = namespace.filter(|found| admits(&found.metadata, cluster));
                found.extend(admitting.map(|found| (name.clone(), exists(found.metadata))));
            }
            Err(error) => {
                problems.push(failed("read the namespace of a tenant")(error).to_string());
                found.insert(name.clone(), TenantNamespace::Unreadable);
            }
        }
    }
    Ok(found)
}

/// Whether a namespace may become a tenant of the cluster. Without the annotation, it admits all.
fn admits(namespace: &ObjectMeta, cluster: &ClusterKey) -> bool {
    let listed = namespace.annotations.as_ref().and_then(|all| all.get(ANNOTATION_CLUSTERS));
    let own = format!("{}/{}", cluster.namespace, cluster.name);
    listed.is_none_or(|listed| listed.split(',').any(|entry| entry.trim() == own))
}

#[cfg(test)]
mod tests {
    use super::{ANNOTATION_CLUSTERS, ClusterKey, ObjectMeta, admits};

    #[test]
    fn a_namespace_with_the_annotation_admits_only_the_clusters_that_it_lists() {
        let cluster = ClusterKey { namespace: "data".to_owned(), name: "prod".to_owned() };
        for (listed, expected) in
            [(None, true), (Some(""), false), (Some("a/prod"), false), (Some("a/b, data/prod"), true)]
        {
            let annotations =
                listed.map(|listed| [(ANNOTATION_CLUSTERS.to_owned(), listed.to_owned())].into());
            assert_eq!(
                admits(&ObjectMeta { annotations, ..ObjectMeta::default() }, &cluster),
                expected,
                "{listed:?}"
            );
        }
    }
}
