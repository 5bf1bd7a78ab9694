//! Pods that use a cluster as applications do: through the CLI, which is built on the client library.

use anyhow::{Context, Result, ensure};
use holdfast_crds::access::trust_config_map;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::cluster::{HOLDFAST, KubeCluster, fencing_token};
use crate::helm_release::{REPOSITORY, TAG};
use crate::kube::Kube;
use crate::pods;
use crate::program::CommandOutput;
use crate::retry::{TIMEOUT, eventually};

/// The shortest life that Kubernetes allows for a projected token.
pub(crate) const TOKEN_LIFE_SECONDS: u64 = 600;
/// The TTL of a holder's session.
pub(crate) const TTL_SECONDS: u64 = 15;

/// Appends to a JSON array, which may be absent.
pub(crate) fn push(list: &mut Value, item: Value) {
    *list = list.as_array().into_iter().flatten().cloned().chain([item]).collect();
}

/// Gives a pod the volume that the README shows.
pub(crate) fn add_credentials(cluster: &KubeCluster, container: &mut Value, spec: &mut Value) {
    let name = trust_config_map(&cluster.name, cluster.kube.namespace());
    let token = json!({ "path": "token", "audience": name, "expirationSeconds": TOKEN_LIFE_SECONDS });
    let sources = json!([{ "configMap": { "name": name } }, { "serviceAccountToken": token }]);
    push(
        &mut container["volumeMounts"],
        json!({ "name": "holdfast", "mountPath": "/var/run/secrets/holdfast.dev" }),
    );
    push(&mut spec["volumes"], json!({ "name": "holdfast", "projected": { "sources": sources } }));
}

/// Applies a `HoldfastAccess`, and waits until it is in force.
pub(crate) async fn grant(kube: &Kube, name: &str, spec: &Value) -> Result<()> {
    kube.make("HoldfastAccess", name, spec).await?;
    kube.wait(&format!("holdfastaccesses/{name}"), "condition=Ready", TIMEOUT).await
}

/// Creates a pod that runs the CLI. Unless it has credentials, it uses plain HTTP.
async fn start(
    kube: &Kube,
    cluster: &KubeCluster,
    name: &str,
    args: &[&str],
    has_credentials: bool,
    env: &Value,
) -> Result<()> {
    let mut container =
        json!({ "name": "cli", "image": format!("{REPOSITORY}:{TAG}"), "args": args, "env": env });
    // Without a request, a pod on a busy node gets almost no CPU, and its own timeouts expire.
    container["resources"] = json!({ "requests": { "cpu": "50m" } });
    // Kubernetes' default. The local cluster evicts after 20 s, and a node can be NotReady for that long after an outage.
    let tolerations = ["not-ready", "unreachable"].map(|taint| {
        json!({ "key": format!("node.kubernetes.io/{taint}"), "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300 })
    });
    let mut spec = json!({ "tolerations": tolerations });
    if has_credentials {
        add_credentials(cluster, &mut container, &mut spec);
    } else {
        let endpoint = format!("http://{}.{}.svc:7700", cluster.name, cluster.kube.namespace());
        container["env"] = json!([{ "name": "HOLDFAST_ENDPOINT", "value": endpoint }]);
    }
    // A new namespace admits no pod until it has its ServiceAccount.
    let create = async || kube.run_pod(name, container.clone(), spec.clone()).await;
    eventually("the pod to be admitted", TIMEOUT, create).await
}

/// Runs one command in a new pod with credentials. Returns whether it succeeded, and its output.
pub(crate) async fn run_once(
    kube: &Kube,
    cluster: &KubeCluster,
    name: &str,
    args: &[&str],
) -> Result<(bool, String)> {
    start(kube, cluster, name, args, true, &Value::Null).await?;
    let phase = eventually("the pod to end", TIMEOUT, async || {
        let phase = kube.kubectl(&["get", "pod", name, "-o", "jsonpath={.status.phase}"]).await?;
        ensure!(phase == "Succeeded" || phase == "Failed", "it is {phase}");
        Ok(phase)
    });
    Ok((phase.await? == "Succeeded", kube.kubectl(&["logs", name]).await?))
}

/// A pod that holds the lock of its own name, and watches a prefix. It exits if it loses its lease or its watch.
#[derive(Debug)]
pub(crate) struct Application {
    kube: Kube,
    name: String,
    pub(crate) token: u64,
}

impl Application {
    /// Starts it in the namespace of `kube`, and waits until it holds the lock.
    pub(crate) async fn start(
        kube: &Kube,
        cluster: &KubeCluster,
        name: &str,
        has_credentials: bool,
    ) -> Result<Self> {
        Self::start_with_ttl(kube, cluster, name, has_credentials, TTL_SECONDS).await
    }

    /// Does the same with another TTL.
    pub(crate) async fn start_with_ttl(
        kube: &Kube,
        cluster: &KubeCluster,
        name: &str,
        has_credentials: bool,
        ttl_seconds: u64,
    ) -> Result<Self> {
        let ttl = format!("--ttl={ttl_seconds}s");
        let args = ["lock", "run", name, &ttl, "--", HOLDFAST, "config", "watch", "unused/"];
        start(kube, cluster, name, &args, has_credentials, &Value::Null).await?;
        Self::holding(kube, name).await
    }

    /// Starts it with the default TTL, and with these variables.
    pub(crate) async fn start_with_env(
        kube: &Kube,
        cluster: &KubeCluster,
        name: &str,
        env: &Value,
    ) -> Result<Self> {
        let args = ["lock", "run", name, "--", HOLDFAST, "config", "watch", "unused/"];
        start(kube, cluster, name, &args, true, env).await?;
        Self::holding(kube, name).await
    }

    /// Starts it with the default TTL, and with the certificate in the Secret of its name as its only credential.
    pub(crate) async fn start_with_certificate(kube: &Kube, name: &str, endpoints: &str) -> Result<Self> {
        let variables = [
            ("ENDPOINT", endpoints),
            ("NAMESPACE", kube.namespace()),
            ("CA_FILE", "/tls/ca.crt"),
            ("CERT_FILE", "/tls/tls.crt"),
            ("KEY_FILE", "/tls/tls.key"),
        ];
        let container = json!({
            "name": "cli",
            "image": format!("{REPOSITORY}:{TAG}"),
            "args": ["lock", "run", name, "--", HOLDFAST, "config", "watch", "unused/"],
            "env": variables.map(|(name, value)| json!({ "name": format!("HOLDFAST_{name}"), "value": value })),
            "resources": { "requests": { "cpu": "50m" } },
            "volumeMounts": [{ "name": "tls", "mountPath": "/tls" }],
        });
        kube.run_pod(
            name,
            container,
            json!({ "volumes": [{ "name": "tls", "secret": { "secretName": name } }] }),
        )
        .await?;
        Self::holding(kube, name).await
    }

    async fn holding(kube: &Kube, name: &str) -> Result<Self> {
        let mut started = Self { kube: kube.clone(), name: name.to_owned(), token: 0 };
        let token = async || started.current_token().await;
        started.token = eventually(&format!("{name} to hold its lock"), TIMEOUT, token).await?;
        Ok(started)
    }

    /// Runs `holdfast` in the pod.
    pub(crate) async fn holdfast(&self, args: &[&str]) -> Result<CommandOutput> {
        self.kube.try_kubectl(&[&["exec", &self.name, "--", HOLDFAST], args].concat()).await
    }

    async fn current_token(&self) -> Result<u64> {
        match self.holdfast(&["lock", "get", &self.name, "-o", "json"]).await?.text() {
            Ok(lock) => fencing_token(&lock),
            Err(error) => Err(error.context(self.kube.kubectl(&["logs", &self.name]).await?)),
        }
    }

    /// Checks that it still runs, and has held the lock without a break.
    pub(crate) async fn still_holds(&self) -> Result<()> {
        let Self { kube, name, token } = self;
        let now = self.current_token().await.with_context(|| format!("{name} lost its lock"))?;
        ensure!(now == *token, "the token of {name} changed from {token} to {now}");
        let pod: Pod = kube.json(&["get", "pod", name, "-o", "json"]).await?;
        ensure!(pods::runs(&[pod]).values().all(|(_, restarts)| *restarts == 0), "{name} restarted");
        Ok(())
    }

    /// Writes and reads a key and acquires a lock, again and again, until `change` ends. Every call must succeed.
    /// Returns the number of calls.
    pub(crate) async fn calls_during(&self, change: impl Future<Output = Result<()>>) -> Result<u64> {
        let mut rounds = 0_u64;
        let key = format!("calls/{}", self.name);
        let calls = async {
            loop {
                let value = rounds.to_string();
                self.holdfast(&["config", "put", &key, &value]).await?.text()?;
                let read = self
                    .holdfast(&["lock", "run", &key, "--", HOLDFAST, "config", "get", &key])
                    .await?
                    .text()?;
                ensure!(read == value, "wrote {value:?}, and read {read:?}");
                rounds += 1;
                tokio::time::sleep(std::time::Duration::from_millis(500)).await;
            }
        };
        tokio::select! {
            failed = calls => failed,
            changed = Box::pin(change) => changed,
        }?;
        ensure!(rounds > 0, "no call was made");
        self.still_holds().await?;
        Ok(2 * rounds)
    }

    /// Deletes the pod.
    pub(crate) async fn stop(self) -> Result<()> {
        self.kube.delete(&format!("pods/{}", self.name)).await
    }
}
