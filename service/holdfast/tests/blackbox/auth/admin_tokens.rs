//! Admin tokens.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Cluster, Metrics, Polled, Scratch, Shell, poll};
use serde_json::json;

use super::{TIMEOUT, with_file};
use crate::openapi::{all_rejected, routes_with_error};
use crate::rest::wire::{RawResponse, exchange, raw_request};

const OLD: &str = "the-old-admin-token";
const NEW: &str = "the-new-admin-token";
const REVOKED: &str = "#a-revoked-admin-token";

/// The exit code of a denied request.
const DENIED: i32 = 6;

/// Sends an administrative request that never changes anything: a forced release of a lock that has no holder.
async fn administer(api: SocketAddr, authorization: &[&str]) -> Result<RawResponse> {
    let target = "/v1/namespaces/default/locks/never-taken/force-release";
    let request =
        raw_request("POST", target).json(&json!({ "fencing_token": 1, "reason": "to see whether it may" }));
    let request =
        authorization.iter().fold(request, |request, shown| request.header("Authorization", *shown));
    Ok(exchange(api, &request.bytes()).await?)
}

fn bearer(token: &str) -> String {
    format!("Bearer {token}")
}

/// Waits until all nodes return `status` for this token.
async fn wait_all_respond(cluster: &Cluster, token: &str, status: u16) -> Result<()> {
    poll(&format!("{status} for {token}"), TIMEOUT, async || {
        for node in cluster.nodes() {
            match administer(node.addresses().api, &[&bearer(token)]).await {
                Ok(reply) if reply.status == status => {}
                other => return Polled::NotYet(format!("{other:?}")),
            }
        }
        Polled::Ready(())
    })
    .await
}

#[tokio::test]
async fn only_administrative_requests_need_a_token() -> Result<()> {
    let scratch = Scratch::new()?;
    let file = scratch.path().join("admin.token");
    // As Notepad saves it, with a token that is commented out.
    let saved = format!("\u{feff}{REVOKED}\r\n\r\n{OLD} # operations\r\n");
    std::fs::write(&file, saved.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>())?;
    let cluster = Cluster::launch(2, &with_file("--admin-token-file", &file)?).await?;
    let endpoints = cluster.endpoints();
    let anonymous = Shell::at(&endpoints[..1])?;
    let stderr = anonymous.refusal(DENIED, &["cluster", "bootstrap"])?;
    ensure!(stderr.contains("--token-file") && stderr.contains("HOLDFAST_TOKEN"), "{stderr}");
    anonymous.clone().with_env("HOLDFAST_TOKEN", OLD).text(&["cluster", "bootstrap"])?;
    let path = file.to_string_lossy();
    anonymous.text(&["cluster", "add", "--wait", &endpoints[1], "--token-file", &path])?;
    cluster.wait_serving().await?;

    let routes = routes_with_error("unauthenticated").len();
    ensure!(routes >= 6, "bootstrap, four steps of members and leaders, and forced releases are guarded");
    let old = bearer(OLD);
    for node in cluster.nodes() {
        let api = node.addresses().api;
        all_rejected(api, routes_with_error("unauthenticated"), 401, "unauthenticated").await;
        let missing: [&[&str]; 3] = [&["Basic bm9ib2R5Og=="], &["Bearer"], &[&old, &old]];
        for shown in missing {
            administer(api, shown).await?.rejected(401, "unauthenticated");
        }
        let wrong = administer(api, &[&bearer(NEW)]).await?;
        wrong.rejected(401, "unauthenticated");
        ensure!(wrong.header("WWW-Authenticate") == Some("Bearer realm=\"holdfast\""), "{}", wrong.shown());
        administer(api, &[&format!("bearer  {OLD}")]).await?.rejected(412, "token-mismatch");
        let metrics = Metrics::scrape(cluster.http(), &node.ops_url()).await?;
        let denied = |token| metrics.value("holdfast_admin_requests_denied_total", &[("token", token)]);
        let missing = u32::try_from(routes + 3).map(f64::from)?;
        ensure!(denied("wrong") == Some(1.0), "{:?}", denied("wrong"));
        // The first node has also denied the bootstrap request.
        ensure!(denied("missing").is_some_and(|denied| missing <= denied), "{:?}", denied("missing"));
        // Data requests need no token, and ignore a wrong one.
        let write = raw_request("PUT", "/v1/namespaces/default/config/app/open").body("x");
        let written = exchange(api, &write.header("Authorization", bearer(NEW)).bytes()).await?;
        ensure!([200, 201].contains(&written.status), "{}", written.shown());
        ensure!(anonymous.json(&["cluster", "status"])?["policy"] == "open");
    }

    wait_all_respond(&cluster, REVOKED, 401).await?;
    std::fs::write(&file, format!("{OLD}\n{NEW}\n"))?;
    wait_all_respond(&cluster, NEW, 412).await?;
    wait_all_respond(&cluster, OLD, 412).await?;
    std::fs::write(&file, NEW)?;
    wait_all_respond(&cluster, OLD, 401).await?;
    wait_all_respond(&cluster, NEW, 412).await?;
    for node in cluster.nodes() {
        let log = std::fs::read_to_string(node.log())?;
        ensure!(log.contains("no access control is configured for data"), "{log}");
        ensure!(!log.contains(OLD) && !log.contains(NEW), "a token is in the log: {log}");
    }
    Ok(())
}

#[tokio::test]
async fn an_admin_token_protects_the_history() -> Result<()> {
    let scratch = Scratch::new()?;
    let file = scratch.path().join("admin.token");
    std::fs::write(&file, OLD)?;
    let options = with_file("--admin-token-file", &file)?;
    let cluster = Cluster::launch(1, &options).await?;
    let anyone = Shell::at(&cluster.endpoints())?;
    let admin = Shell::at(&cluster.endpoints())?.with_env("HOLDFAST_TOKEN", OLD);
    admin.text(&["cluster", "bootstrap"])?;
    anyone.text(&["config", "put", "password", "old"])?;
    anyone.text(&["config", "put", "password", "new"])?;
    anyone.text(&["namespace", "create", "shop"])?;
    anyone.text(&["config", "put", "app/mode", "old"])?;
    anyone.text(&["config", "release", "create", "app/", "--name", "first"])?;

    let commands: [&[&str]; 5] = [
        &["config", "release", "rm", "app/", "first"],
        &["config", "release", "create", "app/", "--keep", "1"],
        &["config", "erase", "password"],
        &["config", "retention", "--bytes", "1MiB"],
        &["namespace", "delete", "shop"],
    ];
    for command in commands {
        anyone.refusal(DENIED, command)?;
        admin.text(command)?;
    }
    Ok(())
}
