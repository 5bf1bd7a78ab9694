//! Data of a higher cluster level is recognized before it is decoded.

use super::{CheckedStore, leader};
use crate::domain::{
    Command, Fault, LEVEL, Level, Machine, MemoryTables, Proposal, ProposalError, Recount, Table, Tables,
    View, tables::key, tables::record,
};

const NEXT: Level = Level(LEVEL.0 + 1);
const TOO_HIGH: Fault = Fault::LevelTooHigh { needed: NEXT.0, known: LEVEL.0 };

#[test]
fn the_level_of_a_proposal_is_checked_before_its_command_is_decoded() {
    let store = CheckedStore::founded();
    let with_unknown_command = |level| {
        let mut bytes = Proposal { level, ..store.proposal(Command::Tick, None) }.encode().to_vec();
        *bytes.last_mut().unwrap() = 0x7f;
        bytes
    };
    assert_eq!(Proposal::decode_up_to(&with_unknown_command(NEXT), LEVEL), Err(TOO_HIGH));
    let malformed = Proposal::decode_up_to(&with_unknown_command(LEVEL), LEVEL);
    assert_eq!(malformed, Err(ProposalError::Malformed.into()));
}

#[test]
fn a_raised_state_loads_only_in_a_build_that_supports_its_level() {
    let store = CheckedStore::founded();
    let mut tables = store.tables.clone();
    let mut machine = Machine::load_up_to(&tables, NEXT).unwrap();
    let revision = machine.meta().revision;
    for level in [NEXT, Level::FIRST] {
        let mut batch = machine.batch(&tables);
        let applied = batch.apply(leader(), &Proposal { level, ..store.proposal(Command::Tick, None) });
        assert_eq!(applied.unwrap().outcome, Ok(crate::domain::Success::Ticked));
        let changes = batch.finish();
        tables.write(changes);
    }
    let meta = View::new(&tables).meta().unwrap();
    assert_eq!((meta.level, meta.revision), (NEXT, revision));
    assert_eq!(Machine::load_up_to(&tables, NEXT).unwrap().meta(), &meta);
    assert_eq!(Machine::load(&tables).unwrap_err(), TOO_HIGH);
    assert_eq!(tables.get(Table::Meta, key::META).unwrap().unwrap()[0], NEXT.format());
}

#[test]
fn the_level_of_a_state_is_checked_before_its_meta_row_is_decoded() {
    let row =
        record::RecordEncoder::default().seal_as(NEXT.format(), Table::Meta, key::META, &"other fields");
    let mut tables = MemoryTables::default();
    tables.write(vec![((Table::Meta, key::META.to_vec()), Some(row))]);
    assert_eq!(Machine::load(&tables).unwrap_err(), TOO_HIGH);
}

#[test]
fn an_intact_row_of_an_unknown_table_or_format_is_newer() {
    let is_newer = |number: u8, format: u8, flipped: u32| {
        let checksum = crc32c::crc32c(&[number, b'k', format, 7]) ^ flipped;
        let mut recount = Recount::default();
        recount.add(number, b"k", &[&[format][..], &checksum.to_le_bytes(), &[7]].concat());
        recount.is_newer()
    };
    let lock = Table::Lock.number();
    assert!(is_newer(0xee, record::FORMAT, 0) && is_newer(lock, record::FORMAT + 1, 0));
    assert!(!is_newer(0xee, record::FORMAT, 1) && !is_newer(lock, record::FORMAT + 1, 1));
    assert!(!is_newer(lock, record::FORMAT, 0) && !is_newer(Table::Meta.number(), NEXT.format(), 0));
}
