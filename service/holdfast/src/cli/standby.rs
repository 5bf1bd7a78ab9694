//! The subcommands of `holdfast standby`, and `promote`, which makes the data directory of a new cluster from a standby.

use std::time::Duration;

use clap::{Args, Subcommand};
use holdfast_api::ErrorCode;
use holdfast_api::client::{AttemptError, ClientError};
use holdfast_api::cluster::NodeId;
use holdfast_api::query::{Consistency, SnapshotQuery};
use holdfast_api::succession::{ContactView, HandoverRequest, SuccessorView, SwitchCheck};
use holdfast_api::terminal::printable;
use holdfast_cli::progress::ByteProgress;
use holdfast_cli::switchover::SwitchoverArgs;
use holdfast_cli::target::ClientTarget;
use holdfast_cli::{output, standby};
use holdfast_core::domain::RestoreKind;
use holdfast_node::backup::{
    BackupError, BackupItem, Manifest, Promotion, QuietPeriod, RestoreError, Unpacker,
};
use holdfast_node::data_refused;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_storage::data_dir::{AwaitedHandover, Occupant};

use crate::cli::new_cluster::NewClusterArgs;
use crate::cli::restore::exit_reason;

const WHAT: &str = "promote the standby";
const FORCE: &str = "if the primary is lost, make sure that no client reaches it, and repeat with --force";
const FORCE_AGAIN: &str = "use that cluster; only if it is lost, repeat with --force";
/// The time in which a standby confirms that it has all writes of a primary that serves.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of one attempt at a handover, which the standby passes on to its primary.
const RELAY_TIMEOUT: Duration = Duration::from_secs(10);

/// The subcommands of `holdfast standby`.
#[derive(Debug, Subcommand)]
pub(super) enum StandbyCommand {
    /// Make a running standby the successor of its primary
    ///
    /// The standby runs its checks, has the primary retire, and then leads a new cluster at the
    /// same address. Nothing is lost, and sessions, locks and watches go on. If the command fails
    /// or is interrupted, repeat it. It needs the role admin.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast standby switchover http://10.1.0.1:7700 --dry-run
  holdfast standby switchover http://10.1.0.1:7700 http://10.1.0.2:7700 http://10.1.0.3:7700
  holdfast standby switchover http://10.1.0.1:7700 --force"
    )]
    Switchover(SwitchoverArgs),
    /// Copy a standby into the data directory of a new cluster
    ///
    /// Prefer `switchover`, which needs no copy and no restart. Retire the primary first, with
    /// `holdfast cluster retire`. It needs the role backup.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  holdfast standby promote http://10.1.0.1:7700 --data-dir /var/lib/holdfast/promoted
  holdfast standby promote http://10.1.0.1:7700 --data-dir /var/lib/holdfast/promoted --force"
    )]
    Promote(PromoteArgs),
}

/// The arguments of `holdfast standby promote`.
#[derive(Debug, Args)]
pub(super) struct PromoteArgs {
    /// API URL of the standby
    #[arg(value_name = "URL")]
    pub(super) url: String,
    #[command(flatten)]
    cluster: NewClusterArgs,
    /// Promote without the primary, which must be stopped or cut off from its clients. The latest
    /// writes can be lost, all sessions end, and the quiet period defaults to auto
    #[arg(long)]
    force: bool,
    /// Go on although this check fails: `primary`, that no other cluster serves, or `newest`, that
    /// no other standby has more writes
    #[arg(long, value_name = "CHECK", requires = "force", value_delimiter = ',', value_parser = ["primary", "newest"])]
    ignore: Vec<String>,
}

/// Promotes a standby.
///
/// # Errors
/// [`Fatal`] with the cause. Nothing has then been changed.
pub(super) async fn promote(args: &PromoteArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let PromoteArgs { cluster, force, .. } = args;
    let request = if *force {
        cluster.request(RestoreKind::Recovery, QuietPeriod::Automatic)?
    } else {
        cluster.request(RestoreKind::Switchover, QuietPeriod::Unspecified)?
    };
    // An interrupted promotion has its copy already.
    if !force && let Some(cluster_id) = complete_handover(cluster, target).await? {
        return output::line(&format!(
            "promoted  the copy that {} has, as cluster {cluster_id}",
            cluster.data_dir.display()
        ));
    }
    // Unless it is stale, the backup waits for a poll that begins after this request.
    let query = SnapshotQuery { consistency: force.then_some(Consistency::Stale) };
    let not_served = |error: ClientError| {
        // A standby holds the request while it tries to reach its primary, and then rejects it.
        let is_unconfirmed = matches!(
            &error,
            ClientError::Unreachable { last: AttemptError::Problem(_) | AttemptError::Silent(_), .. }
        );
        let has_successor =
            matches!(&error, ClientError::Problem(it) if it.cause.as_deref() == Some("cluster-retired"));
        if has_successor {
            return target.refused(
                ExitReason::Conflict,
                WHAT,
                "the primary has a successor already",
                FORCE_AGAIN,
            );
        }
        if is_unconfirmed && !force {
            let why = format!("the standby did not confirm that its primary is retired: {error}");
            return target.refused(ExitReason::Conflict, WHAT, &why, FORCE);
        }
        target.failed(WHAT, &error)
    };
    // The check must not delay the download: a standby denies the status only after all retries, and the TTLs are running.
    let mut backup = tokio::select! {
        Err(refused) = Box::pin(check_standby(target, *force)) => return Err(refused),
        backup = Box::pin(target.client().back_up(&query)) => backup.map_err(not_served)?.value,
    };

    let failed = |error: RestoreError| {
        let of_source =
            || Fatal::new(exit_reason(&error), format!("cannot {WHAT}: {error}; nothing was changed"));
        cluster.failed(&error, "use an empty directory, beside that of the standby", of_source)
    };
    let broken = |error| {
        target.refused(ExitReason::Unavailable, WHAT, &format!("the transfer failed: {error}"), "retry")
    };
    let mut promotion = Promotion::new(&request);
    let mut progress = ByteProgress::start();
    let mut bytes = 0;
    let mut forced = None;
    while let Some(chunk) = backup.chunk().await.map_err(broken)? {
        promotion.push(&chunk).map_err(failed)?;
        if *force
            && forced.is_none()
            && let Some(mut handover) = promotion.handover()
        {
            handover.force = true;
            handover.ignore = args.ignore.iter().map(|name| SwitchCheck::from(name.clone())).collect();
            // This spares the download. The standby remembers only a complete copy, so that a failed one can be repeated.
            ask_standby(target, &mut handover, true).await?;
            forced = Some(handover);
        }
        bytes += chunk.len() as u64;
        progress.update("copied", bytes, None);
    }
    drop(progress);
    if let Some(handover) = &mut forced {
        promotion.set_contact(ask_standby(target, handover, false).await?);
    }
    let promoted = promotion.finish().map_err(failed)?;
    complete_handover(cluster, target).await?;
    let source = promoted.backup.as_ref().map(|backup| describe_source(&backup.manifest, *force));
    output::bytes((source.unwrap_or_default() + &cluster.describe(&promoted, &request)).as_bytes())
}

/// Has the primary name the copy in the directory as its successor, if that awaits it. Returns the id of the new cluster then.
async fn complete_handover(cluster: &NewClusterArgs, target: &ClientTarget) -> Result<Option<String>, Fatal> {
    let dir = &cluster.data_dir;
    let Ok(Some(Occupant::Restored(node, _))) = Occupant::of(dir) else { return Ok(None) };
    let Some(awaited) = AwaitedHandover::of(dir).map_err(|error| data_refused(&error))? else {
        return Ok(None);
    };
    let successor =
        SuccessorView::new(node.cluster_id.clone().unwrap_or_default(), NodeId(node.node_id.as_u64()));
    let mut request = HandoverRequest::new(awaited.cluster_id, successor);
    request.revision = Some(awaited.revision);
    match target.client().with_attempt_timeout(RELAY_TIMEOUT).hand_over(&request).await {
        Ok(_) => AwaitedHandover::confirm(dir).map_err(|error| data_refused(&error))?,
        Err(ClientError::Problem(problem)) if problem.code() == ErrorCode::MembershipChanged => {
            AwaitedHandover::give_up(dir).map_err(|error| data_refused(&error))?;
            let advice = "check the primary with `holdfast cluster status`";
            return Err(target.refused(ExitReason::Conflict, WHAT, &printable(&problem.detail), advice));
        }
        Err(error) => {
            let why = format!(
                "the copy is complete, but the primary has not confirmed it as its successor: {error}"
            );
            return Err(target.refused(
                ExitReason::Unavailable,
                WHAT,
                &printable(&why),
                "repeat the command",
            ));
        }
    }
    Ok(node.cluster_id)
}

/// Has the standby run the checks of a forced switch for its copy. Returns how that can retire the primary.
async fn ask_standby(
    target: &ClientTarget,
    request: &mut HandoverRequest,
    is_dry_run: bool,
) -> Result<ContactView, Fatal> {
    request.dry_run = is_dry_run;
    match target.client().with_attempt_timeout(RELAY_TIMEOUT).hand_over(request).await {
        Ok(admitted) => Ok(admitted.value.primary.unwrap_or_default()),
        Err(error) if error.is_unsupported() => {
            let is_due = is_dry_run && !request.ignore.contains(&SwitchCheck::Primary);
            if is_due {
                check_primary_is_out(target).await?;
            }
            Ok(ContactView::default())
        }
        Err(ClientError::Problem(problem)) if problem.code() == ErrorCode::NotCaughtUp => {
            let advice = "mend the cause, and repeat the command";
            Err(target.refused(ExitReason::Conflict, WHAT, &printable(&problem.detail), advice))
        }
        Err(error) => Err(target.failed(WHAT, &error)),
    }
}

/// Refuses while the standby can confirm that its primary serves. A standby of 0.3.0 allows no other check.
async fn check_primary_is_out(target: &ClientTarget) -> Result<(), Fatal> {
    let confirmed = target.client().with_deadline(ASK_TIMEOUT).back_up(&SnapshotQuery::default()).await;
    let Ok(mut backup) = confirmed.map(|confirmed| confirmed.value) else { return Ok(()) };
    let mut unpacker = Unpacker::default();
    let mut serves = None;
    while serves.is_none()
        && let Ok(Some(chunk)) = backup.chunk().await
    {
        // The download that follows reports any damage.
        let _ = unpacker.push::<BackupError>(&chunk, |item| {
            if let BackupItem::Manifest(manifest) = item {
                serves = Some(manifest.standby.is_some() && !manifest.retired);
            }
            Ok(())
        });
    }
    if serves != Some(true) {
        return Ok(());
    }
    let advice = "retire or stop it first; `--ignore primary` overrides this";
    Err(target.refused(ExitReason::Conflict, WHAT, "the primary still serves; nothing was changed", advice))
}

/// Reports at once what the download would report only after its retries.
async fn check_standby(target: &ClientTarget, force: bool) -> Result<(), Fatal> {
    // The role backup may not read the status, and the download reports any other failure.
    let Ok(health) = target.client().cluster_health().await.map(|response| response.value) else {
        return Ok(());
    };
    let refused = |why: &str, advice: &str| Err(target.refused(ExitReason::Conflict, WHAT, why, advice));
    let Some(progress) = &health.standby else {
        return refused("it is not a standby", "give the URL of a node that runs with --standby-of");
    };
    let problems = standby::problems(progress).join("; ");
    if let Some(why) = standby::lacks_data(&health.status.cluster) {
        return refused(&format!("{why}; {problems}"), "wait until it follows, or promote another standby");
    }
    if let Some(successor) = health.successor.filter(|_| !force) {
        return refused(
            &format!("the primary has a successor, cluster {}", printable(&successor.cluster_id)),
            FORCE_AGAIN,
        );
    }
    let is_retired = health.operating.is_some_and(|state| state.retired);
    if !force && !is_retired && progress.cause.as_ref().is_some_and(|cause| cause != "loading") {
        let why =
            format!("the primary is not known to be retired, and the standby does not follow it: {problems}");
        return refused(&why, FORCE);
    }
    Ok(())
}

fn describe_source(manifest: &Manifest, force: bool) -> String {
    let Manifest { revision, .. } = manifest;
    let cluster = printable(&manifest.cluster_id);
    let promoted = format!("promoted revision {revision} of cluster {cluster}\n");
    if !force {
        return promoted + "lost      nothing: that cluster is retired\n";
    }
    let lost = match manifest.standby.as_ref().and_then(|standby| standby.complete_as_of.as_deref()) {
        Some(time) => format!("at most the writes that were acknowledged after {}", printable(time)),
        None => "all later writes; the standby had never caught up, or was repaired since".to_owned(),
    };
    format!(
        "{promoted}lost      {lost}\n\
         old       retire it as soon as it returns: holdfast cluster retire --cluster-id {cluster} --wait\n          \
         then list the lost writes of each namespace: holdfast config diff --stale --prefix '' {revision}\n"
    )
}
