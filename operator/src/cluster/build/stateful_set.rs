//! The StatefulSet and its PVCs.

use std::collections::BTreeMap;

use holdfast_crds::names::{
    self, ANNOTATION_CLUSTER_ID, ANNOTATION_CLUSTER_UID, ANNOTATION_OPERATOR, DATA_VOLUME,
};
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy};
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::cluster::build::{labels, matching, owned, pod_template, selector_labels, set_labels};
use crate::cluster::desired::{Desired, Identity};

/// Builds the StatefulSet. It only creates missing pods: the operator decides which pod is deleted, and when.
///
/// `cluster_id` is the ID of the bootstrapped cluster, and `operator` the installation that owns it.
#[must_use]
pub fn stateful_set(
    desired: &Desired,
    replicas: u32,
    cluster_id: Option<&str>,
    operator: &str,
) -> StatefulSet {
    let identity = &desired.identity;
    let mut annotations = owner_annotation(identity);
    annotations.insert(ANNOTATION_OPERATOR.to_owned(), operator.to_owned());
    annotations.extend(cluster_id.map(|id| (ANNOTATION_CLUSTER_ID.to_owned(), id.to_owned())));
    let mut metadata =
        ObjectMeta { annotations: Some(annotations), ..owned(identity, names::stateful_set(&identity.name)) };
    set_labels(&mut metadata, &desired.pods.overrides.labels);
    StatefulSet {
        metadata,
        spec: StatefulSetSpec {
            // Always set: Kubernetes would default it to 1 and delete the other pods.
            replicas: Some(i32::try_from(replicas).unwrap_or(i32::MAX)),
            selector: matching(selector_labels(identity)),
            service_name: Some(names::nodes_service(&identity.name)),
            pod_management_policy: Some("Parallel".to_owned()),
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".to_owned()),
                ..StatefulSetUpdateStrategy::default()
            }),
            template: pod_template(identity, &desired.pods),
            volume_claim_templates: Some(vec![pvc(desired, DATA_VOLUME.to_owned())]),
            ..StatefulSetSpec::default()
        },
        ..StatefulSet::default()
    }
}

/// Builds the PVC of slot 0 as the StatefulSet would, for a restore that runs before the StatefulSet exists.
#[must_use]
pub fn first_claim(desired: &Desired) -> PersistentVolumeClaim {
    let mut pvc = pvc(desired, names::claim(&desired.identity.name, 0));
    pvc.metadata.namespace = Some(desired.identity.namespace.clone());
    pvc
}

/// Builds a data PVC. It has no owner reference, because data outlives the resource unless the spec says
/// otherwise.
fn pvc(desired: &Desired, name: String) -> PersistentVolumeClaim {
    let size = BTreeMap::from([("storage".to_owned(), desired.storage.size.clone())]);
    let mut metadata = ObjectMeta {
        name: Some(name),
        labels: Some(labels(&desired.identity)),
        annotations: Some(owner_annotation(&desired.identity)),
        ..ObjectMeta::default()
    };
    set_labels(&mut metadata, &desired.pods.overrides.labels);
    PersistentVolumeClaim {
        metadata,
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            resources: Some(VolumeResourceRequirements {
                requests: Some(size),
                ..VolumeResourceRequirements::default()
            }),
            storage_class_name: desired.storage.class_name.clone(),
            ..PersistentVolumeClaimSpec::default()
        }),
        ..PersistentVolumeClaim::default()
    }
}

/// The annotation that distinguishes this resource's data from that of an earlier resource of the same name.
fn owner_annotation(identity: &Identity) -> BTreeMap<String, String> {
    BTreeMap::from([(ANNOTATION_CLUSTER_UID.to_owned(), identity.uid.clone())])
}
