//! Plain HTTP requests to single nodes, whose responses the retries of the client library would hide.

use holdfast_api::error::{Applied, Problem};
use holdfast_api::path;
use rand::random_bool;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{Actor, JSON, NAMESPACE, random_key, request, settle, unique_id};
use crate::model::model;
use crate::os::{self, ms, secs};
use crate::settings::{pick, random_ms};

fn to_any_node(actor: &Actor, method: Method, path: &str) -> RequestBuilder {
    actor.http.request(method, actor.cluster.url(actor.random_host()) + path).timeout(secs(40))
}

/// Returns the body of a success. The request continues if the caller stops waiting.
async fn send(id: String, request: RequestBuilder) -> Option<Value> {
    let sending = async move {
        let response = request.send().await.ok()?;
        let status = response.status();
        let body = response.bytes().await.ok()?;
        os::with(|kernel| kernel.trace(status));
        if status.is_success() {
            return Some(serde_json::from_slice(&body).unwrap_or_default());
        }
        let problem: Problem = serde_json::from_slice(&body).expect("an error is a problem document");
        check!(
            "protocol",
            status != 500 && (status == 504) != (problem.applied == Applied::No),
            "{id}: {status}: {problem:?}"
        );
        settle(&id, Err(problem.into()))
    };
    timeout(secs(1), tokio::task::spawn_local(sending)).await.ok()?.ok()?
}

pub(super) async fn claim(actor: &Actor) -> Option<()> {
    let mut id = unique_id("claim");
    let (lock, wait_ms) = pick(&[("tried", 0), ("tried", 0), ("awaited", 3_000)]);
    let body = json!({ "ttl_ms": 1_000, "wait_ms": wait_ms });
    let held =
        send(id.clone(), to_any_node(actor, Method::PUT, &path::claim(NAMESPACE, lock, &id)).json(&body))
            .await?;
    model().locks.check_grant(&id, held["fencing_token"].as_u64().expect("a grant has a token"));
    sleep(random_ms(0..1_200)).await;
    if random_bool(0.4) {
        let next = unique_id("claim");
        let requeue = format!("{}?release={id}", path::claim(NAMESPACE, lock, &next));
        let again = send(next.clone(), to_any_node(actor, Method::PUT, &requeue).json(&body)).await?;
        model().locks.check_grant(&next, again["fencing_token"].as_u64().expect("a grant has a token"));
        id = next;
    }
    loop {
        actor.client.delete_claim(NAMESPACE, lock, &id).await.ok()?;
        random_bool(0.2).then_some(())?;
    }
}

pub(super) async fn write(actor: &Actor) {
    let (id, value) = actor.new_value();
    let mut put = to_any_node(actor, Method::PUT, &path::config_key(NAMESPACE, &random_key("a/")))
        .header("Content-Type", JSON);
    if random_bool(0.5) {
        put = put.header("Idempotency-Key", &id);
    }
    send(id, put.body(value)).await;
}

/// Renews a session on any node, also after its TTL. Every success is a promise.
pub(super) async fn renew_late(actor: &Actor) -> Option<()> {
    let id = unique_id("session");
    let ttl_ms = pick(&[1_000, 2_000, 3_000, 4_000]);
    let mut sent = os::now();
    actor.client.put_session(&id, &request(json!({ "ttl_ms": ttl_ms }))).await.ok()?;
    actor.promise(&id, sent, ms(ttl_ms));
    loop {
        sleep(random_ms(ttl_ms / 6..if random_bool(0.9) { ttl_ms / 2 } else { 2 * ttl_ms })).await;
        sent = os::now();
        if random_bool(0.3) {
            let shared = to_any_node(actor, Method::POST, path::KEEPALIVES)
                .json(&json!({ "sessions": [id, "unknown"] }));
            let view = async { shared.timeout(ms(300)).send().await?.json::<Value>().await };
            if view.await.is_ok_and(|view| view["renewed"][&id].is_object()) {
                actor.promise(&id, sent, ms(ttl_ms));
                continue;
            }
        }
        let keepalive =
            to_any_node(actor, Method::POST, &path::keepalive(&id)).timeout(ms(pick(&[300, 300, 6_000])));
        match keepalive.send().await.map(|response| response.status().as_u16()) {
            Ok(200) => actor.promise(&id, sent, ms(ttl_ms)),
            Ok(410) => return Some(()),
            Ok(404) => fail!("L4", "session {id} is unknown"),
            _ => {}
        }
    }
}
