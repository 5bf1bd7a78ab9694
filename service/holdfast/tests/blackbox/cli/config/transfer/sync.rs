//! `config sync`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{
    Cluster, Metrics, NodeOptions, Polled, Scratch, Shell, poll, soak, write_program,
};
use rustix::process::{Pid, Signal, kill_process};

use super::formats::import;
use crate::cli::config::{CONFLICT, FAILED, put, text, with_input};

const TIMEOUT: Duration = Duration::from_secs(60);
const UNAVAILABLE: i32 = 5;

/// A process that is killed when the test ends.
pub(in crate::cli::config) struct Running(pub(super) Child);

impl Running {
    pub(in crate::cli::config) fn sync(
        shell: &Shell,
        folder: &Path,
        log: &Path,
        more: &[&str],
    ) -> Result<Self> {
        let args = [&["config", "sync", "app", text(folder)?], more].concat();
        Ok(Self(shell.command(&args).stdout(Stdio::null()).stderr(File::create(log)?).spawn()?))
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub(super) async fn contains(path: &Path, wanted: &str) -> Result<()> {
    poll(&format!("{wanted:?} in {}", path.display()), TIMEOUT, async || match fs::read_to_string(path) {
        Ok(text) if text.contains(wanted) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_directory_follows_its_prefix_through_an_outage_a_compaction_and_a_restore() -> Result<()> {
    let args = ["--compaction-period-ms", "100", "--found-history-versions", "1", "--found-history-ms", "1"];
    let options = NodeOptions { args: args.map(str::to_owned).to_vec(), env: Vec::new() };
    let mut cluster = Cluster::start_with(1, &options).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let scratch = Scratch::new()?;
    // Only this test's own program has this name.
    let name = format!("hf{:08x}", rand::random::<u32>());
    let [folder, log, hooks, reloads, backup, program] =
        ["conf", "log", "hooks", "reloads", "backup", &name].map(|name| scratch.path().join(name));
    let color = folder.join("ui/color");
    put(&shell, "app/ui/color", "green")?;
    put(&shell, "app/ui", "shadowed")?;
    shell.text(&["backup", text(&backup)?])?;
    let once = ["config", "sync", "app/", text(&folder)?, "--once", "--allow-skipped", "--timeout", "10s"];
    let message = shell.refusal(FAILED, &[&once[..], &["--exec", "--", "false"]].concat())?;
    ensure!(message.contains("\"ui\" is skipped") && message.contains("false failed"), "{message}");
    ensure!(fs::read_to_string(&color)? == "green");

    write_program(&program, "trap 'cat \"$1\"' USR1\necho started\nwhile sleep 0.1; do :; done\n")?;
    let _program = Running(Command::new(&program).arg(&color).stdout(File::create(&reloads)?).spawn()?);
    contains(&reloads, "started").await?;
    let hook = format!("echo $HOLDFAST_REVISION $(cat {}) >>{}", color.display(), hooks.display());
    let flags = [
        "--allow-skipped",
        "--timeout",
        "1s",
        "--process",
        &name,
        "--signal",
        "USR1",
        "--exec",
        "--",
        "sh",
        "-c",
        &hook,
    ];
    let mut sync = Running::sync(&shell, &folder, &log, &flags)?;
    contains(&hooks, "green").await?;
    ensure!(shell.refusal(FAILED, &once)?.contains("another `holdfast config sync`"));
    let revision = put(&shell, "app/ui/color", "blue")?;
    contains(&hooks, &format!("{revision} blue")).await?;
    contains(&reloads, "started\nblue").await?;

    // The sync misses revisions, and they are compacted before it reconnects.
    sync.signal(Signal::STOP)?;
    cluster.node_mut(0).restart()?;
    cluster.wait_serving().await?;
    put(&shell, "app/ui/color", "grey")?;
    let newest = put(&shell, "app/ui/color", "red")?;
    poll("the history to be compacted", TIMEOUT, async || {
        let metrics = Metrics::scrape(cluster.http(), &cluster.nodes()[0].ops_url()).await;
        match metrics.ok().and_then(|metrics| metrics.value("holdfast_config_compacted_revision", &[])) {
            Some(compacted) if newest as f64 <= compacted => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?} of {newest}")),
        }
    })
    .await?;
    sync.signal(Signal::CONT)?;
    contains(&color, "red").await?;
    contains(&log, "revision-compacted").await?;

    cluster.node_mut(0).stop().await?;
    shell.text(&[
        "restore",
        text(&backup)?,
        "--data-dir",
        text(cluster.nodes()[0].data_dir())?,
        "--force",
    ])?;
    cluster.node_mut(0).start()?;
    contains(&color, "green").await?;
    contains(&log, "history-changed").await?;
    sync.signal(Signal::TERM)?;
    ensure!(sync.0.wait()?.success());

    cluster.node_mut(0).kill()?;
    shell.refusal(UNAVAILABLE, &[&once[..7], &["200ms"]].concat())?;
    let _sync = Running::sync(&shell, &folder, &log, &["--timeout", "200ms"])?;
    contains(&log, "keeping the current files").await?;
    ensure!(fs::read_to_string(&color)? == "green");
    cluster.node_mut(0).start()?;
    cluster.wait_serving().await?;
    shell.text(&["config", "rm", "app/ui/color"])?;
    contains(&folder.join("ui"), "shadowed").await
}

/// More keys than a transaction holds.
const KEYS: usize = 130;

/// A deployment: every value is its number, and one more key is named after it.
fn deployment(number: usize) -> Vec<u8> {
    let names = (0..KEYS).map(|index| format!("K{index}")).chain([format!("ONLY{number}")]);
    names.flat_map(|name| format!("{name}: {number}\n").into_bytes()).collect()
}

/// Reads the directory as the manual says, until `stop`, and returns the deployments that it has found.
fn read_until(folder: &Path, stop: &AtomicBool) -> Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    while !stop.load(Ordering::Relaxed) {
        let snapshot = folder.join(fs::read_link(folder.join("..data"))?);
        let read = |entry: std::io::Result<fs::DirEntry>| fs::read_to_string(entry?.path());
        let values =
            fs::read_dir(&snapshot).and_then(|entries| entries.map(read).collect::<Result<Vec<_>, _>>());
        let has_own_key = |values: &[String]| snapshot.join(format!("ONLY{}", values[0])).exists();
        let is_whole = values.as_ref().is_ok_and(|values| {
            values.len() == KEYS + 1 && values.iter().all(|value| *value == values[0]) && has_own_key(values)
        });
        // A snapshot disappears after two more swaps, and the reader starts again.
        ensure!(is_whole || !snapshot.exists(), "{} has {values:?}", snapshot.display());
        found.extend(values.ok().filter(|_| is_whole).and_then(|mut values| values.pop()));
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(found)
}

#[tokio::test]
async fn a_reader_never_sees_two_revisions_under_imports_and_leader_kills() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let shell = Shell::at(&cluster.endpoints())?;
    let scratch = Scratch::new()?;
    let [folder, log]: [PathBuf; 2] = ["conf", "log"].map(|name| scratch.path().join(name));
    import(&shell, &["--prefix", "app"], &deployment(0))?;
    let mut sync = Running::sync(&shell, &folder, &log, &[])?;
    contains(&folder.join("K0"), "0").await?;

    let stop = Arc::new(AtomicBool::new(false));
    // Two writers overlap, so that an import that mixed its changes with another's would show too.
    let writers = [1, 2].map(|first| {
        let shell = shell.clone();
        let stop = Arc::clone(&stop);
        std::thread::spawn(move || {
            for number in (first..).step_by(2).take_while(|_| !stop.load(Ordering::Relaxed)) {
                let output = with_input(
                    &shell,
                    &["config", "import", "--prefix", "app", "--prune"],
                    &deployment(number),
                )?;
                ensure!(matches!(output.status.code(), Some(0 | CONFLICT | UNAVAILABLE)), "{output:?}");
            }
            Ok(())
        })
    });
    let reader = {
        let folder = folder.clone();
        let stop = Arc::clone(&stop);
        std::thread::spawn(move || read_until(&folder, &stop))
    };
    let rounds = soak::amount(2, 40);
    let faults = async {
        for round in 0..rounds {
            let leader = cluster.wait_leader().await?;
            cluster.node_mut(leader).kill()?;
            if round % 2 == 1 {
                drop(sync);
                sync = Running::sync(&shell, &folder, &log, &[])?;
            }
            for _ in 0..3 {
                let before = fs::read_link(folder.join("..data"))?;
                poll("a swap", TIMEOUT, async || match fs::read_link(folder.join("..data")) {
                    Ok(now) if now != before => Polled::Ready(()),
                    _ => Polled::NotYet(fs::read_to_string(&log).unwrap_or_default()),
                })
                .await?;
            }
            cluster.node_mut(leader).start()?;
            cluster.wait_serving().await?;
        }
        anyhow::Ok(sync)
    }
    .await;
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.join().ok().context("a writer panicked")??;
    }
    let found = reader.join().ok().context("the reader panicked")??;
    let _sync = faults?;
    ensure!(2 * rounds <= found.len(), "the reader found only {found:?}");
    put(&shell, "app/K0", "last")?;
    contains(&folder.join("K0"), "last").await
}

#[tokio::test]
async fn a_failed_reload_is_repeated_and_a_file_in_the_way_is_a_failure() -> Result<()> {
    let (_cluster, shell) = crate::cli::config::node().await?;
    let scratch = Scratch::new()?;
    let [folder, log, tried, reloaded] =
        ["conf", "log", "tried", "reloaded"].map(|name| scratch.path().join(name));
    put(&shell, "app/color", "green")?;
    fs::create_dir(&folder)?;
    fs::write(folder.join("color"), "mine")?;
    let message = shell.refusal(FAILED, &["config", "sync", "app/", text(&folder)?, "--once"])?;
    ensure!(
        message.contains("was not delivered") && fs::read_to_string(folder.join("color"))? == "mine",
        "{message}"
    );

    fs::remove_file(folder.join("color"))?;
    let reload = r#"test -e "$0" && touch "$1" || ! touch "$0""#;
    let _sync = Running::sync(
        &shell,
        &folder,
        &log,
        &["--exec", "--", "sh", "-c", reload, text(&tried)?, text(&reloaded)?],
    )?;
    contains(&reloaded, "").await?;
    fs::remove_dir_all(&folder)?;
    contains(&folder.join("color"), "green").await
}
