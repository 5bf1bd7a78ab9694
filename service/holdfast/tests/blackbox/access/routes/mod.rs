//! The REST layer in the secure modes: authentication before everything else, its headers, and its errors.

mod api;
mod records;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, ensure};
use holdfast_tests::harness::issuer::{AUDIENCE, MockIssuer};
use holdfast_tests::harness::openapi::document;
use holdfast_tests::harness::{
    AccessMode, Binary, Cluster, EventStream, NodeOptions, Polled, Security, poll,
};
use reqwest::Method;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;

pub(crate) use self::api::{Api, Reply, sample};
use crate::rest::wire::{connect, raw_request, read_response};

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);
const KEY: &str = "/v1/namespaces/default/config/a";

#[tokio::test]
async fn every_route_asks() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let anonymous = Api::new(&cluster, 0, None)?;
    let plain = Api { url: cluster.nodes()[0].plain_url(), ..Api::admin(&cluster, 0)? };
    for operation in &document().operations {
        let request = sample(operation, &anonymous);
        let reply = plain.send_sample(&request).await?.rejected(403, "forbidden")?;
        ensure!(reply.text.contains(&anonymous.url) && reply.header("connection") == "close", "{reply}");
        let reply = anonymous.send_sample(&request).await?;
        // A successor's notice has its credential in its body.
        if !operation.path.starts_with("/v1/") || operation.path == holdfast_api::path::CLUSTER_REPLACED {
            ensure!(reply.status < 400, "{}: {reply}", operation.name());
            continue;
        }
        let reply = reply.rejected(401, "unauthenticated")?;
        ensure!(reply.header("www-authenticate").starts_with("Bearer "), "{reply}");
        ensure!(reply.header("connection") == "close", "{reply}");
    }
    for (method, path) in [(Method::HEAD, KEY), (Method::PATCH, KEY), (Method::GET, "/v2/anything")] {
        anonymous.send(anonymous.request(method, path)).await?.expect(401)?;
    }

    // The response arrives although the body is never sent.
    let connector = tokio_rustls::TlsConnector::from(Arc::new(cluster.security().tls()?.rustls_config()));
    let socket = connect(cluster.nodes()[0].addresses().api).await;
    let mut stream = connector.connect(Security::TLS_NAME.try_into()?, socket).await?;
    stream.write_all(&raw_request("PUT", KEY).header("Content-Length", "100000").head()).await?;
    stream.flush().await?;
    read_response(&mut stream).await?.rejected(401, "unauthenticated");
    Ok(())
}

#[tokio::test]
async fn stored_html_is_inert() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    cluster.bind("cn:browser", "user", Some("default")).await?;
    // A browser sends its client certificate for any page.
    let certificate = cluster.security().client_ca().issue("browser", &[])?;
    let browser =
        Api { http: cluster.security().http_with_certificate(&certificate)?, ..Api::new(&cluster, 0, None)? };
    let store =
        || browser.request(Method::PUT, KEY).header("Content-Type", "text/html").body("<script>1</script>");
    browser.send(store()).await?.expect(201)?;
    let page = browser.get(KEY).await?.expect(200)?;
    ensure!(page.header("content-type") == "text/html", "{page}");
    ensure!(page.header("content-security-policy") == "sandbox; default-src 'none'", "{page}");
    ensure!(page.header("x-content-type-options") == "nosniff", "{page}");
    for (name, value) in [("Sec-Fetch-Site", "cross-site"), ("Origin", "https://other.test")] {
        browser.send(store().header(name, value)).await?.rejected(403, "forbidden")?;
    }
    ensure!(browser.get(KEY).await?.header("etag") == page.header("etag"));
    // A malformed token does not fall back to the certificate.
    browser.send(store().header("Authorization", "Bearer")).await?.expect(401)?;
    Ok(())
}

#[tokio::test]
async fn a_denial_names_the_missing_right_and_how_to_grant_it() -> Result<()> {
    let issuer = MockIssuer::start().await?;
    let options = NodeOptions { args: issuer.node_flags(), env: vec![] };
    let binary = Binary::locate()?;
    let security = Security::generate()?;
    let cluster = Cluster::start_secured(&binary, 1, AccessMode::Enforced, &security, &options).await?;
    let admin = Api::admin(&cluster, 0)?;
    let status = poll("the issuer's keys", TIMEOUT, async || match admin.get("/v1/cluster").await {
        Ok(reply) if reply.json()["access"]["kubernetes"]["keys"].as_u64() > Some(0) => {
            Polled::Ready(reply.json())
        }
        other => Polled::NotYet(format!("{other:?}")),
    });
    let status = status.await?;
    let access = &status["access"];
    ensure!(
        status["policy"] == "open" && access["mode"] == "enforced" && access["policy_ready"] == true,
        "{status}"
    );
    ensure!(access["ca_fingerprints"].as_array().is_some_and(|all| all.len() == 1), "{status}");

    let pod = Api::new(&cluster, 0, Some(&issuer.service_account_token("shop", "web")))?;
    let problem = pod.put(KEY, &json!(1)).await?.rejected(403, "forbidden")?.json();
    ensure!(
        problem["missing"]
            == json!({ "verb": "write", "resource": "keys", "namespace": "default", "name": "a" })
    );
    let hint = problem["hint"].as_str().unwrap_or_default();
    let cluster_ref = format!("clusterRef: \"{}\"", AUDIENCE.split('.').next().unwrap_or_default());
    for part in [
        "kind: HoldfastAccess",
        &cluster_ref,
        "[\"sa:shop/web\"]",
        "verb: write, resource: keys, name: \"a\"",
    ] {
        ensure!(hint.contains(part), "{part} is not in {hint}");
    }

    // The command of a hint grants the right.
    let ci = Api::new(&cluster, 0, Some(&cluster.create_token("ci").await?))?;
    let check = json!({ "verb": "write", "resource": "keys", "namespace": "default", "name": "a" });
    let hint = ci.put(KEY, &json!(1)).await?.rejected(403, "forbidden")?.json()["hint"].clone();
    let decision = ci.post("/v1/access/check", &check).await?.expect(200)?.json();
    ensure!(decision == json!({ "allowed": false, "subject": "token:ci", "hint": hint }), "{decision}");
    let words: Vec<&str> = hint.as_str().unwrap_or_default().split(' ').skip(1).collect();
    cluster.shell()?.with_env("HOLDFAST_TOKEN", security.admin_token()).text(&words)?;
    ci.put(KEY, &json!(1)).await?.expect(201)?;
    let binding = ci.post("/v1/access/check", &check).await?.expect(200)?.json()["binding"].clone();
    let own = ci.get("/v1/access/self").await?.expect(200)?.json();
    ensure!(own["subject"] == "token:ci" && own["grants"][0]["binding"] == binding, "{own}");

    // Subjects do not share idempotency keys, and a quota is not a missing right.
    cluster.bind("sa:shop/*", "user", Some("default")).await?;
    let keyed = async |api: &Api| {
        let write = api.request(Method::PUT, KEY).header("Idempotency-Key", "same").body("x");
        Ok::<_, anyhow::Error>(api.send(write).await?.expect(200)?.header("etag").to_owned())
    };
    let tags = [keyed(&ci).await?, keyed(&pod).await?, keyed(&admin).await?, keyed(&ci).await?];
    ensure!(tags[3] == tags[0] && BTreeSet::from_iter(&tags).len() == 3, "{tags:?}");
    admin.put("/v1/access/quotas/small", &json!({ "namespace": "default", "keys": 1 })).await?.expect(200)?;
    let problem = ci.put(&format!("{KEY}2"), &json!(1)).await?.rejected(403, "forbidden")?.json();
    ensure!(
        problem["quota"]["resource"] == "keys" && problem["quota"]["limit"] == 1 && problem["hint"].is_null(),
        "{problem}"
    );

    // A watch ends with the error that a new request would get.
    let watch = format!("{}/v1/namespaces/default/watch", ci.url);
    let unbind = format!("/v1/access/bindings/{}", binding.as_str().unwrap_or_default());
    for (api, method, path, code) in [
        (&ci, Method::DELETE, unbind.as_str(), "forbidden"),
        (&pod, Method::PUT, "/v1/access/revocations/sa:shop%2Fweb", "unauthenticated"),
    ] {
        let opened = EventStream::open(&api.http, &watch, None).await?;
        let mut stream = opened.map_err(|rejected| anyhow::anyhow!("{rejected:?}"))?;
        admin.send(admin.request(method, path)).await?.expect(200)?;
        let event = stream.next_non_progress(TIMEOUT).await?;
        ensure!(event.kind == "error" && event.parse::<serde_json::Value>()?["code"] == code, "{event:?}");
    }
    Ok(())
}

/// With `HOLDFAST_RELEASE_DIR`, the node in mode `open` runs the last release.
#[tokio::test]
async fn a_permissive_node_works_with_an_open_leader_and_an_open_follower() -> Result<()> {
    let new = Binary::locate()?;
    let release = std::env::var_os("HOLDFAST_RELEASE_DIR").map(|dir| Path::new(&dir).join("debug/holdfast"));
    let old = release.map_or_else(|| Ok(new.clone()), Binary::at)?;
    let security = Security::generate()?;
    let options = NodeOptions::default();
    let mut cluster = Cluster::start_secured(&old, 2, AccessMode::Open, &security, &options).await?;
    cluster.node_mut(1).set_binary(&new);
    cluster.restart_in(1, AccessMode::Permissive).await?;
    let certificate = security.client_ca().issue("worker", &[])?;
    let worker = Api { http: security.http_with_certificate(&certificate)?, ..Api::new(&cluster, 1, None)? };
    let mut first_write = None;
    for leader in 0..2 {
        let to = json!({ "to": cluster.status(leader).await?.this.id });
        let admin = Api::admin(&cluster, 1 - leader)?;
        let moved = poll("the transfer", TIMEOUT, async || {
            match admin.post("/v1/cluster/transfer-leader", &to).await {
                Ok(reply) if reply.status == 200 => Polled::Ready(()),
                other => Polled::NotYet(format!("{other:?}")),
            }
        });
        moved.await?;
        cluster.wait_serving().await?;
        // The follower passes on the admin token, and gives no right to a request without it.
        let path = "/v1/namespaces/default/locks/a/force-release";
        let body = json!({ "fencing_token": 1, "reason": "r" });
        admin.post(path, &body).await?.rejected(412, "token-mismatch")?;
        let anonymous = Api::new(&cluster, 1 - leader, None)?;
        anonymous.post(path, &body).await?.rejected(401, "unauthenticated")?;
        anonymous.put(&format!("{KEY}{leader}"), &json!(1)).await?.expect(201)?;
        // The second leader finds the subject's idempotency record from the first.
        let write = worker.request(Method::PUT, KEY).header("Idempotency-Key", "once").body("x");
        let written = worker.send(write).await?.expect(201)?.header("etag").to_owned();
        ensure!(!written.is_empty() && *first_write.get_or_insert_with(|| written.clone()) == written);
    }
    Ok(())
}
