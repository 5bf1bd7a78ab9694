//! The extension points of RocksDB that only its C++ API has. This is the only unsafe code of a node.

#![allow(unsafe_code, reason = "it calls C++, and is called by it")]

mod tables;

use std::ffi::OsStr;
use std::marker::PhantomData;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::OnceLock;

use librocksdb_sys::rocksdb_options_t;
use rocksdb::{AsRawPtr as _, Options};

pub use self::tables::{
    CompactError, Output, TableFile, TableSizes, compact_files, table_files, table_sizes,
};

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

/// Ends blocks and files so that each index and filter is small, for any keys and values, and paces the compactions.
/// Call it after setting the table options.
pub fn shape_tables(options: &mut Options) {
    // SAFETY: the options are borrowed exclusively, and own what is added to them.
    unsafe { holdfast_shape_tables(options.as_raw_ptr()) }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use rocksdb::{DB, Options};

    use super::{CompactError, Output};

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
            let output = Output { cuts: &[b"a0", b"a3"], ..Output::at(1, u64::MAX) };
            let compact = || super::compact_files(&db, &[&name], output);
            let files = || std::fs::read_dir(dir.path()).unwrap().count();
            let before = files();
            IS_FULL.store(true, Ordering::SeqCst);
            assert!(
                matches!(compact(), Err(CompactError::Failed(why)) if why.contains("No space left on device"))
            );
            assert_eq!(files(), before);
            db.put("c", "still writable").unwrap();
            IS_FULL.store(false, Ordering::SeqCst);
            compact().unwrap();
            let firsts: Vec<_> =
                db.live_files().unwrap().into_iter().filter_map(|file| file.start_key).collect();
            assert_eq!(firsts, [b"a1", b"a4", b"b1"]);
            assert!(matches!(compact(), Err(CompactError::Conflict(_))), "the file is gone");
        }
    }
}
