//! `holdfast zookeeper import` keeps all that clients can see of persistent znodes.

use std::io::ErrorKind;
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Scratch, Shell, Zookeeper, soak};
use holdfast_zookeeper_wire::{Acl, Client, Identity, Op, Request, flags};
use serde_json::json;

use super::{clients, connect, expect_closed, expect_logged, expect_unhealthy, pipeline, start};
use crate::rest::wire::{exchange, raw_request};

async fn import_from(source: SocketAddr) -> Result<()> {
    let (cluster, servers) = start(3).await?;
    let scratch = Scratch::new()?;
    let mut old = connect(source).await?;
    let own = Acl { permissions: Acl::ALL, identity: Identity::new("auth", "") };
    let writes = [
        Request::digest("ann:p w"),
        Request::set("/", "root"),
        Request { data: None, ..Request::create("/q", "", 0) },
        Request::multi(vec![Request::create("/q/é ", "item", flags::SEQUENTIAL); soak::amount(300, 9_000)]),
        Request::new(Op::Delete, "/q/é 0000000007"),
        Request::create("/q/held-", "", flags::SEQUENTIAL | flags::EPHEMERAL),
        Request::create("/large", vec![255; 1_000_000], 0),
        Request { acl: [Acl::world(Acl::READ), vec![own]].concat(), ..Request::new(Op::SetAcl, "/large") },
    ];
    for write in writes {
        old.run(write).await?;
    }
    let shell = Shell::at(&cluster.endpoints())?;
    let file = scratch.path().join("digests");
    std::fs::write(&file, "\u{feff}ann:p w\r\n\r\n")?;
    let command = ["zookeeper", "import", &source.to_string(), "--digest-file", &file.to_string_lossy()];
    let fails =
        |args: &[&str], why| anyhow::Ok(String::from_utf8(shell.run(args)?.stderr)?.contains::<&str>(why));
    ensure!(fails(&command[..3], "hides the digests")?);
    ensure!(shell.json(&[&command[..3], &["--open-acls", "--dry-run"]].concat())?["ephemeral_skipped"] == 1);

    // An import that was interrupted.
    let mut early = connect(servers[1]).await?;
    let request = raw_request("POST", "/v1/namespaces/zookeeper/znodes").json(&json!({})).bytes();
    let begin = async || exchange(cluster.nodes()[0].addresses().api, &request).await.expect("a response");
    begin().await.expect(200);
    expect_closed(&mut early).await?;
    ensure!(connect(servers[1]).await.is_err());
    expect_unhealthy(&cluster, "an import is unfinished").await?;
    expect_logged(&cluster, 1, &["WARN", "an import is unfinished"]).await?;
    // This client does not ping by itself, and the end of its session would change the source.
    old.run(Request::new(Op::Ping, "")).await?;
    shell.text(&command)?;
    old.run(Request::new(Op::Ping, "")).await?;
    let error = String::from_utf8(shell.run(&command)?.stderr)?;
    ensure!(error.contains("already has znodes"), "{error}");
    old.run(Request::new(Op::Ping, "")).await?;
    begin().await.expect(409);

    let mut new = connect(cluster.wait_zookeeper().await?[2]).await?;
    ensure!(
        Client::connect(servers[0], old.resume.clone())
            .await
            .is_err_and(|error| error.kind() == ErrorKind::NotFound)
    );
    new.run(Request::digest("ann:p w")).await?;
    let mut paths = vec!["/".to_owned()];
    while let Some(path) = paths.pop() {
        let reads = [Op::GetData, Op::GetAcl, Op::GetChildren2].map(|op| Request::new(op, &path));
        let mut expected = pipeline(&mut old, &reads).await?;
        for response in &mut expected {
            response.names.sort();
            if path == "/q" {
                response.names.retain(|name| !name.starts_with("held-"));
                response.stat.num_children -= 1;
                response.stat.cversion += 1;
            }
        }
        ensure!(pipeline(&mut new, &reads).await? == expected, "{path} differs");
        paths.extend(expected[2].names.iter().map(|name| format!("{}/{name}", path.trim_end_matches('/'))));
    }
    for parent in ["/", "/q/"] {
        let next = Request::create(parent, "", flags::SEQUENTIAL);
        let zxid = old.resume.last_zxid;
        let created = new.run(next.clone()).await?;
        ensure!(created.path == old.run(next).await?.path && zxid < created.stat.czxid);
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn a_tree_moves_from_zookeeper() -> Result<()> {
    let source = Zookeeper::start(1, false).await?;
    if soak::amount(false, true) {
        clients::curator(&source.addresses, async |_| Ok(())).await?;
        clients::zkcli(source.addresses[0]).await?;
    }
    import_from(source.addresses[0]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_tree_moves_between_clusters() -> Result<()> {
    let (_source, servers) = start(1).await?;
    import_from(servers[0]).await
}
