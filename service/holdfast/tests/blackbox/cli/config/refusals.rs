//! A command that knows of harm fails and changes nothing, unless a flag names that intent.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, Scratch, Shell, poll};

use super::transfer::sync::Running;
use super::{CONFLICT, FAILED, NOT_FOUND, USAGE, node, put, text, with_input};

const TIMEOUT: Duration = Duration::from_secs(60);
const UNAVAILABLE: i32 = 5;

fn run(shell: &Shell, line: &str) -> Result<String> {
    shell.text(&Vec::from_iter(line.split(' ')))
}

/// Checks the exit code of a command, and that its error has a text.
fn fails(shell: &Shell, line: &str, code: i32, text: &str) -> Result<()> {
    let message = shell.refusal(code, &Vec::from_iter(line.split(' ')))?;
    ensure!(message.contains(text), "{line}: {message}");
    Ok(())
}

#[tokio::test]
async fn a_revision_is_raised_ahead_of_the_clock_only_by_force() -> Result<()> {
    const AHEAD: u64 = 900_000_000_000_000;
    let (_cluster, shell) = node().await?;
    run(&shell, "cluster raise-revision 5000")?;
    let raise = format!("cluster raise-revision {AHEAD}");
    fails(&shell, &raise, FAILED, "--force")?;
    ensure!((5_000..AHEAD).contains(&put(&shell, "key", "1")?));
    run(&shell, &format!("{raise} --force"))?;
    ensure!(put(&shell, "key", "2")? > AHEAD);
    // A repetition changes nothing.
    run(&shell, &raise).map(drop)
}

#[tokio::test]
async fn the_releases_of_a_running_consumer_are_deleted_only_by_force() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    put(&shell, "app/color", "green")?;
    run(&shell, "config release create app/")?;
    run(&shell, "config release rollout app/")?;
    let [folder, log] = ["conf", "log"].map(|name| scratch.path().join(name));
    let _sync = Running::sync(&shell, &folder, &log, &["--released", "--name=web"])?;
    run(&shell, "config release status app/ --wait=1m --consumers 1")?;
    for flag in ["", " --yes", " --dry-run"] {
        fails(&shell, &format!("config release rm app/ *{flag}"), CONFLICT, "--force")?;
    }
    run(&shell, "config exec app/ --released -- true")?;
    run(&shell, "config release rm app/ * --force")?;
    fails(&shell, "config exec app/ --released -- true", NOT_FOUND, "release")
}

#[tokio::test]
async fn a_new_leader_does_not_take_silent_consumers_for_none() -> Result<()> {
    let (mut cluster, shell) = node().await?;
    put(&shell, "app/color", "green")?;
    run(&shell, "config release create app/")?;
    run(&shell, "config release rollout app/")?;
    cluster.node_mut(0).restart()?;
    cluster.wait_serving().await?;
    fails(&shell, "config release rm app/ *", UNAVAILABLE, "--force")
}

#[tokio::test]
async fn a_key_sets_a_variable_that_controls_the_program_only_if_that_is_allowed() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    put(&shell, "app/home", "/index.html")?;
    put(&shell, "app/ld/library/path", "/srv/uploads")?;
    let exec = |flags: &str| format!("config exec app/{flags} -- printenv HOME");
    fails(&shell, &exec(""), FAILED, "--allow HOME,LD_LIBRARY_PATH")?;
    fails(&shell, &exec(" --allow HOME"), FAILED, "--allow LD_LIBRARY_PATH")?;
    assert_eq!(run(&shell, &exec(" --allow HOME,LD_LIBRARY_PATH"))?, "/index.html\n");
    assert_eq!(run(&shell, "config exec app/ --keep-case -- printenv home")?, "/index.html\n");

    let sync = format!("config sync app/ {} --once --file", text(scratch.path())?);
    fails(&shell, &format!("{sync} a.env"), FAILED, "--allow LD_LIBRARY_PATH")?;
    ensure!(!scratch.path().join("a.env").exists());
    run(&shell, &format!("{sync} a.env --allow LD_LIBRARY_PATH"))?;
    fails(&shell, &format!("{sync} a.yaml --allow HOME"), USAGE, "format env")
}

#[tokio::test]
async fn an_env_file_that_a_reader_would_misread_needs_its_readers_named() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    put(&shell, "app/PASSWORD", "a${b}")?;
    let sync = format!("config sync app/ {} --once --file a.env", text(scratch.path())?);
    for command in ["config export app/ --format env", &sync] {
        fails(&shell, command, FAILED, "--env-reader: sh, node, compose")?;
        fails(&shell, &format!("{command} --env-reader python-dotenv"), FAILED, "PASSWORD")?;
        ensure!(!scratch.path().join("a.env").exists());
        run(&shell, &format!("{command} --env-reader sh,node"))?;
    }
    assert_eq!(std::fs::read_to_string(scratch.path().join("a.env"))?, "PASSWORD='a${b}'\n");
    Ok(())
}

#[tokio::test]
async fn a_mistyped_name_is_neither_erased_nor_exported_with_success() -> Result<()> {
    let (_cluster, shell) = node().await?;
    put(&shell, "app/password", "leaked")?;
    fails(&shell, "config erase app/pasword", NOT_FOUND, "spelling")?;
    fails(&shell, "config erase --prefix ap/", NOT_FOUND, "spelling")?;
    run(&shell, "config erase app/password")?;
    fails(&shell, "config export app/ prod/ --format env", NOT_FOUND, "--allow-empty")?;
    assert_eq!(run(&shell, "config export app/ prod/ --format env --allow-empty")?, "password=leaked\n");
    Ok(())
}

#[tokio::test]
async fn a_sync_leaves_out_a_key_only_if_that_is_allowed() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    put(&shell, "app/ui", "shadowed")?;
    put(&shell, "app/ui/color", "green")?;
    let sync = format!("config sync app/ {} --once", text(scratch.path())?);
    fails(&shell, &sync, FAILED, "--allow-skipped")?;
    ensure!(!scratch.path().join("ui").exists());
    run(&shell, &format!("{sync} --allow-skipped"))?;
    assert_eq!(std::fs::read_to_string(scratch.path().join("ui/color"))?, "green");
    Ok(())
}

#[tokio::test]
async fn a_rollback_goes_to_no_other_revision_than_the_named_one() -> Result<()> {
    let args = ["--compaction-period-ms", "100", "--found-history-versions", "2", "--found-history-ms", "1"];
    let options = NodeOptions { args: args.map(str::to_owned).to_vec(), env: Vec::new() };
    let cluster = Cluster::start_with(1, &options).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    put(&shell, "app/deleted", "1")?;
    let good = put(&shell, "app/color", "green")?;
    run(&shell, "config rm app/deleted")?;
    let rollback = format!("config rollback --prefix app/ --to {good}");
    poll("the deleted key to be compacted", TIMEOUT, async || {
        let compacted = put(&shell, "other", "1")
            .and_then(|_| fails(&shell, &format!("{rollback} --dry-run"), FAILED, "lacks any key"));
        compacted.map_or_else(|error| Polled::NotYet(error.to_string()), Polled::Ready)
    })
    .await?;
    run(&shell, "config retention --age 1h")?;
    put(&shell, "app/color", "red")?;
    let message = shell.refusal(FAILED, &Vec::from_iter(rollback.split(' ')))?;
    assert_eq!(run(&shell, "config get app/color")?.trim(), "red");
    let later =
        message.split_once("--to ").and_then(|(_, rest)| rest.split(' ').next()).context(message.clone())?;
    run(&shell, &format!("config rollback --prefix app/ --to {later}"))?;
    assert_eq!(run(&shell, "config get app/color")?.trim(), "green");
    Ok(())
}

#[tokio::test]
async fn a_name_with_dots_does_not_miss_the_secret_mark_of_its_folder() -> Result<()> {
    let (_cluster, shell) = node().await?;
    run(&shell, "config secret add app/db/")?;
    let import = ["config", "import", "--prefix=app/", "--format=properties"];
    let output = with_input(&shell, &import, b"db.password=hunter2\nlog.level=info\n")?;
    ensure!(output.status.success(), "{output:?}");
    run(&shell, "config put app/db.user.name hunter3")?;
    let listed = run(&shell, "config list --values")?;
    ensure!(listed.contains("info") && !listed.contains("hunter"), "{listed}");
    Ok(())
}
