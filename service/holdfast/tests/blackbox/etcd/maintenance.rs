//! Snapshots and hashes hold neither permits nor memory without a bound.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_etcd_wire::{HashResponse, RevisionRequest};
use holdfast_tests::harness::{PeakMemory, Polled, poll, soak};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;

use super::{client, put, start};

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn stalled_snapshot_downloads_end_and_let_backups_run() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    for key in 0..16 {
        put(&etcd, key.to_string(), vec![1; 1 << 20], 0).await?;
    }
    let mut stalled = Vec::new();
    for _ in 0..2 {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(1 << 16)?;
        let mut download = socket.connect(cluster.nodes()[0].etcd_address()).await?;
        download
            .write_all(
                b"POST /v3/maintenance/snapshot HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\n{}",
            )
            .await?;
        download.read_u8().await?;
        stalled.push(download);
    }
    let backup = || cluster.http().get(cluster.nodes()[0].api_url() + "/v1/cluster/snapshot").send();
    ensure!(backup().await?.status() == 429);
    poll("a backup", Duration::from_secs(40), async || match backup().await {
        Ok(response) if response.status() == 200 => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

#[tokio::test]
#[ignore = "the long form of etcd::maintenance::stalled_snapshot_downloads: make soak"]
async fn a_slow_backup_that_holds_up_nothing_completes() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    for key in 0..24 {
        put(&etcd, key.to_string(), vec![1; 1 << 20], 0).await?;
    }
    let url = format!("http://{}/v3/maintenance/snapshot", cluster.nodes()[0].etcd_address());
    let download = holdfast_tests::harness::http_builder().build()?.post(url).body("{}").send().await?;
    // To the node, a client that slowly reads the buffers of its connection looks like this.
    tokio::time::sleep(Duration::from_secs(18)).await;
    ensure!(download.bytes().await?.len() > 32 << 20);
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_hash_reads_one_value_at_a_time_and_depends_only_on_its_revision() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    let hash = async |revision| {
        etcd.call::<_, HashResponse>("/etcdserverpb.Maintenance/HashKV", RevisionRequest { revision }).await
    };
    put(&etcd, "1", "first", 0).await?;
    let first = hash(0).await?;
    for key in 0..soak::amount(200, 600) {
        put(&etcd, key.to_string(), vec![1; 1 << 20], 0).await?;
    }
    let memory = PeakMemory::watch(&cluster);
    let before = memory.mib();
    ensure!(hash(0).await?.hash != first.hash);
    ensure!(memory.mib() < before + 120, "{before} MiB grew to {}", memory.mib());
    ensure!(hash(super::revision(first.header.as_ref())).await?.hash == first.hash);
    Ok(())
}
