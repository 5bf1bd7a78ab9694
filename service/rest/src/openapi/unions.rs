//! Gives unions the shapes that client generators understand. The schemas accept the same JSON before and after.
//!
//! Generators make a class of each object and of each variant of a `oneOf`. They fail on an `allOf` within a `oneOf` and on the
//! reverse, and they lose the properties that stand beside a `oneOf`.

use serde_json::{Map, Value, json};

use crate::openapi::bounds::{narrow, remove_null};

/// Rewrites the unions among the schemas.
pub(super) fn reshape(schemas: &mut Map<String, Value>) {
    for (name, one, other) in [
        ("ClaimRequest", "session", "ttl_ms"),
        ("TxnPut", "value", "value_base64"),
        ("BatchPut", "value", "value_base64"),
    ] {
        let schema = schemas.get_mut(name).expect("the body has a schema");
        *schema = json!({
            "description": schema["description"],
            "oneOf": [with_only(schema, one, other), with_only(schema, other, one)],
        });
    }
    let name = schemas.get_mut("ContestName").expect("the name of a lock or election has a schema");
    // Other schemas include this one with `allOf`, so it must be a single object.
    *name = json!({
        "description": name["description"],
        "type": "object",
        "properties": {
            "lock": name["oneOf"][0]["properties"]["lock"],
            "election": name["oneOf"][1]["properties"]["election"],
        },
        "if": { "required": ["lock"] },
        "then": { "not": { "required": ["election"] } },
        "else": { "required": ["election"] },
    });
    let variants: Vec<_> =
        schemas.iter_mut().flat_map(|(name, schema)| name_variants(name, schema)).collect();
    for (name, variant) in variants {
        assert!(schemas.insert(name, variant).is_none(), "a variant has the name of another schema");
    }
}

/// Returns the variant of an object that has the property `given`, and not `absent`.
fn with_only(object: &Value, given: &str, absent: &str) -> Value {
    let mut variant = object.clone();
    remove_null(&mut variant["properties"][given]);
    variant["properties"][absent] =
        json!({ "type": "null", "description": format!("Not allowed with `{given}`.") });
    let mut required = object["required"].as_array().cloned().unwrap_or_default();
    required.push(given.into());
    narrow(&mut variant, &json!({ "required": required }));
    variant
}

/// Replaces the variants of a tagged union by references, and returns them with names such as `ClaimViewHeld`.
fn name_variants(union: &str, schema: &mut Value) -> Vec<(String, Value)> {
    let variants = schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten();
    let named = variants.filter_map(|variant| {
        let name = format!("{union}{}", tag(variant)?.split('-').map(capitalized).collect::<String>());
        let reference = json!({ "$ref": format!("#/components/schemas/{name}") });
        Some((name, std::mem::replace(variant, reference)))
    });
    named.collect()
}

/// Returns the one value that `state` or `op` has in a variant.
fn tag(variant: &Value) -> Option<&str> {
    let object = variant["allOf"].as_array().and_then(|parts| parts.last()).unwrap_or(variant);
    ["state", "op"].into_iter().find_map(|name| {
        match object["properties"][name]["enum"].as_array()?.as_slice() {
            [only] => only.as_str(),
            _ => None,
        }
    })
}

fn capitalized(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}
