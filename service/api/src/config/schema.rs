//! JSON Schemas that are bound to key prefixes: `/v1/namespaces/{ns}/schema` and `…/schemas`.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A JSON Schema that every value written to a key with a prefix must fit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ConfigSchema {
    /// Key prefix.
    pub prefix: String,
    /// Revision at which the schema was bound.
    pub revision: u64,
    /// The JSON Schema.
    pub schema: Value,
}

/// The schemas of a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct SchemaList {
    /// The schemas that apply to keys which the caller may read, sorted by prefix.
    pub items: Vec<ConfigSchema>,
    /// Store revision at which the list was read.
    pub revision: u64,
}

/// The result of binding a schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct SchemaReport {
    /// Key prefix.
    pub prefix: String,
    /// Revision at which the schema was bound. Every value written at a later revision fits it.
    pub revision: u64,
    /// Existing values that do not fit. They are kept.
    pub violations: Vec<SchemaViolation>,
    /// False if more values may not fit, because the check or the list was cut short.
    pub complete: bool,
}

/// A mistake in a value, according to a schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct SchemaViolation {
    /// Config key.
    pub key: String,
    /// Prefix that the schema is bound to.
    pub prefix: String,
    /// JSON pointer (RFC 6901) to the mistake in the value. Empty for the value as a whole.
    pub pointer: String,
    /// Human-readable description of the mistake.
    pub message: String,
}
