//! The records of a cluster's policy that the operator reads and writes, and how it marks its own.

use std::collections::BTreeMap;

use holdfast_api::access::{Binding, Issuer, Quota, Role};

/// The first word of `managed_by` in the operator's records.
const MANAGER: &str = "holdfast-operator";

/// The kinds of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PolicyKind {
    Binding,
    Role,
    Issuer,
    Quota,
    Namespace,
}

/// A policy record, or a Holdfast namespace. The operator creates namespaces, but never deletes one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PolicyRecord {
    Binding(Binding),
    Role(Role),
    Issuer(Issuer),
    Quota(Quota),
    Namespace(String),
}

/// The kind and the name of a record.
pub(super) type RecordKey = (PolicyKind, String);

/// The records of a cluster.
pub(super) type Policy = BTreeMap<RecordKey, PolicyRecord>;

/// The declaration in Kubernetes that a record comes from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// The cluster's own spec.
    Cluster,
    /// A tenant, by name.
    Tenant(String),
    /// A `HoldfastAccess`.
    Access { namespace: String, uid: String },
    /// The certificate of one, with the UID of the `HoldfastCluster` in its region.
    Certificate { namespace: String, uid: String, cluster: String },
}

impl Origin {
    /// Returns the `managed_by` of its records.
    pub(super) fn managed_by(&self) -> String {
        match self {
            Self::Cluster => MANAGER.to_owned(),
            Self::Tenant(name) => format!("{MANAGER} tenant {name}"),
            Self::Access { namespace, uid } => format!("{MANAGER} HoldfastAccess {namespace} {uid}"),
            Self::Certificate { namespace, uid, cluster } => {
                format!("{MANAGER} certificate {namespace} {uid} {cluster}")
            }
        }
    }

    fn parse(managed_by: &str) -> Option<Self> {
        match managed_by.split(' ').collect::<Vec<_>>()[..] {
            [MANAGER] => Some(Self::Cluster),
            [MANAGER, "tenant", name] => Some(Self::Tenant(name.to_owned())),
            [MANAGER, "HoldfastAccess", namespace, uid] => {
                Some(Self::Access { namespace: namespace.to_owned(), uid: uid.to_owned() })
            }
            [MANAGER, "certificate", namespace, uid, cluster] => Some(Self::Certificate {
                namespace: namespace.to_owned(),
                uid: uid.to_owned(),
                cluster: cluster.to_owned(),
            }),
            _ => None,
        }
    }
}

impl PolicyRecord {
    pub(super) fn key(&self) -> RecordKey {
        match self {
            Self::Binding(binding) => (PolicyKind::Binding, binding.name.clone()),
            Self::Role(role) => (PolicyKind::Role, role.name.clone()),
            Self::Issuer(issuer) => (PolicyKind::Issuer, issuer.name.clone()),
            Self::Quota(quota) => (PolicyKind::Quota, quota.name.clone()),
            Self::Namespace(name) => (PolicyKind::Namespace, name.clone()),
        }
    }

    /// Returns the origin of a record that the operator manages.
    pub(super) fn origin(&self) -> Option<Origin> {
        let managed_by = match self {
            Self::Binding(Binding { managed_by, .. })
            | Self::Role(Role { managed_by, .. })
            | Self::Issuer(Issuer { managed_by, .. })
            | Self::Quota(Quota { managed_by, .. }) => managed_by.as_deref(),
            Self::Namespace(_) => None,
        };
        Origin::parse(managed_by?)
    }
}
