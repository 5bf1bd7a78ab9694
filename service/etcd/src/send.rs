//! Counts the memory of a response until it has been written to the socket.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use holdfast_node::service::Charge;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use crate::connection::Connection;
use crate::limits::STALL_TIMEOUT;

/// The small messages that one stream may have unsent.
const STREAM_BYTES_MAX: u16 = 8 << 10;
/// The memory of an unsent message besides its bytes.
const MESSAGE_BYTES: usize = 256;

struct Guarded<G> {
    bytes: Bytes,
    _guard: G,
}

impl<G> AsRef<[u8]> for Guarded<G> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Keeps `guard` until the bytes are sent or discarded.
pub(crate) fn guarded(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Guarded { bytes, _guard: guard })
}

/// One unsent chunk of a large response. The last one to go returns the charge.
#[derive(Clone)]
pub(crate) struct Unsent {
    connection: Arc<Connection>,
    _charge: Arc<(Arc<Charge>, AbortOnDropHandle<()>)>,
}

impl Unsent {
    /// Holds the charge of a response. A client may pause for any time, unless other requests need that memory: then its
    /// connection is closed, which alone frees what HTTP has buffered.
    pub(crate) fn new(connection: &Arc<Connection>, charge: Charge) -> Self {
        let charge = Arc::new(charge);
        let watched = Arc::clone(connection);
        let held = Arc::downgrade(&charge);
        let watching = tokio::spawn(async move {
            loop {
                let sent = watched.sent.load(Ordering::Relaxed);
                tokio::time::sleep(STALL_TIMEOUT).await;
                if sent == watched.sent.load(Ordering::Relaxed)
                    && held.upgrade().is_some_and(|held| held.is_contended())
                {
                    let remote = watched.client.address();
                    tracing::info!(%remote, "closing an etcd connection whose unread responses delay others");
                    return watched.closing.cancel();
                }
            }
        });
        Self {
            connection: Arc::clone(connection),
            _charge: Arc::new((charge, AbortOnDropHandle::new(watching))),
        }
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.connection.sent.fetch_add(1, Ordering::Relaxed);
    }
}

/// Limits the small messages that a stream has unsent.
pub(crate) struct StreamWindow(Arc<Semaphore>);

impl StreamWindow {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(STREAM_BYTES_MAX.into())))
    }

    /// Waits until a message fits.
    pub(crate) async fn admit(self: Arc<Self>, message: Bytes) -> Bytes {
        let bytes = u16::try_from(MESSAGE_BYTES + message.len()).unwrap_or(u16::MAX).min(STREAM_BYTES_MAX);
        guarded(message, Arc::clone(&self.0).acquire_many_owned(bytes.into()).await.ok())
    }
}
