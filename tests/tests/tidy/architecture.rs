//! Rules about the names that a folder may use, where crate boundaries cannot enforce them.

use crate::repository::SourceFile;
use crate::tokens::{Token, tokens};

/// Names that the code of a folder must not use.
struct ImportRule {
    /// The folder that the rule applies to.
    folder: &'static str,
    /// The modules (without `.rs`) and folders inside it that are exempt.
    except: &'static [&'static str],
    /// These identifiers, in any position.
    words: &'static [&'static str],
    reason: &'static str,
}

const fn deterministic(folder: &'static str) -> ImportRule {
    ImportRule {
        folder,
        except: &[],
        words: &["tokio", "futures_util", "Instant", "SystemTime", "rand", "HashMap", "HashSet"],
        reason: "core has no runtime, clock, randomness or unordered collection",
    }
}

const RULES: &[ImportRule] = &[
    deterministic("service/core"),
    deterministic("service/gossip"),
    deterministic("service/types"),
    ImportRule {
        folder: "operator/src",
        except: &[
            "operator/src/access/certificate",
            "operator/src/access/policy_test",
            "operator/src/access/queue",
            "operator/src/access/trust",
            "operator/src/args",
            "operator/src/backup",
            "operator/src/cluster/children",
            "operator/src/cluster/context",
            "operator/src/cluster/controller",
            "operator/src/cluster/execute",
            "operator/src/cluster/observe",
            "operator/src/cluster/reconcile",
            "operator/src/cluster/security",
            "operator/src/config",
            "operator/src/kubernetes",
            "operator/src/metrics",
            "operator/src/plugin",
            "operator/src/run",
        ],
        words: &["tokio", "Instant", "SystemTime", "rand", "HashMap", "HashSet"],
        reason: "the operator decides without a runtime, clock, randomness or unordered collection",
    },
    ImportRule {
        folder: "service",
        // The node is an HTTP client of token issuers, a backup one of object stores, and the black-box tests are clients of the node.
        except: &[
            "service/rest",
            "service/console",
            "service/api",
            "service/backup",
            "service/etcd",
            "service/auth/src/fetch",
            "service/holdfast/tests",
        ],
        words: &["StatusCode"],
        reason: "only the front ends and api use HTTP status codes",
    },
];

const NODE: &str = "service/node/src";

/// The modules of `node`. Each may import only those before it.
const NODE_LAYERS: &[&str] = &[
    "access_mode",
    "ports",
    "ready",
    "revoking",
    "leases",
    "waits",
    "metrics",
    "applied",
    "service",
    "scrape",
    "front_end",
    "tasks",
    "node",
    "lib",
];

/// Every import of a later module of `node`, and a module that the list lacks.
fn upward_imports(file: &SourceFile, tokens: &[Token<'_>]) -> Vec<String> {
    let Some(path) = file.path.strip_prefix(NODE) else { return Vec::new() };
    let module = path.split(['/', '.']).nth(1).unwrap_or_default();
    let Some(own) = NODE_LAYERS.iter().position(|layer| *layer == module) else {
        return vec![format!("{}: its module is missing from the layers of node", file.path)];
    };
    let upward =
        crate_path_heads(tokens).into_iter().filter(|head| NODE_LAYERS[own + 1..].contains(&head.text));
    upward
        .map(|head| {
            format!("{}:{}: {module} must not import {}, which is above it", file.path, head.line, head.text)
        })
        .collect()
}

/// Every use of a name that a rule forbids.
pub(crate) fn violations(files: &[SourceFile]) -> Vec<String> {
    let mut found = Vec::new();
    for file in files.iter().filter(|file| file.is_rust()) {
        let tokens = tokens(&file.text);
        found.extend(upward_imports(file, &tokens));
        for rule in RULES.iter().filter(|rule| rule.covers(file)) {
            for token in tokens.iter().filter(|token| rule.words.contains(&token.text)) {
                found.push(format!("{}:{}: names {}: {}", file.path, token.line, token.text, rule.reason));
            }
        }
    }
    found
}

/// The folders and modules that the rules name.
pub(crate) fn paths() -> impl Iterator<Item = &'static str> {
    RULES.iter().flat_map(|rule| rule.except.iter().copied().chain([rule.folder])).chain([NODE])
}

impl ImportRule {
    fn covers(&self, file: &SourceFile) -> bool {
        file.is_in(self.folder) && !self.except.iter().any(|folder| file.is_in(folder))
    }
}

/// The first segment after `crate::` or `super::` of each path, also within the braces of a `use`.
fn crate_path_heads<'a>(tokens: &[Token<'a>]) -> Vec<Token<'a>> {
    let mut heads = Vec::new();
    for (at, pair) in tokens.windows(2).enumerate() {
        let starts_path = matches!(pair[0].text, "crate" | "super") && pair[1].text == "::";
        // `pub(crate) ::x` does not match, because `)` follows `crate`.
        if starts_path {
            heads.extend(segment_heads(&tokens[at + 2..]));
        }
    }
    heads
}

/// The first segment of a path, or of each path in a brace group.
fn segment_heads<'a>(tail: &[Token<'a>]) -> Vec<Token<'a>> {
    let Some(first) = tail.first() else { return Vec::new() };
    if first.text != "{" {
        return vec![*first];
    }
    let mut heads = Vec::new();
    let mut depth = 0_usize;
    let mut previous = "";
    for token in tail {
        match token.text {
            "}" if depth == 1 => break,
            "}" => depth -= 1,
            "{" => depth += 1,
            _ if depth == 1 && matches!(previous, "{" | ",") => heads.push(*token),
            _ => {}
        }
        previous = token.text;
    }
    heads
}

#[cfg(test)]
mod tests {
    use super::violations;
    use crate::repository::SourceFile;

    fn count(path: &str, text: &str) -> usize {
        violations(&[SourceFile::new(path, text)]).len()
    }

    #[test]
    fn core_names_no_clock_runtime_randomness_or_unordered_map() {
        let sources = [
            "use std::time::Instant;",
            "let t = std::time::SystemTime::now();",
            "use tokio::sync::mpsc;",
            "use rand::Rng;",
            "use std::collections::{BTreeMap, HashMap};",
        ];
        for source in sources {
            assert_eq!(count("service/core/src/lock.rs", source), 1, "{source}");
        }
        assert_eq!(count("service/core/src/lock.rs", "use std::time::Duration;"), 0);
        assert_eq!(count("service/holdfast/src/node.rs", "use std::time::Instant;"), 0);
    }

    #[test]
    fn the_operators_planning_code_is_deterministic() {
        for source in ["use std::time::Instant;", "let id: u64 = rand::random();", "use tokio::time::sleep;"]
        {
            assert_eq!(count("operator/src/cluster/plan/mod.rs", source), 1, "{source}");
            assert_eq!(count("operator/src/cluster/observed.rs", source), 1, "{source}");
            assert_eq!(count("operator/src/cluster/observe/mod.rs", source), 0, "{source}");
            assert_eq!(count("operator/src/args.rs", source), 0, "{source}");
        }
    }

    #[test]
    fn no_module_of_node_imports_one_above_it() {
        let low = "service/node/src/revoking.rs";
        let sources = [
            "use crate::leases::Leases;",
            "use crate::{ports, tasks::start};",
            "fn f() { super::super::waits::start(); }",
            "use crate::{a::{b, c}, service};",
        ];
        for source in sources {
            assert_eq!(count(low, source), 1, "{source}");
            assert_eq!(count("service/node/src/lib.rs", source), 0, "{source}");
        }
        assert_eq!(count(low, "use tower::service; use crate::{ready::service, ports};"), 0);
        assert_eq!(count("service/node/src/new/mod.rs", ""), 1);
    }

    #[test]
    fn only_rest_and_api_use_status_codes() {
        let text = "use http::StatusCode;";
        assert_eq!(count("service/node/src/lib.rs", text), 1);
        assert_eq!(count("service/cli/src/lib.rs", text), 1);
        assert_eq!(count("service/rest/src/error.rs", text), 0);
        assert_eq!(count("service/api/src/error.rs", text), 0);
        assert_eq!(count("tests/tests/cluster/main.rs", text), 0);
    }
}
