//! What goes away: the API server for a while, the network between two machines, a machine that comes back with its disk, one that
//! comes back without what was on it, too many of them at once, and one for ever.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_crds::HoldfastCluster;
use serde_json::json;

use crate::act::Act;
use crate::changes::claims_are;
use crate::claims::replaced;
use crate::clients::Clients;
use crate::cluster::{Cluster, ids, is, leader};
use crate::machines::Machines;
use crate::patience::{PATIENCE, insist};
use crate::pods;
use crate::program::run;
use crate::release::Release;

/// Longer than the operator acts without the API server: it has to begin anew.
const SILENCE: Duration = Duration::from_secs(20);
/// Bound on the time until it has: it asks again every few seconds.
const AT_WORK_LIMIT: Duration = Duration::from_secs(30);
/// Bound on the time for which the member of a silent Kubernetes node stays in the Service.
const IN_SERVICE_MAX: Duration = Duration::from_secs(10);

/// Machines that may be lost, and one that must not: the operator and the clients are on it.
struct Stage<'a> {
    cluster: &'a Cluster,
    machines: &'a Machines,
    /// Each has one member: the machine, and the member's name.
    expendable: Vec<(String, String)>,
    home: String,
}

pub(crate) async fn play(act: &Act, cluster: &Cluster, release: &Release, machines: &Machines) -> Result<()> {
    let unanswered = unanswered(act, cluster, release, machines);
    act.step("the API server is silent, which only the operator notices, and it goes on", unanswered).await?;
    let stage = Stage::choose(cluster, release, machines).await?;
    act.step("two machines do not reach each other, and nobody is taken for lost", parted(act, &stage))
        .await?;
    let powerless = powerless(act, &stage);
    act.step("the leader's machine loses power, and its member goes on with its data", powerless).await?;
    act.step("a machine loses its disks, and its member is replaced under a new id", wiped(act, &stage))
        .await?;
    act.step("a majority loses power, and nothing is done but to say so", outnumbered(&stage)).await?;
    act.step("a Node is deleted, and the member with a local volume on it is replaced", deleted(&stage)).await
}

impl<'a> Stage<'a> {
    async fn choose(cluster: &'a Cluster, release: &Release, machines: &'a Machines) -> Result<Self> {
        let homes = release.machines().await?;
        let home = homes.first().context("the operator runs somewhere")?.clone();
        let mut members: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for pod in cluster.pods().await? {
            members.entry(pods::machine(&pod).to_owned()).or_default().push(pods::name(&pod).to_owned());
        }
        let alone = members.iter().filter(|(machine, on_it)| on_it.len() == 1 && !homes.contains(machine));
        let expendable: Vec<_> = alone.map(|(machine, on_it)| (machine.clone(), on_it.concat())).collect();
        ensure!(expendable.len() == 2, "two machines but {home} need one member each: {members:?}");
        Ok(Self { cluster, machines, expendable, home })
    }

    /// Makes a member the leader.
    async fn lead(&self, member: &str) -> Result<()> {
        let Self { cluster, .. } = self;
        insist(&format!("{member} to lead"), PATIENCE, async || {
            if leader(&cluster.view().await?) != member {
                let namespace = cluster.kube.namespace();
                let args = ["holdfast", "transfer-leader", &cluster.name, "--to", member, "-n", namespace];
                run("kubectl", &args, "").await?.text()?;
            }
            Ok(())
        })
        .await
    }

    /// Measures how long the member of the first expendable machine stays in the Service after `loss`. Then starts the
    /// machine, and waits until the Service has all members again.
    async fn silence(&self, act: &Act, role: &str, loss: impl Future<Output = Result<()>>) -> Result<()> {
        let (Self { cluster, .. }, lost) = (self, &self.expendable[..1]);
        let (began, member) = (Instant::now(), &lost[0].1);
        let left = insist("the member to leave the Service", PATIENCE, async || {
            let serving = cluster.in_service().await?;
            ensure!(serving.len() == 2 && !serving.contains(member), "{serving:?} are in it");
            Ok(began.elapsed())
        });
        let (loss, left) = tokio::join!(loss, left);
        self.noticed_and_started(lost, is_short_of_a_voter).await?;
        loss?;
        act.bound(&format!("a silent {role} stayed in the Service"), left?, IN_SERVICE_MAX);
        cluster.settled().await?;
        insist("the member to return to the Service", PATIENCE, async || {
            let serving = cluster.in_service().await?;
            ensure!(serving.len() == 3, "{serving:?} are in it");
            Ok(())
        })
        .await
    }

    /// Waits until somebody noticed the loss. The machines are started in any case, for the sake of the others.
    async fn noticed_and_started(&self, lost: &[(String, String)], is_noticed: Notice) -> Result<()> {
        let seen = self.cluster.until("to notice who is away", is_noticed).await;
        for (machine, _) in lost {
            self.machines.start(machine).await?;
        }
        seen
    }
}

type Notice = fn(&HoldfastCluster) -> bool;

fn is_short_of_a_voter(resource: &HoldfastCluster) -> bool {
    let quorum = resource.status.as_ref().and_then(|status| status.quorum.as_ref());
    quorum.is_some_and(|quorum| quorum.healthy_voters < quorum.voters)
}

async fn unanswered(act: &Act, cluster: &Cluster, release: &Release, machines: &Machines) -> Result<()> {
    cluster.settled().await?;
    let runs = async || anyhow::Ok((cluster.runs().await?, pods::runs(&release.operators("").await?)));
    let before = runs().await?;
    let clients = Clients::start(cluster, "unanswered", None).await?;
    machines.freeze(SILENCE).await?;
    cluster.scale(5).await?.text()?;
    insist("the operator to be at work", AT_WORK_LIMIT, async || {
        let resource = cluster.read().await?;
        let seen = resource.status.and_then(|status| status.observed_generation);
        ensure!(seen == resource.metadata.generation, "it has seen generation {seen:?}");
        Ok(())
    })
    .await?;
    cluster.settled().await?;
    clients.finish().await?.voluntary(act, "silent API server");
    cluster.scale(3).await?.text()?;
    cluster.settled().await?;
    claims_are(cluster, 3).await?;
    let after = runs().await?;
    ensure!(after == before, "{before:?} became {after:?}");
    Ok(())
}

async fn parted(act: &Act, stage: &Stage<'_>) -> Result<()> {
    let Stage { cluster, machines, .. } = stage;
    let (runs, claims) = (cluster.runs().await?, cluster.claims().await?);
    let clients = Clients::start(cluster, "parted", Some(&stage.home)).await?;
    let view = cluster.settled().await?;
    let leading = cluster.pod(leader(&view)).await?;
    let one = pods::machine(&leading);
    let other = stage.expendable.iter().find(|(machine, _)| machine != one);
    let (other, _) = other.context("there is another machine")?;
    machines.cut(one, other).await?;
    let went_on = async {
        cluster.until("to notice who is not heard", is_short_of_a_voter).await?;
        insist("a write meanwhile", PATIENCE, async || cluster.put("written/apart", "yes").await).await
    };
    let went_on = went_on.await;
    // In any case, for the sake of the others.
    machines.heal(one, other).await?;
    went_on?;
    let healed = cluster.settled().await?;
    act.say(&clients.finish().await?.to_string());
    ensure!(ids(&healed) == ids(&view), "{:?} became {:?}", ids(&view), ids(&healed));
    let now = cluster.runs().await?;
    ensure!(now == runs, "{runs:?} became {now:?}");
    ensure!(cluster.claims().await? == claims, "a claim was replaced though nothing was lost");
    Ok(())
}

async fn powerless(act: &Act, stage: &Stage<'_>) -> Result<()> {
    let Stage { cluster, machines, .. } = stage;
    let (before, claims) = (ids(&cluster.settled().await?), cluster.claims().await?);
    let (machine, member) = &stage.expendable[0];
    stage.lead(member).await?;
    let clients = Clients::start_for_silence(cluster, "power", &stage.home).await?;
    stage.silence(act, "leader", machines.kill(machine)).await?;
    let after = ids(&cluster.settled().await?);
    act.say(&clients.finish().await?.to_string());
    ensure!(after == before, "{before:?} became {after:?}");
    ensure!(cluster.claims().await? == claims, "a claim was replaced though no data was lost");
    Ok(())
}

async fn wiped(act: &Act, stage: &Stage<'_>) -> Result<()> {
    let Stage { cluster, machines, .. } = stage;
    let (before, claims) = (ids(&cluster.settled().await?), cluster.claims().await?);
    let (machine, member) = &stage.expendable[0];
    stage.lead(&stage.expendable[1].1).await?;
    let clients = Clients::start_for_silence(cluster, "wiped", &stage.home).await?;
    stage.silence(act, "follower", machines.wipe(machine)).await?;
    let view = cluster.settled().await?;
    act.say(&clients.finish().await?.to_string());
    let old = before.get(member).with_context(|| format!("{member} was a member"))?;
    let mut after = ids(&view);
    let new = after.insert(member.clone(), *old);
    ensure!(new != Some(*old) && view.removed.contains(old), "{member} was {old} in {before:?}: {view:?}");
    // The others are who they were, and the volume is the same though it was emptied.
    ensure!(after == before, "{before:?} became {after:?}");
    ensure!(cluster.claims().await? == claims, "a claim was replaced though its volume was there");
    Ok(())
}

async fn outnumbered(stage: &Stage<'_>) -> Result<()> {
    let Stage { cluster, machines, expendable, .. } = stage;
    let (before, claims) = (ids(&cluster.settled().await?), cluster.claims().await?);
    for (machine, _) in expendable {
        machines.kill(machine).await?;
    }
    stage.noticed_and_started(expendable, |resource| !is(resource, "Available")).await?;
    let after = ids(&cluster.settled().await?);
    ensure!(after == before, "{before:?} became {after:?}");
    ensure!(cluster.claims().await? == claims, "a claim was replaced for want of a majority");
    Ok(())
}

/// Leaves two members on one machine.
async fn deleted(stage: &Stage<'_>) -> Result<()> {
    let Stage { cluster, machines, expendable, .. } = stage;
    let (machine, member) = &expendable[1];
    cluster.edit(&json!({ "repair": { "graceSeconds": 60 } })).await?;
    let before = ids(&cluster.settled().await?);
    machines.kill(machine).await?;
    let replaced = async {
        cluster.kube.delete(&format!("nodes/{machine}")).await?;
        replaced(cluster, member, &before).await
    };
    let replaced = replaced.await;
    // In any case, for the sake of the others.
    machines.start(machine).await?;
    replaced
}
