//! The routes of `/v1/access`: the life of each kind of record, bad input, and outages.

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_tests::harness::openapi::{ApiOperation, SampleRequest, document};
use holdfast_tests::harness::{AccessMode, Binary, Cluster, NodeOptions, Security};
use reqwest::Method;
use serde_json::{Value, json};

use super::{Api, sample};

/// The operations of `/v1/access` that document an error.
fn operations(code: &str) -> Vec<&'static ApiOperation> {
    let all = document().operations.iter();
    let found: Vec<_> =
        all.filter(|operation| operation.is_secure_only() && operation.refuses(code)).collect();
    assert!(!found.is_empty(), "no operation documents {code}");
    found
}

/// Checks that every operation that documents `code` returns it for its example, after `change`.
async fn all_rejected(
    api: &Api,
    status: u16,
    code: &str,
    change: impl Fn(&mut SampleRequest<'_>),
) -> Result<()> {
    let requests = operations(code).into_iter().map(async |operation| {
        let mut request = sample(operation, api);
        change(&mut request);
        api.send_sample(&request).await?.rejected(status, code).with_context(|| operation.name())
    });
    try_join_all(requests).await.map(drop)
}

fn set_body(request: &mut SampleRequest<'_>, media_type: &str, body: impl Into<Vec<u8>>) {
    request.body = Some((media_type.to_owned(), body.into()));
}

#[tokio::test]
async fn every_kind_of_record_is_written_read_listed_and_deleted() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let admin = Api::admin(&cluster, 0)?;
    let puts: Vec<_> =
        operations("too-large").into_iter().filter(|operation| operation.method == "PUT").collect();
    ensure!(puts.len() == 6);
    for operation in puts {
        let request = sample(operation, &admin);
        let path = request.target();
        let name = request.path["name"].as_str();
        let (list, _) = path.rsplit_once('/').context("a path")?;
        let sent: Value = serde_json::from_slice(&request.body.as_ref().context("a body")?.1)?;
        let keyed = |method| admin.request(method, &path).header("Idempotency-Key", "first");
        let written = admin.send(keyed(Method::PUT).body(sent.to_string())).await?.expect(200)?.json();

        let record = admin.get(&path).await?.expect(200)?.json();
        ensure!(record["name"] == name, "{record}");
        for (field, value) in sent.as_object().context("an object")? {
            ensure!(record[field] == *value, "{field} of {record}");
        }
        if let Some(issued_at) = record["issued_at"].as_u64() {
            ensure!(record["expires_at"] == issued_at + 90 * 86_400 && record["subject"] == "token:reports");
        }
        ensure!(admin.get(list).await?.expect(200)?.json()["items"] == json!([record]));
        let report = admin.get("/v1/access/report").await?.expect(200)?.json();
        ensure!(
            report["unmanaged"] == json!([{ "kind": list.rsplit('/').next(), "name": name }]),
            "{report}"
        );
        // What was read can be written.
        admin.put(&path, &record).await?.expect(200)?;
        ensure!(admin.get(&path).await?.json() == record);

        let deleted = admin.send(keyed(Method::DELETE)).await?.expect(200)?.json();
        ensure!(written["revision"].as_u64() < deleted["revision"].as_u64());
        // A retry neither fails nor writes the record again.
        ensure!(admin.send(keyed(Method::DELETE)).await?.expect(200)?.json() == deleted);
        ensure!(admin.send(keyed(Method::PUT).body(sent.to_string())).await?.expect(200)?.json() == written);
        for request in [
            keyed(Method::PUT).body(record.to_string()),
            keyed(Method::DELETE).header("Holdfast-Managed-By", "x"),
        ] {
            admin.send(request).await?.rejected(422, "idempotency-key-reused")?;
        }
    }
    all_rejected(&admin, 404, "key-not-found", |_| {}).await
}

#[tokio::test]
async fn bad_input_names_its_field_and_changes_nothing() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let admin = Api::admin(&cluster, 0)?;
    let before = admin.get("/v1/access/roles").await?.expect(200)?.json();
    all_rejected(&admin, 400, "invalid-field", |request| request.query.push("limit=1".to_owned())).await?;
    all_rejected(&admin, 400, "invalid-name", |request| {
        drop(request.path.insert("name".into(), "%FF".into()))
    })
    .await?;
    all_rejected(&admin, 400, "invalid-header", |request| {
        request.headers.push(("If-Match".into(), "*".into()))
    })
    .await?;
    all_rejected(&admin, 400, "invalid-json", |request| set_body(request, "application/json", "{")).await?;
    all_rejected(&admin, 413, "too-large", |request| {
        set_body(request, "application/json", vec![b' '; 300_000])
    })
    .await?;
    all_rejected(&admin, 415, "unsupported-media-type", |request| set_body(request, "application/xml", "{}"))
        .await?;
    // Milliseconds in place of seconds.
    let digest = "0".repeat(64);
    let time = 1_798_761_600_000_u64;
    for (path, body) in [
        ("tokens/a", json!({ "sha256": digest, "expires_at": time })),
        ("revocations/token:a", json!({ "revoked_at": time })),
    ] {
        admin.put(&format!("/v1/access/{path}"), &body).await?.rejected(422, "out-of-range")?;
    }

    let role =
        |verb, resource, name| json!({ "rules": [{ "verb": verb, "resource": resource, "name": name }] });
    let binding =
        |role, subject, namespace| json!({ "role": role, "subjects": [subject], "namespace": namespace });
    let secret = "a-token-in-place-of-its-digest";
    // The last column is the pointer of the error, or else a part of its detail.
    for (path, body, cause) in [
        ("roles/a", json!({}), "rules"),
        ("roles/a", json!({ "rules": [] }), "rules"),
        ("roles/a", role("acquire", "keys", "*"), "/rules/0/verb"),
        ("roles/a", role("Read", "keys", "*"), "/rules/0/verb"),
        ("roles/a", role("admin", "cluster", "*"), "/rules/0/resource"),
        ("roles/a", role("read", "keys", ""), "/rules/0/name"),
        (
            "roles/a",
            json!({ "rules": [{ "verb": "read", "resource": "keys", "name": "*", "except": "a" }] }),
            "/rules/0/except",
        ),
        ("roles/a", json!({ "name": "b", "rules": [] }), "/name"),
        ("roles/viewer", role("write", "keys", "*"), "viewer"),
        ("roles/a%20b", role("read", "keys", "*"), "name"),
        ("bindings/a", binding("user", "billing/worker", "default"), "/subjects/0"),
        ("bindings/a", binding("user", "token:a", "Billing"), "/namespace"),
        ("bindings/a", binding("user", "token:a", ""), "/namespace"),
        ("bindings/a", json!({ "role": "user", "subjects": ["token:a"] }), "namespace"),
        ("bindings/a", binding("usr", "token:a", "default"), "usr"),
        ("bindings/a", binding("admin", "token:a", "default"), "admin"),
        ("tokens/a", json!({ "sha256": secret }), "/sha256"),
        ("tokens/a", json!({ "sha256": digest, "subject": "sa:a/b" }), "token:"),
        ("tokens/a", json!({ "sha256": digest, "ttl": 60 }), "/ttl"),
        ("issuers/a", json!({ "url": cluster.nodes()[0].plain_url(), "audience": "a" }), "/url"),
        ("issuers/a", json!({ "url": admin.url, "audience": "a", "ca": "no PEM" }), "/ca"),
        ("revocations/worker", json!({}), "subject"),
        ("quotas/a", json!({ "keys": 1 }), "namespace"),
        ("quotas/a", json!({ "namespace": "default", "keys": -1 }), "/keys"),
        ("quotas/a", json!({ "namespace": "default", "key": 1 }), "/key"),
        ("check", json!({ "verb": "read", "resource": "keys", "name": "a" }), "/namespace"),
        ("check", json!({ "verb": "read", "resource": "cluster" }), "/verb"),
        ("check", json!({ "verb": "admin", "resource": "cluster", "subject": "worker" }), "/subject"),
    ] {
        let path = format!("/v1/access/{path}");
        let reply = if path.ends_with("check") {
            admin.post(&path, &body).await?
        } else {
            admin.put(&path, &body).await?
        };
        let reply = reply.rejected(400, "invalid-field").with_context(|| format!("{path} {body}"))?;
        let problem = reply.json();
        let is_named = if cause.starts_with('/') {
            problem["pointer"] == cause
        } else {
            problem["detail"].to_string().contains(cause)
        };
        ensure!(is_named && !reply.text.contains(secret), "{path} {body}: {reply}");
    }
    ensure!(admin.get("/v1/access/roles").await?.json() == before);
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_routes_report_why_the_cluster_cannot_serve_them() -> Result<()> {
    let options = NodeOptions::default();
    let mut cluster =
        Cluster::start_secured(&Binary::locate()?, 3, AccessMode::Open, &Security::generate()?, &options)
            .await?;
    cluster.node_mut(2).kill()?;
    for node in 0..2 {
        cluster.restart_in(node, AccessMode::Permissive).await?;
    }
    let leader = cluster.wait_leader().await?;
    let status = Api::admin(&cluster, leader)?.get("/v1/cluster").await?.json();
    ensure!(status["access"]["policy_ready"] == true, "{status}");

    // The rights of the admin token are known without a leader, so `self` and `check` are asked with a certificate.
    let security = cluster.security().clone();
    let http = security.http_with_certificate(&security.client_ca().issue("worker", &[])?)?;
    let as_admin = |request: &mut SampleRequest<'_>| {
        if request.operation.right() == "admin" {
            request.headers.push(("Authorization".to_owned(), format!("Bearer {}", security.admin_token())));
        }
    };
    let follower = Api { http: http.clone(), url: cluster.nodes()[1 - leader].api_url() };
    // This opens the connection for forwarding, whose handshake a paused leader would not complete.
    Api::admin(&cluster, 1 - leader)?.get("/v1/namespaces").await?.expect(200)?;
    cluster.node_mut(leader).pause()?;
    all_rejected(&follower, 504, "outcome-unknown", as_admin).await?;
    cluster.node_mut(leader).kill()?;
    all_rejected(&follower, 503, "no-leader", as_admin).await?;
    let waiting = cluster.start_another(&NodeOptions::default()).await?;
    all_rejected(&Api { http, url: cluster.nodes()[waiting].api_url() }, 503, "not-bootstrapped", as_admin)
        .await
}
