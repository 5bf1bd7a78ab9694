//! Runs the shell blocks of the README and the manual as they are written.

use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_tests::harness::{Binary, Cluster, Polled, PortReservation, Scratch, Shell, in_checkout, poll};

/// The page with the tours.
pub(super) const GETTING_STARTED: &str = "docs/guides/getting-started.md";
/// The address prefix of the documented nodes. One digit for the node and one for the port follow it.
const README_PORTS: &str = "127.0.0.1:77";
/// Port ranges to try, in case another process takes a port first.
const START_ATTEMPTS: usize = 5;
/// Timeout for a change to reach a watch on a loaded machine.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The exit reason of a node whose address is in use.
const ADDRESS_IN_USE: &str = "address-in-use";

/// A page, by its path from the root of the repository.
pub(super) fn page(path: &str) -> Result<String> {
    let path = in_checkout(path);
    std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))
}

/// Returns the only shell block of a page that contains `part`.
pub(super) fn block_with(path: &str, part: &str) -> Result<String> {
    let page = page(path)?;
    let blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let found: Vec<&str> = blocks.filter(|block| block.contains(part)).collect();
    let [block] = found[..] else { bail!("{} blocks of {path} have {part:?}", found.len()) };
    Ok(block.to_owned())
}

/// Returns the first three digits of a range of 100 ports in which those that the block uses are free.
fn free_hundred() -> Result<String> {
    for _ in 0..100 {
        let [start] = PortReservation::take(1)?.release()?[..] else { bail!("asked for one port") };
        let hundred = start.port() / 100;
        let used = (0..4).flat_map(|node| (0..4).map(move |port| hundred * 100 + node * 10 + port));
        if used.into_iter().all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()) {
            return Ok(hundred.to_string());
        }
    }
    bail!("no free hundred of ports")
}

/// Builds a `bash` command for `script`, with `holdfast` in its path and `endpoint` in its environment.
pub(super) fn bash(script: &str, endpoint: &str) -> Result<Command> {
    let binary = Binary::locate()?;
    let folder = binary.path().parent().context("the binary is in a folder")?.to_owned();
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths(std::iter::once(folder).chain(std::env::split_paths(&inherited)))?;
    let mut command = Command::new("bash");
    command
        .args(["-c", &format!("set -euo pipefail\n{script}")])
        .env("PATH", path)
        .env("HOLDFAST_ENDPOINT", endpoint)
        .env_remove("HOLDFAST_NAMESPACE")
        .stdin(Stdio::null());
    Ok(command)
}

/// Runs a block with its ports remapped, and stops its background jobs at the end.
fn run_nodes(block: &str, hundred: &str, endpoint: &str, scratch: &Scratch) -> Result<Output> {
    let block = block.replace(README_PORTS, &format!("127.0.0.1:{hundred}"));
    ensure!(!block.contains(":77"), "a port of the README is left: {block}");
    let script = format!("trap 'kill $(jobs -p); wait' EXIT\n{block}");
    let mut command = bash(&script, endpoint)?;
    command.current_dir(scratch.path()).output().context("run bash")
}

#[test]
fn the_documented_commands_form_a_cluster() -> Result<()> {
    let block = block_with("docs/guides/operations.md", "for i in 0 1 2")?;
    for _ in 0..START_ATTEMPTS {
        let scratch = Scratch::new()?;
        let hundred = free_hundred()?;
        let output = run_nodes(&block, &hundred, &format!("http://127.0.0.1:{hundred}00"), &scratch)?;
        let shown = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        if errors.contains(ADDRESS_IN_USE) {
            continue;
        }
        ensure!(output.status.success(), "{}: {shown}{errors}", output.status);
        for name in ["n0", "n1", "n2"] {
            let row = shown.lines().find(|line| line.split_whitespace().nth(1) == Some(name));
            let row = row.with_context(|| format!("the status lacks {name}: {shown}"))?;
            ensure!(row.contains("leader") || row.contains("voter"), "{row}");
        }
        return Ok(());
    }
    bail!("{START_ATTEMPTS} ranges of ports were taken by others")
}

#[tokio::test]
async fn the_documented_restore_starts_a_new_cluster() -> Result<()> {
    let block = block_with("docs/guides/backup.md", "holdfast restore")?;
    let cluster = Cluster::start(1).await?;
    Shell::at(&cluster.endpoints())?.text(&["config", "put", "app/color", "blue"])?;
    for _ in 0..START_ATTEMPTS {
        let scratch = Scratch::new()?;
        let output = run_nodes(&block, &free_hundred()?, &cluster.endpoints()[0], &scratch)?;
        let shown = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        if errors.contains(ADDRESS_IN_USE) {
            continue;
        }
        ensure!(output.status.success(), "{}: {shown}{errors}", output.status);
        ensure!(shown.lines().last().is_some_and(|line| line.starts_with("app/color ")), "{shown}");
        return Ok(());
    }
    bail!("{START_ATTEMPTS} ranges of ports were taken by others")
}

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn the_readme_acquires_a_lock_by_curl_and_by_the_command_line() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    readme_tour(&cluster.endpoints()[0])
}

#[tokio::test]
async fn the_documented_rollouts_deliver_the_good_release_and_withdraw_the_bad_one() -> Result<()> {
    let mut script = "trap 'kill $(jobs -p); wait' EXIT\n".to_owned();
    for part in ["First version", "--name a", "--pause 5s --wait\n", "shop/colour"] {
        script += &block_with("docs/guides/releases.md", part)?;
    }
    let cluster = Cluster::start(1).await?;
    let scratch = Scratch::new()?;
    let output = bash(&script, &cluster.endpoints()[0])?.current_dir(scratch.path()).output()?;
    ensure!(output.status.success(), "{output:?}");
    let shown = String::from_utf8(output.stdout)?;
    ensure!(shown.contains("withdrawn:  v3") && shown.contains("The rollout failed"), "{shown}");
    for consumer in ["a", "b"] {
        let config = std::fs::read_to_string(scratch.path().join(consumer).join("shop.yaml"))?;
        ensure!(config.contains("color: blue"), "{consumer} has {config}");
    }
    Ok(())
}

/// Runs the README's commands against an endpoint.
pub(super) fn readme_tour(endpoint: &str) -> Result<()> {
    let run = |part: &str| -> Result<String> {
        let block = block_with("README.md", part)?.replace("http://127.0.0.1:7700", endpoint);
        let output = bash(&block, endpoint)?.output().context("run bash")?;
        ensure!(output.status.success(), "{block}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    let claim: serde_json::Value = serde_json::from_str(&run("curl ")?)?;
    let first = claim["fencing_token"].as_u64().with_context(|| format!("no grant: {claim}"))?;
    let printed = run("holdfast lock run")?;
    let second: u64 =
        printed.trim().strip_prefix("my fencing token is ").context("the command ran")?.parse()?;
    ensure!(first < second, "token {second} after {first}");
    ensure!(page("README.md")?.len() <= 8_000, "the README is the first screens only: move details to docs/");
    Ok(())
}

/// A child process that is killed on drop.
pub(super) struct BackgroundProcess(pub(super) Child);

impl Drop for BackgroundProcess {
    fn drop(&mut self) {
        // Both fail only when the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn the_documented_cli_tour_works_and_appears_in_its_watch() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    cli_tour(&cluster.endpoints()[0]).await
}

/// Runs the manual's CLI commands against an endpoint, with its watch beside them.
pub(super) async fn cli_tour(endpoint: &str) -> Result<()> {
    let tour = block_with(GETTING_STARTED, "holdfast lock run nightly")?;
    let watch = block_with(GETTING_STARTED, "config watch")?;
    let scratch = Scratch::new()?;
    let seen = scratch.path().join("seen");
    Shell::at(&[endpoint.to_owned()])?.text(&["config", "put", "app/first", "here"])?;
    // `exec`, so that killing the child kills the watch and not just its shell.
    let watching = bash(&format!("exec {watch}"), endpoint)?.stdout(File::create(&seen)?).spawn();
    let _watching = BackgroundProcess(watching.context("run bash")?);
    shown(&seen, &["state   app/first  here"]).await?;

    let output = bash(&tour, endpoint)?.output().context("run bash")?;
    let text = String::from_utf8(output.stdout)?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}: {text}{errors}", output.status);
    let token = text.lines().find_map(|line| line.strip_prefix("my fencing token is "));
    let token: u64 = token.context("the command ran")?.parse()?;
    ensure!(
        text.contains("state       free\n") && text.contains(&format!("last token  {token}\n")),
        "{text}"
    );
    ensure!(text.ends_with("blue"), "the value is back: {text}");
    shown(&seen, &["put     app/color  blue", "put     app/color  green", "put     app/color  blue"]).await
}

/// Waits until `file` has lines with these suffixes, in this order.
async fn shown(file: &Path, ends: &[&str]) -> Result<()> {
    poll("the watch to show the changes", DELIVERY_TIMEOUT, async || {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        let mut lines = text.lines();
        let found = ends.iter().all(|end| lines.any(|line| line.ends_with(end)));
        if found { Polled::Ready(()) } else { Polled::NotYet(text.clone()) }
    })
    .await
}
