//! Requests built from the examples in the OpenAPI document, as a new user would copy them.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::harness::openapi::operations::{ApiOperation, members};

/// A request for a route, in parts that a test can corrupt one at a time.
#[derive(Clone, Debug)]
pub struct SampleRequest<'a> {
    /// The route.
    pub operation: &'a ApiOperation,
    /// The parameters of its path by name, as text.
    pub path: BTreeMap<String, String>,
    /// The query, one `name=value` each.
    pub query: Vec<String>,
    /// The headers.
    pub headers: Vec<(String, String)>,
    /// The body with its media type.
    pub body: Option<(String, Vec<u8>)>,
}

impl<'a> SampleRequest<'a> {
    /// Builds the request with only its required parts.
    pub fn of(operation: &'a ApiOperation) -> Self {
        let mut sample =
            Self { operation, path: BTreeMap::new(), query: Vec::new(), headers: Vec::new(), body: None };
        for parameter in operation.text["parameters"].as_array().into_iter().flatten() {
            if parameter["required"] != true {
                continue;
            }
            let name = parameter["name"].as_str().unwrap_or_default().to_owned();
            let value = plain(&parameter["example"]);
            match parameter["in"].as_str() {
                Some("path") => drop(sample.path.insert(name, value)),
                Some("query") => sample.query.push(format!("{name}={value}")),
                _ => sample.headers.push((name, value)),
            }
        }
        let bodies = members(&operation.text["requestBody"]["content"]);
        let example = bodies.filter(|(_, content)| !content["example"].is_null()).last();
        sample.body = example
            .map(|(media_type, content)| (media_type.to_owned(), plain(&content["example"]).into_bytes()));
        sample
    }

    /// The path and the query to send.
    pub fn target(&self) -> String {
        let mut target = self.operation.path.clone();
        for (name, value) in &self.path {
            // A deliberately invalid value is already percent-encoded.
            let value = if value.contains('%') { value.clone() } else { value.replace('/', "%2F") };
            target = target.replace(&format!("{{{name}}}"), &value);
        }
        if !self.query.is_empty() {
            target.push('?');
            target.push_str(&self.query.join("&"));
        }
        target
    }

    /// Whether the route has a parameter `name` in `place`: `path`, `query` or `header`.
    pub fn takes(&self, place: &str, name: &str) -> bool {
        let parameters = self.operation.text["parameters"].as_array().into_iter().flatten();
        parameters.into_iter().any(|parameter| parameter["in"] == place && parameter["name"] == name)
    }
}

/// An example as it is sent: a string loses its quotes.
fn plain(example: &Value) -> String {
    example.as_str().map_or_else(|| example.to_string(), str::to_owned)
}
