//! Histories over gRPC under kills, pauses and partitions.
//!
//! The calls on keys go to the linearizability checker. The clients themselves check that a lock has one holder, that a node has
//! applied a write that it acknowledges, and that a watch has no gap.

use std::io::Write as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use holdfast_etcd_wire::{
    CampaignRequest, Compare, DeleteRangeRequest, DeleteRangeResponse, HeaderResponse, LeaseId, LockResponse,
    PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};
use holdfast_tests::harness::{
    Binary, Cluster, FaultMix, GrpcClient, Nemesis, Network, NodeOptions, Polled, Recorder, Schedule, poll,
    soak,
};
use holdfast_tests::history::{
    Budget, Call, CallRejection, CallResult, ClientId, Condition, Key, Outcome, Recording, ValueId, check,
};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::{
    DELETE, LOCK, RANGE, REVOKE, TIMEOUT, TXN, bytes, client, expect_error, follower, get, grant, next,
    progress_request, put, range, revision, watch, watching,
};

const SEED: u64 = 20_261_228;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two calls of a client.
const PAUSE: Duration = Duration::from_millis(10);
const KEYS: [&str; 3] = ["/k/a", "/k/b", "/k/\0"];
const STALE_AFTER_WRITE: &str = "a serializable read is behind a write that its node acknowledged";
const EVENT_AFTER_PROGRESS: &str = "an event came after a response that covered it";

/// The clients of one run.
struct Clients {
    nodes: Vec<GrpcClient>,
    seed: u64,
    recorder: Recorder,
    is_held: AtomicBool,
    grants: AtomicUsize,
    stop: CancellationToken,
}

async fn timed<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    tokio::time::timeout(CALL_TIMEOUT, call)
        .await
        .unwrap_or_else(|_| Err(Status::deadline_exceeded("timed out")))
}

impl Clients {
    fn new(addresses: impl Iterator<Item = SocketAddr>) -> Result<Self> {
        let nodes = addresses
            .map(|address| Ok(GrpcClient::plain(address)?.requiring_leader()))
            .collect::<Result<_>>()?;
        Ok(Self {
            nodes,
            seed: soak::seed(SEED)?,
            recorder: Recorder::default(),
            is_held: AtomicBool::new(false),
            grants: AtomicUsize::new(0),
            stop: CancellationToken::new(),
        })
    }

    async fn goes_on(&self) -> bool {
        self.stop.run_until_cancelled(tokio::time::sleep(PAUSE)).await.is_some()
    }

    /// Reads, writes, swaps and deletes keys.
    async fn use_keys(&self, id: u32) -> Result<()> {
        let mut rng = StdRng::seed_from_u64(self.seed + u64::from(id));
        let mut seen = [0; KEYS.len()];
        for value in (u64::from(id) << 32).. {
            if !self.goes_on().await {
                break;
            }
            let node = &self.nodes[rng.random_range(0..self.nodes.len())];
            let at = rng.random_range(0..KEYS.len());
            let key = Key::new(KEYS[at]);
            let value = ValueId(value);
            let swap = if seen[at] == 0 { Condition::Absent } else { Condition::Revision(seen[at]) };
            let call = match rng.random_range(0..10) {
                0..4 => Call::Read { key },
                4..6 => Call::Write { key, value, condition: Condition::Always, guard: None },
                6..9 => Call::Write { key, value, condition: swap, guard: None },
                _ => Call::Delete { key, condition: Condition::Always },
            };
            let invoked_ns = self.recorder.now_ns();
            let result = timed(execute(node, &call)).await;
            let at_ns = self.recorder.now_ns();
            let outcome = match result {
                Ok(Some(answer)) => Outcome::Ok { at_ns, answer },
                Ok(None) => Outcome::Refused { at_ns, refusal: CallRejection::RevisionMismatch },
                // These two promise that nothing was applied.
                Err(error)
                    if ["etcdserver: no leader", "etcdserver: server stopped"].contains(&error.message()) =>
                {
                    Outcome::Refused {
                        at_ns,
                        refusal: CallRejection::NotServed { problem: error.message().to_owned() },
                    }
                }
                // No request was sent, and too many unknown outcomes would exhaust the checker.
                Err(error) if error.message().contains("connect to") => continue,
                Err(_) => Outcome::Unknown,
            };
            if let Outcome::Ok {
                answer: CallResult::Item { mod_revision, .. } | CallResult::Written { mod_revision },
                ..
            } = outcome
            {
                seen[at] = mod_revision;
            }
            let was_written = matches!(outcome, Outcome::Ok { answer: CallResult::Written { .. }, .. });
            self.recorder.record(ClientId(id), invoked_ns, call, outcome);
            let stale = RangeRequest { serializable: true, ..range(KEYS[at], "") };
            if was_written && let Ok(read) = timed(node.call::<_, RangeResponse>(RANGE, stale)).await {
                ensure!(i64::try_from(seen[at])? <= revision(read.header.as_ref()), STALE_AFTER_WRITE);
            }
        }
        Ok(())
    }

    /// Acquires one lock again and again, each time on a new lease that outlasts the run.
    async fn use_lock(&self, first: usize) -> Result<()> {
        let mut nodes = self.nodes.iter().cycle().skip(first);
        let mut node = || nodes.next().context("there are nodes");
        while self.goes_on().await {
            let Ok(lease) = timed(grant(node()?, 3_600)).await else { continue };
            let request = CampaignRequest { name: bytes("lock"), lease, ..CampaignRequest::default() };
            if timed(node()?.call::<_, LockResponse>(LOCK, request)).await.is_ok() {
                ensure!(!self.is_held.swap(true, Ordering::SeqCst), "the lock has two holders");
                tokio::time::sleep(PAUSE).await;
                self.is_held.store(false, Ordering::SeqCst);
                self.grants.fetch_add(1, Ordering::Relaxed);
            }
            while timed(node()?.call::<_, HeaderResponse>(REVOKE, LeaseId { id: lease }))
                .await
                .is_err_and(|error| error.code() != Code::NotFound)
                && self.goes_on().await
            {}
        }
        Ok(())
    }

    /// Watches the keys, on another node after every few responses, and resumes as etcd's client does. Returns the revisions of
    /// the events, and the revision up to which they are complete.
    async fn follow(&self, first: usize) -> Result<(Vec<i64>, i64)> {
        let mut events = Vec::new();
        let mut seen = 0;
        for node in self.nodes.iter().cycle().skip(first) {
            if !self.goes_on().await {
                break;
            }
            // It starts at what it has seen, because a watcher that starts above the node's revision gets no progress.
            let start = seen.max(1);
            let opened = watch(node, watching("/k/", "/k0", seen.max(1)));
            let Ok(Ok(mut stream)) = tokio::time::timeout(CALL_TIMEOUT, opened).await else { continue };
            for _ in 0..20 {
                stream.send(progress_request());
                let Ok(Ok(response)) = tokio::time::timeout(CALL_TIMEOUT, stream.next()).await else { break };
                for event in response
                    .events
                    .iter()
                    .filter_map(|event| event.kv.as_ref())
                    .filter(|kv| kv.mod_revision != start)
                {
                    ensure!(seen < event.mod_revision, EVENT_AFTER_PROGRESS);
                    events.push(event.mod_revision);
                }
                seen = seen.max(revision(response.header.as_ref()));
                self.goes_on().await;
            }
        }
        Ok((events, seen))
    }

    /// Runs all clients during `faults`, and checks what they saw.
    async fn run(&self, faults: impl Future<Output = Result<()>>) -> Result<()> {
        let operations_min = soak::amount(1_000, 10_000);
        let faults = async {
            faults.await?;
            self.recorder.wait_informative(operations_min, 2 * TIMEOUT).await?;
            poll("over 10 grants", 2 * TIMEOUT, async || match self.grants.load(Ordering::Relaxed) {
                grants if grants > 10 => Polled::Ready(()),
                grants => Polled::NotYet(format!("{grants} grants")),
            })
            .await?;
            self.stop.cancel();
            Ok(())
        };
        let (_, _, watched, ()) = tokio::try_join!(
            try_join_all((0..4).map(|id| self.use_keys(id))),
            try_join_all((0..3).map(|first| self.use_lock(first))),
            try_join_all((0..2).map(|first| self.follow(first))),
            faults,
        )?;
        let recording = Recording { history: self.recorder.history(), ..Recording::default() };
        let report = check(&recording, Budget::default());
        ensure!(report.is_clean(), "seed {}:\n{}", self.seed, report.explain(&recording.history.operations));
        let last = put(&self.nodes[0], "/k/last", "", 0).await?;
        let mut replay = watch(&self.nodes[0], watching("/k/", "/k0", 1)).await?;
        let mut all = Vec::new();
        while all.last() != Some(&last) {
            all.extend(
                next(&mut replay).await?.events.into_iter().filter_map(|event| Some(event.kv?.mod_revision)),
            );
        }
        for (events, seen) in watched {
            ensure!(events.iter().eq(all.iter().filter(|revision| **revision <= seen)), "a watch has a gap");
            ensure!(operations_min / 10 < events.len(), "a watch got only {} events", events.len());
        }
        for operation in &recording.history.operations {
            if let Some(CallResult::Written { mod_revision }) = operation.answer() {
                ensure!(
                    all.binary_search(&i64::try_from(*mod_revision)?).is_ok(),
                    "no event for {operation:?}"
                );
            }
        }
        let grants = self.grants.load(Ordering::Relaxed);
        writeln!(
            std::io::stdout(),
            "etcd: {} calls on keys, {} events, {grants} grants",
            recording.history.operations.len(),
            all.len()
        )?;
        Ok(())
    }
}

/// Returns the result of a call, or `None` if its condition does not hold.
async fn execute(node: &GrpcClient, call: &Call) -> Result<Option<CallResult>, Status> {
    let key = bytes(call.key().map_or("", Key::as_str));
    if let Call::Write { value, condition, .. } = call {
        let expected = |revision: u64| Compare {
            target: 2,
            key: key.clone(),
            mod_revision: revision.cast_signed(),
            ..Compare::default()
        };
        let compare = match condition {
            Condition::Always => Vec::new(),
            Condition::Absent => vec![expected(0)],
            Condition::Revision(revision) => vec![expected(*revision)],
        };
        let request_put =
            Some(PutRequest { key, value: bytes(value.0.to_string()), ..PutRequest::default() });
        let success = vec![RequestOp { request_put, ..RequestOp::default() }];
        let done: TxnResponse = node.call(TXN, TxnRequest { compare, success, failure: Vec::new() }).await?;
        return Ok(done
            .succeeded
            .then(|| CallResult::Written { mod_revision: revision(done.header.as_ref()).cast_unsigned() }));
    }
    if let Call::Delete { .. } = call {
        node.call::<_, DeleteRangeResponse>(
            DELETE,
            DeleteRangeRequest { key, ..DeleteRangeRequest::default() },
        )
        .await?;
        return Ok(Some(CallResult::Deleted));
    }
    Ok(Some(get(node, key).await?.map_or(CallResult::NoItem, |kv| CallResult::Item {
        value: ValueId(String::from_utf8_lossy(&kv.value).parse().unwrap_or(u64::MAX)),
        mod_revision: kv.mod_revision.cast_unsigned(),
    })))
}

async fn clients_of(cluster: &Cluster) -> Result<Clients> {
    cluster.wait_etcd().await?;
    Clients::new(cluster.nodes().iter().map(|node| node.etcd_address()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn histories_under_kills_and_pauses_pass_the_checkers() -> Result<()> {
    let mut cluster = super::start(3).await?;
    let clients = clients_of(&cluster).await?;
    let mut nemesis = Nemesis::default();
    let none = FaultMix {
        kill_leader: 0,
        kill_node: 0,
        pause_leader: 0,
        pause_node: 0,
        kill_all: 0,
        gap_ms_max: 1_000,
        down_ms_max: 1_500,
    };
    let mixes = [
        FaultMix { kill_leader: 1, ..none },
        FaultMix { pause_leader: 1, ..none },
        FaultMix { kill_node: 1, pause_node: 1, ..none },
    ];
    let faults = (0..soak::amount(3, 24)).zip(mixes.iter().cycle());
    let faults =
        faults.flat_map(|(round, mix)| Schedule::seeded(clients.seed + round, 1, 3, *mix).faults).collect();
    Box::pin(clients.run(nemesis.run(&Schedule { faults }, &mut cluster, &CancellationToken::new()))).await?;
    ensure!(nemesis.leader_kills() > 0 && nemesis.leader_pauses() > 0, "{:?}", nemesis.injected());
    Ok(())
}

#[test]
#[ignore = "the long form of etcd::faults::histories_under_kills_and_pauses: make soak"]
fn histories_under_partitions_pass_the_checkers() -> Result<()> {
    Network::new(3)?.run(async |network| {
        let cluster =
            Cluster::start_in(&network, &Binary::locate()?, &NodeOptions::default().with_etcd()).await?;
        let clients = clients_of(&cluster).await?;
        let partitions = async {
            for _ in 0..soak::amount(1, 8) {
                let old = cluster.wait_leader().await?;
                let mut stream = watch(&clients.nodes[old], watching("idle", "", 0)).await?;
                network.cut(|from, to| (from == old) != (to == old))?;
                let ended =
                    next(&mut stream).await.err().context("the stream of an isolated node went on")?;
                ensure!(ended.to_string().contains("etcdserver: no leader"), "{ended:#}");
                clients.recorder.wait_informative(clients.recorder.informative() + 100, TIMEOUT).await?;
                network.heal()?;
                cluster.wait_serving().await?;
            }
            cluster.wait_etcd().await
        };
        Box::pin(clients.run(partitions)).await
    })
}

#[test]
#[ignore = "needs root: make test-all"]
fn an_isolated_follower_serves_serializable_reads_and_no_others() -> Result<()> {
    Network::new(3)?.run(async |network| {
        let cluster =
            Cluster::start_in(&network, &Binary::locate()?, &NodeOptions::default().with_etcd()).await?;
        cluster.wait_etcd().await?;
        let node = follower(&cluster).await?;
        let isolated = client(&cluster, node)?;
        let other = client(&cluster, (node + 1) % 3)?;
        let serializable = async || {
            let request = RangeRequest { serializable: true, ..range("k", "") };
            anyhow::Ok(isolated.call::<_, RangeResponse>(RANGE, request).await?.kvs.remove(0).value)
        };
        put(&isolated, "k", "old", 0).await?;
        network.cut(|from, to| (from == node) != (to == node))?;
        ensure!(serializable().await? == "old");
        put(&other, "k", "new", 0).await?;
        expect_error(get(&isolated, "k").await, Code::Unavailable, "etcdserver: ")?;
        ensure!(serializable().await? == "old");
        Ok(())
    })
}

async fn is_caught(bug: &str, violation: &str) -> Result<()> {
    let cluster = super::start_with_bug(3, bug).await?;
    let clients = clients_of(&cluster).await?;
    match Box::pin(clients.run(clients.recorder.wait_informative(10_000, 3 * TIMEOUT))).await {
        Err(error) if error.to_string() == violation => Ok(()),
        other => bail!("{bug} was not noticed: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_that_overtakes_events_is_caught() -> Result<()> {
    is_caught("etcd-progress-early", EVENT_AFTER_PROGRESS).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_before_the_local_apply_is_caught() -> Result<()> {
    is_caught("etcd-response-before-apply", STALE_AFTER_WRITE).await
}
