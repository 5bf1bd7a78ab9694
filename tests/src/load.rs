//! The program `holdfast-load`: runs a steady workload from a Kubernetes pod and records its history.
//!
//! ```text
//!   run      works until the file `stop` appears in the folder, writes the history there, and keeps running
//!   finish   creates that file, waits for the history, and prints it
//! ```
//!
//! Both commands run in the same pod. The test executes `finish` there and checks the history itself.
//!
//! Every member starts with a writer that keeps one connection to it, so a member that stops serving always shows as a
//! gap between that writer's acknowledged writes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, Parser, Subcommand};
use holdfast_api::client::{POD_DIR, TlsOptions};
use holdfast_api::cluster::ClusterView;
use tokio_util::sync::CancellationToken;

use crate::harness::openapi::document;
use crate::harness::{CallScope, Polled, Workload, WorkloadOptions, http_builder, poll, poll_every};
use crate::history::{Header, Ledger, Recording};

/// The line that `run` prints when the load has started.
pub const WORKING: &str = "the load is under way";
/// The default timeout of a call. A client that gives up early and reconnects would hide how long a member lets it hang.
pub const TIMEOUT_SECONDS: u64 = 30;
/// One for each member of the largest cluster under test.
const WRITERS: u32 = 5;
/// The number of operations after which the load counts as started.
const WORKING_MIN: usize = 50;
/// Timeout for the load to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of the whole run, in case it is never stopped.
const RUN_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Timeout for the clients to finish and read back their writes.
const FINISH_TIMEOUT: Duration = Duration::from_secs(120);
/// Pause between two checks for a file.
const FILE_POLL_INTERVAL: Duration = Duration::from_millis(100);

const STOP: &str = "stop";
const HISTORY: &str = "history.jsonl";
const UNFINISHED: &str = "history.partial";

/// Runs a continuous workload against a Holdfast cluster and records its history.
#[derive(Clone, Debug, Parser)]
#[command(name = "holdfast-load")]
pub struct Options {
    #[command(subcommand)]
    command: Command,
    /// The directory that both commands share
    #[arg(long, value_name = "PATH", default_value = "/load", global = true)]
    folder: PathBuf,
}

#[derive(Clone, Debug, Subcommand)]
enum Command {
    /// Run the workload until it is stopped
    Run(RunArgs),
    /// Stop the workload and print its history as JSON lines
    Finish,
}

#[derive(Clone, Debug, Args)]
struct RunArgs {
    /// The address that spreads connections over the members. Without it, the load connects over TLS with the
    /// pod's Holdfast volume, and needs the role `monitor` in addition to `user`
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// The prefix of all key and lock names; must be new to the cluster
    #[arg(long, value_name = "NAME")]
    scope: String,
    /// The seed of all choices
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// The timeout of a call
    #[arg(long, value_name = "SECONDS", default_value_t = TIMEOUT_SECONDS)]
    timeout: u64,
}

/// A workload that two cores can sustain alongside Kubernetes.
pub fn workload(seed: u64, scope: &str) -> WorkloadOptions {
    WorkloadOptions {
        seed,
        config_clients: 2,
        lock_clients: 2,
        writers: WRITERS,
        scope: format!("{scope}-"),
        rounds: u32::MAX,
        wait_ms_max: 1_000,
        pace: Duration::from_millis(50),
        ..WorkloadOptions::default()
    }
}

/// Runs the program.
pub async fn main(options: Options) -> Result<()> {
    match options.command {
        Command::Run(args) => run(args, &options.folder).await,
        Command::Finish => finish(&options.folder).await,
    }
}

/// The cluster under load.
struct LoadTarget {
    endpoint: String,
    tls: TlsOptions,
    scope: CallScope,
}

impl LoadTarget {
    fn of(endpoint: Option<String>) -> Result<Self> {
        if let Some(endpoint) = endpoint {
            return Ok(Self { endpoint, tls: TlsOptions::default(), scope: CallScope::default() });
        }
        let dir = Path::new(POD_DIR);
        let read = |name: &str| std::fs::read_to_string(dir.join(name)).map(|text| text.trim().to_owned());
        let namespace = read("namespace").unwrap_or_else(|_| CallScope::default().namespace);
        Ok(Self {
            endpoint: read("endpoint").with_context(|| format!("read the endpoint in {POD_DIR}"))?,
            tls: TlsOptions::default().ca_file(dir.join("ca.crt"))?,
            scope: CallScope { namespace, token_file: Some(dir.join("token")) },
        })
    }

    fn http(&self) -> reqwest::ClientBuilder {
        http_builder().tls_backend_preconfigured(self.tls.rustls_config())
    }
}

async fn run(args: RunArgs, folder: &Path) -> Result<()> {
    // Compiling the schemas takes a while. At the first response, that would count as an outage.
    document();
    let call_limit = Duration::from_secs(args.timeout);
    let target = LoadTarget::of(args.endpoint)?;
    let pools = writer_pools(&target, call_limit).await?;
    let options = WorkloadOptions { call_limit, ..workload(args.seed, &args.scope) };
    let work = Workload::new(options, vec![target.endpoint.clone()])
        .with_http(target.http())?
        .with_call_scope(target.scope)
        .with_writer_pools(pools);
    let stop = CancellationToken::new();
    let order = async {
        work.recorder().wait_informative(WORKING_MIN, START_TIMEOUT).await?;
        writeln!(std::io::stdout(), "{WORKING}")?;
        wait_for(&folder.join(STOP), RUN_TIMEOUT).await?;
        stop.cancel();
        anyhow::Ok(())
    };
    let (history, ()) = tokio::try_join!(work.run(&stop), order)?;
    let about = format!("{} operations", history.operations.len());
    let header = Header { about, breaks: Vec::new(), seed: Some(args.seed) };
    let recording = Recording { header, history, ledger: Ledger::default() };
    let unfinished = folder.join(UNFINISHED);
    let file = File::create(&unfinished).with_context(|| format!("create {}", unfinished.display()))?;
    recording.write(BufWriter::new(file)).context("write the history")?;
    std::fs::rename(&unfinished, folder.join(HISTORY)).context("name the history")?;
    // Keep running: the pod and its folder disappear when this process exits.
    std::future::pending().await
}

/// Returns a pool with one open connection for each writer. Connects until every member has one of them.
async fn writer_pools(target: &LoadTarget, timeout: Duration) -> Result<Vec<reqwest::Client>> {
    let pool = || target.http().timeout(timeout).build();
    let mut by_member = BTreeMap::new();
    let mut connect = async || {
        let pool = pool()?;
        let request = target.scope.authorize(pool.get(format!("{}/v1/cluster", target.endpoint)));
        let view: ClusterView = request.send().await?.error_for_status()?.json().await?;
        by_member.insert(view.node_id, pool);
        let is_complete = view.members.iter().all(|member| by_member.contains_key(&member.id));
        ensure!(is_complete, "reached only {:?}", by_member.keys());
        Ok(())
    };
    let check =
        async || connect().await.map_or_else(|error| Polled::NotYet(format!("{error:#}")), Polled::Ready);
    poll("a connection to every member", START_TIMEOUT, check).await?;
    let connected = by_member.into_values().map(Ok).chain(std::iter::repeat_with(pool));
    Ok(connected.take(usize::try_from(WRITERS)?).collect::<reqwest::Result<_>>()?)
}

async fn finish(folder: &Path) -> Result<()> {
    let stop = folder.join(STOP);
    std::fs::write(&stop, b"").with_context(|| format!("create {}", stop.display()))?;
    let history = folder.join(HISTORY);
    wait_for(&history, FINISH_TIMEOUT).await?;
    let mut file = File::open(&history).with_context(|| format!("open {}", history.display()))?;
    let mut out = std::io::stdout().lock();
    std::io::copy(&mut file, &mut out).context("print the history")?;
    out.flush().context("print the history")
}

async fn wait_for(path: &Path, limit: Duration) -> Result<()> {
    let check = async || {
        if path.exists() { Polled::Ready(()) } else { Polled::NotYet("it is not there".to_owned()) }
    };
    poll_every(FILE_POLL_INTERVAL, &path.display().to_string(), limit, check).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_parsed() {
        let line = ["holdfast-load", "run", "--endpoint", "http://a:7700", "--scope", "roll", "--seed", "7"];
        let options = Options::try_parse_from(line).unwrap();
        assert_eq!(options.folder, Path::new("/load"));
        let Command::Run(args) = options.command else { panic!("it runs") };
        assert_eq!((args.endpoint.as_deref(), args.seed, args.timeout), (Some("http://a:7700"), 7, 30));
        assert!(Options::try_parse_from(["holdfast-load", "run"]).is_err());
    }

    #[tokio::test]
    async fn finish_creates_the_stop_file_and_prints_the_history() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(HISTORY), b"").unwrap();
        finish(folder.path()).await.unwrap();
        assert!(folder.path().join(STOP).exists());
    }
}
