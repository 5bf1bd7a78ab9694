//! The port of gossip: UDP for what is short, TCP for what is not.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_core::gossip::limits::{SEAL_BYTES_MAX, STREAM_BYTES_MAX};
use holdfast_runtime::socket;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::config::NodeConfig;

/// Long messages that are received at a time; the next ones wait.
const STREAMS_MAX: usize = 8;
/// How long a long message may take.
const STREAM_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed accept, which would fail again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Where a node gossips. Nowhere without keys, unless nobody but this machine can hear it.
pub fn listens_at(config: &NodeConfig) -> Option<SocketAddr> {
    let is_safe = config.gossip_key_file.is_some() || config.gossip_addr.ip().is_loopback();
    is_safe.then_some(config.gossip_addr)
}

/// The port of gossip, taken and not served yet.
#[derive(Debug)]
pub struct Sockets {
    pub(super) datagrams: UdpSocket,
    pub(super) streams: TcpListener,
    /// Whether they reach IPv6 addresses.
    pub(super) has_ipv6: bool,
}

impl Sockets {
    /// Takes the port, for both protocols or for none. Needs a tokio runtime.
    ///
    /// # Errors
    /// The port is taken, or the address is not of this machine.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let streams = socket::listen(address)?;
        // Without SO_REUSEADDR: two processes with one UDP port would each miss what the other one gets.
        let datagrams = std::net::UdpSocket::bind(streams.local_addr()?)?;
        datagrams.set_nonblocking(true)?;
        Ok(Self { datagrams: UdpSocket::from_std(datagrams)?, streams, has_ipv6: address.is_ipv6() })
    }
}

/// Receives long messages: each is a connection of its own, from its first byte to its end.
pub(super) async fn receive_streams(listener: TcpListener, arrived: mpsc::Sender<Vec<u8>>) {
    let mut streams = JoinSet::new();
    loop {
        while streams.try_join_next().is_some() {}
        if STREAMS_MAX <= streams.len() {
            drop(streams.join_next().await);
        }
        match listener.accept().await {
            Ok((stream, _)) => {
                let arrived = arrived.clone();
                streams.spawn(async move {
                    if let Some(message) = read(stream).await {
                        // Nobody takes it any more when the node ends.
                        let _ = arrived.send(message).await;
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept gossip connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// The whole message, unless it is too long or comes too slowly.
async fn read(stream: TcpStream) -> Option<Vec<u8>> {
    let bytes_max = STREAM_BYTES_MAX + SEAL_BYTES_MAX;
    let mut message = Vec::new();
    let mut stream = stream.take(bytes_max as u64 + 1);
    tokio::time::timeout(STREAM_TIMEOUT, stream.read_to_end(&mut message)).await.ok()?.ok()?;
    (message.len() <= bytes_max).then_some(message)
}

/// Sends a long message, or loses it.
pub(super) async fn send_stream(to: SocketAddr, message: Vec<u8>) {
    let sent = async {
        let mut stream = TcpStream::connect(to).await?;
        stream.write_all(&message).await?;
        stream.shutdown().await
    };
    match tokio::time::timeout(STREAM_TIMEOUT, sent).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%to, %error, "failed to send gossip message over TCP"),
        Err(_) => tracing::debug!(%to, "timed out sending gossip message over TCP"),
    }
}
