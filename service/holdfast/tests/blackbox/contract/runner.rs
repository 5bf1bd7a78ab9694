//! Runs a rule of the contract: it must hold with the real binary, and be violated with its seeded bug.

use anyhow::{Result, anyhow, bail};
use holdfast_tests::harness::{Binary, Cluster, NodeOptions};

/// The environment variable that selects the bug of the seeded binary.
const SEEDED_BUG_ENV: &str = "HOLDFAST_SEEDED_BUG";

/// Why the check of a rule did not pass.
#[derive(Debug, thiserror::Error)]
pub(super) enum RuleFailure {
    /// The service violated the rule.
    #[error("the rule is broken: {0}")]
    Violation(String),
    /// The check could not be completed, or would have proved nothing.
    #[error("the check was inconclusive: {0:#}")]
    Inconclusive(#[from] anyhow::Error),
}

/// The result of checking a rule.
pub(super) type RuleResult = Result<(), RuleFailure>;

/// A violation of the rule under test.
pub(super) fn violation(why: impl Into<String>) -> RuleFailure {
    RuleFailure::Violation(why.into())
}

/// A run that proved nothing.
pub(super) fn vacuous(why: impl Into<String>) -> RuleFailure {
    RuleFailure::Inconclusive(anyhow!(why.into()))
}

/// Checks that the rule holds with the real binary on three nodes.
pub(super) async fn check_rule(rule: impl AsyncFnOnce(&mut Cluster) -> RuleResult) -> Result<()> {
    check_rule_on(3, rule).await
}

/// Checks that the rule holds with the real binary on `count` nodes.
pub(super) async fn check_rule_on(
    count: usize,
    rule: impl AsyncFnOnce(&mut Cluster) -> RuleResult,
) -> Result<()> {
    let mut cluster = Cluster::start_binary(&Binary::locate()?, count, &NodeOptions::default()).await?;
    rule(&mut cluster).await.map_err(|failure| cluster.explain(failure.into()))
}

/// Checks that the rule holds with the real binary although the environment selects a bug that violates it.
pub(super) async fn ignored(bug: &str, rule: impl AsyncFnOnce(&mut Cluster) -> RuleResult) -> Result<()> {
    let mut cluster = Cluster::start_with(3, &seeding(bug)).await?;
    rule(&mut cluster).await.map_err(|failure| cluster.explain(failure.into()))
}

fn seeding(bug: &str) -> NodeOptions {
    NodeOptions { args: vec![], env: vec![(SEEDED_BUG_ENV.to_owned(), bug.to_owned())] }
}

/// Checks that the rule is found violated when all three nodes have the seeded `bug`.
pub(super) async fn caught(bug: &str, rule: impl AsyncFnOnce(&mut Cluster) -> RuleResult) -> Result<()> {
    let mut cluster = Cluster::start_binary(&Binary::locate_seeded()?, 3, &seeding(bug)).await?;
    match rule(&mut cluster).await {
        Err(RuleFailure::Violation(_)) => Ok(()),
        Err(RuleFailure::Inconclusive(error)) => {
            Err(cluster.explain(error.context(format!("the run with {bug} was inconclusive"))))
        }
        Ok(()) => bail!("{bug} was not noticed"),
    }
}
