//! `holdfast config sync`: keeps a directory equal to some prefixes, or to their release.
//!
//! ```text
//!   follower ──▶ new files ──▶ check ──▶ switch the mirror ──▶ reload the program ──▶ report the result
//! ```

mod check;
mod mirror;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use holdfast_api::client::{ConfigError, ConfigFollower, ConfigSnapshot};
use holdfast_api::duration;
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};
use rustix::process::{Signal, kill_process};
use tokio::process::Command;
use tokio::time::{Instant, timeout_at};

use crate::config::formats::directory::{self, DATA_LINK, Files};
use crate::config::formats::write;
use crate::config::source::{self, SourceArgs};
use crate::config::sync::mirror::Mirror;
use crate::config::syntax::SyntaxArg;
use crate::config::{exec, value};
use crate::descendants::{self, Descendants, GRACE_DEFAULT};
use crate::output;
use crate::signal::StopSignal;
use crate::target::ClientTarget;

/// The pause before files that could not be put in place are tried again. It doubles up to the maximum.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The flags of `holdfast config sync`.
#[derive(Debug, Args)]
pub(super) struct SyncArgs {
    /// Prefixes of the keys, such as app/, and then the directory, which is created if it is missing. A prefix is removed from the
    /// file names, and a later one overrides an earlier one
    #[arg(value_name = "PREFIX... DIR", required = true)]
    places: Vec<PathBuf>,
    #[command(flatten)]
    source: SourceArgs,
    /// Write all keys into one file with this name in DIR
    #[arg(long, value_name = "NAME")]
    file: Option<String>,
    /// Format of --file [default: from its name]
    #[arg(long, value_enum, requires = "file")]
    format: Option<FileFormat>,
    /// Shell command that must accept the new files before they replace the old. {} stands for their directory, or for the --file
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// Time after which --check counts as failed
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration::parse)]
    check_timeout: Duration,
    #[command(flatten)]
    syntax: SyntaxArg,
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

#[derive(Debug, Clone, Copy, ValueEnum)]
enum FileFormat {
    #[value(alias = "yml")]
    Yaml,
    Json,
    Toml,
    #[value(alias = "dotenv")]
    Env,
    Properties,
}

impl FileFormat {
    fn write(self, snapshot: &ConfigSnapshot) -> Result<String, String> {
        match self {
            Self::Yaml => write::yaml(&source::items(snapshot)),
            Self::Json => write::json(&source::items(snapshot)),
            Self::Toml => write::toml(&source::items(snapshot)),
            Self::Properties => write::properties(&source::items(snapshot)),
            Self::Env => {
                // Names that came from a `.env` file keep their case.
                let is_flat = snapshot.items.keys().all(|name| !name.contains('/'));
                let variables = exec::variables(source::files(snapshot), is_flat)?.into_iter();
                write::env(
                    &variables.map(|(name, value)| value::new_item(name, value, None)).collect::<Vec<_>>(),
                    &[],
                )
            }
        }
    }
}

/// `holdfast config sync`.
pub(super) async fn sync(mut args: SyncArgs, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    let usage = |cause: &str| Fatal::new(ExitReason::Usage, cause);
    let directory = args
        .places
        .pop()
        .filter(|_| !args.places.is_empty())
        .ok_or_else(|| usage("give a prefix and a directory"))?;
    let prefixes = source::folders(args.places.iter().map(|prefix| prefix.to_string_lossy()))?;
    if let Some(name) = &args.file {
        directory::obstacle(name, &Files::new())
            .map_or(Ok(()), |cause| Err(usage(&format!("invalid --file: {cause}"))))?;
        let named = || name.rsplit('.').find_map(|extension| FileFormat::from_str(extension, true).ok());
        args.format = Some(
            args.format
                .or_else(named)
                .ok_or_else(|| usage("the name of --file shows no format; add --format"))?,
        );
    }
    let has_children = args.exec || args.check.is_some();
    let mut stop = if has_children { StopSignal::catch_all() } else { StopSignal::catch() }?;
    let mirror = Mirror::open(&directory).map_err(|error| cannot_write(&directory, &error))?;
    let descendants = has_children.then(Descendants::adopt).transpose();
    let descendants = descendants
        .map_err(|error| Fatal::new(ExitReason::Refused, format!("cannot track child processes: {error}")))?;
    let mut follower = args.source.follow(target, &prefixes, &directory.to_string_lossy(), args.once);
    let mut syncer = Syncer {
        args: &args,
        directory,
        target,
        mirror,
        descendants: descendants.as_ref(),
        has_synced: false,
        is_reloaded: false,
        warnings: BTreeSet::new(),
    };
    let outcome = tokio::select! {
        outcome = Box::pin(syncer.run(&mut follower)) => outcome,
        () = stop.received() => {
            if args.once { Err(Fatal::new(ExitReason::Refused, "the sync was interrupted")) } else { Ok(()) }
        }
    };
    if let Some(descendants) = descendants {
        descendants.terminate(GRACE_DEFAULT).await;
    }
    target.mute_retry_warnings();
    follower.finish().await;
    outcome.map(|()| stop.exit_code())
}

fn cannot_write(directory: &Path, error: &io::Error) -> Fatal {
    Fatal::new(ExitReason::Refused, format!("cannot sync to {}: {error}", directory.display()))
}

struct Syncer<'a> {
    args: &'a SyncArgs,
    directory: PathBuf,
    target: &'a ClientTarget,
    mirror: Mirror,
    descendants: Option<&'a Descendants>,
    has_synced: bool,
    /// Whether the command has succeeded for the present files. An earlier run may have ended between its swap and its command.
    is_reloaded: bool,
    /// The warnings that still apply. Each is printed once.
    warnings: BTreeSet<String>,
}

impl Syncer<'_> {
    /// Applies each config. Before the first sync, it gives up on a request that is rejected, and on a directory that it cannot write.
    async fn run(&mut self, follower: &mut ConfigFollower) -> Result<(), Fatal> {
        let (mut retry, mut pause) = (None, RETRY_PAUSE);
        loop {
            let next = match retry.clone() {
                Some((at, snapshot)) => timeout_at(at, follower.next()).await.unwrap_or(Ok(snapshot)),
                None => follower.next().await,
            };
            let snapshot = match next {
                Ok(snapshot) => snapshot,
                Err(error) => {
                    let (fatal, is_request) =
                        (source::failed(self.target, &error), matches!(error, ConfigError::Request(_)));
                    retry = retry.filter(|_| is_request);
                    self.keep_files(!is_request || fatal.exit == ExitReason::Unavailable, fatal)?;
                    continue;
                }
            };
            source::warn_if_cached(follower, &snapshot);
            if let Err(error) = self.publish(&snapshot).await {
                follower.failed(&snapshot, &error.to_string());
                (retry, pause) = (Some((Instant::now() + pause, snapshot)), RETRY_PAUSE_MAX.min(2 * pause));
                self.keep_files(error.raw_os_error().is_none(), cannot_write(&self.directory, &error))?;
                continue;
            }
            (retry, pause) = (None, RETRY_PAUSE);
            match self.reload(&snapshot).await.inspect_err(|failure| follower.failed(&snapshot, failure)) {
                Ok(()) => follower
                    .applied(&snapshot)
                    .await
                    .unwrap_or_else(|error| output::warning(&error.to_string())),
                Err(failure) if self.args.once => return Err(Fatal::new(ExitReason::Refused, failure)),
                Err(failure) => output::warning(&failure),
            }
            if self.args.once {
                return Ok(());
            }
        }
    }

    /// Returns an error, unless the sync should wait for its cause to pass.
    fn keep_files(&mut self, may_pass: bool, fatal: Fatal) -> Result<(), Fatal> {
        if self.args.once || !(self.has_synced || may_pass) {
            return Err(fatal);
        }
        self.warn(BTreeSet::from([format!("keeping the current files and retrying: {}", fatal.reason)]));
        Ok(())
    }

    async fn files(&self, snapshot: &ConfigSnapshot) -> Result<Files, String> {
        if let Some((name, format)) = self.args.file.clone().zip(self.args.format) {
            return Ok([(name, format.write(snapshot)?.into_bytes())].into());
        }
        let files = source::files(snapshot);
        for (name, new) in files.iter().filter(|(name, _)| directory::obstacle(name, &files).is_none()) {
            let old = async { std::fs::read(self.directory.join(DATA_LINK).join(name)).ok() };
            self.args
                .syntax
                .check(name, &snapshot.items[name].content_type, new, old)
                .await
                .map_err(|fatal| fatal.reason)?;
        }
        Ok(files)
    }

    /// Checks the new files, and puts them in place.
    async fn publish(&mut self, snapshot: &ConfigSnapshot) -> io::Result<()> {
        let files = self.files(snapshot).await.map_err(io::Error::other)?;
        let check = async |new: &Path| {
            let Some(text) = &self.args.check else { return Ok(()) };
            let path = std::path::absolute(
                self.args.file.as_ref().map_or_else(|| new.to_owned(), |name| new.join(name)),
            )?;
            let checked =
                check::run(self.prepare(&mut check::command(text, &path), snapshot), self.args.check_timeout)
                    .await;
            self.descendants.map(Descendants::reap);
            checked.map_err(io::Error::other)
        };
        let published = self.mirror.publish(snapshot.revision, &files, check).await?;
        self.warn(published.warnings);
        let is_first = !std::mem::replace(&mut self.has_synced, true);
        if published.is_changed || is_first {
            output::notice(&format!("synced {} to {}", source::version(snapshot), self.directory.display()));
            self.is_reloaded = false;
        }
        if published.is_changed {
            self.signal(is_first);
        }
        Ok(())
    }

    fn prepare<'c>(&self, command: &'c mut Command, snapshot: &ConfigSnapshot) -> &'c mut Command {
        command
            .env("HOLDFAST_REVISION", snapshot.revision.to_string())
            .envs(snapshot.release.iter().map(|name| ("HOLDFAST_RELEASE", name)))
            .env("HOLDFAST_NAMESPACE", &self.target.namespace)
            .stdin(std::process::Stdio::null())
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

    async fn reload(&mut self, snapshot: &ConfigSnapshot) -> Result<(), String> {
        let Some((program, arguments)) = self.args.command.split_first().filter(|_| !self.is_reloaded) else {
            return Ok(());
        };
        let status = self.prepare(Command::new(program).args(arguments), snapshot).status().await;
        self.is_reloaded = status.as_ref().is_ok_and(std::process::ExitStatus::success);
        self.descendants.map(Descendants::reap);
        let failure = match status {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => status.to_string(),
            Err(error) => format!("cannot run the command: {error}"),
        };
        Err(format!("{} failed at {}: {failure}", printable(program), source::version(snapshot)))
    }
}
