//! Changed rows in memory. A write appends to a few vectors and updates a hash table; only a scan has keys sorted.
//!
//! Nothing is ever removed, so the number of changes so far identifies a state, and a view ignores the later ones.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use ahash::RandomState;
use hashbrown::HashTable;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};

use crate::sticky_error::StorageError;

/// The memory of a change besides its key and value.
const CHANGE_BYTES: usize = 64;
/// A scan copies twice as many rows each time that it locks the buffer, up to this number.
const PAGE_ROWS_MAX: usize = 128;
/// A write lets readers in after this many rows. Some run on async workers, which must not wait for a large batch.
const WRITTEN_ROWS_PER_LOCK: usize = 256;

/// A key, and its value or `None` for a delete.
pub(super) type ChangedRow<'a> = (&'a [u8], Option<&'a [u8]>);
pub(super) type Visitor<'v> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'v;

/// The keys from `start` to before `end`, in one direction.
#[derive(Clone, Copy)]
pub(super) struct Span<'a> {
    pub(super) start: &'a [u8],
    pub(super) end: &'a [u8],
    pub(super) is_back: bool,
}

#[derive(Default)]
pub(super) struct Buffer {
    rows: RwLock<Rows>,
    order: Mutex<Order>,
}

#[derive(Default)]
struct Rows {
    bytes: Vec<u8>,
    /// Each key's place in `bytes`, and its newest change.
    keys: Vec<(Range<usize>, usize)>,
    changes: Vec<Change>,
    /// The number of changes that belong to complete batches. Only those are visible.
    complete: usize,
    /// Positions in `keys`.
    index: HashTable<usize>,
    /// Seeded, because clients choose names.
    hasher: RandomState,
}

struct Change {
    value: Option<Range<usize>>,
    previous: Option<usize>,
}

/// The positions of the first `known` keys by their first byte, which is their table, and how many of each are sorted.
#[derive(Default)]
struct Order {
    tables: BTreeMap<Option<u8>, (Vec<usize>, usize)>,
    known: usize,
}

impl Rows {
    fn key(&self, position: usize) -> &[u8] {
        &self.bytes[self.keys[position].0.clone()]
    }

    /// Returns the last of the first `at` changes that is of this key.
    fn row(&self, position: usize, at: usize) -> Option<ChangedRow<'_>> {
        let mut change = self.keys[position].1;
        while at.min(self.complete) <= change {
            change = self.changes[change].previous?;
        }
        Some((self.key(position), self.changes[change].value.clone().map(|value| &self.bytes[value])))
    }

    fn find(&self, hash: u64, key: &[u8]) -> Option<usize> {
        self.index.find(hash, |position| self.key(*position) == key).copied()
    }

    fn store(&mut self, bytes: &[u8]) -> Range<usize> {
        self.bytes.extend_from_slice(bytes);
        self.bytes.len() - bytes.len()..self.bytes.len()
    }

    fn push(&mut self, (key, value): ChangedRow<'_>) {
        let hash = self.hasher.hash_one(key);
        let change = self.changes.len();
        let previous =
            self.find(hash, key).map(|position| std::mem::replace(&mut self.keys[position].1, change));
        if previous.is_none() {
            let place = self.store(key);
            let Self { bytes, keys, index, hasher, .. } = &mut *self;
            keys.push((place, change));
            index.insert_unique(hash, keys.len() - 1, |position| {
                hasher.hash_one(&bytes[keys[*position].0.clone()])
            });
        }
        let value = value.map(|value| self.store(value));
        self.changes.push(Change { value, previous });
    }
}

impl Order {
    /// Sorts the tables of a span, and returns the positions of its keys in ascending order.
    fn of<'a>(&'a mut self, rows: &'a Rows, span: Span<'a>) -> impl DoubleEndedIterator<Item = usize> {
        self.follow(rows);
        self.tables.range_mut(span.start.first().copied()..=span.end.first().copied()).flat_map(
            move |(_, table)| {
                let keys = sort(rows, table);
                let below = |bound| keys.partition_point(|position| rows.key(*position) < bound);
                keys[below(span.start)..below(span.end)].iter().copied()
            },
        )
    }

    fn follow(&mut self, rows: &Rows) {
        for position in std::mem::replace(&mut self.known, rows.keys.len())..rows.keys.len() {
            self.tables.entry(rows.key(position).first().copied()).or_default().0.push(position);
        }
    }
}

fn sort<'a>(rows: &Rows, (keys, sorted): &'a mut (Vec<usize>, usize)) -> &'a [usize] {
    let mut end = std::mem::replace(sorted, keys.len());
    let mut new = keys[end..].to_vec();
    new.sort_by_key(|position| rows.key(*position));
    // Merges from the back, without reading most of the sorted keys.
    for (before, position) in new.into_iter().enumerate().rev() {
        let place = keys[..end].partition_point(|other| rows.key(*other) < rows.key(position));
        keys.copy_within(place..end, place + before + 1);
        keys[place + before] = position;
        end = place;
    }
    keys
}

impl Buffer {
    /// Returns an empty buffer with space for a little more than this one holds.
    pub(super) fn successor(&self) -> Self {
        let rows = self.rows.read();
        let more = |length: usize| length + length / 4;
        let rows = Rows {
            bytes: Vec::with_capacity(more(rows.bytes.len())),
            keys: Vec::with_capacity(more(rows.keys.len())),
            changes: Vec::with_capacity(more(rows.changes.len())),
            complete: 0,
            index: HashTable::with_capacity(more(rows.keys.len())),
            hasher: rows.hasher.clone(),
        };
        Self { rows: RwLock::new(rows), order: Mutex::default() }
    }

    /// Adds the rows that `write` passes on. Readers see all of them or none. Writes must not overlap.
    pub(super) fn write(&self, write: impl FnOnce(&mut dyn FnMut(&[u8], Option<&[u8]>))) {
        let mut rows = self.rows.write();
        write(&mut |key, value| {
            rows.push((key, value));
            if (rows.changes.len() - rows.complete).is_multiple_of(WRITTEN_ROWS_PER_LOCK) {
                RwLockWriteGuard::bump(&mut rows);
            }
        });
        // The whole batch becomes visible here. Readers that got the lock in between have ignored its changes.
        rows.complete = rows.changes.len();
    }

    pub(super) fn changes(&self) -> usize {
        self.rows.read().complete
    }

    pub(super) fn bytes(&self) -> usize {
        let rows = self.rows.read();
        rows.bytes.len() + rows.changes.len() * CHANGE_BYTES
    }

    /// Returns the value of a key after the first `at` changes, if any of them is of that key.
    pub(super) fn get(&self, key: &[u8], at: usize) -> Option<Option<Vec<u8>>> {
        let rows = self.rows.read();
        Some(rows.row(rows.find(rows.hasher.hash_one(key), key)?, at)?.1.map(<[u8]>::to_vec))
    }

    /// Passes the last change of each key to `read`, in key order. It delays writes, but no read.
    pub(super) fn read_sorted<T>(&self, read: impl FnOnce(&[ChangedRow<'_>]) -> T) -> T {
        let rows = self.rows.read();
        // It sorts an order of its own, because locking the shared one would block scans meanwhile.
        let mut order = Order::default();
        order.follow(&rows);
        let mut sorted = Vec::with_capacity(rows.keys.len());
        for table in order.tables.values_mut() {
            sorted.extend(sort(&rows, table).iter().filter_map(|position| rows.row(*position, usize::MAX)));
        }
        read(&sorted)
    }

    /// Returns copies of the rows of a span after the first `at` changes. No lock is held between two of them.
    fn rows_of(&self, span: Span<'_>, at: usize) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> {
        let mut reached = None::<Vec<u8>>;
        let mut limit = 2;
        let pages = std::iter::from_fn(move || {
            let left = match &reached {
                Some(end) if span.is_back => Span { end, ..span },
                Some(start) => Span { start, ..span },
                None => span,
            };
            if at == 0 || left.end <= left.start {
                return None;
            }
            let rows = self.rows.read();
            let mut order = self.order.lock();
            let found = order.of(&rows, left).filter_map(|position| rows.row(position, at));
            let found = found.map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec)));
            let page: Vec<_> =
                if span.is_back { found.rev().take(limit).collect() } else { found.take(limit).collect() };
            // The next page continues by key, because writes in between shift the order. A zero byte gives the next key.
            reached = Some([page.last()?.0.as_slice(), if span.is_back { &[][..] } else { &[0] }].concat());
            limit = PAGE_ROWS_MAX.min(2 * limit);
            Some(page)
        });
        pages.flatten()
    }

    /// Visits the rows that `below` scans, with the first `at` changes applied to them.
    pub(super) fn scan_over(
        &self,
        (span, at): (Span<'_>, usize),
        below: impl FnOnce(&mut Visitor<'_>) -> Result<(), StorageError>,
        visit: &mut Visitor<'_>,
    ) -> Result<(), StorageError> {
        let mut own = self.rows_of(span, at).peekable();
        if own.peek().is_none() {
            return below(visit);
        }

        let mut merge = |key: &[u8], value: &[u8]| {
            while let Some((changed, new)) =
                own.next_if(|(own, _)| if span.is_back { *key <= **own } else { **own <= *key })
            {
                if let Some(new) = new {
                    visit(&changed, &new)?;
                }
                // The change hides the row below, also if it is a delete.
                if changed == key {
                    return ControlFlow::Continue(());
                }
            }
            visit(key, value)
        };

        let mut flow = ControlFlow::Continue(());
        below(&mut |key, value| {
            flow = merge(key, value);
            flow
        })?;
        if flow.is_continue() {
            // The result only says whether the visitor stopped early.
            let _ = own
                .filter_map(|(key, value)| Some((key, value?)))
                .try_for_each(|(key, value)| visit(&key, &value));
        }
        Ok(())
    }
}
