//! What a node reports about access: the caller's rights, denials, and its own TLS state.

use serde::{Deserialize, Serialize};

use crate::{
    access::{AccessMode, RecordKind, Resource, Rule, Verb},
    cluster::ClusterView,
};

/// A verb on a resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Right {
    /// The action.
    pub verb: Verb,
    /// The kind of resource.
    pub resource: Resource,
    /// The namespace. Absent for `cluster`, and if any namespace would do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// An exact name, or a prefix followed by `*`. Absent for `cluster`, and if any name would do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// The identity and rights of the caller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct SelfView {
    /// The subject, `admin` for the admin token, or `anonymous`.
    pub subject: String,
    /// At most 32 of the caller's groups, those with bindings first.
    pub groups: Vec<String>,
    /// The pod for which the ServiceAccount token was issued.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    /// When the credential expires, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
    /// In mode `permissive`: why the request's credential was ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential_error: Option<String>,
    /// Access mode of the responding node.
    pub mode: AccessMode,
    /// The bindings that apply to the caller.
    pub grants: Vec<GrantView>,
    /// Usage of the caller's account, and of the namespaces that its bindings name.
    pub quotas: Vec<QuotaView>,
}

/// A binding that applies to a subject.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct GrantView {
    /// Name of the binding.
    pub binding: String,
    /// Name of its role.
    pub role: String,
    /// The namespace in which the role applies, or `*` for all.
    pub namespace: String,
    /// The rules of the role. Empty for the roles that apply to the whole cluster.
    pub rules: Vec<Rule>,
}

/// The usage of one quota.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct QuotaView {
    /// The namespace or account that the quota applies to.
    pub name: String,
    /// The field of a quota record that sets the limit, such as `keys`.
    pub resource: String,
    /// The current amount. Absent if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<u64>,
    /// The limit. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
}

/// Asks whether the policy gives a right to a subject.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CheckRequest {
    /// The action.
    pub verb: Verb,
    /// The kind of resource.
    pub resource: Resource,
    /// The namespace. Required, except for `cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// An exact name, or a prefix followed by `*`. Required, except for `cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The subject to check in place of the caller. Needs `admin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
}

/// The decision of the policy, whether or not the node enforces it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct CheckView {
    /// Whether the subject has the right.
    pub allowed: bool,
    /// The subject that was checked.
    pub subject: String,
    /// A binding that gives the right. Absent if it is denied, and for the admin token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binding: Option<String>,
    /// If the right is denied: how to grant it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

/// The requests that `enforced` mode denies or would deny, gathered from all members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct AccessReport {
    /// The distinct denials, most recent first.
    pub denials: Vec<ReportRow>,
    /// The policy records that the operator did not write.
    pub unmanaged: Vec<RecordName>,
    /// Names of the members that did not respond. Their denials are missing.
    pub unreachable: Vec<String>,
}

/// Denials of one subject for one reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ReportRow {
    /// The subject, or `anonymous`.
    pub subject: String,
    /// The IP address of the most recent client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The missing right or the exceeded quota, in words.
    pub reason: String,
    /// Number of requests.
    pub count: u64,
    /// When the most recent request arrived, in Unix seconds.
    pub last_at: u64,
}

/// Identifies a policy record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RecordName {
    /// Kind of the record.
    pub kind: RecordKind,
    /// Name of the record.
    pub name: String,
}

/// The response of `GET /v1/cluster`, with the access state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The status of the cluster.
    #[serde(flatten)]
    pub cluster: ClusterView,
    /// The access state of the responding node. Absent in mode `open`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<AccessStatus>,
}

/// The access state of the responding node. Absent in mode `open`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct AccessStatus {
    /// Access mode of the node.
    pub mode: AccessMode,
    /// SHA-256 of the certificate that the node serves, as 64 lower-case hex digits.
    pub certificate_fingerprint: String,
    /// When that certificate expires, in Unix seconds.
    pub certificate_expires_at: u64,
    /// SHA-256 of each CA certificate that the node trusts for its peers.
    pub ca_fingerprints: Vec<String>,
    /// Whether the cluster is bootstrapped, so that it can store policy records.
    pub policy_ready: bool,
    /// The keys that verify ServiceAccount tokens. Absent if the node has no `--kubernetes-audience`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<IssuerStatus>,
}

/// The state of an issuer's signing keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct IssuerStatus {
    /// Number of keys that the cluster knows. Without keys, no token of this issuer is accepted.
    pub keys: u32,
    /// Since when the leader has been unable to reach the issuer, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable_since: Option<u64>,
    /// Why this node's last attempt to fetch the keys failed. Only the leader fetches them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
