//! Cluster-wide limits and retention. They are replicated state, not node configuration.

use serde::{Deserialize, Serialize};

use crate::limits;

/// The replicated settings. Apply reads them from the state, so all replicas obey the same ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Maximum number of live sessions.
    pub sessions_max: u64,
    /// Maximum number of held and queued claims of one lock.
    pub queue_max: u64,
    /// Retention of tombstones and idle locks, in replicated milliseconds.
    pub tombstone_ms: u64,
    /// Tombstones below this age are never dropped, in replicated milliseconds.
    pub tombstone_ms_min: u64,
    /// Maximum number of tombstones. Above it the oldest are deleted; if none is old enough, new
    /// ids are rejected.
    pub tombstones_max: u64,
    /// Maximum number of claim tombstones of one live explicit session. The oldest are deleted
    /// first.
    pub session_tombstones_max: u64,
    /// Retention of an idempotency record, in replicated milliseconds.
    pub replay_ms: u64,
    /// Maximum number of idempotency records. The oldest are deleted first.
    pub replay_records_max: u64,
    /// Maximum total size of stored responses. The oldest are deleted first.
    pub replay_bytes_max: u64,
    /// Number of versions of a config key since its creation that are retained regardless of age;
    /// at least 1.
    pub history_versions: u64,
    /// How long a superseded version, or the last one of a deleted key, is kept at least, in replicated milliseconds.
    pub history_ms: u64,
    /// Maximum total size of superseded versions. Above it the oldest are compacted regardless of
    /// count and age.
    pub history_bytes_max: u64,
    /// Maximum number of lock and session events retained for watches. The oldest are deleted
    /// first.
    pub events_max: u64,
    /// Maximum retention of those events, in replicated milliseconds.
    pub events_ms: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            sessions_max: limits::SESSIONS_MAX_DEFAULT,
            queue_max: limits::QUEUE_MAX_DEFAULT,
            tombstone_ms: limits::TOMBSTONE_MS_DEFAULT,
            tombstone_ms_min: limits::TOMBSTONE_MS_MIN,
            tombstones_max: limits::TOMBSTONES_MAX_DEFAULT,
            session_tombstones_max: limits::SESSION_TOMBSTONES_MAX_DEFAULT,
            replay_ms: limits::REPLAY_MS_DEFAULT,
            replay_records_max: limits::REPLAY_RECORDS_MAX_DEFAULT,
            replay_bytes_max: limits::REPLAY_BYTES_MAX_DEFAULT,
            history_versions: limits::HISTORY_VERSIONS_DEFAULT,
            history_ms: limits::HISTORY_MS_DEFAULT,
            history_bytes_max: limits::HISTORY_BYTES_MAX_DEFAULT,
            events_max: limits::EVENTS_MAX_DEFAULT,
            events_ms: limits::EVENTS_MS_DEFAULT,
        }
    }
}
