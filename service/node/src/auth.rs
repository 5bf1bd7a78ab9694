//! Identities and the access policy. The service layer checks every request against the policy, for all resources that the
//! request touches. Front ends never check access themselves.

use std::fmt;
use std::str::FromStr;

use constant_time_eq::constant_time_eq_32;
use holdfast_core::domain::{ClaimRef, LockRef};
use holdfast_core::{ConfigKey, NamespaceName, SessionId};
use holdfast_runtime::keys::{Secret, SecretError};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The shortest token: shorter ones can be guessed.
const TOKEN_BYTES_MIN: usize = 16;
/// The longest token: any longer one is another kind of file.
const TOKEN_BYTES_MAX: usize = 256;

/// The credentials of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Identity {
    /// No credentials.
    Anonymous,
    /// A bearer token, which may be invalid.
    Bearer(TokenDigest),
}

impl Identity {
    /// Returns the identity of a request with this token.
    pub fn bearer(token: &[u8]) -> Self {
        Self::Bearer(TokenDigest::of(token))
    }

    /// Returns the caller's name in the scopes of idempotency keys. A token says what its bearer may do, not who it is: a request that is
    /// repeated with the next token is the same request.
    pub fn scope(&self) -> &'static str {
        match self {
            Self::Anonymous | Self::Bearer(_) => "anonymous",
        }
    }
}

/// The SHA-256 of a token: all that a node keeps of it.
#[derive(Clone, Serialize, Deserialize)]
pub struct TokenDigest([u8; 32]);

impl TokenDigest {
    fn of(token: &[u8]) -> Self {
        Self(Sha256::digest(token).into())
    }
}

impl PartialEq for TokenDigest {
    /// Takes the same time wherever the two differ.
    fn eq(&self, other: &Self) -> bool {
        constant_time_eq_32(&self.0, &other.0)
    }
}

impl Eq for TokenDigest {}

impl fmt::Debug for TokenDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenDigest")
    }
}

/// The admin tokens of a file, one a line. There is at least one.
#[derive(Debug)]
pub struct AdminTokens(Vec<TokenDigest>);

impl AdminTokens {
    /// Checks that the identity has one of them.
    fn check(&self, identity: &Identity) -> Result<(), Denial> {
        match identity {
            Identity::Anonymous => Err(Denial::NoToken),
            Identity::Bearer(shown) if self.0.contains(shown) => Ok(()),
            Identity::Bearer(_) => Err(Denial::WrongToken),
        }
    }
}

impl FromStr for AdminTokens {
    type Err = SecretError;

    fn from_str(text: &str) -> Result<Self, SecretError> {
        let (min, max) = (TOKEN_BYTES_MIN, TOKEN_BYTES_MAX);
        let token = |(line, text): (usize, &str)| {
            let usable =
                (min..=max).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
            if usable {
                Ok(TokenDigest::of(text.as_bytes()))
            } else {
                Err(SecretError::NotAToken { line, min, max })
            }
        };
        let tokens = holdfast_api::text::entries(text).map(token).collect::<Result<Vec<_>, _>>()?;
        if tokens.is_empty() { Err(SecretError::Empty) } else { Ok(Self(tokens)) }
    }
}

/// The kind of access that a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// Reads.
    Read,
    /// Writes.
    Write,
    /// Overrides others, changes the cluster, or copies all of it.
    Administer,
}

/// One thing that a request touches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resource {
    /// A namespace itself, or the list of them.
    Namespace(Option<NamespaceName>),
    /// A session, or the list of them.
    Session(Option<SessionId>),
    /// A lock.
    Lock(LockRef),
    /// A claim.
    Claim(ClaimRef),
    /// The locks of a namespace with a prefix.
    Locks(NamespaceName, String),
    /// One key.
    Key(NamespaceName, ConfigKey),
    /// The keys of a namespace with a prefix.
    Keys(NamespaceName, String),
    /// The cluster.
    Cluster,
}

/// The reason why an administrative request is denied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Denial {
    /// It has no token.
    NoToken,
    /// Its token is not valid on this node.
    WrongToken,
}

/// The access policy of the cluster.
#[derive(Debug, Clone)]
pub enum Policy {
    /// Every caller may do everything: for trusted networks only.
    Open,
    /// The same, except that administration needs one of these tokens.
    Administered(Secret<AdminTokens>),
}

impl Policy {
    /// Whether `identity` may do `verb` to all of `resources`.
    ///
    /// # Errors
    /// [`Denial`] when it may not, for any of them.
    pub fn authorize(&self, identity: &Identity, verb: Verb, resources: &[Resource]) -> Result<(), Denial> {
        match (self, verb) {
            (Self::Administered(tokens), Verb::Administer) => tokens.current().check(identity)?,
            (Self::Open, Verb::Read | Verb::Write | Verb::Administer)
            | (Self::Administered(_), Verb::Read | Verb::Write) => {}
        }
        tracing::trace!(?verb, ?resources, "allowed");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_runtime::keys::{Secret, SecretError};

    use super::{AdminTokens, Denial, Identity, Policy, Resource, Verb};

    const FIRST: &str = "correct-horse-battery";
    const SECOND: &str = "0123456789abcdef";

    #[test]
    fn only_what_administers_takes_a_token() {
        let tokens = format!("{FIRST}\n{SECOND}\n").parse().unwrap();
        let policy = Policy::Administered(Secret::fixed(tokens));
        let ask = |policy: &Policy, verb, identity: &Identity| {
            policy.authorize(identity, verb, &[Resource::Cluster])
        };
        let [first, second, wrong] =
            [FIRST, SECOND, "0123456789abcdeF"].map(|token| Identity::bearer(token.as_bytes()));
        for identity in [&Identity::Anonymous, &first, &second, &wrong] {
            for verb in [Verb::Read, Verb::Write] {
                assert_eq!(ask(&policy, verb, identity), Ok(()));
            }
            assert_eq!(ask(&Policy::Open, Verb::Administer, identity), Ok(()));
        }
        assert_eq!(ask(&policy, Verb::Administer, &first), Ok(()));
        assert_eq!(ask(&policy, Verb::Administer, &second), Ok(()));
        assert_eq!(ask(&policy, Verb::Administer, &wrong), Err(Denial::WrongToken));
        assert_eq!(ask(&policy, Verb::Administer, &Identity::Anonymous), Err(Denial::NoToken));
    }

    #[test]
    fn a_token_has_16_to_256_visible_characters_and_is_never_shown() {
        let (shortest, longest) = ("x".repeat(16), "x".repeat(256));
        assert!(format!("{shortest}\n\n {longest}\r\n").parse::<AdminTokens>().is_ok());
        assert_eq!("\n \n".parse::<AdminTokens>().unwrap_err(), SecretError::Empty);
        for bad in [&shortest[1..], &format!("{longest}x"), "two words in a line", "sixteen-and-an-ü"] {
            let error = format!("{shortest}\n{bad}").parse::<AdminTokens>().unwrap_err();
            assert_eq!(error, SecretError::NotAToken { line: 2, min: 16, max: 256 }, "{bad}");
            assert!(!error.to_string().contains(bad), "{error}");
        }
        let shown =
            format!("{:?}", (Identity::bearer(FIRST.as_bytes()), FIRST.parse::<AdminTokens>().unwrap()));
        assert_eq!(shown, "(Bearer(TokenDigest), AdminTokens([TokenDigest]))");
    }
}
