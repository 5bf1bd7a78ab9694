//! A watcher of an etcd client: a cursor over the ring and the tables.
//!
//! Nothing is buffered: a watcher whose reader is slow falls back to the tables, and ends only when its position is compacted.
//! A large update counts against the memory for responses, and waits for it.

mod turns;

use std::sync::Arc;
use std::time::Duration;

use holdfast_admission::{Meter, Metered, Permit, Purpose, run_holding};
use holdfast_core::domain::{Change, ConfigItem, KeySpan, Rejection, Tables, View};
use holdfast_core::{ConfigKey, NamespaceName, Revision};
use holdfast_error::ServiceError;
use holdfast_raft::Handle;
use tokio::time::Instant;

pub use self::turns::EtcdWatchers;
use crate::commit::{CommittedRevision, SharedChange, commits};
use crate::feed::{Feed, RingRead};

/// The size at which an update takes no further revision.
const UPDATE_BYTES: usize = 1 << 20;
/// The time without an update after which a watcher that asks for it reports its position.
const PROGRESS_PERIOD: Duration = Duration::from_secs(5);
/// The same for a watcher of the whole store, if that has passed revisions without events.
const STORE_PROGRESS_PERIOD: Duration = Duration::from_millis(250);
/// The most events whose previous items are read on an async worker.
const INLINE_EVENTS_MAX: usize = 32;

type Result<T> = std::result::Result<T, ServiceError>;
/// Decides whether the reader may still get an update.
type UpdateCheck = Box<dyn FnMut(&[EtcdEvent]) -> Result<()> + Send + Sync>;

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
    /// The revision of the last compaction before its start. The items that were replaced at it are hidden.
    floor: Revision,
    /// The feed's replacement count from before the last read of the state.
    replaced: u64,
    /// The time and the revision of its last update.
    last_update: (Instant, Revision),
    /// When it last had an update, or found none to be due.
    last_check: Instant,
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

impl EtcdWatch {
    /// In etcd such a watcher gets an event at every revision, so its client may wait for the revision of a read.
    fn is_of_whole_store(&self) -> bool {
        self.puts && self.deletes && *self.span.key == [0] && *self.span.end == [0]
    }

    fn reports(&self, change: &Change) -> bool {
        key_change(change).is_some_and(|(namespace, key, item)| {
            (if item.is_some() { self.puts } else { self.deletes })
                && *namespace == self.namespace
                && self.span.contains(key.as_bytes())
        })
    }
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
    pub fn new(
        view: &View<'_, impl Tables>,
        watch: EtcdWatch,
        replaced: u64,
        check: UpdateCheck,
        permit: Arc<Permit>,
    ) -> Result<Self> {
        let meta = view.meta()?;
        let created = view.namespace(&watch.namespace)?.ok_or(Rejection::NamespaceNotFound)?.create_revision;
        let floor = view.etcd_floor(&watch.namespace)?.unwrap_or_default();
        let oldest =
            floor.max(view.compacted_revision_under(&watch.namespace, watch.span.common_prefix())?.next());
        let start = watch.start.unwrap_or_else(|| meta.revision.next()).max(created);
        Ok(Self {
            watch: Arc::new(watch),
            created,
            cursor: Revision::new(start.as_u64() - 1),
            too_old: (start < oldest).then_some(oldest),
            floor,
            replaced,
            last_update: (Instant::now(), Revision::new(start.as_u64() - 1)),
            last_check: Instant::now(),
            check,
            permit,
        })
    }

    fn starts_above(&self, revision: Revision) -> bool {
        Some(revision) < self.watch.start
    }

    fn notify_at(&self) -> Option<Instant> {
        if self.watch.is_of_whole_store() {
            return Some(self.last_check + STORE_PROGRESS_PERIOD);
        }
        self.watch.progress_notify.then(|| self.last_check + PROGRESS_PERIOD)
    }

    /// Returns whether to send a progress notification, once [`Self::notify_at`] has come.
    fn has_progress(&self) -> bool {
        let (time, revision) = self.last_update;
        !self.watch.is_of_whole_store()
            || revision < self.cursor
            || (self.watch.progress_notify && time.elapsed() >= PROGRESS_PERIOD)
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
        // This runs again after a wait for memory, so it must not move the cursor.
        let fetch = |bytes_max| async move {
            let mut examined = 0;
            let mut fetched = this.fetch(feed, raft, limit, bytes_max, &mut examined).await;
            if matches!(fetched, Err(ServiceError::WatchCompacted(_)))
                && let Ok(found) = Box::pin(this.fetch_untrimmed(feed, raft, limit, bytes_max)).await
            {
                fetched = Ok(found.map(|batch| (batch, true, this.replaced)));
            }
            Ok(fetched?.map(|fetched| {
                let bytes = fetched.0.bytes();
                ((fetched, examined), bytes)
            }))
        };
        let ((mut batch, has_more, replaced), changes) = loop {
            match self.permit.read_result(fetch).await {
                // A watcher has no deadline, so it queues again after a timeout.
                Err(ServiceError::Overloaded(_)) => {}
                fetched => break fetched?,
            }
        };

        *examined += changes;
        for event in batch.events.iter_mut().take_while(|event| event.revision <= self.floor) {
            event.previous = None;
        }
        // The events before the deletion of the namespace are delivered first. The next call then finds it again.
        if batch.is_gone && batch.events.is_empty() {
            return Err(Rejection::NamespaceNotFound.into());
        }
        // A watcher may start at a future revision, and its cursor must not move back to the present.
        self.cursor = self.cursor.max(batch.up_to);
        self.replaced = replaced;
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
        let watch = Arc::clone(&self.watch);
        let cursor = self.cursor;
        let created = self.created;
        let (commits, up_to, at_head) = match feed.after(cursor, self.replaced) {
            // The ring does not learn of a revision without events, so only the state can lead up to such a limit.
            RingRead::Commits { commits, up_to, at_head } if limit.is_none() || cursor < up_to => {
                (commits, up_to, at_head)
            }
            RingRead::Commits { .. } | RingRead::Behind { .. } => {
                feed.counters().count_page();
                // The count is read before the state, so that a snapshot that is installed in between is noticed.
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

    /// Reads the next batch from the state before an erasure or a compaction that has just overtaken this watcher.
    async fn fetch_untrimmed(
        &self,
        feed: &Feed,
        raft: &Handle,
        limit: Option<Revision>,
        bytes_max: usize,
    ) -> Result<Option<EventBatch>> {
        let Self { cursor, created, .. } = *self;
        let earlier = raft.untrimmed_since(cursor.next()).ok_or(ServiceError::WatchCompacted(cursor))?;
        let permits = (self.permit.take_thread(Purpose::Watch).await, feed.reads().acquire_owned().await);
        let watch = Arc::clone(&self.watch);
        let reading = run_holding(permits, move || {
            let meter = Meter::new(usize::MAX, bytes_max);
            let batch =
                earlier.read(|view| meter.read(view, |view| page(view, &watch, created, cursor, limit)));
            if meter.is_exceeded() { Ok(None) } else { batch.map(Some) }
        });
        reading.await?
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
        let permits = (self.permit.take_thread(Purpose::Watch).await, feed.reads().acquire_owned().await);
        let raft = raft.clone();
        let meter = Meter::new(usize::MAX, bytes_max);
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
        if batch.is_gone || bytes >= UPDATE_BYTES {
            batch.up_to = Revision::new(revision.as_u64() - 1);
            break;
        }
        for change in changes {
            if watch.reports(change.change()) {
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
    let mut bytes = 0;
    let mut last = Revision::ZERO;
    for at in 0..batch.events.len() {
        let event = &mut batch.events[at];
        // A batch ends only between revisions, because the cursor cannot point into one.
        if bytes >= UPDATE_BYTES && last < event.revision {
            batch.events.truncate(at);
            return Ok(EventBatch { up_to: last, is_gone: false, ..batch });
        }
        last = event.revision;
        let (key, item) = event.key_and_item();
        if item.is_none_or(|item| item.version > 1) {
            let Some(previous) = view.superseded_item(&watch.namespace, key, last)? else {
                return Err(ServiceError::WatchCompacted(
                    view.compacted_revision_under(&watch.namespace, watch.span.common_prefix())?.next(),
                ));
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
    // A namespace that was deleted and created again has another history, which must not continue this watch.
    if view.namespace(&watch.namespace)?.is_none_or(|namespace| namespace.create_revision != created) {
        return Err(Rejection::NamespaceNotFound.into());
    }
    let compacted = view.compacted_revision_under(&watch.namespace, watch.span.common_prefix())?;
    if after < compacted {
        return Err(ServiceError::WatchCompacted(compacted.next()));
    }
    let page = view.config_events(&watch.namespace, after, |key| watch.span.contains(key.as_bytes()))?;
    let batch =
        select(watch, &commits(page.events).into_iter().map(Arc::new).collect::<Vec<_>>(), page.seen, limit);
    if watch.prev_kv { add_previous(view, watch, batch) } else { Ok(batch) }
}
