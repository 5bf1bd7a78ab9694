//! Copies of the ranges that are costly to list: config keys if they are many, and the rows of any table where they come and
//! go, whose deletion markers the database has to skip.
//!
//! As in the row cache, a write updates the copies before the database, with the sequence number that it will get. Each
//! copy can undo its last writes for a reader of an older state. Any other reader uses the database, and so does apply.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, ControlFlow};
use std::time::{Duration, Instant};

use holdfast_core::domain::Table;
use parking_lot::{Mutex, RwLock};

use super::buffer::Span;
use super::encryption::RowError;
use super::{StateView, bounded};
use crate::sticky_error::StorageError;

/// The size of all copies together.
const BYTES_MAX: usize = 32 << 20;
/// Every write of a key is compared with each range.
const RANGES_MAX: usize = 64;
/// The memory of a row besides its key and value.
const ROW_OVERHEAD_BYTES: usize = 96;
/// The writes that a copy can undo.
const UNDO_MAX: usize = 128;
/// The rows that a reader visits before it lets writes in.
const ROWS_PER_LOCK: usize = 256;
/// A range of config keys is copied after a scan of it took this long. Test builds copy all, so that every test covers the cache.
const SCAN_TIME_MIN: Duration = Duration::from_micros(if cfg!(debug_assertions) { 0 } else { 100 });
/// Any range is copied after a scan has skipped more dead rows than this in one step, and then taken this long.
const SPARSE_DEAD_ROWS: u64 = 16;
const SPARSE_SCAN_TIME: Duration = Duration::from_micros(200);
/// A copy that was unused for this long gives way to a new one.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// `None` is a deleted row.
type Value = Option<Box<[u8]>>;

/// The cache of one state.
#[derive(Default)]
pub(super) struct RangeCache {
    ranges: RwLock<Vec<CachedRange>>,
    /// One range is copied at a time.
    loading: Mutex<()>,
}

struct CachedRange {
    start: Vec<u8>,
    end: Vec<u8>,
    /// Each row has the sequence number of its last write. A deleted one stays while that can be undone.
    rows: BTreeMap<Box<[u8]>, (u64, Value)>,
    /// The last writes, with the values that they replaced.
    undo: VecDeque<(u64, Box<[u8]>, Value)>,
    /// The oldest sequence number that it can serve. `None` while it is loaded.
    since: Option<u64>,
    bytes: usize,
    used: Mutex<Instant>,
}

thread_local! {
    /// Whether this thread visits the rows of a copy. A scan from there must not wait for the lock that it holds.
    static IS_VISITING: Cell<bool> = const { Cell::new(false) };
}

/// The tables of the history are left out. They grow at their end, so a copy would soon displace all others.
fn is_cached(key: &[u8]) -> bool {
    use Table::{ConfigChange, ConfigVersion, Event, EventChunk, Note, Prunable, Superseded, VersionLog};
    let table = key.first().copied().and_then(Table::of_number);
    table.is_some_and(|table| {
        !matches!(
            table,
            ConfigVersion | VersionLog | ConfigChange | Superseded | Prunable | Event | EventChunk | Note
        )
    })
}

/// The course of a scan of the database.
#[derive(Default)]
struct Scanned {
    /// The size of a copy of the visited rows.
    bytes: usize,
    /// The least key after them.
    next: Vec<u8>,
    is_stopped: bool,
}

fn row_bytes(key: &[u8], value: Option<&[u8]>) -> usize {
    value.map_or(0, |value| ROW_OVERHEAD_BYTES + key.len() + value.len())
}

impl CachedRange {
    fn write(&mut self, key: &[u8], value: Option<&[u8]>, sequence: u64) {
        let old = self.rows.insert(key.into(), (sequence, value.map(Box::from))).and_then(|(_, old)| old);
        self.bytes = self.bytes + row_bytes(key, value) - row_bytes(key, old.as_deref());
        self.undo.push_back((sequence, key.into(), old));
        // Shortening sets `since`, which would let readers into a copy that is still being loaded.
        if self.since.is_some() {
            self.shorten_undo(UNDO_MAX);
        }
    }

    fn shorten_undo(&mut self, length: usize) {
        for (sequence, key, _) in self.undo.drain(..self.undo.len().saturating_sub(length)) {
            self.since = Some(sequence);
            if self.rows.get(&key) == Some(&(sequence, None)) {
                self.rows.remove(&key);
            }
        }
    }
}

impl RangeCache {
    /// Records a row of the write that is about to get the sequence number `sequence`. Writes must not overlap.
    pub(super) fn write(&self, key: &[u8], value: Option<&[u8]>, sequence: u64) {
        if !is_cached(key) {
            return;
        }
        let mut total = 0;
        self.ranges.write().retain_mut(|range| {
            if *range.start <= *key && *key < *range.end {
                range.write(key, value, sequence);
            }
            total += range.bytes;
            total <= BYTES_MAX
        });
    }

    /// Visits the rows at the sequence number `at`. Returns the key from which the database must continue, if any.
    fn scan(
        &self,
        mut start: Vec<u8>,
        end: &[u8],
        at: u64,
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Option<Vec<u8>> {
        loop {
            // The copy is looked up for each page, because writes in between may have evicted it or moved `since` past `at`.
            let ranges = self.ranges.read();
            let covers = |range: &&CachedRange| {
                range.start <= start && start < range.end && range.since.is_some_and(|since| since <= at)
            };
            let Some(range) = ranges.iter().filter(covers).max_by_key(|range| &range.end) else {
                return Some(start);
            };
            *range.used.lock() = Instant::now();
            let mut rows = range.rows.range::<[u8], _>((Bound::Included(&*start), Bound::Excluded(end)));
            for (key, (written, newest)) in rows.by_ref().take(ROWS_PER_LOCK) {
                // The first write after `at` has replaced the value that this reader must see.
                let undone = || {
                    range
                        .undo
                        .iter()
                        .find(|(sequence, of, _)| at < *sequence && of == key)
                        .and_then(|(.., old)| old.as_ref())
                };
                if let Some(value) = if *written <= at { newest.as_ref() } else { undone() } {
                    visit(key, value).continue_value()?;
                }
            }
            start = match rows.next() {
                Some((key, _)) => key.to_vec(),
                None if *range.end < *end => range.end.clone(),
                None => return None,
            };
        }
    }

    /// Begins to record the writes to a range, if there is space for its copy.
    fn reserve(&self, start: &[u8], end: &[u8], bytes: usize) -> bool {
        let mut ranges = self.ranges.write();
        let stays = |range: &CachedRange| {
            range.used.lock().elapsed() < IDLE_TIME && (*range.start < *start || *end < *range.end)
        };
        let staying = || ranges.iter().filter(|range| stays(range));
        let fits = staying().count() < RANGES_MAX
            && staying().map(|range| range.bytes).sum::<usize>() + bytes <= BYTES_MAX / 8 * 7;
        if !fits || ranges.iter().any(|range| *range.start <= *start && *end <= *range.end) {
            return false;
        }
        ranges.retain(stays);
        ranges.push(CachedRange {
            start: start.to_vec(),
            end: end.to_vec(),
            rows: BTreeMap::new(),
            undo: VecDeque::new(),
            since: None,
            bytes: 0,
            used: Mutex::new(Instant::now()),
        });
        true
    }
}

impl StateView<'_> {
    /// Scans the database, or a copy of the range.
    pub(super) fn scan_cached(
        &self,
        start: &[u8],
        end: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let is_one_table = is_cached(start) && start < end && *end <= [start[0] + 1][..];
        if !is_one_table || IS_VISITING.replace(true) {
            return self.scan_database(start, end, visit);
        }

        let mut scanned = Scanned::default();
        let rest =
            self.state.ranges.scan(start.to_vec(), end, self.snapshot.sequence_number(), |key, value| {
                scanned.bytes += row_bytes(key, Some(value));
                visit(key, value)
            });
        IS_VISITING.set(false);
        let Some(rest) = rest else { return Ok(()) };

        scanned.next = rest;
        let began = Instant::now();
        let mut is_sparse = false;
        if !self.continue_scan(&mut scanned, end, SPARSE_DEAD_ROWS, &mut visit)? {
            let resumed = Instant::now();
            self.continue_scan(&mut scanned, end, 0, &mut visit)?;
            is_sparse = SPARSE_SCAN_TIME <= resumed.elapsed();
        }

        let is_large =
            start[0] == Table::ConfigHead.number() && !scanned.is_stopped && began.elapsed() >= SCAN_TIME_MIN;
        if is_sparse || is_large {
            // Only for the part that was scanned is the size of a copy known.
            self.copy(start, if scanned.is_stopped { &scanned.next } else { end }, scanned.bytes)?;
        }
        Ok(())
    }

    /// Scans the database. Returns `false` if it gave up at more than `skipped_max` dead rows in a row. 0 is no limit.
    fn continue_scan(
        &self,
        scanned: &mut Scanned,
        end: &[u8],
        skipped_max: u64,
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<bool, StorageError> {
        let span = Span { start: &scanned.next.clone(), end, is_back: false };
        let mut options = bounded(span);
        options.set_max_skippable_internal_keys(skipped_max);
        let result =
            self.state.iterate_decrypted(self.snapshot.raw_iterator_opt(options), span, |key, value| {
                scanned.bytes += row_bytes(key, Some(value));
                key.clone_into(&mut scanned.next);
                scanned.next.push(0);
                let flow = visit(key, value);
                scanned.is_stopped = flow.is_break();
                flow
            });
        match result {
            Ok(()) => Ok(true),
            Err(RowError::Database(error))
                if skipped_max > 0 && error.kind() == rocksdb::ErrorKind::Incomplete =>
            {
                Ok(false)
            }
            Err(error) => Err(self.state.fail("read the state", &error)),
        }
    }

    fn copy(&self, start: &[u8], end: &[u8], bytes: usize) -> Result<(), StorageError> {
        let state = self.state;
        let cache = &self.state.ranges;
        // With `writing` held, every write is either in the snapshot below or recorded in the reserved range. A copy is
        // optional, so the reader waits for neither lock.
        let (Some(_loading), Some(writing)) = (cache.loading.try_lock(), state.writing.try_lock()) else {
            return Ok(());
        };
        if !cache.reserve(start, end, bytes) {
            return Ok(());
        }
        let base = state.view();
        let mut rows = Vec::new();
        let mut bytes = 0;
        drop(writing);

        // A failure is sticky, so nothing reads the unfinished copy.
        base.scan_database(start, end, |key, value| {
            bytes += row_bytes(key, Some(value));
            rows.push((key.into(), (0, Some(value.into()))));
            ControlFlow::Continue(())
        })?;
        let rows = rows.into_iter().collect();

        // `loading` ensures that the only unfinished range is this one. A write may have evicted it meanwhile.
        if let Some(range) = cache.ranges.write().iter_mut().find(|range| range.since.is_none()) {
            // The writes that were recorded during the scan are newer than the scanned rows, and replace them.
            for (key, row) in std::mem::replace(&mut range.rows, rows) {
                bytes -=
                    row_bytes(&key, range.rows.insert(key.clone(), row).and_then(|(_, old)| old).as_deref());
            }
            range.bytes += bytes;
            range.since = Some(base.snapshot.sequence_number());
            // Those writes did not see the values that they replaced.
            range.shorten_undo(0);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::Random;

    use super::*;
    use crate::state_db::StateDb;

    #[test]
    fn the_dead_rows_of_a_queue_are_passed_once_in_any_table_and_with_any_limit() {
        let dir = tempfile::tempdir().unwrap();
        StateDb::create(&dir.path().join("db")).unwrap();
        let state = StateDb::open(&dir.path().join("db")).unwrap();
        for (table, limit) in
            [(Table::Znode, 100), (Table::Session, 100), (Table::Queue, 1), (Table::ConfigHead, 1)]
        {
            let key = |number: u32| [&[table.number()][..], &number.to_be_bytes()].concat();
            state.write((0..20_010).map(|number| (key(number), (number >= 20_000).then_some(b"")))).unwrap();
            let end = [table.number() + 1];
            assert_eq!(state.range(&key(0), &end, limit).unwrap().len(), limit.min(10));
            state.write([(key(20_000), None), (key(7), Some(b""))]).unwrap();
            let rest = state.ranges.scan(key(0), &end, u64::MAX, |_, _| ControlFlow::Continue(()));
            assert!(rest.is_none_or(|rest| key(20_000) < rest), "{table:?} has no copy");
            let found: Vec<_> =
                state.range(&key(0), &end, 3).unwrap().into_iter().map(|(key, _)| key).collect();
            assert_eq!(found, [7, 20_001, 20_002].map(key));
        }
    }

    #[test]
    fn every_scan_equals_that_of_the_database_while_keys_come_and_go() {
        let dir = tempfile::tempdir().unwrap();
        StateDb::create(&dir.path().join("db")).unwrap();
        let state = StateDb::open(&dir.path().join("db")).unwrap();
        let key = |number: u64| [&[Table::ConfigHead.number()][..], &number.to_be_bytes()].concat();
        let write = |random: &mut Random| {
            let rows = (0..random.below(100))
                .map(|_| (key(random.below(900)), random.percent(50).then(|| key(random.below(99)))));
            state.write(rows).unwrap();
        };
        let mut random = Random::new(1);
        let mut hits = 0;
        std::thread::scope(|scope| {
            scope.spawn(|| (0..1_000).for_each(|seed| write(&mut Random::new(seed))));
            for _ in 0..500 {
                let start = key(random.below(400));
                let end = key(400 + random.below(500));
                let mut expected = Vec::new();
                state.read(|view| {
                    (0..random.below(4)).for_each(|_| write(&mut random));
                    let collect = |key: &[u8], value: &[u8]| {
                        expected.push((key.to_vec(), value.to_vec()));
                        ControlFlow::Continue(())
                    };
                    hits += usize::from(
                        state
                            .ranges
                            .scan(start.clone(), &end, view.snapshot.sequence_number(), |_, _| {
                                ControlFlow::Break(())
                            })
                            .is_none(),
                    );
                    let limit = 1 << random.below(12);
                    let found = view.range(&start, &end, limit).unwrap();
                    view.scan_database(&start, &end, collect).unwrap();
                    expected.truncate(limit);
                    assert_eq!(found, expected);
                });
                state.ranges.ranges.write().retain(|range| {
                    assert_eq!(
                        range.bytes,
                        range
                            .rows
                            .iter()
                            .map(|(key, (_, value))| row_bytes(key, value.as_deref()))
                            .sum::<usize>()
                    );
                    random.percent(95)
                });
            }
        });
        assert!(hits > 0);
    }
}
