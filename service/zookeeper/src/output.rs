//! Sends to the client, and renews its session.
//!
//! A client takes any frame as proof that its session lives, and gives up after two thirds of the timeout without one. So
//! nothing is sent later than one third after the start of the last confirmed renewal.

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
use crate::connection::Client;
use crate::input::FRAME_TIMEOUT;

/// The longest time between two renewals of a busy session, and so the most by which it outlives its timeout.
const RENEWAL_PERIOD_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Output<'a> {
    client: &'a Client,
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
}

/// Renews a session, and returns the instant from which its timeout counts at the earliest.
pub(crate) async fn renew(client: &Client, session: i64) -> Result<Instant, ServiceError> {
    let renewing = client.run(Demand::new(Priority::Exempt, 0).for_locks(true), |caller| async move {
        let began = Instant::now();
        client.service.keepalive(&caller, SessionId::zookeeper(session)).await.map(|_| began)
    });
    Box::pin(renewing).await
}

impl<'a> Output<'a> {
    pub(crate) fn new(
        writer: WriteHalf<Stream>,
        client: &'a Client,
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
        }
    }

    /// Every frame renews the session, because a busy client sends no pings.
    pub(crate) fn saw_frame(&self) {
        if !self.is_due.swap(true, Relaxed) {
            self.became_due.notify_one();
        }
    }

    pub(crate) fn ping(&self) {
        self.pings.add_permits(1);
    }

    /// Records that the client has asked to end its session. It then gets that response without a renewal.
    pub(crate) fn begin_end(&self) {
        self.is_ending.store(true, Relaxed);
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.is_ending.load(Relaxed)
    }

    pub(crate) async fn keep_renewing(&self) -> Result<()> {
        loop {
            self.became_due.notified().await;
            let last = *self.renewed_at.borrow();
            let next = last + RENEWAL_PERIOD_MAX.min(self.session_timeout / 6);
            if Instant::now() < next {
                tokio::time::sleep_until(next).await;
            }
            self.is_due.store(false, Relaxed);
            self.renewed_at.send_replace(renew(self.client, self.session).await?);
        }
    }

    /// Pings overtake other requests, so that a slow write does not cost the connection.
    pub(crate) async fn respond_to_pings(&self) -> Result<()> {
        while let Ok(ping) = self.pings.acquire().await {
            ping.forget();
            let (mut writer, mut frame) = (self.writer.lock().await, Vec::new());
            Response::of(Op::Ping).encode(PING_XID, writer.1, &mut frame);
            self.write(&mut writer.0, &frame, true).await?;
        }
        Ok(())
    }

    /// Sends frames, of which the last response has `zxid`. Only what the client asked for can cause a renewal: events would
    /// keep the session of a dead client alive.
    pub(crate) async fn send(&self, frames: &[u8], zxid: Option<i64>, is_requested: bool) -> Result<()> {
        let mut writer = self.writer.lock().await;
        writer.1 = zxid.unwrap_or(writer.1);
        self.write(&mut writer.0, frames, is_requested).await
    }

    async fn write(&self, writer: &mut WriteHalf<Stream>, frames: &[u8], is_requested: bool) -> Result<()> {
        let is_exempt = self.is_ending() || seeded_bugs::active(SeededBug::ZookeeperReplyWithoutRenewal);
        let mut renewed_at = self.renewed_at.subscribe();
        while !is_exempt && self.session_timeout / 3 < renewed_at.borrow_and_update().elapsed() {
            if is_requested {
                self.saw_frame();
            }
            drop(renewed_at.changed().await);
        }
        let sending = async { writer.write_all(frames).await.and(writer.flush().await) };
        Ok(timeout(FRAME_TIMEOUT, sending).await??)
    }

    /// Closes the connection. The session's timeout counts from the last frame, as in ZooKeeper.
    pub(crate) async fn close(&self) {
        drop(self.writer.lock().await.0.shutdown().await);
        if self.is_due.load(Relaxed) && !self.is_ending() {
            drop(renew(self.client, self.session).await);
        }
    }
}
