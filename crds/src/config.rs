//! `HoldfastConfig`: a configuration key that the operator keeps in sync.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::Deletion;

/// A configuration key in a Holdfast cluster whose value the operator keeps in sync with this resource.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "holdfast.dev",
    version = "v1alpha1",
    kind = "HoldfastConfig",
    plural = "holdfastconfigs",
    singular = "holdfastconfig",
    shortname = "hfcfg",
    category = "holdfast",
    namespaced,
    cel,
    doc = "A configuration key in a Holdfast cluster whose value the operator keeps in sync with this resource.",
    status = "HoldfastConfigStatus",
    derive = "PartialEq",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef"),
    printcolumn(name = "Key", type_ = "string", json_path = ".spec.key"),
    printcolumn(
        name = "Synced",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Synced\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Synced\")].reason"
    ),
    printcolumn(name = "Revision", type_ = "integer", json_path = ".status.revision", priority = "1"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{"rule": "has(self.value) != has(self.valueFrom)", "message": "exactly one of value and valueFrom must be set"}, {"rule": "self.clusterRef == oldSelf.clusterRef && self.__namespace__ == oldSelf.__namespace__ && self.key == oldSelf.key", "message": "clusterRef, namespace and key are immutable; create a new HoldfastConfig"}]))]
pub struct HoldfastConfigSpec {
    /// Name of the HoldfastCluster, in the same Kubernetes namespace. Immutable.
    #[schemars(length(min = 1, max = 40))]
    pub cluster_ref: String,
    /// Holdfast namespace of the key. It must already exist. Immutable.
    #[serde(default = "default_namespace")]
    #[schemars(regex(pattern = "^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$"))]
    pub namespace: String,
    /// Key to write, such as `app/color`. Immutable.
    #[schemars(length(min = 1, max = 1024))]
    #[schemars(extend("x-kubernetes-validations" = [{"rule": "!self.startsWith('/') && !self.endsWith('/') && !self.contains('//')", "message": "key must not start or end with '/' or contain '//'"}]))]
    pub key: String,
    /// The value, as text. Set exactly one of `value` and `valueFrom`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1048576))]
    pub value: Option<String>,
    /// ConfigMap or Secret key to read the value from. Set exactly one of `value` and `valueFrom`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_from: Option<ValueSource>,
    /// Media type of the value.
    #[serde(default = "default_content_type")]
    #[schemars(length(min = 1, max = 256))]
    pub content_type: String,
    /// Policy for a key that already has a different value that was not written for
    /// this resource. `Fail` leaves it unchanged and reports `Conflict`;
    /// `Overwrite` replaces the value.
    #[serde(default)]
    pub conflict_policy: ConflictPolicy,
    /// Policy for a key that another client changes or deletes. `Correct` writes
    /// the value again; `Report` leaves it unchanged and reports `Drifted`.
    #[serde(default)]
    pub drift_policy: DriftPolicy,
    /// Policy for the key when this resource is deleted. `Delete` deletes it,
    /// unless another client has changed it or the cluster was restored since;
    /// `Retain` keeps it.
    #[serde(default = "default_deletion")]
    pub deletion_policy: Deletion,
}

fn default_namespace() -> String {
    "default".to_owned()
}

fn default_content_type() -> String {
    "text/plain; charset=utf-8".to_owned()
}

const fn default_deletion() -> Deletion {
    Deletion::Delete
}

/// Source of a value: one key of a ConfigMap or Secret in the same namespace.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{"rule": "has(self.configMapKeyRef) != has(self.secretKeyRef)", "message": "exactly one of configMapKeyRef and secretKeyRef must be set"}]))]
pub struct ValueSource {
    /// Key of a ConfigMap in the same namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_map_key_ref: Option<KeyRef>,
    /// Key of a Secret in the same namespace. The operator marks the Holdfast key as
    /// secret before it writes the value. In an open cluster, any client can read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key_ref: Option<KeyRef>,
}

/// Reference to one key of a ConfigMap or Secret.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyRef {
    /// Name of the object.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key in the object's data.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// Policy for a key that already exists with a different value.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConflictPolicy {
    /// Leave the key unchanged and report `Conflict`.
    #[default]
    Fail,
    /// Replace the value and manage the key from then on.
    Overwrite,
}

/// Policy for a key that another client changes or deletes.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DriftPolicy {
    /// Write the value again.
    #[default]
    Correct,
    /// Leave the key unchanged and report `Drifted`.
    Report,
}

/// Observed state of the key.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("default" = {"observedGeneration": 0}))]
pub struct HoldfastConfigStatus {
    /// The `metadata.generation` that this status describes. 0 until the first
    /// reconcile, so that Helm and Flux wait for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Location where the value was written. Later updates and the deletion apply to this location.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<ValueTarget>,
    /// ID of the revision history that `revision` belongs to. A restored cluster has a new history ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_id: Option<String>,
    /// Revision at which the value was last written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// SHA-256 of the value, in hex. Omitted for values from a Secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_sha256: Option<String>,
    /// Time at which the value was last written or confirmed to be in sync.
    /// Refreshed at most hourly while nothing changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_synced_time: Option<Time>,
    /// Conditions of the key. `Synced` is True when the key has the desired value.
    /// `Ready` is identical, for tools that wait for it.
    /// `Stalled` is added with the status True for `Conflict`, `Duplicate`,
    /// `InvalidSpec` and `Refused`.
    ///
    /// Reasons, with the status that goes with each:
    /// - `Synced` (True): The key has the desired value.
    /// - `Conflict` (False): The key already existed with another value, and
    ///   `conflictPolicy` is `Fail`.
    /// - `Drifted` (False): The key was changed or deleted outside this resource.
    ///   Either `driftPolicy` is `Report`, or the key changes so often that
    ///   corrections are delayed.
    /// - `Duplicate` (False): An older HoldfastConfig manages the same key. Delete
    ///   one of the two.
    /// - `InvalidSpec` (False): The spec is invalid.
    /// - `SourceMissing` (False): The ConfigMap or Secret in `valueFrom`, or the
    ///   key in it, does not exist or cannot be read.
    /// - `ClusterNotFound` (False): The HoldfastCluster does not exist or is being
    ///   deleted.
    /// - `NamespaceNotFound` (False): The Holdfast namespace does not exist. Create
    ///   it with `holdfast namespace create`.
    /// - `Refused` (False): The cluster rejected the request. The message gives the
    ///   cause.
    /// - `ClusterUnavailable` (Unknown): The cluster does not respond.
    ///
    /// Each write emits an event with the reason `Created` (the key did not exist),
    /// `Updated` (the desired value changed), `Corrected` (drift was reverted) or
    /// `TakenOver` (another writer's value was overwritten).
    #[schemars(length(max = 8))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// Location of a value.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ValueTarget {
    /// Name of the HoldfastCluster.
    pub cluster_ref: String,
    /// Holdfast namespace of the key.
    pub namespace: String,
    /// Key that was written.
    pub key: String,
}
