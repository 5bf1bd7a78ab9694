//! Holds, downgrades, sessions that end as lost, and lock names that are not paths.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_api::client::Client;
use holdfast_tests::harness::{Cluster, Polled, Scratch, Shell, poll};
use serde_json::{Value, json};

use super::fixture::RestFixture;
use super::wire::{RawRequest, raw_request};

fn route(method: &str, path: &str) -> RawRequest {
    raw_request(method, format!("/v1/namespaces/default/{path}"))
}

#[tokio::test]
async fn every_refused_caller_learns_of_a_maintenance_hold() {
    let fixture = RestFixture::own().await;
    let nodes = fixture.both().await;
    nodes[0].session("s").await;
    for (node, name) in nodes.into_iter().zip(["/var/../db/", "s3://bucket"]) {
        let lock = holdfast_api::path::segment(name);
        let close = |by: &str, for_ms: u64| {
            route("POST", &format!("holds/{lock}"))
                .json(&json!({ "for_ms": for_ms, "reason": "<new> disks", "by": by }))
        };
        let hold = node.send(close("ops", 2_592_000_000)).await.expect(200).value();
        let check = |shown: &Value| {
            for field in ["kind", "token", "by", "reason"] {
                assert_eq!(shown["hold"][field], hold[field], "{shown}");
            }
        };
        let claim = |id: &str, wait_ms: u64| {
            route("PUT", &format!("locks/{lock}/claims/{id}"))
                .json(&json!({ "session": "s", "wait_ms": wait_ms }))
        };
        check(&node.send(route("GET", &format!("locks/{lock}"))).await.value());
        check(&node.send(route("GET", &format!("locks?prefix={lock}"))).await.value()["items"][0]);
        // The leader executes the reads of the console.
        for page in ["locks".to_owned(), format!("lock?name={lock}")] {
            let html = super::wire::unchecked(node.api(), &raw_request("GET", format!("/console/{page}")))
                .await
                .text();
            assert!(
                html.contains("aintenance hold") && html.contains("disks") && !html.contains("<new>"),
                "{html}"
            );
        }
        check(&node.send(claim("a", 0)).await.rejected(409, "lock-held"));
        check(&node.send(claim("b", 50)).await.rejected(408, "wait-timeout"));
        let set = route("PUT", "lock-sets/set").json(&json!({ "session": "s", "locks": [{ "name": name }] }));
        check(&node.send(set).await.rejected(409, "lock-held"));
        check(&node.send(close("dev", 1_000)).await.rejected(409, "lock-held"));
        let force = json!({ "fencing_token": hold["token"], "reason": "done" });
        node.send(route("POST", &format!("locks/{lock}/force-release")).json(&force)).await.expect(200);
        node.send(claim("c", 0)).await.expect(201);
    }
}

#[tokio::test]
async fn a_writer_becomes_a_reader_and_a_lost_session_has_its_lock_delay() {
    let fixture = RestFixture::own().await;
    let [node, _] = fixture.both().await;
    let downgrade = |claim: &str| route("POST", &format!("locks/l/claims/{claim}/downgrade"));
    let claim = |id: &str, body: Value| route("PUT", &format!("locks/l/claims/{id}")).json(&body);
    node.send(raw_request("PUT", "/v1/sessions/s").json(&json!({ "lock_delay_ms": 60_000 })))
        .await
        .expect(201);
    node.send(claim("a", json!({ "session": "s" }))).await.expect(201);
    node.send(claim("b", json!({ "ttl_ms": 60_000, "keep_waiting": true }))).await.expect(202);
    node.send(downgrade("b")).await.rejected(409, "lock-mode-conflict");
    node.send(downgrade("c")).await.rejected(404, "claim-not-found");
    node.send(downgrade("a")).await.expect(204);
    assert_eq!(node.send(route("GET", "locks/l")).await.value()["mode"], "shared");
    node.send(raw_request("DELETE", "/v1/sessions/s?lost=True")).await.expect(204);
    assert_eq!(node.send(downgrade("a")).await.rejected(410, "claim-ended")["reason"], "expired");
    assert_eq!(node.send(route("GET", "locks/l/claims/b")).await.value()["state"], "queued");
}

#[tokio::test]
#[ignore = "the long form of the other tests of rest::holds, and the holds of the simulation: make soak"]
async fn a_minimum_hold_ends_on_time_after_a_leader_froze_or_restarted() -> Result<()> {
    const HOLD: Duration = Duration::from_secs(9);
    let check = async |size| {
        let mut cluster = Cluster::start(size).await?;
        let leader = cluster.wait_leader().await?;
        let client = Client::new([cluster.nodes()[(leader + 1) % size].api_url()])?;
        let began = Instant::now();
        client.lock("default", "job").min_hold(HOLD).acquire().await?.release().await?;
        tokio::time::sleep(HOLD / 2).await;
        if size == 1 { cluster.node_mut(leader).restart() } else { cluster.node_mut(leader).pause() }?;
        client.lock("default", "job").wait(HOLD * 2).acquire().await?;
        // The time for which all nodes are down does not count.
        let late_max = Duration::from_secs(if size == 1 { 4 } else { 1 });
        let took = began.elapsed() + Duration::from_millis(2);
        ensure!((HOLD..HOLD + late_max).contains(&took), "{size} nodes: {took:?}");
        Ok(())
    };
    tokio::try_join!(Box::pin(check(1)), Box::pin(check(3))).map(drop)
}

#[tokio::test]
async fn the_cli_names_and_lifts_each_kind_of_hold() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?.with_env("HOLDFAST_CLIENT_NAME", "ops");
    let run = |wait| ["lock", "run", "/db", "--min-hold", "1h", "--wait", wait, "--", "true"];
    shell.text(&run("0"))?;
    shell.refusal(2, &["lock", "hold", "/db", "--for", "31d", "-m", "disks"])?;
    shell.text(&["lock", "hold", "/db", "--for", "24h", "-m", "disks", "--wait", "0"])?;
    for hold in ["maintenance hold by ops", "minimum hold by "] {
        let refused = [shell.refusal(120, &run("0"))?, shell.refusal(120, &run("100ms"))?];
        let read = [shell.text(&["lock", "get", "/db"])?, shell.text(&["lock", "list", "/"])?];
        for text in refused.into_iter().chain(read) {
            ensure!(text.contains(hold) && !text.contains("lock delay"), "{text}");
        }
        ensure!(shell.run(&["lock", "force-release", "/db", "-m", "done"])?.status.success());
    }
    shell.text(&["lock", "acquire", "/db", "--wait", "0"])?;
    ensure!(shell.refusal(2, &["lock", "force-release", "/db", "-m", "done"])?.contains("add --token"));
    let held = shell.run(&["lock", "hold", "/db", "--for", "1h", "-m", "disks", "--wait", "0"])?;
    ensure!(held.status.code() == Some(7), "{held:?}");

    // A command that was killed has not released its lock itself.
    shell.refusal(
        121,
        &["lock", "run", "hung", "--lock-delay", "1h", "--max-hold", "100ms", "--", "sleep", "600"],
    )?;
    ensure!(
        shell.refusal(120, &["lock", "run", "hung", "--wait", "0", "--", "true"])?.contains("lock delay")
    );
    Ok(())
}

#[tokio::test]
async fn a_holder_that_the_cli_ends_has_its_lock_delay_and_maintenance_waits_for_it() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let client = Client::new(cluster.endpoints())?;
    let long = Duration::from_secs(600);
    let session = client.session(long).lock_delay(long).start().await?;
    let _guard = client.lock("default", "a").session(&session).acquire().await?;
    let hold = |name| {
        let output = shell.run(&["lock", "hold", name, "--for", "1h", "-m", "why", "--wait", "1ms"])?;
        ensure!(output.status.code() == Some(7), "{output:?}");
        Ok(String::from_utf8(output.stderr)?)
    };
    ensure!(hold("a")?.contains("still holds"));
    ensure!(shell.text(&["lock", "list"])?.contains("(maintenance hold by"));
    shell.text(&["session", "end", session.id()])?;
    ensure!(hold("a")?.contains("lock delay"));
    shell.refusal(
        121,
        &["lock", "run", "b", "--max-hold", "200ms", "--lock-delay", "10m", "--", "sleep", "600"],
    )?;
    ensure!(hold("b")?.contains("lock delay"));
    Ok(())
}

#[tokio::test]
async fn the_wait_for_the_holders_of_a_closed_lock_outlasts_an_outage() -> Result<()> {
    const TIMEOUT: Duration = Duration::from_secs(60);
    let mut cluster = Cluster::start(1).await?;
    let client = Client::new(cluster.endpoints())?;
    let holder = Box::pin(client.lock("default", "db").ttl(10 * TIMEOUT).acquire()).await?;
    let scratch = Scratch::new()?;
    let printed = scratch.path().join("printed");
    let arguments = ["lock", "hold", "db", "--for", "1h", "-m", "test", "--wait", "10m", "--timeout", "3s"];
    let mut command = tokio::process::Command::from(Shell::at(&cluster.endpoints())?.command(&arguments));
    let mut waiting = command.stdout(std::fs::File::create(&printed)?).kill_on_drop(true).spawn()?;
    poll("the lock to be closed", TIMEOUT, async || match std::fs::read_to_string(&printed) {
        Ok(text) if !text.is_empty() => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await?;

    cluster.node_mut(0).kill()?;
    let ended = tokio::time::timeout(Duration::from_secs(5), waiting.wait()).await;
    ensure!(ended.is_err(), "it has ended in the outage: {ended:?}");
    cluster.node_mut(0).start()?;
    holder.release().await?;
    ensure!(tokio::time::timeout(TIMEOUT, waiting.wait()).await??.success());
    Ok(())
}
