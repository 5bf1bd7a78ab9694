//! The seeded bugs that change what the state machine does.

use holdfast_core::domain::{Changes, Table};
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use holdfast_storage::data_dir::DataDir;

/// What the core's part of the bugs is.
pub(super) fn core_bugs() -> holdfast_core::domain::SeededBugs {
    holdfast_core::domain::SeededBugs {
        session_check_dropped: active(SeededBug::SessionCheckDropped),
        expiry_without_leader_check: active(SeededBug::ExpiryWithoutLeaderCheck),
        fifo_by_arrival: active(SeededBug::FifoByArrival),
        release_by_lock_name: active(SeededBug::ReleaseByLockName),
        replay_reevaluated: active(SeededBug::ReplayReevaluated),
        // The others show in the core's own properties alone.
        ..holdfast_core::domain::SeededBugs::default()
    }
}

/// Takes the heads of config items out of what a batch changes, if their keys end with the name of this node.
pub(super) fn lose_row(bug: SeededBug, data: &DataDir, changes: &mut Changes) {
    if active(bug) {
        let name = data.identity().name;
        changes.retain(|((table, key), _)| *table != Table::ConfigHead || !key.ends_with(name.as_bytes()));
    }
}
