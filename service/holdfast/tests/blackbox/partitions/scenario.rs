//! The setup of the partition scenarios: a cluster with one host per node, clients that use all nodes, and the check of
//! their history.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{
    Binary, CallClient, Cluster, Network, NodeOptions, OperationCounts, Polled, Recorder, Scratch, Workload,
    WorkloadOptions, http_builder, poll, save_recording, soak,
};
use holdfast_tests::history::{Budget, ClientId, Header, Ledger, Recording, check};
use tokio_util::sync::CancellationToken;

use crate::gossip::{KEY, with_key};
use crate::partitions::probe::AvailabilityProbe;

const SEED_DEFAULT: u64 = 20_260_601;
/// Timeout of a client's call, so that a partitioned node does not keep the client from the others for long.
const CALL_TIMEOUT: Duration = Duration::from_millis(700);
/// The minimum number of informative operations in the history.
const OPERATIONS_MIN: usize = 150;
/// Timeout for all nodes to converge once the writes have stopped.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// The first id of the clients that a scenario creates itself.
const OWN_CLIENTS: u32 = 100;

/// The longest allowed outage after the leader is partitioned: its lease, an election timeout, an election, and a
/// margin for a busy machine.
pub(super) const FAILOVER_MAX: Duration = Duration::from_millis(2_500);

/// A cluster under load, and its network.
#[derive(Debug)]
pub(super) struct PartitionedCluster {
    pub(super) cluster: Cluster,
    /// The writes whose gaps are checked.
    pub(super) probe: AvailabilityProbe,
    recorder: Recorder,
    network: Network,
}

impl PartitionedCluster {
    /// Cuts the directions for which `is_cut(from, to)` is true, and restores all others. Returns the time of the
    /// change.
    pub(super) fn cut(&self, is_cut: impl Fn(usize, usize) -> bool) -> Result<Instant> {
        self.network.cut(is_cut)?;
        Ok(Instant::now())
    }

    /// Heals the network, and waits until all nodes follow one leader. The partitioned nodes must not have raised their
    /// terms above the leader's: their return may cost at most one election.
    pub(super) async fn heal(&self) -> Result<()> {
        let leader = self.cluster.wait_leader().await?;
        let before = self.cluster.status(leader).await?.term.context("a leader has a term")?;
        self.network.heal()?;
        self.cluster.wait_serving().await?;
        let after = self.term().await?;
        ensure!(after <= before + 1, "the return led from term {before} to {after}");
        Ok(())
    }

    /// The highest term that a node knows.
    pub(super) async fn term(&self) -> Result<u64> {
        let mut highest = None;
        for index in 0..self.cluster.nodes().len() {
            highest = highest.max(self.cluster.status(index).await?.term);
        }
        highest.context("a cluster has a term")
    }

    /// A client whose calls are checked together with all others. Each needs its own `number`.
    pub(super) fn client(&self, number: u32) -> Result<CallClient> {
        let http = http_builder().timeout(CALL_TIMEOUT).build()?;
        Ok(CallClient::new(http, self.recorder.clone(), ClientId(OWN_CLIENTS + number)))
    }

    /// Waits until all nodes have the same applied index and revision.
    async fn wait_equal(&self) -> Result<()> {
        poll("all nodes to have the same state", CONVERGENCE_TIMEOUT, async || {
            let mut states = Vec::new();
            for index in 0..self.cluster.nodes().len() {
                let status = self.cluster.status(index).await;
                states.push(status.ok().map(|status| (status.applied_index, status.revision)));
            }
            states.dedup();
            if let [Some(_)] = states.as_slice() {
                Polled::Ready(())
            } else {
                Polled::NotYet(format!("{states:?}"))
            }
        })
        .await
    }
}

/// Runs a scenario on `nodes` nodes under load, and fails if the checkers reject the history.
pub(super) fn run_scenario(
    about: &'static str,
    nodes: usize,
    scenario: impl AsyncFnOnce(&PartitionedCluster) -> Result<()> + Send + 'static,
) -> Result<()> {
    Network::new(nodes)?.run(async move |network: Network| -> Result<()> {
        // Gossip crosses the partition indirectly, and can name a leader that a node cannot reach. Clients must not be
        // affected.
        let scratch = Scratch::new()?;
        let key = scratch.path().join("gossip.key");
        std::fs::write(&key, KEY)?;
        let recording =
            record(about, network, &Binary::locate()?, &with_key(&key)?.with_workers(), scenario).await?;
        check_recording(&recording).with_context(|| match save_recording(&recording) {
            Ok(path) => format!("{about}; recording kept as {}", path.display()),
            Err(unwritten) => format!("{about}; the recording was not kept: {unwritten:#}"),
        })
    })
}

/// A workload light enough for five debug builds on two cores.
fn load(seed: u64) -> WorkloadOptions {
    WorkloadOptions {
        seed,
        config_clients: 2,
        lock_clients: 2,
        rounds: u32::MAX,
        call_limit: CALL_TIMEOUT,
        wait_ms_max: 300,
        pace: Duration::from_millis(40),
        ..WorkloadOptions::default()
    }
}

/// Runs a scenario, and records the operations of all clients.
async fn record(
    about: &str,
    network: Network,
    binary: &Binary,
    options: &NodeOptions,
    scenario: impl AsyncFnOnce(&PartitionedCluster) -> Result<()>,
) -> Result<Recording> {
    let seed = soak::seed(SEED_DEFAULT)?;
    let cluster = Cluster::start_in(&network, binary, options).await?;
    let workload = Workload::new(load(seed), cluster.endpoints());
    let probe = AvailabilityProbe::start(cluster.endpoints())?;
    let mut fixture = PartitionedCluster { probe, recorder: workload.recorder().clone(), cluster, network };
    let stop = CancellationToken::new();
    let result = async {
        let result = match scenario(&fixture).await {
            Ok(()) => fixture.recorder.wait_informative(OPERATIONS_MIN, CONVERGENCE_TIMEOUT).await,
            Err(error) => Err(error),
        };
        // Heal after a failure too, so that the clients' last calls complete.
        let healed = fixture.network.heal();
        stop.cancel();
        result.and(healed)
    };
    let (history, result) = tokio::join!(workload.run(&stop), result);
    fixture.probe.end().await;
    let ended = match result {
        Ok(()) => fixture.wait_equal().await,
        Err(error) => Err(error),
    };
    ended.map_err(|error| fixture.cluster.explain(error.context(format!("{about}, seed {seed}"))))?;
    let header = Header { about: about.to_owned(), breaks: Vec::new(), seed: Some(seed) };
    Ok(Recording { header, history: history?, ledger: Ledger::default() })
}

fn check_recording(recording: &Recording) -> Result<()> {
    let Recording { header, history, .. } = recording;
    let informative = history.operations.iter().filter(|operation| operation.is_informative()).count();
    // Not through `println!`, which the test runner captures.
    writeln!(
        std::io::stdout(),
        "partition: {}, seed {:?}, {informative} informative operations, {:?}",
        header.about,
        header.seed,
        OperationCounts::of(history),
    )?;
    let report = check(recording, Budget::default());
    ensure!(report.is_clean(), "the history is rejected:\n{}", report.explain(&history.operations));
    ensure!(informative >= OPERATIONS_MIN, "{informative} operations");
    Ok(())
}
