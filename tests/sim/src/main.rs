//! Runs whole clusters and their clients in one process, with simulated time and faults that all follow from a seed.
//!
//! ```text
//!   sweep ──one process for each seed──▶ scenario ──faults──▶ os ◀──libc── nodes ──applied entries──▶ model
//!                                                             ▲                                         ▲
//!                                                             └──libc── workloads ──responses───────────┘
//! ```
//!
//! `docs/internals/simulation.md` describes what it covers.

#[macro_use]
mod report;

mod cluster;
mod coverage;
mod expectation;
mod globals;
mod key_file;
mod model;
mod os;
mod scenario;
mod settings;
mod sweep;
mod workloads;

use std::process::ExitCode;

use clap::Parser;
use tracing_subscriber::filter::Targets;

/// Runs Holdfast clusters in a deterministic simulation.
#[derive(Parser)]
struct Arguments {
    /// Repeats one rare incident, instead of choosing each round at random.
    #[arg(long, global = true)]
    focus: Option<settings::Focus>,
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Runs many seeds on all cores.
    Sweep(sweep::SweepOptions),
    /// Runs one seed, and prints its timeline.
    Replay {
        seed: u64,
        /// Enables a seeded bug.
        #[arg(long)]
        bug: Option<String>,
        /// The logs to print, such as `holdfast=debug,openraft=info`.
        #[arg(
            long,
            default_value = "holdfast=info,holdfast_peer=error,holdfast_gossiper=warn,holdfast_node::service::compaction=warn"
        )]
        log: Targets,
    },
    /// Enables one seeded bug after another, and counts the seeds that it takes to find each.
    Bugs {
        /// Bugs, or groups of them.
        #[arg(default_values = ["safety", "liveness"])]
        names: Vec<String>,
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        first: u64,
        /// The most seeds for one bug.
        #[arg(long, default_value_t = 400)]
        seeds: u64,
    },
    /// The process of one seed. It works in the current directory.
    #[command(hide = true)]
    Run {
        seed: u64,
        #[arg(long)]
        bug: Option<String>,
        #[arg(long)]
        log: Option<Targets>,
    },
}

fn main() -> anyhow::Result<ExitCode> {
    anyhow::ensure!(
        cfg!(debug_assertions),
        "the simulation needs a development build, whose nodes report their steps"
    );
    let Arguments { focus, command } = Arguments::parse();
    let has_passed = match command {
        Command::Sweep(options) => sweep::sweep(&options, focus)?,
        Command::Replay { seed, bug, log } => sweep::replay(seed, focus, bug.as_deref(), &log)?,
        Command::Bugs { names, first, seeds } => sweep::find_bugs(&names, focus, first, seeds)?,
        Command::Run { seed, bug, log } => {
            bug.as_deref().map(holdfast::choose_seeded_bug);
            os::boot(seed);
            report::start(log);
            scenario::run(seed, focus)
        }
    };
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
