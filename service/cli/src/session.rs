//! `holdfast session`: lists sessions, shows their claims, and ends them.

use clap::{Args, Subcommand};
use holdfast_api::query::ReadQuery;
use holdfast_api::sessions::{ClaimRef, ForceEndRequest, LiveState, SessionList, SessionView};
use holdfast_api::terminal::printable;
use holdfast_api::{ErrorCode, duration};
use holdfast_runtime::exit::Fatal;

use crate::lock_admin::{failed_to_force, opening};
use crate::target::ClientTarget;
use crate::{output, pages};

/// The flags of `holdfast session`.
#[derive(Debug, Args)]
pub struct SessionArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List active sessions
    ///
    /// LEFT is the time until the session expires without a keepalive. Only the leader tracks
    /// it. HOLDS and WAITS FOR count its granted and queued claims.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast session list
  holdfast session list -o json | jq -r '.items[] | select(.claims == []) | .id'"
    )]
    List {
        /// List only sessions whose ID starts with this prefix
        #[arg(value_name = "PREFIX")]
        prefix: Option<String>,
    },
    /// Show a session and its claims
    #[command(after_help = "Example:
  holdfast session get 2f0c8a")]
    Get {
        /// Session ID
        #[arg(value_name = "ID")]
        id: String,
    },
    /// End a session and release everything it owns
    ///
    /// Its claims end and its ephemeral keys are deleted. The client learns of that only at its
    /// next keepalive, so its locks stay closed until it releases them, or its TTL has passed.
    /// Its lock delay follows.
    ///
    /// If the session has ended lately, prints a warning and exits with 0. An unknown ID is an error.
    #[command(
        verbatim_doc_comment,
        after_help = "Example:
  holdfast session end 2f0c8a"
    )]
    End {
        /// Session ID
        #[arg(value_name = "ID")]
        id: String,
        /// Do not wait for the client, which is known to be dead. If it is alive, its locks get two
        /// holders. This also ends the wait after an earlier `session end` or forced release
        #[arg(long)]
        now: bool,
    },
}

/// Runs the command.
pub async fn run(args: SessionArgs, target: &ClientTarget) -> Result<(), Fatal> {
    match args.command {
        Command::List { prefix } => list(target, prefix).await,
        Command::Get { id } => get(target, &id).await,
        Command::End { id, now } => end(target, &id, now).await,
    }
}

async fn list(target: &ClientTarget, prefix: Option<String>) -> Result<(), Fatal> {
    let list = pages::all(prefix, async |query| {
        let page = target.client().list_sessions(&query).await;
        Ok(page.map_err(|error| target.failed("list sessions", &error))?.value)
    });
    output::result(target.output, &list.await?, |list: &SessionList| {
        let rows: Vec<Vec<String>> = list.items.iter().map(row).collect();
        output::table(&["ID", "NAME", "TTL", "LEFT", "HOLDS", "WAITS FOR"], &rows)
    })
}

fn row(session: &SessionView) -> Vec<String> {
    let count = |state| session.claims.iter().filter(|claim| claim.state == state).count().to_string();
    vec![
        session.id.clone(),
        session.name.clone().unwrap_or_else(|| "-".to_owned()),
        duration::brief(session.ttl_ms),
        session.remaining_ms.map_or_else(|| "-".to_owned(), duration::brief),
        count(LiveState::Held),
        count(LiveState::Queued),
    ]
}

async fn get(target: &ClientTarget, id: &str) -> Result<(), Fatal> {
    let view = target.client().get_session(id, &ReadQuery::default()).await;
    let view = view.map_err(|error| target.failed(&format!("get session {id}"), &error))?.value;
    output::result(target.output, &view, show)
}

fn show(session: &SessionView) -> Result<(), Fatal> {
    let mut lines = vec![format!("session     {}", session.id)];
    lines.extend(session.name.iter().map(|name| format!("name        {}", printable(name))));
    let left = session.remaining_ms.map_or_else(String::new, |ms| format!(", {} left", duration::brief(ms)));
    lines.push(format!("ttl         {}{left}", duration::brief(session.ttl_ms)));
    lines.push(format!("lock delay  {}", duration::brief(session.lock_delay_ms)));
    let label = |(key, value): (&String, &String)| printable(&format!("label       {key}={value}"));
    lines.extend(session.labels.iter().map(label));
    lines.push(format!("created at  revision {}", session.create_revision));
    lines.push(format!("keys        {}", session.keys));
    output::line(&lines.join("\n"))?;
    if session.claims.is_empty() {
        return output::line("\nThe session has no claims.");
    }
    output::line("")?;
    let row = |claim: &ClaimRef| {
        vec![
            claim.namespace.clone(),
            claim.contest.kind().to_string(),
            claim.contest.as_str().to_owned(),
            match claim.state {
                LiveState::Held => "held".to_owned(),
                LiveState::Queued => "queued".to_owned(),
            },
            claim.fencing_token.map_or_else(|| "-".to_owned(), |token| token.to_string()),
            claim.claim.clone(),
        ]
    };
    let rows: Vec<Vec<String>> = session.claims.iter().map(row).collect();
    output::table(&["NAMESPACE", "KIND", "NAME", "STATE", "TOKEN", "CLAIM"], &rows)
}

async fn end(target: &ClientTarget, id: &str, now: bool) -> Result<(), Fatal> {
    let failed = |error| failed_to_force(target, &format!("end session {id}"), &error);
    // The end has the same response whether or not the session was active.
    let inactive = match target.client().get_session(id, &ReadQuery::default()).await {
        Ok(_) => None,
        Err(error)
            if matches!(error.code(), Some(ErrorCode::SessionNotFound | ErrorCode::SessionExpired)) =>
        {
            Some(error)
        }
        Err(error) => return Err(failed(error)),
    };
    // Sent in either case: it also keeps a delayed request from creating the session.
    let opens_in_ms = if now {
        target.client().delete_session_as_lost(id).await.map_err(failed)?;
        None
    } else {
        target
            .client()
            .force_end_session(id, &ForceEndRequest::default())
            .await
            .map_err(failed)?
            .value
            .opens_in_ms
    };
    let opening = opening("its locks open", opens_in_ms);
    let Some(error) = inactive else {
        return output::done(
            target.output,
            &format!("session {id} ended; everything it owned was released{opening}"),
        );
    };
    if error.code() == Some(ErrorCode::SessionNotFound) {
        return Err(failed(error));
    }
    let effect = if now { "no lock waits for it any longer" } else { "nothing was released" };
    output::warning(&format!(
        "session {id} is not active; {effect}{opening}\n  next:  `holdfast session list` shows the IDs of the active sessions"
    ));
    Ok(())
}
