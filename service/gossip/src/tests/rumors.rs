//! Tests of which nodes receive a rumor.

use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_types::{NodeId, Term};

use super::{acquainted, node, record, rumors, sent, socket, statement};
use crate::simulation::{Happening, Network};
use crate::tests::property;
use crate::{Address, Body, Digest, Gossip, Record, Role, Settings, Stamp, Statement};

/// Rumors and nothing else.
fn rumors_to(fanout: usize) -> Settings {
    Settings { fanout, sync: None, heartbeat_rounds: None, ..Settings::default() }
}

/// Runs a round and returns the recipients of rumors about `subject`.
fn told(gossip: &mut Gossip, subject: u64) -> Vec<Address> {
    let outputs = gossip.tick(0);
    let is_about = |told: &Arc<Statement>| told.node == node(subject);
    let about = |body: &Body| matches!(body, Body::Rumors(told) if told.iter().any(is_about));
    sent(outputs).into_iter().filter(|(_, body)| about(body)).map(|(to, _)| to).collect()
}

fn fall_silent(gossip: &mut Gossip) {
    assert!((0..100).any(|_| sent(gossip.tick(0)).is_empty()), "a rumor never ends");
}

#[test]
fn an_update_is_sent_immediately_and_once_to_each_node() {
    let mut gossip = acquainted(rumors_to(2), 2..=6);
    fall_silent(&mut gossip);
    let mut told_to: Vec<Address> =
        sent(gossip.publish(Record { term: Term(6), ..record(1) })).into_iter().map(|(to, _)| to).collect();
    assert_eq!(told_to.len(), 2);
    told_to.extend(told(&mut gossip, 1));
    assert_eq!(told_to.len(), 4);
    told_to.extend(told(&mut gossip, 1));
    let everybody: BTreeSet<Address> = (2..=6).map(|id| Address::Socket(socket(id))).collect();
    assert_eq!((told_to.len(), told_to.into_iter().collect()), (5, everybody));
    assert_eq!(told(&mut gossip, 1), []);
}

#[test]
fn an_unconfirmed_recipient_is_asked_once_after_all_were_reached() {
    let mut gossip = acquainted(rumors_to(3), 2..=4);
    fall_silent(&mut gossip);
    assert_eq!(gossip.publish(Record { term: Term(6), ..record(1) }).len(), 3);
    let told = Arc::clone(gossip.table.get(node(1)).unwrap());
    let question = Body::Push(Digest::new(vec![(node(1), told.stamp)]).unwrap());
    let _ = gossip.handle(rumors(3, &[told]), socket(3), 0);
    let asked = sent(gossip.tick(0));
    assert_eq!(asked, [2, 4].map(|id| (Address::Socket(socket(id)), question.clone())));
    assert_eq!(gossip.tick(0), []);
}

#[test]
fn changed_measurements_start_no_rumor() {
    let mut gossip = acquainted(rumors_to(2), 2..=6);
    fall_silent(&mut gossip);
    assert_eq!(gossip.publish(Record { applied_index: 101, lag: 0, ..record(1) }), []);
    assert_ne!(gossip.publish(Record { role: Role::Leader, applied_index: 101, ..record(1) }), []);
}

#[test]
fn leaving_is_announced_immediately_and_is_irrevocable() {
    let mut gossip = acquainted(rumors_to(2), 2..=6);
    fall_silent(&mut gossip);
    assert_eq!(sent(gossip.leave()).len(), 2);
    assert_eq!(gossip.publish(record(1)), []);
    assert_eq!(gossip.record(node(1)).map(|record| record.leaving), Some(true));
}

#[test]
fn a_rumor_skips_its_senders_and_its_subject() {
    let mut gossip = acquainted(rumors_to(5), 2..=6);
    fall_silent(&mut gossip);
    let news = [statement(2, 1, 2)];
    for from in [3, 4] {
        assert_eq!(gossip.handle(rumors(from, &news), socket(from), 0), []);
    }
    let told_to = told(&mut gossip, 2);
    assert_eq!(told_to.len(), 2);
    assert!([5, 6].iter().all(|id| told_to.contains(&Address::Socket(socket(*id)))), "{told_to:?}");
}

#[test]
fn an_old_rumor_is_not_spread() {
    let mut gossip = acquainted(rumors_to(5), 2..=6);
    let _ = gossip.handle(rumors(3, &[statement(2, 1, 9)]), socket(3), 0);
    fall_silent(&mut gossip);
    for old in [statement(2, 1, 9), statement(2, 1, 8)] {
        assert_eq!(gossip.handle(rumors(4, &[old]), socket(4), 0), []);
        assert_eq!(told(&mut gossip, 2), []);
    }
}

/// Checks all messages between nodes as they are sent.
#[derive(Default)]
struct RumorChecker {
    /// The statements that each node received, with their senders.
    heard: BTreeSet<(usize, usize, NodeId, Stamp)>,
    /// The rumors that each node sent, with their recipients.
    told: BTreeSet<(usize, usize, NodeId, Stamp)>,
    rumors: usize,
}

impl RumorChecker {
    fn see(&mut self, happening: &Happening<'_>) {
        match happening {
            Happening::Sent { from, to, message } => {
                if let Body::Rumors(statements) = &message.body {
                    for Statement { node, stamp, .. } in statements.iter().map(AsRef::as_ref) {
                        let rumor = (*from, *to, *node, *stamp);
                        assert!(!self.heard.contains(&rumor), "told back: {rumor:?}");
                        assert!(self.told.insert(rumor), "told twice: {rumor:?}");
                        self.rumors += 1;
                    }
                }
            }
            Happening::Arrived { from, to, message } => {
                if let Body::Rumors(statements) | Body::Delta { statements, .. } = &message.body {
                    let heard = statements.iter().map(|known| (*to, *from, known.node, known.stamp));
                    self.heard.extend(heard);
                }
            }
            Happening::Judged { .. } => {}
        }
    }

    /// Forgets the records of a node that restarts.
    fn forget(&mut self, host: usize) {
        for seen in [&mut self.heard, &mut self.told] {
            seen.retain(|(whose, ..)| *whose != host);
        }
    }
}

proptest! {
    #![proptest_config(property(24))]

    #[test]
    fn no_rumor_returns_to_its_sender_or_is_sent_twice(
        nodes in 2_usize..12,
        fanout in 1_usize..5,
        loss_percent in 0_u64..40,
        seed: u64,
    ) {
        let settings = Settings { fanout, ..Settings::default() };
        let mut network = Network::strangers(nodes, settings, loss_percent, seed);
        let mut checker = RumorChecker::default();
        network.run(5_000, &mut |happening| checker.see(happening));
        network.cut(|from, to| from % 2 != to % 2);
        network.run(10_000, &mut |happening| checker.see(happening));
        network.heal();
        network.stop(0);
        network.run(1_000, &mut |happening| checker.see(happening));
        checker.forget(0);
        network.start(0);
        network.run(5_000, &mut |happening| checker.see(happening));
        prop_assert!(10 * nodes < checker.rumors, "vacuous: {} rumors", checker.rumors);
    }
}

#[test]
fn all_rumors_of_a_round_go_to_the_same_few() {
    let mut gossip = acquainted(rumors_to(2), 2..=40);
    let outputs = sent(gossip.tick(0));
    let mut statements: BTreeMap<Address, usize> = BTreeMap::new();
    for (to, body) in outputs {
        if let Body::Rumors(told) = body {
            *statements.entry(to).or_default() += told.len();
        }
    }
    // Of the forty rumors, two go to another node because their subject is one of the two partners.
    assert!(statements.len() <= 4, "{statements:?}");
    assert_eq!(statements.values().sum::<usize>(), 80);
}
