//! `holdfast lock acquire`, `renew` and `release`: a lock that outlasts the process that acquired it.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{AccessMode, Cluster, Shell};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

/// Acquires the lock `job`, and returns its handle and token.
fn acquire(shell: &Shell, flags: &[&str]) -> Result<(String, String)> {
    let printed = shell.json(&[&["lock", "acquire", "job"], flags].concat())?;
    Ok((printed["handle"].as_str().context("a handle")?.to_owned(), printed["fencing_token"].to_string()))
}

#[tokio::test]
async fn a_lock_is_held_between_steps_until_it_is_released_or_lost() -> Result<()> {
    let mut cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let shell =
        cluster.shell()?.with_env("HOLDFAST_TOKEN", &cluster.token_with_role("ci", "owner", None).await?);
    let lock = || shell.json(&["lock", "get", "job"]);

    let (first, token) = acquire(&shell, &["--label", "first"])?;
    assert_eq!(lock()?["holders"][0]["fencing_token"].to_string(), token);
    let from_variable = shell.clone().with_env("HOLDFAST_LOCK_HANDLE", &format!("{first}\r"));
    assert_eq!(from_variable.text(&["lock", "renew"])?, "renewed lock job for 10m0s\n");
    for wait in ["0", "50ms"] {
        let message = shell.refusal(120, &["lock", "acquire", "job", "--wait", wait])?;
        ensure!(message.contains("held by first") && !message.contains("did not run"), "{message}");
    }
    cluster.shell()?.refusal(123, &["lock", "renew", &first])?;
    for mistake in ["", "job", &token, "../cluster.1"] {
        ensure!(shell.refusal(2, &["lock", "release", mistake])?.contains("`holdfast lock acquire` printed"));
    }

    // An interrupted wait leaves the queue.
    let mut waiter =
        shell.command(&["lock", "acquire", "job", "--wait", "forever"]).stderr(Stdio::piped()).spawn()?;
    let waiting =
        BufReader::new(waiter.stderr.take().context("the output is piped")?).lines().next().transpose();
    kill_process(Pid::from_child(&waiter), Signal::TERM)?;
    assert_eq!(waiter.wait()?.code(), Some(143));
    ensure!(waiting?.is_some_and(|line| line.contains("position 1")));
    assert_eq!(lock()?["queue"], json!([]));

    // The session outlives a forced release, so its keepalive succeeds.
    shell.text(&["lock", "force-release", "job", "--token", &token, "--reason", "test"])?;
    ensure!(shell.refusal(121, &["lock", "renew", &first])?.contains("released by another client"));

    shell.refusal(120, &["lock", "acquire", "job", "--wait", "0"])?;
    ensure!(shell.refusal(121, &["lock", "release", &first])?.contains("released by another client"));

    // Nothing renews a lock between steps.
    let (expired, _) = acquire(&shell, &["--ttl", "1s", "--wait", "0"])?;
    let (last, _) = acquire(&shell, &[])?;
    ensure!(shell.refusal(121, &["lock", "renew", &expired])?.contains("TTL ran out"));

    ensure!(shell.refusal(121, &["lock", "release", &expired])?.contains("TTL ran out"));
    shell.text(&["lock", "renew", &last])?;
    for _ in 0..2 {
        shell.text(&["lock", "release", &last])?;
    }
    shell.refusal(121, &["lock", "renew", &last])?;

    // A lock whose handle cannot be printed is released.
    let unwritten = shell
        .command(&["lock", "acquire", "job", "--wait", "0"])
        .stdout(File::create("/dev/full")?)
        .output()?;
    assert_eq!((unwritten.status.code(), &lock()?["holders"]), (Some(125), &json!([])));

    cluster.node_mut(0).kill()?;
    shell.refusal(122, &["lock", "renew", &last, "--timeout", "100ms"])?;
    Ok(())
}

#[tokio::test]
async fn a_job_keeps_its_lock_between_its_minimum_and_maximum_hold_time() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let once = ["lock", "run", "user:ann@example.com", "--min-hold", "30d", "--", "echo", "ran"];
    assert_eq!(shell.text(&once)?, "ran\n");
    shell.refusal(120, &once)?;
    ensure!(
        shell
            .refusal(121, &["lock", "run", "a", "--max-hold", "200ms", "--", "sleep", "600"])?
            .contains("--max-hold")
    );
    shell.text(&["lock", "run", "a", "--wait", "0", "--", "true"]).map(drop)
}
