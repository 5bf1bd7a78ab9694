//! `holdfast standby promote`: makes the data directory of a new cluster from a standby.

use clap::{Args, Subcommand};
use holdfast_api::client::{AttemptError, ClientError};
use holdfast_api::query::{Consistency, SnapshotQuery};
use holdfast_api::terminal::printable;
use holdfast_cli::progress::ByteProgress;
use holdfast_cli::target::ClientTarget;
use holdfast_cli::{output, standby};
use holdfast_core::domain::RestoreKind;
use holdfast_node::backup::{Manifest, Promotion, QuietPeriod, RestoreError};
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::cli::new_cluster::NewClusterArgs;
use crate::cli::restore::exit_reason;

const WHAT: &str = "promote the standby";
const FORCE: &str = "if the primary is lost, make sure that no client reaches it, and repeat with --force";

/// The subcommands of `holdfast standby`.
#[derive(Debug, Subcommand)]
pub(super) enum StandbyCommand {
    /// Create the first node of a new cluster from a standby
    ///
    /// Retire the primary first, with `holdfast cluster retire`. Then nothing is lost, and
    /// sessions, locks and watches go on. The standby is not changed, so you can repeat or
    /// rehearse this, but only one result may ever get clients. It needs the role backup.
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
    // Unless it is stale, the backup waits for a poll that begins after this request.
    let query = SnapshotQuery { consistency: force.then_some(Consistency::Stale) };
    let not_served = |error: ClientError| {
        // A standby holds the request while it tries to reach its primary, and then rejects it.
        let is_unconfirmed = matches!(
            &error,
            ClientError::Unreachable { last: AttemptError::Problem(_) | AttemptError::Silent(_), .. }
        );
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
    while let Some(chunk) = backup.chunk().await.map_err(broken)? {
        promotion.push(&chunk).map_err(failed)?;
        bytes += chunk.len() as u64;
        progress.update("copied", bytes, None);
    }
    drop(progress);
    let promoted = promotion.finish().map_err(failed)?;
    let source = promoted.backup.as_ref().map(|backup| describe_source(&backup.manifest, *force));
    output::bytes((source.unwrap_or_default() + &cluster.describe(&promoted, &request)).as_bytes())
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
