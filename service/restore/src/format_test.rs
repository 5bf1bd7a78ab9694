//! The bytes of a backup. Every changed, missing or extra byte is detected.

use holdfast_core::domain::Table;

use crate::format::HEADER_BYTES;
use crate::{BackupError, BackupItem, BackupSummary, Manifest, Packer, Unpacker};

type Rows = Vec<(Vec<u8>, Vec<u8>)>;

const ROWS: [(&[u8], &[u8]); 2] =
    [(b"\x01meta", b"\x01\x07\xf0\x15\x1cfirst"), (b"\x0e\x00k", b"\x01\x77\xf7\x62\xa1")];

/// The value of a row, as the core seals it.
fn sealed(key: &[u8], payload: &[u8]) -> Vec<u8> {
    let checksum = crc32c::crc32c(&[key, &[1], payload].concat());
    [&[1], &checksum.to_le_bytes()[..], payload].concat()
}

fn manifest() -> Manifest {
    Manifest {
        format: 1,
        version: "0.1.0".to_owned(),
        made_at: "2026-01-02T03:04:05Z".to_owned(),
        node_id: 7,
        cluster_id: "c".to_owned(),
        history_id: 8,
        revision: 9,
        applied_index: 10,
        term: 2,
        stale: false,
        layout: 4,
        level: 1,
        rows_about: 2,
        encrypted_at_rest: false,
        retired: false,
        access: None,
        enforced: false,
        predecessors: Vec::new(),
        successor: None,
        addresses: None,
        standby: None,
        position: None,
        milestones: None,
    }
}

fn pack<'a>(rows: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Vec<u8> {
    let (mut packer, first) = Packer::begin(&manifest());
    let mut backup = first.to_vec();
    for (key, value) in rows {
        backup.extend(packer.row(key, value).into_iter().flatten());
    }
    backup.extend(packer.finish());
    backup
}

/// Decodes `backup` in chunks of `step` bytes, and returns its summary and rows.
fn unpack(backup: &[u8], step: usize) -> Result<(BackupSummary, Rows), BackupError> {
    let mut unpacker = Unpacker::default();
    let mut all = Vec::new();
    for bytes in backup.chunks(step) {
        unpacker.push(bytes, |piece| {
            match piece {
                BackupItem::Manifest(found) => assert_eq!(*found, manifest()),
                BackupItem::Rows(rows) => {
                    all.extend(rows.iter().map(|(key, value)| (key.to_vec(), value.to_vec())));
                }
            }
            Ok::<(), BackupError>(())
        })?;
    }
    unpacker.finish().map(|summary| (summary, all))
}

#[test]
fn a_backup_has_these_bytes() {
    let golden = [
        &b"holdfast backup\n"[..],
        b"m\xc6\x00\x00\x00\xb8\x38\x7b\xae\x95\x14\x45\x29",
        br#"{"format":1,"version":"0.1.0","made_at":"2026-01-02T03:04:05Z","node_id":7,"cluster_id":"c","#,
        br#""history_id":8,"revision":9,"applied_index":10,"term":2,"stale":false,"layout":4,"level":1,"#,
        br#""rows_about":2}"#,
        b"r\x27\x00\x00\x00\xa5\x65\x86\x16\x81\xe9\xc6\xee",
        b"\x05\x00\x00\x00\x0a\x00\x00\x00\x01meta\x01\x07\xf0\x15\x1cfirst",
        b"\x03\x00\x00\x00\x05\x00\x00\x00\x0e\x00k\x01\x77\xf7\x62\xa1",
        b"e\x61\x00\x00\x00\xa5\x9b\x10\x77\x9d\x0f\x34\x81",
        br#"{"rows":2,"bytes":23,"#,
        br#""sha256":"9e60d0e0e947f310fef2c7883b46cbe713995f5a4bebcbce15e235b90d5fcaf1"}"#,
    ];
    assert_eq!(pack(ROWS), golden.concat());
    let (summary, _) = unpack(&golden.concat(), usize::MAX).unwrap();
    assert_eq!((summary.manifest.clone(), summary.size, summary.rows()), (manifest(), 389, 2));
    assert_eq!((summary.rows_of(Table::ConfigHead), summary.rows_of(Table::Session)), (1, 0));
    assert_eq!(
        hex::encode(summary.sha256),
        "49fd4be5da4b29ff40304ebd386f329c9ce753696012821691918ab5d2da6847"
    );
}

#[test]
fn a_backup_round_trips_in_chunks_of_any_size() {
    let row = |number: u32| {
        let key = [&[Table::ConfigHead.number()], &number.to_be_bytes()[..]].concat();
        let value = sealed(&key, &vec![7; number as usize * 20]);
        (key, value)
    };
    let expected: Rows = (0..300).map(row).collect();
    let backup = pack(expected.iter().map(|(key, value)| (key.as_slice(), value.as_slice())));
    for step in [1, HEADER_BYTES, 4_096, usize::MAX] {
        let (summary, found) = unpack(&backup, step).unwrap();
        assert_eq!((summary.size, found == expected), (backup.len() as u64, true), "{step}");
    }
    assert!(unpack(&pack([]), usize::MAX).unwrap().1.is_empty());
}

#[test]
fn every_changed_byte_is_detected_and_located() {
    let backup = pack(ROWS);
    for at in 0..backup.len() {
        for change in 1..=u8::MAX {
            let mut altered = backup.clone();
            altered[at] ^= change;
            let Err(fault) = unpack(&altered, usize::MAX) else { panic!("byte {at} ^ {change}") };
            let named = match fault {
                BackupError::Foreign => 0,
                BackupError::Damaged { at, .. } => usize::try_from(at).unwrap(),
                BackupError::CutOff { .. }
                | BackupError::Trailing { .. }
                | BackupError::Newer { .. }
                | BackupError::Level { .. }
                | BackupError::Older { .. } => {
                    panic!("byte {at}: {fault}")
                }
            };
            // The start of the section that the checksum covers.
            let begin = [0, 16, 29, 227, 240, 279, 292].into_iter().rfind(|begin| *begin <= at);
            assert_eq!(Some(named), begin, "byte {at}");
        }
    }
}

#[test]
fn truncation_and_trailing_bytes_are_detected_and_located() {
    let backup = pack(ROWS);
    for length in 0..backup.len() {
        let fault = unpack(&backup[..length], usize::MAX).unwrap_err();
        assert!(matches!(fault, BackupError::CutOff { at, .. } if at == length as u64), "{length}: {fault}");
    }
    for more in 0..=u8::MAX {
        let longer = [backup.as_slice(), &[more]].concat();
        assert_eq!(
            unpack(&longer, usize::MAX).unwrap_err(),
            BackupError::Trailing { at: backup.len() as u64 }
        );
        assert_eq!(unpack(&longer, 1).unwrap_err(), BackupError::Trailing { at: backup.len() as u64 });
    }
}

#[test]
fn a_fault_names_the_part_and_the_byte() {
    let backup = pack(ROWS);
    let said = |backup: &[u8]| unpack(backup, usize::MAX).unwrap_err().to_string();
    let mut altered = backup.clone();
    altered[245] ^= 1;
    assert_eq!(said(&altered), "backup is damaged at byte 240, in part 2 (rows): checksum mismatch");
    altered = backup.clone();
    altered[228] ^= 1;
    assert_eq!(said(&altered), "backup is damaged at byte 227, in the header of part 2: checksum mismatch");
    assert_eq!(said(&backup[..300]), "backup is truncated after 300 bytes, in part 3 (end)");
    assert_eq!(said(&backup[..9]), "backup is truncated after 9 bytes, in the first line");
}

#[test]
fn intact_parts_that_do_not_belong_are_detected() {
    let one = pack([ROWS[0]]);
    let other = pack([(ROWS[0].0, &sealed(ROWS[0].0, b"other")[..])]);
    let end = one.len() - 110;
    let mixed = [&one[..end], &other[end..]].concat();
    let fault = unpack(&mixed, usize::MAX).unwrap_err().to_string();
    assert!(
        fault.ends_with("in part 3 (end): end record does not match the contents of the backup"),
        "{fault}"
    );
    let two = pack(ROWS);
    let elsewhere = [&one[..end], &two[two.len() - 110..]].concat();
    assert!(matches!(unpack(&elsewhere, usize::MAX), Err(BackupError::Damaged { .. })));
    let unordered = pack([ROWS[1], ROWS[0]]);
    assert!(matches!(unpack(&unordered, usize::MAX), Err(BackupError::Damaged { .. })));
}

#[test]
fn a_row_that_was_damaged_before_it_was_backed_up_is_noticed() {
    let [first, (key, value)] = ROWS;
    for at in 0..value.len() {
        let mut damaged = value.to_vec();
        damaged[at] ^= 1;
        let fault = unpack(&pack([first, (key, &damaged)]), usize::MAX).unwrap_err().to_string();
        assert!(
            fault.ends_with("in part 2 (rows): a row was already damaged when the backup was created"),
            "{fault}"
        );
    }
    let unknown = pack([first, (b"\xee", value)]);
    assert!(matches!(unpack(&unknown, usize::MAX), Err(BackupError::Damaged { .. })));
}

#[test]
fn a_backup_of_a_newer_version_is_refused_by_name() {
    let newer = Manifest { format: 2, version: "9.0.0".to_owned(), ..manifest() };
    let (_, first) = Packer::begin(&newer);
    let fault = Unpacker::default().push(&first, |_| Ok::<(), BackupError>(())).unwrap_err();
    assert_eq!(fault, BackupError::Newer { version: "9.0.0".to_owned() });
    let newer = Manifest { layout: u8::MAX, ..manifest() };
    assert_eq!(newer.check_readable(), Err(BackupError::Newer { version: "0.1.0".to_owned() }));
    let raised = Manifest { level: 200, ..manifest() };
    assert_eq!(raised.check_readable(), Err(BackupError::Level { version: "0.1.0".to_owned(), level: 200 }));
    let row = [&[1][..], &crc32c::crc32c(b"\xee\x01").to_le_bytes()].concat();
    let newer_table = unpack(&pack([ROWS[0], (b"\xee", &row)]), usize::MAX).unwrap_err();
    assert_eq!(newer_table, BackupError::Newer { version: "0.1.0".to_owned() });
    let older = Manifest { layout: 0, ..manifest() };
    assert_eq!(older.check_readable(), Err(BackupError::Older { version: "0.1.0".to_owned() }));
}
