//! Reads the cluster-scoped objects: Nodes, PersistentVolumes and StorageClasses. The operator may lack
//! permission for them. An object that it cannot read is unknown, and never counts as deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Once;

use futures_util::future::join_all;
use holdfast_crds::HoldfastCluster;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Api;
use kube::api::ListParams;
use tracing::{debug, info};

use crate::cluster::observe::affinity;
use crate::cluster::observe::objects::requested;
use crate::cluster::observed::{KubeNodeState, Slot, VolumeState};
use crate::kubernetes::{describe_error, is_forbidden, is_not_found};

/// Logs a failed read. A missing permission is logged only once.
fn log_unreadable(what: &'static str, error: &kube::Error) {
    static LOGGED: Once = Once::new();
    if is_forbidden(error) {
        LOGGED.call_once(|| {
            info!(
                "no permission to read {what}; members on lost Kubernetes nodes are reported but not \
                 replaced"
            );
        });
    } else {
        debug!(error = describe_error(error), "cannot read {what}");
    }
}

/// Reads the state of each Kubernetes node.
pub(super) async fn states(kube: &kube::Client, names: BTreeSet<&str>) -> BTreeMap<String, KubeNodeState> {
    let nodes: &Api<Node> = &Api::all(kube.clone());
    let states = names.into_iter().map(|name| async move {
        let state = match nodes.get_opt(name).await {
            Ok(Some(node)) => state(&node),
            Ok(None) => KubeNodeState::Gone,
            Err(error) => {
                log_unreadable("Nodes", &error);
                KubeNodeState::Unknown
            }
        };
        (name.to_owned(), state)
    });
    join_all(states).await.into_iter().collect()
}

fn state(node: &Node) -> KubeNodeState {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    let ready = conditions.and_then(|all| all.iter().find(|condition| condition.type_ == "Ready"));
    match ready {
        Some(ready) if ready.status == "True" => KubeNodeState::Ready,
        Some(ready) => {
            let since = ready.last_transition_time.as_ref().map(|time| time.0);
            KubeNodeState::NotReady(since.unwrap_or(Timestamp::UNIX_EPOCH))
        }
        None => KubeNodeState::Unknown,
    }
}

/// Reads the state of a PVC's volume. A volume that a Ready pod uses needs no check.
pub(super) async fn volume(kube: &kube::Client, pvc: &PersistentVolumeClaim, is_in_use: bool) -> VolumeState {
    let phase = pvc.status.as_ref().and_then(|status| status.phase.as_deref());
    let name = pvc.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    match (phase, name) {
        (Some("Lost"), _) => VolumeState::Lost,
        (Some("Bound"), Some(_)) if is_in_use => VolumeState::Bound,
        (Some("Bound"), Some(name)) => bound(kube, pvc, name).await,
        _ => VolumeState::Pending,
    }
}

async fn bound(kube: &kube::Client, pvc: &PersistentVolumeClaim, name: &str) -> VolumeState {
    let volumes: Api<PersistentVolume> = Api::all(kube.clone());
    let volume = match volumes.get(name).await {
        Ok(volume) => volume,
        Err(error) if is_not_found(&error) => return VolumeState::Lost,
        Err(error) => {
            log_unreadable("PersistentVolumes", &error);
            return VolumeState::Unknown;
        }
    };
    let Some(local_node) = affinity::local_node(&volume, pvc) else { return VolumeState::Bound };
    let nodes: Api<Node> = Api::all(kube.clone());
    for term in affinity::terms(&volume) {
        match nodes.list_metadata(&ListParams::default().labels_from(&affinity::candidates(term))).await {
            Ok(found) if found.iter().any(|node| affinity::matches(term, &node.metadata)) => {
                return VolumeState::Bound;
            }
            Ok(_) => {}
            Err(error) => {
                log_unreadable("Nodes", &error);
                return VolumeState::Unknown;
            }
        }
    }
    VolumeState::OnGoneMachine(local_node)
}

/// Whether the PVCs' storage class allows expansion. It is read only if a PVC's size differs from the spec.
pub(super) async fn can_grow(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
    pvcs: &BTreeMap<Slot, PersistentVolumeClaim>,
) -> Option<bool> {
    let wanted = &cluster.spec.storage.size;
    let pvc = pvcs.values().find(|pvc| requested(pvc).as_ref() != Some(wanted))?;
    let class = pvc.spec.as_ref()?.storage_class_name.clone()?;
    let classes: Api<StorageClass> = Api::all(kube.clone());
    match classes.get(&class).await {
        Ok(class) => Some(class.allow_volume_expansion.unwrap_or(false)),
        Err(error) => {
            log_unreadable("StorageClasses", &error);
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::{KubeNodeState, Node, VolumeState, state, volume};
    use crate::fixtures::api_server::ApiServer;

    #[test]
    fn a_kube_node_is_ready_only_if_its_ready_condition_is_true() {
        let node = |ready: &str| -> Node {
            let condition =
                json!({"type": "Ready", "status": ready, "lastTransitionTime": "2026-01-02T03:04:05Z"});
            from_value(json!({"metadata": {"name": "m1"}, "status": {"conditions": [condition]}})).unwrap()
        };
        assert_eq!(state(&node("True")), KubeNodeState::Ready);
        let since = "2026-01-02T03:04:05Z".parse().unwrap();
        assert_eq!(state(&node("False")), KubeNodeState::NotReady(since));
        assert_eq!(state(&node("Unknown")), KubeNodeState::NotReady(since));
        assert_eq!(state(&from_value(json!({"metadata": {}})).unwrap()), KubeNodeState::Unknown);
    }

    /// The state of a volume that was provisioned for the deleted Node m2, while only the Node m1 exists.
    async fn state_of(source: &str, terms: Value) -> VolumeState {
        let labels = json!({"kubernetes.io/hostname": "m1", "topology.topolvm.io/node": "m1", "zone": "a", "disks": "4"});
        let spec = json!({source: {}, "nodeAffinity": {"required": {"nodeSelectorTerms": terms}}});
        let server = ApiServer::with([
            ("nodes/m1", json!({"metadata": {"name": "m1", "labels": labels}})),
            ("persistentvolumes/v1", json!({"metadata": {}, "spec": spec})),
        ]);
        let metadata = json!({"annotations": {"volume.kubernetes.io/selected-node": "m2"}});
        let pvc = json!({"metadata": metadata, "spec": {"volumeName": "v1"}, "status": {"phase": "Bound"}});
        Box::pin(volume(&server.client(), &from_value(pvc).unwrap(), false)).await
    }

    fn requirement(key: &str, operator: &str, value: &str) -> Value {
        json!({"key": key, "operator": operator, "values": [value]})
    }

    fn on(key: &str, value: &str) -> Value {
        json!({"matchExpressions": [requirement(key, "In", value)]})
    }

    #[tokio::test]
    async fn a_local_volume_is_gone_with_its_node_whatever_the_topology_key() {
        for (source, term, local_node) in [
            ("csi", on("kubernetes.io/hostname", "m3"), "m3"),
            ("csi", on("topology.topolvm.io/node", "m3"), "m3"),
            ("csi", on("example.com/server", "m2"), "m2"),
            ("local", on("example.com/server", "s7"), "s7"),
            ("csi", json!({"matchFields": [requirement("metadata.name", "In", "m3")]}), "m3"),
        ] {
            assert_eq!(
                state_of(source, json!([term])).await,
                VolumeState::OnGoneMachine(local_node.to_owned()),
                "{term}"
            );
        }
    }

    #[tokio::test]
    async fn a_volume_is_kept_if_a_node_matches_or_if_it_is_not_local() {
        let gone = on("kubernetes.io/hostname", "m2");
        let empty_zone = on("topology.ebs.csi.aws.com/zone", "b");
        for terms in [
            json!([]),
            json!([gone, on("topology.topolvm.io/node", "m1")]),
            json!([{"matchFields": [requirement("metadata.name", "In", "m1")]}]),
            json!([empty_zone]),
            json!([gone, empty_zone]),
        ] {
            assert_eq!(state_of("csi", terms.clone()).await, VolumeState::Bound, "{terms}");
        }
    }

    #[tokio::test]
    async fn a_node_must_meet_every_requirement_of_a_term() {
        for (key, operator, value, is_met) in [
            ("zone", "In", "a", true),
            ("zone", "In", "b", false),
            ("zone", "NotIn", "a", false),
            ("rack", "NotIn", "a", true),
            ("zone", "Exists", "", true),
            ("zone", "DoesNotExist", "", false),
            ("disks", "Gt", "3", true),
            ("disks", "Lt", "4", false),
        ] {
            let both = [requirement("kubernetes.io/hostname", "In", "m1"), requirement(key, operator, value)];
            let state = state_of("csi", json!([{"matchExpressions": both}])).await;
            assert_eq!(state == VolumeState::Bound, is_met, "{key} {operator} {value}");
        }
    }
}
