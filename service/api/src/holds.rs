//! Holds, which keep a lock from being granted for some time: `/v1/namespaces/{ns}/holds`.

use std::{fmt, time::Duration};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{duration, locks::LockView, terminal::printable};

/// The cause of a hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum HoldKind {
    /// The minimum hold of a grant.
    Minimum,
    /// The lock was closed for maintenance.
    Maintenance,
    /// A cause that only a newer server knows.
    #[serde(other)]
    Other,
}

impl fmt::Display for HoldKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Minimum => "minimum hold",
            Self::Maintenance => "maintenance hold",
            Self::Other => "hold",
        })
    }
}

/// A hold. Until it ends, no claim is granted the lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct HoldView {
    /// Cause of the hold: `minimum` or `maintenance`. Later versions may add others.
    #[cfg_attr(feature = "schema", schema(value_type = String))]
    pub kind: HoldKind,
    /// Token with which a forced release lifts the hold.
    pub token: u64,
    /// Name of the holder that set the minimum hold, or of the caller that closed the lock.
    pub by: String,
    /// Reason for the maintenance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Time until the hold ends, in milliseconds on the cluster's replicated clock.
    pub remaining_ms: u64,
    /// The same as a date in RFC 3339, by the clock of the node that responded.
    pub until: String,
    /// In the view of a lock: the rest of a lock delay that runs beside the hold, in milliseconds. Until it ends, a holder
    /// that was lost may still be at work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock_delay_ms: Option<u64>,
}

impl HoldView {
    /// Creates the view of a hold that ends `remaining_ms` from now.
    #[must_use]
    pub fn new(kind: HoldKind, token: u64, by: String, reason: Option<String>, remaining_ms: u64) -> Self {
        let until =
            Timestamp::now().checked_add(Duration::from_millis(remaining_ms)).unwrap_or(Timestamp::MAX);
        Self { kind, token, by, reason, remaining_ms, until: format!("{until:.0}"), lock_delay_ms: None }
    }
}

/// One line, which is safe to print on a terminal.
impl fmt::Display for HoldView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, token, by, reason, remaining_ms, until, .. } = self;
        let left = duration::brief(*remaining_ms);
        write!(f, "{kind} by {} until {} ({left} left, token {token})", printable(by), printable(until))?;
        reason.iter().try_for_each(|reason| write!(f, ": {}", printable(reason)))
    }
}

/// Request to close a lock for maintenance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct MaintenanceRequest {
    /// Duration of the hold, in milliseconds.
    pub for_ms: u64,
    /// Reason, which every refused caller is shown.
    pub reason: String,
    /// Display name of the caller. An authenticated subject takes its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
}

/// A lock with its hold. In JSON, `hold` is one more field of the lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LockStatus {
    /// The holders and waiters.
    #[serde(flatten)]
    pub lock: LockView,
    /// The hold that closes the lock. If it has both kinds, this is the maintenance hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<HoldView>,
}

impl LockStatus {
    /// Combines a lock and its hold.
    #[must_use]
    pub const fn new(lock: LockView, hold: Option<HoldView>) -> Self {
        Self { lock, hold }
    }
}

/// A [`LockList`](crate::locks::LockList) with the holds of its locks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LockStatusList {
    /// Locks on this page.
    pub items: Vec<LockStatus>,
    /// Store revision at which this page was read.
    pub revision: u64,
    /// Pass as `cursor` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}
