//! Images that do not exist: nothing is lost while they are wanted, and everything heals when they are not.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::changes::wait_for_pvc_count;
use crate::cluster::{KubeCluster, Members, ids, is, voters};
use crate::kube::Kube;
use crate::retry::eventually;

/// Longer than every timer of a repair: the operator gives a pod ten minutes before it tries once more.
const STALL_TIME: Duration = Duration::from_secs(630);
const KEY: &str = "kept/whatever-happens";

/// A cluster whose repairs begin as early as they may.
pub(crate) fn spec(replicas: u32) -> Value {
    json!({
        "replicas": replicas,
        "storage": { "size": "1Gi" },
        "repair": { "graceSeconds": 60, "replacementsPerHourMax": 10 },
    })
}

/// A cluster that is asked for an image that does not exist, while others have their own troubles.
#[derive(Debug)]
pub(crate) struct StalledCluster {
    cluster: KubeCluster,
    since: Instant,
    members: Members,
    pvcs: BTreeMap<String, String>,
}

impl StalledCluster {
    /// Breaks a new cluster.
    pub(crate) async fn begin(kube: &Kube) -> Result<Self> {
        let cluster = KubeCluster::create(kube, "stalled", &spec(3)).await?;
        let members = ids(&cluster.settled().await?);
        let pvcs = cluster.pvcs().await?;
        cluster.put(KEY, "yes").await?;
        cluster.edit(&json!({ "image": { "tag": "missing" } })).await?;
        cluster.until("to report Stalled", |resource| is(resource, "Stalled")).await?;
        Ok(Self { cluster, since: Instant::now(), members, pvcs })
    }

    /// Waits until every timer has passed, looks for what is missing, and takes the edit back.
    pub(crate) async fn end(self) -> Result<()> {
        eventually("the timers to pass", STALL_TIME, async || {
            let passed = self.since.elapsed();
            ensure!(STALL_TIME <= passed, "{} s of {} s have", passed.as_secs(), STALL_TIME.as_secs());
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

/// Asks for two more voters and a broken image at once, and takes only the image back.
pub(crate) async fn broken_growth(cluster: &KubeCluster) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    cluster.edit(&json!({ "replicas": 5, "image": { "tag": "missing" } })).await?;
    cluster.until("to report Stalled", |resource| is(resource, "Stalled")).await?;
    let stalled = cluster.view().await?;
    ensure!(3 <= voters(&stalled), "a broken image cost a voter: {stalled:?}");
    revert(cluster).await?;
    let grown = cluster.settled().await?;
    let is_kept = before.iter().all(|(name, id)| ids(&grown).get(name) == Some(id));
    ensure!(voters(&grown) == 5 && is_kept, "{before:?} became {:?}", ids(&grown));
    cluster.scale(3).await?.text()?;
    cluster.settled().await?;
    wait_for_pvc_count(cluster, 3).await
}
