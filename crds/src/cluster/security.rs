//! TLS, authentication and authorization of a `HoldfastCluster`: `spec.security` and `status.security`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// TLS, authentication and authorization.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SecuritySpec {
    /// `Enforced` requires TLS and denies every request that no binding allows.
    /// `Permissive` also accepts plain HTTP and only reports what it would deny; it
    /// is for migrating the clients of an open cluster, and protects no data. With
    /// `Open`, any client that reaches the cluster can read and change everything,
    /// without TLS, and the other fields have no effect.
    pub mode: ModeSpec,
    /// Kubernetes namespaces whose ServiceAccounts get the role `user` in the
    /// Holdfast namespace of the same name, or `["*"]` for all that the operator
    /// watches, except those named like the namespace of the etcd or ZooKeeper API.
    #[serde(default)]
    #[schemars(length(max = 1000))]
    #[schemars(inner(length(max = 63), regex(pattern = r"^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$")))]
    pub tenants: Vec<String>,
    /// Quota of each tenant. Omitted fields have the defaults of the members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_quota: Option<TenantQuota>,
    /// The members' certificate. By default the operator issues it from its own CA.
    #[serde(default)]
    pub tls: TlsSpec,
    /// CA bundle for client certificates that you issue yourself.
    #[serde(default, rename = "clientCA", skip_serializing_if = "Option::is_none")]
    pub client_ca: Option<ClientCaSpec>,
    /// Lets a HoldfastAccess ask for a client certificate, which the operator issues
    /// from a CA of its own. Changing it restarts the members one at a time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub client_certificates: bool,
    /// OIDC issuers whose tokens are accepted, besides ServiceAccount tokens.
    #[serde(default)]
    #[schemars(length(max = 16))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub issuers: Vec<IssuerSpec>,
    /// Hours for which ServiceAccount tokens stay valid while the Kubernetes API is
    /// down and cannot renew them. 0 turns that off.
    #[serde(default = "default_outage_grace_hours")]
    #[schemars(range(min = 0, max = 168))]
    pub outage_grace_hours: i32,
}

const fn default_outage_grace_hours() -> i32 {
    24
}

impl SecuritySpec {
    /// Returns the spec that sets only the mode, where `None` is open.
    #[must_use]
    pub fn new(mode: Option<SecurityMode>) -> Self {
        Self {
            mode: match mode {
                None => ModeSpec::Open,
                Some(SecurityMode::Permissive) => ModeSpec::Permissive,
                Some(SecurityMode::Enforced) => ModeSpec::Enforced,
            },
            tenants: Vec::new(),
            tenant_quota: None,
            tls: TlsSpec::default(),
            client_ca: None,
            client_certificates: false,
            issuers: Vec::new(),
            outage_grace_hours: default_outage_grace_hours(),
        }
    }
}

/// Access mode that a cluster is to have.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ModeSpec {
    /// There is no TLS, and clients are not authenticated.
    Open,
    /// TLS and plain HTTP are accepted, and the policy is not enforced.
    Permissive,
    /// TLS is required, and the policy is enforced.
    Enforced,
}

impl ModeSpec {
    /// Returns the mode of a secured cluster, or `None` for `Open`.
    #[must_use]
    pub const fn secured(self) -> Option<SecurityMode> {
        match self {
            Self::Open => None,
            Self::Permissive => Some(SecurityMode::Permissive),
            Self::Enforced => Some(SecurityMode::Enforced),
        }
    }
}

/// Access mode of a secured cluster. An open cluster has none.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SecurityMode {
    /// TLS and plain HTTP are accepted, and the policy is not enforced.
    Permissive,
    /// TLS is required, and the policy is enforced.
    Enforced,
}

/// Quota of a tenant.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TenantQuota {
    /// Total size of the current keys and values, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub bytes: Option<i64>,
    /// Number of keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub keys: Option<i64>,
    /// Number of claims and lock delays.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub claims: Option<i64>,
    /// Number of sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub sessions: Option<i64>,
    /// Writes per second on each member.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub writes_per_second: Option<i64>,
    /// Bytes written per second on each member.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub write_bytes_per_second: Option<i64>,
}

/// Source of the members' certificate.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("x-kubernetes-validations" = [{"rule": "!(has(self.secretName) && has(self.issuerRef))", "message": "at most one of secretName and issuerRef may be set"}, {"rule": "!has(self.secretName) || !has(self.extraNames) || size(self.extraNames) == 0", "message": "extraNames cannot be added to the certificate in secretName"}]))]
pub struct TlsSpec {
    /// A Secret with `tls.crt`, `tls.key` and `ca.crt`. The certificate must have
    /// the name `NAME.NAMESPACE.svc`, and allow server and client authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = "^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub secret_name: Option<String>,
    /// A cert-manager issuer. It must provide `ca.crt`, as CA and Vault issuers do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
    /// Additional DNS names or IP addresses of the certificate, such as that of a
    /// load balancer.
    #[schemars(length(max = 32), inner(length(min = 1, max = 253)))]
    pub extra_names: Vec<String>,
    /// Hours for which a new CA is trusted before the members serve a certificate
    /// from it. An application that reads the CA only once must restart within this
    /// time. The overlap lasts at least two minutes, and at most half of the
    /// remaining life of the old certificate.
    #[schemars(range(min = 0, max = 8760))]
    pub ca_overlap_hours: i32,
}

impl Default for TlsSpec {
    fn default() -> Self {
        Self { secret_name: None, issuer_ref: None, extra_names: Vec::new(), ca_overlap_hours: 168 }
    }
}

/// Reference to a cert-manager issuer.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IssuerRef {
    /// Name of the issuer.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Kind of the issuer, such as `ClusterIssuer`. Defaults to `Issuer`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: Option<String>,
    /// API group of the issuer. Defaults to `cert-manager.io`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub group: Option<String>,
}

/// A CA bundle in a ConfigMap or a Secret of the cluster's namespace.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{"rule": "has(self.configMapName) != has(self.secretName)", "message": "exactly one of configMapName and secretName must be set"}]))]
pub struct ClientCaSpec {
    /// Name of the ConfigMap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = "^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub config_map_name: Option<String>,
    /// Name of the Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = "^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub secret_name: Option<String>,
    /// Entry that holds the certificates, in PEM.
    #[serde(default = "default_ca_key")]
    #[schemars(regex(pattern = "^[-._a-zA-Z0-9]{1,253}$"))]
    pub key: String,
}

fn default_ca_key() -> String {
    crate::names::SECRET_CA.to_owned()
}

/// An OIDC issuer.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IssuerSpec {
    /// Local name, as in the subjects `oidc:NAME/SUB` and `group:NAME/GROUP`.
    #[schemars(length(max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// HTTPS URL of the issuer, exactly as in the `iss` claim.
    #[schemars(length(max = 1024), regex(pattern = r"^https://[^\s?#@]+$"))]
    pub url: String,
    /// Audience that its tokens must have.
    #[schemars(length(min = 1, max = 253))]
    pub audience: String,
    /// Claim that lists the groups of the subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub groups_claim: Option<String>,
    /// CA bundle of the issuer's HTTPS server, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 16384))]
    pub ca: Option<String>,
}

/// State of TLS and of the access mode.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SecurityStatus {
    /// Mode that the members run or are being restarted in: `Permissive` or
    /// `Enforced`. Absent if that is open. Between open and `Enforced` it is
    /// `Permissive` until every member has reached that mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<SecurityMode>,
    /// True if every member serves TLS.
    pub serves_tls: bool,
    /// True if the cluster was bootstrapped open. Its trust ConfigMaps then name no
    /// Holdfast namespace, so that clients keep the one that they use.
    pub began_open: bool,
    /// True once the issuer keys, bindings and trust ConfigMaps have first been in
    /// place.
    pub provisioned: bool,
    /// Time at which the members' certificate expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expiry: Option<Time>,
    /// SHA-256 fingerprints of the CAs that members and clients must trust.
    #[schemars(length(max = 64))]
    pub ca_fingerprints: Vec<String>,
    /// The CA rotation in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_rotation: Option<CaRotationStatus>,
    /// Replacement of an admin token that has been sent without TLS. `Pending`: it
    /// starts when all members enforce. `Adding`: the members learn the new token.
    /// `Removing`: they drop the old one. Absent when there is none to replace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_token_replacement: Option<TokenReplacement>,
}

/// A CA rotation in progress.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CaRotationStatus {
    /// `TrustBoth`: members and clients learn the new CA. `ServeNew`: the members
    /// switch to a certificate from it. `DropOld`: they stop trusting the old CA.
    /// Every member confirms a step before the next one starts.
    pub step: CaRotationStep,
    /// End of the overlap. Set during `TrustBoth`, once all members have confirmed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap_ends: Option<Time>,
}

/// A step of a CA rotation.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CaRotationStep {
    /// Members and clients learn the new CA.
    TrustBoth,
    /// The members switch to a certificate from the new CA.
    ServeNew,
    /// The members stop trusting the old CA.
    DropOld,
}

/// A step in replacing the admin token.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenReplacement {
    /// It starts when all members enforce.
    Pending,
    /// The members learn the new token.
    Adding,
    /// The members drop the old token.
    Removing,
}
