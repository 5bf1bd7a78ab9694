//! Desired state of a `HoldfastCluster`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Toleration;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::CustomResource;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::backup_store::FromBackup;
use crate::cluster::{EncryptionSpec, HoldfastClusterStatus, RecoverySpec, SecuritySpec, StandbySpec};

/// A Holdfast cluster, which serves locks, leader elections and configuration over REST.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "holdfast.dev",
    version = "v1alpha1",
    kind = "HoldfastCluster",
    plural = "holdfastclusters",
    singular = "holdfastcluster",
    shortname = "hfc",
    category = "holdfast",
    namespaced,
    cel,
    doc = "A Holdfast cluster, which serves locks, leader elections and configuration over REST.",
    status = "HoldfastClusterStatus",
    derive = "PartialEq",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".spec.replicas"),
    printcolumn(name = "Voters", type_ = "integer", json_path = ".status.quorum.voters"),
    printcolumn(name = "Ready", type_ = "integer", json_path = ".status.readyReplicas"),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader.member"),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version.lowest"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Margin", type_ = "integer", json_path = ".status.quorum.margin", priority = "1"),
    printcolumn(name = "Next", type_ = "string", json_path = ".status.plan.nextStep", priority = "1"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Secured", type_ = "string", json_path = ".status.conditions[?(@.type==\"Secured\")].status"),
    validation = Rule::new("has(self.spec) && has(self.spec.encryption) || !has(oldSelf.status) || !has(oldSelf.status.encryption) || !has(oldSelf.status.encryption.keysInUse) || size(oldSelf.status.encryption.keysInUse) == 0").message("encryption cannot be removed once a key is in use; restore a backup into a new cluster instead"),
    validation = Rule::new("size(self.metadata.name) <= 40").message("name must be at most 40 characters, so that derived pod names and labels fit"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')").message("name must be a valid Service name: it must start with a letter and contain no dots")
)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("x-kubernetes-validations" = [{"rule": "has(self.bootstrap) == has(oldSelf.bootstrap) && (!has(self.bootstrap) || self.bootstrap == oldSelf.bootstrap)", "message": "bootstrap is immutable"}, {"rule": "has(self.standby) || !has(oldSelf.standby)", "message": "standby cannot be removed"}, {"rule": "has(self.security) || !has(oldSelf.security)", "message": "security cannot be removed; to open the cluster, set its mode to Open"}]))]
pub struct HoldfastClusterSpec {
    /// Number of voting members: 1, 3, 5 or 7. Three members tolerate one failure,
    /// five tolerate two and seven tolerate three.
    #[schemars(extend("enum" = [1, 3, 5, 7]))]
    pub replicas: i32,
    /// Number of additional members that serve reads and watches but never vote.
    /// They run in the pods that follow those of the voters.
    #[schemars(range(min = 0, max = 9))]
    pub observers: i32,
    /// Additional labels of the objects that the operator creates for this cluster.
    /// Changing them restarts the members one at a time. The prefix `holdfast.dev/` and
    /// the `app.kubernetes.io/` labels `name`, `instance` and `managed-by` are reserved.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub labels: BTreeMap<String, String>,
    /// Container image of the members. Omitted fields default to the operator's
    /// image at the time the cluster was created (see `status.image`), so an
    /// operator upgrade restarts no pod.
    pub image: ImageSpec,
    /// Finalizes an upgrade: the operator raises the cluster level to at least this, once all members
    /// support it. Older images then cannot run. The condition `LevelAvailable` shows when it is due.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 255))]
    pub level: Option<i32>,
    /// Stops the operator from changing the cluster. It still updates the status.
    pub paused: bool,
    /// Stops all members and keeps their data.
    pub hibernate: bool,
    /// Persistent volume of each member.
    pub storage: StorageSpec,
    /// Compute resources of each member.
    pub resources: ResourcesSpec,
    /// Raft timing. Increase the values for slow disks or networks.
    pub raft: RaftSpec,
    /// Rate limit in MB/s at which a member sends snapshots, shared by all receiving members.
    #[schemars(range(min = 1, max = 10000))]
    pub snapshot_megabytes_per_second: i32,
    /// Logging of the members.
    pub log: LogSpec,
    /// Replacement of members that lost their data.
    pub repair: RepairSpec,
    /// Scheduling constraints of the pods.
    pub scheduling: SchedulingSpec,
    /// The Service that clients connect to.
    pub service: ServiceSpec,
    /// Overrides for the pods.
    pub pod_template: PodTemplateSpec,
    /// Prometheus integration.
    pub monitoring: MonitoringSpec,
    /// Initial data of the cluster. If omitted, the cluster starts empty. Immutable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<BootstrapSpec>,
    /// TLS, authentication and authorization. If omitted, a new, empty cluster is enforced, and a
    /// running one keeps its mode. A new cluster needs it with `bootstrap`, `storage.adoptExisting`
    /// or `standby`. It cannot be removed. Changing the mode restarts the members one at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security: Option<SecuritySpec>,
    /// The etcd v3 API, on port 2379 of the Service. Changing it restarts the members one at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd: Option<EtcdSpec>,
    /// The ZooKeeper API, on port 2181 of the Service. Changing it restarts the members one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper: Option<ZookeeperSpec>,
    /// How long earlier versions of keys are kept, in the namespaces that do not set
    /// their own retention. It applies without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionSpec>,
    /// Encryption of the members' data. Adding it restarts the members one at a time.
    /// It cannot be removed once a key is in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<EncryptionSpec>,
    /// Confirms a recovery from the permanent loss of the quorum. The operator never
    /// begins one without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoverySpec>,
    /// The cluster in another region. A resource that is created with it is a standby, and
    /// ignores `bootstrap`. It can be added to an active cluster, and cannot be removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbySpec>,
}

impl Default for HoldfastClusterSpec {
    fn default() -> Self {
        Self {
            replicas: 3,
            observers: 0,
            labels: BTreeMap::new(),
            image: ImageSpec::default(),
            paused: false,
            hibernate: false,
            storage: StorageSpec::default(),
            resources: ResourcesSpec::default(),
            raft: RaftSpec::default(),
            snapshot_megabytes_per_second: 100,
            log: LogSpec::default(),
            repair: RepairSpec::default(),
            scheduling: SchedulingSpec::default(),
            service: ServiceSpec::default(),
            pod_template: PodTemplateSpec::default(),
            monitoring: MonitoringSpec::default(),
            bootstrap: None,
            security: None,
            etcd: None,
            zookeeper: None,
            retention: None,
            level: None,
            encryption: None,
            recovery: None,
            standby: None,
        }
    }
}

/// A container image. Omitted fields default to the operator's image.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageSpec {
    /// Image repository, without a tag or digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    #[schemars(extend("x-kubernetes-validations" = [{"rule": "!self.contains('@') && !self.matches(':[^/]*$')", "message": "repository must not include a tag or digest; use the tag and digest fields"}]))]
    pub repository: Option<String>,
    /// Image tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}$"))]
    pub tag: Option<String>,
    /// Image digest. Takes precedence over the tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^sha256:[a-f0-9]{64}$"))]
    pub digest: Option<String>,
    /// Image pull policy: `Always`, `IfNotPresent` or `Never`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_policy: Option<PullPolicy>,
    /// Image pull Secrets in the cluster's namespace.
    #[schemars(length(max = 8))]
    pub pull_secrets: Vec<PullSecret>,
}

/// Reference to an image pull Secret.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PullSecret {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// Image pull policy.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PullPolicy {
    /// Pull the image at every container start.
    Always,
    /// Pull the image if the Kubernetes node does not have it.
    IfNotPresent,
    /// Never pull the image. It must be present on the Kubernetes node.
    Never,
}

/// Persistent volume of each member.
#[derive(JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("x-kubernetes-validations" = [{"rule": "has(self.className) == has(oldSelf.className) && (!has(self.className) || self.className == oldSelf.className)", "message": "className is immutable"}]))]
pub struct StorageSpec {
    /// Size of each volume, at least `1Gi`. Increasing it expands the existing
    /// volumes if their storage class allows expansion. Volumes never shrink: a
    /// smaller size applies only to new ones.
    #[schemars(schema_with = "volume_size")]
    #[schemars(extend("x-kubernetes-validations" = [{"rule": "self == string(self) ? isQuantity(self) && quantity(self).compareTo(quantity('1Gi')) >= 0 : self >= 1073741824", "message": "must be a quantity of at least 1Gi"}]))]
    pub size: Quantity,
    /// Storage class of the volumes. Defaults to the Kubernetes cluster's default class. Immutable.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub class_name: Option<String>,
    /// Policy for the PVCs when this resource is deleted: `Retain` keeps them, `Delete` deletes them.
    pub on_cluster_delete: Deletion,
    /// Policy for the volume of a member removed by scaling in. Its PVC is always
    /// deleted. `Delete` leaves the PersistentVolume to its reclaim policy;
    /// `RetainVolume` keeps it.
    pub on_scale_in: ScaleIn,
    /// Adopts the PVCs left by an earlier HoldfastCluster of the same name. If
    /// false, the operator reports such PVCs as `ForeignData` and starts no pod.
    pub adopt_existing: bool,
}

/// Schema of a volume size: a string, or a number of bytes. Its rule distinguishes them by `self == string(self)`,
/// because the operator's CEL library has no `type()`. The null keeps kube from making the field nullable.
fn volume_size(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"x-kubernetes-int-or-string": true, "nullable": null, "minLength": 1, "maxLength": 32})
}

impl Default for StorageSpec {
    fn default() -> Self {
        Self {
            size: Quantity("10Gi".to_owned()),
            class_name: None,
            on_cluster_delete: Deletion::Retain,
            on_scale_in: ScaleIn::Delete,
            adopt_existing: false,
        }
    }
}

/// Policy for data whose owning resource is deleted.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deletion {
    /// Keep the data.
    Retain,
    /// Delete the data with the resource.
    Delete,
}

/// Policy for the volume of a member removed by scaling in. Its PVC is always
/// deleted, because the removal is permanent.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScaleIn {
    /// Leave the PersistentVolume to its reclaim policy.
    Delete,
    /// Keep the PersistentVolume, without a PVC.
    RetainVolume,
}

/// Compute resources of each member.
#[derive(JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ResourcesSpec {
    /// Resource requests of the member's container. While they equal the default,
    /// a lower limit lowers them.
    #[schemars(schema_with = "amounts")]
    #[serde(deserialize_with = "read_amounts")]
    pub requests: BTreeMap<String, Quantity>,
    /// Resource limits of the member's container. While they equal the default, a
    /// higher request raises them. A memory limit must be at least `256Mi`.
    #[schemars(schema_with = "amounts")]
    #[serde(deserialize_with = "read_amounts")]
    pub limits: BTreeMap<String, Quantity>,
}

impl Default for ResourcesSpec {
    fn default() -> Self {
        let quantities = |of: &[(&str, &str)]| {
            of.iter().map(|(name, amount)| ((*name).to_owned(), Quantity((*amount).to_owned()))).collect()
        };
        Self {
            requests: quantities(&[("cpu", "250m"), ("memory", "512Mi")]),
            limits: quantities(&[("memory", "1Gi")]),
        }
    }
}

/// Schema of a map from resource names to quantities. As in a pod, a quantity may be a string, an integer or a
/// fraction (`cpu: 0.5`). A structural schema can allow all three only by leaving the type open.
fn amounts(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 16,
        "additionalProperties": {"x-kubernetes-preserve-unknown-fields": true},
    })
}

/// Reads every value that [`amounts`] allows as text, so that a value such as `true` is an invalid quantity and
/// does not make the whole resource unreadable.
fn read_amounts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, Quantity>, D::Error> {
    let values = BTreeMap::<String, Value>::deserialize(deserializer)?;
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Ok(values.into_iter().map(|(name, value)| (name, Quantity(text(value)))).collect())
}

/// Raft timing.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("x-kubernetes-validations" = [{"rule": "self.electionTimeoutMinMilliseconds >= 3 * self.heartbeatMilliseconds", "message": "electionTimeoutMinMilliseconds must be at least 3 * heartbeatMilliseconds"}, {"rule": "self.electionTimeoutMaxMilliseconds >= self.electionTimeoutMinMilliseconds + self.heartbeatMilliseconds", "message": "electionTimeoutMaxMilliseconds must exceed the minimum by at least heartbeatMilliseconds"}]))]
pub struct RaftSpec {
    /// Interval between the leader's heartbeats, in milliseconds.
    #[schemars(range(min = 20, max = 5000))]
    pub heartbeat_milliseconds: i32,
    /// Lower bound of the election timeout, in milliseconds: the time without a
    /// heartbeat after which a follower starts an election. At least three
    /// heartbeat intervals.
    #[schemars(range(min = 60, max = 30000))]
    pub election_timeout_min_milliseconds: i32,
    /// Upper bound of the election timeout, in milliseconds. At least the lower
    /// bound plus one heartbeat interval.
    #[schemars(range(min = 80, max = 60000))]
    pub election_timeout_max_milliseconds: i32,
}

impl Default for RaftSpec {
    fn default() -> Self {
        Self {
            heartbeat_milliseconds: 100,
            election_timeout_min_milliseconds: 400,
            election_timeout_max_milliseconds: 800,
        }
    }
}

/// Logging of the members.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LogSpec {
    /// Log level: `error`, `warn`, `info`, `debug` or `trace`.
    pub level: LogLevel,
    /// Log format: `Json` (one object per line) or `Text`.
    pub format: LogFormat,
}

impl Default for LogSpec {
    fn default() -> Self {
        Self { level: LogLevel::Info, format: LogFormat::Json }
    }
}

/// Log level. Each level includes the ones before it.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Failures that need action.
    Error,
    /// Degraded operation.
    Warn,
    /// State changes.
    Info,
    /// Individual steps.
    Debug,
    /// Everything else.
    Trace,
}

/// Log format.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    Text,
}

/// Replacement of members that lost their data.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RepairSpec {
    /// `Auto` replaces such members automatically. `Manual` only reports the needed
    /// replacement and deletes no data.
    pub mode: RepairMode,
    /// Seconds that a member with lost data must have been down, according to Raft,
    /// gossip and Kubernetes, before it is replaced. Keep it longer than a restart
    /// takes.
    #[schemars(range(min = 60, max = 86400))]
    pub grace_seconds: i32,
    /// Maximum number of members replaced per hour.
    #[schemars(range(min = 1, max = 10))]
    pub replacements_per_hour_max: i32,
}

impl Default for RepairSpec {
    fn default() -> Self {
        Self { mode: RepairMode::Auto, grace_seconds: 600, replacements_per_hour_max: 2 }
    }
}

/// Whether the operator replaces members that lost their data.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairMode {
    /// Replace them automatically.
    Auto,
    /// Report the needed replacement and delete no data.
    Manual,
}

/// Scheduling constraints of the pods.
#[derive(JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SchedulingSpec {
    /// Pod anti-affinity across Kubernetes nodes. `Required` allows one member per
    /// Kubernetes node, `Preferred` separates members where possible, and `None`
    /// sets no anti-affinity.
    pub spread_nodes: Spread,
    /// Even spread across zones. `Required` leaves a pod Pending rather than spread
    /// unevenly, `Preferred` spreads where possible, and `None` sets no constraint.
    pub spread_zones: Spread,
    /// Labels that a Kubernetes node must have to run a member.
    #[schemars(extend("maxProperties" = 64))]
    pub node_selector: BTreeMap<String, String>,
    /// Additional tolerations. The pods always tolerate the `not-ready` and
    /// `unreachable` taints without a time limit, because their data may be bound
    /// to their Kubernetes node.
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,
    /// PriorityClass of the pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
}

impl Default for SchedulingSpec {
    fn default() -> Self {
        Self {
            spread_nodes: Spread::Preferred,
            spread_zones: Spread::Preferred,
            node_selector: BTreeMap::new(),
            tolerations: Vec::new(),
            priority_class_name: None,
        }
    }
}

/// Strictness of a spread constraint.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Spread {
    /// A pod stays Pending until the constraint can be met.
    Required,
    /// The scheduler meets the constraint where possible.
    Preferred,
    /// No constraint.
    None,
}

/// The Service that clients connect to.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceSpec {
    /// Service type: `ClusterIP`, `NodePort` or `LoadBalancer`.
    #[serde(rename = "type")]
    pub kind: ServiceType,
    /// Annotations of the Service.
    #[schemars(extend("maxProperties" = 64))]
    pub annotations: BTreeMap<String, String>,
    /// IP family policy of the Service: `SingleStack`, `PreferDualStack` or
    /// `RequireDualStack`. With dual stack, the members also listen on IPv6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip_family_policy: Option<IpFamilyPolicy>,
    /// IP families of the Service, `IPv4` or `IPv6`. Kubernetes does not allow
    /// changing the first one. With `IPv6`, the members also listen on IPv6.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2))]
    pub ip_families: Vec<IpFamily>,
}

impl Default for ServiceSpec {
    fn default() -> Self {
        Self {
            kind: ServiceType::ClusterIP,
            annotations: BTreeMap::new(),
            ip_family_policy: None,
            ip_families: Vec::new(),
        }
    }
}

/// IP family policy of a Service.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IpFamilyPolicy {
    /// One IP family.
    SingleStack,
    /// Both IP families, if the Kubernetes cluster has them.
    PreferDualStack,
    /// Both IP families.
    RequireDualStack,
}

/// IP family.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IpFamily {
    /// IP version 4.
    IPv4,
    /// IP version 6.
    IPv6,
}

/// Service type.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceType {
    /// Reachable from inside the Kubernetes cluster.
    ClusterIP,
    /// Also reachable on a port of each Kubernetes node.
    NodePort,
    /// Also reachable through a load balancer.
    LoadBalancer,
}

/// Overrides for the pods.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodTemplateSpec {
    /// Additional pod labels. The prefixes `holdfast.dev/` and `app.kubernetes.io/` are reserved.
    #[schemars(extend("maxProperties" = 64))]
    #[schemars(extend("x-kubernetes-validations" = [{"rule": "self.all(key, !key.startsWith('holdfast.dev/') && !key.startsWith('app.kubernetes.io/'))", "message": "label prefixes holdfast.dev/ and app.kubernetes.io/ are reserved for the operator"}]))]
    pub labels: BTreeMap<String, String>,
    /// Additional pod annotations. The prefix `holdfast.dev/` is reserved.
    #[schemars(extend("maxProperties" = 64))]
    #[schemars(extend("x-kubernetes-validations" = [{"rule": "self.all(key, !key.startsWith('holdfast.dev/'))", "message": "annotation prefix holdfast.dev/ is reserved for the operator"}]))]
    pub annotations: BTreeMap<String, String>,
    /// Omits the fixed user and group IDs from the pods of members and Jobs, so that
    /// the platform assigns them. Defaults to `status.platform.assignsUser`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assigned_user: Option<bool>,
    /// A partial pod spec that is merged into the pods of members and Jobs, like a
    /// strategic merge patch. The member's container is named `holdfast`. Unknown
    /// fields, and fields that the operator depends on, are reported as `InvalidSpec`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "partial_pod")]
    pub spec: Option<Value>,
}

/// Schema of a partial pod spec. The operator validates it: the full schema would be several times as large as the CRD.
fn partial_pod(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"x-kubernetes-preserve-unknown-fields": true})
}

/// The etcd v3 API.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EtcdSpec {
    /// Serves the API.
    pub enabled: bool,
    /// Holdfast namespace that holds the keys of etcd clients. It must exist.
    /// It cannot change while the API serves clients.
    #[schemars(regex(pattern = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"))]
    pub namespace: String,
}

impl Default for EtcdSpec {
    fn default() -> Self {
        Self { enabled: false, namespace: "default".to_owned() }
    }
}

/// The ZooKeeper API.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct ZookeeperSpec {
    /// Serves the API.
    pub enabled: bool,
    /// Holdfast namespace that holds the znodes and no other keys. It is created if necessary.
    /// It cannot change while the API serves clients.
    #[schemars(regex(pattern = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"))]
    pub namespace: String,
    /// On a secured cluster, accepts clients without TLS. Their tokens and znodes then
    /// cross the network unencrypted, and the condition `Secured` is False.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_plaintext: bool,
}

impl Default for ZookeeperSpec {
    fn default() -> Self {
        Self { enabled: false, namespace: "zookeeper".to_owned(), allow_plaintext: false }
    }
}

/// The retention of a cluster. An omitted field stays as the cluster has it.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct RetentionSpec {
    /// Number of newest versions of each existing key that are kept at any age.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10_000))]
    pub versions: Option<i64>,
    /// Time for which any other version is kept after it was overwritten or deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 315_360_000))]
    pub age_seconds: Option<i64>,
    /// Size of all earlier versions above which the oldest are deleted regardless.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_048_576))]
    pub mebibytes: Option<i64>,
    /// Whether a compaction by an etcd client deletes the versions that it hides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_compact_frees: Option<bool>,
}

/// Prometheus integration.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MonitoringSpec {
    /// Creates a ServiceMonitor for the members, if the ServiceMonitor CRD is installed.
    pub service_monitor: bool,
    /// Additional labels of the ServiceMonitor, such as the one that your Prometheus selects ServiceMonitors by.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub labels: BTreeMap<String, String>,
}

/// Initial data of a cluster.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BootstrapSpec {
    /// Backup to restore. Keys are restored with their history; sessions and locks
    /// are not. No fencing token is issued a second time.
    pub from_backup: FromBackup,
}
