//! Finds the watchers that a change concerns, so that a write costs nothing for the others.
//!
//! A watcher that has examined all revisions parks. The index examines the later ones in its place, and wakes it at the
//! first that concerns it. Whenever it resumes, it learns up to which revision it has missed nothing.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use holdfast_core::domain::{Change, LockRef};
use holdfast_core::{NamespaceName, Revision, SessionId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::commit::CommittedRevision;
use crate::subject::claim_of;

/// Topics are cut to this length. It bounds the lookups for one change.
const TOPIC_BYTES_MAX: usize = 192;

/// The name of a key, lock or session. A watcher subscribes to all names that start with its topics.
pub(crate) struct Topic(Vec<u8>);

impl Topic {
    fn new(parts: &[&[u8]]) -> Self {
        let mut name = parts.join(&0);
        name.truncate(TOPIC_BYTES_MAX);
        Self(name)
    }

    pub(crate) fn keys(namespace: &NamespaceName, prefix: &[u8]) -> Self {
        Self::new(&[b"k", namespace.as_str().as_bytes(), prefix])
    }

    pub(crate) fn lock(LockRef { namespace, lock }: &LockRef) -> Self {
        Self::new(&[b"l", namespace.as_str().as_bytes(), lock.as_str().as_bytes()])
    }

    pub(crate) fn session(id: &SessionId) -> Self {
        Self::new(&[b"s", id.as_str().as_bytes()])
    }

    /// Returns the topics of a change, or `None` if it may end any watcher.
    fn of(change: &Change) -> Option<[Option<Self>; 2]> {
        Some(match change {
            Change::NamespaceDeleted { .. } | Change::PolicyChanged => return None,
            Change::ConfigPut { namespace, item } => [Some(Self::keys(namespace, item.key.as_bytes())), None],
            Change::ConfigDeleted { namespace, key, .. } => {
                [Some(Self::keys(namespace, key.as_bytes())), None]
            }
            Change::SessionCreated { id, .. } | Change::SessionEnded { id, .. } => {
                [Some(Self::session(id)), None]
            }
            Change::ClaimQueued { .. }
            | Change::ClaimGranted { .. }
            | Change::ClaimEnded { .. }
            | Change::ClaimDowngraded { .. }
            | Change::Proclaimed { .. } => claim_of(change).map_or([None, None], |(claim, session)| {
                [Some(Self::lock(&claim.lock)), session.map(Self::session)]
            }),
            Change::NamespaceCreated { .. }
            | Change::SetQueued { .. }
            | Change::SetGranted { .. }
            | Change::Tree { .. }
            | Change::SessionOwns { .. } => [None, None],
        })
    }
}

/// The woken watchers of one stream.
#[derive(Default)]
pub(crate) struct Wakeups {
    ids: Mutex<Vec<i64>>,
    notify: Notify,
}

impl Wakeups {
    pub(crate) fn take(&self) -> Vec<i64> {
        std::mem::take(&mut self.ids.lock())
    }

    /// Waits until there may be any. Cancel safe.
    pub(crate) async fn wait(&self) {
        self.notify.notified().await;
    }
}

/// A watcher's filter, and the stream to wake.
pub(crate) struct Interest {
    pub(crate) topics: Vec<Topic>,
    /// Decides for a change of one of the topics.
    pub(crate) matches: Box<dyn Fn(&Change) -> bool + Send + Sync>,
    pub(crate) stream: Arc<Wakeups>,
    /// The watcher's id within its stream.
    pub(crate) id: i64,
}

struct Watcher {
    interest: Interest,
    /// `None` while it is parked, and else the revision up to which it has missed nothing.
    clear_to: Mutex<Option<Revision>>,
}

/// The watchers of one node.
#[derive(Default)]
pub(crate) struct WatchIndex {
    /// By the length of the topic, the topic, and a serial number.
    watchers: BTreeMap<usize, HashMap<Vec<u8>, Watchers>>,
    serial: u64,
    /// Every revision up to here has woken the parked watchers that it concerns.
    pub(crate) examined: Revision,
    /// The feed's replacement count at that revision.
    pub(crate) replaced: u64,
}

impl std::fmt::Debug for WatchIndex {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "WatchIndex at {}", self.examined)
    }
}

type Watchers = BTreeMap<u64, Arc<Watcher>>;

/// A watcher's place in the index, until it is dropped.
pub(crate) struct Subscription {
    index: Arc<Mutex<WatchIndex>>,
    serial: u64,
    watcher: Arc<Watcher>,
}

impl WatchIndex {
    /// Wakes the watchers of the next revision, and returns their number.
    pub(crate) fn examine(&mut self, commit: &CommittedRevision) -> usize {
        let mut woken = 0;
        for change in
            commit.changes.iter().map(|shared| shared.change()).take_while(|_| !self.watchers.is_empty())
        {
            let Some(topics) = Topic::of(change) else {
                woken += self.wake_all();
                break;
            };
            for Topic(name) in topics.iter().flatten() {
                let found = self
                    .watchers
                    .range(..=name.len())
                    .filter_map(|(length, topics)| topics.get(&name[..*length]));
                woken += self.wake(found, |interest| (interest.matches)(change));
            }
        }
        self.examined = commit.revision;
        woken
    }

    pub(crate) fn wake_all(&self) -> usize {
        self.wake(self.watchers.values().flat_map(HashMap::values), |_| true)
    }

    fn wake<'w>(
        &self,
        watchers: impl Iterator<Item = &'w Watchers>,
        is_concerned: impl Fn(&Interest) -> bool,
    ) -> usize {
        let mut woken = 0;
        for Watcher { interest, clear_to } in watchers.flat_map(BTreeMap::values).map(Arc::as_ref) {
            let mut clear_to = clear_to.lock();
            if clear_to.is_none() && is_concerned(interest) {
                *clear_to = Some(self.examined);
                interest.stream.ids.lock().push(interest.id);
                interest.stream.notify.notify_one();
                woken += 1;
            }
        }
        woken
    }
}

impl Subscription {
    /// Adds a watcher that is not parked.
    pub(crate) fn new(shared: &Arc<Mutex<WatchIndex>>, interest: Interest) -> Self {
        let watcher = Arc::new(Watcher { interest, clear_to: Mutex::new(Some(Revision::ZERO)) });
        let mut index = shared.lock();
        index.serial += 1;
        let serial = index.serial;
        for Topic(name) in &watcher.interest.topics {
            index
                .watchers
                .entry(name.len())
                .or_default()
                .entry(name.clone())
                .or_default()
                .insert(serial, Arc::clone(&watcher));
        }
        Self { index: Arc::clone(shared), serial, watcher }
    }

    /// Parks a watcher that has examined all up to `cursor`. Returns `false` if it must read on instead.
    pub(crate) fn park(&self, cursor: Revision, replaced: u64) -> bool {
        let index = self.index.lock();
        let is_current = index.examined <= cursor && index.replaced <= replaced;
        if is_current {
            *self.watcher.clear_to.lock() = None;
        }
        is_current
    }

    /// Ends the parking, if any, and moves the cursor past the revisions that did not concern the watcher.
    pub(crate) fn resume(&self, cursor: &mut Revision) {
        let woken_at = *self.watcher.clear_to.lock();
        let clear_to = woken_at.unwrap_or_else(|| {
            let index = self.index.lock();
            *self.watcher.clear_to.lock().get_or_insert(index.examined)
        });
        *cursor = clear_to.max(*cursor);
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut index = self.index.lock();
        for Topic(name) in &self.watcher.interest.topics {
            let Some(topics) = index.watchers.get_mut(&name.len()) else { continue };
            if topics
                .get_mut(name)
                .is_some_and(|watchers| watchers.remove(&self.serial).is_some() && watchers.is_empty())
            {
                topics.remove(name);
            }
            if topics.is_empty() {
                index.watchers.remove(&name.len());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::ConfigKey;
    use holdfast_core::domain::Event;

    use super::*;
    use crate::Feed;

    #[test]
    fn a_change_wakes_only_its_watchers_and_the_others_skip_it() {
        let feed = Feed::new(Revision::ZERO);
        let stream = Arc::<Wakeups>::default();
        let namespace = NamespaceName::default_namespace();
        let subscribe = |(id, prefix): (i64, &str)| {
            let topics = vec![Topic::keys(&namespace, prefix.as_bytes())];
            feed.subscribe(Interest { topics, matches: Box::new(|_| true), stream: Arc::clone(&stream), id })
        };
        let watchers = [(0, "a/"), (1, "a/b"), (2, "a/bc"), (3, "b")].map(subscribe);
        assert!(watchers.iter().all(|watcher| watcher.park(Revision::ZERO, 0)));
        for (revision, key) in (1..).map(Revision::new).zip(["c", "a/x", "a/b", "a"]) {
            let change = Change::ConfigDeleted {
                namespace: namespace.clone(),
                key: ConfigKey::new(key).unwrap(),
                expired: false,
            };
            feed.push(vec![Event { revision, change }], revision);
        }
        assert_eq!((feed.wake_concerned(), stream.take()), (2, vec![0, 1]));
        let mut cursors = [Revision::ZERO; 4];
        watchers.iter().zip(&mut cursors).for_each(|(watcher, cursor)| watcher.resume(cursor));
        assert_eq!(cursors.map(Revision::as_u64), [1, 2, 4, 4]);
        assert!(!watchers[0].park(cursors[0], 0));
        let index = Arc::clone(&watchers[0].index);
        drop(watchers);
        assert!(index.lock().watchers.is_empty());
    }
}
