//! Evaluates the node affinity of a PersistentVolume.
//!
//! A volume that no Node matches is lost only if it is local to a Kubernetes node. One that is bound to a zone or a
//! rack outlives all Nodes there, and an autoscaler may remove the last of them at any time.

use k8s_openapi::api::core::v1::{
    NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim,
};
use kube::ResourceExt;
use kube::api::ObjectMeta;
use kube::core::{Expression, Selector};

/// The annotation in which the scheduler records the Kubernetes node that a PVC is provisioned for.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The field of a Node that a term can match.
const NAME_FIELD: &str = "metadata.name";
/// Last segments of the topology keys that identify one Kubernetes node, as in `topology.topolvm.io/node`.
const NODE_KEYS: [&str; 7] = ["hostname", "host", "node", "nodename", "node-name", "nodeid", "node-id"];

/// The terms of a volume's affinity. A Node must match one of them.
pub(super) fn terms(volume: &PersistentVolume) -> &[NodeSelectorTerm] {
    let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    required.map(|selector| selector.node_selector_terms.as_slice()).unwrap_or_default()
}

/// Names the Kubernetes node that holds a volume, if every term binds the volume to single nodes.
pub(super) fn local_node(volume: &PersistentVolume, pvc: &PersistentVolumeClaim) -> Option<String> {
    let is_local = volume.spec.as_ref().is_some_and(|spec| spec.local.is_some() || spec.host_path.is_some());
    let selected = pvc.annotations().get(SELECTED_NODE);
    let names_node = |one: &NodeSelectorRequirement| {
        let key = one.key.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
        one.key == NAME_FIELD
            || NODE_KEYS.contains(&key.as_str())
            || selected.is_some_and(|node| values(one).contains(node))
    };
    let node_in = |term: &NodeSelectorTerm| {
        let all = term.match_expressions.iter().chain(&term.match_fields).flatten();
        let listing: Vec<&NodeSelectorRequirement> = all.filter(|one| one.operator == "In").collect();
        let pin = listing.iter().find(|one| names_node(one)).or(listing.first().filter(|_| is_local))?;
        values(pin).first().cloned()
    };
    let nodes: Option<Vec<String>> = terms(volume).iter().map(node_in).collect();
    nodes?.into_iter().next()
}

/// A label selector for the Nodes that can match a term, so that not all Nodes have to be listed.
pub(super) fn candidates(term: &NodeSelectorTerm) -> Selector {
    let listing = term.match_expressions.iter().flatten().filter(|one| one.operator == "In");
    listing.map(|one| Expression::In(one.key.clone(), values(one).iter().cloned().collect())).collect()
}

/// Whether a Node meets all requirements of a term.
pub(super) fn matches(term: &NodeSelectorTerm, node: &ObjectMeta) -> bool {
    let label = |key: &str| node.labels.as_ref()?.get(key);
    let field = |key: &str| node.name.as_ref().filter(|_| key == NAME_FIELD);
    term.match_expressions.iter().flatten().all(|one| is_met(one, label(&one.key)))
        && term.match_fields.iter().flatten().all(|one| is_met(one, field(&one.key)))
}

fn is_met(requirement: &NodeSelectorRequirement, value: Option<&String>) -> bool {
    let is_listed = value.is_some_and(|value| values(requirement).contains(value));
    let number = |text: Option<&String>| text?.parse::<i64>().ok();
    let numbers = number(value).zip(number(values(requirement).first()));
    match requirement.operator.as_str() {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers.is_some_and(|(value, bound)| value > bound),
        "Lt" => numbers.is_some_and(|(value, bound)| value < bound),
        // An unknown operator must not make a volume count as lost.
        _ => true,
    }
}

fn values(requirement: &NodeSelectorRequirement) -> &[String] {
    requirement.values.as_deref().unwrap_or_default()
}
