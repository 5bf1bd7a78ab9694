//! How a rule is put to the test: on the real binary it must hold, on one with a seeded bug its breach must be seen.

use anyhow::{Result, anyhow, bail};
use holdfast_tests::harness::{Binary, Cluster, NodeOptions};

/// The environment variable by which a seeded binary is told which bug to put back.
const SEEDED_BUG_ENV: &str = "HOLDFAST_SEEDED_BUG";

/// Why a rule did not come out as kept.
#[derive(Debug, thiserror::Error)]
pub(super) enum RuleFailure {
    /// The service broke the rule.
    #[error("the rule is broken: {0}")]
    Violation(String),
    /// The trial itself could not be carried out, or would have proved nothing.
    #[error("the check was inconclusive: {0:#}")]
    Inconclusive(#[from] anyhow::Error),
}

/// What a trial comes to.
pub(super) type RuleResult = Result<(), RuleFailure>;

/// A breach of the rule under trial.
pub(super) fn violation(why: impl Into<String>) -> RuleFailure {
    RuleFailure::Violation(why.into())
}

/// A trial that proved nothing.
pub(super) fn vacuous(why: impl Into<String>) -> RuleFailure {
    RuleFailure::Inconclusive(anyhow!(why.into()))
}

/// The rule holds on the real binary, on a cluster of three.
pub(super) async fn check_rule(rule: impl AsyncFnOnce(&mut Cluster) -> RuleResult) -> Result<()> {
    check_rule_on(3, rule).await
}

/// The rule holds on the real binary, on a cluster of `count`.
pub(super) async fn check_rule_on(
    count: usize,
    rule: impl AsyncFnOnce(&mut Cluster) -> RuleResult,
) -> Result<()> {
    let mut cluster = Cluster::start_binary(&Binary::locate()?, count, &NodeOptions::default()).await?;
    rule(&mut cluster).await.map_err(|failure| cluster.explain(failure.into()))
}

/// The rule holds on the real binary although its environment names a bug that breaks it.
pub(super) async fn ignored(bug: &str, rule: impl AsyncFnOnce(&mut Cluster) -> RuleResult) -> Result<()> {
    let mut cluster = Cluster::start_with(3, &seeding(bug)).await?;
    rule(&mut cluster).await.map_err(|failure| cluster.explain(failure.into()))
}

fn seeding(bug: &str) -> NodeOptions {
    NodeOptions { args: vec![], env: vec![(SEEDED_BUG_ENV.to_owned(), bug.to_owned())] }
}

/// The rule is seen to be broken when this bug is put back in all of three nodes.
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
