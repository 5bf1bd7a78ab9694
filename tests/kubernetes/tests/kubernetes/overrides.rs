//! Pod overrides, labels and observers on a running cluster of three voters.

use anyhow::{Context, Result, ensure};
use holdfast_api::cluster::{ClusterView, MemberRole};
use holdfast_crds::names;
use serde_json::{Value, json};

use crate::cluster::{KubeCluster, ids, is_blocked_by};
use crate::examples::{self, follow};
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;

pub(crate) async fn run_steps(suite: &Suite, cluster: &KubeCluster) -> Result<()> {
    suite.step("overrides and labels reach members and Jobs", overrides(cluster)).await?;
    suite
        .step("observers serve reads, stay out of the budget, and make room for voters", observers(cluster))
        .await
}

/// Returns the cluster's objects that match a further label selector.
async fn objects(cluster: &KubeCluster, selector: &str) -> Result<Vec<String>> {
    let kinds = "statefulsets,pods,persistentvolumeclaims,services,secrets,poddisruptionbudgets";
    let selector = format!("--selector={}={}{selector}", names::LABEL_CLUSTER, cluster.name);
    Ok(cluster
        .kube
        .kubectl(&["get", kinds, &selector, "-o", "name"])
        .await?
        .lines()
        .map(str::to_owned)
        .collect())
}

async fn overrides(cluster: &KubeCluster) -> Result<()> {
    let before = (ids(&cluster.settled().await?), cluster.runs().await?);
    cluster.edit(&json!({ "podTemplate": { "spec": { "serviceAcountName": "a" } } })).await?;
    cluster.until("to report the unknown field", |resource| is_blocked_by(resource, "InvalidSpec")).await?;
    ensure!(cluster.runs().await? == before.1, "an invalid override restarted a pod");
    // One rolling update applies this and the example. The members then get IPv4 traffic on IPv6 sockets.
    let service = json!({ "ipFamilyPolicy": "PreferDualStack" });
    cluster.edit(&json!({ "paused": true, "podTemplate": null, "service": service })).await?;
    follow(&cluster.kube, examples::OVERRIDES).await?;
    cluster.edit(&json!({ "paused": false })).await?;
    ensure!(ids(&cluster.settled().await?) == before.0, "a member was replaced");
    let unlabelled = objects(cluster, ",team!=storage").await?;
    ensure!(unlabelled.is_empty() && objects(cluster, "").await?.len() > 10, "{unlabelled:?} lack the label");
    for pod in cluster.pods().await?.into_iter().chain([cluster.backup_pod("overridden").await?]) {
        let pod = json!(pod);
        let spec = &pod["spec"];
        let container = &pod["spec"]["containers"][0];
        let has =
            |list: &Value, name: &str| list.as_array().into_iter().flatten().any(|item| item["name"] == name);
        let is_overridden = spec["serviceAccountName"] == "holdfast"
            && spec["securityContext"]["supplementalGroups"] == json!([2000])
            && has(&container["env"], "HOLDFAST_STREAMS_MAX")
            && has(&container["volumeMounts"], "scratch")
            && pod["metadata"]["labels"]["team"] == "storage";
        ensure!(is_overridden, "{pod}");
    }
    Ok(())
}

fn roles(view: &ClusterView) -> String {
    let mut members: Vec<_> = view.members.iter().collect();
    members.sort_by_key(|member| &member.name);
    members.iter().map(|member| if member.role == MemberRole::Observer { 'o' } else { 'v' }).collect()
}

async fn observers(cluster: &KubeCluster) -> Result<()> {
    let kube = &cluster.kube;
    follow(kube, examples::OBSERVERS).await?;
    let view = cluster.settled().await?;
    ensure!(roles(&view) == "vvvoo", "{view:?}");
    cluster.put("read/on-observer", "yes").await?;
    let observer = cluster.pod(&names::pod(&cluster.name, 4)).await?;
    let value = cluster.holdfast_in(&observer, &["config", "get", "read/on-observer"]).await?.text()?;
    ensure!(value.trim() == "yes", "the observer read {value:?}");
    // Both observers and one voter may be evicted at once, but no second voter.
    let voter = cluster.pod(&names::pod(&cluster.name, 2)).await?;
    for slot in [3, 4] {
        kube.evict(&names::pod(&cluster.name, slot)).await?.text()?;
    }
    eventually("the eviction of a voter", TIMEOUT, async || {
        kube.evict(&names::pod(&cluster.name, 2)).await?.text()
    })
    .await?;
    let refused = kube.evict(&names::pod(&cluster.name, 1)).await?.failure();
    ensure!(refused.context("evict a second voter")?.contains("disruption budget"));
    cluster.replaced(&voter).await?;
    cluster.replaced(&observer).await?;
    for (spec, expected) in [
        (json!({ "replicas": 5, "observers": 0 }), "vvvvv"),
        (json!({ "replicas": 3, "observers": 1 }), "vvvo"),
        (json!({ "observers": 0 }), "vvv"),
    ] {
        cluster.edit(&spec).await?;
        let view = cluster.settled().await?;
        let pvcs = cluster.pvcs().await?.len();
        ensure!(roles(&view) == expected && pvcs == expected.len(), "{pvcs} PVCs after {spec}: {view:?}");
    }
    Ok(())
}
