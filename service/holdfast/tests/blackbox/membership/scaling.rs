//! Scales from one voter to five and back to one, and replaces a wiped node in between. All under load, with a kill
//! during each change of the voters.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_api::cluster::{ClusterView, Phase};
use holdfast_tests::harness::{
    Cluster, NodeOptions, OperationCounts, Polled, Workload, WorkloadOptions, poll, soak,
};
use holdfast_tests::history::{Budget, Header, Ledger, Recording, check};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio_util::sync::CancellationToken;

use crate::membership::admin::{MembershipAdmin, TargetRole};
use crate::membership::monitor::MembershipMonitor;
use crate::membership::probe::{ScenarioStep, WriteProbe, check_gaps};

const SEED_DEFAULT: u64 = 20_260_301;
const NODES: usize = 5;
/// The maximum delay from the start of a step to its kill. Most steps take less than a second.
const KILL_AFTER_MS_MAX: u64 = 400;
/// The maximum time until a killed node is restarted.
const DOWN_MS_MAX: u64 = 300;
/// Timeout for a process to start.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a removed node to learn of its removal.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);
/// The minimum number of informative operations in the history.
const OPERATIONS_MIN: usize = 300;
/// Timeout for the clients to reach that number.
const OPERATIONS_TIMEOUT: Duration = Duration::from_secs(30);

/// A workload light enough for five debug builds on two cores.
fn load(seed: u64) -> WorkloadOptions {
    WorkloadOptions {
        seed,
        config_clients: 2,
        lock_clients: 2,
        rounds: u32::MAX,
        pace: Duration::from_millis(40),
        ..WorkloadOptions::default()
    }
}

/// The cluster and the steps taken so far.
struct ScalingScenario {
    cluster: Cluster,
    admin: MembershipAdmin,
    rng: StdRng,
    /// The nodes that vote, by index.
    voters: Vec<usize>,
    steps: Vec<ScenarioStep>,
    kills: usize,
}

impl ScalingScenario {
    /// Gives a node the role `goal`, without a kill.
    async fn undisturbed(&mut self, index: usize, goal: TargetRole) -> Result<()> {
        let from = Instant::now();
        self.admin.make(index, goal).await?;
        self.note(format!("n{index} to be {goal:?}"), from, false, None);
        Ok(())
    }

    /// Gives a node the role `goal` while it or one of the voters is killed and restarted.
    async fn with_a_kill(&mut self, index: usize, goal: TargetRole) -> Result<()> {
        let mut concerned = self.voters.clone();
        concerned.extend((!concerned.contains(&index)).then_some(index));
        let victim = *concerned.choose(&mut self.rng).context("the change involves a node")?;
        let after = Duration::from_millis(self.rng.random_range(0..=KILL_AFTER_MS_MAX));
        let down = Duration::from_millis(self.rng.random_range(0..=DOWN_MS_MAX));
        let own = self.admin.view(index).await?;
        let from = Instant::now();
        let (changed, killed) =
            tokio::join!(self.admin.converge(&own, goal), kill(&mut self.cluster, victim, after, down));
        changed?;
        let before = self.voters.clone();
        match goal {
            TargetRole::Voter => self.voters.push(index),
            TargetRole::Removed => self.voters.retain(|voter| *voter != index),
            TargetRole::Learner | TargetRole::Observer => {}
        }
        // Until the change completes, it needs a quorum of both the old and the new voters.
        let stops = needs(&before, victim) || needs(&self.voters, victim);
        let quorum_loss = killed.map(|outage| stops.then_some(outage))?;
        self.kills += 1;
        self.admin.wait_settled(self.voters.len()).await?;
        self.note(format!("n{index} to be {goal:?}, n{victim} killed"), from, true, quorum_loss);
        Ok(())
    }

    fn note(&mut self, name: String, from: Instant, has_kill: bool, quorum_loss: Option<(Instant, Instant)>) {
        self.steps.push(ScenarioStep { name, from, until: Instant::now(), has_kill, quorum_loss });
    }

    async fn grow(&mut self, to: usize) -> Result<()> {
        for index in self.voters.len()..to {
            self.undisturbed(index, TargetRole::Learner).await?;
            self.with_a_kill(index, TargetRole::Voter).await?;
        }
        Ok(())
    }

    /// Makes the last voter the leader and removes it, until `to` voters are left.
    async fn shrink(&mut self, to: usize) -> Result<()> {
        while to < self.voters.len() {
            let last = *self.voters.iter().max().context("there are voters")?;
            let from = Instant::now();
            self.admin.make_lead(last).await?;
            self.note(format!("n{last} to lead"), from, false, None);
            self.with_a_kill(last, TargetRole::Removed).await?;
        }
        Ok(())
    }

    /// Wipes a node's disk, removes its old id, and adds the new node, which has the same name and addresses.
    async fn replace(&mut self, index: usize) -> Result<()> {
        let lost = self.admin.view(index).await?;
        let from = Instant::now();
        let node = self.cluster.node_mut(index);
        node.kill()?;
        node.wipe()?;
        node.start()?;
        self.voters.retain(|voter| *voter != index);
        self.admin.converge(&lost, TargetRole::Removed).await?;
        self.note(format!("n{index} wiped and removed"), from, true, None);
        let waiting = wait_responding(&self.cluster, index).await?;
        ensure!(waiting != lost.node_id.to_string(), "a wiped node came back as itself");
        self.undisturbed(index, TargetRole::Learner).await?;
        self.with_a_kill(index, TargetRole::Voter).await
    }
}

/// Whether these voters have no quorum without `node`.
fn needs(voters: &[usize], node: usize) -> bool {
    voters.iter().filter(|voter| **voter != node).count() < voters.len() / 2 + 1
}

/// Waits until a node responds, and returns its id.
pub(super) async fn wait_responding(cluster: &Cluster, index: usize) -> Result<String> {
    poll("the node to respond", START_TIMEOUT, async || match cluster.status(index).await {
        Ok(status) => Polled::Ready(status.this.id),
        Err(error) => Polled::NotYet(format!("{error:#}")),
    })
    .await
}

/// Kills a node after `after` and restarts it `down` later. Returns when it was killed and when it responded again.
async fn kill(
    cluster: &mut Cluster,
    victim: usize,
    after: Duration,
    down: Duration,
) -> Result<(Instant, Instant)> {
    tokio::time::sleep(after).await;
    let killed = Instant::now();
    cluster.node_mut(victim).kill()?;
    tokio::time::sleep(down).await;
    cluster.node_mut(victim).start()?;
    wait_responding(cluster, victim).await?;
    Ok((killed, Instant::now()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the long form of the other tests of membership, and the joins of the simulation: make soak"]
async fn scaling_and_replacement_cause_no_write_gaps_beyond_the_kills() -> Result<()> {
    let seed = soak::seed(SEED_DEFAULT)?;
    let cluster = Cluster::launch(NODES, &NodeOptions::default()).await?;
    cluster.bootstrap().await?;
    let mut scenario = ScalingScenario {
        admin: MembershipAdmin::of(&cluster),
        cluster,
        rng: StdRng::seed_from_u64(seed),
        voters: vec![0],
        steps: Vec::new(),
        kills: 0,
    };
    let result = run_scenario(&mut scenario, seed).await;
    result.map_err(|error| {
        scenario.cluster.explain(error).context(format!("seed {seed}, {:#?}", scenario.steps))
    })
}

async fn run_scenario(scenario: &mut ScalingScenario, seed: u64) -> Result<()> {
    let workload = Workload::new(load(seed), scenario.cluster.endpoints());
    let probe = WriteProbe::start(scenario.cluster.http(), &scenario.cluster.endpoints())?;
    let memberships = MembershipMonitor::watch(&scenario.admin, NODES);
    let stop = CancellationToken::new();
    let changes = async {
        let changed = async {
            scenario.grow(3).await?;
            scenario.grow(NODES).await?;
            let index = scenario.rng.random_range(0..NODES);
            scenario.replace(index).await?;
            scenario.shrink(3).await?;
            scenario.shrink(1).await?;
            workload.recorder().wait_informative(OPERATIONS_MIN, OPERATIONS_TIMEOUT).await
        };
        let changed = changed.await;
        stop.cancel();
        changed
    };
    let (history, changed) = tokio::join!(workload.run(&stop), changes);
    changed?;
    let acknowledged = probe.finish().await?;
    let seen = memberships.finish().await?;

    let recording = Recording {
        header: Header { about: "scaling up and down".to_owned(), breaks: Vec::new(), seed: Some(seed) },
        history: history?,
        ledger: Ledger::default(),
    };
    let report = check(&recording, Budget::default());
    ensure!(report.is_clean(), "the history is rejected:\n{}", report.explain(&recording.history.operations));
    let informative =
        recording.history.operations.iter().filter(|operation| operation.is_informative()).count();
    let longest = check_gaps(&acknowledged, &scenario.steps)?;
    let with_quorum_loss = acknowledged.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
    // Not through `println!`, which the test runner captures.
    writeln!(
        std::io::stdout(),
        "scaling: seed {seed}, {} steps, {} kills, {seen} memberships seen, {} probes acknowledged, {} ms between two at worst, \
         {} ms with the time in which no quorum ran; {:?}",
        scenario.steps.len(),
        scenario.kills,
        acknowledged.len(),
        longest.as_millis(),
        with_quorum_loss.as_millis(),
        OperationCounts::of(&recording.history),
    )?;
    ensure!(informative >= OPERATIONS_MIN, "{informative} operations");
    ensure!(scenario.kills == 9, "{} kills", scenario.kills);
    for index in (0..NODES).filter(|index| !scenario.voters.contains(index)) {
        wait_removed(&scenario.admin, index).await?;
    }
    Ok(())
}

/// Waits until a removed node reports the phase `removed`.
pub(super) async fn wait_removed(admin: &MembershipAdmin, index: usize) -> Result<ClusterView> {
    poll("the removed node to know", REMOVAL_TIMEOUT, async || match admin.view(index).await {
        Ok(view) if view.phase == Phase::Removed => Polled::Ready(view),
        Ok(view) => Polled::NotYet(format!("{view:?}")),
        Err(error) => Polled::NotYet(format!("{error:#}")),
    })
    .await
}
