//! One `HoldfastCluster`: its resource, its pods, and the status that its members report.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_api::cluster::{ClusterView, Health, MemberRole, NodeId};
use holdfast_api::locks::LockView;
use holdfast_crds::{HoldfastCluster, names};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::{Value, json};

use crate::kube::Kube;
use crate::program::CommandOutput;
use crate::retry::{TIMEOUT, eventually};
use crate::{pods, table};

/// The binary in the members' image.
pub(crate) const HOLDFAST: &str = "/usr/local/bin/holdfast";
/// The admin token in a member's container.
const ADMIN_TOKEN: &str = "--token-file=/etc/holdfast/keys/admin-token";
/// Its exit code for a missing key.
const NOT_FOUND: i32 = 3;
/// The timeout of a request to a pod, which may be on a silent Kubernetes node.
const VIEW_TIMEOUT: Duration = Duration::from_secs(5);

/// Members by name, with their ids.
pub(crate) type Members = BTreeMap<String, NodeId>;

/// A handle to a `HoldfastCluster`.
#[derive(Clone, Debug)]
pub(crate) struct KubeCluster {
    pub(crate) kube: Kube,
    pub(crate) name: String,
}

impl KubeCluster {
    /// Returns a handle. The resource need not exist yet.
    pub(crate) fn named(kube: &Kube, name: &str) -> Self {
        Self { kube: kube.clone(), name: name.to_owned() }
    }

    /// Creates the resource.
    pub(crate) async fn create(kube: &Kube, name: &str, spec: &Value) -> Result<Self> {
        kube.make("HoldfastCluster", name, spec).await?;
        Ok(Self::named(kube, name))
    }

    /// The resource as kubectl names it.
    pub(crate) fn object(&self) -> String {
        format!("holdfastclusters/{}", self.name)
    }

    /// Reads the resource.
    pub(crate) async fn read(&self) -> Result<HoldfastCluster> {
        self.kube.json(&["get", &self.object(), "-o", "json"]).await
    }

    /// Whether the members serve TLS, or are being restarted to do so.
    pub(crate) async fn is_secured(&self) -> Result<bool> {
        Ok(self.read().await?.status.is_some_and(|status| status.security.is_some()))
    }

    /// Merges a patch into the spec; null removes a field.
    pub(crate) async fn edit(&self, spec: &Value) -> Result<()> {
        self.kube.patch(&self.object(), &json!({ "spec": spec })).await
    }

    /// Requests another number of voters.
    pub(crate) async fn scale(&self, replicas: u32) -> Result<CommandOutput> {
        self.kube.try_kubectl(&["scale", &self.object(), &format!("--replicas={replicas}")]).await
    }

    /// Waits until the resource satisfies a condition.
    pub(crate) async fn until(&self, what: &str, is_so: impl Fn(&HoldfastCluster) -> bool) -> Result<()> {
        let what = format!("cluster {} {what}", self.name);
        eventually(&what, TIMEOUT, async || {
            let resource = self.read().await?;
            ensure!(is_so(&resource), "{}", status_summary(&resource));
            Ok(())
        })
        .await
    }

    /// Waits until the cluster matches its spec and the columns of `kubectl get` match the cluster. Returns the leader's view.
    pub(crate) async fn settled(&self) -> Result<ClusterView> {
        self.until("to be Ready with all voters", is_settled).await?;
        self.checked().await
    }

    /// Waits until the columns of `kubectl get` match `GET /v1/cluster`.
    pub(crate) async fn checked(&self) -> Result<ClusterView> {
        let what = format!("the columns of cluster {} to match the cluster", self.name);
        eventually(&what, TIMEOUT, async || {
            let shown = table::only_row(&self.kube.kubectl(&["get", &self.object(), "-o", "wide"]).await?)?;
            let view = self.view_now().await?;
            for (column, output) in columns(&view)? {
                let shown = shown.get(column).with_context(|| format!("there is no column {column}"))?;
                ensure!(
                    *shown == output,
                    "{column} is {shown:?}, and the cluster reports {output:?}: {view:?}"
                );
            }
            Ok(view)
        })
        .await
    }

    /// Waits for a leader, and returns its view.
    pub(crate) async fn view(&self) -> Result<ClusterView> {
        eventually(&format!("a leader of {}", self.name), TIMEOUT, async || self.view_now().await).await
    }

    /// Returns the leader's view. Only the leader knows the health of the other members.
    async fn view_now(&self) -> Result<ClusterView> {
        let mut seen = Vec::new();
        for pod in self.pods().await? {
            match self.view_in(&pod).await {
                Ok(view) if view.leader == Some(view.node_id) => return Ok(view),
                Ok(view) => seen.push(format!("{}: {:?}", view.name, view.phase)),
                Err(error) => seen.push(format!("{error:#}")),
            }
        }
        bail!("no member of {} is the leader: {seen:?}", self.name)
    }

    /// Returns the view of the member in a pod.
    pub(crate) async fn view_in(&self, pod: &Pod) -> Result<ClusterView> {
        if !pods::is_secured(pod) {
            return self.view_of(pods::name(pod)).await;
        }
        // The API server's proxy cannot send a token.
        let output = self.holdfast_in(pod, &["cluster", "status", "-o", "json"]).await?.text()?;
        serde_json::from_str(&output).with_context(|| format!("read the status in {output:?}"))
    }

    /// Returns the view of an open member.
    pub(crate) async fn view_of(&self, pod: &str) -> Result<ClusterView> {
        let namespace = self.kube.namespace();
        let path = format!("/api/v1/namespaces/{namespace}/pods/{pod}:7700/proxy/v1/cluster");
        let view = tokio::time::timeout(VIEW_TIMEOUT, self.kube.json(&["get", "--raw", &path])).await;
        view.with_context(|| format!("{pod} does not respond"))?
    }

    /// The pods to which the client Service sends new connections.
    pub(crate) async fn in_service(&self) -> Result<Vec<String>> {
        let selector = format!("kubernetes.io/service-name={}", names::client_service(&self.name));
        let slices: Vec<Value> = self.kube.list("endpointslices", &selector).await?;
        let endpoints = slices.iter().filter_map(|slice| slice["endpoints"].as_array()).flatten();
        let ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"] != false);
        Ok(ready.filter_map(|endpoint| endpoint["targetRef"]["name"].as_str().map(str::to_owned)).collect())
    }

    /// Its pods, by slot.
    pub(crate) async fn pods(&self) -> Result<Vec<Pod>> {
        let selector = format!("{}={}", names::LABEL_CLUSTER, self.name);
        let mut found: Vec<Pod> = self.kube.list("pods", &selector).await?;
        found.retain(|pod| names::slot_of_pod(&self.name, pods::name(pod)).is_some());
        found.sort_by_key(|pod| names::slot_of_pod(&self.name, pods::name(pod)));
        Ok(found)
    }

    /// One of its pods.
    pub(crate) async fn pod(&self, name: &str) -> Result<Pod> {
        let found = self.pods().await?.into_iter().find(|pod| pods::name(pod) == name);
        found.with_context(|| format!("there is no pod {name}"))
    }

    /// Waits until this pod is replaced by one that is Ready.
    pub(crate) async fn replaced(&self, old: &Pod) -> Result<Pod> {
        let name = pods::name(old);
        eventually(&format!("another pod {name}"), TIMEOUT, async || {
            let pod = self.pod(name).await?;
            let is_new = pods::uid(&pod) != pods::uid(old);
            ensure!(is_new && pods::is_ready(&pod), "new: {is_new}, ready: {}", pods::is_ready(&pod));
            Ok(pod)
        })
        .await
    }

    /// Waits until this pod is gone, whether or not it is replaced.
    pub(crate) async fn ended(&self, old: &Pod) -> Result<()> {
        eventually(&format!("pod {} to end", pods::name(old)), TIMEOUT, async || {
            let is_left = self.pods().await?.iter().any(|pod| pods::uid(pod) == pods::uid(old));
            ensure!(!is_left, "it is there");
            Ok(())
        })
        .await
    }

    /// Returns [`pods::runs`] of its pods.
    pub(crate) async fn runs(&self) -> Result<pods::PodRuns> {
        Ok(pods::runs(&self.pods().await?))
    }

    /// Its PVCs by name, with their uids.
    pub(crate) async fn pvcs(&self) -> Result<BTreeMap<String, String>> {
        let pvcs = self.pvc_objects().await?.into_iter();
        Ok(pvcs.filter_map(|pvc| Some((pvc.metadata.name?, pvc.metadata.uid?))).collect())
    }

    /// The capacities of its volumes.
    pub(crate) async fn capacities(&self) -> Result<Vec<String>> {
        let pvcs = self.pvc_objects().await?;
        let statuses = pvcs.iter().filter_map(|pvc| pvc.status.as_ref());
        let capacities = statuses.filter_map(|status| status.capacity.as_ref()?.get("storage"));
        Ok(capacities.map(|capacity| capacity.0.clone()).collect())
    }

    async fn pvc_objects(&self) -> Result<Vec<PersistentVolumeClaim>> {
        let mut pvcs: Vec<PersistentVolumeClaim> = self.kube.list("persistentvolumeclaims", "").await?;
        let slot = |pvc: &PersistentVolumeClaim| {
            names::slot_of_claim(&self.name, pvc.metadata.name.as_deref().unwrap_or_default())
        };
        pvcs.retain(|pvc| slot(pvc).is_some());
        Ok(pvcs)
    }

    /// Runs `holdfast` in one of the pods, as the admin if the cluster is secured.
    pub(crate) async fn holdfast(&self, args: &[&str]) -> Result<CommandOutput> {
        let pods = self.pods().await?;
        let pod = pods.iter().find(|pod| pods::is_ready(pod)).context("a pod has to be ready")?;
        self.holdfast_in(pod, args).await
    }

    /// Runs `holdfast` in this pod.
    pub(crate) async fn holdfast_in(&self, pod: &Pod, args: &[&str]) -> Result<CommandOutput> {
        let mut all = vec!["exec", pods::name(pod), "--container", names::CONTAINER, "--", HOLDFAST];
        all.extend(pods::is_secured(pod).then_some(ADMIN_TOKEN));
        all.extend(args);
        self.kube.try_kubectl(&all).await
    }

    /// Takes a backup into a new PVC of the same name, and returns the pod of its Job.
    pub(crate) async fn backup_pod(&self, name: &str) -> Result<Pod> {
        let spec = json!({ "clusterRef": self.name, "claimName": name });
        let pvc =
            json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
        self.kube.make("PersistentVolumeClaim", name, &pvc).await?;
        self.kube.make("HoldfastBackup", name, &spec).await?;
        let object = format!("holdfastbackups/{name}");
        let uid = self.kube.kubectl(&["get", &object, "-o", "jsonpath={.metadata.uid}"]).await?;
        let pod = eventually("the pod of the backup", TIMEOUT, async || {
            self.kube
                .list("pods", &format!("holdfast.dev/backup={uid}"))
                .await?
                .pop()
                .context("there is none")
        });
        let pod = pod.await?;
        self.kube.wait(&object, "condition=Ready", TIMEOUT).await?;
        Ok(pod)
    }

    /// Writes a value.
    pub(crate) async fn put(&self, key: &str, value: &str) -> Result<()> {
        self.holdfast(&["config", "put", key, value]).await?.text().map(drop)
    }

    /// Reads a value, if there is one.
    pub(crate) async fn value(&self, key: &str) -> Result<Option<String>> {
        let output = self.holdfast(&["config", "get", key]).await?;
        if output.code == Some(NOT_FOUND) { Ok(None) } else { output.text().map(Some) }
    }

    /// Acquires and releases a lock, and returns the fencing token of that grant.
    pub(crate) async fn token(&self, lock: &str) -> Result<u64> {
        let look = ["lock", "run", lock, "--", HOLDFAST, "lock", "get", lock, "-o", "json"];
        fencing_token(&self.holdfast(&look).await?.text()?)
    }

    /// Deletes the resource, and waits until its pods are gone.
    pub(crate) async fn delete(&self) -> Result<()> {
        self.kube.delete(&self.object()).await?;
        self.gone().await
    }

    /// Waits until it has no pods.
    pub(crate) async fn gone(&self) -> Result<()> {
        eventually(&format!("the pods of {} to end", self.name), TIMEOUT, async || {
            let left = self.pods().await?.len();
            ensure!(left == 0, "{left} are left");
            Ok(())
        })
        .await
    }
}

/// The token of the only holder of a lock, as `holdfast lock get` prints it.
pub(crate) fn fencing_token(lock: &str) -> Result<u64> {
    let lock: LockView = serde_json::from_str(lock).with_context(|| format!("read the lock in {lock:?}"))?;
    let [holder] = &lock.holders[..] else { bail!("lock {} has {} holders", lock.name, lock.holders.len()) };
    Ok(holder.fencing_token)
}

/// The members of a view.
pub(crate) fn ids(view: &ClusterView) -> Members {
    view.members.iter().map(|member| (member.name.clone(), member.id)).collect()
}

/// The number of voters.
pub(crate) fn voters(view: &ClusterView) -> usize {
    view.members.iter().filter(|member| member.role == MemberRole::Voter).count()
}

/// The name of the leader; empty if it is unknown.
pub(crate) fn leader(view: &ClusterView) -> &str {
    let leader = view.members.iter().find(|member| Some(member.id) == view.leader);
    leader.map_or("", |member| member.name.as_str())
}

/// A condition of the resource, if it refers to the current generation.
fn condition<'a>(resource: &'a HoldfastCluster, kind: &str) -> Option<&'a Condition> {
    let conditions = &resource.status.as_ref()?.conditions;
    let present = |found: &&Condition| found.observed_generation == resource.metadata.generation;
    conditions.iter().find(|found| found.type_ == kind).filter(present)
}

/// Whether a condition is true.
pub(crate) fn is(resource: &HoldfastCluster, kind: &str) -> bool {
    condition(resource, kind).is_some_and(|found| found.status == "True")
}

/// Whether this guard blocks the next step.
pub(crate) fn is_blocked_by(resource: &HoldfastCluster, guard: &str) -> bool {
    resource.status.as_ref().is_some_and(|status| status.plan.blocked_by.iter().any(|by| by.guard == guard))
}

fn is_settled(resource: &HoldfastCluster) -> bool {
    let Some(status) = &resource.status else { return false };
    let wanted = resource.spec.replicas;
    let is_whole = status.quorum.as_ref().is_some_and(|quorum| {
        quorum.voters == wanted
            && quorum.healthy_voters == wanted
            && status.ready_replicas == wanted + resource.spec.observers
    });
    is_whole && status.observed_generation == resource.metadata.generation && is(resource, "Ready")
}

/// The expected columns, derived from the leader's view.
fn columns(view: &ClusterView) -> Result<[(&'static str, String); 6]> {
    let voters = voters(view);
    let healthy = |role: Option<MemberRole>| {
        let of_role = view.members.iter().filter(|member| role.is_none_or(|role| member.role == role));
        of_role.filter(|member| member.health == Some(Health::Ok)).count()
    };
    let margin = i64::try_from(healthy(Some(MemberRole::Voter)))? - i64::try_from(voters / 2 + 1)?;
    let lowest = view.members.iter().filter_map(|member| member.version.clone()).min();
    Ok([
        ("REPLICAS", voters.to_string()),
        ("VOTERS", voters.to_string()),
        ("READY", healthy(None).to_string()),
        ("LEADER", leader(view).to_owned()),
        ("VERSION", lowest.unwrap_or_default()),
        ("MARGIN", margin.to_string()),
    ])
}

/// Summarizes the status in one line, for timeout errors.
fn status_summary(resource: &HoldfastCluster) -> String {
    let Some(status) = &resource.status else { return "it has no status".to_owned() };
    let conditions = status.conditions.iter().map(|c| format!("{}={} ({})", c.type_, c.status, c.reason));
    let members = status.members.iter().map(|member| {
        format!("{} {} {:?} {}", member.name, member.role, member.state, member.reason).trim_end().to_owned()
    });
    let held = status.plan.blocked_by.iter().map(|by| format!("{}: {}", by.guard, by.reason));
    format!(
        "phase {:?}, generation {:?} of {:?}, quorum {:?}, members {:?}, next {:?}, blocked by {:?}, conditions {:?}",
        status.phase,
        status.observed_generation,
        resource.metadata.generation,
        status.quorum,
        members.collect::<Vec<_>>(),
        status.plan.next_step,
        held.collect::<Vec<_>>(),
        conditions.collect::<Vec<_>>(),
    )
}
