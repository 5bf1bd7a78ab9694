//! L1: holders and votes survive kills.

use std::time::Duration;

use anyhow::{Context, Result};
use holdfast_tests::harness::{Cluster, OperationCounts, Polled, Workload, WorkloadOptions, poll};
use holdfast_tests::history::{Ledger, Rule, check_contract};
use tokio_util::sync::CancellationToken;

use crate::contract::api::{ContractApi, SETTLE_TIMEOUT};
use crate::contract::runner::{RuleResult, caught, check_rule, vacuous, violation};

/// Timeout for a restarted node to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The minimum number of grants after the kill, for a conclusive run.
const GRANTS_MIN: usize = 40;
/// Timeout for those grants.
const GRANTS_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn l1_a_lock_has_one_holder_and_a_vote_is_given_once() -> Result<()> {
    check_rule(l1).await
}

#[tokio::test]
async fn l1_a_vote_that_is_not_fsynced_is_caught() -> Result<()> {
    caught("vote-not-fsynced", l1).await
}

/// Mutual exclusion depends on one leader per term, which depends on durable votes.
async fn l1(cluster: &mut Cluster) -> RuleResult {
    votes_survive(cluster).await?;
    one_holder_at_a_time(cluster).await
}

/// Kills all nodes and restarts each one alone. With no peer to learn the term from, it must remember its own.
async fn votes_survive(cluster: &mut Cluster) -> RuleResult {
    let mut promised = Vec::new();
    for index in 0..cluster.nodes().len() {
        // After an acknowledged write in this term, each node has either persisted its vote or reports a lower term.
        ContractApi::of(cluster, index)?.put_config("term", "seen", &[]).await?;
        promised.push(term(cluster, index).await?);
    }
    if promised.contains(&0) {
        return Err(vacuous(format!("there was no election: terms {promised:?}")));
    }
    cluster.kill_all()?;
    for (index, promised) in promised.iter().enumerate() {
        cluster.node_mut(index).start()?;
        // Check the very first response: a term that goes back even briefly means a forgotten vote.
        let mut remembered = None;
        let responded = poll("the node to respond", RESPONSE_TIMEOUT, async || {
            remembered = term(cluster, index).await.ok();
            if remembered.is_none() { Polled::NotYet(String::new()) } else { Polled::Ready(()) }
        });
        responded.await?;
        let remembered = remembered.context("a response")?;
        if remembered < *promised {
            let name = cluster.nodes()[index].name();
            return Err(violation(format!("{name} was in term {promised} and woke up in term {remembered}")));
        }
        cluster.node_mut(index).kill()?;
    }
    cluster.start_all()?;
    Ok(cluster.wait_serving().await?)
}

async fn term(cluster: &Cluster, index: usize) -> Result<u64> {
    cluster.status(index).await?.term.context("a node without a term")
}

/// Clients contend for one lock through all nodes while its leader is killed.
async fn one_holder_at_a_time(cluster: &mut Cluster) -> RuleResult {
    let options = WorkloadOptions {
        config_clients: 0,
        lock_clients: 4,
        locks: 1,
        rounds: u32::MAX,
        wait_ms_max: 1_000,
        ..WorkloadOptions::default()
    };
    let workload = Workload::new(options, cluster.endpoints());
    let stop = CancellationToken::new();
    let kill = async {
        let _stop = stop.clone().drop_guard();
        let recorder = workload.recorder();
        let begun = poll("the workload to start", SETTLE_TIMEOUT, async || match recorder.informative() {
            count if count > 60 => Polled::Ready(()),
            count => Polled::NotYet(format!("{count} operations")),
        });
        begun.await?;
        let leader = cluster.wait_leader().await?;
        cluster.node_mut(leader).restart()?;
        let grants = || OperationCounts::of(&recorder.history()).grants;
        let goal = grants() + GRANTS_MIN;
        poll("grants after the kill", GRANTS_TIMEOUT, async || match grants() {
            count if count >= goal => Polled::Ready(()),
            count => Polled::NotYet(format!("{count} of {goal} grants")),
        })
        .await
    };
    let (history, killed) = tokio::join!(workload.run(&stop), kill);
    killed?;
    let history = history?;
    let violations = check_contract(&history, &Ledger::default());
    match violations.into_iter().find(|found| matches!(found.rule, Rule::L1 | Rule::L2)) {
        Some(found) => Err(violation(format!("{:?}: {}", found.rule, found.why))),
        None => Ok(()),
    }
}
