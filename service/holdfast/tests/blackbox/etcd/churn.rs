//! Under the churn of a busy Kubernetes, whose API server compacts periodically, history, disk and memory level off.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_etcd_wire::{DeleteRangeRequest, Empty, RangeRequest, RevisionRequest, WatchCreateRequest};
use holdfast_tests::harness::{Cluster, GrpcClient, NodeOptions, PeakMemory, Polled, poll, soak};
use tokio::process::Command;

use super::{COMPACT, DELETE, RANGE, TIMEOUT, client, grant, next, put, range, watch, watching};

const WRITERS: usize = 8;
const ROUNDS: usize = 30;

/// Creates pods, updates them, records events with a lease, and deletes the oldest pods, at up to 240 writes a second.
async fn write(etcd: GrpcClient, writer: usize) -> Result<()> {
    let mut ticks = tokio::time::interval(Duration::from_millis(25));
    let mut lease = 0;
    let value = |bytes| Vec::from_iter(rand::random_iter::<u8>().take(bytes));
    let mut next_lease = tokio::time::Instant::now();
    for number in 0_i64.. {
        ticks.tick().await;
        if next_lease <= tokio::time::Instant::now() {
            next_lease += Duration::from_secs(5);
            lease = grant(&etcd, 30).await?;
            etcd.call::<_, Empty>(
                RANGE,
                RangeRequest { limit: 500, ..range("/registry/pods/", "/registry/pods0") },
            )
            .await?;
        }
        let pod = |age| format!("/registry/pods/{writer}/{}", number - age);
        for age in [0, 0, 10] {
            put(&etcd, pod(age), value(3_000), 0).await?;
        }
        put(&etcd, format!("/registry/events/{writer}/{number}"), value(500), lease).await?;
        put(&etcd, format!("/registry/leases/{writer}"), value(300), 0).await?;
        etcd.call::<_, Empty>(
            DELETE,
            DeleteRangeRequest { key: pod(500).into(), ..DeleteRangeRequest::default() },
        )
        .await?;
    }
    Ok(())
}

async fn disk_mib(cluster: &Cluster) -> Result<u64> {
    let du = Command::new("du")
        .args(["-sm", "--exclude=*reserve*"])
        .args(cluster.nodes().iter().map(|node| node.data_dir()))
        .output()
        .await?;
    String::from_utf8(du.stdout)?
        .lines()
        .filter_map(|line| line.split('\t').next()?.parse().ok())
        .max()
        .context("du failed")
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn history_disk_and_memory_level_off() -> Result<()> {
    let round = Duration::from_millis(soak::amount(100, 20_000));
    let args = vec![format!("--compaction-period-ms={}", soak::amount(100, 4_000))];
    let cluster = Cluster::start_with(3, &NodeOptions { args, env: Vec::new() }.with_etcd()).await?;
    cluster.wait_etcd().await?;
    let etcd = client(&cluster, 0)?;
    let mut events =
        watch(&etcd, WatchCreateRequest { prev_kv: true, ..watching("/registry/", "/registry0", 0) }).await?;
    let seen = std::cell::Cell::new(0);
    let watching = async {
        loop {
            let response = next(&mut events).await?;
            ensure!(!response.canceled, "{response:?}");
            seen.set(super::revision(response.header.as_ref()));
        }
    };
    let compacting = async {
        let mut samples = Vec::new();
        let mut compacted = 0;
        for _ in 0..ROUNDS {
            let revision = seen.get();
            let memory = PeakMemory::watch(&cluster);
            tokio::time::sleep(round).await;
            if std::mem::replace(&mut compacted, revision) < revision {
                etcd.call::<_, Empty>(COMPACT, RevisionRequest { revision }).await?;
            }
            samples.push([disk_mib(&cluster).await?, memory.mib()]);
        }
        anyhow::Ok(samples)
    };
    let writing =
        try_join_all((0..WRITERS).map(async |writer| write(client(&cluster, writer % 3)?, writer).await));
    let samples = tokio::select! {
        samples = Box::pin(compacting) => samples?,
        failed = writing => return failed.map(drop),
        failed = watching => return failed,
    };
    if soak::amount(false, true) {
        writeln!(std::io::stdout(), "{} revisions; MiB of disk and memory: {samples:?}", seen.get())?;
        // Steady growth would make the last third half as large again as the second.
        for kind in [0, 1] {
            let [_, middle, last] = [0, 1, 2].map(|third| {
                samples[third * ROUNDS / 3..][..ROUNDS / 3].iter().map(|sample| sample[kind]).sum::<u64>()
            });
            ensure!(last * 100 < middle * 120, "it still grows: {samples:?}");
        }
    }
    let freed = poll("all history to be freed", TIMEOUT, async || {
        let compacted = async {
            let revision = put(&etcd, format!("marker/{}", rand::random::<u64>()), "", 0).await?;
            etcd.call::<_, Empty>(COMPACT, RevisionRequest { revision }).await?;
            cluster.metric(0, "holdfast_config_superseded_versions").await
        };
        match compacted.await {
            Ok(0.0) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    });
    freed.await
}
