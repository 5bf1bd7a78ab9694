//! Processes of all clients hold hundreds of locks and contend for others, while nodes and clients fail.
//!
//! A quorum is always within reach, so a client that runs must lose nothing. Node 0 is a member, but not an endpoint.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_api::client::Client;
use holdfast_tests::harness::{Cluster, HostFaults, Polled, Relay, poll, soak};
use jiff::Timestamp;
use rand::SeedableRng as _;
use rand::seq::SliceRandom as _;
use rustix::process::Signal;
use serde_json::json;
use tokio::time::sleep;

use super::driver::{CLIENTS, Connection, Driver, TIMEOUT};
use super::journal::{WorkEvent, check_no_overlap};

/// The files that a process may have open, however many locks it holds.
const OPEN_FILES_MAX: usize = 80;
const LONG_MS: u64 = 3_000_000;

#[derive(Debug, Clone, Copy)]
enum FleetFault {
    /// Of a node, while another or the same one leads.
    Freeze {
        node: usize,
        leader: usize,
    },
    Kill {
        node: usize,
    },
    SlowDisks,
    OtherCluster,
    /// Of the three clients after this one: the first is closed, the second paused, and the third killed.
    Clients {
        spared: usize,
    },
}

struct Fleet {
    cluster: Cluster,
    disks: HostFaults,
    endpoints: Vec<String>,
    drivers: Vec<Driver>,
    locks: usize,
    ttl: Duration,
    /// The journals of the processes that were replaced.
    past: Vec<WorkEvent>,
    open_files: usize,
}

impl Fleet {
    /// Starts a process, which waits for the locks of its predecessor.
    async fn start_client(&self, name: &'static str) -> Result<Driver> {
        let driver = Driver::start(name, Connection::Endpoints(&self.endpoints)).await?;
        let ttl_ms = self.ttl.as_millis();
        for number in 0..self.locks {
            driver.call(json!({ "op": "lock", "lock": format!("{name}/{number}"), "ttl_ms": ttl_ms, "wait_ms": LONG_MS })).await?;
        }
        driver
            .call(json!({ "op": "session", "session": "s", "ttl_ms": ttl_ms, "lock_delay_ms": 2_000 }))
            .await?;
        for (lock, owner, value) in
            [("in-own-session", "ttl_ms", json!(ttl_ms)), ("in-session", "session", json!("s"))]
        {
            let work = json!({
                "op": "work", "worker": lock, "lock": lock, owner: value, "wait_ms": LONG_MS, "rounds": LONG_MS, "work_ms": 60,
            });
            driver.call(work).await?;
        }
        Ok(driver)
    }

    async fn lead(&self, node: usize) -> Result<()> {
        let transfer = serde_json::from_value(json!({ "to": self.cluster.status(node).await?.this.id }))?;
        let client = Client::new(self.cluster.endpoints())?;
        poll("the transfer", TIMEOUT, async || match self.cluster.leader().await {
            Ok(Some(leader)) if leader == node => Polled::Ready(()),
            _ => Polled::NotYet(format!("{:?}", client.transfer_leader(&transfer).await)),
        })
        .await
    }

    /// Lets a fault last for one TTL, in which every lock needs a renewal.
    async fn endure(&mut self) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < self.ttl {
            for driver in &self.drivers {
                let open = std::fs::read_dir(format!("/proc/{}/fd", driver.pid()?.as_raw_nonzero()))?.count();
                ensure!(open <= OPEN_FILES_MAX, "{} has {open} open files", driver.name);
                self.open_files = self.open_files.max(open);
            }
            sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    async fn inject(&mut self, fault: FleetFault) -> Result<()> {
        match fault {
            FleetFault::Freeze { node, leader } => {
                self.lead(leader).await?;
                self.cluster.node_mut(node).pause()?;
                self.endure().await?;
                self.cluster.node_mut(node).resume()?;
            }
            FleetFault::Kill { node } => {
                self.lead(node).await?;
                self.cluster.node_mut(node).kill()?;
                self.endure().await?;
                self.cluster.node_mut(node).start()?;
            }
            FleetFault::SlowDisks => {
                self.cluster
                    .nodes()
                    .iter()
                    .try_for_each(|node| self.disks.delay_syncs(node, (200, 1_200)))?;
                self.endure().await?;
                self.cluster.nodes().iter().try_for_each(|node| self.disks.delay_syncs(node, (0, 0)))?;
            }
            FleetFault::OtherCluster => self.replace_leader_by_other_cluster().await?,
            FleetFault::Clients { spared } => self.fail_clients(spared).await?,
        }
        self.cluster.wait_serving().await?;
        self.check().await
    }

    async fn replace_leader_by_other_cluster(&mut self) -> Result<()> {
        self.lead(0).await?;
        let other = Cluster::start(1).await?;
        // These have been busy, but send nothing while the address changes hands.
        let idle = Driver::start_all(Connection::Endpoints(&self.endpoints)).await?;
        for _ in 0..120 {
            try_join_all(
                idle.iter().map(|driver| driver.call(json!({ "op": "put", "key": "k", "value": "v" }))),
            )
            .await?;
        }
        self.cluster.node_mut(0).kill()?;
        let relay =
            Relay::start(self.cluster.nodes()[0].addresses().api, other.nodes()[0].addresses().api).await?;
        self.endure().await?;
        for driver in &idle {
            let held = json!({ "op": "lock", "lock": format!("{}/0", driver.name), "ttl_ms": LONG_MS });
            driver.expect_error(held, "lock-held").await?;
        }
        drop(relay);
        // The relay's task closes its port.
        tokio::task::yield_now().await;
        self.cluster.node_mut(0).start()
    }

    async fn fail_clients(&mut self, spared: usize) -> Result<()> {
        let victims = [1, 2, 3].map(|offset| (spared + offset) % CLIENTS.len());
        let [closed, paused, killed] = victims.map(|victim| &self.drivers[victim]);
        let heir = &self.drivers[spared];
        let lock_of = |victim: &Driver| victim.pid().map(|pid| format!("of-{}", pid.as_raw_nonzero()));
        for victim in [closed, paused, killed] {
            let lock = lock_of(victim)?;
            let mut work = json!({ "op": "work", "worker": lock, "lock": lock, "session": "s", "rounds": 1, "wait_ms": LONG_MS });
            let waiting = work.clone();
            work["work_ms"] = json!(LONG_MS);
            work["cleanup_ms"] = json!(700);
            victim.call(work).await?;
            victim.event(&lock, "step").await?;
            heir.call(waiting).await?;
        }
        paused.signal(Signal::STOP)?;
        killed.signal(Signal::KILL)?;
        closed.call(json!({ "op": "close" })).await?;
        for victim in [closed, paused, killed] {
            heir.event(&lock_of(victim)?, "end").await?;
        }
        let successors = try_join_all(victims.map(|victim| self.start_client(CLIENTS[victim]))).await?;
        paused.signal(Signal::CONT)?;
        for victim in [paused, closed] {
            ensure!(victim.holding().await? == 0, "{} and its successor hold the same locks", victim.name);
            victim.event(&lock_of(victim)?, "end").await?;
        }
        for (victim, successor) in victims.into_iter().zip(successors) {
            self.past.extend(std::mem::replace(&mut self.drivers[victim], successor).events());
        }
        Ok(())
    }

    /// Checks that no running client has lost anything, and that its workers go on.
    async fn check(&self) -> Result<()> {
        let now_us = Timestamp::now().as_microsecond();
        for driver in &self.drivers {
            let held = driver.holding().await?;
            ensure!(held == self.locks, "{} holds {held} of {} locks", driver.name, self.locks);
            for worker in ["in-own-session", "in-session"] {
                let is_failure = |it: &WorkEvent| matches!(it.event.as_str(), "lost" | "error");
                let next = poll("a worker to go on", TIMEOUT, async || {
                    let found = driver
                        .events()
                        .into_iter()
                        .find(|it| is_failure(it) || (it.worker == worker && it.at_us > now_us));
                    found
                        .map_or_else(|| Polled::NotYet(format!("{worker} of {}", driver.name)), Polled::Ready)
                })
                .await?;
                ensure!(!is_failure(&next), "{}: {}: {next:?}", driver.name, next.message);
            }
        }
        Ok(())
    }
}

fn faults() -> Result<Vec<FleetFault>> {
    use FleetFault::{Clients, Freeze, Kill, OtherCluster, SlowDisks};
    let short = vec![Freeze { node: 1, leader: 1 }, SlowDisks, OtherCluster, Clients { spared: 0 }];
    let mut long =
        vec![SlowDisks, OtherCluster, Freeze { node: 1, leader: 0 }, Freeze { node: 2, leader: 1 }];
    long.extend((0..3).flat_map(|node| [Freeze { node, leader: node }, Kill { node }]));
    long.extend((0..CLIENTS.len()).map(|spared| Clients { spared }));
    long.shuffle(&mut rand::rngs::StdRng::seed_from_u64(soak::seed(1)?));
    Ok(soak::amount(short, long))
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn no_lock_is_lost_or_held_twice() -> Result<()> {
    let disks = HostFaults::compile()?;
    let cluster = Cluster::start_with(3, &disks.options()).await?;
    let mut fleet = Fleet {
        endpoints: cluster.endpoints().split_off(1),
        cluster,
        disks,
        drivers: Vec::new(),
        locks: soak::amount(100, 500),
        ttl: Duration::from_secs(soak::amount(6, 9)),
        past: Vec::new(),
        open_files: 0,
    };
    fleet.drivers = try_join_all(CLIENTS.map(|name| fleet.start_client(name))).await?;
    for fault in faults()? {
        Box::pin(fleet.inject(fault)).await.with_context(|| format!("{fault:?}"))?;
    }
    fleet.past.extend(fleet.drivers.iter().flat_map(Driver::events));
    let grants = check_no_overlap(&fleet.past)?;
    // Not through `println!`, which the test runner captures.
    writeln!(
        std::io::stdout(),
        "clients under faults: {grants} contended grants, at most {} open files",
        fleet.open_files
    )?;
    Ok(())
}
