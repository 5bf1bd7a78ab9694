//! The descriptions of all routes, in the order in which a new user needs them.

mod access;
mod cluster;
mod config;
mod elections;
mod locks;
mod namespaces;
mod pages;
mod prefixes;
mod releases;
mod retention;
mod sessions;

use holdfast_api::watch::Progress;
use holdfast_api::{ErrorCode, Problem};
use serde_json::{Value, json};
use utoipa::ToSchema;

use crate::openapi::RouteGroup;
use crate::openapi::parameters::RequestHeader;
use crate::openapi::route::{Route, Schemas, reference};

/// Embeds the golden file of a body, as an example that is known to be valid.
// `api-examples` is a link to `api/tests/golden`, whose own folder belongs to another package.
macro_rules! golden {
    ($name:literal) => {
        ($name, include_str!(concat!("../../../api-examples/", $name, ".json")))
    };
}
use golden;

/// All routes.
pub(super) fn all() -> Vec<RouteGroup> {
    let group = |name, about, routes| RouteGroup { name, about, routes };
    vec![
        group("Locks", "Acquire, wait for and release locks.", locks::routes()),
        group("Sessions", "Sessions own locks and keys, and are renewed by keepalives.", sessions::routes()),
        group(
            "Elections",
            "Leader elections: exclusive locks whose holder can publish a value.",
            elections::routes(),
        ),
        group("Configuration", "Versioned key-value store with transactions and watches.", config::routes()),
        group(
            "Prefixes",
            "Write, delete, compare and roll back many config items at once.",
            prefixes::routes(),
        ),
        group("Schemas", "JSON Schemas that the values below a prefix must fit.", prefixes::schema_routes()),
        group(
            "Releases",
            "Deliver config in named releases, step by step, and see who runs which.",
            releases::routes(),
        ),
        group("Retention", "How much config history is kept, and erasing from it.", retention::routes()),
        group(
            "Namespaces",
            "Namespaces separate the locks and keys of different teams.",
            namespaces::routes(),
        ),
        group("Cluster", "Cluster status, membership, leadership and backups.", cluster::routes()),
        group(
            "Access",
            "Roles, bindings, credentials and quotas. Only the secure modes have these routes.",
            access::routes(),
        ),
        group("Documentation", "Error code reference and API documentation.", pages::routes()),
    ]
}

/// Adds what all event streams share: an initial `state` event, then one event with all changes of each
/// revision.
fn stream<S: ToSchema, C: ToSchema>(route: Route, example: &str) -> Route {
    let mut schemas = Schemas::new();
    let change = reference::<C>(&mut schemas);
    let data = json!({
        "state": reference::<S>(&mut schemas),
        "change": {
            "type": "object",
            "required": ["revision", "changes"],
            "properties": {
                "revision": { "type": "integer", "minimum": 0 },
                "changes": { "type": "array", "minItems": 1, "items": change },
            },
        },
        "progress": reference::<Progress>(&mut schemas),
        "error": reference::<Problem>(&mut schemas),
    });
    let mut route = route
        .request_headers(&[RequestHeader::LastEventId])
        .consistency_errors()
        .errors(&[ErrorCode::FutureRevision, ErrorCode::RevisionCompacted, ErrorCode::HistoryChanged])
        .streams(data, example);
    route.schemas.extend(schemas);
    route
}

/// An example of a body that clients send.
fn sent(value: &impl serde::Serialize) -> Value {
    serde_json::to_value(value).expect("a body is plain data")
}
