//! The JSON schemas of the OpenAPI document, compiled once and together.

use jsonschema::{Draft, ValidatorMap};
use serde_json::{Map, Value, json};

/// Compiled schemas, by index.
#[derive(Debug)]
pub(super) struct Schemas {
    compiled: ValidatorMap,
}

impl Schemas {
    /// Compiles schemas that refer to the components of `document`. Properties that a schema does not list are
    /// rejected.
    pub(super) fn compile(document: &Value, schemas: Vec<Value>) -> Self {
        let strict = schemas.into_iter().map(|mut schema| {
            let members = schema.as_object_mut().expect("a schema is an object");
            members.insert("unevaluatedProperties".to_owned(), false.into());
            schema
        });
        let numbered: Map<String, Value> =
            (0..).zip(strict).map(|(number, schema): (usize, _)| (format!("s{number}"), schema)).collect();
        let all = json!({ "$defs": numbered, "components": document["components"] });
        let options = jsonschema::options().with_draft(Draft::Draft202012);
        let compiled =
            options.build_map(&all).unwrap_or_else(|error| panic!("the schemas of the API: {error}"));
        Self { compiled }
    }

    /// Returns the first violation of `schema` by `value`.
    pub(super) fn violation(&self, schema: usize, value: &Value) -> Option<String> {
        let pointer = format!("#/$defs/s{schema}");
        let validator = self.compiled.get(&pointer).unwrap_or_else(|| panic!("{pointer} does not compile"));
        let error = validator.iter_errors(value).next()?;
        Some(format!("{error} at {:?}", error.instance_path().to_string()))
    }
}
