//! The record of the longest lease.

use super::CheckedStore;
use super::golden_level_4::assert_pinned;
use super::restore::restore_as;
use crate::domain::{Command, LeaseRecord, RestoreKind};

fn lease(day: u32, lease_ms: u64) -> LeaseRecord {
    LeaseRecord { day, lease_ms, name: "job".to_owned() }
}

fn store_with<const N: usize>(leases: [LeaseRecord; N]) -> CheckedStore {
    let mut store = CheckedStore::founded_at(7);
    store.apply_all(leases.map(Command::NoteLease));
    store
}

#[test]
fn the_command_and_its_row_are_as_pinned() {
    let commands = [Command::NoteLease(lease(300, 5))];
    assert_pinned(
        CheckedStore::founded_at(1),
        commands.into_iter(),
        include_str!("lease_record_level_7.txt"),
    );
}

#[test]
fn each_day_keeps_its_longest_lease_without_a_revision() {
    let store = store_with([lease(1, 5), lease(1, 9), lease(1, 7), lease(2, 3)]);

    assert_eq!(store.view().lease_of_day(1), Ok(Some(lease(1, 9))));
    assert_eq!(store.view().lease_of_day(2), Ok(Some(lease(2, 3))));
    assert_eq!(store.view().lease_of_day(3), Ok(None));
    assert_eq!(store.view().longest_lease(), Ok(Some(lease(1, 9))));
    assert_eq!(store.machine.meta().revision, store_with([]).machine.meta().revision);
}

#[test]
fn a_lease_counts_for_thirty_days() {
    let longest = |day| store_with([lease(250, 9), lease(day, 3)]).view().longest_lease();
    assert_eq!(longest(280), Ok(Some(lease(250, 9))));
    assert_eq!(longest(281), Ok(Some(lease(281, 3))));
}

#[test]
fn the_record_survives_every_kind_of_restore() {
    for kind in [RestoreKind::Backup, RestoreKind::Recovery, RestoreKind::Takeover] {
        let mut store = store_with([lease(1, 9)]);
        restore_as(&mut store, kind);
        assert_eq!(store.view().longest_lease(), Ok(Some(lease(1, 9))));
    }
}
