//! Tests planning and applying together, on a policy in memory.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_api::access::Binding;
use holdfast_crds::HoldfastAccess;
use holdfast_crds::cluster::{SecurityMode, SecuritySpec};
use serde_json::{Value, json};

use crate::access::apply::{PolicyWriter, WriteError, apply};
use crate::access::markers::is_unconfirmed;
use crate::access::observe::{AccessList, TenantNamespace};
use crate::access::plan::{
    Ineligible, PlanInputs, PolicyPlan, Region, TENANT_ACCESSES_MAX, TENANT_BYTES_MAX,
    TENANT_CERTIFICATES_MAX, plan,
};
use crate::access::records::{Policy, PolicyKind, PolicyRecord, RecordKey};
use crate::access::regions::Comparison;

const HOME: &str = "user default sa:data/*";
const SHOP: &str = "user shop sa:shop/*";

/// A cluster in the namespace `data`, and the Kubernetes around it.
struct TestCluster {
    security: SecuritySpec,
    api_namespaces: BTreeSet<String>,
    namespaces: BTreeMap<String, TenantNamespace>,
    accesses: AccessList,
    began_open: bool,
    region: Option<Region<'static>>,
    reached: Option<&'static str>,
    policy: Policy,
    writes: usize,
    /// The number of writes after which the cluster is unavailable.
    writes_max: usize,
}

impl PolicyWriter for TestCluster {
    async fn put(&mut self, record: &PolicyRecord) -> Result<(), WriteError> {
        if matches!(record, PolicyRecord::Binding(binding) if !binding.subjects[0].contains(':')) {
            return Err(WriteError::Rejected("malformed subject".to_owned()));
        }
        if matches!(record, PolicyRecord::Role(role) if role.rules.is_empty()) {
            return Err(WriteError::Rejected("a role needs a rule".to_owned()));
        }
        self.count_write()?;
        self.policy.insert(record.key(), record.clone());
        Ok(())
    }

    async fn delete(&mut self, key: &RecordKey) -> Result<(), WriteError> {
        self.count_write()?;
        self.policy.remove(key);
        Ok(())
    }
}

impl TestCluster {
    /// Returns a cluster with these tenants, in a Kubernetes with the namespace `shop`.
    fn new(tenants: &[&str]) -> Self {
        let tenants = tenants.iter().map(|&tenant| tenant.to_owned()).collect();
        let mut cluster = Self {
            security: SecuritySpec { tenants, ..SecuritySpec::new(Some(SecurityMode::Enforced)) },
            api_namespaces: BTreeSet::new(),
            namespaces: BTreeMap::new(),
            accesses: AccessList::default(),
            began_open: false,
            region: None,
            reached: None,
            policy: Policy::new(),
            writes: 0,
            writes_max: usize::MAX,
        };
        cluster.insert(PolicyRecord::Namespace("default".to_owned()));
        cluster.create_namespace("shop", "first");
        cluster
    }

    fn count_write(&mut self) -> Result<(), WriteError> {
        if self.writes == self.writes_max {
            return Err(WriteError::Unavailable("no leader".to_owned()));
        }
        self.writes += 1;
        Ok(())
    }

    fn insert(&mut self, record: PolicyRecord) {
        self.policy.insert(record.key(), record);
    }

    fn create_namespace(&mut self, name: &str, uid: &str) {
        let namespace = TenantNamespace::Exists { uid: uid.to_owned(), is_terminating: false };
        self.namespaces.insert(name.to_owned(), namespace);
    }

    /// Creates or edits a `HoldfastAccess`, by default for the subject `token:UID`.
    fn grant(&mut self, namespace: &str, uid: &str, mut spec: Value) {
        spec["clusterRef"] = json!("prod");
        if spec["subjects"].is_null() {
            spec["subjects"] = json!([format!("token:{uid}")]);
        }
        let mut access = HoldfastAccess::new(uid, serde_json::from_value(spec).unwrap());
        let earlier =
            self.accesses.items.extract_if(.., |other| other.metadata.name.as_deref() == Some(uid)).next();
        access.metadata.generation =
            Some(earlier.and_then(|earlier| earlier.metadata.generation).unwrap_or(0) + 1);
        access.metadata.namespace = Some(namespace.to_owned());
        access.metadata.uid = Some(uid.to_owned());
        self.accesses.items.push(access);
    }

    fn plan(&self) -> PolicyPlan {
        let Self { security, api_namespaces, namespaces, accesses, .. } = self;
        plan(&PlanInputs {
            home: "data",
            uid: self.region.map_or("eu", |region| region.uid),
            security,
            api_namespaces,
            namespaces,
            accesses,
            current: &self.policy,
            began_open: self.began_open,
            region: self.region,
            reached: self.reached,
            nonce: self.writes.try_into().unwrap(),
        })
    }

    /// Does the part of a standby in the policy of the active region.
    async fn follow(&mut self, active: &mut Self) {
        self.policy = active.policy.clone();
        let changes = Comparison::new(&self.plan(), &self.policy).own_changes(self.region.unwrap());
        self.writes += 1;
        apply(active, &changes, &self.policy).await.unwrap();
        active.reconcile().await;
        self.policy = active.policy.clone();
    }

    async fn try_reconcile(&mut self) -> Result<(PolicyPlan, Vec<Option<String>>), WriteError> {
        let current = self.policy.clone();
        let plan = self.plan();
        let rejections = apply(self, &plan, &current).await?;
        Ok((plan, rejections))
    }

    /// Reconciles, and checks that a second reconcile writes nothing.
    async fn reconcile(&mut self) -> (PolicyPlan, Vec<Option<String>>) {
        let result = self.try_reconcile().await.unwrap();
        let writes = self.writes;
        self.try_reconcile().await.unwrap();
        assert_eq!(self.writes, writes);
        result
    }

    /// Describes each binding as its role or rules, its namespace and its subjects.
    fn bindings(&self) -> Vec<String> {
        let bindings = self.policy.values().filter_map(|record| {
            let PolicyRecord::Binding(binding) = record else { return None };
            let role = match self.policy.get(&(PolicyKind::Role, binding.role.clone())) {
                Some(PolicyRecord::Role(role)) => format!("{}:{}", role.rules[0].verb, role.rules[0].name),
                _ => binding.role.clone(),
            };
            Some(format!("{role} {} {}", binding.namespace, binding.subjects.join(",")))
        });
        bindings.collect()
    }

    /// Reconciles, and returns the binding of the only certificate.
    async fn certificate_binding(&mut self) -> String {
        let name = self.reconcile().await.0.certificate_bindings.into_values().next().unwrap();
        assert!(self.has(PolicyKind::Binding, &name));
        name
    }

    fn has(&self, kind: PolicyKind, name: &str) -> bool {
        self.policy.contains_key(&(kind, name.to_owned()))
    }
}

#[tokio::test]
async fn a_tenant_gets_its_namespace_and_quota_and_its_data_stays_when_it_goes() {
    let mut cluster = TestCluster::new(&["*"]);
    cluster.security.tenant_quota = serde_json::from_value(json!({ "keys": 5 })).unwrap();
    for name in ["data", "default"] {
        cluster.create_namespace(name, name);
    }
    cluster.reconcile().await;
    assert_eq!(cluster.bindings(), [HOME, SHOP]);
    let quota = &cluster.policy[&(PolicyKind::Quota, "k8s-tenant-shop".to_owned())];
    assert!(matches!(quota, PolicyRecord::Quota(quota) if quota.keys == Some(5) && !quota.unlimited));
    cluster.namespaces.remove("shop");
    cluster.reconcile().await;
    assert_eq!(cluster.bindings(), [HOME]);
    assert!(cluster.has(PolicyKind::Namespace, "shop") && cluster.has(PolicyKind::Quota, "k8s-tenant-shop"));
    cluster.policy.remove(&(PolicyKind::Namespace, "shop".to_owned()));
    cluster.reconcile().await;
    assert!(!cluster.has(PolicyKind::Quota, "k8s-tenant-shop"));
}

#[tokio::test]
async fn a_recreated_namespace_inherits_nothing_until_it_is_named() {
    let mut cluster = TestCluster::new(&["*"]);
    cluster.reconcile().await;
    cluster.create_namespace("shop", "second");
    cluster.grant("shop", "a", json!({ "role": "owner" }));
    let (plan, _) = cluster.reconcile().await;
    assert_eq!(cluster.bindings(), [HOME]);
    assert!(plan.withheld.contains("shop") && matches!(plan.ineligible["a"], Ineligible::NotATenant(_)));
    cluster.security.tenants.push("shop".to_owned());
    cluster.reconcile().await;
    cluster.security.tenants.pop();
    cluster.reconcile().await;
    assert_eq!(cluster.bindings(), ["owner shop token:a", HOME, SHOP]);
}

#[tokio::test]
async fn the_tenants_of_both_regions_work_after_a_switch_and_a_deleted_one_stays_deleted() {
    const REMOTE: &str = "user remote sa:remote/*";
    let mut cluster = TestCluster::new(&["*"]);
    cluster.create_namespace("remote", "eu-remote");
    cluster.create_namespace("deleted", "eu-deleted");
    cluster.reconcile().await;
    cluster.namespaces.remove("deleted");
    cluster.reconcile().await;

    cluster.region = Some(Region { uid: "us", trusts_other: true });
    cluster.namespaces.remove("remote");
    cluster.create_namespace("shop", "us-shop");
    cluster.create_namespace("deleted", "us-deleted");
    cluster.reconcile().await;
    assert_eq!(cluster.bindings(), [HOME, REMOTE, SHOP]);

    cluster.create_namespace("shop", "us-second");
    cluster.reconcile().await;
    assert_eq!(cluster.bindings(), [HOME, REMOTE]);
    cluster.region = Some(Region { uid: "us", trusts_other: false });
    cluster.reconcile().await;
    assert_eq!(cluster.bindings(), [HOME]);
}

#[tokio::test]
async fn a_copy_of_the_policy_keeps_the_record_of_an_open_past() {
    let mut cluster = TestCluster::new(&["*"]);
    for (began_open, is_recorded) in [(false, false), (true, true), (false, true)] {
        cluster.began_open = began_open;
        cluster.reconcile().await;
        assert_eq!(super::markers::is_set(&cluster.policy, super::markers::BEGAN_OPEN), is_recorded);
    }
}

#[tokio::test]
async fn a_tenant_grants_only_within_its_namespace_and_the_home_namespace_grants_anything() {
    let mut cluster = TestCluster::new(&["shop"]);
    cluster.grant("data", "a", json!({ "role": "backup" }));
    cluster.grant("data", "b", json!({ "role": "owner", "namespace": "shop" }));
    cluster.grant("data", "c", json!({ "role": "custom" }));
    cluster.grant("shop", "d", json!({ "rules": [{ "verb": "break", "resource": "locks", "name": "a/*" }] }));
    cluster.grant("shop", "e", json!({ "role": "admin" }));
    cluster.grant("shop", "f", json!({ "role": "custom" }));
    cluster.grant("shop", "g", json!({ "role": "viewer", "namespace": "*" }));
    cluster.grant("shop", "h", json!({ "role": "viewer", "namespace": "default" }));
    cluster.grant("other", "i", json!({ "role": "viewer" }));
    let (plan, _) = cluster.reconcile().await;
    let granted =
        ["backup * token:a", "owner shop token:b", "custom default token:c", "break:a/* shop token:d"];
    assert_eq!(cluster.bindings(), [&granted[..], &[HOME, SHOP]].concat());
    assert_eq!(plan.ineligible.keys().collect::<Vec<_>>(), ["e", "f", "g", "h", "i"]);
}

#[tokio::test]
async fn a_tenant_has_a_limited_number_and_size_of_grants() {
    let mut cluster = TestCluster::new(&["shop"]);
    for number in (0..=TENANT_ACCESSES_MAX).rev() {
        cluster.grant("shop", &format!("{number:03}"), json!({ "role": "viewer" }));
    }
    let (plan, _) = cluster.reconcile().await;
    assert_eq!(plan.ineligible.into_keys().collect::<Vec<_>>(), [format!("{TENANT_ACCESSES_MAX:03}")]);
    cluster.grant("shop", "001", json!({ "role": "viewer", "subjects": [":".repeat(TENANT_BYTES_MAX)] }));
    cluster.reconcile().await;
    assert_eq!(cluster.bindings(), ["viewer shop token:000", HOME, SHOP]);
}

#[tokio::test]
async fn an_incomplete_view_revokes_only_what_the_spec_rules_out() {
    let mut cluster = TestCluster::new(&["shop"]);
    cluster.grant("data", "a", json!({ "role": "viewer" }));
    cluster.grant("shop", "b", json!({ "role": "viewer" }));
    cluster.reconcile().await;
    let before = cluster.policy.clone();
    cluster.accesses = AccessList { items: Vec::new(), unlisted: vec![None] };
    cluster.reconcile().await;
    assert_eq!(cluster.policy, before);
    cluster.accesses.unlisted.clear();
    cluster.namespaces.insert("shop".to_owned(), TenantNamespace::Unreadable);
    cluster.reconcile().await;
    assert_eq!(cluster.bindings(), ["viewer shop token:b", HOME, SHOP]);
    cluster.accesses.unlisted = vec![Some("shop".to_owned())];
    cluster.namespaces.clear();
    cluster.reconcile().await;
    assert_eq!(cluster.bindings(), [HOME]);
}

#[tokio::test]
async fn foreign_records_are_never_changed() {
    let mut cluster = TestCluster::new(&["shop"]);
    for (name, managed_by) in [("by-hand", None), ("k8s-tenant-shop", Some("holdfast-operators".to_owned()))]
    {
        let role = "viewer".to_owned();
        let namespace = "*".to_owned();
        let subjects = vec![format!("token:{name}")];
        cluster.insert(PolicyRecord::Binding(Binding {
            name: name.to_owned(),
            role,
            subjects,
            namespace,
            managed_by,
        }));
    }
    let (_, rejections) = cluster.reconcile().await;
    assert_eq!(cluster.bindings(), ["viewer * token:by-hand", HOME, "viewer * token:k8s-tenant-shop"]);
    assert!(rejections[1].as_ref().unwrap().contains("holdfast access binding delete k8s-tenant-shop"));
}

#[tokio::test]
async fn a_rejected_edit_grants_nothing_and_issuers_follow_the_spec() {
    let mut cluster = TestCluster::new(&["shop"]);
    let issuer = json!([{ "name": "ci", "url": "https://ci.example", "audience": "holdfast" }]);
    cluster.security.issuers = serde_json::from_value(issuer).unwrap();
    cluster.grant("data", "a", json!({ "role": "viewer" }));
    cluster.reconcile().await;
    assert!(cluster.has(PolicyKind::Issuer, "ci"));
    cluster.security.issuers.clear();
    cluster.grant("data", "a", json!({ "role": "viewer", "subjects": ["malformed"] }));
    cluster.grant("data", "b", json!({ "role": "viewer" }));
    cluster.reconcile().await;
    assert_eq!(cluster.bindings(), ["viewer default token:b", HOME, SHOP]);
    assert!(!cluster.has(PolicyKind::Issuer, "ci"));
}

#[tokio::test]
async fn an_interrupted_reconcile_mixes_no_generations_and_is_completed_by_the_next() {
    let rules = |verb: &str, subject: &str| json!({ "rules": [{ "verb": verb, "resource": "keys", "name": "*" }], "subjects": [subject] });
    let old = "read:* default token:old";
    let new = "write:* default token:new";
    for writes in 0..=6 {
        let mut cluster = TestCluster::new(&["*"]);
        cluster.grant("data", "a", rules("read", "token:old"));
        cluster.reconcile().await;
        cluster.grant("data", "a", rules("write", "token:new"));
        cluster.create_namespace("billing", "first");
        cluster.writes_max = cluster.writes + writes;
        assert_eq!(cluster.try_reconcile().await.is_ok(), writes == 6);
        assert!([old, new].contains(&cluster.bindings()[0].as_str()), "{:?}", cluster.bindings());
        cluster.writes_max = usize::MAX;
        cluster.reconcile().await;
        assert_eq!(cluster.bindings(), [new, HOME, "user billing sa:billing/*", SHOP]);
        assert!(!cluster.has(PolicyKind::Role, "k8s-access-a-1"));
    }
}

#[tokio::test]
async fn the_namespace_of_an_api_goes_to_no_tenant_by_its_name_whichever_comes_first() {
    for is_tenant_first in [false, true] {
        let mut cluster = TestCluster::new(&["*"]);
        cluster.create_namespace("zookeeper", "z");
        cluster.grant("zookeeper", "a", json!({ "role": "owner" }));
        if is_tenant_first {
            cluster.reconcile().await;
        }
        cluster.api_namespaces.insert("zookeeper".to_owned());
        cluster.reconcile().await;
        assert_eq!(cluster.bindings(), [HOME, SHOP]);

        // The tree stays when the API is disabled.
        cluster.insert(PolicyRecord::Namespace("zookeeper".to_owned()));
        cluster.api_namespaces.clear();
        cluster.reconcile().await;
        assert_eq!(cluster.bindings(), [HOME, SHOP]);
    }
}

#[tokio::test]
async fn a_tenant_has_a_few_certificates_with_its_own_subjects_and_limits() {
    let mut cluster = TestCluster::new(&["shop"]);
    cluster.security.tenant_quota = serde_json::from_value(json!({ "sessions": 5 })).unwrap();
    for number in 0..=TENANT_CERTIFICATES_MAX {
        let spec = json!({ "role": "user", "subjects": [], "certificate": { "secretName": "s" } });
        cluster.grant("shop", &number.to_string(), spec);
    }
    let (plan, _) = cluster.reconcile().await;
    assert_eq!(Vec::from_iter(plan.ineligible.into_keys()), [TENANT_CERTIFICATES_MAX.to_string()]);
    assert_eq!(cluster.bindings()[0], "user shop cert:holdfast://shop/0");
    let quota = &cluster.policy[&(PolicyKind::Quota, "k8s-access-0".to_owned())];
    assert!(matches!(quota, PolicyRecord::Quota(quota) if quota.sessions == Some(5) && !quota.unlimited));
    cluster.grant("shop", "-older", json!({ "role": "user", "certificate": { "secretName": "s" } }));
    assert!(cluster.reconcile().await.0.ineligible.contains_key("-older"));
    cluster.accesses.items.clear();
    cluster.reconcile().await;
    assert!(cluster.bindings() == [HOME, SHOP] && !cluster.has(PolicyKind::Quota, "k8s-access-0"));
}

fn with_certificate() -> Value {
    json!({ "role": "user", "certificate": { "secretName": "s" } })
}

#[tokio::test]
async fn a_withdrawn_certificate_stays_invalid_whichever_edit_is_undone() {
    let mut cluster = TestCluster::new(&["shop"]);
    cluster.grant("shop", "a", with_certificate());
    let mut names = vec![cluster.certificate_binding().await];
    cluster.grant("shop", "a", json!({ "role": "owner", "certificate": { "secretName": "other" } }));
    assert_eq!(cluster.certificate_binding().await, names[0]);

    let withdrawals: [fn(&mut TestCluster); 4] = [
        |cluster| cluster.grant("shop", "a", json!({ "role": "user" })),
        |cluster| {
            cluster.grant("shop", "a", json!({ "role": "admin", "certificate": { "secretName": "s" } }))
        },
        |cluster| cluster.accesses.items[0].spec.subjects = vec!["malformed".to_owned()],
        |cluster| cluster.namespaces.clear(),
    ];
    for withdraw in withdrawals {
        withdraw(&mut cluster);
        cluster.try_reconcile().await.unwrap();
        cluster.create_namespace("shop", "first");
        cluster.grant("shop", "a", with_certificate());
        let name = cluster.certificate_binding().await;
        assert!(!names.iter().any(|old| cluster.has(PolicyKind::Binding, old)), "{name} is in {names:?}");
        names.push(name);
    }
}

#[tokio::test]
async fn a_certificate_of_0_3_0_keeps_the_binding_of_its_resource_until_it_is_withdrawn() {
    let mut cluster = TestCluster::new(&[]);
    cluster.grant("data", "a", json!({ "role": "user", "subjects": ["token:a", "cert:holdfast://data/a"] }));
    cluster.reconcile().await;
    let released = cluster.bindings().remove(0);
    cluster.grant("data", "a", with_certificate());
    cluster.reconcile().await;
    assert_eq!(cluster.bindings()[0], released);

    for spec in [json!({ "role": "user" }), with_certificate()] {
        cluster.grant("data", "a", spec);
        cluster.reconcile().await;
        assert_eq!(cluster.bindings()[0], "user default token:a");
    }
}

#[tokio::test]
async fn a_certificate_outlasts_a_recovery_unless_its_resource_has_changed() {
    let mut cluster = TestCluster::new(&["shop"]);
    cluster.grant("shop", "a", with_certificate());
    let name = cluster.certificate_binding().await;
    for (generation, is_kept) in [(1, true), (0, false)] {
        let status = json!({ "observedGeneration": generation, "certificateBinding": name });
        cluster.accesses.items[0].status = serde_json::from_value(status).unwrap();
        cluster.policy.retain(|(kind, _), _| *kind != PolicyKind::Binding);
        assert_eq!(cluster.certificate_binding().await == name, is_kept);
    }
}

/// Returns the regions `eu`, which is active, and `us`. Both have a resource `shop/a` with a certificate.
async fn regions() -> [TestCluster; 2] {
    let mut regions = ["eu", "us"].map(|uid| {
        let mut cluster = TestCluster::new(&["*"]);
        cluster.region = Some(Region { uid, trusts_other: true });
        cluster.grant("shop", "a", with_certificate());
        cluster.accesses.items[0].metadata.uid = Some(format!("{uid}-a"));
        cluster
    });
    regions[0].reconcile().await;
    regions
}

#[tokio::test]
async fn each_region_keeps_and_withdraws_its_own_certificates_whichever_is_active() {
    let [mut eu, mut us] = regions().await;
    us.follow(&mut eu).await;
    let names = [&eu, &us].map(|region| region.plan().certificate_bindings.into_values().next().unwrap());
    let valid = |active: &TestCluster| names.each_ref().map(|name| active.has(PolicyKind::Binding, name));
    assert_eq!(valid(&eu), [true, true]);
    us.reconcile().await;
    eu.follow(&mut us).await;
    assert_eq!(valid(&us), [true, true]);

    eu.accesses.items[0].metadata.uid = Some("again".to_owned());
    eu.follow(&mut us).await;
    assert_eq!(valid(&us), [false, true]);
    let again = &eu.plan().certificate_bindings["again"];
    assert!(us.has(PolicyKind::Binding, again));
    us.region = None;
    us.reconcile().await;
    assert!(!us.has(PolicyKind::Binding, again));
}

#[tokio::test]
async fn a_standby_withdraws_a_tenant_whose_namespace_it_has_lost() {
    const BILLING: &str = "user billing sa:billing/*";
    let [mut eu, mut us] = regions().await;
    eu.create_namespace("billing", "first");
    eu.reconcile().await;
    us.follow(&mut eu).await;
    us.reconcile().await;
    eu.follow(&mut us).await;
    assert!(us.bindings().contains(&BILLING.to_owned()));
    eu.create_namespace("billing", "second");
    eu.follow(&mut us).await;
    assert!(!us.bindings().contains(&BILLING.to_owned()) && eu.plan().withheld.contains("billing"));
}

#[tokio::test]
async fn a_standby_knows_which_rights_differ_from_those_in_force() {
    let [mut eu, mut us] = regions().await;
    let rules = |name| json!({ "rules": [{ "verb": "read", "resource": "keys", "name": name }], "subjects": ["token:t"] });
    eu.grant("data", "eu-b", rules("a/*"));
    eu.reconcile().await;
    for (name, withdrawn) in [("a/*", &[][..]), ("b/*", &["token:t has read on keys a/* in default"])] {
        us.grant("data", "us-b", rules(name));
        us.follow(&mut eu).await;
        let plan = us.plan();
        let comparison = Comparison::new(&plan, &us.policy);
        assert_eq!(comparison.withdrawn(), withdrawn);
        assert_eq!(plan.groups.iter().all(|group| comparison.is_in_force(group)), withdrawn.is_empty());
    }
}

#[tokio::test]
async fn the_active_region_confirms_only_the_certificate_that_it_has_reached() {
    let [mut eu, _] = regions().await;
    for (reached, unconfirmed) in
        [(None, [true, true]), (Some("old"), [false, true]), (Some("new"), [true, false])]
    {
        eu.reached = reached;
        eu.reconcile().await;
        assert_eq!(["old", "new"].map(|served| is_unconfirmed(&eu.policy, served)), unconfirmed);
    }
    eu.region = None;
    eu.reconcile().await;
    assert!(!is_unconfirmed(&eu.policy, "old"));
}
