//! Reads certificates and keys from PEM text.

use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_text as text;
use jiff::Timestamp;
use rustls::RootCertStore;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha2::{Digest, Sha256};
use x509_parser::extensions::GeneralName;
use x509_parser::time::ASN1Time;

use crate::pki::PkiError;

/// The bytes that one line of PEM encodes.
const PEM_LINE_BYTES: usize = 48;

/// The contents of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The SHA-256 of its DER encoding, in lowercase hex.
    pub fingerprint: String,
    /// The common name of its subject, if there is exactly one.
    pub common_name: Option<String>,
    /// Its DNS names and IP addresses.
    pub names: Vec<String>,
    /// Its URI names, such as a SPIFFE ID.
    pub uris: Vec<String>,
    /// The start of its validity.
    pub not_before: Timestamp,
    /// The end of its validity.
    pub not_after: Timestamp,
    /// The certificate alone, as PEM.
    pub pem: String,
}

impl CertificateInfo {
    /// Parses a certificate, without verifying it.
    pub(crate) fn of(der: &CertificateDer<'_>) -> Result<Self, PkiError> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).map_err(|_| malformed())?;
        let mut names = Vec::new();
        let mut uris = Vec::new();
        let alternatives = certificate.subject_alternative_name().map_err(|_| malformed())?;
        for name in alternatives.iter().flat_map(|extension| &extension.value.general_names) {
            if let GeneralName::DNSName(name) = name {
                names.push((*name).to_owned());
            } else if let GeneralName::IPAddress(bytes) = name {
                names.extend(ip_address(bytes).map(|address| address.to_string()));
            } else if let GeneralName::URI(uri) = name {
                uris.push((*uri).to_owned());
            } else if let GeneralName::Invalid(..) = name {
                return Err(malformed());
            }
        }
        let common_names: Vec<_> = certificate.subject().iter_common_name().collect();
        let common_name = match common_names[..] {
            [only] => only.as_str().ok().map(str::to_owned),
            _ => None,
        };
        // "No expiry" is written as the last second of the year 9999, which is beyond `Timestamp::MAX`.
        let timestamp = |time: ASN1Time| Timestamp::from_second(time.timestamp()).unwrap_or(Timestamp::MAX);
        let lines: String = der.chunks(PEM_LINE_BYTES).map(|line| STANDARD.encode(line) + "\n").collect();
        Ok(Self {
            fingerprint: hex::encode(Sha256::digest(der)),
            common_name,
            names,
            uris,
            not_before: timestamp(certificate.validity().not_before),
            not_after: timestamp(certificate.validity().not_after),
            pem: format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n"),
        })
    }
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

pub(super) fn malformed() -> PkiError {
    PkiError::Certificate("is not valid X.509".to_owned())
}

/// Describes the certificates of a chain or bundle, in order. There is at least one.
///
/// # Errors
/// The text has no certificate, or a malformed one.
pub fn inspect(pem: &str) -> Result<Vec<CertificateInfo>, PkiError> {
    certificates(pem)?.iter().map(CertificateInfo::of).collect()
}

/// Decodes the certificates of a chain or bundle, in order. There is at least one.
///
/// # Errors
/// The text is not PEM, or has no certificate.
pub fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let pem = normalize(pem)?;
    let decoded: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let decoded = decoded.map_err(|_| PkiError::Pem)?;
    if decoded.is_empty() { Err(PkiError::NoCertificate) } else { Ok(decoded) }
}

/// Decodes the first private key.
///
/// # Errors
/// The text is not PEM, or has no unencrypted key.
pub fn private_key(pem: &str) -> Result<PrivateKeyDer<'static>, PkiError> {
    let pem = normalize(pem)?;
    if pem.contains("BEGIN ENCRYPTED") || pem.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(PkiError::EncryptedKey);
    }
    // The parser's own errors quote the text.
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| {
        if matches!(error, pem::Error::NoItemsFound) { PkiError::NoKey } else { PkiError::Pem }
    })
}

/// Returns the certificates of a bundle as trust anchors.
///
/// # Errors
/// The text has no certificate, or a malformed one.
pub fn trust_roots(pem: &str) -> Result<RootCertStore, PkiError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem)? {
        roots.add(certificate).map_err(|_| malformed())?;
    }
    Ok(roots)
}

/// Removes byte order marks, indentation and comments, and separates files that were concatenated
/// without a final line end.
fn normalize(pem: &str) -> Result<String, PkiError> {
    let pem = text::read(pem.as_bytes(), u64::MAX).map_err(|_| PkiError::Pem)?;
    let lines: Vec<&str> = pem.lines().filter(|line| !text::is_ignored(line)).map(str::trim).collect();
    Ok(lines.join("\n").replace("----------BEGIN", "-----\n-----BEGIN"))
}
