//! Snapshots move keys and leases from etcd to Holdfast and back.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_etcd_wire::{
    DeleteRangeRequest, Empty, KeyValue, LeaseId, LeaseResponse, PutRequest, RangeRequest, RangeResponse,
    RequestOp, TxnRequest,
};
use holdfast_tests::harness::{
    AccessMode, Binary, Cluster, GrpcClient, Node, NodeOptions, Scratch, Shell, soak,
};
use sha2::{Digest, Sha256};
use tokio::process::Command;
use tonic::Code;

use super::clients::{etcdctl, output};
use super::differential::{start_etcd, start_etcd_of};
use super::{
    DELETE, KEEP_ALIVE, RANGE, REVOKE, TXN, client, expect_error, get, grant, installed, next, put, range,
    tenant, watch, watching,
};

async fn save(address: SocketAddr, file: &Path) -> Result<()> {
    output(etcdctl(address, &format!("snapshot save {}", file.display())).await?, "").await.map(drop)
}

async fn all(client: &GrpcClient) -> Result<Vec<KeyValue>> {
    Ok(client.call::<_, RangeResponse>(RANGE, range("\0", "\0")).await?.kvs)
}

pub(super) async fn load(client: &GrpcClient, keys: usize) -> Result<()> {
    let write = async |writer: usize| {
        for first in (writer * 100..keys).step_by(400) {
            let put = |number: usize| {
                let hash = Sha256::digest(number.to_be_bytes());
                let put = PutRequest {
                    key: format!("/registry/pods/{:.32}", hex::encode(hash)).into(),
                    value: hash.repeat(4).into(),
                    ..PutRequest::default()
                };
                RequestOp { request_put: Some(put), ..RequestOp::default() }
            };
            client
                .call::<_, Empty>(
                    TXN,
                    TxnRequest { success: (first..first + 100).map(put).collect(), ..TxnRequest::default() },
                )
                .await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..4).map(write)).await.map(drop)
}

/// Checks a restored store, revokes a lease with its key, and returns a new revision.
async fn check_moved(
    client: &GrpcClient,
    keys: &[KeyValue],
    last: i64,
    (leased, id): (&str, i64),
) -> Result<i64> {
    ensure!(all(client).await? == keys, "the keys differ");
    expect_error(
        client.call::<_, Empty>(RANGE, RangeRequest { revision: last, ..range("a", "") }).await,
        Code::OutOfRange,
        "compacted",
    )?;
    ensure!(last < next(&mut watch(client, watching("a", "", last)).await?).await?.compact_revision);
    client.call::<_, Empty>(REVOKE, LeaseId { id }).await?;
    ensure!(get(client, leased).await?.is_none());
    let before = get(client, "a").await?.context("a")?;
    let revision = put(client, "a", "moved", 0).await?;
    let expected =
        KeyValue { mod_revision: revision, version: before.version + 1, value: "moved".into(), ..before };
    ensure!(last < revision && get(client, "a").await? == Some(expected));
    Ok(revision)
}

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn keys_and_leases_move_from_etcd_and_back() -> Result<()> {
    move_in_and_out(".ci/tools/get-etcd", soak::amount(3_000, 1_000_000)).await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn so_they_do_with_an_older_etcd() -> Result<()> {
    move_in_and_out(".ci/tools/get-old-etcd", 3_000).await
}

async fn move_in_and_out(installer: &str, count: usize) -> Result<()> {
    let first = Scratch::durable()?;
    let second = Scratch::durable()?;
    let files = Scratch::durable()?;
    let (process, address) = start_etcd_of(installer, &first).await?;
    let etcd = GrpcClient::plain(address)?;
    let file = first.path().join("snapshot.db");
    let leases = [("one", grant(&etcd, 600).await?), ("two", grant(&etcd, 900).await?)];
    for (key, lease) in [("a", 0), ("a", 0), ("again", 0), ("deleted", 0)].into_iter().chain(leases) {
        put(&etcd, key, key, lease).await?;
    }
    etcd.call::<_, Empty>(
        DELETE,
        DeleteRangeRequest { key: "ag".into(), range_end: "e".into(), prev_kv: false },
    )
    .await?;
    put(&etcd, "again", "", 0).await?;
    load(&etcd, count).await?;
    let last = put(&etcd, b"\0\x01\xff".repeat(1_300), vec![7; 1_400_000], 0).await?;
    for args in ["user add alice --no-password", "role add readers"] {
        output(etcdctl(address, args).await?, "").await?;
    }
    save(address, &file).await?;
    let keys = all(&etcd).await?;
    drop(process);

    let options = NodeOptions { args: vec!["--etcd-namespace=kube".to_owned()], env: Vec::new() }.with_etcd();
    let node = Node::new(&Binary::locate()?, files.path(), "restored", options.clone())?;
    let mut restore = Command::new(node.binary().path());
    restore
        .arg("restore")
        .arg(&file)
        .args(["--etcd-namespace=kube", "--quiet-period=0s", "--data-dir"])
        .arg(node.data_dir());
    let report = output(restore, "").await?;
    ensure!(
        ["alice", "readers", &format!("revision {last} "), &format!(" {},", keys.len())]
            .iter()
            .all(|text| report.contains(text)),
        "{report}"
    );
    let mut cluster = Cluster::resume(vec![node], files).await?;
    let joined = cluster.start_another(&options).await?;
    cluster.add_voter(joined).await?;
    cluster.wait_etcd().await?;
    let holdfast = client(&cluster, joined)?;
    let last = check_moved(&holdfast, &keys, last, leases[0]).await?;

    save(cluster.nodes()[joined].etcd_address(), &file).await?;
    let etcdutl = installed(installer, &[]).await?.with_file_name("etcdutl");
    let mut status = Command::new(&etcdutl);
    let mut restore = Command::new(&etcdutl);
    status.args(["snapshot", "status", "-w", "json"]).arg(&file);
    ensure!(output(status, "").await?.contains(&format!(r#""revision":{last},"#)));
    restore.args(["snapshot", "restore"]).arg(&file).arg("--data-dir").arg(second.path().join("etcd"));
    output(restore, "").await?;
    let (_process, address) = start_etcd_of(installer, &second).await?;
    let last = check_moved(&GrpcClient::plain(address)?, &all(&holdfast).await?, last, leases[1]).await?;
    for args in [&format!("compact --physical {last}"), "defrag", "get a"] {
        output(etcdctl(address, args).await?, "").await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn a_gzipped_snapshot_is_verified_and_moved_with_its_warnings() -> Result<()> {
    let scratch = Scratch::new()?;
    let shell = Shell::without_endpoint()?;
    let (_process, address) = start_etcd(&scratch).await?;
    let etcd = GrpcClient::plain(address)?;
    let last = put(&etcd, "large", vec![7; (3 << 19) - 100], 0).await?;
    let alarm = serde_json::json!({ "action": "ACTIVATE", "memberID": 1, "alarm": "CORRUPT" });
    let url = format!("http://{address}/v3/maintenance/alarm");
    holdfast_tests::harness::http_client().post(url).json(&alarm).send().await?.error_for_status()?;
    let file = scratch.path().join("snapshot.db");
    save(address, &file).await?;
    ensure!(Command::new("gzip").arg(&file).status().await?.success());

    let file = format!("{}.gz", file.display());
    let data = scratch.path().join("data").display().to_string();
    let unchosen = shell.refusal(2, &["restore", &file, "--data-dir", &data])?;
    ensure!(unchosen.contains("--quiet-period 0s or --move") && !std::fs::exists(&data)?, "{unchosen}");
    let moved = shell.text(&["restore", &file, "--move", "--data-dir", &data])?;
    ensure!(moved.contains(&format!("revision  {}:", last + 1_000_000)), "{moved}");
    let long = shell.text(&[
        "restore",
        &file,
        "--force",
        "--quiet-period=0s",
        "--min-revision=7000000000000000",
        "--data-dir",
        &data,
    ])?;
    ensure!(long.contains("Lua") && !moved.contains("Lua"), "{long}");
    let again = shell.text(&["restore", &file, "--force", "--move", "--data-dir", &data])?;
    // The earlier restore has taken one revision, to raise its level.
    ensure!(again.contains("revision  7000000001000001:"), "{again}");
    for report in [moved, shell.text(&["backup", "verify", &file])?] {
        ensure!(report.contains("--etcd-max-request-bytes") && report.contains("CORRUPT"), "{report}");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn a_damaged_snapshot_is_rejected_and_leaves_nothing() -> Result<()> {
    let scratch = Scratch::new()?;
    let shell = Shell::without_endpoint()?;
    let (_process, address) = start_etcd(&scratch).await?;
    let file = scratch.path().join("snapshot.db");
    let data = scratch.path().join("data");
    put(&GrpcClient::plain(address)?, "k".repeat(5_000), "", 0).await?;
    save(address, &file).await?;
    let whole = std::fs::read(&file)?;
    let sealed = |database: &[u8]| [database, &Sha256::digest(database)].concat();
    let mut flipped = whole.clone();
    flipped[9_000] ^= 1;
    for (bytes, cause) in [
        (flipped, "SHA-256 does not match"),
        (whole[..10_000].to_vec(), "truncated"),
        (whole[..whole.len() - 32].to_vec(), "use the file of `etcdctl snapshot save`"),
        (sealed(&whole[..8_192]), "cannot read page"),
        ([b"\x28\xb5\x2f\xfd", &whole[..]].concat(), "zstd -dc"),
        (whole.clone(), "longer than 4096 bytes"),
    ] {
        std::fs::write(&file, bytes)?;
        let error = shell.refusal(
            1,
            &["restore", &file.to_string_lossy(), "--move", "--data-dir", &data.to_string_lossy()],
        )?;
        ensure!(error.contains(cause) && !data.exists(), "{error}");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn a_snapshot_of_holdfast_is_restored_beside_its_source_only_as_a_copy() -> Result<()> {
    let cluster = Cluster::start_with(1, &NodeOptions::default().with_etcd()).await?;
    cluster.wait_etcd().await?;
    let files = Scratch::durable()?;
    let [file, data] = ["snapshot.db", "data"].map(|name| files.path().join(name).display().to_string());
    save(cluster.nodes()[0].etcd_address(), Path::new(&file)).await?;
    let shell = Shell::without_endpoint()?;
    ensure!(shell.refusal(4, &["restore", &file, "--data-dir", &data, "--move"])?.contains("still runs"));
    shell.text(&["restore", &file, "--data-dir", &data, "--copy"]).map(drop)
}

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn a_restored_lease_belongs_to_those_who_may_write_its_keys() -> Result<()> {
    let source = Scratch::new()?;
    let files = Scratch::durable()?;
    let (_process, address) = start_etcd(&source).await?;
    let etcd = GrpcClient::plain(address)?;
    let id = grant(&etcd, 600).await?;
    put(&etcd, "/app/lock", "", id).await?;
    let file = source.path().join("snapshot.db");
    save(address, &file).await?;
    let node = Node::new(&Binary::locate()?, files.path(), "restored", NodeOptions::default().with_etcd())?;
    let data = node.data_dir().to_string_lossy().into_owned();
    Shell::without_endpoint()?.text(&["restore", &file.to_string_lossy(), "--move", "--data-dir", &data])?;
    let mut cluster = Cluster::resume(vec![node], files).await?;
    cluster.set_security(&holdfast_tests::harness::Security::generate()?)?;
    cluster.restart_in(0, AccessMode::Enforced).await?;
    cluster.wait_policy_ready().await?;
    cluster.wait_etcd().await?;

    let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", cluster.security().admin_token());
    let mut clients = Vec::new();
    for name in ["app", "other"] {
        shell.text(&["access", "role", "put", name, "--rule", &format!("write:keys//{name}/*")])?;
        clients.push(tenant(&cluster, &cluster.token_with_role(name, name, Some("default")).await?)?);
    }
    let renew = async |client: &GrpcClient| {
        client.stream::<_, LeaseResponse>(KEEP_ALIVE, LeaseId { id }).await?.next().await
    };
    ensure!(renew(&clients[1]).await.is_err());
    expect_error(put(&clients[1], "/other/a", "", id).await, Code::PermissionDenied, "denied")?;
    expect_error(
        clients[1].call::<_, Empty>(REVOKE, LeaseId { id }).await,
        Code::PermissionDenied,
        "denied",
    )?;
    ensure!(renew(&clients[0]).await?.ttl == 600);
    put(&clients[0], "/app/more", "", id).await?;
    // That has made it the owner, so the lease stays its own without keys.
    let all_keys = DeleteRangeRequest { key: "/app/".into(), range_end: "/app0".into(), prev_kv: false };
    clients[0].call::<_, Empty>(DELETE, all_keys).await?;
    expect_error(put(&clients[1], "/other/a", "", id).await, Code::PermissionDenied, "denied")?;
    put(&clients[0], "/app/lock", "", id).await?;
    clients[0].call::<_, Empty>(REVOKE, LeaseId { id }).await?;
    ensure!(get(&clients[0], "/app/lock").await?.is_none());
    Ok(())
}
