//! `holdfast cluster retire`, `resume`, `max-ttl` and `raise-revision`, and the operating state in `cluster status`.

use std::time::Duration;

use clap::Args;
use holdfast_api::client::ClientError;
use holdfast_api::cluster::ClusterHealth;
use holdfast_api::operating::{OperatingChange, OperatingRequest, OperatingView, RaiseRevisionRequest};
use holdfast_api::terminal::printable;
use holdfast_api::{ErrorCode, duration};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_types::Revision;
use holdfast_types::limits::{QUIET_MS_MAX, RAISED_REVISION_MAX};
use tokio::time::Instant;

use crate::membership::ClusterClient;
use crate::output::{self, Format};
use crate::{confirm, failure};

/// The interval between two attempts of `retire --wait`.
const RETRY_PERIOD: Duration = Duration::from_secs(1);

/// The flags of `holdfast cluster retire`.
#[derive(Debug, Args)]
pub(crate) struct RetireArgs {
    /// ID of the cluster, from `holdfast cluster status`. No other cluster is retired, even if it
    /// has taken over the endpoint
    #[arg(long, value_name = "ID")]
    cluster_id: String,
    /// Retry every second until the cluster accepts it, as after a forced promotion
    #[arg(long)]
    wait: bool,
}

/// The flags of `holdfast cluster resume`.
#[derive(Debug, Args)]
pub(crate) struct ResumeArgs {
    /// ID of the cluster, from `holdfast cluster status`. Without it, a terminal is asked to confirm
    /// the cluster of the first endpoint that responds
    #[arg(long, value_name = "ID")]
    cluster_id: Option<String>,
    /// Confirm that no standby of that retired cluster was promoted
    #[arg(long, short, requires = "cluster_id")]
    yes: bool,
}

/// The arguments of `holdfast cluster raise-revision`.
#[derive(Debug, Args)]
pub(crate) struct RaiseRevisionArgs {
    /// All later revisions and fencing tokens are above this one
    #[arg(value_name = "REV", value_parser = clap::value_parser!(u64).range(..=RAISED_REVISION_MAX))]
    revision: u64,
    /// Raise it even ahead of the clock. A restore of an earlier backup then needs --min-revision
    #[arg(long, alias = "yes", short_alias = 'y')]
    force: bool,
}

/// The arguments of `holdfast cluster max-ttl`.
#[derive(Debug, Args)]
pub(crate) struct MaxTtlArgs {
    /// Limit of a new session's TTL plus lock delay, such as 2m, or none [default: show the limit]
    #[arg(value_name = "TIME", value_parser = ttl_limit)]
    limit: Option<TtlLimit>,
}

/// A limit in milliseconds, or none.
#[derive(Debug, Clone, Copy)]
struct TtlLimit(Option<u64>);

fn ttl_limit(text: &str) -> Result<TtlLimit, String> {
    if text == "none" {
        return Ok(TtlLimit(None));
    }
    let ms = duration::parse_millis(text).map_err(|error| format!("expected none or a time: {error}"))?;
    let is_in_range = (1_000..=QUIET_MS_MAX).contains(&ms);
    if is_in_range { Ok(TtlLimit(Some(ms))) } else { Err("it must be between 1s and 30 days".to_owned()) }
}

pub(crate) async fn max_ttl(cluster: &ClusterClient, args: &MaxTtlArgs, format: Format) -> Result<(), Fatal> {
    const WHAT: &str = "limit the TTLs";
    let (cluster_id, health) = identify(cluster, WHAT).await?;
    let mut state = health.operating.unwrap_or_default();
    if let Some(TtlLimit(ms)) = args.limit {
        let mut request = OperatingRequest::new(cluster_id, OperatingChange::LimitTtl);
        request.max_ttl_ms = ms;
        let changed = cluster.client().change_operating_state(&request).await;
        state = changed.map_err(|error| cluster.failed(WHAT, &error))?.value;
    }
    output::result(format, &state, |state| match state.max_ttl_ms {
        Some(ms) => output::line(&format!(
            "a new session's TTL plus lock delay can be at most {}",
            duration::brief(ms)
        )),
        None => output::line("TTLs have no limit"),
    })
}

pub(crate) async fn retire(cluster: &ClusterClient, args: RetireArgs, format: Format) -> Result<(), Fatal> {
    let what = format!("retire cluster {}", args.cluster_id);
    let request = OperatingRequest::new(args.cluster_id, OperatingChange::Retire);
    let give_up = Instant::now() + cluster.client().deadline();
    let mut reported = None;
    let retired = loop {
        let cluster = cluster.of_cluster(&request.cluster_id).await?;
        let client = if args.wait {
            cluster.client().with_deadline(5 * RETRY_PERIOD)
        } else {
            cluster.client().clone()
        };
        match client.change_operating_state(&request).await {
            Ok(retired) => break retired.value,
            Err(error) if args.wait && may_pass(&error) => {
                if reported.replace(error.code()) != Some(error.code()) {
                    output::notice(&format!("waiting to {what}: {}", failure::describe(&error)));
                }
                tokio::time::sleep(RETRY_PERIOD).await;
            }
            // The sessions may no longer be renewed, so a new leader must not stop the switch.
            Err(ClientError::OutcomeUnknown { .. }) if Instant::now() < give_up => {
                tokio::time::sleep(RETRY_PERIOD).await
            }
            Err(error) => return Err(cluster.failed(&what, &error)),
        }
    };
    let done = format!(
        "cluster {} is retired: it serves only stale reads, backups and its standbys",
        request.cluster_id
    );
    output::result(format, &retired, |_| output::line(&done))
}

/// Returns whether the cluster may accept the request later: it is unavailable, or lacks the members to raise its level.
fn may_pass(error: &ClientError) -> bool {
    failure::exit_reason(error) == ExitReason::Unavailable || error.code() == Some(ErrorCode::NotCaughtUp)
}

pub(crate) async fn resume(cluster: &ClusterClient, args: &ResumeArgs, format: Format) -> Result<(), Fatal> {
    const WHAT: &str = "resume the cluster";
    let cluster_id = match &args.cluster_id {
        Some(cluster_id) => cluster_id.clone(),
        None => identify(cluster, WHAT).await?.0,
    };
    let cluster = &cluster.of_cluster(&cluster_id).await?;
    let (found, health) = identify(cluster, WHAT).await?;
    if found != cluster_id {
        let why = format!("the ID of this cluster is {found}; nothing was changed");
        return Err(cluster.refused(ExitReason::Usage, WHAT, &why, "check --cluster-id and --endpoint"));
    }
    if let Some(successor) = &health.successor {
        let why = format!(
            "it has a successor, cluster {}, and never serves again",
            printable(&successor.cluster_id)
        );
        let advice =
            "use that cluster; if it is lost, stop these members and run `holdfast recover` on one of them";
        return Err(cluster.refused(ExitReason::Conflict, WHAT, &why, advice));
    }
    if let Some(rival) = health.problems.iter().find(|problem| problem.cause == "predecessor") {
        let why = format!("it {}; nothing was changed", printable(&rival.detail));
        return Err(cluster.refused(ExitReason::Conflict, WHAT, &why, "end one of the two clusters first"));
    }
    let state = health.operating.unwrap_or_default();
    // The status is that of one node, which may lag behind a retirement.
    let is_retired =
        state.retired || is_retired(cluster).await.map_err(|error| cluster.failed(WHAT, &error))?;
    let change = if is_retired {
        if !args.yes {
            confirm_no_successor(cluster, &cluster_id).await?;
        }
        OperatingChange::Resume
    } else if state.quiet_remaining_ms > 0 {
        if args.cluster_id.is_none() {
            confirm_no_old_holder(cluster, &cluster_id).await?;
        }
        OperatingChange::EndQuietPeriod
    } else {
        return output::result(format, &state, |_| {
            output::line("the cluster is active; nothing was changed")
        });
    };
    let resumed = cluster.client().change_operating_state(&OperatingRequest::new(cluster_id, change)).await;
    let resumed = resumed.map_err(|error| cluster.failed(WHAT, &error))?.value;
    output::result(format, &resumed, |resumed| {
        output::line(&describe(*resumed).unwrap_or_else(|| "the cluster is active".to_owned()))
    })
}

/// Asks the leader, with a linearizable read. A client retries the rejection until its deadline, so each read gets a short one.
async fn is_retired(cluster: &ClusterClient) -> Result<bool, ClientError> {
    let deadline = cluster.client().deadline();
    let give_up = Instant::now() + deadline;
    let mut read_timeout = RETRY_PERIOD;
    loop {
        let client = cluster.client().with_deadline(read_timeout.min(deadline));
        match client.get_namespace("default", &Default::default()).await {
            Err(ClientError::Problem(problem)) if failure::cause(&problem) == Some("cluster-retired") => {
                return Ok(true);
            }
            Err(error) if may_pass(&error) && Instant::now() + read_timeout < give_up => read_timeout *= 2,
            read => return read.map(|_| false),
        }
    }
}

/// The endpoints can lead to the successor of the cluster that was meant.
async fn confirm_no_old_holder(cluster: &ClusterClient, cluster_id: &str) -> Result<(), Fatal> {
    let risk = "a lock that is still held in the cluster that it has replaced then gets a second holder";
    if confirm::is_interactive() {
        return confirm::ask(&format!("end the quiet period of cluster {cluster_id}; {risk}")).await;
    }
    let why =
        format!("this would end the quiet period of cluster {cluster_id}, and {risk}; nothing was changed");
    let advice = format!("if no old holder is left, repeat with --cluster-id {cluster_id}");
    Err(cluster.refused(ExitReason::Conflict, "resume the cluster", &why, &advice))
}

async fn confirm_no_successor(cluster: &ClusterClient, cluster_id: &str) -> Result<(), Fatal> {
    let risk = "if one of its standbys was promoted, two clusters then grant the same locks";
    if confirm::is_interactive() {
        return confirm::ask(&format!("resume the retired cluster {cluster_id}; {risk}")).await;
    }
    let why = format!("cluster {cluster_id} is retired, and {risk}; nothing was changed");
    let advice = format!(
        "if none was, repeat with --cluster-id {cluster_id} --yes; to end the quiet period of a successor, give the ID of that"
    );
    Err(cluster.refused(ExitReason::Conflict, "resume the cluster", &why, &advice))
}

pub(crate) async fn raise_revision(
    cluster: &ClusterClient,
    &RaiseRevisionArgs { revision, force }: &RaiseRevisionArgs,
    format: Format,
) -> Result<(), Fatal> {
    let what = format!("raise the revision to {revision}");
    let (cluster_id, health) = identify(cluster, &what).await?;
    let is_ahead = Revision::by_clock(jiff::Timestamp::now().as_millisecond()).as_u64() < revision;
    if is_ahead && health.status.cluster.revision < revision && !force {
        let why = format!(
            "this revision is ahead of the clock, so a restore of an earlier backup can repeat fencing tokens unless it gets \
             a higher --min-revision than {revision}; nothing was changed"
        );
        let advice = "check the number; if it is right, add --force, and take a new backup afterwards";
        return Err(cluster.refused(ExitReason::Refused, &what, &why, advice));
    }
    let raised = cluster.client().raise_revision(&RaiseRevisionRequest::new(cluster_id, revision)).await;
    let revision = raised.map_err(|error| cluster.failed(&what, &error))?.revision.unwrap_or(revision);
    output::result(format, &serde_json::json!({ "revision": revision }), |_| {
        output::line(&format!("the revision is {revision}; later fencing tokens are higher"))
    })
}

/// Returns the id and the status of the cluster that responds.
async fn identify(cluster: &ClusterClient, what: &str) -> Result<(String, ClusterHealth), Fatal> {
    let health = cluster.status_client().cluster_health().await;
    let health = health.map_err(|error| cluster.failed(what, &error))?.value;
    let no_cluster = || {
        let why = "the node is not in a cluster yet";
        cluster.refused(ExitReason::Unavailable, what, why, "point --endpoint at a member")
    };
    Ok((health.status.cluster.cluster_id.clone().ok_or_else(no_cluster)?, health))
}

/// Describes a state other than the active one.
pub(crate) fn describe(state: OperatingView) -> Option<String> {
    if state.retired {
        return Some("retired: it serves only stale reads, backups and its standbys".to_owned());
    }
    let rest = duration::brief(state.quiet_remaining_ms);
    (state.quiet_remaining_ms > 0)
        .then(|| format!("quiet after a restore: no session or lock is granted for {rest}"))
}
