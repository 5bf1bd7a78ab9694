//! `holdfast dev` as a user runs it: `sh` executes the printed commands, and Ctrl-C stops the process.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_tests::harness::{Binary, Polled, PortReservation, Scratch, poll};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::readme::{GETTING_STARTED, page};
use crate::rest::wire::{exchange, raw_request};

/// Timeout for startup on a loaded machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The shutdown time that the command promises.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Port ranges to try, in case another process takes a port first.
const START_ATTEMPTS: usize = 5;
/// The exit code of an address in use.
const ADDRESS_IN_USE: i32 = 15;
/// The last line of the banner.
const BANNER_END: &str = "Ctrl-C stops all nodes.";
/// The port offsets of three nodes from the base port.
const PORTS: [u16; 12] = [0, 1, 2, 3, 10, 11, 12, 13, 20, 21, 22, 23];

/// A running `holdfast dev`. Dropping it kills the process.
struct DevProcess {
    child: Child,
    base_port: u16,
    banner: String,
    errors: PathBuf,
}

impl DevProcess {
    /// Starts it on free ports and waits for the end of its banner.
    async fn start(dir: &Path, args: &[&str]) -> Result<Self> {
        for _ in 0..START_ATTEMPTS {
            if let Some(dev) = Self::start_at(free_base_port()?, dir, args).await? {
                return Ok(dev);
            }
        }
        bail!("{START_ATTEMPTS} ranges of ports were taken by others")
    }

    /// Starts it at `base_port`. Returns `None` if a port is in use.
    async fn start_at(base_port: u16, dir: &Path, args: &[&str]) -> Result<Option<Self>> {
        let output = dir.join("dev.out");
        let errors = dir.join("dev.err");
        let child = dev_command(base_port, args)?
            // A failed test kills the process, which then cannot remove its temporary directory.
            .env("TMPDIR", dir)
            .stdout(File::create(&output)?)
            .stderr(File::create(&errors)?)
            .spawn()
            .context("start holdfast dev")?;
        let mut dev = Self { child, base_port, banner: String::new(), errors };
        let started = poll("the banner", START_TIMEOUT, async || {
            let text = std::fs::read_to_string(&output).unwrap_or_default();
            match dev.child.try_wait() {
                Ok(Some(status)) => Polled::Ready((text, Some(status))),
                Ok(None) if text.contains(BANNER_END) => Polled::Ready((text, None)),
                Ok(None) => Polled::NotYet(text),
                Err(error) => Polled::NotYet(error.to_string()),
            }
        });
        match started.await? {
            (banner, None) => {
                dev.banner = banner;
                Ok(Some(dev))
            }
            (_, Some(status)) if status.code() == Some(ADDRESS_IN_USE) => Ok(None),
            (text, Some(status)) => bail!("holdfast dev ended with {status}: {text}{}", dev.stderr_text()),
        }
    }

    fn stderr_text(&self) -> String {
        std::fs::read_to_string(&self.errors).unwrap_or_default()
    }

    /// The shell commands in the banner.
    fn lines(&self) -> Vec<String> {
        curl_lines(&self.banner)
    }

    fn cluster_id(&self) -> Result<String> {
        let line = self.banner.lines().find_map(|line| line.trim().strip_prefix("cluster "));
        Ok(line.context("the banner names the cluster")?.trim().to_owned())
    }

    fn leader(&self) -> Result<&str> {
        let leads = self.banner.lines().next().and_then(|line| line.strip_suffix(" is the leader."));
        leads.and_then(|line| line.rsplit(' ').next()).context("the banner names the leader")
    }

    async fn stop(mut self, signal: Signal) -> Result<ExitStatus> {
        kill_process(Pid::from_child(&self.child), signal)?;
        let child = &mut self.child;
        poll("the end of holdfast dev", STOP_TIMEOUT, async || match child.try_wait() {
            Ok(Some(status)) => Polled::Ready(status),
            Ok(None) => Polled::NotYet("it runs".to_owned()),
            Err(error) => Polled::NotYet(error.to_string()),
        })
        .await
    }
}

impl Drop for DevProcess {
    fn drop(&mut self) {
        // Both fail only when the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn dev_command(base_port: u16, args: &[&str]) -> Result<Command> {
    let mut command = Command::new(Binary::locate()?.path());
    command.args(["dev", "--base-port", &base_port.to_string()]).args(args).stdin(Stdio::null());
    Ok(command)
}

/// Finds the first port of a free range.
fn free_base_port() -> Result<u16> {
    for _ in 0..100 {
        let [base] = PortReservation::take(1)?.release()?[..] else { bail!("asked for one port") };
        let is_free = |offset: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, base.port() + offset)).is_ok();
        if PORTS.iter().all(is_free) {
            return Ok(base.port());
        }
    }
    bail!("no range of free ports")
}

pub(super) fn curl_lines(text: &str) -> Vec<String> {
    let lines = text.lines().map(|line| line.trim_start_matches("$ "));
    lines.filter(|line| line.starts_with("curl ")).map(ToOwned::to_owned).collect()
}

/// Runs a line in `sh` as if pasted, and splits its output into body and status.
fn paste(line: &str) -> Result<(String, u16)> {
    let output = Command::new("sh").args(["-c", line]).stdin(Stdio::null()).output().context("run sh")?;
    let printed = String::from_utf8(output.stdout)?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && message.is_empty(), "{line}\n{}: {message}", output.status);
    let (body, status) = printed.trim_end().rsplit_once(' ').with_context(|| format!("{line}: {printed}"))?;
    Ok((body.to_owned(), status.parse().with_context(|| format!("{line}: {printed}"))?))
}

/// Runs all commands of the tour and checks each response. Returns the granted token.
pub(super) fn run_tour(lines: &[String], stored_before: bool) -> Result<u64> {
    let [take, take_again, write, read, release, get_lock] = lines else {
        bail!("the banner has other lines: {lines:#?}");
    };
    let (body, status) = paste(take)?;
    ensure!(status == 201, "{take}: {status} {body}");
    let held: Value = serde_json::from_str(&body)?;
    ensure!(held["state"] == "held", "{body}");
    let token = held["fencing_token"].as_u64().context("a fencing token")?;

    let (body, status) = paste(take_again)?;
    ensure!(status == 409, "{take_again}: {status} {body}");
    let problem: Value = serde_json::from_str(&body)?;
    ensure!(problem["code"] == "lock-held", "{body}");
    ensure!(problem["holders"][0]["fencing_token"] == token, "the error names another holder: {body}");

    let (body, status) = paste(write)?;
    ensure!(status == if stored_before { 200 } else { 201 }, "{write}: {status} {body}");
    let (body, status) = paste(read)?;
    ensure!((status, body.as_str()) == (200, r#"{"hello":"world"}"#), "{read}: {status} {body}");

    let (body, status) = paste(release)?;
    ensure!((status, body.as_str()) == (204, ""), "{release}: {status} {body}");
    let (body, status) = paste(get_lock)?;
    let lock: Value = serde_json::from_str(&body)?;
    ensure!(status == 200 && lock["holders"] == Value::Array(vec![]), "{get_lock}: {status} {body}");
    ensure!(lock["last_token"] == token, "{get_lock}: {body}");
    Ok(token)
}

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn the_banner_commands_work_twice_and_after_a_restart() -> Result<()> {
    let scratch = Scratch::new()?;
    let data = scratch.path().join("data");
    let args = ["--data-dir", data.to_str().context("a path in UTF-8")?];
    let dev = DevProcess::start(scratch.path(), &args).await?;
    ensure!(dev.banner.contains("Trusted network only"), "{}", dev.banner);
    ensure!(dev.banner.contains(args[1]) && !dev.banner.contains("temporary"), "{}", dev.banner);
    ensure!(["n1", "n2", "n3"].contains(&dev.leader()?), "{}", dev.banner);
    let first = run_tour(&dev.lines(), false)?;
    let second = run_tour(&dev.lines(), true)?;
    ensure!(first < second, "the second grant has token {second} after {first}");
    let cluster_id = dev.cluster_id()?;
    let base_port = dev.base_port;
    ensure!(dev.stderr_text().is_empty(), "a healthy cluster is quiet: {}", dev.stderr_text());
    ensure!(dev.stop(Signal::INT).await?.success());

    let resumed =
        DevProcess::start_at(base_port, scratch.path(), &args).await?.context("the same ports again")?;
    ensure!(resumed.cluster_id()? == cluster_id, "{}", resumed.banner);
    let (body, status) = paste(&resumed.lines()[3])?;
    ensure!((status, body.as_str()) == (200, r#"{"hello":"world"}"#), "resumed: {status} {body}");
    let third = run_tour(&resumed.lines(), true)?;
    ensure!(second < third, "the grant after the resumption has token {third} after {second}");
    ensure!(resumed.stop(Signal::TERM).await?.success());

    // An existing cluster cannot be restarted with fewer nodes or on other ports.
    let smaller = dev_command(base_port, &["--nodes", "1", args[0], args[1]])?.output()?;
    let message = String::from_utf8_lossy(&smaller.stderr);
    ensure!(smaller.status.code() == Some(2) && message.contains("--nodes 3"), "{message}");
    let elsewhere = dev_command(free_base_port()?, &args)?.output()?;
    let message = String::from_utf8_lossy(&elsewhere.stderr);
    let advice = format!("--base-port {base_port}");
    ensure!(elsewhere.status.code() == Some(12) && message.contains(&advice), "{message}");
    Ok(())
}

/// Runs the commands of a secure cluster's banner in one shell, and checks their output.
fn run_secure_tour(banner: &str) -> Result<()> {
    let lines: Vec<&str> = banner.lines().collect();
    let commands = lines.windows(2).filter(|pair| pair[0].starts_with("# ")).map(|pair| pair[1]);
    let script = commands.collect::<Vec<_>>().join("\n");
    ensure!(script.starts_with("export HOLDFAST_ENDPOINT=https://127.0.0.1:"), "{banner}");
    let output = Command::new("sh").args(["-ec", &script]).stdin(Stdio::null()).output()?;
    let printed = String::from_utf8(output.stdout)?;
    let message = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{script}\n{printed}{message}");
    ensure!(
        printed.contains("token:ci") && printed.contains("\nhello 200\n") && printed.ends_with(" 401\n"),
        "{printed}"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-all"]
async fn a_secure_cluster_prints_working_commands_and_keeps_its_secrets_across_a_restart() -> Result<()> {
    let scratch = Scratch::new()?;
    let data = scratch.path().join("Ann's $data");
    let args = ["--secure", "--data-dir", data.to_str().context("a path in UTF-8")?];
    let file = |name: &str| data.join("secure").join(name);
    let secrets = || {
        ["ca.crt", "ca.key", "peer.key", "admin.token"].map(|name| std::fs::read_to_string(file(name)).ok())
    };
    let dev = DevProcess::start(scratch.path(), &args).await?;
    run_secure_tour(&dev.banner)?;
    let before = secrets();
    let base_port = dev.base_port;
    ensure!(
        before.iter().all(|secret| secret.as_ref().is_some_and(|secret| !dev.banner.contains(secret.trim())))
    );
    ensure!(std::fs::metadata(file("admin.token"))?.mode() & 0o077 == 0, "others can read the admin token");
    ensure!(dev.stderr_text().is_empty(), "a healthy cluster is quiet: {}", dev.stderr_text());
    ensure!(dev.stop(Signal::INT).await?.success());

    // An unusable certificate is issued again, by the same CA.
    std::fs::write(file("tls.crt"), "")?;
    let resumed =
        DevProcess::start_at(base_port, scratch.path(), &args).await?.context("the same ports again")?;
    ensure!(secrets() == before, "the secrets were replaced");
    run_secure_tour(&resumed.banner)?;
    ensure!(resumed.stop(Signal::INT).await?.success());
    Ok(())
}

#[tokio::test]
async fn the_documented_tour_matches_the_banner() -> Result<()> {
    let scratch = Scratch::new()?;
    let dev = DevProcess::start(scratch.path(), &[]).await?;
    let page = page(GETTING_STARTED)?;
    let port = |index: u16| format!(":{}/", dev.base_port + 10 * index);
    let as_printed = |line: String| {
        line.replace(":7700/", &port(0)).replace(":7710/", &port(1)).replace(":7720/", &port(2))
    };
    let expected: Vec<String> = curl_lines(&page).into_iter().map(as_printed).collect();
    ensure!(expected == dev.lines(), "{GETTING_STARTED} has {expected:#?}, the banner {:#?}", dev.lines());
    ensure!(dev.stop(Signal::INT).await?.success());
    Ok(())
}

#[tokio::test]
async fn without_a_data_directory_the_data_is_temporary_and_removed_on_exit() -> Result<()> {
    let scratch = Scratch::new()?;
    let dev = DevProcess::start(scratch.path(), &["--nodes", "1"]).await?;
    let line = dev.banner.lines().find_map(|line| line.trim().strip_prefix("data "));
    let (path, _) = line.and_then(|line| line.split_once(" (temporary")).context("a temporary directory")?;
    let path = PathBuf::from(path.trim());
    ensure!(path.join("n1").is_dir(), "{} holds no node", path.display());
    run_tour(&dev.lines(), false)?;
    ensure!(dev.stop(Signal::INT).await?.success());
    ensure!(!path.exists(), "{} is left", path.display());
    Ok(())
}

#[tokio::test]
async fn a_busy_port_is_reported_before_anything_is_written() -> Result<()> {
    let scratch = Scratch::new()?;
    let data = scratch.path().join("data");
    // Occupy the last port: nothing may be written before all ports are bound.
    let last = PORTS[PORTS.len() - 1];
    let busy_socket = loop {
        // Another process can hold it for a moment.
        if let Ok(socket) = TcpListener::bind((Ipv4Addr::LOCALHOST, free_base_port()? + last)) {
            break socket;
        }
    };
    let busy = busy_socket.local_addr()?.port();
    let base_port = busy - last;
    let args = ["--data-dir", data.to_str().context("a path in UTF-8")?];
    let output = dev_command(base_port, &args)?.output()?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(ADDRESS_IN_USE), "{}: {message}", output.status);
    ensure!(message.contains("n1") || message.contains("n2") || message.contains("n3"), "{message}");
    ensure!(message.contains(&busy.to_string()), "{message} names not {busy}");
    ensure!(!data.exists(), "{} was made", data.display());
    Ok(())
}

#[tokio::test]
async fn the_api_and_the_ops_port_serve_only_local_host_names() -> Result<()> {
    let scratch = Scratch::new()?;
    let dev = DevProcess::start(scratch.path(), &["--nodes", "1"]).await?;
    for (port, path) in [(dev.base_port, "/v1/namespaces/default"), (dev.base_port + 3, "/metrics")] {
        for (host, status) in [
            (format!("localhost:{port}"), 200),
            (format!("127.0.0.1:{port}"), 200),
            ("upstream".to_owned(), 200),
            (format!("rebound.test:{port}"), 403),
        ] {
            let request = raw_request("GET", path).header("Host", host);
            exchange((Ipv4Addr::LOCALHOST, port).into(), &request.bytes()).await?.expect(status);
        }
    }
    Ok(())
}

#[tokio::test]
async fn it_picks_free_ports_reports_them_and_stops_with_its_input() -> Result<()> {
    let scratch = Scratch::new()?;
    let mut command = dev_command(0, &["--nodes=1", "--etcd=0", "--output=json", "--stop-with-stdin"])?;
    command.env("TMPDIR", scratch.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
    // Both run at once, so their ports must differ.
    let mut children = [command.spawn()?, command.spawn()?];
    for child in &mut children {
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().context("the output is piped")?).read_line(&mut line)?;
        let report: Value = serde_json::from_str(&line)?;
        let address = |url: &Value| {
            url.as_str().and_then(|url| url.strip_prefix("http://")?.parse().ok()).context("an address")
        };
        let claim = raw_request("PUT", "/v1/namespaces/default/locks/a/claims/a")
            .header("Host", "localhost")
            .json(&serde_json::json!({ "ttl_ms": 60_000 }));
        exchange(address(&report["endpoint"])?, &claim.bytes()).await?.expect(201);
        std::net::TcpStream::connect::<std::net::SocketAddr>(address(&report["nodes"][0]["etcd"])?)?;
    }
    for child in &mut children {
        // This closes its input first.
        ensure!(child.wait()?.success());
    }
    ensure!(std::fs::read_dir(scratch.path())?.next().is_none(), "data was left behind");
    Ok(())
}
