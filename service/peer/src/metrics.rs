//! Transport metrics: counters that can be read at any time.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_types::NodeId;
use parking_lot::Mutex;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use crate::handshake::{Channel, RejectionReason};

/// The counters of one node's transport since it started, over all peers. Shared by the pool and
/// the server.
#[derive(Debug, Default)]
pub struct PeerMetrics {
    append: Arc<ChannelMetrics>,
    control: Arc<ChannelMetrics>,
    snapshot: Arc<ChannelMetrics>,
    rejections_sent: RejectionCounts,
    rejections_received: RejectionCounts,
    control_rtt_count: AtomicU64,
    control_rtt_micros_sum: AtomicU64,
    control_rtt_micros_last: AtomicU64,
    control_rtts: OnceLock<Histogram>,
    dial_failures: Mutex<BTreeMap<NodeId, u64>>,
}

/// The counters of one channel, as dialer and as acceptor. Handshake frames are not counted.
#[derive(Debug, Default)]
pub struct ChannelMetrics {
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    frames_in: AtomicU64,
    frames_out: AtomicU64,
    connects: AtomicU64,
    dial_failures: AtomicU64,
}

#[derive(Debug, Default)]
struct RejectionCounts([AtomicU64; RejectionReason::ALL.len()]);

impl PeerMetrics {
    /// Returns the counters of one channel.
    pub const fn channel(&self, channel: Channel) -> &Arc<ChannelMetrics> {
        match channel {
            Channel::Append => &self.append,
            Channel::Control => &self.control,
            Channel::Snapshot => &self.snapshot,
        }
    }

    /// Handshakes that this node refused.
    pub fn rejections_sent(&self, reason: RejectionReason) -> u64 {
        self.rejections_sent.read(reason)
    }

    /// Handshakes of this node that a peer refused.
    pub fn rejections_received(&self, reason: RejectionReason) -> u64 {
        self.rejections_received.read(reason)
    }

    /// Returns the number of control calls with a response, and the sum of their round trip times
    /// in microseconds.
    pub fn control_rtt_micros(&self) -> (u64, u64) {
        (read(&self.control_rtt_count), read(&self.control_rtt_micros_sum))
    }

    /// Returns the round trip time of the last control call, in microseconds; 0 before the first.
    pub fn control_rtt_micros_last(&self) -> u64 {
        read(&self.control_rtt_micros_last)
    }

    /// Returns the round trip times of control calls in seconds, from 0.1 ms to 3 s.
    pub fn control_rtt_histogram(&self) -> &Histogram {
        self.control_rtts.get_or_init(|| Histogram::new(exponential_buckets(0.000_1, 2.0, 16)))
    }

    /// Returns the failed dials of one peer, on all channels.
    #[must_use]
    pub fn dial_failures_to(&self, peer: NodeId) -> u64 {
        self.dial_failures.lock().get(&peer).copied().unwrap_or(0)
    }

    pub(super) fn count_dial_failure(&self, peer: NodeId) {
        *self.dial_failures.lock().entry(peer).or_default() += 1;
    }

    pub(super) fn count_rejection_sent(&self, reason: RejectionReason) {
        self.rejections_sent.count(reason);
    }

    pub(super) fn count_rejection_received(&self, reason: RejectionReason) {
        self.rejections_received.count(reason);
    }

    pub(super) fn record_control_rtt(&self, rtt: Duration) {
        let micros = u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX);
        add(&self.control_rtt_count, 1);
        self.control_rtt_histogram().observe(rtt.as_secs_f64());
        add(&self.control_rtt_micros_sum, micros);
        self.control_rtt_micros_last.store(micros, Ordering::Relaxed);
    }
}

impl ChannelMetrics {
    /// Bytes of received frames, headers included.
    pub fn bytes_in(&self) -> u64 {
        read(&self.bytes_in)
    }

    /// Bytes of sent frames, headers included.
    pub fn bytes_out(&self) -> u64 {
        read(&self.bytes_out)
    }

    /// Received frames.
    pub fn frames_in(&self) -> u64 {
        read(&self.frames_in)
    }

    /// Sent frames.
    pub fn frames_out(&self) -> u64 {
        read(&self.frames_out)
    }

    /// Connections that this node opened; all but the first to each peer are reconnects.
    pub fn connects(&self) -> u64 {
        read(&self.connects)
    }

    /// Dials that failed, refused handshakes included.
    pub fn dial_failures(&self) -> u64 {
        read(&self.dial_failures)
    }

    pub(super) fn received(&self, bytes: usize) {
        add(&self.frames_in, 1);
        add(&self.bytes_in, bytes as u64);
    }

    pub(super) fn sent(&self, bytes: usize) {
        add(&self.frames_out, 1);
        add(&self.bytes_out, bytes as u64);
    }

    pub(super) fn connected(&self) {
        add(&self.connects, 1);
    }

    pub(super) fn dial_failed(&self) {
        add(&self.dial_failures, 1);
    }
}

impl RejectionCounts {
    fn slot(&self, reason: RejectionReason) -> &AtomicU64 {
        &self.0[usize::from(reason.code()) - 1]
    }

    fn count(&self, reason: RejectionReason) {
        add(self.slot(reason), 1);
    }

    fn read(&self, reason: RejectionReason) -> u64 {
        read(self.slot(reason))
    }
}

// The counters are independent, so they need no ordering.
fn add(counter: &AtomicU64, n: u64) {
    counter.fetch_add(n, Ordering::Relaxed);
}

fn read(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}
