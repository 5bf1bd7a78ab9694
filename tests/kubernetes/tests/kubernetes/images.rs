//! Missing images: no member or data is lost while the spec names one, and the cluster recovers when the edit is reverted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::changes::wait_for_pvc_count;
use crate::cluster::{KubeCluster, Members, ids, is, voters};
use crate::kube::Kube;
use crate::retry::eventually;

/// Makes the stall outlast every repair timer: the operator waits ten minutes before it retries a pod. Otherwise it outlasts only
/// the grace period, and the planner's tests cover the rest with a simulated clock.
const ALL_TIMERS_ENV: &str = "HOLDFAST_E2E_ALL_TIMERS";
const KEY: &str = "kept/whatever-happens";

/// Returns the spec of an open cluster whose repairs begin as early as allowed.
pub(crate) fn spec(replicas: u32) -> Value {
    json!({
        "replicas": replicas,
        "storage": { "size": "1Gi" },
        "security": { "mode": "Open" },
        "repair": { "graceSeconds": 60, "replacementsPerHourMax": 10 },
    })
}

/// A cluster whose spec names a missing image, while other steps run.
#[derive(Debug)]
pub(crate) struct StalledCluster {
    cluster: KubeCluster,
    since: Instant,
    members: Members,
    pvcs: BTreeMap<String, String>,
}

impl StalledCluster {
    /// Creates a cluster, and stalls it.
    pub(crate) async fn begin(kube: &Kube) -> Result<Self> {
        let cluster = KubeCluster::create(kube, "stalled", &spec(3)).await?;
        let members = ids(&cluster.settled().await?);
        let pvcs = cluster.pvcs().await?;
        cluster.put(KEY, "yes").await?;
        cluster.edit(&json!({ "image": { "tag": "missing" } })).await?;
        cluster.until("to report Stalled", |resource| is(resource, "Stalled")).await?;
        Ok(Self { cluster, since: Instant::now(), members, pvcs })
    }

    /// Waits until the timers have passed, checks that nothing was lost, and reverts the edit.
    pub(crate) async fn end(self) -> Result<()> {
        let stall = Duration::from_secs(if std::env::var_os(ALL_TIMERS_ENV).is_some() { 630 } else { 90 });
        eventually("the timers to pass", stall, async || {
            let passed = self.since.elapsed();
            ensure!(stall <= passed, "{} s of {} s have", passed.as_secs(), stall.as_secs());
            Ok(())
        })
        .await?;
        let value = self.cluster.value(KEY).await?;
        ensure!(value.as_deref() == Some("yes"), "the value is {value:?} under a broken image");
        self.is_whole(&ids(&self.cluster.view().await?)).await?;
        revert(&self.cluster).await?;
        self.is_whole(&ids(&self.cluster.settled().await?)).await
    }

    async fn is_whole(&self, members: &Members) -> Result<()> {
        let pvcs = self.cluster.pvcs().await?;
        ensure!(*members == self.members, "{:?} became {members:?}", self.members);
        ensure!(pvcs == self.pvcs, "{:?} became {pvcs:?}", self.pvcs);
        Ok(())
    }
}

async fn revert(cluster: &KubeCluster) -> Result<()> {
    cluster.edit(&json!({ "image": { "tag": null } })).await
}

/// Requests two more voters and a missing image in one edit, then reverts only the image.
pub(crate) async fn broken_growth(cluster: &KubeCluster) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    cluster.edit(&json!({ "replicas": 5, "image": { "tag": "missing" } })).await?;
    cluster.until("to report Stalled", |resource| is(resource, "Stalled")).await?;
    let stalled = cluster.view().await?;
    ensure!(voters(&stalled) >= 3, "a broken image cost a voter: {stalled:?}");
    revert(cluster).await?;
    let grown = cluster.settled().await?;
    let is_kept = before.iter().all(|(name, id)| ids(&grown).get(name) == Some(id));
    ensure!(voters(&grown) == 5 && is_kept, "{before:?} became {:?}", ids(&grown));
    cluster.scale(3).await?.text()?;
    cluster.settled().await?;
    wait_for_pvc_count(cluster, 3).await
}
