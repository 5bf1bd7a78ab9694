//! Checks of the dependency graph: licences, banned packages, sources, pinned versions and the layers of the workspace.

use crate::repository::{Package, PackageGraph};
use std::collections::BTreeSet;

/// The allowed licences. Each requires only that its notice is kept.
const LICENCES: &[&str] = &[
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "CDLA-Permissive-2.0",
    "ISC",
    "MIT",
    "MIT-0",
    "Unicode-3.0",
    "Zlib",
];

/// Packages that must not be in the graph at all, each with its reason.
const BANNED: &[(&str, &str)] = &[
    ("aws-lc-rs", "rustls uses ring; one cryptographic library is enough"),
    ("aws-lc-sys", "rustls uses ring; it also needs cmake"),
    ("openssl-sys", "a system library; TLS is rustls"),
    ("native-tls", "a system library; TLS is rustls"),
    ("serde_yaml", "unmaintained; yaml_serde continues it"),
    ("bincode", "unmaintained; records on disk and frames are postcard"),
];

/// Packages that the workspace must not depend on directly.
const BANNED_DIRECTLY: &[(&str, &str)] =
    &[("chrono", "jiff is the calendar library"), ("time", "jiff is the calendar library")];

/// What each package of the workspace may depend on inside the workspace.
const DIRECTION: &[(&str, &[&str])] = &[
    ("base2histogram", &[]),
    ("holdfast-crds", &[]),
    ("holdfast-types", &[]),
    ("holdfast-gossip", &["holdfast-types"]),
    ("holdfast-core", &["holdfast-gossip", "holdfast-types"]),
    ("holdfast-api", &[]),
    ("holdfast-etcd-wire", &[]),
    ("holdfast-zookeeper-wire", &["holdfast-types"]),
    ("holdfast-runtime", &["holdfast-api"]),
    ("holdfast-backup", &["holdfast-api", "holdfast-runtime"]),
    ("holdfast-storage", &["holdfast-core", "holdfast-runtime"]),
    ("holdfast-peer", &["holdfast-types", "holdfast-runtime"]),
    ("holdfast-raft", &["holdfast-storage", "holdfast-peer", "holdfast-core", "holdfast-runtime"]),
    (
        "holdfast-node",
        &[
            "holdfast-raft",
            "holdfast-etcd-wire",
            "holdfast-storage",
            "holdfast-peer",
            "holdfast-api",
            "holdfast-core",
            "holdfast-runtime",
        ],
    ),
    // Front ends depend neither on each other nor on raft, storage or peer.
    ("holdfast-rest", &["holdfast-node", "holdfast-api", "holdfast-core", "holdfast-runtime"]),
    ("holdfast-console", &["holdfast-node", "holdfast-api", "holdfast-core", "holdfast-runtime"]),
    ("holdfast-etcd", &["holdfast-node", "holdfast-etcd-wire", "holdfast-core", "holdfast-runtime"]),
    (
        "holdfast-zookeeper",
        &["holdfast-node", "holdfast-zookeeper-wire", "holdfast-core", "holdfast-runtime"],
    ),
    (
        "holdfast-cli",
        &["holdfast-zookeeper-wire", "holdfast-api", "holdfast-gossip", "holdfast-types", "holdfast-runtime"],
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
            "holdfast-node",
            "holdfast-raft",
            "holdfast-storage",
            "holdfast-peer",
            "holdfast-api",
            "holdfast-core",
            "holdfast-runtime",
        ],
    ),
    ("holdfast-operator", &["holdfast-backup", "holdfast-crds", "holdfast-api", "holdfast-runtime"]),
    (
        "holdfast-tests",
        &[
            "holdfast-api",
            "holdfast-etcd-wire",
            "holdfast-zookeeper-wire",
            "holdfast-crds",
            "holdfast-types",
            "holdfast-runtime",
        ],
    ),
    ("holdfast-test-features", &["holdfast-core"]),
    (
        "holdfast-sim",
        &[
            "holdfast",
            "holdfast-tests",
            "holdfast-node",
            "holdfast-raft",
            "holdfast-api",
            "holdfast-core",
            "holdfast-etcd-wire",
            "holdfast-zookeeper-wire",
            "holdfast-runtime",
        ],
    ),
    ("holdfast-bench", &["holdfast-tests", "holdfast-api", "holdfast-etcd-wire", "holdfast-zookeeper-wire"]),
];

/// Libraries that only the listed packages of the workspace may depend on directly.
const CONFINED: &[(&str, &[&str])] = &[
    // The simulation sizes the thread pools that its nodes share.
    ("rocksdb", &["holdfast-storage", "holdfast-sim"]),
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

const REGISTRY: &str = "registry+https://github.com/rust-lang/crates.io-index";

const OPENRAFT_CRATES: [&str; 4] = ["openraft", "openraft-macros", "openraft-rt", "openraft-rt-tokio"];

/// Packages whose licence expression cannot be met with [`LICENCES`].
pub(crate) fn unlicensed(graph: &PackageGraph) -> Vec<String> {
    let refused = graph.packages.iter().filter(|package| !package.license.as_deref().is_some_and(may_use));
    refused.map(|package| format!("{}: licence {:?}", label(package), package.license)).collect()
}

/// Packages that break [`BANNED`] or [`BANNED_DIRECTLY`].
pub(crate) fn banned(graph: &PackageGraph) -> Vec<String> {
    let mut found = Vec::new();
    for (name, reason) in BANNED {
        let packages = graph.packages.iter().filter(|package| package.name == *name);
        found.extend(packages.map(|package| format!("{}: {reason}", label(package))));
    }
    for (name, reason) in BANNED_DIRECTLY {
        let members = graph
            .members()
            .filter(|member| member.dependencies.iter().any(|dependency| dependency.name == *name));
        found.extend(members.map(|member| format!("{}: depends on {name}: {reason}", member.name)));
    }
    found
}

/// Packages from anywhere but the public registry and this workspace.
pub(crate) fn foreign(graph: &PackageGraph) -> Vec<String> {
    let foreign = graph
        .packages
        .iter()
        .filter(|package| package.source.as_deref() != Some(REGISTRY) && !graph.is_member(package));
    foreign.map(|package| format!("{}: comes from {:?}", label(package), package.source)).collect()
}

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

/// The openraft crates that the workspace does not pin with `=` to the version of the others. They are an alpha,
/// and their requirements on each other are not exact.
pub(crate) fn unpinned_openraft(graph: &PackageGraph) -> Vec<String> {
    let mut found = Vec::new();
    let mut pins = BTreeSet::new();
    for name in OPENRAFT_CRATES {
        let dependencies = graph.members().flat_map(|member| &member.dependencies);
        let requirements: Vec<&str> = dependencies
            .filter(|dependency| dependency.name == name)
            .map(|dependency| dependency.req.as_str())
            .collect();
        if requirements.is_empty() {
            found.push(format!("{name}: no package of the workspace pins it"));
        }
        let loose = requirements.iter().filter(|requirement| !requirement.starts_with('='));
        found.extend(loose.map(|requirement| format!("{name}: required as {requirement}")));
        pins.extend(requirements);
    }
    if pins.len() > 1 {
        found.push(format!("openraft crates of different versions: {pins:?}"));
    }
    let unknown = graph.packages.iter().filter(|package| {
        package.name.starts_with("openraft") && !OPENRAFT_CRATES.contains(&package.name.as_str())
    });
    found.extend(unknown.map(|package| format!("{}: an openraft crate that nothing pins", label(package))));
    found
}

fn label(package: &Package) -> String {
    format!("{} {}", package.name, package.version)
}

/// Whether an SPDX expression can be met: `AND` needs both sides, `OR` (and the older `/`) either.
fn may_use(expression: &str) -> bool {
    let spaced = expression.replace('(', " ( ").replace(')', " ) ").replace('/', " OR ");
    let words: Vec<&str> = spaced.split_whitespace().collect();
    let mut rest = words.as_slice();
    alternatives(&mut rest).unwrap_or(false) && rest.is_empty()
}

/// Returns `None` for a malformed expression, which is rejected.
fn alternatives(rest: &mut &[&str]) -> Option<bool> {
    let mut met = conjunction(rest)?;
    while let Some(remaining) = rest.strip_prefix(&["OR"]) {
        *rest = remaining;
        met |= conjunction(rest)?;
    }
    Some(met)
}

fn conjunction(rest: &mut &[&str]) -> Option<bool> {
    let mut met = licence(rest)?;
    while let Some(remaining) = rest.strip_prefix(&["AND"]) {
        *rest = remaining;
        met &= licence(rest)?;
    }
    Some(met)
}

fn licence(rest: &mut &[&str]) -> Option<bool> {
    let (first, remaining) = rest.split_first()?;
    *rest = remaining;
    if *first == "(" {
        let met = alternatives(rest)?;
        *rest = rest.strip_prefix(&[")"])?;
        return Some(met);
    }
    if let [with, exception, remaining @ ..] = *rest
        && *with == "WITH"
    {
        *rest = remaining;
        return Some(LICENCES.contains(&format!("{first} WITH {exception}").as_str()));
    }
    Some(LICENCES.contains(first))
}

#[cfg(test)]
mod tests {
    use super::{
        banned, crossed_boundaries, foreign, may_use, unlicensed, unpinned_openraft, wrong_direction,
    };
    use crate::repository::PackageGraph;
    use serde_json::{Value, json};

    /// A package that passes all checks, with some fields replaced.
    fn package(name: &str, fields: &Value) -> Value {
        let mut package = json!({
            "id": name, "name": name, "version": "1.0.0", "license": "MIT", "source": super::REGISTRY,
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
    fn licence_expressions_follow_spdx() {
        for met in
            ["MIT", "GPL-3.0 OR MIT", "MIT/GPL-3.0", "(MIT OR GPL-3.0) AND ISC", "GPL-3.0 OR (MIT AND ISC)"]
        {
            assert!(may_use(met), "{met}");
        }
        assert!(may_use("Apache-2.0 WITH LLVM-exception OR GPL-2.0"));
        for refused in
            ["GPL-3.0", "MIT AND GPL-3.0", "GPL-3.0 OR MIT AND MPL-2.0", "", "(MIT", "MIT MIT", "MIT OR"]
        {
            assert!(!may_use(refused), "{refused}");
        }
        assert!(!may_use("Apache-2.0 WITH Other-exception"));
    }

    #[test]
    fn a_package_without_a_usable_licence_is_caught() {
        let packages =
            [package("a", &json!({"license": "AGPL-3.0"})), package("b", &json!({"license": null}))];
        assert_eq!(unlicensed(&graph(&packages)).len(), 2);
        assert_eq!(unlicensed(&graph(&[package("a", &json!({}))])), Vec::<String>::new());
    }

    #[test]
    fn a_banned_package_is_caught() {
        for name in ["aws-lc-rs", "aws-lc-sys", "openssl-sys", "native-tls", "serde_yaml", "bincode"] {
            assert_eq!(banned(&graph(&[package(name, &json!({}))])).len(), 1, "{name}");
        }
        let direct = member("holdfast", &json!([dependency("chrono", "^0.4")]), &json!({}));
        assert_eq!(banned(&graph(&[direct, package("chrono", &json!({}))])).len(), 1);
        assert_eq!(banned(&graph(&[package("chrono", &json!({}))])), Vec::<String>::new());
    }

    #[test]
    fn a_package_from_git_another_registry_or_another_folder_is_caught() {
        let packages = [
            package("a", &json!({"source": "git+https://example.org/a"})),
            package("b", &json!({"source": "registry+https://example.org/index"})),
            package("c", &json!({"source": null, "manifest_path": "/elsewhere/c/Cargo.toml"})),
        ];
        assert_eq!(foreign(&graph(&packages)).len(), 3);
        let fine = [package("a", &json!({})), member("holdfast", &json!([]), &json!({}))];
        assert_eq!(foreign(&graph(&fine)), Vec::<String>::new());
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
            ["holdfast-raft: only holdfast-storage and holdfast-sim may depend on rocksdb"]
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

    #[test]
    fn an_openraft_crate_that_is_not_pinned_is_caught() {
        let with = |versions: [&str; 4]| {
            let pins = super::OPENRAFT_CRATES.iter().zip(versions);
            let dependencies: Vec<_> = pins.map(|(name, version)| dependency(name, version)).collect();
            unpinned_openraft(&graph(&[member("holdfast", &json!(dependencies), &json!({}))]))
        };
        assert_eq!(with(["=0.1"; 4]), Vec::<String>::new());
        assert_eq!(
            with(["=0.1", "^0.1", "=0.1", "=0.1"]).len(),
            2,
            "loose, and so different from the others"
        );
        assert_eq!(with(["=0.1", "=0.2", "=0.1", "=0.1"]).len(), 1);
        assert_eq!(unpinned_openraft(&graph(&[])).len(), 4);
        assert_eq!(unpinned_openraft(&graph(&[package("openraft-extra", &json!({}))])).len(), 5);
    }
}
