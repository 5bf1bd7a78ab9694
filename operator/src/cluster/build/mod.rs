//! Builds the Kubernetes objects of a cluster, as pure functions of the desired state.
//!
//! | Module | Objects |
//! |---|---|
//! | `keys` | The Secret with the keys and the admin token. |
//! | `service` | The client Service, the headless Service and the ServiceMonitor. |
//! | `stateful_set` | The StatefulSet and its PVCs. |
//! | `pod` | The pod template, and the hash that identifies an outdated pod. |
//! | `security` | The additions to a secured pod, the certificate Secrets and the cert-manager Certificate. |
//! | `overrides` | The user's changes to pods and Jobs, and the labels of all objects. |
//! | `budget` | The PodDisruptionBudget. |
//! | `restore` | The Jobs of a restore and of a recovery. |
//! | `standby` | The additions to the pods of a cluster with `spec.standby`. |
//!
//! No object may depend on the operator's version: a release that renders a different pod template restarts
//! every cluster. The golden files in `tests/golden` show each object.

mod budget;
mod keys;
mod network_policy;
mod overrides;
mod pod;
mod port;
mod restore;
mod security;
mod service;
mod standby;
mod stateful_set;

#[cfg(test)]
mod golden_test;

use std::collections::BTreeMap;

use holdfast_crds::HoldfastCluster;
use holdfast_crds::names::LABEL_CLUSTER;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use kube::Resource;

use crate::cluster::desired::{Desired, Identity};

pub(crate) use budget::{Budget, current_budget};
pub use budget::{Headcount, budget, budget_for};
pub(crate) use keys::admin_token;
pub use keys::keys;
pub(crate) use network_policy::{NetworkRules, network_policy};
pub use overrides::{Overrides, customize_job};
pub(crate) use overrides::{items, set_labels};
pub(crate) use pod::VOLUME_PATH;
pub(crate) use pod::{KEYS_PATH, container_security, image_reference, pod_security, pull_policy};
pub use pod::{pod_template, spec_hash};
pub(crate) use port::is_member_port;
pub(crate) use restore::recovery_pod;
pub use restore::restore_job;
pub(crate) use security::{TLS_PATH, certificate_names, issued_certificate, lacks_mode, mode_of, tls_secret};
pub(crate) use service::member_services;
pub use service::{client_service, nodes_service, service_monitor};
pub use stateful_set::{first_claim, stateful_set};

/// The label with its own name that a StatefulSet gives each pod when it creates it.
const LABEL_POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
/// The name of the container port of the ZooKeeper API.
pub(crate) const ZOOKEEPER_PORT_NAME: &str = port::ZOOKEEPER.name;
/// The annotations that keep Argo CD from deleting an object without an owner, which it can take for one of its own by a label.
pub(crate) const KEPT_BY_GITOPS: [(&str, &str); 2] = [
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
];
/// The label that names an object's component.
const LABEL_NAME: &str = "app.kubernetes.io/name";

/// Returns the labels of a cluster's pods, PVCs and other objects. They must never change, because a
/// StatefulSet does not update the labels of its PVCs.
#[must_use]
pub fn labels(identity: &Identity) -> BTreeMap<String, String> {
    let mut labels = selector_labels(identity);
    labels.insert("app.kubernetes.io/instance".to_owned(), identity.name.clone());
    labels.insert("app.kubernetes.io/managed-by".to_owned(), "holdfast-operator".to_owned());
    labels
}

/// Returns the label selector for a cluster's member pods and PVCs.
#[must_use]
pub fn selector(identity: &Identity) -> String {
    let equal: Vec<String> =
        selector_labels(identity).iter().map(|(label, value)| format!("{label}={value}")).collect();
    equal.join(",")
}

/// The labels that select members. The cluster label alone is not enough: the pod of the restore Job has it
/// too.
fn selector_labels(identity: &Identity) -> BTreeMap<String, String> {
    BTreeMap::from([
        (LABEL_NAME.to_owned(), "holdfast-node".to_owned()),
        (LABEL_CLUSTER.to_owned(), identity.name.clone()),
    ])
}

/// Builds a selector that requires all of these labels.
fn matching(labels: BTreeMap<String, String>) -> LabelSelector {
    LabelSelector { match_labels: Some(labels), ..LabelSelector::default() }
}

/// Builds the metadata of an object that its `HoldfastCluster` owns.
fn owned(identity: &Identity, name: String) -> ObjectMeta {
    let owner = OwnerReference {
        api_version: HoldfastCluster::api_version(&()).into_owned(),
        kind: HoldfastCluster::kind(&()).into_owned(),
        name: identity.name.clone(),
        uid: identity.uid.clone(),
        controller: Some(true),
        ..OwnerReference::default()
    };
    ObjectMeta {
        name: Some(name),
        namespace: Some(identity.namespace.clone()),
        labels: Some(labels(identity)),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    }
}

/// Builds a ConfigMap that the cluster owns.
pub(crate) fn empty_config_map(desired: &Desired, name: &str) -> ConfigMap {
    let mut metadata = owned(&desired.identity, name.to_owned());
    set_labels(&mut metadata, &desired.pods.overrides.labels);
    ConfigMap { metadata, ..ConfigMap::default() }
}
