//! Encrypts the entries of the log. Its metadata stays plain.
//!
//! An encrypted entry is in a second envelope, so that damage is found without a key, and older builds see a newer format.
//!
//! The log's list of keys also stands for the snapshots, which have no row that could change. So it is the last list to get shorter.

use std::borrow::Cow;
use std::path::Path;

use bytes::Bytes;
use holdfast_core::domain::KeyFingerprint;
use rocksdb::{DB, WriteBatch};

use super::{ENTRY_PREFIX, LogBounds, LogDb, PURGED_INDEX_KEY, WriteState, entries_of};
use crate::encryption::{DatabaseKeys, KeyList, Keys, RowEncryptor};
use crate::log_sync::Wal as _;
use crate::record::{HEADER_LEN, RecordError, RecordKind};
use crate::sticky_error::StorageError;
use crate::wal_check::Database;

const KEY_LIST_KEY: &[u8] = b"mkeys";
const ENCRYPTED_ENTRY: RecordKind = RecordKind { what: "log entry", version: 0x80 };

/// Reads the list, and checks that the node has its keys. An unused log needs none.
pub(super) fn load_keys(db: &DB, path: &Path, keys: &Keys) -> Result<DatabaseKeys, StorageError> {
    let failed =
        |error: &(dyn std::error::Error + 'static)| StorageError::failed("open the Raft log", path, error);
    let row = db.get(KEY_LIST_KEY).map_err(|error| failed(&error))?;
    let list = KeyList::decode(KEY_LIST_KEY, row)
        .map_err(|source| StorageError::Record { path: path.to_owned(), source })?;
    if !is_unused(db).map_err(|error| failed(&error))? {
        keys.require(list.keys()).map_err(|error| failed(&error))?;
    }
    Ok(DatabaseKeys::new(Database::Log, list, keys.clone()))
}

fn is_unused(db: &DB) -> Result<bool, rocksdb::Error> {
    let mut entries = entries_of(db);
    entries.seek([ENTRY_PREFIX]);
    entries.status()?;
    Ok(!entries.valid() && db.get(PURGED_INDEX_KEY)?.is_none())
}

/// Returns an entry as the database stores it.
pub(super) fn to_stored<'a>(
    encryptor: Option<&mut RowEncryptor>,
    key: &[u8],
    row: &'a [u8],
) -> Cow<'a, [u8]> {
    match encryptor {
        Some(encryptor) => {
            ENCRYPTED_ENTRY.seal(key, |out| out.extend_from_slice(encryptor.encrypt(key, row))).into()
        }
        None => row.into(),
    }
}

/// The inverse of [`to_stored`].
pub(super) fn from_stored(
    keys: &DatabaseKeys,
    path: &Path,
    index: u64,
    stored: &[u8],
) -> Result<Bytes, StorageError> {
    if stored.first() != Some(&ENCRYPTED_ENTRY.version) {
        return Ok(Bytes::copy_from_slice(stored));
    }
    let key = super::entry_key(index);
    let damaged = |_: RecordError| StorageError::Record {
        path: path.to_owned(),
        source: ENCRYPTED_ENTRY.damaged(Some(index)),
    };
    ENCRYPTED_ENTRY.check(&key, stored).map_err(damaged)?;
    let row = keys.decrypt_always(&key, &stored[HEADER_LEN..]);
    row.map(Bytes::from).map_err(|error| StorageError::failed("read the Raft log", path, &error))
}

impl LogDb {
    pub fn key_list(&self) -> KeyList {
        self.log.keys.list()
    }

    /// Gives a log that has never had an entry the first key of the node's file, or none. So a new member never has a plain
    /// entry, and one that waits to be added does not keep a key that the cluster has given up.
    pub fn follow_key_file(&self) -> Result<(), StorageError> {
        let mut writer = self.log.writer();
        if writer.bounds.last.or(writer.bounds.purged).is_some() {
            return Ok(());
        }
        self.set_key_list(&mut writer, KeyList::only(self.log.keys.process().first()))
    }

    /// Encrypts all further entries with this key. Returns the bounds of those before them.
    pub fn switch_key(&self, key: KeyFingerprint) -> Result<LogBounds, StorageError> {
        self.log
            .keys
            .process()
            .require([key])
            .map_err(|error| self.log.fail("encrypt the Raft log", &error))?;
        let mut writer = self.log.writer();
        self.set_key_list(&mut writer, self.key_list().switched_to(key))?;
        Ok(writer.bounds)
    }

    /// Also lists what a state needs, and so the snapshots of that state.
    pub fn include_keys(&self, state: &KeyList) -> Result<(), StorageError> {
        let mut writer = self.log.writer();
        self.set_key_list(&mut writer, self.key_list().including(state))
    }

    /// Lists only the current key. The caller has made sure that no entry or snapshot needs another one, or is plain. Blocks.
    pub fn shorten_key_list(&self) -> Result<(), StorageError> {
        let list = KeyList::only(self.key_list().current());
        self.write_key_list(&mut self.log.writer(), &list)?;

        // An administrator may destroy a key as soon as the node no longer reports it. So that waits until the row is durable.
        self.log.flush()?;
        let _writer = self.log.writer();
        self.log.keys.set_list(list);
        Ok(())
    }

    /// Not synced: ordered before whatever is written next.
    fn set_key_list(&self, writer: &mut WriteState, list: KeyList) -> Result<(), StorageError> {
        if list != self.key_list() {
            self.write_key_list(writer, &list)?;
            self.log.keys.set_list(list);
        }
        Ok(())
    }

    fn write_key_list(&self, writer: &mut WriteState, list: &KeyList) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        batch.put(KEY_LIST_KEY, list.encode(KEY_LIST_KEY));
        self.log.write(writer, batch)
    }
}
