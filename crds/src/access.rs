//! `HoldfastAccess`: a grant of rights in a secured cluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The value of `spec.namespace` that means every Holdfast namespace, and of `spec.security.tenants` that means
/// every Kubernetes namespace.
pub const ALL_NAMESPACES: &str = "*";

/// Name of the ConfigMap with a cluster's CA and endpoint. It is also the audience of the cluster's tokens.
#[must_use]
pub fn trust_config_map(cluster: &str, namespace: &str) -> String {
    format!("{cluster}.{namespace}.holdfast")
}

/// Grants a role, or a list of rules, to subjects in a secured Holdfast cluster.
#[derive(CustomResource, JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[kube(
    group = "holdfast.dev",
    version = "v1alpha1",
    kind = "HoldfastAccess",
    plural = "holdfastaccesses",
    singular = "holdfastaccess",
    shortname = "hfa",
    category = "holdfast",
    namespaced,
    cel,
    doc = "Grants a role, or a list of rules, to subjects in a secured Holdfast cluster.",
    status = "HoldfastAccessStatus",
    derive = "PartialEq",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef"),
    printcolumn(name = "Role", type_ = "string", json_path = ".spec.role"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{"rule": "has(self.role) != has(self.rules)", "message": "exactly one of role and rules must be set"}, {"rule": "has(self.subjects) || has(self.certificate)", "message": "subjects or certificate must be set"}, {"rule": "self.clusterRef == oldSelf.clusterRef && has(self.clusterNamespace) == has(oldSelf.clusterNamespace) && (!has(self.clusterNamespace) || self.clusterNamespace == oldSelf.clusterNamespace)", "message": "clusterRef and clusterNamespace are immutable; create a new HoldfastAccess"}]))]
pub struct HoldfastAccessSpec {
    /// Name of the HoldfastCluster. Immutable.
    #[schemars(length(min = 1, max = 40), regex(pattern = "^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub cluster_ref: String,
    /// Kubernetes namespace of the HoldfastCluster. Defaults to the namespace of
    /// this resource. If they differ, this resource must be in one of the
    /// cluster's `spec.security.tenants`. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$"))]
    pub cluster_namespace: Option<String>,
    /// Holdfast namespace in which the rights apply, or `*` for all. A tenant can
    /// grant rights only in its own, which is its default. In the cluster's
    /// Kubernetes namespace the default is `default`, or `*` for the roles
    /// `monitor`, `backup` and `admin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^([*]|[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)$"))]
    pub namespace: Option<String>,
    /// Subjects that get the rights, such as `sa:shop/reports` for one
    /// ServiceAccount or `sa:shop/*` for all of a Kubernetes namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 32), inner(length(min = 1, max = 256)))]
    pub subjects: Vec<String>,
    /// Role to grant: `viewer`, `user` or `owner`. In the cluster's Kubernetes
    /// namespace also `monitor`, `backup`, `admin` or a custom role. Set exactly
    /// one of `role` and `rules`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub role: Option<String>,
    /// Rights to grant. Set exactly one of `role` and `rules`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 32))]
    pub rules: Vec<AccessRule>,
    /// Asks for a client certificate, whose subject gets the rights too. That is
    /// always `cert:holdfast://NAMESPACE/NAME`, after this resource. The cluster
    /// needs `spec.security.clientCertificates`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<AccessCertificate>,
}

/// A client certificate that the operator issues and renews.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct AccessCertificate {
    /// Secret to write, in the namespace of this resource. It gets `tls.crt`,
    /// `tls.key` and `ca.crt`, and for Java `keystore.p12` and `truststore.p12`,
    /// whose `password` is `changeit`.
    #[schemars(
        length(max = 253),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
    )]
    pub secret_name: String,
    /// Lifetime of each certificate, by default 180 days. It is renewed after a
    /// third of that.
    #[serde(default = "default_lifetime_minutes")]
    #[schemars(range(min = 5, max = 525_600))]
    pub lifetime_minutes: i32,
}

const fn default_lifetime_minutes() -> i32 {
    180 * 24 * 60
}

impl AccessCertificate {
    /// Returns the request for a Secret, with the default lifetime.
    #[must_use]
    pub const fn new(secret_name: String) -> Self {
        Self { secret_name, lifetime_minutes: default_lifetime_minutes() }
    }
}

/// One right.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{"rule": "self.verb == 'read' || (self.verb in ['write', 'report']) == (self.resource == 'keys')", "message": "write and report apply to keys; acquire and break apply to locks and elections"}]))]
pub struct AccessRule {
    /// `read`, `write` or `report` for keys; `read`, `acquire` or `break` for locks and
    /// elections. Each verb includes those before it.
    pub verb: AccessVerb,
    /// `keys`, `locks` or `elections`.
    pub resource: AccessResource,
    /// An exact name, or a prefix followed by `*`.
    #[schemars(length(min = 1, max = 1024))]
    pub name: String,
}

/// What a rule allows.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessVerb {
    /// Read, list and watch.
    Read,
    /// Put and delete keys.
    Write,
    /// Acquire locks and campaign in elections.
    Acquire,
    /// Force the release of another subject's claim.
    Break,
    /// Read keys, and count as a consumer in their rollouts.
    Report,
}

/// What a rule applies to.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessResource {
    /// Configuration keys.
    Keys,
    /// Locks.
    Locks,
    /// Elections.
    Elections,
}

/// Observed state of the grant.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("default" = {"observedGeneration": 0}))]
pub struct HoldfastAccessStatus {
    /// The `metadata.generation` that this status describes. 0 until the first
    /// reconcile, so that Helm and Flux wait for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The binding that the certificate names. Certificates are valid while it
    /// exists. After a withdrawal, it gets a new name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_binding: Option<String>,
    /// Conditions of the grant. `Ready` is True once the cluster has it. `Stalled`
    /// is added, with the status True and the same reason, if a user must act.
    ///
    /// Reasons:
    /// - `Granted`: The cluster has the binding. The message names it, and
    ///   the subject and the expiry of the certificate.
    /// - `ClusterNotFound`: The HoldfastCluster does not exist, or this operator
    ///   does not watch its namespace.
    /// - `ClusterOpen`: The cluster is open.
    /// - `ClusterUnavailable`: The policy cannot be read or written now. An earlier
    ///   version of the grant stays in effect. The operator retries. On a standby,
    ///   the active region does not grant these rights.
    /// - `CertificatePending`: The Secret cannot be written now. The operator
    ///   retries.
    /// - `CertificateUnavailable` (Stalled): The cluster issues no certificates, or
    ///   the Secret belongs to something else. `subjects` have their rights.
    /// - `NotATenant` (Stalled): The namespace of this resource is not a tenant of
    ///   the cluster. Nothing is granted.
    /// - `NotAllowed` (Stalled): A tenant cannot grant this role or namespace, or
    ///   has more than 64 of these resources for the cluster, more than 8 with a
    ///   certificate, or more than 32 KiB of subjects and rule names in them.
    ///   Nothing is granted.
    /// - `Rejected` (Stalled): The cluster rejects the grant, for example for a
    ///   malformed subject. Nothing is granted.
    #[schemars(length(max = 8))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
