//! The records of the policy, and their validation. Apply validates too, so the rules are frozen for a cluster level.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use holdfast_types::internal::validate_segment;

use crate::access::denial::{check_text, ensure};
use crate::access::right::{CLUSTER_ROLES, word_enum};
use crate::access::{
    BUILT_IN_ROLES, InvalidAccess, Issuer, KeySet, KeySource, Quota, Rule, Subject, SubjectPattern,
    TokenDigest,
};
use crate::limits::{BINDING_SUBJECTS_MAX, MANAGED_BY_BYTES_MAX, POLICY_RECORD_BYTES_MAX, ROLE_RULES_MAX};
use crate::{NamespaceName, Revision};

word_enum!(
    /// The kind of a record. Each kind has its own names.
    Kind, "kind of record", {
        /// A [`Role`].
        Role = "role",
        /// A [`Binding`].
        Binding = "binding",
        /// A [`Token`].
        Token = "token",
        /// An [`Issuer`].
        Issuer = "issuer",
        /// A [`Revocation`].
        Revocation = "revocation",
        /// A [`Quota`].
        Quota = "quota",
    }
);

impl Kind {
    /// All kinds, in the order of their declaration.
    pub const ALL: [Self; 6] =
        [Self::Role, Self::Binding, Self::Token, Self::Issuer, Self::Revocation, Self::Quota];
}

/// A named part of the policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The name. That of a revocation is the revoked subject.
    pub name: String,
    /// The controller that writes it; empty if there is none.
    pub managed_by: String,
    /// The contents.
    pub spec: Spec,
}

/// A record with the revision that last changed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRecord {
    pub record: Record,
    pub revision: Revision,
}

/// The contents of a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Spec {
    Role(Role),
    Binding(Binding),
    /// A static token.
    Token(Token),
    /// An OIDC issuer.
    Issuer(Issuer),
    Revocation(Revocation),
    Quota(Quota),
    /// A static token from a backup, which proves nothing until it is put again. It may have been deleted after the backup.
    SuspendedToken(Token),
}

impl Spec {
    /// Returns its static token, suspended or not.
    #[must_use]
    pub const fn token(&self) -> Option<&Token> {
        if let Self::Token(token) | Self::SuspendedToken(token) = self { Some(token) } else { None }
    }
}

/// A list of rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    pub rules: Vec<Rule>,
}

/// Gives a role to subjects. It has no effect while the role does not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// The role's name.
    pub role: String,
    /// The subjects and groups.
    pub subjects: Vec<SubjectPattern>,
    /// The namespace in which the role applies; `None` for all.
    pub namespace: Option<NamespaceName>,
}

/// A static token. Several may have the same subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The subject that it proves, `token:NAME`.
    pub subject: Subject,
    pub digest: TokenDigest,
    /// When it was registered.
    pub created_ms: u64,
    /// When it expires, if ever.
    pub expires_ms: Option<u64>,
}

/// Invalidates the credentials of a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// Credentials issued at or before this time are invalid.
    pub issued_until_ms: u64,
}

/// A change of the policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Creates or replaces a record.
    Put(Record),
    /// Deletes a record if it exists.
    Delete { kind: Kind, name: String },
    /// Replaces the keys of an issuer.
    SetKeys {
        /// The issuer.
        source: KeySource,
        keys: KeySet,
    },
}

impl Record {
    /// Returns the kind of its contents.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        match self.spec {
            Spec::Role(_) => Kind::Role,
            Spec::Binding(_) => Kind::Binding,
            Spec::Token(_) | Spec::SuspendedToken(_) => Kind::Token,
            Spec::Issuer(_) => Kind::Issuer,
            Spec::Revocation(_) => Kind::Revocation,
            Spec::Quota(_) => Kind::Quota,
        }
    }

    /// Checks everything that does not depend on other records.
    pub fn validate(&self) -> Result<(), InvalidAccess> {
        let Self { name, managed_by, spec } = self;
        if self.kind() != Kind::Revocation {
            validate_segment("the name", name)?;
        }
        check_text("managed_by", managed_by, MANAGED_BY_BYTES_MAX)?;
        match spec {
            Spec::Role(Role { rules }) => {
                ensure(!BUILT_IN_ROLES.contains(&name.as_str()), || {
                    format!("the role {name} is built in and cannot be changed")
                })?;
                check_count("a role", "rules", rules.len(), ROLE_RULES_MAX)?;
                rules.iter().try_for_each(Rule::validate)
            }
            Spec::Binding(binding) => binding.validate(),
            Spec::Token(Token { subject, .. }) | Spec::SuspendedToken(Token { subject, .. }) => {
                let subject = Subject::new(subject.as_str())?;
                ensure(subject.as_str().starts_with("token:"), || {
                    format!("the subject of a static token must have the form token:NAME, not {subject}")
                })
            }
            Spec::Issuer(issuer) => issuer.validate(),
            Spec::Revocation(_) => {
                let is_group = Subject::new(name.as_str())?.scope("group:").is_some();
                ensure(!is_group && !name.ends_with("/*"), || {
                    format!("only a single subject can be revoked; delete the bindings of {name} instead")
                })
            }
            Spec::Quota(quota) => quota.validate(),
        }?;
        check_size(self)
    }
}

impl Binding {
    fn validate(&self) -> Result<(), InvalidAccess> {
        let Self { role, subjects, namespace } = self;
        validate_segment("the role name", role)?;
        check_count("a binding", "subjects", subjects.len(), BINDING_SUBJECTS_MAX)?;
        subjects.iter().try_for_each(|subject| SubjectPattern::new(subject.as_str()).map(drop))?;
        ensure(namespace.is_none() || !CLUSTER_ROLES.contains(&role.as_str()), || {
            format!("the role {role} applies to the whole cluster, so it must be bound in all namespaces")
        })
    }
}

fn check_count(what: &str, items: &str, count: usize, max: usize) -> Result<(), InvalidAccess> {
    ensure((1..=max).contains(&count), || format!("{what} needs 1 to {max} {items}, but has {count}"))
}

/// Returns the encoded size of a record or key set.
pub(super) fn size_of(value: &impl Serialize) -> usize {
    postcard::to_stdvec(value).expect("a record holds only plain data").len()
}

pub(super) fn check_size(value: &impl Serialize) -> Result<(), InvalidAccess> {
    let bytes = size_of(value);
    ensure(bytes <= POLICY_RECORD_BYTES_MAX, || {
        format!("the record is {bytes} bytes long; the limit is {POLICY_RECORD_BYTES_MAX}")
    })
}
