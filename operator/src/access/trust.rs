//! The trust ConfigMaps, which give pods the CA, the endpoint and their Holdfast namespace.
//!
//! The one in the cluster's own namespace also records for which generation of the cluster the policy was written.

use std::collections::BTreeMap;

use holdfast_crds::access::trust_config_map;
use holdfast_crds::{HoldfastCluster, names};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, ListParams, Preconditions};
use kube::{Api, Resource, ResourceExt};

use crate::access::plan::DEFAULT_NAMESPACE;
use crate::access::{ClusterKey, INCOMPLETE};
use crate::cluster::build::{Overrides, set_labels};
use crate::controller::{ControllerContext, scoped_api};
use crate::kubernetes::{CallError, describe_error, is_not_found, now, post_params};
use crate::members::{API_PORT, began_open, ca_bundle, referenced_text};

/// Label on the operator's trust ConfigMaps. Its value is their namespace, so a user's copy in another namespace is
/// not the operator's.
pub(super) const LABEL_TRUST: &str = "holdfast.dev/trust";
/// Annotation with the UID and the generation of the cluster whose policy has been written.
const ANNOTATION_SYNCED: &str = "holdfast.dev/access-synced";
/// Annotation with the time at which the CAs were last changed.
const ANNOTATION_CA_CHANGED: &str = "holdfast.dev/ca-changed";
/// The longest time that a kubelet takes to update a ConfigMap in a pod.
const KUBELET_DELAY: SignedDuration = SignedDuration::from_secs(90);

/// Returns what the cluster's current generation still waits for, or `None` once its default binding and its own
/// trust ConfigMap are in place, and every other record and ConfigMap has been attempted. No tenant can delay that.
pub(crate) async fn pending(kube: &kube::Client, cluster: &HoldfastCluster) -> Option<String> {
    let namespace = cluster.namespace().unwrap_or_default();
    let name = trust_config_map(&cluster.name_any(), &namespace);
    match Api::<ConfigMap>::namespaced(kube.clone(), &namespace).get_opt(&name).await {
        Ok(Some(found)) if !is_managed(&found) => Some(foreign(&namespace, &name)),
        Ok(Some(found)) if found.annotations().get(ANNOTATION_SYNCED) == Some(&generation(cluster)) => None,
        Ok(_) => Some(format!(
            "the access policy and the ConfigMap {name} are not written yet; if that lasts, the cluster's \
             {INCOMPLETE} events have the cause"
        )),
        Err(error) => Some(format!("read the ConfigMap {name}: {}", describe_error(&error))),
    }
}

/// Returns the CAs that clients get: the cluster's own, and with `spec.standby.issuer` those of the other region.
pub(super) async fn trusted_cas(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
) -> Result<Option<String>, CallError> {
    let Some(mut bundle) = ca_bundle(kube, cluster).await? else { return Ok(None) };
    let trusted = cluster.spec.standby.as_ref().filter(|standby| standby.issuer.is_some());
    if let Some(reference) = trusted.and_then(|standby| standby.ca_secret_ref.as_ref()) {
        let pem = referenced_text(kube, &cluster.namespace().unwrap_or_default(), reference).await?;
        // Only certificates leave the Secret.
        let certificates = pem.and_then(|pem| holdfast_runtime::pki::inspect(&pem).ok());
        bundle.extend(certificates.into_iter().flatten().map(|certificate| certificate.pem));
    }
    Ok(Some(bundle))
}

fn generation(cluster: &HoldfastCluster) -> String {
    format!("{}/{}", cluster.uid().unwrap_or_default(), cluster.metadata.generation.unwrap_or_default())
}

fn is_managed(config_map: &ConfigMap) -> bool {
    config_map
        .labels()
        .get(LABEL_TRUST)
        .is_some_and(|label| config_map.metadata.namespace.as_ref() == Some(label))
}

fn foreign(namespace: &str, name: &str) -> String {
    format!("the ConfigMap {namespace}/{name} exists, and the operator did not create it; delete it")
}

/// Returns the cluster that a trust ConfigMap of this name belongs to.
pub(super) fn cluster_of(name: &str) -> Option<ClusterKey> {
    let (name, namespace) = name.strip_suffix(".holdfast")?.split_once('.')?;
    Some(ClusterKey { namespace: namespace.to_owned(), name: name.to_owned() })
}

/// The ConfigMaps of one cluster, and any others of their name. Methods return a failure as a message for an event.
pub(super) struct TrustMaps<'a> {
    context: &'a ControllerContext,
    name: String,
    /// By namespace.
    existing: BTreeMap<String, ConfigMap>,
    /// Whether the policy records that the cluster was bootstrapped open. Until it is read, the ConfigMaps show that.
    pub(super) began_open: bool,
}

impl<'a> TrustMaps<'a> {
    /// Lists them in the watched namespaces. If a list fails, creating a ConfigMap that it would have had fails too.
    pub(super) async fn list(
        context: &'a ControllerContext,
        key: &ClusterKey,
        problems: &mut Vec<String>,
    ) -> Self {
        let name = trust_config_map(&key.name, &key.namespace);
        let params = ListParams::default().fields(&format!("metadata.name={name}"));
        let mut existing = BTreeMap::new();
        for scope in context.scopes() {
            match scoped_api::<ConfigMap>(&context.kube, scope).list(&params).await {
                Ok(found) => {
                    existing.extend(
                        found.into_iter().map(|found| (found.namespace().unwrap_or_default(), found)),
                    );
                }
                Err(error) => {
                    problems.push(format!("list the ConfigMaps {name}: {}", describe_error(&error)))
                }
            }
        }
        let names_no_namespace =
            |map: &ConfigMap| map.data.as_ref().is_some_and(|data| !data.contains_key("namespace"));
        let began_open =
            existing.get(&key.namespace).is_some_and(|map| is_managed(map) && names_no_namespace(map));
        Self { context, name, existing, began_open }
    }

    /// The namespaces that have one of the operator's.
    pub(super) fn namespaces(&self) -> Vec<String> {
        self.existing.iter().filter(|(_, found)| is_managed(found)).map(|(name, _)| name.clone()).collect()
    }

    /// Whether all pods have the present CAs.
    pub(super) fn has_ca_reached_pods(&self, now: Timestamp) -> bool {
        let changes = self.existing.values().filter(|map| is_managed(map));
        let mut changes =
            changes.filter_map(|map| map.annotations().get(ANNOTATION_CA_CHANGED)?.parse().ok());
        changes.all(|changed: Timestamp| changed + KUBELET_DELAY <= now)
    }

    /// Creates or updates the ConfigMap of a namespace. `is_synced` records that the cluster's policy is written.
    pub(super) async fn write(
        &mut self,
        cluster: &HoldfastCluster,
        ca: &str,
        namespace: &str,
        is_synced: bool,
    ) -> Result<(), String> {
        let existing = self.existing.get(namespace);
        if existing.is_some_and(|existing| !is_managed(existing)) {
            return Err(foreign(namespace, &self.name));
        }
        let mut wanted = existing.cloned().unwrap_or_default();
        wanted.metadata.name = Some(self.name.clone());
        wanted.metadata.namespace = Some(namespace.to_owned());
        wanted.labels_mut().insert(LABEL_TRUST.to_owned(), namespace.to_owned());
        set_labels(&mut wanted.metadata, &Overrides::of(cluster).labels);
        if wanted.data.as_ref().and_then(|data| data.get(names::SECRET_CA)).is_some_and(|old| old != ca) {
            wanted.annotations_mut().insert(ANNOTATION_CA_CHANGED.to_owned(), now().to_string());
        }
        let data = wanted.data.insert(data(cluster, ca, namespace));
        if self.began_open {
            data.remove("namespace");
        }
        // An owner must be in the same namespace.
        if cluster.metadata.namespace == wanted.metadata.namespace {
            wanted.metadata.owner_references = cluster.owner_ref(&()).map(|owner| vec![owner]);
        }
        if is_synced {
            wanted.annotations_mut().insert(ANNOTATION_SYNCED.to_owned(), generation(cluster));
        }
        let api = self.api(namespace);
        let written = match existing {
            Some(existing) if *existing == wanted => return Ok(()),
            Some(_) => api.replace(&self.name, &post_params(), &wanted).await,
            None => api.create(&post_params(), &wanted).await,
        };
        let written = written.map_err(|error| self.failure("write", namespace, &error))?;
        self.existing.insert(namespace.to_owned(), written);
        Ok(())
    }

    /// Deletes the ConfigMap of a namespace, if it is the operator's and has not changed since it was read.
    pub(super) async fn delete(&mut self, namespace: &str) -> Result<(), String> {
        let Some(existing) = self.existing.remove(namespace).filter(is_managed) else { return Ok(()) };
        let preconditions =
            Preconditions { uid: existing.uid(), resource_version: existing.resource_version() };
        let params = DeleteParams::default().preconditions(preconditions);
        match self.api(namespace).delete(&self.name, &params).await {
            Err(error) if !is_not_found(&error) => Err(self.failure("delete", namespace, &error)),
            _ => Ok(()),
        }
    }

    fn api(&self, namespace: &str) -> Api<ConfigMap> {
        Api::namespaced(self.context.kube.clone(), namespace)
    }

    fn failure(&self, action: &str, namespace: &str, error: &kube::Error) -> String {
        format!("{action} the ConfigMap {namespace}/{}: {}", self.name, describe_error(error))
    }
}

fn data(cluster: &HoldfastCluster, ca: &str, namespace: &str) -> BTreeMap<String, String> {
    let home = cluster.namespace().unwrap_or_default();
    let endpoint = format!("https://{}:{API_PORT}", names::tls_name(&cluster.name_any(), &home));
    let mut data =
        BTreeMap::from([(names::SECRET_CA.to_owned(), ca.to_owned()), ("endpoint".to_owned(), endpoint)]);
    // Otherwise the old and the new pods of one application would acquire their lock in different namespaces.
    if !began_open(cluster) {
        let own = if namespace == home { DEFAULT_NAMESPACE } else { namespace };
        data.insert("namespace".to_owned(), own.to_owned());
    }
    data
}

#[cfg(test)]
mod tests {
    use holdfast_crds::cluster::SecurityStatus;
    use holdfast_crds::{HoldfastCluster, HoldfastClusterStatus};
    use serde_json::json;

    use super::{KUBELET_DELAY, LABEL_TRUST, TrustMaps, cluster_of, data, now, pending};
    use crate::controller::ControllerContext;
    use crate::fixtures::api_server::ApiServer;
    use crate::fixtures::{cluster, image};

    const NAME: &str = "prod.apps.holdfast";
    const OBJECT: &str = "configmaps/prod.apps.holdfast";

    fn secured(began_open: bool) -> HoldfastCluster {
        let security = Some(SecurityStatus { serves_tls: true, began_open, ..SecurityStatus::default() });
        let status = Some(HoldfastClusterStatus { security, ..HoldfastClusterStatus::default() });
        HoldfastCluster { status, ..cluster(|_| {}) }
    }

    fn context(server: &ApiServer) -> ControllerContext {
        ControllerContext { kube: server.client(), namespaces: vec!["apps".to_owned()], image: image() }
    }

    #[test]
    fn only_a_cluster_that_was_founded_secured_names_the_holdfast_namespace() {
        let namespace = |began_open, of| data(&secured(began_open), "CA", of).remove("namespace");
        assert_eq!(namespace(false, "apps").as_deref(), Some("default"));
        assert_eq!(namespace(false, "shop").as_deref(), Some("shop"));
        assert_eq!(namespace(true, "shop"), None);
        assert_eq!(data(&secured(true), "CA", "shop")["endpoint"], "https://prod.apps.svc:7700");
    }

    #[tokio::test]
    async fn the_config_map_is_written_once_and_ends_the_wait_of_its_generation_only() {
        let server = ApiServer::with([]);
        let mut cluster = secured(false);
        let context = context(&server);
        assert!(pending(&context.kube, &cluster).await.is_some());
        for _ in 0..2 {
            let mut maps = TrustMaps::list(&context, &cluster_of(NAME).unwrap(), &mut Vec::new()).await;
            maps.write(&cluster, "CA", "apps", true).await.unwrap();
        }
        assert_eq!(server.changes(), ["POST configmaps"]);
        assert_eq!(pending(&context.kube, &cluster).await, None);
        cluster.metadata.generation = Some(8);
        assert!(pending(&context.kube, &cluster).await.is_some());
    }

    #[tokio::test]
    async fn pods_have_a_changed_ca_only_after_the_delay_of_their_kubelet() {
        let server = ApiServer::with([]);
        let context = context(&server);
        let mut maps = TrustMaps::list(&context, &cluster_of(NAME).unwrap(), &mut Vec::new()).await;
        for (ca, has_arrived) in [("first", true), ("first", true), ("second", false), ("second", false)] {
            maps.write(&secured(false), ca, "apps", true).await.unwrap();
            assert_eq!(maps.has_ca_reached_pods(now()), has_arrived, "{ca}");
        }
        assert!(maps.has_ca_reached_pods(now() + KUBELET_DELAY));
    }

    #[tokio::test]
    async fn a_foreign_config_map_is_neither_overwritten_nor_deleted() {
        for labels in [json!({}), json!({ LABEL_TRUST: "copied-from-here" })] {
            let metadata = json!({ "name": NAME, "namespace": "apps", "labels": labels });
            let server = ApiServer::with([(OBJECT, json!({ "metadata": metadata }))]);
            let context = context(&server);
            let mut maps = TrustMaps::list(&context, &cluster_of(NAME).unwrap(), &mut Vec::new()).await;
            let error = maps.write(&secured(false), "CA", "apps", true).await.unwrap_err();
            assert_eq!(pending(&context.kube, &secured(false)).await, Some(error));
            maps.delete("apps").await.unwrap();
            assert_eq!((maps.namespaces(), server.changes()), (Vec::new(), Vec::new()));
        }
    }
}
