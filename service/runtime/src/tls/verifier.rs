//! The checks of a client's certificate during a handshake. The proof that the client has the
//! certificate's key is always verified.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::pki::Authorities;

/// The certificates that a port accepts.
#[derive(Debug)]
pub(super) enum ClientPolicy {
    /// Only a trusted one for this name.
    Peer(ServerName<'static>),
    /// Any or none. The chain must be verified after the handshake, before it counts as an identity.
    Deferred,
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
    policy: ClientPolicy,
}

impl ClientVerifier {
    pub(super) fn new(authorities: &Authorities, policy: ClientPolicy) -> Self {
        Self { webpki: Arc::clone(&authorities.client_verifier), policy }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        matches!(self.policy, ClientPolicy::Peer(_))
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match &self.policy {
            ClientPolicy::Peer(name) => {
                verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
                self.webpki.verify_client_cert(leaf, intermediates, now)
            }
            ClientPolicy::Deferred => Ok(ClientCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}
