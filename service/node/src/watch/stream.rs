//! One stream: a cursor over everything that happens, and a bounded queue of what its reader has not taken.
//!
//! ```text
//!   Listing ──▶ CatchingUp ◀──────────── a burst while the reader kept up
//!                   │ at the head  ▲          │
//!                   └────────▶ Live ──────────┴──▶ SlowReader: the queue, then an error, then nothing
//! ```
//!
//! Catching up is paced by the reader: nothing is read ahead of it, and it may take as long as it likes. At the head a stream
//! is live: what happens goes into the queue at the next pull, and a reader that lets more pile up there than the queue holds
//! is told where to resume and let go. That is decided when it comes back for more: until then nothing is kept for it, and the
//! server drops one that takes nothing at all.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::Revision;
use holdfast_core::domain::ConfigEntry;
use holdfast_runtime::drain::Drain;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::watch::commit::CommittedRevision;
use crate::watch::counters::{EndKind, FrameKind};
use crate::watch::feed::{Feed, RingRead, StreamPermit};
use crate::watch::history::{HistoryError, HistoryPage, HistorySource, ListPage, Listing, WatchTarget};
use crate::watch::queue::{Delivery, DeliveryQueue, QueueFull, QueueLimits};
use crate::watch::subject::FinalChange;

/// The longest time without a frame.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);
/// A reader that left a full queue alone for less than this while it filled was not slow: a burst was fast.
const READER_AWAY_MIN: Duration = Duration::from_millis(100);

/// What a stream keeps for its reader, and for how long.
#[derive(Debug, Clone, Copy)]
pub(super) struct StreamLimits {
    pub(super) progress_period: Duration,
    pub(super) reader_away_min: Duration,
    pub(super) queue: QueueLimits,
}

impl Default for StreamLimits {
    fn default() -> Self {
        Self {
            progress_period: PROGRESS_PERIOD,
            reader_away_min: READER_AWAY_MIN,
            queue: QueueLimits::default(),
        }
    }
}

/// What a stream hands to its reader.
#[derive(Debug)]
pub enum WatchFrame {
    /// A part of what there is.
    State {
        /// The revision at which it is.
        revision: Revision,
        /// The items.
        items: Vec<ConfigEntry>,
        /// Whether another part follows.
        more: bool,
    },
    /// What one revision changed.
    Change(Delivery),
    /// Everything up to this revision has been delivered.
    Progress(Revision),
    /// The stream ends.
    End {
        /// Why.
        ending: WatchEndReason,
        /// Where another stream goes on; none when that makes no sense.
        resume: Option<Revision>,
    },
}

/// Why a stream ends although there may be more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchEndReason {
    /// Its reader let too much pile up.
    SlowReader,
    /// The node shuts down.
    ShuttingDown,
    /// The node is isolated, so it would report no further change.
    Isolated,
    /// Its namespace was deleted.
    NamespaceGone,
    /// What comes next is compacted.
    Compacted {
        /// The oldest revision to watch from.
        oldest: Revision,
    },
    /// The revisions belong to another line of history.
    HistoryChanged,
    /// The state cannot be read.
    Failed {
        /// What the storage said.
        reason: String,
    },
}

/// Where a stream begins.
#[derive(Debug)]
pub struct StreamStart {
    /// What it is opened on.
    pub origin: WatchTarget,
    /// Everything up to here is known to the reader, or will be by what is told first.
    pub after: Revision,
    /// What is told first.
    pub first: InitialFrame,
}

/// What a stream tells first.
#[derive(Debug)]
pub enum InitialFrame {
    /// Where it begins: a reader that loses its connection before the first change must know that to go on from there.
    Cursor,
    /// What there is at the revision where it begins.
    Listing(Listing),
    /// Nothing: the reader was told by other means.
    Changes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StreamMode {
    CatchingUp,
    Live,
}

/// What comes when the queue is empty.
#[derive(Debug)]
enum PendingEnd {
    /// The end, without a word: what the stream was about is over.
    Over,
    Error(WatchEndReason),
}

/// A stream. Whoever sends its frames pulls them with [`WatchStream::next`].
pub struct WatchStream<P> {
    feed: Feed,
    head: watch::Receiver<Revision>,
    source: P,
    drain: Drain,
    origin: WatchTarget,
    listing: Option<Listing>,
    /// Everything up to here was looked at: it is in the queue or not the subject's.
    cursor: Revision,
    /// The last revision that was handed out, or that a listing gave.
    delivered: Revision,
    queue: DeliveryQueue,
    limits: StreamLimits,
    mode: StreamMode,
    pending_end: Option<PendingEnd>,
    /// Whether the reader knows where the stream begins.
    is_start_sent: bool,
    is_done: bool,
    /// The replacements of the state before the last look at it.
    replaced: u64,
    last_frame: Instant,
    /// When the reader was last given something, and for how long it was away since the queue was last empty.
    last_handoff: Instant,
    away: Duration,
    _permit: StreamPermit,
}

/// What a look for more came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FetchResult {
    /// There may be more.
    More,
    /// There is nothing more at the moment.
    AtHead,
    /// The queue holds no more.
    Full,
}

impl<P: HistorySource> WatchStream<P> {
    /// A stream from a start.
    pub fn new(feed: &Feed, permit: StreamPermit, source: P, drain: Drain, start: StreamStart) -> Self {
        Self::with_limits(feed, permit, source, drain, start, StreamLimits::default())
    }

    pub(super) fn with_limits(
        feed: &Feed,
        permit: StreamPermit,
        source: P,
        drain: Drain,
        start: StreamStart,
        limits: StreamLimits,
    ) -> Self {
        let StreamStart { origin, after, first } = start;
        let (is_start_sent, listing) = match first {
            InitialFrame::Cursor => (false, None),
            InitialFrame::Listing(listing) => (true, Some(listing)),
            InitialFrame::Changes => (true, None),
        };
        let now = Instant::now();
        Self {
            head: feed.watch_head(),
            replaced: feed.replaced(),
            feed: feed.clone(),
            source,
            drain,
            origin,
            is_start_sent,
            listing,
            cursor: after,
            delivered: after,
            queue: DeliveryQueue::new(limits.queue),
            limits,
            mode: StreamMode::CatchingUp,
            pending_end: None,
            is_done: false,
            last_frame: now,
            last_handoff: now,
            away: Duration::ZERO,
            _permit: permit,
        }
    }

    /// The next frame; none at the end. A call that is dropped loses nothing.
    pub async fn next(&mut self) -> Option<WatchFrame> {
        let now = Instant::now();
        self.away += now.duration_since(std::mem::replace(&mut self.last_handoff, now));
        let frame = self.pull().await;
        self.last_handoff = Instant::now();
        let frame = frame?;
        self.feed.counters().count_frame(frame.kind());
        self.last_frame = self.last_handoff;
        Some(frame)
    }

    async fn pull(&mut self) -> Option<WatchFrame> {
        loop {
            if self.is_done {
                return None;
            }
            if self.drain.is_closed() {
                self.count_end(EndKind::ShuttingDown);
                return Some(self.end(WatchEndReason::ShuttingDown));
            }
            if let Some(listing) = self.listing.clone() {
                if let Some(frame) = self.list(listing).await {
                    return Some(frame);
                }
                continue;
            }
            if !self.is_start_sent {
                self.is_start_sent = true;
                return Some(WatchFrame::Progress(self.cursor));
            }
            let at_head = self.fill().await;
            if let Some(delivery) = self.queue.pop() {
                self.delivered = delivery.revision();
                return Some(WatchFrame::Change(delivery));
            }
            self.delivered = self.cursor;
            match self.pending_end.take() {
                Some(PendingEnd::Over) => {
                    self.is_done = true;
                    return None;
                }
                Some(PendingEnd::Error(ending)) => return Some(self.end(ending)),
                None => {}
            }
            let due = self.last_frame + self.limits.progress_period;
            if at_head {
                self.mode = StreamMode::Live;
                self.away = Duration::ZERO;
                tokio::select! {
                    // A closed channel means that the node ends, and so does the drain.
                    _ = self.head.changed() => continue,
                    () = self.drain.closing() => continue,
                    () = self.drain.isolated() => {
                        self.end_after_queue(PendingEnd::Error(WatchEndReason::Isolated));
                        continue;
                    }
                    () = tokio::time::sleep_until(due) => {}
                }
            }
            if due <= Instant::now() {
                return Some(WatchFrame::Progress(self.cursor));
            }
        }
    }

    /// Looks for more: all that there is while the stream is live, one part for an empty queue otherwise. Says whether that
    /// was all.
    async fn fill(&mut self) -> bool {
        if self.mode == StreamMode::CatchingUp && !self.queue.is_empty() {
            return false;
        }
        while self.pending_end.is_none() {
            match self.fetch().await {
                FetchResult::AtHead => return true,
                FetchResult::More if self.mode == StreamMode::CatchingUp => return false,
                FetchResult::More => {}
                FetchResult::Full if self.mode == StreamMode::CatchingUp => return false,
                FetchResult::Full if self.away < self.limits.reader_away_min => {
                    self.mode = StreamMode::CatchingUp
                }
                FetchResult::Full => self.end_after_queue(PendingEnd::Error(WatchEndReason::SlowReader)),
            }
            if self.mode == StreamMode::CatchingUp {
                return false;
            }
        }
        false
    }

    /// Moves the cursor on by one part, from the ring or from the state.
    async fn fetch(&mut self) -> FetchResult {
        // Seen before the ring is, so that what is pushed after that wakes the stream.
        self.head.borrow_and_update();
        let replaced = match self.feed.after(self.cursor, self.replaced) {
            RingRead::Commits { commits, up_to, at_head } => {
                if self.offer(commits.iter(), up_to) == Err(QueueFull) {
                    return FetchResult::Full;
                }
                return if at_head { FetchResult::AtHead } else { FetchResult::More };
            }
            RingRead::Behind { replaced } => replaced,
        };
        match self.page().await {
            Ok(HistoryPage { commits, scanned_to, is_gone }) => {
                if self.offer(commits.iter(), scanned_to) == Err(QueueFull) {
                    return FetchResult::Full;
                }
                // Only now: the state is asked again for what did not fit.
                self.replaced = replaced;
                if is_gone && self.pending_end.is_none() {
                    self.end_after_queue(PendingEnd::Error(WatchEndReason::NamespaceGone));
                }
            }
            Err(error) => self.end_after_queue(PendingEnd::Error(error.into())),
        }
        FetchResult::More
    }

    /// Queues what is the subject's, and moves the cursor over the rest.
    fn offer<'a>(
        &mut self,
        commits: impl Iterator<Item = &'a Arc<CommittedRevision>>,
        up_to: Revision,
    ) -> Result<(), QueueFull> {
        for commit in commits {
            if let Some(delivery) = Delivery::of(&self.origin.subject, commit) {
                self.queue.push(delivery)?;
            }
            self.cursor = commit.revision;
            let ends =
                commit.changes.iter().find_map(|shared| self.origin.subject.ends_with(shared.change()));
            if let Some(last) = ends {
                self.end_after_queue(match last {
                    FinalChange::OfNamespace => PendingEnd::Error(WatchEndReason::NamespaceGone),
                    FinalChange::OfSession => PendingEnd::Over,
                });
                return Ok(());
            }
        }
        self.cursor = self.cursor.max(up_to);
        Ok(())
    }

    async fn page(&self) -> Result<HistoryPage, HistoryError> {
        self.feed.counters().count_page();
        let after = self.cursor;
        self.read(move |source, origin| source.page(origin, after)).await
    }

    /// The next part of the listing; none when it has no items and more follows, or when it is over.
    async fn list(&mut self, listing: Listing) -> Option<WatchFrame> {
        let revision = listing.revision();
        let read = self.read(move |source, origin| source.list(origin, &listing)).await;
        match read {
            Ok(ListPage { items, next }) => {
                let more = next.is_some();
                self.listing = next;
                (!more || !items.is_empty()).then_some(WatchFrame::State { revision, items, more })
            }
            Err(error) => {
                let ending = WatchEndReason::from(error);
                self.count_end(ending.kind());
                Some(self.end(ending))
            }
        }
    }

    /// Reads the state beside the async workers, a few streams at a time.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&P, &WatchTarget) -> Result<T, HistoryError> + Send + 'static,
    ) -> Result<T, HistoryError> {
        let closed = |_| HistoryError::Failed { reason: "the node is shutting down".to_owned() };
        let permit = self.feed.reads().acquire_owned().await.map_err(closed)?;
        let (source, origin) = (self.source.clone(), self.origin.clone());
        let reading = tokio::task::spawn_blocking(move || {
            let read = read(&source, &origin);
            drop(permit);
            read
        });
        reading.await.unwrap_or_else(|error| Err(HistoryError::Failed { reason: error.to_string() }))
    }

    /// Decides how the stream ends once the queue is empty.
    fn end_after_queue(&mut self, last: PendingEnd) {
        self.count_end(match &last {
            PendingEnd::Over => EndKind::Over,
            PendingEnd::Error(ending) => ending.kind(),
        });
        self.pending_end = Some(last);
    }

    fn count_end(&self, kind: EndKind) {
        self.feed.counters().count_end(kind);
    }

    /// The last frame. What is still in the queue is for the next stream.
    fn end(&mut self, ending: WatchEndReason) -> WatchFrame {
        self.is_done = true;
        self.queue.clear();
        let resume = match &ending {
            // A reader without all of the state has nothing to resume from.
            _ if self.listing.is_some() => None,
            WatchEndReason::SlowReader
            | WatchEndReason::ShuttingDown
            | WatchEndReason::Isolated
            | WatchEndReason::Failed { .. } => Some(self.delivered),
            WatchEndReason::NamespaceGone
            | WatchEndReason::Compacted { .. }
            | WatchEndReason::HistoryChanged => None,
        };
        WatchFrame::End { ending, resume }
    }
}

impl WatchFrame {
    const fn kind(&self) -> FrameKind {
        match self {
            Self::State { .. } => FrameKind::State,
            Self::Change(_) => FrameKind::Change,
            Self::Progress(_) => FrameKind::Progress,
            Self::End { .. } => FrameKind::Error,
        }
    }
}

impl WatchEndReason {
    const fn kind(&self) -> EndKind {
        match self {
            Self::SlowReader => EndKind::SlowReader,
            Self::ShuttingDown => EndKind::ShuttingDown,
            Self::Isolated => EndKind::Isolated,
            Self::NamespaceGone => EndKind::Over,
            Self::Compacted { .. } => EndKind::Compacted,
            Self::HistoryChanged => EndKind::HistoryChanged,
            Self::Failed { .. } => EndKind::Failed,
        }
    }
}

impl From<HistoryError> for WatchEndReason {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Compacted { oldest } => Self::Compacted { oldest },
            HistoryError::HistoryChanged => Self::HistoryChanged,
            HistoryError::Gone => Self::NamespaceGone,
            HistoryError::Failed { reason } => Self::Failed { reason },
        }
    }
}
