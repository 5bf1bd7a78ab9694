//! One watch stream: a cursor over all revisions, in the ring or in the state.
//!
//! The reader sets the speed. The stream reads one batch, and the next only when the reader has taken that, so it has no limit to
//! overflow. Batches from the ring share their changes. A page from the state is the stream's own, and counts against its account's
//! memory until it is sent.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admission::{Charge, Permit, Purpose, SMALL_BYTES_MAX, run_holding};
use holdfast_core::domain::{Change, ConfigEntry};
use holdfast_core::{ConfigKey, Revision};
use holdfast_error::ServiceError;
use holdfast_runtime::drain::Drain;
use holdfast_runtime::serving::{Serving, Work};
use tokio::time::Instant;

use crate::commit::CommittedRevision;
use crate::counters::{EndKind, FrameKind};
use crate::delivery::Delivery;
use crate::feed::{Feed, RingRead, StreamPermit};
use crate::history::{HistoryError, HistoryPage, HistorySource, ListPage, Listing, WatchTarget};
use crate::index::{Subscription, Wakeups};
use crate::subject::FinalChange;

/// The longest time without a frame.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);
/// The size at which a batch takes no further revision from the ring. A reader that stops keeps its batch after the ring has dropped it.
const BATCH_BYTES: usize = 1 << 20;
/// A page is in memory as values, as their text, and partly as a copy of that.
const PAGE_COPIES: usize = 3;

/// The time and size limits of a stream.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StreamLimits {
    pub(crate) progress_period: Duration,
    pub(crate) batch_bytes: usize,
}

impl Default for StreamLimits {
    fn default() -> Self {
        Self { progress_period: PROGRESS_PERIOD, batch_bytes: BATCH_BYTES }
    }
}

/// An item that a stream delivers to its reader.
#[derive(Debug)]
pub enum WatchFrame {
    /// A page of the initial state.
    State {
        /// The revision of the state.
        revision: Revision,
        items: Vec<ConfigEntry>,
        /// Whether another page follows.
        more: bool,
    },
    /// The changes of one revision.
    Change(Delivery),
    /// Everything up to this revision has been delivered.
    Progress(Revision),
    /// The stream ends.
    End {
        reason: WatchEndReason,
        /// The revision after which a new stream can resume; `None` if it cannot.
        resume: Option<Revision>,
    },
}

/// The reason why a stream ends with an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchEndReason {
    /// It has fallen behind, and slow readers hold the memory that it needs to catch up.
    SlowReader,
    /// The node shuts down.
    ShuttingDown,
    /// The node is isolated, so it would report no further change.
    Isolated,
    /// The cluster is retired, so further changes happen in its successor.
    Retired,
    /// Its namespace was deleted.
    NamespaceGone,
    /// The next revisions are compacted.
    Compacted {
        /// The oldest revision to watch from.
        oldest: Revision,
    },
    /// The revisions belong to another history.
    HistoryChanged,
    /// The state cannot be read.
    Failed {
        /// The storage error.
        reason: String,
    },
    /// The credential is no longer valid, or the caller has lost the right to the subject.
    Denied(Box<ServiceError>),
}

/// Decides whether the reader may still get a frame.
pub type FrameCheck = Box<dyn FnMut(&WatchFrame) -> Result<(), ServiceError> + Send + Sync>;

/// The starting point of a stream.
#[derive(Debug)]
pub struct StreamStart {
    /// The watched subject.
    pub target: WatchTarget,
    /// Changes are delivered after this revision. The reader knows the state up to it, or learns it
    /// from the first frames.
    pub after: Revision,
    /// The first frame to deliver.
    pub first: InitialFrame,
}

/// The first frame of a stream.
#[derive(Debug)]
pub enum InitialFrame {
    /// A progress frame with the starting revision. A reader that loses its connection before the
    /// first change needs it to resume.
    Cursor,
    /// The items at the starting revision.
    Listing(Listing),
    /// None: the front end has sent the initial state itself.
    Changes,
}

/// The way in which a stream ends after its batch.
#[derive(Debug)]
enum PendingEnd {
    /// A normal end without a frame, because the watched session ended.
    Over,
    Error(WatchEndReason),
}

/// A watch stream. The front end pulls its frames with [`WatchStream::next`].
pub struct WatchStream<P> {
    feed: Feed,
    wakeups: Arc<Wakeups>,
    subscription: Subscription,
    source: P,
    drain: Drain,
    target: WatchTarget,
    listing: Option<Listing>,
    /// Every revision up to here was examined: it is delivered, in the batch, or not about the subject.
    cursor: Revision,
    /// The last revision that was delivered, as a change or by a listing.
    delivered: Revision,
    batch: VecDeque<Delivery>,
    limits: StreamLimits,
    pending_end: Option<PendingEnd>,
    /// Whether the reader knows the starting revision.
    is_start_sent: bool,
    is_done: bool,
    /// The feed's replacement count from before the last read of the state.
    replaced: u64,
    last_frame: Instant,
    memory: Option<Permit>,
    /// The memory of the last page, until the reader asks for the frame after it.
    page_charge: Option<Charge>,
    /// The wait for the memory of the next page. It keeps its place in the queue while frames are sent.
    memory_wait: Option<Pin<Box<dyn Future<Output = Option<Charge>> + Send + Sync>>>,
    check: Option<FrameCheck>,
    _permit: StreamPermit,
}

impl<P: HistorySource> WatchStream<P> {
    /// Opens a stream at `start`.
    pub fn new(feed: &Feed, permit: StreamPermit, source: P, drain: Drain, start: StreamStart) -> Self {
        Self::with_limits(feed, permit, source, drain, start, StreamLimits::default())
    }

    pub(crate) fn with_limits(
        feed: &Feed,
        permit: StreamPermit,
        source: P,
        drain: Drain,
        start: StreamStart,
        limits: StreamLimits,
    ) -> Self {
        let StreamStart { target, after, first } = start;
        let (is_start_sent, listing) = match first {
            InitialFrame::Cursor => (false, None),
            InitialFrame::Listing(listing) => (true, Some(listing)),
            InitialFrame::Changes => (true, None),
        };
        let now = Instant::now();
        let wakeups = Arc::default();
        Self {
            subscription: feed.subscribe(target.subject.interest(Arc::clone(&wakeups))),
            wakeups,
            replaced: feed.replaced(),
            feed: feed.clone(),
            source,
            drain,
            target,
            is_start_sent,
            listing,
            cursor: after,
            delivered: after,
            batch: VecDeque::new(),
            limits,
            pending_end: None,
            is_done: false,
            last_frame: now,
            memory: None,
            page_charge: None,
            memory_wait: None,
            check: None,
            _permit: permit,
        }
    }

    /// Makes the stream end at the first frame that fails a check, in place of that frame.
    pub fn with_check(self, check: Option<FrameCheck>) -> Self {
        Self { check, ..self }
    }

    /// Counts the pages that the stream reads against the memory of this permit's account.
    pub fn with_memory(self, permit: Permit) -> Self {
        Self { memory: Some(permit), ..self }
    }

    /// Returns the next frame, or `None` at the end. Cancel safe.
    pub async fn next(&mut self) -> Option<WatchFrame> {
        let position = self.listing.is_none().then_some(self.delivered);
        let mut frame = self.pull().await?;
        if let Some(check) = &mut self.check
            && !self.is_done
            && let Err(error) = check(&frame)
        {
            self.count_end(EndKind::Denied);
            self.is_done = true;
            frame = WatchFrame::End { reason: WatchEndReason::Denied(Box::new(error)), resume: position };
        }
        self.feed.counters().count_frame(frame.kind());
        self.last_frame = Instant::now();
        Some(frame)
    }

    async fn pull(&mut self) -> Option<WatchFrame> {
        loop {
            if self.batch.is_empty() {
                self.page_charge = None;
            }
            if self.is_done {
                return None;
            }
            if !self.drain.admits(Work::Request) {
                self.count_end(EndKind::ShuttingDown);
                return Some(self.end(WatchEndReason::ShuttingDown));
            }
            if let Some(frame) = self.wait_for_memory().await {
                return Some(frame);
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
            let at_head = self.batch.is_empty() && self.pending_end.is_none() && self.fetch().await;
            if let Some(delivery) = self.batch.pop_front() {
                self.delivered = delivery.revision();
                return Some(WatchFrame::Change(delivery));
            }
            self.delivered = self.cursor;
            match self.pending_end.take() {
                Some(PendingEnd::Over) => {
                    self.is_done = true;
                    return None;
                }
                Some(PendingEnd::Error(reason)) => return Some(self.end(reason)),
                None => {}
            }
            let due = self.last_frame + self.limits.progress_period;
            if due <= Instant::now() && (!at_head || self.drain.admits(Work::Following)) {
                return Some(WatchFrame::Progress(self.cursor));
            }
            if at_head && self.subscription.park(self.cursor, self.replaced) {
                tokio::select! {
                    () = self.wakeups.wait() => {}
                    // If the node is closed, the next turn of the loop ends the stream.
                    state = self.drain.refusal(Work::Following) => if self.drain.admits(Work::Request) {
                        let is_retired = state == Serving::Retired;
                        let reason = if is_retired { WatchEndReason::Retired } else { WatchEndReason::Isolated };
                        self.end_after_batch(PendingEnd::Error(reason));
                    },
                    () = tokio::time::sleep_until(due) => {}
                }
            }
        }
    }

    /// Waits for the memory of the next page, if there was none. Meanwhile it returns empty frames, because a client leaves
    /// a silent stream.
    async fn wait_for_memory(&mut self) -> Option<WatchFrame> {
        let due = self.last_frame + self.limits.progress_period;
        let Ok(charge) = tokio::time::timeout_at(due, self.memory_wait.as_mut()?).await else {
            return Some(match &self.listing {
                Some(listing) => {
                    WatchFrame::State { revision: listing.revision(), items: Vec::new(), more: true }
                }
                None => WatchFrame::Progress(self.cursor),
            });
        };
        self.memory_wait = None;
        self.page_charge = charge;
        self.page_charge.is_none().then(|| {
            self.count_end(EndKind::SlowReader);
            self.end(WatchEndReason::SlowReader)
        })
    }

    /// Reads the next batch, from the ring or from the state. Returns whether it has reached the head.
    async fn fetch(&mut self) -> bool {
        debug_assert!(self.batch.is_empty(), "a stream holds one page at a time");
        self.subscription.resume(&mut self.cursor);
        self.wakeups.take();
        let replaced = match self.feed.after(self.cursor, self.replaced) {
            RingRead::Commits { commits, up_to, at_head } => {
                self.select(&commits, up_to, self.limits.batch_bytes);
                return at_head && up_to <= self.cursor;
            }
            RingRead::Behind { replaced } => replaced,
        };
        match self.page().await {
            Ok(None) => {}
            Ok(Some(HistoryPage { commits, scanned_to, is_gone })) => {
                self.select(&commits, scanned_to, usize::MAX);
                self.replaced = replaced;
                if is_gone && self.pending_end.is_none() {
                    self.end_after_batch(PendingEnd::Error(WatchEndReason::NamespaceGone));
                }
            }
            Err(reason) => self.end_after_batch(PendingEnd::Error(reason)),
        }
        false
    }

    /// Takes the changes that match the subject until they have this size, and advances the cursor past the others. `commits` has
    /// all changes up to `up_to`.
    fn select(&mut self, commits: &[Arc<CommittedRevision>], up_to: Revision, bytes_max: usize) {
        let mut bytes = 0;
        for commit in commits {
            if bytes >= bytes_max {
                return;
            }
            let delivery = Delivery::of(&self.target.subject, commit);
            bytes += delivery.as_ref().map_or(0, Delivery::bytes);
            self.batch.extend(delivery);
            self.cursor = commit.revision;
            let ends =
                commit.changes.iter().find_map(|shared| self.target.subject.ends_with(shared.change()));
            if let Some(last) = ends {
                return self.end_after_batch(match last {
                    FinalChange::OfNamespace => PendingEnd::Error(WatchEndReason::NamespaceGone),
                    FinalChange::OfSession => PendingEnd::Over,
                });
            }
        }
        self.cursor = self.cursor.max(up_to);
    }

    async fn page(&mut self) -> Result<Option<HistoryPage>, WatchEndReason> {
        self.feed.counters().count_page();
        let after = self.cursor;
        let bytes = |page: &HistoryPage| page.commits.iter().map(|commit| commit.bytes).sum();
        self.read_counted(move |source, target| source.page(target, after), bytes).await
    }

    /// Like [`Self::next`], and encodes the frame: on a blocking thread if it is a large page of the state.
    pub async fn next_encoded<T: Send + 'static>(
        &mut self,
        encode: impl FnOnce(WatchFrame) -> T + Send + 'static,
    ) -> Option<T> {
        let frame = self.next().await?;
        match (&frame, &self.memory) {
            (WatchFrame::State { .. }, Some(permit)) if self.page_charge.is_some() => {
                run_holding(Box::pin(permit.take_thread(Purpose::Watch)).await, || encode(frame)).await.ok()
            }
            _ => Some(encode(frame)),
        }
    }

    /// Reads the next page of the listing. Returns `None` without memory, or for an empty page that is not the last.
    async fn list(&mut self, listing: Listing) -> Option<WatchFrame> {
        let revision = listing.revision();
        let of_item = |item: &ConfigEntry| {
            size_of::<ConfigEntry>()
                + item.key.as_bytes().len()
                + item.value.as_ref().map_or(0, |value| value.len())
        };
        let bytes = |page: &ListPage| page.items.iter().map(of_item).sum();
        let read = self.read_counted(move |source, target| source.list(target, &listing), bytes).await;
        match read {
            Ok(None) => None,
            Ok(Some(ListPage { items, next })) => {
                let more = next.is_some();
                self.listing = next;
                (!more || !items.is_empty()).then_some(WatchFrame::State { revision, items, more })
            }
            Err(reason) => {
                self.count_end(reason.kind());
                Some(self.end(reason))
            }
        }
    }

    /// Reads a page and counts its memory. If there is none, it drops the page and begins to wait.
    async fn read_counted<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&P, &WatchTarget) -> Result<T, HistoryError> + Send + 'static,
        bytes: impl Fn(&T) -> usize,
    ) -> Result<Option<T>, WatchEndReason> {
        let page = self.read(read).await?;
        let bytes = bytes(&page);
        if let Some(memory) = &self.memory
            && bytes > SMALL_BYTES_MAX
            && self.page_charge.is_none()
        {
            self.page_charge = memory.try_take_memory(Purpose::Watch, PAGE_COPIES * bytes);
            if self.page_charge.is_none() {
                self.memory_wait = Some(Box::pin(memory.take_watch_memory(PAGE_COPIES * bytes)));
                return Ok(None);
            }
        }
        Ok(Some(page))
    }

    /// Reads the state on a blocking thread. Only a few streams do so at a time.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&P, &WatchTarget) -> Result<T, HistoryError> + Send + 'static,
    ) -> Result<T, HistoryError> {
        let closed = |_| HistoryError::Failed { reason: "the node is shutting down".to_owned() };
        let permit = self.feed.reads().acquire_owned().await.map_err(closed)?;
        let source = self.source.clone();
        let target = self.target.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let read = read(&source, &target);
            drop(permit);
            read
        });
        reading.await.unwrap_or_else(|error| Err(HistoryError::Failed { reason: error.to_string() }))
    }

    /// Sets how the stream ends after its batch.
    fn end_after_batch(&mut self, last: PendingEnd) {
        self.count_end(match &last {
            PendingEnd::Over => EndKind::Over,
            PendingEnd::Error(reason) => reason.kind(),
        });
        self.pending_end = Some(last);
    }

    fn count_end(&self, kind: EndKind) {
        self.feed.counters().count_end(kind);
    }

    /// Returns the last frame. The rest of the batch is discarded; the resumed stream delivers it.
    fn end(&mut self, reason: WatchEndReason) -> WatchFrame {
        self.is_done = true;
        self.batch.clear();
        let resume = match &reason {
            // A reader with an incomplete listing cannot resume.
            _ if self.listing.is_some() => None,
            WatchEndReason::SlowReader
            | WatchEndReason::ShuttingDown
            | WatchEndReason::Isolated
            | WatchEndReason::Retired
            | WatchEndReason::Denied(_)
            | WatchEndReason::Failed { .. } => Some(self.delivered),
            WatchEndReason::NamespaceGone
            | WatchEndReason::Compacted { .. }
            | WatchEndReason::HistoryChanged => None,
        };
        WatchFrame::End { reason, resume }
    }
}

impl WatchFrame {
    /// Returns the keys whose values it has.
    pub fn keys_with_values(&self) -> impl Iterator<Item = &ConfigKey> {
        let (items, delivery) = match self {
            Self::State { items, .. } => (items.as_slice(), None),
            Self::Change(delivery) => (&[][..], Some(delivery)),
            Self::Progress(_) | Self::End { .. } => (&[][..], None),
        };
        let written = delivery.into_iter().flat_map(Delivery::changes).filter_map(|shared| {
            if let Change::ConfigPut { item, .. } = shared.change() { Some(&item.key) } else { None }
        });
        items.iter().map(|item| &item.key).chain(written)
    }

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
            Self::Isolated | Self::Retired => EndKind::Isolated,
            Self::NamespaceGone => EndKind::Over,
            Self::Compacted { .. } => EndKind::Compacted,
            Self::HistoryChanged => EndKind::HistoryChanged,
            Self::Failed { .. } => EndKind::Failed,
            Self::Denied(_) => EndKind::Denied,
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
