//! Calls of the etcd API whose cost must follow their result, whatever else the store has.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_etcd_wire::{
    CompactionRequest, DeleteRangeRequest, Empty, PutRequest, PutResponse, RangeRequest, RangeResponse,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use holdfast_tests::harness::GrpcClient;

use super::{key, load, value};
use crate::figures::{Figure, Measurement, count};
use crate::system::{NODES, System};

const KEYS: usize = 50_000;
const CLIENTS: usize = 4;
/// The servers are idle if they use less than this share of a core for this long.
const IDLE_SHARE: f64 = 0.08;
const IDLE_PERIOD: Duration = Duration::from_millis(1_500);
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

fn cpu_seconds(system: &System) -> Result<f64> {
    Ok(system.servers_cpu_seconds()?.iter().sum())
}

/// Waits for the flushes and compactions of earlier writes, which are no cost of the next calls.
async fn wait_until_idle(system: &System) -> Result<()> {
    let began = Instant::now();
    while began.elapsed() < IDLE_TIMEOUT {
        let before = cpu_seconds(system)?;
        tokio::time::sleep(IDLE_PERIOD).await;
        if cpu_seconds(system)? - before < IDLE_SHARE * IDLE_PERIOD.as_secs_f64() {
            break;
        }
    }
    Ok(())
}

/// Measures the servers' CPU for `calls` calls, of which each run of `work` makes `calls_per_run`.
async fn cost(
    system: &System,
    case: &str,
    [calls, calls_per_run]: [usize; 2],
    work: impl AsyncFn(&GrpcClient, usize) -> Result<()>,
) -> Result<Measurement> {
    wait_until_idle(system).await?;
    let before = cpu_seconds(system)?;
    let leader = system.leader().await?;
    let run = async |first: usize| {
        let client = GrpcClient::plain(system.address((leader + first) % NODES))?;
        for number in (first..calls / calls_per_run).step_by(CLIENTS) {
            work(&client, number).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..CLIENTS).map(run)).await.with_context(|| case.to_owned())?;
    let figures = vec![(Figure::ServersCpuPerThousand, (cpu_seconds(system)? - before) * 1e3 / count(calls))];
    Ok(Measurement {
        case: case.to_owned(),
        system: system.kind(),
        figures,
        succeeded: calls,
        failed: 0,
        first_failure: None,
    })
}

async fn put(client: &GrpcClient, key: String) -> Result<i64> {
    let request = PutRequest { key: key.into(), value: value().into(), ..PutRequest::default() };
    Ok(client
        .call::<_, PutResponse>("/etcdserverpb.KV/Put", request)
        .await?
        .header
        .context("no header")?
        .revision)
}

async fn delete(client: &GrpcClient, key: String, end: &'static str) -> Result<()> {
    let request = DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false };
    Ok(client.call::<_, Empty>("/etcdserverpb.KV/DeleteRange", request).await.map(drop)?)
}

/// Reads a range with at least `keys` keys, up to 500 of them.
async fn range(
    client: &GrpcClient,
    [key, end]: [String; 2],
    revision: i64,
    keys: usize,
) -> Result<RangeResponse> {
    let request = RangeRequest {
        key: key.into(),
        range_end: end.into(),
        revision,
        limit: 500,
        ..RangeRequest::default()
    };
    let found: RangeResponse = client.call("/etcdserverpb.KV/Range", request).await?;
    ensure!(keys <= found.kvs.len(), "{} keys instead of {keys}", found.kvs.len());
    Ok(found)
}

pub(super) async fn measure(system: &System) -> Result<Vec<Measurement>> {
    let client = GrpcClient::plain(system.address(0))?;
    let mut writer = system.client(0)?;
    load(system, KEYS, 4).await?;
    let old = put(&client, "marker".to_owned()).await?;
    load(system, KEYS, 4).await?;
    // As in Kubernetes, all pages are read at one revision, and the store moves on.
    let list = async |client: &GrpcClient, _| {
        let revision = put(client, key(0)).await?;
        put(client, key(KEYS - 1)).await?;
        for first in (0..KEYS).step_by(500) {
            let page = range(client, [key(first), key(KEYS)], revision, 500).await?;
            ensure!(usize::try_from(page.count)? == KEYS - first, "a count of {}", page.count);
        }
        Ok(())
    };
    let pages = cost(system, "page of 500 of 50,000 keys", [800, KEYS / 500], list).await?;
    let read = async |client: &GrpcClient, number| {
        let first = number * 7_919 % (KEYS - 20);
        range(client, [key(first), key(first + 20)], old, 20).await.map(drop)
    };
    let earlier = cost(system, "20 keys, 50,000 changes ago", [6_000, 1], read).await?;

    let jobs =
        |numbers: std::ops::Range<usize>| numbers.map(|number| format!("jobs/{number}")).collect::<Vec<_>>();
    for first in (0..20_000).step_by(100) {
        writer.put_all(&jobs(first..first + 100)).await?;
        delete(&client, "jobs/".to_owned(), "jobs0").await?;
    }
    writer.put_all(&jobs(0..20)).await?;
    // etcd is at its best after this.
    let revision = put(&client, "marker".to_owned()).await?;
    client
        .call::<_, Empty>("/etcdserverpb.KV/Compact", CompactionRequest { revision, physical: true })
        .await?;
    let list = async |client: &GrpcClient, number| {
        put(client, format!("jobs/new-{number}")).await?;
        for _ in 0..20 {
            range(client, ["jobs/", "jobs0"].map(str::to_owned), 0, 21).await?;
        }
        delete(client, format!("jobs/new-{number}"), "").await
    };
    let churned = cost(system, "list of 20 keys where 20,000 came and went", [8_000, 20], list).await?;

    let watch = async |number: usize| {
        let create = |id| {
            let [key, range_end] = ["/", "0"].map(|end| format!("other/{number}/{id}{end}").into());
            WatchRequest {
                create_request: Some(WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() }),
                ..WatchRequest::default()
            }
        };
        let mut stream = GrpcClient::plain(system.address(number % NODES))?
            .stream::<_, WatchResponse>("/etcdserverpb.Watch/Watch", create(0))
            .await?;
        (1..50).for_each(|id| stream.send(create(id)));
        for _ in 0..50 {
            ensure!(!stream.next().await?.canceled, "a watcher was refused");
        }
        Ok(stream)
    };
    let write = async |client: &GrpcClient, number| put(client, key(number)).await.map(drop);
    let alone = cost(system, "put without watchers", [6_000, 1], &write).await?;
    let _watchers = try_join_all((0..100).map(watch)).await?;
    Ok(vec![
        pages,
        earlier,
        churned,
        alone,
        cost(system, "put beside 5,000 unrelated watchers", [6_000, 1], &write).await?,
    ])
}
