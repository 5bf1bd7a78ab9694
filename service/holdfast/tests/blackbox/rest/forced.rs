//! A forced release, and the forced end of a session, keep the lock closed until its holder can know.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::client::Client;
use holdfast_tests::harness::{Cluster, NodeOptions, Shell};
use serde_json::{Value, json};

use super::fixture::RestFixture;
use super::wire::{RawRequest, exchange, raw_request};

const LOCKS: &str = "/v1/namespaces/default/locks";
const TTL_MS: u64 = 600_000;

/// The two ways to take the lock `name` from the session `name`.
fn take(is_session: bool, name: &str, token: &Value, now: bool) -> RawRequest {
    if is_session {
        return raw_request("POST", format!("/v1/sessions/{name}/force-end")).json(&json!({ "now": now }));
    }
    let body = json!({ "fencing_token": token, "reason": "it hangs", "now": now });
    raw_request("POST", format!("{LOCKS}/{name}/force-release")).json(&body)
}

fn create_session(name: &str) -> RawRequest {
    raw_request("PUT", format!("/v1/sessions/{name}")).json(&json!({ "ttl_ms": TTL_MS }))
}

fn claim(name: &str, id: &str, body: &Value) -> RawRequest {
    raw_request("PUT", format!("{LOCKS}/{name}/claims/{id}")).json(body)
}

#[tokio::test]
async fn the_lock_opens_when_its_holder_releases_it_or_is_declared_dead() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        for (is_session, lift) in [false, true].into_iter().flat_map(|it| (0..3).map(move |lift| (it, lift)))
        {
            let name = &format!("revoked-{}-{is_session}-{lift}", node.via);
            node.send(create_session(name)).await.expect(201);
            let held = node.send(claim(name, "a", &json!({ "session": name }))).await.expect(201).value();
            let token = &held["fencing_token"];

            let taken = node.send(take(is_session, name, token, false)).await.expect(200).value();
            assert_eq!(taken["opens_in_ms"], TTL_MS);
            let holder = format!("{LOCKS}/{name}/claims/a");
            assert_eq!(node.send(raw_request("GET", &holder)).await.value()["reason"], "forced");
            let next = || claim(name, "b", &json!({ "ttl_ms": 1_000 }));
            node.send(next()).await.rejected(409, "lock-held");

            match lift {
                0 => node.send(raw_request("DELETE", &holder)).await.expect(204),
                1 => node.send(raw_request("DELETE", format!("/v1/sessions/{name}"))).await.expect(204),
                _ => node.send(take(is_session, name, token, true)).await.expect(200),
            };
            node.send(next()).await.expect(201);
        }
    }
}

#[tokio::test]
async fn below_level_7_only_a_holder_that_is_declared_dead_loses_its_lock() -> Result<()> {
    let cluster = Cluster::start_with(1, &NodeOptions::default().with_level_max(6)).await?;
    let api = cluster.nodes()[0].addresses().api;
    let send = async |request: RawRequest| exchange(api, &request.bytes()).await;
    for (is_session, name) in [(false, "a"), (true, "b")] {
        send(create_session(name)).await?.expect(201);
        let held = send(claim(name, "a", &json!({ "session": name }))).await?.expect(201).value();
        let token = &held["fencing_token"];
        let problem = send(take(is_session, name, token, false)).await?.rejected(409, "not-caught-up");
        ensure!(problem["detail"].to_string().contains("--now"), "{problem}");
        send(take(is_session, name, token, true)).await?.expect(200);
        send(claim(name, "b", &json!({ "ttl_ms": TTL_MS }))).await?.expect(201);
    }

    // A hold has no holder to wait for.
    let hold = Shell::at(&cluster.endpoints())?.json(&["lock", "hold", "c", "--for", "1h", "-m", "why"])?;
    send(take(false, "c", &hold["token"], false)).await?.expect(200);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_opens_the_lock_once_it_has_reported_the_loss() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let client = Client::new(cluster.endpoints())?;
    for name in ["released", "ended"] {
        let session = client.session(Duration::from_millis(TTL_MS)).renew_every(Duration::from_millis(500));
        let session = session.start().await?;
        let first = client.lock("default", name).session(&session).acquire().await?;
        let printed = if name == "ended" {
            shell.text(&["session", "end", session.id()])?
        } else {
            shell.text(&[
                "lock",
                "force-release",
                name,
                "--token",
                &first.fencing_token().to_string(),
                "-m",
                "x",
            ])?
        };
        ensure!(printed.contains("in 10m0s at the latest"), "{printed}");
        let _second = client.lock("default", name).wait(Duration::from_secs(30)).acquire().await?;
        ensure!(!first.is_held(), "{name} has two holders");
    }
    Ok(())
}

#[tokio::test]
async fn a_name_with_a_literal_slash_is_refused() {
    let fixture = RestFixture::shared().await;
    for node in fixture.both().await {
        let post = || {
            raw_request("POST", format!("{LOCKS}/srv/{}/claims", node.via)).json(&json!({ "ttl_ms": 1_000 }))
        };
        let problem = node.send(post()).await.rejected(404, "route-not-found");
        assert!(problem["detail"].to_string().contains("%2F"), "{problem}");
    }
}
