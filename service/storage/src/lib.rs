//! A node's persistent storage: the data directory, the Raft log, the state and its snapshots.
//!
//! Only this crate uses RocksDB. It interprets neither entries nor rows: both are bytes, and callers define
//! the record kinds and metadata. It guarantees:
//!
//! - A row reported as flushed survives a power cut; a failed flush is final ([`sticky_error`]), never retried.
//! - Damage is reported with its file or index. Only a torn last write is truncated, and a log that lacks
//!   synced writes does not open ([`wal_check`]).
//! - The state on disk is a prefix of what was applied, and is replaced as a whole or not at all.
//! - A full disk is no failure: the write waits for space ([`volume`]).
//! - A missing key is never taken for damage ([`encryption`]).
//!
//! ```text
//! data directory
//! ├── LOCK            held while a process uses the directory
//! ├── identity        node id, name, cluster id
//! ├── FIRST_START     only while a first start is under way
//! ├── RESTORED        only until the first start on a restored backup
//! ├── OLD_CLUSTERS    the same: the clusters that must not run then
//! ├── CURRENT_STATE   the name of the live directory below state/
//! ├── reserve         space set aside for essential operations on a full disk
//! ├── repair/         only after `holdfast repair`: copies of what it cut off
//! ├── log/            RocksDB: the Raft log, the vote
//! ├── log.synced      the watermark: how far the log was synced
//! ├── state/<number>/ RocksDB: the applied state
//! └── snapshots/
//!     ├── <number>/{manifest, db/}
//!     └── incoming/{manifest, db/}    a partially received snapshot
//! ```

pub mod data_dir;
mod durable;
pub mod encryption;
pub mod failure;
pub mod log_db;
pub mod log_sync;
pub mod maintenance;
pub mod record;
mod record_file;
mod reserve;
pub mod snapshot_store;
pub mod space;
pub mod state_db;
pub mod sticky_error;
#[cfg(test)]
pub mod testing;
pub mod volume;
pub mod wal_check;
mod watermark;

/// RocksDB's format of table files. Snapshots are sent to other members as these files, so an upgrade of RocksDB must not
/// change it: a member of an older release could not read them.
const TABLE_FORMAT_VERSION: i32 = 7;

/// The lowest of the levels that a database has.
const LAST_LEVEL: i32 = 6;
/// The MANIFEST preallocates disk blocks in steps of this size.
const MANIFEST_STEP_BYTES: usize = 64 << 10;
/// RocksDB starts a new MANIFEST at this size, or at twice that of its live records. Every snapshot has a copy.
const MANIFEST_BYTES_MAX: usize = 1 << 20;

/// Returns the options that the log and the state share.
fn shared_options() -> rocksdb::Options {
    let by_name = concat!(
        // A memtable starts to search where it last inserted a key with the same first byte.
        "memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.1;",
        "max_manifest_space_amp_pct=100",
    );
    let mut options =
        rocksdb::Options::default().get_options_from_string(by_name).expect("RocksDB has these options");
    options.set_max_manifest_file_size(MANIFEST_BYTES_MAX);
    options.set_manifest_preallocation_size(MANIFEST_STEP_BYTES);
    holdfast_rocksdb::guard_writes(&mut options, volume::permits);
    options
}
