//! Measures failure detection: without faults, and when hosts stop, restart and are partitioned.

use holdfast_types::Random;

use crate::simulation::network::{Happening, Network};
use crate::{ROUND_MS, Settings, Status};

/// Time for the nodes to discover each other and learn the heartbeat intervals.
const WARM_UP_MS: u64 = 30_000;
/// Fault-free time before each round of faults, summed over all nodes. Every suspicion in it is
/// false.
const QUIET_NODE_MS: u64 = 3_600_000;
/// Duration of a partition, long enough for each half to consider the other dead.
const PARTITION_MS: u64 = 30_000;
/// Time after which a detection counts as failed.
const TIMEOUT_MS: u64 = 120_000;

/// The parameters of a simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HealthCase {
    /// Number of nodes. At first they know only the address of one.
    pub nodes: usize,
    /// The percentage of lost datagrams.
    pub loss_percent: u64,
    /// Number of fault rounds. In each, a host stops and restarts, and the network is partitioned
    /// and healed.
    pub faults: usize,
    /// The seed of all randomness.
    pub seed: u64,
}

/// The measured accuracy and speed of failure detection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthReport {
    /// Time without faults, summed over all nodes.
    pub quiet_node_ms: u64,
    /// Number of suspicions during that time.
    pub false_suspicions: usize,
    /// Number of times that a node was considered dead during that time.
    pub false_deaths: usize,
    /// For each stop of a host, the milliseconds until all others considered it dead.
    pub stops_ms: Vec<u64>,
    /// For each restart, the milliseconds until it and all others considered each other alive.
    pub restarts_ms: Vec<u64>,
    /// For each healed partition, the milliseconds until all nodes considered each other alive.
    pub healings_ms: Vec<u64>,
}

impl HealthReport {
    /// Returns the false suspicions per node-hour.
    #[must_use]
    pub fn false_suspicions_per_node_hour(&self) -> f64 {
        self.false_suspicions as f64 * 3_600_000.0 / self.quiet_node_ms as f64
    }
}

/// Observes nodes in quiet times and under faults.
#[must_use]
pub fn observe(case: &HealthCase) -> HealthReport {
    let HealthCase { nodes, loss_percent, faults, seed } = *case;
    let mut network = Network::strangers(nodes, Settings::default(), loss_percent, seed);
    let mut random = Random::new(seed);
    let mut report = HealthReport::default();
    network.run(WARM_UP_MS, &mut |_| {});
    for _ in 0..faults {
        run_without_faults(&mut network, &mut report);

        let host = random.index(nodes);
        network.stop(host);
        report.stops_ms.extend(wait(&mut network, |network| network.all_say(host, Status::Dead)));
        network.start(host);
        report.restarts_ms.extend(wait(&mut network, Network::all_are_alive));

        network.cut(|from, to| from % 2 != to % 2);
        network.run(PARTITION_MS, &mut |_| {});
        network.heal();
        report.healings_ms.extend(wait(&mut network, Network::all_are_alive));
    }
    report
}

/// Runs without faults, and counts the false suspicions and deaths.
fn run_without_faults(network: &mut Network, report: &mut HealthReport) {
    let nodes = network.hosts().len() as u64;
    let quiet_ms = QUIET_NODE_MS / nodes;
    network.run(quiet_ms, &mut |happening| match happening {
        Happening::Judged { status: Status::Suspect, .. } => report.false_suspicions += 1,
        Happening::Judged { status: Status::Dead, .. } => report.false_deaths += 1,
        Happening::Judged { status: Status::Alive, .. }
        | Happening::Sent { .. }
        | Happening::Arrived { .. } => {}
    });
    report.quiet_node_ms += nodes * quiet_ms;
}

/// Runs until `seen` holds, and returns the elapsed time.
fn wait(network: &mut Network, seen: impl Fn(&Network) -> bool) -> Option<u64> {
    let begun_ms = network.now_ms();
    while !seen(network) {
        if network.now_ms() - begun_ms >= TIMEOUT_MS {
            return None;
        }
        network.run(ROUND_MS, &mut |_| {});
    }
    Some(network.now_ms() - begun_ms)
}
