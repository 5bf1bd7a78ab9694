//! Two operators that each hold a Lease and both act: every cluster is still bootstrapped only once.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::EnvVar;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use crate::cluster::KubeCluster;
use crate::helm_release::HelmRelease;
use crate::images::spec;
use crate::kube::Kube;
use crate::pods;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;

/// The name of the second operator, and of its own Lease.
const SECOND_OPERATOR: &str = "rival";
/// The variable that names an operator's Lease.
const LEASE_ENV: &str = "HOLDFAST_OPERATOR_LEASE";
/// Clusters and their sizes. Several, to make a race during bootstrap likely.
const CLUSTERS: [(&str, u32); 3] = [("twin-a", 3), ("twin-b", 1), ("twin-c", 1)];

pub(crate) async fn run_steps(suite: &Suite, release: &HelmRelease) -> Result<()> {
    let bootstrapped = bootstrapped_by_two(&suite.kube, release);
    suite.step("two active operators bootstrap each cluster once", bootstrapped).await
}

async fn bootstrapped_by_two(kube: &Kube, release: &HelmRelease) -> Result<()> {
    start_second_operator(kube, release).await?;
    let lease = ["get", "leases", SECOND_OPERATOR, "-o", "jsonpath={.spec.holderIdentity}"];
    eventually("the second operator to lead as well", TIMEOUT, async || {
        let holder = kube.kubectl(&lease).await?;
        ensure!(!holder.is_empty(), "nobody holds its lease");
        Ok(())
    })
    .await?;
    let mut clusters = Vec::new();
    for (name, replicas) in CLUSTERS {
        clusters.push(KubeCluster::create(kube, name, &spec(replicas)).await?);
    }
    for cluster in &clusters {
        has_one_cluster_id(cluster).await.with_context(|| format!("look at {}", cluster.name))?;
    }
    kube.kubectl(&["delete", "deployment,role,rolebinding", SECOND_OPERATOR]).await?;
    for cluster in &clusters {
        cluster.delete().await?;
    }
    Ok(())
}

/// Checks that all members and the resource have the same cluster id, and that no member was added and removed again.
async fn has_one_cluster_id(cluster: &KubeCluster) -> Result<()> {
    let view = cluster.settled().await?;
    let reported = cluster.read().await?.status.and_then(|status| status.cluster_id);
    ensure!(
        reported.is_some() && reported == view.cluster_id,
        "{reported:?} is in the status of {:?}",
        view.cluster_id
    );
    for pod in cluster.pods().await? {
        let own = cluster.view_of(pods::name(&pod)).await?;
        ensure!(own.cluster_id == reported, "{} belongs to {:?}, not {reported:?}", own.name, own.cluster_id);
    }
    ensure!(view.removed.is_empty(), "a member was added and removed again: {view:?}");
    Ok(())
}

/// Starts a copy of the operator with its own Lease, as if the first one had lost its Lease without noticing.
async fn start_second_operator(kube: &Kube, release: &HelmRelease) -> Result<()> {
    let mut rival = release.deployment().await?;
    let labels = BTreeMap::from([("app".to_owned(), SECOND_OPERATOR.to_owned())]);
    rival.metadata = ObjectMeta { name: Some(SECOND_OPERATOR.to_owned()), ..ObjectMeta::default() };
    rival.status = None;
    let spec = &mut rival.spec;
    spec.selector = LabelSelector { match_labels: Some(labels.clone()), ..LabelSelector::default() };
    spec.template.metadata = Some(ObjectMeta { labels: Some(labels), ..ObjectMeta::default() });
    let pod = spec.template.spec.as_mut().context("its pods have a spec")?;
    let status_summary = pod.service_account_name.as_deref().context("its pods have an account")?;
    let status_summary = format!("--serviceaccount={}:{status_summary}", kube.namespace());
    let operator = pod.containers.first_mut().context("its pods have a container")?;
    let environment = operator.env.get_or_insert_default();
    environment.retain(|variable| variable.name != LEASE_ENV);
    let lease = Some(SECOND_OPERATOR.to_owned());
    environment.push(EnvVar { name: LEASE_ENV.to_owned(), value: lease, ..EnvVar::default() });
    // The service account may use only the first operator's Lease.
    let lease = ["--verb=get,update", "--resource=leases.coordination.k8s.io", "--resource-name=rival"];
    kube.kubectl(&[&["create", "role", SECOND_OPERATOR][..], &lease].concat()).await?;
    kube.kubectl(&["create", "rolebinding", SECOND_OPERATOR, "--role=rival", &status_summary]).await?;
    kube.apply(&serde_json::to_string(&rival)?).await
}
