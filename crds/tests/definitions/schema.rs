//! Tests the structure and the defaults of the schemas.

use std::fmt::Debug;
use std::path::Path;

use holdfast_crds::{
    HoldfastBackup, HoldfastBackupSpec, HoldfastCluster, HoldfastClusterSpec, HoldfastConfig,
    HoldfastConfigSpec, yaml,
};
use kube::CustomResourceExt;
use kube::core::cel::{CompiledSchema, apply_defaults, compile_schema, estimate_rule_cost};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{nodes, schema_of};

/// Users install `crds/yaml`, so a difference is an API change. Run with `HOLDFAST_BLESS=1` to accept it, and
/// explain it in the commit.
#[test]
fn the_checked_in_crds_match_the_types() {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or(env!("CARGO_MANIFEST_DIR").into());
    for definition in yaml::all() {
        let name = format!("{}.yaml", definition.spec.names.plural);
        let path = Path::new(&package).join("yaml").join(&name);
        let text = yaml::to_yaml(&definition);
        if std::env::var_os("HOLDFAST_BLESS").is_some() {
            std::fs::write(&path, &text).unwrap();
        }
        let golden = std::fs::read_to_string(&path).unwrap_or_default();
        let differs = golden.lines().zip(text.lines()).position(|(golden, printed)| golden != printed);
        assert!(
            golden == text,
            "crds/yaml/{name} differs from line {:?} on: `crdgen` prints what the types say",
            differs.map(|line| line + 1)
        );
    }
}

/// Checks for constructs that an API server rejects in a schema, or accepts with a surprising effect.
#[test]
fn every_schema_is_structural() {
    for definition in yaml::all() {
        let schema = schema_of(&definition);
        for (path, node) in nodes(&schema) {
            let shown = format!("{}{path}", definition.spec.names.kind);
            let is_untyped = node["x-kubernetes-int-or-string"] == true
                || node["x-kubernetes-preserve-unknown-fields"] == true;
            assert!(node["type"].is_string() != is_untyped, "{shown}: has no type, or two");
            for branch in ["$ref", "allOf", "anyOf", "oneOf", "not"] {
                assert!(node[branch].is_null(), "{shown}: has {branch}");
            }
            // The default does not replace a null in a nullable field. The status is exempt: a client cannot
            // set it.
            assert!(
                node["nullable"].is_null() || node["default"].is_null() || path == ".status",
                "{shown}: null beats its default"
            );
            for key in node["x-kubernetes-list-map-keys"].as_array().into_iter().flatten() {
                let required = node["items"]["required"].as_array().unwrap();
                assert!(required.contains(key), "{shown}: an item may lack {key}, by which it is found");
            }
        }
    }
}

/// The API server estimates a rule's cost from the largest value that its schema allows, and rejects a CRD
/// whose rules cost too much.
#[test]
fn every_list_and_map_has_a_bound_and_no_rule_costs_too_much() {
    for definition in yaml::all() {
        let kind = &definition.spec.names.kind;
        let schema = schema_of(&definition);
        for (path, node) in nodes(&schema) {
            assert!(node["type"] != "array" || node["maxItems"].is_u64(), "{kind}{path} may be endless");
            let is_map = node["additionalProperties"].is_object();
            assert!(!is_map || node["maxProperties"].is_u64(), "{kind}{path} may be endless");
        }
        let mut costly = Vec::new();
        find_costly_rules(&compile_schema(&schema), &mut costly);
        assert!(costly.is_empty(), "{kind}: {costly:#?}");
    }
}

fn find_costly_rules(schema: &CompiledSchema, found: &mut Vec<String>) {
    for rule in &schema.validations {
        match rule {
            Ok(compiled) => {
                let warnings = estimate_rule_cost(&compiled.rule.rule, schema);
                found.extend(
                    warnings.into_iter().map(|warning| format!("{}: {}", warning.rule, warning.message)),
                );
            }
            Err(error) => found.push(error.to_string()),
        }
    }
    let below = schema.properties.values().chain(schema.items.as_deref());
    for node in below.chain(schema.additional_properties.as_deref()) {
        find_costly_rules(node, found);
    }
}

#[test]
fn an_empty_spec_gets_the_defaults_of_the_rust_type() {
    let filled = apply_defaults(&schema_of(&HoldfastCluster::crd()), &json!({"spec": {}}));
    assert_eq!(filled["spec"], serde_json::to_value(HoldfastClusterSpec::default()).unwrap());
}

/// kstatus treats a resource without `status.observedGeneration` as ready.
#[test]
fn a_new_resource_has_observed_generation_zero() {
    for definition in yaml::all() {
        let filled = apply_defaults(&schema_of(&definition), &json!({"spec": {}}));
        assert_eq!(filled["status"]["observedGeneration"], 0, "{}", definition.spec.names.kind);
    }
}

/// A resource must mean the same cluster on an API server that lacks these defaults or has older ones.
#[test]
fn schema_defaults_equal_the_defaults_of_the_types() {
    let whole = serde_json::to_value(HoldfastClusterSpec::default()).unwrap();
    for (name, part) in whole.as_object().unwrap() {
        if part.is_object() {
            check_defaults::<HoldfastCluster, HoldfastClusterSpec>(&json!({name: {}}));
        }
    }
    check_defaults::<HoldfastCluster, HoldfastClusterSpec>(
        &json!({"storage": {"size": "20Gi"}, "replicas": 5}),
    );
    check_defaults::<HoldfastCluster, HoldfastClusterSpec>(
        &json!({"security": {"mode": "Enforced", "clientCA": {"secretName": "a"}, "tenantQuota": {}}}),
    );
    check_defaults::<HoldfastConfig, HoldfastConfigSpec>(
        &json!({"clusterRef": "prod", "key": "a/b", "value": ""}),
    );
    check_defaults::<HoldfastBackup, HoldfastBackupSpec>(
        &json!({"clusterRef": "prod", "claimName": "backups"}),
    );
}

fn check_defaults<Resource, Spec>(given: &Value)
where
    Resource: CustomResourceExt,
    Spec: DeserializeOwned + PartialEq + Debug,
{
    let filled = apply_defaults(&schema_of(&Resource::crd()), &json!({"spec": given}));
    let read = |spec: &Value| {
        serde_json::from_value::<Spec>(spec.clone()).unwrap_or_else(|error| panic!("{spec}: {error}"))
    };
    assert_eq!(read(&filled["spec"]), read(given), "{given}");
}
