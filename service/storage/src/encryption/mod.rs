//! Encryption at rest. Rows are encrypted on their way into RocksDB, and decrypted on their way out, so buffers, caches and all
//! callers have plaintext.
//!
//! Each database has one plain row, its [`KeyList`]. A key is in that list before the first row uses it, and leaves it only after the
//! last. So a node knows at its start whether it can read all its data, and there is no separate file for a crash to damage.

mod cipher;
mod key_list;
mod keys;
mod temporary;

use holdfast_core::domain::KeyFingerprint;
use parking_lot::RwLock;

use self::cipher::is_encrypted;
pub(crate) use self::cipher::{OVERHEAD_BYTES, RowEncryptor};
pub use self::key_list::KeyList;
pub use self::keys::Keys;
pub use self::temporary::PrivateFile;
use crate::wal_check::Database;

/// The reason why rows cannot be encrypted or decrypted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncryptionError {
    #[error(
        "the data needs the encryption key {}, and the node has {}",
        join_keys(needed),
        join_keys(offered)
    )]
    KeyMissing { needed: Vec<KeyFingerprint>, offered: Vec<KeyFingerprint> },
    /// A row names a key that its database does not list. That is not proof of damage.
    #[error("the data needs the encryption key whose fingerprint begins with {0:08x}")]
    KeyUnlisted(u32),
    /// It has the same consequences as a wrong checksum in RocksDB.
    #[error("Corruption: an encrypted row has a wrong authentication tag")]
    Damaged,
}

/// Formats fingerprints for a message.
pub fn join_keys(keys: &[KeyFingerprint]) -> String {
    if keys.is_empty() {
        return "no key".to_owned();
    }
    keys.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
}

/// The keys of one open database.
pub(crate) struct DatabaseKeys {
    database: Database,
    keys: Keys,
    /// A copy of its row.
    list: RwLock<KeyList>,
}

impl DatabaseKeys {
    pub(crate) const fn new(database: Database, list: KeyList, keys: Keys) -> Self {
        Self { database, keys, list: RwLock::new(list) }
    }

    /// Returns the keys of the process.
    pub(crate) const fn process(&self) -> &Keys {
        &self.keys
    }

    pub(crate) fn list(&self) -> KeyList {
        self.list.read().clone()
    }

    /// Adopts a list whose row has been written. The caller holds the lock that orders the database's writes.
    pub(crate) fn set_list(&self, list: KeyList) {
        *self.list.write() = list;
    }

    /// Returns the encryptor for new rows, or `None` if they stay plain. The caller holds the lock that orders the writes.
    pub(crate) fn encryptor(&self) -> Result<Option<RowEncryptor>, EncryptionError> {
        let current = self.list.read().current();
        let cipher = current.map(|key| self.keys.cipher(key)).transpose()?;
        Ok(cipher.map(|cipher| RowEncryptor::new(cipher, self.database)))
    }

    /// Returns the plaintext of a stored value, or `None` if that is not encrypted.
    pub(crate) fn decrypt(&self, key: &[u8], stored: &[u8]) -> Result<Option<Vec<u8>>, EncryptionError> {
        if !is_encrypted(stored) || self.list.read().current().is_none() {
            return Ok(None);
        }
        self.decrypt_always(key, stored).map(Some)
    }

    /// Returns the plaintext of a value that must be encrypted.
    pub(crate) fn decrypt_always(&self, key: &[u8], stored: &[u8]) -> Result<Vec<u8>, EncryptionError> {
        self.keys.decrypt(self.database, key, stored)
    }
}

#[cfg(test)]
mod encryption_test;
