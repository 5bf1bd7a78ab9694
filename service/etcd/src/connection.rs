//! What the calls of one connection share, and the limits on a connection whose client has not authenticated.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use futures_util::FutureExt as _;
use holdfast_node::front_end::ClientConnection;
use holdfast_node::service::{Account, AllowanceKind, Service};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::error::{Result, Status};
use crate::limits::{ANONYMOUS_CALLS_MAX, HEAD_BYTES_MAX, WINDOW_BYTES};

/// The time before the expiry of its certificate at which a client is made to reconnect.
const RECONNECT_TIME: Duration = Duration::from_secs(2);
/// The streams of health checks on one connection. A client needs one.
const HEALTH_WATCHES_MAX: usize = 4;

/// The state of one connection.
pub(crate) struct Connection {
    pub(crate) client: ClientConnection,
    /// Whether it is beyond the connection limit, and so serves only locks, leases and administration.
    pub(crate) is_overflow: bool,
    /// Closes the connection at once.
    pub(crate) closing: CancellationToken,
    /// Ends the streams and waits, so that the client resumes them with a new certificate.
    pub(crate) expiring: CancellationToken,
    /// The number of parts of large responses that have been sent.
    pub(crate) sent: AtomicU64,
    /// Whether the node requires a credential, and no call has had a valid one.
    is_anonymous: AtomicBool,
    anonymous_calls: AtomicUsize,
    /// Lets one call wait for its authentication, whatever other connections do.
    login: Semaphore,
    health_watches: Arc<Semaphore>,
}

impl Connection {
    pub(crate) fn new(client: ClientConnection, is_overflow: bool, requires_credential: bool) -> Arc<Self> {
        Arc::new(Self {
            client,
            is_overflow,
            closing: CancellationToken::new(),
            expiring: CancellationToken::new(),
            sent: AtomicU64::new(0),
            is_anonymous: AtomicBool::new(requires_credential),
            anonymous_calls: AtomicUsize::new(0),
            login: Semaphore::new(1),
            health_watches: Arc::new(Semaphore::new(HEALTH_WATCHES_MAX)),
        })
    }

    /// Counts a stream of health checks, which no account pays for.
    pub(crate) fn watch_health(&self) -> Result<OwnedSemaphorePermit> {
        Arc::clone(&self.health_watches).try_acquire_owned().map_err(|_| Status::TOO_MANY_REQUESTS)
    }

    fn is_anonymous(&self) -> bool {
        self.is_anonymous.load(Ordering::Relaxed)
    }

    /// Records that a call had a valid credential.
    pub(crate) fn mark_identified(&self) {
        self.is_anonymous.store(false, Ordering::Relaxed);
        self.client.mark_identified();
    }

    /// Resolves if the client has not authenticated after this time.
    pub(crate) async fn stays_anonymous(&self, timeout: Duration) {
        if self.is_anonymous() {
            tokio::time::sleep(timeout).await;
        }
        if !self.is_anonymous() {
            std::future::pending::<()>().await;
        }
    }

    /// Runs the authentication of a call. If that has to wait, the call is charged all that its client can send meanwhile.
    pub(crate) async fn authenticate<T>(
        &self,
        service: &Service,
        authenticating: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut authenticating = pin!(authenticating);
        if let Some(result) = authenticating.as_mut().now_or_never() {
            return result;
        }
        let own = self.login.try_acquire();
        let mut shared = service.admission().allowance(Some(&Account::anonymous()), AllowanceKind::Login);
        if own.is_err() {
            shared.resize(usize::from(HEAD_BYTES_MAX) + WINDOW_BYTES)?;
        }
        authenticating.await
    }

    /// Resolves shortly before the client's certificate expires, or when it does if that is too late. Only a new connection can
    /// present its successor.
    pub(crate) async fn certificate_expires(&self) {
        let Some(Ok(certificate)) = self.client.certificate() else { return std::future::pending().await };
        let expiry = SystemTime::from(certificate.not_after);
        let early = expiry - RECONNECT_TIME;
        let due = if SystemTime::now() < early { early } else { expiry };
        // The wall clock may jump.
        while let Ok(left) = due.duration_since(SystemTime::now()) {
            tokio::time::sleep(left.min(Duration::from_secs(10))).await;
        }
    }

    /// Counts a call of HTTP/2. Returns `false` if the client has made too many without a credential.
    pub(crate) fn admits_call(&self) -> bool {
        !self.is_anonymous() || self.anonymous_calls.fetch_add(1, Ordering::Relaxed) < ANONYMOUS_CALLS_MAX
    }
}
