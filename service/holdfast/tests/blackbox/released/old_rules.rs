//! Logs whose results depend on a rule of their level. Under today's rules, each would lose an acknowledged write.

use anyhow::{Result, ensure};

use super::{Fixture, check_newest_level, recover, wait_floor};

/// Checks a restart, a second one with a log that has risen to the floor, and a recovery, which replays the log by itself.
async fn keeps_its_writes_and_tokens(case: Fixture) -> Result<()> {
    let exchanges = case.exchanges()?;
    let keys = &exchanges[0];
    ensure!(keys.response["items"].to_string().contains("fenced"), "{keys:?}");
    let store = case.unpack()?;
    for _ in 0..2 {
        let cluster = store.resume(&["n0"]).await?;
        wait_floor(&cluster).await?;
        for exchange in &exchanges {
            // 0.4.0 counted a lock set as a key of its session.
            let miscounted: &[_] = if exchange.path == "/v1/sessions" { &["keys"] } else { &[] };
            exchange.repeat(&cluster.nodes()[0], cluster.http(), miscounted).await?;
        }
    }

    let store = case.unpack()?;
    recover(&store.node("n0")?, case)?;
    let cluster = store.resume(&["n0"]).await?;
    check_newest_level(&cluster).await?;
    keys.repeat(&cluster.nodes()[0], cluster.http(), &["revision"]).await
}

#[tokio::test]
async fn a_rollback_to_a_version_that_level_1_has_compacted_stays_rejected() -> Result<()> {
    keeps_its_writes_and_tokens(Fixture("4d293e7d-cases/compaction")).await
}

#[tokio::test]
async fn a_compaction_of_level_3_still_takes_an_empty_revision() -> Result<()> {
    keeps_its_writes_and_tokens(Fixture("4d293e7d-cases/empty-revision")).await
}

#[tokio::test]
async fn a_forced_release_of_a_minimum_hold_of_level_4_stays_rejected() -> Result<()> {
    keeps_its_writes_and_tokens(Fixture("4d293e7d-cases/minimum-hold")).await
}

#[tokio::test]
async fn a_claim_that_a_waiting_set_of_level_5_has_blocked_stays_rejected() -> Result<()> {
    keeps_its_writes_and_tokens(Fixture("4d293e7d-cases/blocking-set")).await
}
