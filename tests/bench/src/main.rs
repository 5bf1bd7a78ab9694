//! `holdfast-bench` measures a three-node cluster of Holdfast and one of etcd on loopback, with the same load generator.
//!
//! ```text
//!   BenchOptions ─▶ schedule (scenario × repeat × system, A B then B A) ─▶ scenario ─▶ Measurement ─▶ report
//!                                                                             │
//!                                  System (Holdfast or etcd) ◀── BenchClient ─┘  one connection each
//! ```
//!
//! Both systems get the same keys, values, connections and requests, sync every write to disk, and run one at a time.
//! The generator shares the host with them, so its CPU time is reported too. A measurement is invalid if the share of
//! failed requests exceeds [`figures::FAILED_SHARE_MAX`], and the program then exits with an error.
//!
//! [`headline`] and [`scaling`] run fixed selections of the scenarios, and print the tables of the documentation.

mod aged;
mod chart;
mod client;
mod closed_loop;
mod etcd;
mod etcd_client;
mod etcd_message;
mod figures;
mod headline;
mod holdfast;
mod holdfast_client;
mod http;
mod markdown;
mod options;
mod preload;
mod process;
mod report;
mod scaling;
mod scenario;
mod schedule;
mod state_files;
mod summary;
mod system;
mod zookeeper;

use std::process::ExitCode;

use clap::Parser as _;

fn main() -> ExitCode {
    schedule::main(&options::BenchOptions::parse())
}
