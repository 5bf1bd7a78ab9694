//! The timing of Raft and the retention of its log.

/// The validated settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftConfig {
    /// Milliseconds between heartbeats.
    pub heartbeat_ms: u64,
    /// The shortest election timeout in milliseconds.
    pub election_ms_min: u64,
    /// The longest election timeout in milliseconds, which is the lease.
    pub election_ms_max: u64,
    /// Entries between two snapshots.
    pub snapshot_entries: u64,
    /// Bytes of entries between two snapshots, and kept below a snapshot.
    pub snapshot_bytes: u64,
    /// Entries kept below a snapshot.
    pub keep_entries: u64,
}
