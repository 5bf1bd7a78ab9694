//! Locks of all modes, elections and lock sets, through the guards and sessions of the client library.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::time::Duration;

use holdfast_api::ErrorCode;
use holdfast_api::client::{LockGuard, Lost, WriteOptions};
use holdfast_api::config::WriteGuard;
use holdfast_api::lock_sets::LockSetView;
use holdfast_api::query::ReadQuery;
use rand::{random_bool, random_range};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Actor, JSON, NAMESPACE, random_key, request, settle, unique_id};
use crate::coverage::Goal;
use crate::expectation::Expectation::{Leases, Prompt, PromptLocks};
use crate::model::model;
use crate::os::{self, ms, secs};
use crate::settings::{Feature, pick, random_ms};

pub(super) const LOCKS: [&str; 4] = ["mutex", "read-write", "semaphore", "forced"];
const ELECTION: &str = "election";
/// The shortest TTL that must outlast a failover.
const RESILIENT_TTL: Duration = secs(6);

thread_local! {
    /// The latest guard of each exclusive lock.
    static GUARDS: RefCell<BTreeMap<&'static str, Weak<LockGuard>>> = RefCell::default();
}

/// Holds a lock until it is lost.
async fn hold(actor: &Actor, guard: &LockGuard, ttl: Duration) {
    model().locks.check_grant(guard.claim(), guard.fencing_token());
    let reason = loop {
        if actor.cluster.settings.has_accurate_clocks() && guard.is_held() {
            model().locks.promise(guard.session(), os::now() + guard.remaining());
        }
        tokio::select! {
            reason = guard.lost() => break reason,
            () = guard.renewed() => {}
        }
    };
    Goal::LeaseLost.reach();
    let must_last = reason != Lost::ClaimEnded && ttl >= RESILIENT_TTL && Leases.has_held_for(ttl);
    check!(
        "lease",
        !must_last,
        "session {} with a TTL of {ttl:?} lost its lock: {reason:?}",
        guard.session()
    );
}

pub(super) async fn hold_for_long(actor: &Actor) -> Option<()> {
    let ttl = pick(&[RESILIENT_TTL, RESILIENT_TTL, secs(15)]);
    let guard = actor.client.lock(NAMESPACE, unique_id("lock")).ttl(ttl).acquire().await.ok()?;
    hold(actor, &guard, ttl).await;
    Some(())
}

pub(super) async fn renew_often(actor: &Actor) -> Option<()> {
    let id = unique_id("session");
    let ttl = secs(8);
    actor.client.put_session(&id, &request(json!({ "ttl_ms": ttl.as_millis() }))).await.ok()?;
    loop {
        let sent = os::now();
        actor.timed(PromptLocks, "a keepalive", actor.client.keepalive(&id)).await.ok()?;
        actor.promise(&id, sent, ttl);
        sleep(random_ms(500..2_000)).await;
    }
}

pub(super) async fn use_lock(actor: &Actor) -> Option<()> {
    let name = if random_bool(0.2) { ELECTION } else { pick(&LOCKS) };
    let id = unique_id("claim");
    let client = &actor.client;
    let ttl = secs(pick(&[1, 2, 3, 5]));
    let wait = ms(pick(&[0, 0, 200, 3_000, 10_000]));
    let mut acquire = match name {
        ELECTION => client.campaign(NAMESPACE, name),
        "read-write" if random_bool(0.7) => client.lock(NAMESPACE, name).shared(),
        "semaphore" => client.lock(NAMESPACE, name).permits(random_range(1..=3), 3),
        _ => client.lock(NAMESPACE, name),
    };
    if random_bool(0.4) {
        let start = client.session(ttl).lock_delay(ms(pick(&[0, 500]))).start();
        acquire = acquire.session(&actor.timed(PromptLocks, "a new session", start).await.ok()?);
    }
    let acquire = acquire.claim(&id).ttl(ttl).wait(wait).acquire();
    let guard = if wait.is_zero() {
        actor.timed(PromptLocks, "a claim", acquire).await
    } else {
        timeout(random_ms(0..20_000), acquire).await.ok()?
    };
    let guard = Rc::new(guard.ok()?);
    let token = guard.fencing_token();
    if matches!(name, "mutex" | "forced" | ELECTION)
        && actor.cluster.settings.has_accurate_clocks()
        && guard.is_held()
    {
        let other = GUARDS.with_borrow_mut(|guards| guards.insert(name, Rc::downgrade(&guard))?.upgrade());
        check!(
            "exclusion",
            other.is_none_or(|other| !other.is_held()),
            "{id} and another guard both hold {name}"
        );
    }
    let session = random_bool(0.3).then(|| guard.session().to_owned());
    let work = async {
        if name == ELECTION {
            let _ = actor
                .timed(
                    PromptLocks,
                    "a proclamation",
                    client.publish(NAMESPACE, name, token, id.clone(), "text/plain"),
                )
                .await;
        } else {
            write_guarded(actor, name, token, session).await;
            if name == "read-write" && actor.cluster.settings.has(Feature::Holds) && random_bool(0.5) {
                let _ = actor.timed(Prompt, "a downgrade", guard.downgrade()).await;
            }
        }
    };
    let _ = tokio::join!(timeout(random_ms(0..pick(&[50, 1_000, 5_000])), hold(actor, &guard, ttl)), work);
    // Some holders just disappear, and some write while they release.
    let guard = Rc::into_inner(guard)?;
    if random_bool(0.15) {
        guard.detach();
        return None;
    }
    let late_write = async {
        if name != ELECTION && random_bool(0.3) {
            write_guarded(actor, name, token, None).await
        } else {
            None
        }
    };
    tokio::join!(actor.timed(PromptLocks, "a release", guard.release()), late_write).0.ok()?;
    check!("acknowledgement", !model().locks.was_held(token, u64::MAX), "{id} is held after its release");
    Some(())
}

async fn write_guarded(actor: &Actor, lock: &str, token: u64, session: Option<String>) -> Option<()> {
    let (id, value) = actor.new_value();
    let key = random_key("a/");
    let options =
        WriteOptions { guard: Some(WriteGuard::lock(lock, token)), session, ..WriteOptions::default() };
    let result = actor
        .timed(Prompt, "a guarded write", actor.client.put_config(NAMESPACE, &key, value, JSON, &options))
        .await;
    let revision = settle(&id, result)?.value.mod_revision;
    model().acknowledge(&id, revision);
    check!(
        "L10",
        model().locks.was_held(token, revision),
        "revision {revision} was written with the ended token {token}"
    );
    Some(())
}

/// Reads a lock, and breaks the one that is meant for that.
pub(super) async fn inspect(actor: &Actor) -> Option<()> {
    let name = pick(&LOCKS);
    let floor = model().revision;
    let lock = actor
        .timed(PromptLocks, "a read of a lock", actor.client.get_lock(NAMESPACE, name, &ReadQuery::default()))
        .await
        .ok()?;
    let tokens = BTreeSet::from_iter(lock.value.holders.iter().map(|holder| holder.fencing_token));
    let latest = model().revision;
    check!(
        "read",
        (floor..=latest).any(|at| model().locks.holders(name, at) == tokens),
        "{name} has not had the holders {tokens:?} since {floor}"
    );
    let force =
        request(json!({ "fencing_token": tokens.first().filter(|_| name == "forced")?, "reason": "stuck" }));
    actor
        .timed(Prompt, "a forced release", actor.client.force_release(NAMESPACE, name, &force))
        .await
        .ok()
        .map(drop)
}

/// Takes one or two lock sets in a session, which can close a cycle with another session.
pub(super) async fn use_lock_sets(actor: &Actor) -> Option<()> {
    let session =
        actor.timed(PromptLocks, "a new session", actor.client.session(secs(3)).start()).await.ok()?;
    for _ in 0..random_range(1..=2) {
        let id = unique_id("set");
        let shared = json!({ "name": "read-write", "mode": "shared" });
        let second =
            pick(&[shared, json!({ "name": "semaphore", "mode": "permits", "permits": 1, "of": 3 })]);
        let locks = [json!({ "name": pick(&["mutex", "left", "right"]) }), second];
        let set = request(
            json!({ "session": session.id(), "locks": locks, "wait_ms": 1_000, "keep_waiting": random_bool(0.3) }),
        );
        if let LockSetView::Held(held) =
            settle(&id, actor.client.put_lock_set(NAMESPACE, &id, &set).await)?.value
        {
            held.locks.iter().for_each(|lock| model().locks.check_grant(&id, lock.fencing_token));
        }
        sleep(random_ms(0..500)).await;
        if random_bool(0.3) {
            actor
                .timed(PromptLocks, "a release of a set", actor.client.release_lock_set(NAMESPACE, &id))
                .await
                .ok()?;
        }
    }
    actor.timed(PromptLocks, "the end of a session", session.end()).await.ok()
}

/// Two sessions wait for each other's lock. That is a deadlock only if the holder of each is also the one that waits.
pub(super) async fn share_sessions(actor: &Actor) -> Option<()> {
    let [left, right] = ["left", "right"].map(unique_id);
    let lock = |name: &str| actor.client.lock(NAMESPACE, name).wait(secs(1));
    let first = actor.client.session(secs(3)).start().await.ok()?;
    let second = actor.client.session(secs(3)).start().await.ok()?;
    let _left = lock(&left).session(&first).acquire().await.ok()?;
    let _right = lock(&right).session(&second).acquire().await.ok()?;
    let mut other_task = JoinSet::new();
    other_task.spawn_local(lock(&left).session(&second).acquire());
    sleep(random_ms(0..300)).await;
    let error = lock(&right).session(&first).acquire().await.err();
    let is_rejected = error.is_some_and(|error| error.code() == Some(ErrorCode::WouldDeadlock));
    check!(
        "deadlock",
        !is_rejected,
        "the wait for {right} was rejected, although its holder does not wait in that session"
    );
    first.end().await.ok()?;
    second.end().await.ok()
}
