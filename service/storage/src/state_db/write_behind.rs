//! Applied rows stay in memory, and reach the database sorted, many batches at a time and on another thread.
//!
//! ```text
//!   apply ──▶ active buffer ──▶ frozen buffer ──▶ caches and RocksDB
//!   read:     first             second            last
//! ```
//!
//! A buffer holds whole batches and is written atomically, so the database is always a prefix of the applied entries. A view
//! keeps the buffers that it began with. It reads the same whether or not its snapshot has the frozen one already.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::StateDb;
use super::buffer::{Buffer, Span, Visitor};
use super::ingest::BulkLoad;
use crate::sticky_error::StorageError;

/// A buffer of this size is written. Apply waits for that at one and a half times the size.
const BUFFER_BYTES: usize = 8 << 20;
/// So is one of this age with this many changes, because it slows down scans. Test builds write early, so
/// that every test reads from all layers.
const DUE_AGE: Duration = if cfg!(debug_assertions) { Duration::ZERO } else { Duration::from_secs(1) };
const DUE_CHANGES: usize = if cfg!(debug_assertions) { 200 } else { 1_000 };

/// The action that the writer must take for [`StateDb::write_back`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteBack {
    /// Nothing yet, but it becomes due even without another write.
    AskAgainAfter(Duration),
    /// Start it on another thread.
    Start,
    /// Also wait for it.
    Await,
}

/// The results of earlier write-backs that the next one depends on.
#[derive(Default)]
pub(super) struct RecentWrites {
    pub(super) bulk_load: BulkLoad,
    bytes_ahead: usize,
}

/// The buffers of a state.
pub(super) struct Buffers {
    layers: Layers,
    active_since: Instant,
    /// Whether each of the first two [`WriteBack`] values was returned for the active buffer.
    is_announced: AtomicBool,
    is_requested: AtomicBool,
}

/// The rows above the database.
#[derive(Clone)]
pub(super) struct Layers {
    active: Arc<Buffer>,
    /// The changes of the active buffer that are visible.
    visible: usize,
    frozen: Option<Arc<Buffer>>,
}

impl Buffers {
    pub(super) fn new(frozen: Option<Arc<Buffer>>) -> Self {
        let active = Arc::new(frozen.as_deref().map(Buffer::successor).unwrap_or_default());
        let layers = Layers { active, visible: usize::MAX, frozen };
        Self { layers, active_since: Instant::now(), is_announced: false.into(), is_requested: false.into() }
    }

    pub(super) fn live(&self) -> &Layers {
        &self.layers
    }

    /// Returns layers that later writes do not change.
    pub(super) fn fixed(&self) -> Layers {
        Layers { visible: self.layers.active.changes(), ..self.layers.clone() }
    }
}

impl Layers {
    /// Returns the value of a key, unless only the database knows it.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        self.active.get(key, self.visible).or_else(|| self.frozen.as_ref()?.get(key, usize::MAX))
    }

    pub(super) fn scan(
        &self,
        span: Span<'_>,
        database: impl FnOnce(&mut Visitor<'_>) -> Result<(), StorageError>,
        visit: &mut Visitor<'_>,
    ) -> Result<(), StorageError> {
        let below = |visit: &mut Visitor<'_>| match &self.frozen {
            Some(frozen) => frozen.scan_over((span, usize::MAX), database, visit),
            None => database(visit),
        };
        self.active.scan_over((span, self.visible), below, visit)
    }

    pub(super) fn buffers(&self) -> impl Iterator<Item = &Arc<Buffer>> {
        self.frozen.iter().chain([&self.active])
    }

    /// Sums a measure over both buffers.
    pub(super) fn total(&self, of: fn(&Buffer) -> usize) -> u64 {
        (of(&self.active) + self.frozen.as_deref().map_or(0, of)) as u64
    }
}

impl StateDb {
    /// Like [`Self::write`] for the rows that `rows` passes on, but only in memory. The caller then asks
    /// [`Self::due_write_back`].
    pub fn write_behind(
        &self,
        rows: impl FnOnce(&mut dyn FnMut(&[u8], Option<&[u8]>)),
    ) -> Result<(), StorageError> {
        self.sticky_error.check()?;
        let _adding = self.adding.lock();
        // `adding` keeps this buffer active, so `buffers` need not stay locked during a large batch.
        let active = Arc::clone(&self.buffers.read().layers.active);
        active.write(rows);
        Ok(())
    }

    /// Returns whether a write-back is needed. [`WriteBack::Start`] is returned once for each buffer.
    pub fn due_write_back(&self) -> Option<WriteBack> {
        let Buffers { layers: Layers { active, .. }, active_since, is_announced, is_requested } =
            &*self.buffers.read();
        let bytes = active.bytes();
        // Unlike the others, this is returned every time, because it bounds the memory when the disk is slow.
        if bytes >= BUFFER_BYTES / 2 * 3 {
            return Some(WriteBack::Await);
        }
        let is_full = bytes >= BUFFER_BYTES;
        let left = DUE_AGE.saturating_sub(active_since.elapsed());
        let (is_known, due) = if is_full || left.is_zero() {
            (is_requested, WriteBack::Start)
        } else {
            (is_announced, WriteBack::AskAgainAfter(left))
        };
        let is_worth_writing = is_full || DUE_CHANGES <= active.changes();
        (is_worth_writing && !is_known.swap(true, Ordering::Relaxed)).then_some(due)
    }

    /// Moves all rows that were written before this call to the database. Blocks, while reads and writes go on.
    pub fn write_back(&self) -> Result<(), StorageError> {
        let mut recent = self.writing_back.lock();
        // After a failure, the frozen buffer is still needed.
        self.sticky_error.check()?;
        let frozen = Arc::clone(&self.buffers.read().layers.active);
        if frozen.changes() == 0 {
            return Ok(());
        }

        let next = Buffers::new(Some(Arc::clone(&frozen)));
        // The swap waits for a batch that is being added. That batch would be lost if it were completed after the sort below.
        let adding = self.adding.lock();
        *self.buffers.write() = next;
        drop(adding);

        let bytes = frozen.bytes();
        frozen.read_sorted(|rows| {
            let files = self.files_of_bulk_load(rows);
            match (recent.bulk_load.continues(files.is_some()), files) {
                (true, Some(files)) => self.ingest_files(files.into_iter().map(|rows| rows.iter().copied())),
                _ => {
                    let written = self.write_ahead(rows, &mut recent.bytes_ahead)?;
                    self.store(rows[..written.start].iter().chain(&rows[written.end..]).copied(), bytes)
                }
            }
        })?;

        // Readers need the frozen buffer until the database has all its rows.
        self.buffers.write().layers.frozen = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::ops::ControlFlow;

    use holdfast_core::domain::Table;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use tempfile::TempDir;

    use super::{AtomicBool, BUFFER_BYTES, Ordering, StateDb, WriteBack};
    use crate::state_db::{KeyValue, StateView};
    use crate::testing::copy_dir;

    type Model = BTreeMap<Vec<u8>, Vec<u8>>;

    fn new_state() -> (TempDir, StateDb) {
        let dir = TempDir::new().unwrap();
        StateDb::create(&dir.path().join("state")).unwrap();
        let state = StateDb::open(&dir.path().join("state")).unwrap();
        (dir, state)
    }

    #[test]
    fn a_large_batch_blocks_no_reader_and_is_invisible_until_it_ends() {
        let (_dir, state) = new_state();
        state.write_behind(|add| add(b"a", Some(b"old"))).unwrap();
        let rows = || (state.get(b"a").unwrap().unwrap(), state.range(b"a", b"c", 9).unwrap().len());
        std::thread::scope(|threads| {
            let batch = state.write_behind(|add| {
                add(b"a", Some(b"new"));
                threads.spawn(|| state.write_back().unwrap());
                let reader = threads.spawn(|| (0..20).for_each(|_| assert_eq!(rows(), (b"old".to_vec(), 1))));
                let began = std::time::Instant::now();
                while !reader.is_finished() {
                    assert!(began.elapsed().as_secs() < 20, "the reader is blocked");
                    (0..50).for_each(|_| add(b"b", Some(b"")));
                    std::thread::sleep(std::time::Duration::from_micros(100));
                }
                add(b"b", Some(b""));
            });
            batch.unwrap();
        });
        assert_eq!(rows(), (b"new".to_vec(), 2));
    }

    /// The tables differ in their caching, and some keys are prefixes of others.
    fn key(random: &mut StdRng) -> Vec<u8> {
        let table = Table::LockDelay.number() + random.random_range(0..3);
        [table, random.random_range(0..6), random.random_range(0..6)][..random.random_range(1..4)].to_vec()
    }

    fn write(state: &StateDb, model: &mut Model, random: &mut StdRng) {
        state
            .write_behind(|add| {
                for _ in 0..1 << random.random_range(0..8) {
                    let key = key(random);
                    let value =
                        random.random_bool(0.6).then(|| vec![random.random(); random.random_range(0..3)]);
                    add(&key, value.as_deref());
                    model.remove(&key);
                    model.extend(value.map(|value| (key, value)));
                }
            })
            .unwrap();
    }

    fn first(limit: usize, found: &mut Vec<KeyValue>) -> impl FnMut(&[u8], &[u8]) -> ControlFlow<()> {
        move |key, value| {
            found.push((key.to_vec(), value.to_vec()));
            if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        }
    }

    /// Compares every kind of read, of the view or else of the writer.
    fn check(state: &StateDb, view: Option<&StateView<'_>>, model: &Model, random: &mut StdRng) {
        let start = key(random);
        let end = key(random);
        let limit = 1 << random.random_range(0..8);
        let mut forward = Vec::new();
        let mut back = Vec::new();
        let mut all = Vec::new();
        let value = if let Some(view) = view {
            view.sweep(&[0xff], first(usize::MAX, &mut all)).unwrap();
            assert_eq!(all, Vec::from_iter(model.clone()));
            view.scan(&start, &end, first(limit, &mut forward)).unwrap();
            view.scan_back(&start, &end, first(limit, &mut back)).unwrap();
            view.get(&start)
        } else {
            state.scan(&start, &end, first(limit, &mut forward)).unwrap();
            state.scan_back(&start, &end, first(limit, &mut back)).unwrap();
            state.get(&start)
        };
        assert_eq!(value.unwrap().as_ref(), model.get(&start));
        let expected = || model.clone().into_iter().filter(|(key, _)| start <= *key && *key < end);
        assert_eq!(forward, expected().take(limit).collect::<Vec<_>>());
        assert_eq!(back, expected().rev().take(limit).collect::<Vec<_>>());
    }

    #[test]
    fn reads_agree_with_a_model_wherever_the_rows_are() {
        let (_dir, state) = new_state();
        let mut model = Model::new();
        let random = &mut StdRng::seed_from_u64(1);
        for _ in 0..300 {
            std::thread::scope(|scope| {
                // This holds a write-back after it has frozen its buffer.
                let mut held = Some(state.writing.lock());
                if random.random() {
                    write(&state, &mut model, random);
                    scope.spawn(|| state.write_back().unwrap());
                    while state.buffers.read().layers.frozen.is_none() {
                        std::thread::yield_now();
                    }
                }
                write(&state, &mut model, random);
                let before = model.clone();
                state.read(|view| {
                    for _ in 0..6 {
                        held.take_if(|_| random.random_bool(0.3));
                        if held.is_none() && random.random_bool(0.2) {
                            state.write_back().unwrap();
                        }
                        write(&state, &mut model, random);
                        check(&state, Some(view), &before, random);
                        check(&state, None, &model, random);
                        state.read(|now| check(&state, Some(now), &model, random));
                    }
                });
            });
        }
    }

    #[test]
    fn a_concurrent_view_has_whole_batches_and_never_goes_back() {
        let (_dir, state) = new_state();
        let is_done = AtomicBool::new(false);
        let key = |name: u32| [Table::ConfigHead.number(), u8::try_from(name).unwrap()];
        let number = |value: &[u8]| u32::from_be_bytes(value.try_into().unwrap());
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::SeqCst) {
                    state.write_back().unwrap();
                }
            });
            scope.spawn(|| {
                for n in 1..=30_000_u32 {
                    state
                        .write_behind(|add| {
                            [0, 1 + n % 7]
                                .into_iter()
                                .for_each(|name| add(&key(name), Some(&n.to_be_bytes())))
                        })
                        .unwrap();
                }
                is_done.store(true, Ordering::SeqCst);
            });
            let mut last = 0;
            while last < 30_000 {
                state.read(|view| {
                    let now = view.get(&key(0)).unwrap().map_or(0, |value| number(&value));
                    let mut others: Vec<_> =
                        view.range(&key(1), &key(9), 9).unwrap().iter().map(|row| number(&row.1)).collect();
                    others.sort_unstable();
                    assert_eq!(others, Vec::from_iter(now.saturating_sub(7) + 1..=now));
                    assert!(std::mem::replace(&mut last, now) <= now);
                });
            }
        });
    }

    #[test]
    fn whatever_reaches_the_disk_includes_the_earlier_buffered_rows() {
        let (dir, state) = new_state();
        for way in 0..4_u8 {
            state.write_behind(|add| add(b"a", Some(&[way]))).unwrap();
            let copy = dir.path().join(way.to_string());
            match way {
                0 => state.flush().and_then(|()| state.checkpoint(&copy)),
                1 => state.flush(),
                2 => state.ingest([(b"b".to_vec(), None)]),
                _ => state.write([(b"b", Some(b""))]).map(|()| state.db.flush().unwrap()),
            }
            .unwrap();
            if way != 0 {
                copy_dir(state.path(), &copy);
            }
            assert_eq!(StateDb::open(&copy).unwrap().get(b"a").unwrap(), Some(vec![way]));
        }
    }

    #[test]
    fn a_full_buffer_counts_as_unflushed_and_then_stops_the_writer() {
        let (_dir, state) = new_state();
        let due = [(); 6].map(|()| {
            state.write_behind(|add| add(b"a", Some(&vec![0; BUFFER_BYTES / 4]))).unwrap();
            state.due_write_back()
        });
        assert_eq!(due, [None, None, None, Some(WriteBack::Start), None, Some(WriteBack::Await)]);
        assert!(state.maintenance().space_demand().unflushed > (BUFFER_BYTES as u64));
        state.write_back().unwrap();
        assert_eq!(state.due_write_back(), None);
    }
}
