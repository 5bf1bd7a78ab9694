//! Issuers of JWTs and their public keys. The keys are replicated, so that a node verifies tokens while the issuer is down.

use serde::{Deserialize, Serialize};

use crate::access::InvalidAccess;
use crate::access::denial::{check_text, ensure};
use crate::limits::{ISSUER_KEYS_MAX, ISSUER_TEXT_BYTES_MAX};

/// An OpenID Connect issuer. The record's name is the `ISSUER` of its subjects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    /// The `iss` of its tokens, an `https` URL.
    pub url: String,
    /// The audience that its tokens must have.
    pub audience: String,
    /// The claim that lists a token's groups.
    pub groups_claim: Option<String>,
    /// The CA certificates of its server, in PEM.
    pub ca_pem: Option<String>,
}

impl Issuer {
    pub(super) fn validate(&self) -> Result<(), InvalidAccess> {
        let Self { url, audience, groups_claim, ca_pem: _ } = self;
        check_text("the URL of an issuer", url, ISSUER_TEXT_BYTES_MAX)?;
        check_text("the audience", audience, ISSUER_TEXT_BYTES_MAX)?;
        check_text("the groups claim", groups_claim.as_deref().unwrap_or_default(), ISSUER_TEXT_BYTES_MAX)?;
        ensure(url.starts_with("https://"), || format!("the issuer URL {url:?} must start with https://"))?;
        ensure(!audience.is_empty(), || "an issuer needs an audience".to_owned())
    }
}

/// The issuer that a key set belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum KeySource {
    /// The Kubernetes API server.
    Kubernetes,
    /// The issuer record with this name.
    Oidc(String),
}

/// What the leader last learned from an issuer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySet {
    /// The `iss` of its tokens.
    pub issuer: String,
    pub keys: Vec<SigningKey>,
    /// Its latest outage.
    pub outage: Option<Outage>,
}

impl KeySet {
    pub(super) fn validate(&self) -> Result<(), InvalidAccess> {
        check_text("the URL of an issuer", &self.issuer, ISSUER_TEXT_BYTES_MAX)?;
        let count = self.keys.len();
        ensure(count <= ISSUER_KEYS_MAX, || {
            format!("the issuer has {count} keys; the limit is {ISSUER_KEYS_MAX}")
        })
    }
}

/// A key that signs tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey {
    /// Its `kid`.
    pub id: String,
    pub key: PublicKey,
    /// When the issuer stopped listing it.
    pub retired_ms: Option<u64>,
}

/// A public key, which also determines the signature algorithm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PublicKey {
    /// For RS256.
    Rsa {
        /// The modulus, big-endian.
        n: Vec<u8>,
        /// The exponent, big-endian.
        e: Vec<u8>,
    },
    /// For ES256: an uncompressed point.
    P256(Vec<u8>),
    /// For ES384: an uncompressed point.
    P384(Vec<u8>),
}

/// A period in which an issuer did not respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// Its start.
    pub since_ms: u64,
    /// Its end; `None` while it lasts.
    pub until_ms: Option<u64>,
}
