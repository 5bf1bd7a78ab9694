//! Cases outside the differential test: limits, expiry, locks, elections and cluster levels.

use anyhow::{Context, Result, ensure};
use holdfast_etcd_wire::{
    CampaignRequest, CampaignResponse, DeleteRangeRequest, DeleteRangeResponse, Empty, HeaderResponse,
    LeaderRequest, LeaderResponse, LeaseId, LeaseResponse, LockResponse, ProclaimRequest, PutRequest,
    RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse, UnlockRequest, WatchCreateRequest,
};
use holdfast_tests::harness::{GrpcClient, NodeOptions, Polled, Shell, poll, soak};
use tonic::Code;

use super::{
    DELETE, KEEP_ALIVE, LOCK, PUT, RANGE, REVOKE, TIMEOUT, TXN, WATCH, bytes, client, create, expect_error,
    follower, get, grant, next, progress_request, put, range, revision, start, watch, watching,
};

fn put_op(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> RequestOp {
    let request_put = Some(PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() });
    RequestOp { request_put, ..RequestOp::default() }
}

fn nested(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
    RequestOp {
        request_txn: Some(TxnRequest { compare: Vec::new(), success, failure }),
        ..RequestOp::default()
    }
}

async fn txn(client: &GrpcClient, success: Vec<RequestOp>) -> Result<TxnResponse, tonic::Status> {
    client.call(TXN, TxnRequest { success, ..TxnRequest::default() }).await
}

async fn count(client: &GrpcClient, key: &str, end: &str) -> Result<i64> {
    Ok(client
        .call::<_, RangeResponse>(RANGE, RangeRequest { count_only: true, ..range(key, end) })
        .await?
        .count)
}

async fn wait_count(client: &GrpcClient, prefix: &str, expected: i64) -> Result<()> {
    poll(&format!("{expected} keys under {prefix}/"), TIMEOUT, async || {
        match count(client, &format!("{prefix}/"), &format!("{prefix}0")).await {
            Ok(count) if count == expected => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await
}

#[tokio::test]
async fn a_malformed_oversized_or_unsupported_call_changes_nothing() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    put(&etcd, "k".repeat(4_096), "v".repeat(1_500_000), 0).await?;
    let before = put(&etcd, "a", "", 0).await?;
    let invalid = Code::InvalidArgument;
    expect_error(put(&etcd, "k".repeat(4_097), "", 0).await, invalid, "etcdserver: request is too large")?;
    expect_error(
        put(&etcd, "k", "v".repeat(1_536 << 10), 0).await,
        invalid,
        "etcdserver: request is too large",
    )?;
    expect_error(
        put(&etcd, "k", "v".repeat(2 << 20), 0).await,
        Code::ResourceExhausted,
        "limit of 2097152 bytes",
    )?;
    let many = |count: usize| (0..count).map(|key| put_op(key.to_string(), "")).collect::<Vec<_>>();
    for ops in [many(129), vec![nested(many(128), Vec::new())]] {
        expect_error(txn(&etcd, ops).await, invalid, "etcdserver: too many operations in txn request")?;
    }
    let request_delete_range =
        Some(DeleteRangeRequest { key: bytes("a"), range_end: bytes("\0"), prev_kv: false });
    let delete = RequestOp { request_delete_range, ..RequestOp::default() };
    for other in [
        put_op("k", ""),
        delete.clone(),
        nested(Vec::new(), vec![put_op("k", "")]),
        nested(vec![delete], Vec::new()),
    ] {
        for ops in [vec![put_op("k", ""), other.clone()], vec![other, put_op("k", "")]] {
            expect_error(txn(&etcd, ops).await, invalid, "etcdserver: duplicate key given in txn request")?;
        }
    }
    expect_error(txn(&etcd, vec![RequestOp::default()]).await, invalid, "etcdserver: key not found")?;
    let unsorted = RangeRequest { sort_order: 3, ..range("a", "") };
    expect_error(etcd.call::<_, Empty>(RANGE, unsorted).await, invalid, "etcdserver: invalid sort option")?;
    // Its first field is a number, where a put has bytes.
    expect_error(
        etcd.call::<_, Empty>(PUT, LeaseId { id: 1 }).await,
        Code::Internal,
        "cannot decode the request",
    )?;
    for (path, instead) in [
        ("/etcdserverpb.Cluster/MemberAdd", "holdfast cluster"),
        ("/etcdserverpb.Auth/UserAdd", "holdfast access"),
        ("/other.Service/Method", "not a method of etcd"),
    ] {
        expect_error(etcd.call::<_, Empty>(path, Empty {}).await, Code::Unimplemented, instead)?;
    }
    ensure!(put(&etcd, "a", "", 0).await? == before + 1, "a rejected call took a revision");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_lease_lives_by_its_keepalives_and_takes_its_keys_along() -> Result<()> {
    let cluster = start(3).await?;
    let etcd = client(&cluster, follower(&cluster).await?)?;
    let kept = grant(&etcd, 5).await?;
    let dropped = grant(&etcd, 6).await?;
    let from = put(&etcd, "l/1", "", dropped).await?;
    put(&etcd, "l/2", "", dropped).await?;
    put(&etcd, "l/3", "", kept).await?;
    let mut events =
        watch(&etcd, WatchCreateRequest { filters: vec![0], ..watching("l/", "l0", from) }).await?;
    let mut idle =
        watch(&etcd, WatchCreateRequest { progress_notify: true, ..watching("idle", "", 0) }).await?;
    let mut keepalives = etcd.stream::<_, LeaseResponse>(KEEP_ALIVE, LeaseId { id: kept }).await?;
    let expired = loop {
        ensure!(keepalives.next().await?.ttl == 5);
        keepalives.send(LeaseId { id: kept });
        if let Ok(response) = tokio::time::timeout(TIMEOUT / 200, events.next()).await {
            break response?.events;
        }
    };
    let keys: Vec<_> = expired.iter().filter_map(|event| event.kv.as_ref()).collect();
    ensure!(
        matches!(keys[..], [a, b] if a.key == "l/1" && b.key == "l/2" && a.mod_revision == b.mod_revision),
        "{keys:?}"
    );
    keepalives.send(LeaseId { id: dropped });
    ensure!([keepalives.next().await?.ttl, keepalives.next().await?.ttl] == [5, 0]);
    ensure!(get(&etcd, "l/3").await?.is_some_and(|kv| kv.lease == kept));
    let progress = next(&mut idle).await?;
    ensure!(progress.events.is_empty() && from + 2 <= revision(progress.header.as_ref()), "{progress:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_follower_is_never_behind_a_put_that_it_acknowledged() -> Result<()> {
    let mut cluster = start(3).await?;
    let node = follower(&cluster).await?;
    let etcd = client(&cluster, node)?;
    let stale = RangeRequest { serializable: true, ..range("a", "") };
    let mut idle = watch(&etcd, watching("idle", "", 0)).await?;
    for round in 0..120 {
        // The leader holds the commit index back only while writes follow each other closely.
        put(&etcd, "a", "", 0).await?;
        let written = put(&etcd, "a", "", 0).await?;
        let header = match round % 3 {
            0 => etcd.call::<_, RangeResponse>(RANGE, stale.clone()).await?.header,
            1 => next(&mut etcd.stream(WATCH, create(watching("a", "", 0))).await?).await?.header,
            _ => {
                idle.send(progress_request());
                next(&mut idle).await?.header
            }
        };
        ensure!(written <= revision(header.as_ref()), "round {round}: {header:?} after revision {written}");
    }

    // Without a quorum, a node reads what it has. After a restart, it cannot know what it had acknowledged.
    for other in [1, 2] {
        cluster.node_mut((node + other) % 3).kill()?;
    }
    ensure!(etcd.call::<_, RangeResponse>(RANGE, stale.clone()).await?.kvs[0].version == 240);
    cluster.node_mut(node).restart()?;
    poll("an error of the restarted node", TIMEOUT, async || {
        match etcd.call::<_, RangeResponse>(RANGE, stale.clone()).await {
            Err(error) if !error.message().starts_with("etcdserver: ") => Polled::NotYet(error.to_string()),
            result => Polled::Ready(expect_error(result, Code::Unavailable, "etcdserver: ")),
        }
    })
    .await?
}

#[tokio::test]
async fn a_lock_is_granted_in_order_and_a_cancelled_wait_leaves_the_queue() -> Result<()> {
    let cluster = start(3).await?;
    let etcd = client(&cluster, 0)?;
    let mut waits = Vec::new();
    let mut leases = Vec::new();
    for position in 0..5 {
        let node = client(&cluster, position % 3)?;
        let lease = grant(&etcd, 600).await?;
        let request = CampaignRequest { name: bytes("m"), lease, ..CampaignRequest::default() };
        waits.push(tokio::spawn(async move { node.call::<_, LockResponse>(LOCK, request).await }));
        leases.push(lease);
        wait_count(&etcd, "m", i64::try_from(position)? + 1).await?;
    }
    let [first, cancelled, revoked, second, third] = <[_; 5]>::try_from(waits).ok().context("five waits")?;
    let key = first.await??.key;
    ensure!(key == format!("m/{:x}", leases[0]));
    cancelled.abort();
    wait_count(&etcd, "m", 4).await?;
    etcd.call::<_, HeaderResponse>(REVOKE, LeaseId { id: leases[2] }).await?;
    ensure!(!second.is_finished());
    etcd.call::<_, HeaderResponse>("/v3lockpb.Lock/Unlock", UnlockRequest { key }).await?;
    expect_error(revoked.await?, Code::Unknown, "mutex: session is expired")?;
    second.await??;
    ensure!(!third.is_finished());
    etcd.call::<_, HeaderResponse>(REVOKE, LeaseId { id: leases[3] }).await?;
    third.await??;
    let unknown = CampaignRequest { name: bytes("m"), lease: 7, ..CampaignRequest::default() };
    expect_error(
        etcd.call::<_, Empty>(LOCK, unknown).await,
        Code::Unknown,
        "etcdserver: requested lease not found",
    )
}

#[tokio::test]
async fn an_observer_sees_each_leader_and_value_until_its_node_stops() -> Result<()> {
    const CAMPAIGN: &str = "/v3electionpb.Election/Campaign";
    const PROCLAIM: &str = "/v3electionpb.Election/Proclaim";
    let mut cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    let name = LeaderRequest { name: bytes("e") };
    expect_error(
        etcd.call::<_, Empty>("/v3electionpb.Election/Leader", name.clone()).await,
        Code::Unknown,
        "election: no leader",
    )?;
    let mut observer = etcd.stream::<_, LeaderResponse>("/v3electionpb.Election/Observe", name).await?;
    let campaign = |value| {
        etcd.call::<_, CampaignResponse>(
            CAMPAIGN,
            CampaignRequest { name: bytes("e"), lease: 0, value: bytes(value) },
        )
    };
    let proclaim = ProclaimRequest { leader: campaign("one").await?.leader, value: bytes("two") };
    let resign = async {
        wait_count(&etcd, "e", 2).await?;
        etcd.call::<_, Empty>(PROCLAIM, proclaim.clone()).await?;
        Ok::<_, anyhow::Error>(
            etcd.call::<_, Empty>("/v3electionpb.Election/Resign", proclaim.clone()).await?,
        )
    };
    let (elected, resigned) = tokio::join!(campaign("three"), resign);
    elected?;
    resigned?;
    expect_error(etcd.call::<_, Empty>(PROCLAIM, proclaim).await, Code::Unknown, "election: not leader")?;
    for value in ["one", "two", "three"] {
        ensure!(observer.next().await?.kv.is_some_and(|kv| kv.value == value), "no {value}");
    }
    ensure!(cluster.node_mut(0).stop().await?.success());
    let ended = observer.next().await.err().context("the stream went on")?;
    ensure!(ended.to_string().contains("etcdserver: server stopped"), "{ended:#}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_large_delete_reaches_every_watch_whole_and_costs_no_session() -> Result<()> {
    let cluster = start(3).await?;
    let keys = soak::amount(6_400, 99_968);
    let etcd = client(&cluster, follower(&cluster).await?)?;
    for first in (0..keys).step_by(128) {
        txn(&etcd, (first..first + 128).map(|key| put_op(format!("big/{key:06}"), [b'v'; 200])).collect())
            .await?;
    }
    let page: RangeResponse = etcd.call(RANGE, RangeRequest { limit: 500, ..range("big/", "big0") }).await?;
    ensure!((page.kvs.len(), page.more, page.count) == (500, true, keys));
    let fragmented = WatchCreateRequest { fragment: true, prev_kv: true, ..watching("big/", "big0", 0) };
    let mut stream = watch(&etcd, fragmented).await?;
    let rest = holdfast_api::client::Client::new(cluster.endpoints())?;
    let session = grant(&etcd, 5).await?;
    let from = revision(page.header.as_ref()) + 1;
    let delete = DeleteRangeRequest { key: bytes("big/"), range_end: bytes("big0"), prev_kv: false };
    let mut keepalives = etcd.stream::<_, LeaseResponse>(KEEP_ALIVE, LeaseId { id: session }).await?;
    let renewing = async {
        while keepalives.next().await?.ttl > 0 {
            tokio::time::sleep(TIMEOUT / 200).await;
            keepalives.send(LeaseId { id: session });
        }
        anyhow::bail!("the lease expired")
    };
    let deleting = async {
        ensure!(etcd.call::<_, DeleteRangeResponse>(DELETE, delete).await?.deleted == keys);
        let mut events = 0;
        let mut fragments = Vec::new();
        while fragments.last() != Some(&false) {
            let response = next(&mut stream).await?;
            events += response.events.iter().filter(|event| event.prev_kv.is_some()).count();
            fragments.push(response.fragment);
        }
        ensure!(i64::try_from(events)? == keys && fragments.len() > 1, "{events} events in {fragments:?}");
        let earlier = RangeRequest { revision: from - 1, limit: 500, ..range("big/", "big0") };
        let again: RangeResponse = etcd.call(RANGE, earlier).await?;
        ensure!(again.kvs == page.kvs && again.count == keys);
        let query = holdfast_api::query::WatchQuery {
            from_revision: Some(from.cast_unsigned()),
            ..Default::default()
        };
        let mut watch = rest.watch_config("default", &query);
        loop {
            if let holdfast_api::client::WatchItem::Change(event) = watch.next().await? {
                ensure!(i64::try_from(event.changes.len())? == keys);
                return Ok(());
            }
        }
    };
    tokio::select! {
        ended = renewing => ended,
        done = deleting => done,
    }
}

#[tokio::test]
async fn the_newest_revision_can_be_watched_after_retention_has_dropped_everything() -> Result<()> {
    let args = ["--compaction-period-ms", "100", "--found-history-ms", "1"].map(str::to_owned).to_vec();
    let cluster =
        holdfast_tests::harness::Cluster::start_with(1, &NodeOptions { args, env: Vec::new() }.with_etcd())
            .await?;
    cluster.wait_etcd().await?;
    let etcd = client(&cluster, 0)?;
    let first = put(&etcd, "a", "", 0).await?;
    etcd.call::<_, Empty>(DELETE, DeleteRangeRequest { key: bytes("a"), ..DeleteRangeRequest::default() })
        .await?;
    let compacted = poll("the compaction", TIMEOUT, async || {
        match etcd.call::<_, Empty>(RANGE, RangeRequest { revision: first, ..range("a", "") }).await {
            Err(error) if error.code() == Code::OutOfRange => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    });
    compacted.await?;
    let newest = revision(etcd.call::<_, RangeResponse>(RANGE, range("a", "")).await?.header.as_ref());
    let too_old = next(&mut watch(&etcd, watching("a", "", newest - 1)).await?).await?;
    ensure!(too_old.canceled && too_old.compact_revision == newest, "{too_old:?}");
    let mut stream = watch(&etcd, watching("a", "", newest)).await?;
    stream.send(progress_request());
    let progress = next(&mut stream).await?;
    ensure!((progress.watch_id, revision(progress.header.as_ref())) == (-1, newest), "{progress:?}");
    let written = put(&etcd, "a", "", 0).await?;
    ensure!(revision(next(&mut stream).await?.header.as_ref()) == written);
    Ok(())
}

#[tokio::test]
async fn the_api_starts_once_its_namespace_exists() -> Result<()> {
    let args = vec!["--etcd-namespace".to_owned(), "apps".to_owned()];
    let cluster =
        holdfast_tests::harness::Cluster::start_with(1, &NodeOptions { args, env: Vec::new() }.with_etcd())
            .await?;
    let etcd = client(&cluster, 0)?;
    let capable = poll("the API", TIMEOUT, async || match put(&etcd, "a", "1", 0).await {
        Err(error) if error.message().contains("--etcd-namespace does not exist") => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    });
    capable.await?;
    let shell = Shell::at(&cluster.endpoints())?;
    shell.text(&["config", "put", "b", "other namespace"])?;
    shell.text(&["namespace", "create", "apps"])?;
    put(&etcd, "a", "1", 0).await?;
    ensure!(
        shell.text(&["config", "get", "a", "-n", "apps"])? == "1" && count(&etcd, "\0", "\0").await? == 1
    );
    Ok(())
}
