//! Path, query and header parameters, with the store's rules for them.

use holdfast_api::{ErrorCode, header};
use holdfast_core::{Revision, limits};
use serde_json::{Value, json};
use utoipa::openapi::path::Parameter;

use crate::request::IDEMPOTENCY_KEY_BYTES_MAX;

/// One segment of an id or of a name.
const SEGMENT: &str = "[A-Za-z0-9][A-Za-z0-9._:-]{0,127}";

/// Describes a path parameter, by the name that the router uses.
pub(super) fn in_path(name: &str, method: &str, path: &str) -> Value {
    let segments = super::bounds::LOCK_NAME.to_owned();
    // Only the server creates ids with this prefix, but any client may use them.
    let own = if method == "put" { "(?!c-)" } else { "" };
    let (about, pattern, length_max, example) = match name {
        "namespace" => (
            "Namespace name. `default` always exists.",
            "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?".to_owned(),
            limits::NAMESPACE_BYTES_MAX,
            "default",
        ),
        "session" => ("Session id.", format!("{own}{SEGMENT}"), limits::ID_BYTES_MAX, "worker-7"),
        "claim" => {
            let about =
                "Claim id. The client chooses it with `PUT`, the server with `POST`. Ids cannot be reused.";
            (about, format!("{own}{SEGMENT}"), limits::ID_BYTES_MAX, "nightly-2026-12-17")
        }
        "lock" => {
            ("Lock name. Encode each `/` as `%2F`.", segments, limits::LOCK_NAME_BYTES_MAX, "jobs/nightly")
        }
        "election" => {
            let about = "Election name. Encode each `/` as `%2F`.";
            (about, segments, limits::LOCK_NAME_BYTES_MAX, "scheduler")
        }
        "key" => {
            let segment = r"(?!\.{1,2}(/|$))[^/\x00-\x1f\x7f-\x9f]+";
            let about = "Config key: segments separated by `/`. Send `/` either literally or as `%2F`.";
            (about, format!("{segment}(/{segment})*"), limits::KEY_BYTES_MAX, "app/settings")
        }
        "name" if path.contains("/revocations/") => {
            let about = "The subject. Encode each `/` as `%2F`.";
            (about, r"[a-z]+:[^\x00-\x1f\x7f-\x9f]+".to_owned(), 512, "token:retired")
        }
        "name" => ("Name of the record.", SEGMENT.to_owned(), limits::ID_BYTES_MAX, "reports"),
        "id" => ("Node id.", "(?!0{16})[0-7][0-9a-f]{15}".to_owned(), 16, "000000000000002a"),
        "code" => {
            let schema = json!({ "type": "string", "enum": ErrorCode::ALL.map(ErrorCode::as_str).to_vec() });
            return path_parameter(name, "Error code.", &schema, ErrorCode::LockHeld.as_str());
        }
        "file" => ("File name of a Swagger UI asset.", "[a-z0-9.-]+".to_owned(), 64, "swagger-ui.css"),
        other => unreachable!("nothing is known of the path parameter {other}"),
    };
    let schema = json!({
        "type": "string", "pattern": format!("^{pattern}$"), "minLength": 1, "maxLength": length_max,
    });
    path_parameter(name, about, &schema, example)
}

fn path_parameter(name: &str, about: &str, schema: &Value, example: &str) -> Value {
    json!({
        "name": name, "in": "path", "required": true, "description": about, "schema": schema, "example": example,
    })
}

/// Describes a query parameter from its type, with the store's limits.
pub(super) fn in_query(parameter: Parameter) -> Value {
    let mut parameter = serde_json::to_value(parameter).expect("a parameter is plain data");
    let name = parameter["name"].as_str().expect("a parameter has a name").to_owned();
    let is_required = parameter["required"] == true;
    if name == "message" {
        let about = parameter["description"].as_str().unwrap_or_default();
        parameter["description"] =
            format!("{about} At most {} bytes of UTF-8.", limits::MESSAGE_BYTES_MAX).into();
    }
    let schema = &mut parameter["schema"];
    super::bounds::remove_null(schema);
    let revisions = json!({ "minimum": 0, "maximum": Revision::MAX.as_u64() });
    let (bounds, example) = match name.as_str() {
        "limit" => (json!({ "minimum": 1, "maximum": limits::PAGE_ROWS_MAX }), None),
        "prefix" => (json!({ "maxLength": limits::KEY_BYTES_MAX }), is_required.then(|| json!("app/"))),
        "key" => (super::bounds::config_key(), None),
        "message" => (json!({ "maxLength": limits::MESSAGE_BYTES_MAX }), None),
        "session" => (json!({ "pattern": format!("^{SEGMENT}$") }), None),
        "from" => (revisions, Some(json!(1))),
        "to" | "at_revision" | "min_revision" | "from_revision" | "unchanged_since" => (revisions, None),
        "expected_membership_log_id" => (json!({}), Some(json!(super::MEMBERSHIP_EXAMPLE))),
        _ => (json!({}), None),
    };
    if name == "prefix" && schema["items"].is_object() {
        schema["maxItems"] = crate::watch::PREFIXES_MAX.into();
    }
    // Of a parameter that can be repeated, each one is bounded.
    let one = if schema["items"].is_object() { &mut schema["items"] } else { schema };
    super::bounds::narrow(one, &bounds);
    if let Some(example) = example {
        parameter["example"] = example;
    }
    parameter
}

/// A request header that a route evaluates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestHeader {
    /// `Idempotency-Key`.
    IdempotencyKey,
    /// `If-Match`.
    IfMatch,
    /// `If-None-Match` of a write.
    IfNoneMatch,
    /// `If-None-Match` of a read.
    IfChanged,
    /// `Holdfast-Guard`.
    Guard,
    /// `Holdfast-Guard` of an election's leader, where it is required.
    LeaderGuard,
    /// `Holdfast-Managed-By`.
    ManagedBy,
    /// `Last-Event-ID`.
    LastEventId,
}

/// A header of a request.
pub(super) fn in_header(kind: RequestHeader) -> Value {
    let number = "(0|[1-9][0-9]{0,15})";
    let lock_name = "[#-:<-~][!-:<-~]*";
    // Valid segments may be too long together. An election name that is also in the path is limited there.
    let bounded = format!("(?=[^;]{{1,{}}};){lock_name}", 3 * limits::LOCK_NAME_BYTES_MAX);
    let (name, about, pattern, example) = match kind {
        RequestHeader::IdempotencyKey => (
            header::IDEMPOTENCY_KEY,
            "Identifies one logical write. A retry with the same key returns the original response and is \
             not applied again.",
            // At least one character other than blanks and quotes.
            "[\\t -~\\xa0-\\xff]*[!#-~\\xa1-\\xff][\\t -~\\xa0-\\xff]*".to_owned(),
            "5f0c6a52-0001",
        ),
        RequestHeader::IfMatch => (
            "If-Match",
            "Proceed only if the item has one of these entity tags, weak or strong. With `*`, proceed only \
             if the item exists.",
            format!("(\\*|(W/)?\"{number}\"([\\t ]*,[\\t ]*(W/)?\"{number}\")*)"),
            "\"812\"",
        ),
        RequestHeader::IfNoneMatch => {
            ("If-None-Match", "Set to `*` to write only if the item does not exist.", "\\*".to_owned(), "*")
        }
        RequestHeader::IfChanged => (
            "If-None-Match",
            "Return 304 without the value if the item still has one of these entity tags. A malformed tag \
             matches nothing.",
            "[\\t -~]*".to_owned(),
            "\"812\"",
        ),
        RequestHeader::Guard => (
            header::GUARD,
            "Write only if this lock is held, or this election is led, with exactly this fencing token. Percent-encode `%`, `;`, spaces and what is not ASCII in the name. With `Guard-Cluster`, the lock must also be from that cluster, or from one whose sessions this one has kept.",
            format!("(lock|election)={bounded}; token={number}"),
            "lock=jobs/nightly; token=812",
        ),
        RequestHeader::LeaderGuard => (
            header::GUARD,
            "The election named in the path, and the fencing token of its leader.",
            format!("election={lock_name}; token={number}"),
            "election=scheduler; token=812",
        ),
        RequestHeader::ManagedBy => (
            header::MANAGED_BY,
            "Tool or person that manages the item. It is returned with the item and has no other effect.",
            "[\\t -~\\xa0-\\xff]*".to_owned(),
            "git",
        ),
        RequestHeader::LastEventId => (
            header::LAST_EVENT_ID,
            "Resume after the event with this id. Overrides `from_revision` and `initial`.",
            format!("(0|[1-9a-f][0-9a-f]{{0,15}})-{number}"),
            "1f03a9-812",
        ),
    };
    let bytes_max = match kind {
        RequestHeader::IdempotencyKey => Some(IDEMPOTENCY_KEY_BYTES_MAX),
        RequestHeader::ManagedBy => Some(limits::MANAGED_BY_BYTES_MAX),
        RequestHeader::IfMatch
        | RequestHeader::IfNoneMatch
        | RequestHeader::IfChanged
        | RequestHeader::Guard
        | RequestHeader::LeaderGuard
        | RequestHeader::LastEventId => None,
    };
    // Stated as text, because a schema cannot express that surrounding blanks do not count.
    let bound = bytes_max.map_or_else(String::new, |bytes| format!(" At most {bytes} bytes."));
    let required = kind == RequestHeader::LeaderGuard;
    let mut parameter = json!({
        "name": name, "in": "header", "required": required,
        "description": format!("{about}{bound} Example: `{example}`."),
        "schema": { "type": "string", "pattern": format!("^{pattern}$") },
    });
    // Swagger UI sends the examples, so an optional header has none.
    if required {
        parameter["example"] = example.into();
    }
    parameter
}
