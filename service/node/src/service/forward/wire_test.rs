//! The encoding of forwarded operations, which nodes of different versions share.

use bytes::Bytes;
use holdfast_core::access::{Actor, Principal, Requester, Subject};
use holdfast_core::domain::{Command, Rejection, Success};
use holdfast_core::{ConfigKey, NamespaceName, Revision, SessionId};

use super::serve::Remainders;
use super::{
    BatchResults, ForwardedCall, ResponseChunk, encode, encode_operation, encode_request, split_requester,
    split_term, with_term,
};
use crate::service::read::ReadIndex;
use crate::service::write::Propose;
use crate::service::{ClusterRefusal, GetConfig, Result, Revised, ServiceError};

#[test]
fn calls_and_operations_keep_their_encoding() {
    assert_eq!(encode_operation(&ReadIndex), b"\x02"[..]);
    let end = Propose::new(Command::EndSession { id: SessionId::new("s").unwrap() }, None);
    assert_eq!(encode_operation(&end), b"\x03\x05\x01s\x00\x00"[..]);
    let namespace = NamespaceName::new("n").unwrap();
    let key = ConfigKey::new("k").unwrap();
    let get = GetConfig { namespace, key, at: Some(Revision::new(7)) };
    assert_eq!(encode_operation(&get), b"\x28\x01n\x01k\x01\x07"[..]);
    let batch = ForwardedCall::Batch {
        operations: vec![Bytes::from_static(b"\x02")],
        request_ids: vec!["r".to_owned()],
    };
    assert_eq!(encode(&batch), b"\x00\x01\x01\x02\x01\x01r"[..]);
    assert_eq!(encode(&ForwardedCall::Remainder(9)), b"\x01\x09"[..]);
}

#[test]
fn a_requester_precedes_its_operation_and_a_damaged_one_is_not_anonymous() {
    assert_eq!(encode_request(&Requester::ANONYMOUS, &ReadIndex), b"\x02"[..]);
    assert_eq!(split_requester(b"\x02"), Some((Requester::ANONYMOUS, &b"\x02"[..])));
    let principal = Principal::new(Subject::new("token:a").unwrap());
    let requester = Requester { actor: Actor::Principal(principal), is_enforced: true };
    let request = encode_request(&requester, &ReadIndex);
    assert_eq!(split_requester(&request), Some((requester, &b"\x02"[..])));
    assert_eq!(split_requester(&request[..4]), None);
}

#[test]
fn a_term_precedes_the_requester_and_a_damaged_one_is_not_ignored() {
    let request = with_term(300, b"\x02");
    assert_eq!(request, b"\xff\xac\x02\x02"[..]);
    assert_eq!(split_term(&request), (Some(300), &b"\x02"[..]));
    assert_eq!(split_term(b"\x02"), (None, &b"\x02"[..]));
    assert_eq!(split_term(&request[..2]), (None, &request[..2]));
}

#[test]
fn results_keep_their_encoding() {
    let result = |result: Result<Revised<Success>>| encode(&result);
    let released = Revised { value: Success::Released, revision: Revision::new(7) };
    assert_eq!(result(Ok(released)), b"\x00\x09\x07"[..]);
    assert_eq!(result(Err(Rejection::NamespaceNotFound.into())), b"\x01\x00\x01"[..]);
    assert_eq!(result(Err(ServiceError::no_leader("x"))), b"\x01\x03\x01x"[..]);
    assert_eq!(result(Err(ServiceError::unknown("x", true))), b"\x01\x09\x01x\x01"[..]);
    let refusal = ServiceError::Cluster(ClusterRefusal::NodeLacksLevel, String::new());
    assert_eq!(result(Err(refusal)), b"\x01\x0f\x0c\x00"[..]);
    assert_eq!(result(Err(ServiceError::Unsupported)), b"\x01\x10"[..]);
    let batch = encode(&BatchResults { revision: Revision::new(7), results: vec![Bytes::from_static(b"r")] });
    assert_eq!(encode(&ResponseChunk { bytes: batch, remainder: None }), b"\x04\x07\x01\x01r\x00"[..]);
}

#[tokio::test]
async fn a_response_larger_than_a_frame_arrives_whole_and_leaves_nothing() {
    let response: Bytes = (0..=250).cycle().take(9 << 20 | 1).collect();
    let remainders = Remainders::default();
    let mut chunk = remainders.first_chunk(response.clone());
    let mut received = chunk.bytes.to_vec();
    while let Some(id) = chunk.remainder {
        chunk = remainders.first_chunk(remainders.take(id).unwrap());
        assert!(chunk.bytes.len() <= 1 << 20 && remainders.take(id).is_none());
        received.extend_from_slice(&chunk.bytes);
    }
    assert!(received == response);
}

#[test]
fn a_full_disk_and_a_standby_are_sent_as_earlier_releases_know_them() {
    let full = "the disks are too full for this request; shorten the retention, delete fewer keys at once, or expand the \
                volumes; nothing was changed";
    let standby = "this node is a standby, which serves only stale reads and watches; nothing was changed; use its primary";
    for (error, text) in [(ServiceError::DiskFull, full), (ServiceError::Standby, standby)] {
        let released = encode(&(3_u8, text));
        assert_eq!(encode(&error), released);
        assert_eq!(postcard::from_bytes(&released), Ok(error));
    }
}
