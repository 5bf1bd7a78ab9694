//! `holdfast gossip-sim`: measures dissemination and failure detection on simulated clusters, which run the
//! same state machines as real nodes.

mod chart;
mod table;

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use holdfast_gossip::SyncMode;
use holdfast_gossip::simulation::{HealthCase, Mode, Spread, SpreadCase, observe, spread};
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::gossip_sim::chart::ChartSeries;
use crate::output;

/// The default cluster sizes.
const SPREAD_NODES: [usize; 6] = [3, 10, 30, 100, 300, 1_000];
const HEALTH_NODES: [usize; 5] = [3, 5, 10, 30, 100];
/// The largest cluster that is quick to simulate for failure detection, where every node receives every
/// other's heartbeats for minutes of simulated time.
const SLOW_NODES: usize = 100;
/// The default packet loss rates, in percent.
const SPREAD_LOSSES: [u64; 2] = [0, 10];
const HEALTH_LOSSES: [u64; 3] = [0, 10, 30];
/// The number of rounds charted if no update reaches all nodes.
const DRAWN_ROUNDS: usize = 20;
/// The number of injected faults of each kind.
const FAULTS: usize = 3;
/// The default fanouts: the number of peers that get a rumor in each round. Real nodes use the last.
const FANOUTS: [usize; 3] = [1, 2, 3];
/// The maximum number of parallel simulations. One with 1,000 nodes needs about 150 MB of memory.
const THREADS_MAX: usize = 4;

/// The flags of `holdfast gossip-sim`.
#[derive(Debug, Clone, Args)]
pub struct GossipSimArgs {
    /// Number of nodes, from 2 to 1000 [default: several sizes from 3 to 1000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(2..=1_000))]
    nodes: Option<u16>,
    /// Packet loss in percent, up to 90 [default: 0 and 10, and also 30 for failure detection]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=90))]
    loss: Option<u8>,
    /// Simulate only this gossip mode [default: all modes]
    #[arg(long, value_name = "MODE", value_enum)]
    mode: Option<ModeName>,
    /// Number of peers that a node sends a rumor to per round, from 1 to 16
    /// [default: 1, 2 and 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16))]
    fanout: Option<u8>,
    /// Random seed; the same seed gives the same output
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    seed: u64,
    /// Write an SVG chart of the nodes reached per round, for the largest cluster size
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

/// The gossip modes, by their names on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ModeName {
    /// Anti-entropy: a node sends the updates that a peer lacks
    Push,
    /// Anti-entropy: a node fetches the updates that it lacks from a peer
    Pull,
    /// Anti-entropy in both directions
    PushPull,
    /// Rumor mongering: a node forwards new updates to a few peers
    Rumors,
    /// Rumor mongering plus push-pull once per second, as in real nodes
    Both,
}

impl GossipSimArgs {
    /// Returns the modes to simulate.
    fn modes(&self) -> Vec<Mode> {
        let fanouts = self.fanout.map_or(FANOUTS.to_vec(), |fanout| vec![usize::from(fanout)]);
        let mut modes = [SyncMode::Push, SyncMode::Pull, SyncMode::PushPull].map(Mode::AntiEntropy).to_vec();
        modes.extend(fanouts.iter().map(|fanout| Mode::Rumors { fanout: *fanout }));
        modes.extend(fanouts.last().map(|fanout| Mode::Both { fanout: *fanout }));
        modes.retain(|mode| self.mode.is_none_or(|name| name == ModeName::of(*mode)));
        modes
    }
}

impl ModeName {
    const fn of(mode: Mode) -> Self {
        match mode {
            Mode::AntiEntropy(SyncMode::Push) => Self::Push,
            Mode::AntiEntropy(SyncMode::Pull) => Self::Pull,
            Mode::AntiEntropy(SyncMode::PushPull) => Self::PushPull,
            Mode::Rumors { .. } => Self::Rumors,
            Mode::Both { .. } => Self::Both,
        }
    }
}

/// Returns the name of a mode for headings and the legend.
fn label(mode: Mode) -> String {
    match mode {
        Mode::AntiEntropy(SyncMode::Push) => "push".to_owned(),
        Mode::AntiEntropy(SyncMode::Pull) => "pull".to_owned(),
        Mode::AntiEntropy(SyncMode::PushPull) => "push-pull".to_owned(),
        Mode::Rumors { fanout } => format!("rumors to {fanout}"),
        Mode::Both { fanout } => format!("rumors to {fanout} and push-pull"),
    }
}

/// Describes a packet loss rate.
fn losses(loss_percent: u64) -> String {
    match loss_percent {
        0 => "no packet loss".to_owned(),
        _ => format!("{loss_percent} % packet loss"),
    }
}

/// Simulates, and prints tables in Markdown.
pub fn run(args: &GossipSimArgs) -> Result<(), Fatal> {
    let sizes = args.nodes.map_or(SPREAD_NODES.to_vec(), |nodes| vec![usize::from(nodes)]);
    let modes = args.modes();
    let losses = args.loss.map_or(SPREAD_LOSSES.to_vec(), |loss| vec![u64::from(loss)]);
    for (at, loss_percent) in losses.into_iter().enumerate() {
        let of_size =
            |nodes: &usize| in_parallel(&modes, |mode| simulate(*nodes, *mode, loss_percent, args.seed));
        let spreads: Vec<Vec<Spread>> = sizes.iter().map(of_size).collect();
        if let (0, Some(path), Some(largest)) = (at, &args.svg, spreads.last()) {
            draw(path, &modes, largest, loss_percent)?;
        }
        output::line(&table::spreads(&modes, &spreads, loss_percent, args.seed))?;
    }
    if args.mode.is_none() && args.fanout.is_none() {
        output::bytes(health(args).as_bytes())?;
    }
    Ok(())
}

/// Runs the simulations in parallel, and returns their results in the order of the cases.
fn in_parallel<T: Sync, R: Send>(cases: &[T], simulate: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let simulate = &simulate;
    let at_a_time = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    let parts = cases.chunks(at_a_time).map(|part| {
        std::thread::scope(|scope| {
            let running: Vec<_> = part.iter().map(|case| scope.spawn(move || simulate(case))).collect();
            let found = running.into_iter().map(|thread| thread.join().expect("no simulation panics"));
            found.collect::<Vec<R>>()
        })
    });
    parts.flatten().collect()
}

fn simulate(nodes: usize, mode: Mode, loss_percent: u64, seed: u64) -> Spread {
    // Use many updates in small clusters, where each lost datagram matters, and an odd number, so that the
    // median is a measured value.
    let changes = (2_000 / nodes).clamp(3, 501) | 1;
    spread(&SpreadCase { nodes, mode, loss_percent, changes, seed })
}

fn health(args: &GossipSimArgs) -> String {
    let sizes = args.nodes.map_or(HEALTH_NODES.to_vec(), |nodes| vec![usize::from(nodes)]);
    if sizes.iter().any(|nodes| *nodes > SLOW_NODES) {
        output::notice(
            "simulating failure detection for this many nodes takes minutes; press Ctrl-C to stop",
        );
    }
    let losses = args.loss.map_or(HEALTH_LOSSES.to_vec(), |loss| vec![u64::from(loss)]);
    let case = |nodes, loss_percent| HealthCase { nodes, loss_percent, faults: FAULTS, seed: args.seed };
    let cases: Vec<HealthCase> =
        sizes.iter().flat_map(|nodes| losses.iter().map(|loss| case(*nodes, *loss))).collect();
    let reports: Vec<_> = cases.iter().copied().zip(in_parallel(&cases, observe)).collect();
    table::reports(&reports, args.seed)
}

/// Writes the dissemination chart, with one series per mode.
fn draw(path: &Path, modes: &[Mode], spreads: &[Spread], loss_percent: u64) -> Result<(), Fatal> {
    let rounds = spreads.iter().filter_map(|spread| spread.rounds().1).max().unwrap_or(DRAWN_ROUNDS);
    let lines = modes.iter().zip(spreads).map(|(mode, spread)| ChartSeries {
        label: label(*mode),
        shares: (0..=rounds).map(|round| spread.reach_after(round)).collect(),
    });
    let nodes = spreads.first().map_or(0, |spread| spread.nodes);
    let title = format!("Propagation of a change among {nodes} nodes, {}", losses(loss_percent));
    let svg = chart::draw(&title, &lines.collect::<Vec<_>>());
    std::fs::write(path, svg)
        .map_err(|error| Fatal::new(ExitReason::Refused, format!("cannot write {}: {error}", path.display())))
}
