//! Tests of the message encoding: bytes pinned in `wire_1.txt`, and decoding of untrusted input.

use proptest::prelude::*;
use std::sync::Arc;

use super::{node, record, statement};
use crate::codec::RUMORS_HEADER_BYTES;
use crate::limits::{
    DATAGRAM_BYTES_MAX, DEAD_TOLD_MAX, LATER_BYTES_MAX, NODES_MAX, STREAM_BYTES_MAX, TEXT_BYTES_MAX,
};
use crate::tests::property;
use crate::{Body, ClusterTag, DecodeError, Digest, Kind, Message, Record, Role, Stamp, Statement, VERSION};

/// Changing a line of this file changes the format, which needs a new version and a reader for the
/// old one.
const PINNED: &str = include_str!("wire_1.txt");

fn tour() -> ClusterTag {
    ClusterTag::of("tour")
}

fn pinned(name: &str) -> Vec<u8> {
    let line = PINNED.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = "));
    let hex = line.unwrap_or_else(|| panic!("nothing is pinned as {name}"));
    let digits = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(digits).collect()
}

#[test]
fn the_bytes_of_every_kind_of_message_are_pinned() {
    let digest = || {
        let stamp = |generation, version| Stamp { generation, version };
        Digest::new(vec![(node(1), stamp(1_000, 7)), (node(2), stamp(900, 1))]).unwrap()
    };
    let known = statement(1, 1_000, 7);
    let leader = Record { role: Role::Leader, quorum_ack_ms: Some(12), ..record(1) };
    let known = Arc::new(Statement { record: leader, dead: vec![node(3)], ..Statement::clone(&known) });
    let wanted = Digest::new(vec![(node(3), Stamp::NONE)]).unwrap();
    let bodies = [
        Body::Push(digest()),
        Body::Pull(digest()),
        Body::PushPull(digest()),
        Body::Delta { statements: vec![known.clone()], wanted },
        Body::Rumors(vec![known.clone()]),
        Body::Probe { subject: node(3), asker: node(2) },
        Body::Answer { asker: node(2), statement: known },
    ];
    assert_eq!(bodies.each_ref().map(Body::kind), Kind::ALL);
    for body in bodies {
        let name = body.kind().name();
        let message = Message { from: node(2), to: Some(node(1)), body };
        assert_eq!(message.encode(tour()), pinned(name), "{name}");
        assert_eq!(Message::decode(tour(), &pinned(name)), Ok(message), "{name}");
    }
}

#[test]
fn a_message_that_is_not_for_this_node_says_why() {
    let bytes = pinned("rumors");
    assert_eq!(Message::decode(ClusterTag::of("other"), &bytes), Err(DecodeError::OtherCluster));
    let mut newer = bytes.clone();
    newer[0] = VERSION + 1;
    assert_eq!(Message::decode(tour(), &newer), Err(DecodeError::OtherVersion { version: VERSION + 1 }));
    for at in 1..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert_eq!(Message::decode(tour(), &damaged), Err(DecodeError::Checksum), "byte {at}");
        let cut = Message::decode(tour(), &bytes[..at]);
        assert!(matches!(cut, Err(DecodeError::Checksum | DecodeError::Malformed)), "cut at {at}: {cut:?}");
    }
    assert_eq!(Message::decode(tour(), &[]), Err(DecodeError::Malformed));
}

#[test]
fn what_a_newer_version_adds_to_a_statement_is_passed_on_unread() {
    let newer = Statement { later: vec![1, 2, 3], ..Statement::clone(&statement(1, 1, 1)) };
    let message = Message {
        from: node(2),
        to: Some(node(1)),
        body: Body::Rumors(vec![Arc::new(newer), statement(2, 1, 1)]),
    };
    assert_eq!(Message::decode(tour(), &message.encode(tour())), Ok(message));
}

#[test]
fn the_longest_statement_reads_back_and_a_table_of_them_fits_a_stream() {
    let text = || "x".repeat(TEXT_BYTES_MAX);
    let record =
        Record { name: text(), api: text(), peer: text(), gossip: text(), software: text(), ..record(1) };
    let dead = vec![node(9); DEAD_TOLD_MAX];
    let later = vec![0; LATER_BYTES_MAX];
    let longest = Arc::new(Statement { record, dead, later, ..Statement::clone(&statement(1, 1, 1)) });
    let table = Message { from: node(2), to: Some(node(1)), body: Body::Rumors(vec![longest; NODES_MAX]) };
    let bytes = table.encode(tour());
    assert!(bytes.len() <= STREAM_BYTES_MAX, "{}", bytes.len());
    assert_eq!(Message::decode(tour(), &bytes), Ok(table));
}

#[test]
fn rumors_fill_datagrams_and_never_exceed_them() {
    assert_eq!(
        Message { from: node(1), to: None, body: Body::Rumors(vec![]) }.encoded_bytes(),
        RUMORS_HEADER_BYTES
    );
    let long = Record { name: "x".repeat(200), ..record(1) };
    let long = Arc::new(Statement { record: long, ..Statement::clone(&statement(1, 1, 1)) });
    let statements = (1..100).map(|id| if id % 3 == 0 { long.clone() } else { statement(id, 1, 1) });
    let packets = crate::rumor_mongering::packets(statements);
    assert_eq!(packets.iter().map(Vec::len).sum::<usize>(), 99);
    let sizes =
        packets.into_iter().map(|packet| Message { from: node(1), to: None, body: Body::Rumors(packet) });
    let sizes: Vec<usize> = sizes.map(|message| message.encode(tour()).len()).collect();
    assert!(sizes.iter().all(|size| *size <= DATAGRAM_BYTES_MAX), "{sizes:?}");
    let pairs = sizes.windows(2).all(|pair| pair[0] + pair[1] > DATAGRAM_BYTES_MAX);
    assert!(pairs, "two of them fit one: {sizes:?}");
}

/// A message whose checksum holds, of this kind, with anything after it.
fn sealed(kind: u8, body: &[u8]) -> Vec<u8> {
    let empty = Message { from: node(1), to: None, body: Body::Rumors(vec![]) }.encode(tour());
    let mut bytes = [&empty[..25], &[kind], body].concat();
    let checksum = crc32c::crc32c(&bytes[5..]);
    bytes[1..5].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

proptest! {
    #![proptest_config(property(2_000))]

    #[test]
    fn no_bytes_panic_and_those_that_read_are_written_the_same(
        kind in 0_u8..9,
        body in prop::collection::vec(prop_oneof![3 => Just(0_u8), 2 => 1_u8..4, 1 => any::<u8>()], 0..200),
    ) {
        let bytes = sealed(kind, &body);
        if let Ok(message) = Message::decode(tour(), &bytes) {
            prop_assert_eq!(message.encode(tour()), bytes);
        }
    }

    #[test]
    fn a_pinned_message_with_other_bytes_in_it_never_panics(
        kind in 1_u8..8,
        at in 0_usize..200,
        patch in prop::collection::vec(any::<u8>(), 1..9),
    ) {
        let mut body = pinned("delta")[26..].to_vec();
        let at = at % (body.len() - patch.len());
        body[at..at + patch.len()].copy_from_slice(&patch);
        let bytes = sealed(kind, &body);
        if let Ok(message) = Message::decode(tour(), &bytes) {
            prop_assert_eq!(message.encode(tour()), bytes);
        }
    }
}
