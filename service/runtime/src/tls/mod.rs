//! TLS on the API port and between peers.
//!
//! All nodes of a cluster have a certificate for one name, and check that name on each other in
//! both directions, whatever address they dial. New connections use the current files. An open
//! connection is closed when the CA that its remote side was verified with is no longer trusted.

mod credentials;
mod stream;
mod verifier;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fmt, io};

use jiff::Timestamp;
use rustls::pki_types::ServerName;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::exit::{ExitReason, Fatal};
use crate::pki::{self, CertificateInfo, PkiError};
use crate::reload::{Secret, SecretFiles};
use credentials::{ClientTrust, NodeCredentials};
pub use stream::{ChannelBinding, Stream};

/// Time for a TLS handshake, including the wait for its turn.
pub const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent handshakes on the API port.
const TLS_HANDSHAKES_MAX: usize = 1_024;
/// The largest certificate, key or CA file. The public roots of an operating system fit.
const PEM_FILE_BYTES_MAX: u64 = 1 << 20;
/// The read buffer of a peer connection. Without it, rustls makes a system call for every 4 KiB.
const PEER_READ_BUFFER_BYTES: usize = 64 << 10;
/// The first byte of a TLS connection. Neither an HTTP request nor a peer frame starts with it.
pub const HANDSHAKE_RECORD: u8 = 0x16;

/// The level of protection of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum AccessMode {
    /// No TLS and no policy.
    #[default]
    Open,
    /// Accepts TLS and plaintext, and only reports policy violations.
    Permissive,
    /// Requires TLS, and denies what the policy does not allow.
    Enforced,
}

impl AccessMode {
    /// Returns the value of `--access`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Permissive => "permissive",
            Self::Enforced => "enforced",
        }
    }

    /// Returns the mode with this value of `--access`.
    pub fn named(name: &str) -> Option<Self> {
        clap::ValueEnum::from_str(name, false).ok()
    }

    /// Returns the mode that another node has named. One that this build does not know is no weaker one.
    pub fn reported(name: &str) -> Self {
        Self::named(name).unwrap_or(Self::Enforced)
    }

    /// Returns the mode of data from a release that recorded none. Only a secured cluster can have written a binding.
    pub const fn of_unrecorded(has_bindings: bool) -> Self {
        if has_bindings { Self::Enforced } else { Self::Open }
    }

    /// Returns whether the node has TLS and identities.
    pub const fn is_secure(self) -> bool {
        !matches!(self, Self::Open)
    }

    /// Returns whether the node requires TLS and enforces the policy.
    pub const fn is_enforced(self) -> bool {
        matches!(self, Self::Enforced)
    }
}

impl fmt::Display for AccessMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The TLS settings of a node.
#[derive(Debug, Clone)]
pub struct TlsFiles {
    /// The node's certificate chain.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The CAs of the nodes.
    pub ca: PathBuf,
    /// The name that the certificate of every node must have.
    pub name: String,
    /// The CAs of client certificates.
    pub client_ca: Option<PathBuf>,
}

/// The certificate that a client presented, verified at the time of the handshake.
pub type ClientCertificate = Result<CertificateInfo, CertificateRejection>;

/// The reason why a client certificate is not a credential.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid client certificate: {0}")]
pub struct CertificateRejection(PkiError);

/// The events that a node counts on its TLS ports.
#[derive(Debug, Default)]
pub struct TlsCounters {
    /// Failed handshakes on the API port.
    pub api_failures: AtomicU64,
    /// Failed handshakes on the peer port.
    pub peer_failures: AtomicU64,
    /// Connections closed because their address has too many without an identity.
    pub unidentified_rejected: AtomicU64,
}

/// The TLS state of a node in a secure mode. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Tls(Arc<TlsShared>);

#[derive(Debug)]
struct TlsShared {
    mode: AccessMode,
    name: String,
    server_name: ServerName<'static>,
    node: Secret<NodeCredentials>,
    clients: Secret<ClientTrust>,
    handshakes: Semaphore,
    counters: TlsCounters,
}

impl Tls {
    /// Reads the files, if any, and spawns tasks on `tasks` that reload them when they change.
    pub async fn follow(
        mode: AccessMode,
        files: Option<&TlsFiles>,
        tasks: &mut JoinSet<()>,
    ) -> Result<Option<Self>, Fatal> {
        let Some(TlsFiles { certificate, key, ca, name, client_ca }) = files.cloned() else {
            return Ok(None);
        };
        let server_name = pki::server_name(&name)
            .map_err(|error| Fatal::new(ExitReason::Usage, format!("--tls-name: {error}")))?;
        let sources = [("tls-cert-file", certificate), ("tls-key-file", key), ("tls-ca-file", ca)];
        let expected = server_name.clone();
        let load = move |texts: &[String; 3]| NodeCredentials::load(texts, &expected);
        let (node_files, node) = SecretFiles::open(sources, PEM_FILE_BYTES_MAX, load).await?;
        let clients = match client_ca {
            None => Secret::fixed(ClientTrust::new(None, node.clone())),
            Some(path) => {
                let node = node.clone();
                let load = move |[bundle]: &[String; 1]| ClientTrust::load(bundle, node.clone());
                let (file, clients) =
                    SecretFiles::open([("client-ca-file", path)], PEM_FILE_BYTES_MAX, load).await?;
                tasks.spawn(file.follow());
                clients
            }
        };
        tasks.spawn(node_files.follow());
        let handshakes = Semaphore::new(TLS_HANDSHAKES_MAX);
        let counters = TlsCounters::default();
        Ok(Some(Self(Arc::new(TlsShared { mode, name, server_name, node, clients, handshakes, counters }))))
    }

    /// Returns the node's mode.
    pub fn mode(&self) -> AccessMode {
        self.0.mode
    }

    /// Returns the name that the certificate of every node must have.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the certificate that the node serves.
    pub fn certificate(&self) -> CertificateInfo {
        self.0.node.current().certificate.clone()
    }

    /// Returns the CAs that the node trusts for its peers.
    pub fn authorities(&self) -> Vec<CertificateInfo> {
        self.0.node.current().bundle.clone()
    }

    /// Returns the SHA-256 of each CA that the node trusts for its clients.
    pub fn client_ca_fingerprints(&self) -> Vec<String> {
        self.0.clients.current().fingerprints.clone()
    }

    /// Returns the expiry of the trusted CA that the node's certificate leads to.
    pub fn issuer_expiry(&self) -> Timestamp {
        self.0.node.current().issuer_expiry
    }

    /// Returns whether a file is unusable, so that its earlier contents are in use.
    pub fn is_outdated(&self) -> bool {
        self.0.node.is_outdated() || self.0.clients.is_outdated()
    }

    /// Returns the node's counters.
    pub fn counters(&self) -> &TlsCounters {
        &self.0.counters
    }

    /// Performs the handshake with a client of the API. A certificate that is not trusted does not
    /// fail it, so that the client can get the reason in a response. `timeout` can only shorten the usual one.
    ///
    /// # Errors
    /// The handshake failed or timed out.
    pub async fn accept_client(
        &self,
        socket: TcpStream,
        timeout: Duration,
        offers_http2: bool,
    ) -> io::Result<(Stream, Option<ClientCertificate>)> {
        let trust = self.0.clients.current();
        let config = Arc::clone(if offers_http2 { &trust.http2_config } else { &trust.config });
        let handshake = async {
            let _permit = self.0.handshakes.acquire().await.map_err(io::Error::other)?;
            // Reads bypass a buffer this small: clients are many, and their requests are small.
            TlsAcceptor::from(config).accept(BufReader::with_capacity(1, socket)).await
        };
        let accepted = within(timeout.min(TLS_HANDSHAKE_TIMEOUT), handshake)
            .await
            .inspect_err(|_| count(&self.0.counters.api_failures))?;
        let mut stream = Stream::tls(accepted.into(), None);
        let chain = stream.remote_chain();
        let now = Timestamp::now();
        let Some(leaf) = chain.first() else { return Ok((stream, None)) };
        let certificate = if pki::has_name(leaf, &self.0.server_name) {
            Err(PkiError::Certificate("belongs to the nodes of this cluster, not to a client".to_owned()))
        } else {
            trust.verify(&chain, now).and_then(|()| CertificateInfo::of(leaf))
        };
        if certificate.is_ok() {
            let is_trusted = move |current: &Arc<ClientTrust>| {
                Arc::ptr_eq(current, &trust) || current.verify(&chain, now).is_ok()
            };
            stream.close_when(CA_REMOVED, self.0.clients.clone().invalidated(is_trusted));
        }
        Ok((stream, Some(certificate.map_err(CertificateRejection))))
    }

    /// Performs the handshake with a peer that connected to this node.
    ///
    /// # Errors
    /// The handshake failed or timed out, or the peer has no trusted certificate for the name.
    pub async fn accept_peer(&self, socket: TcpStream) -> io::Result<Stream> {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.0.node.current().acceptor));
        let handshake = acceptor.accept(BufReader::with_capacity(PEER_READ_BUFFER_BYTES, socket));
        let accepted = within(TLS_HANDSHAKE_TIMEOUT, handshake)
            .await
            .inspect_err(|_| count(&self.0.counters.peer_failures))?;
        let binding = stream::channel_binding(accepted.get_ref().1)?;
        Ok(self.close_on_removal_of_ca(Stream::tls(accepted.into(), Some(binding))))
    }

    /// Performs the handshake with a peer that this node connected to. If the peer rejects this
    /// node's certificate, the first read fails.
    ///
    /// # Errors
    /// The handshake failed or timed out, or the peer has no trusted certificate for the name.
    pub async fn connect_peer(&self, socket: TcpStream) -> io::Result<Stream> {
        let connector = TlsConnector::from(Arc::clone(&self.0.node.current().dialer));
        let socket = BufReader::with_capacity(PEER_READ_BUFFER_BYTES, socket);
        let connected =
            within(TLS_HANDSHAKE_TIMEOUT, connector.connect(self.0.server_name.clone(), socket)).await?;
        let binding = stream::channel_binding(connected.get_ref().1)?;
        Ok(self.close_on_removal_of_ca(Stream::tls(connected.into(), Some(binding))))
    }

    /// The chain is checked as of the handshake, so that a connection outlives a routine renewal.
    fn close_on_removal_of_ca(&self, mut stream: Stream) -> Stream {
        let chain = stream.remote_chain();
        let handshake = Timestamp::now();
        let is_trusted = move |node: &Arc<NodeCredentials>| node.trusts(&chain, handshake);
        stream.close_when(CA_REMOVED, self.0.node.clone().invalidated(is_trusted));
        stream
    }
}

const CA_REMOVED: &str = "the CA of the remote side's certificate is no longer trusted";

/// Waits for the first byte of a connection, without consuming it, and returns whether it starts a
/// TLS handshake.
///
/// # Errors
/// The connection ended, or sent nothing within `timeout`.
pub async fn starts_with_tls(socket: &TcpStream, timeout: Duration) -> io::Result<bool> {
    let mut first = [0];
    match tokio::time::timeout(timeout, socket.peek(&mut first)).await?? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(first == [HANDSHAKE_RECORD]),
    }
}

async fn within<T>(timeout: Duration, handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(timeout, handshake).await?
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
