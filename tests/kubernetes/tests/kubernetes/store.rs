//! Kubernetes itself moves from etcd to three nodes of Holdfast, runs on them, and moves back.

use anyhow::{Context, Result, ensure};
use holdfast_zookeeper_wire::{Client, ConnectRequest, Request, flags};
use serde_json::{Value, json};

use crate::cluster::KubeCluster;
use crate::helm_release::{HelmRelease, chart, repository, values_within};
use crate::kube::Kube;
use crate::nodes::NodeControl;
use crate::program::run;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;
use crate::{images, store_move};

const ENDPOINTS: &str = "127.0.0.1:7700,127.0.0.1:7710,127.0.0.1:7720";
const DEPLOYMENT: &str = "deployment/web";
const KEY: &str = "/registry/deployments/store/web";
const RELEASES: [&str; 3] = ["first-release", "second-release", "third-release"];

/// The store suite.
pub(crate) async fn run_steps(suite: &Suite, nodes: Option<&NodeControl>) -> Result<()> {
    let kube = &suite.kube;
    let nodes = nodes.context("only the local Kubernetes can run on Holdfast")?;
    let created = async {
        let labels = json!({"app": "web"});
        let restricted = json!({
            "runAsUser": 65532,
            "runAsNonRoot": true,
            "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]},
            "seccompProfile": {"type": "RuntimeDefault"},
        });
        let spec =
            json!({"containers": [{"name": "web", "image": "local/pause:1", "securityContext": restricted}]});
        let template =
            json!({"metadata": {"labels": labels, "annotations": {"release": RELEASES[0]}}, "spec": spec});
        let spec = json!({"replicas": 6, "selector": {"matchLabels": labels}, "template": template});
        let object =
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec});
        kube.apply(&object.to_string()).await?;
        rolled_out(kube, RELEASES[0]).await
    };
    suite.stage("a Deployment starts on etcd", created).await?;
    suite.stage("Kubernetes moves to Holdfast", Box::pin(store_move::to_holdfast(kube, nodes))).await?;
    holdfast(&["config", "retention", "--etcd-compact", "keep"]).await?;
    for release in &RELEASES[1..] {
        let rolled = async {
            let leader = leader().await?;
            let template = json!({"metadata": {"annotations": {"release": release}}});
            kube.patch(DEPLOYMENT, &json!({"spec": {"template": template}})).await?;
            nodes.store("kill", &leader).await?;
            rolled_out(kube, release).await?;
            ensure!(self::leader().await? != leader, "{leader} still leads");
            nodes.store("start", &leader).await
        };
        suite.stage("it rolls out while Holdfast's leader is killed", rolled).await?;
    }
    suite.step("its events expire with their leases", events_expire(kube)).await?;
    suite
        .step("config history shows its past, though the API server has compacted it", history(kube))
        .await?;
    suite.stage("Kubernetes moves back to etcd", Box::pin(store_move::to_etcd(kube, nodes))).await?;
    let rolled = async {
        kube.patch(
            DEPLOYMENT,
            &json!({"spec": {"template": {"metadata": {"annotations": {"release": "last"}}}}}),
        )
        .await?;
        rolled_out(kube, "last").await?;
        events_expire(kube).await
    };
    suite.step("there too it rolls out, and its events expire", rolled).await?;
    suite
        .step(
            "a HoldfastCluster serves the clients of etcd and ZooKeeper on its Service",
            Box::pin(spec_etcd(kube)),
        )
        .await?;
    suite.step("a HoldfastCluster starts from etcd's snapshot", Box::pin(store_move::from_backup(kube))).await
}

async fn events_expire(kube: &Kube) -> Result<()> {
    eventually("events to expire", TIMEOUT, async || {
        let events = kube.kubectl(&["get", "events", "-o", "name"]).await?;
        ensure!(events.is_empty(), "{events}");
        Ok(())
    })
    .await
}

async fn spec_etcd(kube: &Kube) -> Result<()> {
    crate::install_crds(kube).await?;
    HelmRelease::install(kube, &crate::release_within(kube), &chart(), &values_within(kube.namespace()))
        .await?;
    let cluster = KubeCluster::named(kube, "inner");
    kube.make("HoldfastCluster", &cluster.name, &images::spec(3)).await?;
    cluster.settled().await?;
    kube.patch(
        "holdfastcluster/inner",
        &json!({"spec": {"etcd": {"enabled": true}, "zookeeper": {"enabled": true}}}),
    )
    .await?;
    cluster.settled().await?;
    let address = kube.kubectl(&["get", "service/inner", "-o", "jsonpath={.spec.clusterIP}"]).await?;
    let etcd = run(&repository(".ci/tools/get-old-etcd").to_string_lossy(), &[], "").await?.text()?;
    let program = format!("{}ctl", etcd.trim());
    let endpoint = format!("--endpoints={address}:2379");
    let etcdctl = async |args: &[&str]| run(&program, &[args, &[&endpoint]].concat(), "").await?.text();
    eventually("the Service to route", TIMEOUT, async || etcdctl(&["put", "/a", "1"]).await).await?;
    ensure!(etcdctl(&["get", "/a"]).await?.trim() == "/a\n1");
    let members = etcdctl(&["member", "list"]).await?;
    ensure!(members.matches(":2379,").count() == 3 && members.contains("http://inner-0."), "{members}");
    let mut zookeeper = Client::connect(format!("{address}:2181"), ConnectRequest::new(10_000)).await?;
    ensure!(zookeeper.run(Request::create("/a-", "", flags::SEQUENTIAL)).await?.path == "/a-0000000000");
    cluster.delete().await
}

async fn holdfast(args: &[&str]) -> Result<String> {
    run(&std::env::var("KUBE_STORE")?, &[args, &["--endpoint", ENDPOINTS]].concat(), "").await?.text()
}

/// Returns the name of the leader.
async fn leader() -> Result<String> {
    let status: Value = serde_json::from_str(&holdfast(&["cluster", "status", "-o", "json"]).await?)?;
    let leader =
        status["members"].as_array().into_iter().flatten().find(|member| member["id"] == status["leader"]);
    Ok(leader
        .and_then(|member| member["name"].as_str())
        .with_context(|| format!("no leader in {status}"))?
        .to_owned())
}

/// Waits until a paged list shows six ready pods, all of this release.
async fn rolled_out(kube: &Kube, release: &str) -> Result<()> {
    let columns = "jsonpath={range .items[*]}{.metadata.annotations.release} {.status.containerStatuses[0].ready},{end}";
    eventually("the rollout", TIMEOUT, async || {
        let pods = kube.kubectl(&["get", "pods", "--chunk-size=2", "-o", columns]).await?;
        ensure!(pods == format!("{release} true,").repeat(6), "{pods}");
        Ok(())
    })
    .await
}

async fn history(kube: &Kube) -> Result<()> {
    let history: Value =
        serde_json::from_str(&holdfast(&["config", "history", KEY, "--limit", "1000", "-o", "json"]).await?)?;
    let revisions = history["versions"]
        .as_array()
        .context("versions")?
        .iter()
        .map(|version| version["mod_revision"].to_string());
    let revisions: Vec<String> = revisions.rev().collect();
    let mut seen = Vec::new();
    for revision in &revisions {
        // The value is protobuf. It keeps the first release in the annotation of `kubectl apply`.
        let value = holdfast(&["config", "get", KEY, "--at", revision]).await?;
        seen.extend(RELEASES.into_iter().rfind(|release| value.contains(release)));
    }
    seen.dedup();
    ensure!(seen == RELEASES, "{seen:?} in {history}");
    let list = "/apis/apps/v1/namespaces/store/deployments?resourceVersionMatch=Exact&resourceVersion=";
    eventually("the compaction", TIMEOUT, async || {
        let error =
            kube.try_kubectl(&["get", "--raw", &format!("{list}{}", revisions[0])]).await?.failure()?;
        ensure!(error.contains("too old"), "{error}");
        holdfast(&["config", "get", KEY, "--at", &revisions[0]]).await.map(drop)
    })
    .await
}
