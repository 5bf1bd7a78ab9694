//! Tests of which statements are accepted: generations, removed nodes and a full table.

use super::{acquainted, gossip, node, record, rumors, sent, socket, statement};
use crate::limits::NODES_MAX;
use crate::{Address, Body, Digest, Gossip, Message, Output, Settings, Stamp, Status};

fn quiet() -> Settings {
    Settings { fanout: 1, sync: None, heartbeat_rounds: None, ..Settings::default() }
}

fn stamp(gossip: &Gossip, id: u64) -> Option<(u64, u64)> {
    gossip.table.get(node(id)).map(|known| (known.stamp.generation, known.stamp.version))
}

#[test]
fn a_new_generation_supersedes_the_old_one() {
    let mut gossip = acquainted(quiet(), [2]);
    for (generation, version, known) in [(1, 900, (1, 900)), (2, 1, (2, 1)), (1, 901, (2, 1)), (2, 2, (2, 2))]
    {
        let _ = gossip.handle(rumors(3, &[statement(2, generation, version)]), socket(3), 0);
        assert_eq!(stamp(&gossip, 2), Some(known));
    }
}

#[test]
fn a_node_whose_clock_went_back_moves_to_a_higher_generation() {
    let past = Stamp { generation: 5_000, version: 70 };
    let known = || Digest::new(vec![(node(1), past)]).unwrap();
    let told = [
        Body::Rumors(vec![statement(1, past.generation, past.version)]),
        Body::Push(known()),
        Body::Delta { statements: Vec::new(), wanted: known() },
    ];
    for body in told {
        let mut gossip = acquainted(quiet(), [2]);
        assert_eq!((gossip.generation(), stamp(&gossip, 1)), (1_000, Some((1_000, 1))));
        let _ = gossip.handle(Message { from: node(2), to: Some(node(1)), body }, socket(2), 0);
        assert_eq!((gossip.generation(), stamp(&gossip, 1)), (5_001, Some((5_001, 1))));
        let told = sent(gossip.tick(0));
        let own = Stamp { generation: 5_001, version: 1 };
        let tells = |body: &Body| matches!(body, Body::Rumors(told) if told[0].stamp == own);
        assert!(told.iter().any(|(_, body)| tells(body)), "{told:?}");
    }
}

#[test]
fn only_an_addressed_message_proves_address_and_liveness() {
    let mut gossip = acquainted(quiet(), [2]);
    let body = || Body::Probe { subject: node(1), asker: node(2) };
    for (to, place, heard_at) in [(None, 9, 2), (Some(node(1)), 3, 3)] {
        let outputs = gossip.handle(Message { from: node(2), to, body: body() }, socket(place), 0);
        let [Output::Datagram { to: address, message }] = &outputs[..] else { panic!("{outputs:?}") };
        assert_eq!((address, message.to), (&Address::Socket(socket(place)), to.map(|_| node(2))));
        assert_eq!(gossip.heard_at().collect::<Vec<_>>(), [(node(2), socket(heard_at))]);
    }
}

#[test]
fn messages_from_and_about_a_removed_node_are_ignored() {
    let mut gossip = acquainted(quiet(), [2, 3]);
    gossip.remove(node(2));
    let news = [statement(2, 9, 9), statement(4, 1, 1)];
    let _ = gossip.handle(rumors(3, &news), socket(3), 0);
    assert_eq!((gossip.record(node(2)), gossip.record(node(4))), (None, Some(&record(4))));
    assert_eq!(gossip.handle(rumors(2, &[statement(5, 1, 1)]), socket(2), 0), []);
    assert_eq!(gossip.record(node(5)), None);
    gossip.remove(node(1));
    assert_eq!(gossip.record(node(1)), Some(&record(1)), "a node does not forget itself");
}

#[test]
fn its_own_messages_change_nothing() {
    let mut gossip = gossip(quiet());
    assert_eq!(gossip.handle(rumors(1, &[statement(2, 1, 1)]), socket(1), 0), []);
    assert_eq!(gossip.record(node(2)), None);
}

#[test]
fn a_full_table_evicts_only_the_longest_dead_node() {
    let ids = NODES_MAX as u64;
    let settings = Settings { heartbeat_rounds: Some(5), ..quiet() };
    let mut gossip = super::gossip(settings);
    let everybody: Vec<_> = (2..=ids).map(|id| statement(id, 1, 1)).collect();
    let _ = gossip.handle_stream(rumors(2, &everybody), 0);
    let hear_of_newcomer = |gossip: &mut Gossip, now_ms| {
        let _ = gossip.handle(rumors(2, &[statement(ids + 1, 1, 1)]), socket(2), now_ms);
        gossip.record(node(ids + 1)).is_some()
    };
    assert!(!hear_of_newcomer(&mut gossip, 0));
    let mut now_ms = 0;
    while gossip.health.status(node(7)) != Some(Status::Dead) {
        now_ms += 200;
        let _ = gossip.tick(now_ms);
    }
    assert!(hear_of_newcomer(&mut gossip, now_ms));
    assert_eq!(gossip.table.len(), NODES_MAX);
}
