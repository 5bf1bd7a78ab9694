//! Ordinary workloads of one account, which no limit should slow down. Each is a fixed amount of work.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use holdfast_etcd_wire::{RangeRequest, RangeResponse};
use holdfast_tests::harness::{Access, GrpcClient};
use serde_json::json;

use crate::figures::{Figure, Measurement};
use crate::holdfast::HoldfastCluster;
use crate::holdfast_client::HoldfastClient;
use crate::scenario::{key, load};
use crate::system::{NODES, System};

/// The delay of `distant` in each direction.
pub(crate) const NETWORK_DELAY: Duration = Duration::from_millis(20);
const DISTANT_CLIENTS: usize = 16;

async fn timed<T>(system: &System, case: &str, work: impl Future<Output = Result<T>>) -> Result<Measurement> {
    let began = Instant::now();
    work.await.with_context(|| case.to_owned())?;
    let figures = vec![(Figure::Seconds, began.elapsed().as_secs_f64())];
    Ok(Measurement {
        case: case.to_owned(),
        system: system.kind(),
        figures,
        succeeded: 1,
        failed: 0,
        first_failure: None,
    })
}

/// Lists 20,000 keys in 60 ranges of different sizes, as kube-apiserver does at its start.
async fn lists(client: &GrpcClient) -> Result<()> {
    let bound = |list: usize| key(20_000 * list.pow(3) / 60_usize.pow(3)).into();
    let listing = (0..60).map(async |list| {
        let mut request = RangeRequest {
            key: bound(list),
            range_end: bound(list + 1),
            limit: 500,
            ..RangeRequest::default()
        };
        let mut keys = 0;
        loop {
            let page: RangeResponse = client.call("/etcdserverpb.KV/Range", request.clone()).await?;
            keys += page.kvs.len();
            let Some(last) = page.kvs.last().filter(|_| page.more) else { return anyhow::Ok(keys) };
            request.key = [&last.key[..], b"\0"].concat().into();
        }
    });
    ensure!(try_join_all(listing).await?.iter().sum::<usize>() == 20_000, "keys are missing");
    Ok(())
}

async fn export(holdfast: &HoldfastCluster, token: &str) -> Result<()> {
    let mut command = Command::new(holdfast.binary.path());
    command.args(["config", "export", "bench/"]).env_clear().stdout(Stdio::null());
    command.env("HOLDFAST_ENDPOINT", &holdfast.cluster.endpoints()[0]).env("HOLDFAST_TOKEN", token);
    command.env("HOLDFAST_CA_FILE", holdfast.cluster.security().ca_file());
    let output = tokio::task::spawn_blocking(move || command.output()).await??;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Measures large reads on one node, alone and beside a tenant that reads one key a second.
pub(super) async fn reads(system: &System) -> Result<Vec<Measurement>> {
    let System::Holdfast(holdfast) = system else { bail!("only Holdfast has tenants") };
    load(system, 30_000, 4).await?;
    holdfast.cluster.wait_etcd().await?;
    let token = holdfast.access.token.as_deref().context("the tenant has no token")?;
    let access = Access::tls(holdfast.cluster.security(), "h2")?.with_token(token.to_owned());
    let etcd = GrpcClient::new(access.to(holdfast.cluster.nodes()[0].etcd_address()))?;
    lists(&etcd).await?;
    let alone = timed(system, "60 lists of 20,000 keys", lists(&etcd)).await?;

    let mut other = HoldfastClient::new(holdfast.add_tenant("other").await?.to(system.address(0)))?;
    let reading = async {
        loop {
            other.get(&key(0)).await?;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let pod = async |_| {
        let mut client = HoldfastClient::new(holdfast.access.to(system.address(0)))?;
        loop {
            match client.list("bench/&values=true&limit=500").await {
                // As the clients do.
                Err(error) if error.to_string().contains("returned 429") => {
                    tokio::time::sleep(Duration::from_millis(500)).await
                }
                listed => return listed,
            }
        }
    };
    let beside = async {
        Ok(vec![
            alone,
            timed(system, "60 lists beside a reader", lists(&etcd)).await?,
            timed(system, "200 pods load 500 keys beside a reader", try_join_all((0..200).map(pod))).await?,
            timed(system, "export of 30,000 keys beside a reader", export(holdfast, token)).await?,
        ])
    };
    tokio::select! {
        failed = reading => failed,
        runs = Box::pin(beside) => runs,
    }
}

/// Measures requests that should share their round trips between distant nodes.
pub(super) async fn distant(system: &System) -> Result<Vec<Measurement>> {
    let System::Holdfast(holdfast) = system else { bail!("only Holdfast has tenants") };
    load(system, 4, 1).await?;
    let leader = system.leader().await?;
    let connect = async |number: usize| {
        let mut client = HoldfastClient::new(holdfast.access.to(system.address((leader + number) % NODES)))?;
        let session = client.open_session(600).await?;
        for part in 0..4 {
            let put = |key| json!({ "put": { "key": format!("{session}/{part}/{key}"), "value": "1", "session": session } });
            client.transact((0..65).map(put).collect()).await?;
        }
        anyhow::Ok((client, session))
    };
    let mut clients = try_join_all((0..NODES * DISTANT_CLIENTS).map(connect)).await?;
    let transactions = clients.iter_mut().map(async |(client, session)| {
        for _ in 0..20 {
            let gets = (0..4).map(|number| json!({ "get": { "key": key(number) } }));
            client
                .transact(gets.chain([json!({ "put": { "key": session, "value": "1" } })]).collect())
                .await?;
        }
        anyhow::Ok(())
    });
    let first = timed(system, "960 transactions of four gets and a put", try_join_all(transactions)).await?;
    let keepalives = clients.iter_mut().map(async |(client, session)| {
        for _ in 0..20 {
            client.keep_alive(session).await?;
        }
        anyhow::Ok(())
    });
    Ok(vec![
        first,
        timed(system, "960 keepalives of sessions with 260 keys", try_join_all(keepalives)).await?,
    ])
}
