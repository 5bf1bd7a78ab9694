//! Makes connections to one peer: chooses the address and the transport, and performs the handshake.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_runtime::tls::{Stream, Tls};
use holdfast_types::NodeId;
use tokio_util::sync::CancellationToken;

use crate::address_book::{AddressBook, AddressSource};
use crate::frame::{FrameError, FramedStream};
use crate::handshake::{self, Channel, HandshakeError, HandshakeRejection, Hello, RejectionReason};
use crate::limits::{CONNECT_TIMEOUT, HINT_CONNECT_TIMEOUT, TRANSFER_IDLE, WRITE_STALL};
use crate::metrics::PeerMetrics;
use crate::pool::{DialError, PoolShared};
use crate::proof::PeerKeys;
use crate::stream::{self, PeerStream};
use crate::version;

/// A connection after its handshake, and its remote address.
type Established = (FramedStream<PeerStream>, SocketAddr);

/// Makes connections to one peer.
#[derive(Debug, Clone)]
pub(crate) struct Dialer {
    pub(super) shared: Arc<PoolShared>,
    pub(super) peer: NodeId,
    pub(super) address: Arc<str>,
}

impl Dialer {
    /// Connects and performs the handshake.
    pub(crate) async fn dial(&self, channel: Channel) -> Result<FramedStream<PeerStream>, DialError> {
        let metrics = self.shared.metrics.channel(channel);
        let dialed = self.connect(channel).await;
        match &dialed {
            Ok(_) => metrics.connected(),
            Err(error) => {
                metrics.dial_failed();
                self.shared.metrics.count_dial_failure(self.peer);
                match error {
                    DialError::Refused { rejection, .. } => {
                        self.shared.metrics.count_rejection_received(rejection.reason());
                        if *rejection == HandshakeRejection::Removed {
                            self.shared.removed.cancel();
                        }
                    }
                    DialError::Unauthenticated { .. } => {
                        self.shared.metrics.count_rejection_sent(RejectionReason::WrongKey);
                    }
                    DialError::TooOld { .. } => {
                        self.shared.metrics.count_rejection_sent(RejectionReason::UnsupportedVersion);
                    }
                    DialError::Unreachable { .. }
                    | DialError::Tls { .. }
                    | DialError::Handshake { .. }
                    | DialError::Silent { .. } => {}
                }
            }
        }
        let (mut link, at) = dialed?;
        self.shared.note(self.peer, AddressSource::Dialed, at);
        link.opened(metrics);
        Ok(link)
    }

    /// Connects to the peer, and starts over as soon as it is seen at a new address.
    async fn connect(&self, channel: Channel) -> Result<Established, DialError> {
        let mut address_book = self.shared.address_book.subscribe();
        loop {
            let known = address_book.borrow().candidates(self.peer, &self.address);
            let has_moved = |now: &AddressBook| {
                now.candidates(self.peer, &self.address).iter().any(|at| !known.contains(at))
            };
            tokio::select! {
                result = self.connect_first_at(&known, channel) => return result,
                // It cannot fail while `shared` has the sender.
                () = async { drop(address_book.wait_for(has_moved).await) } => {}
            }
        }
    }

    /// Tries each address at which the peer was seen, and then its advertised address.
    async fn connect_first_at(
        &self,
        seen_at: &[SocketAddr],
        channel: Channel,
    ) -> Result<Established, DialError> {
        for at in seen_at {
            match self.connect_at(&at.to_string().into(), HINT_CONNECT_TIMEOUT, channel).await {
                Err(error) if error.may_be_elsewhere() => {
                    tracing::debug!(peer = %self.peer, %error, "peer is not at an address at which it was seen");
                }
                result => return result,
            }
        }
        self.connect_at(&self.address, CONNECT_TIMEOUT, channel).await
    }

    /// Connects with the transport that this node's mode calls for. The permissive mode tries TLS,
    /// and then plaintext if the peer has no TLS or a certificate is not trusted.
    pub(super) async fn connect_at(
        &self,
        address: &Arc<str>,
        within: Duration,
        channel: Channel,
    ) -> Result<Established, DialError> {
        let attempt = |tls| Box::pin(self.connect_with(tls, address, within, channel));
        let tls = self.shared.identity.tls.as_ref();
        if tls.is_none_or(|tls| tls.mode().is_enforced()) {
            return attempt(tls).await;
        }
        let cause = match attempt(tls).await {
            Err(DialError::Tls { cause, .. }) => cause,
            result => return result,
        };
        let result = attempt(None).await;
        if result.is_ok() && is_tls_error(&cause) {
            tracing::warn!(peer = %self.peer, %address, %cause, "TLS handshake failed; connected without TLS");
        }
        result
    }

    async fn connect_with(
        &self,
        tls: Option<&Tls>,
        address: &Arc<str>,
        within: Duration,
        channel: Channel,
    ) -> Result<Established, DialError> {
        let keys = self.shared.identity.keys.as_ref();
        let attempt = |keys| Box::pin(self.connect_once(tls, keys, address, within, channel));
        match attempt(keys).await {
            Err(DialError::Refused { rejection: HandshakeRejection::NoKey, .. })
                if keys.is_some_and(|keys| keys.is_optional) =>
            {
                attempt(None).await
            }
            result => result,
        }
    }

    async fn connect_once(
        &self,
        tls: Option<&Tls>,
        keys: Option<&PeerKeys>,
        address: &Arc<str>,
        within: Duration,
        channel: Channel,
    ) -> Result<Established, DialError> {
        let address = || Arc::clone(address);
        let unreachable = |cause| DialError::Unreachable { address: address(), cause: Arc::new(cause) };
        let tls_failed = |cause: io::Error| match cause.kind() == io::ErrorKind::TimedOut {
            true => DialError::Silent { address: address() },
            false => DialError::Tls { address: address(), cause: Arc::new(cause) },
        };
        let stall_max = stall_max(channel);
        let socket = stream::connect(&address(), within, stall_max).await.map_err(unreachable)?;
        let at = socket.peer_addr().map_err(unreachable)?;
        let mut stream = match tls {
            Some(tls) => tls.connect_peer(socket).await.map_err(tls_failed)?,
            None => Stream::plain(socket),
        };
        let file = keys.map(|keys| &keys.file);
        let keys = file.map(|file| file.current());
        if let Some(file) = file {
            let key = keys.as_ref().map(|keys| keys.first().clone());
            stream::close_on_removal_of_key(&mut stream, file.clone(), ready(key));
        }
        let binding = stream.binding();
        let mut link = FramedStream::new(stream, stall_max);
        let hello = Hello {
            from: self.shared.identity.node,
            to: self.peer,
            channel,
            cluster_id: self.shared.cluster_id.get().cloned().unwrap_or_default(),
            software: self.shared.identity.software.clone(),
        };
        let result = handshake::initiate(&mut link, &hello, keys.as_deref(), binding).await;
        let software = result.map_err(|error| match error {
            HandshakeError::Refused(rejection) => DialError::Refused { address: address(), rejection },
            // In TLS 1.3, the acceptor checks the certificate after the dialer's side is complete.
            HandshakeError::Broken(FrameError::Io(cause)) if tls.is_some() => tls_failed(cause),
            HandshakeError::Broken(cause) => {
                DialError::Handshake { address: address(), cause: Arc::new(cause) }
            }
            HandshakeError::TimedOut => DialError::Silent { address: address() },
            HandshakeError::Unauthenticated => DialError::Unauthenticated { address: address() },
        })?;
        let checked = version::check_peer(&software);
        self.shared.software().insert(self.peer, software);
        checked.map_err(|cause| DialError::TooOld { address: address(), cause })?;
        Ok((link, at))
    }

    pub(crate) const fn peer(&self) -> NodeId {
        self.peer
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn metrics(&self) -> &Arc<PeerMetrics> {
        &self.shared.metrics
    }

    pub(crate) fn stop(&self) -> &CancellationToken {
        &self.shared.stop
    }
}

/// Returns whether TLS itself reported the error. A peer without TLS only closes the connection.
fn is_tls_error(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

/// Returns the time for which a peer may accept no data. It is longer for transfers, because the
/// receiver fsyncs each file before it reads on.
const fn stall_max(channel: Channel) -> Duration {
    match channel {
        Channel::Append | Channel::Control => WRITE_STALL,
        Channel::Snapshot => TRANSFER_IDLE,
    }
}
