//! Hands the changes of a ZooKeeper tree to the connections that they concern.
//!
//! A connection subscribes to a path *before* it reads it, and so receives every change that the read did not see. It
//! matches events with its watches itself, in step with its responses. No event is read from the state, so a connection
//! that has missed any is closed, and its client restores the watches.

mod watches;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::sync::{Arc, Weak};

use holdfast_core::domain::{Change, Event, TreeChange, ZnodeEvent};
use holdfast_core::znode::Acl;
use holdfast_core::{NamespaceName, Revision};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

pub use self::watches::{TreeWatches, WatchKind};

/// The memory of the events that some connection has not taken yet. Beyond it, the oldest are dropped.
const UNSENT_BYTES_MAX: usize = 64 << 20;
/// The batches of events by which one connection may lag.
const UNSENT_BATCHES_MAX: usize = 65_536;

/// A keyed hash of 128 bits in place of a path, so that all watches take the same memory.
type PathHash = [u64; 2];
/// The id of a session, and the number of its connection.
type ConnectionId = (i64, Revision);
/// The events of the entries that were applied together.
type Batch = Vec<(Revision, ZnodeEvent)>;

/// The connections of one node.
pub struct TreeFeed {
    namespace: Option<NamespaceName>,
    hashers: [RandomState; 2],
    subscribers: Mutex<Subscribers>,
    /// The revision up to which the connections have received their events.
    delivered: watch::Sender<Revision>,
}

#[derive(Default)]
struct Subscribers {
    connections: BTreeMap<ConnectionId, (mpsc::Sender<Weak<Batch>>, CancellationToken)>,
    /// A path, whether its descendants are included, and the subscriber.
    topics: BTreeSet<(PathHash, bool, ConnectionId)>,
    /// The batches, with their sizes.
    unsent: VecDeque<(Arc<Batch>, usize)>,
    unsent_bytes: usize,
}

const FIRST: ConnectionId = (0, Revision::ZERO);
const LAST: ConnectionId = (i64::MAX, Revision::MAX);

impl TreeFeed {
    pub fn new(namespace: Option<NamespaceName>) -> Arc<Self> {
        Arc::new(Self {
            namespace,
            hashers: [RandomState::new(), RandomState::new()],
            subscribers: Mutex::default(),
            delivered: watch::Sender::default(),
        })
    }

    /// Returns the hashes of the root and the further ancestors of a path, and last its own.
    fn hashes(&self, path: &str) -> impl Iterator<Item = PathHash> {
        let mut hashers = self.hashers.each_ref().map(RandomState::build_hasher);
        (if path == "/" { "" } else { path }).split('/').map(move |name| {
            hashers.each_mut().map(|hasher| {
                hasher.write(name.as_bytes());
                hasher.write_u8(b'/');
                hasher.finish()
            })
        })
    }

    fn hash(&self, path: &str) -> PathHash {
        self.hashes(path).last().unwrap_or_default()
    }

    /// Delivers the changes of trees, and removes them from `events`. The state must already contain them.
    pub fn push(&self, events: &mut Vec<Event>, revision: Revision) {
        let mut all = self.subscribers.lock();
        let mut batch = Batch::new();
        let delivered = *self.delivered.borrow();
        for Event { revision, change } in
            events.extract_if(.., |event| matches!(event.change, Change::Tree { .. }))
        {
            let Change::Tree { namespace, change } = change else { continue };
            match change {
                // The revision of `replace` can be ahead of the feed. Events up to it must not reach the new connections.
                _ if self.namespace != Some(namespace) || revision <= delivered => {}
                TreeChange::Znode(event) => batch.push((revision, event)),
                // The range excludes `revision`, which is the number of the connection that has resumed the session.
                TreeChange::Resumed(session) => all.close((session, Revision::ZERO)..(session, revision)),
                TreeChange::ImportBegan => all.close(FIRST..LAST),
            }
        }

        let mut topics = BTreeSet::new();
        for (_, event) in batch.iter().filter(|_| !all.topics.is_empty()) {
            let found =
                self.hashes(&event.path).map(|hash| (hash, true)).chain([(self.hash(&event.path), false)]);
            topics.extend(found.filter(|topic| all.of(*topic).next().is_some()));
        }
        let concerned = topics.into_iter().flat_map(|topic| all.of(topic)).collect();
        all.deliver(batch, &concerned);

        for event in events.iter().filter(|_| !all.connections.is_empty()) {
            if let Change::SessionEnded { id, .. } = &event.change
                && let Some(session) = id.as_zookeeper()
            {
                all.close((session, Revision::ZERO)..(session, Revision::MAX));
            }
        }

        // This comes last: a connection that sees the revision relies on its queue having all events up to it.
        self.delivered.send_replace(revision.max(delivered));
    }

    pub fn close_all(&self) {
        self.subscribers.lock().close(FIRST..LAST);
    }

    /// Closes all connections, because a snapshot has replaced the state by one at `revision`.
    pub fn replace(&self, revision: Revision) {
        let mut all = self.subscribers.lock();
        all.close(FIRST..LAST);
        // Dropping the senders makes each connection fail before it sends a response from the new state.
        all.connections.clear();
        self.delivered.send_replace(revision);
    }

    /// Returns the numbers of connections and of their watched paths.
    pub fn counts(&self) -> [usize; 2] {
        let all = self.subscribers.lock();
        [all.connections.len(), all.topics.len()]
    }
}

impl Subscribers {
    fn of(&self, (hash, is_recursive): (PathHash, bool)) -> impl Iterator<Item = ConnectionId> {
        self.topics.range((hash, is_recursive, FIRST)..(hash, is_recursive, LAST)).map(|(.., id)| *id)
    }

    fn close(&self, ids: std::ops::Range<ConnectionId>) {
        self.connections.range(ids).for_each(|(_, (_, closed))| closed.cancel());
    }

    fn deliver(&mut self, batch: Batch, to: &BTreeSet<ConnectionId>) {
        // The queues hold only weak references, so a slow connection retains no memory. It fails when it reaches a dropped batch.
        while let Some((oldest, bytes)) = self.unsent.front()
            && (Arc::weak_count(oldest) == 0 || self.unsent_bytes > UNSENT_BYTES_MAX)
        {
            self.unsent_bytes -= bytes;
            self.unsent.pop_front();
        }

        if to.is_empty() {
            return;
        }
        let bytes = batch
            .iter()
            .map(|item @ (_, event)| size_of_val(item) + event.path.len() + Acl::bytes(&event.acl))
            .sum();
        let batch = Arc::new(batch);
        for id in to {
            // Without its sender, the connection fails before it sends any later response.
            if let Some((queue, closed)) = self.connections.get(id)
                && queue.try_send(Arc::downgrade(&batch)).is_err()
            {
                closed.cancel();
                self.connections.remove(id);
            }
        }
        self.unsent_bytes += bytes;
        self.unsent.push_back((batch, bytes));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use holdfast_core::znode::EventKind;

    use super::*;
    use holdfast_admission::{Admission, AllowanceKind};

    fn change(feed: &TreeFeed, revision: u64) {
        let event = ZnodeEvent { kind: EventKind::DataChanged, path: "/a".to_owned(), acl: Vec::new() };
        let change =
            Change::Tree { namespace: NamespaceName::default_namespace(), change: TreeChange::Znode(event) };
        feed.push(&mut vec![Event { revision: Revision::new(revision), change }], Revision::new(revision));
    }

    fn prepared(feed: &Arc<TreeFeed>, session: i64) -> TreeWatches {
        let memory = Arc::new(Admission::default()).allowance(None, AllowanceKind::Call);
        let mut watches = TreeWatches::new(feed, (session, Revision::ZERO), memory);
        assert!(watches.prepare("/a", WatchKind::Data));
        watches
    }

    fn next(watches: &mut TreeWatches, up_to: u64) -> Option<u64> {
        watches
            .next(Revision::new(up_to))
            .now_or_never()
            .unwrap()
            .unwrap()
            .map(|(revision, _)| revision.as_u64())
    }

    #[test]
    fn a_watch_fires_for_the_first_change_that_its_read_did_not_see() {
        let feed = TreeFeed::new(Some(NamespaceName::default_namespace()));
        let mut watches = prepared(&feed, 1);
        assert!(watches.next(Revision::new(1)).now_or_never().is_none());
        (1..=3).for_each(|revision| change(&feed, revision));
        assert_eq!(next(&mut watches, 1), None);
        watches.finish("/a", WatchKind::Data, true);
        assert_eq!([1, 3, 3].map(|up_to| next(&mut watches, up_to)), [None, Some(2), None]);
        assert_eq!(feed.counts(), [1, 0]);
    }

    #[test]
    fn a_snapshot_ends_the_connections_and_new_ones_start_after_it() {
        let feed = TreeFeed::new(Some(NamespaceName::default_namespace()));
        let mut old = prepared(&feed, 1);
        feed.replace(Revision::new(9));
        assert!(old.closed.is_cancelled() && old.next(Revision::new(9)).now_or_never().unwrap().is_err());
        let mut new = prepared(&feed, 2);
        assert_eq!(next(&mut new, 9), None);
        new.finish("/a", WatchKind::Data, true);
        (9..=10).for_each(|revision| change(&feed, revision));
        assert_eq!(next(&mut new, 10), Some(10));
    }
}
