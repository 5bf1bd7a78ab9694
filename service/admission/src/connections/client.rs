//! The start of a connection: chooses TLS or plaintext by its first byte, and records what handlers
//! need to know about its client.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_runtime::tls::{ClientCertificate, Stream, TLS_HANDSHAKE_TIMEOUT, Tls, starts_with_tls};
use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::Share;
use crate::connections::Activity;

/// In the enforced mode, the most connections from one IP address that have not authenticated yet.
const UNIDENTIFIED_PER_ADDRESS_MAX: usize = 256;
/// The idle timeout of such a connection.
const UNIDENTIFIED_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The request extension that describes the connection of a request. Cheap to clone.
#[derive(Clone)]
pub struct ClientConnection(Arc<ClientState>);

struct ClientState {
    address: SocketAddr,
    is_tls: bool,
    certificate: Option<ClientCertificate>,
    unidentified: Option<UnidentifiedSlot>,
    share: OnceLock<Share>,
    activity: Activity,
}

impl ClientConnection {
    pub fn address(&self) -> SocketAddr {
        self.0.address
    }

    /// Returns whether the connection uses TLS.
    pub fn is_tls(&self) -> bool {
        self.0.is_tls
    }

    /// Returns the certificate that the client presented, if any.
    pub fn certificate(&self) -> Option<&ClientCertificate> {
        self.0.certificate.as_ref()
    }

    /// Records that the client has authenticated, which exempts the connection from the limit per address.
    pub fn mark_identified(&self) {
        if let Some(slot) = &self.0.unidentified {
            slot.release();
        }
    }

    /// Returns the connection's part of an account's connections, which ends with the connection.
    pub fn share(&self) -> &OnceLock<Share> {
        &self.0.share
    }

    /// Returns what the connection is doing.
    pub fn activity(&self) -> &Activity {
        &self.0.activity
    }

    /// Awaits the future that serves the connection, and asks that to close once it is idle without having authenticated.
    pub async fn close_if_anonymous<T>(&self, serving: impl Future<Output = T>) -> T {
        let watching = async {
            while self.0.unidentified.as_ref().is_some_and(|slot| slot.is_held.load(Ordering::Relaxed)) {
                let activity = self.activity();
                let now = Instant::now();
                let until = activity.idle_since().unwrap_or(now) + UNIDENTIFIED_IDLE_TIMEOUT;
                if until <= now {
                    activity.close().cancel();
                    break;
                }
                tokio::time::sleep_until(until).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            output = serving => output,
            output = watching => output,
        }
    }
}

impl Default for ClientConnection {
    /// A plaintext connection from the local host.
    fn default() -> Self {
        Self(Arc::new(ClientState::plain((Ipv4Addr::LOCALHOST, 0).into(), None)))
    }
}

impl ClientState {
    fn plain(address: SocketAddr, unidentified: Option<UnidentifiedSlot>) -> Self {
        Self {
            address,
            is_tls: false,
            certificate: None,
            unidentified,
            share: OnceLock::new(),
            activity: Activity::default(),
        }
    }
}

/// Admits the new connections of one port.
pub struct Acceptor {
    tls: Option<Tls>,
    offers_http2: bool,
    unidentified: Arc<UnidentifiedCounts>,
}

/// An admitted connection from which nothing was read yet.
pub struct PendingConnection {
    tls: Option<Tls>,
    offers_http2: bool,
    client: ClientState,
}

impl Acceptor {
    /// Returns the acceptor of a port for HTTP/1.1.
    pub fn new(tls: Option<Tls>) -> Self {
        Self { tls, offers_http2: false, unidentified: Arc::default() }
    }

    /// Lets TLS clients negotiate HTTP/2.
    #[must_use]
    pub fn with_http2(self) -> Self {
        Self { offers_http2: true, ..self }
    }

    /// Returns `None` if the address has too many connections without an identity.
    pub fn admit(&self, address: SocketAddr) -> Option<PendingConnection> {
        let mut slot = None;
        if let Some(tls) = self.tls.as_ref().filter(|tls| tls.mode().is_enforced()) {
            slot = UnidentifiedSlot::take(&self.unidentified, address.ip());
            if slot.is_none() {
                tls.counters().unidentified_rejected.fetch_add(1, Ordering::Relaxed);
                return None;
            }
        }
        Some(self.pending(address, slot))
    }

    pub(super) fn pending(&self, address: SocketAddr, slot: Option<UnidentifiedSlot>) -> PendingConnection {
        let client = ClientState::plain(address, slot);
        PendingConnection { tls: self.tls.clone(), offers_http2: self.offers_http2, client }
    }
}

impl PendingConnection {
    pub(super) fn with_activity(mut self, activity: &Activity) -> Self {
        self.client.activity = activity.clone();
        self
    }

    /// Performs the TLS handshake if the client starts one. Returns `None` if it fails, or if the
    /// client is silent for too long. `idle` is the connection's idle timeout.
    pub async fn establish(self, socket: TcpStream, idle: Duration) -> Option<(Stream, ClientConnection)> {
        let Self { tls, offers_http2, mut client } = self;
        let Some(tls) = tls else { return Some((Stream::plain(socket), ClientConnection(Arc::new(client)))) };
        match Box::pin(negotiate(&tls, socket, idle, offers_http2)).await {
            Ok((stream, certificate)) => {
                client.is_tls = stream.is_tls();
                client.certificate = certificate;
                Some((stream, ClientConnection(Arc::new(client))))
            }
            Err(error) => {
                tracing::debug!(remote = %client.address, %error, "connection ended before its first request");
                None
            }
        }
    }
}

async fn negotiate(
    tls: &Tls,
    socket: TcpStream,
    idle: Duration,
    offers_http2: bool,
) -> io::Result<(Stream, Option<ClientCertificate>)> {
    // A plaintext client may open a connection long before it uses it. A TLS client starts at once.
    let silence_max = if tls.mode().is_enforced() { idle.min(TLS_HANDSHAKE_TIMEOUT) } else { idle };
    if starts_with_tls(&socket, silence_max).await? {
        tls.accept_client(socket, idle, offers_http2).await
    } else {
        Ok((Stream::plain(socket), None))
    }
}

/// The number of connections without an identity, by IP address.
#[derive(Default)]
struct UnidentifiedCounts(Mutex<HashMap<IpAddr, usize>>);

impl UnidentifiedCounts {
    fn lock(&self) -> MutexGuard<'_, HashMap<IpAddr, usize>> {
        self.0.lock()
    }
}

/// Counts one connection until it is released or dropped.
pub(super) struct UnidentifiedSlot {
    counts: Arc<UnidentifiedCounts>,
    address: IpAddr,
    is_held: AtomicBool,
}

impl UnidentifiedSlot {
    fn take(counts: &Arc<UnidentifiedCounts>, address: IpAddr) -> Option<Self> {
        let mut by_address = counts.lock();
        let count = by_address.entry(address).or_default();
        if *count >= UNIDENTIFIED_PER_ADDRESS_MAX {
            return None;
        }
        *count += 1;
        Some(Self { counts: Arc::clone(counts), address, is_held: AtomicBool::new(true) })
    }

    fn release(&self) {
        if !self.is_held.swap(false, Ordering::Relaxed) {
            return;
        }
        let mut by_address = self.counts.lock();
        if let Some(count) = by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&self.address);
            }
        }
    }
}

impl Drop for UnidentifiedSlot {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::sync::Arc;

    use super::{UNIDENTIFIED_PER_ADDRESS_MAX, UnidentifiedSlot};

    #[test]
    fn each_address_has_its_own_limit_and_a_slot_is_released_once() {
        let counts = Arc::default();
        let take = |last: u8| UnidentifiedSlot::take(&counts, IpAddr::from([127, 0, 0, last]));
        let mut slots: Vec<_> = (0..UNIDENTIFIED_PER_ADDRESS_MAX).map(|_| take(1).unwrap()).collect();
        assert!(take(1).is_none() && take(2).is_some());
        slots[0].release();
        slots[0].release();
        slots[0] = take(1).unwrap();
        assert!(take(1).is_none());
        drop(slots);
        assert!(counts.lock().is_empty());
    }
}
