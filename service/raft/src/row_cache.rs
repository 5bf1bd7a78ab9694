//! A cache of recently read or written rows, so that applying an entry rarely reads the database.
//!
//! A state has a single writer, which records all its writes here, so the cache never differs from the database. A miss
//! means unknown, never absent.

use std::borrow::Cow;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ahash::AHashMap;
use holdfast_core::domain::Table;

/// The size limit of one generation. The cache holds two.
const GENERATION_BYTES_MAX: usize = 4 << 20;
/// The memory overhead of a cached row.
const ROW_OVERHEAD_BYTES: usize = 96;

/// The cache of one state; a replaced state needs a new one. The lock is uncontended, because there is a single writer.
#[derive(Debug, Default)]
pub(super) struct RowCache(Mutex<CacheGenerations>);

/// Rows by key. Keys contain names that clients choose, so the hasher is seeded per process.
type CachedRows = AHashMap<Vec<u8>, Option<Vec<u8>>>;

/// Invariant: a row is in one of them at most.
#[derive(Debug, Default)]
struct CacheGenerations {
    /// Absent rows are cached too, because writing a new row looks it up twice.
    young: CachedRows,
    /// Dropped at the next rotation. Rows that are used before then move to `young`.
    old: CachedRows,
    young_bytes: usize,
}

/// Whether the row belongs to a table that entries read repeatedly. `key` begins with the table's number.
fn is_cached(key: &[u8]) -> bool {
    const TABLES: [u8; 11] = [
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
    ];
    key.first().is_some_and(|number| TABLES.contains(number))
}

impl RowCache {
    fn generations(&self) -> MutexGuard<'_, CacheGenerations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes the value of a row to `take`. On a miss, `read` loads it from the database.
    pub(super) fn find<T, E>(
        &self,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> Result<Option<Vec<u8>>, E>,
        take: impl FnOnce(Cow<'_, [u8]>) -> T,
    ) -> Result<Option<T>, E> {
        if !is_cached(key) {
            return Ok(read(key)?.map(|value| take(value.into())));
        }
        let mut generations = self.generations();
        if let Some(value) = generations.young.get(key) {
            return Ok(value.as_deref().map(|value| take(value.into())));
        }
        let found = match generations.old.remove(key) {
            Some(value) => value,
            None => read(key)?,
        };
        let taken = found.as_deref().map(|value| take(value.into()));
        generations.insert(key.to_vec(), found);
        Ok(taken)
    }

    /// Updates the cache with rows that were written to the database.
    pub(super) fn record_writes(&self, rows: impl IntoIterator<Item = (Vec<u8>, Option<Vec<u8>>)>) {
        let mut generations = self.generations();
        for (key, value) in rows.into_iter().filter(|(key, _)| is_cached(key)) {
            generations.old.remove(&key);
            match value {
                Some(value) => generations.insert(key, Some(value)),
                None => generations.remove(&key),
            }
        }
    }
}

impl CacheGenerations {
    fn insert(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        let key_bytes = key.len();
        self.young_bytes += bytes_of(key_bytes, value.as_ref());
        if let Some(replaced) = self.young.insert(key, value) {
            self.young_bytes -= bytes_of(key_bytes, replaced.as_ref());
        }
        if GENERATION_BYTES_MAX < self.young_bytes {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some(value) = self.young.remove(key) {
            self.young_bytes -= bytes_of(key.len(), value.as_ref());
        }
    }
}

fn bytes_of(key_bytes: usize, value: Option<&Vec<u8>>) -> usize {
    key_bytes + value.map_or(0, Vec::len) + ROW_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::convert::Infallible;

    use holdfast_core::domain::Table;
    use proptest::prelude::*;

    use super::{GENERATION_BYTES_MAX, RowCache};

    /// A write (`None` deletes) or a look-up of one of a few keys.
    #[derive(Debug, Clone)]
    enum CacheOp {
        Write(u8, Option<u8>),
        Read(u8),
    }

    fn operations() -> impl Strategy<Value = Vec<CacheOp>> {
        let operation = prop_oneof![
            (0_u8..12, any::<Option<u8>>()).prop_map(|(key, value)| CacheOp::Write(key, value)),
            (0_u8..12).prop_map(CacheOp::Read),
        ];
        prop::collection::vec(operation, 1..80)
    }

    fn key(number: u8) -> Vec<u8> {
        let table = if number.is_multiple_of(3) { Table::ConfigVersion } else { Table::ConfigHead };
        vec![table.number(), number]
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(300) })]

        #[test]
        fn a_lookup_matches_the_database(operations in operations()) {
            let (row_cache, mut database) = (RowCache::default(), BTreeMap::new());
            for operation in operations {
                match operation {
                    CacheOp::Write(number, value) => {
                        // Large enough for several generations.
                        let value = value.map(|byte| vec![byte; GENERATION_BYTES_MAX / 5]);
                        match &value {
                            Some(value) => drop(database.insert(key(number), value.clone())),
                            None => drop(database.remove(&key(number))),
                        }
                        row_cache.record_writes([(key(number), value)]);
                    }
                    CacheOp::Read(number) => {
                        let read = |key: &[u8]| Ok::<_, Infallible>(database.get(key).cloned());
                        let found = row_cache.find(&key(number), read, |value| value.into_owned()).unwrap();
                        prop_assert_eq!(found.as_ref(), database.get(&key(number)));
                    }
                }
            }
        }
    }
}
