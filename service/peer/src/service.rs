//! What a node does with its peers' connections, requests and files.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use holdfast_core::NodeId;
use tokio_util::sync::CancellationToken;

use crate::handshake::{CallChannel, Hello, Refusal};
use crate::transfer::FileSpec;

/// The receiving half of a node. Implementations write the methods as plain `async fn`.
pub trait PeerService: Send + Sync + 'static {
    /// Decides on a new connection, before anything else from it is read. A node that waits for its cluster
    /// takes only its own id as `hello.to` and stores the cluster id durably before it returns; a removed id
    /// is refused for ever.
    fn admit(&self, hello: &Hello) -> impl Future<Output = Result<(), Refusal>> + Send;

    /// Reports that a peer completed the handshake on a connection from `remote`.
    fn connected(&self, from: NodeId, remote: SocketAddr);

    /// Answers one request. What `kind` and `payload` mean is between the two services, and so is the answer
    /// to a kind that is not known. A future may be dropped when its connection ends. An answer is at most
    /// [`CALL_BYTES_MAX`](crate::limits::CALL_BYTES_MAX) long.
    ///
    /// Order: the futures of one connection are polled for the first time in the order in which the peer sent
    /// the requests, on both channels; then they run concurrently. A handler keeps the order by handing its
    /// request on before or at its first `await`: to a queue without bound, or to a fair one such as tokio's
    /// channels, where the first poll takes the place in line.
    fn handle(
        &self,
        from: NodeId,
        channel: CallChannel,
        kind: u8,
        payload: Bytes,
    ) -> impl Future<Output = Bytes> + Send;

    /// The peer's control connection ended, and not because this node or a newer connection wanted it. It may be back at
    /// once, or never.
    fn disconnected(&self, from: NodeId) -> impl Future<Output = ()> + Send;

    /// Decides on a transfer and names the directory for its files. Its parent exists; the transport creates it, or goes on
    /// with what an earlier transfer of the same files left in it. The names and sizes in `files` are checked already. The
    /// error goes to the sender as text. `stop` ends this transfer, for a service that wants another one instead.
    fn snapshot_begin(
        &self,
        from: NodeId,
        header: &Bytes,
        files: &[FileSpec],
        stop: &CancellationToken,
    ) -> impl Future<Output = Result<PathBuf, String>> + Send;

    /// So many bytes of the transfer's files are here, those of earlier transfers included.
    fn snapshot_progress(&self, bytes: u64);

    /// Takes over a directory that holds the announced files in their full length, fsynced together with the directory itself
    /// (its entry in the parent is not). What came in one go is as it was sent; what came in parts is for the service to
    /// verify. The answer goes back to the sender. Runs to its end even when the connection breaks meanwhile.
    fn snapshot_finish(&self, from: NodeId, header: &Bytes, dir: &Path)
    -> impl Future<Output = Bytes> + Send;

    /// The transfer has failed. What came of it is good, and the next one of the same files goes on there if it stays.
    fn snapshot_abort(&self, dir: &Path) -> impl Future<Output = ()> + Send;
}
