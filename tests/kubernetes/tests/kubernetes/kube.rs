//! Runs kubectl and helm.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::program::{CommandOutput, run};
use crate::retry::TIMEOUT;

/// A Kubernetes cluster, with a default namespace.
#[derive(Clone, Debug)]
pub(crate) struct Kube {
    namespace: String,
    /// Its context in the `KUBECONFIG`, unless that is the current one.
    context: Option<&'static str>,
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
        Ok(Self { namespace: "default".to_owned(), context: None })
    }

    /// The same cluster in another namespace.
    pub(crate) fn within(&self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), context: self.context }
    }

    /// The same namespace in the cluster of a context.
    pub(crate) fn at(&self, context: &'static str) -> Self {
        Self { context: Some(context), ..self.clone() }
    }

    /// The default namespace.
    pub(crate) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Creates the default namespace, with the `restricted` Pod Security Standard.
    pub(crate) async fn create_namespace(&self) -> Result<()> {
        self.kubectl(&["create", "namespace", &self.namespace]).await?;
        let restricted = "pod-security.kubernetes.io/enforce=restricted";
        self.kubectl(&["label", "namespace", &self.namespace, restricted]).await.map(drop)
    }

    /// Runs kubectl, which may fail.
    pub(crate) async fn try_kubectl(&self, args: &[&str]) -> Result<CommandOutput> {
        run("kubectl", &self.named(args), "").await
    }

    /// Runs kubectl, which must succeed, and returns its output.
    pub(crate) async fn kubectl(&self, args: &[&str]) -> Result<String> {
        self.try_kubectl(args).await?.text()
    }

    /// Runs kubectl, and parses its output as JSON.
    pub(crate) async fn json<T: DeserializeOwned>(&self, args: &[&str]) -> Result<T> {
        let text = self.kubectl(args).await?;
        serde_json::from_str(&text).with_context(|| format!("parse the output of {args:?}"))
    }

    /// Lists the objects of a kind that match a label selector.
    pub(crate) async fn list<T: DeserializeOwned>(&self, kind: &str, selector: &str) -> Result<Vec<T>> {
        let items: Items<T> = self.json(&["get", kind, "--selector", selector, "-o", "json"]).await?;
        Ok(items.items)
    }

    /// Applies a YAML or JSON manifest.
    pub(crate) async fn apply(&self, manifest: &str) -> Result<()> {
        let args = self.named(&["apply", "--filename", "-"]);
        run("kubectl", &args, manifest).await?.text().map(drop)
    }

    /// Applies an object of Holdfast's API group or of the core group.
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

    /// Applies a merge patch.
    pub(crate) async fn patch(&self, object: &str, change: &Value) -> Result<()> {
        self.kubectl(&["patch", object, "--type=merge", "--patch", &change.to_string()]).await.map(drop)
    }

    /// Requests the eviction of a pod, as `kubectl drain` does.
    pub(crate) async fn evict(&self, pod: &str) -> Result<CommandOutput> {
        let namespace = &self.namespace;
        let metadata = json!({ "name": pod, "namespace": namespace });
        let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata });
        let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}/eviction");
        run("kubectl", &["create", "--raw", &path, "--filename", "-"], &eviction.to_string()).await
    }

    /// Deletes an object, and waits until it is gone.
    pub(crate) async fn delete(&self, object: &str) -> Result<()> {
        self.kubectl(&["delete", object, "--timeout", &seconds(TIMEOUT)]).await.map(drop)
    }

    /// Runs `kubectl wait`. On a timeout, the error includes the object.
    pub(crate) async fn wait(&self, object: &str, what: &str, limit: Duration) -> Result<()> {
        let waited = self.kubectl(&["wait", object, "--for", what, "--timeout", &seconds(limit)]).await;
        let Err(error) = waited else { return Ok(()) };
        let seen = self.kubectl(&["get", object, "-o", "yaml"]).await;
        Err(error.context(seen.unwrap_or_else(|error| format!("{error:#}"))))
    }

    /// Runs `helm install` or `helm upgrade` with these values.
    pub(crate) async fn helm_with(&self, args: &[&str], values: &Value) -> Result<()> {
        let mut args = self.with_flags("--kube-context", args);
        args.extend(["--values", "-"]);
        run("helm", &args, &values.to_string()).await?.text().map(drop)
    }

    /// Runs helm.
    pub(crate) async fn helm(&self, args: &[&str]) -> Result<String> {
        run("helm", &self.with_flags("--kube-context", args), "").await?.text()
    }

    /// Prepends the namespace and the context to the arguments of kubectl.
    pub(crate) fn named<'a>(&'a self, args: &[&'a str]) -> Vec<&'a str> {
        self.with_flags("--context", args)
    }

    fn with_flags<'a>(&'a self, context_flag: &'a str, args: &[&'a str]) -> Vec<&'a str> {
        let mut named = vec!["--namespace", self.namespace.as_str()];
        named.extend(self.context.into_iter().flat_map(|context| [context_flag, context]));
        named.extend(args);
        named
    }
}

/// Returns the manifest of an object of Holdfast's API group or of the core group.
pub(crate) fn manifest(kind: &str, name: &str, spec: &Value) -> Value {
    let version = if kind.starts_with("Holdfast") { "holdfast.dev/v1alpha1" } else { "v1" };
    json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, "spec": spec })
}

/// Formats a duration for kubectl.
fn seconds(time: Duration) -> String {
    format!("{}s", time.as_secs())
}
