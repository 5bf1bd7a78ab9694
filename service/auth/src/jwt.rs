//! Parses a JSON Web Token (RFC 7519) in compact form, and checks its signature.
//!
//! The key decides the algorithm. Keys and key addresses in the token's header are never read.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_core::access::PublicKey;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
    UnparsedPublicKey,
};
use serde_json::{Map, Value};

use crate::error::CredentialError::{self, InvalidClaim, InvalidJwt};

/// The largest token.
const JWT_BYTES_MAX: usize = 16 << 10;
/// The latest time in a claim: the end of the year 9999.
const UNIX_SECONDS_MAX: f64 = 253_402_300_799.0;

/// A token whose signature has not been checked.
pub(crate) struct Jwt<'a> {
    algorithm: String,
    pub(crate) key_id: Option<String>,
    pub(crate) claims: Map<String, Value>,
    signed: &'a [u8],
    signature: Vec<u8>,
}

impl<'a> Jwt<'a> {
    pub(crate) fn parse(token: &'a [u8]) -> Result<Self, CredentialError> {
        let parts: Vec<_> = token.splitn(4, |byte| *byte == b'.').collect();
        let [header, claims, signature] = parts[..] else { return Err(CredentialError::UnknownToken) };
        if token.len() > JWT_BYTES_MAX {
            return Err(InvalidJwt("it is longer than 16 KiB; have the issuer include fewer claims"));
        }
        let signed = &token[..header.len() + 1 + claims.len()];
        let decode =
            |part| URL_SAFE_NO_PAD.decode(part).map_err(|_| InvalidJwt("it is not in unpadded base64url"));
        let object = |part| {
            serde_json::from_slice::<Map<String, Value>>(&decode(part)?)
                .map_err(|_| InvalidJwt("its header or its claims are not a JSON object"))
        };
        let header = object(header)?;
        let text = |name| header.get(name).and_then(Value::as_str).map(str::to_owned);
        let algorithm = text("alg").filter(|name| ["RS256", "ES256", "ES384"].contains(&name.as_str()));
        let algorithm = algorithm.ok_or(InvalidJwt("its algorithm must be RS256, ES256 or ES384"))?;
        if header.contains_key("crit") {
            return Err(InvalidJwt("its header has critical extensions, which are not supported"));
        }
        Ok(Self {
            algorithm,
            key_id: text("kid"),
            claims: object(claims)?,
            signed,
            signature: decode(signature)?,
        })
    }

    pub(crate) fn is_signed_by(&self, key: &PublicKey) -> bool {
        let signed = self.signed;
        let signature = &self.signature;
        let verify_ecdsa =
            |curve, point| UnparsedPublicKey::new(curve, point).verify(signed, signature).is_ok();
        self.algorithm == algorithm_of(key)
            && match key {
                PublicKey::Rsa { n, e } => RsaPublicKeyComponents { n, e }
                    .verify(&RSA_PKCS1_2048_8192_SHA256, signed, signature)
                    .is_ok(),
                PublicKey::P256(point) => verify_ecdsa(&ECDSA_P256_SHA256_FIXED, point),
                PublicKey::P384(point) => verify_ecdsa(&ECDSA_P384_SHA384_FIXED, point),
            }
    }

    /// Returns a required claim that is a string.
    pub(crate) fn text(&self, name: &'static str) -> Result<&str, CredentialError> {
        self.claims
            .get(name)
            .and_then(Value::as_str)
            .filter(|text| !text.is_empty())
            .ok_or(InvalidClaim(name))
    }

    /// Returns the name of the person that it was issued to.
    pub(crate) fn person(&self) -> Option<&str> {
        person(|claim| self.text(claim).ok())
    }

    /// Returns the strings of a claim that is one string or a list. Dots in the name may lead into nested objects.
    pub(crate) fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        texts(&self.claims, name)
    }

    /// Returns a required claim that is a time, in Unix milliseconds.
    pub(crate) fn time_ms(&self, name: &'static str) -> Result<u64, CredentialError> {
        let seconds = self.claims.get(name).and_then(Value::as_f64);
        let seconds =
            seconds.filter(|seconds| (0.0..=UNIX_SECONDS_MAX).contains(seconds)).ok_or(InvalidClaim(name))?;
        Ok(crate::millis(std::time::Duration::from_secs_f64(seconds)))
    }
}

/// Returns the texts of a claim that is one, or a list.
pub(crate) fn texts<'c>(
    claims: &'c Map<String, Value>,
    name: &str,
) -> impl Iterator<Item = &'c str> + use<'c> {
    let values = find_claim(claims, name)
        .map(|claim| claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice));
    values.into_iter().flatten().filter_map(Value::as_str)
}

/// Returns the best name for a person among some claims.
pub(crate) fn person<'a>(claim: impl Fn(&'static str) -> Option<&'a str>) -> Option<&'a str> {
    let mut names = ["name", "preferred_username", "email"].into_iter().filter_map(claim);
    names.find(|name| {
        (1..=holdfast_core::limits::LABEL_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
    })
}

/// Finds a claim by its path. A name may itself contain dots, as a URL does.
fn find_claim<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    claims.get(path).or_else(|| {
        let mut dots = path.match_indices('.');
        dots.find_map(|(at, _)| find_claim(claims.get(&path[..at])?.as_object()?, &path[at + 1..]))
    })
}

/// Returns the only algorithm that a key may be used with.
pub(crate) const fn algorithm_of(key: &PublicKey) -> &'static str {
    match key {
        PublicKey::Rsa { .. } => "RS256",
        PublicKey::P256(_) => "ES256",
        PublicKey::P384(_) => "ES384",
    }
}
