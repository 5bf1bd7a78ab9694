//! Validates a `HoldfastCluster` and derives the desired state, with defaults for the omitted image fields.
//!
//! All errors are reported at once. The CRD's CEL rules are evaluated here too, for API servers without CEL.
//! The operator's own checks follow, which compare quantities or need more than a schema can express.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::LazyLock;

use holdfast_crds::HoldfastCluster;
use holdfast_crds::cluster::{
    HoldfastClusterSpec, ImageSpec, IpFamily, IpFamilyPolicy, PullPolicy, ResourcesSpec, SecuritySpec,
};
use holdfast_crds::names;
use holdfast_runtime::pki;
use kube::CustomResourceExt;
use kube::core::cel::{CompiledSchema, compile_schema, validate_compiled};
use serde_json::json;

use crate::amount::Amount;
use crate::cluster::build::{Overrides, VOLUME_PATH, image_reference, pod_template, spec_hash};
use crate::cluster::desired::{ClusterSize, Desired, Identity, Image, MemberSecurity, PodShape, Storage};
use crate::cluster::security::goal::Goal;

mod pod;
#[cfg(test)]
mod validate_test;

pub(crate) use pod::pod_errors;

/// One error in a resource.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct InvalidSpec {
    /// Path of the field, such as `spec.replicas`.
    pub field: String,
    /// The error and its remedy.
    pub reason: String,
}

/// The lowest memory limit of a member. Its caches and an incoming snapshot need that much.
const MEMORY_MIN: Amount = Amount::mebibytes(256);

/// The CRD's compiled CEL rules.
static RULES: LazyLock<CompiledSchema> = LazyLock::new(|| {
    let definition = HoldfastCluster::crd();
    let mut versions = definition.spec.versions.into_iter();
    let schema = versions.find_map(|version| version.schema?.open_api_v3_schema);
    compile_schema(&serde_json::to_value(schema).expect("a schema is plain data"))
});

/// Returns the desired state of a resource. `defaults` is the operator's own image.
///
/// A resource that is being deleted is always valid: nothing is built from it, and a user should not have to
/// fix it first.
///
/// # Errors
/// All errors in the resource.
pub fn validate(cluster: &HoldfastCluster, defaults: &ImageSpec) -> Result<Desired, Vec<InvalidSpec>> {
    let HoldfastClusterSpec {
        replicas,
        observers,
        labels,
        image,
        paused,
        hibernate,
        storage,
        resources,
        raft,
        snapshot_megabytes_per_second,
        log,
        repair,
        scheduling,
        service,
        pod_template: own,
        monitoring,
        bootstrap,
        security: _,
        etcd,
        zookeeper,
        retention: _,
        level: _,
        encryption,
        recovery,
        standby,
    } = &cluster.spec;
    let mut faults = SpecErrors::default();
    let identity = identity(cluster, &mut faults);
    check_rules(cluster, &mut faults);
    let size = size(*replicas, &mut faults);
    let image = resolve_image(image, &inherited_image(cluster, defaults), &mut faults);
    let resources = with_defaults_adjusted(resources);
    check_resources(&resources, &mut faults);
    check_child_labels("spec.labels", labels, &mut faults);
    check_child_labels("spec.monitoring.labels", &monitoring.labels, &mut faults);
    faults.0.extend(own.spec.iter().flat_map(pod_errors));
    check_labels("spec.podTemplate.labels", &own.labels, &mut faults);
    check_keys("spec.podTemplate.annotations", &own.annotations, &mut faults);
    check_labels("spec.scheduling.nodeSelector", &scheduling.node_selector, &mut faults);
    check_keys("spec.service.annotations", &service.annotations, &mut faults);
    let security = Goal::of(cluster).security();
    if let Some(security) = &security {
        check_security(security, &identity.name, &mut faults);
    }
    let etcd_namespace = etcd.as_ref().filter(|etcd| etcd.enabled).map(|etcd| etcd.namespace.clone());
    let zookeeper_namespace = zookeeper.as_ref().filter(|it| it.enabled).map(|it| it.namespace.clone());
    if zookeeper_namespace
        .as_ref()
        .is_some_and(|name| name == "default" || Some(name) == etcd_namespace.as_ref())
    {
        faults.add("spec.zookeeper.namespace", "must be neither `default` nor the namespace of the etcd API");
    }
    let key_file = encryption.as_ref().and_then(|encryption| encryption.key_file.as_deref());
    if key_file.is_some_and(|file| Path::new(file).starts_with(VOLUME_PATH)) {
        faults.add(
            "spec.encryption.keyFile",
            "must not be on the data volume, whose copies would then have the key",
        );
    }
    if recovery
        .as_ref()
        .and_then(|recovery| recovery.from_backup.as_ref())
        .is_some_and(|backup| backup.is_move)
    {
        faults.add("spec.recovery.fromBackup.move", "must not be set: fencing tokens would repeat");
    }
    let is_deleting = cluster.metadata.deletion_timestamp.is_some();
    if !is_deleting && !faults.0.is_empty() {
        return Err(faults.0);
    }
    let platform = cluster.status.as_ref().and_then(|status| status.platform).unwrap_or_default();
    let is_dual_stack = service.ip_family_policy.is_some_and(|policy| policy != IpFamilyPolicy::SingleStack);
    let pods = PodShape {
        image,
        resources,
        raft: raft.clone(),
        snapshot_megabytes_per_second: *snapshot_megabytes_per_second,
        log: log.clone(),
        scheduling: scheduling.clone(),
        own: own.clone(),
        overrides: Overrides::of_spec(&cluster.spec, cluster),
        listens_on_ipv6: platform.ipv6 || is_dual_stack || service.ip_families.contains(&IpFamily::IPv6),
        security: security.as_ref().and_then(|spec| Some(MemberSecurity::of(spec, spec.mode.secured()?))),
        etcd_namespace,
        zookeeper_namespace,
        allows_plaintext: zookeeper.as_ref().is_some_and(|api| api.enabled && api.allow_plaintext),
        encryption: encryption.clone(),
        standby: standby
            .clone()
            .filter(|_| !cluster.status.as_ref().is_some_and(super::standby::is_promoted)),
        region_issuer: standby.as_ref().and_then(|standby| standby.issuer.clone()),
    };
    let mut desired = Desired {
        is_deleting,
        size,
        observers: u32::try_from(*observers).unwrap_or(0),
        is_paused: *paused,
        is_hibernating: *hibernate,
        spec_hash: spec_hash(&pod_template(&identity, &pods)),
        standby_hash: None,
        identity,
        pods,
        storage: Storage {
            size: storage.size.clone(),
            class_name: storage.class_name.clone(),
            on_cluster_delete: storage.on_cluster_delete,
            on_scale_in: storage.on_scale_in,
            adopt_existing: storage.adopt_existing,
        },
        repair: repair.clone(),
        service: service.clone(),
        has_service_monitor: monitoring.service_monitor,
        monitor_labels: monitoring.labels.clone(),
        from_backup: bootstrap.as_ref().map(|bootstrap| bootstrap.from_backup.clone()),
        security,
        recovery: recovery.clone().unwrap_or_default(),
        standby: standby.clone(),
    };
    desired.hash_templates();
    Ok(desired)
}

/// Returns the defaults for omitted image fields: `status.image`, recorded when the cluster was created, or
/// else the operator's own image. The status must record them before the first pod exists, or an operator
/// upgrade would restart every member.
#[must_use]
pub fn inherited_image(cluster: &HoldfastCluster, defaults: &ImageSpec) -> ImageSpec {
    let own = ImageSpec {
        pull_policy: defaults.pull_policy.or(Some(PullPolicy::IfNotPresent)),
        ..defaults.clone()
    };
    match cluster.status.as_ref().and_then(|status| status.image.as_ref()) {
        Some(remembered) => {
            ImageSpec { pull_secrets: remembered.pull_secrets.clone(), ..overlay(remembered, &own) }
        }
        None => own,
    }
}

/// Fills the fields that `upper` omits from `lower`. The tag and the digest are taken together, because one
/// image's digest would override the other's tag.
fn overlay(upper: &ImageSpec, lower: &ImageSpec) -> ImageSpec {
    let version = if upper.tag.is_none() && upper.digest.is_none() { lower } else { upper };
    let secrets = if upper.pull_secrets.is_empty() { lower } else { upper };
    ImageSpec {
        repository: upper.repository.clone().or_else(|| lower.repository.clone()),
        tag: version.tag.clone(),
        digest: version.digest.clone(),
        pull_policy: upper.pull_policy.or(lower.pull_policy),
        pull_secrets: secrets.pull_secrets.clone(),
    }
}

/// The errors found so far.
#[derive(Default)]
struct SpecErrors(Vec<InvalidSpec>);

impl SpecErrors {
    fn add(&mut self, field: impl Into<String>, reason: impl Into<String>) {
        self.0.push(InvalidSpec { field: field.into(), reason: reason.into() });
    }
}

fn identity(cluster: &HoldfastCluster, faults: &mut SpecErrors) -> Identity {
    let metadata = &cluster.metadata;
    let mut given = |field: &str, value: &Option<String>| {
        value.clone().unwrap_or_else(|| {
            faults.add(format!("metadata.{field}"), "missing; the resource was not read from an API server");
            String::new()
        })
    };
    Identity {
        name: given("name", &metadata.name),
        namespace: given("namespace", &metadata.namespace),
        uid: given("uid", &metadata.uid),
        generation: metadata.generation.unwrap_or(0),
    }
}

/// Evaluates the CRD's rules, except for transition rules, which need the previous object.
fn check_rules(cluster: &HoldfastCluster, faults: &mut SpecErrors) {
    let object = json!({"metadata": {"name": cluster.metadata.name}, "spec": cluster.spec});
    let Err(broken) = validate_compiled(&RULES, &object, None) else { return };
    for error in broken {
        // All rules on the whole resource concern its name.
        let is_of_whole = error.field_path.is_empty();
        faults.add(if is_of_whole { "metadata.name".to_owned() } else { error.field_path }, error.message);
    }
}

fn size(replicas: i32, faults: &mut SpecErrors) -> ClusterSize {
    ClusterSize::new(replicas).unwrap_or_else(|| {
        let reason = match replicas {
            0 => {
                "must be at least 1; set `spec.hibernate` to stop all members and keep their data".to_owned()
            }
            ..0 => "must be 1, 3, 5 or 7".to_owned(),
            2 | 4 | 6 => {
                let fewer = replicas - 1;
                let more = replicas + 1;
                format!("{replicas} members tolerate no more failures than {fewer}; use {fewer} or {more}")
            }
            _ => "must be at most 7, because every write waits for a quorum".to_owned(),
        };
        faults.add("spec.replicas", reason);
        ClusterSize::ALL[0]
    })
}

/// Resolves the members' image from the spec and the inherited defaults.
fn resolve_image(own: &ImageSpec, inherited: &ImageSpec, faults: &mut SpecErrors) -> Image {
    let image = overlay(own, inherited);
    let reference = image_reference(&image).unwrap_or_else(|| {
        faults.add("spec.image.repository", "required, because the operator has no default repository");
        String::new()
    });
    if image.tag.is_none() && image.digest.is_none() {
        faults.add("spec.image.tag", "a tag or digest is required, because the operator has no default");
    }
    Image {
        reference,
        pull_policy: image.pull_policy.unwrap_or(PullPolicy::IfNotPresent),
        pull_secrets: image.pull_secrets.into_iter().map(|secret| secret.name).collect(),
    }
}

/// Resolves a request above its limit in favour of the side that differs from the default. The API server fills in
/// defaults before the operator reads the spec, so a map that equals its default counts as omitted.
fn with_defaults_adjusted(resources: &ResourcesSpec) -> ResourcesSpec {
    let defaults = ResourcesSpec::default();
    let mut adjusted = resources.clone();
    for (name, limit) in &resources.limits {
        let Some(request) = resources.requests.get(name) else { continue };
        if Amount::of(request).zip(Amount::of(limit)).is_none_or(|(request, limit)| request <= limit) {
            continue;
        }
        if resources.limits == defaults.limits {
            adjusted.limits.insert(name.clone(), request.clone());
        } else if resources.requests == defaults.requests {
            adjusted.requests.insert(name.clone(), limit.clone());
        }
    }
    adjusted
}

fn check_resources(resources: &ResourcesSpec, faults: &mut SpecErrors) {
    let ResourcesSpec { requests, limits } = resources;
    for (part, amounts) in [("requests", requests), ("limits", limits)] {
        for (name, quantity) in amounts {
            let field = || format!("spec.resources.{part}.{name}");
            if !is_resource(name) {
                faults.add(
                    field(),
                    "unknown resource; use cpu, memory, ephemeral-storage, hugepages-<size> or a \
                     domain-prefixed name",
                );
            }
            if Amount::of(quantity).is_none_or(|amount| amount < Amount::ZERO) {
                faults.add(
                    field(),
                    format!("{:?} is not a non-negative quantity, such as 250m or 512Mi", quantity.0),
                );
            }
        }
    }
    for (name, limit) in limits {
        let field = || format!("spec.resources.limits.{name}");
        let Some(most) = Amount::of(limit) else { continue };
        if let Some(request) = requests.get(name)
            && Amount::of(request).is_some_and(|least| most < least)
        {
            let reason = format!(
                "the limit {} is below the request {}; raise the limit or lower the request",
                limit.0, request.0
            );
            faults.add(field(), reason);
        }
        if name == "memory" && most < MEMORY_MIN {
            faults.add(field(), format!("{} is too low; a member needs at least 256Mi", limit.0));
        }
    }
}

/// Whether Kubernetes accepts this resource name.
fn is_resource(name: &str) -> bool {
    matches!(name, "cpu" | "memory" | "ephemeral-storage")
        || name.starts_with("hugepages-")
        || name.contains('/')
}

fn check_security(security: &SecuritySpec, cluster: &str, faults: &mut SpecErrors) {
    let own = [names::tls_secret(cluster), names::ca_secret(cluster)];
    if let Some(name) = security.tls.secret_name.as_ref().filter(|name| own.contains(name)) {
        let reason = format!("the operator writes Secret {name} itself; give your Secret another name");
        faults.add("spec.security.tls.secretName", reason);
    }
    if security.client_certificates
        && security
            .client_ca
            .as_ref()
            .is_some_and(|ca| ca.secret_name == Some(names::client_ca_secret(cluster)))
    {
        faults.add("spec.security.clientCA", "clientCertificates already includes this CA; remove the field");
    }
    for name in security.tls.extra_names.iter().filter(|name| !is_certificate_name(name)) {
        let reason =
            format!("{name:?} is not an IP address or a lower-case DNS name, which may start with `*.`");
        faults.add("spec.security.tls.extraNames", reason);
    }
    for (at, issuer) in security.issuers.iter().enumerate() {
        if let Some(Err(error)) = issuer.ca.as_deref().map(pki::trust_roots) {
            faults.add(format!("spec.security.issuers[{at}].ca"), error.to_string());
        }
    }
}

fn is_certificate_name(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok() || is_domain(name.strip_prefix("*.").unwrap_or(name))
}

/// Whether this is a DNS name in lower case.
fn is_domain(text: &str) -> bool {
    let is_part = |part: &str| {
        !part.is_empty() && is_label(part) && !part.contains(|c: char| c == '_' || c.is_ascii_uppercase())
    };
    text.len() <= 253 && text.split('.').all(is_part)
}

fn check_child_labels(field: &str, labels: &BTreeMap<String, String>, faults: &mut SpecErrors) {
    check_labels(field, labels, faults);
    let is_reserved = |key: &&String| {
        key.starts_with("holdfast.dev/")
            || matches!(key.strip_prefix("app.kubernetes.io/"), Some("name" | "instance" | "managed-by"))
    };
    for key in labels.keys().filter(is_reserved) {
        faults.add(field, format!("the label {key} is reserved for the operator"));
    }
}

fn check_labels(field: &str, labels: &BTreeMap<String, String>, faults: &mut SpecErrors) {
    check_keys(field, labels, faults);
    for (key, value) in labels.iter().filter(|(_, value)| !is_label(value)) {
        let reason = format!(
            "{value:?} is not a valid label value; use up to 63 letters, digits, '-', '_' and '.', starting \
             and ending with a letter or digit"
        );
        faults.add(format!("{field}.{key}"), reason);
    }
}

fn check_keys(field: &str, map: &BTreeMap<String, String>, faults: &mut SpecErrors) {
    for key in map.keys().filter(|key| !is_key(key)) {
        faults.add(
            field,
            format!("{key:?} is not a valid key; use a name such as `team` or `example.com/team`"),
        );
    }
}

/// Whether this is a valid label value.
fn is_label(text: &str) -> bool {
    let is_edge = |c: char| c.is_ascii_alphanumeric();
    let is_inner = |c: char| is_edge(c) || matches!(c, '-' | '_' | '.');
    let is_framed = text.is_empty() || (text.starts_with(is_edge) && text.ends_with(is_edge));
    text.len() <= 63 && text.chars().all(is_inner) && is_framed
}

/// Whether this is a valid label or annotation key.
fn is_key(text: &str) -> bool {
    let is_name = |name: &str| !name.is_empty() && is_label(name);
    match text.split_once('/') {
        Some((domain, name)) => is_domain(domain) && is_name(name),
        None => is_name(text),
    }
}
