//! The errors of access control: denied requests and invalid policy records.

use serde::{Deserialize, Serialize};

use crate::access::{NamePattern, Need, Subject};
use crate::domain::Rejection;
use crate::{InvalidName, SessionId};

/// The result of an authorization.
pub type Checked = Result<(), Denial>;

/// The reason why a request is not authorized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Denial {
    /// The request has no valid credential.
    #[error("the request has no valid credential")]
    Anonymous,
    /// The credential was revoked, or its static token or OIDC issuer was deleted.
    #[error("the credential has been revoked")]
    Revoked,
    /// No binding grants a right that the request needs.
    #[error("{subject} lacks {need}{}", allowed_clause(allowed))]
    Missing {
        /// The requester.
        subject: Subject,
        /// The first missing right.
        need: Need,
        /// If the need is for a prefix: some of the names for which the subject has that verb.
        allowed: Vec<NamePattern>,
    },
    /// The session belongs to another subject, or to none.
    #[error("{subject} does not own {}", session_clause(session.as_ref()))]
    NotOwner {
        /// The requester.
        subject: Subject,
        /// The session, if the request named it.
        session: Option<SessionId>,
    },
    /// The claim id is that of another subject's live claim.
    #[error("{subject} repeated the id of a claim that it does not own")]
    ClaimTaken {
        /// The requester.
        subject: Subject,
    },
    /// The session has a claim or key that its owner may no longer have.
    #[error(
        "session {session} cannot be renewed, because {subject} lacks {need}; release that claim or delete that key first"
    )]
    Renewal {
        /// The owner.
        subject: Subject,
        session: SessionId,
        /// The first missing right.
        need: Need,
    },
    /// Only the role `viewer` grants the right, and the value is secret. Apply never returns it, and it has no encoding, so it
    /// must stay the last variant.
    #[serde(skip)]
    #[error("{subject} lacks {need}: the value is secret, and the role viewer reads no secret values")]
    Secret { subject: Subject, need: Need },
}

fn allowed_clause(allowed: &[NamePattern]) -> String {
    let names: Vec<String> = allowed.iter().map(ToString::to_string).collect();
    if names.is_empty() { String::new() } else { format!("; it has that right on {}", names.join(", ")) }
}

fn session_clause(session: Option<&SessionId>) -> String {
    session.map_or_else(|| "the session of this claim".to_owned(), |id| format!("session {id}"))
}

impl Denial {
    /// Returns whether the credential is the problem, rather than a missing right.
    #[must_use]
    pub const fn is_unauthenticated(&self) -> bool {
        matches!(self, Self::Anonymous | Self::Revoked)
    }

    /// Returns the right whose grant would remove this denial, if there is one.
    #[must_use]
    pub const fn need(&self) -> Option<&Need> {
        match self {
            Self::Missing { need, .. } | Self::Renewal { need, .. } | Self::Secret { need, .. } => Some(need),
            Self::Anonymous | Self::Revoked | Self::NotOwner { .. } | Self::ClaimTaken { .. } => None,
        }
    }

    /// Returns the denied subject, if its credential is valid.
    #[must_use]
    pub const fn subject(&self) -> Option<&Subject> {
        match self {
            Self::Missing { subject, .. }
            | Self::NotOwner { subject, .. }
            | Self::ClaimTaken { subject }
            | Self::Renewal { subject, .. }
            | Self::Secret { subject, .. } => Some(subject),
            Self::Anonymous | Self::Revoked => None,
        }
    }
}

impl From<Denial> for Rejection {
    fn from(denial: Denial) -> Self {
        if matches!(denial, Denial::ClaimTaken { .. }) {
            return Self::ClaimConflict;
        }
        Self::Denied(Box::new(denial))
    }
}

/// The reason why a subject, a record or a change of the policy is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct InvalidAccess(pub String);

impl From<InvalidName> for InvalidAccess {
    fn from(error: InvalidName) -> Self {
        Self(error.to_string())
    }
}

/// Fails with `reason` unless `holds`.
pub(super) fn ensure(holds: bool, reason: impl FnOnce() -> String) -> Result<(), InvalidAccess> {
    if holds { Ok(()) } else { Err(InvalidAccess(reason())) }
}

/// Checks that a text is bounded and free of control characters.
pub(super) fn check_text(what: &str, text: &str, bytes_max: usize) -> Result<(), InvalidAccess> {
    let bytes = text.len();
    ensure(bytes <= bytes_max, || format!("{what} is {bytes} bytes long; the limit is {bytes_max}"))?;
    ensure(!text.contains(char::is_control), || format!("{what} must not contain control characters"))
}
