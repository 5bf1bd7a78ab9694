//! The client side of the transport: one [`Peer`] for each node that this node connects to.

mod dialer;

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_runtime::tls::Tls;
use holdfast_types::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::address_book::{AddressBook, AddressSource};
use crate::frame::FrameError;
use crate::handshake::{CallChannel, Channel, HandshakeRejection};
use crate::limits::{CONNECT_TIMEOUT, TRANSFER_IDLE, WRITE_STALL};
use crate::metrics::PeerMetrics;
use crate::proof::PeerKeys;
use crate::rpc_channel::{CallError, PendingCall, RpcChannel};
use crate::stream;
use crate::transfer::{self, RateLimiter, SendOptions, SourceFile, TransferError};
use crate::version::PeerTooOld;
pub(super) use dialer::Dialer;

/// Time within which the listener of a dead process drops a connection that it accepted.
const DROP_TIMEOUT: Duration = Duration::from_millis(100);
/// Number of dropped connections after which the listener is taken to be another, live program.
const DROPS_MAX: usize = 20;

/// The identity that this node presents in handshakes.
#[derive(Debug, Clone)]
pub struct PeerIdentity {
    pub node: NodeId,
    /// Its software version.
    pub software: String,
    /// The keys for mutual authentication.
    pub keys: Option<PeerKeys>,
    /// The certificate and the CAs, in the secure modes.
    pub tls: Option<Tls>,
}

/// The reason why a connection could not be established.
#[derive(Debug, Clone, thiserror::Error)]
pub enum DialError {
    /// The address does not resolve, or the TCP connection failed.
    #[error("cannot connect to {address}: {cause}")]
    Unreachable { address: Arc<str>, cause: Arc<io::Error> },
    /// The remote side has no TLS, or one side does not trust the other's certificate.
    #[error(
        "TLS handshake with {address} failed: {cause}; both nodes need a secure --access mode, and a \
         certificate for the same --tls-name from a CA that the other trusts"
    )]
    Tls { address: Arc<str>, cause: Arc<io::Error> },
    /// The peer rejected the handshake.
    #[error("{address} rejected the connection: {rejection}")]
    Refused { address: Arc<str>, rejection: HandshakeRejection },
    /// The remote side is not a Holdfast node, or the connection broke.
    #[error("handshake with {address} failed: {cause}")]
    Handshake { address: Arc<str>, cause: Arc<FrameError> },
    /// The remote side accepted the connection and did not respond.
    #[error("handshake with {address} timed out")]
    Silent { address: Arc<str> },
    /// The remote side speaks the protocol but did not prove the peer key.
    #[error("rejected {address}: it failed to authenticate with the peer key")]
    Unauthenticated { address: Arc<str> },
    /// The peer's release cannot run beside this one.
    #[error("rejected {address}: it {cause}")]
    TooOld { address: Arc<str>, cause: PeerTooOld },
}

impl DialError {
    /// Returns whether another address is worth trying, because the intended peer did not respond
    /// at this one.
    const fn may_be_elsewhere(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::Tls { .. }
            | Self::Handshake { .. }
            | Self::Silent { .. }
            | Self::Unauthenticated { .. } => true,
            Self::TooOld { .. } => false,
            Self::Refused { rejection, .. } => match rejection {
                HandshakeRejection::WrongNode { .. }
                | HandshakeRejection::WrongCluster { .. }
                | HandshakeRejection::UnsupportedVersion { .. }
                | HandshakeRejection::KeyRequired
                | HandshakeRejection::NoKey
                | HandshakeRejection::WrongKey => true,
                // Only the intended peer sends these.
                HandshakeRejection::Removed | HandshakeRejection::NotAccepting | HandshakeRejection::Busy => {
                    false
                }
            },
        }
    }
}

/// All peers of one node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct PeerPool {
    shared: Arc<PoolShared>,
    peers: Arc<Mutex<HashMap<NodeId, Peer>>>,
}

#[derive(Debug)]
struct PoolShared {
    identity: PeerIdentity,
    cluster_id: OnceLock<String>,
    /// The addresses at which the peers were last seen.
    address_book: watch::Sender<AddressBook>,
    /// The software version of each peer at the last handshake.
    software: Mutex<HashMap<NodeId, String>>,
    /// Cancelled once a peer reports that this node was removed from the cluster.
    removed: CancellationToken,
    /// Shared by all file transfers.
    rate_limiter: OnceLock<RateLimiter>,
    metrics: Arc<PeerMetrics>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl PeerPool {
    /// Creates an empty pool, without a cluster id.
    pub fn new(identity: PeerIdentity, metrics: Arc<PeerMetrics>) -> Self {
        let shared = PoolShared {
            identity,
            cluster_id: OnceLock::new(),
            address_book: watch::Sender::default(),
            software: Mutex::default(),
            removed: CancellationToken::new(),
            rate_limiter: OnceLock::new(),
            metrics,
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        };
        Self { shared: Arc::new(shared), peers: Arc::default() }
    }

    /// Sets the cluster id for all later handshakes.
    ///
    /// # Errors
    /// Returns the current id if it differs: a node never changes its cluster.
    pub fn join_cluster(&self, cluster_id: &str) -> Result<(), String> {
        let own = self.shared.cluster_id.get_or_init(|| cluster_id.to_owned());
        if own == cluster_id { Ok(()) } else { Err(own.clone()) }
    }

    /// Returns the cluster id, once it is set.
    pub fn cluster_id(&self) -> Option<&str> {
        self.shared.cluster_id.get().map(String::as_str)
    }

    /// Limits the combined rate of file transfers to all peers. Only the first call has an effect.
    pub fn limit_transfer_rate(&self, bytes_per_second: NonZeroU64) {
        self.shared.rate_limiter.get_or_init(|| RateLimiter::new(bytes_per_second));
    }

    /// Lets the transfers exceed that limit, or ends that.
    pub fn suspend_transfer_limit(&self, is_suspended: bool) {
        self.shared.rate_limiter.get().inspect(|limiter| limiter.suspend(is_suspended));
    }

    /// The addresses at which peers were last seen. They are dialed before the peers' names.
    pub fn address_book(&self) -> &watch::Sender<AddressBook> {
        &self.shared.address_book
    }

    /// Records an address at which a peer was seen.
    pub fn note_address(&self, id: NodeId, source: AddressSource, at: SocketAddr) {
        self.shared.note(id, source, at);
    }

    /// Returns the handle for a peer. It connects on first use, and resolves `address`
    /// (`host:port`) for each connection. Handles for the same id share their connections, unless
    /// the address has changed. Needs a tokio runtime.
    pub fn peer(&self, id: NodeId, address: &str) -> Peer {
        let mut peers = self.peers.lock();
        if let Some(peer) = peers.get(&id).filter(|peer| peer.inner.dialer.address() == address) {
            return peer.clone();
        }
        let peer = Peer::new(Dialer { shared: Arc::clone(&self.shared), peer: id, address: address.into() });
        peers.insert(id, peer.clone());
        peer
    }

    /// Returns the handle that [`PeerPool::peer`] returned last, which has the peer's latest address.
    pub fn latest(&self, id: NodeId) -> Option<Peer> {
        self.peers.lock().get(&id).cloned()
    }

    /// Checks by a handshake that a node of this cluster is at exactly this address, and returns the resolved address. Like
    /// [`PeerPool::probe`], it displaces this node's append connection to that process.
    ///
    /// # Errors
    /// See `DialError`.
    pub async fn verify(&self, id: NodeId, address: &str) -> Result<SocketAddr, DialError> {
        let dialer = Dialer { shared: Arc::clone(&self.shared), peer: id, address: address.into() };
        let (_, at) = dialer.connect_at(&dialer.address, CONNECT_TIMEOUT, Channel::Append).await?;
        Ok(at)
    }

    /// Returns the software version that a peer reported in the last handshake.
    pub fn software_of(&self, id: NodeId) -> Option<String> {
        self.shared.software().get(&id).cloned()
    }

    /// Performs a handshake and disconnects, to learn whether the peer still considers this node a
    /// member; see [`PeerPool::removed`]. It displaces the snapshot connection, which only a
    /// leader uses, so a leader must not call this.
    pub async fn probe(&self, id: NodeId, address: &str) {
        let dialer = Dialer { shared: Arc::clone(&self.shared), peer: id, address: address.into() };
        let channel = if seeded_bugs::active(SeededBug::ProbeDisplacesAppends) {
            Channel::Append
        } else {
            Channel::Snapshot
        };
        let dialed = self.shared.stop.run_until_cancelled(dialer.dial(channel)).await;
        if let Some(Err(error)) = dialed {
            tracing::debug!(
                peer = %id,
                address,
                %error,
                "failed to confirm this node's membership with peer"
            );
        }
    }

    /// Waits until a peer reports that this node was removed from the cluster, which is permanent.
    pub async fn removed(&self) {
        self.shared.removed.cancelled().await;
    }

    /// Returns whether [`Self::removed`] has resolved.
    pub fn is_removed(&self) -> bool {
        self.shared.removed.is_cancelled()
    }

    /// Returns whether the peer's host refuses connections to its port, which means that the peer's
    /// process is not running.
    pub async fn is_refused_by(&self, id: NodeId, address: &str) -> bool {
        // DNS may still point to a host that the peer has left, and a rejection there would prove
        // nothing.
        let seen_at = self.address_book().borrow().confirmed(id, address).map(|at| at.to_string());
        let address = seen_at.as_deref().unwrap_or(address);
        for _ in 0..DROPS_MAX {
            let mut connected = match stream::connect(address, CONNECT_TIMEOUT, WRITE_STALL).await {
                Ok(connected) => connected,
                Err(error) => return error.kind() == io::ErrorKind::ConnectionRefused,
            };
            // The kernel closes the sockets of a dead process one by one, so its listener may still
            // accept connections and drop them a moment later. A live node stays silent until it
            // receives a Hello.
            let dropped = tokio::time::timeout(DROP_TIMEOUT, connected.read(&mut [0])).await;
            if dropped.is_err() {
                return false;
            }
        }
        false
    }

    /// Forgets the peers for which `keep` is false. Their connections close with the last handle.
    pub fn retain(&self, keep: impl Fn(NodeId) -> bool) {
        let mut peers = self.peers.lock();
        peers.retain(|id, _| keep(*id));
        self.shared.software().retain(|id, _| keep(*id));
    }

    /// Closes every connection, fails every call, and waits for the tasks to end.
    pub async fn close(&self) {
        self.shared.stop.cancel();
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

impl PoolShared {
    fn note(&self, peer: NodeId, source: AddressSource, at: SocketAddr) {
        self.address_book.send_if_modified(|known| known.note(peer, source, at));
    }

    fn software(&self) -> MutexGuard<'_, HashMap<NodeId, String>> {
        self.software.lock()
    }
}

/// A handle for calling one peer. Cheap to clone; clones share connections.
#[derive(Debug, Clone)]
pub struct Peer {
    inner: Arc<PeerInner>,
}

#[derive(Debug)]
struct PeerInner {
    dialer: Dialer,
    append: RpcChannel,
    control: RpcChannel,
    /// Allows one transfer at a time, because the acceptor keeps only one snapshot connection per
    /// peer.
    transfer: tokio::sync::Mutex<()>,
}

impl Peer {
    fn new(dialer: Dialer) -> Self {
        let (append, append_task) = RpcChannel::new(CallChannel::Append, dialer.clone());
        let (control, control_task) = RpcChannel::new(CallChannel::Control, dialer.clone());
        dialer.shared.tasks.spawn(append_task.run());
        dialer.shared.tasks.spawn(control_task.run());
        Self {
            inner: Arc::new(PeerInner { dialer, append, control, transfer: tokio::sync::Mutex::default() }),
        }
    }

    /// Ends the backoff after failed dials: the next call dials again.
    pub fn reset_backoff(&self) {
        self.inner.append.reset_backoff();
        self.inner.control.reset_backoff();
    }

    /// Starts a call and returns without waiting. Calls on one channel reach the peer's service in
    /// the order in which they were started. A call may arrive even if an earlier one was lost.
    ///
    /// # Errors
    /// `NotSent` if the window is full, the payload is too large or the pool is closed.
    pub fn start(
        &self,
        channel: CallChannel,
        kind: u8,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<PendingCall, CallError> {
        let rpc = match channel {
            CallChannel::Append => &self.inner.append,
            CallChannel::Control => &self.inner.control,
        };
        rpc.start(kind, payload, timeout)
    }

    /// Sends a request and waits for its response. `timeout` includes the time to connect.
    ///
    /// # Errors
    /// See [`CallError`]. A request is never sent twice.
    pub async fn call(
        &self,
        channel: CallChannel,
        kind: u8,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        self.start(channel, kind, payload, timeout)?.response().await
    }

    /// Sends files on a dedicated connection and returns the receiver's response after it installed
    /// them. `header` is opaque. A transfer has no total time limit, only an idle timeout of 30 s.
    /// An interrupted transfer resumes when the caller sends the same files again. `on_progress` is
    /// called whenever the peer shows progress.
    pub async fn send_files(
        &self,
        header: &Bytes,
        files: &[SourceFile],
        cancel: &CancellationToken,
        on_progress: &(dyn Fn() + Send + Sync),
    ) -> Result<Bytes, TransferError> {
        let Ok(_only) = self.inner.transfer.try_lock() else { return Err(TransferError::InProgress) };
        let shared = &self.inner.dialer.shared;
        let sending = async {
            let link = self.inner.dialer.dial(Channel::Snapshot).await.map_err(TransferError::Unreachable)?;
            let options =
                SendOptions { idle_max: TRANSFER_IDLE, rate_limiter: shared.rate_limiter.get(), on_progress };
            transfer::send(link, header, files, &options).await
        };
        tokio::select! {
            biased;
            () = cancel.cancelled() => Err(TransferError::Cancelled),
            () = shared.stop.cancelled() => Err(TransferError::Cancelled),
            sent = sending => sent,
        }
    }
}
