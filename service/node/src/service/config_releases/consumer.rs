//! The leader's knowledge of one consumer: its last report, and since when it has said the same.

use std::time::Duration;

use holdfast_api::releases::ConsumerReport;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

/// The silence after which a consumer is gone: its longest wait, and a failover of its request.
pub(super) const CONSUMER_TTL: Duration = Duration::from_secs(20);
/// The error that a node reports for a consumer to which it must deny a release.
pub(super) const UNREADABLE: &str = "may not read all prefixes of the release";
/// The estimated memory of a consumer without its strings, and of each string without its contents.
const CONSUMER_OVERHEAD_BYTES: usize = 512;
const TEXT_OVERHEAD_BYTES: usize = 64;

pub(super) struct Consumer {
    pub(super) report: ConsumerReport,
    /// The hash of its name, which is its position in every rollout by percentage.
    pub(super) rank: u64,
    /// The hash of its id.
    pub(super) instance: u64,
    pub(super) seen_at: Instant,
    /// The time of the first report with this `received`.
    pub(super) received_at: Instant,
    /// The time of the first report with this `applied`, or of the last new error.
    pub(super) steady_since: Instant,
    /// The revision whose values the error may quote, or 0 if that is unknown.
    pub(super) error_revision: u64,
}

/// Hashes a name or an id. The replicated state stores the results, so all nodes and versions must compute the same.
pub(super) fn hash(text: &str) -> u64 {
    Sha256::digest(text)[..8].iter().fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

impl Consumer {
    /// Returns the state after a report.
    pub(super) fn new(report: ConsumerReport, before: Option<&Self>, now: Instant) -> Self {
        let same_error = before.filter(|before| before.report.error == report.error);
        let same_received = before.filter(|before| before.report.received == report.received);
        let steady = same_error.and(same_received).filter(|before| before.report.applied == report.applied);
        let error_revision = match same_error {
            _ if report.failed => report.received,
            Some(before) => before.error_revision,
            None => before.map_or(0, |before| before.report.received),
        };
        Self {
            rank: hash(&report.name),
            instance: hash(&report.id),
            seen_at: now,
            received_at: same_received.map_or(now, |before| before.received_at),
            steady_since: steady.map_or(now, |before| before.steady_since),
            error_revision,
            report,
        }
    }

    /// Returns for how long it has been silent while the leader could hear it.
    pub(super) fn silence(&self, listens_since: Instant, now: Instant) -> Duration {
        now - self.seen_at.max(listens_since)
    }

    pub(super) fn bytes(&self) -> usize {
        let ConsumerReport { prefixes, labels, error, name, id, .. } = &self.report;
        let texts =
            prefixes.iter().chain(labels.keys()).chain(labels.values()).chain(error).chain([name, id]);
        CONSUMER_OVERHEAD_BYTES + texts.map(|text| TEXT_OVERHEAD_BYTES + text.len()).sum::<usize>()
    }
}
