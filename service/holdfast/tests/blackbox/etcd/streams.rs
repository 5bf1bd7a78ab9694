//! A stream counts against the limits, ends with its credential, and outlasts a pause of its reader.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_etcd_wire::{
    CampaignRequest, Empty, LeaderRequest, LeaseId, LeaseResponse, WatchCancelRequest, WatchRequest,
    WatchResponse,
};
use holdfast_tests::harness::{Binary, Cluster, GrpcStream, NodeOptions, Polled, Scratch, poll};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tonic::Code;

use super::{
    HTTP2_PREFACE, KEEP_ALIVE, LOCK, TIMEOUT, WATCH, bytes, client, create, expect_error, get, grant, next,
    progress_request, put, start, start_enforced, tenant, watch, watching,
};

/// Longer than the time for which a client of REST may read nothing of a response.
const PAUSE: Duration = Duration::from_secs(12);

async fn expect_end<Q>(stream: &mut GrpcStream<Q, Empty>, text: &str) -> Result<()> {
    let ended = tokio::time::timeout(TIMEOUT / 4, async {
        loop {
            if let Err(error) = stream.next().await {
                return error;
            }
        }
    });
    let error = ended.await.context("the stream goes on")?;
    ensure!(error.to_string().contains(text), "{error:#}");
    Ok(())
}

#[tokio::test]
async fn every_stream_and_wait_ends_with_its_credential() -> Result<()> {
    let cluster = start_enforced(&[]).await?;
    let security = cluster.security();
    let holder = cluster.token_with_role("holder", "user", Some("default")).await?;
    let holder = tenant(&cluster, &holder)?;
    let lock = |lease| CampaignRequest { name: bytes("m"), lease, ..CampaignRequest::default() };
    holder.call::<_, Empty>(LOCK, lock(grant(&holder, 600).await?)).await?;
    let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", security.admin_token());
    let token = cluster.token_with_role("app", "user", Some("default")).await?;
    for token in [&token, security.admin_token()] {
        let etcd = tenant(&cluster, token)?;
        let lease = grant(&etcd, 600).await?;
        let mut keepalives = etcd.stream(KEEP_ALIVE, LeaseId { id: lease }).await?;
        let mut without_watcher = etcd.stream(WATCH, progress_request()).await?;
        let mut quiet = etcd.stream(WATCH, create(watching("quiet", "", 0))).await?;
        let mut observer =
            etcd.stream("/v3electionpb.Election/Observe", LeaderRequest { name: bytes("e") }).await?;
        let waiter = etcd.clone();
        let waiting = tokio::spawn(async move { waiter.call::<_, Empty>(LOCK, lock(lease)).await });
        poll("the waiter's key", TIMEOUT, async || match get(&holder, format!("m/{lease:x}")).await {
            Ok(Some(_)) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        })
        .await?;
        if token == security.admin_token() {
            security.replace_file(&security.admin_token_file(), "another-admin-token")?;
        } else {
            shell.text(&["access", "token", "delete", "app"])?;
        }
        let text = "etcdserver: invalid auth token";
        expect_end(&mut keepalives, text).await?;
        expect_end(&mut without_watcher, text).await?;
        expect_end(&mut quiet, text).await?;
        expect_end(&mut observer, text).await?;
        expect_error(tokio::time::timeout(TIMEOUT, waiting).await??, Code::Unauthenticated, text)?;
    }
    Ok(())
}

#[tokio::test]
async fn a_renewal_needs_the_right_to_every_key_of_its_lease() -> Result<()> {
    let cluster = start_enforced(&[]).await?;
    let shell = cluster.shell()?.with_env("HOLDFAST_TOKEN", cluster.security().admin_token());
    let put_role = |rules: &[&str]| {
        let rules = rules.iter().flat_map(|rule| ["--rule", rule]);
        shell.text(&["access", "role", "put", "app"].into_iter().chain(rules).collect::<Vec<_>>())
    };
    let rules = ["write:keys/a", "write:keys/a/*", "write:keys/a0", "write:keys/b/1/*", "write:keys/b/2*"];
    put_role(&rules)?;
    let etcd = tenant(&cluster, &cluster.token_with_role("app", "app", Some("default")).await?)?;
    let id = grant(&etcd, 600).await?;
    let keys: [&[u8]; 7] = [b"a", b"a/\0", b"a/1", b"a/\xff", b"a0", b"b/1/x", b"b/2"];
    try_join_all(keys.map(|key| put(&etcd, key, "", id))).await?;
    let renew = async || etcd.stream::<_, LeaseResponse>(KEEP_ALIVE, LeaseId { id }).await?.next().await;
    ensure!(renew().await?.ttl == 600);
    for lost in rules {
        let readable = lost.replace("write:", "read:");
        put_role(&rules.map(|rule| if rule == lost { &readable } else { rule }))?;
        ensure!(
            renew().await.is_err_and(|error| error.to_string().contains("permission denied")),
            "without {lost}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_stream_without_a_watcher_counts_as_a_watch() -> Result<()> {
    let cluster = start_enforced(&["--streams-max", "8"]).await?;
    let etcd = tenant(&cluster, &cluster.token_with_role("app", "user", Some("default")).await?)?;
    let open = || etcd.stream::<_, WatchResponse>(WATCH, progress_request());
    let mut used = watch(&etcd, watching("a", "", 0)).await?;
    let _empty = open().await?;
    expect_error(open().await, Code::ResourceExhausted, "too many requests")?;
    used.send(WatchRequest {
        cancel_request: Some(WatchCancelRequest { watch_id: 0 }),
        ..WatchRequest::default()
    });
    ensure!(next(&mut used).await?.canceled);
    expect_error(open().await, Code::ResourceExhausted, "too many requests")?;
    used.send(create(watching("b", "", 0)));
    ensure!(!next(&mut used).await?.canceled);
    Ok(())
}

#[tokio::test]
async fn many_keepalives_of_one_stream_are_answered_in_order() -> Result<()> {
    let cluster = start(1).await?;
    let mut stream = client(&cluster, 0)?.stream::<_, LeaseResponse>(KEEP_ALIVE, LeaseId { id: 0 }).await?;
    (1..3_000).for_each(|id| stream.send(LeaseId { id }));
    for id in 0..3_000 {
        ensure!(tokio::time::timeout(TIMEOUT, stream.next()).await??.id == id);
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_paused_watcher_gets_every_event_on_the_same_stream() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(16 << 10)?;
    let mut stream = socket.connect(cluster.nodes()[0].etcd_address()).await?;
    let first = put(&etcd, "k", "", 0).await?;
    let body = format!(r#"{{"create_request": {{"key": "aw==", "start_revision": {first}}}}}"#);
    let request =
        format!("POST /v3/watch HTTP/1.1\r\nHost: node\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await?;
    for _ in 0..20 {
        put(&etcd, "k", vec![b'v'; 100_000], 0).await?;
    }
    tokio::time::sleep(PAUSE).await;
    let mut received = Vec::new();
    let last = r#""version":"21""#;
    while !String::from_utf8_lossy(&received[received.len().saturating_sub(1 << 20)..]).contains(last) {
        received.reserve(1 << 19);
        ensure!(
            tokio::time::timeout(TIMEOUT, stream.read_buf(&mut received)).await?? > 0,
            "the stream ended"
        );
    }
    ensure!(String::from_utf8_lossy(&received).matches(r#""version":"#).count() == 21);
    Ok(())
}

#[tokio::test]
async fn a_lease_is_renewed_although_another_client_leaks_connections() -> Result<()> {
    let scratch = Scratch::new()?;
    let binary = Binary::locate()?.prepared(scratch.path(), "ulimit -n 256")?;
    let cluster = Cluster::start_binary(&binary, 1, &NodeOptions::default().with_etcd()).await?;
    cluster.wait_etcd().await?;
    let id = grant(&client(&cluster, 0)?, 600).await?;
    let mut leaked = Vec::new();
    for _ in 0..200 {
        let mut stream = TcpStream::connect(cluster.nodes()[0].etcd_address()).await?;
        // The node may have closed it.
        let _ = stream.write_all(HTTP2_PREFACE).await;
        leaked.push(stream);
    }
    let mut keepalives = client(&cluster, 0)?.stream::<_, LeaseResponse>(KEEP_ALIVE, LeaseId { id }).await?;
    ensure!(keepalives.next().await?.ttl == 600);
    poll("a regular connection", TIMEOUT, async || match client(&cluster, 0) {
        Ok(etcd) if put(&etcd, "a", "", 0).await.is_ok() => Polled::Ready(()),
        _ => Polled::NotYet("the put failed".to_owned()),
    })
    .await
}

#[tokio::test]
async fn a_watch_of_all_keys_reaches_a_revision_without_events() -> Result<()> {
    let cluster = super::start(1).await?;
    let etcd = client(&cluster, 0)?;
    let mut stream = watch(&etcd, watching("\0", "\0", 0)).await?;
    super::grant(&etcd, 600).await?;
    let read: holdfast_etcd_wire::RangeResponse = etcd.call(super::RANGE, super::range("a", "")).await?;
    let progress = next(&mut stream).await?;
    ensure!(progress.events.is_empty());
    ensure!(super::revision(progress.header.as_ref()) == super::revision(read.header.as_ref()));
    Ok(())
}
