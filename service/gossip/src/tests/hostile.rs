//! Tests with messages that no correct node sends. A node that has the key may still have a bug.

use proptest::prelude::*;
use std::sync::Arc;

use holdfast_types::{NodeId, Term};

use super::{acquainted, node, record, socket};
use crate::limits::{DATAGRAM_BYTES_MAX, STREAM_BYTES_MAX};
use crate::tests::property;
use crate::{Body, ClusterTag, Digest, Message, Output, Record, Role, Settings, Stamp, Statement};

/// Few ids, so that they collide; one of them is the node's own.
fn any_node() -> impl Strategy<Value = NodeId> {
    (1_u64..8).prop_map(node)
}

fn any_stamp() -> impl Strategy<Value = Stamp> {
    let number = || prop_oneof![4 => 0_u64..4, 1 => Just(1_000), 1 => Just(u64::MAX - 1)];
    (number(), number()).prop_map(|(generation, version)| Stamp { generation, version })
}

fn any_digest() -> impl Strategy<Value = Digest> {
    let stamp = prop_oneof![9 => any_stamp(), 1 => Just(Stamp::LAST)];
    prop::collection::btree_map(any_node(), stamp, 0..8)
        .prop_map(|known| Digest::new(known.into_iter().collect()).unwrap())
}

fn any_statement() -> impl Strategy<Value = Arc<Statement>> {
    let dead = prop::collection::vec(any_node(), 0..4);
    (any_node(), any_stamp(), dead, any::<bool>(), any::<u64>(), "[a-z]{0,200}").prop_map(
        |(node, stamp, dead, leaving, term, name)| {
            let record = Record { name, leaving, term: Term(term), role: Role::Leader, ..record(1) };
            Arc::new(Statement { node, stamp, record, dead, later: Vec::new() })
        },
    )
}

fn any_message() -> impl Strategy<Value = Message> {
    let statements = || prop::collection::vec(any_statement(), 0..8);
    let body = prop_oneof![
        any_digest().prop_map(Body::Push),
        any_digest().prop_map(Body::Pull),
        any_digest().prop_map(Body::PushPull),
        (statements(), any_digest()).prop_map(|(statements, wanted)| Body::Delta { statements, wanted }),
        statements().prop_map(Body::Rumors),
        (any_node(), any_node()).prop_map(|(subject, asker)| Body::Probe { subject, asker }),
        (any_node(), any_statement()).prop_map(|(asker, statement)| Body::Answer { asker, statement }),
    ];
    let to = prop::option::of(Just(node(1)));
    (any_node(), to, body).prop_map(|(from, to, body)| Message { from, to, body })
}

proptest! {
    #![proptest_config(property(300))]

    #[test]
    fn any_input_leaves_a_node_sending_valid_messages(
        steps in prop::collection::vec((any_message(), 0_u64..20_000, any::<bool>()), 1..40),
    ) {
        let mut gossip = acquainted(Settings::default(), 2..=4);
        let mut now_ms = 0;
        for (message, pause_ms, by_datagram) in steps {
            now_ms += pause_ms;
            let known = gossip.table.digest();
            let mut outputs = if by_datagram {
                gossip.handle(message, socket(7), now_ms)
            } else {
                gossip.handle_stream(message, now_ms)
            };
            let after = gossip.table.digest();
            prop_assert!(known.iter().zip(after.iter()).all(|(before, after)| after.0 <= before.0));
            let went_back = known.iter().find(|(node, stamp)| gossip.table.get(*node).unwrap().stamp < *stamp);
            prop_assert_eq!(went_back, None);
            outputs.extend(gossip.tick(now_ms));
            let cluster = ClusterTag::of("tour");
            for output in outputs {
                let (message, bytes_max) = match output {
                    Output::Datagram { message, .. } => (message, DATAGRAM_BYTES_MAX),
                    Output::Stream { message, .. } => (message, STREAM_BYTES_MAX),
                    Output::Status { .. } => continue,
                };
                let bytes = message.encode(cluster);
                prop_assert!(bytes.len() <= bytes_max);
                prop_assert_eq!(bytes.len(), message.encoded_bytes());
                prop_assert_eq!(Message::decode(cluster, &bytes), Ok(message));
            }
            let _ = (gossip.view(now_ms), gossip.leader());
        }
    }
}
