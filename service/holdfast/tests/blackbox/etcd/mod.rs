//! The etcd API: compared with etcd itself, under faults, and with real clients.

mod access;
mod budget;
mod calls;
mod churn;
mod clients;
mod connections;
mod differential;
mod erasing;
mod faults;
mod gateway;
mod generator;
mod kubernetes;
mod maintenance;
mod one_store;
mod operating;
mod probes;
mod range_stream;
mod robustness;
mod snapshots;
mod streams;
mod write_cost;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use holdfast_etcd_wire::{
    Empty, KeyValue, LeaseGrantRequest, LeaseResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse,
};
use holdfast_tests::harness::{
    Access, AccessMode, Binary, Cluster, GrpcClient, GrpcStream, NodeOptions, Security, in_checkout,
};
use tonic::Status;

const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
const TXN: &str = "/etcdserverpb.KV/Txn";
const COMPACT: &str = "/etcdserverpb.KV/Compact";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const LOCK: &str = "/v3lockpb.Lock/Lock";

/// What a client of HTTP/2 sends first, with its empty settings.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// The timeout for everything that is expected to happen.
const TIMEOUT: Duration = Duration::from_secs(60);

type WatchStream = GrpcStream<WatchRequest, WatchResponse>;

async fn start(nodes: usize) -> Result<Cluster> {
    let cluster = Cluster::start_with(nodes, &NodeOptions::default().with_etcd()).await?;
    cluster.wait_etcd().await?;
    Ok(cluster)
}

async fn start_with_bug(nodes: usize, bug: &str) -> Result<Cluster> {
    let env = vec![("HOLDFAST_SEEDED_BUG".to_owned(), bug.to_owned())];
    let options = NodeOptions { args: Vec::new(), env }.with_etcd();
    let cluster = Cluster::start_binary(&Binary::locate_seeded()?, nodes, &options).await?;
    cluster.wait_etcd().await?;
    Ok(cluster)
}

/// Starts one node in mode `enforced`.
async fn start_enforced(args: &[&str]) -> Result<Cluster> {
    let options = NodeOptions { args: args.iter().map(|arg| (*arg).to_owned()).collect(), env: Vec::new() };
    let binary = Binary::locate()?;
    let security = Security::generate()?;
    let cluster =
        Cluster::start_secured(&binary, 1, AccessMode::Enforced, &security, &options.with_etcd()).await?;
    cluster.wait_etcd().await?;
    Ok(cluster)
}

/// Returns a client of that node.
fn tenant(cluster: &Cluster, token: &str) -> Result<GrpcClient> {
    let access = Access::tls(cluster.security(), "h2")?.with_token(token.to_owned());
    GrpcClient::new(access.to(cluster.nodes()[0].etcd_address()))
}

async fn follower(cluster: &Cluster) -> Result<usize> {
    Ok((cluster.wait_leader().await? + 1) % cluster.nodes().len())
}

fn client(cluster: &Cluster, node: usize) -> Result<GrpcClient> {
    GrpcClient::plain(cluster.nodes()[node].etcd_address())
}

/// Runs a script of `.ci` that installs a program, and returns the path that it prints.
pub(crate) async fn installed(script: &str, args: &[&str]) -> Result<PathBuf> {
    let output = tokio::process::Command::new(in_checkout(script)).args(args).output().await?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().into())
}

/// Returns a program of `tests/outside/go`.
async fn outside_program(name: &str) -> Result<PathBuf> {
    installed(".ci/tools/get-outside-go", &[name]).await
}

fn bytes(text: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(text.as_ref())
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// Writes a key, and returns the revision.
async fn put(
    client: &GrpcClient,
    key: impl AsRef<[u8]>,
    value: impl AsRef<[u8]>,
    lease: i64,
) -> Result<i64, Status> {
    let request = PutRequest { key: bytes(key), value: bytes(value), lease, ..PutRequest::default() };
    Ok(revision(client.call::<_, PutResponse>(PUT, request).await?.header.as_ref()))
}

fn range(key: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> RangeRequest {
    RangeRequest { key: bytes(key), range_end: bytes(end), ..RangeRequest::default() }
}

async fn get(client: &GrpcClient, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>, Status> {
    Ok(client.call::<_, RangeResponse>(RANGE, range(key, "")).await?.kvs.pop())
}

async fn grant(client: &GrpcClient, ttl: i64) -> Result<i64, Status> {
    Ok(client.call::<_, LeaseResponse>(GRANT, LeaseGrantRequest { ttl, id: 0 }).await?.id)
}

fn watching(key: impl AsRef<[u8]>, end: impl AsRef<[u8]>, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        key: bytes(key),
        range_end: bytes(end),
        start_revision,
        ..WatchCreateRequest::default()
    }
}

fn create(watch: WatchCreateRequest) -> WatchRequest {
    WatchRequest { create_request: Some(watch), ..WatchRequest::default() }
}

fn progress_request() -> WatchRequest {
    WatchRequest { progress_request: Some(Empty {}), ..WatchRequest::default() }
}

async fn next(stream: &mut WatchStream) -> Result<WatchResponse> {
    tokio::time::timeout(TIMEOUT, stream.next()).await.context("wait for a watch response")?
}

/// Opens a stream with one watcher.
async fn watch(client: &GrpcClient, watch: WatchCreateRequest) -> Result<WatchStream> {
    let mut stream = client.stream(WATCH, create(watch)).await?;
    let created = next(&mut stream).await?;
    ensure!(created.created && !created.canceled, "{created:?}");
    Ok(stream)
}

/// Checks the code and the text of an error.
fn expect_error<T: std::fmt::Debug>(result: Result<T, Status>, code: tonic::Code, text: &str) -> Result<()> {
    let matches = result.as_ref().is_err_and(|error| error.code() == code && error.message().contains(text));
    ensure!(matches, "expected {code:?} with {text:?}, got {result:.300?}");
    Ok(())
}
