//! Checks that the OpenAPI document matches its golden copy and is consistent.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use super::route::RIGHT_FIELD;
use super::{INTRODUCTION, text};

fn document() -> Value {
    serde_json::from_str(text()).unwrap()
}

/// Collects the values of all fields with this name, at any depth.
fn members<'a>(value: &'a Value, name: &str, found: &mut Vec<&'a Value>) {
    match value {
        Value::Object(members_of) => {
            found.extend(members_of.get(name));
            members_of.values().for_each(|value| members(value, name, found));
        }
        Value::Array(items) => items.iter().for_each(|value| members(value, name, found)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn found<'a>(value: &'a Value, name: &str) -> Vec<&'a Value> {
    let mut found = Vec::new();
    members(value, name, &mut found);
    found
}

/// `docs/openapi.json` is the published contract, so a difference is an API change. Run with
/// `HOLDFAST_BLESS=1` to accept it, and say so in the commit message.
#[test]
fn the_document_in_the_repository_is_the_one_that_is_served() {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or(env!("CARGO_MANIFEST_DIR").into());
    let path = Path::new(&package).join("../../docs/openapi.json");
    if std::env::var_os("HOLDFAST_BLESS").is_some() {
        std::fs::write(&path, text()).unwrap();
    }
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    let differs = golden.lines().zip(text().lines()).position(|(golden, served)| golden != served);
    assert!(
        golden == text(),
        "docs/openapi.json differs from line {:?} on: `holdfast openapi` prints what is served",
        differs.map(|line| line + 1)
    );
}

#[test]
fn every_reference_resolves_and_every_component_is_used() {
    let document = document();
    let references: BTreeSet<&str> = found(&document, "$ref").iter().filter_map(|to| to.as_str()).collect();
    for reference in &references {
        let pointer = reference.strip_prefix('#').unwrap();
        assert!(document.pointer(pointer).is_some(), "{reference} leads nowhere");
    }
    for (kind, parts) in document["components"].as_object().unwrap() {
        for name in parts.as_object().unwrap().keys() {
            let reference = format!("#/components/{kind}/{name}");
            // Every code has an example, even if no route returns it.
            let is_named = match kind.as_str() {
                "examples" => true,
                "securitySchemes" => found(&document["paths"], name).iter().any(|scopes| scopes.is_array()),
                _ => references.contains(reference.as_str()),
            };
            assert!(is_named, "{reference} is never referenced");
        }
    }
}

#[test]
fn the_document_has_exactly_the_paths_of_the_router() {
    let document = document();
    let described: BTreeSet<String> = document["paths"].as_object().unwrap().keys().cloned().collect();
    let routed = crate::router::routes()
        .into_iter()
        .chain(crate::access::routes())
        .map(|(path, _)| path.replace("{*", "{"));
    assert_eq!(described, routed.collect());
}

#[test]
fn every_operation_declares_a_right_that_the_introduction_explains() {
    let document = document();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let right = operation[RIGHT_FIELD].as_str();
            let right = right.unwrap_or_else(|| panic!("{method} {path} declares no right: call `needs`"));
            let mut rows = INTRODUCTION.lines().filter_map(|line| line.split('|').nth(1));
            assert!(rows.any(|values| values.contains(&format!("`{right}`"))), "{method} {path}: {right}");
        }
    }
}

#[test]
fn every_operation_can_be_tried_as_it_is_shown() {
    let document = document();
    let mut ids = BTreeSet::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let shown = format!("{method} {path}");
            assert!(ids.insert(operation["operationId"].as_str().unwrap()), "{shown}: its id is another's");
            assert!(operation["summary"].is_string() && operation["tags"].is_array(), "{shown}");
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let name = &parameter["name"];
                assert!(parameter["description"].is_string(), "{shown}: {name} is not explained");
                let optional = parameter["required"] == false;
                assert!(optional || !parameter["example"].is_null(), "{shown}: {name} has no example");
            }
            for body in found(&operation["requestBody"], "application/json") {
                assert!(body["example"].is_object(), "{shown}: its body has no example");
            }
            for (status, response) in operation["responses"].as_object().unwrap() {
                let is_shared = response["$ref"].is_string();
                assert!(is_shared || response["description"].is_string(), "{shown}: {status}");
            }
        }
    }
}

#[test]
fn no_request_body_narrows_an_enum_that_the_server_accepts_in_full() {
    let document = document();
    for properties in found(&document["components"]["schemas"], "properties") {
        for (name, property) in properties.as_object().unwrap() {
            assert!(property["$ref"].is_null() || property["enum"].is_null(), "{name}: {property}");
        }
    }
}

#[test]
fn no_description_mentions_rust_items() {
    let document = document();
    for description in found(&document, "description") {
        let text = description.as_str().unwrap_or_default();
        for sign in ["crate::", "Self::", "[`", "::new", "serde"] {
            // Links to the pages of error codes look alike.
            let is_code = sign == "[`" && text.contains("](../errors/");
            assert!(is_code || !text.contains(sign), "{text:?} has {sign}");
        }
    }
}
