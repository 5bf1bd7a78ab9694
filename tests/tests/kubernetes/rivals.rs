//! Two operators that both believe they are the only one: what happens, happens once.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::EnvVar;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use crate::act::Act;
use crate::cluster::Cluster;
use crate::images::spec;
use crate::kube::Kube;
use crate::patience::{PATIENCE, insist};
use crate::pods;
use crate::release::Release;

/// The name of the second operator, and of the lease that only it knows.
const RIVAL: &str = "rival";
/// What tells an operator which lease makes it the only one.
const LEASE_ENV: &str = "HOLDFAST_OPERATOR_LEASE";
/// Clusters and their sizes. Several, because the two have to meet in the moment of founding.
const TWINS: [(&str, u32); 3] = [("twin-a", 3), ("twin-b", 1), ("twin-c", 1)];

pub(crate) async fn play(act: &Act, release: &Release) -> Result<()> {
    let founded = founded_by_two(&act.kube, release);
    act.step("two operators that both lead found one cluster where one is wanted", founded).await
}

async fn founded_by_two(kube: &Kube, release: &Release) -> Result<()> {
    start_rival(kube, release).await?;
    let lease = ["get", "leases", RIVAL, "-o", "jsonpath={.spec.holderIdentity}"];
    insist("the second operator to lead as well", PATIENCE, async || {
        let holder = kube.kubectl(&lease).await?;
        ensure!(!holder.is_empty(), "nobody holds its lease");
        Ok(())
    })
    .await?;
    let mut twins = Vec::new();
    for (name, replicas) in TWINS {
        twins.push(Cluster::create(kube, name, &spec(replicas)).await?);
    }
    for twin in &twins {
        one_lineage(twin).await.with_context(|| format!("look at {}", twin.name))?;
    }
    kube.kubectl(&["delete", "deployment,role,rolebinding", RIVAL]).await?;
    for twin in &twins {
        twin.delete().await?;
    }
    Ok(())
}

/// All nodes and the resource name the same cluster, and nobody was a member who is none.
async fn one_lineage(cluster: &Cluster) -> Result<()> {
    let view = cluster.settled().await?;
    let told = cluster.read().await?.status.and_then(|status| status.cluster_id);
    ensure!(told.is_some() && told == view.cluster_id, "{told:?} is told of {:?}", view.cluster_id);
    for pod in cluster.pods().await? {
        let own = cluster.view_of(pods::name(&pod)).await?;
        ensure!(own.cluster_id == told, "{} belongs to {:?}, not {told:?}", own.name, own.cluster_id);
    }
    ensure!(view.removed.is_empty(), "a member was added and removed again: {view:?}");
    Ok(())
}

/// Starts a copy of the operator that has a lease of its own, as if the other's had been lost without anybody noticing.
async fn start_rival(kube: &Kube, release: &Release) -> Result<()> {
    let mut rival = release.deployment().await?;
    let labels = BTreeMap::from([("app".to_owned(), RIVAL.to_owned())]);
    rival.metadata = ObjectMeta { name: Some(RIVAL.to_owned()), ..ObjectMeta::default() };
    rival.status = None;
    let spec = &mut rival.spec;
    spec.selector = LabelSelector { match_labels: Some(labels.clone()), ..LabelSelector::default() };
    spec.template.metadata = Some(ObjectMeta { labels: Some(labels), ..ObjectMeta::default() });
    let pod = spec.template.spec.as_mut().context("its pods have a spec")?;
    let account = pod.service_account_name.as_deref().context("its pods have an account")?;
    let account = format!("--serviceaccount={}:{account}", kube.namespace());
    let operator = pod.containers.first_mut().context("its pods have a container")?;
    let environment = operator.env.get_or_insert_default();
    environment.retain(|variable| variable.name != LEASE_ENV);
    let lease = Some(RIVAL.to_owned());
    environment.push(EnvVar { name: LEASE_ENV.to_owned(), value: lease, ..EnvVar::default() });
    // The account may take no lease but that of the first one.
    let lease = ["--verb=get,update", "--resource=leases.coordination.k8s.io", "--resource-name=rival"];
    kube.kubectl(&[&["create", "role", RIVAL][..], &lease].concat()).await?;
    kube.kubectl(&["create", "rolebinding", RIVAL, "--role=rival", &account]).await?;
    kube.apply(&serde_json::to_string(&rival)?).await
}
