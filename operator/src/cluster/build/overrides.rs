//! Applies the user's overrides to pods and Jobs, and `spec.labels` to other objects.
//!
//! The merge works on JSON. The typed merge of `k8s-openapi` would replace a `nodeSelector` as a whole, and reset
//! the required fields that a partial list item omits.

use std::collections::BTreeMap;

use holdfast_crds::names::{ANNOTATION_LABELS, CONTAINER};
use holdfast_crds::{HoldfastCluster, HoldfastClusterSpec};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Map, Value, json};

use crate::cluster::{last_valid, validate};

/// The lists of the operator's pods whose items are merged, each with the field that identifies an item.
const MERGE_KEYS: [(&str, &str); 6] = [
    ("containers", "name"),
    ("env", "name"),
    ("imagePullSecrets", "name"),
    ("topologySpreadConstraints", "topologyKey"),
    ("volumeMounts", "mountPath"),
    ("volumes", "name"),
];
/// Pod fields that Jobs do not get. A sidecar would keep a Job from completing, and the others are tuned for members.
const NOT_FOR_JOBS: [&str; 5] = [
    "initContainers",
    "readinessGates",
    "resources",
    "terminationGracePeriodSeconds",
    "topologySpreadConstraints",
];

/// The settings that apply to the pods of both members and Jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides {
    /// `spec.labels`.
    pub(crate) labels: BTreeMap<String, String>,
    /// `spec.podTemplate.labels` and `spec.podTemplate.annotations`.
    pod_labels: BTreeMap<String, String>,
    pod_annotations: BTreeMap<String, String>,
    /// Whether the platform assigns the user and group IDs.
    is_user_assigned: bool,
    /// `spec.podTemplate.spec`, if it is valid.
    pod: Option<Value>,
}

impl Overrides {
    /// Returns the overrides of the spec that is in effect, which is the last valid one.
    #[must_use]
    pub fn of(cluster: &HoldfastCluster) -> Self {
        Self::of_spec(last_valid::recorded(cluster).as_ref().unwrap_or(&cluster.spec), cluster)
    }

    pub(crate) fn of_spec(spec: &HoldfastClusterSpec, cluster: &HoldfastCluster) -> Self {
        let platform = cluster.status.as_ref().and_then(|status| status.platform).unwrap_or_default();
        Self {
            labels: spec.labels.clone(),
            pod_labels: spec.pod_template.labels.clone(),
            pod_annotations: spec.pod_template.annotations.clone(),
            is_user_assigned: spec.pod_template.assigned_user.unwrap_or(platform.assigns_user),
            pod: spec.pod_template.spec.clone().filter(|pod| validate::pod_errors(pod).is_empty()),
        }
    }

    /// Applies the overrides to a member's pod.
    pub(super) fn customize_member(&self, pod: &mut PodSpec) {
        self.customize(pod, self.pod.as_ref());
    }

    fn customize(&self, pod: &mut PodSpec, patch: Option<&Value>) {
        if let Some(context) = pod.security_context.as_mut().filter(|_| self.is_user_assigned) {
            context.run_as_user = None;
            context.run_as_group = None;
            context.fs_group = None;
        }
        if let Some(patch) = patch {
            let mut merged = json!(pod);
            merge(&mut merged, patch, "");
            *pod = serde_json::from_value(merged).expect("both parts are valid pod specs");
        }
    }
}

/// Applies the overrides to a Job. Its first container takes the place of the member's.
pub fn customize_job(job: &mut Job, overrides: &Overrides) {
    set_labels(&mut job.metadata, &overrides.labels);
    let Some(template) = job.spec.as_mut().map(|spec| &mut spec.template) else { return };
    let metadata = template.metadata.get_or_insert_default();
    set_labels(metadata, &overrides.labels);
    for (own, added) in [
        (&mut metadata.labels, &overrides.pod_labels),
        (&mut metadata.annotations, &overrides.pod_annotations),
    ] {
        for (key, value) in added {
            own.get_or_insert_default().entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
    let Some(pod) = &mut template.spec else { return };
    let patch = overrides.pod.as_ref().map(|patch| for_job(patch, &json!(pod.containers.first())));
    overrides.customize(pod, patch.as_ref());
}

/// Returns the part of a pod override that applies to a Job with this container.
fn for_job(patch: &Value, own: &Value) -> Value {
    let member = items(&patch["containers"]).find(|container| container["name"] == CONTAINER);
    let member = member.unwrap_or(&Value::Null);
    let has = |list: &Value, item: &Value| items(list).any(|other| other["name"] == item["name"]);
    let env: Vec<&Value> = items(&member["env"]).filter(|variable| !has(&own["env"], variable)).collect();
    let volumes: Vec<&Value> =
        items(&patch["volumes"]).filter(|volume| has(&member["volumeMounts"], volume)).collect();
    let mut share = patch.clone();
    for field in NOT_FOR_JOBS {
        share[field] = Value::Null;
    }
    // Anti-affinity to the members could leave no Kubernetes node for a Job.
    let nodes = &patch["affinity"]["nodeAffinity"];
    share["affinity"] = if nodes.is_null() { Value::Null } else { json!({"nodeAffinity": nodes}) };
    share["volumes"] = json!(volumes);
    share["containers"] = json!([{
        "name": own["name"],
        "env": env,
        "envFrom": member["envFrom"],
        "securityContext": member["securityContext"],
        "volumeMounts": member["volumeMounts"],
    }]);
    share
}

/// Returns the items of a JSON array, or none for another value.
pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Merges a patch into the value of `field`. Unlike in a strategic merge patch, a null removes nothing and
/// tolerations are appended, so that an override cannot drop a setting by accident.
fn merge(target: &mut Value, patch: &Value, field: &str) {
    let key = MERGE_KEYS.iter().find(|(list, _)| *list == field).map(|(_, key)| *key);
    match (target, patch) {
        (_, Value::Null) => {}
        (Value::Object(target), Value::Object(patch)) => {
            for (field, patch) in patch.iter().filter(|(_, patch)| !patch.is_null()) {
                merge(target.entry(field).or_insert(Value::Null), patch, field);
            }
        }
        (Value::Array(target), Value::Array(patch)) if key.is_some() || field == "tolerations" => {
            // Items of the patch are not merged with each other: two constraints may have the same topology key.
            let mut unmerged: Vec<usize> = (0..target.len()).collect();
            for item in patch {
                let is_same = |at: &usize| key.is_some_and(|key| target[*at][key] == item[key]);
                match unmerged.iter().position(is_same) {
                    Some(found) => merge(&mut target[unmerged.remove(found)], item, ""),
                    None => target.push(item.clone()),
                }
            }
        }
        (target, patch) => target.clone_from(patch),
    }
}

/// Gives an object the user's labels and removes those of an earlier spec. Returns the equivalent merge patch of its
/// metadata, or `None` if nothing changed.
pub(crate) fn set_labels(metadata: &mut ObjectMeta, labels: &BTreeMap<String, String>) -> Option<Value> {
    let earlier = metadata.annotations.as_mut().and_then(|annotations| annotations.remove(ANNOTATION_LABELS));
    if earlier.is_none() && labels.is_empty() {
        return None;
    }
    let present = metadata.labels.get_or_insert_default();
    let mut changes = Map::new();
    for key in earlier.iter().flat_map(|keys| keys.split(',')).filter(|key| !labels.contains_key(*key)) {
        present.remove(key);
        changes.insert(key.to_owned(), Value::Null);
    }
    for (key, value) in labels {
        if present.insert(key.clone(), value.clone()).as_ref() != Some(value) {
            changes.insert(key.clone(), json!(value));
        }
    }
    let keys = (!labels.is_empty()).then(|| labels.keys().map(String::as_str).collect::<Vec<_>>().join(","));
    if let Some(keys) = &keys {
        metadata.annotations.get_or_insert_default().insert(ANNOTATION_LABELS.to_owned(), keys.clone());
    }
    (!changes.is_empty() || keys != earlier)
        .then(|| json!({"labels": changes, "annotations": {ANNOTATION_LABELS: keys}}))
}

#[cfg(test)]
mod tests {
    use holdfast_crds::names::ANNOTATION_LAST_VALID_SPEC;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
    use kube::ResourceExt;
    use serde_json::json;

    use super::{Overrides, for_job, set_labels};
    use crate::fixtures::cluster;

    #[test]
    fn only_the_labels_of_an_earlier_spec_are_removed() {
        let label = |key: &str| (key.to_owned(), "1".to_owned());
        let mut metadata = ObjectMeta { labels: Some([label("foreign")].into()), ..ObjectMeta::default() };
        assert_eq!(set_labels(&mut metadata, &[].into()), None);
        assert!(set_labels(&mut metadata, &[label("a"), label("b")].into()).is_some());
        assert_eq!(set_labels(&mut metadata, &[label("a"), label("b")].into()), None);
        let patch = json!({"labels": {"a": null, "b": null}, "annotations": {"holdfast.dev/labels": null}});
        assert_eq!(set_labels(&mut metadata, &[].into()), Some(patch));
        assert_eq!(metadata.labels, Some([label("foreign")].into()));
    }

    #[test]
    fn a_job_keeps_its_own_variables() {
        let patch = json!({"containers": [{"name": "holdfast", "env": [{"name": "A"}, {"name": "B"}]}]});
        let share = for_job(&patch, &json!({"name": "backup", "env": [{"name": "A", "value": "own"}]}));
        assert_eq!(share["containers"][0]["env"], json!([{"name": "B"}]));
    }

    #[test]
    fn jobs_never_get_an_invalid_override() {
        let valid = cluster(|spec| spec.pod_template.spec = Some(json!({"serviceAccountName": "a"})));
        let mut invalid = cluster(|spec| spec.pod_template.spec = Some(json!({"hostNetwork": true})));
        assert_eq!(Overrides::of(&invalid), Overrides::default());
        let record = json!({"uid": valid.uid(), "spec": valid.spec}).to_string();
        invalid.annotations_mut().insert(ANNOTATION_LAST_VALID_SPEC.to_owned(), record);
        assert_eq!(Overrides::of(&invalid).pod, valid.spec.pod_template.spec);
    }
}
