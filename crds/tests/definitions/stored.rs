//! Today's types read the resources that the operators of releases stored, and write every field back.
//! `tests/fixtures/README.md` describes the fixtures.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_crds::{
    HoldfastAccess, HoldfastBackup, HoldfastBackupSchedule, HoldfastCluster, HoldfastConfig, yaml,
};
use kube::CustomResourceExt;
use kube::core::cel::validate_cel;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

const RELEASES: [&str; 2] = ["295b785a", "4d293e7d"];

/// Reads a resource, checks it against today's rules, and returns what would be written.
fn rewritten<Resource: CustomResourceExt + Serialize + DeserializeOwned>(stored: &Value) -> Value {
    let resource: Resource =
        serde_json::from_value(stored.clone()).unwrap_or_else(|error| panic!("{error}: {stored}"));
    validate_cel(&resource).unwrap_or_else(|errors| panic!("{errors:?}: {stored}"));
    serde_json::to_value(resource).expect("a resource is plain data")
}

/// Returns the paths of the stored values that `written` lacks or has changed. It may have further fields.
fn lost(path: &str, stored: &Value, written: &Value) -> Vec<String> {
    match (stored, written) {
        (Value::Object(fields), Value::Object(_)) => {
            fields.iter().flat_map(|(name, it)| lost(&format!("{path}.{name}"), it, &written[name])).collect()
        }
        (Value::Array(items), Value::Array(others)) if items.len() == others.len() => {
            items.iter().zip(others).flat_map(|(it, other)| lost(&format!("{path}[]"), it, other)).collect()
        }
        _ => Vec::from_iter((stored != written).then(|| format!("{path}: {stored} became {written}"))),
    }
}

#[test]
fn the_resources_of_releases_are_read_whole() {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or(env!("CARGO_MANIFEST_DIR").into());
    let all_kinds = BTreeSet::from_iter(yaml::all().into_iter().map(|definition| definition.spec.names.kind));
    for release in RELEASES {
        let path = Path::new(&package).join("../tests/fixtures").join(release).join("resources.json");
        let resources: Vec<Value> = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        let mut kinds = BTreeSet::new();
        for stored in &resources {
            let kind = stored["kind"].as_str().unwrap();
            let written = match kind {
                "HoldfastCluster" => rewritten::<HoldfastCluster>(stored),
                "HoldfastConfig" => rewritten::<HoldfastConfig>(stored),
                "HoldfastAccess" => rewritten::<HoldfastAccess>(stored),
                "HoldfastBackup" => rewritten::<HoldfastBackup>(stored),
                "HoldfastBackupSchedule" => rewritten::<HoldfastBackupSchedule>(stored),
                other => panic!("{release} has a resource of the kind {other}"),
            };
            assert!(stored["status"]["conditions"].is_array(), "a {kind} of {release} has no status");
            assert_eq!(lost(kind, stored, &written), [""; 0], "{release}");
            kinds.insert(kind.to_owned());
        }
        assert_eq!(kinds, all_kinds, "{release}");
    }
}
