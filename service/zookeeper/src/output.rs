//! Sends to the client, and renews its session.
//!
//! A client takes any frame as proof that its session lives, and gives up after two thirds of the timeout without one. So
//! nothing is sent later than one third after the start of the last confirmed renewal.
//!
//! | A renewal follows | Because |
//! |---|---|
//! | Every frame | A busy client sends no pings. |
//! | A request that waits in this node | Its client's pings may be stuck behind it. The client also gets ping responses unasked. |
//! | An event that could not be sent otherwise | A client may ping rarely. One that is known to ping in time has failed by then. |

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use holdfast_core::SessionId;
use holdfast_node::service::{Demand, Priority, ServiceError, TreeSession};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_runtime::tls::Stream;
use holdfast_zookeeper_wire::{Op, PING_XID, Response};
use tokio::io::{AsyncWriteExt as _, WriteHalf};
use tokio::sync::{Mutex, Notify, Semaphore, watch};
use tokio::time::{Instant, timeout};

use crate::Result;
use crate::client::Client;
use crate::input::FRAME_TIMEOUT;

/// The longest time between two renewals of a busy session, and so the most by which it outlives its timeout.
const RENEWAL_PERIOD_MAX: Duration = Duration::from_secs(1);
/// A ping after a shorter silence says nothing about the client's interval.
const PING_INTERVAL_MIN: Duration = Duration::from_millis(800);

pub(crate) struct Output<'a> {
    client: &'a Client<'a>,
    session: i64,
    session_timeout: Duration,
    /// The socket, and the zxid of the last response. Clients restore their watches from it, so a ping must not raise it.
    writer: Mutex<(WriteHalf<Stream>, i64)>,
    renewed_at: watch::Sender<Instant>,
    /// Whether the client has shown a sign of life since the last renewal began.
    is_due: AtomicBool,
    became_due: Notify,
    pings: Semaphore,
    is_ending: AtomicBool,
    contact: parking_lot::Mutex<Contact>,
}

struct Contact {
    received_at: Instant,
    sent_at: Instant,
    /// Whether the last ping came after about a third of the timeout or less, as those of the usual clients do.
    pings_in_time: bool,
    /// Each request that waits in this node holds a reference. They cease to count when the client has gone.
    waits: Arc<()>,
}

/// Renews a session, and returns the instant from which its timeout counts at the earliest.
pub(crate) async fn renew(client: &Client<'_>, session: i64) -> Result<Instant, ServiceError> {
    let renewing = client.run(Demand::new(Priority::Exempt, 0).for_locks(true), |caller| async move {
        // This is read before the request, because the leader restarts the timeout at some unknown later moment.
        let began = Instant::now();
        client.service.keepalive(&caller, SessionId::zookeeper(session)).await.map(|_| began)
    });
    Box::pin(renewing).await
}

impl<'a> Output<'a> {
    pub(crate) fn new(
        writer: WriteHalf<Stream>,
        client: &'a Client<'a>,
        session: &TreeSession,
        zxid: i64,
        renewed_at: Instant,
    ) -> Self {
        Self {
            client,
            session: session.id,
            session_timeout: Duration::from_millis(session.timeout_ms),
            writer: Mutex::new((writer, zxid)),
            renewed_at: watch::Sender::new(renewed_at),
            is_due: AtomicBool::new(false),
            became_due: Notify::new(),
            pings: Semaphore::new(0),
            is_ending: AtomicBool::new(false),
            contact: parking_lot::Mutex::new(Contact {
                received_at: renewed_at,
                sent_at: Instant::now(),
                pings_in_time: false,
                waits: Arc::default(),
            }),
        }
    }

    /// Records a sign of life.
    pub(crate) fn saw_input(&self) {
        self.contact.lock().received_at = Instant::now();
        self.request_renewal();
    }

    fn request_renewal(&self) {
        if !self.is_due.swap(true, Relaxed) {
            self.became_due.notify_one();
        }
    }

    pub(crate) fn ping(&self) {
        let silence = self.contact.lock().received_at.elapsed();
        if silence >= PING_INTERVAL_MIN {
            self.contact.lock().pings_in_time = silence <= self.session_timeout * 2 / 5;
        }
        self.saw_input();
        self.pings.add_permits(1);
    }

    /// Keeps the session and the connection alive until the result is dropped.
    pub(crate) fn begin_wait(&self) -> Arc<()> {
        self.saw_input();
        Arc::clone(&self.contact.lock().waits)
    }

    pub(crate) fn end_input(&self) {
        self.contact.lock().waits = Arc::default();
    }

    /// Returns whether a silent client may be alive all the same.
    fn may_be_idle(&self) -> bool {
        let contact = self.contact.lock();
        !contact.pings_in_time && contact.received_at.elapsed() < self.session_timeout
    }

    /// Records that the client has asked to end its session. It then gets that response without a renewal.
    pub(crate) fn begin_end(&self) {
        self.is_ending.store(true, Relaxed);
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.is_ending.load(Relaxed)
    }

    pub(crate) async fn keep_renewing(&self) -> Result<()> {
        let mut was_waiting = false;
        loop {
            self.became_due.notified().await;
            let last = *self.renewed_at.borrow();
            let next = last + RENEWAL_PERIOD_MAX.min(self.session_timeout / 6);
            if Instant::now() < next {
                tokio::time::sleep_until(next).await;
            }

            // The flag is cleared first, so that a frame that arrives during this renewal causes another.
            self.is_due.store(false, Relaxed);
            self.renewed_at.send_replace(renew(self.client, self.session).await?);

            let contact = self.contact.lock();
            if Arc::strong_count(&contact.waits) > 1 {
                self.request_renewal();
                // An idle client has not been waiting, however long ago the last frame was sent.
                if std::mem::replace(&mut was_waiting, true)
                    && self.session_timeout / 6 <= contact.sent_at.elapsed()
                {
                    self.pings.add_permits(1);
                }
            } else {
                was_waiting = false;
            }
        }
    }

    /// Pings overtake other requests, so that a slow write does not cost the connection.
    pub(crate) async fn respond_to_pings(&self) -> Result<()> {
        while let Ok(ping) = self.pings.acquire().await {
            ping.forget();
            let mut writer = self.writer.lock().await;
            let mut frame = Vec::new();
            Response::of(Op::Ping).encode(PING_XID, writer.1, &mut frame);
            self.write(&mut writer.0, &frame, true).await?;
        }
        Ok(())
    }

    /// Sends frames, of which the last response has `zxid`. Events alone are not `is_requested`.
    pub(crate) async fn send(&self, frames: &[u8], zxid: Option<i64>, is_requested: bool) -> Result<()> {
        let mut writer = self.writer.lock().await;
        writer.1 = zxid.unwrap_or(writer.1);
        self.write(&mut writer.0, frames, is_requested).await
    }

    async fn write(&self, writer: &mut WriteHalf<Stream>, frames: &[u8], is_requested: bool) -> Result<()> {
        let is_exempt = self.is_ending() || seeded_bugs::active(SeededBug::ZookeeperReplyWithoutRenewal);
        let mut renewed_at = self.renewed_at.subscribe();
        // The caller holds the writer, so no other frame can overtake these while they wait for a renewal.
        while !is_exempt && self.session_timeout / 3 < renewed_at.borrow_and_update().elapsed() {
            if is_requested || self.may_be_idle() {
                self.request_renewal();
            }
            // This cannot fail, because `self` owns the sender.
            drop(renewed_at.changed().await);
        }
        self.contact.lock().sent_at = Instant::now();
        let sending = async { writer.write_all(frames).await.and(writer.flush().await) };
        Ok(timeout(FRAME_TIMEOUT, sending).await??)
    }

    /// Closes the connection. The session's timeout counts from the last frame, as in ZooKeeper.
    pub(crate) async fn close(&self) {
        drop(self.writer.lock().await.0.shutdown().await);
        // A renewal that was under way has been dropped with the connection.
        let is_due = *self.renewed_at.borrow() < self.contact.lock().received_at;
        if is_due && !self.is_ending() {
            // A failure is safe to ignore: no frame was sent that relies on this renewal.
            drop(renew(self.client, self.session).await);
        }
    }
}
