//! Applications that list the nodes of both regions, and the checks that span all clusters.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use holdfast_api::client::{Client, LockGuard, WriteOptions};
use holdfast_api::query::ReadQuery;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::coverage::Goal;
use crate::os::{self, HostId, secs};
use crate::scenario::liveness::eventually;
use crate::settings::{pick, random_ms};
use crate::workloads::{NAMESPACE, unique_id};

const LOCK: &str = "across-regions";

/// The first response of a cluster.
struct Served {
    id: String,
    revision: Option<u64>,
    since: Duration,
}

/// What the applications have seen.
#[derive(Default)]
pub(super) struct Observations {
    holders: RefCell<Vec<Rc<LockGuard>>>,
    last_token: Cell<u64>,
    /// The acknowledged keys that no forced switch can have lost.
    written: RefCell<Vec<String>>,
    /// The time of the last acknowledged write, and the longest time between two since it was reset.
    last_write: Cell<Duration>,
    pub(super) longest_pause: Cell<Duration>,
    /// The clusters that have served, in the order of their succession.
    clusters: RefCell<Vec<Served>>,
    /// The inherent limit: an old primary serves newcomers for as long as its successor cannot reach it.
    pub(super) is_unfenced: Cell<bool>,
}

pub(super) struct Applications {
    pub(super) seen: Rc<Observations>,
    clients: Vec<Client>,
    _tasks: JoinSet<()>,
}

impl Applications {
    pub(super) fn start(cluster: &'static Cluster, hosts: &[HostId]) -> Self {
        let client = || cluster.client_builder(hosts.iter().copied()).build().expect("valid endpoints");
        let clients = Vec::from_iter(std::iter::repeat_with(client).take(4));
        let seen = Rc::new(Observations::default());
        let mut tasks = JoinSet::new();
        tasks.spawn_local(write(clients[0].clone(), Rc::clone(&seen)));
        for client in &clients[1..] {
            tasks.spawn_local(contend(cluster, client.clone(), Rc::clone(&seen)));
        }
        for host in hosts {
            tasks.spawn_local(probe(cluster, *host, Rc::clone(&seen)));
        }
        Self { seen, clients, _tasks: tasks }
    }

    /// Waits until every application has used the active cluster.
    pub(super) async fn wait_until_served(&self) {
        for client in &self.clients {
            eventually("a read", secs(60), async || {
                Ok(client.get_namespace(NAMESPACE, &ReadQuery::default()).await?)
            })
            .await;
        }
    }

    /// Forgets the writes that a forced switch may have lost.
    pub(super) fn excuse_lost_writes(&self) {
        self.seen.written.borrow_mut().clear();
    }

    /// Checks that the active cluster has all other acknowledged writes.
    pub(super) async fn check_writes(&self) {
        let client = &self.clients[0];
        for key in self.seen.written.take() {
            let read = eventually("a read", secs(30), async || {
                match client.get_config(NAMESPACE, &key, &ReadQuery::default()).await {
                    Err(error) if error.code() != Some(holdfast_api::ErrorCode::KeyNotFound) => {
                        Err(error.into())
                    }
                    read => Ok(read.is_ok()),
                }
            });
            check!("succession", read.await, "{key} was acknowledged, and is lost");
        }
    }

    /// Waits until the lock is granted once more, so that the checks have covered the active cluster.
    pub(super) async fn wait_for_grant(&self) {
        let before = self.seen.last_token.get();
        eventually("a grant", secs(120), async || {
            anyhow::ensure!(before < self.seen.last_token.get(), "the last token is {before}");
            Ok(())
        })
        .await;
    }

    /// Returns a lock that nobody else asks for, with the default TTL.
    pub(super) async fn hold(&self) -> LockGuard {
        let lock = async || Ok(self.clients[0].lock(NAMESPACE, unique_id("kept")).acquire().await?);
        eventually("a lock", secs(120), lock).await
    }

    /// Checks that a lock from before a planned switch is renewed after it.
    pub(super) async fn check_kept(lock: LockGuard) {
        let renewed = tokio::time::timeout(secs(15), lock.renewed()).await;
        check!(
            "succession",
            renewed.is_ok() && lock.is_held(),
            "a planned switch has cost a holder its lock"
        );
        Goal::LockKeptInSwitchover.reach();
    }
}

async fn write(client: Client, seen: Rc<Observations>) {
    loop {
        let key = unique_id("regions/key");
        if client.put_config(NAMESPACE, &key, "", "text/plain", &WriteOptions::default()).await.is_ok() {
            seen.written.borrow_mut().push(key);
            let pause = os::now() - seen.last_write.replace(os::now());
            seen.longest_pause.set(seen.longest_pause.get().max(pause));
        }
        sleep(random_ms(50..200)).await;
    }
}

async fn contend(cluster: &Cluster, client: Client, seen: Rc<Observations>) {
    loop {
        sleep(random_ms(0..500)).await;
        let request = client.lock(NAMESPACE, LOCK).ttl(secs(pick(&[6, 15, 25]))).wait(secs(10));
        let Ok(guard) = request.acquire().await else { continue };
        // A grant whose response was delayed may have been followed by a later one.
        if !guard.is_held() {
            continue;
        }
        let token = guard.fencing_token();
        let overlaps = seen.holders.borrow().iter().any(|other| other.is_held());
        if cluster.settings.has_accurate_clocks() {
            check!("exclusion", !overlaps, "{LOCK} has got a second holder, with the token {token}");
            check!(
                "L2",
                seen.last_token.get() < token,
                "the token {token} follows {}",
                seen.last_token.get()
            );
        }
        seen.last_token.set(token);

        let guard = Rc::new(guard);
        seen.holders.borrow_mut().push(Rc::clone(&guard));
        sleep(pick(&[random_ms(100..1_000), random_ms(1_000..8_000)])).await;
        // The last reference releases the lock.
        seen.holders.borrow_mut().retain(|other| !Rc::ptr_eq(other, &guard));
    }
}

/// Checks that no cluster serves a newcomer after a later one has served.
async fn probe(cluster: &Cluster, host: HostId, seen: Rc<Observations>) {
    loop {
        sleep(random_ms(200..800)).await;
        let sent = os::now();
        let client = cluster.client_of(host).with_deadline(secs(1));
        let Ok(answer) = client.get_namespace(NAMESPACE, &ReadQuery::default()).await else { continue };
        let id = answer.cluster_id.expect("a member names its cluster");
        let mut clusters = seen.clusters.borrow_mut();
        let at = clusters.iter().position(|known| known.id == id).unwrap_or_else(|| {
            // A successor that was lost at once can be seen only after the one that has replaced it.
            let at = clusters.partition_point(|known| known.revision <= answer.revision);
            clusters.insert(at, Served { id: id.clone(), revision: answer.revision, since: os::now() });
            at
        });
        let Some(Served { id: later, .. }) = clusters[at + 1..].iter().find(|it| it.since < sent) else {
            continue;
        };
        check!(
            "succession",
            seen.is_unfenced.get(),
            "n{host} serves as cluster {id} after cluster {later} has"
        );
        Goal::OldPrimaryServed.reach();
    }
}
