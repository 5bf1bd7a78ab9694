//! `holdfast elect`: runs a command while this process is the leader of an election, and shows the leader.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use holdfast_api::claims::ContestKind;
use holdfast_api::client::{ClientError, Watch, WatchItem};
use holdfast_api::duration;
use holdfast_api::elections::{ElectionView, Published};
use holdfast_api::locks::HolderView;
use holdfast_api::query::{EventsQuery, Initial, ReadQuery};
use holdfast_api::terminal::printable;
use holdfast_api::watch::LockChange;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::lock_run::{self, RunArgs, ShareArgs};
use crate::target::ClientTarget;
use crate::{output, signal::StopSignal};

/// The flags of `holdfast elect`.
#[derive(Debug, Args)]
pub struct ElectArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a command while this process is the leader of an election
    ///
    /// Campaigns, runs CMD once elected, and resigns when CMD exits. If the lease cannot be
    /// renewed in time, CMD gets SIGTERM and then SIGKILL before the cluster can elect another
    /// candidate. This also applies when holdfast itself is stopped or killed. If leadership is
    /// revoked, CMD is killed as soon as holdfast notices. Use `--wait forever` for a standby
    /// that takes over when the leader fails.
    ///
    /// Arguments, standard streams, signals and environment work as in `holdfast lock run`,
    /// except that HOLDFAST_ELECTION holds the election name in place of HOLDFAST_LOCK.
    #[command(
        verbatim_doc_comment,
        after_long_help = lock_run::notes(
            "  holdfast elect run scheduler --wait forever --label \"$HOSTNAME\" -- ./scheduler"
        )
    )]
    Run(RunArgs),
    /// Show the leader of an election
    ///
    /// Exits with 3 if there is no leader. With --watch, prints the current leader and then
    /// each change until interrupted (Ctrl-C). A leader that is replaced before it can be
    /// queried is skipped.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast elect leader scheduler
  holdfast elect leader scheduler -o json | jq -r .leader.label
  holdfast elect leader scheduler --watch"
    )]
    Leader {
        /// Election name
        #[arg(value_name = "NAME", value_parser = crate::names::election)]
        name: String,
        /// Keep running and print each change of the leader or its published value
        #[arg(long)]
        watch: bool,
    },
    /// Publish a value as the leader, such as its address
    ///
    /// Requires the current leader's fencing token, which `holdfast elect run` passes to CMD in
    /// its environment. `holdfast elect leader` shows the value. It is removed when the
    /// leadership ends.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast elect run scheduler -- sh -c 'holdfast elect publish scheduler 10.0.0.7:80; ./serve'
  holdfast elect publish scheduler \"$POD_IP:80\" --token 42"
    )]
    Publish {
        /// Election name
        #[arg(value_name = "NAME", value_parser = crate::names::election)]
        name: String,
        /// Value to publish
        #[arg(value_name = "VALUE")]
        value: String,
        /// Fencing token of the current leader
        #[arg(long, value_name = "N", env = "HOLDFAST_FENCING_TOKEN")]
        token: u64,
        /// Media type of the value
        #[arg(long, value_name = "TYPE", default_value = "text/plain; charset=utf-8")]
        content_type: String,
    },
}

/// Runs the command.
pub async fn run(args: ElectArgs, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    match args.command {
        Command::Run(args) => lock_run::run(args, ShareArgs::default(), ContestKind::Election, target).await,
        Command::Leader { name, watch: false } => leader(target, &name).await.map(|()| ExitCode::SUCCESS),
        Command::Leader { name, watch: true } => follow(target, &name).await.map(|()| ExitCode::SUCCESS),
        Command::Publish { name, value, token, content_type } => {
            let published = target.client().publish(&target.namespace, &name, token, value, &content_type);
            let what = format!("publish a value for election {name} in namespace {}", target.namespace);
            published.await.map_err(|error| target.failed(&what, &error))?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn leader(target: &ClientTarget, name: &str) -> Result<(), Fatal> {
    let view = read_election(target, name, None)
        .await
        .map_err(|error| target.failed(&operation(target, name), &error))?;
    output::result(target.output, &view, |view| match &view.leader {
        Some(leader) => {
            output::table(&["LEADER", "TOKEN", "HELD", "SESSION", "CANDIDATE"], &[row(leader)])?;
            view.published.as_ref().map_or(Ok(()), |published| {
                output::line(&format!("\npublished  {}", printable_value(published)))
            })
        }
        None => Ok(()),
    })?;
    if view.leader.is_some() {
        return Ok(());
    }
    let why = match (view.queue.len(), view.delay_remaining_ms) {
        (_, Some(delay)) => format!("no leader; the lock delay ends in {}", duration::brief(delay)),
        (0, None) => "no leader and no candidates".to_owned(),
        (waiting, None) => format!("no leader; candidates waiting: {waiting}"),
    };
    let advice = "wait for a leader with --watch, or campaign with `holdfast elect run NAME -- CMD`";
    Err(target.refused(ExitReason::NotFound, &operation(target, name), &why, advice))
}

/// Formats a published value for display.
fn printable_value(published: &Published) -> String {
    match std::str::from_utf8(&published.value) {
        Ok(text) => printable(text),
        Err(_) => {
            format!("{} bytes of {}", published.value.len(), printable(&published.content_type))
        }
    }
}

fn row(leader: &HolderView) -> Vec<String> {
    vec![
        leader.known_as().to_owned(),
        leader.fencing_token.to_string(),
        duration::brief(leader.held_ms),
        leader.session.clone(),
        leader.claim.clone(),
    ]
}

fn operation(target: &ClientTarget, name: &str) -> String {
    format!("get the leader of election {name} in namespace {}", target.namespace)
}

/// Reads the election at `min_revision` or later.
async fn read_election(
    target: &ClientTarget,
    name: &str,
    min_revision: Option<u64>,
) -> Result<ElectionView, ClientError> {
    let query = ReadQuery { min_revision, ..ReadQuery::default() };
    Ok(target.client().get_election(&target.namespace, name, &query).await?.value)
}

/// Prints the leader on every change, until a stop signal arrives.
async fn follow(target: &ClientTarget, name: &str) -> Result<(), Fatal> {
    let query = EventsQuery { initial: Some(Initial::State), ..EventsQuery::default() };
    let mut watch = target.client().watch_election(&target.namespace, name, &query);
    let mut stop = StopSignal::catch()?;
    let mut shown = None;
    loop {
        let view = tokio::select! {
            biased;
            () = stop.received() => return Ok(()),
            view = Box::pin(next_view(target, name, &mut watch)) => view?,
        };
        let token = view.leader.as_ref().map(|leader| leader.fencing_token);
        let now = (token, view.published.as_ref().map(|published| published.revision));
        if shown != Some(now) {
            output::event(target.output, &view, |view| match &view.leader {
                Some(leader) => {
                    let who = printable(leader.known_as());
                    let value = view.published.as_ref().map(printable_value);
                    let value = value.map_or_else(String::new, |value| format!(", published {value}"));
                    format!(
                        "{who} is the leader, token {}, session {}{value}",
                        leader.fencing_token, leader.session
                    )
                }
                None => "no leader".to_owned(),
            })?;
            shown = Some(now);
        }
    }
}

/// Waits for the next event and reads the election, because events have claim ids but no labels.
async fn next_view(
    target: &ClientTarget,
    name: &str,
    watch: &mut Watch<LockChange>,
) -> Result<ElectionView, Fatal> {
    let revision = loop {
        match watch.next().await {
            Ok(WatchItem::State(state)) => break state.revision,
            Ok(WatchItem::Change(event)) => break event.revision,
            Ok(WatchItem::Progress(_)) => {}
            Err(error) => return Err(target.watch_failed(&operation(target, name), error)),
        }
    };
    loop {
        match read_election(target, name, Some(revision)).await {
            Ok(view) => return Ok(view),
            // The watch outlasts a loss of quorum, so this read retries too.
            Err(error) if error.is_retryable() => {}
            Err(error) => return Err(target.failed(&operation(target, name), &error)),
        }
    }
}
