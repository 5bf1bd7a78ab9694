//! The OpenAPI 3.1 document of the REST API, generated from the code: schemas from the types of
//! `holdfast-api`, limits from `holdfast-core`, and errors from the list of codes and their pages.
//! `docs/openapi.json` is its golden copy.
//!
//! ```text
//!   routes/*     every route, with its parameters, responses and errors
//!   route        the builder of an operation, and the errors that routes share
//!   parameters   path, query and header parameters
//!   bounds       limits that the body types do not express
//!   unions       the shapes of unions that client generators understand
//!   page         /openapi.json, and /docs, the Swagger UI
//! ```
//!
//! It describes only what can happen. The black-box tests validate every response against it, and require
//! that every described response occurs.

mod bounds;
mod page;
mod parameters;
mod route;
mod routes;
mod unions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use holdfast_api::access::AccessStatus;
use holdfast_api::cluster::MemberProblem;
use holdfast_api::{ErrorCode, Problem, header};
pub(super) use page::{file, index, show, to_page};
use serde_json::{Map, Value, json};

use crate::openapi::route::{
    ADMIN_TOKEN, BEARER_TOKEN, Route, Schemas, by_status, error_response_name, header_references, reference,
};
use crate::pages;

/// The introduction of the document.
const INTRODUCTION: &str = include_str!("introduction.md");
/// The membership log id in examples.
const MEMBERSHIP_EXAMPLE: &str = "3-0011223344556677-7";

/// The routes of one tag.
struct RouteGroup {
    name: &'static str,
    about: &'static str,
    routes: Vec<Route>,
}

/// The document, as it is served.
static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let text = serde_json::to_string_pretty(&document(routes::all())).expect("a document is plain data");
    text + "\n"
});

/// The document.
pub fn text() -> &'static str {
    &DOCUMENT
}

fn document(groups: Vec<RouteGroup>) -> Value {
    let mut paths: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
    let mut tags = Vec::new();
    let mut schemas = Schemas::new();
    let mut errors = BTreeMap::new();
    let problem = reference::<Problem>(&mut schemas);
    for RouteGroup { name, about, routes } in groups {
        tags.push(json!({ "name": name, "description": about }));
        for route in routes {
            let operation = route.operation(name);
            paths.entry(route.path).or_default().insert(route.method.to_owned(), operation);
            for codes in by_status(&route.errors) {
                errors.entry(error_response_name(&codes)).or_insert_with(|| error_response(&codes, &problem));
            }
            schemas.extend(route.schemas);
        }
    }
    let examples = ErrorCode::ALL.map(|code| (code.to_string(), example(code)));
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Holdfast",
            "summary": "Distributed locks with fencing tokens, leader elections and configuration storage.",
            "description": INTRODUCTION,
            "version": env!("CARGO_PKG_VERSION"),
            "license": { "name": "Apache 2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{ "url": ".", "description": "The node that served this document. Every node serves the same API." }],
        "tags": tags,
        "paths": paths,
        "components": {
            "schemas": described(schemas),
            "responses": errors,
            "headers": headers(),
            "examples": Map::from_iter(examples),
            "securitySchemes": {
                ADMIN_TOKEN: {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "One of the tokens in the nodes' `--admin-token-file`. Required for \
                        cluster changes, backups, forced lock releases and deleting history. Nodes that run \
                        without a token file require no token. In the secure modes, the token of a subject that has the \
                        operation's right works too.",
                },
                BEARER_TOKEN: {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "A ServiceAccount token, an OIDC token, a static token or the admin token. Mode \
                        `enforced` requires one of these or a client certificate.",
                },
            },
        },
    })
}

/// Returns the schemas by name, with the store's limits.
fn described(mut schemas: Schemas) -> Map<String, Value> {
    let access = reference::<AccessStatus>(&mut schemas);
    let hold = reference::<holdfast_api::holds::HoldView>(&mut schemas);
    let problem = reference::<MemberProblem>(&mut schemas);
    let last_log = reference::<holdfast_api::cluster::LogPosition>(&mut schemas);
    let standby = reference::<holdfast_api::operating::StandbyView>(&mut schemas);
    let operating = reference::<holdfast_api::operating::OperatingView>(&mut schemas);
    let predecessor = reference::<holdfast_api::succession::PredecessorView>(&mut schemas);
    let successor = reference::<holdfast_api::succession::SuccessorView>(&mut schemas);
    let value = |schema| serde_json::to_value(schema).expect("a schema is plain data");
    let mut schemas: Map<String, Value> =
        schemas.into_iter().map(|(name, schema)| (name, value(schema))).collect();
    // The response is a `ClusterHealth`, but generated clients know it by this name.
    schemas["ClusterView"]["properties"]["access"] = access;
    schemas["ClusterView"]["properties"]["last_log"] = last_log;
    schemas["ClusterView"]["properties"]["operating"] = operating;
    schemas["ClusterView"]["properties"]["standby"] = standby;
    schemas["ClusterView"]["properties"]["successor"] = successor;
    schemas["ClusterView"]["properties"]["predecessors"] = json!({
        "type": "array",
        "description": "The clusters that this one has replaced, the newest first. Absent if there are none.",
        "items": predecessor,
    });
    schemas["ClusterView"]["properties"]["problems"] = json!({
        "type": "array",
        "description": "Problems of the members that the responding node knows of. Absent if there are none.",
        "items": problem,
    });
    schemas["ClusterView"]["properties"]["has_standbys"] = json!({
        "type": "boolean",
        "description": "Whether a standby has followed the cluster in the last week. Absent if none has.",
    });
    schemas["ClusterView"]["properties"]["zookeeper_plaintext"] = json!({
        "type": "boolean",
        "description": "Whether the responding node accepts ZooKeeper clients without TLS in a secure mode. Absent if it does not.",
    });
    // The same holds for the versions in a history, which come with a `ChangeNote`.
    schemas["LockView"]["properties"]["hold"] = hold;
    schemas["ClaimRequest"]["properties"]["min_hold_ms"] = json!({
        "description": "Minimum hold in milliseconds (locks only). No other claim is granted until this long after the grant of this one.",
        "type": ["integer", "null"],
        "format": "int64",
    });
    for request in ["ClaimRequest", "LockSetRequest"] {
        schemas[request]["properties"]["holding"] = json!({
            "description": "Ids of the claims of `session` that the caller does not release while it waits. The check for \
                            deadlocks assumes that other threads release the rest. Absent means all claims of the session. \
                            A repeated request replaces the list.",
            "type": ["array", "null"],
        });
        schemas[request]["properties"]["new_session"] = json!({
            "description": "Creates `session` with these settings in the same commit, unless it exists with the same ones. Other \
                            settings give `session-exists`. The session stays even if the claim is rejected.",
            "oneOf": [{ "type": "null" }, { "$ref": "#/components/schemas/SessionRequest" }],
        });
    }
    let note = schemas["ChangeNote"]["properties"].clone();
    bounds::narrow(&mut schemas["DeletedVersion"]["properties"], &note);
    bounds::narrow(&mut schemas["WrittenVersion"]["allOf"][1]["properties"], &note);
    bounds::add_limits(&mut schemas);
    unions::reshape(&mut schemas);
    schemas
}

/// Returns the error response for these codes, which share a status.
fn error_response(codes: &[ErrorCode], problem: &Value) -> Value {
    let about: Vec<String> =
        codes.iter().map(|code| format!("[`{code}`](../errors/{code}): {}.", code.title())).collect();
    let reference =
        |code: &ErrorCode| (code.to_string(), json!({ "$ref": format!("#/components/examples/{code}") }));
    let examples: Map<String, Value> = codes.iter().map(reference).collect();
    let headers = match codes[0].status() {
        401 => header_references(&["WWW-Authenticate"]),
        429 | 503 => header_references(&["Retry-After"]),
        _ => header_references(&[]),
    };
    let names: Vec<&str> = codes.iter().map(|code| code.as_str()).collect();
    json!({
        "description": about.join("  \n"),
        "headers": headers,
        "content": {
            header::PROBLEM_JSON: {
                // Generators ignore the siblings of a reference, and so generate one class for all errors.
                "schema": { "$ref": problem["$ref"], "properties": { "code": { "enum": names } } },
                "examples": examples,
            },
        },
    })
}

/// Returns the errors of an operation, if a route of the API has a handler for the method.
fn errors_of(method: &http::Method, path: &str) -> Option<&'static BTreeSet<ErrorCode>> {
    static ALL: LazyLock<Vec<(&str, &str, BTreeSet<ErrorCode>)>> = LazyLock::new(|| {
        routes::all()
            .into_iter()
            .flat_map(|group| group.routes)
            .map(|route| (route.method, route.path, route.errors))
            .collect()
    });
    let method = if method == http::Method::HEAD { "GET" } else { method.as_str() };
    let path = path.replace("{*", "{");
    ALL.iter().find(|known| known.1 == path && known.0.to_ascii_uppercase() == method).map(|known| &known.2)
}

/// Returns whether a route of the API has a handler for a method.
pub(crate) fn has_operation(method: &http::Method, path: &str) -> bool {
    errors_of(method, path).is_some()
}

/// Returns whether an operation recognizes a retry by its `Idempotency-Key`.
pub(crate) fn replays(method: &http::Method, path: &str) -> bool {
    errors_of(method, path).is_some_and(|errors| errors.contains(&ErrorCode::IdempotencyKeyReused))
}

/// The example on the page of a code.
fn example(code: ErrorCode) -> Value {
    json!({ "summary": code.title(), "value": pages::example(code) })
}

/// Returns the response headers.
fn headers() -> Value {
    let header = |about: &str, schema: Value, example: Value| json!({ "description": about, "schema": schema, "example": example });
    let number = || json!({ "type": "integer", "minimum": 0 });
    let text = |pattern: &str| json!({ "type": "string", "pattern": pattern });
    json!({
        header::REVISION: header("Store revision that the response reflects.", number(), json!(812)),
        header::CLUSTER_ID: header(
            "Id of the cluster. Absent until the node has bootstrapped or joined a cluster.",
            text("^[A-Za-z0-9_.-]{1,64}$"),
            json!("7f3a"),
        ),
        header::CLUSTER_REPLACES: header(
            "Ids of the clusters that this one has replaced, the newest first. After a forced switch, a recovery or a restore, one entry stands for all other successors of the old cluster. A client that has seen them repeats them in `Replaced-Clusters`, and their nodes then reject its requests.",
            text("^[A-Za-z0-9_.-]{1,64}(, [A-Za-z0-9_.-]{1,64})*$"),
            json!("5b1d, 9c0e"),
        ),
        header::NODE_STATE: header(
            "Present on a node that grants no locks: a standby, a member of a cluster that has a successor, one that has no leader for the moment, or one that is retired, removed, stopping or cut off.",
            text("^(standby|replaced|no-leader|out-of-service)$"),
            json!("standby"),
        ),
        header::SERVED_BY: header(
            "Id of the node that executed the request. For a forwarded request, and for a read that the leader confirmed, this is the leader.",
            text("^[0-9a-f]{16}$"),
            json!("0011223344556677"),
        ),
        header::LEADER_ADDRESS: header("Address of the leader, if the request has `Prefer: leader-address` and was forwarded.", text("^[!-~]+$"), json!("node-1:7700")),
        header::REQUEST_ID: header(
            "Identifies the request in the nodes' logs. A client can set its own id in the request.",
            text("^[!-~]{1,128}$"),
            json!("9f1c4e0a7b2d3c55"),
        ),
        header::APPLIED_INDEX: header("Index of the last log entry in the backup.", number(), json!(4711)),
        header::TERM: header("Raft term of the last log entry in the backup.", number(), json!(3)),
        "ETag": header("The item's `mod_revision`, in double quotes.", text("^\"[0-9]+\"$"), json!("\"812\"")),
        "Location": header(
            "URL of the created resource, or the target of a redirect.",
            json!({ "type": "string", "format": "uri-reference" }),
            json!("/v1/sessions/5f0c6a52"),
        ),
        "Retry-After": header("Seconds to wait before retrying.", number(), json!(1)),
        "WWW-Authenticate": header("The required authentication scheme.", text("^Bearer "), json!("Bearer realm=\"holdfast\"")),
    })
}

#[cfg(test)]
mod tests;
