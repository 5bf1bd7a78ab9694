//! Who sends a request: subjects, the patterns that bindings match them with, and the requester.

use serde::{Deserialize, Serialize};
use std::fmt;

use holdfast_types::internal::validate_segment;

use crate::access::InvalidAccess;
use crate::access::denial::{check_text, ensure};
use crate::limits::SUBJECT_BYTES_MAX;

const SUBJECT_FORMS: &str =
    "sa:NAMESPACE/NAME, oidc:ISSUER/SUB, group:ISSUER/NAME, cert:URI, cn:NAME or token:NAME";

/// An authenticated name: `sa:NAMESPACE/NAME`, `oidc:ISSUER/SUB`, `group:ISSUER/NAME`, `cert:URI`, `cn:NAME` or
/// `token:NAME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Subject(String);

impl Subject {
    /// Parses a subject.
    ///
    /// # Errors
    /// [`InvalidAccess`] if the text has none of the forms, is too long or contains a control character.
    pub fn new(text: impl Into<String>) -> Result<Self, InvalidAccess> {
        let text = text.into();
        check_text("a subject", &text, SUBJECT_BYTES_MAX)?;
        ensure(is_subject(&text), || format!("subject {text:?} must have the form {SUBJECT_FORMS}"))?;
        Ok(Self(text))
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the account that quotas charge: `sa:NAMESPACE/*` for a ServiceAccount, otherwise the subject.
    #[must_use]
    pub fn account(&self) -> SubjectPattern {
        match self.scope("sa:") {
            Some(namespace) => SubjectPattern(["sa:", namespace, "/*"].concat()),
            None => self.clone().into(),
        }
    }

    /// Returns the text between `kind` and the first slash, if the subject is of that kind.
    pub(super) fn scope(&self, kind: &str) -> Option<&str> {
        Some(self.0.strip_prefix(kind)?.split_once('/')?.0)
    }
}

fn is_subject(text: &str) -> bool {
    let Some((kind, rest)) = text.split_once(':') else { return false };
    let pair = rest.split_once('/').filter(|(scope, name)| !scope.is_empty() && !name.is_empty());
    match kind {
        "sa" => pair.is_some_and(|(_, name)| !name.contains('/')) && !rest.contains(['*', ' ']),
        "oidc" | "group" => pair.is_some_and(|(issuer, _)| validate_segment("issuer", issuer).is_ok()),
        "cert" | "cn" => !rest.is_empty(),
        "token" => validate_segment("token name", rest).is_ok(),
        _ => false,
    }
}

/// One subject, or all subjects below a slash, such as `sa:billing/*`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SubjectPattern(String);

impl SubjectPattern {
    /// Parses a pattern.
    ///
    /// # Errors
    /// [`InvalidAccess`] if it could match no subject, or ends in a `*` that does not follow a slash.
    pub fn new(text: impl Into<String>) -> Result<Self, InvalidAccess> {
        let pattern = Self(text.into());
        let text = pattern.as_str();
        check_text("a subject", text, SUBJECT_BYTES_MAX)?;
        let is_valid = match pattern.prefix() {
            Some(prefix) => is_subject(&format!("{prefix}x")),
            None => is_subject(text) && !text.ends_with('*'),
        };
        ensure(is_valid, || {
            format!("subject {text:?} must have the form {SUBJECT_FORMS}; a wildcard must be a final `/*`")
        })?;
        Ok(pattern)
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether the pattern matches `subject`.
    #[must_use]
    pub fn matches(&self, subject: &Subject) -> bool {
        self.prefix().map_or(self.0 == subject.0, |prefix| subject.0.starts_with(prefix))
    }

    /// Returns a wildcard pattern without its `*`.
    pub(super) fn prefix(&self) -> Option<&str> {
        self.0.strip_suffix('*').filter(|prefix| prefix.ends_with('/'))
    }
}

impl From<Subject> for SubjectPattern {
    fn from(subject: Subject) -> Self {
        Self(subject.0)
    }
}

/// The SHA-256 of a static token.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenDigest(pub [u8; 32]);

impl fmt::Debug for TokenDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenDigest(..)")
    }
}

/// What a verified credential proves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Principal {
    pub subject: Subject,
    /// Its groups, at most [`GROUPS_MAX`](crate::access::GROUPS_MAX).
    pub groups: Vec<Subject>,
    /// When the credential was issued.
    pub issued_ms: u64,
    /// The digest of a static token, so that its deletion takes effect in log order.
    pub token_digest: Option<TokenDigest>,
}

impl Principal {
    /// A principal without groups, whose credential is newer than every revocation.
    #[must_use]
    pub const fn new(subject: Subject) -> Self {
        Self { subject, groups: Vec::new(), issued_ms: u64::MAX, token_digest: None }
    }
}

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Actor {
    /// No valid credential.
    Anonymous,
    /// The admin token, which may do everything.
    AdminToken,
    /// A subject, whose rights the policy defines.
    Principal(Principal),
}

/// The sender of a request, and how the node that received it treats denials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    /// The sender.
    pub actor: Actor,
    /// Whether the policy and quotas are enforced for this request.
    pub is_enforced: bool,
}

impl Requester {
    /// A sender without a credential, for whom nothing is enforced.
    pub const ANONYMOUS: Self = Self { actor: Actor::Anonymous, is_enforced: false };

    /// Returns the principal, unless the sender is anonymous or has the admin token.
    #[must_use]
    pub const fn principal(&self) -> Option<&Principal> {
        match &self.actor {
            Actor::Principal(principal) => Some(principal),
            Actor::Anonymous | Actor::AdminToken => None,
        }
    }

    /// Returns the subject of [`Self::principal`].
    #[must_use]
    pub fn subject(&self) -> Option<&Subject> {
        self.principal().map(|principal| &principal.subject)
    }
}

impl fmt::Display for Requester {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.actor {
            Actor::Anonymous => "anonymous",
            Actor::AdminToken => "admin",
            Actor::Principal(principal) => principal.subject.as_str(),
        })
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for SubjectPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
