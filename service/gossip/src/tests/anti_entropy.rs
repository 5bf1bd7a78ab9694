//! Tests of anti-entropy between two nodes, in each mode.

use holdfast_types::{NodeId, Random};

use super::{acquainted, node, rumors, socket, statement};
use crate::{Address, Body, Gossip, Kind, Message, Output, ROUND_MS, Settings, SyncMode};

fn comparing(sync: SyncMode) -> Settings {
    Settings { fanout: 0, sync: Some(sync), sync_rounds: 1, heartbeat_rounds: None }
}

/// The version that a node knows of another one.
fn version(gossip: &Gossip, id: u64) -> Option<u64> {
    gossip.table.get(node(id)).map(|statement| statement.stamp.version)
}

/// Syncs node 1 with node 2, where each has a statement that the other lacks. Returns both nodes
/// and the exchanged messages.
fn compare(sync: SyncMode) -> (Gossip, Gossip, Vec<(NodeId, Kind)>) {
    let mut first = acquainted(comparing(sync), [2]);
    let mut second = Gossip::new(node(2), 1, super::record(2), comparing(sync), Random::new(2), 0);
    let told = [statement(1, 1_000, 1), statement(3, 1, 5), statement(4, 1, 5)];
    let _ = second.handle(rumors(3, &told), socket(3), 0);
    let told = [statement(3, 1, 7), statement(5, 1, 7)];
    let _ = first.handle(rumors(5, &told), socket(5), 0);

    let is_for_second = |output: &Output| match output {
        Output::Datagram { to, .. } => *to == Address::Socket(socket(2)),
        Output::Stream { .. } | Output::Status { .. } => false,
    };
    // Node 1 may pick other partners first.
    let rounds = (0..100).map(|round| first.tick(round * ROUND_MS));
    let rounds = rounds.map(|outputs| outputs.into_iter().filter(is_for_second).collect::<Vec<_>>());
    let mut outputs = rounds.into_iter().find(|outputs| !outputs.is_empty()).unwrap();
    let mut said = Vec::new();
    while let Some(output) = outputs.pop() {
        let Output::Datagram { to, message } = output else { continue };
        said.push((message.from, message.body.kind()));
        let (hearer, from) = if message.from == node(1) { (&mut second, 1) } else { (&mut first, 2) };
        assert_eq!(to, Address::Socket(socket(3 - from)));
        outputs.extend(hearer.handle(message, socket(from), 0));
    }
    (first, second, said)
}

#[test]
fn push_brings_the_other_node_up_to_date() {
    let (first, second, said) = compare(SyncMode::Push);
    assert_eq!(said, [(node(1), Kind::Push), (node(2), Kind::Delta), (node(1), Kind::Delta)]);
    assert_eq!([3, 4, 5].map(|id| version(&first, id)), [Some(7), None, Some(7)]);
    assert_eq!([3, 4, 5].map(|id| version(&second, id)), [Some(7), Some(5), Some(7)]);
}

#[test]
fn pull_brings_the_node_itself_up_to_date() {
    let (first, second, said) = compare(SyncMode::Pull);
    assert_eq!(said, [(node(1), Kind::Pull), (node(2), Kind::Delta)]);
    assert_eq!([3, 4, 5].map(|id| version(&first, id)), [Some(7), Some(5), Some(7)]);
    assert_eq!([3, 4, 5].map(|id| version(&second, id)), [Some(5), Some(5), None]);
}

#[test]
fn push_pull_brings_both_up_to_date() {
    let (first, second, said) = compare(SyncMode::PushPull);
    assert_eq!(said, [(node(1), Kind::PushPull), (node(2), Kind::Delta), (node(1), Kind::Delta)]);
    for gossip in [first, second] {
        assert_eq!([3, 4, 5].map(|id| version(&gossip, id)), [Some(7), Some(5), Some(7)]);
    }
}

#[test]
fn equal_tables_exchange_no_delta() {
    let (first, mut second, _) = compare(SyncMode::PushPull);
    let body = Body::PushPull(first.table.digest());
    assert_eq!(second.handle(Message { from: node(1), to: Some(node(2)), body }, socket(1), 0), []);
}

#[test]
fn what_is_too_long_for_a_datagram_goes_over_a_stream() {
    let mut known = acquainted(comparing(SyncMode::Pull), 2..=30);
    let newcomer = Gossip::new(node(99), 1, super::record(99), comparing(SyncMode::Pull), Random::new(2), 0);
    let body = Body::Pull(newcomer.table.digest());
    let outputs = known.handle(Message { from: node(99), to: None, body }, socket(99), 0);
    let [Output::Stream { to, message }] = &outputs[..] else { panic!("{outputs:?}") };
    assert_eq!(*to, Address::Socket(socket(99)), "it is unknown, and answered where it asks from");
    let Body::Delta { statements, .. } = &message.body else { panic!("{message:?}") };
    assert_eq!(statements.len(), 30);
}

#[test]
fn a_node_that_knows_nobody_asks_its_seeds_each_round() {
    let mut gossip = super::gossip(Settings::default());
    assert_eq!(gossip.tick(0), []);
    gossip.set_seeds(["seed:7702".to_owned()]);
    for _ in 0..3 {
        let outputs = super::sent(gossip.tick(0));
        let [(to, Body::PushPull(digest))] = &outputs[..] else { panic!("{outputs:?}") };
        assert_eq!((to, digest.iter().len()), (&Address::Name("seed:7702".to_owned()), 1));
    }
}
