//! Tests of the server with unknown peers, invalid input and many connections.

use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::SOFTWARE;
use crate::frame::{FrameType, HEADER_BYTES, header};
use crate::handshake::{VERSIONS, encode_ack};
use crate::limits::{CONNECTIONS_PER_REMOTE_MAX, HANDSHAKE_TIMEOUT};
use crate::test_support::{ECHO, NEVER, TIMEOUT, TestNode, connect_raw, hello, id, pool, receive, send};
use crate::{CallChannel, Channel, HandshakeRejection, RejectionReason};

/// Sends raw bytes, and returns all that the node sends before it closes the connection, which it
/// must.
async fn response_to(node: &TestNode, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(node.address).await.unwrap();
    let mut answer = Vec::new();
    // The node may close, even reset, before it has read everything.
    let exchange = async {
        let _ = stream.write_all(bytes).await;
        let _ = stream.read_to_end(&mut answer).await;
    };
    tokio::time::timeout(TIMEOUT, exchange).await.expect("the node closes the connection");
    answer
}

async fn assert_serves(node: &TestNode) {
    let (pool, _) = pool(id(1));
    let peer = pool.peer(id(2), &node.address.to_string());
    let echo = peer.call(CallChannel::Control, ECHO, Bytes::from_static(b"still here"), TIMEOUT).await;
    assert_eq!(echo.unwrap(), "still here");
    pool.close().await;
}

fn framed(kind: FrameType, payload: &[u8]) -> Vec<u8> {
    [&header(kind, 0, &[], payload).unwrap()[..], payload].concat()
}

#[tokio::test]
async fn garbage_closes_the_connection_and_nothing_else() {
    let node = TestNode::start(id(2)).await;
    let good = hello(id(1), id(2), Channel::Append).encode(&VERSIONS);
    let mut bad_magic = good.to_vec();
    bad_magic[0] ^= 0xff;
    let mut bad_crc = framed(FrameType::Hello, &good);
    bad_crc[HEADER_BYTES] ^= 1;
    let mut newer = framed(FrameType::Hello, &good);
    newer[4] = 2;
    let garbage = [
        b"GET / HTTP/1.1\r\nHost: holdfast\r\n\r\n".to_vec(),
        vec![0xff; 64],
        vec![0; 64],
        (8_u32 << 20).to_be_bytes().to_vec(),
        framed(FrameType::Hello, &bad_magic),
        framed(FrameType::Request, b"\x01before the hello"),
        framed(FrameType::Hello, &[]),
        bad_crc,
        newer,
    ];
    for bytes in garbage {
        assert_eq!(response_to(&node, &bytes).await, b"", "{bytes:?}");
    }
    let mut random = rand::rngs::StdRng::seed_from_u64(7);
    for _ in 0..200 {
        let mut bytes = vec![0; random.random_range(18..2_000)];
        random.fill(&mut bytes[..]);
        assert_eq!(response_to(&node, &bytes).await, b"");
    }
    assert!(node.service.admitted.lock().unwrap().is_empty());
    assert_serves(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn damage_after_the_handshake_closes_the_connection() {
    let node = TestNode::start(id(2)).await;
    let open = framed(FrameType::Hello, &hello(id(1), id(2), Channel::Append).encode(&VERSIONS));
    let ack = framed(FrameType::HelloAck, &encode_ack(SOFTWARE));
    let request = framed(FrameType::Request, b"\x01payload");
    for position in HEADER_BYTES - 4..request.len() {
        let mut damaged = request.clone();
        damaged[position] ^= 0x10;
        let answer = response_to(&node, &[&open[..], &damaged].concat()).await;
        assert_eq!(answer, ack, "a request damaged at {position} was answered");
    }
    let out_of_place = [
        framed(FrameType::Request, b""),
        framed(FrameType::Response, b"x"),
        framed(FrameType::TransferBegin, b""),
    ];
    for frame in out_of_place {
        assert_eq!(response_to(&node, &[&open[..], &frame].concat()).await, ack);
    }
    assert_serves(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn a_hello_of_a_later_protocol_is_rejected_with_the_supported_versions() {
    let node = TestNode::start(id(2)).await;
    let later = hello(id(1), id(2), Channel::Append).encode(&(2..=9));
    let answer = response_to(&node, &framed(FrameType::Hello, &later)).await;
    let rejection = HandshakeRejection::UnsupportedVersion { min: 1, max: 1 };
    assert_eq!(answer, framed(FrameType::HelloRefused, &rejection.encode()));
    assert_eq!(node.metrics.rejections_sent(RejectionReason::UnsupportedVersion), 1);
    node.stop().await;
}

#[tokio::test]
async fn a_dialer_of_a_release_below_the_floor_is_rejected() {
    let node = TestNode::start(id(2)).await;
    let mut old = hello(id(1), id(2), Channel::Append);
    old.software = "holdfast/0.3.0".to_owned();
    let answer = response_to(&node, &framed(FrameType::Hello, &old.encode(&(1..=1)))).await;
    let rejection = HandshakeRejection::UnsupportedVersion { min: 1, max: 1 };
    assert_eq!(answer, framed(FrameType::HelloRefused, &rejection.encode()));
    node.stop().await;
}

#[tokio::test]
async fn an_acceptor_of_a_release_below_the_floor_gets_no_call_and_the_error_has_the_steps() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (pool, _) = crate::test_support::pool(id(1));
    let peer = pool.peer(id(2), &listener.local_addr().unwrap().to_string());
    let old = async {
        let (socket, _) = listener.accept().await.unwrap();
        let mut link = crate::frame::FramedStream::new(socket, HANDSHAKE_TIMEOUT);
        link.reader.next().await.unwrap();
        crate::test_support::send(
            &mut link,
            FrameType::HelloAck,
            &crate::handshake::encode_ack("holdfast/0.3.0"),
        )
        .await;
        assert!(link.reader.next().await.is_err(), "it has received a call");
    };
    let call = peer.call(crate::CallChannel::Append, 1, bytes::Bytes::new(), HANDSHAKE_TIMEOUT);
    let error = tokio::join!(call, old).0.unwrap_err().to_string();
    assert!(error.contains("runs version 0.3") && error.contains("stop all members"), "{error}");
}

#[tokio::test]
async fn a_silent_connection_is_closed() {
    let node = TestNode::start(id(2)).await;
    let begun = tokio::time::Instant::now();
    assert_eq!(response_to(&node, &[]).await, b"");
    assert!(begun.elapsed() >= HANDSHAKE_TIMEOUT);
    node.stop().await;
}

#[tokio::test]
async fn connections_from_one_address_are_bounded() {
    let node = TestNode::start(id(2)).await;
    let mut held = Vec::new();
    for n in 0..CONNECTIONS_PER_REMOTE_MAX {
        let from = id(100 + u64::try_from(n).unwrap());
        held.push(connect_raw(node.address, &hello(from, id(2), Channel::Control)).await);
    }
    assert_eq!(response_to(&node, &[]).await, b"");
    held.clear();
    // The permits are released as the node notices the closed connections.
    let served = tokio::time::timeout(TIMEOUT, async {
        let (pool, _) = pool(id(1));
        let peer = pool.peer(id(2), &node.address.to_string());
        while peer.call(CallChannel::Control, ECHO, Bytes::new(), TIMEOUT).await.is_err() {
            tokio::task::yield_now().await;
        }
        pool.close().await;
    });
    served.await.unwrap();
    node.stop().await;
}

#[tokio::test]
async fn silent_connections_from_the_address_of_a_peer_do_not_keep_it_out() {
    let node = TestNode::start(id(2)).await;
    let mut silent = Vec::new();
    for _ in 0..2 * CONNECTIONS_PER_REMOTE_MAX {
        silent.push(TcpStream::connect(node.address).await.unwrap());
    }
    assert_serves(&node).await;
    node.stop().await;
}

#[tokio::test]
async fn a_peer_that_connects_again_replaces_its_earlier_connection() {
    let node = TestNode::start(id(2)).await;
    let mut first = connect_raw(node.address, &hello(id(1), id(2), Channel::Append)).await;
    send(&mut first, FrameType::Request, &[NEVER]).await;
    let mut other = connect_raw(node.address, &hello(id(1), id(2), Channel::Control)).await;
    let mut second = connect_raw(node.address, &hello(id(1), id(2), Channel::Append)).await;
    assert!(tokio::time::timeout(TIMEOUT, first.reader.next()).await.unwrap().is_err());
    for link in [&mut second, &mut other] {
        send(link, FrameType::Request, &[ECHO, 42]).await;
        assert_eq!(receive(link).await.payload[..], [42]);
    }
    node.stop().await;
}

#[tokio::test]
async fn the_service_is_notified_of_a_disconnect_but_not_of_a_reconnect() {
    let node = TestNode::start(id(2)).await;
    let first = connect_raw(node.address, &hello(id(1), id(2), Channel::Control)).await;
    let second = connect_raw(node.address, &hello(id(1), id(2), Channel::Control)).await;
    drop(first);
    let appends = connect_raw(node.address, &hello(id(1), id(2), Channel::Append)).await;
    drop(appends);
    assert_eq!(node.service.calls.borrow().disconnected, 0);
    drop(second);
    assert_eq!(node.service.until(|calls| calls.disconnected != 0).await.disconnected, 1);
    node.stop().await;
}

#[tokio::test]
async fn a_closed_port_is_distinguished_from_a_live_node() {
    let node = TestNode::start(id(2)).await;
    let (pool, _) = pool(id(1));
    assert!(!pool.is_refused_by(id(2), &node.address.to_string()).await);
    let address = node.address.to_string();
    node.stop().await;
    assert!(pool.is_refused_by(id(2), &address).await);
    pool.close().await;
}

#[tokio::test]
async fn shutdown_ends_open_connections_and_unfinished_handshakes() {
    let node = TestNode::start(id(2)).await;
    let mut open = connect_raw(node.address, &hello(id(1), id(2), Channel::Append)).await;
    send(&mut open, FrameType::Request, &[NEVER]).await;
    let silent = TcpStream::connect(node.address).await.unwrap();
    let idle_transfer = connect_raw(node.address, &hello(id(1), id(2), Channel::Snapshot)).await;
    node.stop().await;
    assert!(tokio::time::timeout(TIMEOUT, open.reader.next()).await.unwrap().is_err());
    drop((silent, idle_transfer));
}
