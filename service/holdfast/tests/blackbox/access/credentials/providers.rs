//! Tokens and key sets as particular identity providers and Kubernetes distributions have them.

use anyhow::Result;
use holdfast_api::access::Issuer;
use holdfast_api::path;
use holdfast_tests::harness::issuer::{DISCOVERY, KUBERNETES_KEYS, MockIssuer, OIDC_KEYS, TokenSigner};
use holdfast_tests::harness::{Cluster, Polled, poll};
use serde_json::{Value, json};

use super::{TIMEOUT, accepted, now, rejected, send, start, whoami, with};

const WORKER: &str = "sa:billing/worker";

/// Makes the API server name this issuer.
fn name_issuer(server: &MockIssuer, issuer: &str) {
    server.respond(DISCOVERY, "200 OK", &json!({ "issuer": issuer }).to_string());
}

fn claims_of(server: &MockIssuer, issuer: &str) -> Value {
    with(&server.service_account_claims("billing", "worker"), &json!({ "iss": issuer }))
}

/// Waits until the leader has stored the API server's keys, so that no token of the test causes that first fetch.
async fn wait_keys(cluster: &Cluster) -> Result<()> {
    poll("the keys of the API server", TIMEOUT, async || {
        match cluster.status(0).await.ok().and_then(|status| status.access?.kubernetes) {
            Some(keys) if keys.keys > 0 => Polled::Ready(()),
            keys => Polled::NotYet(format!("{keys:?}")),
        }
    })
    .await
}

#[tokio::test]
async fn oidc_tokens_may_have_nested_groups_and_are_limited_by_client_and_lifetime() -> Result<()> {
    let server = MockIssuer::start().await?;
    let cluster = start(
        1,
        &server,
        &["--oidc-clients=strict=cli,strict=strict,mistyped=cli", "--jwt-lifetime-hours=48"],
    )
    .await?;
    let token = |changes: Value| {
        let claims = json!({ "iss": server.url(), "sub": "ada", "iat": now(), "exp": now() + 47 * 3600 });
        server.sign(&with(&claims, &changes))
    };
    for (name, claim, groups) in [
        ("realm", "realm_access.roles", json!({ "realm_access": { "roles": ["ops"] } })),
        (
            "client",
            "resource_access.my.app.roles",
            json!({ "resource_access": { "my.app": { "roles": "ops" } } }),
        ),
        ("strict", "https://example.test/groups", json!({ "https://example.test/groups": ["ops"] })),
    ] {
        let issuer = Issuer {
            name: name.to_owned(),
            url: server.url().to_owned(),
            audience: name.to_owned(),
            groups_claim: Some(claim.to_owned()),
            ca: Some(server.ca_pem().to_owned()),
            ..Issuer::default()
        };
        cluster.put_record(&issuer).await?;
        cluster.bind(&format!("group:{name}/ops"), "user", Some("default")).await?;
        let put =
            cluster.http().put(cluster.nodes()[0].api_url() + &path::config_key("default", name)).body("1");
        let (status, body) = send(put.bearer_auth(token(with(&groups, &json!({ "aud": name }))))).await?;
        assert_eq!(status, 201, "{claim}: {body}");
    }

    let ask = |claims| whoami(&cluster, 0, &token(claims));
    accepted(ask(json!({ "aud": ["strict", "account"], "azp": "cli" })), "oidc:strict/ada").await?;
    accepted(ask(json!({ "aud": ["realm", "account"], "azp": "mail" })), "oidc:realm/ada").await?;
    for (claims, reason) in [
        (json!({ "aud": "strict", "azp": "mail" }), "--oidc-clients"),
        (json!({ "aud": "strict", "azp": 1 }), "--oidc-clients"),
        (json!({ "aud": ["strict", "mail"] }), "--oidc-clients"),
        (json!({ "aud": "account", "azp": "realm" }), "audience mapper"),
        (json!({ "aud": "realm", "exp": now() + 49 * 3600 }), "48 hours"),
    ] {
        rejected(ask(claims), reason).await?;
    }
    poll("a warning", std::time::Duration::from_secs(30), async || {
        match std::fs::read_to_string(cluster.nodes()[0].log()) {
            Ok(log)
                if log
                    .lines()
                    .any(|line| line.contains("restricts nothing") && line.contains("mistyped")) =>
            {
                Polled::Ready(())
            }
            _ => Polled::NotYet("none".to_owned()),
        }
    })
    .await
}

#[tokio::test]
async fn pods_keep_working_when_the_api_server_changes_its_issuer() -> Result<()> {
    let server = MockIssuer::start().await?;
    let [old, new, listed, foreign] =
        ["old", "new", "listed", "foreign"].map(|name| format!("{}/{name}", server.url()));
    name_issuer(&server, &old);
    let mut cluster = start(1, &server, &[&format!("--kubernetes-issuers={listed}")]).await?;
    wait_keys(&cluster).await?;
    let token = |issuer| server.sign(&claims_of(&server, issuer));

    name_issuer(&server, &new);
    for _ in 0..2 {
        for issuer in [&new, &old, &listed] {
            accepted(whoami(&cluster, 0, &token(issuer)), WORKER).await?;
        }
        rejected(whoami(&cluster, 0, &token(&foreign)), "--kubernetes-issuers").await?;
        cluster.node_mut(0).restart()?;
        cluster.wait_serving().await?;
    }
    assert_eq!(server.requests(&format!("/foreign{DISCOVERY}")), 0, "only a token names this issuer");
    Ok(())
}

#[tokio::test]
async fn a_key_that_only_the_issuer_publishes_is_fetched_when_a_token_needs_it() -> Result<()> {
    let server = MockIssuer::start().await?;
    let unlisted = TokenSigner::generate("ES256", "unlisted")?;
    let issuer = format!("{}/id", server.url());
    let discovery = format!("/id{DISCOVERY}");
    name_issuer(&server, &issuer);
    let document = json!({ "issuer": issuer, "jwks_uri": format!("{}{OIDC_KEYS}", server.url()) });
    server.respond(&discovery, "200 OK", &document.to_string());
    server.respond(OIDC_KEYS, "200 OK", &json!({ "keys": [unlisted.jwk()] }).to_string());
    let token = unlisted.sign(&claims_of(&server, &issuer));

    let (mut cluster, without) = tokio::try_join!(
        Box::pin(start(1, &server, &[])),
        Box::pin(start(1, &server, &["--kubernetes-issuer-discovery=false"]))
    )?;
    tokio::try_join!(wait_keys(&cluster), wait_keys(&without))?;
    rejected(whoami(&without, 0, &token), "does not list").await?;
    drop(without);
    assert_eq!(server.requests(&discovery), 0);
    accepted(whoami(&cluster, 0, &token), WORKER).await?;

    // The key stays while the issuer is down, and the API server's own keys are still updated.
    let next = TokenSigner::generate("ES256", "next")?;
    server.respond(&discovery, "503 Service Unavailable", "");
    server.respond(KUBERNETES_KEYS, "200 OK", &json!({ "keys": [next.jwk()] }).to_string());
    cluster.node_mut(0).restart()?;
    cluster.wait_serving().await?;
    accepted(whoami(&cluster, 0, &next.sign(&claims_of(&server, &issuer))), WORKER).await?;
    accepted(whoami(&cluster, 0, &token), WORKER).await?;
    assert!(server.requests(&discovery) > 1, "a key from the issuer is kept current");
    Ok(())
}
