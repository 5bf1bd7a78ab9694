//! The import of a ZooKeeper tree: `POST /v1/namespaces/{ns}/znodes`.

use serde::{Deserialize, Serialize};

use super::value::Base64;

/// One step of an import. The first has only `zxid`, and the others have `import`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ZnodeImport {
    /// The newest zxid of the source. The store's revision is raised above it.
    pub zxid: u64,
    /// The id that the first step returned.
    pub import: Option<u64>,
    /// Persistent znodes, each after its parent.
    pub znodes: Vec<Znode>,
    /// Whether this step completes the import.
    pub last: bool,
}

/// The result of a step.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ZnodeImportId {
    /// The id of the import.
    pub import: u64,
}

/// A znode as ZooKeeper reports it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Znode {
    /// Its path.
    pub path: String,
    /// Its data, unless that is null.
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>))]
    data_base64: Option<Base64>,
    /// Its ACL. An entry is `permissions:scheme:id`, with the permissions as a number.
    pub acl: Vec<String>,
    /// The zxid of its creation.
    pub czxid: i64,
    /// The zxid of the last write of its data.
    pub mzxid: i64,
    /// The zxid of the last change of its children.
    pub pzxid: i64,
    /// The time of its creation, in Unix milliseconds.
    pub ctime: i64,
    /// The time of the last write of its data.
    pub mtime: i64,
    /// The version of its data.
    pub version: i32,
    /// The version of its children.
    pub cversion: i32,
    /// The version of its ACL.
    pub aversion: i32,
    /// The number of its children, with the ephemeral ones.
    pub num_children: i32,
}

impl Znode {
    /// Sets its data, and returns the former data.
    pub fn replace_data(&mut self, data: Option<Vec<u8>>) -> Option<Vec<u8>> {
        std::mem::replace(&mut self.data_base64, data.map(Base64)).map(|Base64(data)| data)
    }
}
