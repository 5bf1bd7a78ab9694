//! The desired state: a validated `HoldfastCluster` with the operator's defaults filled in.

use std::collections::BTreeMap;
use std::ops::Range;

use holdfast_crds::cluster::{
    ClientCaSpec, Deletion, EncryptionSpec, FromBackup, LogSpec, PodTemplateSpec, PromoteSpec, PullPolicy,
    RaftSpec, RecoverySpec, RegionIssuer, RepairSpec, ResourcesSpec, ScaleIn, SchedulingSpec, SecurityMode,
    SecuritySpec, ServiceSpec, StandbySpec,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::cluster::build::{Overrides, pod_template, spec_hash};

/// Identifies a `HoldfastCluster`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Name of the resource.
    pub name: String,
    /// Kubernetes namespace of the resource.
    pub namespace: String,
    /// UID, which distinguishes it from an earlier resource of the same name.
    pub uid: String,
    /// Generation of its spec.
    pub generation: i64,
}

/// A valid number of voters. Even numbers are invalid: they tolerate no more failures than the odd number
/// below.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterSize(u32);

impl ClusterSize {
    /// All valid sizes.
    pub const ALL: [Self; 4] = [Self(1), Self(3), Self(5), Self::LARGEST];
    pub(crate) const LARGEST: Self = Self(7);

    /// Returns `None` if `replicas` is not a valid size.
    #[must_use]
    pub fn new(replicas: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|size| i64::from(size.0) == i64::from(replicas))
    }

    /// The number of voters.
    #[must_use]
    pub const fn voters(self) -> u32 {
        self.0
    }
}

/// The members' image, with all defaults resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    /// `repository:tag` or `repository@digest`.
    pub reference: String,
    pub pull_policy: PullPolicy,
    /// Names of the image pull Secrets.
    pub pull_secrets: Vec<String>,
}

/// All inputs of the pod template. They exclude the replica count, the membership, and the versions of the
/// operator and the chart, which must change without a restart.
#[derive(Debug, Clone, PartialEq)]
pub struct PodShape {
    pub image: Image,
    /// Compute resources of each member.
    pub resources: ResourcesSpec,
    /// Raft timing.
    pub raft: RaftSpec,
    /// Rate limit for sending snapshots.
    pub snapshot_megabytes_per_second: i32,
    /// Log level and format.
    pub log: LogSpec,
    /// Scheduling constraints.
    pub scheduling: SchedulingSpec,
    /// The user's additional labels and annotations.
    pub own: PodTemplateSpec,
    /// The user's settings that Jobs share.
    pub overrides: Overrides,
    /// Whether the members listen on IPv6 as well as IPv4.
    pub listens_on_ipv6: bool,
    /// `None` if the members are open.
    pub security: Option<MemberSecurity>,
    /// The namespace of the etcd API, if the members serve it.
    pub etcd_namespace: Option<String>,
    /// The same for the ZooKeeper API.
    pub zookeeper_namespace: Option<String>,
    /// Whether secured members accept ZooKeeper clients without TLS.
    pub allows_plaintext: bool,
    /// The source of the encryption keys.
    pub encryption: Option<EncryptionSpec>,
    /// The primary, until the standbys are promoted.
    pub standby: Option<StandbySpec>,
    /// The issuer of the other region's ServiceAccount tokens.
    pub region_issuer: Option<RegionIssuer>,
}

/// The security settings in the pod template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberSecurity {
    /// The access mode. Between open and enforced it differs from that of the spec.
    pub mode: SecurityMode,
    /// The CA bundle for client certificates.
    pub client_ca: Option<ClientCaSpec>,
    /// Whether the members mount the operator's bundle instead, which includes that one.
    pub has_client_certificates: bool,
    /// Hours for which ServiceAccount tokens outlast an outage of the Kubernetes API.
    pub outage_grace_hours: i32,
}

impl MemberSecurity {
    pub(crate) fn of(spec: &SecuritySpec, mode: SecurityMode) -> Self {
        Self {
            mode,
            client_ca: spec.client_ca.clone(),
            has_client_certificates: spec.client_certificates,
            outage_grace_hours: spec.outage_grace_hours,
        }
    }
}

/// The members' volumes.
#[derive(Debug, Clone, PartialEq)]
pub struct Storage {
    /// Size of each volume.
    pub size: Quantity,
    pub class_name: Option<String>,
    /// Policy for the PVCs when the resource is deleted.
    pub on_cluster_delete: Deletion,
    /// Policy for the volume of a member removed by scaling in.
    pub on_scale_in: ScaleIn,
    /// Whether the PVCs of an earlier resource are adopted.
    pub adopt_existing: bool,
}

/// The hash of a pod template, which identifies outdated pods.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SpecHash(pub String);

/// The desired state of one cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Desired {
    /// The resource that it comes from.
    pub identity: Identity,
    /// Whether the resource is being deleted.
    pub is_deleting: bool,
    /// Number of voters.
    pub size: ClusterSize,
    /// Number of observers. Their slots follow those of the voters.
    pub observers: u32,
    /// Whether the operator must make no changes.
    pub is_paused: bool,
    /// Whether all members are to be stopped.
    pub is_hibernating: bool,
    /// Inputs of the pod template.
    pub pods: PodShape,
    /// Hash of the resulting pod template.
    pub spec_hash: SpecHash,
    /// After a promotion, the hash of the standbys' template. Their pods are members now, and need no restart.
    pub standby_hash: Option<SpecHash>,
    /// The volumes.
    pub storage: Storage,
    /// Policy for replacing members that lost their data.
    pub repair: RepairSpec,
    /// The Service for clients.
    pub service: ServiceSpec,
    /// Whether a ServiceMonitor is wanted.
    pub has_service_monitor: bool,
    /// Additional labels of the ServiceMonitor.
    pub monitor_labels: BTreeMap<String, String>,
    /// The backup from which the cluster is bootstrapped.
    pub from_backup: Option<FromBackup>,
    /// `None` if the cluster is to be open.
    pub security: Option<SecuritySpec>,
    /// The confirmation and the options of a recovery.
    pub recovery: RecoverySpec,
    /// `spec.standby`, also after the promotion.
    pub standby: Option<StandbySpec>,
}

impl Desired {
    /// Whether the pods are standbys, and no cluster was made from them yet.
    pub(crate) const fn is_standby(&self) -> bool {
        self.pods.standby.is_some()
    }

    /// Returns the promotion that has yet to make a cluster.
    pub(crate) fn promotion(&self) -> Option<&PromoteSpec> {
        self.pods.standby.as_ref()?.promote.as_ref()
    }

    /// Gives the pods the template of members.
    pub(crate) fn end_standby(&mut self) {
        self.pods.standby = None;
        self.hash_templates();
    }

    /// Computes the hashes after a change of the pods.
    pub(crate) fn hash_templates(&mut self) {
        let hash = |pods: &PodShape| spec_hash(&pod_template(&self.identity, pods));
        let promoted = self.standby.clone().filter(|_| !self.is_standby());
        self.standby_hash =
            promoted.map(|standby| hash(&PodShape { standby: Some(standby), ..self.pods.clone() }));
        self.spec_hash = hash(&self.pods);
    }

    /// Whether a pod with this template matches the spec.
    pub(crate) fn accepts(&self, hash: Option<&SpecHash>) -> bool {
        hash.is_some_and(|hash| *hash == self.spec_hash || Some(hash) == self.standby_hash.as_ref())
    }

    /// Returns the slots that are meant for observers.
    pub(crate) const fn observer_slots(&self) -> Range<u32> {
        self.size.voters()..self.size.voters() + self.observers
    }

    /// Returns the access mode that the cluster is to reach, where `None` is open.
    pub(crate) fn goal(&self) -> Option<SecurityMode> {
        self.security.as_ref()?.mode.secured()
    }

    /// Sets the access mode of the pod template, where `None` is open.
    pub(crate) fn set_mode(&mut self, mode: Option<SecurityMode>) {
        self.pods.security = mode.map(|mode| {
            let spec = self.security.clone().unwrap_or_else(|| SecuritySpec::new(Some(mode)));
            MemberSecurity::of(&spec, mode)
        });
        self.hash_templates();
    }
}
