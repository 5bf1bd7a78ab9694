//! The scenarios for the clauses of `docs/reference/client-contract.md`. The name of each starts with its rule.
//!
//! A scenario runs against all clients at once, and against `holdfast lock run` where it applies. `HOLDFAST_CLIENTS` selects some of
//! them. Each reaches the node through a tap of its own.

mod acquiring;
mod case;
mod closing;
mod hedging;
mod holding;
mod leases;
mod live_config;
mod node;
mod outages;
mod proxies;
mod releasing;
mod requests;
mod settings;
mod sharing;
mod succession;
mod token_files;
mod waiting;
mod watches;

use std::collections::BTreeSet;
use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use holdfast_tests::harness::in_checkout;

use self::case::ContractCase;
use self::node::DevNode;
use super::driver::{CLIENTS, HOLDERS, run_all, selected};
use super::tap::{Action, TappedRequest, at};
use super::{EVENT_TIMEOUT, LONG_MS};

/// Leaves four seconds for a renewal after it has become due.
const TTL_MS: u64 = 6_000;
/// Selects the attempts of an acquire.
const CLAIMS: &str = "PUT /claims/";
/// Selects both kinds of keepalives.
const KEEPALIVES: &str = "POST /keepalive";
/// The clients that have blocks, and something to close.
const WITH_BLOCKS: [&str; 5] = ["python", "python-async", "go", "typescript", "java"];

/// Runs a scenario for all clients at once.
async fn for_each_client(scenario: impl AsyncFn(&ContractCase) -> Result<()>) -> Result<()> {
    for_each(&CLIENTS, scenario).await
}

/// Runs a scenario for all clients and `lock run` at once.
async fn for_each_holder(scenario: impl AsyncFn(&ContractCase) -> Result<()>) -> Result<()> {
    for_each(&HOLDERS, scenario).await
}

/// Runs a scenario for some holders at once, on one node.
async fn for_each(
    holders: &[&'static str],
    scenario: impl AsyncFn(&ContractCase) -> Result<()>,
) -> Result<()> {
    if selected(holders)?.is_empty() {
        return Ok(());
    }
    let node = DevNode::start().await?;
    let result = for_each_at(node.address, holders, scenario).await;
    node.stop().await?;
    result
}

/// Runs a scenario for some holders at once, whose endpoints lead to this node.
async fn for_each_at(
    node: SocketAddr,
    holders: &[&'static str],
    scenario: impl AsyncFn(&ContractCase) -> Result<()>,
) -> Result<()> {
    let names = selected(holders)?;
    let cases = join_all(names.iter().map(|name| ContractCase::start(name, node))).await;
    let run = async |case: Result<ContractCase>| {
        let case = case?;
        Box::pin(scenario(&case)).await.map_err(|error| case.explain(&error))
    };
    run_all(names.into_iter().zip(cases.into_iter().map(run))).await
}

/// Returns the distinct paths of some requests. That of a claim or a session has its id.
fn paths(requests: &[TappedRequest]) -> BTreeSet<&str> {
    requests.iter().map(TappedRequest::path).collect()
}

#[test]
#[ignore = "needs an outside program: make test-ecosystem"]
fn every_rule_has_a_scenario() -> Result<()> {
    let page = std::fs::read_to_string(in_checkout("docs/reference/client-contract.md"))?;
    let folder = in_checkout("service/holdfast/tests/blackbox/clients/contract");
    let mut sources = String::new();
    for file in std::fs::read_dir(folder).context("list the scenarios")? {
        sources += &std::fs::read_to_string(file?.path())?;
    }
    let rules: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("### C")?.split_once('.')).collect();
    ensure!(!rules.is_empty());
    for (number, title) in rules {
        ensure!(sources.contains(&format!("async fn c{number}_")), "C{number}.{title}");
    }
    Ok(())
}
