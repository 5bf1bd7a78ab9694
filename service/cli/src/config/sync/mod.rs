//! `holdfast config sync`: keeps a directory equal to a prefix.
//!
//! ```text
//!   watch with the initial state ──▶ files in memory ──▶ mirror ──▶ reload the program
//!      ▲                                                   │
//!      └────────── any error, after a pause ◀──────────────┘
//! ```

mod mirror;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use holdfast_api::client::{Watch, WatchItem};
use holdfast_api::query::{Initial, WatchQuery};
use holdfast_api::terminal::printable;
use holdfast_api::watch::Change;
use holdfast_runtime::exit::{ExitReason, Fatal};
use rustix::process::{Signal, kill_process};
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout_at};

use crate::config::formats::directory::Files;
use crate::config::sync::mirror::Mirror;
use crate::descendants::{self, Descendants, GRACE_DEFAULT};
use crate::signal::StopSignal;
use crate::target::ClientTarget;
use crate::{names, output};

/// The pause before the state is read again after an error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The time for which further revisions are collected, so that a backlog causes one swap and one reload.
const COALESCE_TIME: Duration = Duration::from_millis(50);

/// The flags of `holdfast config sync`.
#[derive(Debug, Args)]
pub(super) struct SyncArgs {
    /// Prefix of the keys, such as app/. It is removed from the file names
    #[arg(value_name = "PREFIX", value_parser = names::folder)]
    prefix: String,
    /// Directory for the files. It is created if it is missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Exit after the first sync
    #[arg(long)]
    once: bool,
    /// Run CMD, given after --, after the first sync and after each change
    #[arg(long, requires = "command")]
    exec: bool,
    /// After each change, send --signal to the processes with this name, but not to their children
    #[arg(long, value_name = "NAME")]
    process: Option<String>,
    /// Signal for --process [default: hup]
    #[arg(long, value_enum, ignore_case = true, requires = "process")]
    signal: Option<ReloadSignal>,
    /// Command to run, with its arguments
    #[arg(last = true, requires = "exec", value_name = "CMD")]
    command: Vec<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum ReloadSignal {
    #[value(alias = "sighup")]
    Hup,
    #[value(alias = "sigusr1")]
    Usr1,
    #[value(alias = "sigusr2")]
    Usr2,
    #[value(alias = "sigterm")]
    Term,
}

/// `holdfast config sync`.
pub(super) async fn sync(args: SyncArgs, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    let mut stop = if args.exec { StopSignal::catch_all() } else { StopSignal::catch() }?;
    let mirror = Mirror::open(&args.directory).map_err(|error| cannot_write(&args, &error))?;
    let descendants = args.exec.then(Descendants::adopt).transpose();
    let descendants = descendants
        .map_err(|error| Fatal::new(ExitReason::Refused, format!("cannot track child processes: {error}")))?;
    let mut syncer = Syncer {
        args: &args,
        target,
        mirror,
        descendants: descendants.as_ref(),
        has_synced: false,
        warnings: BTreeSet::new(),
    };
    let outcome = tokio::select! {
        outcome = Box::pin(syncer.run()) => outcome,
        () = stop.received() => {
            if args.once { Err(Fatal::new(ExitReason::Refused, "the sync was interrupted")) } else { Ok(()) }
        }
    };
    if let Some(descendants) = descendants {
        descendants.terminate(GRACE_DEFAULT).await;
    }
    outcome.map(|()| stop.exit_code())
}

fn cannot_write(args: &SyncArgs, error: &std::io::Error) -> Fatal {
    Fatal::new(ExitReason::Refused, format!("cannot sync to {}: {error}", args.directory.display()))
}

struct Syncer<'a> {
    args: &'a SyncArgs,
    target: &'a ClientTarget,
    mirror: Mirror,
    descendants: Option<&'a Descendants>,
    has_synced: bool,
    /// The warnings that still apply. Each is printed once.
    warnings: BTreeSet<String>,
}

impl Syncer<'_> {
    /// Follows the prefix. Before the first sync, only an unavailable cluster is worth waiting for.
    async fn run(&mut self) -> Result<(), Fatal> {
        while let Err(fatal) = self.follow().await {
            if self.args.once || !(self.has_synced || fatal.exit == ExitReason::Unavailable) {
                return Err(fatal);
            }
            self.warn(BTreeSet::from([format!("keeping the current files and retrying: {}", fatal.reason)]));
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Reads the state, and then applies changes until an error. A compacted watch and a restored cluster are
    /// errors like any other: the next call reads the state again.
    async fn follow(&mut self) -> Result<(), Fatal> {
        let prefix = Some(self.args.prefix.clone()).filter(|prefix| !prefix.is_empty());
        let query = WatchQuery {
            prefix: prefix.into_iter().collect(),
            initial: Some(Initial::State),
            ..WatchQuery::default()
        };
        let mut watch = self.target.client().watch_config(&self.target.namespace, &query);
        let mut files = Files::new();
        loop {
            let Some(mut revision) = self.advance(&mut watch, &mut files).await? else { continue };
            let deadline = Instant::now() + COALESCE_TIME;
            while !self.args.once
                && Instant::now() < deadline
                && let Ok(advanced) = timeout_at(deadline, self.advance(&mut watch, &mut files)).await
            {
                revision = advanced?.unwrap_or(revision);
            }
            self.publish(revision, &files).await?;
            if self.args.once {
                return Ok(());
            }
        }
    }

    /// Applies the next item of the watch, and returns its revision unless it only reports progress.
    async fn advance(&self, watch: &mut Watch<Change>, files: &mut Files) -> Result<Option<u64>, Fatal> {
        let item = Box::pin(watch.next()).await.map_err(|error| {
            self.target.watch_failed(&format!("watch keys in namespace {}", self.target.namespace), error)
        })?;
        let (revision, changes) = match item {
            WatchItem::State(state) => (state.revision, state.items.into_iter().map(Change::Put).collect()),
            WatchItem::Change(event) => (event.revision, event.changes),
            WatchItem::Progress(_) => return Ok(None),
        };
        for change in changes {
            let Some(name) = change.key().strip_prefix(&self.args.prefix).map(str::to_owned) else {
                continue;
            };
            match change {
                Change::Put(item) => files.insert(name, item.value.unwrap_or_default()),
                Change::Delete(_) | Change::Expire(_) => files.remove(&name),
            };
        }
        Ok(Some(revision))
    }

    async fn publish(&mut self, revision: u64, files: &Files) -> Result<(), Fatal> {
        let mut published =
            self.mirror.publish(revision, files).map_err(|error| cannot_write(self.args, &error))?;
        if files.is_empty() {
            published.warnings.insert(format!("no key starts with {:?}", self.args.prefix));
        }
        self.warn(published.warnings);
        let is_first = !std::mem::replace(&mut self.has_synced, true);
        if !published.is_changed && !is_first {
            return Ok(());
        }
        output::notice(&format!("synced revision {revision} to {}", self.args.directory.display()));
        if published.is_changed {
            self.signal(is_first);
        }
        // An earlier run may have ended between its swap and its command, so the first sync always runs it.
        match self.run_command(revision).await {
            Err(failure) if self.args.once => return Err(Fatal::new(ExitReason::Refused, failure)),
            Err(failure) => output::warning(&failure),
            Ok(()) => {}
        }
        Ok(())
    }

    fn warn(&mut self, warnings: BTreeSet<String>) {
        warnings.difference(&self.warnings).for_each(|warning| output::warning(warning));
        self.warnings = warnings;
    }

    fn signal(&self, is_first: bool) {
        let Some(name) = &self.args.process else { return };
        let signal = match self.args.signal.unwrap_or(ReloadSignal::Hup) {
            ReloadSignal::Hup => Signal::HUP,
            ReloadSignal::Usr1 => Signal::USR1,
            ReloadSignal::Usr2 => Signal::USR2,
            ReloadSignal::Term => Signal::TERM,
        };
        let found = descendants::named(name).unwrap_or_default();
        if found.is_empty() && !is_first {
            output::warning(&format!(
                "no process is named {name:?}; a pod needs shareProcessNamespace: true"
            ));
        }
        for id in found {
            if let Err(error) = kill_process(id, signal) {
                output::warning(&format!("cannot signal {name:?}: {error}; it must run as the same user"));
            }
        }
    }

    async fn run_command(&self, revision: u64) -> Result<(), String> {
        let Some((program, arguments)) = self.args.command.split_first() else { return Ok(()) };
        let status = Command::new(program)
            .args(arguments)
            .env("HOLDFAST_REVISION", revision.to_string())
            .env("HOLDFAST_NAMESPACE", &self.target.namespace)
            .stdin(std::process::Stdio::null())
            .status()
            .await;
        self.descendants.map(Descendants::reap);
        let failure = match status {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => status.to_string(),
            Err(error) => format!("cannot run the command: {error}"),
        };
        Err(format!("{} failed at revision {revision}: {failure}", printable(program)))
    }
}
