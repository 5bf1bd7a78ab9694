//! A ring buffer of the newest revisions, and the notification that wakes the streams waiting for
//! the next one.
//!
//! The cost of a push does not depend on the number of watchers: it appends to the ring and
//! notifies one task. That task wakes the streams that are concerned, once for all pushes since it last ran.
//!
//! Serving a thousand streams takes milliseconds, during which writes wait for the CPU. The task therefore charges such a
//! wake-up to the [account of its worker](holdfast_admission::pacing), and pauses until that is repaid.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_admission::pacing::{self, Timer};
use holdfast_core::Revision;
use holdfast_core::domain::Event;
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::commit::{CommittedRevision, commits};
use crate::counters::WatchCounters;
use crate::index::{Interest, Subscription, WatchIndex};

/// Maximum number of revisions in the ring: a few seconds of a busy store, for streams that lag
/// slightly.
const RING_COMMITS_MAX: usize = 4_096;
/// Maximum total size of the changes in the ring.
const RING_BYTES_MAX: usize = 16 << 20;
/// Maximum number of revisions that a stream reads from the ring at once. Bounds the time for which
/// the ring is locked.
const READ_BATCH_MAX: usize = 256;
/// Maximum number of concurrent state reads for streams. Further streams wait, so that they do not
/// slow down other requests.
const READS_MAX: usize = 2;
/// Fewer streams are woken without a pause.
const PAUSE_STREAMS_MIN: usize = 64;
/// A smaller debt causes no pause: timers are not that precise.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// The longest wait for the streams of one wake-up.
const WAKE_UP_TIME_MAX: Duration = Duration::from_millis(50);

/// The capacity of a ring.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RingLimits {
    pub(crate) commits_max: usize,
    pub(crate) bytes_max: usize,
}

impl Default for RingLimits {
    fn default() -> Self {
        Self { commits_max: RING_COMMITS_MAX, bytes_max: RING_BYTES_MAX }
    }
}

/// The newest revisions of one node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Feed {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    ring: Mutex<Ring>,
    pushed: Notify,
    index: Arc<Mutex<WatchIndex>>,
    reads: Arc<Semaphore>,
    open: AtomicUsize,
    ring_reads: AtomicUsize,
    counters: WatchCounters,
}

/// Invariant: `commits` has all changes after `base` up to `head`, in order.
#[derive(Debug)]
struct Ring {
    limits: RingLimits,
    commits: VecDeque<Arc<CommittedRevision>>,
    bytes: usize,
    base: Revision,
    head: Revision,
    /// Number of times the state was replaced. After each replacement every stream must read the
    /// state again.
    replaced: u64,
}

/// The result of reading from the ring.
#[derive(Debug)]
pub(crate) enum RingRead {
    /// The next revisions.
    Commits {
        /// The revisions, in order.
        commits: Vec<Arc<CommittedRevision>>,
        /// The revision up to which the result is complete.
        up_to: Revision,
        /// Whether the ring has nothing newer.
        at_head: bool,
    },
    /// The ring cannot serve the cursor, so the stream must read the state.
    Behind {
        /// Number of state replacements so far.
        replaced: u64,
    },
}

/// Counts one stream against the node's limit until it is dropped.
#[derive(Debug)]
#[must_use = "dropping a permit releases it"]
pub struct StreamPermit {
    feed: Feed,
}

impl Feed {
    /// Creates the feed for a state at revision `at`. Events up to that revision are ignored.
    pub fn new(at: Revision) -> Self {
        Self::with_limits(at, RingLimits::default())
    }

    pub(crate) fn with_limits(at: Revision, limits: RingLimits) -> Self {
        let ring = Ring { limits, commits: VecDeque::new(), bytes: 0, base: at, head: at, replaced: 0 };
        let mut index = WatchIndex::default();
        index.examined = at;
        Self {
            inner: Arc::new(Inner {
                ring: Mutex::new(ring),
                pushed: Notify::new(),
                index: Arc::new(Mutex::new(index)),
                reads: Arc::new(Semaphore::new(READS_MAX)),
                open: AtomicUsize::new(0),
                ring_reads: AtomicUsize::new(0),
                counters: WatchCounters::default(),
            }),
        }
    }

    fn ring(&self) -> MutexGuard<'_, Ring> {
        self.inner.ring.lock()
    }

    /// Appends events, in order. The state must already contain them.
    pub fn push(&self, events: Vec<Event>, revision: Revision) {
        let commits = commits(events);
        self.ring().push(commits, revision);
        self.inner.pushed.notify_one();
    }

    /// Like [`Self::push`], but keeps nothing while no stream is open. One that opens later reads the past from the state.
    pub fn push_if_watched(&self, events: Vec<Event>, revision: Revision) {
        if self.open() > 0 {
            return self.push(events, revision);
        }
        self.ring().skip_to(revision);
        // A stream that has opened since the check may be waiting for this revision.
        self.inner.pushed.notify_one();
    }

    /// Clears the ring after the whole state was replaced by one at `revision`.
    pub fn replace(&self, revision: Revision) {
        self.ring().replace(revision);
        self.inner.pushed.notify_one();
    }

    /// Wakes the streams after each push. Runs for the life of the node.
    pub async fn wake(self) {
        loop {
            self.inner.pushed.notified().await;
            // The poll of one stream is too short to be charged, so they are charged together.
            let timer = Timer::start();
            if self.wake_concerned() >= PAUSE_STREAMS_MIN {
                self.wait_for_streams(Instant::now() + WAKE_UP_TIME_MAX).await;
                drop(timer);
                let debt = pacing::debt();
                if debt >= PAUSE_MIN {
                    tokio::time::sleep(debt).await;
                }
            }
        }
    }

    /// Waits until the streams have stopped reading the ring, or until a deadline.
    async fn wait_for_streams(&self, deadline: Instant) {
        let mut reads = None;
        while Instant::now() < deadline {
            let now = self.inner.ring_reads.load(Ordering::Relaxed);
            if reads.replace(now) == Some(now) {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Wakes the parked watchers that the new revisions concern, and returns their number.
    pub(crate) fn wake_concerned(&self) -> usize {
        let mut index = self.inner.index.lock();
        let mut woken = 0;
        let end = self.ring().head;
        loop {
            let (read, base) = {
                let ring = self.ring();
                (ring.after(index.examined, index.replaced), ring.base)
            };
            match read {
                RingRead::Commits { commits, up_to, .. } => {
                    woken += commits.iter().map(|commit| index.examine(commit)).sum::<usize>();
                    index.examined = up_to;
                    if end <= up_to {
                        return woken;
                    }
                }
                RingRead::Behind { replaced } => {
                    woken += index.wake_all();
                    index.examined = base;
                    index.replaced = replaced;
                }
            }
        }
    }

    /// Acquires a permit for one more stream. Returns `None` if `streams_max` streams are open.
    pub fn admit(&self, streams_max: usize) -> Option<StreamPermit> {
        let added = |open: usize| (open < streams_max).then_some(open + 1);
        let admitted = self.inner.open.fetch_update(Ordering::Relaxed, Ordering::Relaxed, added);
        admitted.ok().map(|_| StreamPermit { feed: self.clone() })
    }

    /// Returns the number of open streams.
    pub fn open(&self) -> usize {
        self.inner.open.load(Ordering::Relaxed)
    }

    /// Returns the counters shared by all streams.
    pub fn counters(&self) -> &WatchCounters {
        &self.inner.counters
    }

    /// Adds a watcher to the index.
    pub(crate) fn subscribe(&self, interest: Interest) -> Subscription {
        Subscription::new(&self.inner.index, interest)
    }

    pub(crate) fn reads(&self) -> Arc<Semaphore> {
        Arc::clone(&self.inner.reads)
    }

    /// Reads the revisions after `cursor`. `replaced` is the replacement count from before the
    /// stream's last read of the state.
    pub(crate) fn after(&self, cursor: Revision, replaced: u64) -> RingRead {
        self.inner.ring_reads.fetch_add(1, Ordering::Relaxed);
        self.ring().after(cursor, replaced)
    }

    /// Returns the number of state replacements so far.
    pub fn replaced(&self) -> u64 {
        self.ring().replaced
    }
}

impl Ring {
    fn push(&mut self, commits: Vec<CommittedRevision>, revision: Revision) {
        for commit in commits {
            // The initial or replacing state already contains this revision.
            if commit.revision <= self.head {
                continue;
            }
            self.head = commit.revision;
            self.bytes += commit.bytes;
            self.commits.push_back(Arc::new(commit));
        }
        self.head = self.head.max(revision);
        while self.limits.commits_max < self.commits.len() || self.limits.bytes_max < self.bytes {
            let Some(oldest) = self.commits.pop_front() else { break };
            self.bytes -= oldest.bytes;
            self.base = oldest.revision;
        }
    }

    fn replace(&mut self, revision: Revision) {
        self.skip_to(revision);
        self.replaced += 1;
    }

    fn skip_to(&mut self, revision: Revision) {
        self.commits.clear();
        self.bytes = 0;
        self.base = self.head.max(revision);
        self.head = self.base;
    }

    fn after(&self, cursor: Revision, replaced: u64) -> RingRead {
        let within = self.base <= cursor || seeded_bugs::active(SeededBug::WatchPastSkipped);
        if !within || replaced != self.replaced {
            return RingRead::Behind { replaced: self.replaced };
        }
        let from = self.commits.partition_point(|commit| commit.revision <= cursor);
        let commits: Vec<_> = self.commits.iter().skip(from).take(READ_BATCH_MAX).cloned().collect();
        let at_head = self.commits.len() - from <= READ_BATCH_MAX;
        let up_to = match commits.last() {
            Some(last) if !at_head => last.revision,
            Some(_) | None => self.head,
        };
        RingRead::Commits { commits, up_to, at_head }
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.feed.inner.open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::domain::{Change, Event};
    use holdfast_core::{NamespaceName, Revision};

    use super::{Feed, RingLimits, RingRead};

    fn event(revision: u64) -> Event {
        let change = Change::NamespaceCreated { name: NamespaceName::default_namespace() };
        Event { revision: Revision::new(revision), change }
    }

    fn feed(at: u64, commits_max: usize) -> Feed {
        Feed::with_limits(Revision::new(at), RingLimits { commits_max, bytes_max: usize::MAX })
    }

    fn push(feed: &Feed, revisions: impl IntoIterator<Item = u64>) {
        let events: Vec<Event> = revisions.into_iter().map(event).collect();
        let last = events.last().unwrap().revision;
        feed.push(events, last);
    }

    /// Returns the revisions after a cursor, or `None` if the cursor is below the ring.
    fn after(feed: &Feed, cursor: u64) -> Option<(Vec<u64>, u64)> {
        match feed.after(Revision::new(cursor), feed.replaced()) {
            RingRead::Commits { commits, up_to, .. } => {
                Some((commits.iter().map(|commit| commit.revision.as_u64()).collect(), up_to.as_u64()))
            }
            RingRead::Behind { .. } => None,
        }
    }

    #[test]
    fn a_cursor_is_within_the_ring_from_the_revision_before_its_oldest() {
        let feed = feed(10, 3);
        push(&feed, [11, 12, 14, 15]);
        assert_eq!(after(&feed, 10), None);
        assert_eq!(after(&feed, 11), Some((vec![12, 14, 15], 15)));
        assert_eq!(after(&feed, 12), Some((vec![14, 15], 15)));
        assert_eq!(after(&feed, 13), Some((vec![14, 15], 15)));
        assert_eq!(after(&feed, 15), Some((vec![], 15)));
    }

    #[test]
    fn a_cursor_ahead_of_the_ring_is_given_only_what_is_newer() {
        let feed = feed(10, 3);
        push(&feed, [11, 12]);
        assert_eq!(after(&feed, 20), Some((vec![], 12)));
        push(&feed, [13, 21]);
        assert_eq!(after(&feed, 20), Some((vec![21], 21)));
    }

    #[test]
    fn bytes_bound_the_ring_as_well() {
        let feed = Feed::with_limits(
            Revision::ZERO,
            RingLimits {
                commits_max: 100,
                bytes_max: 2 * super::super::commit::commits(vec![event(1)])[0].bytes,
            },
        );
        push(&feed, 1..=5);
        assert_eq!(after(&feed, 2), None);
        assert_eq!(after(&feed, 3), Some((vec![4, 5], 5)));
    }

    #[test]
    fn events_already_in_the_state_are_not_added_again() {
        let feed = feed(10, 100);
        push(&feed, [9, 10, 11]);
        assert_eq!(after(&feed, 10), Some((vec![11], 11)));
        feed.replace(Revision::new(20));
        push(&feed, [12, 20, 21]);
        assert_eq!(after(&feed, 19), None);
        assert_eq!(after(&feed, 20), Some((vec![21], 21)));
    }

    #[test]
    fn a_replacement_makes_every_stream_read_the_state() {
        let feed = feed(10, 100);
        let before = feed.replaced();
        push(&feed, [11]);
        feed.replace(Revision::new(11));
        assert!(matches!(feed.after(Revision::new(11), before), RingRead::Behind { .. }));
        assert_eq!(after(&feed, 11), Some((vec![], 11)));
    }

    #[test]
    fn revisions_that_no_stream_was_open_for_are_read_from_the_state() {
        let feed = feed(10, 100);
        feed.push_if_watched(vec![event(11)], Revision::new(11));
        let _stream = feed.admit(1);
        feed.push_if_watched(vec![event(12)], Revision::new(12));
        assert_eq!([after(&feed, 10), after(&feed, 11)], [None, Some((vec![12], 12))]);
    }

    #[test]
    fn a_long_backlog_is_read_in_batches() {
        let feed = feed(0, 1_000);
        push(&feed, 1..=600);
        let mut cursor = 0;
        let mut seen = Vec::new();
        while let Some((revisions, up_to)) = after(&feed, cursor).filter(|(some, _)| !some.is_empty()) {
            assert!(revisions.len() <= super::READ_BATCH_MAX);
            seen.extend(revisions);
            cursor = up_to;
        }
        assert_eq!(seen, (1..=600).collect::<Vec<_>>());
    }

    #[test]
    fn stream_permits_are_bounded_and_released() {
        let feed = feed(0, 1);
        let permits: Vec<_> = std::iter::from_fn(|| feed.admit(3)).collect();
        assert_eq!((permits.len(), feed.open()), (3, 3));
        drop(permits);
        assert!(feed.admit(3).is_some());
        assert_eq!(feed.open(), 0);
    }
}
