//! Tests of peer authentication: key rotation, missing and wrong keys, and reflected and replayed
//! proofs.

use std::net::SocketAddr;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::net::{TcpListener, TcpStream};

use crate::call_test::rejection_of;
use crate::frame::{FrameType, FramedStream};
use crate::handshake::{VERSIONS, encode_ack};
use crate::limits::WRITE_STALL;
use crate::proof::{HandshakeRole, Nonce, Transcript};
use crate::test_support::{ECHO, TIMEOUT, TestNode, accept, hello, id, keys, pool_with, receive, send};
use crate::{
    CallChannel, CallError, Channel, DialError, HandshakeRejection, Hello, NotSent, PeerPool,
    RejectionReason, SOFTWARE,
};

async fn echo(pool: &PeerPool, address: SocketAddr) -> Result<Bytes, CallError> {
    let peer = pool.peer(id(2), &address.to_string());
    peer.call(CallChannel::Control, ECHO, Bytes::from_static(b"hello"), TIMEOUT).await
}

fn assert_unauthenticated(answer: &Result<Bytes, CallError>) {
    let unauthenticated =
        matches!(answer, Err(CallError::NotSent(NotSent::Unreachable(DialError::Unauthenticated { .. }))));
    assert!(unauthenticated, "{answer:?}");
}

async fn connected(address: SocketAddr) -> FramedStream<TcpStream> {
    FramedStream::new(TcpStream::connect(address).await.unwrap(), WRITE_STALL)
}

#[test]
fn a_proof_is_good_for_one_side_of_one_handshake_by_one_key() {
    let said = hello(id(1), id(2), Channel::Control);
    let dialer_nonce: Nonce = [3; 32];
    let acceptor_nonce: Nonce = [4; 32];
    let transcript = Transcript { hello: &said, dialer_nonce, acceptor_nonce, binding: None };
    let own = keys(&[1]).current();
    let other = keys(&[2]).current();
    let proof = transcript.prove(HandshakeRole::Dialer, own.first());
    assert!(transcript.is_valid_proof(HandshakeRole::Dialer, own.first(), &proof));
    assert!(!transcript.is_valid_proof(HandshakeRole::Acceptor, own.first(), &proof));
    assert!(!transcript.is_valid_proof(HandshakeRole::Dialer, other.first(), &proof));
    for cut in [&proof[..31], &[], &[&proof[..], &[0]].concat()] {
        assert!(!transcript.is_valid_proof(HandshakeRole::Dialer, own.first(), cut));
    }
    for hello in [
        Hello { from: id(3), ..said.clone() },
        Hello { to: id(3), ..said.clone() },
        Hello { channel: Channel::Append, ..said.clone() },
        Hello { cluster_id: "cluster-b".to_owned(), ..said.clone() },
    ] {
        let altered = Transcript { hello: &hello, dialer_nonce, acceptor_nonce, binding: None };
        assert!(!altered.is_valid_proof(HandshakeRole::Dialer, own.first(), &proof), "{hello:?}");
    }
    for (dialer_nonce, acceptor_nonce) in
        [([4; 32], acceptor_nonce), (dialer_nonce, [3; 32]), (acceptor_nonce, dialer_nonce)]
    {
        let altered = Transcript { hello: &said, dialer_nonce, acceptor_nonce, binding: None };
        assert!(!altered.is_valid_proof(HandshakeRole::Dialer, own.first(), &proof), "{altered:?}");
    }
}

#[tokio::test]
async fn nodes_connect_at_every_step_of_a_key_rotation() {
    let steps: [&[u8]; 4] = [&[1], &[1, 2], &[2, 1], &[2]];
    for neighbours in steps.windows(2) {
        for (here, there) in [(0, 1), (1, 0), (0, 0), (1, 1)] {
            let node = TestNode::start_with(id(2), keys(neighbours[there])).await;
            let (pool, _) = pool_with(id(1), Some(keys(neighbours[here])));
            assert_eq!(echo(&pool, node.address).await.unwrap(), "hello", "{neighbours:?} {here} {there}");
            pool.close().await;
            node.stop().await;
        }
    }
}

#[tokio::test]
async fn a_peer_without_a_shared_key_is_rejected_without_side_effects() {
    for (here, there, expected) in [
        (None, Some(1), HandshakeRejection::KeyRequired),
        (Some(1), None, HandshakeRejection::NoKey),
        (Some(2), Some(1), HandshakeRejection::WrongKey),
    ] {
        let [here, there] = [here, there].map(|byte: Option<u8>| byte.map(|byte| keys(&[byte])));
        let node = match there.clone() {
            Some(keys) => TestNode::start_with(id(2), keys).await,
            None => TestNode::start(id(2)).await,
        };
        let (known, known_metrics) = pool_with(id(1), there);
        echo(&known, node.address).await.unwrap();
        // It claims the same node id, so its connection would replace the existing one.
        let (outsider, metrics) = pool_with(id(1), here);
        assert_eq!(rejection_of(echo(&outsider, node.address).await), expected);
        assert_eq!(metrics.rejections_received(expected.reason()), 1);
        assert_eq!(node.metrics.rejections_sent(expected.reason()), 1);
        echo(&known, node.address).await.unwrap();
        assert_eq!(known_metrics.channel(Channel::Control).connects(), 1, "its connection is kept");
        assert_eq!(
            node.service.admitted.lock().unwrap().len(),
            1,
            "the service is not asked about strangers"
        );
        outsider.close().await;
        known.close().await;
        node.stop().await;
    }
}

#[tokio::test]
async fn an_acceptor_that_sends_no_challenge_is_rejected() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (pool, metrics) = pool_with(id(1), Some(keys(&[1])));
    let (answer, _) = tokio::join!(echo(&pool, listener.local_addr().unwrap()), accept(&listener));
    assert_unauthenticated(&answer);
    assert_eq!(metrics.rejections_sent(RejectionReason::WrongKey), 1);
    pool.close().await;
}

#[tokio::test]
async fn only_an_authenticated_peer_can_report_a_removal() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (pool, _) = pool_with(id(1), Some(keys(&[1])));
    let outsider = async {
        let mut dialed = FramedStream::new(listener.accept().await.unwrap().0, WRITE_STALL);
        assert_eq!(receive(&mut dialed).await.kind, FrameType::Hello);
        send(&mut dialed, FrameType::HelloRefused, &HandshakeRejection::Removed.encode()).await;
    };
    let (answer, ()) = tokio::join!(echo(&pool, listener.local_addr().unwrap()), outsider);
    assert_unauthenticated(&answer);
    assert!(pool.removed().now_or_never().is_none());

    let node = TestNode::start_with(id(2), keys(&[1])).await;
    *node.service.refuse.lock().unwrap() = Some(HandshakeRejection::Removed);
    assert_eq!(rejection_of(echo(&pool, node.address).await), HandshakeRejection::Removed);
    assert!(pool.removed().now_or_never().is_some());
    pool.close().await;
    node.stop().await;
}

#[tokio::test]
async fn a_reflected_proof_is_rejected() {
    let node = TestNode::start_with(id(1), keys(&[1])).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (pool, _) = pool_with(id(1), Some(keys(&[1])));
    let attack = async {
        // Node 1 dials an impostor of node 2, which dials node 1 with the same nonce and relays its
        // challenge.
        let mut dialed = FramedStream::new(listener.accept().await.unwrap().0, WRITE_STALL);
        let greeting = receive(&mut dialed).await.payload;
        let nonce = Nonce::try_from(&greeting[greeting.len() - 32..]).unwrap();
        let mut back = connected(node.address).await;
        let posing = hello(id(2), id(1), Channel::Control);
        send(&mut back, FrameType::Hello, &posing.encode_with_nonce(&VERSIONS, &nonce)).await;
        let challenge = receive(&mut back).await;
        assert_eq!(challenge.kind, FrameType::HelloChallenge);
        send(&mut dialed, FrameType::HelloChallenge, &challenge.payload).await;
        let proof = receive(&mut dialed).await;
        assert_eq!(proof.kind, FrameType::HelloProof);
        send(&mut back, FrameType::HelloProof, &proof.payload).await;
        assert_eq!(receive(&mut back).await.payload, HandshakeRejection::WrongKey.encode());
        let returned = [&encode_ack(SOFTWARE)[..], &proof.payload[..]].concat();
        send(&mut dialed, FrameType::HelloAck, &returned).await;
    };
    let (answer, ()) = tokio::join!(echo(&pool, listener.local_addr().unwrap()), attack);
    assert_unauthenticated(&answer);
    pool.close().await;
    node.stop().await;
}

#[tokio::test]
async fn a_replayed_proof_is_rejected() {
    let node = TestNode::start_with(id(2), keys(&[1])).await;
    let said = hello(id(1), id(2), Channel::Control);
    let dialer_nonce: Nonce = [7; 32];
    let greeting = said.encode_with_nonce(&VERSIONS, &dialer_nonce);
    let mut overheard = Vec::new();
    for expected in [FrameType::HelloAck, FrameType::HelloRefused] {
        let mut link = connected(node.address).await;
        send(&mut link, FrameType::Hello, &greeting).await;
        let acceptor_nonce = Nonce::try_from(&receive(&mut link).await.payload[..]).unwrap();
        if overheard.is_empty() {
            let transcript = Transcript { hello: &said, dialer_nonce, acceptor_nonce, binding: None };
            overheard = transcript.prove(HandshakeRole::Dialer, keys(&[1]).current().first()).to_vec();
        }
        send(&mut link, FrameType::HelloProof, &overheard).await;
        assert_eq!(receive(&mut link).await.kind, expected);
    }
    assert_eq!(node.metrics.rejections_sent(RejectionReason::WrongKey), 1);
    node.stop().await;
}

#[tokio::test]
async fn an_authenticated_dialer_is_rejected_by_the_wrong_node() {
    let node = TestNode::start_with(id(3), keys(&[1])).await;
    let (pool, _) = pool_with(id(1), Some(keys(&[1])));
    assert_eq!(
        rejection_of(echo(&pool, node.address).await),
        HandshakeRejection::WrongNode { actual: id(3) }
    );
    pool.close().await;
    node.stop().await;
}
