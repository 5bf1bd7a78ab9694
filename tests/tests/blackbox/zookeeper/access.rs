//! On an enforced cluster, a request needs a certificate, and must pass the policy, the quotas and the ACL.

use anyhow::{Result, ensure};
use holdfast_tests::harness::{
    Access, AccessMode, Binary, Cluster, NodeOptions, Security, Server, four_letter_word,
};
use holdfast_zookeeper_wire::{Acl, Client, Code, ConnectRequest, Identity, Op, Request};
use serde_json::json;
use tokio::time::timeout;

use super::{TIMEOUT, connect};
use crate::access::routes::Api;

/// Returns a node's ZooKeeper port, for a client with a certificate of this name or without one.
pub(crate) fn server(cluster: &Cluster, node: usize, name: Option<&str>) -> Result<Server> {
    let mut tls = cluster.security().tls()?;
    if let Some(name) = name {
        let certificate = cluster.security().client_ca().issue(name, &[])?;
        tls = tls.identity_pem(certificate.cert_pem.as_bytes(), certificate.key_pem.as_bytes())?;
    }
    Ok(Access::with_config(tls.rustls_config(), "").to(cluster.nodes()[node].zookeeper_address()))
}

#[tokio::test]
async fn a_request_passes_the_policy_the_quotas_and_the_acl() -> Result<()> {
    let (security, options) = (Security::generate()?, NodeOptions::default().with_zookeeper());
    let cluster =
        Cluster::start_secured(&Binary::locate()?, 3, AccessMode::Enforced, &security, &options).await?;
    let (plain, rest) = (cluster.wait_zookeeper().await?[1], Api::admin(&cluster, 0)?);
    cluster.bind("cn:app", "user", Some("zookeeper")).await?;
    cluster.bind("cn:root", "admin", None).await?;
    let binding = cluster.bind("cn:reader", "viewer", Some("zookeeper")).await?;
    let resume = async |name, request| {
        anyhow::Ok(
            Client::handshake(server(&cluster, 1, name)?.connect().await?.into_inner(), request).await?,
        )
    };
    let open = async |name| resume(name, ConnectRequest::new(40_000)).await;
    ensure!(
        connect(plain).await.is_err() && open(None).await.is_err() && open(Some("unbound")).await.is_err()
    );
    ensure!(four_letter_word(plain, "mntr").await?.contains("needs TLS"));

    let (mut app, mut reader, mut root) =
        (open(Some("app")).await?, open(Some("reader")).await?, open(Some("root")).await?);
    ensure!(resume(Some("reader"), app.resume.clone()).await.is_err());
    reader.run(Request { mode: 1, ..Request::new(Op::AddWatch, "/") }).await?;
    let only = |scheme, id| vec![Acl { permissions: Acl::ALL, identity: Identity::new(scheme, id) }];
    app.run(Request::multi([
        Request { acl: only("auth", ""), ..Request::create("/own", "", 0) },
        Request::create("/open", "", 0),
    ]))
    .await?;
    ensure!(timeout(TIMEOUT, reader.event()).await??.path == "/open");
    for denied in [Request::new(Op::GetData, "/own"), Request::set("/open", "")] {
        ensure!(reader.call(denied).await?.error == Code::NO_AUTH);
    }
    ensure!(root.run(Request::new(Op::GetAcl, "/own")).await?.acl == only("holdfast", "cn:app"));
    root.run(Request::set("/own", "")).await?;

    rest.put("/v1/access/quotas/q", &json!({ "namespace": "zookeeper", "keys": 6 })).await?.expect(200)?;
    app.send(&[
        Request::create("/more", "", 0),
        Request::new(Op::Delete, "/own"),
        Request::create("/own", "", 0),
    ])
    .await?;
    for expected in [Code::QUOTA_EXCEEDED, Code::OK, Code::OK] {
        ensure!(app.receive().await?.error == expected);
    }
    ensure!(timeout(TIMEOUT, reader.event()).await??.path == "/own");
    let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", security.admin_token());
    let history = shell.text(&["config", "history", "-n", "zookeeper", "/own"])?;
    ensure!(history.matches("cn:app").count() == 3 && history.contains("cn:root"), "{history}");

    shell.text(&["access", "binding", "delete", &binding])?;
    app.run(Request::set("/open", "")).await?;
    ensure!(timeout(TIMEOUT, reader.event()).await?.is_err(), "an event followed the end of the binding");
    Ok(())
}
