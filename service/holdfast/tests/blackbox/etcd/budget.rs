//! What one client can make a node decode, read and hold is limited, and within the limits it waits its turn.

use anyhow::{Result, ensure};
use futures_util::future::{join_all, try_join_all};
use holdfast_etcd_wire::{
    AuthenticateRequest, DeleteRangeRequest, DeleteRangeResponse, Empty, PutRequest, RangeRequest,
    RangeResponse, RequestOp, TxnRequest, TxnResponse,
};
use holdfast_tests::harness::{Access, GrpcClient, PeakMemory, http_builder};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::Code;

use super::{
    DELETE, HTTP2_PREFACE, RANGE, TIMEOUT, TXN, bytes, client, expect_error, get, next, put, range, start,
    start_enforced, tenant, watch, watching,
};

fn ranges(range: RangeRequest, count: usize) -> TxnRequest {
    let op = RequestOp { request_range: Some(range), ..RequestOp::default() };
    TxnRequest { success: vec![op; count], ..TxnRequest::default() }
}

fn nested(txn: TxnRequest, count: usize) -> TxnRequest {
    let op = RequestOp { request_txn: Some(txn), ..RequestOp::default() };
    TxnRequest { success: vec![op; count], ..TxnRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_burst_on_one_connection_is_queued() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    try_join_all((0..4_500).map(|key| put(&etcd, key.to_string(), "v", 0))).await?;
    // Twice the memory for bodies. The calls that wait must not keep the others from receiving theirs.
    let value = vec![b'v'; 1 << 20];
    try_join_all((0..64).map(|key| put(&etcd, format!("large/{key}"), &value, 0))).await?;
    // All the memory for responses.
    let read = try_join_all((0..128).map(|_| async {
        Ok::<_, anyhow::Error>(get(&etcd, "large/0").await?.is_some_and(|kv| kv.value == value))
    }));
    ensure!(read.await?.into_iter().all(|is_equal| is_equal));

    // Results that are larger than an ordinary response arrive whole.
    let all: RangeResponse = etcd.call(RANGE, range("large/", "large0")).await?;
    ensure!(all.kvs.len() == 64 && all.kvs.iter().all(|kv| kv.value == value));
    let url = format!("http://{}/v3/kv/range", cluster.nodes()[0].etcd_address());
    let numbers = http_builder().build()?.post(url).body(r#"{"key": "MA==", "range_end": "Og=="}"#);
    ensure!(numbers.send().await?.json::<Value>().await?["kvs"].as_array().map(Vec::len) == Some(4_500));
    let delete = DeleteRangeRequest { key: bytes("large/"), range_end: bytes("large0"), prev_kv: true };
    ensure!(etcd.call::<_, DeleteRangeResponse>(DELETE, delete).await?.prev_kvs == all.kvs);
    Ok(())
}

#[tokio::test]
async fn a_transaction_has_a_budget_of_operations_and_rows() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    let large: TxnResponse = etcd.call(TXN, nested(nested(ranges(range("a", ""), 24), 32), 32)).await?;
    ensure!(large.responses.len() == 32);
    let too_many = nested(nested(ranges(range("a", ""), 32), 32), 32);
    expect_error(etcd.call::<_, Empty>(TXN, too_many).await, Code::InvalidArgument, "too many operations")?;
    let url = format!("http://{}/v3/kv/range", cluster.nodes()[0].etcd_address());
    let padded = format!(r#"{{"key": "YQ==", "unknown": [{}0]}}"#, r#"{"a":0},"#.repeat(300_000));
    let refused = http_builder().build()?.post(url).body(padded).send().await?.text().await?;
    ensure!(refused.contains("request is too large"), "{refused}");

    try_join_all((0..300).map(|key| put(&etcd, format!("k/{key}"), "v", 0))).await?;
    let count = RangeRequest { count_only: true, ..range("k/", "k0") };
    let counted: TxnResponse = etcd.call(TXN, ranges(count.clone(), 128)).await?;
    ensure!(
        counted.responses.iter().all(|op| op.response_range.as_ref().is_some_and(|found| found.count == 300))
    );
    let scans = etcd.call::<_, Empty>(TXN, nested(ranges(count, 64), 64)).await;
    expect_error(scans, Code::ResourceExhausted, "can examine at most 1038400 rows")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn unread_responses_take_no_more_than_their_accounts_share() -> Result<()> {
    let cluster = start_enforced(&[]).await?;
    let value = vec![b'v'; 1 << 20];
    let mut tokens = Vec::new();
    for name in ["reads", "watches", "writes"] {
        tokens.push(cluster.token_with_role(name, "user", Some("default")).await?);
    }
    let [reads, watches, writes] = [0, 1, 2].map(|account| tenant(&cluster, &tokens[account]));
    let reads = reads?;
    let watches = watches?;
    let writes = writes?;
    let admin = tenant(&cluster, cluster.security().admin_token())?;
    let memory = PeakMemory::watch(&cluster);
    let before = memory.mib();
    let _unread = try_join_all((0..300).map(|_| watch(&watches, watching("large", "", 0)))).await?;
    put(&admin, "large", &value, 0).await?;
    let reading = join_all((0..300).map(|_| reads.stream::<_, Empty>(TXN, ranges(range("large", ""), 1))));
    let mut write = ranges(range("large", ""), 1);
    let request_put = Some(PutRequest { key: bytes("small"), ..PutRequest::default() });
    write.success.push(RequestOp { request_put, ..RequestOp::default() });
    let writing = join_all((0..300).map(|_| writes.stream::<_, Empty>(TXN, write.clone())));
    // The calls that wait for memory end when the node closes their connection.
    let (read, written, other) = tokio::join!(reading, writing, get(&admin, "large"));
    ensure!(other?.is_some_and(|kv| kv.value == value));
    ensure!(read.iter().any(Result::is_err) && written.iter().any(Result::is_err), "all responses were made");
    // Of 900 MiB, three accounts may hold 270. With the connections' buffers, that stays within the node's budget.
    ensure!(memory.mib() < before + 384, "{before} to {} MiB", memory.mib());
    // Each account has its memory back, although its first client still reads nothing.
    for token in &tokens {
        ensure!(get(&tenant(&cluster, token)?, "large").await?.is_some_and(|kv| kv.value == value));
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_connection_without_a_credential_has_few_calls_and_little_time() -> Result<()> {
    let cluster = start_enforced(&[]).await?;
    let server = Access::tls(cluster.security(), "h2")?.to(cluster.nodes()[0].etcd_address());
    let mut idle = server.connect().await?.into_inner();
    idle.write_all(HTTP2_PREFACE).await?;
    idle.flush().await?;
    let admin = tenant(&cluster, cluster.security().admin_token())?;
    let mut stream = watch(&admin, watching("a", "", 0)).await?;

    let anonymous = GrpcClient::new(server)?;
    let login = AuthenticateRequest { name: String::new(), password: "wrong".to_owned() };
    let logins =
        (0..1_000).map(|_| anonymous.call::<_, Empty>("/etcdserverpb.Auth/Authenticate", login.clone()));
    let results = join_all(logins).await;
    let checked = results
        .iter()
        .filter(|result| result.as_ref().is_err_and(|error| error.code() == Code::InvalidArgument));
    ensure!(checked.count() < 1_000, "the connection was never closed");

    // The node does not end TLS properly.
    let _ = tokio::time::timeout(TIMEOUT / 2, idle.read_to_end(&mut Vec::new())).await?;
    put(&admin, "a", "1", 0).await?;
    ensure!(next(&mut stream).await?.events.len() == 1);
    Ok(())
}
