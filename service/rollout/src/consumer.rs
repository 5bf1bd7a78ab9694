//! The leader's knowledge of one process of a consumer: its last report, and since when its name has been present and healthy.
//!
//! Only reports are evidence. Two processes of a name have overlapped if one has reported after the other began.

use std::time::Duration;

use holdfast_api::releases::ConsumerReport;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

/// The silence after which a consumer is gone: its longest wait, and a failover of its request.
pub(crate) const CONSUMER_TTL: Duration = Duration::from_secs(20);
/// The error that a node reports for a consumer to which it must deny a release.
pub const UNREADABLE: &str = "may not read all prefixes of the release";
/// The estimated memory of a consumer without its strings, and of each string without its contents.
const CONSUMER_OVERHEAD_BYTES: usize = 512;
const TEXT_OVERHEAD_BYTES: usize = 64;

pub struct Consumer {
    pub report: ConsumerReport,
    /// Whether it has the right `report`. Without it, no rollout counts it.
    pub has_vote: bool,
    /// The hash of its name, which is its position in every rollout by percentage.
    pub rank: u64,
    started_at: Instant,
    /// The earliest start of the processes of its name.
    pub(crate) name_seen_since: Instant,
    pub(crate) seen_at: Instant,
    /// The time of the first report with this `received`.
    pub(crate) received_at: Instant,
    /// The time of the first report with this `applied`, or of the last new error.
    steady_since: Instant,
    /// If it runs what it has received: the time since when overlapping processes of its name have done so.
    pub(crate) healthy_since: Option<Instant>,
    /// Whether it has run what it has received at any time.
    pub(crate) was_healthy: bool,
    pub(crate) failed_since: Option<Instant>,
    /// The number of times that all processes of its name had ended since that name got this release.
    pub(crate) life: i64,
    /// The revision whose values the error may quote, or 0 if that is unknown.
    pub error_revision: u64,
}

/// Hashes a name. The replicated state stores the results, so all nodes and versions must compute the same.
pub(crate) fn hash(text: &str) -> u64 {
    Sha256::digest(text)[..8].iter().fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

impl Consumer {
    /// Returns the state after a report. `others` are the other processes of its name.
    pub(crate) fn new(
        report: ConsumerReport,
        has_vote: bool,
        before: Option<&Self>,
        others: &[&Self],
        now: Instant,
    ) -> Self {
        let same_error = before.filter(|before| before.report.error == report.error);
        let same_received = before.filter(|before| before.report.received == report.received);
        let steady = same_error.and(same_received).filter(|before| before.report.applied == report.applied);
        let error_revision = match same_error {
            _ if report.failed => report.received,
            Some(before) => before.error_revision,
            None => before.map_or(0, |before| before.report.received),
        };
        let started_at = before.map_or(now, |before| before.started_at);
        let steady_since = steady.map_or(now, |before| before.steady_since);
        let peers =
            || others.iter().copied().filter(|it| !it.report.once && it.report.received == report.received);
        let overlapping = |since: Instant| peers().filter(move |it| since <= it.seen_at);

        let life = overlapping(started_at).chain(same_received).map(|it| it.life).min();
        let life = life.or_else(|| peers().map(|it| it.life + 1).max()).unwrap_or(0);
        let is_healthy = report.applied == report.received && !report.failed;
        let healthy_since = overlapping(steady_since).chain(steady).filter_map(|it| it.healthy_since);
        let seen_since = others.iter().copied().chain(before).map(|it| it.name_seen_since);
        Self {
            has_vote,
            rank: hash(&report.name),
            started_at,
            name_seen_since: seen_since.fold(now, Instant::min),
            seen_at: now,
            received_at: same_received.map_or(now, |before| before.received_at),
            steady_since,
            healthy_since: is_healthy.then(|| healthy_since.fold(steady_since, Instant::min)),
            was_healthy: is_healthy || same_received.is_some_and(|before| before.was_healthy),
            failed_since: report
                .failed
                .then(|| same_received.and_then(|before| before.failed_since).unwrap_or(now)),
            life,
            error_revision,
            report,
        }
    }

    /// Returns whether it has not stopped, and has reported lately.
    pub(crate) fn is_present(&self, listens_since: Instant, now: Instant) -> bool {
        !self.report.leaving && self.silence(listens_since, now) < CONSUMER_TTL
    }

    /// Returns whether it has failed to put its config into effect. Any other failure is that of a health check.
    pub const fn has_rejected(&self) -> bool {
        self.report.failed && self.report.applied != self.report.received
    }

    /// Returns for how long it has been silent while the leader could hear it.
    pub(crate) fn silence(&self, listens_since: Instant, now: Instant) -> Duration {
        now - self.seen_at.max(listens_since)
    }

    pub(crate) fn bytes(&self) -> usize {
        let ConsumerReport { prefixes, labels, error, name, id, .. } = &self.report;
        let texts =
            prefixes.iter().chain(labels.keys()).chain(labels.values()).chain(error).chain([name, id]);
        CONSUMER_OVERHEAD_BYTES + texts.map(|text| TEXT_OVERHEAD_BYTES + text.len()).sum::<usize>()
    }
}
