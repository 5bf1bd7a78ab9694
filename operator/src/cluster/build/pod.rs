//! The pod template of the members.
//!
//! It must not depend on the replica count, the membership, or the version of the operator or the chart,
//! because a pod with a different template is outdated and gets restarted.

use std::collections::BTreeMap;

use holdfast_crds::cluster::{ImageSpec, LogFormat, LogLevel, PullPolicy, Spread};
use holdfast_crds::names::{
    self, ANNOTATION_SPEC_HASH, DATA_VOLUME, SECRET_ADMIN_TOKEN, SECRET_GOSSIP_KEY, SECRET_PEER_KEY,
};
use k8s_openapi::api::core::v1::{
    Affinity, Capabilities, Container, EnvVar, EnvVarSource, HTTPGetAction, LocalObjectReference,
    ObjectFieldSelector, PodAffinityTerm, PodAntiAffinity, PodSecurityContext, PodSpec, PodTemplateSpec,
    Probe, ResourceRequirements, SeccompProfile, SecretVolumeSource, SecurityContext, Toleration,
    TopologySpreadConstraint, Volume, VolumeMount, WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use sha2::{Digest, Sha256};

use crate::backup::store;
use crate::cluster::build::port::{self, Port};
use crate::cluster::build::{labels, matching, security, selector_labels};
use crate::cluster::desired::{Identity, PodShape, SpecHash};

/// Mount path of a member's data volume.
pub(crate) const VOLUME_PATH: &str = "/var/lib/holdfast";
/// The data directory. It is a subdirectory because a volume may contain `lost+found`, and a restore writes
/// temporary files beside it.
pub(super) const DATA_DIR: &str = "/var/lib/holdfast/data";
/// Mount path of the keys Secret.
pub(crate) const KEYS_PATH: &str = "/etc/holdfast/keys";
/// The variable with the path of the encryption keys.
pub(super) const KEY_FILE: &str = "HOLDFAST_ENCRYPTION_KEY_FILE";
/// Name of the volume for the keys Secret.
const KEYS_VOLUME: &str = "keys";
/// The image's user, and the group of the files in the volumes.
const USER: i64 = 65_532;
/// Length of a template hash in hex digits, enough to distinguish the templates of one cluster.
const HASH_DIGITS: usize = 16;

/// Builds the pod template, with its own hash as an annotation.
#[must_use]
pub fn pod_template(identity: &Identity, shape: &PodShape) -> PodTemplateSpec {
    let mut pod_labels = shape.overrides.labels.clone();
    pod_labels.extend(shape.own.labels.clone());
    pod_labels.extend(labels(identity));
    let metadata = ObjectMeta {
        labels: Some(pod_labels),
        annotations: Some(shape.own.annotations.clone()),
        ..ObjectMeta::default()
    };
    let mut pod = member_pod(identity, shape);
    if let Some(settings) = &shape.security {
        security::secure(&mut pod, identity, settings);
        if let Some(issuer) = &shape.region_issuer {
            super::standby::trust(&mut pod, issuer);
        }
    }
    if let Some(file) = provide_encryption_keys(&mut pod, shape) {
        let variable = EnvVar { name: KEY_FILE.to_owned(), value: Some(file), value_from: None };
        pod.containers[0].env.get_or_insert_default().push(variable);
    }
    if let Some(standby) = &shape.standby {
        super::standby::follow(&mut pod, standby);
    }
    shape.overrides.customize_member(&mut pod);
    let mut template = PodTemplateSpec { metadata: Some(metadata), spec: Some(pod) };
    let SpecHash(hash) = spec_hash(&template);
    if let Some(annotations) = annotations_of(&mut template) {
        annotations.insert(ANNOTATION_SPEC_HASH.to_owned(), hash);
    }
    template
}

/// Mounts the encryption keys if they are in a Secret. Returns the path of their file, escaped for a command or a variable.
fn provide_encryption_keys(pod: &mut PodSpec, shape: &PodShape) -> Option<String> {
    let encryption = shape.encryption.as_ref()?;
    let mounted = encryption.secret_ref.as_ref().map(|secret| store::mount_secret(pod, "encryption", secret));
    mounted.or_else(|| encryption.key_file.clone()).map(|file| store::literal(&file))
}

/// Hashes a template without its hash annotation and the variables of the open mode. This is meaningful only for a
/// template built here: an API server adds defaults that vary between its versions.
#[must_use]
pub fn spec_hash(template: &PodTemplateSpec) -> SpecHash {
    let mut hashed = template.clone();
    if let Some(annotations) = annotations_of(&mut hashed) {
        annotations.remove(ANNOTATION_SPEC_HASH);
    }
    if let Some(variables) = hashed.spec.as_mut().and_then(|pod| pod.containers.first_mut()?.env.as_mut()) {
        variables.retain(|variable| !security::is_open_variable(variable));
    }
    let text = serde_json::to_value(&hashed).expect("a template is plain data").to_string();
    let mut digest = hex::encode(Sha256::digest(text));
    digest.truncate(HASH_DIGITS);
    SpecHash(digest)
}

fn annotations_of(template: &mut PodTemplateSpec) -> Option<&mut BTreeMap<String, String>> {
    template.metadata.as_mut()?.annotations.as_mut()
}

/// Builds the pod spec of a member, without the settings of a secured one.
fn member_pod(identity: &Identity, shape: &PodShape) -> PodSpec {
    let container = Container {
        command: Some(vec!["holdfast".to_owned(), "serve".to_owned()]),
        env: Some(environment(identity, shape)),
        ports: Some(port::with_optional(&port::ALL, shape).map(Port::container_port).collect()),
        // Outlasts an election, which must not remove all members from the client Service.
        readiness_probe: Some(Probe {
            period_seconds: Some(2),
            failure_threshold: Some(3),
            timeout_seconds: Some(2),
            ..probe("/readyz")
        }),
        // A member serves this before its stores are open, however long that takes, so it needs no startup
        // probe.
        liveness_probe: Some(Probe {
            period_seconds: Some(10),
            failure_threshold: Some(6),
            timeout_seconds: Some(5),
            ..probe("/livez")
        }),
        volume_mounts: Some(vec![
            data_mount(),
            VolumeMount {
                name: KEYS_VOLUME.to_owned(),
                mount_path: KEYS_PATH.to_owned(),
                read_only: Some(true),
                ..VolumeMount::default()
            },
        ]),
        ..container(shape)
    };
    let keys = SecretVolumeSource {
        secret_name: Some(names::keys_secret(&identity.name)),
        default_mode: Some(0o440),
        ..SecretVolumeSource::default()
    };
    let mut tolerations = Vec::from(["not-ready", "unreachable"].map(tolerate_forever));
    tolerations.extend_from_slice(&shape.scheduling.tolerations);
    PodSpec {
        containers: vec![container],
        volumes: Some(vec![Volume { name: KEYS_VOLUME.to_owned(), secret: Some(keys), ..Volume::default() }]),
        affinity: anti_affinity(identity, shape.scheduling.spread_nodes),
        topology_spread_constraints: zone_spread(identity, shape.scheduling.spread_zones),
        tolerations: Some(tolerations),
        // Transferring leadership and closing streams takes a member up to 25 seconds.
        termination_grace_period_seconds: Some(60),
        ..pod(shape)
    }
}

/// Builds the settings of a pod that do not depend on its ports and volumes.
fn pod(shape: &PodShape) -> PodSpec {
    let secrets = shape.image.pull_secrets.iter().map(|name| LocalObjectReference { name: name.clone() });
    let secrets: Vec<LocalObjectReference> = secrets.collect();
    let tolerations = &shape.scheduling.tolerations;
    PodSpec {
        automount_service_account_token: Some(false),
        // Service links would add variables for each Service in the namespace, beside the member's own.
        enable_service_links: Some(false),
        image_pull_secrets: (!secrets.is_empty()).then_some(secrets),
        node_selector: non_empty(&shape.scheduling.node_selector),
        priority_class_name: shape.scheduling.priority_class_name.clone(),
        tolerations: (!tolerations.is_empty()).then(|| tolerations.clone()),
        security_context: Some(pod_security()),
        ..PodSpec::default()
    }
}

/// The security context of every pod that handles data. It meets the `restricted` Pod Security Standard.
pub(crate) fn pod_security() -> PodSecurityContext {
    PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: Some(USER),
        run_as_group: Some(USER),
        fs_group: Some(USER),
        // Changing the owner of every file in a large volume would delay the pod's start.
        fs_group_change_policy: Some("OnRootMismatch".to_owned()),
        seccomp_profile: Some(SeccompProfile {
            type_: "RuntimeDefault".to_owned(),
            ..SeccompProfile::default()
        }),
        ..PodSecurityContext::default()
    }
}

/// The security context of their containers.
pub(crate) fn container_security() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), ..Capabilities::default() }),
        read_only_root_filesystem: Some(true),
        ..SecurityContext::default()
    }
}

/// Formats an image reference: the repository with its digest or tag. Returns `None` without a repository.
pub(crate) fn image_reference(image: &ImageSpec) -> Option<String> {
    let ImageSpec { repository, tag, digest, pull_policy: _, pull_secrets: _ } = image;
    let repository = repository.as_ref()?;
    Some(match (digest, tag) {
        (Some(digest), _) => format!("{repository}@{digest}"),
        (None, Some(tag)) => format!("{repository}:{tag}"),
        (None, None) => repository.clone(),
    })
}

/// Returns the Kubernetes name of a pull policy.
pub(crate) const fn pull_policy(policy: PullPolicy) -> &'static str {
    match policy {
        PullPolicy::Always => "Always",
        PullPolicy::IfNotPresent => "IfNotPresent",
        PullPolicy::Never => "Never",
    }
}

/// Builds the same for its container.
fn container(shape: &PodShape) -> Container {
    Container {
        name: names::CONTAINER.to_owned(),
        image: Some(shape.image.reference.clone()),
        image_pull_policy: Some(pull_policy(shape.image.pull_policy).to_owned()),
        resources: Some(ResourceRequirements {
            requests: non_empty(&shape.resources.requests),
            limits: non_empty(&shape.resources.limits),
            ..ResourceRequirements::default()
        }),
        // A member writes a termination message. If it could not, the end of its log is used.
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        security_context: Some(container_security()),
        ..Container::default()
    }
}

/// The mount of a member's data volume.
fn data_mount() -> VolumeMount {
    VolumeMount { name: DATA_VOLUME.to_owned(), mount_path: VOLUME_PATH.to_owned(), ..VolumeMount::default() }
}

/// Builds the environment that configures a member. A member takes its name from its pod, and finds the
/// others through the headless Service.
fn environment(identity: &Identity, shape: &PodShape) -> Vec<EnvVar> {
    let nodes = format!("{}.{}.svc", names::nodes_service(&identity.name), identity.namespace);
    // The IPv6 wildcard address accepts IPv4 too.
    let wildcard = if shape.listens_on_ipv6 { "[::]" } else { "0.0.0.0" };
    let everywhere = |port: Port| format!("{wildcard}:{}", port.number);
    let key_file = |key: &str| format!("{KEYS_PATH}/{key}");
    let log_level = match shape.log.level {
        LogLevel::Error => "error",
        LogLevel::Warn => "warn",
        LogLevel::Info => "info",
        LogLevel::Debug => "debug",
        LogLevel::Trace => "trace",
    };
    let log_format = match shape.log.format {
        LogFormat::Json => "json",
        LogFormat::Text => "text",
    };
    let raft = &shape.raft;
    let own_name = EnvVarSource {
        field_ref: Some(ObjectFieldSelector {
            field_path: "metadata.name".to_owned(),
            ..ObjectFieldSelector::default()
        }),
        ..EnvVarSource::default()
    };
    // Must come first: Kubernetes expands `$(…)` only from earlier variables.
    let name = EnvVar { name: "HOLDFAST_NAME".to_owned(), value_from: Some(own_name), ..EnvVar::default() };
    let values = [
        ("HOLDFAST_ADVERTISE_HOST", format!("$(HOLDFAST_NAME).{nodes}")),
        ("HOLDFAST_DATA_DIR", DATA_DIR.to_owned()),
        ("HOLDFAST_API_ADDR", everywhere(port::API)),
        ("HOLDFAST_PEER_ADDR", everywhere(port::PEER)),
        ("HOLDFAST_GOSSIP_ADDR", everywhere(port::GOSSIP)),
        ("HOLDFAST_OPS_ADDR", everywhere(port::OPS)),
        ("HOLDFAST_GOSSIP_SEEDS", format!("{nodes}:{}", port::GOSSIP.number)),
        ("HOLDFAST_PEER_KEY_FILE", key_file(SECRET_PEER_KEY)),
        ("HOLDFAST_GOSSIP_KEY_FILE", key_file(SECRET_GOSSIP_KEY)),
        ("HOLDFAST_ADMIN_TOKEN_FILE", key_file(SECRET_ADMIN_TOKEN)),
        ("HOLDFAST_RAFT_HEARTBEAT_MS", raft.heartbeat_milliseconds.to_string()),
        ("HOLDFAST_RAFT_ELECTION_MS_MIN", raft.election_timeout_min_milliseconds.to_string()),
        ("HOLDFAST_RAFT_ELECTION_MS_MAX", raft.election_timeout_max_milliseconds.to_string()),
        ("HOLDFAST_SNAPSHOT_MB_PER_S", shape.snapshot_megabytes_per_second.to_string()),
        ("HOLDFAST_LOG_LEVEL", log_level.to_owned()),
        ("HOLDFAST_LOG_FORMAT", log_format.to_owned()),
    ];
    let zookeeper = shape.zookeeper_namespace.iter().flat_map(|namespace| {
        [
            ("HOLDFAST_ZOOKEEPER_LISTEN", everywhere(port::ZOOKEEPER)),
            ("HOLDFAST_ZOOKEEPER_NAMESPACE", namespace.clone()),
        ]
    });
    let etcd = shape.etcd_namespace.iter().flat_map(|namespace| {
        [("HOLDFAST_ETCD_LISTEN", everywhere(port::ETCD)), ("HOLDFAST_ETCD_NAMESPACE", namespace.clone())]
    });
    let variable = |(name, value): (&str, String)| EnvVar {
        name: name.to_owned(),
        value: Some(value),
        ..EnvVar::default()
    };
    let plaintext = (shape.allows_plaintext && shape.security.is_some())
        .then(|| ("HOLDFAST_ZOOKEEPER_ALLOW_PLAINTEXT", "true".to_owned()));
    let open = security::OPEN_VARIABLES.into_iter().filter(|_| shape.security.is_none());
    let open = open.map(|(name, value)| (name, value.to_owned()));
    let values = values.into_iter().chain(etcd).chain(zookeeper).chain(plaintext).chain(open).map(variable);
    std::iter::once(name).chain(values).collect()
}

fn probe(path: &str) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String(port::OPS.name.to_owned()),
            ..HTTPGetAction::default()
        }),
        ..Probe::default()
    }
}

/// Tolerates a Kubernetes node's taint without a time limit. By default the pod would be evicted after five
/// minutes, regardless of any disruption budget, although its data is on that node or attached to it.
fn tolerate_forever(taint: &str) -> Toleration {
    Toleration {
        key: Some(format!("node.kubernetes.io/{taint}")),
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    }
}

/// Spreads members across Kubernetes nodes with pod anti-affinity. A topology spread constraint would allow a
/// second pod on a node once each has one, and would ignore nodes that lack the label of another constraint,
/// such as the zone.
fn anti_affinity(identity: &Identity, spread: Spread) -> Option<Affinity> {
    let others = PodAffinityTerm {
        label_selector: Some(matching(selector_labels(identity))),
        topology_key: "kubernetes.io/hostname".to_owned(),
        ..PodAffinityTerm::default()
    };
    let apart = match spread {
        Spread::Required => PodAntiAffinity {
            required_during_scheduling_ignored_during_execution: Some(vec![others]),
            ..PodAntiAffinity::default()
        },
        Spread::Preferred => PodAntiAffinity {
            preferred_during_scheduling_ignored_during_execution: Some(vec![WeightedPodAffinityTerm {
                weight: 100,
                pod_affinity_term: others,
            }]),
            ..PodAntiAffinity::default()
        },
        Spread::None => return None,
    };
    Some(Affinity { pod_anti_affinity: Some(apart), ..Affinity::default() })
}

/// Spreads members evenly across zones. Anti-affinity would not do, as there may be more members than zones.
fn zone_spread(identity: &Identity, spread: Spread) -> Option<Vec<TopologySpreadConstraint>> {
    let otherwise = match spread {
        Spread::Required => "DoNotSchedule",
        Spread::Preferred => "ScheduleAnyway",
        Spread::None => return None,
    };
    Some(vec![TopologySpreadConstraint {
        max_skew: 1,
        topology_key: "topology.kubernetes.io/zone".to_owned(),
        when_unsatisfiable: otherwise.to_owned(),
        label_selector: Some(matching(selector_labels(identity))),
        ..TopologySpreadConstraint::default()
    }])
}

/// Returns `None` for an empty map, because Kubernetes omits empty maps.
fn non_empty<Value: Clone>(map: &BTreeMap<String, Value>) -> Option<BTreeMap<String, Value>> {
    (!map.is_empty()).then(|| map.clone())
}

#[cfg(test)]
mod tests {
    use holdfast_crds::cluster::ImageSpec;

    use super::image_reference;

    #[test]
    fn a_digest_wins_over_a_tag() {
        let repository = Some("registry.example/holdfast".to_owned());
        let tagged = ImageSpec { repository, tag: Some("1.2.3".to_owned()), ..ImageSpec::default() };
        assert_eq!(image_reference(&tagged).as_deref(), Some("registry.example/holdfast:1.2.3"));
        let pinned = ImageSpec { digest: Some("sha256:ab".to_owned()), ..tagged };
        assert_eq!(image_reference(&pinned).as_deref(), Some("registry.example/holdfast@sha256:ab"));
        assert_eq!(image_reference(&ImageSpec::default()), None);
    }
}
