//! Computes the policy that a cluster should have, from its spec, its tenants and the `HoldfastAccess` resources.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_api::access::{Binding, Issuer, Quota, Resource, Role, Rule, Verb};
use holdfast_crds::access::{ALL_NAMESPACES, AccessResource, AccessRule, AccessVerb};
use holdfast_crds::cluster::{IssuerSpec, SecuritySpec};
use holdfast_crds::{HoldfastAccess, HoldfastCluster};
use kube::ResourceExt;

use crate::access::markers::{self, BEGAN_OPEN, TWO_REGIONS};
use crate::access::observe::{AccessList, TenantNamespace};
use crate::access::records::{Origin, Policy, PolicyKind, PolicyRecord, RecordKey};
use crate::access::{certificate, certificate_binding};

/// The Holdfast namespace of the pods in the cluster's own Kubernetes namespace.
pub(super) const DEFAULT_NAMESPACE: &str = "default";
/// Limit of the `HoldfastAccess` resources of one tenant for one cluster. Those with a certificate count first, then the oldest.
pub(super) const TENANT_ACCESSES_MAX: usize = 64;
/// Limit of the subjects and rule names in them, so that no tenant can fill the policy.
pub(super) const TENANT_BYTES_MAX: usize = 32 << 10;
/// Limit of the certificates in them, each of which is an account with its own quota.
pub(super) const TENANT_CERTIFICATES_MAX: usize = 8;
/// The roles that a tenant may grant. A custom role could be changed to allow anything.
const TENANT_ROLES: [&str; 3] = ["viewer", "user", "owner"];
/// The roles that apply to the whole cluster.
const CLUSTER_ROLES: [&str; 3] = ["monitor", "backup", "admin"];

/// The inputs of the plan.
pub(super) struct PlanInputs<'a> {
    /// The cluster's Kubernetes namespace.
    pub(super) home: &'a str,
    /// The UID of its resource.
    pub(super) uid: &'a str,
    pub(super) security: &'a SecuritySpec,
    /// The Holdfast namespaces of the etcd and ZooKeeper APIs.
    pub(super) api_namespaces: &'a BTreeSet<String>,
    pub(super) namespaces: &'a BTreeMap<String, TenantNamespace>,
    pub(super) accesses: &'a AccessList,
    pub(super) current: &'a Policy,
    /// Whether the status says that the cluster was bootstrapped open.
    pub(super) began_open: bool,
    /// Present if the cluster has `spec.standby`.
    pub(super) region: Option<Region<'a>>,
    /// The fingerprint of the other region's certificate, if the pods of this one can reach and trust it.
    pub(super) reached: Option<&'a str>,
    /// A random number, for names that were never used.
    pub(super) nonce: u32,
}

/// One of two regions that take turns in writing the policy.
#[derive(Clone, Copy)]
pub(super) struct Region<'a> {
    /// The UID of its resource. It is added to those of its namespaces, so that the other region's can be recognized.
    pub(super) uid: &'a str,
    /// Whether the ServiceAccounts of the other region are trusted.
    pub(super) trusts_other: bool,
}

impl<'a> Region<'a> {
    pub(super) fn of(cluster: &'a HoldfastCluster) -> Option<Self> {
        let trusts_other = cluster.spec.standby.as_ref()?.issuer.is_some();
        Some(Self { uid: cluster.metadata.uid.as_deref().unwrap_or_default(), trusts_other })
    }

    /// Whether a UID in the policy is one that this region has written.
    pub(super) fn has_recorded(self, uid: &str) -> bool {
        uid.split('@').nth(1) == Some(self.uid)
    }
}

/// Records that are written in order. One that fails stops the rest of its group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RecordGroup {
    pub(super) origin: Origin,
    pub(super) records: Vec<PolicyRecord>,
}

/// The reason for which a `HoldfastAccess` grants nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ineligible {
    NotATenant(String),
    NotAllowed(String),
}

/// The totals of the `HoldfastAccess` resources of a namespace.
#[derive(Default)]
struct TenantUsage {
    accesses: usize,
    certificates: usize,
    bytes: usize,
}

/// The desired policy.
#[derive(Debug, Default)]
pub(super) struct PolicyPlan {
    /// The records that should exist. The first group is the default access of the cluster's own namespace.
    pub(super) groups: Vec<RecordGroup>,
    /// The operator's records that should no longer exist.
    pub(super) stale: Vec<RecordKey>,
    /// Whether stale bindings are deleted after the others are written. After a switch, each grant of the other region gives way to
    /// its twin, and its clients must not notice that.
    pub(super) revokes_last: bool,
    /// The tenants, including those whose namespace is unreadable.
    pub(super) tenants: BTreeSet<String>,
    /// The namespaces that `*` selects, but whose name is taken by a Holdfast namespace that is not theirs.
    pub(super) withheld: BTreeSet<String>,
    /// By UID of the `HoldfastAccess`.
    pub(super) ineligible: BTreeMap<String, Ineligible>,
    /// The binding that a certificate must name, by UID of the `HoldfastAccess`.
    pub(super) certificate_bindings: BTreeMap<String, String>,
}

/// Name of the binding of a `HoldfastAccess`.
pub(super) fn access_binding(uid: &str) -> String {
    format!("k8s-access-{uid}")
}

/// Name of the binding and of the quota of a tenant.
fn tenant_record(tenant: &str) -> String {
    format!("k8s-tenant-{tenant}")
}

/// Returns the UID of the Kubernetes namespace that a tenant's data belongs to.
pub(super) fn tenant_uid<'a>(policy: &'a Policy, name: &str) -> Option<&'a str> {
    let Some(PolicyRecord::Quota(quota)) = policy.get(&(PolicyKind::Quota, tenant_record(name))) else {
        return None;
    };
    quota.tenant_uid.as_deref()
}

pub(super) fn has_tenant(policy: &Policy, name: &str) -> bool {
    policy.contains_key(&(PolicyKind::Binding, tenant_record(name)))
}

fn service_accounts(namespace: &str) -> String {
    format!("sa:{namespace}/*")
}

pub(super) fn plan(inputs: &PlanInputs<'_>) -> PolicyPlan {
    let mut plan = PolicyPlan { groups: vec![home_group(inputs.home)], ..PolicyPlan::default() };
    plan.groups.extend(inputs.security.issuers.iter().map(issuer_group));
    let has_certificates = inputs.accesses.items.iter().any(|access| access.spec.certificate.is_some());
    let facts = [
        (BEGAN_OPEN, None, inputs.began_open || markers::is_set(inputs.current, BEGAN_OPEN)),
        (TWO_REGIONS, inputs.reached, inputs.region.is_some()),
        (certificate_binding::ROLE, None, has_certificates || inputs.region.is_some()),
    ];
    for (name, value, _) in facts.into_iter().filter(|(_, _, is_set)| *is_set) {
        plan.groups
            .push(RecordGroup { origin: Origin::Cluster, records: vec![markers::record(name, value)] });
    }
    plan.revokes_last = inputs.region.is_some();
    for (name, namespace) in inputs.namespaces.iter().filter(|(name, _)| *name != inputs.home) {
        let uid = match namespace {
            TenantNamespace::Exists { uid, .. } if !inputs.may_have_namespace(name, uid) => {
                plan.withheld.insert(name.clone());
                continue;
            }
            TenantNamespace::Exists { uid, .. } => Some(inputs.recorded_uid(uid)),
            TenantNamespace::Unwatched | TenantNamespace::Unreadable => None,
        };
        plan.tenants.insert(name.clone());
        if !inputs.is_unreadable(name) {
            plan.groups.push(tenant_group(name, uid, inputs.security));
        }
    }
    let mut accesses: Vec<&HoldfastAccess> = inputs.accesses.items.iter().collect();
    accesses.retain(|access| access.metadata.deletion_timestamp.is_none());
    // A certificate that is in use comes first, so that an edit of an older resource cannot take its place.
    accesses
        .sort_by_key(|access| (!inputs.has_certificate(access), access.creation_timestamp(), access.uid()));
    let mut usage: BTreeMap<String, TenantUsage> = BTreeMap::new();
    for access in accesses {
        let namespace = access.namespace().unwrap_or_default();
        let used = usage.entry(namespace.clone()).or_default();
        let texts = access.spec.subjects.iter().chain(access.spec.rules.iter().map(|rule| &rule.name));
        used.accesses += 1;
        used.certificates += usize::from(access.spec.certificate.is_some());
        used.bytes += texts.map(String::len).sum::<usize>();
        let target = if namespace == inputs.home {
            Ok(home_target(access))
        } else if inputs.is_unreadable(&namespace) {
            continue;
        } else {
            tenant_target(access, &namespace, used, &plan)
        };
        match target {
            Ok(target) => {
                let mut group = access_group(access, target, inputs);
                if access.spec.certificate.is_some() {
                    let binding =
                        certificate_binding::wanted(inputs.current, access, inputs.uid, inputs.nonce);
                    plan.certificate_bindings.insert(access.uid().unwrap_or_default(), binding.name.clone());
                    group.records.push(PolicyRecord::Binding(binding));
                }
                plan.groups.push(group);
            }
            Err(reason) => drop(plan.ineligible.insert(access.uid().unwrap_or_default(), reason)),
        }
    }
    let wanted: BTreeSet<RecordKey> =
        plan.groups.iter().flat_map(|group| &group.records).map(PolicyRecord::key).collect();
    let unwanted = inputs.current.iter().filter(|(key, _)| !wanted.contains(*key));
    let stale = unwanted.filter(|(_, record)| inputs.is_stale(record, &plan)).map(|(key, _)| key.clone());
    plan.stale = stale.collect();
    plan
}

impl PlanInputs<'_> {
    fn has_namespace(&self, name: &str) -> bool {
        self.current.contains_key(&(PolicyKind::Namespace, name.to_owned()))
    }

    fn is_unreadable(&self, name: &str) -> bool {
        name != self.home && self.namespaces.get(name) == Some(&TenantNamespace::Unreadable)
    }

    /// Whether a Kubernetes namespace gets the Holdfast namespace of its name. Unless the spec names the tenant, that
    /// must be new or created for this very namespace: any user who may create a namespace could otherwise read the
    /// data of a deleted one.
    fn may_have_namespace(&self, name: &str, uid: &str) -> bool {
        let is_local = |recorded: &str| recorded.split('@').next() == Some(uid);
        let is_own = tenant_uid(self.current, name).is_some_and(is_local) || self.is_of_other_region(name);
        let is_new = !self.has_namespace(name) && name != DEFAULT_NAMESPACE;
        self.is_named(name) || ((is_own || is_new) && !self.is_reserved(name))
    }

    fn recorded_uid(&self, uid: &str) -> String {
        self.region.map_or_else(|| uid.to_owned(), |region| format!("{uid}@{}", region.uid))
    }

    /// Whether a tenant had its rights in the other region at the switch. Namespaces of one name are one tenant in both.
    fn is_of_other_region(&self, name: &str) -> bool {
        let Some((region, recorded)) = self.region.zip(tenant_uid(self.current, name)) else { return false };
        has_tenant(self.current, name) && !region.has_recorded(recorded)
    }

    /// Whether such a tenant keeps its rights, although this Kubernetes has no namespace of its name.
    fn stays_remote(&self, name: &str) -> bool {
        let is_selected = self.is_named(name) || self.is_named(ALL_NAMESPACES);
        is_selected && self.region.is_some_and(|region| region.trusts_other) && self.is_of_other_region(name)
    }

    fn has_certificate(&self, access: &HoldfastAccess) -> bool {
        self.current.contains_key(&(PolicyKind::Quota, access_binding(&access.uid().unwrap_or_default())))
    }

    fn is_named(&self, name: &str) -> bool {
        self.security.tenants.iter().any(|tenant| tenant == name)
    }

    /// Whether a namespace belongs to an API, whose data no tenant may get by its choice of a name.
    fn is_reserved(&self, name: &str) -> bool {
        self.api_namespaces.contains(name) && !self.is_named(name)
    }

    /// Whether a record that the plan does not contain is to be deleted.
    fn is_stale(&self, record: &PolicyRecord, plan: &PolicyPlan) -> bool {
        match record.origin() {
            None => false,
            Some(Origin::Cluster) => true,
            // This includes the quota, which would give the namespace back once the API is disabled.
            Some(Origin::Tenant(name)) if self.is_reserved(&name) => true,
            // The quota records whose data the namespace has, and stays as long as that.
            Some(Origin::Tenant(name)) if matches!(record, PolicyRecord::Quota(_)) => {
                !self.has_namespace(&name) && !self.is_unreadable(&name)
            }
            Some(Origin::Tenant(name)) => !self.is_unreadable(&name) && !self.stays_remote(&name),
            // The operator of the other region deletes its own.
            Some(Origin::Certificate { cluster, .. }) if cluster != self.uid => self.region.is_none(),
            Some(Origin::Access { namespace, .. } | Origin::Certificate { namespace, .. }) => {
                let is_watched = self.namespaces.get(&namespace) != Some(&TenantNamespace::Unwatched);
                let may_grant = namespace == self.home || (is_watched && plan.tenants.contains(&namespace));
                !may_grant || (self.accesses.is_complete_in(&namespace) && !self.is_unreadable(&namespace))
            }
        }
    }
}

fn user_binding(name: &str, kube_namespace: &str, namespace: &str, origin: &Origin) -> PolicyRecord {
    PolicyRecord::Binding(Binding {
        name: name.to_owned(),
        role: "user".to_owned(),
        subjects: vec![service_accounts(kube_namespace)],
        namespace: namespace.to_owned(),
        managed_by: Some(origin.managed_by()),
    })
}

fn home_group(home: &str) -> RecordGroup {
    let name = "k8s-default";
    let origin = Origin::Cluster;
    let quota = Quota {
        name: name.to_owned(),
        account: Some(service_accounts(home)),
        unlimited: true,
        managed_by: Some(origin.managed_by()),
        ..Quota::default()
    };
    let records = vec![PolicyRecord::Quota(quota), user_binding(name, home, DEFAULT_NAMESPACE, &origin)];
    RecordGroup { origin, records }
}

fn issuer_group(spec: &IssuerSpec) -> RecordGroup {
    let IssuerSpec { name, url, audience, groups_claim, ca } = spec.clone();
    let managed_by = Some(Origin::Cluster.managed_by());
    let issuer = Issuer { name, url, audience, groups_claim, ca, managed_by };
    RecordGroup { origin: Origin::Cluster, records: vec![PolicyRecord::Issuer(issuer)] }
}

fn limit(limit: Option<i64>) -> Option<u64> {
    limit.map(|limit| u64::try_from(limit).unwrap_or_default())
}

/// Returns the limits of an account of a tenant.
fn account_quota(account: String, security: &SecuritySpec, origin: &Origin) -> Quota {
    let limits = security.tenant_quota.clone().unwrap_or_default();
    Quota {
        account: Some(account),
        sessions: limit(limits.sessions),
        writes_per_second: limit(limits.writes_per_second),
        write_bytes_per_second: limit(limits.write_bytes_per_second),
        managed_by: Some(origin.managed_by()),
        ..Quota::default()
    }
}

/// The quota comes first: a namespace that exists without it would never be given to its tenant.
fn tenant_group(tenant: &str, uid: Option<String>, security: &SecuritySpec) -> RecordGroup {
    let name = tenant_record(tenant);
    let origin = Origin::Tenant(tenant.to_owned());
    let limits = security.tenant_quota.clone().unwrap_or_default();
    let binding = user_binding(&name, tenant, tenant, &origin);
    let quota = Quota {
        name,
        namespace: Some(tenant.to_owned()),
        bytes: limit(limits.bytes),
        keys: limit(limits.keys),
        claims: limit(limits.claims),
        tenant_uid: uid,
        ..account_quota(service_accounts(tenant), security, &origin)
    };
    let records = vec![PolicyRecord::Quota(quota), PolicyRecord::Namespace(tenant.to_owned()), binding];
    RecordGroup { origin, records }
}

/// Returns the Holdfast namespace of a resource in the cluster's own namespace.
fn home_target(access: &HoldfastAccess) -> &str {
    let is_cluster_role = access.spec.role.as_deref().is_some_and(|role| CLUSTER_ROLES.contains(&role));
    access.spec.namespace.as_deref().unwrap_or(if is_cluster_role {
        ALL_NAMESPACES
    } else {
        DEFAULT_NAMESPACE
    })
}

/// Returns the Holdfast namespace of a resource in another namespace, if it may grant what it asks for. `used`
/// includes it and those that count before it.
fn tenant_target<'a>(
    access: &HoldfastAccess,
    namespace: &'a str,
    used: &TenantUsage,
    plan: &PolicyPlan,
) -> Result<&'a str, Ineligible> {
    if plan.withheld.contains(namespace) {
        return Err(Ineligible::NotATenant(format!(
            "the Holdfast namespace {namespace} was not created for this Kubernetes namespace, or is that of the etcd \
             or ZooKeeper API; to give it to this one, add {namespace} to spec.security.tenants of the cluster"
        )));
    }
    if !plan.tenants.contains(namespace) {
        return Err(Ineligible::NotATenant(format!(
            "{namespace} is not in spec.security.tenants of the cluster"
        )));
    }
    let excess = if access.spec.namespace.as_ref().is_some_and(|target| target != namespace) {
        format!("this tenant can grant rights only in the Holdfast namespace {namespace}")
    } else if access.spec.role.as_deref().is_some_and(|role| !TENANT_ROLES.contains(&role)) {
        format!("a tenant can grant only rules, or one of the roles {}", TENANT_ROLES.join(", "))
    } else if used.accesses > TENANT_ACCESSES_MAX {
        format!("this tenant already has {TENANT_ACCESSES_MAX} HoldfastAccess resources for the cluster")
    } else if access.spec.certificate.is_some() && used.certificates > TENANT_CERTIFICATES_MAX {
        format!("this tenant already has {TENANT_CERTIFICATES_MAX} certificates for the cluster")
    } else if used.bytes > TENANT_BYTES_MAX {
        format!("the subjects and rule names of this tenant exceed {TENANT_BYTES_MAX} bytes")
    } else {
        return Ok(namespace);
    };
    Err(Ineligible::NotAllowed(excess))
}

fn access_group(access: &HoldfastAccess, target: &str, inputs: &PlanInputs<'_>) -> RecordGroup {
    let uid = access.uid().unwrap_or_default();
    let name = access_binding(&uid);
    let origin = Origin::Access { namespace: access.namespace().unwrap_or_default(), uid };
    let managed_by = Some(origin.managed_by());
    let mut records = Vec::new();
    let role = access.spec.role.clone().unwrap_or_else(|| {
        // Each generation has its own role, so that subjects and rules change in one write, that of the binding.
        let name = format!("{name}-{}", access.metadata.generation.unwrap_or_default());
        let rules = access.spec.rules.iter().map(rule).collect();
        records.push(PolicyRecord::Role(Role { name: name.clone(), rules, managed_by: managed_by.clone() }));
        name
    });
    let mut bindings = BTreeMap::from([(name.clone(), access.spec.subjects.clone())]);
    if access.spec.certificate.is_some() {
        let subject = certificate::subject(access);
        // It gets the limits of the ServiceAccounts of its namespace.
        let quota = if access.namespace().as_deref() == Some(inputs.home) {
            Quota {
                account: Some(subject.clone()),
                unlimited: true,
                managed_by: managed_by.clone(),
                ..Quota::default()
            }
        } else {
            account_quota(subject.clone(), inputs.security, &origin)
        };
        records.push(PolicyRecord::Quota(Quota { name: name.clone(), ..quota }));
        // Certificates that an earlier operator issued are valid while the first binding has their subject.
        // So that may keep it, but never gets it back.
        let first = inputs.current.get(&(PolicyKind::Binding, name.clone()));
        let is_kept =
            matches!(first, Some(PolicyRecord::Binding(first)) if first.subjects.contains(&subject));
        bindings.values_mut().for_each(|subjects| subjects.retain(|other| *other != subject));
        bindings.entry(if is_kept { name } else { format!("{name}-certificate") }).or_default().push(subject);
        bindings.retain(|_, subjects| !subjects.is_empty());
    }
    records.extend(bindings.into_iter().map(|(name, subjects)| {
        PolicyRecord::Binding(Binding {
            name,
            role: role.clone(),
            subjects,
            namespace: target.to_owned(),
            managed_by: managed_by.clone(),
        })
    }));
    RecordGroup { origin, records }
}

fn rule(rule: &AccessRule) -> Rule {
    let verb = match rule.verb {
        AccessVerb::Read => Verb::Read,
        AccessVerb::Write => Verb::Write,
        AccessVerb::Acquire => Verb::Acquire,
        AccessVerb::Break => Verb::Break,
        AccessVerb::Report => Verb::Report,
    };
    let resource = match rule.resource {
        AccessResource::Keys => Resource::Keys,
        AccessResource::Locks => Resource::Locks,
        AccessResource::Elections => Resource::Elections,
    };
    Rule { verb, resource, name: rule.name.clone() }
}
