//! Suspicion, probes and death, from the side of one node.

use super::{acquainted, node, record, rumors, sent, socket, statement};
use crate::{Address, Body, Gossip, Message, Output, ROUND_MS, Record, Settings, Statement, Status};
use std::sync::Arc;

/// Heartbeats and nothing else.
fn watching() -> Settings {
    Settings { fanout: 0, sync: None, ..Settings::default() }
}

/// Runs from `from_ms` to `to_ms` with a heartbeat of each `living` node every second, and returns
/// the outputs.
fn pass(gossip: &mut Gossip, from_ms: u64, to_ms: u64, living: &[u64]) -> Vec<(u64, Output)> {
    let mut outputs = Vec::new();
    for now_ms in (from_ms..to_ms).step_by(200) {
        if now_ms % 1_000 == 0 {
            for id in living {
                let heartbeat = statement(*id, 1, now_ms + 2);
                // Another node relays the heartbeat, so that no direct message is involved.
                outputs.extend(
                    gossip
                        .handle(rumors(9, &[heartbeat]), socket(9), now_ms)
                        .into_iter()
                        .map(|o| (now_ms, o)),
                );
            }
        }
        outputs.extend(gossip.tick(now_ms).into_iter().map(|output| (now_ms, output)));
    }
    outputs
}

/// Returns the status changes of a node, with their times.
fn statuses(outputs: &[(u64, Output)], id: u64) -> Vec<(u64, Status)> {
    let of_node = outputs.iter().filter_map(|(at_ms, output)| match output {
        Output::Status { node: whose, status } => (*whose == node(id)).then_some((*at_ms, *status)),
        Output::Datagram { .. } | Output::Stream { .. } => None,
    });
    of_node.collect()
}

fn probe(subject: u64, asker: u64) -> Body {
    Body::Probe { subject: node(subject), asker: node(asker) }
}

#[test]
fn a_silent_node_is_suspected_then_probed_and_then_dead() {
    let mut gossip = acquainted(watching(), 2..=6);
    pass(&mut gossip, 0, 10_000, &[2, 3, 4, 5, 6]);
    let outputs = pass(&mut gossip, 10_000, 20_000, &[3, 4, 5, 6]);
    let [(suspected_ms, Status::Suspect), (dead_ms, Status::Dead)] = statuses(&outputs, 2)[..] else {
        panic!("{:?}", statuses(&outputs, 2))
    };
    assert!((12_000..14_000).contains(&suspected_ms), "{suspected_ms}");
    assert!((1_500..2_500).contains(&(dead_ms - suspected_ms)), "{dead_ms}");
    let probes = sent(outputs.into_iter().map(|(_, output)| output).collect());
    let direct = probes.iter().filter(|(to, _)| *to == Address::Socket(socket(2))).count();
    assert!(probes.iter().all(|(_, body)| *body == probe(2, 1)), "{probes:?}");
    assert_eq!((direct, probes.len()), (3, 12), "three times itself, and each time three others");
    assert_eq!(gossip.health.status(node(3)), Some(Status::Alive));
}

#[test]
fn a_suspect_that_answers_is_alive_again() {
    let mut gossip = acquainted(watching(), 2..=3);
    let outputs = pass(&mut gossip, 0, 4_000, &[3]);
    assert_eq!(statuses(&outputs, 2).last().map(|(_, status)| *status), Some(Status::Suspect));
    // Another node relays the response, because the direct path is broken.
    let answer = Body::Answer { asker: node(1), statement: statement(2, 1, 4) };
    let outputs = gossip.handle(Message { from: node(3), to: Some(node(1)), body: answer }, socket(3), 4_000);
    assert_eq!(outputs, [Output::Status { node: node(2), status: Status::Alive }]);
}

#[test]
fn probes_and_responses_are_forwarded_once() {
    let mut gossip = acquainted(watching(), 2..=4);
    let mut hear = |from: u64, body: Body| {
        sent(gossip.handle(Message { from: node(from), to: Some(node(1)), body }, socket(from), 0))
    };
    let to = |id| Address::Socket(socket(id));

    // Node 2 probes this node, which responds.
    let answers = hear(2, probe(1, 2));
    let [(address, Body::Answer { asker, statement: own })] = &answers[..] else { panic!("{answers:?}") };
    assert_eq!((address, *asker, own.node), (&to(2), node(2), node(1)));
    // Node 2 probes node 3 through this node, which forwards the probe and the response.
    assert_eq!(hear(2, probe(3, 2)), [(to(3), probe(3, 2))]);
    let answer = Body::Answer { asker: node(2), statement: statement(3, 1, 2) };
    assert_eq!(hear(3, answer.clone()), [(to(2), answer.clone())]);
    // Neither is forwarded if it was already relayed.
    assert_eq!(hear(4, probe(3, 2)), []);
    assert_eq!(hear(4, answer), []);
}

#[test]
fn a_leaving_node_is_dead_without_a_probe() {
    let mut gossip = acquainted(watching(), 2..=3);
    let leaving = Record { leaving: true, ..record(2) };
    let last = Arc::new(Statement { record: leaving, ..Statement::clone(&statement(2, 1, 2)) });
    let _ = gossip.handle(rumors(2, &[last]), socket(2), 0);
    let outputs = pass(&mut gossip, 0, 10_000, &[3]);
    assert!(matches!(statuses(&outputs, 2)[..], [(_, Status::Dead)]), "{:?}", statuses(&outputs, 2));
    assert_eq!(sent(outputs.into_iter().map(|(_, output)| output).collect()), []);
}

#[test]
fn a_dead_node_is_revived_by_two_statements_or_a_direct_message() {
    let mut dead = acquainted(watching(), 2..=3);
    pass(&mut dead, 0, 10_000, &[3]);
    assert_eq!(dead.health.status(node(2)), Some(Status::Dead));

    let mut gossip = dead.clone();
    assert_eq!(gossip.handle(rumors(3, &[statement(2, 1, 5)]), socket(3), 10_000), []);
    assert_eq!(gossip.health.status(node(2)), Some(Status::Dead));
    let revived = [Output::Status { node: node(2), status: Status::Alive }];
    assert_eq!(gossip.handle(rumors(3, &[statement(2, 1, 6)]), socket(3), 11_000), revived);

    let mut gossip = dead.clone();
    assert_eq!(gossip.handle(rumors(2, &[]), socket(2), 10_000), revived);
    let mut gossip = dead;
    assert_eq!(gossip.handle(rumors(3, &[statement(2, 2, 1)]), socket(3), 10_000), revived, "restarted");
}

#[test]
fn a_stalled_node_suspects_no_other() {
    let mut gossip = acquainted(watching(), 2..=6);
    pass(&mut gossip, 0, 10_000, &[2, 3, 4, 5, 6]);
    let woken_ms = 3_600_000;
    assert_eq!(gossip.tick(woken_ms), []);
    let outputs = pass(&mut gossip, woken_ms + 200, woken_ms + 10_200, &[2, 3, 4, 5, 6]);
    assert_eq!(outputs, []);
}

#[test]
fn the_dead_are_forgotten_after_a_day_and_stay_so() {
    let mut gossip = acquainted(watching(), 2..=3);
    pass(&mut gossip, 0, 10_000, &[3]);
    let day_ms = 86_400_000;
    // A clock jump counts as a stall, which does not affect dead nodes.
    let _ = gossip.tick(day_ms + 10_000);
    assert_eq!(gossip.record(node(2)), None);
    let _ = gossip.handle(rumors(3, &[statement(2, 1, 1)]), socket(3), day_ms + 10_000);
    assert_eq!(gossip.record(node(2)), None, "an old statement does not bring it back");
    let _ = gossip.handle(rumors(2, &[statement(2, 2, 1)]), socket(2), day_ms + 10_000);
    assert_eq!(gossip.record(node(2)), Some(&record(2)), "a restart does");
}

#[test]
fn silence_is_measured_in_rounds_that_the_driver_ran() {
    assert_eq!(1_000 % ROUND_MS, 0, "heartbeats fall on rounds");
}
