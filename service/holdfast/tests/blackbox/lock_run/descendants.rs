//! Processes that the command starts: they get time to finish, and none outlives the lock.

use anyhow::{Context, Result, ensure};
use holdfast_api::client::Client;
use holdfast_api::locks::ForceReleaseRequest;
use holdfast_tests::harness::Shell;
use rustix::process::Signal;

use crate::lock_run::process_watch::WatchedProcess;
use crate::lock_run::program::{one_node, texts};

/// Prints its process id, reports SIGTERM and survives it.
const IGNORES_TERM: &str = "trap 'echo got TERM' TERM; echo $$; while :; do sleep 0.05 & wait $!; done";

fn is_running(pid: &str) -> Result<bool> {
    Ok(std::fs::exists(format!("/proc/{pid}"))?)
}

#[tokio::test]
async fn a_process_that_outlives_the_command_finishes_under_the_lock() -> Result<()> {
    let (_cluster, program) = one_node().await?;
    // The child reads to the end of its input, as `tee` does, and then tries to acquire the lock.
    let script =
        r#"exec > >(cat; "$0" lock run log --wait 0 -- true 2>/dev/null; echo $?); echo last line; exit 3"#;
    let binary = program.path().to_string_lossy();
    let output = program.output(["log", "--", "bash", "-c", script, &binary]).await?;
    ensure!(texts(&output) == ("last line\n120\n".to_owned(), String::new()), "{output:?}");
    ensure!(output.status.code() == Some(3), "{output:?}");
    Ok(())
}

#[tokio::test]
async fn a_daemon_gets_sigterm_and_then_sigkill_unless_it_is_to_be_kept() -> Result<()> {
    let (_cluster, program) = one_node().await?;
    let mut run = program.start([
        "daemon",
        "--kill-after",
        "1s",
        "--",
        "setsid",
        "--fork",
        "sh",
        "-c",
        IGNORES_TERM,
    ])?;
    let daemon = run.line().await?;
    ensure!(run.line().await? == "got TERM");
    run.stderr_line("--keep-daemons").await?;
    ensure!(run.exit_code().await? == 0 && !is_running(&daemon)?);

    // The lock is free at once. The command exits only when the daemon has its own session.
    let script = "echo $(setsid --fork sh -c 'echo $$; exec sleep 1000 >/dev/null 2>&1')";
    let mut run = program.start(["daemon", "--wait", "0", "--keep-daemons", "--", "sh", "-c", script])?;
    let daemon = run.line().await?;
    let _killed_on_drop = WatchedProcess::new(&daemon)?;
    ensure!(run.exit_code().await? == 0 && is_running(&daemon)?);
    Ok(())
}

#[tokio::test]
async fn sigterm_reaches_other_process_groups_and_none_survives() -> Result<()> {
    let (_cluster, program) = one_node().await?;
    for wrapper in ["timeout 60", "setsid", r#""$1" lock run inner --"#] {
        let script = format!(r#"{wrapper} sh -c "$0"; echo unreachable"#);
        let binary = program.path().to_string_lossy();
        let flags = ["outer", "--kill-after", "500ms", "--keep-daemons", "--"];
        let mut run = program.start([&flags[..], &["sh", "-c", &script, IGNORES_TERM, &binary]].concat())?;
        let worker = run.line().await?;
        run.signal(Signal::TERM)?;
        ensure!(run.line().await? == "got TERM", "{wrapper}");
        ensure!(run.exit_code().await? == 143 && !is_running(&worker)?, "{wrapper}");
    }
    Ok(())
}

#[tokio::test]
async fn a_lock_that_was_lost_is_not_granted_again_during_its_lock_delay() -> Result<()> {
    let (cluster, program) = one_node().await?;
    let client = Client::new(cluster.endpoints())?;
    let script = "echo $HOLDFAST_SESSION $HOLDFAST_FENCING_TOKEN; sleep 1000";
    let mut run = program.start(["default", "--", "sh", "-c", script])?;
    let line = run.line().await?;
    let session = Shell::at(&cluster.endpoints())?.json(&[
        "session",
        "get",
        line.split(' ').next().context("a word")?,
    ])?;
    ensure!(session["lock_delay_ms"] == 1000, "{session}");

    let free = ["delayed", "--wait", "0", "--lock-delay", "1h", "--", "true"];
    ensure!(program.output(free).await?.status.success());
    let mut run = program.start([&free[..6], &["sh", "-c", script]].concat())?;
    let fencing_token = run.line().await?.split_once(' ').context("two words")?.1.parse()?;
    let request = ForceReleaseRequest { fencing_token, reason: "test".to_owned(), now: false };
    client.force_release("default", "delayed", &request).await?;
    let output = program.output(free).await?;
    ensure!(output.status.code() == Some(120) && texts(&output).1.contains("lock delay"), "{output:?}");

    let output = program.output(["delayed", "--lock-delay", "61m", "--", "true"]).await?;
    ensure!(output.status.code() == Some(2) && texts(&output).1.contains("the limit is 1h"), "{output:?}");
    Ok(())
}
