//! kubectl and helm, as a person runs them.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::program::{CommandOutput, run};
use crate::retry::TIMEOUT;

/// A Kubernetes cluster, and the namespace that is meant when none is named.
#[derive(Clone, Debug)]
pub(crate) struct Kube {
    namespace: String,
}

/// A list as kubectl prints it.
#[derive(Debug, Deserialize)]
struct Items<T> {
    items: Vec<T>,
}

impl Kube {
    /// The cluster of the environment's `KUBECONFIG`.
    pub(crate) async fn connect() -> Result<Self> {
        let versions = run("kubectl", &["version"], "").await?.text()?;
        // Not through `println!`, which the test runner captures.
        write!(std::io::stdout(), "{versions}")?;
        Ok(Self { namespace: "default".to_owned() })
    }

    /// The same cluster in another namespace.
    pub(crate) fn within(&self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned() }
    }

    /// The namespace that is meant.
    pub(crate) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Runs kubectl, however it ends.
    pub(crate) async fn try_kubectl(&self, args: &[&str]) -> Result<CommandOutput> {
        run("kubectl", &self.named(args), "").await
    }

    /// What kubectl prints.
    pub(crate) async fn kubectl(&self, args: &[&str]) -> Result<String> {
        self.try_kubectl(args).await?.text()
    }

    /// What kubectl prints as JSON.
    pub(crate) async fn json<T: DeserializeOwned>(&self, args: &[&str]) -> Result<T> {
        let text = self.kubectl(args).await?;
        serde_json::from_str(&text).with_context(|| format!("parse the output of {args:?}"))
    }

    /// The objects of a kind that these labels select.
    pub(crate) async fn list<T: DeserializeOwned>(&self, kind: &str, selector: &str) -> Result<Vec<T>> {
        let items: Items<T> = self.json(&["get", kind, "--selector", selector, "-o", "json"]).await?;
        Ok(items.items)
    }

    /// Makes or changes objects, given as YAML or JSON.
    pub(crate) async fn apply(&self, manifest: &str) -> Result<()> {
        let args = self.named(&["apply", "--filename", "-"]);
        run("kubectl", &args, manifest).await?.text().map(drop)
    }

    /// Makes or changes an object of Holdfast or of the core of Kubernetes.
    pub(crate) async fn make(&self, kind: &str, name: &str, spec: &Value) -> Result<()> {
        self.apply(&manifest(kind, name, spec).to_string()).await
    }

    /// Creates a pod that runs one container once, within the `restricted` Pod Security Standard. `spec` has further fields.
    pub(crate) async fn run_pod(&self, name: &str, mut container: Value, mut spec: Value) -> Result<()> {
        container["imagePullPolicy"] = json!("IfNotPresent");
        container["securityContext"] =
            json!({ "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } });
        spec["containers"] = json!([container]);
        spec["restartPolicy"] = json!("Never");
        spec["terminationGracePeriodSeconds"] = json!(1);
        spec["securityContext"] = json!({ "runAsUser": 65532, "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } });
        self.make("Pod", name, &spec).await
    }

    /// Changes a part of an object.
    pub(crate) async fn patch(&self, object: &str, change: &Value) -> Result<()> {
        self.kubectl(&["patch", object, "--type=merge", "--patch", &change.to_string()]).await.map(drop)
    }

    /// Asks for the eviction of a pod, as whoever drains a machine does.
    pub(crate) async fn evict(&self, pod: &str) -> Result<CommandOutput> {
        let Self { namespace } = self;
        let metadata = json!({ "name": pod, "namespace": namespace });
        let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata });
        let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}/eviction");
        run("kubectl", &["create", "--raw", &path, "--filename", "-"], &eviction.to_string()).await
    }

    /// Deletes an object, and waits until it is gone.
    pub(crate) async fn delete(&self, object: &str) -> Result<()> {
        self.kubectl(&["delete", object, "--timeout", &seconds(TIMEOUT)]).await.map(drop)
    }

    /// Waits as people do, and shows the object when that was in vain.
    pub(crate) async fn wait(&self, object: &str, what: &str, limit: Duration) -> Result<()> {
        let waited = self.kubectl(&["wait", object, "--for", what, "--timeout", &seconds(limit)]).await;
        let Err(error) = waited else { return Ok(()) };
        let seen = self.kubectl(&["get", object, "-o", "yaml"]).await;
        Err(error.context(seen.unwrap_or_else(|error| format!("{error:#}"))))
    }

    /// Runs helm with these values, for a command that installs something.
    pub(crate) async fn helm_with(&self, args: &[&str], values: &Value) -> Result<()> {
        let mut args = self.named(args);
        args.extend(["--values", "-"]);
        run("helm", &args, &values.to_string()).await?.text().map(drop)
    }

    /// Runs helm.
    pub(crate) async fn helm(&self, args: &[&str]) -> Result<String> {
        run("helm", &self.named(args), "").await?.text()
    }

    /// The same arguments after the namespace.
    fn named<'a>(&'a self, args: &[&'a str]) -> Vec<&'a str> {
        let mut named = vec!["--namespace", self.namespace.as_str()];
        named.extend(args);
        named
    }
}

/// An object of Holdfast or of the core of Kubernetes.
pub(crate) fn manifest(kind: &str, name: &str, spec: &Value) -> Value {
    let version = if kind.starts_with("Holdfast") { "holdfast.dev/v1alpha1" } else { "v1" };
    json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, "spec": spec })
}

/// A time as kubectl takes it.
fn seconds(time: Duration) -> String {
    format!("{}s", time.as_secs())
}
