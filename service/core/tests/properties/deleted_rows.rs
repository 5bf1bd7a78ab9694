//! Deleted rows do not slow down later entries. A database keeps a deletion marker for a while, and
//! every scan has to skip the markers in its range. Here they are kept forever and counted as
//! reads, so a history of thousands of entries shows whether the cost of an entry grows.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use holdfast_core::domain::{
    Acquire, Changes, ClaimOwner, ClaimRef, Command, Expire, Fault, HistoryCommand, IfHeld, LEVEL, LockMode,
    LockRef, Machine, Precondition, Proposal, PutConfig, ReplayKey, Row, SessionRef, SessionSpec, Settings,
    Success, Table, Tables, Trim, View,
};
use holdfast_core::{
    ClaimId, ConfigKey, LeaderId, LockName, LogTime, NamespaceName, NodeId, SessionId, Term,
};

/// Rounds of each history: thousands of hand-overs.
const ROUNDS: u64 = 4_000;

/// The rows of a table; none for a deleted one.
type Marked = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Tables that keep all deletion markers.
#[derive(Debug, Default)]
struct MarkerTables {
    tables: BTreeMap<Table, Marked>,
    /// Rows that were read or passed, deleted ones included.
    passed: Cell<u64>,
}

impl MarkerTables {
    fn write(&mut self, changes: Changes) {
        for ((table, key), value) in changes {
            self.tables.entry(table).or_default().insert(key, value);
        }
    }

    fn collect<'r>(
        &self,
        rows: impl Iterator<Item = (&'r Vec<u8>, &'r Option<Vec<u8>>)>,
        limit: usize,
    ) -> Vec<Row> {
        let live = rows.inspect(|_| self.passed.set(self.passed.get() + 1));
        let live = live.filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        live.take(limit).collect()
    }
}

fn is_empty(from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    match (from, to) {
        (Bound::Included(from), Bound::Included(to)) => to < from,
        (Bound::Included(from) | Bound::Excluded(from), Bound::Included(to) | Bound::Excluded(to)) => {
            to <= from
        }
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
    }
}

impl Tables for MarkerTables {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.passed.set(self.passed.get() + 1);
        Ok(self.tables.get(&table).and_then(|rows| rows.get(key)).cloned().flatten())
    }

    fn range(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault> {
        Ok(match self.tables.get(&table) {
            Some(rows) if !is_empty(from, to) => self.collect(rows.range::<[u8], _>((from, to)), limit),
            Some(_) | None => Vec::new(),
        })
    }

    fn range_back(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault> {
        Ok(match self.tables.get(&table) {
            Some(rows) if !is_empty(from, to) => self.collect(rows.range::<[u8], _>((from, to)).rev(), limit),
            Some(_) | None => Vec::new(),
        })
    }
}

/// A store whose entries come a millisecond after another.
struct CostStore {
    tables: MarkerTables,
    machine: Machine,
    now_ms: u64,
    /// The cost of this round's entries: rows read or skipped, and rows written.
    cost: u64,
}

fn leader() -> LeaderId {
    LeaderId { term: Term(1), node: NodeId::new(1).expect("1 is a node id") }
}

impl CostStore {
    fn founded(settings: Settings) -> Self {
        let tables = MarkerTables::default();
        let machine = Machine::load(&tables).expect("empty tables are sound");
        let mut store = Self { tables, machine, now_ms: 0, cost: 0 };
        let found = Command::Found { cluster_id: "leftovers".to_owned(), history_id: 1, settings };
        let _ = store.apply(found);
        store
    }

    fn apply(&mut self, command: Command) -> Success {
        self.apply_keyed(command, None)
    }

    fn apply_keyed(&mut self, command: Command, replay: Option<ReplayKey>) -> Success {
        self.now_ms += 1;
        self.tables.passed.set(0);
        let proposal = Proposal { level: LEVEL, time: LogTime::from_ms(self.now_ms), replay, command };
        let mut batch = self.machine.batch(&self.tables);
        let applied = batch.apply(leader(), &proposal).expect("sound tables");
        let changes = batch.finish();
        self.cost += self.tables.passed.get() + changes.len() as u64;
        self.tables.write(changes);
        applied.outcome.unwrap_or_else(|refusal| panic!("{:?}: {refusal:?}", proposal.command))
    }

    fn view(&self) -> View<'_, MarkerTables> {
        View::new(&self.tables)
    }

    /// Runs many rounds and compares the cost of the last quarter with that of the second.
    fn assert_steady(mut self, mut round: impl FnMut(&mut Self, u64)) {
        let mut costs = Vec::new();
        for number in 0..ROUNDS {
            self.cost = 0;
            round(&mut self, number);
            costs.push(self.cost);
        }
        let quarter = costs.len() / 4;
        let early = &costs[quarter..2 * quarter];
        let late = &costs[3 * quarter..];
        let sums = (early.iter().sum::<u64>(), late.iter().sum::<u64>());
        let most = (early.iter().max(), late.iter().max());
        assert!(
            sums.1 <= sums.0 + sums.0 / 100 && most.1 <= most.0,
            "work grows: {sums:?} in all, {most:?} at most"
        );
    }
}

/// Settings with short retentions, so that every round also deletes old rows.
fn short_retention() -> Settings {
    Settings {
        tombstone_ms: 300,
        tombstone_ms_min: 100,
        session_tombstones_max: 8,
        replay_ms: 200,
        history_versions: 3,
        history_ms: 200,
        events_max: 300,
        events_ms: 500,
        ..Settings::default()
    }
}

fn session(number: u64) -> SessionId {
    SessionId::new(format!("s{number}")).expect("a valid id")
}

fn create_session(number: u64, lock_delay_ms: u64) -> Command {
    let spec = SessionSpec { ttl_ms: 1_000, name: String::new(), labels: BTreeMap::new(), lock_delay_ms };
    Command::CreateSession { id: session(number), spec }
}

fn claim(lock: &str, number: u64) -> ClaimRef {
    let lock = LockName::new(lock).expect("a valid name");
    let claim = ClaimId::new(format!("c{number}")).expect("a valid id");
    ClaimRef { lock: LockRef { namespace: NamespaceName::default_namespace(), lock }, claim }
}

fn acquire(claim: ClaimRef, session_number: u64, mode: LockMode) -> Command {
    let if_held = IfHeld::Queue { wait_ms: 1_000, keep_waiting: false };
    let owner = ClaimOwner::Session(session(session_number));
    Command::Acquire(Acquire { claim, owner, mode, if_held, label: String::new() })
}

fn release(claim: ClaimRef) -> Command {
    Command::Release { claim }
}

/// Passes one lock from claim to claim. The previous holder queues again.
fn hand_over(waiters: u64) {
    let mut store = CostStore::founded(short_retention());
    let mut queue = VecDeque::new();
    for number in 0..=waiters {
        let _ = store.apply(create_session(number, 0));
        let _ = store.apply(acquire(claim("hot", number), number, LockMode::Exclusive));
        queue.push_back((claim("hot", number), number));
    }
    store.assert_steady(|store, round| {
        let (holder, session) = queue.pop_front().expect("somebody holds");
        let _ = store.apply(release(holder));
        let again = claim("hot", waiters + 1 + round);
        let _ = store.apply(acquire(again.clone(), session, LockMode::Exclusive));
        queue.push_back((again, session));
    });
}

#[test]
fn a_hand_over_to_the_only_waiter_costs_the_same_for_ever() {
    hand_over(1);
}

#[test]
fn a_hand_over_before_16_waiters_costs_the_same_for_ever() {
    hand_over(16);
}

#[test]
fn a_hand_over_before_100_waiters_costs_the_same_for_ever() {
    hand_over(100);
}

#[test]
fn shared_holders_that_come_and_go_cost_the_same_for_ever() {
    let mut store = CostStore::founded(short_retention());
    let mut holders = VecDeque::new();
    for number in 0..100 {
        let _ = store.apply(create_session(number, 0));
        let _ = store.apply(acquire(claim("hot", number), number, LockMode::Shared));
        holders.push_back((claim("hot", number), number));
    }
    store.assert_steady(|store, round| {
        // Not always the oldest one.
        let (holder, session) = holders.remove(usize::from(round % 3 == 0) * 40).expect("many hold");
        let _ = store.apply(release(holder));
        let again = claim("hot", 100 + round);
        let _ = store.apply(acquire(again.clone(), session, LockMode::Shared));
        holders.push_back((again, session));
    });
}

/// Queues for a held lock and leaves again. The queue never advances, and each time the deadlock
/// check reads the whole session.
fn wait_in_vain(store: &mut CostStore, number: u64, session: u64) {
    let wait = claim("held", number);
    let _ = store.apply(acquire(wait.clone(), session, LockMode::Exclusive));
    let _ = store.apply(release(wait));
}

#[test]
#[ignore = "the long form of the other tests of this module: make soak"]
fn a_session_that_takes_and_releases_claims_costs_the_same_for_ever() {
    // The number of claims that the session keeps, and that it holds at a time in addition: few
    // enough to be inline, or many more.
    for (kept, at_a_time) in [(0, 1), (30, 1), (0, 60)] {
        let mut store = CostStore::founded(short_retention());
        let _ = store.apply(create_session(0, 0));
        let _ = store.apply(create_session(1, 0));
        let _ = store.apply(acquire(claim("held", 0), 0, LockMode::Exclusive));
        for number in 0..kept {
            let _ = store.apply(acquire(claim(&format!("kept{number}"), 0), 1, LockMode::Exclusive));
        }
        let mut held = VecDeque::new();
        for round in 0..at_a_time {
            let taken = claim(&format!("lock{round}"), round);
            let _ = store.apply(acquire(taken.clone(), 1, LockMode::Exclusive));
            held.push_back(taken);
        }
        store.assert_steady(|store, round| {
            let _ = store.apply(release(held.pop_front().expect("it holds some")));
            wait_in_vain(store, 1 + round, 1);
            let number = at_a_time + round;
            let taken = claim(&format!("lock{}", number % (at_a_time + 5)), number);
            let _ = store.apply(acquire(taken.clone(), 1, LockMode::Exclusive));
            held.push_back(taken);
            // Every keepalive response reads these.
            store.tables.passed.set(0);
            let claims = store.view().session_claims(&session(1)).expect("sound tables");
            assert_eq!(claims.len() as u64, kept + at_a_time);
            store.cost += store.tables.passed.get();
        });
    }
}

#[test]
fn what_grows_old_costs_the_same_for_ever() {
    let store = CostStore::founded(short_retention());
    store.assert_steady(|store, round| {
        // A session that is lost with its lock, which stays closed for a while.
        let created = store.apply(create_session(round, 20));
        let Success::Session { create_revision, .. } = created else { panic!("{created:?}") };
        let _ = store.apply(acquire(claim(&format!("lock{round}"), 0), round, LockMode::Exclusive));
        let sessions = vec![SessionRef { id: session(round), create_revision }];
        let _ = store.apply(Command::Expire(Expire { leader: leader(), sessions, waits: Vec::new() }));
        // An idempotent write of one of a few keys, and the trim of its previous version.
        let mut scope = [0; 32];
        scope[..8].copy_from_slice(&round.to_be_bytes());
        let key = ConfigKey::new(format!("key{}", round % 7)).expect("a valid key");
        let put = Command::PutConfig(PutConfig {
            namespace: NamespaceName::default_namespace(),
            key: key.clone(),
            value: bytes::Bytes::from_static(b"value"),
            content_type: String::new(),
            session: None,
            managed_by: String::new(),
            precondition: Precondition::None,
            guard: None,
        });
        let _ = store.apply_keyed(put, Some(ReplayKey { scope, fingerprint: [0; 32] }));
        let keys = [(key, store.machine.meta().revision)].into();
        let trim = Trim { namespace: NamespaceName::default_namespace(), keys, keep: 1, generation: 0 };
        let _ = store.apply(Command::History(HistoryCommand::Trim(trim)));
    });
}

/// Counts the rows that an acquisition and its release write, each in its own entry.
#[test]
fn a_lock_of_ones_own_changes_few_rows() {
    let mut store = CostStore::founded(Settings::default());
    let _ = store.apply(create_session(0, 0));
    let mut written = |command: Command| {
        store.now_ms += 1;
        let proposal = Proposal { level: LEVEL, time: LogTime::from_ms(store.now_ms), replay: None, command };
        let mut batch = store.machine.batch(&store.tables);
        assert!(batch.apply(leader(), &proposal).expect("sound tables").outcome.is_ok());
        let changes = batch.finish();
        let tables: Vec<Table> = changes.iter().map(|((table, _), _)| *table).collect();
        store.tables.write(changes);
        tables
    };
    let _ = written(acquire(claim("own", 0), 0, LockMode::Exclusive));
    let _ = written(release(claim("own", 0)));
    let shared = [Table::Meta, Table::Namespace];
    let taken = written(acquire(claim("own", 1), 0, LockMode::Exclusive));
    assert_eq!(
        taken,
        [&shared[..], &[Table::Session, Table::Lock, Table::Claim, Table::EventChunk]].concat()
    );
    let released = written(release(claim("own", 1)));
    let own = [Table::Session, Table::Lock, Table::Claim, Table::SessionClaimTombstone, Table::EventChunk];
    assert_eq!(released, [&shared[..], &own].concat());
}
