//! Tests each CEL rule: it accepts valid resources, and rejects invalid ones with its message at its field.

use std::collections::BTreeSet;

use holdfast_crds::{
    HoldfastAccess, HoldfastBackup, HoldfastBackupSchedule, HoldfastCluster, HoldfastConfig, yaml,
};
use kube::CustomResourceExt;
use kube::core::cel::{compile_schema, validate_cel, validate_cel_update, validate_compiled};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{nodes, schema_of};

/// Returns the field and message of every rule that a resource violates, given its previous version.
type Validator = fn(&Value, Option<&Value>) -> Vec<(String, String)>;

/// One rule with examples.
struct RuleCase {
    /// The rule's message, which is unique among all rules.
    message: &'static str,
    /// The field that the error names. Empty for rules on the resource's name, for which the API server names
    /// none.
    field: &'static str,
    /// The validator for the rule's kind of resource.
    validate: Validator,
    /// The previous resource, for a transition rule.
    before: Option<Value>,
    /// Resources that the rule accepts.
    valid: Vec<Value>,
    /// Resources that this rule rejects and all others accept.
    invalid: Vec<Value>,
}

/// Returns the field and message of every rule that a resource violates.
fn validate<Resource>(new: &Value, old: Option<&Value>) -> Vec<(String, String)>
where
    Resource: CustomResourceExt + Serialize + DeserializeOwned,
{
    let read = |value: &Value| {
        serde_json::from_value::<Resource>(value.clone()).unwrap_or_else(|error| panic!("{value}: {error}"))
    };
    let result = match old {
        None => validate_cel(&read(new)),
        Some(old) => validate_cel_update(&read(new), &read(old)),
    };
    let invalid = result.err().into_iter().flatten();
    invalid.map(|error| (error.field_path, error.message)).collect()
}

/// A cluster with this name.
fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {}})
}

/// A resource whose spec has one field.
fn with(part: &str, value: Value) -> Value {
    json!({"metadata": {"name": "prod"}, "spec": {part: value}})
}

/// A standby, which may have a promotion.
fn standby(mode: Option<&str>) -> Value {
    with(
        "standby",
        json!({"endpoints": ["http://eu:7700"], "promote": mode.map(|mode| json!({"mode": mode}))}),
    )
}

/// A `HoldfastConfig` with some fields replaced.
fn config(fields: &Value) -> Value {
    let mut spec = json!({"clusterRef": "prod", "key": "app/color", "value": "red"});
    for (name, value) in fields.as_object().expect("fields are an object") {
        spec[name] = value.clone();
    }
    json!({"metadata": {"name": "color"}, "spec": spec})
}

/// A `HoldfastConfig` with `valueFrom`.
fn config_from(value_from: &Value) -> Value {
    let spec = json!({"clusterRef": "prod", "key": "app/color", "valueFrom": value_from});
    json!({"metadata": {"name": "color"}, "spec": spec})
}

fn of_clusters() -> Vec<RuleCase> {
    let on_creation = |message, field, valid, invalid| RuleCase {
        message,
        field,
        validate: validate::<HoldfastCluster>,
        before: None,
        valid,
        invalid,
    };
    let from_backup =
        |file: &str| with("bootstrap", json!({"fromBackup": {"claimName": "backups", "file": file}}));
    let labels = |key: &str| with("podTemplate", json!({"labels": {key: "x"}}));
    let annotations = |key: &str| with("podTemplate", json!({"annotations": {key: "x"}}));
    let security = |field: &str, value: Value| with("security", json!({"mode": "Enforced", field: value}));
    vec![
        on_creation(
            "at most one of secretName and issuerRef may be set",
            "spec.security.tls",
            vec![security("tls", json!({})), security("tls", json!({"issuerRef": {"name": "company"}}))],
            vec![security("tls", json!({"secretName": "mine", "issuerRef": {"name": "company"}}))],
        ),
        on_creation(
            "extraNames cannot be added to the certificate in secretName",
            "spec.security.tls",
            vec![
                security("tls", json!({"secretName": "mine"})),
                security("tls", json!({"extraNames": ["a"]})),
            ],
            vec![security("tls", json!({"secretName": "mine", "extraNames": ["a"]}))],
        ),
        on_creation(
            "exactly one of configMapName and secretName must be set",
            "spec.security.clientCA",
            vec![
                security("clientCA", json!({"configMapName": "a"})),
                security("clientCA", json!({"secretName": "a"})),
            ],
            vec![
                security("clientCA", json!({})),
                security("clientCA", json!({"configMapName": "a", "secretName": "a"})),
            ],
        ),
        on_creation(
            "name must be at most 40 characters, so that derived pod names and labels fit",
            "",
            vec![named(&"a".repeat(40))],
            vec![named(&"a".repeat(41))],
        ),
        on_creation(
            "name must be a valid Service name: it must start with a letter and contain no dots",
            "",
            vec![named("a"), named("prod-1")],
            vec![named("1-prod"), named("prod.eu")],
        ),
        on_creation(
            "repository must not include a tag or digest; use the tag and digest fields",
            "spec.image.repository",
            vec![
                with("image", json!({"repository": "holdfast"})),
                with("image", json!({"repository": "registry.example:5000/infra/holdfast"})),
            ],
            vec![
                with("image", json!({"repository": "example/holdfast@sha256"})),
                with("image", json!({"repository": "registry.example:5000/infra/holdfast:1.0"})),
            ],
        ),
        on_creation(
            "must be a quantity of at least 1Gi",
            "spec.storage.size",
            vec![with("storage", json!({"size": "1Gi"})), with("storage", json!({"size": "2e9"}))],
            vec![with("storage", json!({"size": "1G"})), with("storage", json!({"size": "large"}))],
        ),
        on_creation(
            "electionTimeoutMinMilliseconds must be at least 3 * heartbeatMilliseconds",
            "spec.raft",
            vec![with("raft", json!({"heartbeatMilliseconds": 133}))],
            vec![with("raft", json!({"heartbeatMilliseconds": 134}))],
        ),
        on_creation(
            "electionTimeoutMaxMilliseconds must exceed the minimum by at least heartbeatMilliseconds",
            "spec.raft",
            vec![with("raft", json!({"electionTimeoutMaxMilliseconds": 500}))],
            vec![with("raft", json!({"electionTimeoutMaxMilliseconds": 499}))],
        ),
        on_creation(
            "label prefixes holdfast.dev/ and app.kubernetes.io/ are reserved for the operator",
            "spec.podTemplate.labels",
            vec![labels("team"), labels("example.com/team")],
            vec![labels("holdfast.dev/role"), labels("app.kubernetes.io/name")],
        ),
        on_creation(
            "annotation prefix holdfast.dev/ is reserved for the operator",
            "spec.podTemplate.annotations",
            vec![annotations("app.kubernetes.io/name")],
            vec![annotations("holdfast.dev/spec-hash")],
        ),
        RuleCase {
            message: "bootstrap is immutable",
            field: "spec",
            validate: validate::<HoldfastCluster>,
            before: Some(from_backup("a-1")),
            valid: vec![from_backup("a-1")],
            invalid: vec![from_backup("a-2"), named("prod")],
        },
        on_creation(
            "exactly one of secretRef and keyFile must be set",
            "spec.encryption",
            vec![
                with("encryption", json!({"keyFile": "/keys"})),
                with("encryption", json!({"secretRef": {"name": "a", "key": "keys"}})),
            ],
            vec![
                with("encryption", json!({})),
                with("encryption", json!({"keyFile": "/keys", "secretRef": {"name": "a", "key": "keys"}})),
            ],
        ),
        RuleCase {
            message: "encryption cannot be removed once a key is in use; restore a backup into a new cluster instead",
            field: "",
            validate: validate::<HoldfastCluster>,
            before: Some(json!({
                "metadata": {"name": "prod"},
                "spec": {"encryption": {"keyFile": "/keys"}},
                "status": {"encryption": {"keysInUse": ["0123456789abcdef"]}},
            })),
            valid: vec![with("encryption", json!({"secretRef": {"name": "a", "key": "keys"}}))],
            invalid: vec![named("prod")],
        },
        RuleCase {
            message: "standby cannot be removed",
            field: "spec",
            validate: validate::<HoldfastCluster>,
            before: Some(standby(Some("Forced"))),
            valid: vec![standby(None), standby(Some("Planned"))],
            invalid: vec![named("prod")],
        },
        RuleCase {
            message: "security cannot be removed; to open the cluster, set its mode to Open",
            field: "spec",
            validate: validate::<HoldfastCluster>,
            before: Some(with("security", json!({"mode": "Enforced"}))),
            valid: vec![with("security", json!({"mode": "Open"}))],
            invalid: vec![named("prod")],
        },
        RuleCase {
            message: "className is immutable",
            field: "spec.storage",
            validate: validate::<HoldfastCluster>,
            before: Some(with("storage", json!({"className": "fast"}))),
            valid: vec![with("storage", json!({"className": "fast", "adoptExisting": true}))],
            invalid: vec![with("storage", json!({"className": "slow"})), named("prod")],
        },
    ]
}

fn of_others() -> Vec<RuleCase> {
    let key_ref = json!({"name": "colors", "key": "app"});
    let backup = |claim: &str| json!({"metadata": {"name": "nightly"}, "spec": {"clusterRef": "prod", "claimName": claim}});
    vec![
        RuleCase {
            message: "key must not start or end with '/' or contain '//'",
            field: "spec.key",
            validate: validate::<HoldfastConfig>,
            before: None,
            valid: vec![config(&json!({"key": "color"})), config(&json!({"key": "a/b/c"}))],
            invalid: Vec::from(["/a", "a/", "a//b"].map(|key| config(&json!({"key": key})))),
        },
        RuleCase {
            message: "exactly one of value and valueFrom must be set",
            field: "spec",
            validate: validate::<HoldfastConfig>,
            before: None,
            valid: vec![config(&json!({"value": ""})), config_from(&json!({"secretKeyRef": key_ref}))],
            invalid: vec![
                config(&json!({"valueFrom": {"configMapKeyRef": key_ref}})),
                json!({"metadata": {"name": "color"}, "spec": {"clusterRef": "prod", "key": "app/color"}}),
            ],
        },
        RuleCase {
            message: "exactly one of configMapKeyRef and secretKeyRef must be set",
            field: "spec.valueFrom",
            validate: validate::<HoldfastConfig>,
            before: None,
            valid: vec![config_from(&json!({"configMapKeyRef": key_ref}))],
            invalid: vec![
                config_from(&json!({})),
                config_from(&json!({"configMapKeyRef": key_ref, "secretKeyRef": key_ref})),
            ],
        },
        RuleCase {
            message: "clusterRef, namespace and key are immutable; create a new HoldfastConfig",
            field: "spec",
            validate: validate::<HoldfastConfig>,
            before: Some(config(&json!({}))),
            valid: vec![config(&json!({"value": "blue", "namespace": "default"}))],
            invalid: vec![
                config(&json!({"clusterRef": "test"})),
                config(&json!({"namespace": "team-a"})),
                config(&json!({"key": "app/size"})),
            ],
        },
        RuleCase {
            message: "spec is immutable; create a new HoldfastBackup",
            field: "spec",
            validate: validate::<HoldfastBackup>,
            before: Some(backup("backups")),
            valid: vec![backup("backups")],
            invalid: vec![backup("elsewhere")],
        },
    ]
}

fn of_buckets() -> Vec<RuleCase> {
    let case = |message, field, validate: Validator, valid, invalid| RuleCase {
        message,
        field,
        validate,
        before: None,
        valid,
        invalid,
    };
    let s3 = json!({"url": "s3://b/one"});
    let keep = json!({"keep": 1});
    let named = |name: &str, mut spec: Value| {
        spec["clusterRef"] = json!("prod");
        json!({"metadata": {"name": name}, "spec": spec})
    };
    let backup = |spec| named("nightly", spec);
    let schedule = |length| named(&"a".repeat(length), json!({"schedule": "@daily", "s3": s3}));
    let from = |source: Value| with("bootstrap", json!({"fromBackup": source}));
    vec![
        case(
            "set either claimName or s3",
            "spec",
            validate::<HoldfastBackup>,
            vec![backup(json!({"s3": s3}))],
            vec![backup(json!({})), backup(json!({"s3": s3, "claimName": "a"}))],
        ),
        case(
            "retention requires s3",
            "spec",
            validate::<HoldfastBackup>,
            vec![backup(json!({"s3": s3, "retention": keep}))],
            vec![backup(json!({"claimName": "a", "retention": keep}))],
        ),
        case(
            "name must be at most 63 characters, so that it fits in a label",
            "",
            validate::<HoldfastBackupSchedule>,
            vec![schedule(63)],
            vec![schedule(64)],
        ),
        case(
            "set either claimName and file, or s3",
            "spec.bootstrap.fromBackup",
            validate::<HoldfastCluster>,
            vec![from(json!({"s3": s3}))],
            vec![
                from(json!({})),
                from(json!({"claimName": "a"})),
                from(json!({"s3": s3, "claimName": "a", "file": "b"})),
            ],
        ),
        case(
            "s3.url must name one backup; `holdfast backup list` shows them",
            "spec.bootstrap.fromBackup",
            validate::<HoldfastCluster>,
            vec![from(json!({"s3": s3}))],
            vec![from(json!({"s3": {"url": "s3://b"}})), from(json!({"s3": {"url": "s3://b/prod/"}}))],
        ),
    ]
}

fn of_access() -> Vec<RuleCase> {
    let access = |cluster: &str, mut spec: Value| {
        spec["clusterRef"] = json!(cluster);
        spec["subjects"] = json!(["sa:shop/reports"]);
        json!({"metadata": {"name": "reports"}, "spec": spec})
    };
    let role = |cluster: &str, role: &str| access(cluster, json!({"role": role}));
    let rules = |verb: &str, resource: &str| json!([{"verb": verb, "resource": resource, "name": "*"}]);
    let rule = |verb: &str, resource: &str| access("prod", json!({"rules": rules(verb, resource)}));
    let case = |message, field, before, valid, invalid| RuleCase {
        message,
        field,
        validate: validate::<HoldfastAccess>,
        before,
        valid,
        invalid,
    };
    vec![
        case(
            "exactly one of role and rules must be set",
            "spec",
            None,
            vec![role("prod", "viewer"), rule("read", "keys")],
            vec![
                access("prod", json!({})),
                access("prod", json!({"role": "viewer", "rules": rules("read", "keys")})),
            ],
        ),
        case(
            "subjects or certificate must be set",
            "spec",
            None,
            vec![
                role("prod", "viewer"),
                json!({"metadata": {"name": "a"}, "spec": {"clusterRef": "prod", "role": "user", "certificate": {"secretName": "a"}}}),
            ],
            vec![json!({"metadata": {"name": "a"}, "spec": {"clusterRef": "prod", "role": "user"}})],
        ),
        case(
            "write and report apply to keys; acquire and break apply to locks and elections",
            "spec.rules[0]",
            None,
            vec![rule("read", "locks"), rule("write", "keys"), rule("break", "elections")],
            vec![rule("write", "locks"), rule("acquire", "keys")],
        ),
        case(
            "clusterRef and clusterNamespace are immutable; create a new HoldfastAccess",
            "spec",
            Some(role("prod", "viewer")),
            vec![role("prod", "user")],
            vec![
                role("test", "viewer"),
                access("prod", json!({"role": "viewer", "clusterNamespace": "data"})),
            ],
        ),
    ]
}

#[test]
fn each_rule_accepts_its_valid_examples_and_rejects_its_invalid_ones() {
    for case in of_clusters().into_iter().chain(of_others()).chain(of_access()).chain(of_buckets()) {
        for valid in &case.valid {
            let invalid = (case.validate)(valid, case.before.as_ref());
            assert!(invalid.is_empty(), "{valid} is refused: {invalid:?}");
        }
        let messages = [(case.field.to_owned(), case.message.to_owned())];
        for invalid in &case.invalid {
            assert_eq!((case.validate)(invalid, case.before.as_ref()), messages, "{invalid}");
        }
    }
}

/// The Rust type turns a number into a string, so this test evaluates the rule on JSON, as the API server does.
#[test]
fn a_volume_size_may_be_a_number_of_bytes() {
    let rules = compile_schema(&schema_of(&HoldfastCluster::crd()));
    let is_valid =
        |size: u64| validate_compiled(&rules, &with("storage", json!({"size": size})), None).is_ok();
    assert!(is_valid(1 << 30));
    assert!(!is_valid((1 << 30) - 1));
}

/// Rules under `status` are skipped: only the operator writes it, and they belong to a type that `spec` has
/// too.
#[test]
fn every_rule_has_examples() {
    let mut messages = std::collections::BTreeMap::new();
    for definition in yaml::all() {
        let schema = schema_of(&definition);
        let nodes = nodes(&schema).into_iter().filter(|(path, _)| !path.starts_with(".status"));
        let rules =
            nodes.flat_map(|(_, node)| node["x-kubernetes-validations"].as_array().into_iter().flatten());
        for rule in rules {
            let message =
                rule["message"].as_str().unwrap_or_else(|| panic!("{rule} does not say what is wrong"));
            // A type that occurs in two fields brings its rules to both.
            let earlier = messages.insert(message.to_owned(), rule.clone());
            assert!(earlier.is_none_or(|earlier| earlier == *rule), "two rules say {message:?}");
        }
    }
    let cases = of_clusters().into_iter().chain(of_others()).chain(of_access()).chain(of_buckets());
    assert_eq!(
        BTreeSet::from_iter(messages.into_keys()),
        cases.map(|case| case.message.to_owned()).collect()
    );
}
