//! Validates a response or an event against the OpenAPI document.

use serde_json::Value;

use crate::harness::openapi::coverage::{self, CoveredResponse};
use crate::harness::openapi::operations::{ApiOperation, OpenApiDocument, ResponseSpec, document};

/// Headers for the connection, caches and browsers, which the document does not list.
const GENERIC_HEADERS: [&str; 12] = [
    "allow",
    "cache-control",
    "connection",
    "content-encoding",
    "content-length",
    "content-security-policy",
    "content-type",
    "date",
    "transfer-encoding",
    "vary",
    "x-accel-buffering",
    "x-content-type-options",
];

/// A request and its response.
#[derive(Clone, Copy, Debug)]
pub struct Exchange<'a> {
    /// The method of the request.
    pub method: &'a str,
    /// Its path and query, as they were sent.
    pub target: &'a str,
    /// The status of the response.
    pub status: u16,
    /// Its headers.
    pub headers: &'a [(String, String)],
    /// Its body; `None` for a stream, whose events are validated one by one.
    pub body: Option<&'a [u8]>,
}

/// Validates a response and records it for coverage.
///
/// Responses without a request id are skipped. They come from the ops port, or follow input that was not HTTP.
///
/// # Panics
/// If the document does not allow the response.
#[track_caller]
pub fn validate_response(exchange: &Exchange<'_>) {
    if exchange.header("request-id").is_none() {
        return;
    }
    match check(document(), exchange) {
        Ok(Some(seen)) => coverage::record(&seen),
        Ok(None) => {}
        Err(violation) => {
            let body = exchange.body.map(String::from_utf8_lossy).unwrap_or_default();
            let body: String = body.chars().take(600).collect();
            let Exchange { method, target, status, headers, .. } = exchange;
            coverage::record_violation(&format!("{method} {target} returned {status}: {violation}"));
            panic!("{method} {target} returned {status}: {violation}\n{headers:?}\n{body}");
        }
    }
}

/// Validates an event of a stream.
///
/// # Panics
/// If the event does not match the document.
#[track_caller]
pub fn validate_event(target: &str, kind: &str, data: &str) {
    let spec = document();
    let path = target.split('?').next().unwrap_or_default();
    let stream = spec.at(path).find_map(|operation| operation.responses.get(&200));
    let stream = stream.unwrap_or_else(|| panic!("{target} is no stream"));
    let schema =
        stream.events.get(kind).unwrap_or_else(|| panic!("{target} has no events of the kind {kind}"));
    let data: Value =
        serde_json::from_str(data).unwrap_or_else(|error| panic!("{target}: {error} in {data}"));
    if let Some(violation) = spec.schemas.violation(*schema, &data) {
        panic!("{target} sent a {kind}: {violation}\n{data}");
    }
}

impl Exchange<'_> {
    fn header(&self, name: &str) -> Option<&str> {
        let mut values = self.headers.iter().filter(|(found, _)| found.eq_ignore_ascii_case(name));
        values.next().map(|(_, value)| value.as_str())
    }

    fn json(&self) -> Result<Value, String> {
        serde_json::from_slice(self.body.unwrap_or_default())
            .map_err(|error| format!("the body is no JSON: {error}"))
    }
}

/// Returns the coverage entry if the response belongs to a route, or the violation.
fn check(spec: &OpenApiDocument, exchange: &Exchange<'_>) -> Result<Option<CoveredResponse>, String> {
    // `HEAD` is served by the `GET` route, without the body.
    let is_head = exchange.method == "HEAD";
    let method = if is_head { "GET" } else { exchange.method };
    let path = exchange.target.split('?').next().unwrap_or_default();
    let mut others = spec.at(path).peekable();
    let is_path = others.peek().is_some();
    let operation = others.find(|operation| operation.method == method);
    let is_documented = operation.is_some_and(|operation| operation.responses.contains_key(&exchange.status));
    if !is_documented && is_common(exchange, is_head)? {
        return Ok(None);
    }
    let Some(operation) = operation else {
        return check_missing(exchange, is_path, is_head).map(|()| None);
    };
    let Some(response) = operation.responses.get(&exchange.status) else {
        // Any route can return this when the node's disk fails, as the introduction of the document says.
        let lost_its_disk = exchange.status == 504 && exchange.json()?["code"] == "outcome-unknown";
        return if lost_its_disk {
            Ok(None)
        } else {
            Err("this status is not documented for the route".to_owned())
        };
    };
    check_headers(spec, exchange, response)?;
    if is_head {
        return Ok(None);
    }
    check_body(spec, exchange, operation, response).map(Some)
}

/// Returns whether any route can return this response, as the introduction of the document says.
fn is_common(exchange: &Exchange<'_>, is_head: bool) -> Result<bool, String> {
    let (code, detail) = match exchange.status {
        403 if is_head => return Ok(true),
        403 => ("forbidden", ""),
        // These two occur only in the secure modes.
        429 if !is_head => ("overloaded", "account"),
        503 if !is_head => ("no-leader", "cannot verify the credential"),
        _ => return Ok(false),
    };
    let problem = exchange.json()?;
    Ok(problem["code"] == code && problem["detail"].as_str().is_some_and(|text| text.contains(detail)))
}

/// Checks the response to a request that matches no route: `route-not-found` or `method-not-allowed`, or an error that
/// precedes routing (a path that is not UTF-8, shutdown, overload, a missing credential).
fn check_missing(exchange: &Exchange<'_>, is_path: bool, is_head: bool) -> Result<(), String> {
    if is_head {
        return Ok(());
    }
    let problem = exchange.json()?;
    let code = problem["code"].as_str().unwrap_or_default();
    let expected = if is_path { "method-not-allowed" } else { "route-not-found" };
    if ![expected, "invalid-name", "overloaded", "shutting-down", "unauthenticated"].contains(&code) {
        return Err(format!("no route is for it, and it is not refused with {expected}"));
    }
    // The router adds `Allow` also to a 401 that comes first.
    if code != "unauthenticated" && (code == "method-not-allowed") != exchange.header("allow").is_some() {
        return Err("`Allow` goes with method-not-allowed".to_owned());
    }
    Ok(())
}

fn check_headers(
    spec: &OpenApiDocument,
    exchange: &Exchange<'_>,
    response: &ResponseSpec,
) -> Result<(), String> {
    for (name, value) in exchange.headers {
        let name = name.to_ascii_lowercase();
        if GENERIC_HEADERS.contains(&name.as_str()) {
            continue;
        }
        let schema =
            response.headers.get(&name).ok_or_else(|| format!("its header {name} is not described"))?;
        // A header value is a string, but its schema may describe a number.
        let readings = [Some(Value::from(value.as_str())), value.parse::<u64>().ok().map(Value::from)];
        let violations: Vec<Option<String>> =
            readings.iter().flatten().map(|value| spec.schemas.violation(*schema, value)).collect();
        if let Some(violation) = violations.into_iter().reduce(Option::and).flatten() {
            return Err(format!("its header {name}: {violation}"));
        }
    }
    Ok(())
}

fn check_body(
    spec: &OpenApiDocument,
    exchange: &Exchange<'_>,
    operation: &ApiOperation,
    response: &ResponseSpec,
) -> Result<CoveredResponse, String> {
    let seen = |code: &str| CoveredResponse {
        route: operation.name(),
        status: exchange.status,
        code: code.to_owned(),
    };
    let Some((media_type, schema)) = &response.content else {
        return match exchange.body {
            None | Some([]) => Ok(seen("")),
            Some(_) => Err("the OpenAPI document specifies no body".to_owned()),
        };
    };
    let found = exchange.header("content-type").unwrap_or_default();
    if !matches_range(found, media_type) {
        return Err(format!("its media type is {found:?}, not {media_type}"));
    }
    let Some(schema) = schema else { return Ok(seen("")) };
    let body = exchange.json()?;
    if let Some(violation) = spec.schemas.violation(*schema, &body) {
        return Err(violation);
    }
    Ok(seen(if response.codes.is_empty() { "" } else { body["code"].as_str().unwrap_or_default() }))
}

/// Whether a media type is in a range such as `text/*`.
fn matches_range(media_type: &str, range: &str) -> bool {
    let essence = media_type.split(';').next().unwrap_or_default().trim();
    match range.strip_suffix('*') {
        Some("*/") => !essence.is_empty(),
        Some(kind) => essence.starts_with(kind),
        None => essence == range,
    }
}

#[cfg(test)]
mod tests {
    use super::{Exchange, check, document};

    const BODY: &str = r#"{"name":"a","create_revision":7}"#;

    fn headers(media_type: &str) -> Vec<(String, String)> {
        [("Request-Id", "r"), ("Revision", "7"), ("Content-Type", media_type)]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .to_vec()
    }

    fn verdict(
        method: &str,
        target: &str,
        status: u16,
        media_type: &str,
        body: &str,
    ) -> Result<String, String> {
        let headers = headers(media_type);
        let exchange = Exchange { method, target, status, headers: &headers, body: Some(body.as_bytes()) };
        let seen = check(document(), &exchange)?;
        Ok(seen.map_or_else(String::new, |seen| seen.to_string()))
    }

    #[test]
    fn a_documented_response_is_recorded_by_route_status_and_code() {
        let json = "application/json";
        let seen = verdict("GET", "/v1/namespaces/a?consistency=stale", 200, json, BODY);
        assert_eq!(seen.as_deref(), Ok("GET /v1/namespaces/{namespace} 200"));
        let problem = r#"{"type":"/errors/namespace-not-found","title":"t","status":404,"detail":"d",
            "code":"namespace-not-found","applied":"no","retryable":false}"#;
        let seen = verdict("GET", "/v1/namespaces/a", 404, "application/problem+json", problem);
        assert_eq!(seen.as_deref(), Ok("GET /v1/namespaces/{namespace} 404 namespace-not-found"));
        assert_eq!(verdict("HEAD", "/v1/namespaces/a", 200, json, "").as_deref(), Ok(""));
    }

    #[test]
    fn undocumented_responses_fail_validation() {
        let json = "application/json";
        let problem = |code: &str| {
            format!(
                r#"{{"type":"t","title":"t","status":404,"detail":"d","code":"{code}","applied":"no","retryable":false}}"#
            )
        };
        for (what, target, status, media_type, body) in [
            ("a status that it never has", "/v1/namespaces/a", 418, json, BODY.to_owned()),
            ("another media type", "/v1/namespaces/a", 200, "text/plain", BODY.to_owned()),
            ("a member of another type", "/v1/namespaces/a", 200, json, BODY.replace('7', "\"7\"")),
            ("a member that is missing", "/v1/namespaces/a", 200, json, r#"{"name":"a"}"#.to_owned()),
            ("a member too many", "/v1/namespaces/a", 200, json, BODY.replace('{', r#"{"more":1,"#)),
            ("no JSON", "/v1/namespaces/a", 200, json, "{".to_owned()),
            (
                "a code of another route",
                "/v1/namespaces/a",
                404,
                "application/problem+json",
                problem("key-not-found"),
            ),
            (
                "no such path, but another code",
                "/v1/a",
                404,
                "application/problem+json",
                problem("key-not-found"),
            ),
        ] {
            assert!(verdict("GET", target, status, media_type, &body).is_err(), "{what}");
        }
        let undescribed = [headers(json), vec![("X-New".to_owned(), "1".to_owned())]].concat();
        let body = Some(BODY.as_bytes());
        let exchange =
            Exchange { method: "GET", target: "/v1/namespaces/a", status: 200, headers: &undescribed, body };
        assert!(check(document(), &exchange).is_err());
    }
}
