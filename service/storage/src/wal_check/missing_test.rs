//! A log that lacks a synced write does not open, and every other log does.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use super::{Database, MissingWrites, find_torn, manifest_path, write_ahead_logs};
use crate::encryption::Keys;
use crate::log_db::{LogDb, MetaRow, entry_key};
use crate::record::{FailureKind, RecordKind};
use crate::watermark::Watermark;

const ROW: RecordKind = RecordKind { what: "log entry", version: 1 };

fn new_log() -> (TempDir, PathBuf, LogDb) {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("log");
    LogDb::create(&path).unwrap();
    let db = LogDb::open(&path, ROW, &Keys::default()).unwrap();
    (dir, path, db)
}

fn sync(db: &LogDb) {
    let (done, synced) = channel();
    db.sync(Box::new(move |result| done.send(result).unwrap()));
    synced.recv().unwrap().unwrap();
}

fn append(db: &LogDb) {
    let next = db.bounds().last.or(db.bounds().purged).map_or(0, |last| last + 1);
    let row = ROW.seal(&entry_key(next), |out| out.push(1));
    db.append(next, vec![row.into()], Box::new(drop)).unwrap();
    sync(db);
}

fn vote(db: &LogDb, vote: &[u8]) {
    db.save_vote(vote, Box::new(drop));
    sync(db);
}

fn wal_of(path: &Path) -> PathBuf {
    write_ahead_logs(path).unwrap().pop().unwrap().1
}

fn missing(path: &Path) -> Option<MissingWrites> {
    MissingWrites::find(path, &find_torn(path, Database::Log).unwrap()).unwrap()
}

/// Returns the message with which the log is refused as damaged.
#[track_caller]
fn refusal(path: &Path) -> String {
    let error = LogDb::open(path, ROW, &Keys::default()).err().expect("the log opens");
    assert_eq!(error.failure_kind(), FailureKind::Damaged, "{error}");
    error.to_string()
}

#[test]
fn a_cut_into_a_synced_entry_or_vote_is_refused_until_the_file_is_put_back() {
    let (_dir, path, db) = new_log();
    append(&db);
    vote(&db, b"vote");
    drop(db);
    let wal = wal_of(&path);
    let whole = fs::read(&wal).unwrap();
    for len in 0..whole.len() {
        let zeroed = [&whole[..len], &vec![0; whole.len() - len]].concat();
        for bytes in [&whole[..len], &zeroed] {
            fs::write(&wal, bytes).unwrap();
            assert!(refusal(&path).contains(wal.to_str().unwrap()), "cut at {len}");
            assert_eq!(fs::read(&wal).unwrap(), bytes);
        }
    }
    fs::write(&wal, whole).unwrap();
    assert_eq!(
        LogDb::open(&path, ROW, &Keys::default()).unwrap().meta(MetaRow::Vote).unwrap().unwrap(),
        "vote"
    );
}

#[test]
fn a_write_whose_sync_did_not_end_may_be_lost_in_whole_or_in_part() {
    for kept_bytes in [0, 3, 20] {
        let (_dir, path, db) = new_log();
        append(&db);
        let wal = wal_of(&path);
        let watermark = fs::read(Watermark::path(&path)).unwrap();
        let synced = fs::read(&wal).unwrap().len();
        append(&db);
        drop(db);
        fs::write(&wal, &fs::read(&wal).unwrap()[..synced + kept_bytes]).unwrap();
        fs::write(Watermark::path(&path), watermark).unwrap();
        assert_eq!(LogDb::open(&path, ROW, &Keys::default()).unwrap().bounds().last, Some(0));
    }
}

#[test]
fn a_missing_write_ahead_log_is_refused_even_without_a_watermark_until_the_loss_is_accepted() {
    for has_watermark in [true, false] {
        let (_dir, path, db) = new_log();
        append(&db);
        db.flush_memtable();
        append(&db);
        drop(db);
        fs::remove_file(wal_of(&path)).unwrap();
        if !has_watermark {
            fs::remove_file(Watermark::path(&path)).unwrap();
        }
        assert!(refusal(&path).contains("*.log is missing"));
        missing(&path).unwrap().accept().unwrap();
        assert_eq!(LogDb::open(&path, ROW, &Keys::default()).unwrap().bounds().last, Some(0));
    }
}

#[test]
fn an_older_manifest_is_refused_although_only_a_vote_is_lost_and_later_writes_remain() {
    let (_dir, path, db) = new_log();
    let manifest = manifest_path(&path).unwrap();
    let older = fs::read(&manifest).unwrap();
    vote(&db, b"vote");
    db.flush_memtable();
    append(&db);
    drop(db);
    fs::write(manifest, older).unwrap();
    assert!(refusal(&path).contains("synced writes before this record are missing"));
}

/// The watermark is stale or absent after a power failure, and after a release that does not know it has used the log.
#[test]
fn the_files_of_any_history_reach_exactly_the_sequence_number_that_rocksdb_recovers() {
    let mut random = StdRng::seed_from_u64(1);
    let (_dir, path, mut db) = new_log();
    for run in 0..24 {
        let stale = fs::read(Watermark::path(&path)).unwrap();
        for _ in 0..random.random_range(0..8) {
            let bounds = db.bounds();
            match random.random_range(0..7) {
                0 => vote(&db, b"vote"),
                1 => db.put_meta(MetaRow::Committed, b"unsynced").unwrap(),
                2 => db.truncate_after(bounds.first.or(bounds.purged)).unwrap(),
                3 => db.purge(bounds.last.unwrap_or(run), b"purged").unwrap(),
                4 => db.flush_memtable(),
                _ => append(&db),
            }
        }
        if run % 8 == 7 {
            db.maintenance().db.compact_range::<&[u8], &[u8]>(None, None);
        }
        drop(db);
        assert_eq!(missing(&path), None, "run {run}");
        for watermark in [&stale[..], &stale[..7], &[]] {
            fs::write(Watermark::path(&path), watermark).unwrap();
            assert_eq!(missing(&path), None, "run {run}");
        }
        Watermark::create(&path, u64::MAX).unwrap();
        missing(&path).unwrap().accept().unwrap();
        let reached = Watermark::read(&path).unwrap();
        db = LogDb::open(&path, ROW, &Keys::default()).unwrap();
        assert_eq!(db.maintenance().db.latest_sequence_number(), reached, "run {run}");
    }
}

#[test]
fn an_open_log_saves_the_rows_of_a_lost_write_ahead_log_and_fails() {
    let harms: [fn(&Path); 3] = [
        |wal| fs::remove_file(wal).unwrap(),
        |wal| fs::write(wal, []).unwrap(),
        |wal| {
            let copy = wal.with_extension("copy");
            fs::copy(wal, &copy).and_then(|_| fs::rename(&copy, wal)).unwrap();
        },
    ];
    for harm in harms {
        let (_dir, path, db) = new_log();
        for _ in 0..2 {
            db.flush_memtable();
            append(&db);
            db.check_files();
        }
        assert_eq!(db.sticky_error().error(), None);
        harm(&wal_of(&path));
        append(&db);
        db.check_files();
        let error = db.sticky_error().check().unwrap_err();
        assert_eq!(error.failure_kind(), FailureKind::Nothing, "{error}");
        drop(db);
        assert_eq!(LogDb::open(&path, ROW, &Keys::default()).unwrap().bounds().last, Some(2));
    }
}

#[test]
fn an_open_log_notices_any_cut_whenever_it_was_last_checked() {
    let mut random = StdRng::seed_from_u64(2);
    for run in 0..40 {
        let (_dir, path, db) = new_log();
        for _ in 0..random.random_range(0..10) {
            match random.random_range(0..8) {
                0 => db.flush_memtable(),
                1..=3 => db.check_files(),
                _ => vote(&db, &vec![0; 1 << random.random_range(0..21)]),
            }
        }
        append(&db);
        if random.random() {
            db.check_files();
        }
        assert_eq!(db.sticky_error().error(), None, "run {run}");

        let wal = fs::File::options().write(true).open(wal_of(&path)).unwrap();
        let len = wal.metadata().unwrap().len();
        wal.set_len([0, len - 1, random.random_range(0..len)][run % 3]).unwrap();
        if random.random() {
            append(&db);
        }
        db.check_files();
        assert!(db.sticky_error().error().is_some(), "run {run}");
        let bounds = db.bounds();
        drop(db);
        assert_eq!(LogDb::open(&path, ROW, &Keys::default()).unwrap().bounds(), bounds, "run {run}");
    }
}

#[test]
fn the_last_check_saves_a_record_that_was_overwritten_after_its_first_check() {
    let (_dir, path, db) = new_log();
    append(&db);
    append(&db);
    db.recheck_files();
    assert_eq!(db.sticky_error().error(), None);
    let mut bytes = fs::read(wal_of(&path)).unwrap();
    bytes[10] ^= 1;
    fs::write(wal_of(&path), bytes).unwrap();
    db.recheck_files();
    drop(db);
    assert_eq!(LogDb::open(&path, ROW, &Keys::default()).unwrap().bounds().last, Some(1));
}

#[test]
fn an_open_log_notices_valid_records_of_another_log() {
    let (_dir, path, db) = new_log();
    let (_other_dir, other_path, other) = new_log();
    // The second is larger than the window of a check.
    for len in [10, 1 << 20, 10] {
        vote(&db, &vec![1; len]);
        vote(&other, &vec![2; len]);
        db.recheck_files();
    }
    append(&db);
    append(&other);
    db.recheck_files();
    assert_eq!(db.sticky_error().error(), None);
    fs::write(wal_of(&path), fs::read(wal_of(&other_path)).unwrap()).unwrap();
    db.recheck_files();
    assert!(db.sticky_error().error().is_some());
    drop(db);
    assert_eq!(LogDb::open(&path, ROW, &Keys::default()).unwrap().bounds().last, Some(0));
}

#[test]
fn an_open_log_saves_the_rows_of_a_write_ahead_log_that_it_cannot_read() {
    let (_dir, path, db) = new_log();
    append(&db);
    let wal = wal_of(&path);
    fs::remove_file(&wal).unwrap();
    // Even root cannot open a link to itself.
    std::os::unix::fs::symlink(&wal, &wal).unwrap();
    db.check_files();
    assert!(db.sticky_error().error().is_some());
    drop(db);
    assert_eq!(LogDb::open(&path, ROW, &Keys::default()).unwrap().bounds().last, Some(0));
}

#[test]
fn an_open_log_replaces_an_unused_write_ahead_log_and_its_watermark() {
    let (_dir, path, db) = new_log();
    append(&db);
    drop(db);
    let db = LogDb::open(&path, ROW, &Keys::default()).unwrap();
    fs::remove_file(Watermark::path(&path)).unwrap();
    db.check_files();
    assert_eq!((db.sticky_error().error(), Watermark::read(&path).unwrap()), (None, 1));
    fs::remove_file(wal_of(&path)).unwrap();
    db.check_files();
    assert!(db.sticky_error().error().is_some());
    drop(db);
    assert_eq!(LogDb::open(&path, ROW, &Keys::default()).unwrap().bounds().last, Some(0));
}

#[test]
fn an_open_log_is_damaged_by_the_loss_of_any_other_file() {
    for part in [".sst", "MANIFEST-", "CURRENT"] {
        let (_dir, path, db) = new_log();
        append(&db);
        db.flush_memtable();
        let names = crate::durable::names_in(&path).unwrap();
        let name = names.iter().rfind(|name| name.contains(part)).unwrap();
        fs::remove_file(path.join(name)).unwrap();
        db.check_files();
        let error = db.sticky_error().check().unwrap_err();
        assert!(error.failure_kind() == FailureKind::Damaged && error.to_string().contains(name), "{error}");
    }
}
