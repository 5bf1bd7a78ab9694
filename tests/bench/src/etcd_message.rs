//! The messages that create etcd's users and roles, which Holdfast's etcd API does not have.

/// The requests of the `Auth` service that have a name, and a password or a role.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct NamePair {
    #[prost(string, tag = "1")]
    pub(super) first: String,
    #[prost(string, tag = "2")]
    pub(super) second: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Permission {
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) range_end: Vec<u8>,
}

impl Permission {
    pub(super) const READ_WRITE: i32 = 2;
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct GrantPermissionRequest {
    #[prost(string, tag = "1")]
    pub(super) role: String,
    #[prost(message, optional, tag = "2")]
    pub(super) permission: Option<Permission>,
}
