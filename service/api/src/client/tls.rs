//! TLS settings: the CAs to trust, the name to expect, and the client certificate.
//!
//! rustls calls back into these settings during each handshake, so a new connection always uses the current files.

use std::{
    error::Error,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, InvalidMessage, RootCertStore, SignatureScheme,
    client::{
        ResolvesClientCert, Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
    sign::CertifiedKey,
};

use crate::{
    client::{SetupError, TlsFault, credentials::Reloadable},
    text,
};

/// The largest PEM file, in bytes. It fits an operating system's whole CA bundle.
const PEM_BYTES_MAX: u64 = 4 << 20;

#[allow(deprecated, reason = "ring is deprecated only because it has no post-quantum key exchange")]
static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

/// Read at the first handshake that needs them.
static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
});

/// The TLS settings of a client. By default, it trusts the system's CAs, expects the endpoint's host name, and
/// has no certificate.
///
/// Files are checked when they are set, and read again for each new connection. While a file is unusable, its
/// last usable contents stay in effect.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct TlsOptions {
    roots: Option<Arc<Reloadable<Arc<RootCertStore>>>>,
    identity: Option<Arc<Reloadable<Arc<CertifiedKey>>>>,
    server_name: Option<ServerName<'static>>,
}

impl TlsOptions {
    /// Trusts the CA certificates in this PEM file instead of the system's.
    ///
    /// # Errors
    /// [`SetupError`] if the file cannot be read or has no valid certificate.
    pub fn ca_file(self, path: impl Into<PathBuf>) -> Result<Self, SetupError> {
        let roots = Reloadable::load([path.into()], |[path]| roots(&PemText::read("CA file", path)?))?;
        Ok(Self { roots: Some(roots), ..self })
    }

    /// Trusts these CA certificates instead of the system's.
    ///
    /// # Errors
    /// [`SetupError`] if `pem` has no valid certificate.
    pub fn ca_pem(self, pem: &[u8]) -> Result<Self, SetupError> {
        let roots = roots(&PemText::decode("CA bundle".to_owned(), pem)?)?;
        Ok(Self { roots: Some(Reloadable::fixed(roots)), ..self })
    }

    /// Authenticates with the certificate chain and the private key in these PEM files, which may be the same.
    ///
    /// # Errors
    /// [`SetupError`] if a file is unusable, or the key does not match the certificate.
    pub fn identity_files(
        self,
        cert: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Result<Self, SetupError> {
        let identity = Reloadable::load([cert.into(), key.into()], |[cert, key]| {
            identity(&PemText::read("certificate file", cert)?, &PemText::read("key file", key)?)
        })?;
        Ok(Self { identity: Some(identity), ..self })
    }

    /// Authenticates with this certificate chain and private key.
    ///
    /// # Errors
    /// [`SetupError`] if either is invalid, or the key does not match the certificate.
    pub fn identity_pem(self, cert: &[u8], key: &[u8]) -> Result<Self, SetupError> {
        let cert = PemText::decode("client certificate".to_owned(), cert)?;
        let identity = identity(&cert, &PemText::decode("client key".to_owned(), key)?)?;
        Ok(Self { identity: Some(Reloadable::fixed(identity)), ..self })
    }

    /// Requires this name in the server's certificate instead of the endpoint's host, for example to connect
    /// through a port forward.
    ///
    /// # Errors
    /// [`SetupError`] if `name` is neither a DNS name nor an IP address.
    pub fn server_name(self, name: &str) -> Result<Self, SetupError> {
        let parsed = ServerName::try_from(name.to_owned()).map_err(|_| {
            SetupError::new(format!(
                "TLS server name {name:?}: expected a DNS name or an IP address, without a port"
            ))
        })?;
        Ok(Self { server_name: Some(parsed), ..self })
    }

    /// Returns these settings as a rustls configuration, for use with another HTTP client.
    #[must_use]
    pub fn rustls_config(&self) -> ClientConfig {
        let callbacks = Arc::new(HandshakeCallbacks(self.clone()));
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default protocol versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&callbacks) as _)
            .with_client_cert_resolver(callbacks);
        // A resumed session would skip the check against the current CAs.
        config.resumption = Resumption::disabled();
        config
    }

    pub(super) fn identity_can_change(&self) -> bool {
        self.identity.as_ref().is_some_and(|identity| identity.can_change())
    }
}

/// PEM text without a byte order mark or surrounding blanks, and its origin for error messages.
struct PemText {
    origin: String,
    text: String,
}

impl PemText {
    fn read(kind: &str, path: &Path) -> Result<Self, SetupError> {
        let file = File::open(path).map_err(|error| SetupError::file(kind, path, error))?;
        Self::decode(format!("{kind} {}", path.display()), file)
    }

    fn decode(origin: String, source: impl io::Read) -> Result<Self, SetupError> {
        match text::read(source, PEM_BYTES_MAX) {
            Ok(text) => {
                let lines = text.lines().filter(|line| !text::is_ignored(line));
                Ok(Self { origin, text: lines.flat_map(|line| [line.trim(), "\n"]).collect() })
            }
            Err(error) => Err(SetupError::new(format!("{origin}: expected PEM, but {error}"))),
        }
    }

    /// The parser's own errors are never shown, because they can quote a key.
    fn error(&self, why: &str) -> SetupError {
        SetupError::new(format!("{}: {why}", self.origin))
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, SetupError> {
        match CertificateDer::pem_slice_iter(self.text.as_bytes()).collect::<Result<Vec<_>, _>>() {
            Ok(found) if found.is_empty() => Err(self.error("no `-----BEGIN CERTIFICATE-----` block found")),
            Ok(found) => Ok(found),
            Err(_) => Err(self.error("a PEM block is truncated or malformed")),
        }
    }
}

fn roots(pem: &PemText) -> Result<Arc<RootCertStore>, SetupError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(pem.certificates()?);
    if roots.is_empty() { Err(pem.error("no valid X.509 certificate found")) } else { Ok(Arc::new(roots)) }
}

fn identity(cert: &PemText, key: &PemText) -> Result<Arc<CertifiedKey>, SetupError> {
    let chain = cert.certificates()?;
    let der = PrivateKeyDer::from_pem_slice(key.text.as_bytes())
        .map_err(|_| key.error("no unencrypted private key in PEM format found"))?;
    match CertifiedKey::from_der(chain, der, &PROVIDER) {
        Ok(identity) => Ok(Arc::new(identity)),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err(key.error(&format!("the key does not match the {}", cert.origin)))
        }
        Err(rustls::Error::InvalidCertificate(_)) => {
            Err(cert.error("not a valid X.509 version 3 certificate"))
        }
        Err(_) => {
            Err(key
                .error("unsupported key; use ECDSA P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits"))
        }
    }
}

/// Runs rustls' standard checks, with the current CAs and the configured name.
#[derive(Debug)]
struct HandshakeCallbacks(TlsOptions);

impl ServerCertVerifier for HandshakeCallbacks {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        dialed: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let roots = self.0.roots.as_ref().map_or_else(|| Arc::clone(&SYSTEM_ROOTS), |roots| roots.get());
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, intermediates, now, algorithms)?;
        verify_server_name(&certificate, self.0.server_name.as_ref().unwrap_or(dialed))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &PROVIDER.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &PROVIDER.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}

impl ResolvesClientCert for HandshakeCallbacks {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.identity.as_ref().map(|identity| identity.get())
    }

    fn has_certs(&self) -> bool {
        self.0.identity.is_some()
    }
}

/// Returns the misconfiguration behind a failed connection. A handshake that merely broke off is none.
pub(super) fn fault_of(error: &(dyn Error + 'static)) -> Option<TlsFault> {
    let Some(error) = error.downcast_ref::<rustls::Error>() else {
        // The source of an I/O error skips the error that it wraps.
        let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        return fault_of(wrapped.map(|inner| inner as &(dyn Error + 'static)).or_else(|| error.source())?);
    };
    let rustls::Error::InvalidCertificate(reason) = error else {
        let is_plain = matches!(error, rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType));
        return is_plain.then_some(TlsFault::NotTls);
    };
    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "the other causes are rare, and the error message names them"
    )]
    Some(match reason {
        // A CA that was created again has the old name and a new key.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => TlsFault::UnknownCa,
        CertificateError::NotValidForNameContext { .. } => TlsFault::WrongName,
        CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. } => {
            TlsFault::Expired
        }
        _ => TlsFault::InvalidCertificate,
    })
}
