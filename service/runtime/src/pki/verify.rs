//! Verifies certificate chains, names and keys.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use jiff::Timestamp;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore};

use crate::pki::pem::malformed;
use crate::pki::{CertificateInfo, PemPair, PkiError, certificates, private_key, trust_roots};

/// Returns the cryptography that all TLS connections use.
#[expect(deprecated, reason = "rustls deprecates ring only because it has no post-quantum key exchange")]
pub fn provider() -> Arc<CryptoProvider> {
    static RING: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));
    Arc::clone(&RING)
}

/// Checks that a node can use a certificate: the key matches, and at `now` the chain leads to a CA
/// of the bundle, is valid for `name`, and allows both server and client authentication.
pub fn verify_node(pair: &PemPair, ca_bundle: &str, name: &str, now: Timestamp) -> Result<(), PkiError> {
    let chain = signing_pair(&pair.certificate, &pair.key)?.cert;
    Authorities::new(ca_bundle)?.verify_node(&chain, &server_name(name)?, now)
}

/// Decodes a certificate chain and its key, and checks that they match.
pub(crate) fn signing_pair(certificate: &str, key: &str) -> Result<CertifiedKey, PkiError> {
    let chain = certificates(certificate)?;
    ParsedCertificate::try_from(&chain[0]).map_err(|error| rejected(&error, &chain))?;
    let key = provider().key_provider.load_private_key(private_key(key)?);
    let pair = CertifiedKey::new(chain, key.map_err(|_| PkiError::UnsupportedKey)?);
    pair.keys_match().map_err(|_| PkiError::KeyMismatch)?;
    Ok(pair)
}

/// Parses a DNS name or an IP address.
///
/// # Errors
/// [`PkiError::Name`].
pub fn server_name(name: &str) -> Result<ServerName<'static>, PkiError> {
    ServerName::try_from(name.to_owned()).map_err(|_| PkiError::Name(name.to_owned()))
}

/// Returns whether a certificate is valid for a name, also by a wildcard.
pub(crate) fn has_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    ParsedCertificate::try_from(certificate).and_then(|parsed| verify_server_name(&parsed, name)).is_ok()
}

/// A set of trusted CAs.
#[derive(Debug)]
pub(crate) struct Authorities {
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) client_verifier: Arc<dyn ClientCertVerifier>,
}

impl Authorities {
    /// Trusts the certificates of a PEM bundle.
    pub(crate) fn new(bundle: &str) -> Result<Self, PkiError> {
        let roots = Arc::new(trust_roots(bundle)?);
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider()).build();
        Ok(Self { roots, client_verifier: verifier.map_err(|_| PkiError::NoCertificate)? })
    }

    /// Verifies a chain for client authentication.
    pub(crate) fn verify_client(&self, chain: &[CertificateDer<'_>], now: Timestamp) -> Result<(), PkiError> {
        let (leaf, intermediates) = chain.split_first().ok_or(PkiError::NoCertificate)?;
        let verified = self.client_verifier.verify_client_cert(leaf, intermediates, unix_time(now));
        verified.map(drop).map_err(|error| rejected(&error, chain))
    }

    /// Verifies a chain for client and server authentication under `name`.
    pub(crate) fn verify_node(
        &self,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: Timestamp,
    ) -> Result<(), PkiError> {
        self.verify_client(chain, now)?;
        let algorithms = provider().signature_verification_algorithms.all;
        let as_server = ParsedCertificate::try_from(&chain[0]).and_then(|leaf| {
            verify_server_cert_signed_by_trust_anchor(
                &leaf,
                &self.roots,
                &chain[1..],
                unix_time(now),
                algorithms,
            )?;
            verify_server_name(&leaf, name)
        });
        as_server.map_err(|error| rejected(&error, chain))
    }
}

/// Explains why a chain was rejected.
fn rejected(error: &rustls::Error, chain: &[CertificateDer<'_>]) -> PkiError {
    let rustls::Error::InvalidCertificate(error) = error else { return malformed() };
    let date = |time: &UnixTime| {
        let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX)
    };
    PkiError::Certificate(if let CertificateError::ExpiredContext { not_after, .. } = error {
        format!("expired at {}", date(not_after))
    } else if let CertificateError::NotValidYetContext { not_before, .. } = error {
        format!("is not valid before {}", date(not_before))
    } else if let CertificateError::UnknownIssuer | CertificateError::BadSignature = error {
        "was not issued by a trusted CA".to_owned()
    } else if let CertificateError::NotValidForNameContext { expected, .. } = error {
        let names = CertificateInfo::of(&chain[0]).map(|leaf| leaf.names).unwrap_or_default();
        format!("is not valid for the name {:?}; its alternative names are {names:?}", expected.to_str())
    } else if let CertificateError::InvalidPurposeContext { required, .. } = error {
        format!("lacks the extended key usage for {required}")
    } else {
        format!("is invalid: {error}")
    })
}

fn unix_time(time: Timestamp) -> UnixTime {
    UnixTime::since_unix_epoch(since_epoch(time))
}

/// Returns the whole seconds since 1970, which is the resolution of certificates.
pub(super) fn since_epoch(time: Timestamp) -> Duration {
    Duration::from_secs(time.as_second().try_into().unwrap_or(0))
}
