//! The version log. The property `layouts` compares its results with those of whole rows.

use super::golden_level_4::assert_pinned;
use super::retention::delete;
use super::{CheckedStore, config_key, default_ns, put, rev};
use crate::domain::{Command, FLOOR, HistoryCommand, Table, Trim, tables::key};
use crate::limits::CONVERT_BYTES_MAX;

pub(super) const fn convert(rows: u64) -> Command {
    Command::History(HistoryCommand::Convert { rows })
}

#[test]
fn the_rows_are_as_pinned() {
    let mut store = CheckedStore::founded_at(1);
    store.apply_all([put("a", "1"), put("a", "2"), put("b", "1"), put("b", "2")]);
    let puts = (0..15).map(|_| put("a", "3"));
    let commands = [convert(3), put("c", "1"), delete("c")].into_iter().chain(puts);
    assert_pinned(store, commands, include_str!("versions_level_5.txt"));
}

#[test]
fn a_write_and_its_later_deletion_change_no_row_among_older_ones_but_the_head() {
    let mut store = CheckedStore::founded();
    store.apply_all([convert(1), put("a", "1"), put("a", "2")]);
    let trim = |up_to| {
        let keys = [(config_key("a"), rev(up_to))].into();
        Command::History(HistoryCommand::Trim(Trim { namespace: default_ns(), keys, keep: 0, generation: 0 }))
    };
    store.apply_all([trim(3)]);
    let mut tables_of = |command| {
        let proposal = store.proposal(command, None);
        let mut batch = store.machine.batch(&store.tables);
        batch.apply(super::leader(), &proposal).unwrap().outcome.unwrap();
        let changes = batch.finish();
        let tables: Vec<_> = changes.iter().map(|((table, _), _)| *table).collect();
        store.tables.write(changes);
        tables
    };
    assert_eq!(
        tables_of(put("a", "3")),
        [Table::Meta, Table::ConfigHead, Table::Superseded, Table::VersionLog]
    );
    // The first trim has taken a revision, because it reached the newest one.
    assert_eq!(tables_of(trim(5)), [Table::Meta, Table::Superseded, Table::Compacted, Table::VersionLog]);
}

#[test]
fn a_step_of_the_conversion_is_bounded_in_rows_and_in_bytes() {
    for (versions, bytes, expected) in [(1_100, 1, 3), (9, CONVERT_BYTES_MAX / 2, 5)] {
        let mut store = CheckedStore::founded_at(4);
        store.apply_all((0..versions).map(|_| put("a", &"v".repeat(bytes))));
        store.level = FLOOR;
        let steps = (1..).find(|_| {
            store.apply_all([convert(u64::MAX)]);
            !store.view().is_conversion_due().unwrap()
        });
        assert_eq!(steps, Some(expected));
    }
}

#[test]
fn a_lost_version_is_damage_and_not_an_absent_key() {
    let mut store = CheckedStore::founded();
    store.apply_all([convert(1), put("a", "1"), put("a", "2")]);
    let row = key::config_by_revision(rev(2), &default_ns(), &config_key("a"));
    store.tables.write(vec![((Table::VersionLog, row), None)]);
    assert!(store.view().config_at(&default_ns(), &config_key("a"), rev(2), rev(0)).is_err());
    assert!(store.view().each_item_at(&default_ns(), rev(2), |_| true).is_err());
}
