//! The PVCs that a release has left come up under this operator and this image alone, with their data and a held lock.
//!
//! `tests/kubernetes/record.py` has recorded them, and `.ci/run-e2e` packs their contents into an image.

use anyhow::{Context, Result, ensure};
use holdfast_crds::{HoldfastCluster, names};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cluster::{KubeCluster, fencing_token, ids};
use crate::helm_release::{HelmRelease, TAG, repository};
use crate::kube::{Kube, manifest};
use crate::retry::TIMEOUT;

/// The folders in `tests/fixtures` that have volumes.
pub(crate) const RELEASES: [&str; 2] = ["295b785a", "4d293e7d"];
/// The lowest level at which a cluster runs.
const FLOOR: i64 = 6;

#[derive(Deserialize)]
struct RecordedVolumes {
    /// The metadata of each PVC.
    claims: Vec<Value>,
    /// The token of the held lock `job`.
    fencing_token: u64,
}

fn recorded<T: DeserializeOwned>(release: &str, file: &str) -> Result<T> {
    let path = repository("tests/fixtures").join(release).join(file);
    let bytes = std::fs::read(&path).with_context(|| format!("read {}", path.display()))?;
    Ok(serde_json::from_slice(&bytes)?)
}

/// Puts back the resource and the PVCs as they are once `spec.image` is set and all pods are deleted, and starts the operator.
pub(crate) async fn come_up(kube: &Kube, operator: &HelmRelease, release: &str) -> Result<()> {
    let resources: Vec<Value> = recorded(release, "resources.json")?;
    let volumes: RecordedVolumes = recorded(release, "volumes.json")?;
    let stored = resources.first().context("the cluster is the first resource")?;
    let before: HoldfastCluster = serde_json::from_value(stored.clone())?;
    let name = before.metadata.name.context("a name")?;
    let before = before.status.context("a status")?;

    operator.stop().await?;
    let cluster = KubeCluster::create(kube, &name, &stored["spec"]).await?;
    let status = json!({ "status": stored["status"] }).to_string();
    kube.kubectl(&["patch", &cluster.object(), "--subresource=status", "--type=merge", "--patch", &status])
        .await?;
    cluster.edit(&json!({ "image": { "tag": TAG } })).await?;
    let uid = cluster.read().await?.metadata.uid;
    for mut metadata in volumes.claims {
        metadata["annotations"][names::ANNOTATION_CLUSTER_UID] = json!(uid);
        fill(kube, release, metadata).await?;
    }
    let pvcs = cluster.pvcs().await?;
    operator.start().await?;

    let view = cluster.settled().await?;
    ensure!(view.cluster_id == before.cluster_id, "{:?} became {:?}", before.cluster_id, view.cluster_id);
    let members = Vec::from_iter(ids(&view).into_iter().map(|(name, id)| (name, Some(id.to_string()))));
    let stored_members = Vec::from_iter(before.members.into_iter().map(|it| (it.name, it.node_id)));
    ensure!(members == stored_members, "{stored_members:?} became {members:?}");
    ensure!(cluster.pvcs().await? == pvcs, "a PVC was replaced");
    let is_raised =
        |it: &HoldfastCluster| it.status.as_ref().is_some_and(|status| status.level == Some(FLOOR));
    cluster.until("to reach the floor by itself", is_raised).await?;
    let value = cluster.value("app/color").await?;
    ensure!(value.as_deref() == Some("green"), "the value is {value:?}");
    let held = fencing_token(&cluster.holdfast(&["lock", "get", "job", "-o", "json"]).await?.text()?)?;
    let next = cluster.token("another").await?;
    ensure!(
        held == volumes.fencing_token && held < next,
        "token {} is {held}, and {next} follows",
        volumes.fencing_token
    );

    cluster.delete().await?;
    for pvc in pvcs.keys() {
        kube.delete(&format!("persistentvolumeclaims/{pvc}")).await?;
    }
    Ok(())
}

/// Creates a PVC, and unpacks its recorded contents into it.
async fn fill(kube: &Kube, release: &str, metadata: Value) -> Result<()> {
    let name = metadata["name"].as_str().context("a PVC has a name")?.to_owned();
    let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    let mut pvc = manifest("PersistentVolumeClaim", &name, &spec);
    pvc["metadata"] = metadata;
    kube.apply(&pvc.to_string()).await?;
    let container = json!({
        "name": "tar",
        "image": "local/volumes:dev",
        "args": ["--extract", format!("--file=/{release}.tar"), "--directory=/volume", "--strip-components=1", name],
        "volumeMounts": [{ "name": "volume", "mountPath": "/volume" }],
    });
    let volumes = json!([{ "name": "volume", "persistentVolumeClaim": { "claimName": name } }]);
    kube.run_pod(&name, container, json!({ "volumes": volumes })).await?;
    let pod = format!("pods/{name}");
    kube.wait(&pod, "jsonpath={.status.phase}=Succeeded", TIMEOUT).await?;
    kube.delete(&pod).await
}
