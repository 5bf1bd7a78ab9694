//! The new connections of a port. It never stops accepting, so that a keepalive cannot be stuck in the listen backlog
//! behind the connections of other clients.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, Stream};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use crate::front_end::{Acceptor, ConnectionLimit, ConnectionSlot, PendingConnection};

/// The pause after a failed accept, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A new connection. Serve it in [`ConnectionSlot::hold`].
#[non_exhaustive]
pub struct Accepted {
    pub socket: TcpStream,
    /// Its handshake.
    pub pending: PendingConnection,
    pub slot: ConnectionSlot,
}

impl Acceptor {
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
