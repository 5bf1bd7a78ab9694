//! `holdfast lock`: holds a lock for a command or across commands, and shows holders and waiters.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use holdfast_api::claims::{ClaimMode, ContestKind};
use holdfast_api::duration;
use holdfast_api::holds::{LockStatus, LockStatusList};
use holdfast_api::locks::{EtcdLockList, EtcdLockView, HolderView, QUEUE_SHOWN_IN_LIST_MAX, QueuedView};
use holdfast_api::query::ReadQuery;
use holdfast_runtime::exit::Fatal;

use crate::lock_admin::{self, HoldArgs, force_release};
use crate::lock_run::steps::{self, AcquireArgs, HandleArgs};
use crate::lock_run::{self, RunArgs, ShareArgs};
use crate::target::ClientTarget;
use crate::{names, output, pages};

/// The flags of `holdfast lock`.
#[derive(Debug, Args)]
pub struct LockArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a command while holding a lock
    ///
    /// Acquires the lock, runs CMD, and releases the lock when CMD exits. The lock is exclusive
    /// unless --shared or --of is given. If the lease cannot be renewed in time, CMD gets
    /// SIGTERM and then SIGKILL before the cluster can grant the lock to another client. This
    /// also applies when holdfast itself is stopped or killed. If the lock is force-released or
    /// its session is ended, CMD is killed as soon as holdfast notices.
    ///
    /// CMD runs without a shell, in its own process group, and inherits standard input, output
    /// and error. The signals TERM, INT, HUP, QUIT, USR1, USR2, WINCH and TSTP are forwarded to
    /// that group, and TERM to all descendants of CMD. The lock is held until they have all
    /// exited: those that outlive CMD get --kill-after to finish, then SIGTERM, then SIGKILL.
    /// holdfast cannot kill a program that switches to another user, such as sudo: use
    /// `sudo holdfast lock run …` instead.
    ///
    /// CMD gets these environment variables:
    ///   HOLDFAST_LOCK           the lock name
    ///   HOLDFAST_NAMESPACE      the namespace
    ///   HOLDFAST_FENCING_TOKEN  the fencing token of this grant
    ///   HOLDFAST_GUARD_CLUSTER  the ID of the cluster that granted it, which --guard sends along
    ///   HOLDFAST_SESSION        the session ID
    ///   HOLDFAST_CLAIM          the claim ID
    ///   HOLDFAST_ENDPOINT       the cluster endpoints
    /// With TLS, it also gets the variables of --ca-file, --cert-file, --key-file, --token-file
    /// and --tls-server-name.
    ///
    /// The fencing token increases with every grant. Any process can be paused between checking
    /// its lock and writing, so each resource that CMD writes to should reject a token lower
    /// than the highest it has seen.
    #[command(
        verbatim_doc_comment,
        after_long_help = lock_run::notes(
            "  holdfast lock run nightly -- ./backup.sh
  holdfast lock run db/migrate --wait 10m --label \"$HOSTNAME\" -- ./migrate --all
  holdfast lock run reports --shared -- ./read-all
  holdfast lock run downloads --of 4 -- ./fetch
  holdfast lock run nightly --wait 0 -- sh -c './push --token \"$HOLDFAST_FENCING_TOKEN\"'"
        )
    )]
    Run {
        #[command(flatten)]
        args: RunArgs,
        #[command(flatten)]
        share: ShareArgs,
    },
    /// List locks that are in use or were used recently
    ///
    /// HOLDER is the label of the claim, or else the name or ID of its session. QUEUE is the
    /// number of waiters, counted up to ten. With --etcd, HOLDER is the session of the holder's
    /// lease, and TOKEN is the revision that created its key.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast lock list
  holdfast lock list jobs/ -n payments
  holdfast lock list --etcd
  holdfast lock list -o json | jq -r '.items[].name'"
    )]
    List {
        /// List only locks whose name starts with this prefix
        #[arg(value_name = "PREFIX")]
        prefix: Option<String>,
        /// List the locks and elections of etcd clients instead
        #[arg(long)]
        etcd: bool,
    },
    /// Show a lock with its holders and waiters
    ///
    /// A lock that has never been used is shown as free; this is not an error.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast lock get jobs/nightly
  holdfast lock get jobs/nightly -o json | jq .holders[0].fencing_token"
    )]
    Get {
        /// Lock name
        #[arg(value_name = "NAME", value_parser = names::lock)]
        name: String,
    },
    /// Acquire a lock and leave it held, for the later steps of a script or CI job
    ///
    /// Prints two lines that a shell can source and that CI systems accept as an env file:
    ///   HOLDFAST_LOCK_HANDLE=…    the argument of `lock renew` and `lock release`
    ///   HOLDFAST_FENCING_TOKEN=…  the fencing token of this grant
    /// With -o json or yaml, the fields are handle and fencing_token.
    ///
    /// Nothing renews the lock between steps, and nothing stops a step when the lock is lost.
    /// Choose a --ttl longer than the longest step, and run `lock renew` between steps. For a
    /// single command, `lock run` is safer.
    ///
    /// If the command fails or is interrupted, it withdraws its claim. After SIGKILL, or if the
    /// cluster is unreachable, the claim ends within --ttl.
    #[command(
        verbatim_doc_comment,
        after_long_help = steps::notes(
            "  holdfast lock acquire deploy --ttl 15m --wait 1h > lock.env
  holdfast lock acquire deploy --label \"$GITHUB_RUN_ID\" >> \"$GITHUB_ENV\"
  holdfast lock acquire test-rigs --of 4 -o json > lock.json"
        )
    )]
    Acquire(AcquireArgs),
    /// Restart the TTL of a lock from `lock acquire`, or fail if it was lost
    ///
    /// On success, the lock is held for one TTL from the start of this command, unless it is
    /// force-released. A lost lock is never acquired again.
    #[command(
        verbatim_doc_comment,
        after_long_help = steps::notes(
            "  . ./lock.env && holdfast lock renew \"$HOLDFAST_LOCK_HANDLE\" && ./deploy
  holdfast lock renew \"$(jq -r .handle lock.json)\""
        )
    )]
    Renew(HandleArgs),
    /// Release a lock from `lock acquire`
    ///
    /// Exits with 121 if the lock was lost before, because another job may have run meanwhile.
    /// Releasing twice succeeds, and never affects a later holder.
    #[command(
        verbatim_doc_comment,
        after_long_help = steps::notes("  . ./lock.env && holdfast lock release \"$HOLDFAST_LOCK_HANDLE\"")
    )]
    Release(HandleArgs),
    /// Close a lock for maintenance
    ///
    /// No claim is granted until the time has passed, or `lock force-release` lifts the hold. No
    /// process has to keep running. Current holders keep the lock until they finish. The hold
    /// replaces an earlier one, unless that is another caller's and lasts longer.
    ///
    /// Needs the same right as force-release.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast lock hold jobs/nightly --for 24h -m 'database upgrade'
  holdfast lock hold deploy --for 3d -m 'release freeze' --wait 10m"
    )]
    Hold(HoldArgs),
    /// Release a lock without its holder's consent, or lift its hold
    ///
    /// The claim ends at once. The holder learns of that only at its next keepalive, so the lock
    /// stays closed until the holder releases it, or its TTL has passed. Its lock delay follows.
    ///
    /// Requires an admin token if the nodes are configured with one. In a secure cluster, the
    /// role owner is enough.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast lock get jobs/nightly
  holdfast lock force-release jobs/nightly --token 42 --reason 'the job hangs'
  holdfast lock force-release jobs/nightly --token 42 --now --reason 'worker 7 was decommissioned'
  holdfast lock force-release jobs/nightly --reason 'the upgrade is done'"
    )]
    ForceRelease {
        /// Lock name
        #[arg(value_name = "NAME", value_parser = names::lock)]
        name: String,
        /// Token of the holder or the hold, as shown by `holdfast lock get`. It ensures that a later
        /// holder is never released by mistake. Without it, only a hold is lifted
        #[arg(long, value_name = "N")]
        token: Option<u64>,
        /// Reason to record with the release
        #[arg(short = 'm', long, value_name = "TEXT")]
        reason: String,
        /// Do not wait for the holder, which is known to be dead. If it is alive, the lock gets two
        /// holders. This also ends the wait after an earlier forced release of that token
        #[arg(long)]
        now: bool,
    },
}

/// Runs the command.
pub async fn run(args: LockArgs, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    match args.command {
        Command::Run { args, share } => return lock_run::run(args, share, ContestKind::Lock, target).await,
        Command::Acquire(args) => return steps::acquire(args, target).await,
        Command::Renew(args) => return Ok(steps::renew(args, target).await),
        Command::Release(args) => return Ok(steps::end(args, target).await),
        Command::List { prefix, etcd: false } => list(target, prefix).await?,
        Command::List { prefix, etcd: true } => list_etcd(target, prefix).await?,
        Command::Get { name } => output::result(target.output, &status(target, &name).await?, show)?,
        Command::Hold(args) => lock_admin::hold(args, target).await?,
        Command::ForceRelease { name, token, reason, now } => {
            force_release(target, &name, token, reason, now).await?
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(target: &ClientTarget, prefix: Option<String>) -> Result<(), Fatal> {
    let namespace = &target.namespace;
    let list = pages::all(prefix, async |query| {
        let page = target.client().list_lock_statuses(namespace, &query).await;
        let what = format!("list locks in namespace {namespace}");
        Ok(page.map_err(|error| target.failed(&what, &error))?.value)
    });
    output::result(target.output, &list.await?, |list: &LockStatusList| {
        let rows: Vec<Vec<String>> = list.items.iter().map(row).collect();
        output::table(&["NAME", "MODE", "HOLDER", "TOKEN", "HELD", "QUEUE"], &rows)
    })
}

fn row(LockStatus { lock, hold, .. }: &LockStatus) -> Vec<String> {
    let none = || "-".to_owned();
    let first = lock.holders.first();
    let closed = hold.as_ref().map(|hold| format!("({} by {})", hold.kind, hold.by));
    let mut holder = match lock.holders.as_slice() {
        [] => closed.clone().unwrap_or_else(none),
        [only] => only.known_as().to_owned(),
        [first, more @ ..] => format!("{} and {} more", first.known_as(), more.len()),
    };
    // The holder's own minimum hold needs no mention.
    if first.zip(hold.as_ref()).is_some_and(|(first, hold)| first.fencing_token != hold.token) {
        holder = format!("{holder} {}", closed.unwrap_or_default());
    }
    vec![
        lock.name.clone(),
        lock.mode.map_or_else(none, |mode| mode.to_string()),
        holder,
        first.map_or_else(none, |holder| holder.fencing_token.to_string()),
        first.map_or_else(none, |holder| duration::brief(holder.held_ms)),
        queue_length(lock.queue.len()),
    ]
}

async fn list_etcd(target: &ClientTarget, prefix: Option<String>) -> Result<(), Fatal> {
    let namespace = &target.namespace;
    let list = pages::all(prefix, async |query| {
        let page = target.client().list_etcd_locks(namespace, &query).await;
        let what = format!("list etcd locks in namespace {namespace}");
        Ok(page.map_err(|error| target.failed(&what, &error))?.value)
    });
    let row = |EtcdLockView { name, holder, queue }: &EtcdLockView| {
        let (session, token) = holder.as_ref().map_or_else(
            || ("-".to_owned(), "-".to_owned()),
            |holder| (holder.session.clone(), holder.create_revision.to_string()),
        );
        vec![name.clone(), session, token, queue_length(queue.len())]
    };
    output::result(target.output, &list.await?, |list: &EtcdLockList| {
        output::table(&["NAME", "HOLDER", "TOKEN", "QUEUE"], &list.items.iter().map(row).collect::<Vec<_>>())
    })
}

/// Formats the number of waiters that a list shows, with a `+` if there may be more.
fn queue_length(shown: usize) -> String {
    let more = if shown < QUEUE_SHOWN_IN_LIST_MAX { "" } else { "+" };
    format!("{shown}{more}")
}

pub(crate) async fn status(target: &ClientTarget, name: &str) -> Result<LockStatus, Fatal> {
    let namespace = &target.namespace;
    let view = target.client().get_lock_status(namespace, name, &ReadQuery::default()).await;
    let what = format!("get lock {name} in namespace {namespace}");
    Ok(view.map_err(|error| target.failed(&what, &error))?.value)
}

/// Formats the mode of a claim, with its permits.
fn mode(mode: ClaimMode, permits: Option<u32>) -> String {
    match permits {
        Some(permits) => format!("{permits} {mode}"),
        None => mode.to_string(),
    }
}

fn show(LockStatus { lock, hold, .. }: &LockStatus) -> Result<(), Fatal> {
    let state = match (lock.holders.is_empty(), lock.mode, lock.delay_remaining_ms) {
        (false, Some(ClaimMode::Permits), _) => {
            let count = |permits: Option<u32>| permits.map_or_else(|| "?".to_owned(), |n| n.to_string());
            format!("held, {} of {} permits", count(lock.permits), count(lock.of))
        }
        (false, Some(mode), _) => format!("held, {mode}"),
        (false, None, _) => "held".to_owned(),
        (true, ..) if hold.is_some() => "closed".to_owned(),
        (true, _, Some(delay)) => format!("free, lock delay ends in {}", duration::brief(delay)),
        (true, _, None) => "free".to_owned(),
    };
    output::line(&format!("lock        {}\nnamespace   {}", lock.name, lock.namespace))?;
    output::line(&format!("state       {state}\nlast token  {}", lock.last_token))?;
    if let Some(hold) = hold {
        output::line(&format!("hold        {hold}"))?;
    }
    if !lock.holders.is_empty() {
        output::line("")?;
        let row = |holder: &HolderView| {
            vec![
                holder.known_as().to_owned(),
                mode(holder.mode, holder.permits),
                holder.fencing_token.to_string(),
                duration::brief(holder.held_ms),
                holder.session.clone(),
                holder.claim.clone(),
            ]
        };
        let rows: Vec<Vec<String>> = lock.holders.iter().map(row).collect();
        output::table(&["HOLDER", "MODE", "TOKEN", "HELD", "SESSION", "CLAIM"], &rows)?;
    }
    if !lock.queue.is_empty() {
        output::line("")?;
        let row = |waiter: &QueuedView| {
            vec![
                waiter.position.to_string(),
                waiter.label.as_ref().unwrap_or(&waiter.session).clone(),
                mode(waiter.mode, waiter.permits),
                duration::brief(waiter.waiting_ms),
                waiter.session.clone(),
                waiter.claim.clone(),
            ]
        };
        let rows: Vec<Vec<String>> = lock.queue.iter().map(row).collect();
        output::table(&["QUEUE", "WAITER", "MODE", "WAITING", "SESSION", "CLAIM"], &rows)?;
    }
    Ok(())
}
