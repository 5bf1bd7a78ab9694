//! Encrypted databases: their stored format, a change of the key, and missing keys.

use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use holdfast_core::domain::{KeyFingerprint, Table};
use holdfast_runtime::keys::Secret;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rocksdb::{DB, IteratorMode, Options};
use tempfile::TempDir;

use super::{DatabaseKeys, EncryptionError, KeyList, Keys};
use crate::log_db::{LogDb, entry_key};
use crate::record::{FailureKind, RecordKind};
use crate::state_db::{EncryptionPass, StateDb};
use crate::testing::copy_dir;
use crate::wal_check::Database;

/// The base64 of 32 bytes that are all the same.
const ONES: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
const TWOS: &str = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";
const ENTRY: RecordKind = RecordKind { what: "log entry", version: 1 };
const HEADS: u8 = Table::ConfigHead.number();

fn keys(lines: &[&str]) -> Keys {
    Keys::new(Some(Secret::fixed(lines.join("\n").parse().unwrap())))
}

fn fingerprint(line: &str) -> KeyFingerprint {
    keys(&[line]).first().unwrap()
}

fn database_keys(database: Database, line: &str) -> DatabaseKeys {
    DatabaseKeys::new(database, KeyList::only(Some(fingerprint(line))), keys(&[line]))
}

fn encrypt(keys: &DatabaseKeys, key: &[u8], value: &[u8]) -> Vec<u8> {
    keys.encryptor().unwrap().unwrap().encrypt(key, value).to_vec()
}

/// Counts the rows of a closed database that have the text, as RocksDB returns them.
fn rows_with(path: &Path, text: &[u8]) -> usize {
    let db = DB::open_for_read_only(&Options::default(), path, false).unwrap();
    let values = db.iterator(IteratorMode::Start).map(|row| row.unwrap().1);
    values.filter(|value| value.windows(text.len()).any(|part| part == text)).count()
}

fn from_hex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

/// libsodium and the reference implementation of LZ4 have produced these rows, from the description of the format.
#[test]
fn the_pinned_formats_are_read() {
    let pinned = |name: &str| {
        let mut lines = include_str!("format_1.txt").lines();
        from_hex(lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(" = ")).unwrap())
    };
    assert_eq!(fingerprint(ONES).0[..], pinned("fingerprint"));
    let state = database_keys(Database::State, ONES);
    assert_eq!(state.decrypt(b"key", &pinned("state row")), Ok(Some(b"\x01value".to_vec())));
    assert_eq!(state.decrypt(b"key", &pinned("compressed state row")), Ok(Some(b"\x01value".repeat(100))));
    let log = database_keys(Database::Log, ONES);
    assert_eq!(log.decrypt(b"key", &pinned("log row")), Ok(Some(b"\x01value".to_vec())));
    let list = KeyList::default().switched_to(KeyFingerprint([1; 8])).switched_to(KeyFingerprint([2; 8]));
    assert_eq!(list.encode(b"mkeys"), pinned("key list"));
}

#[test]
fn a_value_grows_by_45_bytes_unless_it_can_be_compressed_and_never_repeats() {
    let keys = database_keys(Database::State, ONES);
    let mut random = StdRng::seed_from_u64(1);
    for length in [6, 383, 384, 70_000] {
        let value: Vec<u8> = (0..length).map(|_| random.random()).collect();
        let stored = encrypt(&keys, b"key", &value);
        assert_eq!(stored.len(), length + 45);
        assert_ne!(stored, encrypt(&keys, b"key", &value));
        assert_eq!(keys.decrypt(b"key", &stored), Ok(Some(value)));
    }
    let stored = encrypt(&keys, b"key", &[1; 4_096]);
    assert!(stored.len() < 100);
    assert_eq!(keys.decrypt(b"key", &stored), Ok(Some(vec![1; 4_096])));
}

#[test]
fn a_changed_or_moved_value_is_damage_but_an_unknown_key_is_not() {
    let keys = database_keys(Database::State, ONES);
    let stored = encrypt(&keys, b"key", b"\x01value");
    let kind = |error: EncryptionError| crate::failure::kind_of(&error);
    for bit in 0..stored.len() * 8 {
        let mut flipped = stored.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let expected =
            if (1..5).contains(&(bit / 8)) { FailureKind::KeyMissing } else { FailureKind::Damaged };
        assert_eq!(keys.decrypt_always(b"key", &flipped).map_err(kind), Err(expected), "bit {bit}");
    }
    for length in 0..stored.len() {
        assert_eq!(keys.decrypt_always(b"key", &stored[..length]), Err(EncryptionError::Damaged));
    }
    assert_eq!(keys.decrypt(b"kez", &stored), Err(EncryptionError::Damaged));
    assert_eq!(database_keys(Database::Log, ONES).decrypt(b"key", &stored), Err(EncryptionError::Damaged));
    let other = database_keys(Database::State, TWOS).decrypt(b"key", &stored);
    assert_eq!(other.map_err(kind), Err(FailureKind::KeyMissing));
}

fn row(number: u16, text: &str) -> (Vec<u8>, Option<Vec<u8>>) {
    ([&[HEADS][..], &number.to_be_bytes()].concat(), Some(format!("{text} {number}").into_bytes()))
}

/// Reads all rows in every way.
fn check_rows(state: &StateDb, expected: &[(Vec<u8>, Option<Vec<u8>>)]) {
    let pairs: Vec<_> = expected.iter().map(|(key, value)| (key.clone(), value.clone().unwrap())).collect();
    assert!(state.range(&[HEADS], &[HEADS + 1], usize::MAX).unwrap() == pairs);
    let mut visited = 0;
    let mut count = |_: &[u8], value: &[u8]| {
        visited += usize::from(value.starts_with(b"secret"));
        ControlFlow::Continue(())
    };
    state.scan_back(&[HEADS], &[HEADS + 1], &mut count).unwrap();
    state.read(|view| view.sweep(&[HEADS + 1], &mut count)).unwrap();
    assert_eq!(visited, 2 * pairs.len());
    for (key, value) in expected.iter().step_by(97) {
        assert_eq!(state.get(key).unwrap(), *value);
        assert_eq!(state.read(|view| view.get(key)).unwrap(), *value);
    }
}

#[test]
#[ignore = "slow: make test-all"]
fn a_state_changes_its_key_beside_writes_and_every_crash_names_the_keys_that_it_needs() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("state");
    StateDb::create(&path).unwrap();
    let state = StateDb::open(&path).unwrap().unlock(&keys(&[TWOS, ONES])).unwrap();
    let mut rows: Vec<_> = (0..4_100).map(|number| row(number, "secret")).collect();
    state.ingest(rows.clone()).unwrap();
    assert_eq!(rows_with(&path, b"secret"), rows.len());

    let mut crashes = 0;
    for (line, needed) in [(ONES, vec![ONES]), (TWOS, vec![TWOS, ONES])] {
        state.switch_key(fingerprint(line)).unwrap();
        let mut next = Some(EncryptionPass::default());
        while let Some(pass) = next {
            // One write is newer than the step, and one goes past the memtable.
            crashes += 1;
            rows[4_050] = row(4_050, &format!("secret {crashes}"));
            rows[4_051] = row(4_051, &format!("secret {crashes}"));
            state.ingest([rows[4_051].clone()]).unwrap();
            state.write_behind(|add| add(&rows[4_050].0, rows[4_050].1.as_deref())).unwrap();
            next = state.encrypt_step(pass).unwrap();
            state.flush().unwrap();

            let crashed = dir.path().join(crashes.to_string());
            copy_dir(&path, &crashed);
            let error = StateDb::open(&crashed).unwrap().unlock(&keys(&[TWOS])).err().unwrap();
            assert_eq!(error.failure_kind(), FailureKind::KeyMissing);
            assert!(error.to_string().contains(&fingerprint(ONES).to_string()), "{error}");
            check_rows(&StateDb::open(&crashed).unwrap().unlock(&keys(&needed)).unwrap(), &rows);
        }
        assert_eq!(rows_with(&path, b"secret"), 0);
        state.shorten_key_list().unwrap();
    }
    assert_eq!(crashes, 4);
    drop(state);
    check_rows(&StateDb::open(&path).unwrap().unlock(&keys(&[TWOS])).unwrap(), &rows);

    let locked = StateDb::open(&path).unwrap();
    assert_eq!(locked.write([row(1, "secret")]).unwrap_err().failure_kind(), FailureKind::KeyMissing);
}

fn append(log: &LogDb, index: u64) -> Bytes {
    let row = Bytes::from(ENTRY.seal(&entry_key(index), |out| out.extend_from_slice(b"secret")));
    let (done, synced) = std::sync::mpsc::channel();
    log.append(index, vec![row.clone()], Box::new(move |result| done.send(result).unwrap())).unwrap();
    synced.recv().unwrap().unwrap();
    row
}

#[test]
fn a_log_is_encrypted_from_its_first_entry_only_if_it_had_none() {
    let dir = TempDir::new().unwrap();
    let new = dir.path().join("new");
    LogDb::create(&new).unwrap();
    drop(LogDb::open(&new, ENTRY, &keys(&[TWOS])).unwrap());
    let written = append(&LogDb::open(&new, ENTRY, &keys(&[ONES])).unwrap(), 0);
    assert_eq!(rows_with(&new, b"secret"), 0);
    for wrong in [Keys::default(), keys(&[TWOS])] {
        assert_eq!(LogDb::open(&new, ENTRY, &wrong).err().unwrap().failure_kind(), FailureKind::KeyMissing);
    }
    let log = LogDb::open(&new, ENTRY, &keys(&[TWOS, ONES])).unwrap();
    assert_eq!(log.read(0, 9, usize::MAX).unwrap(), [(0, written)]);

    let existing = dir.path().join("existing");
    LogDb::create(&existing).unwrap();
    append(&LogDb::open(&existing, ENTRY, &Keys::default()).unwrap(), 0);
    append(&LogDb::open(&existing, ENTRY, &keys(&[ONES])).unwrap(), 1);
    assert_eq!(LogDb::open(&existing, ENTRY, &Keys::default()).unwrap().bounds().last, Some(1));
}

#[test]
fn a_log_with_several_keys_reads_all_entries_and_lists_what_a_state_needs() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("log");
    LogDb::create(&path).unwrap();
    let mut written = vec![(0, append(&LogDb::open(&path, ENTRY, &Keys::default()).unwrap(), 0))];
    let both = keys(&[TWOS, ONES]);
    let log = LogDb::open(&path, ENTRY, &both).unwrap();
    for (index, line) in [(1, ONES), (2, TWOS)] {
        assert_eq!(log.switch_key(fingerprint(line)).unwrap().last, Some(index - 1));
        written.push((index, append(&log, index)));
    }
    drop(log);
    assert_eq!(rows_with(&path, b"secret"), 1);

    let log = LogDb::open(&path, ENTRY, &both).unwrap();
    assert_eq!(log.read(0, 9, usize::MAX).unwrap(), written);
    assert!(log.key_list().has_plaintext());
    log.purge(1, b"purged").unwrap();
    log.shorten_key_list().unwrap();
    let crashed = dir.path().join("crashed");
    copy_dir(&path, &crashed);
    assert!(!LogDb::open(&crashed, ENTRY, &keys(&[TWOS])).unwrap().key_list().has_plaintext());

    log.include_keys(&KeyList::only(Some(fingerprint(ONES)))).unwrap();
    assert_eq!(Vec::from_iter(log.key_list().keys()), [fingerprint(TWOS), fingerprint(ONES)]);
}
