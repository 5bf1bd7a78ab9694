//! Encryption at rest of a `HoldfastCluster`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::KeyRef;

/// Source of the encryption keys: up to three lines, each with 32 bytes in base64.
/// The first one encrypts. Without the keys, the data is lost.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{"rule": "has(self.secretRef) != has(self.keyFile)", "message": "exactly one of secretRef and keyFile must be set"}]))]
#[non_exhaustive]
pub struct EncryptionSpec {
    /// Key of a Secret in the same namespace. The operator never creates, changes or
    /// deletes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<KeyRef>,
    /// Absolute path of a file that `podTemplate` provides, for instance through Vault
    /// Agent or a CSI driver. It must not be on the data volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024), regex(pattern = "^/"))]
    pub key_file: Option<String>,
}

/// State of encryption at rest.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct EncryptionStatus {
    /// Fingerprints of the keys that the members need in order to start. A key leaves
    /// this list only while all members respond.
    #[schemars(length(max = 64))]
    pub keys_in_use: Vec<String>,
}
