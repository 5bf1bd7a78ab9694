//! A cache of recently read or written rows, so that applying an entry or serving a read rarely searches the database.
//!
//! Each row has the RocksDB sequence number from which on it is current. A write updates the cache before the database, with
//! the sequence number that it will get. A reader ignores rows that are newer than its own sequence number, so it never sees
//! anything that the database would not show it. A miss means unknown, never absent.

use std::sync::atomic::{AtomicU64, Ordering};

use ahash::{AHashMap, RandomState};
use holdfast_core::domain::Table;
use parking_lot::{Mutex, MutexGuard};

/// The number of separately locked parts.
const SHARDS: usize = 8;
/// The size limit of one generation of a shard. A shard holds two.
const GENERATION_BYTES_MAX: usize = 1 << 20;
/// Larger rows are not cached.
const ROW_BYTES_MAX: usize = 64 << 10;
/// The memory overhead of a cached row.
const ROW_OVERHEAD_BYTES: usize = 96;

/// The cache of one state.
#[derive(Default)]
pub(super) struct RowCache {
    shards: [Mutex<Generations>; SHARDS],
    /// Keys contain names that clients choose, so all hashers are seeded.
    hasher: RandomState,
    /// The sequence number of the latest write that has begun.
    last_write: AtomicU64,
}

struct CachedRow {
    /// Absent rows are cached too, because writing a new row looks it up twice.
    value: Option<Vec<u8>>,
    since: u64,
}

/// Invariant: a row is in one of them at most.
#[derive(Default)]
struct Generations {
    young: AHashMap<Vec<u8>, CachedRow>,
    /// Dropped at the next rotation. Rows that are used before then move to `young`.
    old: AHashMap<Vec<u8>, CachedRow>,
    young_bytes: usize,
}

/// When the rows of a table enter the cache.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Caching {
    Never,
    OnRead,
    OnReadOrWrite,
}

/// `key` begins with the table's number.
fn caching_of(key: &[u8]) -> Caching {
    const READ_BY_ENTRIES: [u8; 16] = [
        Table::Meta.number(),
        Table::Namespace.number(),
        Table::Session.number(),
        Table::SessionClaim.number(),
        Table::Lock.number(),
        Table::Claim.number(),
        Table::ConfigHead.number(),
        Table::SessionOwner.number(),
        Table::AccountUsage.number(),
        Table::NamespaceBytes.number(),
        Table::Schemas.number(),
        Table::EtcdFloor.number(),
        Table::Compacted.number(),
        Table::CompactedFolder.number(),
        Table::Retention.number(),
        Table::Tree.number(),
    ];
    match key.first() {
        Some(number) if READ_BY_ENTRIES.contains(number) => Caching::OnReadOrWrite,
        Some(number) if [Table::ConfigVersion.number(), Table::VersionLog.number()].contains(number) => {
            Caching::OnRead
        }
        Some(_) | None => Caching::Never,
    }
}

impl RowCache {
    fn shard(&self, key: &[u8]) -> MutexGuard<'_, Generations> {
        let [byte, ..] = self.hasher.hash_one(key).to_le_bytes();
        self.shards[usize::from(byte) % SHARDS].lock()
    }

    /// Returns the value of a row at the sequence number `at`. On a miss, `read` loads it from the database, as of that
    /// number or a later one.
    pub(super) fn get<E>(
        &self,
        key: &[u8],
        at: u64,
        read: impl FnOnce() -> Result<Option<Vec<u8>>, E>,
    ) -> Result<Option<Vec<u8>>, E> {
        if caching_of(key) == Caching::Never {
            return read();
        }
        if let Some(value) = self.shard(key).get(key, at) {
            return Ok(value);
        }

        // No lock is held during this read, so a write may make its result stale.
        let value = read()?;
        let mut shard = self.shard(key);
        // Checked under the lock: a write that begins later replaces this row.
        if self.last_write.load(Ordering::SeqCst) <= at {
            shard.put(key, value.as_deref(), at);
        }
        Ok(value)
    }

    /// Records a row of the write that is about to get the sequence number `sequence`. Writes must not overlap.
    pub(super) fn write(&self, key: &[u8], value: Option<&[u8]>, sequence: u64) {
        let caching = caching_of(key);
        if caching == Caching::Never {
            return;
        }
        // This must precede the change of the shard, or a concurrent miss could put the old value back.
        if self.last_write.load(Ordering::Relaxed) != sequence {
            self.last_write.store(sequence, Ordering::SeqCst);
        }
        let mut shard = self.shard(key);
        if caching == Caching::OnReadOrWrite && value.is_some() {
            shard.put(key, value, sequence);
        } else {
            shard.remove(key);
        }
    }
}

impl Generations {
    fn get(&mut self, key: &[u8], at: u64) -> Option<Option<Vec<u8>>> {
        let visible = |row: &CachedRow| (row.since <= at).then(|| row.value.clone());
        if let Some(row) = self.young.get(key) {
            return visible(row);
        }
        let (key, row) = self.old.remove_entry(key)?;
        let value = visible(&row);
        self.insert(key, row);
        value
    }

    fn put(&mut self, key: &[u8], value: Option<&[u8]>, since: u64) {
        if value.is_some_and(|value| value.len() > ROW_BYTES_MAX) {
            // An earlier, smaller value must not stay cached.
            return self.remove(key);
        }
        let row = CachedRow { value: value.map(<[u8]>::to_vec), since };
        if let Some(cached) = self.young.get_mut(key) {
            self.young_bytes = self.young_bytes + row.bytes(key) - cached.bytes(key);
            *cached = row;
            self.rotate_if_full();
        } else {
            self.old.remove(key);
            self.insert(key.to_vec(), row);
        }
    }

    fn insert(&mut self, key: Vec<u8>, row: CachedRow) {
        self.young_bytes += row.bytes(&key);
        self.young.insert(key, row);
        self.rotate_if_full();
    }

    fn rotate_if_full(&mut self) {
        if self.young_bytes > GENERATION_BYTES_MAX {
            self.old.clear();
            std::mem::swap(&mut self.old, &mut self.young);
            self.young_bytes = 0;
        }
    }

    fn remove(&mut self, key: &[u8]) {
        match self.young.remove(key) {
            Some(row) => self.young_bytes -= row.bytes(key),
            None => drop(self.old.remove(key)),
        }
    }
}

impl CachedRow {
    fn bytes(&self, key: &[u8]) -> usize {
        key.len() + self.value.as_ref().map_or(0, Vec::len) + ROW_OVERHEAD_BYTES
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::convert::Infallible;

    use holdfast_core::Random;
    use holdfast_core::domain::Table;

    use super::{ROW_BYTES_MAX, RowCache};

    const KEYS: usize = 200;

    fn key(number: usize) -> Vec<u8> {
        let table = [Table::ConfigHead, Table::ConfigHead, Table::ConfigVersion, Table::Event][number % 4];
        [&[table.number()][..], &number.to_be_bytes()].concat()
    }

    /// Sizes that fill several generations, or exceed the limit of a row.
    fn value(random: &mut Random, sequence: u8) -> Option<Vec<u8>> {
        [None, Some(1), Some(ROW_BYTES_MAX), Some(ROW_BYTES_MAX), Some(ROW_BYTES_MAX + 1)][random.index(5)]
            .map(|bytes| vec![sequence; bytes])
    }

    #[test]
    fn a_reader_sees_the_database_at_its_sequence_number_during_and_after_later_writes() {
        let cache = RowCache::default();
        let mut random = Random::new(7);
        let mut database: BTreeMap<(usize, u8), Option<Vec<u8>>> = BTreeMap::new();
        let mut reads = 0;
        let mut misses = 0;
        for sequence in 1..=u8::MAX {
            // A reader is at most at the previous write until this one is complete.
            for latest in [sequence - 1; 10].into_iter().chain([sequence]) {
                if latest < sequence {
                    let number = random.index(KEYS);
                    let value = value(&mut random, sequence);
                    cache.write(&key(number), value.as_deref(), sequence.into());
                    database.insert((number, sequence), value);
                }
                for _ in 0..if latest < sequence { 2 } else { 40 } {
                    let number = random.index(KEYS);
                    let at = latest.saturating_sub([0, 0, 1, 5][random.index(4)]);
                    let stored = database.range((number, 0)..=(number, at)).next_back();
                    let stored = stored.and_then(|(_, value)| value.clone());
                    let found = cache.get(&key(number), at.into(), || {
                        misses += 1;
                        Ok::<_, Infallible>(stored.clone())
                    });
                    assert!(found.unwrap() == stored, "row {number} at {at}, write {sequence}");
                    reads += 1;
                }
            }
        }
        assert!(misses < reads * 2 / 3, "{misses} of {reads} reads missed");
    }
}
