//! Tokens and client certificates.

mod expiry;
mod issuers;
mod lifetime;
mod providers;
mod replication;

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::access::Token;
use holdfast_api::path;
use holdfast_runtime::pki::CertificateSpec;
use holdfast_tests::harness::issuer::MockIssuer;
use holdfast_tests::harness::{AccessMode, Binary, Cluster, NodeOptions, Security, TestCa};
use jiff::{SignedDuration, Timestamp};
use reqwest::RequestBuilder;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts an enforced cluster whose Kubernetes API server is `issuer`.
async fn start(count: usize, issuer: &MockIssuer, flags: &[&str]) -> Result<Cluster> {
    let args = issuer.node_flags().into_iter().chain(flags.iter().map(|flag| (*flag).to_owned())).collect();
    let options = NodeOptions { args, ..NodeOptions::default() };
    Cluster::start_secured(&Binary::locate()?, count, AccessMode::Enforced, &Security::generate()?, &options)
        .await
}

/// Returns the status and the JSON body, which is null if there is none.
pub(super) async fn send(request: RequestBuilder) -> Result<(u16, Value)> {
    let response = request.timeout(TIMEOUT).send().await?;
    Ok((response.status().as_u16(), response.json().await.unwrap_or_default()))
}

/// A request for the caller's own identity, with this token.
fn whoami(cluster: &Cluster, node: usize, token: &str) -> RequestBuilder {
    cluster.http().get(cluster.nodes()[node].api_url() + path::ACCESS_SELF).bearer_auth(token)
}

async fn accepted(request: RequestBuilder, subject: &str) -> Result<Value> {
    let (status, body) = send(request).await?;
    ensure!(status == 200 && body["subject"] == subject, "expected {subject}, got {status}: {body}");
    Ok(body)
}

/// Checks for a 401 with this reason, and returns its text.
async fn rejected(request: RequestBuilder, reason: &str) -> Result<String> {
    let (status, body) = send(request).await?;
    let has_reason = body["detail"].as_str().is_some_and(|detail| detail.contains(reason));
    ensure!(status == 401 && has_reason, "expected 401 with {reason:?}, got {status}: {body}");
    Ok(body.to_string())
}

/// Replaces some fields of a JSON object. Null removes one.
fn with(base: &Value, changes: &Value) -> Value {
    let fields = [base, changes].into_iter().filter_map(Value::as_object).flatten();
    let mut merged: serde_json::Map<_, _> =
        fields.map(|(name, value)| (name.clone(), value.clone())).collect();
    merged.retain(|_, value| !value.is_null());
    merged.into()
}

fn now() -> i64 {
    Timestamp::now().as_second()
}

fn token_record(name: &str, token: &str) -> Token {
    Token { name: name.to_owned(), sha256: hex::encode(Sha256::digest(token)), ..Token::default() }
}

#[tokio::test]
async fn static_tokens_and_client_certificates_are_verified() -> Result<()> {
    let mut cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let security = cluster.security().clone();
    let url = cluster.nodes()[0].api_url() + path::ACCESS_SELF;

    // The admin token works with an empty policy.
    accepted(whoami(&cluster, 0, security.admin_token()), "admin").await?;
    rejected(security.http(None)?.get(&url), "no credential").await?;
    let token = cluster.create_token("ci").await?;
    accepted(whoami(&cluster, 0, &token), "token:ci").await?;
    let error = rejected(whoami(&cluster, 0, &token[1..]), "not an admin token").await?;
    assert!(!error.contains(&token[1..9]), "{error}");
    let past = |seconds| u64::try_from(now() - seconds).ok();
    let expired =
        Token { issued_at: past(20), expires_at: past(10), ..token_record("old", "an-expired-token") };
    cluster.put_record(&expired).await?;
    rejected(whoami(&cluster, 0, "an-expired-token"), "has expired").await?;

    let with_names = |ca: &TestCa, names: &[&str]| security.http_with_certificate(&ca.issue("app", names)?);
    let ca = security.client_ca();
    let spiffe = "spiffe://example.test/app";
    accepted(with_names(ca, &[])?.get(&url), "cn:app").await?;
    accepted(with_names(ca, &[spiffe, "app.test"])?.get(&url), &format!("cert:{spiffe}")).await?;
    rejected(with_names(ca, &[spiffe, "spiffe://example.test/other"])?.get(&url), "more than one URI")
        .await?;
    let foreign = TestCa::generate("foreign CA")?;
    rejected(with_names(&foreign, &[])?.get(&url), "--client-ca-file").await?;
    let yesterday = Timestamp::now() - SignedDuration::from_hours(24);
    let expired = ca.issue_spec(&CertificateSpec::client("app", yesterday, Duration::from_secs(60)))?;
    rejected(security.http_with_certificate(&expired)?.get(&url), "expired").await?;

    // A token wins over a certificate, whichever is valid.
    accepted(with_names(&foreign, &[])?.get(&url).bearer_auth(&token), "token:ci").await?;
    rejected(with_names(ca, &[])?.get(&url).bearer_auth("mistyped"), "not an admin token").await?;

    // In permissive mode a bad credential counts as none, and so does any but the admin token without TLS.
    cluster.restart_in(0, AccessMode::Permissive).await?;
    accepted(whoami(&cluster, 0, &token), "token:ci").await?;
    accepted(with_names(ca, &[])?.get(&url).bearer_auth("mistyped"), "anonymous").await?;
    let plain = cluster.nodes()[0].plain_url() + path::ACCESS_SELF;
    accepted(cluster.http().get(&plain), "admin").await?;
    let ignored = accepted(cluster.http().get(&plain).bearer_auth(&token), "anonymous").await?;
    assert!(ignored["credential_error"].as_str().unwrap().contains("https://"), "{ignored}");
    Ok(())
}
