//! On an enforced cluster, a request needs a credential, and must pass the policy, the quotas and the ACL.

use anyhow::{Result, ensure};
use holdfast_runtime::pki::CertificateSpec;
use holdfast_tests::harness::openapi::document;
use holdfast_tests::harness::{
    Access, AccessMode, Binary, Cluster, NodeOptions, Security, Server, four_letter_word,
};
use holdfast_zookeeper_wire::{Acl, Client, Code, ConnectRequest, Identity, Op, Request};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::{TIMEOUT, connect, expect_logged};
use crate::access::routes::{Api, sample};

/// Returns a node's ZooKeeper port, for a client with a certificate of this name or these URIs, or without one.
pub(crate) fn server(cluster: &Cluster, node: usize, name: Option<&str>) -> Result<Server> {
    let mut tls = cluster.security().tls()?;
    if let Some(name) = name {
        let mut spec =
            CertificateSpec::client(name, jiff::Timestamp::now(), std::time::Duration::from_secs(86_400));
        spec.uris.extend(name.split(' ').filter(|part| part.contains(':')).map(str::to_owned));
        let certificate = cluster.security().client_ca().issue_spec(&spec)?;
        tls = tls.identity_pem(certificate.cert_pem.as_bytes(), certificate.key_pem.as_bytes())?;
    }
    Ok(Access::with_config(tls.rustls_config(), "").to(cluster.nodes()[node].zookeeper_address()))
}

pub(super) async fn start_secured(nodes: usize, mode: AccessMode, args: &[&str]) -> Result<Cluster> {
    let args = args.iter().map(|arg| (*arg).to_owned()).collect();
    let options = NodeOptions { args, env: Vec::new() }.with_zookeeper();
    let cluster =
        Cluster::start_secured(&Binary::locate()?, nodes, mode, &Security::generate()?, &options).await?;
    cluster.wait_zookeeper().await?;
    Ok(cluster)
}

pub(super) async fn connect_tls(
    cluster: &Cluster,
    node: usize,
    name: Option<&str>,
    request: ConnectRequest,
) -> Result<Client<impl AsyncRead + AsyncWrite + Unpin + use<>>> {
    Ok(Client::handshake(server(cluster, node, name)?.connect().await?.into_inner(), request).await?)
}

pub(super) fn only(scheme: &str, id: &str) -> Vec<Acl> {
    vec![Acl { permissions: Acl::ALL, identity: Identity::new(scheme, id) }]
}

#[tokio::test]
async fn a_request_passes_the_policy_the_quotas_and_the_acl() -> Result<()> {
    let cluster = start_secured(3, AccessMode::Enforced, &[]).await?;
    let plain = cluster.wait_zookeeper().await?[1];
    let rest = Api::admin(&cluster, 0)?;
    cluster.bind("cn:app", "user", Some("zookeeper")).await?;
    cluster.bind("cn:root", "admin", None).await?;
    let binding = cluster.bind("cn:reader", "viewer", Some("zookeeper")).await?;
    let resume = async |name, request| connect_tls(&cluster, 1, name, request).await;
    let open = async |name| resume(name, ConnectRequest::new(40_000)).await;
    ensure!(connect(plain).await.is_err() && open(Some("unbound")).await.is_err());
    ensure!(open(None).await?.call(Request::new(Op::Exists, "/")).await?.error == Code::NO_AUTH);
    ensure!(four_letter_word(plain, "mntr").await?.contains("needs TLS"));

    let mut app = open(Some("app")).await?;
    let mut reader = open(Some("reader")).await?;
    let mut root = open(Some("root")).await?;
    ensure!(resume(Some("reader"), app.resume.clone()).await.is_err());
    reader.run(Request { mode: 1, ..Request::new(Op::AddWatch, "/") }).await?;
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
    expect_logged(&cluster, 1, &["cn:app", "/more", "denied", "quota"]).await?;
    ensure!(timeout(TIMEOUT, reader.event()).await??.path == "/own");
    let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", cluster.security().admin_token());
    let history = shell.text(&["config", "history", "-n", "zookeeper", "/own"])?;
    ensure!(history.matches("cn:app").count() == 3 && history.contains("cn:root"), "{history}");

    shell.text(&["access", "binding", "delete", &binding])?;
    app.run(Request::set("/open", "")).await?;
    ensure!(timeout(TIMEOUT, reader.event()).await?.is_err(), "an event followed the end of the binding");
    Ok(())
}

#[tokio::test]
async fn an_acl_names_a_certificate_and_an_import_over_tls_keeps_it() -> Result<()> {
    let source = start_secured(1, AccessMode::Enforced, &[]).await?;
    let target = start_secured(1, AccessMode::Enforced, &[]).await?;
    let open = async |cluster, name| {
        Cluster::bind(cluster, &format!("cn:{name}"), "user", Some("zookeeper")).await?;
        connect_tls(cluster, 0, Some(name), ConnectRequest::new(40_000)).await
    };
    let create = Request { acl: only("x509", "CN=app"), ..Request::create("/own", "data", 0) };
    open(&source, "app").await?.run(create).await?;

    let security = source.security();
    let certificate = security.client_ca().issue("app", &[])?;
    let mut args = vec![
        source.nodes()[0].zookeeper_address().to_string(),
        format!("--source-ca-file={}", security.ca_file().display()),
    ];
    for (name, pem) in [("cert", &certificate.cert_pem), ("key", &certificate.key_pem)] {
        let path = security.dir().join(format!("import.{name}"));
        std::fs::write(&path, pem)?;
        args.push(format!("--source-{name}-file={}", path.display()));
    }
    let command = Vec::from_iter(["zookeeper", "import"].into_iter().chain(args.iter().map(String::as_str)));
    let shell = target.shell()?.with_env("HOLDFAST_TOKEN", target.security().admin_token());
    ensure!(String::from_utf8(shell.run(&command[..3])?.stderr)?.contains("add --source-ca-file"));
    shell.text(&command)?;

    target.wait_zookeeper().await?;
    for (name, code) in [("app", Code::OK), ("other", Code::NO_AUTH)] {
        let mut client = open(&target, name).await?;
        for request in [Request::new(Op::GetData, "/own"), Request::set("/own", "")] {
            ensure!(client.call(request).await?.error == code, "{name}");
        }
    }
    expect_logged(&target, 0, &["cn:other", "/own", "denied", "ACL"]).await
}

#[tokio::test]
async fn a_bound_certificate_ends_with_its_binding_whatever_else_its_subject_may_do() -> Result<()> {
    let cluster = start_secured(1, AccessMode::Enforced, &[]).await?;
    cluster.bind("cert:holdfast://shop/*", "user", Some("zookeeper")).await?;
    let bind = async |name, subject| {
        let binding = json!({ "role": "viewer", "namespace": "default", "subjects": [subject] });
        Api::admin(&cluster, 0)?
            .put(&format!("/v1/access/bindings/{name}"), &binding)
            .await?
            .expect(200)
            .map(drop)
    };
    let open = async |binding| {
        let uri = format!("holdfast://shop/app holdfast-binding:{binding}");
        connect_tls(&cluster, 0, Some(&uri), ConnectRequest::new(40_000)).await
    };
    ensure!(open("first").await.is_err());
    bind("first", "cert:holdfast://shop/app").await?;
    let mut old = open("first").await?;
    old.run(Request { acl: only("auth", ""), ..Request::create("/own", "", 0) }).await?;

    bind("first", "cert:holdfast://shop/*").await?;
    bind("second", "cert:holdfast://shop/app").await?;
    ensure!(old.run(Request::new(Op::GetData, "/own")).await.is_err() && open("first").await.is_err());
    open("second").await?.run(Request::set("/own", "")).await?;
    Ok(())
}

#[tokio::test]
async fn a_watch_cannot_be_added_after_a_revocation() -> Result<()> {
    let cluster = start_secured(1, AccessMode::Enforced, &[]).await?;
    let binding = cluster.bind("cn:reader", "viewer", Some("zookeeper")).await?;
    let mut reader = connect_tls(&cluster, 0, Some("reader"), ConnectRequest::new(40_000)).await?;
    let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", cluster.security().admin_token());
    shell.text(&["access", "binding", "delete", &binding])?;
    // The next renewal closes the connection.
    let response = reader.call(Request::new(Op::AddWatch, "/")).await;
    ensure!(response.as_ref().map_or(true, |response| response.error == Code::NO_AUTH), "{response:?}");
    Ok(())
}

#[tokio::test]
async fn only_an_owner_reaches_znodes_on_other_ports_and_a_viewer_reads_no_secret_one() -> Result<()> {
    let cluster = start_secured(2, AccessMode::Enforced, &[]).await?;
    cluster.bind("cn:app", "user", Some("zookeeper")).await?;
    cluster.bind("cn:reader", "viewer", Some("zookeeper")).await?;
    let mut app = connect_tls(&cluster, 0, Some("app"), ConnectRequest::new(40_000)).await?;
    app.run(Request { acl: only("auth", ""), ..Request::create("/own", "hunter2", 0) }).await?;
    app.run(Request::create("/marked", "hunter2", 0)).await?;
    let user = Api::new(&cluster, 1, Some(&cluster.token_with_role("u", "user", Some("zookeeper")).await?))?;
    let owner =
        Api::new(&cluster, 1, Some(&cluster.token_with_role("o", "owner", Some("zookeeper")).await?))?;

    let on_keys = document().operations.iter().filter(|it| matches!(it.right(), "read keys" | "write keys"));
    let mut denied = 0;
    for operation in on_keys {
        let mut request = sample(operation, &user);
        request.path.insert("namespace".to_owned(), "zookeeper".to_owned());
        let reply = user.send_sample(&request).await?;
        ensure!(reply.json()["missing"]["verb"] == "owner", "{}: {reply}", operation.name());
        denied += 1;
    }
    ensure!(denied >= 15, "only {denied} operations are on keys");
    for path in
        ["/v1/namespaces/zookeeper/config/%2Fown?any_key=true", "/console/config?ns=zookeeper&key=/own"]
    {
        for (api, status) in [(&user, 403), (&owner, 200)] {
            let response = api.request(reqwest::Method::GET, path).send().await?;
            ensure!(response.status() == status, "{path}: {response:?}");
            ensure!(response.text().await?.contains("hunter2") == (status == 200), "{path}");
        }
    }
    owner.put("/v1/namespaces/zookeeper/config/%2Fown?any_key=true", &json!(1)).await?.expect(200)?;

    let mark = json!({ "prefix": "/marked", "secret": true });
    owner.post("/v1/namespaces/zookeeper/secrets", &mark).await?.expect(204)?;
    let mut reader = connect_tls(&cluster, 0, Some("reader"), ConnectRequest::new(40_000)).await?;
    ensure!(reader.call(Request::new(Op::GetData, "/marked")).await?.error == Code::NO_AUTH);
    reader.run(Request::new(Op::Exists, "/marked")).await?;
    reader.run(Request::new(Op::GetData, "/")).await?;
    app.run(Request::new(Op::GetData, "/marked")).await?;
    Ok(())
}
