//! Waiters are granted in order, and print their position and the holder.

use anyhow::{Result, ensure};
use rustix::process::Signal;

use crate::lock_run::program::one_node;

#[tokio::test]
async fn waiters_print_their_position_and_the_holder_and_are_granted_in_order() -> Result<()> {
    let (_cluster, program) = one_node().await?;
    let script = "echo $0 $HOLDFAST_FENCING_TOKEN; sleep 1000";
    let start = |who: &'static str| {
        program.start(["queue", "--wait", "forever", "--label", who, "--", "sh", "-c", script, who])
    };
    let mut first = start("first")?;
    let line = first.line().await?;
    let token = line.strip_prefix("first ").unwrap_or_default().to_owned();

    let mut second = start("second")?;
    let seen = second.stderr_line("waiting for lock queue").await?;
    ensure!(seen.contains("position 1, held by first for "), "{seen}");
    ensure!(seen.ends_with(&format!("(token {token})")), "{seen}");
    let mut third = start("third")?;
    let seen = third.stderr_line("waiting for lock queue").await?;
    ensure!(seen.contains("position 2, held by first for "), "{seen}");

    first.signal(Signal::TERM)?;
    ensure!(first.exit_code().await? == 143);
    let line = second.line().await?;
    ensure!(line.starts_with("second "), "{line}");
    let granted = second.stderr_line("granted after").await?;
    ensure!(granted.contains("lock queue granted after "), "{granted}");
    // One line for each change.
    let seen = third.stderr_line("waiting for lock queue").await?;
    ensure!(seen.contains("position 1, held by second for "), "{seen}");

    second.signal(Signal::TERM)?;
    let line = third.line().await?;
    ensure!(line.starts_with("third "), "{line}");
    Ok(())
}

#[tokio::test]
async fn a_waiter_that_is_stopped_leaves_the_queue_and_joins_it_again_when_it_resumes() -> Result<()> {
    let (_cluster, program) = one_node().await?;
    let mut holder = program.start(["stale", "--", "sh", "-c", "echo up; sleep 1000"])?;
    ensure!(holder.line().await? == "up");
    let mut stopped = program.start(["stale", "--ttl", "1s", "--wait", "forever", "--", "echo", "ran"])?;
    stopped.stderr_line("position 1").await?;
    stopped.signal(Signal::STOP)?;
    let mut next = program.start(["stale", "--wait", "forever", "--", "echo", "ran"])?;
    next.stderr_line("position 2").await?;
    next.stderr_line("position 1").await?;
    holder.signal(Signal::TERM)?;
    ensure!(next.line().await? == "ran");
    ensure!(next.exit_code().await? == 0);
    stopped.signal(Signal::CONT)?;
    stopped.stderr_line("lock stale granted after").await?;
    Ok(())
}
