//! A `HoldfastCluster` that follows another cluster until it is promoted.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::KeyRef;

/// The cluster in another region. A new resource runs standbys of it, which serve only stale
/// reads and watches until `promote` is set. An active cluster becomes its standby after a
/// planned switch to it.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StandbySpec {
    /// API URLs of the primary.
    #[schemars(
        length(min = 1, max = 16),
        inner(length(max = 512), regex(pattern = r"^https?://[^\s,@?#]+$"))
    )]
    pub endpoints: Vec<String>,
    /// Key of a Secret in the same namespace with the CAs that verify the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_secret_ref: Option<KeyRef>,
    /// Name that the primary's certificate must have. Defaults to the host of each URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub tls_name: Option<String>,
    /// Key of a Secret in the same namespace with a token of the primary that has the role
    /// `admin`. The role `backup` is enough to follow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_secret_ref: Option<KeyRef>,
    /// Number of standbys. Each follows the primary by itself.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 9))]
    pub replicas: i32,
    /// Follows a primary that is encrypted at rest without `spec.encryption`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plaintext: bool,
    /// Trusts the ServiceAccounts of the other region's Kubernetes like those of the same
    /// name in this one, and adds `caSecretRef` to the CAs that pods get.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<RegionIssuer>,
    /// Makes the most advanced standby the successor of the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promote: Option<PromoteSpec>,
}

const fn one() -> i32 {
    1
}

impl StandbySpec {
    /// Creates the spec of one standby without credentials.
    #[must_use]
    pub const fn new(endpoints: Vec<String>) -> Self {
        Self {
            endpoints,
            ca_secret_ref: None,
            tls_name: None,
            token_secret_ref: None,
            replicas: one(),
            plaintext: false,
            issuer: None,
            promote: None,
        }
    }
}

/// The issuer of ServiceAccount tokens in the other region.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RegionIssuer {
    /// The `issuer` in its `/.well-known/openid-configuration`.
    #[schemars(length(max = 200), regex(pattern = r"^https://[^\s,=@?#]+$"))]
    pub url: String,
    /// Key of a Secret in the same namespace with its `/openid/v1/jwks`. Without it, the
    /// members fetch the keys from the URL, which must then be public.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_secret_ref: Option<KeyRef>,
}

/// The promotion of a standby.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PromoteSpec {
    /// `Planned` retires the primary, loses nothing, and keeps sessions and locks.
    /// `Forced` is for a primary that no longer serves.
    pub mode: PromoteMode,
    /// ID of the primary to replace, from `status.standby.primaryClusterId`. The promotion
    /// applies to no other, so it may stay in the spec. Without it, it applies only if this
    /// resource was never active.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub cluster_id: Option<String>,
    /// Checks whose failure does not stop the switch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 6), inner(regex(pattern = "^(access|apis|grants|trust|primary|newest)$")))]
    pub ignore: Vec<String>,
    /// Seconds for which a forced promotion grants no session or lock. Defaults to the
    /// longest lease of the last 30 days, and at least the
    /// cluster's `max-ttl` or else 30.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_592_000))]
    pub quiet_seconds: Option<i32>,
    /// Key of a Secret in the same namespace with an admin token of the primary. It is
    /// needed only if `tokenSecretRef` lacks that role. Without either, you must retire the
    /// primary yourself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_token_secret_ref: Option<KeyRef>,
}

impl PromoteSpec {
    /// Creates a promotion with the defaults.
    #[must_use]
    pub const fn new(mode: PromoteMode) -> Self {
        Self { mode, cluster_id: None, ignore: Vec::new(), quiet_seconds: None, admin_token_secret_ref: None }
    }
}

/// Mode of a promotion.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PromoteMode {
    /// The primary is retired first.
    Planned,
    /// The primary is lost.
    Forced,
}

/// The progress of the most advanced standby. After a promotion, it stays as it was.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct StandbyStatus {
    /// ID of the primary.
    pub primary_cluster_id: String,
    /// The revision that it has.
    pub revision: i64,
    /// It has every write that the primary acknowledged before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub complete_as_of: Option<Time>,
    /// ID of the cluster that this resource ran before it became a standby.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_cluster_id: Option<String>,
    /// ID of a cluster in the other region that has replaced this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub successor_cluster_id: Option<String>,
    /// The forced `spec.standby.promote` that was refused, as JSON. It is not tried again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_promotion: Option<String>,
    /// The checks that it has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_reason: Option<String>,
}
