//! `holdfast standby switchover`: makes a running standby the successor of its primary, and further standbys its members.

use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use holdfast_api::client::ClientError;
use holdfast_api::duration;
use holdfast_api::succession::{JoinRequest, SuccessionView, SwitchCheck, SwitchoverRequest, SwitchoverView};
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_types::limits::{QUIET_MS_MAX, RAISED_REVISION_MAX};

use crate::membership::{ClusterClient, JoinGoal};
use crate::output::{self, Format};
use crate::target::ClientTarget;

/// The timeout of one attempt. The checks, the handover and the takeover have timeouts that add up to less.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(25);

/// The arguments of `holdfast standby switchover`.
#[derive(Debug, Args)]
pub struct SwitchoverArgs {
    /// API URL of the standby that takes over
    #[arg(value_name = "URL")]
    pub url: String,
    /// API URLs of further standbys, which become its voters
    #[arg(value_name = "MEMBER_URL")]
    members: Vec<String>,
    /// Run the checks, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Take over without the primary. The latest writes can be lost, and all sessions end
    #[arg(long)]
    force: bool,
    /// Go on although this check fails
    #[arg(
        long,
        value_name = "CHECK",
        value_delimiter = ',',
        value_parser = PossibleValuesParser::new(SwitchCheck::NAMES).map(SwitchCheck::from)
    )]
    ignore: Vec<SwitchCheck>,
    /// Time for which a forced successor grants no session or lock: a time such as 2m, or auto for
    /// the longest lease of the last 30 days, and at least the cluster's max-ttl [default: auto]
    #[arg(long, value_name = "TIME", requires = "force", value_parser = quiet_period)]
    quiet_period: Option<QuietMs>,
    /// Lower bound for the revisions and fencing tokens of a forced successor, if the clock may be wrong
    #[arg(long, value_name = "REV", requires = "force", value_parser = clap::value_parser!(u64).range(..=RAISED_REVISION_MAX))]
    min_revision: Option<u64>,
}

/// The length of a quiet period in milliseconds, or `None` for an automatic one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuietMs(pub Option<u64>);

/// Parses the value of `--quiet-period`.
///
/// # Errors
/// The reason why it is invalid.
pub fn quiet_period(text: &str) -> Result<QuietMs, String> {
    if text == "auto" {
        return Ok(QuietMs(None));
    }
    let period = duration::parse(text).map_err(|error| format!("expected auto or a time: {error}"))?;
    let ms = u64::try_from(period.as_millis()).ok().filter(|ms| *ms <= QUIET_MS_MAX);
    ms.map(|ms| QuietMs(Some(ms))).ok_or_else(|| "it must be at most 30 days".to_owned())
}

/// Runs the command. It can be repeated after any failure.
///
/// # Errors
/// [`Fatal`] with the cause.
pub async fn run(args: SwitchoverArgs, target: ClientTarget) -> Result<(), Fatal> {
    let format = target.output;
    let successor = ClusterClient::new(target.into_endpoints());
    let mut request = SwitchoverRequest::default();
    request.force = args.force;
    request.dry_run = args.dry_run;
    request.ignore = args.ignore;
    request.quiet_ms = args.quiet_period.and_then(|period| period.0);
    request.min_revision = args.min_revision;

    let mut members = Vec::new();
    for url in &args.members {
        members.push(checked_member(&successor, url, &request).await?);
    }
    let switched = successor.client().with_attempt_timeout(ATTEMPT_TIMEOUT).switch_over(&request).await;
    let view = switched.map_err(|error| failed(&successor, &error))?.value;
    output::result(format, &view, |view| output::bytes(describe(view, members.is_empty()).as_bytes()))?;
    if view.checks.is_empty() && (request.quiet_ms.is_some() || request.min_revision.is_some()) {
        output::warning(
            "an earlier command has made the switch, so --quiet-period and --min-revision had no effect now",
        );
    }
    let Some(cluster_id) = view.cluster_id.filter(|_| !args.dry_run) else { return Ok(()) };
    for member in members {
        add(&successor, &member, &cluster_id, format).await?;
    }
    Ok(())
}

fn failed(standby: &ClusterClient, error: &ClientError) -> Fatal {
    const WHAT: &str = "switch over";
    match error {
        ClientError::Problem(problem) if matches!(problem.status(), 409 | 412) => {
            let why = printable(&problem.detail).replace("; check `", "\n  check `");
            standby.refused(ExitReason::Conflict, WHAT, &why, "mend the cause, and repeat the command")
        }
        ClientError::Problem(_)
        | ClientError::Unreachable { .. }
        | ClientError::OutcomeUnknown { .. }
        | ClientError::Protocol { .. }
        | ClientError::InvalidRequest(_) => standby.failed(WHAT, error),
    }
}

/// Returns a client for a further standby. The switch cannot be undone, so a node that could not join stops the command before it.
async fn checked_member(
    successor: &ClusterClient,
    url: &str,
    request: &SwitchoverRequest,
) -> Result<ClusterClient, Fatal> {
    let member = successor.at_node(url)?;
    let what = format!("add {url}");
    let refused = |exit, why: &str, advice| {
        Err(member.refused(exit, &what, &format!("{why}; nothing was changed"), advice))
    };
    let (own, theirs) = tokio::try_join!(successor.view(), member.view())?;
    if own.node_id == theirs.node_id {
        return refused(ExitReason::Usage, "it is the standby that takes over", "list each standby once");
    }
    if let Some(former) =
        own.members.iter().find(|it| it.id != theirs.node_id && it.peer == theirs.this_node.peer)
    {
        let why = format!("it has the address of member {}, whose data it lacks", printable(&former.name));
        return refused(
            ExitReason::Conflict,
            &why,
            "remove that member with `holdfast cluster remove`, and repeat the command",
        );
    }
    let Some(their_cluster) = theirs.cluster_id else { return Ok(member) };
    let their_lineage =
        member.client().succession().await.map_err(|error| member.failed(&what, &error))?.value;
    let lineage = successor.client().succession().await.map_err(|error| failed(successor, &error))?.value;
    let is_standby = their_lineage.standby;
    let has_replaced_it = lineage.predecessors.iter().any(|old| old.cluster_id == their_cluster);
    let belongs = if their_cluster == lineage.cluster_id {
        is_standby || !lineage.standby
    } else {
        is_standby && has_replaced_it
    };
    if !belongs {
        let why = format!(
            "it is a {} of cluster {}",
            if is_standby { "standby" } else { "member" },
            printable(&their_cluster)
        );
        return refused(
            ExitReason::Conflict,
            &why,
            "list only standbys of the same primary, and empty nodes",
        );
    }
    if let Some(check) =
        differing_setting(&lineage, &their_lineage).find(|check| !request.ignore.contains(check))
    {
        let why =
            format!("it differs from the first standby in the settings of the check `{}`", check.as_str());
        return refused(
            ExitReason::Conflict,
            &why,
            "give all the same --access, --etcd-* and --zookeeper-* flags",
        );
    }
    let may_lose = request.force && lineage.standby && !request.ignore.contains(&SwitchCheck::Newest);
    if may_lose && own.revision < theirs.revision {
        let advice = "list it first, so that it takes over; `--ignore newest` gives those writes up";
        return refused(ExitReason::Conflict, "it has writes that the first standby lacks", advice);
    }
    Ok(member)
}

/// Returns the checks for which one node's result does not hold for the other.
fn differing_setting(one: &SuccessionView, other: &SuccessionView) -> impl Iterator<Item = SwitchCheck> {
    let has_other_apis =
        one.etcd_namespace != other.etcd_namespace || one.zookeeper_namespace != other.zookeeper_namespace;
    let access = (one.access != other.access).then_some(SwitchCheck::Access);
    access.into_iter().chain(has_other_apis.then_some(SwitchCheck::Apis))
}

async fn add(
    successor: &ClusterClient,
    member: &ClusterClient,
    cluster_id: &str,
    format: Format,
) -> Result<(), Fatal> {
    let node = member.view().await?;
    let health = member.status_client().cluster_health().await;
    // A node that waits to be added needs no preparation.
    if node.cluster_id.is_some() || health.is_ok_and(|health| health.value.standby.is_some()) {
        let mut request = JoinRequest::new(cluster_id.to_owned());
        request.api = Some(successor.view().await?.this_node.api);
        let prepared = member.client().with_attempt_timeout(ATTEMPT_TIMEOUT).prepare_to_join(&request).await;
        prepared.map_err(|error| {
            member.failed(&format!("add {}, although the switch is done", node.name), &error)
        })?;
    }
    // A standby that had to load the state again is a new node.
    let node = member.view().await?.this_node;
    successor.join(member, &node, JoinGoal::Voter, |_| ()).await?;
    if format == Format::Table {
        output::line(&format!("member    {} ({}) is a voter", printable(&node.name), node.id))?;
    }
    Ok(())
}

fn describe(view: &SwitchoverView, is_alone: bool) -> String {
    let old = &view.predecessor.cluster_id;
    let mut lines = Vec::from_iter(view.checks.iter().map(|check| format!("check     {check}")));
    match &view.cluster_id {
        Some(id) if view.checks.is_empty() => {
            lines.push(format!("cluster   {id} had replaced {old} already"))
        }
        Some(id) => lines.push(format!("cluster   {id} has replaced {old}")),
        None => lines.push(format!("ready     to replace cluster {old}; nothing was changed")),
    }
    if view.predecessor.kept_sessions {
        lines.push("loses     nothing: sessions, locks and watches go on".to_owned());
    } else if let Some(revision) = view.last_revision {
        let lost = match &view.complete_as_of {
            Some(time) => format!("at most the writes that were acknowledged after {time}"),
            None => "all later writes; the standby had never caught up, or was repaired since".to_owned(),
        };
        lines.push(format!("loses     all sessions, and {lost}"));
        lines.push(format!(
            "          list them on the old cluster, for each namespace: holdfast config diff --stale --prefix '' {revision}"
        ));
    }
    if view.quiet_ms > 0 {
        lines.push(format!("quiet     no session or lock is granted for {}", duration::brief(view.quiet_ms)));
        lines.extend(view.cluster_id.iter().map(|id| {
            format!("          if no old holder is left, end it: holdfast cluster resume --cluster-id {id}")
        }));
    }
    if view.cluster_id.is_some() && !view.checks.is_empty() {
        if is_alone {
            lines.push("next      add voters: holdfast cluster add --wait NODE_API_URL".to_owned());
        }
        if !view.predecessor.kept_sessions {
            lines.push(
                "next      start the old members with their old settings, and list the lost writes"
                    .to_owned(),
            );
        }
        lines.push(
            "next      restart the old members with --standby-of and this cluster's URLs, or stop them"
                .to_owned(),
        );
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}
