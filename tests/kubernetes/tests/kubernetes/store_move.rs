//! Moves a running Kubernetes from etcd to Holdfast and back, with the commands of `docs/guides/etcd-migration.md`.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::cluster::KubeCluster;
use crate::helm_release::repository;
use crate::images;
use crate::kube::Kube;
use crate::nodes::NodeControl;
use crate::program::run;
use crate::retry::{TIMEOUT, eventually};

const ETCD: &str = "http://127.0.0.1:12379";
const HOLDFAST: [&str; 3] = ["http://127.0.0.1:7704", "http://127.0.0.1:7714", "http://127.0.0.1:7724"];
const NODES: [&str; 3] = ["store0", "store1", "store2"];
/// The kinds that no controller changes on a quiet cluster.
const STABLE: &str =
    "deployments,replicasets,pods,configmaps,services,serviceaccounts,clusterroles,namespaces";

/// Runs a script with the programs and the variables of the guide.
async fn shell(script: &str) -> Result<String> {
    let setup = format!(
        r#". "$1/kubernetes/local-cluster/env.sh"; PATH=$(dirname "$KUBE_STORE"):$(dirname "$KUBE_STORE_ETCD"):$PATH
        mkdir -p "$KUBE_STATE/snapshots"; cd "$KUBE_STATE/snapshots"
        ETCD={ETCD} HOLDFAST={} DATA_DIR=../store0 ETCD_DIR=../etcd-again NODE_2=127.0.0.1:7710 NODE_3=127.0.0.1:7720
        {script}"#,
        HOLDFAST[1]
    );
    run("bash", &["-euc", &setup, "guide", &repository("tests").to_string_lossy()], "").await?.text()
}

/// Runs one of the guide's code blocks.
async fn follow(block: usize) -> Result<()> {
    let guide = std::fs::read_to_string(repository("docs/guides/etcd-migration.md"))?;
    let blocks: Vec<_> = guide.split("```sh").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    ensure!(blocks.len() == 3, "the guide has {} code blocks", blocks.len());
    shell(blocks[block]).await.map(drop)
}

async fn stored(endpoint: &str) -> Result<BTreeMap<String, Value>> {
    let all = eventually("the store to serve", TIMEOUT, async || {
        shell(&format!("etcdctl --endpoints {endpoint} get '' --prefix -w json")).await
    });
    let all: Value = serde_json::from_str(&all.await?)?;
    Ok(all["kvs"]
        .as_array()
        .context("no keys")?
        .iter()
        .map(|kv| (kv["key"].to_string(), kv.clone()))
        .collect())
}

/// Stops the API server, runs `steps`, starts it on the other store, and checks that nothing was lost.
async fn moved(
    kube: &Kube,
    nodes: &NodeControl,
    (from, to): (&str, &[&str]),
    steps: impl Future<Output = Result<()>>,
) -> Result<()> {
    let objects =
        async || anyhow::Ok(kube.json::<Value>(&["get", STABLE, "-o", "json"]).await?["items"].take());
    let path = "/api/v1/namespaces/store/configmaps";
    let list: Value = kube.json(&["get", "--raw", path]).await?;
    let version: u64 = list["metadata"]["resourceVersion"].as_str().context("no version")?.parse()?;
    let watch = async |seconds: u64| {
        kube.try_kubectl(&[
            "get",
            "--raw",
            &format!("{path}?watch=1&resourceVersion={version}&timeoutSeconds={seconds}"),
        ])
        .await
    };
    let name = format!("after-{version}");
    let stopping = async {
        kube.kubectl(&["rollout", "status", "deployment/web"]).await?;
        let event = json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": name}, "involvedObject": {"namespace": "store"}});
        kube.apply(&event.to_string()).await?;
        let before = objects().await?;
        nodes.store("kill", "kube-apiserver").await.map(|()| before)
    };
    let (_, before) = tokio::try_join!(watch(200), stopping)?;

    let old = stored(from).await?;
    steps.await?;
    let mut new = stored(to[to.len() - 1]).await?;
    ensure!(
        new.len() > 200 && new.values().any(|kv| kv["lease"].is_number()),
        "no key with a lease has moved"
    );
    for (key, kv) in old {
        // Leases keep expiring while the API server is down.
        ensure!(new.remove(&key).map_or(kv["lease"].is_number(), |moved| moved == kv), "{kv} differs");
    }
    ensure!(new.is_empty(), "new keys: {new:?}");
    nodes.start_api_server(&to.join(",")).await?;
    let after = objects().await?;
    let differs =
        (0..).map(|at| (&before[at], &after[at])).find(|(before, after)| before != after || before.is_null());
    ensure!(before == after, "an object changed: {differs:?}");

    let created =
        kube.kubectl(&["create", "configmap", &name, "-o", "jsonpath={.metadata.resourceVersion}"]).await?;
    ensure!(version < created.parse()?, "version {created} follows {version}");
    let resumed = watch(3).await?.text()?;
    ensure!(
        resumed.contains(&name) || resumed.contains(r#""code":410"#),
        "the resumed watch got {resumed:?}"
    );
    Ok(())
}

pub(crate) async fn to_holdfast(kube: &Kube, nodes: &NodeControl) -> Result<()> {
    let steps = async {
        follow(0).await?;
        nodes.store("kill", "etcd").await?;
        for node in NODES {
            nodes.store("start", node).await?;
        }
        follow(1).await
    };
    moved(kube, nodes, (ETCD, &HOLDFAST), steps).await
}

pub(crate) async fn to_etcd(kube: &Kube, nodes: &NodeControl) -> Result<()> {
    let steps = async {
        follow(2).await?;
        for node in NODES {
            nodes.store("kill", node).await?;
        }
        nodes.store("etcd", "etcd-again").await
    };
    moved(kube, nodes, (HOLDFAST[0], &[ETCD]), steps).await
}

/// The operator, which must be installed, restores the first snapshot into a namespace of its own.
pub(crate) async fn from_backup(kube: &Kube) -> Result<()> {
    let path = shell("chmod a+r from-etcd.db; pwd").await?;
    let size = json!({"storage": "1Gi"});
    for (kind, mut spec) in [
        ("PersistentVolume", json!({"capacity": size, "hostPath": {"path": path.trim()}})),
        ("PersistentVolumeClaim", json!({"resources": {"requests": size}, "volumeName": "snapshots"})),
    ] {
        spec["accessModes"] = json!(["ReadWriteOnce"]);
        spec["storageClassName"] = json!("");
        kube.apply(
            &json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "snapshots"}, "spec": spec})
                .to_string(),
        )
        .await?;
    }
    let cluster = KubeCluster::named(kube, "copy");
    let mut spec = images::spec(1);
    spec["bootstrap"] =
        json!({"fromBackup": {"claimName": "snapshots", "file": "from-etcd.db", "quietSeconds": 0}});
    spec["etcd"] = json!({"enabled": true, "namespace": "kubernetes"});
    kube.make("HoldfastCluster", &cluster.name, &spec).await?;
    cluster.settled().await?;
    let address = kube.kubectl(&["get", "service/copy", "-o", "jsonpath={.spec.clusterIP}"]).await?;
    ensure!(stored(&format!("{address}:2379")).await?.len() > 200);
    cluster.delete().await
}
