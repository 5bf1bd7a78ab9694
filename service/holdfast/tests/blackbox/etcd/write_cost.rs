//! A write counts for what it makes the members do, not for the size of its request.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_api::access::Quota;
use holdfast_etcd_wire::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, Empty, LeaseId, PutRequest, RequestOp, TxnRequest,
    UnlockRequest,
};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Access, AccessMode, Binary, Cluster, GrpcClient, NodeOptions, Security};
use serde_json::json;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::{DELETE, REVOKE, TXN, bytes, client, expect_error, follower, get, grant, put, start};

const TOO_LARGE: &str = "etcdserver: request is too large";

async fn puts(etcd: &GrpcClient, puts: impl Iterator<Item = PutRequest>) -> Result<Empty, Status> {
    let success = puts.map(|put| RequestOp { request_put: Some(put), ..RequestOp::default() }).collect();
    etcd.call(TXN, TxnRequest { success, ..TxnRequest::default() }).await
}

/// Writes the keys `k0` and following again, each with its current value.
async fn copy(etcd: &GrpcClient, keys: usize) -> Result<Empty, Status> {
    let put = |key| PutRequest { key: bytes(format!("k{key}")), ignore_value: true, ..PutRequest::default() };
    puts(etcd, (0..keys).map(put)).await
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn a_small_request_that_would_write_too_much_is_refused() -> Result<()> {
    let cluster = start(3).await?;
    let etcd = client(&cluster, follower(&cluster).await?)?;
    for key in 0..28 {
        put(&etcd, format!("k{key}"), "v".repeat(1_500_000), 0).await?;
    }
    // The read makes the follower apply the puts.
    get(&etcd, "k0").await?;
    expect_error(copy(&etcd, 28).await, Code::InvalidArgument, TOO_LARGE)?;
    copy(&etcd, 15).await?;
    ensure!(get(&etcd, "k0").await?.is_some_and(|kv| kv.version == 2 && kv.value.len() == 1_500_000));
    Ok(())
}

#[tokio::test]
#[ignore = "the long form of etcd::connections::calls_that_use_up_the_memory, and etcd::write_cost::a_small_request: make soak"]
async fn long_keys_cannot_make_one_delete_or_the_end_of_a_lease_too_large() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    let lease = grant(&etcd, 600).await?;
    let put_long = |first: usize, lease| {
        let put = move |key| PutRequest {
            key: bytes(format!("{key:05}{}", "k".repeat(4_000))),
            lease,
            ..PutRequest::default()
        };
        puts(&etcd, (first..first + 128).map(put))
    };
    for first in (0..10_496).step_by(128) {
        put_long(first, if first < 4_096 { lease } else { 0 }).await?;
    }
    expect_error(put_long(90_000, lease).await, Code::ResourceExhausted, "4096")?;
    put_long(0, lease).await?;
    put(&etcd, "m".repeat(300), "", lease).await?;
    put(&etcd, "short", "", lease).await?;

    let all = DeleteRangeRequest { key: bytes("0"), range_end: bytes(":"), prev_kv: false };
    expect_error(etcd.call::<_, Empty>(DELETE, all.clone()).await, Code::InvalidArgument, TOO_LARGE)?;
    etcd.call::<_, Empty>(REVOKE, LeaseId { id: lease }).await?;
    ensure!(etcd.call::<_, DeleteRangeResponse>(DELETE, all).await?.deleted == 6_400);
    Ok(())
}

/// Each account may write 1,000 bytes per second, so a write that is charged in full leaves none for a minute or more.
#[tokio::test]
#[ignore = "slow: make test-all"]
async fn copied_restored_deleted_and_compared_bytes_count_against_the_write_rate() -> Result<()> {
    let security = Security::generate()?;
    let options = NodeOptions::default().with_etcd();
    let cluster =
        Cluster::start_secured(&Binary::locate()?, 1, AccessMode::Enforced, &security, &options).await?;
    cluster.wait_etcd().await?;
    let node = &cluster.nodes()[0];
    let tls = Access::tls(&security, "h2")?;
    let etcd = |token: &str| GrpcClient::new(tls.with_token(token.to_owned()).to(node.etcd_address()));
    let admin = etcd(security.admin_token())?;
    let mut accounts = Vec::new();
    for name in ["copy", "compare", "delete", "rollback", "rollback-prefix", "prune"] {
        let token = cluster.token_with_role(name, "user", Some("default")).await?;
        let account = Some(format!("token:{name}"));
        let write_bytes_per_second = Some(1_000);
        cluster
            .put_record(&Quota { name: name.to_owned(), account, write_bytes_per_second, ..Quota::default() })
            .await?;
        let to_revision = put(&admin, "k0", "v".repeat(1_000_000), 0).await?;
        let long = |key| PutRequest { key: bytes(format!("long/{key:01000}")), ..PutRequest::default() };
        puts(&admin, (0..100).map(long)).await?;
        let user = etcd(&token)?;
        let http = security.http(Some(&token))?;
        let post = async |path: &str, body| {
            let response =
                send(http.post(format!("{}/v1/namespaces/default/{path}", node.api_url())).json(&body))
                    .await?;
            ensure!(response.status == 200, "{name}: {}", response.text());
            Ok(())
        };
        match name {
            "copy" => copy(&user, 1).await.map(drop)?,
            "compare" => {
                let compare = vec![Compare { key: bytes("k0"), target: 3, ..Compare::default() }];
                let request_put = Some(PutRequest { key: bytes("small"), ..PutRequest::default() });
                let failure = vec![RequestOp { request_put, ..RequestOp::default() }];
                user.call::<_, Empty>(TXN, TxnRequest { compare, success: Vec::new(), failure }).await?;
            }
            "delete" => {
                let range =
                    DeleteRangeRequest { key: bytes("long/"), range_end: bytes("long0"), prev_kv: false };
                user.call::<_, Empty>(DELETE, range).await?;
            }
            "prune" => post("batch", json!({ "prefix": "long/", "prune": true })).await?,
            _ => {
                put(&admin, "k0", "", 0).await?;
                let path = if name == "rollback" { "rollback/k0" } else { "prefix/rollback?prefix=k" };
                post(path, json!({ "to_revision": to_revision })).await?;
            }
        }
        accounts.push((name, http));
    }
    let next = accounts.iter().map(async |(name, http)| {
        let response =
            send(http.put(format!("{}/v1/namespaces/default/config/next", node.api_url())).body("1")).await?;
        ensure!(response.status == 429, "after {name}: {} {}", response.status, response.text());
        Ok(())
    });
    futures_util::future::try_join_all(next).await.map(drop)
}

/// Each account may write one byte per second, so its second put uses up its rate for minutes.
#[tokio::test]
async fn an_account_over_its_quota_still_releases_its_lock() -> Result<()> {
    let cluster = super::start_enforced(&[]).await?;
    for name in ["mutex", "lock"] {
        let user = super::tenant(&cluster, &cluster.token_with_role(name, "user", Some("default")).await?)?;
        let lock = format!("{name}/1");
        put(&user, &lock, "", super::grant(&user, 600).await?).await?;
        let account = Some(format!("token:{name}"));
        let quota =
            Quota { name: name.to_owned(), account, write_bytes_per_second: Some(1), ..Quota::default() };
        cluster.put_record(&quota).await?;
        put(&user, "plain", "v".repeat(200), 0).await?;
        let other = timeout(Duration::from_millis(500), put(&user, "plain", "", 0)).await;
        ensure!(other.is_err(), "other writes wait");
        if name == "mutex" {
            // This is all that Go's `Mutex.Unlock` sends.
            user.call::<_, Empty>(
                DELETE,
                DeleteRangeRequest { key: bytes(&lock), ..DeleteRangeRequest::default() },
            )
            .await?;
        } else {
            user.call::<_, Empty>("/v3lockpb.Lock/Unlock", UnlockRequest { key: bytes(&lock) }).await?;
        }
        ensure!(super::get(&user, &lock).await?.is_none(), "{name}");
    }
    Ok(())
}
