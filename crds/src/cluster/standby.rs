//! A `HoldfastCluster` that follows another cluster until it is promoted.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::KeyRef;

/// Makes the pods standbys of a cluster in another region, their primary. They serve only
/// stale reads and watches until `promote` is set.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{"rule": "!has(oldSelf.promote) || (has(self.promote) && self.promote.mode in [oldSelf.promote.mode, 'Forced'])", "message": "promote cannot be removed, and its mode can change only to Forced"}]))]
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
    /// `backup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_secret_ref: Option<KeyRef>,
    /// Number of standbys. Each follows the primary by itself.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 9))]
    pub replicas: i32,
    /// Follows a primary that is encrypted at rest without `spec.encryption`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plaintext: bool,
    /// Makes a new cluster from the most advanced standby.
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
            promote: None,
        }
    }
}

/// The promotion of a standby.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PromoteSpec {
    /// `Planned` waits until the primary is retired, loses nothing, and keeps sessions and
    /// locks. `Forced` does not wait: the primary must be stopped, or cut off from its clients.
    pub mode: PromoteMode,
    /// Seconds for which a forced promotion grants no session or lock. Defaults to the
    /// longest TTL plus lock delay among the copied sessions, and at least 30.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_592_000))]
    pub quiet_seconds: Option<i32>,
    /// Key of a Secret in the same namespace with an admin token of the primary. With it, a
    /// Job retires the primary as soon as that responds. Without it, you must do so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_token_secret_ref: Option<KeyRef>,
}

impl PromoteSpec {
    /// Creates a promotion that does not retire the primary.
    #[must_use]
    pub const fn new(mode: PromoteMode) -> Self {
        Self { mode, quiet_seconds: None, admin_token_secret_ref: None }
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
}
