//! The contents of the TLS files as rustls configurations. None allows session resumption, so every
//! connection is verified against the current CAs.

use std::sync::Arc;

use jiff::Timestamp;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, NoClientAuth, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};

use crate::pki::{self, Authorities, CertificateInfo, PkiError};
use crate::reload::{FileError, Secret};
use crate::tls::verifier::{ClientPolicy, ClientVerifier};

const PEER_VERSIONS: &[&SupportedProtocolVersion] = &[&TLS13];
const RING_SUPPORTS_ALL: &str = "ring has cipher suites for TLS 1.2 and 1.3";

/// The node's certificate and key, and the CAs that it trusts for its peers.
pub(super) struct NodeCredentials {
    pub(super) certificate: CertificateInfo,
    pub(super) bundle: Vec<CertificateInfo>,
    pub(super) issuer_expiry: Timestamp,
    pub(super) acceptor: Arc<ServerConfig>,
    pub(super) dialer: Arc<ClientConfig>,
    pair: Arc<CertifiedKey>,
    authorities: Authorities,
}

impl NodeCredentials {
    /// Accepts the files only if a peer with the same files would accept this node.
    pub(super) fn load(
        [certificate, key, ca]: &[String; 3],
        name: &ServerName<'static>,
    ) -> Result<Self, FileError> {
        let [bad_certificate, bad_key, bad_ca] =
            [0, 1, 2].map(|at| move |error: PkiError| FileError::new(at, error));
        let leaf = pki::inspect(certificate).map_err(bad_certificate)?.swap_remove(0);
        let bundle = pki::inspect(ca).map_err(bad_ca)?;
        let authorities = Authorities::new(ca).map_err(bad_ca)?;
        let chain = pki::certificates(certificate).map_err(bad_certificate)?;
        let now = Timestamp::now();
        authorities.verify_node(&chain, name, now).map_err(bad_certificate)?;
        let pair = Arc::new(pki::signing_pair(certificate, key).map_err(bad_key)?);
        let is_issuer = |ca: &&CertificateInfo| {
            Authorities::new(&ca.pem).is_ok_and(|ca| ca.verify_client(&chain, now).is_ok())
        };
        let issuer_expiry =
            bundle.iter().filter(is_issuer).map(|ca| ca.not_after).max().unwrap_or(leaf.not_after);

        let resolver = Arc::new(SingleCertAndKey::from(Arc::clone(&pair)));
        let verifier = Arc::new(ClientVerifier::new(&authorities, ClientPolicy::Peer(name.clone())));
        let acceptor = server_config(PEER_VERSIONS, verifier, Arc::clone(&resolver) as _);
        let mut dialer = ClientConfig::builder_with_provider(pki::provider())
            .with_protocol_versions(PEER_VERSIONS)
            .expect(RING_SUPPORTS_ALL)
            .with_root_certificates(Arc::clone(&authorities.roots))
            .with_client_cert_resolver(resolver);
        dialer.resumption = Resumption::disabled();
        Ok(Self {
            certificate: leaf,
            bundle,
            issuer_expiry,
            acceptor,
            dialer: Arc::new(dialer),
            pair,
            authorities,
        })
    }

    /// Returns whether a peer's chain leads to a trusted CA.
    pub(super) fn trusts(&self, chain: &[CertificateDer<'_>], at: Timestamp) -> bool {
        self.authorities.verify_client(chain, at).is_ok()
    }
}

/// The configuration of the API port, and the CAs of client certificates.
pub(super) struct ClientTrust {
    pub(super) config: Arc<ServerConfig>,
    /// The same, but it offers HTTP/2, as gRPC clients require.
    pub(super) http2_config: Arc<ServerConfig>,
    authorities: Option<Authorities>,
    pub(super) fingerprints: Vec<String>,
}

impl ClientTrust {
    pub(super) fn load(bundle: &str, node: Secret<NodeCredentials>) -> Result<Self, FileError> {
        let trust =
            Self::new(Some(Authorities::new(bundle).map_err(|error| FileError::new(0, error))?), node);
        let fingerprints = pki::inspect(bundle).into_iter().flatten().map(|ca| ca.fingerprint).collect();
        Ok(Self { fingerprints, ..trust })
    }

    /// Without `authorities`, clients are not asked for a certificate.
    pub(super) fn new(authorities: Option<Authorities>, node: Secret<NodeCredentials>) -> Self {
        let verifier: Arc<dyn ClientCertVerifier> = match &authorities {
            Some(authorities) => Arc::new(ClientVerifier::new(authorities, ClientPolicy::Deferred)),
            None => Arc::new(NoClientAuth),
        };
        let config = server_config(rustls::ALL_VERSIONS, verifier, Arc::new(CurrentCertificate(node)));
        let mut http2_config = ServerConfig::clone(&config);
        http2_config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Self { config, http2_config: Arc::new(http2_config), authorities, fingerprints: Vec::new() }
    }

    pub(super) fn verify(&self, chain: &[CertificateDer<'_>], at: Timestamp) -> Result<(), PkiError> {
        self.authorities.as_ref().ok_or(PkiError::NoCertificate)?.verify_client(chain, at)
    }
}

fn server_config(
    versions: &[&'static SupportedProtocolVersion],
    verifier: Arc<dyn ClientCertVerifier>,
    resolver: Arc<dyn ResolvesServerCert>,
) -> Arc<ServerConfig> {
    let mut config = ServerConfig::builder_with_provider(pki::provider())
        .with_protocol_versions(versions)
        .expect(RING_SUPPORTS_ALL)
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(resolver);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

/// Serves the latest certificate of the node.
#[derive(Debug)]
struct CurrentCertificate(Secret<NodeCredentials>);

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.current().pair))
    }
}
