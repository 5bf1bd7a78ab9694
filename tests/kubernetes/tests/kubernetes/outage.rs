//! A lock is kept while the Kubernetes API is down, even if the leader crashes meanwhile.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::jiff::Timestamp;

use crate::applications::{Application, TOKEN_LIFE_SECONDS, TTL_SECONDS};
use crate::cluster::{KubeCluster, leader};
use crate::nodes::NodeControl;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;
use crate::tour::follow_readme;

/// The time by which the members let a token outlive its expiry, for clock skew.
const SKEW_SECONDS: u64 = 60;
/// The time from the crash to the end of the outage. A session that is not renewed expires in it.
const AFTER_CRASH: Duration = Duration::from_secs(2 * TTL_SECONDS + 5);

/// The outage suite: the leader crashes after the holder's token has expired.
pub(crate) async fn run_steps(suite: &Suite, nodes: Option<&NodeControl>) -> Result<()> {
    let nodes = nodes.context("only the local Kubernetes can be stopped")?;
    let cluster = follow_readme(suite).await?;
    let before_crash = Duration::from_secs(TOKEN_LIFE_SECONDS + SKEW_SECONDS + TTL_SECONDS);
    let kept = lock_is_kept(&cluster, nodes, before_crash);
    suite.step("a lock outlasts its holder's token while the API server is stopped", kept).await?;
    cluster.delete().await
}

/// Stops the API server, kills the leader's process after `before_crash`, and checks that a holder keeps its lock.
pub(crate) async fn lock_is_kept(
    cluster: &KubeCluster,
    nodes: &NodeControl,
    before_crash: Duration,
) -> Result<()> {
    let leader = leader(&cluster.settled().await?).to_owned();
    let holder = Box::pin(Application::start(&cluster.kube, cluster, "outage", true)).await?;
    let processes = nodes.pod_processes(cluster.kube.namespace(), &leader).await?;
    ensure!(!processes.is_empty(), "{leader} has no process");
    let crash = async {
        tokio::time::sleep(before_crash).await;
        processes.kill();
        anyhow::Ok(Timestamp::now())
    };
    let ((), crashed) = tokio::try_join!(nodes.freeze(before_crash + AFTER_CRASH), crash)?;
    // The pod's token is still the expired one.
    holder.still_holds().await?;
    let restarted = eventually("the pod's status to show the restart", TIMEOUT, async || {
        let statuses = cluster.pod(&leader).await?.status.and_then(|status| status.container_statuses);
        let running = statuses.into_iter().flatten().find_map(|status| status.state?.running?.started_at);
        running.map(|at| at.0).filter(|at| crashed.as_second() <= at.as_second()).context("it shows none")
    });
    let restarted = restarted.await?;
    ensure!(
        restarted < crashed + AFTER_CRASH,
        "{leader} was killed at {crashed}, and restarted only at {restarted}"
    );
    cluster.settled().await?;
    holder.still_holds().await?;
    holder.stop().await
}
