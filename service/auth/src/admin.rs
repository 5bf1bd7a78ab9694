//! Admin tokens: each node reads them from its own file, so recognizing one needs neither the policy nor a quorum.

use std::fmt;
use std::str::FromStr;

use constant_time_eq::constant_time_eq_32;
use holdfast_error::Denial;
use holdfast_runtime::keys::{Secret, SecretError};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The shortest token: shorter ones can be guessed.
const TOKEN_BYTES_MIN: usize = 16;
/// The longest token: any longer one is another kind of file.
const TOKEN_BYTES_MAX: usize = 256;

/// The bearer token of a request, for comparison with the admin tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Identity {
    /// No token.
    Anonymous,
    /// A bearer token, which may be invalid.
    Bearer(TokenDigest),
}

impl Identity {
    /// Returns the identity of a request with this token.
    pub fn bearer(token: &[u8]) -> Self {
        Self::Bearer(TokenDigest::of(token))
    }
}

/// The SHA-256 of a token: all that a node keeps of it.
#[derive(Clone, Serialize, Deserialize)]
pub struct TokenDigest([u8; 32]);

impl TokenDigest {
    fn of(token: &[u8]) -> Self {
        Self(Sha256::digest(token).into())
    }

    pub(crate) const fn bytes(&self) -> &[u8; 32] {
        &self.0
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
    pub(crate) fn digests(&self) -> &[TokenDigest] {
        &self.0
    }

    /// Checks that the identity has one of them.
    pub(crate) fn check(&self, identity: &Identity) -> Result<(), Denial> {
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
        let min = TOKEN_BYTES_MIN;
        let max = TOKEN_BYTES_MAX;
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

/// Checks that the identity is one of the admin tokens, if the node has any.
pub(crate) fn check(tokens: Option<&Secret<AdminTokens>>, identity: &Identity) -> Result<(), Denial> {
    tokens.map_or(Ok(()), |tokens| tokens.current().check(identity))
}

#[cfg(test)]
mod tests {
    use holdfast_runtime::keys::{Secret, SecretError};

    use super::{AdminTokens, Denial, Identity, check};

    const FIRST: &str = "correct-horse-battery";
    const SECOND: &str = "0123456789abcdef";

    #[test]
    fn administration_takes_one_of_the_tokens_if_the_node_has_any() {
        let tokens = format!("{FIRST}\n{SECOND}\n").parse().unwrap();
        let tokens = Secret::fixed(tokens);
        let [first, second, wrong] =
            [FIRST, SECOND, "0123456789abcdeF"].map(|token| Identity::bearer(token.as_bytes()));
        for identity in [&Identity::Anonymous, &first, &second, &wrong] {
            assert_eq!(check(None, identity), Ok(()));
        }
        assert_eq!(check(Some(&tokens), &first), Ok(()));
        assert_eq!(check(Some(&tokens), &second), Ok(()));
        assert_eq!(check(Some(&tokens), &wrong), Err(Denial::WrongToken));
        assert_eq!(check(Some(&tokens), &Identity::Anonymous), Err(Denial::NoToken));
    }

    #[test]
    fn a_token_has_16_to_256_visible_characters_and_is_never_shown() {
        let shortest = "x".repeat(16);
        let longest = "x".repeat(256);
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
