//! Observes a cluster: quorum reads of its objects, and the responses of its members. No watch cache is used.
//!
//! | Module | Reads |
//! |---|---|
//! | `objects` | The StatefulSet, pods, PVCs, Secrets and restore Job. |
//! | `kube_nodes`, `affinity` | Nodes, volumes and the storage class. Without permission they are unknown. |
//! | `backups` | The newest backup, while there is no leader. |
//! | `obstacles` | The events of objects with which Kubernetes makes no progress. |
//! | `responses`, `levels` | Each member's cluster, gossip and level views, in parallel, by pod address. |

mod affinity;
mod backups;
mod kube_nodes;
mod levels;
pub(super) mod objects;
mod obstacles;
mod responses;
mod tasks;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use holdfast_crds::cluster::SecurityMode;
use holdfast_crds::{HoldfastCluster, names};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use kube::api::{ListParams, ObjectMeta};
use kube::{Api, ResourceExt};

use crate::cluster::build::mode_of;
use crate::cluster::observed::{Observed, ObservedPod, ObservedPvc, ObservedSlot, Slot};
use crate::cluster::security::goal;
use crate::kubernetes::{CallError, failed};
use crate::members::{self, Members, STATUS_TIMEOUT, admin_token};

pub(crate) use levels::{ClusterLevels, with_level};
pub(crate) use obstacles::of_job as job_obstacle;
pub(crate) use responses::{MemberClients, query_status};
pub(crate) use tasks::job_state;

/// One observation of a cluster, with the means to act on it.
pub struct Observation {
    /// The input of the plan.
    pub observed: Observed,
    /// Creates clients of the members.
    pub members: Members,
    /// The pod objects.
    pub(crate) pods: BTreeMap<Slot, Pod>,
    /// The metadata of the StatefulSet, if there is one.
    pub(crate) set_metadata: Option<ObjectMeta>,
    pub(crate) pvc_metadata: Vec<ObjectMeta>,
    /// The access mode of the StatefulSet's pod template, if there is a StatefulSet. The inner `None` is open.
    pub(crate) template_mode: Option<Option<SecurityMode>>,
    pub(crate) keys: Option<Secret>,
    /// The TLS Secret. It is not read for a running open cluster.
    pub(crate) tls: Option<Secret>,
}

impl Observation {
    /// Returns the access modes of the pods and the template, where `None` is open.
    pub(crate) fn modes(&self) -> impl Iterator<Item = Option<SecurityMode>> {
        self.pods.values().map(|pod| mode_of(pod.spec.as_ref())).chain(self.template_mode)
    }
}

impl std::fmt::Debug for Observation {
    /// Omits the Secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Observation").field("observed", &self.observed).finish_non_exhaustive()
    }
}

/// Reads a cluster's objects and queries its members. `cluster` must be freshly read, because its status is
/// part of the observation.
///
/// # Errors
/// [`CallError`] if an object cannot be read. A member that does not respond is no error.
pub(crate) async fn all(kube: &kube::Client, cluster: &HoldfastCluster) -> Result<Observation, CallError> {
    let mut observation = Box::pin(objects(kube, cluster)).await?;
    clients(&observation, cluster).query_all(&mut observation.observed).await;
    Box::pin(backups::add_newest(kube, cluster, &mut observation.observed)).await?;
    Ok(observation)
}

/// Like [`all`], and also returns the versions and levels for the status.
pub(crate) async fn all_with_levels(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
) -> Result<(Observation, ClusterLevels), CallError> {
    let mut observation = Box::pin(objects(kube, cluster)).await?;
    let levels = clients(&observation, cluster).query_all_with_levels(&mut observation.observed).await;
    Box::pin(backups::add_newest(kube, cluster, &mut observation.observed)).await?;
    Ok((observation, levels))
}

fn clients(observation: &Observation, cluster: &HoldfastCluster) -> MemberClients {
    let namespace = cluster.namespace().unwrap_or_default();
    MemberClients::new(observation, &cluster.name_any(), &namespace, STATUS_TIMEOUT)
}

/// Reads a cluster's objects from the API server, without querying its members.
pub async fn objects(kube: &kube::Client, cluster: &HoldfastCluster) -> Result<Observation, CallError> {
    let name = cluster.name_any();
    let namespace = cluster.namespace().unwrap_or_default();
    let sets: Api<StatefulSet> = Api::namespaced(kube.clone(), &namespace);
    let pods: Api<Pod> = Api::namespaced(kube.clone(), &namespace);
    let pvcs: Api<PersistentVolumeClaim> = Api::namespaced(kube.clone(), &namespace);
    let secrets: Api<Secret> = Api::namespaced(kube.clone(), &namespace);
    let (set, pods, pvcs, keys, restore) = tokio::try_join!(
        async { sets.get_opt(&names::stateful_set(&name)).await.map_err(failed("read the StatefulSet")) },
        async {
            let of_cluster = ListParams::default().labels(&format!("{}={name}", names::LABEL_CLUSTER));
            pods.list(&of_cluster).await.map_err(failed("list the pods"))
        },
        // Match by name, not by label: a StatefulSet uses any PVC with the right name, so none may be
        // overlooked.
        async { pvcs.list(&ListParams::default()).await.map_err(failed("list the PVCs")) },
        async { secrets.get_opt(&names::keys_secret(&name)).await.map_err(failed("read the keys Secret")) },
        restore_job(kube, cluster, &name, &namespace),
    )?;
    let mut restore_seen = None;
    if let Some(job) = &restore {
        restore_seen = Some(Box::pin(tasks::of_job(kube, job, &pods.items)).await);
    }
    let in_slots = |pod: Pod| Some((Slot(names::slot_of_pod(&name, &pod.name_any())?), pod));
    let (preparing, pods): (BTreeMap<Slot, Pod>, BTreeMap<Slot, Pod>) = pods
        .items
        .into_iter()
        .filter_map(in_slots)
        .partition(|(_, pod)| tasks::prepared_claim(pod).is_some());
    if let Some((slot, pod)) = preparing.first_key_value() {
        restore_seen = Some(Box::pin(tasks::of_pod(kube, *slot, pod)).await);
    }
    let in_slots =
        |pvc: PersistentVolumeClaim| Some((Slot(names::slot_of_claim(&name, &pvc.name_any())?), pvc));
    let pvcs: BTreeMap<Slot, PersistentVolumeClaim> = pvcs.items.into_iter().filter_map(in_slots).collect();
    let (slots, can_grow_volumes) =
        tokio::join!(slots(kube, &pods, &pvcs), kube_nodes::can_grow(kube, cluster, &pvcs));
    let mut stateful_set = set.as_ref().map(objects::stateful_set);
    if let (Some(seen), Some(set)) = (&mut stateful_set, &set) {
        seen.obstacle = Box::pin(obstacles::of_stateful_set(kube, set, &pods)).await;
    }
    let observed = Observed {
        other_region: None,
        status: cluster.status.clone().unwrap_or_default(),
        stateful_set,
        slots,
        has_keys: keys.as_ref().is_some_and(objects::has_keys),
        restore: restore_seen,
        can_grow_volumes,
        backup: None,
    };
    let template_mode = set.as_ref().map(|set| mode_of(set.spec.template.spec.as_ref()));
    let uses_tls = !goal::is_open(cluster)
        || observed.status.cluster_id.is_none()
        || template_mode.flatten().is_some()
        || pods.values().any(members::is_secured);
    let tls = if uses_tls { Box::pin(members::tls_secret(kube, cluster)).await? } else { None };
    let bundle = tls.as_ref().and_then(|tls| members::bundle_of(tls, &name));
    let members = Members::new(keys.as_ref().and_then(admin_token));
    let members = members.with_ca(bundle.as_deref(), &name, &namespace).with_pods(pods.values());
    let set_metadata = set.map(|set| set.metadata);
    let pvc_metadata = pvcs.into_values().map(|pvc| pvc.metadata).collect();
    Ok(Observation { observed, members, pods, set_metadata, pvc_metadata, template_mode, keys, tls })
}

/// Reads the restore Job of a cluster that is bootstrapped from a backup. Ignores a foreign Job of that name, which the
/// operator must not delete.
async fn restore_job(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
    name: &str,
    namespace: &str,
) -> Result<Option<Job>, CallError> {
    if cluster.spec.bootstrap.is_none() {
        return Ok(None);
    }
    let jobs: Api<Job> = Api::namespaced(kube.clone(), namespace);
    let found = jobs.get_opt(&names::restore_job(name)).await.map_err(failed("read the restore Job"))?;
    Ok(found.filter(|job| job.labels().get(names::LABEL_CLUSTER).is_some_and(|cluster| cluster == name)))
}

async fn slots(
    kube: &kube::Client,
    pods: &BTreeMap<Slot, Pod>,
    pvcs: &BTreeMap<Slot, PersistentVolumeClaim>,
) -> BTreeMap<Slot, ObservedSlot> {
    let kube_nodes: BTreeSet<&str> = pods.values().filter_map(objects::kube_node_of).collect();
    let pvcs = pvcs.iter().map(|(slot, pvc)| async move {
        let is_in_use = pods.get(slot).is_some_and(objects::is_ready);
        let volume = kube_nodes::volume(kube, pvc, is_in_use).await;
        let obstacle = obstacles::of_pvc(kube, pvc).await;
        (*slot, ObservedPvc { obstacle, ..objects::pvc(pvc, volume) })
    });
    let obstacles = pods.values().map(|pod| obstacles::of_pod(kube, pod));
    let (kube_nodes, pvcs, obstacles) =
        tokio::join!(kube_nodes::states(kube, kube_nodes), join_all(pvcs), join_all(obstacles));
    let mut slots: BTreeMap<Slot, ObservedSlot> = BTreeMap::new();
    for ((slot, pod), obstacle) in pods.iter().zip(obstacles) {
        slots.entry(*slot).or_default().pod =
            Some(ObservedPod { obstacle, ..objects::pod(pod, &kube_nodes) });
    }
    for (slot, pvc) in pvcs {
        slots.entry(slot).or_default().claim = Some(pvc);
    }
    slots
}
