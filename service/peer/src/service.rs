//! The interface through which a node handles its peers' connections, requests and files.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use holdfast_types::NodeId;
use tokio_util::sync::CancellationToken;

use crate::handshake::{CallChannel, HandshakeRejection, Hello};
use crate::transfer::FileSpec;

/// The handler of incoming peer traffic. Implementations write the methods as plain `async fn`.
pub trait PeerService: Send + Sync + 'static {
    /// Accepts or rejects a new connection, before anything else is read from it. A node that waits
    /// to join a cluster accepts only its own id as `hello.to`, and persists the cluster id before
    /// it takes part in that cluster. A removed node is rejected permanently.
    fn admit(&self, hello: &Hello) -> impl Future<Output = Result<(), HandshakeRejection>> + Send;

    /// Reports that a peer completed the handshake on a connection from `remote`.
    fn connected(&self, from: NodeId, remote: SocketAddr);

    /// Handles one request. The two services define the meaning of `kind` and `payload`, and the
    /// response to an unknown kind. The future may be dropped when its connection ends. A response
    /// is at most `CALL_BYTES_MAX` bytes.
    ///
    /// On both channels, the futures of one connection are first polled in the order in which the
    /// peer sent the requests, and then run concurrently. To preserve the order, a handler passes
    /// its request on before or at its first `await`: to an unbounded queue, or to a fair one such
    /// as a tokio channel, where the first poll fixes the position.
    fn handle(
        &self,
        caller: &Hello,
        channel: CallChannel,
        kind: u8,
        payload: Bytes,
    ) -> impl Future<Output = Bytes> + Send;

    /// Reports that the peer's control connection ended, unless this node closed it or a newer
    /// connection replaced it. The peer may reconnect immediately, or never.
    fn disconnected(&self, from: NodeId) -> impl Future<Output = ()> + Send;

    /// Accepts or rejects a transfer, and returns the directory for its files. Its parent must
    /// exist. The transport creates the directory, or resumes with the files that an earlier
    /// transfer left in it. The names and sizes in `files` are already validated. An error is sent
    /// to the sender as text. The service can cancel `stop` to abort this transfer in favour of
    /// another.
    fn snapshot_begin(
        &self,
        from: NodeId,
        header: &Bytes,
        files: &[FileSpec],
        stop: &CancellationToken,
    ) -> impl Future<Output = Result<PathBuf, String>> + Send;

    /// Reports the bytes received so far, including those of earlier attempts.
    fn snapshot_progress(&self, bytes: u64);

    /// Takes over a directory with all announced files at full length. The files and the directory
    /// are fsynced, but its entry in the parent is not. Files received in one piece are verified;
    /// the service must verify resumed ones. The result is returned to the sender. Runs to
    /// completion even if the connection breaks.
    fn snapshot_finish(&self, from: NodeId, header: &Bytes, dir: &Path)
    -> impl Future<Output = Bytes> + Send;

    /// Reports that the transfer failed. The received data is valid, and the next transfer of the
    /// same files resumes from it if the service keeps `dir`.
    fn snapshot_abort(&self, dir: &Path) -> impl Future<Output = ()> + Send;
}
