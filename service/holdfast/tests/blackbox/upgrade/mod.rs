//! A rolling upgrade and downgrade between the last release and this build, under load.
//!
//! `HOLDFAST_RELEASE_DIR` names the release, as `.ci/tools/get-release` builds it. The cluster then rolls old → new → old → new.
//! Without the variable it rolls once, with this build in both roles. Each roll from version A to B has these steps, where `*`
//! marks the leader:
//!
//! | n0 n1 n2 | How the cluster gets there |
//! |---|---|
//! | B  A  A* | n0 stays down until the log is purged, so A sends it a snapshot |
//! | B* A  A  | Leadership transfer |
//! | B* B  A  | n1 is killed as the leader, so A and B hold an election |
//! | B  B  A* | Leadership transfer |
//! | B  B  B  | n2 is stopped as the leader, so it transfers leadership itself |
//!
//! In each of the four mixed states, both followers serve [every kind of request](requests), and a node of the other version
//! than the leader's [joins and leaves](membership). The recorded workload, the [lock holders](holders) and the
//! [watchers] run throughout. With one build in both roles, only the first state gets the requests and the joining node.

mod conversion;
mod holders;
mod membership;
mod requests;
mod watchers;

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_tests::harness::{
    Binary, Cluster, Node, NodeOptions, OperationCounts, Polled, Recorder, Scratch, Workload,
    WorkloadOptions, poll, save_recording, soak,
};
use holdfast_tests::history::{Budget, Recording, check};
use tokio_util::sync::CancellationToken;

use crate::upgrade::holders::LongHeldLock;
use crate::upgrade::requests::{ADMIN_TOKEN, NodeApi, expect};

const RELEASE_ENV: &str = "HOLDFAST_RELEASE_DIR";
const SEED_DEFAULT: u64 = 20_261_201;
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// A short log, so that a stopped member soon needs a snapshot. The election timeout is long enough that a busy machine
/// causes no election: the test requires that leadership changes only when it says so.
const NODE_ARGS: [&str; 4] = [
    "--raft-snapshot-entries=200",
    "--raft-keep-entries=50",
    "--raft-election-ms-min=1000",
    "--raft-election-ms-max=1500",
];
const SNAPSHOTS_INSTALLED: &str = "holdfast_raft_snapshots_installed";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_cluster_under_load_rolls_between_the_release_and_this_build() -> Result<()> {
    let versions = versions()?;
    let seed = soak::seed(SEED_DEFAULT)?;
    let scratch = Scratch::durable()?;
    let secret = |name: &str, text: &str| {
        let path = scratch.path().join(name);
        std::fs::write(&path, text).map(|()| path.display().to_string())
    };
    let mut args = NODE_ARGS.map(str::to_owned).to_vec();
    args.push(format!("--peer-key-file={}", secret("peer-key", &format!("{}A=", "aB".repeat(21)))?));
    let options = NodeOptions { args, env: Vec::new() };
    let mut cluster = Cluster::start_binary(&versions[0], 3, &options).await?;
    // The harness forms a cluster without a token, so each member requires it from its first restart on.
    let token_file = secret("admin-token", ADMIN_TOKEN)?;
    (0..3).for_each(|index| cluster.node_mut(index).set_env("HOLDFAST_ADMIN_TOKEN_FILE", &token_file));

    let load = WorkloadOptions {
        seed,
        config_clients: 3,
        lock_clients: 4,
        writers: 2,
        locks: 3,
        rounds: u32::MAX,
        pace: Duration::from_millis(20),
        ..WorkloadOptions::default()
    };
    let workload = Workload::new(load, cluster.endpoints());
    let recorder = workload.recorder().clone();
    let mut rollout = Rollout { cluster, options, scratch, recorder, mixed_states: 0 };
    let result = Box::pin(rollout.run(&versions, &workload)).await;
    result.map_err(|error| rollout.cluster.explain(error).context(format!("seed {seed}")))
}

/// Returns the versions that the cluster runs, in order.
fn versions() -> Result<Vec<Binary>> {
    let new = Binary::locate()?;
    let Some(release) = std::env::var_os(RELEASE_ENV) else {
        ensure!(soak::amount(true, false), "a full-size run needs {RELEASE_ENV}: see .ci/tools/get-release");
        return Ok(vec![new.clone(), new]);
    };
    let old = Binary::at(PathBuf::from(release).join("debug/holdfast"))?;
    ensure!(std::fs::read(old.path())? != std::fs::read(new.path())?, "{RELEASE_ENV} names this build");
    Ok(vec![old.clone(), new.clone(), old, new])
}

/// Retries until `attempt` succeeds. After [`STEP_TIMEOUT`], fails with its last error.
async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let attempt =
        async || attempt().await.map_or_else(|error| Polled::NotYet(format!("{error:#}")), Polled::Ready);
    Box::pin(poll(what, STEP_TIMEOUT, attempt)).await
}

/// The cluster, and what is needed to roll it.
struct Rollout {
    cluster: Cluster,
    options: NodeOptions,
    scratch: Scratch,
    recorder: Recorder,
    /// The number of mixed states so far, which makes the names in each one unique.
    mixed_states: usize,
}

impl Rollout {
    async fn run(&mut self, versions: &[Binary], workload: &Workload) -> Result<()> {
        let endpoints = self.cluster.endpoints();
        let stop = CancellationToken::new();
        let end = NodeApi::new(&endpoints[0], "default")?;
        let mut locks = Vec::new();
        for index in 0..3 {
            locks.push(LongHeldLock::acquire(&self.recorder, &endpoints, index).await?);
        }
        let rolls = async {
            for (number, pair) in versions.windows(2).enumerate() {
                let rolled = Box::pin(self.roll(&pair[0], &pair[1])).await;
                rolled.with_context(|| format!("roll {}, to {}", number + 1, pair[1].path().display()))?;
            }
            stop.cancel();
            anyhow::Ok(())
        };
        let clients = async {
            let locks = try_join_all(locks.iter().map(|lock| lock.hold_until(&stop)));
            tokio::try_join!(workload.run(&stop), locks)?;
            expect(end.put(&format!("config/{}", watchers::LAST_KEY)).body("end"), 201).await
        };
        // One watcher waits for each member when it restarts, and one moves on to the next member.
        let watchers = endpoints.chunks(1).chain([&endpoints[..]]).map(watchers::watch);
        let ((), _, watched) = tokio::try_join!(rolls, Box::pin(clients), try_join_all(watchers))?;

        let recording = Recording { history: self.recorder.history(), ..Recording::default() };
        let report = check(&recording, Budget::default());
        ensure!(
            report.is_clean(),
            "the history in {:?} is rejected:\n{}",
            save_recording(&recording),
            report.explain(&recording.history.operations)
        );
        watchers::verify(&watched, &recording.history)?;
        let counts = OperationCounts::of(&recording.history);
        let states = self.mixed_states;
        // Not through `println!`, which the test runner captures.
        writeln!(std::io::stdout(), "upgrade: {states} mixed states, {counts:?}")?;
        ensure!(20 * states <= counts.writes && 2 * states <= counts.grants, "too little load: {counts:?}");
        Ok(())
    }

    async fn roll(&mut self, from: &Binary, to: &Binary) -> Result<()> {
        self.transfer_leadership(2).await?;
        let term = self.term_of_leader(2).await?;
        self.stop(0).await?;
        self.purge_log(2).await?;
        self.start(0, to).await?;
        self.cluster.wait_metric_above(0, SNAPSHOTS_INSTALLED, 0.0, STEP_TIMEOUT).await?;
        ensure!(self.term_of_leader(2).await? == term, "another leader may have sent the snapshot");
        self.check_mixed_state(2, to).await?;
        self.check_mixed_state(0, from).await?;

        self.transfer_leadership(1).await?;
        self.cluster.node_mut(1).kill()?;
        self.cluster.wait_leader().await?;
        self.start(1, to).await?;
        self.check_mixed_state(0, from).await?;
        self.check_mixed_state(2, to).await?;
        wait_for_equal_state_hashes(&self.api(2, "default")?).await?;

        self.stop(2).await?;
        self.start(2, to).await
    }

    async fn stop(&mut self, index: usize) -> Result<()> {
        let status = self.cluster.node_mut(index).stop().await?;
        ensure!(status.success(), "n{index} stopped with {status}");
        Ok(())
    }

    async fn start(&mut self, index: usize, binary: &Binary) -> Result<()> {
        let node = self.cluster.node_mut(index);
        node.set_binary(binary);
        node.start()?;
        self.cluster.wait_serving().await
    }

    fn api(&self, index: usize, namespace: &str) -> Result<NodeApi> {
        NodeApi::new(&self.cluster.nodes()[index].api_url(), namespace)
    }

    /// Returns the term of a member, which must be the leader.
    async fn term_of_leader(&self, index: usize) -> Result<Option<u64>> {
        let status = self.cluster.status(index).await?;
        ensure!(status.leader.as_ref() == Some(&status.this.id), "n{index} is not the leader: {status:?}");
        Ok(status.term)
    }

    /// Returns a follower, of another version than the leader's if there is one.
    fn follower_of(&self, leader: usize) -> usize {
        let nodes = self.cluster.nodes();
        let next = (leader + 1) % 3;
        if nodes[next].binary() == nodes[leader].binary() { (leader + 2) % 3 } else { next }
    }

    async fn transfer_leadership(&self, to: usize) -> Result<()> {
        let leader = self.cluster.wait_leader().await?;
        if leader != to {
            let id = self.cluster.status(to).await?.this.id;
            membership::transfer(&self.api(self.follower_of(leader), "default")?, &id).await?;
        }
        eventually("the successor to lead", async || self.term_of_leader(to).await).await?;
        self.cluster.wait_serving().await
    }

    /// Writes until the leader has purged its log beyond the present end.
    async fn purge_log(&self, leader: usize) -> Result<()> {
        let end = self.cluster.metric(leader, "holdfast_raft_last_log_index").await?;
        let api = self.api(leader, "filler")?;
        api.create_namespace().await?;
        eventually("the leader to purge its log", async || {
            let writes = (0..64).map(|key| api.put(&format!("config/{key}")).body(format!("{end}")).send());
            try_join_all(writes).await?;
            let purged = self.cluster.metric(leader, "holdfast_raft_purged_index").await?;
            ensure!(end < purged, "purged up to {purged}, not beyond {end}");
            Ok(())
        })
        .await
    }

    /// Makes a member the leader, and checks that the whole API works under it. `other` is the version that it does not run.
    async fn check_mixed_state(&mut self, leader: usize, other: &Binary) -> Result<()> {
        self.transfer_leadership(leader).await?;
        if self.mixed_states > 0 && self.cluster.nodes()[leader].binary() == other {
            // With one build in both roles, all states are alike.
            return Ok(());
        }
        self.mixed_states += 1;
        let state = self.mixed_states;
        let checked = async {
            let term = self.term_of_leader(leader).await?;
            let operations = self.recorder.informative() + soak::amount(100, 1_000);
            let followers =
                [1, 2].map(|offset| (leader + offset) % 3).map(|index| {
                    let api = self.api(index, &format!("state-{state}-n{index}"));
                    async move {
                        requests::send_every_kind(&api?).await.with_context(|| format!("through n{index}"))
                    }
                });
            try_join_all(followers).await?;

            let follower = self.follower_of(leader);
            ensure!(
                self.cluster.nodes()[follower].binary() == other,
                "n{follower} runs the leader's version"
            );
            let api = self.api(follower, "default")?;
            let dir = self.scratch.path();
            let versions = [other, self.cluster.nodes()[leader].binary()];
            requests::back_up(&api, &dir.join(format!("{state}.backup")), versions).await?;
            let joiner = Node::new(other, dir, &format!("joiner-{state}"), self.options.clone())?;
            membership::join_and_leave(&self.cluster, &api, joiner).await?;

            self.recorder.wait_informative(operations, STEP_TIMEOUT).await?;
            ensure!(self.term_of_leader(leader).await? == term, "leadership changed meanwhile");
            Ok(())
        };
        Box::pin(checked).await.with_context(|| format!("mixed state {state}, led by n{leader}"))
    }
}

/// Waits until the leader has compared the state of every member with its own.
async fn wait_for_equal_state_hashes(leader: &NodeApi) -> Result<()> {
    eventually("equal state hashes", async || {
        let view = expect(leader.get("/v1/cluster"), 200).await?;
        ensure!((0..3).all(|index| view["members"][index]["state_hash_ok"] == true), "{view}");
        Ok(())
    })
    .await
}
