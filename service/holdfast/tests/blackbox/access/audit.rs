//! The audit log.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use holdfast_api::access::{Binding, Revocation};
use holdfast_api::{header, path};
use holdfast_tests::harness::issuer::MockIssuer;
use holdfast_tests::harness::{AccessMode, Binary, Cluster, NodeOptions, Polled, Security, poll};
use rustix::fs::{CWD, Mode, OFlags};
use serde_json::{Value, json};

use super::credentials::send;

const TIMEOUT: Duration = Duration::from_secs(20);

async fn start(security: &Security, mode: AccessMode, args: Vec<String>) -> Result<Cluster> {
    Cluster::start_secured(&Binary::locate()?, 1, mode, security, &NodeOptions { args, env: Vec::new() })
        .await
}

/// Returns the audit lines of a file, which may also have the node's ordinary log.
fn lines(file: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["subject"].is_string() && line["outcome"].is_string()).collect()
}

fn outcomes(file: &Path, request_id: &str) -> Vec<Value> {
    let lines = lines(file).into_iter().filter(|line| line["request_id"] == request_id);
    lines.map(|line| line["outcome"].clone()).collect()
}

#[tokio::test]
async fn the_audit_log_names_callers_and_sums_denials() -> Result<()> {
    let issuer = MockIssuer::start().await?;
    let security = Security::generate()?;
    let file = security.dir().join("audit.log");
    let rotated = security.dir().join("audit.log.1");
    let mut args = issuer.node_flags();
    args.extend([format!("--audit-file={}", file.display()), "--audit-level=writes".to_owned()]);
    let mut cluster = start(&security, AccessMode::Enforced, args).await?;
    cluster.bind("sa:billing/worker", "user", Some("default")).await?;
    let endpoint = cluster.nodes()[0].api_url();
    let url = endpoint.clone() + &path::config_key("default", "app/\"quoted\"");
    let worker = security.http(Some(&issuer.service_account_token("billing", "worker")))?;

    let create = cluster.http().put(endpoint + &path::namespace("shop"));
    assert_eq!(send(create.header(header::REQUEST_ID, "create")).await?.0, 201);
    let written = worker.put(&url).header(header::REQUEST_ID, "write").body("confidential").send().await?;
    let revision: u64 = written.headers()[header::REVISION].to_str()?.parse()?;
    assert_eq!(send(worker.get(&url).header(header::REQUEST_ID, "read")).await?.0, 200);
    let line = poll("the line of the write", TIMEOUT, async || {
        let line = lines(&file).into_iter().find(|line| line["request_id"] == "write");
        line.map_or_else(|| Polled::NotYet(format!("{:?}", lines(&file))), Polled::Ready)
    });
    let line = line.await?;
    let fields = ["subject", "pod", "outcome", "revision"].map(|name| &line[name]);
    assert_eq!(json!(fields), json!(["sa:billing/worker", "worker-0", "ok", revision]));
    assert!(line["resource"].as_str().unwrap().contains("app/\"quoted\""), "{line}");
    assert!(line["address"].as_str().unwrap().starts_with("127.0.0.1:"), "{line}");
    line["time"].as_str().unwrap().parse::<jiff::Timestamp>()?;

    std::fs::rename(&file, &rotated)?;
    let other = security.http(Some(&issuer.service_account_token("shop", "web")))?;
    for _ in 0..40 {
        assert_eq!(send(other.get(&url)).await?.0, 403);
    }
    assert_eq!(send(security.http(None)?.get(&url).header(header::REQUEST_ID, "anonymous")).await?.0, 401);
    cluster.put_record(&Revocation { name: "sa:billing/worker".to_owned(), revoked_at: None }).await?;
    assert_eq!(send(worker.get(&url)).await?.0, 401);
    cluster.node_mut(0).stop().await?;

    assert_eq!(outcomes(&rotated, "create"), ["started", "ok"]);
    assert!(outcomes(&rotated, "read").is_empty() && outcomes(&file, "read").is_empty());
    assert!(!std::fs::read_to_string(&rotated)?.contains("confidential"));
    assert_eq!(outcomes(&file, "anonymous"), ["denied"]);
    assert!(
        lines(&file)
            .iter()
            .any(|line| line["outcome"] == "denied" && line["resource"] == "sa:billing/worker")
    );
    let denials: Vec<_> = lines(&file).into_iter().filter(|line| line["subject"] == "sa:shop/web").collect();
    assert_eq!(denials.iter().map(|line| line["count"].as_u64().unwrap_or(1)).sum::<u64>(), 40);
    assert!(denials.len() < 40 && denials.iter().all(|line| line["outcome"] == "denied"), "{denials:?}");
    Ok(())
}

#[tokio::test]
async fn a_change_of_the_policy_is_logged_with_the_record_before_and_after() -> Result<()> {
    let security = Security::generate()?;
    let file = security.dir().join("audit.log");
    let mut cluster =
        start(&security, AccessMode::Enforced, vec![format!("--audit-file={}", file.display())]).await?;
    let url = |record: &str| format!("{}/v1/access/{record}", cluster.nodes()[0].api_url());
    let viewer = json!({ "role": "viewer", "subjects": ["sa:shop/*", "token:ci"], "namespace": "default" });
    let owner = json!({ "role": "owner", "subjects": ["token:ci"], "namespace": "*" });
    let digest = "ab".repeat(32);
    for (record, body) in [
        ("bindings/team", viewer.clone()),
        ("bindings/team", owner.clone()),
        ("roles/deploy", json!({ "rules": [{ "verb": "write", "resource": "keys", "name": "app/*" }] })),
        ("tokens/ci", json!({ "sha256": digest, "expires_at": 4_000_000_000_u64 })),
        ("quotas/small", json!({ "namespace": "default", "keys": 5 })),
    ] {
        let (status, problem) = send(cluster.http().put(url(record)).json(&body)).await?;
        assert!(status < 300, "{record}: {problem}");
    }
    cluster.admin()?.delete_record::<Binding>("team").await?;
    cluster.node_mut(0).stop().await?;

    let expected = json!([
        ["bindings/team", viewer, null],
        ["bindings/team", owner, viewer],
        ["roles/deploy", { "rules": ["write keys/app/*"] }, null],
        ["tokens/ci", { "subject": "token:ci", "expires_at": 4_000_000_000_u64 }, null],
        ["quotas/small", { "namespace": "default", "keys": 5, "unlimited": false }, null],
        ["bindings/team", null, owner],
    ]);
    for outcome in ["started", "ok"] {
        let is_change = |line: &Value| line["action"] == "put-policy" || line["action"] == "delete-policy";
        let changes = lines(&file).into_iter().filter(|line| is_change(line) && line["outcome"] == outcome);
        let changes: Value =
            changes.map(|line| json!([line["resource"], line["record"], line["previous"]])).collect();
        assert_eq!(changes, expected, "{outcome}");
    }
    assert!(!std::fs::read_to_string(&file)?.contains(&digest));
    Ok(())
}

#[tokio::test]
async fn a_blocked_audit_file_stops_administration_but_no_lock() -> Result<()> {
    let security = Security::generate()?;
    let file = security.dir().join("audit.pipe");
    rustix::fs::mkfifoat(CWD, &file, Mode::RWXU)?;
    let mut pipe = File::from(rustix::fs::open(
        &file,
        OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC,
        Mode::empty(),
    )?);
    let args = vec![format!("--audit-file={}", file.display()), "--audit-level=all".to_owned()];
    let cluster = start(&security, AccessMode::Enforced, args).await?;
    let operator = security.http(Some(&cluster.token_with_role("operator", "admin", None).await?))?;
    let endpoint = cluster.nodes()[0].api_url();
    let namespace = |name| endpoint.clone() + &path::namespace(name);
    for chunk in [&[b'\n'; 4096][..], b"\n"] {
        while pipe.write(chunk).is_ok() {}
    }

    let claim = endpoint.clone() + &path::claim("default", "nightly", "mine");
    assert_eq!(send(operator.put(&claim).json(&json!({ "ttl_ms": 60_000 }))).await?.0, 201);
    let (status, problem) = send(operator.put(namespace("blocked"))).await?;
    assert!(status == 429 && problem.to_string().contains("audit log"), "{status}: {problem}");
    assert_eq!(send(operator.get(namespace("blocked"))).await?.0, 404);
    assert_eq!(send(cluster.http().put(namespace("repair"))).await?.0, 201, "the admin token goes ahead");
    assert_eq!(send(operator.delete(&claim)).await?.0 / 100, 2);

    poll("administration to work again", TIMEOUT, async || {
        // It ends with `WouldBlock` when the pipe is empty.
        drop(pipe.read_to_end(&mut Vec::new()));
        match send(operator.put(namespace("blocked"))).await {
            Ok((201, _)) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await?;
    assert_eq!(cluster.metric(0, "holdfast_audit_lines_dropped_total").await?, 0.0);

    // Without a reader every write fails.
    drop(pipe);
    assert_eq!(send(operator.put(&(claim + "-2")).json(&json!({ "ttl_ms": 60_000 }))).await?.0, 201);
    assert_eq!(send(operator.put(namespace("failing"))).await?.0, 429);
    cluster.wait_metric_above(0, "holdfast_audit_lines_dropped_total", 1.0, TIMEOUT).await?;
    Ok(())
}

#[tokio::test]
async fn an_open_cluster_has_an_audit_log_only_on_request() -> Result<()> {
    let security = Security::generate()?;
    let mut cluster = start(&security, AccessMode::Open, Vec::new()).await?;
    let log = cluster.nodes()[0].log().to_owned();
    let endpoint = cluster.nodes()[0].api_url();
    let http = cluster.http().clone();
    let create =
        |name| send(http.put(endpoint.clone() + &path::namespace(name)).header(header::REQUEST_ID, name));
    assert_eq!(create("unlogged").await?.0, 201);

    cluster.node_mut(0).set_args(vec!["--audit-level=admin".to_owned()]);
    cluster.restart_in(0, AccessMode::Open).await?;
    assert!(lines(&log).is_empty());
    assert_eq!(create("logged").await?.0, 201);
    let node = cluster.node_mut(0);
    node.stop().await?;
    assert_eq!(outcomes(&log, "logged"), ["started", "ok"]);

    node.set_args(vec![format!("--audit-file={}", security.dir().join("missing/audit.log").display())]);
    node.start()?;
    assert_eq!(node.wait_exit(TIMEOUT).await?.code(), Some(2));
    assert!(node.log_tail().contains("--audit-file"), "{}", node.log_tail());
    Ok(())
}
