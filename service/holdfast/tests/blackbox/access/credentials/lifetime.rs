//! The end of a credential, by expiry or revocation, and the traces that it leaves.

use std::path::Path;

use anyhow::Result;
use holdfast_api::access::{Revocation, Token};
use holdfast_api::client::{Client, WatchItem};
use holdfast_api::path;
use holdfast_api::query::{Initial, WatchQuery};
use holdfast_tests::harness::issuer::MockIssuer;
use holdfast_tests::harness::{AccessMode, Cluster, EventStream};
use serde_json::json;

use super::{TIMEOUT, accepted, now, rejected, send, start, token_record, whoami, with};

#[tokio::test]
async fn revocation_holds_on_every_listener() -> Result<()> {
    let issuer = MockIssuer::start().await?;
    let cluster = start(2, &issuer, &[]).await?;
    let security = cluster.security();
    let admin = cluster.admin()?;
    let claims = issuer.service_account_claims("billing", "worker");
    let certificate = security.client_ca().issue("app", &[])?;
    let clients = [
        ("sa:billing/worker", security.http(Some(&issuer.sign(&claims)))?),
        ("token:ci", security.http(Some(&cluster.create_token("ci").await?))?),
        ("cn:app", security.http_with_certificate(&certificate)?),
    ];
    let key = path::config_key("default", "a");
    for (subject, http) in &clients {
        cluster.bind(subject, "user", Some("default")).await?;
        let mut streams = Vec::new();
        for endpoint in cluster.endpoints() {
            // This fills the node's cache and leaves a connection open.
            accepted(http.get(endpoint.clone() + path::ACCESS_SELF), subject).await?;
            streams
                .push(EventStream::open(http, &(endpoint + &path::watch("default")), None).await?.unwrap());
        }
        cluster.put_record(&Revocation { name: (*subject).to_owned(), revoked_at: None }).await?;
        for (node, mut stream) in cluster.nodes().iter().zip(streams) {
            let url = node.api_url() + &key;
            rejected(http.put(&url).body("1"), "revoked").await?;
            rejected(http.get(format!("{url}?consistency=stale")), "revoked").await?;
            assert_eq!(send(http.put(node.plain_url() + &key).body("1")).await?.0, 403);
            assert_eq!(send(http.get(node.ops_url() + &key)).await?.0, 404);
            let event = stream.next_non_progress(TIMEOUT).await?;
            assert!(event.kind == "error" && event.data.contains("unauthenticated"), "{event:?}");
        }
    }
    assert_eq!(send(cluster.http().get(cluster.nodes()[0].api_url() + &key)).await?.0, 404);

    // A later credential of the subject is valid, and a deleted token is not.
    let later = issuer.sign(&with(&claims, &json!({ "iat": now() + 2 })));
    accepted(whoami(&cluster, 1, &later), "sa:billing/worker").await?;
    let token = cluster.token_with_role("deleted", "user", None).await?;
    admin.delete_record::<Token>("deleted").await?;
    for endpoint in cluster.endpoints() {
        assert_eq!(send(cluster.http().get(endpoint + &key).bearer_auth(&token)).await?.0, 401);
    }
    Ok(())
}

#[tokio::test]
async fn in_permissive_mode_a_retry_after_the_end_of_its_credential_has_no_second_effect() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Permissive).await?;
    for name in ["expired", "revoked"] {
        let token = format!("a-token-that-will-be-{name}");
        let record = token_record(name, &token);
        cluster.put_record(&record).await?;
        let put = async || {
            let url = cluster.nodes()[0].api_url() + &path::config_key("default", name);
            send(cluster.http().put(url).bearer_auth(&token).header("Idempotency-Key", "once").body("1"))
                .await
        };
        let first = put().await?;
        if name == "expired" {
            cluster.put_record(&Token { expires_at: Some(1), ..record }).await?;
        } else {
            cluster.put_record(&Revocation { name: format!("token:{name}"), revoked_at: None }).await?;
        }
        let (_, identity) = send(whoami(&cluster, 0, &token)).await?;
        assert!(identity["credential_error"].to_string().contains(name), "{identity}");
        assert_eq!((first.0, put().await?), (201, first));
    }
    Ok(())
}

#[tokio::test]
async fn in_permissive_mode_a_retry_finds_its_first_attempt_with_or_without_a_subject() -> Result<()> {
    let cluster = Cluster::start_secure(2, AccessMode::Permissive).await?;
    let write = async |node: usize, token: &str, key: &str| {
        let url = cluster.nodes()[node].api_url();
        let put = cluster.http().put(url.clone() + &path::config_key("default", key)).body("1");
        let post = cluster.http().post(url + path::SESSIONS).json(&json!({ "ttl_ms": 600_000 }));
        let put = put.bearer_auth(token).header("Idempotency-Key", key).send().await?.error_for_status()?;
        let (_, session) = send(post.bearer_auth(token).header("Idempotency-Key", key)).await?;
        anyhow::Ok((put.headers()["etag"].clone(), session["id"].as_str().unwrap().to_owned()))
    };
    let token = "a-token-that-is-created-and-deleted";
    let before_creation = write(0, token, "a").await?;
    cluster.put_record(&token_record("app", token)).await?;
    assert_eq!(write(1, token, "a").await?, before_creation);

    let of_other_subject = write(0, &cluster.create_token("other").await?, "b").await?;
    let before_deletion = write(1, token, "b").await?;
    let of_unknown_token = write(0, "a-token-that-never-existed", "b").await?;
    for (one, other) in [(&of_other_subject, &before_deletion), (&of_unknown_token, &of_other_subject)] {
        assert!(one.0 != other.0 && one.1 != other.1, "two callers share a key");
    }
    cluster.admin()?.delete_record::<Token>("app").await?;
    for node in 0..2 {
        assert_eq!(write(node, token, "b").await?, before_deletion);
    }
    Ok(())
}

#[tokio::test]
async fn watch_resumes_after_expiry() -> Result<()> {
    let issuer = MockIssuer::start().await?;
    let cluster = start(1, &issuer, &[]).await?;
    cluster.bind("sa:billing/*", "viewer", Some("default")).await?;
    let security = cluster.security();
    let endpoint = cluster.nodes()[0].api_url();
    let claims = issuer.service_account_claims("billing", "worker");
    accepted(whoami(&cluster, 0, &issuer.sign(&claims)), "sa:billing/worker").await?;
    let put = async |key| {
        send(cluster.http().put(endpoint.clone() + &path::config_key("default", key)).body("1")).await
    };

    // With the allowance for clock skew, the token has four seconds left.
    let token = issuer.sign(&with(&claims, &json!({ "iat": now() - 600, "exp": now() - 56 })));
    let file = security.dir().join("pod-token");
    security.replace_file(&file, &token)?;
    let client = Client::builder(cluster.endpoints()).tls(security.tls()?).token_file(&file)?.build()?;
    let mut watch = client
        .watch_config("default", &WatchQuery { initial: Some(Initial::State), ..WatchQuery::default() });
    assert!(matches!(watch.next().await?, WatchItem::State(_)));
    let url = endpoint.clone() + &path::watch("default");
    let mut plain = EventStream::open(&security.http(Some(&token))?, &url, None).await?.unwrap();
    put("before").await?;
    let mut end = plain.next_non_progress(TIMEOUT).await?;
    if end.kind == "change" {
        end = plain.next_non_progress(TIMEOUT).await?;
    }
    assert!(end.kind == "error" && end.data.contains("expired"), "{end:?}");
    put("between").await?;

    security.replace_file(&file, &issuer.sign(&claims))?;
    put("after").await?;
    let mut keys = Vec::new();
    while keys.len() < 3 {
        if let WatchItem::Change(event) = tokio::time::timeout(TIMEOUT, watch.next()).await?? {
            keys.extend(event.changes.iter().map(|change| change.key().to_owned()));
        }
    }
    assert_eq!(keys, ["before", "between", "after"]);
    Ok(())
}

#[tokio::test]
async fn a_lock_wait_ends_with_its_credential_and_keeps_its_position_for_the_next() -> Result<()> {
    let issuer = MockIssuer::start().await?;
    let cluster = start(1, &issuer, &[]).await?;
    cluster.bind("sa:billing/*", "user", Some("default")).await?;
    let claims = issuer.service_account_claims("billing", "worker");
    let valid = issuer.sign(&claims);
    let url =
        |claim| format!("{}/v1/namespaces/default/locks/job/claims/{claim}", cluster.nodes()[0].api_url());
    let acquire = |claim, token: &str| {
        let body = json!({ "ttl_ms": 600_000, "wait_ms": 600_000 });
        send(cluster.http().put(url(claim)).bearer_auth(token).json(&body))
    };
    assert_eq!(acquire("holder", &valid).await?.0, 201);

    // With the allowance for clock skew, the token has three seconds left.
    let expiring = issuer.sign(&with(&claims, &json!({ "iat": now() - 600, "exp": now() - 57 })));
    let (status, problem) = acquire("waiter", &expiring).await?;
    assert!(status == 504 && problem["detail"].to_string().contains("expired"), "{status}: {problem}");
    assert_eq!(send(cluster.http().delete(url("holder"))).await?.0, 204);
    assert_eq!(acquire("waiter", &valid).await?.0, 200);
    Ok(())
}

#[tokio::test]
async fn a_backup_ends_when_its_reader_is_revoked() -> Result<()> {
    let issuer = MockIssuer::start().await?;
    let cluster = start(1, &issuer, &[]).await?;
    let endpoint = cluster.nodes()[0].api_url();
    // More than all buffers between the node and the reader hold.
    let value: Vec<u8> = (0..1 << 20).map(|_| rand::random()).collect();
    for number in 0..32 {
        let url = endpoint.clone() + &path::config_key("default", &number.to_string());
        assert_eq!(send(cluster.http().put(url).body(value.clone())).await?.0, 201);
    }
    let token = cluster.token_with_role("nightly", "backup", None).await?;
    let download = cluster.http().get(endpoint + path::CLUSTER_SNAPSHOT).bearer_auth(token);
    let download = download.send().await?.error_for_status()?;
    cluster.admin()?.delete_record::<Token>("nightly").await?;
    assert!(download.bytes().await.is_err(), "the backup is complete");
    Ok(())
}

#[tokio::test]
async fn no_credential_in_log_disk_or_backup() -> Result<()> {
    let issuer = MockIssuer::start().await?;
    let node_token = issuer.rotate_node_token()?;
    let mut cluster = start(1, &issuer, &["--log-level=trace", "--audit-level=all"]).await?;
    cluster.bind("sa:billing/worker", "user", None).await?;
    let claims = issuer.service_account_claims("billing", "worker");
    let tokens = [
        (cluster.security().admin_token().to_owned(), 201),
        (cluster.token_with_role("ci", "user", None).await?, 201),
        (issuer.sign(&claims), 201),
        (issuer.sign(&with(&claims, &json!({ "aud": "other" }))), 401),
        ("a-mistyped-token-of-some-length".to_owned(), 401),
    ];
    let endpoint = cluster.nodes()[0].api_url();
    let mut traces = Vec::new();
    for (number, (token, expected)) in tokens.iter().enumerate() {
        let put =
            cluster.http().put(endpoint.clone() + &path::config_key("default", &format!("key-{number}")));
        let (status, body) = send(put.bearer_auth(token).header("Idempotency-Key", "1").body("1")).await?;
        assert_eq!(status, *expected, "{body}");
        traces.push(body.to_string().into_bytes());
    }
    for url in [endpoint + path::CLUSTER_SNAPSHOT, cluster.nodes()[0].ops_url() + "/metrics"] {
        traces.push(cluster.http().get(url).send().await?.error_for_status()?.bytes().await?.into());
    }
    // A crash leaves the write-ahead logs, which are not compressed.
    cluster.node_mut(0).kill()?;
    let log = std::fs::read(cluster.nodes()[0].log())?;
    let mut disk = Vec::new();
    read_all(cluster.nodes()[0].data_dir(), &mut disk)?;
    let texts: Vec<_> =
        [&log, &disk].into_iter().chain(&traces).map(|bytes| String::from_utf8_lossy(bytes)).collect();
    assert!(
        texts[..2].iter().all(|text| text.contains("sa:billing/worker")),
        "the search finds what is there"
    );
    for secret in tokens.iter().map(|(token, _)| token).chain([&node_token]) {
        let end = &secret[secret.len() - 24..];
        assert_eq!(texts.iter().position(|text| text.contains(end)), None, "{secret}");
    }
    Ok(())
}

/// Appends the contents of all files below a directory.
fn read_all(dir: &Path, contents: &mut Vec<u8>) -> Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            read_all(&path, contents)?;
        } else {
            contents.extend(std::fs::read(path)?);
        }
    }
    Ok(())
}
