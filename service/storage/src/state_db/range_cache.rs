//! Copies of the ranges of config keys that are costly to list: those with many keys, and those where keys come and go,
//! whose deletion markers the database has to skip.
//!
//! As in the row cache, a write updates the copies before the database, with the sequence number that it will get. Each
//! copy can undo its last writes for a reader of an older state. Any other reader uses the database, and so does apply.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, ControlFlow};
use std::time::{Duration, Instant};

use holdfast_core::domain::Table;
use parking_lot::{Mutex, RwLock};

use super::StateView;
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
/// A range is copied after a scan of it took this long. Test builds copy all, so that every test covers the cache.
const SCAN_TIME_MIN: Duration = Duration::from_micros(if cfg!(debug_assertions) { 0 } else { 100 });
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

fn is_cached(key: &[u8]) -> bool {
    key.first() == Some(&Table::ConfigHead.number())
}

fn row_bytes(key: &[u8], value: Option<&[u8]>) -> usize {
    value.map_or(0, |value| ROW_OVERHEAD_BYTES + key.len() + value.len())
}

impl CachedRange {
    fn write(&mut self, key: &[u8], value: Option<&[u8]>, sequence: u64) {
        let old = self.rows.insert(key.into(), (sequence, value.map(Box::from))).and_then(|(_, old)| old);
        self.bytes = self.bytes + row_bytes(key, value) - row_bytes(key, old.as_deref());
        self.undo.push_back((sequence, key.into(), old));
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
            let ranges = self.ranges.read();
            let covers = |range: &&CachedRange| {
                range.start <= start && *end <= *range.end && range.since.is_some_and(|since| since <= at)
            };
            let Some(range) = ranges.iter().find(covers) else { return Some(start) };
            *range.used.lock() = Instant::now();
            let mut rows = range.rows.range::<[u8], _>((Bound::Included(&*start), Bound::Excluded(end)));
            for (key, (written, newest)) in rows.by_ref().take(ROWS_PER_LOCK) {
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
            start = rows.next()?.0.to_vec();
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
        let (rows, undo, since, bytes) = Default::default();
        ranges.push(CachedRange {
            start: start.to_vec(),
            end: end.to_vec(),
            rows,
            undo,
            since,
            bytes,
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
        if !is_cached(start) || !is_cached(end) || end <= start {
            return self.scan_database(start, end, visit);
        }
        let Some(start) =
            self.state.ranges.scan(start.to_vec(), end, self.snapshot.sequence_number(), &mut visit)
        else {
            return Ok(());
        };
        let (began, mut bytes, mut flow) = (Instant::now(), 0, ControlFlow::Continue(()));
        self.scan_database(&start, end, |key, value| {
            bytes += row_bytes(key, Some(value));
            flow = visit(key, value);
            flow
        })?;
        // Only after a whole scan is the cost of a copy known to be no more than that.
        if flow.is_continue() && SCAN_TIME_MIN <= began.elapsed() {
            self.copy(&start, end, bytes)
        } else {
            Ok(())
        }
    }

    fn copy(&self, start: &[u8], end: &[u8], bytes: usize) -> Result<(), StorageError> {
        let (state, cache) = (self.state, &self.state.ranges);
        let (Some(_loading), Some(writing)) = (cache.loading.try_lock(), state.writing.try_lock()) else {
            return Ok(());
        };
        if !cache.reserve(start, end, bytes) {
            return Ok(());
        }
        let (base, mut rows, mut bytes) = (state.view(), Vec::new(), 0);
        drop(writing);
        // A failure is sticky, so nothing reads the unfinished copy.
        base.scan_database(start, end, |key, value| {
            bytes += row_bytes(key, Some(value));
            rows.push((key.into(), (0, Some(value.into()))));
            ControlFlow::Continue(())
        })?;
        let rows = rows.into_iter().collect();
        if let Some(range) = cache.ranges.write().iter_mut().find(|range| range.since.is_none()) {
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
        let (mut random, mut hits) = (Random::new(1), 0);
        std::thread::scope(|scope| {
            scope.spawn(|| (0..1_000).for_each(|seed| write(&mut Random::new(seed))));
            for _ in 0..500 {
                let (start, end, mut expected) =
                    (key(random.below(400)), key(400 + random.below(500)), Vec::new());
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
                    let found = view.range(&start, &end, usize::MAX).unwrap();
                    view.scan_database(&start, &end, collect).unwrap();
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
        assert!(0 < hits);
    }
}
