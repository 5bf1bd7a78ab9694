//! The target of a command: a `HoldfastCluster`, its pods, and the routes to them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use holdfast_api::client::{AttemptError, Client, ClientError};
use holdfast_api::terminal::printable;
use holdfast_crds::access::trust_config_map;
use holdfast_crds::{HoldfastCluster, names};
use holdfast_runtime::error::root_cause;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::api::ListParams;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Api, Config, ResourceExt};
use parking_lot::Mutex;

use crate::exit::ExitReason;
use crate::kubernetes::{self, is_forbidden};
use crate::members::{self, API_PORT, Members};
use crate::plugin::command_line::Globals;
use crate::plugin::error::PluginError;
use crate::plugin::forward::PortForward;
use crate::plugin::output;

/// Deadline of a call with its retries. It spans several elections, and is still short enough for an
/// interactive command.
const CALL_DEADLINE: Duration = Duration::from_secs(15);
/// How long the API server may take to respond before the user is warned.
const SLOW_RESPONSE: Duration = Duration::from_secs(2);
/// Timeout of the port-forward permission check.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// The remedy if the namespace has no such cluster.
const OTHER_NAMESPACES: &str =
    "list the clusters of all namespaces with `kubectl get hfc -A`, then select a namespace with -n";

/// A Kubernetes namespace, with the user's client.
pub(super) struct KubeTarget {
    /// The client of the Kubernetes API.
    pub(super) kube: kube::Client,
    pub(super) namespace: String,
    /// The value of `--timeout`.
    pub(super) timeout: Option<Duration>,
    /// The URL of the API server.
    server: String,
    /// Whether this process runs in a pod, and so reaches other pods directly.
    is_in_cluster: bool,
}

impl KubeTarget {
    /// Resolves the target from the flags, the kubeconfig or the in-cluster configuration.
    ///
    /// # Errors
    /// [`PluginError`] if none of them is usable.
    pub(super) async fn of(globals: &Globals) -> Result<Self, PluginError> {
        let (config, is_in_cluster) = config(globals).await?;
        let namespace = globals.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
        let server = config.cluster_url.to_string();
        let kube = kubernetes::client(config);
        let kube = kube.map_err(|error| {
            PluginError::of_kubernetes("create the Kubernetes client", "access the API server", &error)
        })?;
        Ok(Self { kube, namespace, timeout: globals.timeout, server, is_in_cluster })
    }

    /// Awaits a command's first request, and warns if the API server is slow to respond.
    async fn first_request<T>(&self, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);
        if let Ok(response) = tokio::time::timeout(SLOW_RESPONSE, &mut request).await {
            return response;
        }
        output::warning(&format!("no response yet from the Kubernetes API server at {}", self.server));
        request.await
    }

    /// Returns the name of the selected cluster: the given one, or the only one in the namespace.
    ///
    /// It reads only metadata, so the members stay reachable even if this version cannot parse the resource.
    ///
    /// # Errors
    /// [`PluginError`] if the cluster does not exist, or if there are several and none was named.
    pub(super) async fn cluster_name(&self, named: Option<&str>) -> Result<String, PluginError> {
        let clusters = self.clusters();
        let namespace = &self.namespace;
        if let Some(name) = named {
            let found = self.first_request(Box::pin(clusters.get_metadata(name))).await;
            return found.map(|_| name.to_owned()).map_err(|error| self.no_cluster(name, &error));
        }
        let listed = self.first_request(Box::pin(clusters.list_metadata(&ListParams::default()))).await;
        let what = format!("list the clusters in namespace {namespace}");
        let listed = listed.map_err(|error| no_cluster(&what, &error))?;
        only_one(namespace, listed.iter().map(ResourceExt::name_any).collect())
    }

    /// Reads the selected cluster.
    pub(super) async fn cluster(&self, named: Option<&str>) -> Result<HoldfastCluster, PluginError> {
        let name = match named {
            Some(name) => name.to_owned(),
            None => self.cluster_name(None).await?,
        };
        self.first_request(Box::pin(self.clusters().get(&name)))
            .await
            .map_err(|error| self.no_cluster(&name, &error))
    }

    fn clusters(&self) -> Api<HoldfastCluster> {
        Api::namespaced(self.kube.clone(), &self.namespace)
    }

    fn no_cluster(&self, name: &str, error: &kube::Error) -> PluginError {
        no_cluster(&format!("get cluster {name} in namespace {}", self.namespace), error)
    }

    /// Returns the running member pods of a cluster, ordered by slot.
    pub(super) async fn pods(&self, cluster: &str) -> Result<Vec<MemberPod>, PluginError> {
        let of_cluster = ListParams::default().labels(&format!("{}={cluster}", names::LABEL_CLUSTER));
        let pods = self.pod_api().list(&of_cluster).await;
        let pods = pods.map_err(|error| PluginError::of_kubernetes("list the pods", "list pods", &error))?;
        let mut found: Vec<MemberPod> = pods.iter().filter_map(|pod| MemberPod::of(cluster, pod)).collect();
        found.sort_by_key(|pod| pod.slot);
        Ok(found)
    }

    /// Returns the running member pods of a cluster, of which there is at least one.
    ///
    /// # Errors
    /// [`PluginError`] if no pod runs, or the user may not reach the pods.
    pub(super) async fn reachable_pods(&self, cluster: &str) -> Result<Vec<MemberPod>, PluginError> {
        let mut pods = self.pods(cluster).await?;
        // Ready pods first. The others can still serve their local state.
        pods.sort_by_key(|pod| !pod.is_ready);
        let Some(first) = pods.first() else {
            let what = format!("connect to cluster {cluster}");
            let next = format!("run `kubectl holdfast why {cluster}` to see the operator's plan");
            return Err(PluginError::with_advice(
                ExitReason::Unavailable,
                &what,
                "none of its pods is running",
                &next,
            ));
        };
        self.check_port_forward(first).await?;
        Ok(pods)
    }

    /// Creates one client for all members of a cluster. It sends the admin token if the user may read it.
    pub(super) async fn connect(&self, cluster: &str) -> Result<MemberConnection, PluginError> {
        let pods = self.reachable_pods(cluster).await?;
        let token = self.secret(&names::keys_secret(cluster), "read the admin token").await?;
        let bundle = if pods.iter().any(|pod| pod.is_secured) {
            Some(Box::pin(self.ca_bundle(cluster)).await?)
        } else {
            None
        };
        let members = Members::new(token.as_ref().and_then(members::admin_token));
        let members = members.with_ca(bundle.as_deref(), cluster, &self.namespace);
        let mut routes = Vec::new();
        for pod in &pods {
            routes.push(self.route_to(pod).await?);
        }
        let names = routes.iter().zip(&pods).map(|(route, pod)| (route.endpoint(), pod.name.clone()));
        let unreported = UnreportedPods(Mutex::new(names.collect()));
        let urls =
            routes.iter().zip(&pods).map(|(route, pod)| members::url(&route.endpoint(), pod.is_secured));
        let client = members.builder(urls).deadline(self.timeout.unwrap_or(CALL_DEADLINE)).on_retry(
            move |endpoint, error| {
                if let Some(warning) = unreported.warning(endpoint, error) {
                    output::warning(&warning);
                }
            },
        );
        let client =
            client.build().map_err(|error| PluginError::new(ExitReason::Refused, error.to_string()))?;
        Ok(MemberConnection { client, routes, cluster: cluster.to_owned() })
    }

    /// Returns the route to a pod's REST port.
    pub(super) async fn route_to(&self, pod: &MemberPod) -> Result<PodRoute, PluginError> {
        if self.is_in_cluster {
            return Ok(PodRoute::Direct(SocketAddr::new(pod.ip, API_PORT)));
        }
        self.forward_to(pod, 0).await.map(PodRoute::Forwarded)
    }

    /// Forwards a local port to a pod's REST port.
    pub(super) async fn forward_to(
        &self,
        pod: &MemberPod,
        local_port: u16,
    ) -> Result<PortForward, PluginError> {
        PortForward::to(self.pod_api(), pod.name.clone(), API_PORT, local_port).await.map_err(|error| {
            PluginError::new(ExitReason::Refused, format!("cannot listen on a local port: {error}"))
        })
    }

    /// Reads a Secret. Returns `None` if the user may not read it, or it does not exist.
    async fn secret(&self, name: &str, what: &str) -> Result<Option<Secret>, PluginError> {
        let secrets: Api<Secret> = Api::namespaced(self.kube.clone(), &self.namespace);
        match secrets.get_opt(name).await {
            Err(error) if is_forbidden(&error) => Ok(None),
            read => read.map_err(|error| PluginError::of_kubernetes(what, "get secrets", &error)),
        }
    }

    /// Reads a secured cluster's CAs from its TLS Secret or, if the user may not read that, from its trust ConfigMap.
    async fn ca_bundle(&self, cluster: &str) -> Result<String, PluginError> {
        let what = format!("read the CA of cluster {cluster}");
        let tls = self.secret(&names::tls_secret(cluster), &what).await?;
        if let Some(bundle) = tls.and_then(|tls| members::bundle_of(&tls, cluster)) {
            return Ok(bundle);
        }
        let maps: Api<ConfigMap> = Api::namespaced(self.kube.clone(), &self.namespace);
        let name = trust_config_map(cluster, &self.namespace);
        let map = maps
            .get(&name)
            .await
            .map_err(|error| PluginError::of_kubernetes(&what, "get configmaps", &error))?;
        map.data.and_then(|mut data| data.remove(names::SECRET_CA)).ok_or_else(|| {
            PluginError::new(
                ExitReason::NotFound,
                format!("cannot {what}: ConfigMap {name} has no {}", names::SECRET_CA),
            )
        })
    }

    fn pod_api(&self) -> Api<Pod> {
        Api::namespaced(self.kube.clone(), &self.namespace)
    }

    /// Checks that the user may port-forward. Without this check, every call would be retried until its
    /// deadline.
    ///
    /// # Errors
    /// [`PluginError`] that names the missing permission.
    pub(super) async fn check_port_forward(&self, pod: &MemberPod) -> Result<(), PluginError> {
        if self.is_in_cluster {
            return Ok(());
        }
        // A denial is quick, whereas the API server waits 30 s for a Kubernetes node that is down.
        let pods = self.pod_api();
        let Ok(forwarded) =
            tokio::time::timeout(DENIAL_TIMEOUT, pods.portforward(&pod.name, &[API_PORT])).await
        else {
            return Ok(());
        };
        match forwarded {
            Err(error) if is_forbidden(&error) => {
                let what = format!("port-forward to pod {}", pod.name);
                Err(PluginError::of_kubernetes(&what, "get and create pods/portforward", &error))
            }
            // One unreachable pod is no reason to skip the others.
            Err(_) => Ok(()),
            Ok(forwarder) => {
                forwarder.abort();
                Ok(())
            }
        }
    }
}

/// The names of the pods that no warning has mentioned yet, by their endpoints.
struct UnreportedPods(Mutex<BTreeMap<String, String>>);

impl UnreportedPods {
    /// Returns the warning about a pod's first failed attempt. It names the pod, because the local port of a
    /// port-forward means nothing to the user.
    fn warning(&self, endpoint: &str, error: &AttemptError) -> Option<String> {
        let address = endpoint.split_once("://").map_or(endpoint, |(_, address)| address);
        let pod = self.0.lock().remove(address)?;
        Some(format!("pod {pod}: {}; retrying", printable(&root_cause(error).to_string())))
    }
}

/// Loads the configuration of the Kubernetes client, and returns whether it is the in-cluster one.
async fn config(globals: &Globals) -> Result<(Config, bool), PluginError> {
    let Globals { context, kubeconfig, .. } = globals;
    let options = KubeConfigOptions { context: context.clone(), ..KubeConfigOptions::default() };
    let unusable = |error: KubeconfigError| {
        let next =
            "set --kubeconfig or KUBECONFIG, and choose a --context from `kubectl config get-contexts`";
        PluginError::with_advice(ExitReason::Usage, "load the kubeconfig", &error.to_string(), next)
    };
    if let Some(path) = kubeconfig {
        let read = Kubeconfig::read_from(path).map_err(unusable)?;
        return Ok((Config::from_custom_kubeconfig(read, &options).await.map_err(unusable)?, false));
    }
    match Config::from_kubeconfig(&options).await {
        Ok(config) => Ok((config, false)),
        Err(error) if context.is_some() => Err(unusable(error)),
        Err(error) => Config::incluster().map(|config| (config, true)).map_err(|_| unusable(error)),
    }
}

/// Selects the only cluster of a namespace, for a command that names none.
fn only_one(namespace: &str, clusters: Vec<String>) -> Result<String, PluginError> {
    let what = "select a cluster";
    match <[String; 1]>::try_from(clusters) {
        Ok([only]) => Ok(only),
        Err(none) if none.is_empty() => {
            let why = format!("namespace {namespace} has no HoldfastCluster");
            Err(PluginError::with_advice(ExitReason::NotFound, what, &why, OTHER_NAMESPACES))
        }
        Err(several) => {
            let why = format!("namespace {namespace} has several: {}", several.join(", "));
            Err(PluginError::with_advice(ExitReason::Usage, what, &why, "specify the cluster name"))
        }
    }
}

/// Converts the error of reading a cluster.
fn no_cluster(what: &str, error: &kube::Error) -> PluginError {
    if let kube::Error::Api(status) = error
        && status.is_not_found()
    {
        // If the CRD is missing, the error names no object.
        let is_kind_known = status.details.as_ref().is_some_and(|details| !details.name.is_empty());
        return if is_kind_known {
            PluginError::with_advice(ExitReason::NotFound, what, "not found", OTHER_NAMESPACES)
        } else {
            let why = "the HoldfastCluster CRD is not installed";
            PluginError::with_advice(
                ExitReason::NotFound,
                what,
                why,
                "install the operator, or choose another --context",
            )
        };
    }
    if let kube::Error::SerdeError(error) = error {
        let next = "use the plugin version that matches the operator; it is included in the operator's image";
        return PluginError::with_advice(
            ExitReason::Refused,
            what,
            &format!("cannot parse the resource: {error}"),
            next,
        );
    }
    PluginError::of_kubernetes(what, "get and list holdfastclusters", error)
}

/// A running member pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MemberPod {
    /// Its StatefulSet ordinal.
    pub(super) slot: u32,
    /// Its name, which is also the member's.
    pub(super) name: String,
    /// Whether it must be reached over TLS.
    pub(super) is_secured: bool,
    ip: IpAddr,
    pub(super) is_ready: bool,
}

impl MemberPod {
    /// Returns `None` unless the pod is a running member of this cluster.
    fn of(cluster: &str, pod: &Pod) -> Option<Self> {
        let name = pod.name_any();
        let slot = names::slot_of_pod(cluster, &name)?;
        let status = pod.status.as_ref()?;
        let is_ready = status.conditions.iter().flatten().any(|c| c.type_ == "Ready" && c.status == "True");
        let ip = status.pod_ip.as_ref()?.parse().ok()?;
        let is_secured = members::is_secured(pod);
        (status.phase.as_deref() == Some("Running")).then_some(Self { slot, name, is_secured, ip, is_ready })
    }
}

/// The route to a pod's REST port.
#[derive(Debug)]
pub(super) enum PodRoute {
    /// Directly to its IP address.
    Direct(SocketAddr),
    /// Through the API server.
    Forwarded(PortForward),
}

impl PodRoute {
    /// Returns the endpoint for a client.
    pub(super) fn endpoint(&self) -> String {
        match self {
            Self::Direct(address) => address.to_string(),
            Self::Forwarded(forward) => forward.address().to_string(),
        }
    }

    /// Returns the last error of the port-forward, if there is one.
    pub(super) fn last_error(&self) -> Option<String> {
        match self {
            Self::Direct(_) => None,
            Self::Forwarded(forward) => forward.last_error(),
        }
    }
}

/// A connection to the members of a cluster. Dropping it closes its port-forwards.
#[derive(Debug)]
pub(super) struct MemberConnection {
    /// A client that fails over between the members.
    pub(super) client: Client,
    routes: Vec<PodRoute>,
    cluster: String,
}

impl MemberConnection {
    /// Converts a failed call. `what` follows "cannot", as in "list the locks".
    pub(super) fn failed(&self, what: &str, error: &ClientError) -> PluginError {
        let last_error = self.routes.iter().find_map(PodRoute::last_error);
        PluginError::of_members(&self.cluster, what, error, last_error.as_deref())
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;
    use serde_json::json;

    use super::{AttemptError, BTreeMap, ExitReason, MemberPod, Mutex, UnreportedPods, no_cluster, only_one};

    #[test]
    fn a_failing_pod_is_reported_once_by_its_name() {
        let pods = BTreeMap::from([("127.0.0.1:4000".to_owned(), "prod-1".to_owned())]);
        let unreported = UnreportedPods(Mutex::new(pods));
        let warning = || unreported.warning("http://127.0.0.1:4000", &AttemptError::Status(502));
        assert_eq!(warning().unwrap(), "pod prod-1: status 502 without a problem document; retrying");
        assert_eq!(warning(), None);
    }

    #[test]
    fn the_only_cluster_needs_no_name() {
        assert_eq!(only_one("apps", vec!["prod".to_owned()]), Ok("prod".to_owned()));
        let none = only_one("apps", Vec::new()).unwrap_err();
        assert_eq!(none.exit, ExitReason::NotFound);
        let several = only_one("apps", vec!["prod".to_owned(), "test".to_owned()]).unwrap_err();
        assert_eq!(several.exit, ExitReason::Usage);
        assert_eq!(
            several.reason,
            "cannot select a cluster: namespace apps has several: prod, test\n  next:  specify the cluster \
             name"
        );
    }

    #[test]
    fn a_missing_cluster_is_distinguished_from_a_missing_crd() {
        let status = |json| kube::Error::Api(serde_json::from_value::<Status>(json).unwrap().boxed());
        let object = json!({"reason": "NotFound", "code": 404, "message": "x", "details": {"name": "prod"}});
        let kind = json!({"reason": "NotFound", "code": 404, "message": "x", "details": {}});
        assert!(no_cluster("look", &status(object)).reason.starts_with("cannot look: not found\n"));
        assert!(
            no_cluster("look", &status(kind)).reason.contains("the HoldfastCluster CRD is not installed")
        );
    }

    #[test]
    fn only_a_running_pod_can_be_queried() {
        let pod = |phase: &str, ready: &str| {
            let status = json!({"phase": phase, "podIP": "10.0.0.7", "conditions": [{"type": "Ready", "status": ready}]});
            let pod = json!({"metadata": {"name": "prod-1"}, "status": status});
            MemberPod::of("prod", &serde_json::from_value(pod).unwrap())
        };
        let running = |is_ready| {
            Some(MemberPod {
                slot: 1,
                name: "prod-1".to_owned(),
                is_secured: false,
                ip: "10.0.0.7".parse().unwrap(),
                is_ready,
            })
        };
        assert_eq!(pod("Running", "True"), running(true));
        assert_eq!(pod("Running", "False"), running(false));
        assert_eq!(pod("Pending", "False"), None);
    }
}
