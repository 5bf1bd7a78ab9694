//! The pod of a node.
//!
//! Its template has nothing of how many nodes there are, who is a member, or which version the operator and the chart are: a pod
//! that was made from another template is outdated and gets restarted.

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

use crate::cluster::build::port::{self, Port};
use crate::cluster::build::{labels, matching, selector_labels};
use crate::cluster::desired::{Identity, PodShape, SpecHash};

/// Where a node's volume is mounted.
const VOLUME_PATH: &str = "/var/lib/holdfast";
/// The data directory. It is below, because a volume may come with a `lost+found`, and a restore puts things beside it.
pub(super) const DATA_DIR: &str = "/var/lib/holdfast/data";
/// Where the Secret's keys are mounted.
pub(crate) const KEYS_PATH: &str = "/etc/holdfast/keys";
/// The name of that volume.
const KEYS_VOLUME: &str = "keys";
/// The user that the image is made for, and the group of the volumes' files.
const USER: i64 = 65_532;
/// Hex digits of a hash: enough to tell templates of one cluster apart.
const HASH_DIGITS: usize = 16;

/// The template of a cluster's pods, with its own hash as an annotation.
#[must_use]
pub fn pod_template(identity: &Identity, shape: &PodShape) -> PodTemplateSpec {
    let mut pod_labels = shape.own.labels.clone();
    pod_labels.extend(labels(identity));
    let metadata = ObjectMeta {
        labels: Some(pod_labels),
        annotations: Some(shape.own.annotations.clone()),
        ..ObjectMeta::default()
    };
    let mut template = PodTemplateSpec { metadata: Some(metadata), spec: Some(member_pod(identity, shape)) };
    let SpecHash(hash) = spec_hash(&template);
    if let Some(annotations) = annotations_of(&mut template) {
        annotations.insert(ANNOTATION_SPEC_HASH.to_owned(), hash);
    }
    template
}

/// The hash of a template as it is here, without the annotation that has it. An API server adds defaults to a template, other
/// ones in other versions: what comes back from there has no such hash.
#[must_use]
pub fn spec_hash(template: &PodTemplateSpec) -> SpecHash {
    let mut hashed = template.clone();
    if let Some(annotations) = annotations_of(&mut hashed) {
        annotations.remove(ANNOTATION_SPEC_HASH);
    }
    let text = serde_json::to_value(&hashed).expect("a template is plain data").to_string();
    let mut digest = format!("{:x}", Sha256::digest(text));
    digest.truncate(HASH_DIGITS);
    SpecHash(digest)
}

fn annotations_of(template: &mut PodTemplateSpec) -> Option<&mut BTreeMap<String, String>> {
    template.metadata.as_mut()?.annotations.as_mut()
}

/// The pod of a node.
fn member_pod(identity: &Identity, shape: &PodShape) -> PodSpec {
    let container = Container {
        command: Some(vec!["holdfast".to_owned(), "serve".to_owned()]),
        env: Some(environment(identity, shape)),
        ports: Some(Vec::from(port::ALL.map(Port::container_port))),
        // An election is over before this says no: it must not take all members out of the client Service.
        readiness_probe: Some(Probe {
            period_seconds: Some(2),
            failure_threshold: Some(3),
            timeout_seconds: Some(2),
            ..probe("/readyz")
        }),
        // Answered before the stores are open, however long that takes, so that no startup probe is needed.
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
        // Handing over the leadership and ending streams takes a node up to 25 seconds.
        termination_grace_period_seconds: Some(60),
        ..pod(shape)
    }
}

/// What all pods have that work on a node's data.
pub(super) fn pod(shape: &PodShape) -> PodSpec {
    let secrets = shape.image.pull_secrets.iter().map(|name| LocalObjectReference { name: name.clone() });
    let secrets: Vec<LocalObjectReference> = secrets.collect();
    let tolerations = &shape.scheduling.tolerations;
    PodSpec {
        automount_service_account_token: Some(false),
        // They would put a variable for each Service of the namespace beside the node's own.
        enable_service_links: Some(false),
        image_pull_secrets: (!secrets.is_empty()).then_some(secrets),
        node_selector: non_empty(&shape.scheduling.node_selector),
        priority_class_name: shape.scheduling.priority_class_name.clone(),
        tolerations: (!tolerations.is_empty()).then(|| tolerations.clone()),
        security_context: Some(pod_security()),
        ..PodSpec::default()
    }
}

/// What a pod may that has to do with a node's data: no more than the strictest standard of Kubernetes allows.
pub(crate) fn pod_security() -> PodSecurityContext {
    PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: Some(USER),
        run_as_group: Some(USER),
        fs_group: Some(USER),
        // A look at every file of a large volume would keep the pod from starting.
        fs_group_change_policy: Some("OnRootMismatch".to_owned()),
        seccomp_profile: Some(SeccompProfile {
            type_: "RuntimeDefault".to_owned(),
            ..SeccompProfile::default()
        }),
        ..PodSecurityContext::default()
    }
}

/// The same for its containers.
pub(crate) fn container_security() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), ..Capabilities::default() }),
        read_only_root_filesystem: Some(true),
        ..SecurityContext::default()
    }
}

/// An image as Kubernetes names it: its repository with what says which one it is. There is none without a repository.
pub(crate) fn image_reference(image: &ImageSpec) -> Option<String> {
    let ImageSpec { repository, tag, digest, pull_policy: _, pull_secrets: _ } = image;
    let repository = repository.as_ref()?;
    Some(match (digest, tag) {
        (Some(digest), _) => format!("{repository}@{digest}"),
        (None, Some(tag)) => format!("{repository}:{tag}"),
        (None, None) => repository.clone(),
    })
}

/// When an image is fetched, as Kubernetes has it.
pub(crate) const fn pull_policy(policy: PullPolicy) -> &'static str {
    match policy {
        PullPolicy::Always => "Always",
        PullPolicy::IfNotPresent => "IfNotPresent",
        PullPolicy::Never => "Never",
    }
}

/// What all containers have that work on a node's data.
pub(super) fn container(shape: &PodShape) -> Container {
    Container {
        name: names::CONTAINER.to_owned(),
        image: Some(shape.image.reference.clone()),
        image_pull_policy: Some(pull_policy(shape.image.pull_policy).to_owned()),
        resources: Some(ResourceRequirements {
            requests: non_empty(&shape.resources.requests),
            limits: non_empty(&shape.resources.limits),
            ..ResourceRequirements::default()
        }),
        // A node says why it ends, and the log's last lines do where it could not.
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        security_context: Some(container_security()),
        ..Container::default()
    }
}

/// The volume of the node's claim.
pub(super) fn data_mount() -> VolumeMount {
    VolumeMount { name: DATA_VOLUME.to_owned(), mount_path: VOLUME_PATH.to_owned(), ..VolumeMount::default() }
}

/// All settings of a node. Each pod knows itself by its name, and the others by that of their Service.
fn environment(identity: &Identity, shape: &PodShape) -> Vec<EnvVar> {
    let nodes = format!("{}.{}.svc", names::nodes_service(&identity.name), identity.namespace);
    let everywhere = |port: Port| format!("0.0.0.0:{}", port.number);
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
    // Kubernetes fills in `$(…)` from what stands above it.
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
    let values =
        values.map(|(name, value)| EnvVar { name: name.to_owned(), value: Some(value), ..EnvVar::default() });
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

/// Stays on a machine that does not answer, for as long as that takes. Kubernetes would delete the pod after five minutes, past
/// every disruption budget, and the data is on that machine or bound to the pod that runs there.
fn tolerate_forever(taint: &str) -> Toleration {
    Toleration {
        key: Some(format!("node.kubernetes.io/{taint}")),
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    }
}

/// Keeps the nodes on machines of their own. Not by a topology spread constraint: one of those lets two pods onto a machine once
/// each has one, and has no say at all about machines that lack the label of another, as those without a zone do.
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

/// Spreads the nodes evenly over zones: there may be more nodes than zones.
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

/// A map, unless it is empty: leaving it out is how Kubernetes writes that.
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
