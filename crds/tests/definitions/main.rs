//! Tests of the CRDs, which evaluate them as an API server does.

mod rules;
mod schema;
mod stored;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use serde_json::Value;

/// Returns the OpenAPI schema of a CRD.
fn schema_of(definition: &CustomResourceDefinition) -> Value {
    let version = definition.spec.versions.first().expect("a definition has a version");
    let schema = version.schema.as_ref().and_then(|schema| schema.open_api_v3_schema.as_ref());
    serde_json::to_value(schema.expect("the schema is derived")).expect("a schema is plain data")
}

/// Returns every node of a schema with its path, such as `.spec.image.pullSecrets[].name`.
fn nodes(schema: &Value) -> Vec<(String, &Value)> {
    let mut found = vec![(String::new(), schema)];
    let mut at = 0;
    while let Some((path, node)) = found.get(at).cloned() {
        let properties = node["properties"].as_object().into_iter().flatten();
        found.extend(properties.map(|(name, below)| (format!("{path}.{name}"), below)));
        for (key, mark) in [("items", "[]"), ("additionalProperties", "{}")] {
            if node[key].is_object() {
                found.push((format!("{path}{mark}"), &node[key]));
            }
        }
        at += 1;
    }
    found
}
