//! `holdfast recover`: turns the members of a cluster that has lost its quorum into those of a new one.

use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_cli::output;
use holdfast_core::domain::RestoreKind;
use holdfast_raft::exit::data_refused;
use holdfast_restore::{RestoreError, RestoreRequest, Survivor, earlier_rebuild};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_storage::data_dir::{self, NodeIdentity, Occupant};

use crate::cli::server::backup::source::SourceArgs;
use crate::cli::server::new_cluster::NewClusterArgs;
use crate::cli::server::restore::{exit_reason, restore_file};

/// The flags of `holdfast recover`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  holdfast recover --data-dir /var/lib/holdfast/data
  holdfast recover --data-dir /var/lib/holdfast/data --cluster-id 7f3a9c0e5b1d4e62a8c4f0b2d6e8a1c3
  holdfast recover --data-dir /var/lib/holdfast/data --cluster-id 7f3a9c0e5b1d4e62a8c4f0b2d6e8a1c3 --set-aside")]
pub(crate) struct RecoverArgs {
    #[command(flatten)]
    cluster: NewClusterArgs,
    /// ID of the old cluster. It confirms that all of its members are stopped for good. Without
    /// it, the command only reports what the directory has
    #[arg(long, value_name = "ID")]
    cluster_id: Option<String>,
    /// Use this backup instead of the directory's data: a file or an s3:// URL
    #[arg(long, value_name = "FILE", requires = "cluster_id", group = "mode")]
    from_backup: Option<PathBuf>,
    /// Only move the old data aside, so that the node can join the new cluster
    #[arg(long, requires = "cluster_id", group = "mode")]
    set_aside: bool,
    /// Recover a cluster that is retired, because its successor is lost. It still refuses while
    /// that responds
    #[arg(long, env = "HOLDFAST_RECOVER_FORCE", requires = "cluster_id")]
    force: bool,
    #[command(flatten)]
    source: SourceArgs,
}

/// Runs the command. It can be repeated until the node has started.
pub(super) fn run(args: &RecoverArgs) -> Result<(), Fatal> {
    let dir = &args.cluster.data_dir;
    let occupant = Occupant::of(dir).map_err(|error| data_refused(&error))?;
    match (&occupant, &args.cluster_id) {
        (Some(Occupant::Node(node)), Some(expected)) => check_cluster(dir, node, expected)?,
        // The step for the other members must not undo the recovery on this one.
        (Some(Occupant::Restored(node, _)), Some(expected)) if args.set_aside => {
            check_cluster(dir, node, expected)?
        }
        _ => {}
    }
    if args.set_aside {
        return set_aside(dir, occupant.as_ref());
    }
    let request =
        RestoreRequest { gives_up_successor: args.force, ..args.cluster.request(RestoreKind::Recovery)? };
    if let Some(file) = &args.from_backup {
        // The result of an earlier attempt must not be set aside, and `restore` recognizes it.
        let replace = matches!(occupant, Some(Occupant::Node(_) | Occupant::Unusable(_)));
        let request = RestoreRequest { replace, ..request };
        let advice = "use --set-aside first, with the --cluster-id of that data";
        return restore_file(file, &args.source, &args.cluster, &request, advice);
    }
    rebuild(args, &request, occupant)
}

fn check_cluster(dir: &Path, node: &NodeIdentity, expected: &str) -> Result<(), Fatal> {
    match &node.cluster_id {
        Some(found) if found != expected => Err(Fatal::new(
            ExitReason::DataForeign,
            format!("{} belongs to cluster {found}, not to {expected}; nothing was changed", dir.display()),
        )),
        Some(_) | None => Ok(()),
    }
}

fn set_aside(dir: &Path, occupant: Option<&Occupant>) -> Result<(), Fatal> {
    let is_empty =
        |occupant: &Occupant| matches!(occupant, Occupant::Node(node) if node.cluster_id.is_none());
    if occupant.is_none_or(is_empty) {
        return output::line(&format!("{} has no data; nothing was changed", dir.display()));
    }
    let kept = data_dir::set_aside(dir).map_err(|error| data_refused(&error))?;
    output::line(&format!("kept      {} (the previous data)", kept.display()))?;
    output::line(
        "next      start the node; unless it is a standby, add it: holdfast cluster add --wait NODE_API_URL",
    )
}

fn rebuild(
    args: &RecoverArgs,
    request: &RestoreRequest<'_>,
    occupant: Option<Occupant>,
) -> Result<(), Fatal> {
    let dir = request.data_dir.display();
    let failed = |error: RestoreError| {
        let of_source =
            || Fatal::new(exit_reason(&error), format!("cannot recover {dir}: {error}; nothing was changed"));
        args.cluster.failed(&error, "check that no other command uses it", of_source)
    };
    let node = match occupant {
        Some(Occupant::Node(node)) if node.cluster_id.is_some() => node,
        Some(Occupant::Restored(node, restored)) => {
            let earlier =
                args.cluster_id.as_ref().and_then(|id| earlier_rebuild(id, request, &node, &restored));
            let done = format!("{dir} already has a new cluster that was never started; nothing was changed");
            let other = "it was made from other data or with other flags; start it, or to start over, put back the data that it \
                         replaced, which is in a folder before-restore-N";
            let earlier = earlier
                .ok_or_else(|| Fatal::new(ExitReason::Conflict, format!("{done}; {other}")))?
                .map_err(failed)?;
            return output::bytes(format!("{done}\n{}", args.cluster.describe(&earlier, request)).as_bytes());
        }
        Some(Occupant::Unusable(error)) => return Err(data_refused(&error)),
        Some(Occupant::Node(_)) | None => {
            let reason = format!(
                "{dir} has no data of a cluster; use another member, or --from-backup; if its data was set aside, put that back from the folder before-restore-N"
            );
            return Err(Fatal::new(ExitReason::NotFound, reason));
        }
    };
    let survivor = Survivor::open(request, &node)?;
    let cluster_id = node.cluster_id.as_deref().unwrap_or_default();
    let found = describe(&node, &survivor);
    if args.cluster_id.is_none() {
        // A closed standard output must not make a recovery that was not done look successful.
        output::bytes(found.as_bytes()).map_err(|fatal| Fatal::new(ExitReason::Refused, fatal.reason))?;
        return Err(Fatal::new(
            ExitReason::Conflict,
            format!(
                "nothing was changed; stop all members, and on the one with the highest term, and then the highest entry, \
                 repeat with --cluster-id {cluster_id}"
            ),
        ));
    }
    let rebuilt = survivor.rebuild(request).map_err(failed)?;
    output::bytes((found + &args.cluster.describe(&rebuilt, request)).as_bytes())
}

fn describe(node: &NodeIdentity, survivor: &Survivor) -> String {
    let (term, index) = survivor.last_entry().map_or((0, 0), |last| (last.leader.term.0, last.index));
    let lost = match survivor.complete_as_of {
        Some(time) => format!("at most the writes that were acknowledged after {time:.3}"),
        None => "the writes that only other members had".to_owned(),
    };
    format!(
        "found     node {} ({}) of cluster {}\n\
         log       ends in term {term} with entry {index}, at revision {} or later\n\
         loses     {lost}\n",
        node.node_id,
        node.name,
        node.cluster_id.as_deref().unwrap_or_default(),
        survivor.revision(),
    )
}
