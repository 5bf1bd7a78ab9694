//! Tests of peers whose DNS names point elsewhere. All of 127.0.0.0/8 is loopback.

use std::net::SocketAddr;

use bytes::Bytes;
use tokio::net::TcpListener;

use crate::CallChannel;
use crate::address_book::AddressSource;
use crate::test_support::{ECHO, TIMEOUT, TestNode, id, pool};

fn at(host: &str, port: u16) -> SocketAddr {
    SocketAddr::new(host.parse().unwrap(), port)
}

/// Asserts that node 2 is reached by its name while gossip reports it at `host`.
async fn assert_found(port: u16, host: &str) {
    let (pool, _) = pool(id(1));
    pool.note_address(id(2), AddressSource::Gossip, at(host, 7702));
    let peer = pool.peer(id(2), &format!("localhost:{port}"));
    let answer = peer.call(CallChannel::Control, ECHO, Bytes::from_static(b"found"), TIMEOUT).await;
    assert_eq!(answer.unwrap(), "found", "heard at {host}");
    pool.close().await;
}

#[tokio::test]
async fn the_last_seen_address_is_preferred_to_dns() {
    let node = TestNode::start_at(id(2), at("127.0.0.2", 0)).await;
    assert_found(node.address.port(), "127.0.0.2").await;
    node.stop().await;
}

#[tokio::test]
async fn a_stale_address_falls_back_to_dns() {
    let node = TestNode::start_at(id(2), at("127.0.0.1", 0)).await;
    let port = node.address.port();
    let other = TestNode::start_at(id(3), at("127.0.0.3", port)).await;
    assert_found(port, "127.0.0.3").await;
    other.stop().await;
    assert_found(port, "127.0.0.3").await;
    node.stop().await;
}

#[tokio::test]
async fn a_peer_that_moves_while_it_is_dialed_is_dialed_again_at_once() {
    // This listener accepts connections and never responds, like a host that a node has left.
    let left = TcpListener::bind(at("127.0.0.4", 0)).await.unwrap();
    let port = left.local_addr().unwrap().port();
    let node = TestNode::start_at(id(2), at("127.0.0.5", port)).await;
    let (pool, _) = pool(id(1));
    pool.note_address(id(2), AddressSource::Gossip, at("127.0.0.4", 7702));
    let peer = pool.peer(id(2), &format!("localhost:{port}"));
    let call = peer.start(CallChannel::Control, ECHO, Bytes::from_static(b"found"), TIMEOUT).unwrap();
    let dialed = left.accept().await.unwrap();
    pool.note_address(id(2), AddressSource::Inbound, at("127.0.0.5", 40_001));
    // A dialer that kept waiting for the first handshake would time out and fail the call.
    assert_eq!(call.response().await.unwrap(), "found");
    drop(dialed);
    pool.close().await;
    node.stop().await;
}
