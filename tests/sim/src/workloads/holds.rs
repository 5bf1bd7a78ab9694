//! Minimum holds, maintenance holds, and sessions that end as lost.

use std::time::Duration;

use holdfast_api::lock_sets::LockSetView;
use holdfast_api::{ErrorCode, path};
use rand::{random_bool, random_range};
use serde_json::json;
use tokio::time::sleep;

use super::{Actor, NAMESPACE, request, unique_id};
use crate::coverage::Goal;
use crate::expectation::Expectation::Leases;
use crate::model::model;
use crate::os::{self, ms, secs};
use crate::settings::random_ms;

/// The time that a change of leader may add to a hold, for the way of the last entry to the new leader.
const LATE_MAX: Duration = ms(500);

/// Checks that a lock that was closed for `time` after `began` has not been granted early.
fn check_not_early(actor: &Actor, began: Duration, time: Duration) {
    let passed = (os::now() - began).mul_f64(1.0 + actor.cluster.settings.drift) + ms(2);
    check!("hold", passed >= time, "a lock that was closed for {time:?} was granted after {passed:?}");
}

/// A lock with a minimum hold is not granted again within that time, although it is released at once.
pub(super) async fn run_job(actor: &Actor) -> Option<()> {
    let began = os::now();
    let min_hold = ms(500);
    let lock = || actor.client.lock(NAMESPACE, "job").wait(secs(20));
    if random_bool(0.5) {
        lock().min_hold(min_hold).acquire().await.ok()?.release().await.ok()?;
    } else {
        // A holder can also set the hold after its grant.
        let guard = lock().ttl(secs(3)).acquire().await.ok()?;
        let claim = path::claim(NAMESPACE, "job", guard.claim());
        let url = format!("{}{claim}/hold", actor.cluster.url(actor.random_host()));
        let hold = actor.http.post(url).json(&json!({ "min_hold_ms": min_hold.as_millis() }));
        hold.timeout(secs(5)).send().await.ok()?.error_for_status().ok()?;
        guard.release().await.ok()?;
    }
    let next = lock().acquire().await.ok()?;
    check_not_early(actor, began, min_hold);
    next.release().await.ok()
}

/// A hold of either kind ends neither early nor late, under any leader, unless a forced release lifts it.
pub(super) async fn outlast(actor: &Actor) -> Option<()> {
    let name = unique_id("held");
    let lock = || actor.client.lock(NAMESPACE, &name).ttl(secs(3));
    let time = secs(random_range(2..10));
    let began = os::now();
    let token = if random_bool(0.5) {
        let maintenance = request(json!({ "for_ms": time.as_millis(), "reason": "test" }));
        actor.client.close_lock(NAMESPACE, &name, &maintenance).await.ok()?.value.token
    } else {
        let guard = lock().min_hold(time).acquire().await.ok()?;
        let token = guard.fencing_token();
        guard.release().await.ok()?;
        token
    };
    let due = os::now() + time.mul_f64(1.0 + 2.0 * actor.cluster.settings.drift) + LATE_MAX;
    let leader = model().log.leader();
    let is_lifted = random_bool(0.2);
    if is_lifted {
        let force = request(json!({ "fencing_token": token, "reason": "done", "now": random_bool(0.5) }));
        actor.client.force_release(NAMESPACE, &name, &force).await.ok()?;
    } else {
        // A request during the hold would advance the replicated clock, and so hide time that is lost.
        sleep((began + time).saturating_sub(os::now() + ms(300))).await;
    }
    let guard = loop {
        let sent = os::now();
        match lock().acquire().await {
            Ok(guard) => break guard,
            Err(error) if error.code() == Some(ErrorCode::LockHeld) => {
                let is_over = is_lifted || (sent > due && Leases.held(began, os::now()));
                check!(
                    "hold",
                    !is_over,
                    "the hold of {time:?} that began at {began:?} has not ended: {error}"
                );
            }
            Err(_) => return None,
        }
        sleep(random_ms(100..300)).await;
    };
    if !is_lifted {
        check_not_early(actor, began, time);
        Goal::HoldSpannedLeaders.reach_if(leader != model().log.leader() && Leases.held(began, os::now()));
    }
    guard.release().await.ok()
}

/// A session that ends under a guard keeps its lock closed for the lock delay.
pub(super) async fn forfeit(actor: &Actor) -> Option<()> {
    let name = unique_id("forfeited");
    let lock = || actor.client.lock(NAMESPACE, &name);
    let session = actor.client.session(secs(3)).lock_delay(secs(1)).start().await.ok()?;
    let began = os::now();
    let _guard = lock().session(&session).acquire().await.ok()?;
    session.end().await.ok()?;
    let next = lock().ttl(secs(3)).wait(secs(10)).acquire().await.ok()?;
    check_not_early(actor, began, secs(1));
    next.release().await.ok()
}

/// A lock set that waits for a maintenance hold leaves its other lock free, and is granted after the hold.
pub(super) async fn pass_set(actor: &Actor) -> Option<()> {
    let closed = unique_id("closed");
    let other = unique_id("other");
    let time = secs(2);
    let session = actor.client.session(secs(3)).start().await.ok()?;
    let began = os::now();
    let maintenance = request(json!({ "for_ms": time.as_millis(), "reason": "test" }));
    actor.client.close_lock(NAMESPACE, &closed, &maintenance).await.ok()?;
    let id = unique_id("set");
    let wait_for_set = async |wait_ms: u64| {
        let locks = json!([{ "name": closed }, { "name": other }]);
        let set =
            json!({ "session": session.id(), "locks": locks, "wait_ms": wait_ms, "keep_waiting": true });
        actor.client.put_lock_set(NAMESPACE, &id, &request(set)).await.ok()
    };
    wait_for_set(1).await?;
    match actor.client.lock(NAMESPACE, &other).ttl(secs(3)).acquire().await {
        Ok(guard) => {
            sleep(random_ms(0..3_000)).await;
            guard.release().await.ok()?;
        }
        // Only the end of the hold lets the set keep others out.
        Err(error) if error.code() == Some(ErrorCode::LockHeld) => check_not_early(actor, began, time),
        Err(_) => {}
    }
    if matches!(wait_for_set(3_000).await?.value, LockSetView::Held(_)) {
        check_not_early(actor, began, time);
    }
    session.end().await.ok()
}
