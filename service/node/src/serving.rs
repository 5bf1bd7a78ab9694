//! Derives a node's [`Serving`] state from its Raft instance, and publishes it.

use std::time::Duration;

use holdfast_raft::Handle;
use holdfast_runtime::drain::DrainControl;
use holdfast_runtime::scheduling::next_tick;
use holdfast_runtime::serving::Serving;

use crate::ready::silence_max;

/// The interval at which a node checks whether it is isolated or stalled.
const CHECK_PERIOD: Duration = Duration::from_millis(100);

/// Returns the state of a node that `is_isolated` or not.
pub(crate) fn state_of(handle: &Handle, is_isolated: bool) -> Serving {
    if handle.is_removed() {
        Serving::Removed
    } else if handle.is_withdrawn() {
        Serving::Withdrawn
    } else if handle.is_standby() {
        // The retirement in its state is that of its primary.
        Serving::Standby
    } else if handle.is_retired() {
        Serving::Retired
    } else if is_isolated {
        Serving::Isolated
    } else if handle.stall().is_some() {
        Serving::Stalled
    } else {
        Serving::Member
    }
}

/// Keeps the state up to date, for the life of the node.
///
/// A leader is isolated while it cannot reach a quorum. Any other member is isolated after three leases without a leader, which
/// leaves time for an election with one split vote.
pub(crate) async fn publish(handle: Handle, election_ms_max: u64, control: DrainControl) {
    let lease = Duration::from_millis(election_ms_max);
    let limit = 3 * lease;
    let mut changes = handle.watch_status();
    let mut withdrawn = handle.watch_withdrawn();
    let mut removed = handle.watch_removed();
    let mut lineage = handle.watch_lineage();
    // Counted in checks, so that a process that was paused reads its connections before it judges.
    let mut silence = Duration::ZERO;
    loop {
        let status = changes.borrow_and_update().clone();
        let leads = status.leading.is_some() && !handle.has_lost_quorum();
        if leads || handle.leader_silence().is_some_and(|silence| silence < lease) {
            handle.note_service(silence_max(election_ms_max));
        }
        silence = if handle.has_lost_quorum() {
            limit
        } else if leads || status.membership.members.is_empty() {
            Duration::ZERO
        } else {
            (silence + CHECK_PERIOD).min(handle.leader_silence().unwrap_or(limit))
        };
        let state = state_of(&handle, limit <= silence);
        control.publish(state);
        tokio::select! {
            () = tokio::time::sleep_until(next_tick(CHECK_PERIOD)) => {}
            // A node that reports a leader must not turn clients away for another period.
            Ok(()) = changes.changed(), if matches!(state, Serving::Isolated | Serving::Standby) => {}
            Ok(()) = withdrawn.changed() => {}
            Ok(()) = removed.changed() => {}
            Ok(()) = lineage.changed() => {}
        }
    }
}
