//! Encrypts the values of the state, and moves existing rows to another key.

use std::ops::ControlFlow;
use std::path::Path;

use holdfast_core::domain::{KeyFingerprint, Table};
use rocksdb::{DB, DBRawIterator, Range, WriteBatch};

use super::buffer::Span;
use super::{Compaction, StateDb, bounded, iterate};
use crate::encryption::{DatabaseKeys, EncryptionError, KeyList, Keys, OVERHEAD_BYTES, RowEncryptor};
use crate::record::HEADER_LEN;
use crate::sticky_error::StorageError;
use crate::wal_check::Database;

/// The key prefix of the rows that belong to Raft rather than to the core. No table has this number.
pub const RAFT_ROWS: u8 = 0xf0;
/// The key of the row with the last applied log id and membership.
pub const APPLIED_KEY: [u8; 2] = [RAFT_ROWS, b'a'];
const KEY_LIST_KEY: [u8; 2] = [RAFT_ROWS, b'k'];

/// One step of a change of the key reads this much. Write-backs wait meanwhile.
const STEP_BYTES: usize = 1 << 20;
const STEP_ROWS: u64 = 4_000;

/// The reason why a row cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum RowError {
    #[error("{0}")]
    Database(#[from] rocksdb::Error),
    #[error("{0}")]
    Encryption(#[from] EncryptionError),
}

/// The position of a pass that encrypts all rows with the current key.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct EncryptionPass {
    next: Vec<u8>,
    /// The size of the rows that it has written since the last [`Self::take_copied`], and the key at which those begin.
    pub copied_bytes: u64,
    copied_from: Vec<u8>,
}

impl EncryptionPass {
    /// Returns the compaction that removes the originals of the rows that it has written since the last call.
    pub fn take_copied(&mut self) -> Compaction {
        self.copied_bytes = 0;
        let from = std::mem::replace(&mut self.copied_from, self.next.clone());
        Compaction::range(from..=self.next.clone())
    }
}

/// The metadata and the applied position stay plain, so that every build can report the level, and a snapshot can be described
/// without a key. So does a row that is only a header, whose checksum covers nothing but its key.
fn stays_plain(key: &[u8], value: &[u8]) -> bool {
    value.len() <= HEADER_LEN
        || key.first() == Some(&Table::Meta.number())
        || key == APPLIED_KEY
        || key == KEY_LIST_KEY
}

/// Returns a value as the database stores it.
pub(super) fn to_stored<'a>(
    encryptor: &'a mut Option<RowEncryptor>,
    key: &[u8],
    value: &'a [u8],
) -> &'a [u8] {
    match encryptor {
        Some(encryptor) if !stays_plain(key, value) => encryptor.encrypt(key, value),
        Some(_) | None => value,
    }
}

pub(super) fn load_keys(db: &DB, path: &Path) -> Result<DatabaseKeys, StorageError> {
    let row = db.get(KEY_LIST_KEY).map_err(|error| StorageError::failed("read the state", path, &error))?;
    let list = KeyList::decode(&KEY_LIST_KEY, row)
        .map_err(|source| StorageError::Record { path: path.to_owned(), source })?;
    Ok(DatabaseKeys::new(Database::State, list, Keys::default()))
}

impl StateDb {
    /// Gives the state its keys. Without them, an encrypted state can only read its plain rows.
    ///
    /// # Errors
    /// When a key of its list is missing.
    pub fn unlock(mut self, keys: &Keys) -> Result<Self, StorageError> {
        let list = self.key_list();
        keys.require(list.keys())
            .map_err(|error| StorageError::failed("open the state", self.path(), &error))?;
        self.keys = DatabaseKeys::new(Database::State, list, keys.clone());
        Ok(self)
    }

    /// Returns whether the database has ever had a row. Buffered rows do not count.
    pub fn has_stored_rows(&self) -> bool {
        // An ingested file can have the sequence number 0.
        self.sequence() > 0 || self.maintenance().space_demand().files > 0
    }

    pub fn key_list(&self) -> KeyList {
        self.keys.list()
    }

    /// Encrypts all further rows with this key, including those that are still buffered. Blocks.
    pub fn switch_key(&self, key: KeyFingerprint) -> Result<(), StorageError> {
        self.keys.process().require([key]).map_err(|error| self.fail("encrypt the state", &error))?;
        if self.key_list().current() == Some(key) {
            return Ok(());
        }
        self.store_key_list(|| {
            // A database that has never had a row needs no conversion.
            if self.has_stored_rows() { self.key_list().switched_to(key) } else { KeyList::only(Some(key)) }
        })
    }

    /// Lists only the current key. The caller has made sure that no file has a row with another one, or a plain one. Blocks.
    pub fn shorten_key_list(&self) -> Result<(), StorageError> {
        self.store_key_list(|| KeyList::only(self.key_list().current()))
    }

    fn store_key_list(&self, list: impl FnOnce() -> KeyList) -> Result<(), StorageError> {
        self.sticky_error.check()?;
        // Held until the list is in effect, so that no row is written with a key that it lacks.
        let _writing = self.writing.lock();
        let list = list();
        let mut batch = WriteBatch::default();
        batch.put(KEY_LIST_KEY, list.encode(&KEY_LIST_KEY));
        self.db.write_without_wal(batch).map_err(|error| self.fail("write the state", &error))?;

        // Files of new versions reach the disk before the memtable, so a key must not be used before its list is durable.
        self.db.flush().map_err(|error| self.fail("flush the state", &error))?;
        self.keys.set_list(list);
        Ok(())
    }

    /// Writes the next rows again that lack the current key. Returns `None` after the last row. Blocks.
    ///
    /// # Errors
    /// When a row cannot be read. That does not set the sticky error, so the state can still be rebuilt.
    pub fn encrypt_step(&self, pass: EncryptionPass) -> Result<Option<EncryptionPass>, StorageError> {
        self.sticky_error.check()?;
        // No other write can come between reading a row and writing it. The caches stay valid, because no plaintext changes.
        let _writing = self.writing.lock();
        let mut batch = WriteBatch::default();
        let rest = self
            .encrypt_rows(pass, &mut batch)
            .map_err(|error| StorageError::failed("encrypt the state", self.path(), &error))?;
        self.db.write_without_wal(batch).map_err(|error| self.fail("write the state", &error))?;
        Ok(rest)
    }

    fn encrypt_rows(
        &self,
        EncryptionPass { next, mut copied_bytes, copied_from }: EncryptionPass,
        batch: &mut WriteBatch,
    ) -> Result<Option<EncryptionPass>, RowError> {
        let Some(mut encryptor) = self.keys.encryptor()? else { return Ok(None) };
        let mut options = bounded(Span { start: &next, end: &[RAFT_ROWS + 1], is_back: false });
        options.fill_cache(false);
        let mut iterator = self.db.raw_iterator_opt(options);
        iterator.seek(&next);

        let mut rows = 0;
        let mut bytes = 0;
        while let Some((key, stored)) = iterator.item() {
            if rows == STEP_ROWS || bytes >= STEP_BYTES {
                copied_bytes += batch.size_in_bytes() as u64;
                return Ok(Some(EncryptionPass { next: key.to_vec(), copied_bytes, copied_from }));
            }
            rows += 1;
            bytes += key.len() + stored.len();
            if !stays_plain(key, stored) && !encryptor.has_encrypted(key, stored) {
                let decrypted = self.keys.decrypt(key, stored)?;
                batch.put(key, encryptor.encrypt(key, decrypted.as_deref().unwrap_or(stored)));
            }
            iterator.next();
        }
        iterator.status()?;
        Ok(None)
    }

    /// Estimates the part of the files that a pass has covered, in percent.
    pub fn encrypted_percent(&self, pass: &EncryptionPass) -> u64 {
        let ranges = [Range::new(&[], &pass.next), Range::new(&[], &[RAFT_ROWS + 1])];
        let sizes = self.db.get_approximate_sizes(&ranges);
        (100 * sizes[0] / sizes[1].max(1)).min(99)
    }

    /// Returns an upper bound of the bytes by which the files grow when all rows get another key. Plain rows lose RocksDB's
    /// compression, whereas encrypted ones keep their size. Blocks.
    pub fn growth_by_encryption(&self) -> u64 {
        if !self.key_list().has_plaintext() {
            return 0;
        }
        let tables = holdfast_rocksdb::table_sizes(&self.db);
        let encrypted: u64 = tables.iter().map(|table| table.row_bytes + table.rows * OVERHEAD_BYTES).sum();
        encrypted.saturating_sub(self.maintenance().space_demand().files)
    }

    /// Returns the plaintext of a lookup in the database.
    pub(super) fn decrypted(
        &self,
        key: &[u8],
        found: Result<Option<Vec<u8>>, rocksdb::Error>,
    ) -> Result<Option<Vec<u8>>, RowError> {
        let Some(stored) = found? else { return Ok(None) };
        Ok(Some(self.keys.decrypt(key, &stored)?.unwrap_or(stored)))
    }

    /// Like [`iterate`], with the plaintext of the values.
    pub(super) fn iterate_decrypted(
        &self,
        iterator: DBRawIterator<'_>,
        span: Span<'_>,
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), RowError> {
        let mut failure = None;
        iterate(iterator, span, |key, stored| match self.keys.decrypt(key, stored) {
            Ok(decrypted) => visit(key, decrypted.as_deref().unwrap_or(stored)),
            Err(error) => {
                failure = Some(error);
                ControlFlow::Break(())
            }
        })?;
        failure.map_or(Ok(()), |error| Err(error.into()))
    }
}
