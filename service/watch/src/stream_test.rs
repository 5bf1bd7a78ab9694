//! Tests streams against random histories, ring sizes and readers, and then each rule of a single
//! stream.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use holdfast_core::domain::{
    BatchValue, Change, Command, ConfigItem, ConfigQuery, DeleteConfig, Event, HistoryCommand, LockRef,
    Precondition, PutConfig, Settings, Trim, WriteBatch,
};
use holdfast_core::testing::{KEYS, LOCKS, NAMESPACES, Profile, Random, SESSIONS, history_of};
use holdfast_core::{ConfigKey, LockName, NamespaceName, Revision, SessionId};
use holdfast_runtime::drain::{Drain, DrainControl, DrainStage, drain};

use crate::counters::{EndKind, FrameKind};
use crate::feed::{Feed, RingLimits};
use crate::history::{Listing, WatchTarget};
use crate::stream::{InitialFrame, StreamLimits, StreamStart, WatchEndReason, WatchFrame, WatchStream};
use crate::subject::{Prefixes, Subject};
use crate::testing::{MemoryStore, ReceivedRevision, expected, received};

/// Entries of a random history.
const ENTRIES: usize = 400;
/// Number of random histories.
const SEEDS: u64 = 60;
/// Maximum number of concurrent readers.
const READERS: usize = 8;

/// A notification from the state machine to the feed. They arrive in order, with a delay.
enum FeedUpdate {
    Applied(Vec<Event>, Revision),
    Replaced,
}

/// A reader that resumes from its last position whenever its stream ends.
struct ModelWatcher {
    subject: Subject,
    stream: WatchStream<MemoryStore>,
    /// The reader must receive all changes after this revision.
    since: Revision,
    received: Vec<ReceivedRevision>,
    /// The id of its last event.
    last: Revision,
    /// The reader's copy of the config items, if it started with a listing.
    items: Option<BTreeMap<ConfigKey, (Revision, Bytes)>>,
    is_listed: bool,
    is_over: bool,
}

/// One node with its readers.
struct Simulation {
    random: Random,
    store: MemoryStore,
    feed: Feed,
    drain: Drain,
    _control: DrainControl,
    limits: StreamLimits,
    all: Vec<Event>,
    notices: VecDeque<FeedUpdate>,
    readers: Vec<ModelWatcher>,
    cases: CaseCounts,
}

/// Counts the cases that the histories produced. The test proves nothing about a case that never
/// occurred.
#[derive(Debug, Default)]
struct CaseCounts {
    pages: u64,
    changes: u64,
    compacted: usize,
    gone: usize,
    over: usize,
    replaced: usize,
    lists: usize,
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn every_reader_receives_every_change_once_and_in_order_in_random_histories() {
    let mut cases = CaseCounts::default();
    for seed in 0..SEEDS {
        let simulation = Simulation::new(seed, std::mem::take(&mut cases));
        cases = simulation.run(seed).await;
    }
    let CaseCounts { pages, changes, compacted, gone, over, replaced, lists } = cases;
    assert!(pages > 1_000 && changes > 1_000, "{cases:?}");
    assert!(compacted > 20 && gone > 20 && over > 20, "{cases:?}");
    assert!(replaced > 100 && lists > 50, "{cases:?}");
}

impl Simulation {
    fn new(seed: u64, cases: CaseCounts) -> Self {
        let mut random = Random::new(seed ^ 0x77a7);
        let ring = RingLimits { commits_max: 1 + random.index(12), bytes_max: usize::MAX };
        let (control, drain) = drain();
        let limits = StreamLimits {
            // A reader at the head gets a progress frame immediately.
            progress_period: Duration::ZERO,
            batch_bytes: 1 + 300 * random.index(6),
        };
        Self {
            random,
            store: MemoryStore::new(),
            feed: Feed::with_limits(Revision::ZERO, ring),
            drain,
            _control: control,
            limits,
            all: Vec::new(),
            notices: VecDeque::new(),
            readers: Vec::new(),
            cases,
        }
    }

    async fn run(mut self, seed: u64) -> CaseCounts {
        // Some profiles have a retention that readers fall behind, and others do not.
        let profile = Profile::of_seed(seed);
        for (leader, proposal) in history_of(&profile, seed, ENTRIES) {
            let events = self.store.apply(leader, &proposal);
            self.record_events(events);
            while self.random.percent(70) {
                self.step().await;
            }
        }
        while let Some(notice) = self.notices.pop_front() {
            self.notify(notice);
        }
        for at in 0..self.readers.len() {
            self.read_to_the_end(at).await;
        }
        let counters = self.feed.counters();
        self.cases.pages += counters.pages();
        self.cases.changes += counters.frames(FrameKind::Change);
        let ended = |kind| usize::try_from(counters.ends(kind)).unwrap();
        self.cases.compacted += ended(EndKind::Compacted);
        self.cases
    }

    fn record_events(&mut self, events: Vec<Event>) {
        self.all.extend(events.iter().cloned());
        // The state jumps ahead without events, as when a snapshot is installed.
        if self.random.percent(2) {
            self.notices.push_back(FeedUpdate::Replaced);
        } else if !events.is_empty() {
            let jumped = matches!(self.notices.back(), Some(FeedUpdate::Replaced)) && self.random.percent(50);
            if !jumped {
                self.notices.push_back(FeedUpdate::Applied(events, self.store.revision()));
            }
        }
    }

    fn notify(&mut self, notice: FeedUpdate) {
        match notice {
            FeedUpdate::Applied(events, revision) => self.feed.push(events, revision),
            FeedUpdate::Replaced => {
                self.cases.replaced += 1;
                // Updates for revisions that this state already contains arrive afterwards.
                self.feed.replace(self.store.revision());
            }
        }
        self.feed.wake_concerned();
    }

    async fn step(&mut self) {
        match self.random.below(10) {
            0..4 => {
                if let Some(notice) = self.notices.pop_front() {
                    self.notify(notice);
                }
            }
            4 if self.readers.len() < READERS => self.open(),
            _ => {
                if self.readers.is_empty() {
                    return;
                }
                let at = self.random.index(self.readers.len());
                if self.random.percent(5) {
                    self.resume(at);
                }
                for _ in 0..1 + self.random.below(3) {
                    self.pull(at).await;
                }
            }
        }
    }

    fn subject(&mut self) -> Subject {
        let random = &mut self.random;
        let namespace = NamespaceName::new(*random.pick(&NAMESPACES).unwrap()).unwrap();
        match random.below(4) {
            0 => Subject::Config { namespace, prefixes: Prefixes::new(Vec::new()) },
            1 => {
                let prefixes = (0..1 + random.below(2)).map(|_| (*random.pick(&KEYS).unwrap()).to_owned());
                Subject::Config { namespace, prefixes: Prefixes::new(prefixes.collect()) }
            }
            2 => {
                let lock = LockName::new(*random.pick(&LOCKS).unwrap()).unwrap();
                Subject::Lock(LockRef { namespace, lock })
            }
            _ => Subject::Session(SessionId::new(*random.pick(&SESSIONS).unwrap()).unwrap()),
        }
    }

    /// Opens a stream at a retained revision, or with a listing.
    fn open(&mut self) {
        let subject = self.subject();
        let bounds = self.store.bounds(&subject);
        let Some(created) = bounds.created else { return };
        let target = WatchTarget { subject: subject.clone(), history: bounds.history, created };
        let is_config = matches!(subject, Subject::Config { .. });
        let listed = is_config && self.random.percent(40);
        let oldest = bounds.oldest.as_u64() - 1;
        let kept = bounds.revision.as_u64() + 1 - oldest;
        let after = match listed {
            true => bounds.revision,
            false => Revision::new(oldest + self.random.below(kept)),
        };
        let first = if listed { InitialFrame::Listing(Listing::at(after)) } else { InitialFrame::Cursor };
        let stream = self.stream(StreamStart { target, after, first });
        self.readers.push(ModelWatcher {
            subject,
            stream,
            since: after,
            received: Vec::new(),
            last: after,
            items: listed.then(BTreeMap::new),
            is_listed: !listed,
            is_over: false,
        });
    }

    fn stream(&self, start: StreamStart) -> WatchStream<MemoryStore> {
        let permit = self.feed.admit(usize::MAX).unwrap();
        WatchStream::with_limits(
            &self.feed,
            permit,
            self.store.clone(),
            self.drain.clone(),
            start,
            self.limits,
        )
    }

    /// Resumes on a new stream after the last event, like a client that lost its connection.
    fn resume(&mut self, at: usize) {
        let reader = &self.readers[at];
        let mut received = reader.received.iter().flat_map(|(_, changes)| changes);
        // A reader does not resume after its session ended: a later session with that id is a
        // different one.
        let ended = received.any(|change| match (&reader.subject, change) {
            (Subject::Session(session), Change::SessionEnded { id, .. }) => id == session,
            (_, _) => false,
        });
        if reader.is_over || !reader.is_listed || ended {
            return;
        }
        let subject = reader.subject.clone();
        let last = reader.last;
        self.reopen(at, subject, last);
    }

    fn reopen(&mut self, at: usize, subject: Subject, after: Revision) {
        let bounds = self.store.bounds(&subject);
        let kept = bounds.created.is_some() && bounds.oldest <= after.next();
        let Some(created) = bounds.created.filter(|_| kept) else {
            self.readers[at].is_over = true;
            return;
        };
        let target = WatchTarget { subject, history: bounds.history, created };
        let stream = self.stream(StreamStart { target, after, first: InitialFrame::Cursor });
        self.readers[at].stream = stream;
    }

    async fn pull(&mut self, at: usize) {
        let reader = &mut self.readers[at];
        if reader.is_over {
            return;
        }
        match reader.stream.next().await {
            Some(WatchFrame::State { revision, items, more }) => {
                assert_eq!(revision, reader.since);
                let listed = reader.items.as_mut().expect("only who asked for the state is told it");
                for item in items {
                    assert!(item.mod_revision <= revision, "an item from after the state");
                    let twice = listed.insert(item.key, (item.mod_revision, item.value.unwrap()));
                    assert!(twice.is_none(), "a key is listed twice");
                }
                reader.is_listed = !more;
                self.cases.lists += usize::from(!more);
            }
            Some(WatchFrame::Change(delivery)) => {
                assert!(reader.is_listed, "a change before the state is complete");
                let received = received(&delivery);
                reader.last = received.0;
                reader.apply(&received);
                reader.received.push(received);
                self.check_prefix(at);
            }
            Some(WatchFrame::Progress(revision)) => {
                assert!(reader.last <= revision, "progress goes back");
                reader.last = revision;
                self.check_complete(at, revision);
            }
            Some(WatchFrame::End { reason, .. }) => self.ended(at, &reason),
            None => {
                self.cases.over += 1;
                let reader = &mut self.readers[at];
                reader.is_over = true;
                let (all, over) = expected(&reader.subject, &self.all, reader.since);
                assert!(over, "a stream ended and its session lives");
                assert_eq!(reader.received, all);
            }
        }
    }

    /// Checks that the received revisions are a prefix of the expected ones.
    fn check_prefix(&self, at: usize) {
        let reader = &self.readers[at];
        let (all, _) = expected(&reader.subject, &self.all, reader.since);
        let so_far = all.get(..reader.received.len());
        assert_eq!(Some(reader.received.as_slice()), so_far, "{:?} since {}", reader.subject, reader.since);
    }

    /// Checks that no change up to `revision` is missing.
    fn check_complete(&self, at: usize, revision: Revision) {
        let reader = &self.readers[at];
        let (mut all, _) = expected(&reader.subject, &self.all, reader.since);
        all.retain(|(of, _)| *of <= revision);
        assert_eq!(reader.received, all, "{:?} since {} up to {revision}", reader.subject, reader.since);
    }

    fn ended(&mut self, at: usize, reason: &WatchEndReason) {
        let reader = &mut self.readers[at];
        match reason {
            WatchEndReason::NamespaceGone => {
                self.cases.gone += 1;
                reader.is_over = true;
                if reader.is_listed {
                    let (all, over) = expected(&reader.subject, &self.all, reader.since);
                    assert!(over, "the namespace was not deleted");
                    assert_eq!(reader.received, all);
                }
            }
            WatchEndReason::Compacted { oldest } => {
                reader.is_over = true;
                if reader.is_listed {
                    assert!(reader.last.next() < *oldest, "{oldest} is compacted, not {}", reader.last);
                }
            }
            WatchEndReason::SlowReader
            | WatchEndReason::ShuttingDown
            | WatchEndReason::Isolated
            | WatchEndReason::Retired
            | WatchEndReason::HistoryChanged
            | WatchEndReason::Failed { .. }
            | WatchEndReason::Denied(_) => {
                panic!("{reason:?} did not happen")
            }
        }
    }

    async fn read_to_the_end(&mut self, at: usize) {
        let newest = self.store.revision();
        while !self.readers[at].is_over && (self.readers[at].last < newest || !self.readers[at].is_listed) {
            self.pull(at).await;
        }
        let reader = &self.readers[at];
        if let (false, Some(items), Subject::Config { namespace, prefixes }) =
            (reader.is_over, &reader.items, &reader.subject)
        {
            let mut present = BTreeMap::new();
            for prefix in prefixes.as_slice() {
                let query =
                    ConfigQuery { namespace, prefix, after: None, limit: 1_000, at: None, with_values: true };
                let page = self.store.read(|view| view.config_list(&query));
                let items = page.items.into_iter();
                present.extend(items.map(|item| (item.key, (item.mod_revision, item.value.unwrap()))));
            }
            assert_eq!(*items, present, "the state and the changes after it do not give the state now");
        }
    }
}

impl ModelWatcher {
    #[expect(clippy::wildcard_enum_match_arm, reason = "every other change is a failure")]
    fn apply(&mut self, (revision, changes): &ReceivedRevision) {
        let Some(items) = &mut self.items else { return };
        for change in changes {
            match change {
                Change::ConfigPut { item, .. } => {
                    assert_eq!(item.mod_revision, *revision);
                    items.insert(item.key.clone(), (*revision, item.value.clone()));
                }
                Change::ConfigDeleted { key, .. } => {
                    assert!(items.remove(key).is_some(), "{key} is deleted and was not there");
                }
                other => panic!("{other:?} in a watch of config"),
            }
        }
    }
}

// === the rules of one stream ===

/// A node for tests that write config keys.
struct WatchFixture {
    store: MemoryStore,
    feed: Feed,
    control: DrainControl,
    drain: Drain,
}

impl WatchFixture {
    fn new() -> Self {
        let (control, drain) = drain();
        let store = MemoryStore::new();
        let found =
            Command::Found { cluster_id: "c".to_owned(), history_id: 7, settings: Settings::default() };
        store.run(found);
        Self { feed: Feed::new(store.revision()), store, control, drain }
    }

    fn key(name: &str) -> ConfigKey {
        ConfigKey::new(name).unwrap()
    }

    fn put(&self, key: &str, bytes: usize) -> (Vec<Event>, Revision) {
        let put = PutConfig {
            namespace: NamespaceName::default_namespace(),
            key: Self::key(key),
            value: Bytes::from(vec![b'x'; bytes]),
            content_type: "text/plain".to_owned(),
            session: None,
            managed_by: String::new(),
            precondition: Precondition::None,
            guard: None,
        };
        (self.store.run(Command::PutConfig(put)), self.store.revision())
    }

    /// Writes a key and pushes the events to the feed.
    fn write(&self, key: &str, bytes: usize) -> u64 {
        let (events, revision) = self.put(key, bytes);
        self.feed.push(events, revision);
        self.feed.wake_concerned();
        revision.as_u64()
    }

    fn watch(&self, prefix: &str, limits: StreamLimits) -> WatchStream<MemoryStore> {
        self.open(Prefixes::new(vec![prefix.to_owned()]), InitialFrame::Changes, limits)
    }

    fn open(
        &self,
        prefixes: Prefixes,
        first: InitialFrame,
        limits: StreamLimits,
    ) -> WatchStream<MemoryStore> {
        let subject = Subject::Config { namespace: NamespaceName::default_namespace(), prefixes };
        let bounds = self.store.bounds(&subject);
        let target = WatchTarget { subject, history: 7, created: bounds.created.unwrap() };
        let start = StreamStart { target, after: bounds.revision, first };
        let permit = self.feed.admit(usize::MAX).unwrap();
        WatchStream::with_limits(&self.feed, permit, self.store.clone(), self.drain.clone(), start, limits)
    }
}

async fn next_change(stream: &mut WatchStream<MemoryStore>) -> u64 {
    match stream.next().await {
        Some(WatchFrame::Change(delivery)) => delivery.revision().as_u64(),
        other => panic!("{other:?} is no change"),
    }
}

/// Advances a stream to the head, where it waits.
fn wait_at_head(stream: &mut WatchStream<MemoryStore>) {
    assert!(stream.next().now_or_never().is_none(), "there is nothing to tell");
}

#[tokio::test]
async fn a_reader_that_misses_many_or_large_revisions_catches_up() {
    let node = WatchFixture::new();
    let mut stream = node.watch("", StreamLimits::default());
    for (writes, bytes) in [(5_000, 1), (3, 1 << 20)] {
        wait_at_head(&mut stream);
        let missed: Vec<u64> = (0..writes).map(|_| node.write("a", bytes)).collect();
        for revision in missed {
            assert_eq!(next_change(&mut stream).await, revision);
        }
    }
    wait_at_head(&mut stream);
}

#[tokio::test]
async fn changes_of_other_keys_are_passed_over() {
    let node = WatchFixture::new();
    let mut stream = node.watch("b", StreamLimits::default());
    wait_at_head(&mut stream);
    for _ in 0..3_000 {
        node.write("a", 1);
    }
    let mine = node.write("b", 1);
    assert_eq!(next_change(&mut stream).await, mine);
    wait_at_head(&mut stream);
}

#[tokio::test]
async fn a_stream_that_read_the_state_ahead_of_the_ring_delivers_no_duplicates() {
    let node = WatchFixture::new();
    let mut stream = node.watch("", StreamLimits::default());
    wait_at_head(&mut stream);
    let (early, early_at) = node.put("a", 1);
    let (late, late_at) = node.put("b", 1);
    // The state has both writes. The ring is cleared, and receives their events only afterwards.
    node.feed.replace(early_at);
    node.feed.wake_concerned();
    assert_eq!(next_change(&mut stream).await, early_at.as_u64());
    assert_eq!(next_change(&mut stream).await, late_at.as_u64());
    node.feed.push(early, early_at);
    node.feed.push(late, late_at);
    node.feed.wake_concerned();
    wait_at_head(&mut stream);
    let next = node.write("a", 1);
    assert_eq!(next_change(&mut stream).await, next);
}

#[tokio::test]
async fn a_stream_that_falls_behind_the_retained_history_ends_as_compacted() {
    let node = WatchFixture::new();
    let mut stream = node.watch("a", StreamLimits::default());
    for _ in 0..3 {
        node.put("a", 1);
    }
    let last_put = node.store.revision();
    let keys = [(WatchFixture::key("a"), last_put)].into();
    let trim = Trim { namespace: NamespaceName::default_namespace(), keys, keep: 1, generation: 0 };
    node.store.run(Command::History(HistoryCommand::Trim(trim)));
    node.feed.replace(node.store.revision());
    let end = stream.next().await;
    let Some(WatchFrame::End { reason: WatchEndReason::Compacted { oldest }, resume: None }) = end else {
        panic!("{end:?}")
    };
    // The trim takes an empty revision, so that the newest one can be watched.
    assert_eq!([oldest, node.store.revision()], [last_put.next(); 2]);
}

#[tokio::test]
async fn shutdown_ends_a_stream_with_a_resume_position() {
    let node = WatchFixture::new();
    let mut stream = node.watch("", StreamLimits::default());
    let first = node.write("a", 1);
    node.write("a", 1);
    assert_eq!(next_change(&mut stream).await, first);
    node.control.advance(DrainStage::Closing);
    let end = stream.next().await;
    let Some(WatchFrame::End { reason: WatchEndReason::ShuttingDown, resume: Some(resume) }) = end else {
        panic!("{end:?}")
    };
    assert_eq!(resume.as_u64(), first);
    assert!(stream.next().await.is_none());
}

#[tokio::test]
async fn an_isolated_node_delivers_what_it_has_and_ends_with_a_resume_position() {
    let node = WatchFixture::new();
    let mut stream = node.watch("", StreamLimits::default());
    let written = node.write("a", 1);
    node.control.publish(holdfast_runtime::serving::Serving::Isolated);
    assert_eq!(next_change(&mut stream).await, written);
    let end = stream.next().await;
    let Some(WatchFrame::End { reason: WatchEndReason::Isolated, resume: Some(resume) }) = end else {
        panic!("{end:?}")
    };
    assert_eq!(resume.as_u64(), written);
    assert!(stream.next().await.is_none());
}

#[tokio::test]
async fn an_idle_stream_reports_progress() {
    let node = WatchFixture::new();
    let limits = StreamLimits { progress_period: Duration::from_millis(1), ..StreamLimits::default() };
    let mut stream = node.watch("b", limits);
    let passed = node.write("a", 1);
    let frame = stream.next().await;
    assert!(
        matches!(frame, Some(WatchFrame::Progress(revision)) if revision.as_u64() == passed),
        "{frame:?}"
    );
}

#[tokio::test]
async fn changes_of_one_revision_are_delivered_together_in_key_order() {
    let node = WatchFixture::new();
    let mut stream = node.watch("", StreamLimits::default());
    let op = |key: &str| holdfast_core::domain::TxnOp::Put {
        key: WatchFixture::key(key),
        value: Bytes::new(),
        content_type: String::new(),
        session: None,
        managed_by: String::new(),
    };
    let txn = holdfast_core::domain::Txn {
        namespace: NamespaceName::default_namespace(),
        guard: None,
        compare: Vec::new(),
        success: vec![op("b"), op("a"), op("a/b")],
        failure: Vec::new(),
    };
    let events = node.store.run(Command::Txn(txn));
    node.feed.push(events, node.store.revision());
    let frame = stream.next().await;
    let Some(WatchFrame::Change(delivery)) = frame else { panic!("{frame:?}") };
    let keys: Vec<String> = received(&delivery).1.iter().map(key_of).collect();
    assert_eq!(keys, ["a", "a/b", "b"]);
    let delete = DeleteConfig {
        namespace: NamespaceName::default_namespace(),
        key: WatchFixture::key("a"),
        precondition: Precondition::None,
        guard: None,
    };
    let events = node.store.run(Command::DeleteConfig(delete));
    node.feed.push(events, node.store.revision());
    assert_eq!(next_change(&mut stream).await, node.store.revision().as_u64());
}

#[expect(clippy::wildcard_enum_match_arm, reason = "every other change is a failure")]
fn key_of(change: &Change) -> String {
    match change {
        Change::ConfigPut { item: ConfigItem { key, .. }, .. } | Change::ConfigDeleted { key, .. } => {
            key.as_str().to_owned()
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_revision_with_thousands_of_changes_is_one_frame_from_the_ring_and_from_the_state() {
    let node = WatchFixture::new();
    let new =
        BatchValue { value: vec![b'x'; 600].into(), content_type: String::new(), managed_by: String::new() };
    let batch = WriteBatch {
        namespace: NamespaceName::default_namespace(),
        changes: (0..3_000).map(|at| (WatchFixture::key(&format!("a/{at}")), Some(new.clone()))).collect(),
        prefix: String::new(),
        prune: false,
        unchanged_since: None,
        guard: None,
    };
    let limits = StreamLimits::default();
    let [mut live, mut behind] = [(); 2].map(|()| node.watch("a/", limits));
    wait_at_head(&mut live);
    node.feed.push(node.store.run(Command::WriteBatch(batch)), node.store.revision());
    let next = node.write("a/next", 1);
    let mut deliveries = Vec::new();
    for stream in [&mut live, &mut behind] {
        let Some(WatchFrame::Change(delivery)) = stream.next().await else { panic!("no change") };
        deliveries.push(received(&delivery));
        assert_eq!(next_change(stream).await, next);
        // This empties the ring.
        node.feed.replace(node.store.revision());
    }
    assert!(deliveries[0].1.len() == 3_000 && deliveries[0] == deliveries[1]);
}

#[tokio::test]
async fn a_watch_of_one_key_gets_no_longer_key_that_starts_with_it() {
    let node = WatchFixture::new();
    for key in ["a", "a/b", "ab/c"] {
        node.write(key, 1);
    }
    for (key, listed) in [("a", 1), ("ab", 0)] {
        let first = InitialFrame::Listing(Listing::at(node.store.revision()));
        let mut stream = node.open(Prefixes::exact(WatchFixture::key(key)), first, StreamLimits::default());
        let state = stream.next().await;
        assert!(
            matches!(&state, Some(WatchFrame::State { items, more: false, .. }) if items.len() == listed),
            "{state:?}"
        );
        node.write(&format!("{key}/d"), 1);
        let own = node.write(key, 1);
        assert_eq!(next_change(&mut stream).await, own);
    }
}
