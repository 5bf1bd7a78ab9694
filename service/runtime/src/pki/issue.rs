//! Creates CAs and issues certificates. All keys are ECDSA P-384.

use std::time::Duration;

use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType,
};

use crate::pki::verify::since_epoch;
use crate::pki::{PemPair, PkiError, private_key, server_name, signing_pair};

/// A new certificate is valid from this long ago, for hosts whose clocks are behind.
const BACKDATING: Duration = Duration::from_secs(300);

/// The purpose of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// Server and client authentication, as nodes need.
    Node,
    /// Client authentication only.
    Client,
}

/// The contents of a certificate to issue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateSpec {
    /// The common name of the subject.
    pub common_name: String,
    /// DNS names, which may start with `*.`, and IP addresses.
    pub names: Vec<String>,
    /// URI names, such as a SPIFFE ID.
    pub uris: Vec<String>,
    /// The purpose.
    pub usage: Usage,
    /// The start of the validity.
    pub not_before: Timestamp,
    /// The end of the validity.
    pub not_after: Timestamp,
}

impl CertificateSpec {
    /// Describes the certificate of a cluster's nodes.
    pub fn node(names: &[impl AsRef<str>], now: Timestamp, lifetime: Duration) -> Self {
        let names = names.iter().map(|name| name.as_ref().to_owned()).collect();
        Self { names, usage: Usage::Node, ..Self::client("Holdfast node", now, lifetime) }
    }

    /// Describes a client certificate without a URI.
    pub fn client(common_name: &str, now: Timestamp, lifetime: Duration) -> Self {
        Self {
            common_name: common_name.to_owned(),
            names: Vec::new(),
            uris: Vec::new(),
            usage: Usage::Client,
            not_before: now.checked_sub(BACKDATING).unwrap_or(now),
            not_after: now.checked_add(lifetime).unwrap_or(Timestamp::MAX),
        }
    }

    /// Returns the parameters for the subject, the names and the validity.
    fn params(&self) -> Result<CertificateParams, PkiError> {
        for name in &self.names {
            server_name(name.strip_prefix("*.").unwrap_or(name)).map_err(|_| PkiError::Name(name.clone()))?;
        }
        let mut params = CertificateParams::new(self.names.clone()).map_err(failed)?;
        for uri in &self.uris {
            params.subject_alt_names.push(SanType::URI(uri.as_str().try_into().map_err(failed)?));
        }
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, self.common_name.as_str());
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        params.not_before = epoch + since_epoch(self.not_before);
        params.not_after = epoch + since_epoch(self.not_after);
        Ok(params)
    }
}

/// Creates a self-signed CA that may issue certificates, but not further CAs.
///
/// # Errors
/// [`PkiError::Generate`].
pub fn create_ca(common_name: &str, now: Timestamp, lifetime: Duration) -> Result<PemPair, PkiError> {
    let mut params = CertificateSpec::client(common_name, now, lifetime).params()?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate().map_err(failed)?;
    Ok(PemPair { certificate: params.self_signed(&key).map_err(failed)?.pem(), key: key.serialize_pem() })
}

/// Issues a certificate for a new key.
///
/// # Errors
/// The CA's certificate or key is unusable, they do not match, or a name is invalid.
pub fn issue(ca: &PemPair, spec: &CertificateSpec) -> Result<PemPair, PkiError> {
    let chain = signing_pair(&ca.certificate, &ca.key)?.cert;
    let ca_key = KeyPair::try_from(&private_key(&ca.key)?).map_err(|_| PkiError::UnsupportedKey)?;
    let issuer = Issuer::from_ca_cert_der(&chain[0], ca_key).map_err(failed)?;
    let mut params = spec.params()?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = match spec.usage {
        Usage::Node => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
    };
    let key = KeyPair::generate().map_err(failed)?;
    let certificate = params.signed_by(&key, &issuer).map_err(failed)?.pem();
    Ok(PemPair { certificate, key: key.serialize_pem() })
}

fn failed(error: rcgen::Error) -> PkiError {
    PkiError::Generate(error.to_string())
}
