//! X.509 certificates as PEM text: creates a CA, issues certificates, and reads and verifies them.
//!
//! No error or `Debug` output contains any part of a key.

mod issue;
mod name;
mod pem;
#[cfg(test)]
mod pki_test;
mod verify;

use std::fmt;

pub use issue::{CertificateSpec, Usage, create_ca, issue};
pub use pem::{CertificateInfo, certificates, inspect, private_key, trust_roots};
pub(crate) use verify::{Authorities, has_name, signing_pair};
pub use verify::{provider, server_name, verify_node};

/// A certificate, optionally followed by its intermediate CAs, and its private key.
#[derive(Clone, PartialEq, Eq)]
pub struct PemPair {
    /// The certificate chain.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

impl fmt::Debug for PemPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PemPair").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// The reason why a certificate or key cannot be made or used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PkiError {
    /// The text is not well-formed PEM.
    #[error("invalid PEM: a section is incomplete or is not base64")]
    Pem,
    /// The text has no certificate.
    #[error("no certificate found; expected PEM with a line -----BEGIN CERTIFICATE-----")]
    NoCertificate,
    /// The text has no private key.
    #[error("no private key found; expected a PKCS#8, SEC1 or PKCS#1 key in PEM")]
    NoKey,
    /// The private key needs a passphrase.
    #[error("the private key is encrypted; decrypt it with `openssl pkey`")]
    EncryptedKey,
    /// The private key is malformed or of an unsupported type.
    #[error("unsupported private key; use ECDSA P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits")]
    UnsupportedKey,
    /// The private key belongs to another certificate.
    #[error("the private key does not match the certificate")]
    KeyMismatch,
    /// A name is neither a DNS name nor an IP address.
    #[error("{0:?} is not a valid DNS name or IP address")]
    Name(String),
    /// A certificate is malformed or does not pass verification. The text completes the sentence.
    #[error("the certificate {0}")]
    Certificate(String),
    /// A key or certificate cannot be generated.
    #[error("cannot generate a certificate: {0}")]
    Generate(String),
}
