//! The row in which a database lists the keys that it needs.

use std::collections::BTreeSet;

use holdfast_core::domain::KeyFingerprint;
use serde::{Deserialize, Serialize};

use crate::record::{RecordError, RecordKind};

const RECORD: RecordKind = RecordKind { what: "list of encryption keys", version: 1 };

/// The keys that the files of a database may need. `None` stands for plaintext. A database without the row has only that.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyList {
    /// The key of new rows.
    current: Option<KeyFingerprint>,
    /// It never has the current one.
    others: BTreeSet<Option<KeyFingerprint>>,
}

impl KeyList {
    /// Returns the list of a database that has only rows with this key.
    pub const fn only(key: Option<KeyFingerprint>) -> Self {
        Self { current: key, others: BTreeSet::new() }
    }

    /// Returns the key of new rows.
    pub const fn current(&self) -> Option<KeyFingerprint> {
        self.current
    }

    /// Returns all keys, the current one first.
    pub fn keys(&self) -> impl Iterator<Item = KeyFingerprint> {
        self.entries().flatten()
    }

    /// Returns whether the files may have values that are not encrypted.
    pub fn has_plaintext(&self) -> bool {
        self.entries().any(|entry| entry.is_none())
    }

    fn entries(&self) -> impl Iterator<Item = Option<KeyFingerprint>> {
        std::iter::once(self.current).chain(self.others.iter().copied())
    }

    /// Returns this list with the entries of another one.
    #[must_use]
    pub fn including(&self, other: &Self) -> Self {
        let others = self.entries().chain(other.entries()).filter(|entry| *entry != self.current);
        Self { current: self.current, others: others.collect() }
    }

    /// Returns this list with another key for new rows.
    #[must_use]
    pub(crate) fn switched_to(&self, key: KeyFingerprint) -> Self {
        Self::only(Some(key)).including(self)
    }

    pub(crate) fn encode(&self, row_key: &[u8]) -> Vec<u8> {
        let payload = postcard::to_stdvec(self).expect("a list is plain data");
        RECORD.seal(row_key, |out| out.extend_from_slice(&payload))
    }

    pub(crate) fn decode(row_key: &[u8], row: Option<Vec<u8>>) -> Result<Self, RecordError> {
        let Some(row) = row else { return Ok(Self::default()) };
        postcard::from_bytes(&RECORD.open(row_key, &row.into())?).map_err(|_| RECORD.damaged(None))
    }
}
