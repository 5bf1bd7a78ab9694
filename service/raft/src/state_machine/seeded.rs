//! The seeded bugs that change what the state machine does.

use holdfast_core::domain::{Changes, Table};
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use holdfast_storage::data_dir::DataDir;

/// Returns the active seeded bugs of the core.
pub(super) fn core_bugs() -> holdfast_core::domain::SeededBugs {
    holdfast_core::domain::SeededBugs {
        session_check_dropped: active(SeededBug::SessionCheckDropped),
        expiry_without_leader_check: active(SeededBug::ExpiryWithoutLeaderCheck),
        fifo_by_arrival: active(SeededBug::FifoByArrival),
        release_by_lock_name: active(SeededBug::ReleaseByLockName),
        replay_reevaluated: active(SeededBug::ReplayReevaluated),
        no_check_in_apply: active(SeededBug::NoCheckInApply),
        no_owner_check: active(SeededBug::NoOwnerCheck),
        // Only the core's own property tests use the others.
        ..holdfast_core::domain::SeededBugs::default()
    }
}

/// Drops from a batch's changes the config heads whose keys end with this node's name.
pub(super) fn lose_row(bug: SeededBug, data: &DataDir, changes: &mut Changes) {
    if active(bug) {
        let name = data.identity().name;
        changes.retain(|((table, key), _)| *table != Table::ConfigHead || !key.ends_with(name.as_bytes()));
    }
}
