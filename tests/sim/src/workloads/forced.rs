//! Locks that are taken from their holders, and grants that only one response reports.

use holdfast_api::path;
use holdfast_api::sessions::ForceEndRequest;
use rand::{random_bool, random_range};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Actor, NAMESPACE, request, unique_id};
use crate::model::model;
use crate::os::secs;
use crate::settings::random_ms;

/// After a forced release or the forced end of a session, the next holder begins only when the former one has stopped.
pub(super) async fn revoke(actor: &Actor) -> Option<()> {
    let name = unique_id("revoked");
    let ttl = secs(random_range(1..=3));
    // The holder uses other nodes, so that a fault can cut off it alone.
    let holder = Actor::new(actor.cluster).client;
    let lock = holder.lock(NAMESPACE, &name).ttl(ttl);
    let guard = match random_range(0..3) {
        0 => lock.acquire().await,
        1 => lock.also([unique_id("part")]).acquire().await,
        _ => lock.session(&holder.session(ttl).start().await.ok()?).acquire().await,
    };
    let guard = guard.ok()?;
    if random_bool(0.3) {
        guard.keep_closed_until_released();
    }
    let force =
        |now: bool| request(json!({ "fencing_token": guard.fencing_token(), "reason": "stuck", "now": now }));
    let take = async {
        sleep(random_ms(0..1_000)).await;
        if random_bool(0.5) {
            drop(actor.client.force_end_session(guard.session(), &ForceEndRequest::default()).await);
        } else {
            drop(actor.client.force_release(NAMESPACE, &name, &force(false)).await);
        }
        // An administrator who knows that the holder has stopped need not wait.
        guard.lost().await;
        drop(actor.client.force_release(NAMESPACE, &name, &force(true)).await);
    };
    let follow = async {
        let next = actor.client.lock(NAMESPACE, &name).ttl(secs(3)).wait(secs(10)).acquire().await.ok()?;
        check!(
            "exclusion",
            !(actor.cluster.settings.has_accurate_clocks() && next.is_held() && guard.is_held()),
            "the revoked token {} and token {} both hold {name}",
            guard.fencing_token(),
            next.fencing_token()
        );
        next.release().await.ok()
    };
    tokio::join!(tokio::time::timeout(secs(10), take), follow).1
}

/// A `POST` without a key waits in an existing session. The leader never withdraws a grant that it has reported.
pub(super) async fn wait_once(actor: &Actor) -> Option<()> {
    let name = unique_id("posted");
    let session = actor.client.session(secs(6)).start().await.ok()?;
    let guard = actor.client.lock(NAMESPACE, &name).ttl(secs(3)).acquire().await.ok()?;
    let url = actor.cluster.url(actor.random_host()) + &path::claims(NAMESPACE, &name);
    let post = actor.http.post(url).json(&json!({ "session": session.id(), "wait_ms": 10_000 }));
    let token = async {
        let response = post.timeout(secs(15)).send().await.ok()?;
        response.error_for_status().ok()?.json::<Value>().await.ok()?["fencing_token"].as_u64()
    };
    let release = async {
        sleep(random_ms(0..3_000)).await;
        guard.release().await.ok()
    };
    let (token, _) = tokio::join!(token, release);
    if token.is_none() || random_bool(0.3) {
        sleep(secs(5)).await;
    }
    let is_withdrawn = token.is_some_and(|token| model().locks.was_withdrawn(token));
    check!("acknowledgement", !is_withdrawn, "the reported grant {token:?} of {name} was withdrawn");
    session.end().await.ok()
}
