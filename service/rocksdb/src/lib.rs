//! The extension points of RocksDB that only its C++ API has. This is the only unsafe code of a node.

#![allow(unsafe_code, reason = "it calls C++, and is called by it")]

use std::ffi::{OsStr, c_int, c_void};
use std::marker::PhantomData;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::OnceLock;

use librocksdb_sys::{rocksdb_options_t, rocksdb_t};
use rocksdb::{AsRawPtr as _, DB, Options};

/// `Borrowed` of `ffi.h`.
#[repr(C)]
#[derive(Clone, Copy)]
struct Borrowed<'a> {
    data: *const u8,
    size: usize,
    lifetime: PhantomData<&'a [u8]>,
}

impl<'a> Borrowed<'a> {
    const fn of(bytes: &'a [u8]) -> Self {
        Self { data: bytes.as_ptr(), size: bytes.len(), lifetime: PhantomData }
    }

    const fn bytes(self) -> &'a [u8] {
        // SAFETY: both sides make this only from a slice or a string that outlives the call, and whose pointer is never null.
        unsafe { std::slice::from_raw_parts(self.data, self.size) }
    }
}

unsafe extern "C" {
    fn holdfast_guard_writes(
        options: *mut rocksdb_options_t,
        permit: extern "C" fn(Borrowed<'_>, u64, u64, bool, bool) -> bool,
    );
    fn holdfast_shape_tables(options: *mut rocksdb_options_t);
    fn holdfast_compact_files(
        db: *mut rocksdb_t,
        names: *const Borrowed<'_>,
        name_count: usize,
        cuts: *const Borrowed<'_>,
        cut_count: usize,
        level: c_int,
        file_bytes: u64,
        result: *mut c_void,
        fail: unsafe extern "C" fn(*mut c_void, Borrowed<'_>),
    );
    fn holdfast_table_sizes(
        db: *mut rocksdb_t,
        list: *mut c_void,
        add: unsafe extern "C" fn(*mut c_void, Borrowed<'_>, u64, u64, u64),
    );
}

/// An operation of RocksDB that needs disk space.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct FileWrite<'a> {
    pub path: &'a Path,
    /// The size of the file before it.
    pub offset: u64,
    /// 0 if it only creates a name.
    pub bytes: u64,
    /// Whether a compaction makes it. This includes the record of its result in the MANIFEST.
    pub is_compaction: bool,
    /// Whether the last attempt found the disk full.
    pub has_failed: bool,
}

/// Makes a database call `permit` before each append to a file, and after each operation that finds the disk full. It may block,
/// and returns whether to make the attempt. A refusal is harmless only for the output of a compaction.
///
/// The first function that is passed applies to all databases of the process.
pub fn guard_writes(options: &mut Options, permit: fn(FileWrite<'_>) -> bool) {
    static PERMIT: OnceLock<fn(FileWrite<'_>) -> bool> = OnceLock::new();
    extern "C" fn ask(
        path: Borrowed<'_>,
        offset: u64,
        bytes: u64,
        is_compaction: bool,
        has_failed: bool,
    ) -> bool {
        let path = Path::new(OsStr::from_bytes(path.bytes()));
        PERMIT
            .get()
            .is_some_and(|permit| permit(FileWrite { path, offset, bytes, is_compaction, has_failed }))
    }
    PERMIT.get_or_init(|| permit);
    // SAFETY: the options are borrowed exclusively, and get an environment that is never freed.
    unsafe { holdfast_guard_writes(options.as_raw_ptr(), ask) }
}

/// Ends blocks and files so that each index and filter is small, for any keys and values, and paces the automatic compactions.
/// Call it after setting the table options.
pub fn shape_tables(options: &mut Options) {
    // SAFETY: the options are borrowed exclusively, and own what is added to them.
    unsafe { holdfast_shape_tables(options.as_raw_ptr()) }
}

/// Compacts files into `level`, on this thread. RocksDB adds the files that it needs to keep newer rows above older ones. The new
/// files have about `file_bytes`, and with [`shape_tables`] they also end before each of the ascending keys `cuts`.
///
/// # Errors
/// RocksDB's message. No file was replaced then.
pub fn compact_files(
    db: &DB,
    names: &[&str],
    level: i32,
    file_bytes: u64,
    cuts: &[&[u8]],
) -> Result<(), String> {
    unsafe extern "C" fn fail(result: *mut c_void, message: Borrowed<'_>) {
        let message = String::from_utf8_lossy(message.bytes()).into_owned();
        // SAFETY: it points to the result below, which nothing else uses during the call.
        unsafe { *result.cast::<Result<(), String>>() = Err(message) }
    }
    let names: Vec<_> = names.iter().map(|name| Borrowed::of(name.as_bytes())).collect();
    let cuts: Vec<_> = cuts.iter().copied().map(Borrowed::of).collect();
    let mut result: Result<(), String> = Ok(());
    // SAFETY: all pointers are valid during the call, which keeps none of them.
    unsafe {
        holdfast_compact_files(
            db.as_raw_ptr(),
            names.as_ptr(),
            names.len(),
            cuts.as_ptr(),
            cuts.len(),
            level,
            file_bytes,
            (&raw mut result).cast(),
            fail,
        );
    }
    result
}

/// The sizes of the parts of a table file, without compression.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TableSizes {
    pub path: String,
    pub row_bytes: u64,
    pub index_bytes: u64,
    pub filter_bytes: u64,
}

/// Describes the live table files. Returns none if one cannot be read.
pub fn table_sizes(db: &DB) -> Vec<TableSizes> {
    unsafe extern "C" fn add(
        list: *mut c_void,
        path: Borrowed<'_>,
        row_bytes: u64,
        index_bytes: u64,
        filter_bytes: u64,
    ) {
        let path = String::from_utf8_lossy(path.bytes()).into_owned();
        // SAFETY: it points to the list below, which nothing else uses during the call.
        let list = unsafe { &mut *list.cast::<Vec<TableSizes>>() };
        list.push(TableSizes { path, row_bytes, index_bytes, filter_bytes });
    }
    let mut list: Vec<TableSizes> = Vec::new();
    // SAFETY: both pointers are valid during the call, which keeps neither.
    unsafe { holdfast_table_sizes(db.as_raw_ptr(), (&raw mut list).cast(), add) }
    list
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use rocksdb::{DB, Options};

    #[test]
    fn a_refused_compaction_leaves_no_file_and_can_be_repeated_with_cuts() {
        static IS_FULL: AtomicBool = AtomicBool::new(true);
        // The first fails when its file is closed, and the second while rows are added.
        for value_bytes in [10, 2 << 20] {
            let dir = tempfile::TempDir::new().unwrap();
            let mut options = Options::default();
            options.create_if_missing(true);
            options.set_compression_type(rocksdb::DBCompressionType::None);
            super::shape_tables(&mut options);
            super::guard_writes(&mut options, |write| {
                !(write.is_compaction && IS_FULL.load(Ordering::SeqCst))
            });
            let db = DB::open(&options, dir.path()).unwrap();
            for key in ["a1", "a2", "a4", "b1"] {
                db.put(key, vec![1; value_bytes]).unwrap();
            }
            db.flush().unwrap();
            let name = db.live_files().unwrap().remove(0).name;
            let compact = || super::compact_files(&db, &[&name], 1, u64::MAX, &[b"a0", b"a3"]);
            let files = || std::fs::read_dir(dir.path()).unwrap().count();
            let before = files();
            IS_FULL.store(true, Ordering::SeqCst);
            assert!(compact().unwrap_err().contains("No space left on device"));
            assert_eq!(files(), before);
            db.put("c", "still writable").unwrap();
            IS_FULL.store(false, Ordering::SeqCst);
            compact().unwrap();
            let firsts: Vec<_> =
                db.live_files().unwrap().into_iter().filter_map(|file| file.start_key).collect();
            assert_eq!(firsts, [b"a1", b"a4", b"b1"]);
        }
    }
}
