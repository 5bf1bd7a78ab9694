//! A command that knows of harm fails and changes nothing, unless a flag names that intent.

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Scratch, Shell};

use super::transfer::sync::Running;
use super::{CONFLICT, FAILED, NOT_FOUND, USAGE, node, put, text};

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
