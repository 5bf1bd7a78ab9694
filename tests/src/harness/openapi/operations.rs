//! The routes of the OpenAPI document: matches a request to its route, and lists the route's responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use serde_json::Value;

use crate::harness::in_checkout;
use crate::harness::openapi::schemas::Schemas;

/// The checked-in document. A test of the service keeps it equal to the one that nodes serve.
const PATH: &str = "docs/openapi.json";

/// The parameter that matches the rest of a path, because a config key may contain slashes.
const REST: &str = "{key}";

/// The parsed OpenAPI document.
#[derive(Debug)]
pub struct OpenApiDocument {
    /// The whole document.
    pub document: Value,
    /// Its routes.
    pub operations: Vec<ApiOperation>,
    pub(super) schemas: Schemas,
}

/// One route of the document.
#[derive(Debug)]
pub struct ApiOperation {
    /// The method, in capitals.
    pub method: String,
    /// The path with its parameters in braces.
    pub path: String,
    /// Its operation object in the document.
    pub text: Value,
    /// Its responses, by status.
    pub responses: BTreeMap<u16, ResponseSpec>,
}

/// The documented response of a route for one status.
#[derive(Debug)]
pub struct ResponseSpec {
    /// The possible error codes; empty for a success.
    pub codes: BTreeSet<String>,
    /// The headers, each with its schema.
    pub(super) headers: BTreeMap<String, usize>,
    /// The media type, and the schema of the body when that is JSON.
    pub(super) content: Option<(String, Option<usize>)>,
    /// The schema of the data of each kind of event.
    pub(super) events: BTreeMap<String, usize>,
}

/// Returns the document, which is parsed once.
pub fn document() -> &'static OpenApiDocument {
    static DOCUMENT: LazyLock<OpenApiDocument> = LazyLock::new(|| {
        let text = std::fs::read_to_string(in_checkout(PATH)).expect("read the OpenAPI document");
        let document: Value = serde_json::from_str(&text).expect("the OpenAPI document is JSON");
        OpenApiDocument::of(document)
    });
    &DOCUMENT
}

impl OpenApiDocument {
    fn of(document: Value) -> Self {
        let mut schemas = Vec::new();
        let mut operations = Vec::new();
        for (path, methods) in members(&document["paths"]) {
            for (method, text) in members(methods) {
                let responses = members(&text["responses"]).map(|(status, response)| {
                    let status = status.parse().expect("statuses are numbers");
                    (status, ResponseSpec::of(&document, resolve(&document, response), &mut schemas))
                });
                operations.push(ApiOperation {
                    method: method.to_uppercase(),
                    path: path.to_owned(),
                    responses: responses.collect(),
                    text: text.clone(),
                });
            }
        }
        let schemas = Schemas::compile(&document, schemas);
        Self { document, operations, schemas }
    }

    /// Returns the routes that match `path`, for all methods. The path is as sent, without its query.
    pub fn at<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a ApiOperation> {
        self.operations.iter().filter(move |operation| matches_template(path, &operation.path))
    }
}

impl ApiOperation {
    /// Its name in the coverage files.
    pub fn name(&self) -> String {
        format!("{} {}", self.method, self.path)
    }

    /// The right that it needs in mode `enforced`.
    pub fn right(&self) -> &str {
        self.text["x-holdfast-right"].as_str().expect("every operation declares a right")
    }

    /// Whether it needs the admin token in mode `open`, if the nodes have one.
    pub fn needs_admin_token(&self) -> bool {
        self.text["security"][0]["adminToken"].is_array()
    }

    /// Whether only the secure modes have it.
    pub fn is_secure_only(&self) -> bool {
        self.path.starts_with("/v1/access/")
    }

    /// Whether it can fail with the error `code`.
    pub fn refuses(&self, code: &str) -> bool {
        self.responses.values().any(|response| response.codes.contains(code))
    }
}

impl ResponseSpec {
    fn of(document: &Value, response: &Value, schemas: &mut Vec<Value>) -> Self {
        let mut note = |schema: Value| {
            schemas.push(schema);
            schemas.len() - 1
        };
        let headers = members(&response["headers"]).map(|(name, header)| {
            (name.to_ascii_lowercase(), note(resolve(document, header)["schema"].clone()))
        });
        let headers = headers.collect();
        // Raw bytes are listed under their real media type, and again for client generators.
        let content =
            members(&response["content"]).find(|(media_type, _)| *media_type != "application/octet-stream");
        let codes = content.map(|(_, content)| &content["schema"]["properties"]["code"]["enum"]);
        let codes = codes.into_iter().flat_map(texts).map(str::to_owned).collect();
        let events = content.map(|(_, content)| &content["x-event-data"]);
        let events = events.into_iter().flat_map(members);
        let events = events.map(|(kind, schema)| (kind.to_owned(), note(schema.clone()))).collect();
        let content = content.map(|(media_type, content)| {
            let schema = media_type.ends_with("json").then(|| note(content["schema"].clone()));
            (media_type.to_owned(), schema)
        });
        Self { codes, headers, content, events }
    }
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    match value["$ref"].as_str() {
        Some(reference) => document.pointer(&reference[1..]).expect("references lead somewhere"),
        None => value,
    }
}

/// The members of an object; empty for any other value.
pub(super) fn members(value: &Value) -> impl Iterator<Item = (&str, &Value)> {
    value.as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), value))
}

/// The strings in an array.
pub(super) fn texts(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn matches_template(path: &str, template: &str) -> bool {
    let mut segments = template.split('/');
    let mut rest = path;
    loop {
        let Some(segment) = segments.next() else { return false };
        if segment == REST {
            return !rest.is_empty();
        }
        let (found, after) = rest.split_once('/').map_or((rest, None), |(found, after)| (found, Some(after)));
        let is_parameter = segment.starts_with('{');
        if found != segment && (!is_parameter || found.is_empty()) {
            return false;
        }
        match after {
            Some(after) => rest = after,
            None => return segments.next().is_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{document, matches_template};

    #[test]
    fn a_path_matches_by_segment_and_a_key_matches_the_rest() {
        let config = "/v1/namespaces/{namespace}/config/{key}";
        for path in
            ["/v1/namespaces/a/config/b", "/v1/namespaces/a/config/b/c//d", "/v1/namespaces/a/config/%2F"]
        {
            assert!(matches_template(path, config), "{path}");
        }
        for path in
            ["/v1/namespaces/a/config", "/v1/namespaces/a/config/", "/v1/namespaces//config/b", "/", ""]
        {
            assert!(!matches_template(path, config), "{path}");
        }
        assert!(
            matches_template("/errors/", "/errors/")
                && !matches_template("/errors/", "/errors")
                && !matches_template("/errors", "/errors/")
        );
        assert!(
            !matches_template("/errors/", "/errors/{code}")
                && !matches_template("/errors/a/b", "/errors/{code}")
        );
    }

    #[test]
    fn every_route_has_a_success_response_and_matches_unambiguously() {
        let spec = document();
        assert!(spec.operations.len() >= 40);
        for operation in &spec.operations {
            assert!(
                operation.responses.values().any(|response| response.codes.is_empty()),
                "{}",
                operation.name()
            );
            let path = operation.path.replace(['{', '}'], "");
            let meant = spec.at(&path).filter(|other| other.method == operation.method);
            assert_eq!(meant.count(), 1, "{}", operation.name());
        }
    }
}
