//! Gossip rule by rule, and over whole simulated clusters.

mod anti_entropy;
mod failures;
mod health;
mod hostile;
mod identity;
mod rumors;
mod simulated;
mod view;
mod wire;

use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_types::{NodeId, Random, Term};
use proptest::test_runner::{Config, RngSeed};

use crate::{Address, Body, Gossip, Message, Output, Record, Role, Settings, Stamp, Statement};

/// Uses a fixed seed, so that every failure is reproducible.
fn property(cases: u32) -> Config {
    Config {
        cases,
        rng_seed: RngSeed::Fixed(0x686f_6c64_6661_7374),
        failure_persistence: None,
        ..Config::default()
    }
}

fn node(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

fn socket(id: u64) -> SocketAddr {
    format!("10.0.0.{id}:7702").parse().unwrap()
}

fn record(id: u64) -> Record {
    Record {
        name: format!("n{id}"),
        api: format!("10.0.0.{id}:7700"),
        peer: format!("10.0.0.{id}:7701"),
        gossip: format!("10.0.0.{id}:7702"),
        role: Role::Follower,
        term: Term(5),
        applied_index: 100,
        lag: 2,
        fsync_p99_us: Some(1_500),
        disk_free_bytes: None,
        quorum_ack_ms: None,
        software: "0.1.0".to_owned(),
        leaving: false,
    }
}

fn statement(id: u64, generation: u64, version: u64) -> Arc<Statement> {
    let stamp = Stamp { generation, version };
    Arc::new(Statement { node: node(id), stamp, record: record(id), dead: Vec::new(), later: Vec::new() })
}

/// Node 1, at time 0, in its generation 1,000.
fn gossip(settings: Settings) -> Gossip {
    Gossip::new(node(1), 1_000, record(1), settings, Random::new(1), 0)
}

/// Node 1 after it has heard these rumors from the nodes that they are about.
fn acquainted(settings: Settings, ids: impl IntoIterator<Item = u64>) -> Gossip {
    let mut gossip = gossip(settings);
    for id in ids {
        let _ = gossip.handle(rumors(id, &[statement(id, 1, 1)]), socket(id), 0);
    }
    gossip
}

fn rumors(from: u64, statements: &[Arc<Statement>]) -> Message {
    Message { from: node(from), to: Some(node(1)), body: Body::Rumors(statements.to_vec()) }
}

/// The messages among some outputs, each with its address.
fn sent(outputs: Vec<Output>) -> Vec<(Address, Body)> {
    let messages = outputs.into_iter().filter_map(|output| match output {
        Output::Datagram { to, message } | Output::Stream { to, message } => Some((to, message.body)),
        Output::Status { .. } => None,
    });
    messages.collect()
}
