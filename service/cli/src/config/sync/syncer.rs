//! Applies each config: checks its files, puts them in place, and reloads the program.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::client::{ConfigError, ConfigFollower, ConfigSnapshot};
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};
use rustix::process::{Pid, Signal};
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::mirror::Mirror;
use super::process::Program;
use super::secrets::KnownSecrets;
use super::{SyncArgs, cannot_write, check};
use crate::config::source;
use crate::descendants::Descendants;
use crate::output;
use crate::target::ClientTarget;
use holdfast_formats::directory::{self, DATA_LINK, Files, PRIVATE_MODE};

/// The pause before a config that could not be put in place or reloaded is tried again. It doubles up to the maximum.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// The time between two checks of an unchanged config's files.
const INSPECTION_PERIOD: Duration = Duration::from_secs(10);
/// Changes that never settle are applied after this many times `--settle`.
const SETTLE_ROUNDS: u32 = 30;
/// The time that the command of `--exec` still has once its release has been replaced.
const OUTDATED_RELOAD_TIME: Duration = Duration::from_secs(30);

pub(super) struct Syncer<'a> {
    args: &'a SyncArgs,
    prefixes: &'a [String],
    secrets: KnownSecrets,
    directory: PathBuf,
    target: &'a ClientTarget,
    mirror: Mirror,
    pub(super) program: Option<Arc<Program>>,
    /// Its processes that `--signal term` has told to end.
    ending: Vec<Pid>,
    descendants: Option<&'a Descendants>,
    /// Why it has not been signalled for the present files.
    signal_failure: Option<String>,
    has_synced: bool,
    /// The names whose place another file has taken.
    taken: Vec<String>,
    /// Whether the command has succeeded for the present files. An earlier run may have ended between its swap and its command.
    is_reloaded: bool,
    /// The warnings that still apply. Each is printed once.
    warnings: BTreeSet<String>,
}

impl<'a> Syncer<'a> {
    pub(super) fn open(
        args: &'a SyncArgs,
        prefixes: &'a [String],
        directory: PathBuf,
        target: &'a ClientTarget,
        descendants: Option<&'a Descendants>,
    ) -> io::Result<Self> {
        Ok(Self {
            args,
            prefixes,
            secrets: KnownSecrets::load(args.source.cache.as_deref()),
            mirror: Mirror::open(&directory)?,
            program: args.program(),
            ending: Vec::new(),
            directory,
            target,
            descendants,
            signal_failure: None,
            has_synced: false,
            taken: Vec::new(),
            is_reloaded: false,
            warnings: BTreeSet::new(),
        })
    }

    /// Returns the last config of a series of quick changes.
    async fn settle(
        &self,
        follower: &mut ConfigFollower,
        mut snapshot: Arc<ConfigSnapshot>,
    ) -> Result<Arc<ConfigSnapshot>, ConfigError> {
        // A withdrawal must not wait.
        let Some(quiet) = self.args.settle.filter(|_| self.has_synced && snapshot.release.is_none()) else {
            return Ok(snapshot);
        };
        let began = Instant::now();
        while began.elapsed() < quiet.saturating_mul(SETTLE_ROUNDS) {
            match timeout(quiet, follower.next()).await {
                // After a failed request, it is still the newest.
                Err(_) | Ok(Err(ConfigError::Request(_))) => break,
                Ok(next) => snapshot = next?,
            }
        }
        Ok(snapshot)
    }

    /// Applies each config. Before the first sync, it gives up on a request that is rejected, and on a directory that it cannot write.
    pub(super) async fn run(&mut self, follower: &mut ConfigFollower) -> Result<(), Fatal> {
        let mut retry = None;
        let mut applied = None;
        let mut pause = RETRY_PAUSE;
        loop {
            let next = match (retry.clone(), applied.clone()) {
                (Some((at, snapshot)), _) => timeout_at(at, follower.next()).await.unwrap_or(Ok(snapshot)),
                (None, Some(snapshot)) => tokio::select! {
                    next = follower.next() => next,
                    () = self.until_outdated() => Ok(snapshot),
                },
                (None, None) => follower.next().await,
            };
            let next = async { self.settle(follower, next?).await }.await;
            let snapshot = match next {
                Ok(snapshot) => snapshot,
                Err(error) => {
                    let fatal = source::failed(self.target, &error);
                    let is_request = matches!(error, ConfigError::Request(_));
                    retry = retry.filter(|_| is_request);
                    self.keep_files(!is_request || fatal.exit == ExitReason::Unavailable, fatal)?;
                    continue;
                }
            };
            source::warn_if_cached(follower, &snapshot);
            if let Err(error) = self.publish(&snapshot, follower.is_cached()).await {
                follower.failed(&snapshot, &error.to_string());
                retry = Some((Instant::now() + pause, snapshot));
                pause = RETRY_PAUSE_MAX.min(2 * pause);
                self.keep_files(error.raw_os_error().is_none(), cannot_write(&self.directory, &error))?;
                continue;
            }
            let reloaded = self.reload(follower, &snapshot).await.and_then(|()| self.check_delivered());
            match reloaded.inspect_err(|failure| follower.failed(&snapshot, failure)) {
                Ok(()) => {
                    follower
                        .applied(&snapshot)
                        .await
                        .unwrap_or_else(|error| output::warning(&error.to_string()));
                    retry = None;
                    applied = Some(snapshot);
                    pause = RETRY_PAUSE;
                }
                Err(failure) if self.args.once => return Err(Fatal::new(ExitReason::Refused, failure)),
                Err(failure) => {
                    output::warning(&format!("{failure}; retrying"));
                    retry = Some((Instant::now() + pause, snapshot));
                    pause = RETRY_PAUSE_MAX.min(2 * pause);
                }
            }
            if self.args.once {
                return Ok(());
            }
        }
    }

    /// Waits until the files must be written again although the config is the same: they are gone, or other prefixes are secret.
    async fn until_outdated(&mut self) {
        loop {
            sleep(INSPECTION_PERIOD).await;
            let known = self.secrets.prefixes.clone();
            if self.args.mode.is_none() {
                // It keeps the prefixes that it knows.
                drop(self.secrets.refresh(self.target).await);
            }
            if self.mirror.reopen().unwrap_or(true) || known != self.secrets.prefixes {
                return;
            }
        }
    }

    fn check_delivered(&self) -> Result<(), String> {
        let Some(name) = self.taken.first() else { return self.signal_failure.clone().map_or(Ok(()), Err) };
        let path = self.directory.join(name);
        Err(printable(&format!(
            "{} was not delivered, because another file is in its place; remove that",
            path.display()
        )))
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
            return Ok([(name, format.write(snapshot, &self.args.env)?.into_bytes())].into());
        }
        let files = source::files(snapshot);
        for (name, new) in &files {
            if let Some(cause) = directory::obstacle(name, &files) {
                if self.args.allow_skipped {
                    continue;
                }
                return Err(format!(
                    "{name:?} cannot be a file: {cause}; --allow-skipped leaves such keys out"
                ));
            }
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
    async fn publish(&mut self, snapshot: &ConfigSnapshot, is_cached: bool) -> io::Result<()> {
        let files = self.files(snapshot).await.map_err(io::Error::other)?;
        if self.args.mode.is_none() && !is_cached {
            self.secrets.refresh(self.target).await.map_err(io::Error::other)?;
        }
        self.mirror.reopen()?;
        let has_secret = |name: &str| snapshot.origins(name).any(|key| self.secrets.prefixes.cover(key));
        let mode_of = |name: &str| {
            let is_secret = match self.args.file {
                Some(_) => snapshot.items.keys().any(|name| has_secret(name)),
                None => has_secret(name),
            };
            self.args.mode.or(is_secret.then_some(PRIVATE_MODE))
        };
        let check = async |new: &Path| self.check(new, snapshot).await;
        let mut published = self.mirror.publish(snapshot.revision, &files, mode_of, check).await?;
        published.warnings.extend(source::warnings(self.prefixes, snapshot));
        self.warn(published.warnings);
        self.taken = published.taken;
        let is_first = !std::mem::replace(&mut self.has_synced, true);
        if published.is_changed || is_first {
            output::notice(&format!("synced {} to {}", source::version(snapshot), self.directory.display()));
            self.is_reloaded = false;
        }
        match &self.program {
            Some(program) if published.is_changed || self.signal_failure.is_some() => {
                (self.ending, self.signal_failure) = match program.signal(is_first) {
                    Ok(ending) => (ending, None),
                    Err(failure) => (Vec::new(), Some(failure)),
                };
            }
            Some(program) => drop(program.watch_anew()),
            None => {}
        }
        Ok(())
    }

    async fn check(&self, directory: &Path, snapshot: &ConfigSnapshot) -> io::Result<()> {
        let Some(text) = &self.args.check else { return Ok(()) };
        let mut command = check::command(text, &self.args.checked_path(directory)?);
        let began = Instant::now();
        let on_cancel =
            || if began.elapsed() < self.args.check_timeout { Signal::TERM } else { Signal::KILL };
        let checked =
            timeout(self.args.check_timeout, check::run(self.prepare(&mut command, snapshot), on_cancel))
                .await;
        self.descendants.map(Descendants::reap);
        checked
            .unwrap_or_else(|_| Err("the check did not end within --check-timeout".to_owned()))
            .map_err(io::Error::other)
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

    async fn reload(&mut self, follower: &ConfigFollower, snapshot: &ConfigSnapshot) -> Result<(), String> {
        self.exec(follower, snapshot).await?;
        let Some(program) = self.program.as_ref().filter(|_| snapshot.release.is_some() && !self.args.once)
        else {
            return Ok(());
        };
        if !self.ending.is_empty() {
            // The release is in effect only when the program is back. Until then, no health check counts against it.
            tokio::select! {
                // One that crashes at its start is never seen, so the checks must begin some time.
                _ = timeout(self.args.check_timeout, program.restarted(&self.ending)) => self.ending.clear(),
                () = follower.outdated(snapshot) => {}
            }
        } else if self.args.exec {
            // The command may have restarted it.
            program.watch_anew();
        }
        Ok(())
    }

    async fn exec(&mut self, follower: &ConfigFollower, snapshot: &ConfigSnapshot) -> Result<(), String> {
        let Some((program, arguments)) = self.args.command.split_first().filter(|_| !self.is_reloaded) else {
            return Ok(());
        };
        let status =
            run_reload(self.prepare(Command::new(program).args(arguments), snapshot), follower, snapshot)
                .await;
        self.is_reloaded = status.as_ref().is_ok_and(ExitStatus::success);
        self.descendants.map(Descendants::reap);
        let failure = match status {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => {
                check::allow_for_shutdown(status).await;
                status.to_string()
            }
            Err(error) => format!("cannot run the command: {error}"),
        };
        Err(format!("{} failed at {}: {failure}", printable(program), source::version(snapshot)))
    }
}

/// Runs the command of `--exec`. One that hangs must not keep a withdrawn release in place.
async fn run_reload(
    command: &mut Command,
    follower: &ConfigFollower,
    snapshot: &ConfigSnapshot,
) -> io::Result<ExitStatus> {
    if snapshot.release.is_none() {
        return command.status().await;
    }
    let mut child = command.process_group(0).spawn()?;
    let overdue = async {
        follower.outdated(snapshot).await;
        sleep(OUTDATED_RELOAD_TIME).await;
    };
    tokio::select! {
        status = child.wait() => return status,
        () = overdue => check::signal_group(check::group_of(&child), Signal::KILL),
    }
    child.wait().await
}
