//! The watchers of one etcd stream. Those that have work take turns, and the others are parked.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use holdfast_core::Revision;
use holdfast_raft::Handle;
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use tokio::time::Instant;

use super::{EtcdUpdate, EtcdWatcher};
use crate::index::{Interest, Subscription, Topic, Wakeups};
use crate::{Feed, FrameKind};

/// The changes that the watchers of a stream examine before they let other tasks run.
const EXAMINED_PER_TURN: usize = 20_000;

/// The watchers of one stream.
pub struct EtcdWatchers {
    feed: Feed,
    raft: Handle,
    watchers: BTreeMap<i64, Box<(EtcdWatcher, Subscription)>>,
    wakeups: Arc<Wakeups>,
    /// The watchers that get a turn, in the order of their ids after `last_turn`.
    active: BTreeSet<i64>,
    last_turn: i64,
    /// The times of the next progress notifications.
    due: BTreeSet<(Instant, i64)>,
    /// The revision at which a progress request is to be answered. Until then, no watcher passes it or parks.
    progress_at: Option<Revision>,
}

impl EtcdWatchers {
    pub fn new(feed: Feed, raft: Handle) -> Self {
        Self {
            feed,
            raft,
            watchers: BTreeMap::new(),
            wakeups: Arc::default(),
            active: BTreeSet::new(),
            last_turn: 0,
            due: BTreeSet::new(),
            progress_at: None,
        }
    }

    /// Adds a watcher under an id that is not in use.
    pub fn add(&mut self, id: i64, watcher: EtcdWatcher) {
        let watch = Arc::clone(&watcher.watch);
        let topics = vec![Topic::keys(&watch.namespace, watch.span.shared_prefix())];
        let interest = Interest {
            topics,
            matches: Box::new(move |change| watch.reports(change)),
            stream: Arc::clone(&self.wakeups),
            id,
        };
        self.due.extend(watcher.notify_at().map(|due| (due, id)));
        self.watchers.insert(id, Box::new((watcher, self.feed.subscribe(interest))));
        self.active.insert(id);
        // The new watcher may start beyond the revision of a pending progress request, so that is chosen again.
        if self.progress_at.is_some() {
            self.request_progress();
        }
    }

    /// Removes a watcher, if there is one with this id.
    pub fn remove(&mut self, id: i64) {
        self.active.remove(&id);
        if let Some(due) = self.watchers.remove(&id).and_then(|removed| removed.0.notify_at()) {
            self.due.remove(&(due, id));
        }
    }

    /// Asks for an [`EtcdUpdate::Progress`] at this node's revision. There is none without a watcher, or while one starts
    /// above that revision.
    pub fn request_progress(&mut self) {
        self.activate_all();
        // The state can be a moment ahead of the applied position, and a cursor with it.
        let revision = self.raft.read(|view| view.meta()).ok().map(|meta| meta.revision);
        self.progress_at =
            revision.filter(|revision| self.watchers.values().all(|entry| !entry.0.starts_above(*revision)));
    }

    fn activate_all(&mut self) {
        self.watchers
            .values_mut()
            .map(Box::as_mut)
            .for_each(|(watcher, subscription)| subscription.resume(&mut watcher.cursor));
        self.active = self.watchers.keys().copied().collect();
    }

    fn next_turn(&mut self) -> Option<i64> {
        self.active.extend(self.wakeups.take().into_iter().filter(|id| self.watchers.contains_key(id)));
        while self.due.first().is_some_and(|(due, _)| *due <= Instant::now()) {
            self.active.extend(self.due.pop_first().map(|(_, id)| id));
        }
        let later = self.active.range((Bound::Excluded(self.last_turn), Bound::Unbounded));
        self.last_turn = *later.chain(&self.active).next()?;
        let is_skipped = self.progress_at.is_some() && seeded_bugs::active(SeededBug::EtcdProgressEarly);
        (!is_skipped).then_some(self.last_turn)
    }

    /// Returns the next update, or `None` if there is none now. It must not be cancelled for every request of the client,
    /// or a long read would never end.
    pub async fn poll(&mut self) -> Option<EtcdUpdate> {
        let mut examined = 0;
        while let Some(id) = self.next_turn() {
            if examined >= EXAMINED_PER_TURN {
                examined = 0;
                tokio::task::yield_now().await;
            }

            let (watcher, subscription) = &mut **self.watchers.get_mut(&id)?;
            subscription.resume(&mut watcher.cursor);
            let advanced = watcher.advance(&self.feed, &self.raft, self.progress_at, &mut examined).await;
            // Access is checked after the read, which can wait for long, so that no event is sent after a revocation.
            let (mut events, has_more) =
                match advanced.and_then(|advanced| (watcher.check)(&advanced.0).map(|()| advanced)) {
                    Ok(advanced) => advanced,
                    Err(error) => {
                        self.remove(id);
                        self.feed.counters().count_frame(FrameKind::Error);
                        return Some(EtcdUpdate::Ended(id, error));
                    }
                };

            if events.len() > 1 && seeded_bugs::active(SeededBug::EtcdWatchLosesEvent) {
                events.pop();
            }

            // Parking fails if the feed has moved on since the read. The watcher then stays active, because no wakeup would come.
            if !has_more
                && (self.progress_at.is_some() || subscription.park(watcher.cursor, watcher.replaced))
            {
                self.active.remove(&id);
            }

            if !events.is_empty() || watcher.notify_at().is_some_and(|due| due <= Instant::now()) {
                if let Some(due) = watcher.notify_at() {
                    self.due.remove(&(due, id));
                    watcher.last_check = Instant::now();
                    self.due.extend(watcher.notify_at().map(|due| (due, id)));
                }
                if !events.is_empty()
                    || (watcher.has_progress() && !watcher.starts_above(self.raft.applied().revision))
                {
                    watcher.last_update = (Instant::now(), watcher.cursor);
                    self.feed.counters().count_frame(if events.is_empty() {
                        FrameKind::Progress
                    } else {
                        FrameKind::Change
                    });
                    return Some(EtcdUpdate::Events(id, watcher.cursor, events));
                }
            }
        }

        // No watcher is active, so each has reported everything up to the requested revision.
        let revision = self.progress_at.take().filter(|_| !self.watchers.is_empty())?;
        // The watchers stopped at that revision without parking, so the feed would not wake them.
        self.activate_all();
        Some(EtcdUpdate::Progress(revision))
    }

    /// Waits until [`Self::poll`], which has returned `None`, may have an update. Cancel safe.
    pub async fn changed(&mut self) {
        match self.due.first() {
            Some((due, _)) => drop(tokio::time::timeout_at(*due, self.wakeups.wait()).await),
            None => self.wakeups.wait().await,
        }
    }
}
