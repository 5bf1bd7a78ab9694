//! Validation of values that are YAML or TOML, or leaves of an imported document.

use holdfast_runtime::document::{Syntax, check_syntax, parameter, resolve, text_of};
use jsonschema::ValidationError;
use serde::Deserialize;
use serde_json::{Value, json};
use toml::de::{DeTable, DeValue};

/// Returns the documents in a value, unless its media type is JSON or says nothing about its syntax.
pub(crate) fn parse(value: &[u8], media_type: &str) -> Result<Option<Vec<Value>>, String> {
    check_syntax(media_type, value).map_err(|why| format!("value is {why}"))?;
    Ok(match Syntax::of(media_type) {
        Some(Syntax::Yaml) => {
            let text = text_of(value)?;
            let documents = serde_yaml::Deserializer::from_str(&text).map(|document| {
                let mut document = serde_yaml::Value::deserialize(document).ok()?;
                document.apply_merge().ok()?;
                serde_json::to_value(document).ok()
            });
            let mut documents: Vec<_> = documents
                .collect::<Option<_>>()
                .ok_or("value is YAML that JSON cannot express, as with a repeated key")?;
            documents.retain(|document| !document.is_null());
            Some(documents)
        }
        Some(Syntax::Toml) => {
            let text = text_of(value)?;
            DeTable::parse(&text)
                .ok()
                .map(|table| vec![of_toml(&DeValue::Table(table.into_inner()), "", &text)])
        }
        Some(Syntax::Json) => None,
        None => {
            let is_unquoted = parameter(media_type, "scalar").and_then(Syntax::of).is_some();
            text_of(value).ok().filter(|_| is_unquoted).map(|text| vec![unquoted(&text)])
        }
    })
}

fn unquoted(text: &str) -> Value {
    resolve(text).and_then(|json| json.parse().ok()).unwrap_or_else(|| text.into())
}

fn of_toml(value: &DeValue<'_>, spelled: &str, text: &str) -> Value {
    let child = |child: &toml::Spanned<DeValue<'_>>| {
        of_toml(child.get_ref(), text.get(child.span()).unwrap_or_default(), text)
    };
    match value {
        DeValue::String(string) => string.as_ref().into(),
        DeValue::Array(items) => items.iter().map(child).collect(),
        DeValue::Table(table) => {
            table.iter().map(|(name, value)| (name.get_ref().as_ref(), child(value))).collect()
        }
        DeValue::Integer(_) | DeValue::Float(_) | DeValue::Boolean(_) | DeValue::Datetime(_) => {
            unquoted(spelled)
        }
    }
}

/// Validates a value as the only leaf of a document, and ignores what other leaves could change, such as a missing member. `text`
/// is its reading as a string. Returns the pointer and the message of a mistake.
pub(crate) fn check_leaf(
    schema: &jsonschema::Validator,
    names: &[(String, bool)],
    parsed: Option<Value>,
    text: Option<Value>,
) -> Result<(), (String, String)> {
    let mistake = |leaf: Value| {
        let document = names.iter().rfold(leaf, |inner, (name, _)| json!({ name: inner }));
        let is_certain = |error: &ValidationError<'_>| {
            let is_conditional =
                error.evaluation_path().as_str().split('/').any(|keyword| matches!(keyword, "then" | "else"));
            let is_of_leaf = names.len() <= error.instance_path().as_str().matches('/').count();
            !is_conditional
                && (is_of_leaf
                    || matches!(
                        error.kind().keyword(),
                        "type" | "additionalProperties" | "propertyNames" | "falseSchema"
                    ))
        };
        let error = schema.iter_errors(&document).find(is_certain)?;
        let may_be_string = matches!(error.kind().keyword(), "type" | "enum" | "const" | "anyOf" | "oneOf")
            && error.instance_path().as_str().matches('/').count() == names.len();
        Some((may_be_string, (error.instance_path().as_str().to_owned(), error.masked().to_string())))
    };
    match parsed.or_else(|| text.clone()).and_then(mistake) {
        Some((may_be_string, found)) if !may_be_string || text.is_none_or(|text| mistake(text).is_some()) => {
            Err(found)
        }
        Some(_) | None => Ok(()),
    }
}
