//! Creates the byte streams between nodes. The rest of the crate is generic over
//! `AsyncRead + AsyncWrite`.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_runtime::keys::{KeyRing, Secret, SecretKey};
use holdfast_runtime::socket::prepare;
use holdfast_runtime::tls::{Stream, Tls, starts_with_tls};
use tokio::net::TcpStream;

use crate::limits::{HANDSHAKE_TIMEOUT, WRITE_STALL};

/// A connection to a peer.
pub(super) type PeerStream = Stream;

/// Resolves `address` (`host:port`) and connects to the first address that accepts. The name is
/// resolved each time, because a restarted pod keeps its name but changes its IP address.
///
/// `within` limits the time to connect. `stall_max` is the time for which the peer may accept no
/// data, whether its host is dead or its receive window is full.
///
/// # Errors
/// The error of the resolver or the kernel, or `TimedOut`.
pub(super) async fn connect(address: &str, within: Duration, stall_max: Duration) -> io::Result<TcpStream> {
    let connected = tokio::time::timeout(within, TcpStream::connect(address)).await;
    let socket = connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    prepare(&socket, stall_max)?;
    Ok(socket)
}

/// Configures an accepted socket.
pub(super) fn accepted(socket: TcpStream) -> io::Result<TcpStream> {
    prepare(&socket, WRITE_STALL)?;
    Ok(socket)
}

/// Performs the TLS handshake on an accepted socket, if the node has TLS and the dialer starts one.
/// Like a node without TLS, it sends nothing before the dialer does.
///
/// # Errors
/// The handshake failed, or the dialer started none although this node requires it.
pub(super) async fn secure(socket: TcpStream, tls: Option<&Tls>) -> io::Result<PeerStream> {
    let Some(tls) = tls else { return Ok(Stream::plain(socket)) };
    if starts_with_tls(&socket, HANDSHAKE_TIMEOUT).await? {
        Box::pin(tls.accept_peer(socket)).await
    } else if tls.mode().is_enforced() {
        tls.counters().peer_failures.fetch_add(1, Ordering::Relaxed);
        Err(io::Error::other("this node requires TLS, and the connection is plaintext"))
    } else {
        Ok(Stream::plain(socket))
    }
}

/// Closes a connection once the key that authenticated it is no longer one of `keys`. `proved`
/// yields that key, or `None` if the handshake failed.
pub(super) fn close_on_removal_of_key(
    stream: &mut PeerStream,
    keys: Secret<KeyRing>,
    proved: impl Future<Output = Option<SecretKey>> + Send + 'static,
) {
    stream.close_when("the peer key that authenticated the connection was removed", async move {
        let Some(key) = proved.await else { return std::future::pending().await };
        keys.invalidated(move |keys| keys.contains(&key)).await;
    });
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustix::net::sockopt;
    use tokio::net::{TcpListener, TcpStream};

    use super::{accepted, connect};
    use crate::limits::CONNECT_TIMEOUT;

    #[tokio::test]
    async fn both_ends_set_nodelay_keepalive_and_a_user_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let dialed = connect(&address, CONNECT_TIMEOUT, Duration::from_secs(30)).await.unwrap();
        let taken = accepted(listener.accept().await.unwrap().0).unwrap();
        check(&dialed, 30_000);
        check(&taken, 10_000);
    }

    fn check(socket: &TcpStream, user_timeout_ms: u32) {
        assert!(socket.nodelay().unwrap());
        assert!(sockopt::socket_keepalive(socket).unwrap());
        assert_eq!(sockopt::tcp_keepidle(socket).unwrap(), Duration::from_secs(10));
        assert_eq!(sockopt::tcp_keepintvl(socket).unwrap(), Duration::from_secs(3));
        assert_eq!(sockopt::tcp_keepcnt(socket).unwrap(), 3);
        assert_eq!(sockopt::tcp_user_timeout(socket).unwrap(), user_timeout_ms);
    }
}
