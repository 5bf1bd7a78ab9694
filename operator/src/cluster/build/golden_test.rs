//! Compares all objects of a cluster with golden files, and tests how the objects relate.
//!
//! A difference may restart every pod of every cluster, and a StatefulSet's selector and PVC template are
//! immutable. Run with `HOLDFAST_BLESS=1` to accept a difference, and explain it in the commit.

use std::path::{Path, PathBuf};

use holdfast_crds::HoldfastCluster;
use holdfast_crds::cluster::{ImageSpec, RecoveryStatus};
use serde::Serialize;

use super::{
    budget, client_service, first_claim, issued_certificate, keys, labels, matching, nodes_service,
    pod_template, recovery_pod, restore_job, selector, selector_labels, service_monitor, spec_hash,
    stateful_set,
};
use crate::cluster::desired::Desired;
use crate::cluster::observed::Slot;
use crate::cluster::validate::validate;

/// The package directory, also if the test was built in another checkout.
fn package() -> PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or(env!("CARGO_MANIFEST_DIR").into()).into()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("read {}: {error}", path.display()))
}

/// The desired state of the resource in a directory of golden files.
fn desired(name: &str) -> Desired {
    let text = read(&package().join("tests/golden").join(name).join("cluster.yaml"));
    let cluster: HoldfastCluster = serde_yaml::from_str(&text).expect("the file is a cluster");
    let operator = ImageSpec {
        repository: Some("example/holdfast".to_owned()),
        tag: Some("1.0.0".to_owned()),
        ..ImageSpec::default()
    };
    validate(&cluster, &operator).expect("the resource is valid")
}

fn yaml(object: &impl Serialize) -> String {
    serde_yaml::to_string(object).expect("an object is plain data")
}

/// Every object that the operator creates for a resource, as YAML.
fn objects(desired: &Desired) -> String {
    let voters = desired.size.voters();
    let random = [[1; 32], [2; 32], [3; 32]];
    let mut objects =
        vec![yaml(&keys(desired, random)), yaml(&nodes_service(desired)), yaml(&client_service(desired))];
    if let Some(backup) = &desired.from_backup {
        objects.extend([yaml(&first_claim(desired)), yaml(&restore_job(desired, backup))]);
    }
    objects.push(yaml(&stateful_set(desired, voters, Some("c-1"), "holdfast-system/holdfast")));
    objects.extend(budget(desired, voters).map(|budget| yaml(&budget)));
    if desired.has_service_monitor {
        objects.push(yaml(&service_monitor(desired)));
    }
    if let Some(tls) = desired.security.as_ref().map(|security| &security.tls) {
        let issuer = tls.issuer_ref.as_ref();
        objects.extend(issuer.map(|issuer| yaml(&issued_certificate(desired, issuer, &tls.extra_names))));
    }
    objects.join("---\n")
}

fn check(name: &str) {
    let path = package().join("tests/golden").join(name).join("objects.yaml");
    let text = objects(&desired(name));
    if std::env::var_os("HOLDFAST_BLESS").is_some() {
        std::fs::write(&path, &text).expect("the folder of golden files is there");
    }
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    let differs = golden.lines().zip(text.lines()).enumerate().find(|(_, (golden, built))| golden != built);
    let differs =
        differs.map(|(line, (golden, built))| format!("line {}: {golden:?}, now {built:?}", line + 1));
    assert!(golden == text, "{} differs: {differs:?}", path.display());
}

#[test]
fn a_minimal_resource_matches_its_golden_file() {
    check("minimal");
}

#[test]
fn a_full_resource_matches_its_golden_file() {
    check("full");
}

#[test]
fn a_secured_resource_matches_its_golden_file() {
    check("secured");
}

#[test]
fn a_customized_resource_matches_its_golden_file() {
    check("customized");
}

#[test]
fn observers_restart_no_pod() {
    let hash = |observers| crate::fixtures::desired(|spec| spec.observers = observers).spec_hash;
    assert_eq!(hash(0), hash(2));
}

#[test]
fn tenants_and_certificates_restart_no_pod_and_an_opened_cluster_gets_its_old_template() {
    let mut desired = desired("secured");
    let hash = desired.spec_hash.clone();
    let security = desired.security.as_mut().unwrap();
    security.tenants = Default::default();
    security.tls = Default::default();
    let mode = security.mode.secured().unwrap();
    desired.set_mode(Some(mode));
    assert_eq!(desired.spec_hash, hash);
    let mut minimal = self::desired("minimal");
    let hash = minimal.spec_hash.clone();
    minimal.set_mode(Some(mode));
    assert_ne!(minimal.spec_hash, hash);
    minimal.set_mode(None);
    assert_eq!(minimal.spec_hash, hash);
}

/// A member ignores an unknown variable, so a misspelled one would go unnoticed.
#[test]
fn a_member_reads_every_variable_of_its_pod() {
    let sources = ["config/src/args", "config/src/raft", "config/src/security_args", "cli/src/target"];
    let sources = sources.map(|file| read(&package().join(format!("../service/{file}.rs"))));
    let desired = desired("secured");
    let template = pod_template(&desired.identity, &desired.pods);
    let variables = template.spec.unwrap().containers.remove(0).env.unwrap();
    assert!(variables.len() > 10);
    for variable in variables {
        let declared = format!("env = \"{}\"", variable.name);
        assert!(sources.iter().any(|source| source.contains(&declared)), "nothing reads {}", variable.name);
    }
}

#[test]
fn only_a_recovery_from_a_backup_drops_the_static_tokens() {
    let desired = desired("full");
    let drops_tokens = |recovery: &RecoveryStatus| {
        let mut pod = recovery_pod(&desired, recovery, Slot(0), "uid").spec.unwrap();
        let variables = pod.containers.remove(0).env.unwrap();
        variables.iter().any(|variable| variable.name == "HOLDFAST_RECOVER_DROP_TOKENS")
    };
    let mut recovery = RecoveryStatus::default();
    assert!(!drops_tokens(&recovery));
    recovery.backup = desired.from_backup.clone();
    assert!(drops_tokens(&recovery));
}

#[test]
fn the_template_hash_excludes_its_own_annotation() {
    let desired = desired("minimal");
    let template = pod_template(&desired.identity, &desired.pods);
    assert_eq!(spec_hash(&template), desired.spec_hash);
    let mut other = template;
    other.spec.as_mut().unwrap().containers[0].image = Some("example/holdfast:2.0.0".to_owned());
    assert_ne!(spec_hash(&other), desired.spec_hash);
}

#[test]
fn the_selector_matches_members_and_their_pvcs_but_not_jobs() {
    let desired = desired("full");
    let found_by = selector_labels(&desired.identity);
    let finds = |labels: std::collections::BTreeMap<String, String>| {
        found_by.iter().all(|(label, value)| labels.get(label) == Some(value))
    };
    let node = pod_template(&desired.identity, &desired.pods).metadata.unwrap().labels.unwrap();
    let pvc = first_claim(&desired).metadata.labels.unwrap();
    let job = restore_job(&desired, desired.from_backup.as_ref().unwrap());
    let restoring = job.spec.unwrap().template.metadata.unwrap().labels.unwrap();
    assert!(finds(node) && finds(pvc) && finds(labels(&desired.identity)));
    assert!(!finds(restoring));
    let set = stateful_set(&desired, 5, None, "o");
    assert_eq!(set.spec.selector, matching(found_by));
    assert_eq!(selector(&desired.identity), "app.kubernetes.io/name=holdfast-node,holdfast.dev/cluster=full");
}

/// The hashes of release 7091c85. Never change them: a pod with another hash is outdated, and the operator restarts it.
#[test]
fn an_operator_upgrade_restarts_no_pod() {
    assert_eq!(desired("minimal").spec_hash.0, "65b1b9719b7a3e6e");
    assert_eq!(desired("full").spec_hash.0, "83d471de17d9aac3");
}

#[test]
fn the_budget_and_the_services_select_pods_by_their_template() {
    let desired = desired("full");
    let template = pod_template(&desired.identity, &desired.pods).metadata.unwrap().labels.unwrap();
    let budget = budget(&desired, 5).unwrap().spec.unwrap().selector.unwrap();
    assert_eq!(budget.match_expressions, None);
    let services =
        [client_service(&desired), nodes_service(&desired)].map(|service| service.spec.unwrap().selector);
    for selector in services.into_iter().chain([budget.match_labels]) {
        assert!(selector.unwrap().iter().all(|(label, value)| template.get(label) == Some(value)));
    }
}
