//! The encryption keys of a process.

use std::fmt;
use std::sync::Arc;

use holdfast_core::domain::KeyFingerprint;
use holdfast_runtime::keys::{KeyRing, Secret};
use parking_lot::RwLock;

use super::EncryptionError;
use super::cipher::{Cipher, key_id};
use crate::wal_check::Database;

/// The keys of a file, and those that it had earlier. A process never forgets a key, so no change of the file can make it
/// lose access to its data. Clones share them.
#[derive(Clone, Default)]
pub struct Keys {
    file: Option<Secret<KeyRing>>,
    known: Arc<RwLock<Vec<Arc<Cipher>>>>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys")
    }
}

impl Keys {
    pub fn new(file: Option<Secret<KeyRing>>) -> Self {
        let keys = Self { file, known: Arc::default() };
        keys.accepted();
        keys
    }

    /// Returns whether the process has a key file.
    pub const fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Returns the keys that the next start would find in the file, in their order.
    pub fn in_file(&self) -> Vec<KeyFingerprint> {
        let keys = self.accepted();
        if self.file.as_ref().is_some_and(Secret::is_outdated) { Vec::new() } else { keys }
    }

    /// Returns the keys of the file's last valid contents, which are known from then on.
    pub fn accepted(&self) -> Vec<KeyFingerprint> {
        let Some(file) = &self.file else { return Vec::new() };
        let ciphers: Vec<Cipher> = file.current().all().iter().map(Cipher::new).collect();
        let offered = ciphers.iter().map(|cipher| cipher.fingerprint).collect();
        let mut known = self.known.write();
        for cipher in ciphers {
            if known.iter().all(|other| other.fingerprint != cipher.fingerprint) {
                known.push(Arc::new(cipher));
            }
        }
        offered
    }

    /// Returns the first key of the file's last valid contents.
    pub fn first(&self) -> Option<KeyFingerprint> {
        self.accepted().first().copied()
    }

    /// Checks that the process has these keys.
    ///
    /// # Errors
    /// [`EncryptionError::KeyMissing`], with all that it lacks.
    pub fn require(&self, keys: impl IntoIterator<Item = KeyFingerprint>) -> Result<(), EncryptionError> {
        let offered = self.in_file();
        let needed: Vec<_> = keys.into_iter().filter(|key| self.find(*key).is_none()).collect();
        if needed.is_empty() { Ok(()) } else { Err(EncryptionError::KeyMissing { needed, offered }) }
    }

    fn find(&self, key: KeyFingerprint) -> Option<Arc<Cipher>> {
        self.known.read().iter().find(|cipher| cipher.fingerprint == key).cloned()
    }

    pub(super) fn cipher(&self, key: KeyFingerprint) -> Result<Arc<Cipher>, EncryptionError> {
        self.find(key)
            .ok_or_else(|| EncryptionError::KeyMissing { needed: vec![key], offered: self.in_file() })
    }

    pub(super) fn decrypt(
        &self,
        database: Database,
        key: &[u8],
        stored: &[u8],
    ) -> Result<Vec<u8>, EncryptionError> {
        let id = key_id(stored).ok_or(EncryptionError::Damaged)?;
        let known = self.known.read();
        let mut candidates = known.iter().filter(|cipher| cipher.id() == id).peekable();
        candidates.peek().ok_or(EncryptionError::KeyUnlisted(u32::from_be_bytes(id)))?;
        candidates.find_map(|cipher| cipher.decrypt(database, key, stored)).ok_or(EncryptionError::Damaged)
    }
}
