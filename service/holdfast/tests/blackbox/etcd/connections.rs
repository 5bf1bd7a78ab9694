//! A connection costs what it is charged, survives refused calls, and is closed when a new one would do better.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use holdfast_etcd_wire::{DeleteRangeRequest, Empty, LeaseGrantRequest, LeaseId};
use holdfast_runtime::pki::CertificateSpec;
use holdfast_tests::harness::{Access, Cluster, GrpcClient, PeakMemory, Polled, poll};
use jiff::Timestamp;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::{Code, Status};

use super::{
    HTTP2_PREFACE, KEEP_ALIVE, TIMEOUT, WATCH, client, next, put, start, start_enforced, watch, watching,
};

/// Types of HTTP/2 frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u64).to_be_bytes()[5..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Starts a call. HPACK's static table has `POST`, `http`, and the names of the path and the content type.
fn call(stream: u32, path: &str) -> Result<Vec<u8>> {
    let head =
        [&[0x83, 0x86, 4, u8::try_from(path.len())?], path.as_bytes(), b"\x0f\x10\x10application/grpc"];
    Ok(frame(HEADERS, 4, stream, &head.concat()))
}

/// Sends frames, and waits until the node has read them.
async fn send(connection: &mut TcpStream, frames: &[u8]) -> Result<()> {
    connection.write_all(&[frames, &frame(PING, 0, 0, &[0; 8])].concat()).await?;
    loop {
        let mut head = [0; 9];
        connection.read_exact(&mut head).await?;
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        connection.read_exact(&mut payload).await?;
        ensure!(head[3] != GOAWAY, "the node closed the connection: {}", payload.escape_ascii());
        if head[3] == PING {
            return Ok(());
        }
    }
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn small_frames_of_paused_streams_take_little_memory() -> Result<()> {
    let cluster = start(1).await?;
    let memory = PeakMemory::watch(&cluster);
    let before = memory.mib();
    let mut connection = TcpStream::connect(cluster.nodes()[0].etcd_address()).await?;
    // With a window of zero, the client takes no response.
    send(&mut connection, &[HTTP2_PREFACE, &frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0])].concat()).await?;
    let requests = [(WATCH, b"\0\0\0\0\x02\x1a\0"), (KEEP_ALIVE, b"\0\0\0\0\x02\x08\x01")];
    for (stream, (path, request)) in (1..80).step_by(2).zip(requests.into_iter().cycle()) {
        send(&mut connection, &call(stream, path)?).await?;
        send(&mut connection, &frame(DATA, 0, stream, request).repeat(9_000)).await?;
    }
    ensure!(memory.mib() < before + 40, "{before} to {} MiB", memory.mib());
    Ok(())
}

/// Sends unfinished calls as fast as the node takes them, until it closes the connection.
async fn send_unfinished(cluster: &Cluster, path: &str, token: &str) -> Result<()> {
    let server = Access::tls(cluster.security(), "h2")?.to(cluster.nodes()[0].etcd_address());
    let (mut input, mut output) = tokio::io::split(server.connect().await?.into_inner());
    let credential = [b"\0\x05token", &[u8::try_from(token.len())?][..], token.as_bytes()].concat();
    let head = [&call(1, path)?[9..], &credential].concat();
    // Four parts are less than the 65,535 bytes that the first announces.
    let part = [&[0, 0, 0, 0xff, 0xff], &[0; 16_000][..]].concat();
    output.write_all(HTTP2_PREFACE).await?;
    output.flush().await?;
    // The node opens its window with its first frames.
    input.read_u8().await?;
    let sending = async {
        for stream in (1..3_000).step_by(2) {
            let frames = [frame(HEADERS, 4, stream, &head), frame(DATA, 0, stream, &part).repeat(4)];
            output.write_all(&frames.concat()).await?;
        }
        output.flush().await
    };
    let mut sink = tokio::io::sink();
    tokio::select! {
        _ = sending => {}
        _ = tokio::io::copy(&mut input, &mut sink) => {}
    }
    Ok(())
}

#[tokio::test]
#[ignore = "the long form of etcd::connections::calls_that_use_up_the_memory, and etcd::write_cost::a_small_request: make soak"]
async fn unfinished_calls_are_charged_before_more_input_is_read() -> Result<()> {
    let cluster = start_enforced(&[]).await?;
    let token = cluster.token_with_role("app", "user", Some("default")).await?;
    let memory = PeakMemory::watch(&cluster);
    let before = memory.mib();
    for (path, token, mib_max) in [
        ("/etcdserverpb.Auth/Authenticate", "", 100),
        ("/grpc.health.v1.Health/Check", "", 100),
        (super::PUT, "wrong", 100),
        // The node's whole budget.
        (super::PUT, &token, 384),
    ] {
        try_join_all((0..12).map(|_| send_unfinished(&cluster, path, token))).await?;
        ensure!(memory.mib() < before + mib_max, "{path}: {before} to {} MiB", memory.mib());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_data_of_refused_calls_does_not_close_the_connection() -> Result<()> {
    let cluster = start(1).await?;
    let mut connection = TcpStream::connect(cluster.nodes()[0].etcd_address()).await?;
    send(&mut connection, HTTP2_PREFACE).await?;
    for first in (1..4_000).step_by(400) {
        let streams = (first..first + 400).step_by(2);
        let calls: Result<Vec<_>> = streams.clone().map(|stream| call(stream, "/no.Such/Method")).collect();
        send(&mut connection, &calls?.concat()).await?;
        // The node refuses the calls meanwhile.
        put(&client(&cluster, 0)?, "a", "1", 0).await?;
        send(
            &mut connection,
            &streams.flat_map(|stream| frame(DATA, 0, stream, &[0; 300])).collect::<Vec<_>>(),
        )
        .await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn calls_that_use_up_the_memory_for_calls_leave_room_for_a_release() -> Result<()> {
    let cluster = start(1).await?;
    let etcd = client(&cluster, 0)?;
    let mut connections = Vec::new();
    let grant =
        |id| etcd.call::<_, Empty>("/etcdserverpb.Lease/LeaseGrant", LeaseGrantRequest { ttl: 600, id });
    grant(1).await?;
    put(&etcd, "mutex/1", "", 1).await?;
    // No request ever arrives in full.
    let part = [&[0, 0, 2, 0, 0], &[0; 16_000][..]].concat();
    for (path, frames) in [(super::PUT, 8), (super::PUT, 0), ("/v3lockpb.Lock/Lock", 0)] {
        let mut connection = TcpStream::connect(cluster.nodes()[0].etcd_address()).await?;
        send(&mut connection, HTTP2_PREFACE).await?;
        send(&mut connection, &frame(SETTINGS, 1, 0, &[])).await?;
        for stream in (1..4_200).step_by(2) {
            send(
                &mut connection,
                &[call(stream, path)?, frame(DATA, 0, stream, &part).repeat(frames)].concat(),
            )
            .await?;
        }
        connections.push(connection);
    }
    super::expect_error(grant(2).await, Code::ResourceExhausted, "too many requests")?;
    let unlock = DeleteRangeRequest { key: "mutex/1".into(), ..DeleteRangeRequest::default() };
    etcd.call::<_, Empty>(super::DELETE, unlock).await?;
    etcd.call::<_, Empty>("/etcdserverpb.Lease/LeaseRevoke", LeaseId { id: 1 }).await?;
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_client_reconnects_with_its_renewed_certificate_before_the_old_one_expires() -> Result<()> {
    let cluster = start_enforced(&[]).await?;
    cluster.bind("cn:app", "user", Some("default")).await?;
    let security = cluster.security();
    let file = security.dir().join("app.pem");
    let issue = |seconds| {
        let spec = CertificateSpec::client("app", Timestamp::now(), Duration::from_secs(seconds));
        let issued = security.client_ca().issue_spec(&spec)?;
        security.replace_file(&file, &(issued.cert_pem + &issued.key_pem))
    };
    issue(8)?;
    let expired = Timestamp::now() + Duration::from_secs(9);
    let mut tls = security.tls()?.identity_files(&file, &file)?.rustls_config();
    tls.resumption = rustls::client::Resumption::disabled();
    let app = GrpcClient::new(Access::with_config(tls, "h2").to(cluster.nodes()[0].etcd_address()))?;
    let mut stream = watch(&app, watching("a", "", 0)).await?;
    issue(3_600)?;

    // etcd's clients resume a stream only after this code.
    let ended =
        next(&mut stream).await.map_err(|error| error.downcast::<Status>().map(|status| status.code()));
    ensure!(matches!(ended, Err(Ok(Code::Unavailable))), "{ended:?}");
    let resume = async || {
        watch(&app, watching("a", "", 0))
            .await
            .map_or_else(|error| Polled::NotYet(error.to_string()), Polled::Ready)
    };
    let mut stream = poll("the watch to resume", TIMEOUT, resume).await?;
    let mut ticks = tokio::time::interval(Duration::from_millis(250));
    while Timestamp::now() < expired {
        ticks.tick().await;
        put(&app, "a", "1", 0).await?;
        ensure!(next(&mut stream).await?.events.len() == 1);
    }
    Ok(())
}
