//! TLS on the API and peer ports.

mod files;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_runtime::pki::CertificateSpec;
use holdfast_tests::harness::{
    AccessMode, Cluster, Metrics, Node, Polled, Security, TestCa, http_builder, poll_every,
};
use jiff::Timestamp;
use reqwest::StatusCode;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::rest::wire::{connect, raw_request, read_response};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Attempts scrape metrics or make handshakes, and most wait for a reload, which takes over a second.
const POLL_PERIOD: Duration = Duration::from_millis(200);
const FAILURES: &str = "holdfast_tls_handshake_failures_total";
/// The documented limit of connections without an identity from one address.
const UNIDENTIFIED_MAX: usize = 256;

/// Retries until `attempt` succeeds. After [`TIMEOUT`], fails with its last error.
pub(super) async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let attempt =
        async || attempt().await.map_or_else(|error| Polled::NotYet(format!("{error:#}")), Polled::Ready);
    Box::pin(poll_every(POLL_PERIOD, what, TIMEOUT, attempt)).await
}

async fn wait_metric(node: &Node, name: &str, labels: &[(&str, &str)], expected: f64) -> Result<()> {
    let http = http_builder().build()?;
    eventually(&format!("{name} to be {expected}"), async || {
        let value = Metrics::scrape(&http, &node.ops_url()).await?.value(name, labels);
        ensure!(value == Some(expected), "it is {value:?}");
        Ok(())
    })
    .await
}

async fn connect_tls(security: &Security, address: SocketAddr) -> Result<TlsStream<TcpStream>> {
    let connector = TlsConnector::from(Arc::new(security.tls()?.rustls_config()));
    Ok(connector.connect(Security::TLS_NAME.try_into()?, connect(address).await).await?)
}

/// Returns a request of the admin, after which the connection stays open.
fn admin_request(security: &Security, method: &str, target: &str, body: &Value) -> Result<Vec<u8>> {
    let request =
        raw_request(method, target).header("Authorization", format!("Bearer {}", security.admin_token()));
    let request = if body.is_null() { request } else { request.json(body) };
    Ok(String::from_utf8(request.bytes())?.replace("Connection: close\r\n", "").into_bytes())
}

/// Waits until the node closes or resets a connection.
async fn closed(mut stream: impl AsyncRead + Unpin) -> Result<()> {
    let ended = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
    ended.map(drop).context("the connection stays open")
}

async fn whoami(http: &reqwest::Client, node: &Node) -> Result<(StatusCode, String)> {
    let response = http.get(format!("{}/v1/access/self", node.tls_url())).send().await?;
    Ok((response.status(), response.text().await?))
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn silent_handshake_ends() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let security = cluster.security();
    let node = &cluster.nodes()[0];
    let api = node.addresses().api;
    let peer = node.addresses().peer;
    let status = admin_request(security, "GET", "/v1/cluster", &Value::Null)?;
    let mut identified = connect_tls(security, api).await?;
    identified.write_all(&status).await?;
    read_response(&mut identified).await?.expect(200);

    // On each port, one connection sends nothing, and one only the header of a handshake record.
    let mut silent = Vec::new();
    for address in [api, peer] {
        silent.extend([connect(address).await, connect(address).await]);
        silent.last_mut().context("a connection")?.write_all(&[0x16, 3, 1, 2, 0]).await?;
    }
    let anonymous = connect_tls(security, api).await?;
    for _ in 3..=UNIDENTIFIED_MAX {
        silent.push(connect(api).await);
    }
    wait_metric(node, "holdfast_unidentified_connections_rejected_total", &[], 1.0).await?;
    // Beyond the limit of its address, a client can still send an urgent request.
    let mut urgent = connect_tls(security, api).await?;
    urgent.write_all(&status).await?;
    read_response(&mut urgent).await?.expect(200);
    for connection in silent {
        closed(connection).await?;
    }
    closed(anonymous).await?;
    for port in ["api", "peer"] {
        wait_metric(node, FAILURES, &[("port", port)], 1.0).await?;
    }
    for connection in [&mut identified, &mut connect_tls(security, api).await?] {
        connection.write_all(&status).await?;
        read_response(connection).await?.expect(200);
    }
    Ok(())
}

#[tokio::test]
async fn node_certificate_is_no_caller() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let security = cluster.security();
    let node = &cluster.nodes()[0];
    for subject in [format!("cn:{}", Security::TLS_NAME), "cn:app".to_owned()] {
        cluster.bind(&subject, "admin", None).await?;
    }
    let first = security.http_with_certificate(&security.client_ca().issue("app", &[])?)?;
    let mut watch =
        first.get(format!("{}/v1/namespaces/default/watch?prefix=", node.tls_url())).send().await?;
    ensure!(watch.status() == StatusCode::OK, "{watch:?}");

    // From now on, one CA issues the certificates of both nodes and clients.
    security.replace_file(&security.client_ca_file(), security.ca().pem())?;
    let ended = tokio::time::timeout(TIMEOUT, async { while let Ok(Some(_)) = watch.chunk().await {} });
    ended.await.context("a watch outlives the CA of its certificate")?;
    let (status, body) =
        whoami(&security.http_with_certificate(&security.ca().issue("app", &[])?)?, node).await?;
    ensure!(status == StatusCode::OK && body.contains("cn:app"), "{status} {body}");

    let hour = Duration::from_secs(3_600);
    let expired = CertificateSpec::client("app", Timestamp::now() - 2 * hour, hour);
    for (certificate, cause) in [
        (security.ca().issue(Security::TLS_NAME, &[Security::TLS_NAME])?, "belongs to the nodes"),
        (security.ca().issue("app", &[Security::TLS_NAME])?, "belongs to the nodes"),
        (security.client_ca().issue("app", &[])?, "not issued by a trusted CA"),
        (TestCa::generate("test node CA")?.issue("app", &[])?, "not issued by a trusted CA"),
        (security.ca().issue_spec(&expired)?, "expired at"),
    ] {
        let (status, body) = whoami(&security.http_with_certificate(&certificate)?, node).await?;
        ensure!(status == StatusCode::UNAUTHORIZED && body.contains(cause), "{cause}: {status} {body}");
    }
    Ok(())
}

#[tokio::test]
async fn dead_clients_and_bad_requests_are_detected_over_tls() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let security = cluster.security();
    let node = &cluster.nodes()[0];
    let api = node.addresses().api;
    let lock = "/v1/namespaces/default/locks/nightly";
    let wait_for_queue = async |length: usize| {
        eventually("the queue to change", async || {
            let view: Value =
                cluster.http().get(format!("{}{lock}", node.api_url())).send().await?.json().await?;
            ensure!(
                view["queue"].as_array().map_or(0, Vec::len) == length && view["holders"].is_array(),
                "{view}"
            );
            Ok(())
        })
        .await
    };
    let _held = cluster.admin()?.lock("default", "nightly").acquire().await?;
    let wait = json!({ "ttl_ms": 600_000, "wait_ms": 600_000 });
    for sends_close_notify in [true, false] {
        let mut waiter = connect_tls(security, api).await?;
        waiter.write_all(&admin_request(security, "POST", &format!("{lock}/claims"), &wait)?).await?;
        wait_for_queue(1).await?;
        if sends_close_notify {
            waiter.shutdown().await?;
        }
        drop(waiter);
        wait_for_queue(0).await?;
    }

    // The response arrives although the client is still sending.
    let mut oversized = connect_tls(security, api).await?;
    oversized.write_all(&raw_request("GET", lock).header("Long", "x".repeat(1 << 20)).bytes()).await?;
    oversized.flush().await?;
    read_response(&mut oversized).await?.expect(431);
    let mut garbled = connect_tls(security, api).await?;
    garbled.write_all(b"not HTTP\r\n\r\n").await?;
    read_response(&mut garbled).await?.expect(400);

    let plain = cluster.http().get(format!("{}{lock}", node.plain_url())).send().await?;
    ensure!(plain.status() == StatusCode::FORBIDDEN && plain.text().await?.contains("https://"));
    // The peer port serves nothing to a client without a certificate.
    closed(connect_tls(security, node.addresses().peer).await?).await?;
    wait_metric(node, FAILURES, &[("port", "peer")], 1.0).await
}
