//! The storage layout of config versions.
//!
//! Versions go to `VersionLog` in the order of their revisions: it grows at one end, retention shortens it at the other, and the rest
//! stays where it is. In the order of keys, every write would land among the old ones, and the database would rewrite them again and
//! again. Versions that were written below cluster level 5 are such *whole* rows of `ConfigVersion`, until they are converted.
//!
//! A key finds its versions by their revisions. Its head lists the newest ones, which costs no further row. A full list becomes a
//! *page* in `ConfigVersion`, under its last revision, and so does the list of a key that is deleted.
//!
//! ```text
//!   ConfigVersion                                           ConfigHead
//!   (k, 3) whole    (k, 40) page 7 … 40   (k, 95) page 44 … 95    k: 98, 120
//!                            │                     │                  │
//!   VersionLog            (7, k) … (40, k)     (44, k) … (95, k)   (98, k)  (120, k)
//! ```
//!
//! Lists are never shortened, so they can begin with revisions whose versions are deleted. The last revision of a list always has
//! its version, because a key loses its oldest versions first, and a page is deleted with its last one.
//!
//! Whole rows and pages can follow each other in any order, so the conversion of older stores needs no other reader.

mod changes;
mod convert;
mod cursor;
mod read;
mod read_ahead;
mod write;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) use self::changes::CHANGE_TABLES;
pub(crate) use self::convert::Conversion;
pub(crate) use self::cursor::{VersionCursor, VersionRun, VersionSearch};
pub(crate) use self::read_ahead::ReadAhead;
use crate::Revision;
use crate::domain::tables::key::KeyReader;
use crate::domain::{Fault, Table, tables::record};

/// The length at which a list becomes a page. Apply depends on it.
const PAGE_REVISIONS: usize = 16;
/// The first byte of a page. Those of whole rows are the variants of `ConfigVersion`.
const PAGE_TAG: u8 = 2;

/// Consecutive revisions of one key, in ascending order. They are stored as differences.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Revisions(pub(crate) Vec<Revision>);

/// The metadata that lets retention delete a version from the log without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LoggedVersion {
    /// The writes since its key was created, this one included. Only the first has a row in `ConfigChange`.
    pub(crate) number: u64,
    /// Whether it is the last one of a page.
    pub(crate) ends_page: bool,
}

impl Revisions {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the last one that is not after a revision.
    pub(crate) fn newest_up_to(&self, at: Revision) -> Option<Revision> {
        self.0.iter().copied().rfind(|revision| *revision <= at)
    }

    /// Decodes a row of `ConfigVersion` if it is a page.
    pub(crate) fn of_page(row: &[u8], value: &[u8]) -> Result<Option<Self>, Fault> {
        if !is_page(value) {
            return Ok(None);
        }
        let (_, revisions): (u8, Self) = record::open(Table::ConfigVersion, row, value)?;
        Ok(Some(revisions))
    }
}

impl Serialize for Revisions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut previous = 0;
        let numbers = self.0.iter().map(|revision| revision.as_u64());
        serializer.collect_seq(numbers.map(|number| number - std::mem::replace(&mut previous, number)))
    }
}

impl<'de> Deserialize<'de> for Revisions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut sum = 0_u64;
        let revisions = Vec::<u64>::deserialize(deserializer)?.into_iter().map(|difference| {
            sum = sum.saturating_add(difference);
            Revision::new(sum)
        });
        Ok(Self(revisions.collect()))
    }
}

fn is_page(value: &[u8]) -> bool {
    record::tag(value) == Some(PAGE_TAG)
}

/// Returns whether a row of the table with this number on disk is one version of a config key.
#[must_use]
pub fn is_version_row(number: u8, value: &[u8]) -> bool {
    number == Table::VersionLog.number() || (number == Table::ConfigVersion.number() && !is_page(value))
}

/// Splits the key of a row of `ConfigVersion` into the key of its head and its revision.
pub(crate) fn split_row(row: &[u8]) -> Result<(&[u8], Revision), Fault> {
    match row.split_last_chunk() {
        Some(([head @ .., 0], revision)) => Ok((head, Revision::new(u64::from_be_bytes(*revision)))),
        Some(_) | None => Err(KeyReader::new(Table::ConfigVersion, row).damaged()),
    }
}

/// The inverse of [`split_row`].
pub(crate) fn join_row(head: &[u8], revision: Revision) -> Vec<u8> {
    [head, &[0], &revision.as_u64().to_be_bytes()].concat()
}
