//! The records of the access policy.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::access::{RecordKind, Resource, Verb};

/// A policy record, stored at `/v1/access/{KIND}/{name}`.
pub trait Record: Serialize + DeserializeOwned {
    /// The kind of this record.
    const KIND: RecordKind;

    /// Returns the name, which is unique within the kind.
    fn name(&self) -> &str;
}

macro_rules! records {
    ($($type:ident: $kind:ident),+) => {$(
        impl Record for $type {
            const KIND: RecordKind = RecordKind::$kind;

            fn name(&self) -> &str {
                &self.name
            }
        }
    )+};
}
records!(Role: Roles, Binding: Bindings, Token: Tokens, Issuer: Issuers, Revocation: Revocations, Quota: Quotas);

/// All records of one kind, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordList<T> {
    /// The records.
    pub items: Vec<T>,
    /// Store revision at which the list was read.
    pub revision: u64,
}

/// The result of writing or deleting a policy record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RecordWrite {
    /// Store revision from which the change is in force.
    pub revision: u64,
}

/// A named list of rules. The roles `viewer`, `user`, `owner`, `monitor`, `backup` and `admin` are built in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Role {
    /// Name of the role. Optional in a request, where it must match the path.
    #[serde(default)]
    pub name: String,
    /// What the role allows.
    pub rules: Vec<Rule>,
    /// The tool that manages the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub managed_by: Option<String>,
}

/// Allows a verb on some keys, locks or elections.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Rule {
    /// `read` or `write` for keys; `read`, `acquire` or `break` for locks and elections.
    pub verb: Verb,
    /// `keys`, `locks` or `elections`.
    pub resource: Resource,
    /// An exact name, or a prefix followed by `*`.
    pub name: String,
}

/// Gives a role to subjects, in one namespace or in all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Binding {
    /// Name of the binding. Optional in a request, where it must match the path.
    #[serde(default)]
    pub name: String,
    /// Name of the role, which must exist.
    pub role: String,
    /// The subjects, such as `sa:billing/worker`. One that ends in `/*` matches a prefix.
    pub subjects: Vec<String>,
    /// The namespace in which the role applies, or `*` for all. `monitor`, `backup` and `admin` need `*`.
    pub namespace: String,
    /// The tool that manages the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub managed_by: Option<String>,
}

/// A static token. The cluster stores only its digest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Token {
    /// Name of the record. Optional in a request, where it must match the path.
    #[serde(default)]
    pub name: String,
    /// The subject that the token authenticates, `token:NAME`. The default uses the name of the record. Several
    /// tokens may have the same subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// SHA-256 of the token's text, as 64 lower-case hex digits.
    pub sha256: String,
    /// When the token was registered, in Unix seconds. The default and the maximum is the current time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issued_at: Option<u64>,
    /// When the token expires, in Unix seconds. The default is 90 days after `issued_at`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
    /// `true` for a token from a backup, which is refused until its record is put again without this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(read_only))]
    pub suspended: Option<bool>,
}

/// An OIDC issuer, whose tokens authenticate `oidc:NAME/SUB` and `group:NAME/GROUP`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Issuer {
    /// Local name of the issuer. Optional in a request, where it must match the path.
    #[serde(default)]
    pub name: String,
    /// The issuer's `https` URL, exactly as in the `iss` claim.
    pub url: String,
    /// The audience that a token must have.
    pub audience: String,
    /// The claim that lists a subject's groups. Without it, groups are not read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups_claim: Option<String>,
    /// PEM certificates that verify the issuer's server, in place of the system's roots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The tool that manages the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub managed_by: Option<String>,
}

/// Rejects every credential of a subject that was issued up to a given time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Revocation {
    /// The subject. Optional in a request, where it must match the path.
    #[serde(default)]
    pub name: String,
    /// Credentials issued at or before this Unix time are rejected. The default is the current time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked_at: Option<u64>,
}

/// Overrides the default quotas of a namespace, an account or both. An absent limit keeps its default. Among
/// several records for one target, the highest limit applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Quota {
    /// Name of the record. Optional in a request, where it must match the path.
    #[serde(default)]
    pub name: String,
    /// The namespace whose limits it sets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The account whose limits it sets: `sa:NAMESPACE/*` for the ServiceAccounts of a Kubernetes namespace, or
    /// any other subject.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// Removes all limits. An unlimited account is exempt from the quotas of namespaces too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unlimited: bool,
    /// For a namespace: bytes of current keys and values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// For a namespace: number of keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    /// For a namespace: number of claims and lock delays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<u64>,
    /// For an account: number of sessions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u64>,
    /// For an account: writes per second on each node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes_per_second: Option<u64>,
    /// For an account: bytes written per second on each node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_bytes_per_second: Option<u64>,
    /// Set by the operator: the UID of the Kubernetes namespace that the quota belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_uid: Option<String>,
    /// The tool that manages the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub managed_by: Option<String>,
}
