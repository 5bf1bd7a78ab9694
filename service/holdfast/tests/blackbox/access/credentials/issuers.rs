//! JWTs of the Kubernetes API server and of OIDC issuers.

use anyhow::Result;
use holdfast_api::access::Issuer;
use holdfast_api::path;
use holdfast_tests::harness::issuer::{DISCOVERY, KUBERNETES_KEYS, MockIssuer, OIDC_KEYS, TokenSigner};
use holdfast_tests::harness::{AccessMode, Cluster, Polled, TestCa, poll};
use serde_json::json;

use super::{TIMEOUT, accepted, now, rejected, send, start, whoami, with};

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn service_account_tokens_are_verified_strictly() -> Result<()> {
    let issuer = MockIssuer::start().await?;
    let rsa = TokenSigner::generate("RS256", "rsa")?;
    let p384 = TokenSigner::generate("ES384", "p384")?;
    issuer.list_keys(&[issuer.signer(), &rsa, &p384]);
    let cluster = start(1, &issuer, &[]).await?;
    let claims = issuer.service_account_claims("billing", "worker");
    let changed = |changes| issuer.sign(&with(&claims, &changes));
    let now = now();

    for token in [
        issuer.sign(&claims),
        rsa.sign(&claims),
        p384.sign(&claims),
        changed(json!({ "aud": claims["aud"][0], "nbf": null })),
        changed(json!({ "iat": now + 30, "nbf": now + 30 })),
        changed(json!({ "iat": now - 600, "exp": now - 10 })),
        changed(json!({ "iat": now - 300, "exp": now + 86_400 })),
        changed(json!({ "iat": now, "exp": now + 90_000 })),
    ] {
        assert_eq!(accepted(whoami(&cluster, 0, &token), "sa:billing/worker").await?["pod"], "worker-0");
    }
    assert_eq!(issuer.requests(OIDC_KEYS), 0, "the API server's `jwks_uri` is not followed");

    let impostor = TokenSigner::generate("ES256", "first")?;
    let with_header = |header| issuer.signer().sign_with_header(&header, &claims);
    let valid = rsa.sign(&claims);
    let other = rsa.sign(&issuer.service_account_claims("data", "admin"));
    let swapped = format!("{}.{}", other.rsplit_once('.').unwrap().0, valid.rsplit_once('.').unwrap().1);
    for (token, reason) in [
        (changed(json!({ "aud": ["https://kubernetes.default.svc"] })), "audience \"prod.data.holdfast\""),
        (changed(json!({ "aud": null })), "`aud`"),
        (changed(json!({ "iss": "https://other.test" })), "does not trust"),
        (changed(json!({ "iat": null })), "`iat`"),
        (changed(json!({ "exp": null })), "`exp`"),
        (changed(json!({ "exp": 1e300 })), "`exp`"),
        (changed(json!({ "iat": now - 600, "exp": now - 61 })), "has expired"),
        (changed(json!({ "nbf": now + 300 })), "not valid yet"),
        (changed(json!({ "iat": now + 300, "nbf": null })), "not valid yet"),
        (
            changed(json!({ "iat": now, "exp": now + 90_001 })),
            "25 hours; request a shorter one, or raise --jwt-lifetime-hours",
        ),
        (changed(json!({ "sub": "system:node:worker" })), "not a ServiceAccount"),
        (changed(json!({ "padding": "x".repeat(12_300) })), "16 KiB"),
        (with_header(json!({ "alg": "none", "kid": "first" })), "algorithm"),
        (with_header(json!({ "alg": "HS256", "kid": "first" })), "algorithm"),
        (with_header(json!({ "alg": "ES384", "kid": "first" })), "algorithm"),
        (with_header(json!({ "alg": "ES256", "kid": "first", "crit": ["b64"] })), "critical"),
        (with_header(json!({ "alg": "ES256" })), "`kid`"),
        (impostor.sign(&claims), "signature"),
        (
            impostor
                .sign_with_header(&json!({ "alg": "ES256", "kid": "own", "jwk": impostor.jwk() }), &claims),
            "does not list",
        ),
        (swapped, "signature"),
        ("not.a.jwt".to_owned(), "JWT is invalid"),
    ] {
        let error = rejected(whoami(&cluster, 0, &token), reason).await?;
        assert!(!error.contains("billing") && !error.contains(&token), "{error}");
    }
    Ok(())
}

#[tokio::test]
async fn an_oidc_issuer_gives_subjects_and_groups_only_while_it_is_configured() -> Result<()> {
    let issuer = MockIssuer::start().await?;
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let record = |name: &str, url: &str| Issuer {
        name: name.to_owned(),
        url: url.to_owned(),
        audience: name.to_owned(),
        groups_claim: Some("groups".to_owned()),
        ca: Some(issuer.ca_pem().to_owned()),
        ..Issuer::default()
    };
    let groups: Vec<_> = (100..200).map(|number| format!("team-{number}")).collect();
    let claims = json!({ "iss": issuer.url(), "aud": "corp", "sub": "ada", "groups": groups, "iat": now(), "exp": now() + 600 });
    let token = issuer.sign(&claims);
    rejected(whoami(&cluster, 0, &token), "does not trust").await?;
    cluster.put_record(&record("corp", issuer.url())).await?;
    accepted(whoami(&cluster, 0, &token), "oidc:corp/ada").await?;
    rejected(
        whoami(&cluster, 0, &issuer.sign(&with(&claims, &json!({ "aud": "mail" })))),
        "audience \"corp\"",
    )
    .await?;

    let key = cluster.nodes()[0].api_url() + &path::config_key("default", "a");
    let put = || send(cluster.http().put(&key).bearer_auth(&token).body("1"));
    assert_eq!(put().await?.0, 403);
    cluster.bind("group:corp/team-199", "user", Some("default")).await?;
    assert_eq!(put().await?.0, 201, "the last of many groups counts, because it has a binding");
    cluster.admin()?.delete_record::<Issuer>("corp").await?;
    rejected(whoami(&cluster, 0, &token), "does not trust").await?;

    let plain = issuer.url().replace("https:", "http:");
    assert!(cluster.admin()?.put_record(&record("plain", &plain)).await.is_err());
    let below = |name: &str| format!("{}/{name}", issuer.url());
    let respond =
        |name: &str, status: &str, body: &str| issuer.respond(&format!("/{name}{DISCOVERY}"), status, body);
    let discovery = |name: &str, keys: &str| {
        json!({ "issuer": below(name), "jwks_uri": format!("{keys}{OIDC_KEYS}") }).to_string()
    };
    respond("moved", &format!("302 Found\r\nLocation: {}{DISCOVERY}", below("target")), "");
    respond("target", "200 OK", &discovery("moved", issuer.url()));
    respond("huge", "200 OK", &(discovery("huge", issuer.url()) + &" ".repeat(256 << 10)));
    respond("renamed", "200 OK", &discovery("other", issuer.url()));
    respond("downgraded", "200 OK", &discovery("downgraded", &plain));
    respond("untrusted", "200 OK", &discovery("untrusted", issuer.url()));
    let other_ca = Some(TestCa::generate("other CA")?.pem().to_owned());
    for (broken, cause) in [
        (record("moved", &below("moved")), "redirects are not followed"),
        (record("huge", &below("huge")), "larger than"),
        (record("renamed", &below("renamed")), "must match exactly"),
        (record("downgraded", &below("downgraded")), "no https `jwks_uri`"),
        (Issuer { ca: other_ca, ..record("untrusted", &below("untrusted")) }, "invalid peer certificate"),
    ] {
        cluster.put_record(&broken).await?;
        let token = issuer.sign(&with(&claims, &json!({ "iss": broken.url, "aud": broken.audience })));
        rejected(whoami(&cluster, 0, &token), "fetch the signing keys").await?;
        poll(cause, TIMEOUT, async || match std::fs::read_to_string(cluster.nodes()[0].log()) {
            Ok(log) if log.contains(cause) => Polled::Ready(()),
            _ => Polled::NotYet(cluster.nodes()[0].log_tail()),
        })
        .await?;
    }
    assert_eq!(issuer.requests(KUBERNETES_KEYS), 0);
    Ok(())
}
