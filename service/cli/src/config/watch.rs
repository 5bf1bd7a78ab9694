//! `holdfast config watch`: changes as they happen, on standard output or as input of a command.

use std::process::{ExitCode, Stdio};
use std::time::Duration;

use clap::Args;
use holdfast_api::client::{ClientError, Watch, WatchError, WatchItem};
use holdfast_api::config::ConfigItem;
use holdfast_api::duration;
use holdfast_api::query::{Consistency, EventsQuery, Initial, WatchQuery};
use holdfast_api::terminal::printable;
use holdfast_api::watch::{Change, ChangeEvent, StateEvent};
use holdfast_runtime::exit::{ExitReason, Fatal};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::config::secret::{ShowSecrets, preview};
use crate::descendants::{Descendants, GRACE_DEFAULT};
use crate::output;
use crate::signal::StopSignal;
use crate::target::ClientTarget;

/// The time without a connection after which a warning is printed.
const DISCONNECT_WARNING_DELAY: Duration = Duration::from_secs(3);

/// The flags of `holdfast config watch`.
#[derive(Debug, Args)]
pub(super) struct WatchArgs {
    /// Watch only keys that start with one of these prefixes
    #[arg(value_name = "PREFIX")]
    prefix: Vec<String>,
    /// Watch exactly this key instead of prefixes
    #[arg(long, value_name = "KEY", conflicts_with = "prefix", value_parser = crate::names::any_key)]
    key: Option<String>,
    /// Start at this revision, inclusive [default: only new changes]
    #[arg(long, value_name = "REV", conflicts_with = "initial")]
    from: Option<u64>,
    /// Report the existing keys first, then the changes
    #[arg(long)]
    initial: bool,
    /// Accept a node without a leader, such as a standby
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    secrets: ShowSecrets,
    /// Run CMD, given after --, for each change instead of printing it
    #[arg(long, requires = "command")]
    exec: bool,
    /// Exit as soon as CMD fails
    #[arg(long, requires = "exec")]
    exit_on_error: bool,
    /// Grace period between SIGTERM and SIGKILL for CMD and its descendants when the watch ends
    /// [default: 5s]
    #[arg(long, value_name = "TIME", requires = "exec", value_parser = duration::parse)]
    kill_after: Option<Duration>,
    /// When the watch ends, leave the daemons running that CMD has started (processes in a
    /// session of their own)
    #[arg(long, requires = "exec")]
    keep_daemons: bool,
    /// Command to run, with its arguments
    #[arg(last = true, requires = "exec", value_name = "CMD")]
    command: Vec<String>,
}

/// `holdfast config watch`.
pub(super) async fn watch(args: WatchArgs, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    let WatchArgs {
        prefix,
        key,
        from,
        initial,
        stale,
        secrets,
        exec: _,
        exit_on_error,
        kill_after,
        keep_daemons,
        command,
    } = args;
    for prefix in prefix.iter().chain(&key) {
        super::any_key::warn_about_prefix(prefix, target).await;
    }
    let initial = initial.then_some(Initial::State);
    let consistency = stale.then_some(Consistency::Stale);
    let client = target.client();
    let namespace = &target.namespace;
    let mut watch = match key {
        Some(key) => {
            client.watch_key(namespace, &key, &EventsQuery { from_revision: from, initial, consistency })
        }
        None => {
            client.watch_config(namespace, &WatchQuery { prefix, from_revision: from, initial, consistency })
        }
    };
    if command.is_empty() {
        let mut stop = StopSignal::catch()?;
        let mut mask = secrets.for_stream(target.stale_if(stale));
        while let Some(mut item) = next(&mut watch, &mut stop, target).await? {
            match &mut item {
                WatchItem::State(state) => mask.apply(state.revision, state.items.iter_mut().collect()).await,
                WatchItem::Change(event) => {
                    let written = event.changes.iter_mut().filter_map(|change| match change {
                        Change::Put(item) => Some(item),
                        Change::Delete(_) | Change::Expire(_) => None,
                    });
                    mask.apply(event.revision, written.collect()).await;
                }
                WatchItem::Progress(_) => {}
            }
            print(target, item)?;
        }
        return Ok(ExitCode::SUCCESS);
    }
    let mut stop = StopSignal::catch_all()?;
    let mut descendants = Descendants::adopt()
        .map_err(|error| Fatal::new(ExitReason::Refused, format!("cannot track child processes: {error}")))?;
    let handler = ChangeHandler { namespace: target.namespace.clone(), command, exit_on_error };
    let outcome = async {
        while let Some(item) = next(&mut watch, &mut stop, target).await?
            && handler.handle(item, &mut stop).await? == Flow::Continue
        {
            descendants.reap();
        }
        Ok(())
    }
    .await;
    if keep_daemons {
        descendants.keep_daemons();
    }
    let grace = kill_after.unwrap_or(GRACE_DEFAULT);
    // After an error, let the descendants finish first: the output of a failed command may still be passing
    // through `tee`.
    if outcome.is_ok() || !descendants.wait(grace).await {
        descendants.terminate(grace).await;
    }
    outcome.map(|()| stop.exit_code())
}

/// Returns the next item, or `None` after a stop signal. Warns if the stream is disconnected for long.
async fn next(
    watch: &mut Watch<Change>,
    stop: &mut StopSignal,
    target: &ClientTarget,
) -> Result<Option<WatchItem<Change>>, Fatal> {
    let had_begun = watch.position().is_some();
    let mut has_warned = false;
    loop {
        tokio::select! {
            biased;
            () = stop.received() => return Ok(None),
            item = Box::pin(watch.next()) => {
                if has_warned && item.is_ok() {
                    output::notice(if had_begun { "reconnected; no changes were missed" } else { "connected" });
                }
                return item.map(Some).map_err(|error| failed(target, error));
            }
            () = tokio::time::sleep(DISCONNECT_WARNING_DELAY), if !has_warned => {
                if let Some(trouble) = watch.trouble() {
                    output::notice(&format!("not connected, retrying: {trouble}"));
                    has_warned = true;
                }
            }
        }
    }
}

fn failed(target: &ClientTarget, error: WatchError) -> Fatal {
    let what = format!("watch keys in namespace {}", target.namespace);
    match error {
        WatchError::Compacted(problem) => {
            let oldest = problem
                .revision
                .map(|revision| format!("--from {revision} starts at the oldest retained change; "));
            let mut fatal = target.failed(&what, &ClientError::Problem(problem));
            let advice =
                format!("\n  next:  {}--initial starts from the current state", oldest.unwrap_or_default());
            fatal.reason.push_str(&advice);
            fatal
        }
        WatchError::HistoryChanged(problem) | WatchError::Gone(problem) => {
            target.failed(&what, &ClientError::Problem(problem))
        }
        WatchError::Ended => Fatal::new(ExitReason::Refused, format!("cannot {what}: {error}")),
        WatchError::Failed(error) => target.failed(&what, &error),
    }
}

fn print(target: &ClientTarget, item: WatchItem<Change>) -> Result<(), Fatal> {
    match item {
        WatchItem::State(state) if state.items.is_empty() && target.output == output::Format::Table => Ok(()),
        WatchItem::State(state) => output::event(target.output, &state, |state: &StateEvent| {
            let lines =
                state.items.iter().map(|item| line(item.mod_revision, "state", &item.key, Some(item)));
            lines.collect::<Vec<_>>().join("\n")
        }),
        WatchItem::Change(event) => output::event(target.output, &event, |event: &ChangeEvent<Change>| {
            let lines = event
                .changes
                .iter()
                .map(|change| line(event.revision, change.op(), change.key(), item_of(change)));
            lines.collect::<Vec<_>>().join("\n")
        }),
        WatchItem::Progress(_) => Ok(()),
    }
}

const fn item_of(change: &Change) -> Option<&ConfigItem> {
    match change {
        Change::Put(item) => Some(item),
        Change::Delete(_) | Change::Expire(_) => None,
    }
}

fn line(revision: u64, op: &str, key: &str, item: Option<&ConfigItem>) -> String {
    let value = item.map(preview).unwrap_or_default();
    format!("{revision:>8}  {op:<6}  {}  {value}", printable(key)).trim_end().to_owned()
}

/// Whether the watch continues after a change was handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flow {
    Continue,
    Stopped,
}

/// The command that runs for each change.
struct ChangeHandler {
    namespace: String,
    command: Vec<String>,
    exit_on_error: bool,
}

/// The change that one run of the command receives.
struct Invocation<'a> {
    key: &'a str,
    op: &'a str,
    revision: u64,
    value: &'a [u8],
}

impl ChangeHandler {
    /// Runs the command once for each change, in order. Each key of the initial state counts as a put.
    async fn handle(&self, item: WatchItem<Change>, stop: &mut StopSignal) -> Result<Flow, Fatal> {
        match item {
            WatchItem::State(state) => {
                for item in &state.items {
                    let value = item.value.as_deref().unwrap_or_default();
                    let invocation =
                        Invocation { key: &item.key, op: "put", revision: item.mod_revision, value };
                    if self.run(&invocation, stop).await? == Flow::Stopped {
                        return Ok(Flow::Stopped);
                    }
                }
            }
            WatchItem::Change(event) => {
                for change in &event.changes {
                    let value = item_of(change).and_then(|item| item.value.as_deref()).unwrap_or_default();
                    let invocation =
                        Invocation { key: change.key(), op: change.op(), revision: event.revision, value };
                    if self.run(&invocation, stop).await? == Flow::Stopped {
                        return Ok(Flow::Stopped);
                    }
                }
            }
            WatchItem::Progress(_) => {}
        }
        Ok(Flow::Continue)
    }

    async fn run(&self, invocation: &Invocation<'_>, stop: &mut StopSignal) -> Result<Flow, Fatal> {
        let Invocation { key, op, revision, value } = invocation;
        let (program, arguments) = self.command.split_first().expect("a handler has a command");
        let child = Command::new(program)
            .args(arguments)
            .env("HOLDFAST_KEY", key)
            .env("HOLDFAST_OP", op)
            .env("HOLDFAST_REVISION", revision.to_string())
            .env("HOLDFAST_NAMESPACE", &self.namespace)
            .stdin(Stdio::piped())
            .spawn();
        let outcome = match child {
            Ok(mut child) => {
                let stdin = child.stdin.take().expect("standard input is piped");
                let feed = async {
                    let mut stdin = stdin;
                    // A command need not read what it is given.
                    let _ = stdin.write_all(value).await;
                    drop(stdin);
                    std::future::pending::<std::convert::Infallible>().await
                };
                tokio::select! {
                    biased;
                    status = child.wait() => status,
                    never = feed => match never {},
                    () = stop.received() => return Ok(Flow::Stopped),
                }
            }
            Err(error) => Err(error),
        };
        let failure = match outcome {
            Ok(status) if status.success() => return Ok(Flow::Continue),
            Ok(status) => format!("{status}"),
            Err(error) => format!("cannot run the command: {error}"),
        };
        let message = format!(
            "{} failed on {op} of {} at revision {revision}: {failure}",
            printable(program),
            printable(key)
        );
        if self.exit_on_error {
            return Err(Fatal::new(ExitReason::Refused, message));
        }
        output::notice(&message);
        Ok(Flow::Continue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_one_escaped_line() {
        let item = |value: &[u8]| crate::config::value::new_item(String::new(), value.to_vec(), None);
        assert_eq!(line(812, "put", "a", Some(&item(b"blue\n"))), "     812  put     a  blue");
        assert_eq!(line(812, "delete", "a", None), "     812  delete  a");
        assert_eq!(
            line(812, "put", "a\u{1b}", Some(&item(b"b\x1b"))),
            "     812  put     a\\u{1b}  b\\u{1b}"
        );
    }
}
