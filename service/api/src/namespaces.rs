//! Namespaces: `/v1/namespaces`.

use serde::{Deserialize, Serialize};

/// A namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct NamespaceView {
    /// Namespace name, a DNS label.
    pub name: String,
    /// Revision at which the namespace was created. Its history starts at this revision.
    pub create_revision: u64,
}

/// A page of namespaces, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct NamespaceList {
    /// Namespaces on this page.
    pub items: Vec<NamespaceView>,
    /// Store revision at which this page was read.
    pub revision: u64,
    /// Pass as `cursor` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}
