//! Reads whose ages and remaining times are current.
//!
//! The state machine measures time up to its last entry, which is up to a minute old on an idle cluster. These
//! functions add the time that has passed since that entry.

use holdfast_core::domain::{
    ClaimRef, ClaimState, ConfigHistory, ConfigVersionView, Fault, LockRef, LockView, Tables, View,
};

use crate::App;

/// Returns the milliseconds since the last entry of `store`.
///
/// The leader reads the clock that it stamps entries with. Other nodes count from when they applied the entry.
fn idle_ms(app: &App, store: &View<'_, impl Tables>) -> Result<u64, Fault> {
    let applied = app.raft.applied();
    let now = if app.raft.status().leading.is_some() {
        app.raft.log_time()
    } else {
        let elapsed_ms = applied.at.map_or(0, |at| at.elapsed().as_millis());
        applied.time.after_ms(u64::try_from(elapsed_ms).unwrap_or(u64::MAX))
    };
    Ok(now.ms_since(store.meta()?.time))
}

/// Reads a lock, as [`View::lock`] does.
pub(super) fn lock(
    app: &App,
    store: &View<'_, impl Tables>,
    lock: &LockRef,
    queue_max: usize,
) -> Result<LockView, Fault> {
    let (mut lock, idle_ms) = (store.lock(lock, queue_max)?, idle_ms(app, store)?);
    lock.holders.iter_mut().for_each(|holder| holder.held_ms += idle_ms);
    lock.queue.iter_mut().for_each(|waiter| waiter.waited_ms += idle_ms);
    if lock.delay_remaining_ms != 0 {
        // Only an entry ends the delay, so it is not reported as over before then.
        lock.delay_remaining_ms = lock.delay_remaining_ms.saturating_sub(idle_ms).max(1);
    }
    Ok(lock)
}

/// Reads a claim, as [`View::claim`] does.
pub(super) fn claim(
    app: &App,
    store: &View<'_, impl Tables>,
    claim: &ClaimRef,
) -> Result<Option<ClaimState>, Fault> {
    let mut state = store.claim(claim)?;
    // The holders that a queued claim waits for are the only ages in a claim response.
    if let Some(ClaimState::Queued { holders, .. }) = &mut state {
        let idle_ms = idle_ms(app, store)?;
        holders.iter_mut().for_each(|holder| holder.held_ms += idle_ms);
    }
    Ok(state)
}

/// Updates the ages of a history that was read from `store`.
pub(super) fn history(
    app: &App,
    store: &View<'_, impl Tables>,
    mut history: ConfigHistory,
) -> Result<ConfigHistory, Fault> {
    let idle_ms = idle_ms(app, store)?;
    for version in &mut history.versions {
        let (ConfigVersionView::Put { age_ms, .. } | ConfigVersionView::Deleted { age_ms, .. }) = version;
        *age_ms += idle_ms;
    }
    Ok(history)
}
