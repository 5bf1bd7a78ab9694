//! A hash of the whole state, updated with every batch, by which members detect that one of them
//! has diverged.
//!
//! The hash is a sum over the rows, so rows can be added and subtracted one by one in any order. A
//! row's term is computed from its key and the checksum that it stores anyway. The sum is therefore
//! nearly free, and misses a difference in one row with a probability of 2⁻³².
//!
//! Subtracting a row requires its old checksum. Rows that change in place are looked up, which is
//! cheap: the batch has just read all of them except the claim tombstones that it deletes. The
//! stored checksum is used, so a value other than the hashed one leaves a difference in the sum
//! even after the row is overwritten. All other rows are written once and deleted unread. Their key
//! counts while they exist, and their value counts in a second sum over everything ever written,
//! from which nothing is subtracted.
//!
//! Members may run different builds for a while. A build that encodes rows differently needs a new
//! [`Level`](crate::domain::Level), or each build would take the other's state for damaged.

use crate::domain::{Changes, Fault, Table, Tables, tables::record};

/// The hash of a state. It is equal on all replicas that applied the same entries, regardless of
/// batch boundaries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StateHash {
    /// The sum over all existing rows.
    pub rows: u64,
    /// The sum over all values that were ever written to tables whose rows do not change.
    pub written: u64,
}

/// The lifecycle of the rows of a table.
enum RowLifecycle {
    /// They change in place.
    Changes,
    /// Each is written only while it is absent, and deleted only while it exists.
    Once,
    /// Each is written once, and may be deleted although it is absent, so only the written value
    /// counts.
    OnceOrGone,
}

const fn lifecycle(table: Table) -> RowLifecycle {
    match table {
        Table::Meta
        | Table::Namespace
        | Table::Session
        | Table::SessionClaim
        | Table::SessionTombstone
        | Table::Lock
        | Table::Claim
        | Table::ConfigHead
        | Table::ElectionValue
        | Table::Policy
        | Table::AccountUsage
        | Table::NamespaceBytes
        | Table::Note
        | Table::Schemas
        | Table::SchemaDocument
        | Table::EtcdFloor
        | Table::EtcdMember
        | Table::Retention
        | Table::CompactedFolder
        | Table::Releases
        | Table::ReleaseItems
        | Table::ReleasedPrefixes
        | Table::Rollout
        | Table::RolloutProgress
        | Table::RolloutHistory
        | Table::SecretPrefixes
        | Table::Tree
        | Table::Znode
        | Table::ZnodeChildren
        | Table::DueContainer
        | Table::TreeSession
        | Table::TreeCredential
        | Table::Hold
        | Table::QueuedHold
        | Table::Conversion
        | Table::EventChunk
        | Table::Encryption
        | Table::OperatingState
        | Table::Succession
        | Table::RolloutOptions
        | Table::EtcdNamespace
        | Table::ZnodeTtl
        | Table::LongestLease
        | Table::Revocation
        | Table::SessionRevocation
        | Table::ProvisionalClaim
        | Table::Compacted => RowLifecycle::Changes,
        Table::Holder
        | Table::Queue
        | Table::SessionClaimTombstone
        | Table::Age
        | Table::LockDelay
        | Table::ConfigVersion
        | Table::Replay
        | Table::ReplayAge
        | Table::RemovedNode
        | Table::ConfigChange
        | Table::Superseded
        | Table::SessionKey
        | Table::Event
        | Table::SessionOwner
        | Table::OwnedSession
        | Table::AccountReplay
        | Table::VersionLog
        | Table::ReplayAccount => RowLifecycle::Once,
        Table::Prunable => RowLifecycle::OnceOrGone,
    }
}

/// Returns a row's term of the sum. Checksums are linear, so without mixing the errors of two rows
/// could cancel out. The steps are those of SplitMix64 (Steele, Lea, Flood, "Fast Splittable
/// Pseudorandom Number Generators", 2014).
const fn share(place: u32, checksum: u32) -> u64 {
    let mut mixed = (((place as u64) << 32) | checksum as u64).wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

impl StateHash {
    /// Accounts for a write, or a delete if `value` is `None`. Ignores rows that change in place.
    pub(crate) fn account_for(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        let stays = match lifecycle(table) {
            RowLifecycle::Changes => return,
            RowLifecycle::Once => true,
            RowLifecycle::OnceOrGone => false,
        };
        let place = record::key_checksum(table, key);
        let presence = if stays { share(place, 0) } else { 0 };
        match value {
            Some(value) => {
                self.rows = self.rows.wrapping_add(presence);
                self.written = self.written.wrapping_add(share(place, record::carried_checksum(value)));
            }
            None => self.rows = self.rows.wrapping_sub(presence),
        }
    }

    /// Accounts for a batch: the writes that it overwrote itself
    /// ([`Batch::hash`](crate::domain::Batch::hash)), and its final changes. `before` has the rows
    /// from before the batch.
    ///
    /// # Errors
    /// [`Fault`] when a row cannot be read.
    pub fn follow(&mut self, before: &impl Tables, batch: Self, changes: &Changes) -> Result<(), Fault> {
        self.rows = self.rows.wrapping_add(batch.rows);
        self.written = self.written.wrapping_add(batch.written);
        for ((table, key), value) in changes {
            if !matches!(lifecycle(*table), RowLifecycle::Changes) {
                self.account_for(*table, key, value.as_deref());
                continue;
            }
            let place = record::key_checksum(*table, key);
            if let Some(old) = before.checksum(*table, key)? {
                self.rows = self.rows.wrapping_sub(share(place, old));
            }
            if let Some(new) = value {
                self.rows = self.rows.wrapping_add(share(place, record::carried_checksum(new)));
            }
        }
        Ok(())
    }
}

/// The sum over the rows, recomputed by a full scan.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Recount {
    rows: u64,
    damaged: u64,
    newer: bool,
}

impl Recount {
    /// Adds a row of the table with this number on disk.
    pub fn add(&mut self, number: u8, key: &[u8], value: &[u8]) {
        self.newer |= record::is_newer(number, key, value);
        let Some(table) = Table::of_number(number) else {
            self.damaged += 1;
            return;
        };
        let (checksum, is_intact) = record::actual_checksum(table, key, value);
        self.damaged += u64::from(!is_intact);
        let share = match lifecycle(table) {
            RowLifecycle::Changes => share(record::key_checksum(table, key), checksum),
            RowLifecycle::Once => share(record::key_checksum(table, key), 0),
            RowLifecycle::OnceOrGone => 0,
        };
        self.rows = self.rows.wrapping_add(share);
    }

    /// Returns the hash of these rows, for a state without a stored hash.
    #[must_use]
    pub const fn hash(&self) -> StateHash {
        StateHash { rows: self.rows, written: 0 }
    }

    /// Whether a newer build wrote one of the rows: it is intact, but of an unknown table or format. Check this before
    /// [`Self::is_damaged`].
    #[must_use]
    pub const fn is_newer(&self) -> bool {
        self.newer
    }

    /// Returns whether a row belongs to an unknown table or has a wrong checksum.
    #[must_use]
    pub const fn is_damaged(&self) -> bool {
        self.damaged > 0
    }

    /// Whether these are exactly the rows that were hashed when they were written.
    #[must_use]
    pub const fn equals(&self, kept: StateHash) -> bool {
        !self.is_damaged() && self.rows == kept.rows
    }
}

#[cfg(test)]
mod tests {
    use super::{Recount, StateHash};
    use crate::domain::{Changes, MemoryTables, Table, tables::record};

    fn row(table: Table, key: &[u8], record: u64) -> ((Table, Vec<u8>), Option<Vec<u8>>) {
        ((table, key.to_vec()), Some(record::seal(table, key, &record)))
    }

    /// Returns the tables with these rows, and their incrementally maintained hash.
    fn kept(rows: &Changes) -> (MemoryTables, StateHash) {
        let mut tables = MemoryTables::default();
        let mut hash = StateHash::default();
        for row in rows {
            let changes = vec![row.clone()];
            hash.follow(&tables, StateHash::default(), &changes).unwrap();
            tables.write(changes);
        }
        (tables, hash)
    }

    fn recount(tables: &MemoryTables) -> Recount {
        let mut recount = Recount::default();
        tables.rows().for_each(|(table, key, value)| recount.add(table.number(), key, value));
        recount
    }

    fn rows() -> Changes {
        vec![
            row(Table::ConfigHead, b"a", 1),
            row(Table::ConfigHead, b"a", 2),
            row(Table::ConfigVersion, b"a1", 1),
            row(Table::ConfigVersion, b"a2", 2),
            ((Table::ConfigVersion, b"a1".to_vec()), None),
            row(Table::Prunable, b"a1", 0),
            ((Table::Prunable, b"never there".to_vec()), None),
        ]
    }

    #[test]
    fn rows_that_are_lost_changed_or_too_many_are_noticed() {
        let (tables, hash) = kept(&rows());
        assert!(recount(&tables).equals(hash));
        let mut damaged = record::seal(Table::ConfigVersion, b"a2", &2_u64);
        *damaged.last_mut().unwrap() ^= 1;
        for change in [
            ((Table::ConfigHead, b"a".to_vec()), None),
            ((Table::ConfigVersion, b"a2".to_vec()), None),
            ((Table::ConfigVersion, b"a2".to_vec()), Some(damaged)),
            row(Table::ConfigHead, b"a", 1),
            row(Table::ConfigVersion, b"a1", 1),
        ] {
            let mut other = tables.clone();
            other.write(vec![change.clone()]);
            assert!(!recount(&other).equals(hash), "{change:?}");
        }
        let mut unknown = recount(&tables);
        unknown.add(0xee, b"", b"");
        assert!(!unknown.equals(hash));
    }

    #[test]
    fn a_row_that_had_another_value_is_noticed_after_it_was_overwritten() {
        let (mut tables, mut hash) = kept(&rows());
        let (_, expected) = kept(&[rows(), vec![row(Table::ConfigHead, b"a", 3)]].concat());
        tables.write(vec![row(Table::ConfigHead, b"a", 7)]);
        hash.follow(&tables, StateHash::default(), &vec![row(Table::ConfigHead, b"a", 3)]).unwrap();
        assert_ne!(hash, expected);
    }

    #[test]
    fn another_value_of_a_row_that_never_changes_stays_in_the_hash() {
        let written = |value| kept(&vec![row(Table::ConfigVersion, b"a1", value)]).1;
        assert_eq!(written(1).rows, written(2).rows);
        assert_ne!(written(1).written, written(2).written);
        let dropped = |value| {
            kept(&vec![
                row(Table::ConfigVersion, b"a1", value),
                ((Table::ConfigVersion, b"a1".to_vec()), None),
            ])
            .1
        };
        assert_ne!(dropped(1), dropped(2));
    }
}
