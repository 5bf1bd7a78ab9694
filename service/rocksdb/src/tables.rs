//! Lists the table files of a database, and compacts chosen ones.

use std::ffi::{c_int, c_void};

use librocksdb_sys::rocksdb_t;
use rocksdb::{AsRawPtr as _, DB};

use crate::Borrowed;

/// `RawTableFile` of `tables.cc`.
#[repr(C)]
struct RawTableFile<'a> {
    name: Borrowed<'a>,
    first_key: Borrowed<'a>,
    last_key: Borrowed<'a>,
    bytes: u64,
    deletions: u64,
    oldest_sequence: u64,
    newest_sequence: u64,
    level: c_int,
    is_in_compaction: bool,
}

unsafe extern "C" {
    fn holdfast_compact_files(
        db: *mut rocksdb_t,
        names: *const Borrowed<'_>,
        name_count: usize,
        cuts: *const Borrowed<'_>,
        cut_count: usize,
        level: c_int,
        file_bytes: u64,
        is_paced: bool,
        result: *mut c_void,
        fail: unsafe extern "C" fn(*mut c_void, bool, Borrowed<'_>),
    );
    fn holdfast_table_files(
        db: *mut rocksdb_t,
        list: *mut c_void,
        add: unsafe extern "C" fn(*mut c_void, &RawTableFile<'_>),
    );
    fn holdfast_table_sizes(
        db: *mut rocksdb_t,
        list: *mut c_void,
        add: unsafe extern "C" fn(*mut c_void, Borrowed<'_>, u64, u64, u64, u64, u64),
    );
}

/// The new files of a compaction.
#[derive(Debug, Clone, Copy)]
pub struct Output<'a> {
    pub level: i32,
    /// Their usual size.
    pub file_bytes: u64,
    /// With [`crate::shape_tables`], they also end before each of these ascending keys.
    pub cuts: &'a [&'a [u8]],
    /// With [`crate::shape_tables`], whether writing them takes only a fifth of a core.
    pub is_paced: bool,
}

impl Output<'_> {
    /// Returns an output without cuts, at full speed.
    #[must_use]
    pub const fn at(level: i32, file_bytes: u64) -> Self {
        Self { level, file_bytes, cuts: &[], is_paced: false }
    }
}

/// The reason why a compaction has replaced no file, with RocksDB's message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CompactError {
    /// Another compaction uses one of the files, or has replaced it.
    Conflict(String),
    Failed(String),
}

/// Compacts files on this thread. RocksDB adds the files that it needs to keep newer rows above older ones.
pub fn compact_files(db: &DB, names: &[&str], output: Output<'_>) -> Result<(), CompactError> {
    unsafe extern "C" fn fail(result: *mut c_void, is_conflict: bool, message: Borrowed<'_>) {
        let message = text(message);
        let error = if is_conflict { CompactError::Conflict(message) } else { CompactError::Failed(message) };
        // SAFETY: it points to the result below, which nothing else uses during the call.
        unsafe { *result.cast::<Result<(), CompactError>>() = Err(error) }
    }
    let names: Vec<_> = names.iter().map(|name| Borrowed::of(name.as_bytes())).collect();
    let cuts: Vec<_> = output.cuts.iter().copied().map(Borrowed::of).collect();
    let mut result: Result<(), CompactError> = Ok(());
    // SAFETY: all pointers are valid during the call, which keeps none of them.
    unsafe {
        holdfast_compact_files(
            db.as_raw_ptr(),
            names.as_ptr(),
            names.len(),
            cuts.as_ptr(),
            cuts.len(),
            output.level,
            output.file_bytes,
            output.is_paced,
            (&raw mut result).cast(),
            fail,
        );
    }
    result
}

fn text(bytes: Borrowed<'_>) -> String {
    String::from_utf8_lossy(bytes.bytes()).into_owned()
}

/// A live table file. Unlike `rocksdb::LiveFile`, it has the age of its rows.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TableFile {
    /// A slash and the name of the file.
    pub name: String,
    pub level: i32,
    pub bytes: u64,
    pub first_key: Vec<u8>,
    pub last_key: Vec<u8>,
    pub deletions: u64,
    /// The sequence numbers of its rows. A row with no older one below it may have 0.
    pub oldest_sequence: u64,
    pub newest_sequence: u64,
    pub is_in_compaction: bool,
}

/// Lists the live table files by level: level 0 from the newest file on, and the others by key.
pub fn table_files(db: &DB) -> Vec<TableFile> {
    unsafe extern "C" fn add(list: *mut c_void, file: &RawTableFile<'_>) {
        // SAFETY: it points to the list below, which nothing else uses during the call.
        let list = unsafe { &mut *list.cast::<Vec<TableFile>>() };
        list.push(TableFile {
            name: text(file.name),
            level: file.level,
            bytes: file.bytes,
            first_key: file.first_key.bytes().to_vec(),
            last_key: file.last_key.bytes().to_vec(),
            deletions: file.deletions,
            oldest_sequence: file.oldest_sequence,
            newest_sequence: file.newest_sequence,
            is_in_compaction: file.is_in_compaction,
        });
    }
    let mut list: Vec<TableFile> = Vec::new();
    // SAFETY: both pointers are valid during the call, which keeps neither.
    unsafe { holdfast_table_files(db.as_raw_ptr(), (&raw mut list).cast(), add) }
    list
}

/// The sizes of the parts of a table file, without compression.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TableSizes {
    /// As in [`TableFile`].
    pub name: String,
    pub rows: u64,
    /// Each key counts [`Self::KEY_TRAILER_BYTES`] more than its length.
    pub key_bytes: u64,
    /// The keys and the values.
    pub row_bytes: u64,
    pub index_bytes: u64,
    pub filter_bytes: u64,
}

impl TableSizes {
    /// RocksDB appends the sequence number and the type of a row to its key.
    pub const KEY_TRAILER_BYTES: usize = 8;
}

/// Describes the live table files. Returns none if one cannot be read.
pub fn table_sizes(db: &DB) -> Vec<TableSizes> {
    unsafe extern "C" fn add(
        list: *mut c_void,
        path: Borrowed<'_>,
        rows: u64,
        key_bytes: u64,
        value_bytes: u64,
        index_bytes: u64,
        filter_bytes: u64,
    ) {
        let mut path = text(path);
        let name = path.split_off(path.rfind('/').unwrap_or(0));
        let row_bytes = key_bytes + value_bytes;
        // SAFETY: it points to the list below, which nothing else uses during the call.
        let list = unsafe { &mut *list.cast::<Vec<TableSizes>>() };
        list.push(TableSizes { name, rows, key_bytes, row_bytes, index_bytes, filter_bytes });
    }
    let mut list: Vec<TableSizes> = Vec::new();
    // SAFETY: both pointers are valid during the call, which keeps neither.
    unsafe { holdfast_table_sizes(db.as_raw_ptr(), (&raw mut list).cast(), add) }
    list
}
