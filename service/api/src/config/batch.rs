//! Batches: `POST /v1/namespaces/{ns}/batch` writes and deletes many keys in one revision.

use serde::{Deserialize, Serialize};

use crate::config::{
    txn::PutError,
    value::{Base64, ValueJson},
};

/// Writes and deletes that are applied atomically, in one revision. A key may appear only once.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BatchRequest {
    /// Items to write. An item that would not change keeps its revision and version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub put: Vec<BatchPut>,
    /// Keys to delete. A missing key is not an error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delete: Vec<String>,
    /// Scope of `prune` and `unchanged_since`, which require it. The empty prefix is the whole namespace.
    /// The keys in `put` and `delete` are complete keys, and are not relative to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Also delete every key that starts with `prefix` and is not in `put`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prune: bool,
    /// Apply the batch only if no key that starts with `prefix` was written or deleted after this revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unchanged_since: Option<u64>,
}

/// A write in a batch. The item is permanent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BatchPutJson", into = "BatchPutJson")]
pub struct BatchPut {
    /// Config key.
    pub key: String,
    /// Value to write.
    pub value: Vec<u8>,
    /// Media type of the value. Defaults to `application/octet-stream`.
    pub content_type: Option<String>,
    /// Tool or person that manages the item. If absent, the item has no manager.
    pub managed_by: Option<String>,
}

/// A write in a batch. Give the value either as text or in base64. The item is permanent.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = BatchPut))]
struct BatchPutJson {
    /// Config key.
    key: String,
    /// Value to write, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// Value to write, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>, content_encoding = "base64"))]
    value_base64: Option<Base64>,
    /// Media type of the value. Defaults to `application/octet-stream`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// Tool or person that manages the item. If absent, the item has no manager.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    managed_by: Option<String>,
}

#[cfg(feature = "schema")]
crate::schema::same_schema_as!(BatchPut, BatchPutJson);

impl From<BatchPut> for BatchPutJson {
    fn from(put: BatchPut) -> Self {
        let BatchPut { key, value, content_type, managed_by } = put;
        let ValueJson { value, value_base64 } = ValueJson::from(Some(value));
        Self { key, value, value_base64, content_type, managed_by }
    }
}

impl TryFrom<BatchPutJson> for BatchPut {
    type Error = PutError;

    fn try_from(json: BatchPutJson) -> Result<Self, Self::Error> {
        let BatchPutJson { key, value, value_base64, content_type, managed_by } = json;
        let value = ValueJson { value, value_base64 }.into_bytes()?.ok_or(PutError::NoValue)?;
        Ok(Self { key, value, content_type, managed_by })
    }
}

/// The result of a batch, or of the deletion or rollback of a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct BatchResult {
    /// Revision of all the changes. If nothing changed, the store's revision.
    pub revision: u64,
    /// Number of keys that were created.
    pub created: u64,
    /// Number of existing keys that were written.
    pub updated: u64,
    /// Number of keys that were deleted.
    pub deleted: u64,
    /// Number of keys that needed no change.
    pub unchanged: u64,
    /// Number of ephemeral or managed keys that a rollback left as they are.
    pub skipped: u64,
}
