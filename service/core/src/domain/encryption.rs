//! The key with which the members encrypt their files. The state has only its fingerprint, and each member does the work by itself.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::tables::record;
use crate::domain::{Fault, Table, Tables, View};

/// The name of an encryption key, derived from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyFingerprint(pub [u8; 8]);

impl fmt::Display for KeyFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

impl<T: Tables> View<'_, T> {
    /// Returns the cluster's encryption key, if it has one.
    pub fn encryption_key(&self) -> Result<Option<KeyFingerprint>, Fault> {
        record::read(self.tables(), Table::Encryption, &[])
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn set_encryption_key(&mut self, key: Option<KeyFingerprint>) -> Result<(), Fault> {
        self.set_row(Table::Encryption, Vec::new(), key)
    }
}
