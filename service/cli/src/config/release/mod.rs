//! `holdfast config release`: creates releases, and rolls them out.

mod status;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use holdfast_api::client::{ClientError, ConfigSnapshot};
use holdfast_api::releases::{Release, ReleaseRequest, RolloutAction, RolloutRequest, RolloutStep};
use holdfast_api::terminal::printable;
use holdfast_api::{ErrorCode, Problem, duration};
use holdfast_formats::document::DocumentFormat;
use holdfast_runtime::exit::{ExitReason, Fatal};

use self::status::WaitArgs;
use crate::config::prefix::describe_prefix;
use crate::config::secret::ShowSecrets;
use crate::config::{compare, source};
use crate::confirm::{self, ConfirmArgs};
use crate::target::ClientTarget;
use crate::{failure, names, output};

#[derive(Debug, Args)]
pub(super) struct PrefixArg {
    /// Prefix that the releases belong to
    #[arg(value_parser = names::folder)]
    prefix: String,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Create a release of the current keys. No consumer gets it before a rollout
    #[command(after_help = "Example:\n  holdfast config release create base/ app/ -m 'Raise the timeout'")]
    Create {
        /// Prefixes of the keys. A later one overrides an earlier one, and the release belongs to the last. A single one gets the layers of its newest release
        #[arg(value_name = "PREFIX", required = true, value_parser = names::folder)]
        prefixes: Vec<String>,
        /// With one PREFIX, leave out the earlier layers that its newest release has
        #[arg(long)]
        no_base: bool,
        /// Name of the release [default: v and its number]
        #[arg(long)]
        name: Option<String>,
        /// Description of the release
        #[arg(short, long, value_name = "TEXT", value_parser = super::message)]
        message: Option<String>,
        /// From now on, keep this many of the newest releases, besides those in use [default: as before, or 10]
        #[arg(long, value_name = "N")]
        keep: Option<u64>,
    },
    /// List the releases of a prefix, or the newest one of every prefix
    #[command(after_help = "Example:\n  holdfast config release list app/")]
    List {
        /// Prefix that the releases belong to
        #[arg(value_parser = names::folder)]
        prefix: Option<String>,
    },
    /// Compare two releases, or a release and the keys. Exits with 1 if they differ
    #[command(
        after_help = "Examples:\n  holdfast config release diff app/\n  holdfast config release diff app/ v6 v7"
    )]
    Diff {
        #[command(flatten)]
        of: PrefixArg,
        /// First release [default: the current one]
        from: Option<String>,
        /// Second release [default: the keys as they are now]
        to: Option<String>,
        /// Compare them as one document in this format [default: on a terminal, the format of `config edit`; otherwise, key by key]
        #[arg(long, value_enum)]
        format: Option<DocumentFormat>,
        #[command(flatten)]
        secrets: ShowSecrets,
    },
    /// Give a release to the consumers, step by step
    ///
    /// A step passes when all its consumers but the tolerance have run the release for the whole pause, and the last step reaches all
    /// consumers. If one rejects the release, too many fail, or a step misses its deadline, all return to the current release.
    #[command(
        after_help = "Examples:\n  holdfast config release rollout app/ --wait\n  holdfast config release rollout app/ v7 --step canary=true --step 20% --pause 5m"
    )]
    Rollout {
        #[command(flatten)]
        of: PrefixArg,
        /// Release [default: the newest]
        name: Option<String>,
        /// Consumers of a step: a share such as 20%, or labels such as zone=a,canary=true. Can be repeated
        #[arg(long)]
        step: Vec<RolloutStep>,
        /// Time for which the consumers of each step must run the release [default: 1m, or 5s without --step]
        #[arg(long, value_name = "TIME", value_parser = duration::parse)]
        pause: Option<Duration>,
        /// Time after which a step that has not passed withdraws the release [default: three pauses and 10m]
        #[arg(long, value_name = "TIME", value_parser = duration::parse)]
        deadline: Option<Duration>,
        /// Share of a step's consumers that may fail or be missing, rounded down [default: 10%]
        #[arg(long, value_name = "PERCENT", value_parser = tolerance)]
        tolerance: Option<u64>,
        /// After each step has passed, wait for `continue`. --wait then returns
        #[arg(long)]
        manual: bool,
        /// Start although none of the consumers has the right `report`, so that none tests the release
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Let a rollout with --manual go on after a step that has passed
    #[command(after_help = "Example:\n  holdfast config release continue app/ --wait")]
    Continue {
        #[command(flatten)]
        of: PrefixArg,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// End the rollout, and give its release to all consumers
    #[command(after_help = "Example:\n  holdfast config release promote app/")]
    Promote(PrefixArg),
    /// End the rollout, and return its consumers to the current release
    #[command(after_help = "Example:\n  holdfast config release abort app/")]
    Abort(PrefixArg),
    /// Return all consumers to an earlier release at once
    #[command(after_help = "Example:\n  holdfast config release rollback app/")]
    Rollback {
        #[command(flatten)]
        of: PrefixArg,
        /// Release. Without it, this aborts a rollout in progress, does nothing after a withdrawal, and otherwise returns to the release
        /// that the current one replaced
        name: Option<String>,
    },
    /// Show the rollout of a prefix, and what each consumer has applied
    #[command(after_help = "Example:\n  holdfast config release status app/ --wait --consumers 10")]
    Status {
        #[command(flatten)]
        of: PrefixArg,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Show who rolled out which release, and why it was withdrawn
    #[command(after_help = "Example:\n  holdfast config release history app/")]
    History(PrefixArg),
    /// Delete releases that are not in use
    #[command(after_help = "Example:\n  holdfast config release rm app/ v1 v2")]
    Rm {
        #[command(flatten)]
        of: PrefixArg,
        /// Releases, or '*' for all, also the current one
        #[arg(value_name = "NAME", required_unless_present = "unused")]
        names: Vec<String>,
        /// Delete all releases except the current one and that of a rollout
        #[arg(long, conflicts_with = "names")]
        unused: bool,
        /// Delete '*' although consumers run, which then cannot start again
        #[arg(long, conflicts_with = "unused")]
        force: bool,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

fn tolerance(text: &str) -> Result<u64, &'static str> {
    let percent =
        text.strip_suffix('%').or((text == "0").then_some(text)).and_then(|number| number.parse().ok());
    percent.filter(|percent| *percent < 100).ok_or("expected a share from 0% to 99%")
}

/// Undoes the release that was rolled out last. Returns the release concerned, and what became of it.
async fn undo(target: &ClientTarget, of: PrefixArg) -> Result<(Release, &'static str), Fatal> {
    let status = status::read(target, &of.prefix).await?;
    if status.rollout.is_some() {
        return Ok((change(target, &request(of, RolloutAction::Abort, None)).await?, "is withdrawn"));
    }
    let current = status.releases.into_iter().find(|release| Some(&release.name) == status.current.as_ref());
    if let Some(current) = current.filter(|_| status.withdrawn.is_some()) {
        return Ok((
            current,
            "stays current, because the last rollout is withdrawn already; to go further back, name the release",
        ));
    }
    Ok((change(target, &request(of, RolloutAction::Rollback, None)).await?, "is current"))
}

async fn unused_names(target: &ClientTarget, prefix: &str) -> Result<Vec<String>, Fatal> {
    let status = status::read(target, prefix).await?;
    let in_use = [status.current, status.rollout.map(|rollout| rollout.release)];
    let names = status.releases.into_iter().map(|release| release.name);
    Ok(names.filter(|name| !in_use.iter().flatten().any(|used| used == name)).collect())
}

/// Fails if a consumer may need a release of the prefix.
async fn check_no_consumer(target: &ClientTarget, prefix: &str) -> Result<(), Fatal> {
    let status = status::read(target, prefix).await?;
    let Some(release) = status.current.or(status.rollout.map(|rollout| rollout.release)) else {
        return Ok(());
    };
    let (exit, consumers) = match status.consumers.iter().find(|it| !it.follows_keys) {
        Some(consumer) => (ExitReason::Conflict, format!("such as {}", printable(&consumer.name))),
        None if status.complete => return Ok(()),
        None => (ExitReason::Unavailable, "which may not all have reported to the leader yet".to_owned()),
    };
    Err(target.refused(
        exit,
        &format!("delete all releases of {}", describe_prefix(target, prefix)),
        &format!(
            "without release {release}, its consumers, {consumers}, cannot start again; nothing was changed"
        ),
        "--unused keeps the releases in use, and --force deletes them too",
    ))
}

async fn remove(
    target: &ClientTarget,
    prefix: &str,
    names: &[String],
    confirm: ConfirmArgs,
) -> Result<(), Fatal> {
    let client = target.client();
    let failed = |error| failed(target, "delete a release", prefix, &error);
    if confirm.dry_run || confirm.asks() {
        let status = client.release_status(&target.namespace, prefix).await.map_err(failed)?.value;
        let in_use = [status.current, status.rollout.map(|rollout| rollout.release)];
        if let Some(name) = in_use.into_iter().flatten().find(|name| names.contains(name)) {
            let problem = Problem::new(
                ErrorCode::RevisionMismatch,
                format!("release {name} is in use; nothing was changed"),
            );
            return Err(failed(ClientError::Problem(problem.into())));
        }
        let is_missing =
            |name: &&String| *name != "*" && status.releases.iter().all(|release| release.name != **name);
        if let Some(name) = names.iter().find(is_missing) {
            let problem = Problem::new(
                ErrorCode::KeyNotFound,
                format!("release {name} does not exist; nothing was changed"),
            );
            return Err(failed(ClientError::Problem(problem.into())));
        }
        let mut releases = status.releases;
        releases.retain(|release| names.iter().any(|name| name == "*" || *name == release.name));
        let found: Vec<&str> = releases.iter().map(|release| release.name.as_str()).collect();
        let loss = format!(
            "delete these releases of {prefix:?}: {}",
            if found.is_empty() { "none".to_owned() } else { found.join(", ") }
        );
        if confirm.dry_run {
            return output::result(target.output, &releases, |_| output::line(&format!("would {loss}")));
        }
        if !found.is_empty() {
            confirm::ask(&loss).await?;
        }
    }
    for name in names {
        client.delete_release(&target.namespace, prefix, name).await.map_err(failed)?;
        let done = if name == "*" {
            "all releases are deleted".to_owned()
        } else {
            format!("release {name} is deleted")
        };
        output::done(target.output, &done)?;
    }
    Ok(())
}

/// Warns of keys that will not act in a release as they do now.
async fn warn_of_contents(target: &ClientTarget, prefix: &str, name: &str) {
    // The release exists, whether or not it can be read.
    let Ok(release) = read(target, prefix, name).await else { return };
    let merged = ConfigSnapshot::from(release);
    merged.conflicts().iter().for_each(|conflict| output::warning(conflict));
    for item in merged.items.values().filter(|item| item.session.is_some()) {
        output::warning(&format!("{:?} has a TTL or a session, but never expires in the release", item.key));
    }
}

/// Warns if a rollout that has just begun tests its release less than the caller expects.
async fn warn_of_weak_rollout(target: &ClientTarget, request: &RolloutRequest) {
    let Ok(status) = status::read(target, &request.prefix).await else { return };
    let expects_test = request.pause_ms.is_some_and(|ms| ms > 0) || !status.consumers.is_empty();
    if status.history.len() == 1 && status.rollout.is_none() && expects_test {
        output::warning(
            "a first release is current at once, without a pause or a health check, unless its rollout has a --step",
        );
    }
}

/// The usual advice for these codes is about keys.
fn failed(target: &ClientTarget, verb: &str, prefix: &str, error: &ClientError) -> Fatal {
    let what = format!("{verb} of {}", describe_prefix(target, prefix));
    if let ClientError::Problem(problem) = error
        && matches!(problem.code(), ErrorCode::KeyNotFound | ErrorCode::RevisionMismatch)
    {
        let word = names::shell_word(prefix);
        let advice = if problem.cause.as_deref() == Some("rollout-without-voter") {
            format!(
                "`holdfast config release status {word}` lists those consumers; --force starts the rollout anyway"
            )
        } else {
            format!("`holdfast config release list {word}` shows its releases")
        };
        return target.refused(failure::exit_reason(error), &what, &printable(&problem.detail), &advice);
    }
    target.failed(&what, error)
}

/// Reads a release with its keys.
pub(super) async fn read(target: &ClientTarget, prefix: &str, name: &str) -> Result<Release, Fatal> {
    let release = target.client().get_release(&target.namespace, prefix, name).await;
    Ok(release.map_err(|error| failed(target, "read a release", prefix, &error))?.value)
}

fn request(of: PrefixArg, action: RolloutAction, release: Option<String>) -> RolloutRequest {
    let mut request = RolloutRequest::default();
    request.prefix = of.prefix;
    request.action = action;
    request.release = release;
    request
}

async fn change(target: &ClientTarget, request: &RolloutRequest) -> Result<Release, Fatal> {
    // A new leader first waits up to 20 s for the consumers' reports.
    let client = target.session_client(Duration::from_secs(30));
    let release = client.change_rollout(&target.namespace, request).await;
    Ok(release.map_err(|error| failed(target, "change the rollout", &request.prefix, &error))?.value)
}

pub(super) async fn run(command: Command, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    let (release, result) = match command {
        Command::Create { mut prefixes, no_base, name, message, keep } => {
            let mut request = ReleaseRequest::default();
            let prefix = prefixes.last().cloned().unwrap_or_default();
            // A forgotten layer would take its keys from every consumer.
            let newest = status::read(target, &prefix).await?.releases.into_iter().next();
            match newest.filter(|newest| newest.prefixes != prefixes && !no_base) {
                Some(newest) if prefixes.len() == 1 => {
                    output::notice(&format!(
                        "using the layers of release {}: {:?}",
                        newest.name, newest.prefixes
                    ));
                    prefixes = newest.prefixes;
                }
                Some(newest) => {
                    output::warning(&format!(
                        "release {} has other prefixes: {:?}",
                        newest.name, newest.prefixes
                    ));
                }
                None => {}
            }
            request.prefixes = prefixes;
            request.name = name;
            request.message = message.unwrap_or_default();
            request.keep = keep;
            let release = target.client().create_release(&target.namespace, &request).await;
            let release = release.map_err(|error| failed(target, "create a release", &prefix, &error))?.value;
            warn_of_contents(target, &prefix, &release.name).await;
            (release, "is created; `holdfast config release rollout` delivers it")
        }
        Command::Rollout { of, name, step, pause, deadline, tolerance, manual, force, wait } => {
            let millis = |time: Duration| time.as_millis().try_into().unwrap_or(u64::MAX);
            let mut request = request(of, RolloutAction::Start, name);
            request.steps = step;
            request.pause_ms = pause.map(millis);
            request.deadline_ms = deadline.map(millis);
            request.tolerance_percent = tolerance;
            request.manual = manual;
            request.force = force;
            let time =
                request.release.as_ref().filter(|name| wait.wait.is_some() && duration::parse(name).is_ok());
            let release = change(target, &request).await.map_err(|fatal| match time {
                Some(time) if fatal.exit == ExitReason::NotFound => Fatal::new(
                    fatal.exit,
                    format!("no release is named {time}; to limit the wait, write --wait={time}"),
                ),
                _ => fatal,
            })?;
            warn_of_weak_rollout(target, &request).await;
            if wait.wait.is_some() {
                return status::show(target, &request.prefix, &wait, Some(&release.name)).await;
            }
            (release, "is being rolled out")
        }
        Command::Continue { of, wait } => {
            let prefix = of.prefix.clone();
            if let Some(rollout) =
                status::read(target, &prefix).await?.rollout.filter(|it| !it.awaits_continue)
            {
                let what = rollout.waiting_for.unwrap_or_else(|| "the leader".to_owned());
                let reason =
                    format!("the rollout does not wait for `continue`, but for {what}; nothing was changed");
                return Err(Fatal::new(ExitReason::Refused, printable(&reason)));
            }
            let release = change(target, &request(of, RolloutAction::Continue, None)).await?;
            if wait.wait.is_some() {
                return status::show(target, &prefix, &wait, Some(&release.name)).await;
            }
            (release, "goes on")
        }
        Command::Promote(of) => {
            (change(target, &request(of, RolloutAction::Promote, None)).await?, "is current")
        }
        Command::Abort(of) => {
            (change(target, &request(of, RolloutAction::Abort, None)).await?, "is withdrawn")
        }
        Command::Rollback { of, name: None } => undo(target, of).await?,
        Command::Rollback { of, name } => {
            (change(target, &request(of, RolloutAction::Rollback, name)).await?, "is current")
        }
        Command::Status { of, wait } => return status::show(target, &of.prefix, &wait, None).await,
        Command::History(of) => return status::history(target, &of.prefix).await.map(|()| ExitCode::SUCCESS),
        Command::List { prefix } => return status::list(target, prefix).await.map(|()| ExitCode::SUCCESS),
        Command::Diff { of: PrefixArg { prefix }, from, to, format, secrets } => {
            let from = if from.is_some() { from } else { status::read(target, &prefix).await?.current };
            let from = read(
                target,
                &prefix,
                &from.ok_or_else(|| {
                    Fatal::new(ExitReason::NotFound, "the prefix has no current release; name one")
                })?,
            )
            .await?;
            let to = match to {
                Some(to) => read(target, &prefix, &to).await?.into(),
                None => source::read(target, &from.prefixes, None).await?,
            };
            return compare::print(&from.into(), &to, format, secrets, target).await;
        }
        Command::Rm { of: PrefixArg { prefix }, names, unused, force, confirm } => {
            let names = if unused { unused_names(target, &prefix).await? } else { names };
            if !force && names.iter().any(|name| name == "*") {
                check_no_consumer(target, &prefix).await?;
            }
            remove(target, &prefix, &names, confirm).await?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    output::result(target.output, &release, |release| {
        output::line(&format!("release {} {result}", release.name))
    })
    .map(|()| ExitCode::SUCCESS)
}
