//! Checks of the dependency graph: the layers of the workspace. `deny.toml` has the rules for other packages.

use std::collections::BTreeSet;

use crate::repository::PackageGraph;

/// What each package of the workspace may depend on inside the workspace.
const DIRECTION: &[(&str, &[&str])] = &[
    ("holdfast-crds", &[]),
    ("holdfast-types", &[]),
    ("holdfast-gossip", &["holdfast-types"]),
    ("holdfast-core", &["holdfast-gossip", "holdfast-types"]),
    ("holdfast-text", &[]),
    ("holdfast-api", &["holdfast-text"]),
    ("holdfast-etcd-wire", &[]),
    ("holdfast-zookeeper-wire", &["holdfast-types"]),
    ("holdfast-runtime", &["holdfast-text"]),
    ("holdfast-backup", &["holdfast-api", "holdfast-runtime"]),
    ("holdfast-formats", &["holdfast-api", "holdfast-runtime", "holdfast-types"]),
    ("holdfast-rocksdb", &[]),
    ("holdfast-storage", &["holdfast-rocksdb", "holdfast-core", "holdfast-runtime"]),
    ("holdfast-peer", &["holdfast-types", "holdfast-runtime"]),
    ("holdfast-raft", &["holdfast-storage", "holdfast-peer", "holdfast-core", "holdfast-runtime"]),
    ("holdfast-error", &["holdfast-core", "holdfast-raft", "holdfast-runtime"]),
    ("holdfast-admission", &["holdfast-core", "holdfast-error", "holdfast-raft", "holdfast-runtime"]),
    (
        "holdfast-watch",
        &["holdfast-admission", "holdfast-core", "holdfast-error", "holdfast-raft", "holdfast-runtime"],
    ),
    ("holdfast-schema", &["holdfast-core", "holdfast-error", "holdfast-runtime"]),
    (
        "holdfast-auth",
        &["holdfast-api", "holdfast-core", "holdfast-error", "holdfast-raft", "holdfast-runtime"],
    ),
    (
        "holdfast-config",
        &["holdfast-api", "holdfast-auth", "holdfast-core", "holdfast-raft", "holdfast-runtime"],
    ),
    // Gossip is advisory: it must not end sessions, release locks or serve clients.
    (
        "holdfast-gossiper",
        &[
            "holdfast-api",
            "holdfast-config",
            "holdfast-core",
            "holdfast-peer",
            "holdfast-raft",
            "holdfast-runtime",
            "holdfast-storage",
        ],
    ),
    (
        "holdfast-restore",
        &[
            "holdfast-api",
            "holdfast-core",
            "holdfast-etcd-wire",
            "holdfast-raft",
            "holdfast-runtime",
            "holdfast-storage",
        ],
    ),
    (
        "holdfast-rollout",
        &["holdfast-api", "holdfast-auth", "holdfast-core", "holdfast-error", "holdfast-raft"],
    ),
    (
        "holdfast-succession",
        &[
            "holdfast-api",
            "holdfast-auth",
            "holdfast-config",
            "holdfast-core",
            "holdfast-error",
            "holdfast-peer",
            "holdfast-raft",
            "holdfast-restore",
            "holdfast-runtime",
            "holdfast-storage",
        ],
    ),
    (
        "holdfast-node",
        &[
            "holdfast-admission",
            "holdfast-api",
            "holdfast-auth",
            "holdfast-config",
            "holdfast-core",
            "holdfast-error",
            "holdfast-gossiper",
            "holdfast-peer",
            "holdfast-raft",
            "holdfast-restore",
            "holdfast-rollout",
            "holdfast-runtime",
            "holdfast-schema",
            "holdfast-storage",
            "holdfast-succession",
            "holdfast-watch",
        ],
    ),
    // Front ends depend neither on each other nor on raft, storage or peer.
    ("holdfast-rest", &["holdfast-node", "holdfast-api", "holdfast-core", "holdfast-runtime"]),
    (
        "holdfast-console",
        &["holdfast-node", "holdfast-formats", "holdfast-api", "holdfast-core", "holdfast-runtime"],
    ),
    ("holdfast-etcd", &["holdfast-node", "holdfast-etcd-wire", "holdfast-core", "holdfast-runtime"]),
    (
        "holdfast-zookeeper",
        &["holdfast-node", "holdfast-zookeeper-wire", "holdfast-core", "holdfast-runtime"],
    ),
    (
        "holdfast-cli",
        &[
            "holdfast-zookeeper-wire",
            "holdfast-formats",
            "holdfast-api",
            "holdfast-gossip",
            "holdfast-types",
            "holdfast-runtime",
        ],
    ),
    (
        "holdfast",
        &[
            "holdfast-rest",
            "holdfast-console",
            "holdfast-etcd",
            "holdfast-zookeeper",
            "holdfast-cli",
            "holdfast-backup",
            "holdfast-config",
            "holdfast-restore",
            "holdfast-node",
            "holdfast-raft",
            "holdfast-storage",
            "holdfast-peer",
            "holdfast-api",
            "holdfast-core",
            "holdfast-runtime",
            // For the black-box tests.
            "holdfast-tests",
            "holdfast-etcd-wire",
            "holdfast-zookeeper-wire",
            "holdfast-types",
        ],
    ),
    ("holdfast-operator", &["holdfast-backup", "holdfast-crds", "holdfast-api", "holdfast-runtime"]),
    (
        "holdfast-tests",
        &["holdfast-api", "holdfast-etcd-wire", "holdfast-zookeeper-wire", "holdfast-runtime"],
    ),
    ("holdfast-test-features", &["holdfast", "holdfast-core"]),
    ("holdfast-client-programs", &["holdfast-api"]),
    (
        "holdfast-kubernetes-tests",
        &["holdfast-tests", "holdfast-api", "holdfast-crds", "holdfast-zookeeper-wire", "holdfast-runtime"],
    ),
    (
        "holdfast-sim",
        &[
            "holdfast",
            "holdfast-tests",
            "holdfast-restore",
            "holdfast-node",
            "holdfast-raft",
            "holdfast-api",
            "holdfast-core",
            "holdfast-etcd-wire",
            "holdfast-zookeeper-wire",
            "holdfast-storage",
            "holdfast-runtime",
        ],
    ),
    ("holdfast-bench", &["holdfast-tests", "holdfast-api", "holdfast-etcd-wire", "holdfast-zookeeper-wire"]),
];

/// Libraries that only the listed packages of the workspace may depend on directly.
const CONFINED: &[(&str, &[&str])] = &[
    // The simulation sizes the thread pools that its nodes share.
    ("rocksdb", &["holdfast-rocksdb", "holdfast-storage", "holdfast-sim"]),
    ("openraft", &["holdfast-raft"]),
    // The operator has its own server for probes and metrics.
    ("axum", &["holdfast-rest", "holdfast-console", "holdfast-operator"]),
];

/// Packages of the workspace, and what they must not depend on even indirectly.
const INDEPENDENT: &[(&str, &[&str])] = &[
    ("holdfast-node", &["axum"]),
    ("holdfast-cli", &["rocksdb"]),
    ("holdfast-raft", &["holdfast-rest", "holdfast-cli"]),
    ("holdfast-storage", &["holdfast-rest", "holdfast-cli"]),
];

/// Dependencies between packages of the workspace that its layers do not allow.
pub(crate) fn wrong_direction(graph: &PackageGraph) -> Vec<String> {
    let members: BTreeSet<&str> = graph.members().map(|member| member.name.as_str()).collect();
    let mut found = Vec::new();
    for member in graph.members() {
        let Some((_, allowed)) = DIRECTION.iter().find(|(name, _)| *name == member.name) else {
            found.push(format!("{}: is missing from the table of layers", member.name));
            continue;
        };
        let inside = member.dependencies.iter().map(|dependency| dependency.name.as_str());
        // A package's own tests may depend on it to enable its `testing` feature.
        let inside = inside.filter(|name| *name != member.name);
        let wrong = inside.filter(|name| members.contains(name) && !allowed.contains(name));
        found.extend(wrong.map(|name| format!("{}: must not depend on {name}", member.name)));
    }
    found
}

/// Dependencies that break [`CONFINED`] or [`INDEPENDENT`].
pub(crate) fn crossed_boundaries(graph: &PackageGraph) -> Vec<String> {
    let mut found = Vec::new();
    for member in graph.members() {
        let name = member.name.as_str();
        for (library, owners) in CONFINED.iter().filter(|(_, owners)| !owners.contains(&name)) {
            if member.dependencies.iter().any(|dependency| dependency.name == *library) {
                found.push(format!("{name}: only {} may depend on {library}", owners.join(" and ")));
            }
        }
        for (_, forbidden) in INDEPENDENT.iter().filter(|(package, _)| *package == name) {
            let reached = graph.transitive_dependencies(member);
            let wrong = forbidden.iter().filter(|package| reached.contains(**package));
            found.extend(wrong.map(|package| format!("{name}: has {package} in its dependency tree")));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::{crossed_boundaries, wrong_direction};
    use crate::repository::PackageGraph;
    use serde_json::{Value, json};

    /// A package that passes all checks, with some fields replaced.
    fn package(name: &str, fields: &Value) -> Value {
        let mut package = json!({
            "id": name, "name": name,
            "manifest_path": format!("/registry/{name}/Cargo.toml"),
            "dependencies": [], "features": {}, "targets": [],
        });
        let fields = fields.as_object().unwrap().clone();
        package.as_object_mut().unwrap().extend(fields);
        package
    }

    fn member(name: &str, dependencies: &Value, features: &Value) -> Value {
        let manifest = format!("/repository/{name}/Cargo.toml");
        let fields = json!({"source": null, "manifest_path": manifest, "dependencies": dependencies, "features": features});
        package(name, &fields)
    }

    fn graph(packages: &[Value]) -> PackageGraph {
        let node = |package: &Value| {
            let dependencies = package["dependencies"].as_array().unwrap();
            let ids: Vec<_> = dependencies.iter().map(|dependency| &dependency["name"]).collect();
            json!({"id": package["id"], "dependencies": ids})
        };
        let resolve = json!({"nodes": packages.iter().map(node).collect::<Vec<_>>()});
        let graph = json!({"packages": packages, "workspace_root": "/repository", "resolve": resolve});
        serde_json::from_value(graph).unwrap()
    }

    fn dependency(name: &str, req: &str) -> Value {
        json!({"name": name, "req": req, "features": []})
    }

    #[test]
    fn a_dependency_against_the_layers_is_caught() {
        let core = member("holdfast-core", &json!([dependency("holdfast-api", "*")]), &json!({}));
        let api = member("holdfast-api", &json!([dependency("serde", "^1")]), &json!({}));
        assert_eq!(
            wrong_direction(&graph(&[core, api.clone()])),
            ["holdfast-core: must not depend on holdfast-api"]
        );
        let service = member("holdfast", &json!([dependency("holdfast-api", "*")]), &json!({}));
        assert_eq!(wrong_direction(&graph(&[service, api])), Vec::<String>::new());
        assert_eq!(wrong_direction(&graph(&[member("holdfast-extra", &json!([]), &json!({}))])).len(), 1);
    }

    #[test]
    fn a_confined_library_in_another_package_is_caught() {
        let uses_rocksdb = |name| member(name, &json!([dependency("rocksdb", "*")]), &json!({}));
        assert_eq!(
            crossed_boundaries(&graph(&[uses_rocksdb("holdfast-storage"), uses_rocksdb("holdfast-raft")])),
            [
                "holdfast-raft: only holdfast-rocksdb and holdfast-storage and holdfast-sim may depend on rocksdb"
            ]
        );
    }

    #[test]
    fn a_forbidden_indirect_dependency_is_caught() {
        let node_with = |library| {
            crossed_boundaries(&graph(&[
                member("holdfast-node", &json!([dependency("a", "*")]), &json!({})),
                package("a", &json!({"dependencies": [dependency(library, "*")]})),
                package("axum", &json!({})),
                package("serde", &json!({})),
            ]))
        };
        assert_eq!(node_with("axum"), ["holdfast-node: has axum in its dependency tree"]);
        assert_eq!(node_with("serde"), Vec::<String>::new());
    }
}
