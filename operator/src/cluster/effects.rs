//! Finds the fields of a valid spec that have no effect on this cluster, or a harmful one.

use std::collections::BTreeMap;

use holdfast_api::cluster::MemberProblem;
use holdfast_crds::{HoldfastCluster, HoldfastClusterSpec};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::Value;

use crate::cluster::validate::InvalidSpec;
use crate::condition::{ConditionStatus, ConditionValue, reason_of, set_condition};

const VARIABLES_IGNORED: &str = "VariablesIgnored";

/// Returns the name of each API's field, and its namespace if it is enabled.
pub(crate) fn api_namespaces(spec: &HoldfastClusterSpec) -> [(&'static str, Option<&str>); 2] {
    [
        ("etcd", spec.etcd.as_ref().filter(|api| api.enabled).map(|api| &*api.namespace)),
        ("zookeeper", spec.zookeeper.as_ref().filter(|api| api.enabled).map(|api| &*api.namespace)),
    ]
}

/// The APIs that serve no clients, each with its namespace.
pub(crate) type UnusedNamespaces = BTreeMap<String, String>;

/// Finds them in the members' refusals.
pub(crate) fn unused_namespaces(refusals: &BTreeMap<String, MemberProblem>) -> UnusedNamespaces {
    refusals.iter().filter_map(|(api, refusal)| Some((api.clone(), refusal.namespace.clone()?))).collect()
}

/// Returns the names and the definitions of the variables that apply only to the bootstrap of an empty cluster.
fn bootstrap_variables(spec: &HoldfastClusterSpec) -> impl Iterator<Item = (&str, &Value)> {
    let containers = spec.pod_template.spec.iter().filter_map(|pod| pod["containers"].as_array()).flatten();
    let variables = containers.filter_map(|container| container["env"].as_array()).flatten();
    let named = variables.filter_map(|variable| Some((variable["name"].as_str()?, variable)));
    named.filter(|(name, _)| name.starts_with("HOLDFAST_FOUND_"))
}

/// Returns the changes since the `earlier` spec that a bootstrapped cluster cannot follow.
pub(crate) fn refused_edits(
    cluster: &HoldfastCluster,
    earlier: &HoldfastClusterSpec,
    unused: &UnusedNamespaces,
) -> Vec<InvalidSpec> {
    let mut faults = Vec::new();
    // The CRD refuses this too, unless it is an older one.
    if earlier.security.is_some() && cluster.spec.security.is_none() {
        let reason = "cannot be removed; to open the cluster, set its mode to Open".to_owned();
        faults.push(InvalidSpec { field: "spec.security".to_owned(), reason });
    }
    let Some(status) = cluster.status.as_ref().filter(|status| status.cluster_id.is_some()) else {
        return faults;
    };
    // Members serve a disabled API until they have restarted.
    let is_updated =
        reason_of(&status.conditions, "MembersUpToDate").is_none_or(|reason| reason == "AllUpdated");
    let named = [
        earlier.etcd.as_ref().map(|api| &*api.namespace),
        earlier.zookeeper.as_ref().map(|api| &*api.namespace),
    ];
    let served = if is_updated { api_namespaces(earlier).map(|(_, namespace)| namespace) } else { named };
    for (old, (api, new)) in served.into_iter().zip(api_namespaces(&cluster.spec)) {
        let Some((old, new)) = old.zip(new) else { continue };
        let is_unused = unused.get(api).is_some_and(|namespace| namespace == old);
        if old != new && !is_unused {
            let reason = format!(
                "clients have their data and their locks in {old}, and would not find them in {new}; to switch all the \
                 same, set enabled to false, wait until the cluster is Ready, and set it to true again"
            );
            faults.push(InvalidSpec { field: format!("spec.{api}.namespace"), reason });
        }
    }
    let is_new = |variable: &_| !bootstrap_variables(earlier).any(|old| old == *variable);
    faults.extend(bootstrap_variables(&cluster.spec).filter(is_new).map(|(name, _)| InvalidSpec {
        field: "spec.podTemplate.spec".to_owned(),
        reason: format!("{name} has no effect after the bootstrap; for the history, use spec.retention"),
    }));
    faults
}

/// Sets or removes the condition about variables that a restore has ignored.
pub(crate) fn report_variables(conditions: &mut Vec<Condition>, cluster: &HoldfastCluster, now: Timestamp) {
    let names: Vec<&str> = bootstrap_variables(&cluster.spec).map(|(name, _)| name).collect();
    if names.is_empty() || cluster.spec.bootstrap.is_none() {
        return conditions.retain(|condition| condition.type_ != VARIABLES_IGNORED);
    }
    let message =
        format!("a cluster from a backup ignores {}; for the history, use spec.retention", names.join(", "));
    let value = ConditionValue { status: ConditionStatus::True, reason: "Restored".into(), message };
    set_condition(conditions, VARIABLES_IGNORED, value, cluster.metadata.generation, now);
}

#[cfg(test)]
mod tests {
    use holdfast_crds::HoldfastCluster;
    use serde_json::{Value, json};

    use super::{MemberProblem, UnusedNamespaces, refused_edits, report_variables, unused_namespaces};
    use crate::fixtures::at;

    fn cluster(spec: &Value, status: &Value) -> HoldfastCluster {
        serde_json::from_value(json!({ "metadata": {}, "spec": spec, "status": status })).unwrap()
    }

    fn with_versions(value: &str) -> Value {
        let env = json!([{ "name": "HOLDFAST_FOUND_HISTORY_VERSIONS", "value": value }]);
        json!({ "podTemplate": { "spec": { "containers": [{ "name": "holdfast", "env": env }] } } })
    }

    #[test]
    fn a_running_cluster_refuses_the_edits_that_it_cannot_follow() {
        let api =
            |name: &str, enabled, namespace| json!({ name: { "enabled": enabled, "namespace": namespace } });
        let running = json!({ "clusterId": "c" });
        let pending = json!({ "type": "MembersUpToDate", "status": "False", "reason": "UpdatePending", "message": "", "lastTransitionTime": at(0) });
        let rolling = json!({ "clusterId": "c", "conditions": [pending] });
        for (old, new, status, faults) in [
            (api("zookeeper", true, "a"), api("zookeeper", true, "b"), &running, 1),
            (api("etcd", true, "a"), api("etcd", true, "b"), &running, 1),
            (api("etcd", true, "a"), api("etcd", true, "b"), &json!({}), 0),
            (api("etcd", true, "a"), api("etcd", false, "b"), &running, 0),
            (api("etcd", false, "a"), api("etcd", true, "b"), &running, 0),
            (api("etcd", false, "a"), api("etcd", true, "b"), &rolling, 1),
            (json!({}), with_versions("1"), &running, 1),
            (with_versions("2"), with_versions("1"), &running, 1),
            (with_versions("1"), with_versions("1"), &running, 0),
            (with_versions("1"), json!({}), &running, 0),
        ] {
            let found =
                refused_edits(&cluster(&new, status), &cluster(&old, status).spec, &UnusedNamespaces::new());
            assert_eq!(found.len(), faults, "{old} to {new} with {status}");
        }
    }

    #[test]
    fn only_an_api_that_serves_no_clients_may_leave_its_namespace() {
        let serving = |namespace| {
            cluster(
                &json!({ "zookeeper": { "enabled": true, "namespace": namespace } }),
                &json!({ "clusterId": "c" }),
            )
        };
        let earlier = serving("a").spec;
        for (api, namespace, faults) in [("zookeeper", "a", 0), ("zookeeper", "c", 1), ("etcd", "a", 1)] {
            let problem =
                json!({ "id": "0000000000000001", "cause": api, "detail": "", "namespace": namespace });
            let problem: MemberProblem = serde_json::from_value(problem).unwrap();
            let unused = unused_namespaces(&[(api.to_owned(), problem)].into());
            assert_eq!(refused_edits(&serving("b"), &earlier, &unused).len(), faults, "{api} {namespace}");
        }
    }

    #[test]
    fn a_condition_names_the_variables_that_a_restore_ignores() {
        let mut spec = with_versions("1");
        spec["bootstrap"] = json!({ "fromBackup": { "claimName": "a", "file": "b" } });
        let mut conditions = Vec::new();
        report_variables(&mut conditions, &cluster(&spec, &json!({})), at(0));
        assert!(conditions[0].message.contains("HOLDFAST_FOUND_HISTORY_VERSIONS"));
        report_variables(&mut conditions, &cluster(&with_versions("1"), &json!({})), at(0));
        assert_eq!(conditions, []);
    }
}
