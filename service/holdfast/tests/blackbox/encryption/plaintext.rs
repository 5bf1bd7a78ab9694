//! No value is in any file, however it got there.

use std::process::Command;

use anyhow::{Result, ensure};
use holdfast_api::client::Client;
use holdfast_etcd_wire::{PutRequest, PutResponse, SnapshotResponse};
use holdfast_tests::harness::{
    Access, Binary, Cluster, GrpcClient, Node, NodeOptions, Polled, Scratch, Shell, poll,
};
use holdfast_zookeeper_wire::{Client as TreeClient, ConnectRequest, Request};
use serde_json::json;

use super::{
    KeyFile, check_value, client, files_with, fingerprint, put, random_text, restart_with, wait_complete,
};

/// The texts that were stored, by the way in which they were.
struct Markers(Vec<(&'static str, String)>);

impl Markers {
    async fn write(cluster: &Cluster, folder: &str) -> Result<Self> {
        let mut markers = Self(Vec::new());
        let node = &cluster.nodes()[0];
        let url = |path: &str| format!("{}/v1/namespaces/default/{path}", node.api_url());
        let http = cluster.http();
        let rest = client(cluster)?;

        put(&rest, &format!("{folder}/rest"), &markers.add("an old version")).await?;
        let with_message = url(&format!("config/{folder}/rest?message={}", markers.add("a message")));
        http.put(with_message).body(markers.add("a value")).send().await?.error_for_status()?;
        let schema = json!({ "description": markers.add("a schema") });
        http.put(url(&format!("schema?prefix={folder}/typed/")))
            .json(&schema)
            .send()
            .await?
            .error_for_status()?;

        let candidate =
            http.put(url(&format!("elections/{folder}/candidates/one"))).json(&json!({ "ttl_ms": 60_000 }));
        let elected: serde_json::Value = candidate.send().await?.error_for_status()?.json().await?;
        let guard = format!("election={folder}; token={}", elected["fencing_token"]);
        let value = http.put(url(&format!("elections/{folder}/value"))).header("Holdfast-Guard", guard);
        value.body(markers.add("an election value")).send().await?.error_for_status()?;

        let etcd = GrpcClient::new(Access::default().to(node.etcd_address()))?;
        let request = PutRequest {
            key: format!("/{folder}").into(),
            value: markers.add("etcd").into(),
            ..PutRequest::default()
        };
        etcd.call::<_, PutResponse>("/etcdserverpb.KV/Put", request).await?;
        let mut tree =
            TreeClient::connect(cluster.wait_zookeeper().await?[0], ConnectRequest::new(40_000)).await?;
        tree.run(Request::create(format!("/{folder}"), markers.add("ZooKeeper"), 0)).await?;

        // So many new versions are written as a file of their own.
        let value = markers.add("an ingested file");
        let puts = (0..120).map(|number| json!({ "put": { "key": format!("{folder}/{number}"), "value": value.clone() + &random_text(500) } }));
        http.post(url("txn"))
            .json(&json!({ "success": Vec::from_iter(puts) }))
            .send()
            .await?
            .error_for_status()?;
        Ok(markers)
    }

    fn add(&mut self, way: &'static str) -> String {
        let text = random_text(40);
        self.0.push((way, text.clone()));
        text
    }

    fn check(&self, node: &Node, are_visible: bool) -> Result<()> {
        for (way, text) in &self.0 {
            let files = files_with(node.data_dir(), text)?;
            ensure!(files.is_empty() != are_visible, "{}: {way} is in the files {files:?}", node.name());
        }
        Ok(())
    }
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn no_value_is_in_a_file_after_a_conversion_a_join_or_a_restore() -> Result<()> {
    let keys = KeyFile::with(&[1])?;
    let plain = NodeOptions::default().with_etcd().with_zookeeper();
    let encrypted = keys.options().with_etcd().with_zookeeper();
    let mut cluster = Cluster::start_with(2, &plain).await?;
    cluster.wait_etcd().await?;
    let before = Markers::write(&cluster, "before").await?;
    cluster.node_mut(0).stop().await?;
    before.check(&cluster.nodes()[0], true)?;

    for node in [0, 1] {
        restart_with(&mut cluster, node, encrypted.args.clone()).await?;
    }
    wait_complete(&cluster, 1).await?;
    cluster.wait_etcd().await?;
    let after = Markers::write(&cluster, "after").await?;
    let joined = cluster.start_another(&encrypted).await?;
    cluster.add_voter(joined).await?;
    ensure!(cluster.metric(joined, "holdfast_raft_snapshots_installed").await? > 0.0);
    for node in cluster.nodes() {
        before.check(node, false)?;
        after.check(node, false)?;
    }

    let scratch = Scratch::new()?;
    let backup = scratch.path().join("backup").display().to_string();
    let shell = Shell::at(&cluster.endpoints())?;
    shell.text(&["backup", &backup, "--plaintext"])?;
    // A stop flushes the state.
    cluster.node_mut(joined).stop().await?;
    after.check(&cluster.nodes()[joined], false)?;
    drop(cluster);

    let other = KeyFile::with(&[2])?;
    let node = Node::new(&Binary::locate()?, scratch.path(), "restored", other.options())?;
    let dir = node.data_dir().display().to_string();
    let restore = ["restore", &backup, "--data-dir", &dir];
    ensure!(shell.refusal(2, &restore)?.contains("--plaintext"));
    shell.text(&[&restore[..], &["--plaintext"]].concat())?;
    let (_, value) = &after.0[2];
    ensure!(!files_with(node.data_dir(), value)?.is_empty());
    // It is no retry of the plain restore.
    shell.refusal(4, &[&restore[..], &[&other.flag()]].concat())?;
    shell.text(&[&restore[..], &[&other.flag(), "--force"]].concat())?;
    before.check(&node, false)?;
    after.check(&node, false)?;

    let restored = Cluster::resume(vec![node], scratch).await?;
    wait_complete(&restored, 2).await?;
    check_value(&client(&restored)?, "after/rest", value).await?;
    after.check(&restored.nodes()[0], false)
}

#[tokio::test]
async fn a_cluster_that_is_founded_with_a_key_has_no_plaintext_from_its_first_write_on() -> Result<()> {
    let keys = KeyFile::with(&[1])?;
    let mut options = keys.options();
    options.args.push("--audit-level=admin".to_owned());
    let mut cluster = Cluster::launch(2, &options).await?;
    cluster.bootstrap().await?;
    let founder = Client::new([cluster.nodes()[0].api_url()])?;
    let secret = random_text(40);
    put(&founder, "password", &secret).await?;
    let view = founder.cluster_encryption().await?.value;
    ensure!(view.key == Some(fingerprint(1)) && !view.members[0].plaintext, "{view:?}");

    cluster.add_voter(1).await?;
    check_value(&Client::new([cluster.nodes()[1].api_url()])?, "password", &secret).await?;
    let view = founder.cluster_encryption().await?.value;
    ensure!(view.complete, "{view:?}");
    for node in [1, 0] {
        // A stop flushes the state.
        cluster.node_mut(node).stop().await?;
        ensure!(files_with(cluster.nodes()[node].data_dir(), &secret)?.is_empty());
    }
    let log = std::fs::read_to_string(cluster.nodes()[0].log())?;
    let audited =
        log.lines().filter(|line| line.contains("set-encryption-key") && line.contains(&fingerprint(1)));
    ensure!(audited.count() == 1, "{log}");
    Ok(())
}

#[tokio::test]
async fn a_key_that_came_through_a_pipe_or_whose_file_is_gone_still_encrypts() -> Result<()> {
    for is_pipe in [true, false] {
        let keys = KeyFile::with(&[1])?;
        if is_pipe {
            std::fs::remove_file(keys.path())?;
            ensure!(Command::new("mkfifo").arg(keys.path()).status()?.success());
            let path = keys.path();
            std::thread::spawn(move || std::fs::write(path, super::key(1)));
        }
        let mut cluster = Cluster::launch(1, &keys.options()).await?;
        if !is_pipe {
            std::fs::remove_file(keys.path())?;
            let node = &cluster.nodes()[0];
            let has_noticed = async || match node.log_tail() {
                log if log.contains("failed to reload secret file") => Polled::Ready(()),
                log => Polled::NotYet(log),
            };
            poll("the node to miss its file", super::TIMEOUT, has_noticed).await?;
        }
        cluster.bootstrap().await?;
        let secret = random_text(40);
        put(&client(&cluster)?, "password", &secret).await?;
        // Only the node whose file is gone could not restart.
        let view = client(&cluster)?.cluster_encryption().await?.value;
        ensure!(view.key == Some(fingerprint(1)) && view.complete == is_pipe, "{view:?}");
        ensure!(cluster.node_mut(0).stop().await?.success());
        ensure!(files_with(cluster.nodes()[0].data_dir(), &secret)?.is_empty());
    }
    Ok(())
}

#[tokio::test]
async fn a_backup_is_plaintext_only_on_request() -> Result<()> {
    const RECIPIENT: &str = "age12psjn590ejr6uq882zqmvx7lnq79a3atadfm9kpfxk49gn5naussra8dvn";
    let key = KeyFile::with(&[1])?;
    let cluster = Cluster::start_with(1, &key.options()).await?;
    wait_complete(&cluster, 1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    shell.text(&["config", "put", "password", "hunter2"])?;
    let scratch = Scratch::new()?;
    let file = scratch.path().join("backup").display().to_string();
    for destination in [&*file, "-"] {
        let message = shell.refusal(1, &["backup", destination, "--force", "--stale"])?;
        ensure!(message.contains("--recipient") && message.contains("--plaintext"), "{message}");
    }
    ensure!(std::fs::read_dir(scratch.path())?.next().is_none(), "a refused backup has left a file");
    shell.refusal(2, &["backup", &file, "--plaintext", "--recipient", RECIPIENT])?;

    let has_value = || anyhow::Ok(String::from_utf8_lossy(&std::fs::read(&file)?).contains("hunter2"));
    shell.text(&["backup", &file, "--recipient", RECIPIENT])?;
    ensure!(!has_value()?);
    shell.text(&["backup", &file, "--plaintext", "--force"])?;
    ensure!(has_value()?);
    Ok(())
}

#[tokio::test]
async fn so_is_an_etcd_snapshot() -> Result<()> {
    let key = KeyFile::with(&[1])?;
    let mut options = key.options().with_etcd();
    let mut cluster = Cluster::start_with(1, &options).await?;
    wait_complete(&cluster, 1).await?;
    let first_part = async |cluster: &Cluster| {
        cluster.wait_etcd().await?;
        let etcd = GrpcClient::plain(cluster.nodes()[0].etcd_address())?;
        let mut parts = etcd.stream::<_, SnapshotResponse>("/etcdserverpb.Maintenance/Snapshot", ()).await?;
        anyhow::Ok(parts.next().await?.blob)
    };
    let refused = first_part(&cluster).await.err().map(|error| format!("{error:#}"));
    ensure!(refused.as_ref().is_some_and(|text| text.contains("--etcd-plaintext-snapshots")), "{refused:?}");

    options.args.push("--etcd-plaintext-snapshots".to_owned());
    restart_with(&mut cluster, 0, options.args).await?;
    ensure!(!first_part(&cluster).await?.is_empty());
    Ok(())
}
