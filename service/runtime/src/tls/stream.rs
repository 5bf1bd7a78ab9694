//! A connection that is either plaintext or TLS, and that fails once its credentials are withdrawn.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use rustls::ConnectionCommon;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

/// The exporter label of RFC 9266.
const BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// A value that both ends of one TLS connection share, and no other connection.
pub type ChannelBinding = [u8; 32];

pub(super) fn channel_binding<D>(connection: &ConnectionCommon<D>) -> io::Result<ChannelBinding> {
    connection.export_keying_material([0; 32], BINDING_LABEL, None).map_err(io::Error::other)
}

/// A TCP connection, with or without TLS. One task must do both the reading and the writing.
pub struct Stream {
    transport: Transport,
    binding: Option<ChannelBinding>,
    /// The events that close the connection, each with its reason.
    closers: Vec<(&'static str, BoxFuture<'static, ()>)>,
    closed: Option<&'static str>,
}

enum Transport {
    Plain(TcpStream),
    Tls(Box<TlsStream<BufReader<TcpStream>>>),
}

impl Stream {
    /// Wraps a socket without TLS.
    pub const fn plain(socket: TcpStream) -> Self {
        Self { transport: Transport::Plain(socket), binding: None, closers: Vec::new(), closed: None }
    }

    pub(super) fn tls(stream: TlsStream<BufReader<TcpStream>>, binding: Option<ChannelBinding>) -> Self {
        Self { transport: Transport::Tls(Box::new(stream)), binding, closers: Vec::new(), closed: None }
    }

    /// Returns whether the connection uses TLS.
    pub const fn is_tls(&self) -> bool {
        matches!(self.transport, Transport::Tls(_))
    }

    /// Returns the socket, to change its options.
    pub fn socket(&self) -> &TcpStream {
        match &self.transport {
            Transport::Plain(socket) => socket,
            Transport::Tls(stream) => stream.get_ref().0.get_ref(),
        }
    }

    /// Returns the channel binding of a TLS connection between peers.
    pub const fn binding(&self) -> Option<ChannelBinding> {
        self.binding
    }

    /// Fails all reads and writes with `reason`, including pending ones, once `event` has completed.
    pub fn close_when(&mut self, reason: &'static str, event: impl Future<Output = ()> + Send + 'static) {
        self.closers.push((reason, Box::pin(event)));
    }

    /// Returns the certificates that the remote side presented.
    pub(super) fn remote_chain(&self) -> Vec<CertificateDer<'static>> {
        match &self.transport {
            Transport::Plain(_) => Vec::new(),
            Transport::Tls(stream) => stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec(),
        }
    }

    /// Returns the transport, unless the connection was closed.
    fn open_transport(&mut self, cx: &mut Context<'_>) -> io::Result<&mut Transport> {
        for (reason, event) in &mut self.closers {
            if self.closed.is_none() && event.as_mut().poll(cx).is_ready() {
                self.closed = Some(*reason);
            }
        }
        match self.closed {
            Some(reason) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason)),
            None => Ok(&mut self.transport),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut().open_transport(cx)? {
            Transport::Plain(socket) => Pin::new(socket).poll_read(cx, buffer),
            // Many clients, and every killed process, close without `close_notify`. That is an ordinary
            // end here: HTTP requests and peer frames carry their length, so truncation is detected.
            Transport::Tls(stream) => Pin::new(stream).poll_read(cx, buffer).map(|read| match read {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
                read => read,
            }),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut().open_transport(cx)? {
            Transport::Plain(socket) => Pin::new(socket).poll_write(cx, bytes),
            Transport::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut().open_transport(cx)? {
            Transport::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, parts),
            Transport::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut().open_transport(cx)? {
            Transport::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Transport::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut().open_transport(cx)? {
            Transport::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Transport::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
