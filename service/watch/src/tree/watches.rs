//! The watches of one ZooKeeper connection.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use holdfast_admission::Allowance;
use holdfast_core::Revision;
use holdfast_core::domain::ZnodeEvent;
use holdfast_core::znode::EventKind;
use holdfast_error::ServiceError;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{Batch, ConnectionId, PathHash, TreeFeed, UNSENT_BATCHES_MAX};

/// The memory of a watched path, here and in the feed.
const WATCH_BYTES: usize = 128;
/// The distance from the bit of a [`WatchKind`] to the bit that marks such a watch as being prepared.
const PREPARED_SHIFT: u32 = 4;

/// The kind of a watch. The first two fire once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchKind {
    Data = 1,
    Children = 2,
    Persistent = 4,
    Recursive = 8,
}

/// A connection's place in the feed, until it is dropped.
pub struct TreeWatches {
    feed: Arc<TreeFeed>,
    id: ConnectionId,
    /// For each subscription, the sum of the kinds of its watches, and four bits higher those that are being prepared.
    topics: BTreeMap<(PathHash, bool), u8>,
    memory: Allowance,
    queue: mpsc::Receiver<Weak<Batch>>,
    /// A batch, and the number of its events that have been examined.
    current: Option<(Weak<Batch>, usize)>,
    /// Cancelled when the connection must close.
    pub closed: CancellationToken,
}

impl TreeWatches {
    pub fn new(feed: &Arc<TreeFeed>, id: ConnectionId, memory: Allowance) -> Self {
        let (sender, queue) = mpsc::channel(UNSENT_BATCHES_MAX);
        let closed = CancellationToken::new();
        feed.subscribers.lock().connections.insert(id, (sender, closed.clone()));
        Self { feed: Arc::clone(feed), id, topics: BTreeMap::new(), memory, queue, current: None, closed }
    }

    /// Adds bits to a subscription and removes others, and returns those that it had.
    fn update(&mut self, topic: (PathHash, bool), added: u8, removed: u8) -> u8 {
        let old = self.topics.remove(&topic).unwrap_or(0);
        let new = old & !removed | added;
        self.topics.extend((new != 0).then_some((topic, new)));
        if (old == 0) != (new == 0) {
            // This cannot fail: `prepare` has reserved the memory for a new topic, and shrinking always succeeds.
            self.memory.try_resize(self.topics.len() * WATCH_BYTES);
            let topics = &mut self.feed.subscribers.lock().topics;
            let row = (topic.0, topic.1, self.id);
            if new == 0 {
                topics.remove(&row)
            } else {
                topics.insert(row)
            };
        }
        old
    }

    fn topic(&self, path: &str, kind: WatchKind) -> (PathHash, bool) {
        (self.feed.hash(path), kind == WatchKind::Recursive)
    }

    /// Subscribes to a path that is about to be read. Returns `false` without the memory for that.
    pub fn prepare(&mut self, path: &str, kind: WatchKind) -> bool {
        let topic = self.topic(path, kind);
        let fits =
            self.topics.contains_key(&topic) || self.memory.try_resize((self.topics.len() + 1) * WATCH_BYTES);
        self.update(topic, if fits { (kind as u8) << PREPARED_SHIFT } else { 0 }, 0);
        fits
    }

    /// Ends a preparation, once the events up to the revision of the read are taken.
    pub fn finish(&mut self, path: &str, kind: WatchKind, sets_watch: bool) {
        self.update(
            self.topic(path, kind),
            if sets_watch { kind as u8 } else { 0 },
            (kind as u8) << PREPARED_SHIFT,
        );
    }

    /// Returns whether a watch exists, and removes it on request.
    pub fn find(&mut self, path: &str, kind: WatchKind, removes: bool) -> bool {
        self.update(self.topic(path, kind), 0, if removes { kind as u8 } else { 0 }) & kind as u8 != 0
    }

    /// Waits until there may be events, and returns a revision that includes them. Cancel safe.
    pub async fn wait(&mut self) -> Revision {
        if self.current.is_none() {
            self.current = self.queue.recv().await.map(|batch| (batch, 0));
        }
        self.current.as_ref().and_then(|(batch, _)| Some(batch.upgrade()?.last()?.0)).unwrap_or_default()
    }

    /// Returns the next event up to a revision that fires a watch.
    pub async fn next(&mut self, up_to: Revision) -> Result<Option<(Revision, ZnodeEvent)>, ServiceError> {
        let missed = || ServiceError::WatchCompacted(up_to);
        // The feed lags the state. Without this wait, a response could overtake the notification of a change that it shows.
        if !self.topics.is_empty() && *self.feed.delivered.borrow() < up_to {
            drop(self.feed.delivered.subscribe().wait_for(|delivered| up_to <= *delivered).await);
        }

        while let Some((weak, from)) = self.current.take().or_else(|| Some((self.queue.try_recv().ok()?, 0)))
        {
            for (at, (revision, event)) in weak.upgrade().ok_or_else(missed)?.iter().enumerate().skip(from) {
                let is_due = *revision <= up_to;
                if !is_due || self.fires(event) {
                    // A later event stays unexamined, because it may fire a watch that the read at `up_to` is about to set.
                    self.current = Some((weak, at + usize::from(is_due)));
                    return Ok(is_due.then(|| (*revision, event.clone())));
                }
                tokio::task::coop::consume_budget().await;
            }
        }

        // The feed drops the sender of a connection that has missed events, so an empty queue alone proves nothing.
        if self.queue.is_closed() { Err(missed()) } else { Ok(None) }
    }

    fn fires(&mut self, event: &ZnodeEvent) -> bool {
        let once = match event.kind {
            EventKind::Created | EventKind::DataChanged => WatchKind::Data as u8,
            EventKind::ChildrenChanged => WatchKind::Children as u8,
            EventKind::Deleted => WatchKind::Data as u8 | WatchKind::Children as u8,
        };
        let own = self.update((self.feed.hash(&event.path), false), 0, once);
        let is_recursive = |hash| {
            self.topics.get(&(hash, true)).is_some_and(|kinds| kinds & WatchKind::Recursive as u8 != 0)
        };
        own & (once | WatchKind::Persistent as u8) != 0
            || (event.kind != EventKind::ChildrenChanged && self.feed.hashes(&event.path).any(is_recursive))
    }
}

impl Drop for TreeWatches {
    fn drop(&mut self) {
        self.feed.subscribers.lock().connections.remove(&self.id);
        for (hash, is_recursive) in self.topics.keys() {
            self.feed.subscribers.lock().topics.remove(&(*hash, *is_recursive, self.id));
        }
    }
}
