//! This build opens everything that the releases stored, without loss. `tests/fixtures/README.md` describes the
//! fixtures.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{
    AccessMode, Addresses, Binary, Cluster, Node, NodeOptions, Polled, Scratch, Security, Shell,
    http_builder, in_checkout, poll,
};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};

const RELEASES: [&str; 7] =
    ["7091c85", "eb45051", "eb45051-level-3", "21fffc84", "fbbdfd7f", "295b785a", "295b785a-encrypted"];
/// The releases before these had no standbys.
const WITH_STANDBY: &[&str] = RELEASES.split_at(5).1;
/// Response fields that depend on the request or its time, or that are prose.
const UNSTABLE: [&str; 10] = [
    // Whether the leader has led for long enough to know all consumers of a release.
    "complete",
    "held_ms",
    "waiting_ms",
    "remaining_ms",
    "delay_remaining_ms",
    "age_ms",
    "until",
    "title",
    "detail",
    "request_id",
];
/// Parts of the paths whose responses a restore keeps.
const RESTORED: [&str; 7] =
    ["/history/", "/config?", "/releases", "/release?", "/rollout?", "/retention", "/secrets"];
/// Timeout for a comparison of the state hashes, which members make every two seconds.
const CONSISTENCY_TIMEOUT: Duration = Duration::from_secs(60);

/// A request, and the response that the release gave.
#[derive(Debug, Deserialize)]
struct RecordedExchange {
    method: String,
    path: String,
    headers: std::collections::BTreeMap<String, String>,
    body: String,
    status: u16,
    etag: Option<String>,
    response: Value,
}

fn fixture(release: &str, name: &str) -> Result<PathBuf> {
    Ok(in_checkout("tests/fixtures").join(release).join(name).canonicalize()?)
}

fn exchanges(release: &str) -> Result<Vec<RecordedExchange>> {
    let lines = std::fs::read_to_string(fixture(release, "exchanges.ndjson")?)?;
    lines.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

/// `actual` without the fields that `expected` lacks or that are `ignored`: later builds may add fields.
fn comparable(actual: &Value, expected: &Value, ignored: &[&str]) -> Value {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => {
            let kept = actual.iter().filter(|(name, _)| !ignored.contains(&name.as_str()));
            let kept = kept.filter_map(|(name, value)| {
                Some((name.clone(), comparable(value, expected.get(name)?, ignored)))
            });
            Value::Object(kept.collect::<Map<_, _>>())
        }
        (Value::Array(actual), Value::Array(expected)) if actual.len() == expected.len() => actual
            .iter()
            .zip(expected)
            .map(|(actual, expected)| comparable(actual, expected, ignored))
            .collect(),
        _ => actual.clone(),
    }
}

async fn repeat(
    node: &Node,
    http: &reqwest::Client,
    exchange: &RecordedExchange,
    ignored: &[&str],
) -> Result<()> {
    let RecordedExchange { method, path, headers, body, status, etag, response } = exchange;
    let url = format!("{}{path}", node.api_url());
    let mut request = http.request(Method::from_bytes(method.as_bytes())?, url).body(body.clone());
    for (name, value) in headers {
        request = request.header(name, value);
    }
    let got = send(request).await?;
    let tag = got.headers.get("ETag").map(|tag| tag.to_str()).transpose()?;
    ensure!(method == "GET" || tag == etag.as_deref(), "{method} {path} was applied again: ETag {tag:?}");
    let json = if got.body.is_empty() { Value::Null } else { serde_json::from_slice(&got.body)? };
    let actual = comparable(&json, response, ignored);
    let expected = comparable(response, response, ignored);
    ensure!(
        (got.status.as_u16(), &actual) == (*status, &expected),
        "{method} {path} at {}:\n{} {actual}\nand the release gave\n{status} {expected}",
        node.name(),
        got.status
    );
    Ok(())
}

/// The options of every node that has the data of a fixture: its key, if it is encrypted.
fn options(release: &str) -> NodeOptions {
    let key =
        fixture(release, "encryption.keys").map(|file| format!("--encryption-key-file={}", file.display()));
    NodeOptions { args: key.into_iter().collect(), env: Vec::new() }
}

/// The addresses that the membership stores.
fn addresses(number: u8) -> Addresses {
    let at = |port| SocketAddr::from((Ipv4Addr::new(127, 70, 91, number + 1), port));
    Addresses { api: at(9700), peer: at(9701), gossip: at(9702), ops: at(9703) }
}

fn unpack(release: &str) -> Result<Scratch> {
    let scratch = Scratch::durable()?;
    let unpacked = Command::new("tar")
        .args(["--no-same-owner", "-xzf"])
        .arg(fixture(release, "nodes.tar.gz")?)
        .current_dir(scratch.path())
        .status();
    ensure!(unpacked.context("run tar")?.success(), "the nodes cannot be unpacked");
    Ok(scratch)
}

/// The three killed nodes, started again.
async fn reopened(release: &str) -> Result<Cluster> {
    let scratch = unpack(release)?;
    let mut nodes = Vec::new();
    for number in 0..3 {
        let node = Node::new(&Binary::locate()?, scratch.path(), &format!("n{number}"), options(release))?;
        nodes.push(node.at(addresses(number)));
    }
    Cluster::resume(nodes, scratch).await
}

/// The killed standby has everything while its primary is still down, and then follows it again.
async fn reopen_standby(release: &str) -> Result<()> {
    let scratch = unpack(release)?;
    let mut options = options(release);
    options.args.push(format!("--standby-of=http://{}", addresses(0).api));
    let mut standby = Node::new(&Binary::locate()?, scratch.path(), "standby", options)?;
    standby.start()?;
    let http = http_builder().build()?;
    let reaches = async |revision: u64| {
        let url =
            format!("{}/v1/namespaces/default?consistency=stale&min_revision={revision}", standby.api_url());
        let reached = poll("the standby", CONSISTENCY_TIMEOUT, async || match send(http.get(&url)).await {
            Ok(response) if response.status.is_success() => Polled::Ready(()),
            other => Polled::NotYet(format!("{:?}", other.map(|response| response.text()))),
        });
        reached.await.with_context(|| standby.describe())
    };

    let mut reads = exchanges(release)?;
    reaches(last_revision(&reads)?).await?;
    reads.retain(|exchange| exchange.method == "GET" && !exchange.path.starts_with("/v1/access/"));
    ensure!(reads.len() > 50, "only {} reads", reads.len());
    for read in &mut reads {
        read.path += if read.path.contains('?') { "&consistency=stale" } else { "?consistency=stale" };
        repeat(&standby, &http, read, &UNSTABLE).await?;
    }

    let primary = reopened(release).await?;
    let written = Shell::at(&primary.endpoints())?.json(&["config", "put", "later", "1"])?;
    reaches(written["mod_revision"].as_u64().context("a write has a revision")?).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_data_directories_of_a_killed_cluster_give_the_same_responses() -> Result<()> {
    for release in RELEASES {
        reopen(release).await.context(release)?;
    }
    // In the same test, because their primaries need the same addresses.
    for release in WITH_STANDBY {
        reopen_standby(release).await.context(release)?;
    }
    Ok(())
}

async fn reopen(release: &str) -> Result<()> {
    let mut cluster = reopened(release).await?;
    let (policy, exchanges): (Vec<_>, Vec<_>) =
        exchanges(release)?.into_iter().partition(|exchange| exchange.path.starts_with("/v1/access/"));
    ensure!(exchanges.iter().filter(|exchange| exchange.method != "GET").count() == 6, "idempotent requests");
    for node in 0..3 {
        for exchange in &exchanges {
            repeat(&cluster.nodes()[node], cluster.http(), exchange, &UNSTABLE).await?;
        }
    }

    // The queue continues where it was, with a larger token than any before the kill.
    let shell = Shell::at(&cluster.endpoints())?;
    let revision = last_revision(&exchanges)?;
    for part in ["snapshot", "log"] {
        shell.text(&["session", "end", &format!("{part}-one")])?;
        let holder = &shell.json(&["lock", "get", &format!("{part}-exclusive")])?["holders"][0];
        ensure!(holder["session"] == json!(format!("{part}-two")), "{holder}");
        ensure!(Some(revision) < holder["fencing_token"].as_u64(), "{holder} after revision {revision}");
    }
    poll("all members to have the same state hash", CONSISTENCY_TIMEOUT, async || {
        let status = shell.json(&["cluster", "status"]).unwrap_or_default();
        let members = status["members"].as_array().into_iter().flatten();
        let agreed = members.filter(|member| member["state_hash_ok"] == true).count();
        if agreed == 3 { Polled::Ready(()) } else { Polled::NotYet(status.to_string()) }
    })
    .await?;
    if policy.is_empty() { Ok(()) } else { repeat_in_secure_mode(&mut cluster, policy).await }
}

/// Only a secure mode serves the policy.
async fn repeat_in_secure_mode(cluster: &mut Cluster, exchanges: Vec<RecordedExchange>) -> Result<()> {
    let security = Security::generate()?;
    cluster.kill_all()?;
    (0..3).for_each(|node| cluster.node_mut(node).secure(&security, AccessMode::Permissive));
    cluster.start_all()?;
    let http = security.http(Some(security.admin_token()))?;
    for exchange in exchanges {
        poll("the recorded policy", CONSISTENCY_TIMEOUT, async || {
            let repeated = repeat(&cluster.nodes()[0], &http, &exchange, &["revision"]).await;
            repeated.map_or_else(|error| Polled::NotYet(format!("{error:#}")), Polled::Ready)
        })
        .await?;
    }
    Ok(())
}

fn last_revision(exchanges: &[RecordedExchange]) -> Result<u64> {
    exchanges[0].response["revision"].as_u64().context("a list has a revision")
}

#[tokio::test]
async fn a_backup_is_restored_with_its_keys_and_their_history() -> Result<()> {
    for release in RELEASES {
        restore(release).await.context(release)?;
    }
    Ok(())
}

async fn restore(release: &str) -> Result<()> {
    let scratch = Scratch::durable()?;
    let backup = fixture(release, "cluster.backup")?;
    let node = Node::new(&Binary::locate()?, scratch.path(), "restored", options(release))?;
    let backup = backup.to_string_lossy();
    let data_dir = node.data_dir().to_string_lossy().into_owned();
    Shell::without_endpoint()?.text(&["backup", "verify", &backup])?;
    let key = options(release).args;
    let mut restore = vec!["restore", &backup, "--data-dir", &data_dir];
    restore.extend(key.iter().map(String::as_str));
    Shell::without_endpoint()?.text(&restore)?;
    let cluster = Cluster::resume(vec![node], scratch).await?;

    // A restore ends all sessions, and with them their keys. It also moves the revision of the store ahead.
    let mut compared = 0;
    for mut exchange in exchanges(release)? {
        if RESTORED.iter().any(|part| exchange.path.contains(part)) {
            if let Some(items) = exchange.response.get_mut("items").and_then(Value::as_array_mut) {
                items.retain(|item| item["session"].is_null());
            }
            repeat(&cluster.nodes()[0], cluster.http(), &exchange, &[&UNSTABLE[..], &["revision"]].concat())
                .await?;
            compared += 1;
        }
    }
    let recorded = match release {
        "7091c85" | "eb45051" => 7,
        "eb45051-level-3" | "21fffc84" => 8,
        _ => 21,
    };
    ensure!(compared == recorded, "{compared} responses were compared");
    Ok(())
}

#[tokio::test]
async fn an_export_is_imported_with_all_its_values() -> Result<()> {
    for release in RELEASES {
        import(release).await.context(release)?;
    }
    Ok(())
}

async fn import(release: &str) -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let export = fixture(release, "export.ndjson")?;
    shell.text(&["config", "import", &export.to_string_lossy()])?;
    let values = |export: &str| -> Result<Vec<[Value; 4]>> {
        let lines: Vec<Value> = export.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        // An import leaves out the keys of sessions.
        let items = lines.iter().filter(|line| line["key"].is_string() && line["session"].is_null());
        Ok(items
            .map(|item| ["key", "value", "value_base64", "content_type"].map(|name| item[name].clone()))
            .collect())
    };
    let expected = values(&std::fs::read_to_string(&export)?)?;
    assert_eq!(values(&shell.text(&["config", "export"])?)?, expected);
    assert_eq!(expected.len(), 15);
    Ok(())
}
