//! `kubectl holdfast recover`: shows the recovery that the operator proposes, and confirms it.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use clap::Args;
use holdfast_api::duration;
use holdfast_crds::HoldfastCluster;
use holdfast_crds::cluster::{RecoveryPhase, RecoveryStatus};
use holdfast_crds::config::KeyRef;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::cluster::plan::Guard;
use crate::exit::ExitReason;
use crate::plugin::error::PluginError;
use crate::plugin::output::{self, OutputFormat};
use crate::plugin::target::KubeTarget;

/// The time for which the command waits until the operator begins.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval at which it reads the status meanwhile.
pub(super) const POLL_PERIOD: Duration = Duration::from_millis(250);

/// The arguments of `recover`.
#[derive(Debug, Args)]
pub(super) struct RecoverArgs {
    /// Name of the HoldfastCluster [default: the only one in the namespace]
    #[arg(value_name = "CLUSTER")]
    cluster: Option<String>,
    /// Confirm the recovery with this ID without being asked
    #[arg(long, value_name = "ID")]
    confirm: Option<String>,
    /// Time for which the new cluster grants no lock [default: the longest known lease, and at least the cluster's max-ttl or else 30s]
    #[arg(long, value_name = "TIME", value_parser = |text: &str| duration::parse(text).map_err(|error| error.to_string()))]
    quiet_period: Option<Duration>,
    /// Secret, and the key in it, with the age identity file for an encrypted backup
    #[arg(long, value_name = "NAME/KEY", value_parser = key_ref)]
    identity_secret: Option<KeyRef>,
}

pub(super) fn key_ref(text: &str) -> Result<KeyRef, &'static str> {
    let (name, key) = text.split_once('/').ok_or("expected NAME/KEY, such as backup-key/key.txt")?;
    Ok(KeyRef { name: name.to_owned(), key: key.to_owned() })
}

/// Runs the command.
pub(super) async fn run(
    target: &KubeTarget,
    args: RecoverArgs,
    format: OutputFormat,
) -> Result<(), PluginError> {
    let cluster = target.cluster(args.cluster.as_deref()).await?;
    let name = cluster.name_any();
    let recovery = current(&cluster, args.confirm.as_deref())?;
    output::print_result(format, recovery, |recovery| {
        format!(
            "recovery {} of {name}: {:?}\n  {}.\n",
            recovery.id,
            recovery.phase,
            recovery.message.replace(". ", ".\n  ")
        )
    })?;
    if recovery.phase != RecoveryPhase::Proposed {
        return Ok(());
    }

    let given = match args.confirm {
        None if std::io::stdin().is_terminal() && std::io::stderr().is_terminal() => ask(&recovery.id).await,
        given => given,
    };
    if given.as_ref() != Some(&recovery.id) {
        let why = if given.is_some() { "that is not the ID of this recovery" } else { "it is not confirmed" };
        let next =
            format!("nothing was changed; to accept these losses, repeat with --confirm {}", recovery.id);
        return Err(PluginError::with_advice(
            ExitReason::Conflict,
            &format!("recover cluster {name}"),
            why,
            &next,
        ));
    }

    if args.quiet_period.is_none()
        && cluster.spec.recovery.as_ref().is_some_and(|it| it.quiet_seconds.is_some())
    {
        output::warning(
            "without --quiet-period, spec.recovery.quietSeconds is removed, and the automatic period applies",
        );
    }
    // A null removes the option of an earlier recovery. The key of the backups stays valid.
    let mut spec = json!({"confirm": given, "quietSeconds": args.quiet_period.map(whole_seconds)});
    if let Some(secret) = args.identity_secret {
        spec["identitySecretRef"] = json!(secret);
    }
    let clusters: Api<HoldfastCluster> = Api::namespaced(target.kube.clone(), &target.namespace);
    let patch = Patch::Merge(json!({"spec": {"recovery": spec}}));
    clusters.patch_metadata(&name, &PatchParams::default(), &patch).await.map_err(|error| {
        PluginError::of_kubernetes(
            &format!("confirm the recovery of {name}"),
            "patch holdfastclusters",
            &error,
        )
    })?;
    if cluster.spec.paused {
        output::warning("spec.paused is set, so the recovery starts only when it is unset");
    } else {
        Box::pin(await_start(target, &name, &recovery.id)).await?;
    }
    output::note(&format!("confirmed; `kubectl holdfast why {name}` shows the progress"));
    Ok(())
}

pub(super) fn whole_seconds(period: Duration) -> i32 {
    i32::try_from(period.as_millis().div_ceil(1_000)).unwrap_or(i32::MAX)
}

/// Fails if the proposal changes before the operator begins it, because the confirmation then does nothing.
async fn await_start(target: &KubeTarget, name: &str, id: &str) -> Result<(), PluginError> {
    let began = Instant::now();
    while began.elapsed() < START_TIMEOUT {
        let status = target.cluster(Some(name)).await?.status.unwrap_or_default();
        match status.recovery {
            Some(recovery) if recovery.id == id && recovery.phase != RecoveryPhase::Proposed => return Ok(()),
            Some(recovery) if recovery.id == id => tokio::time::sleep(POLL_PERIOD).await,
            Some(_) | None => {
                let why = "the proposal has changed, or the cluster has a quorum again; nothing was changed";
                let what = format!("recover cluster {name}");
                return Err(PluginError::with_advice(ExitReason::Conflict, &what, why, "repeat the command"));
            }
        }
    }
    output::warning("the operator has not begun it yet");
    Ok(())
}

/// Returns the recovery that is proposed, running, or was confirmed with this ID.
fn current<'a>(
    cluster: &'a HoldfastCluster,
    confirmed: Option<&str>,
) -> Result<&'a RecoveryStatus, PluginError> {
    let name = cluster.name_any();
    let status = cluster.status.as_ref();
    let is_current =
        |it: &&RecoveryStatus| it.phase != RecoveryPhase::Completed || Some(it.id.as_str()) == confirmed;
    if let Some(recovery) = status.and_then(|status| status.recovery.as_ref()).filter(is_current) {
        return Ok(recovery);
    }
    let (why, next) = if status.is_some_and(|status| status.leader.is_some()) {
        ("it has a leader", "the operator replaces lost members by itself".to_owned())
    } else if let Some(retired) =
        status.iter().flat_map(|status| &status.plan.blocked_by).find(|it| it.guard == Guard::Retired.name())
    {
        ("it has a successor", retired.reason.clone())
    } else {
        (
            "the operator proposes a recovery only when a majority of the voters is lost or has been down for a minute, and \
             a survivor or a HoldfastBackup exists",
            format!("see `kubectl holdfast why {name}`; to use another backup, set spec.recovery.fromBackup"),
        )
    };
    Err(PluginError::with_advice(ExitReason::Refused, &format!("recover cluster {name}"), why, &next))
}

async fn ask(id: &str) -> Option<String> {
    output::note(&format!("To stop the members and rebuild the cluster, type {id}:"));
    let line = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await;
    Some(line.ok()??.ok()?.trim().to_owned()).filter(|line| !line.is_empty())
}
