//! Tests of the health view: votes on a death, addresses and the leader hint.

use std::sync::Arc;

use holdfast_types::{LeaderId, Term};

use super::{acquainted, node, record, rumors, socket, statement};
use crate::{Gossip, Record, Role, Settings, Statement, Status, leader};

#[test]
fn a_death_is_shown_with_the_number_of_nodes_that_agree() {
    let mut gossip = acquainted(Settings { sync: None, ..Settings::default() }, 2..=5);
    for now_ms in (0..=10_000).step_by(200) {
        for id in 3..=5 {
            // Nodes 3 and 4 consider node 2 dead, and node 5 does not.
            let dead = if id == 5 { vec![] } else { vec![node(2)] };
            let told = Arc::new(Statement { dead, ..Statement::clone(&statement(id, 1, now_ms + 2)) });
            let _ = gossip.handle(rumors(id, &[told]), socket(id), now_ms);
        }
        let _ = gossip.tick(now_ms);
    }
    let view = gossip.view(10_000);
    let seen: Vec<_> = view.iter().map(|its| (its.node, its.status, its.dead_by, its.alive_by)).collect();
    let others = [3, 4, 5].map(|id| (node(id), Status::Alive, 0, 3));
    assert_eq!(seen[0], (node(1), Status::Alive, 0, 3));
    assert_eq!(seen[1], (node(2), Status::Dead, 3, 1), "this node agrees with two of three");
    assert_eq!(seen[2..], others);
    assert!(view[1].phi > 8.0 && view[1].since_ms < 10_000 && view[2].phi < 1.0, "{view:?}");
    assert_eq!((view[0].since_ms, view[0].record), (10_000, &record(1)));
}

#[test]
fn the_last_source_address_of_a_node_is_kept_until_it_is_dead() {
    let mut gossip = acquainted(Settings { sync: None, ..Settings::default() }, 2..=3);
    let heard_at = |gossip: &Gossip| gossip.heard_at().collect::<Vec<_>>();
    assert_eq!(heard_at(&gossip), [(node(2), socket(2)), (node(3), socket(3))]);
    // Node 2 restarted at another address. A relayed statement does not reveal that address.
    let anew = [statement(2, 2, 1)];
    let _ = gossip.handle(rumors(3, &anew), socket(3), 0);
    assert_eq!(heard_at(&gossip)[0], (node(2), socket(2)));
    let _ = gossip.handle(rumors(2, &anew), socket(9), 0);
    assert_eq!(heard_at(&gossip)[0], (node(2), socket(9)));
    for now_ms in (0..=10_000).step_by(200) {
        let _ = gossip.handle(rumors(3, &[statement(3, 1, now_ms + 2)]), socket(3), now_ms);
        let _ = gossip.tick(now_ms);
    }
    assert_eq!(heard_at(&gossip), [(node(3), socket(3))]);
}

#[test]
fn the_leader_of_the_highest_term_leads_and_nobody_while_it_has_none() {
    let at = |id: u64, role, term| (node(id), Record { role, term: Term(term), ..record(id) });
    let leads = |records: &[(holdfast_types::NodeId, Record)]| {
        leader(records.iter().map(|(node, record)| (*node, record)))
    };
    let mut records = vec![at(1, Role::Leader, 7), at(2, Role::Follower, 7), at(3, Role::Leader, 6)];
    assert_eq!(leads(&records), Some(LeaderId { term: Term(7), node: node(1) }));
    records.push(at(4, Role::Candidate, 8));
    assert_eq!(leads(&records), None, "an election is under way");
    records.push(at(2, Role::Leader, 8));
    assert_eq!(leads(&records), Some(LeaderId { term: Term(8), node: node(2) }));
    assert_eq!(leads(&[]), None);
}

#[test]
fn a_dead_leader_is_not_reported_as_leader() {
    let mut gossip = acquainted(Settings { sync: None, ..Settings::default() }, 2..=3);
    let record = Record { role: Role::Leader, ..record(2) };
    let leads = Arc::new(Statement { record, ..Statement::clone(&statement(2, 1, 2)) });
    let _ = gossip.handle(rumors(2, &[leads]), socket(2), 0);
    assert_eq!(gossip.leader(), Some(LeaderId { term: Term(5), node: node(2) }));
    for now_ms in (0..10_000).step_by(200) {
        let _ = gossip.tick(now_ms);
    }
    assert_eq!(gossip.leader(), None);
}
