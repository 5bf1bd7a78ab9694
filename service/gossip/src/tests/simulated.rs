//! Tests of dissemination speed and failure detection in simulated clusters. `holdfast gossip-sim`
//! prints the full table.

use proptest::prelude::*;
use std::collections::BTreeSet;

use holdfast_types::Term;

use crate::simulation::{
    Happening, HealthCase, HealthReport, Mode, Network, Spread, SpreadCase, node, observe, rounds_at_best,
    spread,
};
use crate::tests::property;
use crate::{Settings, Status, SyncMode};

/// Many changes among few nodes, and few among many; an odd number, so that the median is one of them.
fn simulated(nodes: usize, mode: Mode, loss_percent: u64) -> Spread {
    let changes = (1_000 / nodes).clamp(5, 201) | 1;
    spread(&SpreadCase { nodes, mode, loss_percent, changes, seed: 1 })
}

const ALL_MODES: [Mode; 7] = [
    Mode::AntiEntropy(SyncMode::Push),
    Mode::AntiEntropy(SyncMode::Pull),
    Mode::AntiEntropy(SyncMode::PushPull),
    Mode::Rumors { fanout: 1 },
    Mode::Rumors { fanout: 2 },
    Mode::Rumors { fanout: 3 },
    Mode::Both { fanout: 3 },
];

#[test]
#[ignore = "slow: make test-all"]
fn a_change_reaches_all_within_three_rounds_of_the_best() {
    for (nodes, mode) in
        [3, 10, 30, 100, 300].into_iter().flat_map(|nodes| ALL_MODES.map(|mode| (nodes, mode)))
    {
        let (median, _) = simulated(nodes, mode, 0).rounds();
        assert!(
            median.is_some_and(|rounds| rounds <= rounds_at_best(nodes) + 3),
            "{nodes} {mode:?}: {median:?}"
        );
    }
}

#[test]
fn in_a_round_each_node_is_the_partner_of_exactly_one_other() {
    for nodes in 2..12 {
        let mut network = Network::acquainted(nodes, Settings::default(), 0, 1);
        // Let every node tick within the new second.
        network.run(500, &mut |_| {});
        for _ in 0..20 {
            network.run(1_000, &mut |_| {});
            let mut partners = BTreeSet::new();
            for host in network.hosts() {
                let place = network.gossip(host).partners(1_000).next().unwrap();
                let others: Vec<usize> = network.hosts().filter(|other| *other != host).collect();
                assert!(partners.insert(others[place]), "{nodes} nodes: two turn to host {}", others[place]);
            }
        }
    }
}

#[test]
#[ignore = "slow: make test-all"]
fn a_thousand_nodes_are_reached_as_fast() {
    let case =
        SpreadCase { nodes: 1_000, mode: Mode::Both { fanout: 3 }, loss_percent: 10, changes: 3, seed: 1 };
    let (median, worst) = spread(&case).rounds();
    assert!(
        median.is_some_and(|rounds| rounds <= 13) && worst.is_some_and(|rounds| rounds <= 18),
        "{median:?} {worst:?}"
    );
}

#[test]
fn rumors_survive_losses_and_anti_entropy_covers_the_rest() {
    for nodes in [3, 10, 30, 100, 300] {
        let rumors = simulated(nodes, Mode::Rumors { fanout: 3 }, 10);
        assert!(rumors.reach() >= 0.99, "{nodes}: {}", rumors.reach());
        let (_, worst) = simulated(nodes, Mode::Both { fanout: 3 }, 10).rounds();
        assert!(worst.is_some_and(|rounds| rounds <= rounds_at_best(nodes) + 8), "{nodes}: {worst:?}");
    }
}

#[test]
#[ignore = "slow: make test-all"]
fn no_healthy_node_is_suspected_and_a_stopped_one_is_detected() {
    for (nodes, loss_percent) in [(3, 0), (5, 10), (10, 30)] {
        let report = observe(&HealthCase { nodes, loss_percent, faults: 5, seed: 1 });
        let HealthReport { false_suspicions, false_deaths, stops_ms, restarts_ms, healings_ms, .. } = &report;
        assert_eq!((*false_suspicions, *false_deaths), (0, 0), "{report:?}");
        for (times_ms, bound_ms) in [(stops_ms, 10_000), (restarts_ms, 5_000), (healings_ms, 10_000)] {
            let in_time = times_ms.iter().filter(|ms| **ms <= bound_ms).count();
            assert_eq!(in_time, 5, "{nodes} nodes, {loss_percent} % lost: {report:?}");
        }
    }
}

#[test]
fn a_node_that_only_one_other_reaches_is_alive_for_all() {
    let is_cut_off = |host: usize| host == 4;
    let both_ways = |from: usize, to: usize| (is_cut_off(from) && to != 3) || (is_cut_off(to) && from != 3);
    let only_out = |from: usize, to: usize| is_cut_off(to) && from != 3;
    for is_cut in [&both_ways as &dyn Fn(usize, usize) -> bool, &only_out] {
        let mut network = Network::strangers(5, Settings::default(), 10, 1);
        network.run(10_000, &mut |_| {});
        network.cut(is_cut);
        network.run(60_000, &mut |happening| {
            assert!(!matches!(happening, Happening::Judged { status: Status::Dead, .. }), "{happening:?}");
        });
        assert!(network.all_are_alive());
    }
}

proptest! {
    #![proptest_config(property(16))]

    #[test]
    fn after_a_partition_all_know_the_newest_of_all(
        nodes in 2_usize..10,
        loss_percent in 0_u64..30,
        cut_ms in 1_000_u64..60_000,
        seed: u64,
    ) {
        let mut network = Network::strangers(nodes, Settings::default(), loss_percent, seed);
        network.run(10_000, &mut |_| {});
        network.cut(|from, to| from % 2 != to % 2);
        network.run(cut_ms, &mut |_| {});
        for host in 0..nodes {
            network.enter_term(host, Term(host as u64 + 1), &mut |_| {});
        }
        network.heal();
        network.run(20_000, &mut |_| {});
        for (observer, host) in (0..nodes).flat_map(|observer| (0..nodes).map(move |host| (observer, host))) {
            let known = network.gossip(observer).record(node(host)).map(|record| record.term);
            prop_assert_eq!(known, Some(Term(host as u64 + 1)), "host {} at host {}", host, observer);
        }
        prop_assert!(network.all_are_alive());
    }
}
