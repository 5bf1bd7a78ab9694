//! The CRDs as YAML, printed by `crdgen` and checked in under `crds/yaml`.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt;

use crate::{HoldfastAccess, HoldfastBackup, HoldfastBackupSchedule, HoldfastCluster, HoldfastConfig};

/// Returns all CRDs.
#[must_use]
pub fn all() -> Vec<CustomResourceDefinition> {
    vec![
        HoldfastCluster::crd(),
        HoldfastConfig::crd(),
        HoldfastBackup::crd(),
        HoldfastAccess::crd(),
        HoldfastBackupSchedule::crd(),
    ]
}

/// Serializes a CRD to YAML, without the fields that an API server adds.
#[must_use]
pub fn to_yaml(definition: &CustomResourceDefinition) -> String {
    serde_yaml::to_string(definition).expect("a CRD always serializes to YAML")
}
