//! `holdfast config sync`: keeps a directory equal to some prefixes, or to their release.
//!
//! ```text
//!   follower ──▶ new files ──▶ check ──▶ switch the mirror ──▶ reload the program ──▶ report the result
//! ```

mod check;
mod file;
mod health;
mod mirror;
mod process;
mod secrets;
mod syncer;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use holdfast_api::client::ConfigSource;
use holdfast_api::duration;
use holdfast_runtime::exit::{ExitReason, Fatal};
use rustix::process::Signal;

use self::file::{EnvArgs, FileFormat};
use self::health::{Health, Probe};
use self::process::Program;
use self::syncer::Syncer;
use crate::config::source::{self, SourceArgs};
use crate::config::syntax::SyntaxArg;
use crate::descendants::{Descendants, GRACE_DEFAULT};
use crate::output;
use crate::signal::StopSignal;
use crate::target::ClientTarget;
use holdfast_formats::directory::{self, Files};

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
    #[command(flatten)]
    env: EnvArgs,
    /// Shell command that must accept the new files before they replace the old. {} stands for their directory, or for the --file
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// Time after which --check counts as failed; also the time that a program has to come back after --signal term
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration::parse)]
    check_timeout: Duration,
    /// Shell command or http:// URL that judges the running program, once a second while a rollout tests its release
    #[arg(long, value_name = "COMMAND|URL", requires = "released", value_parser = health::probe)]
    health: Option<Probe>,
    /// Number of failed checks of --health or --process after which this consumer has failed
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    health_failures: u32,
    /// Permissions of all files, in octal [default: 600 for secret values, otherwise what the umask allows]
    #[arg(long, value_name = "MODE", value_parser = mode)]
    mode: Option<u32>,
    /// Apply a change of the keys only when no other has followed for this long, or after 30 times as long
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    settle: Option<Duration>,
    #[command(flatten)]
    syntax: SyntaxArg,
    /// Skip the keys that cannot be files, such as a beside a/b, instead of keeping the old files
    #[arg(long, conflicts_with = "file")]
    allow_skipped: bool,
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

fn mode(text: &str) -> Result<u32, &'static str> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| (0o400..=0o777).contains(mode));
    mode.ok_or("expected octal permissions that let the owner read, such as 640")
}

impl SyncArgs {
    /// Returns the value of `{}` for the files in a directory.
    fn checked_path(&self, directory: &Path) -> io::Result<PathBuf> {
        std::path::absolute(
            self.file.as_ref().map_or_else(|| directory.to_owned(), |name| directory.join(name)),
        )
    }

    fn program(&self) -> Option<Arc<Program>> {
        let signal = match self.signal.unwrap_or(ReloadSignal::Hup) {
            ReloadSignal::Hup => Signal::HUP,
            ReloadSignal::Usr1 => Signal::USR1,
            ReloadSignal::Usr2 => Signal::USR2,
            ReloadSignal::Term => Signal::TERM,
        };
        Some(Arc::new(Program::new(self.process.clone()?, signal)))
    }

    fn with_health(
        &self,
        source: ConfigSource,
        path: PathBuf,
        program: Option<Arc<Program>>,
    ) -> ConfigSource {
        if self.once || (program.is_none() && self.health.is_none()) {
            return source;
        }
        let health = Arc::new(Health { probe: self.health.clone(), path, program });
        source.health_failures(self.health_failures).health(move || {
            let health = Arc::clone(&health);
            async move {
                health.check().await.inspect_err(|error| output::warning(&format!("unhealthy: {error}")))
            }
        })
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
    if args.env.is_given() && !matches!(args.format, Some(FileFormat::Env)) {
        return Err(usage("--env-reader and --allow need a --file in the format env"));
    }
    let has_children = args.exec || args.check.is_some() || matches!(args.health, Some(Probe::Command(_)));
    // Without a last report, its place in a rollout would stay taken for 20 s.
    let mut stop =
        if has_children || args.source.released { StopSignal::catch_all() } else { StopSignal::catch() }?;
    let descendants = has_children.then(Descendants::adopt).transpose();
    let descendants = descendants
        .map_err(|error| Fatal::new(ExitReason::Refused, format!("cannot track child processes: {error}")))?;
    let unusable = |error| cannot_write(&directory, &error);
    let mut syncer =
        Syncer::open(&args, &prefixes, directory.clone(), target, descendants.as_ref()).map_err(unusable)?;
    let source = args.source.consumer(target, &prefixes, &directory.to_string_lossy(), args.once);
    let mut follower = args
        .with_health(source, args.checked_path(&directory).map_err(unusable)?, syncer.program.clone())
        .follow();
    let outcome = tokio::select! {
        // The same shutdown may have made a command fail.
        biased;
        () = stop.received() => {
            if args.once { Err(Fatal::new(ExitReason::Refused, "the sync was interrupted")) } else { Ok(()) }
        }
        outcome = Box::pin(syncer.run(&mut follower)) => outcome,
    };
    target.mute_retry_warnings();
    let terminating = async {
        if let Some(descendants) = descendants {
            descendants.terminate(GRACE_DEFAULT).await;
        }
    };
    // The last report must not wait for a slow command, or the pod may be killed before it.
    tokio::join!(follower.finish(), terminating);
    outcome.map(|()| stop.exit_code())
}

fn cannot_write(directory: &Path, error: &io::Error) -> Fatal {
    Fatal::new(ExitReason::Refused, format!("cannot sync to {}: {error}", directory.display()))
}
