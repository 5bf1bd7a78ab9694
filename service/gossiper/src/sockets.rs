//! The gossip port: UDP for messages that fit a packet, TCP for larger ones.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_config::NodeConfig;
use holdfast_core::gossip::limits::{SEAL_BYTES_MAX, STREAM_BYTES_MAX};
use holdfast_runtime::socket;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Maximum number of TCP messages received concurrently. Further connections wait.
const STREAMS_MAX: usize = 8;
/// Time limit for sending or receiving one TCP message.
const STREAM_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed `accept`, which would otherwise fail again immediately.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Returns the gossip listen address. Without keys, gossip runs only on a loopback address.
pub fn listen_address(config: &NodeConfig) -> Option<SocketAddr> {
    let is_safe = config.gossip_key_file.is_some() || config.gossip_addr.ip().is_loopback();
    is_safe.then_some(config.gossip_addr)
}

/// The bound gossip sockets, before they are served.
#[derive(Debug)]
pub struct Sockets {
    pub(crate) datagrams: UdpSocket,
    pub(crate) streams: TcpListener,
    /// Whether the sockets can reach IPv6 addresses.
    pub(crate) has_ipv6: bool,
}

impl Sockets {
    /// Binds the port for both UDP and TCP, or for neither. Needs a tokio runtime.
    ///
    /// # Errors
    /// The port is in use, or the address is not local.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let streams = socket::listen(address)?;
        let address = streams.local_addr()?;
        // No SO_REUSEADDR: two processes that share a UDP port would each miss the other's packets.
        let datagrams = std::net::UdpSocket::bind(address)?;
        datagrams.set_nonblocking(true)?;
        Ok(Self { datagrams: UdpSocket::from_std(datagrams)?, streams, has_ipv6: address.is_ipv6() })
    }
}

/// Receives TCP messages. Each connection carries exactly one.
pub(crate) async fn receive_streams(listener: TcpListener, arrived: mpsc::Sender<Vec<u8>>) {
    let mut streams = JoinSet::new();
    loop {
        while streams.try_join_next().is_some() {}
        if streams.len() >= STREAMS_MAX {
            drop(streams.join_next().await);
        }
        match listener.accept().await {
            Ok((stream, _)) => {
                let arrived = arrived.clone();
                streams.spawn(async move {
                    if let Some(message) = read(stream).await {
                        // The receiver is gone when the node shuts down.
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

/// Reads a whole message. Returns `None` if it is too large or too slow.
async fn read(stream: TcpStream) -> Option<Vec<u8>> {
    let bytes_max = STREAM_BYTES_MAX + SEAL_BYTES_MAX;
    let mut message = Vec::new();
    let mut stream = stream.take(bytes_max as u64 + 1);
    tokio::time::timeout(STREAM_TIMEOUT, stream.read_to_end(&mut message)).await.ok()?.ok()?;
    (message.len() <= bytes_max).then_some(message)
}

/// Sends a message over TCP, best effort.
pub(crate) async fn send_stream(to: SocketAddr, message: Vec<u8>) {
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
