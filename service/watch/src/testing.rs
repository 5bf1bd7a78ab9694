//! An in-memory store for stream tests, and an oracle that derives the expected deliveries from the
//! full event history.

use std::sync::Arc;

use holdfast_core::domain::{Change, Command, Event, Fault, LockRef, Machine, MemoryTables, Proposal, View};
use holdfast_core::{LeaderId, LogTime, NodeId, Revision, Term};
use parking_lot::Mutex;

use crate::commit::commits;
use crate::delivery::Delivery;
use crate::history::{
    self, HistoryError, HistoryPage, HistorySource, ListPage, Listing, WatchBounds, WatchTarget,
};
use crate::subject::Subject;

/// The state of one node.
#[derive(Clone)]
pub(crate) struct MemoryStore {
    inner: Arc<Mutex<(Machine, MemoryTables)>>,
}

/// One revision as a reader receives it.
pub(crate) type ReceivedRevision = (Revision, Vec<Change>);

impl MemoryStore {
    pub(crate) fn new() -> Self {
        let tables = MemoryTables::default();
        let machine = Machine::load(&tables).unwrap();
        Self { inner: Arc::new(Mutex::new((machine, tables))) }
    }

    fn with<T>(&self, act: impl FnOnce(&mut Machine, &mut MemoryTables) -> T) -> T {
        let mut inner = self.inner.lock();
        let (machine, tables) = &mut *inner;
        act(machine, tables)
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&View<'_, MemoryTables>) -> Result<T, Fault>) -> T {
        self.with(|_, tables| read(&View::new(tables)).unwrap())
    }

    /// Applies one entry and returns its events.
    pub(crate) fn apply(&self, leader: LeaderId, proposal: &Proposal) -> Vec<Event> {
        self.with(|machine, tables| {
            let mut batch = machine.batch(tables);
            let applied = batch.apply(leader, proposal).unwrap();
            let changes = batch.finish();
            tables.write(changes);
            applied.events
        })
    }

    /// Applies a command at a fixed log time.
    pub(crate) fn run(&self, command: Command) -> Vec<Event> {
        let leader = LeaderId { term: Term(1), node: NodeId::new(1).unwrap() };
        self.apply(
            leader,
            &Proposal {
                level: holdfast_core::domain::FLOOR,
                time: LogTime::from_ms(1),
                replay: None,
                command,
            },
        )
    }

    pub(crate) fn revision(&self) -> Revision {
        self.with(|machine, _| machine.meta().revision)
    }

    pub(crate) fn bounds(&self, subject: &Subject) -> WatchBounds {
        self.read(|view| WatchBounds::of(view, subject))
    }
}

impl HistorySource for MemoryStore {
    fn page(&self, target: &WatchTarget, after: Revision) -> Result<HistoryPage, HistoryError> {
        self.read(|view| history::page(view, target, after))
    }

    fn list(&self, target: &WatchTarget, listing: &Listing) -> Result<ListPage, HistoryError> {
        self.read(|view| history::list(view, target, listing))
    }
}

/// Converts a delivery for comparison with [`expected`].
pub(crate) fn received(delivery: &Delivery) -> ReceivedRevision {
    let changes = delivery.changes().map(|shared| shared.change().clone());
    (delivery.revision(), changes.collect())
}

/// Returns the revisions of `all` that a reader must receive after `after`, and whether the subject
/// ends with them.
pub(crate) fn expected(subject: &Subject, all: &[Event], after: Revision) -> (Vec<ReceivedRevision>, bool) {
    let mut received: Vec<ReceivedRevision> = Vec::new();
    for commit in commits(all.iter().filter(|event| after < event.revision).cloned().collect()) {
        let changes = commit.changes.iter().map(|shared| shared.change());
        let mine: Vec<Change> = changes.clone().filter(|change| is_about(subject, change)).cloned().collect();
        if !mine.is_empty() {
            received.push((commit.revision, mine));
        }
        if changes.clone().any(|change| is_end_of(subject, change)) {
            return (received, true);
        }
    }
    (received, false)
}

/// Restates the matching rules independently of [`Subject`]'s filter.
#[expect(clippy::wildcard_enum_match_arm, reason = "no other change is of a claim")]
fn is_about(subject: &Subject, change: &Change) -> bool {
    let claim = match change {
        Change::ClaimQueued { claim, session, .. } | Change::ClaimGranted { claim, session, .. } => {
            Some((&claim.lock, Some(session)))
        }
        Change::ClaimEnded { claim, session, .. } => Some((&claim.lock, session.as_ref())),
        Change::ClaimDowngraded { claim, .. } | Change::Proclaimed { claim, .. } => Some((&claim.lock, None)),
        _ => None,
    };
    let claim = claim.filter(|(lock, _)| !lock.lock.is_lock_sets());
    match (subject, change) {
        (Subject::Config { namespace, prefixes }, Change::ConfigPut { namespace: of, item }) => {
            let mut prefixes = prefixes.as_slice().iter();
            of == namespace && prefixes.any(|prefix| item.key.as_str().starts_with(prefix.as_str()))
        }
        (Subject::Config { namespace, prefixes }, Change::ConfigDeleted { namespace: of, key, .. }) => {
            let mut prefixes = prefixes.as_slice().iter();
            of == namespace && prefixes.any(|prefix| key.as_str().starts_with(prefix.as_str()))
        }
        (Subject::Session(session), Change::SessionCreated { id, .. } | Change::SessionEnded { id, .. }) => {
            id == session
        }
        (Subject::Lock(lock), _) => claim.is_some_and(|(of, _)| of == lock),
        (Subject::Session(session), _) => claim.is_some_and(|(_, owner)| owner == Some(session)),
        (Subject::Config { .. }, _) => false,
    }
}

fn is_end_of(subject: &Subject, change: &Change) -> bool {
    match (subject, change) {
        (Subject::Config { namespace, .. } | Subject::Lock(LockRef { namespace, .. }), change) => {
            matches!(change, Change::NamespaceDeleted { name } if name == namespace)
        }
        (Subject::Session(session), change) => {
            matches!(change, Change::SessionEnded { id, .. } if id == session)
        }
    }
}
