//! The comparison with ZooKeeper. Both systems get the same client, and run side by side with one load at a time.

use std::cell::Cell;
use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_tests::harness::{Binary, Cluster, Node, NodeOptions, Zookeeper};
use holdfast_zookeeper_wire::{Client, Code, ConnectRequest, Op, Request, flags};
use tokio::time::Instant;

use crate::figures::{count, median};
use crate::markdown::{number, table};
use crate::options::BenchOptions;
use crate::process::{cpu_seconds, resident_mb};
use crate::report;

/// The requests that a pipelining session has in flight.
const PIPELINE_DEPTH: usize = 64;
const VALUE: &[u8] = &[7; 256];

#[derive(Clone, Copy)]
enum Load {
    Write,
    Pipeline,
    Read,
    /// The usual recipe on this lock.
    Handoff(&'static str),
}

impl Load {
    /// Runs one step, and returns its number of operations.
    async fn step(self, client: &mut Client, own: &str) -> Result<usize> {
        match self {
            Self::Write => drop(client.run(Request::set(own, VALUE)).await?),
            Self::Read => drop(client.run(Request::new(Op::GetData, own)).await?),
            Self::Pipeline => {
                client.send(&vec![Request::set(own, VALUE); PIPELINE_DEPTH]).await?;
                for _ in 0..PIPELINE_DEPTH {
                    ensure!(client.receive().await?.error == Code::OK);
                }
                return Ok(PIPELINE_DEPTH);
            }
            Self::Handoff(lock) => {
                let name = format!("{lock}/_c_{:036x}-lock-", rand::random::<u128>());
                let path =
                    client.run(Request::create(name, "", flags::EPHEMERAL | flags::SEQUENTIAL)).await?.path;
                loop {
                    let names = client.run(Request::new(Op::GetChildren, lock)).await?.names;
                    let ahead = names
                        .iter()
                        .map(|name| (name.rsplit('-').next(), name))
                        .filter(|(number, _)| *number < path.rsplit('-').next());
                    let Some((_, previous)) = ahead.max() else { break };
                    if client.call(Request::watching(Op::GetData, format!("{lock}/{previous}"))).await?.error
                        == Code::OK
                    {
                        client.event().await?;
                    }
                }
                client.run(Request::new(Op::Delete, path)).await?;
            }
        }
        Ok(1)
    }
}

struct System {
    /// The leader is last, so that a single session is on a follower.
    servers: Vec<SocketAddr>,
    pids: Vec<u32>,
}

impl System {
    async fn new(addresses: &[SocketAddr], pids: Vec<u32>) -> Result<Self> {
        let mut servers = Vec::new();
        for address in addresses {
            let is_leader =
                holdfast_tests::harness::four_letter_word(*address, "srvr").await?.contains("Mode: leader");
            servers.insert(if is_leader { servers.len() } else { 0 }, *address);
        }
        let paths = (0..64).map(|own| format!("/{own}")).chain(["/new", "/used"].map(str::to_owned));
        let mut client = Client::connect(servers[0], ConnectRequest::new(4_000)).await?;
        client.run(Request::multi(paths.map(|path| Request::create(path, VALUE, 0)))).await?;
        Ok(Self { servers, pids })
    }

    /// Runs a load for at least these seconds and operations. Returns its rate, and the servers' CPU µs for one operation.
    async fn measure(
        &self,
        load: Load,
        sessions: usize,
        seconds: f64,
        operations: usize,
    ) -> Result<[f64; 2]> {
        let servers = self.servers.iter().cycle().take(sessions);
        let mut clients =
            try_join_all(servers.map(|server| Client::connect(server, ConnectRequest::new(30_000)))).await?;
        let cpu = || self.pids.iter().copied().map(cpu_seconds).sum::<Result<f64>>();
        let done = &Cell::new(0);
        let cpu_before = cpu()?;
        let began = Instant::now();
        let running = clients.iter_mut().enumerate().map(async |(own, client)| {
            while began.elapsed().as_secs_f64() < seconds || done.get() < operations {
                let more = load.step(client, &format!("/{own}")).await?;
                done.update(|done| done + more);
            }
            anyhow::Ok(())
        });
        try_join_all(running).await?;
        let figures = [
            count(done.get()) / began.elapsed().as_secs_f64(),
            (cpu()? - cpu_before) * 1e6 / count(done.get()),
        ];
        try_join_all(clients.iter_mut().map(|client| client.run(Request::new(Op::CloseSession, "")))).await?;
        Ok(figures)
    }
}

pub(super) async fn run(options: &BenchOptions, binary: &Binary) -> Result<()> {
    let cluster =
        Box::pin(Cluster::start_binary(binary, 3, &NodeOptions::default().with_zookeeper())).await?;
    let zookeeper = Zookeeper::start(3, true).await?;
    let systems = [
        System::new(
            &cluster.wait_zookeeper().await?,
            cluster.nodes().iter().filter_map(Node::process_id).collect(),
        )
        .await?,
        System::new(&zookeeper.addresses, zookeeper.processes.iter().map(std::process::Child::id).collect())
            .await?,
    ];
    let used = format!("The same after {} handoffs", number(count(options.handoffs)));
    let loads = [
        ("Writes/s, 64 sessions", Load::Write, 64, 0),
        ("Writes/s, 1 session that sends 64 at once", Load::Pipeline, 1, 0),
        ("Writes/s, 1 session", Load::Write, 1, 0),
        ("Reads/s, 64 sessions", Load::Read, 64, 0),
        ("Handoffs/s of one lock, 16 sessions", Load::Handoff("/new"), 16, 0),
        (&used, Load::Handoff("/used"), 16, options.handoffs),
    ];
    let mut rows = Vec::new();
    for (name, load, sessions, earlier) in loads {
        let mut samples = [const { Vec::new() }; 2];
        for system in &systems {
            system
                .measure(load, sessions, options.warmup().as_secs_f64(), earlier)
                .await
                .context(name.to_owned())?;
        }
        for at in (0..options.repeats).flat_map(|_| [0, 1]) {
            samples[at].push(
                systems[at]
                    .measure(load, sessions, options.measured().as_secs_f64(), 1)
                    .await
                    .context(name.to_owned())?,
            );
        }
        report::progress(&format!("{name}: {samples:.0?}"));
        let [[ours, our_cpu], [theirs, their_cpu]] =
            samples.map(|runs| [0, 1].map(|at| median(&runs.iter().map(|run| run[at]).collect::<Vec<_>>())));
        rows.push(vec![
            name.to_owned(),
            number(ours),
            number(theirs),
            number(ours / theirs),
            format!("{} / {}", number(our_cpu), number(their_cpu)),
        ]);
    }
    let [ours, theirs] =
        systems.map(|system| system.pids.into_iter().flat_map(resident_mb).fold(0.0, f64::max));
    rows.push(vec![
        "Memory of the largest node, MB".to_owned(),
        number(ours),
        number(theirs),
        number(theirs / ours),
        String::new(),
    ]);
    report::output(&table(&["Load", "Holdfast", "ZooKeeper", "Ratio", "CPU µs"], 1, &rows))
}
