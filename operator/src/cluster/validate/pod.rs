//! Validates `spec.podTemplate.spec`. It must be part of a pod spec, and keep everything that the operator depends on.
//! The API server checks the merged template afterwards.

use std::path::{Component, Path};

use holdfast_crds::names::CONTAINER;
use k8s_openapi::api::core::v1::{Container, PodSpec};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cluster::build::{is_member_port, items};
use crate::cluster::validate::{InvalidSpec, SpecErrors};

const FIELD: &str = "spec.podTemplate.spec";
const RESERVED: &str = "reserved for the operator";

/// Pod fields that would change a member's identity, address or lifetime.
const RESERVED_POD_FIELDS: [&str; 8] = [
    "activeDeadlineSeconds",
    "ephemeralContainers",
    "hostNetwork",
    "hostname",
    "hostnameOverride",
    "nodeName",
    "restartPolicy",
    "subdomain",
];
/// The fields of the member's container that may be set.
const CONTAINER_FIELDS: [&str; 8] = [
    "name",
    "env",
    "envFrom",
    "lifecycle",
    "livenessProbe",
    "readinessProbe",
    "securityContext",
    "volumeMounts",
];
/// The volumes of members and Jobs. Names that start with `holdfast-` are reserved too.
const VOLUMES: [&str; 6] = ["backup", "client-ca", "data", "keys", "kubernetes", "tls"];
/// The directories in which those volumes are mounted.
const MOUNT_PATHS: [&str; 3] = ["/backup", "/etc/holdfast", "/var/lib/holdfast"];
/// The `HOLDFAST_` variables that may be set, by the start of the rest of their names.
const SETTINGS: [&str; 17] = [
    "AUDIT_",
    "COMPACTION_",
    "ETCD_MAX_",
    "ETCD_PLAINTEXT_SNAPSHOTS",
    "ZOOKEEPER_MAX_",
    "CONSOLE",
    "DISK_RESERVE_",
    "MAX_CLUSTER_LEVEL",
    "FOUND_",
    "JWT_LIFETIME_HOURS",
    "KUBERNETES_API_URL",
    "KUBERNETES_ISSUER",
    "OIDC_CLIENTS",
    // Only members of 0.4.0 read it. A spec that has it must stay valid.
    "PROTECT_HISTORY",
    "RAFT_KEEP_",
    "RAFT_SNAPSHOT_",
    "STREAMS_MAX",
];

/// Returns all errors in a pod override.
pub(crate) fn pod_errors(patch: &Value) -> Vec<InvalidSpec> {
    let mut faults = SpecErrors::default();
    let Some(fields) = patch.as_object() else {
        faults.add(FIELD, "must be an object with fields of a pod spec");
        return faults.0;
    };
    // Parsing field by field locates a type error.
    for (name, value) in fields {
        let field = format!("{FIELD}.{name}");
        let part = json!({name: value});
        match PodSpec::deserialize(&part) {
            Ok(_) if RESERVED_POD_FIELDS.contains(&name.as_str()) => faults.add(field, RESERVED),
            Ok(parsed) => check_known(FIELD, &part, &json!(parsed), &mut faults),
            Err(error) => faults.add(field, error.to_string()),
        }
    }
    let Ok(pod) = PodSpec::deserialize(patch) else { return faults.0 };
    let volumes: Vec<&str> = pod.volumes.iter().flatten().map(|volume| volume.name.as_str()).collect();
    for name in volumes.iter().filter(|name| VOLUMES.contains(name) || name.starts_with("holdfast-")) {
        faults.add(format!("{FIELD}.volumes[{name}]"), format!("this name is {RESERVED}"));
    }
    let init_containers = pod.init_containers.as_deref().unwrap_or_default();
    for (list, containers) in [("containers", pod.containers.as_slice()), ("initContainers", init_containers)]
    {
        for (at, (container, given)) in containers.iter().zip(items(&patch[list])).enumerate() {
            let field = format!("{FIELD}.{list}[{}]", container.name);
            if containers[..at].iter().any(|earlier| earlier.name == container.name) {
                faults.add(field, "is listed twice");
            } else if list == "containers" && container.name == CONTAINER {
                check_member(&field, container, given, &volumes, &mut faults);
            } else if container.name.is_empty() || container.name == CONTAINER || container.image.is_none() {
                let reason =
                    format!("needs a name of its own and an image; the member's container is {CONTAINER}");
                faults.add(field, reason);
            } else if container.ports.iter().flatten().any(is_member_port) {
                faults.add(format!("{field}.ports"), "the member has a port of the same name or number");
            }
        }
    }
    faults.0
}

/// Reports the fields of `given` that parsing has dropped.
fn check_known(field: &str, given: &Value, parsed: &Value, faults: &mut SpecErrors) {
    for (at, (given, parsed)) in items(given).zip(items(parsed)).enumerate() {
        check_known(&format!("{field}[{at}]"), given, parsed, faults);
    }
    for (name, given) in given.as_object().into_iter().flatten().filter(|(_, given)| !given.is_null()) {
        let field = format!("{field}.{name}");
        match parsed.get(name) {
            Some(parsed) => check_known(&field, given, parsed, faults),
            None => faults.add(field, "unknown field"),
        }
    }
}

fn check_member(
    field: &str,
    container: &Container,
    given: &Value,
    volumes: &[&str],
    faults: &mut SpecErrors,
) {
    let names = given.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
    for name in names.filter(|name| !CONTAINER_FIELDS.contains(name)) {
        let reason = match name {
            "image" | "imagePullPolicy" => "use spec.image",
            "resources" => "use spec.resources",
            _ => RESERVED,
        };
        faults.add(format!("{field}.{name}"), reason);
    }
    for probe in ["livenessProbe", "readinessProbe"] {
        if ["exec", "grpc", "httpGet", "tcpSocket"].iter().any(|action| !given[probe][action].is_null()) {
            faults.add(format!("{field}.{probe}"), "only its times and thresholds can be set");
        }
    }
    for variable in container.env.iter().flatten() {
        let setting = variable.name.strip_prefix("HOLDFAST_");
        if setting.is_some_and(|setting| !SETTINGS.iter().any(|start| setting.starts_with(start))) {
            faults.add(format!("{field}.env[{}]", variable.name), RESERVED);
        }
    }
    for mount in container.volume_mounts.iter().flatten() {
        let field = format!("{field}.volumeMounts[{}]", mount.mount_path);
        let path = Path::new(&mount.mount_path);
        if !path.is_absolute() || path.components().any(|part| part == Component::ParentDir) {
            faults.add(field, "mountPath must be an absolute path without `..`");
        } else if MOUNT_PATHS.iter().any(|own| path.starts_with(own) || Path::new(own).starts_with(path)) {
            faults.add(field, format!("overlaps a directory of the operator: {}", MOUNT_PATHS.join(", ")));
        } else if !volumes.contains(&mount.name.as_str()) {
            faults.add(field, format!("{FIELD}.volumes has no volume named {:?}", mount.name));
        }
    }
}
