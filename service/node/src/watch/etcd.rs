//! The watchers of one etcd stream. Each is a cursor over the ring and the tables, and they take turns.
//!
//! Nothing is buffered: a watcher whose reader is slow falls back to the tables, and ends only when its position is compacted.
//! A large update counts against the memory for responses, and waits for it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::{Change, ConfigItem, KeySpan, Rejection, Tables, View};
use holdfast_core::{ConfigKey, NamespaceName, Revision};
use holdfast_raft::Handle;
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::service::{Lane, Meter, Metered, Permit, ServiceError, run_holding};
use crate::watch::commit::{CommittedRevision, SharedChange, commits};
use crate::watch::counters::FrameKind;
use crate::watch::feed::{Feed, RingRead};

/// The size at which an update takes no further revision.
const UPDATE_BYTES: usize = 1 << 20;
/// The time without an update after which a watcher that asks for it reports its position.
const PROGRESS_PERIOD: Duration = Duration::from_secs(5);
/// The most events whose previous items are read on an async worker.
const INLINE_EVENTS_MAX: usize = 32;
/// The changes that the watchers of a stream examine before they let other tasks run.
const EXAMINED_PER_TURN: usize = 20_000;

type Result<T> = std::result::Result<T, ServiceError>;
/// Decides whether the reader may still get an update.
type UpdateCheck = Box<dyn FnMut() -> Result<()> + Send + Sync>;

/// The keys and options of a watcher.
#[derive(Debug, Clone)]
pub struct EtcdWatch {
    pub namespace: NamespaceName,
    pub span: KeySpan,
    /// The first revision; `None` begins after the node's current one.
    pub start: Option<Revision>,
    /// Whether it reports writes.
    pub puts: bool,
    /// Whether it reports deletes.
    pub deletes: bool,
    /// Whether an event has the item that it replaced.
    pub prev_kv: bool,
    /// Whether it reports its position while it is idle.
    pub progress_notify: bool,
}

/// A write or a delete.
#[derive(Debug)]
pub struct EtcdEvent {
    pub revision: Revision,
    /// The item that it replaced, if the watcher asks for that.
    pub previous: Option<ConfigItem>,
    change: Arc<SharedChange>,
}

/// Something to send to the reader.
#[derive(Debug)]
pub enum EtcdUpdate {
    /// A watcher has reported everything up to a revision. Without events, this is a progress notification.
    Events(i64, Revision, Vec<EtcdEvent>),
    /// All watchers have reported everything up to this revision, and nothing after it.
    Progress(Revision),
    /// A watcher has ended.
    Ended(i64, ServiceError),
}

/// One watcher.
pub struct EtcdWatcher {
    watch: Arc<EtcdWatch>,
    /// The create revision of the namespace.
    created: Revision,
    /// Every revision up to here is reported.
    cursor: Revision,
    /// The oldest revision that can be watched, if the watcher starts before it.
    too_old: Option<Revision>,
    /// The feed's replacement count from before the last read of the state.
    replaced: u64,
    last_update: Instant,
    check: UpdateCheck,
    /// Pays for its updates.
    permit: Arc<Permit>,
}

/// The events up to a revision.
struct EventBatch {
    events: Vec<EtcdEvent>,
    up_to: Revision,
    /// Whether the namespace is deleted at the next revision.
    is_gone: bool,
}

impl EventBatch {
    fn bytes(&self) -> usize {
        let previous = |item: &ConfigItem| item.key.as_bytes().len() + item.value.len();
        self.events
            .iter()
            .map(|event| event.change.bytes() + event.previous.as_ref().map_or(0, previous))
            .sum()
    }
}

/// The watchers of one stream.
pub struct EtcdWatchers {
    feed: Feed,
    raft: Handle,
    head: watch::Receiver<Revision>,
    /// By id, in the order of their next turns.
    watchers: VecDeque<(i64, EtcdWatcher)>,
    /// The revision at which a progress request is to be answered. No watcher passes it until then.
    progress_at: Option<Revision>,
}

/// Returns the namespace and the key of a config change, with the item unless it is a delete.
fn key_change(change: &Change) -> Option<(&NamespaceName, &ConfigKey, Option<&ConfigItem>)> {
    if let Change::ConfigPut { namespace, item } = change {
        return Some((namespace, &item.key, Some(item)));
    }
    if let Change::ConfigDeleted { namespace, key, .. } = change {
        Some((namespace, key, None))
    } else {
        None
    }
}

impl EtcdEvent {
    /// Returns the key, with the written item unless it was deleted.
    pub fn key_and_item(&self) -> (&ConfigKey, Option<&ConfigItem>) {
        let (_, key, item) = key_change(self.change.change()).expect("an event is a config change");
        (key, item)
    }
}

impl EtcdWatcher {
    /// `replaced` is the feed's count from before `view` was taken.
    pub(crate) fn new(
        view: &View<'_, impl Tables>,
        watch: EtcdWatch,
        replaced: u64,
        check: UpdateCheck,
        permit: Arc<Permit>,
    ) -> Result<Self> {
        let meta = view.meta()?;
        let created = view.namespace(&watch.namespace)?.ok_or(Rejection::NamespaceNotFound)?.create_revision;
        let oldest =
            view.etcd_floor(&watch.namespace)?.unwrap_or_default().max(meta.compacted_revision.next());
        let start = watch.start.unwrap_or_else(|| meta.revision.next()).max(created);
        Ok(Self {
            watch: Arc::new(watch),
            created,
            cursor: Revision::new(start.as_u64() - 1),
            too_old: (start < oldest).then_some(oldest),
            replaced,
            last_update: Instant::now(),
            check,
            permit,
        })
    }

    fn starts_above(&self, revision: Revision) -> bool {
        Some(revision) < self.watch.start
    }

    fn notify_at(&self) -> Option<Instant> {
        self.watch.progress_notify.then(|| self.last_update + PROGRESS_PERIOD)
    }

    /// Advances the cursor by one batch, at most to `limit`. Returns the events, and whether more may follow at once.
    async fn advance(
        &mut self,
        feed: &Feed,
        raft: &Handle,
        limit: Option<Revision>,
        examined: &mut usize,
    ) -> Result<(Vec<EtcdEvent>, bool)> {
        if let Some(oldest) = self.too_old {
            return Err(ServiceError::WatchCompacted(oldest));
        }
        if limit.is_some_and(|limit| limit <= self.cursor) {
            return Ok((Vec::new(), false));
        }
        let this = &*self;
        let fetch = |bytes_max| async move {
            let mut examined = 0;
            let fetched = this.fetch(feed, raft, limit, bytes_max, &mut examined).await?;
            Ok(fetched.map(|fetched| {
                let bytes = fetched.0.bytes();
                ((fetched, examined), bytes)
            }))
        };
        let ((batch, has_more, replaced), changes) = loop {
            match self.permit.read_result(fetch).await {
                // A watcher has no deadline, so it queues again after a timeout.
                Err(ServiceError::Overloaded(_)) => {}
                fetched => break fetched?,
            }
        };
        *examined += changes;
        if batch.is_gone && batch.events.is_empty() {
            return Err(Rejection::NamespaceNotFound.into());
        }
        (self.cursor, self.replaced) = (self.cursor.max(batch.up_to), replaced);
        Ok((batch.events, has_more))
    }

    /// Returns the next batch, whether more may follow at once, and the feed's replacement count. Returns `None` if the batch
    /// exceeds `bytes_max`.
    async fn fetch(
        &self,
        feed: &Feed,
        raft: &Handle,
        limit: Option<Revision>,
        bytes_max: usize,
        examined: &mut usize,
    ) -> Result<Option<(EventBatch, bool, u64)>> {
        let (watch, cursor, created) = (Arc::clone(&self.watch), self.cursor, self.created);
        let (commits, up_to, at_head) = match feed.after(cursor, self.replaced) {
            // The ring does not learn of a revision without events, so only the state can lead up to such a limit.
            RingRead::Commits { commits, up_to, at_head } if limit.is_none() || cursor < up_to => {
                (commits, up_to, at_head)
            }
            RingRead::Commits { .. } | RingRead::Behind { .. } => {
                feed.counters().count_page();
                let replaced = feed.replaced();
                let read = self.read_state(feed, raft, bytes_max, move |view| {
                    page(view, &watch, created, cursor, limit)
                });
                return Ok(Box::pin(read).await?.map(|batch| (batch, true, replaced)));
            }
        };
        *examined += commits.iter().map(|commit| commit.changes.len()).sum::<usize>();
        let mut batch = select(&watch, &commits, up_to, limit);
        if watch.prev_kv && !batch.events.is_empty() {
            let mut completed = None;
            if batch.events.len() <= INLINE_EVENTS_MAX {
                let meter = Meter::inline();
                let read =
                    raft.read(|view| Ok(meter.read(view, |view| add_previous(view, &watch, batch))))?;
                completed = if meter.is_exceeded() { None } else { Some(read?) };
            } else {
                // No large batch is held while the read queues.
                drop(batch);
            }
            if completed.is_none() {
                let read = self.read_state(feed, raft, bytes_max, move |view| {
                    add_previous(view, &watch, select(&watch, &commits, up_to, limit))
                });
                completed = Box::pin(read).await?;
            }
            let Some(completed) = completed else { return Ok(None) };
            batch = completed;
        }
        let has_more = !at_head || batch.up_to < up_to || limit.is_some();
        Ok(Some((batch, has_more, self.replaced)))
    }

    /// Reads the state on a blocking thread. Only a few streams do so at a time, and accounts take turns. Returns `None` if
    /// the read exceeds `bytes_max`.
    async fn read_state(
        &self,
        feed: &Feed,
        raft: &Handle,
        bytes_max: usize,
        read: impl FnOnce(&View<'_, Metered<'_>>) -> Result<EventBatch> + Send + 'static,
    ) -> Result<Option<EventBatch>> {
        let permits = (self.permit.take_thread(Lane::Watch).await, feed.reads().acquire_owned().await);
        let (raft, meter) = (raft.clone(), Meter::new(usize::MAX, bytes_max));
        let reading = run_holding(permits, move || {
            let batch = raft.read(|view| Ok(meter.read(view, |view| read(view))))?;
            if meter.is_exceeded() { Ok(None) } else { batch.map(Some) }
        });
        reading.await?
    }
}

/// Selects the events of whole revisions, until they are large enough. `commits` has all changes up to `up_to`.
fn select(
    watch: &EtcdWatch,
    commits: &[Arc<CommittedRevision>],
    up_to: Revision,
    limit: Option<Revision>,
) -> EventBatch {
    let mut batch =
        EventBatch { events: Vec::new(), up_to: up_to.min(limit.unwrap_or(up_to)), is_gone: false };
    let mut bytes = 0;
    for CommittedRevision { revision, changes, .. } in commits.iter().map(Arc::as_ref) {
        let ends =
            |change: &Change| matches!(change, Change::NamespaceDeleted { name } if *name == watch.namespace);
        if batch.up_to < *revision {
            break;
        }
        batch.is_gone = changes.first().is_some_and(|first| ends(first.change()));
        if batch.is_gone || UPDATE_BYTES <= bytes {
            batch.up_to = Revision::new(revision.as_u64() - 1);
            break;
        }
        for change in changes {
            if let Some((namespace, key, item)) = key_change(change.change())
                && (if item.is_some() { watch.puts } else { watch.deletes })
                && *namespace == watch.namespace
                && watch.span.contains(key.as_bytes())
            {
                bytes += change.bytes();
                batch.events.push(EtcdEvent {
                    revision: *revision,
                    previous: None,
                    change: Arc::clone(change),
                });
            }
        }
    }
    batch
}

/// Adds the items that the events replaced, and drops the last revisions if that makes the batch too large.
fn add_previous(
    view: &View<'_, impl Tables>,
    watch: &EtcdWatch,
    mut batch: EventBatch,
) -> Result<EventBatch> {
    let (mut bytes, mut last) = (0, Revision::ZERO);
    for at in 0..batch.events.len() {
        let event = &mut batch.events[at];
        if UPDATE_BYTES <= bytes && last < event.revision {
            batch.events.truncate(at);
            return Ok(EventBatch { up_to: last, is_gone: false, ..batch });
        }
        last = event.revision;
        let (key, item) = event.key_and_item();
        if item.is_none_or(|item| 1 < item.version) {
            let Some(previous) = view.superseded_item(&watch.namespace, key, last)? else {
                return Err(ServiceError::WatchCompacted(view.meta()?.compacted_revision.next()));
            };
            bytes += previous.value.len();
            event.previous = Some(previous);
        }
        bytes += event.change.bytes();
    }
    Ok(batch)
}

/// Reads the next events from the tables.
fn page(
    view: &View<'_, impl Tables>,
    watch: &EtcdWatch,
    created: Revision,
    after: Revision,
    limit: Option<Revision>,
) -> Result<EventBatch> {
    if view.namespace(&watch.namespace)?.is_none_or(|namespace| namespace.create_revision != created) {
        return Err(Rejection::NamespaceNotFound.into());
    }
    let compacted = view.meta()?.compacted_revision;
    if after < compacted {
        return Err(ServiceError::WatchCompacted(compacted.next()));
    }
    let page = view.config_events(&watch.namespace, after, |key| watch.span.contains(key.as_bytes()))?;
    let batch =
        select(watch, &commits(page.events).into_iter().map(Arc::new).collect::<Vec<_>>(), page.seen, limit);
    if watch.prev_kv { add_previous(view, watch, batch) } else { Ok(batch) }
}

impl EtcdWatchers {
    pub(crate) fn new(feed: Feed, raft: Handle) -> Self {
        Self { head: feed.watch_head(), feed, raft, watchers: VecDeque::new(), progress_at: None }
    }

    /// Adds a watcher under an id that is not in use.
    pub fn add(&mut self, id: i64, watcher: EtcdWatcher) {
        self.watchers.push_back((id, watcher));
        if self.progress_at.is_some() {
            self.request_progress();
        }
    }

    /// Removes a watcher, if there is one with this id.
    pub fn remove(&mut self, id: i64) {
        self.watchers.retain(|(other, _)| *other != id);
    }

    /// Asks for an [`EtcdUpdate::Progress`] at this node's revision. There is none without a watcher, or while one starts
    /// above that revision.
    pub fn request_progress(&mut self) {
        // The state can be a moment ahead of the applied position, and a cursor with it.
        let revision = self.raft.read(|view| view.meta()).ok().map(|meta| meta.revision);
        self.progress_at = revision
            .filter(|revision| self.watchers.iter().all(|(_, watcher)| !watcher.starts_above(*revision)));
    }

    /// Returns the next update, or `None` if there is none now. It must not be cancelled for every request of the client,
    /// or a long read would never end.
    pub async fn poll(&mut self) -> Option<EtcdUpdate> {
        // Before the ring is read, so that any later push ends `changed`.
        self.head.borrow_and_update();
        let mut idle = if self.progress_at.is_some() && seeded_bugs::active(SeededBug::EtcdProgressEarly) {
            usize::MAX
        } else {
            0
        };
        let mut examined = 0;
        while idle < self.watchers.len() {
            if EXAMINED_PER_TURN <= examined {
                examined = 0;
                tokio::task::yield_now().await;
            }
            self.watchers.rotate_left(1);
            let (id, watcher) = self.watchers.back_mut()?;
            let (id, advanced) =
                (*id, watcher.advance(&self.feed, &self.raft, self.progress_at, &mut examined).await);
            let (events, has_more) = match advanced.and_then(|advanced| (watcher.check)().map(|()| advanced))
            {
                Ok(advanced) => advanced,
                Err(error) => {
                    self.watchers.pop_back();
                    self.feed.counters().count_frame(FrameKind::Error);
                    return Some(EtcdUpdate::Ended(id, error));
                }
            };
            if !events.is_empty() || watcher.notify_at().is_some_and(|due| due <= Instant::now()) {
                watcher.last_update = Instant::now();
                if !events.is_empty() || !watcher.starts_above(self.raft.applied().revision) {
                    let kind = if events.is_empty() { FrameKind::Progress } else { FrameKind::Change };
                    self.feed.counters().count_frame(kind);
                    return Some(EtcdUpdate::Events(id, watcher.cursor, events));
                }
            }
            idle = if has_more { 0 } else { idle + 1 };
        }
        self.progress_at.take().filter(|_| !self.watchers.is_empty()).map(EtcdUpdate::Progress)
    }

    /// Waits until [`Self::poll`] may have an update. Cancel safe.
    pub async fn changed(&mut self) {
        let due = self.watchers.iter().filter_map(|(_, watcher)| watcher.notify_at()).min();
        // The sender lives as long as the feed.
        let pushed = self.head.changed();
        match due {
            Some(due) => drop(tokio::time::timeout_at(due, pushed).await),
            None => drop(pushed.await),
        }
    }
}
