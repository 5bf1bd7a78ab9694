//! The objects of a cluster, as pure functions of what is wanted.
//!
//! ```text
//!   keys            Secret: what guards the cluster; made once
//!   service         Services: `<cluster>` for clients, `<cluster>-nodes` with a name for each node; ServiceMonitor
//!   stateful_set    StatefulSet and claims          pod    the template, and the hash by which an outdated pod is known
//!   budget          PodDisruptionBudget: how many pods must stay available
//!   restore         Job: a backup becomes the data of the first node
//! ```
//!
//! Nothing here is of one version of the operator: another version that renders another pod template restarts every cluster. The
//! golden files in `tests/golden` show each object as it is.

mod budget;
mod keys;
mod pod;
mod port;
mod restore;
mod service;
mod stateful_set;

#[cfg(test)]
mod golden_test;

use std::collections::BTreeMap;

use holdfast_crds::HoldfastCluster;
use holdfast_crds::names::LABEL_CLUSTER;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use kube::Resource;

use crate::cluster::desired::Identity;

pub use budget::{Headcount, budget, budget_for};
pub use keys::keys;
pub(crate) use pod::{KEYS_PATH, container_security, image_reference, pod_security, pull_policy};
pub use pod::{pod_template, spec_hash};
pub use restore::restore_job;
pub use service::{client_service, nodes_service, service_monitor};
pub use stateful_set::{first_claim, stateful_set};

/// The label that says what something is.
const LABEL_NAME: &str = "app.kubernetes.io/name";

/// The labels of a cluster's nodes, their claims, and all that leads to them. A StatefulSet never changes those of its claims, so
/// these never change either.
#[must_use]
pub fn labels(identity: &Identity) -> BTreeMap<String, String> {
    let mut labels = selector_labels(identity);
    labels.insert("app.kubernetes.io/instance".to_owned(), identity.name.clone());
    labels.insert("app.kubernetes.io/managed-by".to_owned(), "holdfast-operator".to_owned());
    labels
}

/// Selects the pods of a cluster's nodes, and their claims.
#[must_use]
pub fn selector(identity: &Identity) -> String {
    let equal: Vec<String> =
        selector_labels(identity).iter().map(|(label, value)| format!("{label}={value}")).collect();
    equal.join(",")
}

/// The labels by which nodes are found. The pods of Jobs have the cluster's label too, and serve nobody.
fn selector_labels(identity: &Identity) -> BTreeMap<String, String> {
    BTreeMap::from([
        (LABEL_NAME.to_owned(), "holdfast-node".to_owned()),
        (LABEL_CLUSTER.to_owned(), identity.name.clone()),
    ])
}

/// Selects what has all these labels.
fn matching(labels: BTreeMap<String, String>) -> LabelSelector {
    LabelSelector { match_labels: Some(labels), ..LabelSelector::default() }
}

/// The metadata of an object that goes with its `HoldfastCluster`.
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
