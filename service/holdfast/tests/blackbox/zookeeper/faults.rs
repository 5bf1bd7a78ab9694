//! Sessions move between nodes that are killed and paused. Writes are linearizable and in the order of their session, a
//! lock has one holder, and no event is lost or late.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use futures_util::future::try_join_all;
use holdfast_tests::harness::{FaultMix, Nemesis, Schedule, soak};
use holdfast_zookeeper_wire::{Client, Code, ConnectRequest, Op, Request, flags};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{TIMEOUT, connect, pipeline, read, start, start_with_bug};

const LATE_EVENT: &str = "a read showed a change before its event";
const SESSIONS: usize = 4;

/// The facts that all sessions share. The version of `/register` gives each write its place in the linear order.
#[derive(Default)]
struct Shared {
    acknowledged: RefCell<BTreeSet<i32>>,
    newest_seen: Cell<i32>,
    holder: Cell<Option<usize>>,
    rounds: [Cell<u32>; SESSIONS],
    grants: Cell<u32>,
}

#[derive(Default)]
struct Actor {
    number: usize,
    /// The version of `/register` on which a watch is set.
    watched: Option<i32>,
    last_read: i32,
    /// The version of the session's own znode.
    own: i32,
}

impl Actor {
    async fn run(mut self, servers: &[SocketAddr], shared: &Shared) -> Result<()> {
        let mut resume = ConnectRequest::new(120_000);
        for server in servers.iter().cycle().skip(self.number) {
            let mut client =
                match timeout(Duration::from_secs(1), Client::connect(server, resume.clone())).await {
                    Ok(Ok(client)) => client,
                    Ok(Err(error)) if error.kind() == std::io::ErrorKind::NotFound => bail!(error),
                    Ok(Err(_)) | Err(_) => {
                        sleep(Duration::from_millis(20)).await;
                        continue;
                    }
                };
            // It leaves in the middle of a request.
            if let Ok(Err(error)) = timeout(Duration::from_millis(400), self.work(&mut client, shared)).await
                && error.downcast_ref::<std::io::Error>().is_none_or(|error| {
                    matches!(error.kind(), std::io::ErrorKind::InvalidData | std::io::ErrorKind::Other)
                })
            {
                return Err(error);
            }
            self.watched = self.watched.filter(|_| client.events.is_empty());
            resume = client.resume;
        }
        Ok(())
    }

    async fn work(&mut self, client: &mut Client, shared: &Shared) -> Result<()> {
        let own = format!("/{}", self.number);
        let data_watches = self.watched.iter().map(|_| "/register".to_owned()).collect();
        client
            .run(Request { zxid: client.resume.last_zxid, data_watches, ..Request::new(Op::SetWatches, "") })
            .await?;
        let found = client.run(Request::new(Op::Exists, &own)).await?.stat.version;
        ensure!(
            (self.own..=self.own + 4).contains(&found),
            "version {found} follows the acknowledged {}",
            self.own
        );
        self.own = found;
        loop {
            let writes: Vec<_> = (self.own..self.own + 4)
                .map(|version| Request { version, ..Request::set(&own, "") })
                .collect();
            ensure!(
                pipeline(client, &writes).await?.iter().all(|it| it.error == Code::OK),
                "a write is out of order"
            );
            self.own += 4;
            self.use_register(client, shared).await?;
            self.use_lock(client, shared).await?;
            shared.rounds[self.number].update(|rounds| rounds + 1);
        }
    }

    async fn use_register(&mut self, client: &mut Client, shared: &Shared) -> Result<()> {
        let before = shared.newest_seen.get();
        client.run(Request::new(Op::Sync, "/")).await?;
        let version = client.run(Request::watching(Op::GetData, "/register")).await?.stat.version;
        ensure!(before.max(self.last_read) <= version, "a read after a sync is stale");
        let watched = self.watched.replace(version);
        let events = std::mem::take(&mut client.events).len();
        ensure!(events == usize::from(watched.is_some_and(|watched| watched < version)), LATE_EVENT);
        let before = shared.newest_seen.get().max(version);
        shared.newest_seen.set(before);
        self.last_read = client.run(Request::set("/register", "")).await?.stat.version;
        ensure!(client.events.len() == 1, LATE_EVENT);
        ensure!(
            before < self.last_read && shared.acknowledged.borrow_mut().insert(self.last_read),
            "a write was lost"
        );
        shared.newest_seen.update(|newest| newest.max(self.last_read));
        Ok(())
    }

    /// Takes one step of the lock recipe. A holder keeps the lock for a round.
    async fn use_lock(&self, client: &mut Client, shared: &Shared) -> Result<()> {
        let own = client.run(Request::new(Op::GetEphemerals, "/lock")).await?.names;
        let queue = client.run(Request::new(Op::GetChildren, "/lock")).await?.names;
        match &own[..] {
            [path] if shared.holder.get() == Some(self.number) => {
                shared.holder.set(None);
                client.run(Request::new(Op::Delete, path)).await?;
            }
            [path] if path.ends_with(&queue[0]) => {
                ensure!(shared.holder.replace(Some(self.number)).is_none(), "the lock has two holders");
                shared.grants.update(|grants| grants + 1);
            }
            [_] => {}
            [] => {
                drop(client.run(Request::create("/lock/", "", flags::EPHEMERAL | flags::SEQUENTIAL)).await?)
            }
            _ => bail!("a late create left {own:?}"),
        }
        Ok(())
    }
}

async fn check(servers: &[SocketAddr], faults: impl Future<Output = Result<()>>) -> Result<()> {
    let paths = ["/register", "/lock", "/0", "/1", "/2", "/3"];
    connect(servers[0]).await?.run(Request::multi(paths.map(|path| Request::create(path, "", 0)))).await?;
    let shared = Shared::default();
    let recovered = async {
        faults.await?;
        shared.rounds.iter().chain([&shared.grants]).for_each(|count| count.set(0));
        while shared.rounds.iter().chain([&shared.grants]).any(|count| count.get() < 20) {
            sleep(Duration::from_millis(20)).await;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        failed = try_join_all((0..SESSIONS).map(|number| Actor { number, ..Actor::default() }.run(servers, &shared))) => drop(failed?),
        recovered = Box::pin(recovered) => recovered?,
    }
    for server in servers {
        ensure!(
            shared.newest_seen.get()
                <= read(&mut connect(*server).await?, Op::Exists, "/register").await?.stat.version
        );
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an optimized server: make test-all"]
async fn the_guarantees_hold_under_kills_and_pauses() -> Result<()> {
    let (mut cluster, servers) = start(3).await?;
    let mut nemesis = Nemesis::default();
    let mix = FaultMix {
        kill_leader: 4,
        kill_node: 2,
        pause_leader: 3,
        pause_node: 2,
        kill_all: 1,
        gap_ms_max: 1_000,
        down_ms_max: 1_500,
    };
    let mut schedule = Schedule::seeded(soak::seed(1)?, soak::amount(2, 60), 3, mix);
    let kill_leader = FaultMix { kill_node: 0, pause_leader: 0, pause_node: 0, kill_all: 0, ..mix };
    schedule.faults.extend(Schedule::seeded(1, 1, 3, kill_leader).faults);
    let faults = async {
        nemesis.run(&schedule, &mut cluster, &CancellationToken::new()).await?;
        cluster.wait_serving().await?;
        cluster.wait_zookeeper().await.map(drop)
    };
    Box::pin(check(&servers, faults)).await?;
    ensure!(nemesis.leader_kills() > 0, "{:?}", nemesis.injected());
    Ok(())
}

#[tokio::test]
async fn a_response_before_its_event_is_caught() -> Result<()> {
    let (_cluster, servers) = start_with_bug(1, Some("zookeeper-reply-before-event")).await?;
    let result = timeout(TIMEOUT, check(&servers, async { Ok(()) })).await?;
    ensure!(result.as_ref().is_err_and(|error| error.to_string() == LATE_EVENT), "{result:?}");
    Ok(())
}
