//! `holdfast recover`: turns the members of a cluster that has lost its quorum into those of a new one.

use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_api::terminal::printable;
use holdfast_cli::output;
use holdfast_cli::survey::{Relation, related_nodes};
use holdfast_core::domain::RestoreKind;
use holdfast_node::backup::{
    Manifest, NodeAddresses, QuietPeriod, RestoreRequest, Survivor, earlier_rebuild,
};
use holdfast_node::data_refused;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_storage::data_dir::{self, NodeIdentity, Occupant};

use crate::cli::backup::source::SourceArgs;
use crate::cli::new_cluster::NewClusterArgs;
use crate::cli::no_runtime;
use crate::cli::restore::{exit_reason, restore_file};

/// The flags of `holdfast recover`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  holdfast recover --data-dir /var/lib/holdfast/data
  holdfast recover --data-dir /var/lib/holdfast/data --cluster-id 7f3a9c0e5b1d4e62a8c4f0b2d6e8a1c3
  holdfast recover --data-dir /var/lib/holdfast/data --cluster-id 7f3a9c0e5b1d4e62a8c4f0b2d6e8a1c3 --set-aside")]
pub(super) struct RecoverArgs {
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
    /// Recover although a majority of the old voters still responds, or the cluster is retired.
    /// Two clusters can then grant the same locks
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
    let request = args.cluster.request(RestoreKind::Recovery, QuietPeriod::Automatic)?;
    if let Some(file) = &args.from_backup {
        // A backup often replaces data that is damaged, which then names no members to ask.
        if let Some(Occupant::Node(node)) = &occupant
            && let Ok(survivor) = Survivor::open(&request, node)
        {
            check_survivor(args, &survivor)?;
        }
        // The result of an earlier attempt must not be set aside, and `restore` recognizes it.
        let replace = matches!(occupant, Some(Occupant::Node(_) | Occupant::Unusable(_)));
        let request = RestoreRequest { replace, ..request };
        let advice = "use --set-aside first, with the --cluster-id of that data";
        let check = |manifest: Manifest| check_none_runs(args, &manifest.addresses.unwrap_or_default());
        return restore_file(file, &args.source, &args.cluster, &request, advice, Some(&check));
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

/// Returns the cluster that must have stopped, unless the caller vouches for that.
fn cluster_to_check(args: &RecoverArgs) -> Option<&str> {
    args.cluster_id.as_deref().filter(|_| !args.force)
}

/// Refuses while the old cluster or a successor can still serve, as far as a directory shows that.
fn check_survivor(args: &RecoverArgs, survivor: &Survivor) -> Result<(), Fatal> {
    let Some(cluster_id) = cluster_to_check(args) else { return Ok(()) };
    check_no_successor(survivor, cluster_id, "--force")?;
    // A recovery from this log reports its damage.
    check_none_runs(args, &survivor.addresses().unwrap_or_default())
}

/// Refuses while a majority of the old voters responds, or any node of a successor.
fn check_none_runs(args: &RecoverArgs, addresses: &NodeAddresses) -> Result<(), Fatal> {
    let Some(cluster_id) = cluster_to_check(args) else { return Ok(()) };
    let NodeAddresses { voters, standbys, .. } = addresses;
    let all = [&voters[..], standbys].concat();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let found = runtime.map_err(|error| no_runtime(&error))?.block_on(related_nodes(&all, cluster_id));
    if let Some((address, _)) = found.iter().find(|(_, relation)| *relation == Relation::Successor) {
        let what = format!("which runs at {}", printable(address));
        return Err(has_successor(cluster_id, &what, "--force"));
    }
    let responds = |voter: &&str| found.iter().any(|(address, _)| address == voter);
    let running = Vec::from_iter(voters.iter().map(String::as_str).filter(responds));
    if running.len() <= voters.len() / 2 {
        return Ok(());
    }
    let reason = format!(
        "cluster {cluster_id} still runs: {} of its {} voters respond, at {}; nothing was changed\n  \
         next:  to replace only this member, remove it from that cluster; else stop all members first, or use --force",
        running.len(),
        voters.len(),
        printable(&running.join(", ")),
    );
    Err(Fatal::new(ExitReason::Conflict, reason))
}

/// Refuses if the cluster has handed over. Its successor may have any members by now, so no response can show that it is lost.
pub(super) fn check_no_successor(survivor: &Survivor, cluster_id: &str, flag: &str) -> Result<(), Fatal> {
    match survivor.successor().unwrap_or_default() {
        Some(successor) => Err(has_successor(cluster_id, &format!("cluster {successor}"), flag)),
        None if survivor.was_promoted => Err(has_successor(cluster_id, "a copy of this standby", flag)),
        // A cluster that was retired below level 6 could not record its successor.
        None if survivor.is_retired().unwrap_or_default() => Err(Fatal::new(
            ExitReason::Conflict,
            format!(
                "cluster {cluster_id} is retired, so a successor may run; nothing was changed\n  \
                 next:  only if no cluster has replaced it, or that one is lost or stopped, use {flag}"
            ),
        )),
        None => Ok(()),
    }
}

fn has_successor(cluster_id: &str, successor: &str, flag: &str) -> Fatal {
    let reason = format!(
        "cluster {cluster_id} has a successor, {successor}; nothing was changed\n  \
         next:  to follow that, start this node with --standby-of; only if all its members are lost or stopped, use {flag}"
    );
    Fatal::new(ExitReason::Conflict, reason)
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
    let node = match occupant {
        Some(Occupant::Node(node)) if node.cluster_id.is_some() => node,
        Some(Occupant::Restored(node, restored)) => {
            let earlier =
                args.cluster_id.as_ref().and_then(|id| earlier_rebuild(id, request, &node, &restored));
            let done = format!("{dir} already has a new cluster that was never started; nothing was changed");
            let other = "it was made from other data or with other flags; start it, or to start over, put back the data that it \
                         replaced, which is in a folder before-restore-N";
            let earlier =
                earlier.ok_or_else(|| Fatal::new(ExitReason::Conflict, format!("{done}; {other}")))?;
            return output::bytes(format!("{done}\n{}", args.cluster.describe(&earlier, request)).as_bytes());
        }
        Some(Occupant::Unusable(error)) => return Err(data_refused(&error)),
        Some(Occupant::Node(_)) | None => {
            let reason = format!("{dir} has no data of a cluster; use another member, or --from-backup");
            return Err(Fatal::new(ExitReason::NotFound, reason));
        }
    };
    let survivor = Survivor::open(request, &node)?;
    check_survivor(args, &survivor)?;
    let cluster_id = node.cluster_id.as_deref().unwrap_or_default();
    // A closed standard output must not make a recovery that was not done look successful.
    output::bytes(describe(&node, &survivor).as_bytes())
        .map_err(|fatal| Fatal::new(ExitReason::Refused, fatal.reason))?;
    if args.cluster_id.is_none() {
        return Err(Fatal::new(
            ExitReason::Conflict,
            format!(
                "nothing was changed; stop all members, and on the one with the highest term, and then the highest entry, \
                 repeat with --cluster-id {cluster_id}"
            ),
        ));
    }
    let rebuilt = survivor.rebuild(request).map_err(|error| {
        let of_source =
            || Fatal::new(exit_reason(&error), format!("cannot recover {dir}: {error}; nothing was changed"));
        args.cluster.failed(&error, "check that no other command uses it", of_source)
    })?;
    output::bytes(args.cluster.describe(&rebuilt, request).as_bytes())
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
