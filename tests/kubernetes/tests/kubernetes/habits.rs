//! Common platform behaviour: a key from an init container, injected sidecars, and a manifest that is applied repeatedly.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::cluster::KubeCluster;
use crate::kube::{Kube, manifest};
use crate::program::run;

/// The interval at which a manifest is applied again.
const APPLY_PERIOD: Duration = Duration::from_secs(2);

/// Creates the Secret that only the init container mounts.
pub(crate) async fn create_key(kube: &Kube) -> Result<()> {
    let key = format!("--from-literal=keys={}", STANDARD.encode(rand::random::<[u8; 32]>()));
    kube.kubectl(&["create", "secret", "generic", "vault", &key]).await.map(drop)
}

/// Returns the fields of a spec with that key, and with the label for the webhook of `tests/kubernetes/local-cluster`.
pub(crate) fn spec() -> Value {
    let provided = json!({ "name": "provided", "mountPath": "/provided" });
    let agent = json!({
        "name": "agent",
        "image": "local/copy:dev",
        "imagePullPolicy": "IfNotPresent",
        "args": ["--force", "/vault/keys", "/provided/keys"],
        "volumeMounts": [provided, { "name": "vault", "mountPath": "/vault" }],
        "securityContext": { "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } },
    });
    let pod = json!({
        "initContainers": [agent],
        "containers": [{ "name": "holdfast", "volumeMounts": [provided] }],
        "volumes": [{ "name": "provided", "emptyDir": {} }, { "name": "vault", "secret": { "secretName": "vault" } }],
    });
    json!({
        "storage": { "size": "1Gi" },
        "encryption": { "keyFile": "/provided/keys" },
        "podTemplate": { "labels": { "kube-local.test/inject": "true" }, "spec": pod },
    })
}

/// The spec of a cluster as Git has it.
#[derive(Debug)]
pub(crate) struct Git {
    cluster: KubeCluster,
    pub(crate) spec: RefCell<Value>,
}

impl Git {
    pub(crate) fn new(cluster: &KubeCluster, spec: Value) -> Self {
        Self { cluster: cluster.clone(), spec: RefCell::new(spec) }
    }

    /// Applies it as Argo CD does.
    pub(crate) async fn apply(&self) -> Result<()> {
        let manifest = manifest("HoldfastCluster", &self.cluster.name, &self.spec.borrow()).to_string();
        let args = ["apply", "--server-side", "--force-conflicts", "--field-manager=argocd", "--filename=-"];
        run("kubectl", &self.cluster.kube.named(&args), &manifest).await?.text().map(drop)
    }

    /// Applies it again and again while `work` runs.
    pub(crate) async fn during<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let applying = async {
            loop {
                self.apply().await?;
                tokio::time::sleep(APPLY_PERIOD).await;
            }
        };
        tokio::select! {
            worked = Box::pin(work) => worked,
            failed = applying => failed,
        }
    }
}
