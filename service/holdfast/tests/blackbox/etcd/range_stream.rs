//! `RangeStream` returns a range of one revision, in pages and in bounded memory.

use anyhow::{Context as _, Result, ensure};
use holdfast_etcd_wire::{
    DeleteRangeRequest, Empty, RangeRequest, RangeResponse, RangeStreamResponse, RevisionRequest,
};
use holdfast_tests::harness::{GrpcClient, GrpcStream, PeakMemory};

use super::snapshots::load;
use super::{COMPACT, DELETE, RANGE, client, follower, put, range, start};

type Pages = GrpcStream<RangeRequest, RangeStreamResponse>;

pub(super) async fn open(client: &GrpcClient, request: RangeRequest) -> Result<Pages, tonic::Status> {
    client.download("/etcdserverpb.KV/RangeStream", request).await
}

/// Returns the rest of a stream as one response, and the number of its pages.
pub(super) async fn merge(mut pages: Pages) -> Result<(RangeResponse, usize)> {
    let mut kvs = Vec::new();
    for count in 1.. {
        let mut page = pages.next().await?.range_response.context("a page")?;
        kvs.append(&mut page.kvs);
        if page.header.is_some() {
            return Ok((RangeResponse { kvs, ..page }, count));
        }
        ensure!(page == RangeResponse::default(), "only the last page has a count");
    }
    unreachable!()
}

fn everything() -> RangeRequest {
    range("\0", "\0")
}

#[tokio::test]
async fn its_pages_add_up_to_the_range() -> Result<()> {
    let cluster = start(2).await?;
    let etcd = client(&cluster, follower(&cluster).await?)?;
    load(&etcd, 2_500).await?;
    let earlier = put(&etcd, "/registry/pods/8", vec![1; 1_400_000], 0).await?;
    let delete = DeleteRangeRequest {
        key: "/registry/pods/1".into(),
        range_end: "/registry/pods/a".into(),
        prev_kv: false,
    };
    etcd.call::<_, Empty>(DELETE, delete).await?;
    for revision in [0, earlier] {
        for (limit, keys_only, count_only) in [
            (0, false, false),
            (1_000, false, false),
            (1_001, true, false),
            (9_000, true, false),
            (5, false, true),
        ] {
            let request = RangeRequest { limit, revision, keys_only, count_only, ..everything() };
            let (streamed, pages) = merge(open(&etcd, request.clone()).await?).await?;
            ensure!(streamed == etcd.call(RANGE, request.clone()).await?, "{request:?}");
            ensure!(streamed.kvs.len() <= 1_000 * pages);
        }
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_paused_client_keeps_its_revision_and_costs_few_pages() -> Result<()> {
    let mut cluster = start(1).await?;
    for number in 100..400 {
        put(&client(&cluster, 0)?, number.to_string(), vec![7; 1 << 20], 0).await?;
    }
    cluster.node_mut(0).stop().await?;
    cluster.node_mut(0).start()?;
    cluster.wait_etcd().await?;
    let etcd = client(&cluster, 0)?;
    let memory = PeakMemory::watch(&cluster);
    let before = memory.mib();

    let paused = open(&client(&cluster, 0)?, everything()).await?;
    let compacted = open(&client(&cluster, 0)?, everything()).await?;
    let revision = put(&etcd, "399", "changed", 0).await?;
    let (all, _) = merge(paused).await?;
    ensure!(all.count == 300 && all.kvs.iter().all(|kv| kv.value.len() == 1 << 20));
    ensure!(all.header.context("a header")?.revision < revision);
    ensure!(memory.mib() < before + 150, "{before} to {} MiB", memory.mib());

    etcd.call::<_, Empty>(COMPACT, RevisionRequest { revision }).await?;
    let error = merge(compacted).await.err().context("a compacted revision was read")?;
    ensure!(error.to_string().contains("has been compacted"), "{error:#}");
    Ok(())
}
