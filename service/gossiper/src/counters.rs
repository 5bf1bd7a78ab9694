//! Counters of gossip messages: plain atomics that the metrics read at each scrape.

use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_core::gossip::Kind;

use crate::DropReason;

/// Monotonic counters of the gossip messages of a node.
#[derive(Debug, Default)]
pub struct GossipCounters {
    sent: [AtomicU64; Kind::ALL.len()],
    received: [AtomicU64; Kind::ALL.len()],
    dropped: [AtomicU64; DropReason::ALL.len()],
}

impl GossipCounters {
    /// Messages sent to other nodes.
    pub fn sent(&self, kind: Kind) -> u64 {
        self.sent[index(kind)].load(Ordering::Relaxed)
    }

    /// Messages accepted from other nodes.
    pub fn received(&self, kind: Kind) -> u64 {
        self.received[index(kind)].load(Ordering::Relaxed)
    }

    /// Received messages that were dropped.
    pub fn dropped(&self, reason: DropReason) -> u64 {
        self.dropped[reason as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn count_sent(&self, kind: Kind) {
        self.sent[index(kind)].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_received(&self, kind: Kind) {
        self.received[index(kind)].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_dropped(&self, reason: DropReason) {
        self.dropped[reason as usize].fetch_add(1, Ordering::Relaxed);
    }
}

/// The kinds are numbered from 1 without gaps.
const fn index(kind: Kind) -> usize {
    kind as usize - 1
}
