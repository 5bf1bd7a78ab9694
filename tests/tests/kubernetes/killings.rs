//! Whole lives of clusters whose operators are killed after each kind of step: another one has to finish what was begun.

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};

use crate::act::Act;
use crate::changes::claims_are;
use crate::clients::Clients;
use crate::cluster::{Cluster, voters};
use crate::entries::Backup;
use crate::killer::Killer;
use crate::kube::Kube;
use crate::machines::Machines;
use crate::patience::{PATIENCE, insist};
use crate::release::Release;

/// A step that comes once in a life may be told while no operator is there to be killed for it. So there are other lives.
const LIVES_MAX: u32 = 4;

pub(crate) async fn play(
    act: &Act,
    release: &Release,
    machines: Option<&Machines>,
    backup: &Backup,
) -> Result<()> {
    let mut killer = Killer::new(release, machines)?;
    for life in 1..=LIVES_MAX {
        let founded = killer.during(founded(&act.kube, life));
        act.scene("a cluster is founded and deleted by operators that are killed", founded).await?;
        let lived = killer.during(lived(act, life, backup));
        act.scene("a restored cluster changes and ends by operators that are killed", lived).await?;
        let killed = killer.killed_after();
        act.say(&format!("{} operators were killed so far, after {killed:?}", killed.len()));
        if killer.missing().is_empty() {
            return Ok(());
        }
    }
    bail!("no operator was killed after {:?} in {LIVES_MAX} lives", killer.missing())
}

/// What goes when the resource does.
fn storage(size: &str) -> Value {
    json!({ "size": size, "onClusterDelete": "Delete" })
}

async fn founded(kube: &Kube, life: u32) -> Result<()> {
    let spec = json!({ "replicas": 1, "storage": storage("1Gi") });
    let cluster = Cluster::create(kube, &format!("founded-{life}"), &spec).await?;
    cluster.settled().await?;
    cluster.delete().await?;
    claims_are(&cluster, 0).await
}

async fn lived(act: &Act, life: u32, backup: &Backup) -> Result<()> {
    let spec = json!({ "replicas": 3, "storage": storage("1Gi"), "bootstrap": backup.bootstrap() });
    let cluster = Cluster::create(&act.kube, &format!("restored-{life}"), &spec).await?;
    cluster.settled().await?;
    backup.is_in(&cluster).await?;

    let clients = Clients::start(&cluster, &format!("life-{life}"), None).await?;
    cluster.edit(&json!({ "log": { "level": "warn" } })).await?;
    cluster.settled().await?;
    cluster.edit(&json!({ "storage": storage("2Gi") })).await?;
    grown(&cluster, "2Gi").await?;
    cluster.settled().await?;
    cluster.scale(1).await?.text()?;
    let view = cluster.settled().await?;
    ensure!(voters(&view) == 1, "{view:?}");
    act.say(&clients.finish().await?.to_string());

    backup.is_in(&cluster).await?;
    cluster.delete().await?;
    claims_are(&cluster, 0).await
}

/// Waits until every volume, and what new ones are made of, has this size.
async fn grown(cluster: &Cluster, size: &str) -> Result<()> {
    let template = "jsonpath={.spec.volumeClaimTemplates[0].spec.resources.requests.storage}";
    let set = format!("statefulsets/{}", cluster.name);
    insist("the volumes to grow", PATIENCE, async || {
        let sizes = cluster.capacities().await?;
        ensure!(sizes.iter().all(|found| found == size), "they have {sizes:?}");
        let template = cluster.kube.kubectl(&["get", &set, "-o", template]).await?;
        ensure!(template == size, "new ones would have {template:?}");
        Ok(())
    })
    .await
}
