//! Machines, volumes and storage classes: objects of the whole Kubernetes cluster, which the operator may not be
//! allowed to read. What it may not read is unknown, and unknown is never gone.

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

use crate::kubernetes::{account, is_forbidden, is_not_found};
use crate::observe::objects::requested;
use crate::observed::{MachineState, Slot, VolumeState};

/// The label by which volumes name the machine that they are on.
const LABEL_HOSTNAME: &str = "kubernetes.io/hostname";

/// Says once what the operator does without.
fn note(what: &'static str, error: &kube::Error) {
    static SAID: Once = Once::new();
    if is_forbidden(error) {
        SAID.call_once(|| {
            info!(
                "no permission to read {what}; members on lost Kubernetes nodes are reported but not \
                 replaced"
            );
        });
    } else {
        debug!(error = account(error), "cannot read {what}");
    }
}

/// How machines do.
pub(super) async fn states(kube: &kube::Client, names: BTreeSet<&str>) -> BTreeMap<String, MachineState> {
    let nodes: &Api<Node> = &Api::all(kube.clone());
    let states = names.into_iter().map(|name| async move {
        let state = match nodes.get_opt(name).await {
            Ok(Some(node)) => state(&node),
            Ok(None) => MachineState::Gone,
            Err(error) => {
                note("Nodes", &error);
                MachineState::Unknown
            }
        };
        (name.to_owned(), state)
    });
    join_all(states).await.into_iter().collect()
}

fn state(node: &Node) -> MachineState {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    let ready = conditions.and_then(|all| all.iter().find(|condition| condition.type_ == "Ready"));
    match ready {
        Some(ready) if ready.status == "True" => MachineState::Ready,
        Some(ready) => {
            let since = ready.last_transition_time.as_ref().map(|time| time.0);
            MachineState::NotReady(since.unwrap_or(Timestamp::UNIX_EPOCH))
        }
        None => MachineState::Unknown,
    }
}

/// How the volume of a claim does. One that a ready pod uses is there.
pub(super) async fn volume(
    kube: &kube::Client,
    claim: &PersistentVolumeClaim,
    is_in_use: bool,
) -> VolumeState {
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    match (phase, name) {
        (Some("Lost"), _) => VolumeState::Lost,
        (Some("Bound"), Some(_)) if is_in_use => VolumeState::Bound,
        (Some("Bound"), Some(name)) => bound(kube, name).await,
        _ => VolumeState::Pending,
    }
}

async fn bound(kube: &kube::Client, name: &str) -> VolumeState {
    let volumes: Api<PersistentVolume> = Api::all(kube.clone());
    let volume = match volumes.get(name).await {
        Ok(volume) => volume,
        Err(error) if is_not_found(&error) => return VolumeState::Lost,
        Err(error) => {
            note("PersistentVolumes", &error);
            return VolumeState::Unknown;
        }
    };
    let homes = homes(&volume);
    let Some(first) = homes.iter().next() else { return VolumeState::Bound };
    let nodes: Api<Node> = Api::all(kube.clone());
    let names = homes.iter().cloned().collect::<Vec<_>>().join(",");
    let there = ListParams::default().labels(&format!("{LABEL_HOSTNAME} in ({names})"));
    match nodes.list_metadata(&there).await {
        Ok(found) if found.items.is_empty() => VolumeState::OnGoneMachine(first.clone()),
        Ok(_) => VolumeState::Bound,
        Err(error) => {
            note("Nodes", &error);
            VolumeState::Unknown
        }
    }
}

/// The only machines that have a volume, by their host names; none if it can be reached from anywhere, or from a zone.
fn homes(volume: &PersistentVolume) -> BTreeSet<String> {
    let affinity = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    let mut homes = BTreeSet::new();
    for term in affinity.map(|selector| selector.node_selector_terms.as_slice()).unwrap_or_default() {
        let expressions = term.match_expressions.as_deref().unwrap_or_default();
        let names = expressions.iter().find(|one| one.key == LABEL_HOSTNAME && one.operator == "In");
        // Any of the terms may hold, so one that names no machine lets the volume be anywhere.
        let Some(names) = names.and_then(|one| one.values.as_ref()) else { return BTreeSet::new() };
        homes.extend(names.iter().cloned());
    }
    homes
}

/// Whether volumes of the claims' class can grow. Asked only when one has another size than is wanted.
pub(super) async fn can_grow(
    kube: &kube::Client,
    cluster: &HoldfastCluster,
    claims: &BTreeMap<Slot, PersistentVolumeClaim>,
) -> Option<bool> {
    let wanted = &cluster.spec.storage.size;
    let claim = claims.values().find(|claim| requested(claim).as_ref() != Some(wanted))?;
    let class = claim.spec.as_ref()?.storage_class_name.clone()?;
    let classes: Api<StorageClass> = Api::all(kube.clone());
    match classes.get(&class).await {
        Ok(class) => Some(class.allow_volume_expansion.unwrap_or(false)),
        Err(error) => {
            note("StorageClasses", &error);
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::{MachineState, Node, PersistentVolume, homes, state};

    #[test]
    fn a_machine_is_ready_only_when_its_kubelet_says_so() {
        let node = |ready: &str| -> Node {
            let condition =
                json!({"type": "Ready", "status": ready, "lastTransitionTime": "2026-01-02T03:04:05Z"});
            from_value(json!({"metadata": {"name": "m1"}, "status": {"conditions": [condition]}})).unwrap()
        };
        assert_eq!(state(&node("True")), MachineState::Ready);
        let since = "2026-01-02T03:04:05Z".parse().unwrap();
        assert_eq!(state(&node("False")), MachineState::NotReady(since));
        assert_eq!(state(&node("Unknown")), MachineState::NotReady(since));
        assert_eq!(state(&from_value(json!({"metadata": {}})).unwrap()), MachineState::Unknown);
    }

    #[test]
    fn a_volume_is_bound_to_machines_only_if_every_term_names_some() {
        let volume = |terms: serde_json::Value| -> PersistentVolume {
            from_value(
                json!({"metadata": {}, "spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}}),
            )
            .unwrap()
        };
        let term = |key: &str, value: &str| json!({"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]});
        let on = |host: &str| term("kubernetes.io/hostname", host);
        let zone = term("topology.kubernetes.io/zone", "z1");
        assert_eq!(homes(&volume(json!([on("m1")]))), ["m1".to_owned()].into());
        assert_eq!(homes(&volume(json!([on("m1"), on("m2")]))).len(), 2);
        assert!(homes(&volume(json!([on("m1"), zone]))).is_empty());
        assert!(homes(&from_value(json!({"metadata": {}, "spec": {}})).unwrap()).is_empty());
    }
}
