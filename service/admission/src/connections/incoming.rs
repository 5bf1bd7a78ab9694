//! The new connections of a port. It never stops accepting, so that a keepalive cannot be stuck in the listen backlog
//! behind the connections of other clients.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::connections::{Acceptor, ConnectionLimit, ConnectionSlot, PendingConnection};

/// The pause after a failed accept, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The time that requests in flight get to finish at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// A new connection. Serve it in [`ConnectionSlot::hold`].
#[non_exhaustive]
pub struct Accepted {
    pub socket: TcpStream,
    /// Its handshake.
    pub pending: PendingConnection,
    pub slot: ConnectionSlot,
}

impl Acceptor {
    /// Serves each connection in a task until `stop` is cancelled, and then for a limited time those that remain.
    pub async fn serve<F: Future<Output = ()> + Send + 'static>(
        &self,
        listener: TcpListener,
        limit: &Arc<ConnectionLimit>,
        stop: &CancellationToken,
        serve: impl Fn(TcpStream, PendingConnection, &ConnectionSlot) -> F,
    ) {
        let mut incoming = self.incoming(listener, limit, stop);
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                accepted = incoming.next() => accepted,
                Some(_) = connections.join_next() => continue,
            };
            let Some(Accepted { socket, pending, slot }) = accepted else { break };
            let serving = Box::pin(serve(socket, pending, &slot));
            connections.spawn(slot.hold(serving));
        }
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, connections.join_all()).await.is_err() {
            tracing::warn!("shutdown timeout reached; closing connections with requests in flight");
        }
    }

    /// Accepts connections within a limit until `stop` is cancelled, which also asks each of them to close.
    pub fn incoming<'a>(
        &'a self,
        listener: TcpListener,
        limit: &'a Arc<ConnectionLimit>,
        stop: &'a CancellationToken,
    ) -> impl Stream<Item = Accepted> + Send + Unpin + 'a {
        Box::pin(stream::unfold(listener, move |listener| async move {
            Some((stop.run_until_cancelled(self.accept(&listener, limit, stop)).await?, listener))
        }))
    }

    async fn accept(
        &self,
        listener: &TcpListener,
        limit: &Arc<ConnectionLimit>,
        stop: &CancellationToken,
    ) -> Accepted {
        let (socket, address) = loop {
            match listener.accept().await {
                Ok(accepted) => break accepted,
                Err(error) => tracing::warn!(%error, "failed to accept a connection"),
            }
            tokio::time::sleep(ACCEPT_PAUSE).await;
        };
        // A holder may share its address with a client that leaks connections.
        let admitted = self.admit(address);
        let slot = limit.make_room(admitted.is_none(), stop).await;
        let pending = admitted.unwrap_or_else(|| self.pending(address, None)).with_activity(slot.activity());
        Accepted { socket, pending, slot }
    }
}
