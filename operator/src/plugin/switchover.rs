//! `kubectl holdfast switchover`: shows the checks of a standby, requests its promotion, and follows it.

use std::time::{Duration, Instant};

use clap::Args;
use holdfast_api::duration;
use holdfast_crds::cluster::{RecoveryPhase, RecoveryStatus};
use holdfast_crds::config::KeyRef;
use holdfast_crds::{HoldfastCluster, HoldfastClusterStatus};
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use crate::cluster::plan::Guard;
use crate::exit::ExitReason;
use crate::plugin::error::PluginError;
use crate::plugin::output::{self, OutputFormat};
use crate::plugin::recover::{POLL_PERIOD, key_ref, whole_seconds};
use crate::plugin::target::KubeTarget;

/// The arguments of `switchover`.
#[derive(Debug, Args)]
pub(super) struct SwitchoverArgs {
    /// Name of the HoldfastCluster that is a standby [default: the only one in the namespace]
    #[arg(value_name = "CLUSTER")]
    cluster: Option<String>,
    /// Show the latest checks of a planned switch, and change nothing
    #[arg(long, conflicts_with_all = ["force", "ignore", "admin_token_secret"])]
    dry_run: bool,
    /// Take over without the primary. The latest writes can be lost, and all sessions end
    #[arg(long)]
    force: bool,
    /// Go on although this check fails
    #[arg(long, value_name = "CHECK", value_delimiter = ',', value_parser = ["access", "apis", "grants", "trust", "primary", "newest"])]
    ignore: Vec<String>,
    /// Time for which a forced successor grants no lock [default: the longest known lease, and at least the cluster's max-ttl or else 30s]
    #[arg(long, value_name = "TIME", requires = "force", value_parser = parse_time)]
    quiet_period: Option<Duration>,
    /// Secret, and the key in it, with an admin token of the primary, if the standby's token lacks that role
    #[arg(long, value_name = "NAME/KEY", value_parser = key_ref)]
    admin_token_secret: Option<KeyRef>,
    /// Time after which a switch that has not begun is withdrawn
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_time)]
    wait: Duration,
}

fn parse_time(text: &str) -> Result<Duration, String> {
    duration::parse(text).map_err(|error| error.to_string())
}

/// Runs the command.
pub(super) async fn run(
    target: &KubeTarget,
    args: SwitchoverArgs,
    format: OutputFormat,
) -> Result<(), PluginError> {
    let cluster = target.cluster(args.cluster.as_deref()).await?;
    let name = cluster.name_any();
    let status = cluster.status.clone().unwrap_or_default();
    let is_active = status.cluster_id.is_some() && status.phase.as_deref() != Some("Retired");
    if let Some(done) = status.recovery.as_ref().filter(|it| is_active && is_promotion(it, &status)) {
        Box::pin(check_is_active(target, &name)).await?;
        return report(format, &name, done);
    }
    let primary = status.standby.as_ref().map(|standby| standby.primary_cluster_id.as_str());
    let Some(primary) = primary.filter(|id| !id.is_empty() && status.cluster_id.is_none()) else {
        let next =
            format!("run this command in the region that is to take over; see `kubectl holdfast why {name}`");
        return Err(refused(&name, "it is not a standby that has data", &next));
    };
    if args.dry_run {
        return dry_run(format, &name, &status);
    }
    let passed =
        status.conditions.iter().find(|it| it.type_ == "SwitchReady" && it.status == "True" && !args.force);
    for check in passed.into_iter().flat_map(|condition| condition.message.split("; ")) {
        output::note(&format!("check     {check}"));
    }

    if has_refusal(&cluster) {
        Box::pin(withdraw_refused(target, &name, args.wait)).await?;
    }
    // A null removes the option of an earlier switch.
    let promote = json!({
        "mode": if args.force { "Forced" } else { "Planned" },
        "clusterId": primary,
        "ignore": Some(&args.ignore).filter(|ignored| !ignored.is_empty()),
        "quietSeconds": args.quiet_period.map(whole_seconds),
        "adminTokenSecretRef": args.admin_token_secret,
    });
    let generation =
        set_promotion(target, &name, promote, None).await.map_err(|error| not_patched(&name, &error))?;
    let done = Box::pin(follow(target, &name, primary, generation, args.wait)).await?;
    report(format, &name, &done)
}

fn has_refusal(cluster: &HoldfastCluster) -> bool {
    cluster
        .status
        .as_ref()
        .and_then(|status| status.standby.as_ref())
        .is_some_and(|standby| standby.refused_reason.is_some())
}

/// Removes a forced promotion that was refused. The operator tries it again only if it has seen that.
async fn withdraw_refused(target: &KubeTarget, name: &str, timeout: Duration) -> Result<(), PluginError> {
    set_promotion(target, name, Value::Null, None).await.map_err(|error| not_patched(name, &error))?;
    let began = Instant::now();
    while has_refusal(&target.cluster(Some(name)).await?) {
        if timeout < began.elapsed() {
            return Err(refused(
                name,
                "the operator does not respond",
                "check that it runs, and repeat the command",
            ));
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
    Ok(())
}

/// Asks a member, because the status is some seconds behind a switch to the other region.
async fn check_is_active(target: &KubeTarget, name: &str) -> Result<(), PluginError> {
    let connection = Box::pin(target.connect(name)).await?;
    let health = connection.client.cluster_health().await;
    let health = health.map_err(|error| connection.failed("check that it is still active", &error))?.value;
    if health.standby.is_some() || health.operating.is_some_and(|state| state.retired) {
        let next = "repeat the command once its condition SwitchReady is True";
        return Err(refused(name, "it was retired after its last switch, and is no standby yet", next));
    }
    Ok(())
}

fn is_promotion(recovery: &RecoveryStatus, status: &HoldfastClusterStatus) -> bool {
    let primary = status.standby.as_ref().map(|standby| &standby.primary_cluster_id);
    recovery.phase == RecoveryPhase::Completed && Some(&recovery.cluster_id) == primary
}

fn refused(name: &str, why: &str, next: &str) -> PluginError {
    PluginError::with_advice(ExitReason::Conflict, &format!("switch to {name}"), why, next)
}

fn dry_run(format: OutputFormat, name: &str, status: &HoldfastClusterStatus) -> Result<(), PluginError> {
    match status.conditions.iter().find(|condition| condition.type_ == "SwitchReady") {
        Some(ready) if ready.status == "True" => output::print_result(format, ready, |ready| {
            format!(
                "check     {}\nready     nothing was changed\n",
                ready.message.replace("; ", "\ncheck     ")
            )
        }),
        Some(failed) => {
            Err(refused(name, &failed.message, "mend the cause; the operator checks again within a minute"))
        }
        None => Err(refused(
            name,
            "the operator has not run the checks",
            "check that the operator runs, and try again",
        )),
    }
}

/// Sets or removes `spec.standby.promote`, and returns the new generation. With a `version`, the resource must be unchanged.
async fn set_promotion(
    target: &KubeTarget,
    name: &str,
    promote: Value,
    version: Option<String>,
) -> kube::Result<Option<i64>> {
    let clusters: Api<HoldfastCluster> = Api::namespaced(target.kube.clone(), &target.namespace);
    let mut patch = json!({"spec": {"standby": {"promote": promote}}});
    if let Some(version) = version {
        patch["metadata"]["resourceVersion"] = json!(version);
    }
    Ok(clusters
        .patch_metadata(name, &PatchParams::default(), &Patch::Merge(patch))
        .await?
        .metadata
        .generation)
}

fn not_patched(name: &str, error: &kube::Error) -> PluginError {
    PluginError::of_kubernetes(&format!("switch to {name}"), "patch holdfastclusters", error)
}

/// Waits for the switch. One that cannot begin is withdrawn, so that it does not happen later, when no one expects it.
async fn follow(
    target: &KubeTarget,
    name: &str,
    primary: &str,
    generation: Option<i64>,
    timeout: Duration,
) -> Result<RecoveryStatus, PluginError> {
    let began = Instant::now();
    let mut shown = String::new();
    loop {
        let HoldfastCluster { metadata, status, .. } = target.cluster(Some(name)).await?;
        let status = status.unwrap_or_default();
        let own = status.recovery.filter(|recovery| recovery.cluster_id == primary);
        if let Some(done) = own.as_ref().filter(|recovery| recovery.phase == RecoveryPhase::Completed) {
            return Ok(done.clone());
        }
        let is_current = generation <= status.observed_generation;
        if is_current && !status.plan.next_step.is_empty() && status.plan.next_step != shown {
            shown.clone_from(&status.plan.next_step);
            output::note(&format!("step      {shown}"));
        }
        let final_guards = [Guard::SwitchRefused, Guard::ImageTooOld, Guard::Paused].map(Guard::name);
        let blocker = status.plan.blocked_by.first().filter(|_| is_current);
        let is_refused = blocker.is_some_and(|blocked| final_guards.contains(&blocked.guard.as_str()));
        if is_refused || timeout < began.elapsed() {
            let why = blocker.map_or("the operator has not finished it in time", |blocked| &blocked.reason);
            if own.is_some() {
                return Err(refused(
                    name,
                    why,
                    "the switch has begun, and goes on; repeat the command to follow it",
                ));
            }
            // The operator records a switch in the status before it begins it, so only one of the two writes succeeds.
            match set_promotion(target, name, Value::Null, metadata.resource_version).await {
                Ok(_) => {
                    return Err(refused(
                        name,
                        why,
                        "the request is withdrawn; mend the cause, and repeat the command",
                    ));
                }
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                Err(error) => return Err(not_patched(name, &error)),
            }
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

fn report(format: OutputFormat, name: &str, done: &RecoveryStatus) -> Result<(), PluginError> {
    output::print_result(format, done, |done| {
        format!(
            "{name} has replaced cluster {}\n  {}.\n",
            done.cluster_id,
            done.message.replace(". ", ".\n  ")
        )
    })
}
