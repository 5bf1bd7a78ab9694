//! The server side of the transport: accepts connections and dispatches them to a [`PeerService`].

use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::{Buf, Bytes};
use futures_util::future::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use holdfast_runtime::keys::SecretKey;
use holdfast_runtime::throttle::Throttle;
use holdfast_runtime::tls::{ChannelBinding, HANDSHAKE_RECORD, Tls};
use holdfast_types::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::frame::{Frame, FrameError, FrameType, FramedStream};
use crate::handshake::{self, CallChannel, Channel, HandshakeRejection, Hello};
use crate::limits::{
    ACCEPT_PAUSE, CALLS_IN_FLIGHT_MAX, CONNECTIONS_MAX, CONNECTIONS_PER_REMOTE_MAX, HANDSHAKE_GRACE,
    HANDSHAKES_MAX, REPLACE_TIMEOUT, TRANSFER_IDLE, WRITE_STALL,
};
use crate::metrics::PeerMetrics;
use crate::proof::{PeerKeys, Proof};
use crate::service::PeerService;
use crate::stream::{self, PeerStream};
use crate::transfer::{self, ReceiveError};
use crate::version;

/// Accepts peers until `shutdown` fires; with `keys`, only authenticated ones. The task ends once
/// all connections have ended. Running calls are dropped immediately, but an installation of
/// received files completes.
pub fn serve<P: PeerService>(
    listener: TcpListener,
    service: Arc<P>,
    metrics: Arc<PeerMetrics>,
    keys: Option<PeerKeys>,
    tls: Option<Tls>,
    shutdown: CancellationToken,
) -> JoinHandle<()> {
    let server = PeerServer {
        service,
        metrics,
        keys,
        tls,
        shutdown,
        open: Mutex::default(),
        version_warnings: Throttle::default(),
    };
    tokio::spawn(Arc::new(server).run(listener))
}

struct PeerServer<P> {
    service: Arc<P>,
    metrics: Arc<PeerMetrics>,
    keys: Option<PeerKeys>,
    tls: Option<Tls>,
    shutdown: CancellationToken,
    open: Mutex<OpenConnections>,
    version_warnings: Throttle,
}

/// The open connections.
#[derive(Default)]
struct OpenConnections {
    by_remote: HashMap<IpAddr, usize>,
    by_peer: HashMap<(NodeId, Channel), ConnectionTokens>,
}

/// Controls the single connection of a peer and channel.
#[derive(Clone)]
struct ConnectionTokens {
    /// Asks the connection to close.
    stop: CancellationToken,
    /// Fires when the connection has closed.
    ended: CancellationToken,
}

impl<P: PeerService> PeerServer<P> {
    async fn run(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        // When each handshake began, and a token that ends it or that its end cancels.
        let mut handshakes: VecDeque<(Instant, CancellationToken)> = VecDeque::new();
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => break,
                Some(ended) = connections.join_next(), if !connections.is_empty() => log_panic(ended),
                accepted = listener.accept() => match accepted {
                    Ok((socket, remote)) => {
                        make_room(&mut handshakes).await;
                        let handshake = self.shutdown.child_token();
                        handshakes.push_back((Instant::now(), handshake.clone()));
                        self.accept(&mut connections, socket, remote, handshake);
                    }
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept peer connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }
        drop(listener);
        while let Some(ended) = connections.join_next().await {
            log_panic(ended);
        }
    }

    fn accept(
        self: &Arc<Self>,
        connections: &mut JoinSet<()>,
        socket: TcpStream,
        remote: SocketAddr,
        handshake: CancellationToken,
    ) {
        let ended = handshake.clone().drop_guard();
        let Some(permit) = ConnectionPermit::take(self, remote.ip()) else {
            tracing::warn!(%remote, "peer connection limit reached; closing the new connection");
            return;
        };
        connections.spawn(async move {
            let server = Arc::clone(&permit.server);
            if let Err(error) = server.connection(socket, remote, &handshake).await {
                log_end(remote, &error);
            }
            drop((permit, ended));
        });
    }

    async fn connection(
        &self,
        socket: TcpStream,
        remote: SocketAddr,
        handshake: &CancellationToken,
    ) -> Result<(), ConnectionError> {
        let socket = stream::accepted(socket).map_err(FrameError::Io)?;
        let secured = handshake.run_until_cancelled(stream::secure(socket, self.tls.as_ref())).await;
        let Some(mut stream) = secured.transpose().map_err(FrameError::Io)? else { return Ok(()) };
        let (proved, key) = oneshot::channel();
        if let Some(keys) = &self.keys {
            stream::close_on_removal_of_key(&mut stream, keys.file.clone(), key.map(Result::ok));
        }
        let binding = stream.binding();
        let mut link = FramedStream::new(stream, WRITE_STALL);
        let handshaken = handshake.run_until_cancelled(self.handshake(&mut link, binding, proved)).await;
        handshake.cancel();
        let Some((hello, registration)) = handshaken.transpose()? else { return Ok(()) };
        let Hello { from, to: _, channel, cluster_id: _, ref software } = hello;
        tracing::debug!(peer = %from, channel = channel.name(), software, "peer connected");
        self.service.connected(from, remote);
        link.opened(self.metrics.channel(channel));
        let stop = &registration.tokens.stop;
        let calls = match channel {
            Channel::Append => CallChannel::Append,
            Channel::Control => CallChannel::Control,
            Channel::Snapshot => {
                let received = transfer::receive(&*self.service, from, &mut link, TRANSFER_IDLE, stop).await;
                return received.map_err(|error| ConnectionError::Transfer { from, error });
            }
        };
        let served = serve_calls(&*self.service, &hello, calls, link, stop).await;
        if channel == Channel::Control && !stop.is_cancelled() {
            // Unregister first, so that a new connection of the peer need not wait for the
            // callback.
            let stop = stop.clone();
            drop(registration);
            stop.run_until_cancelled(self.service.disconnected(from)).await;
        }
        served.map_err(|error| ConnectionError::Calls { from, channel, error })
    }

    /// Performs the acceptor's side of the handshake, and sends the dialer's key to `proved`.
    async fn handshake(
        &self,
        link: &mut FramedStream<PeerStream>,
        binding: Option<ChannelBinding>,
        proved: oneshot::Sender<SecretKey>,
    ) -> Result<(Hello, Registration<'_>), ConnectionError> {
        let (hello, proof) = match self.authenticate(link, binding, proved).await? {
            Ok(known) => known,
            Err(rejection) => return Err(self.refuse(link, rejection, None).await),
        };
        match self.admit(&hello).await {
            Ok(registration) => {
                handshake::respond(link, Ok(()), proof.as_ref()).await?;
                Ok((hello, registration))
            }
            Err(rejection) => Err(self.refuse(link, rejection, proof.as_ref()).await),
        }
    }

    /// Authenticates the dialer, and returns its Hello and this node's proof. A dialer without the
    /// key has no effect: it cannot make a waiting node join its cluster, or displace a peer's
    /// connection.
    async fn authenticate(
        &self,
        link: &mut FramedStream<PeerStream>,
        binding: Option<ChannelBinding>,
        proved: oneshot::Sender<SecretKey>,
    ) -> Result<Result<(Hello, Option<Proof>), HandshakeRejection>, FrameError> {
        let greeting = match handshake::read_hello(link).await? {
            Ok(greeting) => greeting,
            Err(rejection) => return Ok(Err(rejection)),
        };
        if let Err(cause) = version::check_peer(&greeting.hello.software) {
            // The dialer knows no closer reason, so only this node can log the remedy.
            if self.version_warnings.admits() {
                tracing::warn!(peer = %greeting.hello.from, "rejected a peer that {cause}");
            }
            return Ok(Err(HandshakeRejection::UNSUPPORTED));
        }
        let keys = self.keys.as_ref().filter(|keys| !keys.is_optional || greeting.nonce.is_some());
        let keys = keys.map(|keys| keys.file.current());
        let challenged = handshake::challenge(link, &greeting, keys.as_deref(), binding).await?;
        Ok(challenged.map(|authenticated| {
            let (key, proof) = authenticated.unzip();
            if let Some(key) = key {
                // The connection may be closing.
                let _ = proved.send(key);
            }
            (greeting.hello, proof)
        }))
    }

    async fn refuse(
        &self,
        link: &mut FramedStream<PeerStream>,
        rejection: HandshakeRejection,
        proof: Option<&Proof>,
    ) -> ConnectionError {
        self.metrics.count_rejection_sent(rejection.reason());
        // The dialer may have disconnected. The rejection is still the error to report.
        let _ = handshake::respond(link, Err(&rejection), proof).await;
        ConnectionError::Refused(rejection)
    }

    /// Asks the service to admit the peer, and then closes the peer's previous connection on this
    /// channel. A dialer that reconnects has abandoned that one, even if it still looks open here.
    async fn admit(&self, hello: &Hello) -> Result<Registration<'_>, HandshakeRejection> {
        self.service.admit(hello).await?;
        let key = (hello.from, hello.channel);
        let earlier = lock(&self.open).by_peer.get(&key).cloned();
        if let Some(earlier) = earlier {
            earlier.stop.cancel();
            let ended = tokio::time::timeout(REPLACE_TIMEOUT, earlier.ended.cancelled()).await;
            ended.map_err(|_| HandshakeRejection::Busy)?;
        }
        let mut open = lock(&self.open);
        if open.by_peer.contains_key(&key) {
            // A concurrent connection of the same peer won the race.
            return Err(HandshakeRejection::Busy);
        }
        let tokens = ConnectionTokens { stop: self.shutdown.child_token(), ended: CancellationToken::new() };
        open.by_peer.insert(key, tokens.clone());
        Ok(Registration { open: &self.open, key, tokens })
    }
}

/// Ends the oldest handshake if there are too many.
async fn make_room(handshakes: &mut VecDeque<(Instant, CancellationToken)>) {
    handshakes.retain(|(_, handshake)| !handshake.is_cancelled());
    if handshakes.len() >= HANDSHAKES_MAX
        && let Some((began, oldest)) = handshakes.pop_front()
    {
        oldest.run_until_cancelled(tokio::time::sleep_until(began + HANDSHAKE_GRACE)).await;
        oldest.cancel();
    }
}

/// Registers an admitted connection until it is dropped.
struct Registration<'a> {
    open: &'a Mutex<OpenConnections>,
    key: (NodeId, Channel),
    tokens: ConnectionTokens,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        lock(self.open).by_peer.remove(&self.key);
        self.tokens.ended.cancel();
    }
}

/// The reason why an accepted connection ended unexpectedly.
#[derive(Debug)]
enum ConnectionError {
    Handshake(FrameError),
    Refused(HandshakeRejection),
    Calls { from: NodeId, channel: Channel, error: FrameError },
    Transfer { from: NodeId, error: ReceiveError },
}

impl From<FrameError> for ConnectionError {
    fn from(error: FrameError) -> Self {
        Self::Handshake(error)
    }
}

/// Logs one line for a failed connection. Rejections are logged only at debug level, so that a
/// removed node that keeps dialing does not flood the log; they are counted, and the dialer logs
/// them.
fn log_end(remote: SocketAddr, error: &ConnectionError) {
    match error {
        // A node in the permissive mode tries TLS first.
        ConnectionError::Handshake(FrameError::TooLong { bytes, .. })
            if bytes >> 24 == usize::from(HANDSHAKE_RECORD) =>
        {
            tracing::debug!(%remote, "closed a TLS connection, because this node has no TLS");
        }
        ConnectionError::Handshake(error) if error.is_protocol_violation() => {
            tracing::warn!(%remote, %error, "closed a connection that does not use the peer protocol");
        }
        ConnectionError::Handshake(error) => {
            tracing::debug!(%remote, %error, "peer handshake failed")
        }
        ConnectionError::Refused(rejection) => {
            tracing::debug!(%remote, refusal = %rejection, "rejected peer connection")
        }
        ConnectionError::Calls { from, channel, error } if error.is_protocol_violation() => {
            let channel = channel.name();
            tracing::warn!(
                %remote,
                peer = %from,
                channel,
                %error,
                "closed peer connection after an invalid frame"
            );
        }
        ConnectionError::Calls { from, channel, error } => {
            tracing::debug!(
                %remote,
                peer = %from,
                channel = channel.name(),
                %error,
                "peer connection failed"
            );
        }
        ConnectionError::Transfer { from, error } => {
            tracing::warn!(%remote, peer = %from, %error, "failed to receive snapshot files");
        }
    }
}

fn log_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "peer connection task failed");
    }
}

/// Serves calls until the connection ends. Requests start in the order received, and each response
/// is sent as it completes. Reading pauses while [`CALLS_IN_FLIGHT_MAX`] requests are running.
async fn serve_calls<P: PeerService>(
    service: &P,
    caller: &Hello,
    channel: CallChannel,
    link: FramedStream<PeerStream>,
    stop: &CancellationToken,
) -> Result<(), FrameError> {
    let FramedStream { mut reader, mut writer } = link;
    let serving = async {
        let mut running: FuturesUnordered<RunningCall<'_>> = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some((id, response)) = running.next(), if !running.is_empty() => {
                    writer.write(FrameType::Response, id, &[], &response).await?;
                    while let Some(Some((id, response))) = running.next().now_or_never() {
                        writer.write(FrameType::Response, id, &[], &response).await?;
                    }
                    writer.flush().await?;
                }
                frame = reader.next(), if running.len() < CALLS_IN_FLIGHT_MAX => {
                    let mut started = start(service, caller, channel, frame?)?;
                    match first_poll(&mut started).await {
                        Poll::Ready((id, response)) => {
                            writer.write(FrameType::Response, id, &[], &response).await?;
                            writer.flush().await?;
                        }
                        Poll::Pending => running.push(started),
                    }
                }
            }
        }
    };
    match stop.run_until_cancelled(serving).await {
        None | Some(Err(FrameError::Closed)) => Ok(()),
        Some(ended) => ended,
    }
}

/// A running request, which yields its id and its response.
type RunningCall<'a> = Pin<Box<dyn Future<Output = (u64, Bytes)> + Send + 'a>>;

fn start<'a, P: PeerService>(
    service: &'a P,
    caller: &'a Hello,
    channel: CallChannel,
    frame: Frame,
) -> Result<RunningCall<'a>, FrameError> {
    let Frame { kind: frame_type, id, mut payload } = frame;
    if frame_type != FrameType::Request {
        return Err(FrameError::Unexpected { kind: frame_type.code() });
    }
    let kind = payload.try_get_u8().map_err(|_| FrameError::Malformed { what: "request frame" })?;
    Ok(Box::pin(async move { (id, service.handle(caller, channel, kind, payload).await) }))
}

/// Polls a request once before the next is read, so that handlers can preserve the order.
async fn first_poll(running: &mut RunningCall<'_>) -> Poll<(u64, Bytes)> {
    poll_fn(|context| Poll::Ready(running.as_mut().poll(context))).await
}

/// Counts a connection against the limits until it is dropped.
struct ConnectionPermit<P> {
    server: Arc<PeerServer<P>>,
    remote: IpAddr,
}

impl<P> ConnectionPermit<P> {
    fn take(server: &Arc<PeerServer<P>>, remote: IpAddr) -> Option<Self> {
        let mut open = lock(&server.open);
        let total: usize = open.by_remote.values().sum();
        let of_remote = open.by_remote.get(&remote).copied().unwrap_or_default();
        if of_remote >= CONNECTIONS_PER_REMOTE_MAX || total >= CONNECTIONS_MAX {
            return None;
        }
        open.by_remote.insert(remote, of_remote + 1);
        Some(Self { server: Arc::clone(server), remote })
    }
}

impl<P> Drop for ConnectionPermit<P> {
    fn drop(&mut self) {
        let mut open = lock(&self.server.open);
        if let Some(count) = open.by_remote.get_mut(&self.remote) {
            *count -= 1;
            if *count == 0 {
                open.by_remote.remove(&self.remote);
            }
        }
    }
}

fn lock(open: &Mutex<OpenConnections>) -> MutexGuard<'_, OpenConnections> {
    // No critical section can leave the data half updated, so poisoning is ignored.
    open.lock()
}
