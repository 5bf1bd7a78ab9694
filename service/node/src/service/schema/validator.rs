//! Compiles one JSON Schema within limits, and validates config values against it.

use std::sync::Arc;

use holdfast_core::ConfigKey;
use holdfast_core::limits::SCHEMA_BYTES_MAX;
use jsonschema::{PatternOptions, ValidationError};
use serde_json::Value;

use crate::service::schema::Violation;
use crate::service::{Result, ServiceError};

/// The nesting of a schema with its references expanded.
const EXPANDED_DEPTH_MAX: usize = 128;
/// The JSON values of a schema with its references expanded. It stops references that multiply the work.
const EXPANDED_VALUES_MAX: usize = 200_000;
/// The memory of one compiled `pattern`.
const PATTERN_BYTES_MAX: usize = 1 << 20;
/// The length of a pointer or a message in a violation. Both can quote their input.
const VIOLATION_CHARS_MAX: usize = 400;

/// A compiled schema with its prefix.
#[derive(Clone)]
pub(super) struct Validator(Arc<(String, jsonschema::Validator)>);

impl Validator {
    pub(super) fn compile(prefix: String, document: &[u8]) -> Result<Self> {
        let compiled = compile(document).map_err(|why| ServiceError::InvalidSchema(printable(&why)))?;
        Ok(Self(Arc::new((prefix, compiled))))
    }

    pub(super) fn prefix(&self) -> &str {
        &self.0.0
    }

    /// Validates a value as JSON if it is JSON, and else as a string. Unless its media type is JSON, a value such as `8080`
    /// is also accepted as a string where the schema does not want a number.
    pub(super) fn validate(
        &self,
        key: &ConfigKey,
        value: &[u8],
        content_type: &str,
    ) -> std::result::Result<(), Violation> {
        let (prefix, schema) = &*self.0;
        let violation = |pointer: &str, message: String| Violation {
            key: key.clone(),
            prefix: prefix.clone(),
            pointer: printable(pointer),
            message: printable(&message),
        };
        // A value may be a secret, so the message does not quote it.
        let of_error = |error: ValidationError<'_>| {
            violation(error.instance_path().as_str(), error.masked().to_string())
        };
        let as_string = || match std::str::from_utf8(without_bom(value)) {
            Ok(text) => schema.validate(&Value::from(text)).map_err(of_error),
            Err(_) => Err(violation("", "value is not UTF-8 text".to_owned())),
        };
        let is_text = !is_json(content_type);
        match serde_json::from_slice::<Value>(without_bom(value)) {
            Ok(json) => match schema.validate(&json) {
                Err(error) if is_text && may_want_string(&json, &error) && as_string().is_ok() => Ok(()),
                validated => validated.map_err(of_error),
            },
            Err(error) if is_text => as_string().map_err(|mut found| {
                if matches!(without_bom(value).trim_ascii_start(), [b'{' | b'[', ..]) {
                    found.message = format!("{}; it is not valid JSON: {error}", found.message);
                }
                found
            }),
            Err(error) => Err(violation("", format!("value is not valid JSON: {error}"))),
        }
    }
}

/// Returns whether an error is about the type of the whole value. A string passes every keyword for other types, so after
/// any other error it would pass wrongly.
fn may_want_string(json: &Value, error: &ValidationError<'_>) -> bool {
    let keyword = error.kind().keyword();
    let is_scalar = !json.is_object() && !json.is_array();
    error.instance_path().as_str().is_empty()
        && (keyword == "type" || is_scalar && matches!(keyword, "enum" | "const" | "anyOf" | "oneOf"))
}

fn is_json(content_type: &str) -> bool {
    let media_type = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    media_type.ends_with("/json") || media_type.ends_with("+json")
}

fn without_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes)
}

/// Shortens a text, and replaces its control characters.
fn printable(text: &str) -> String {
    let mut chars = text.chars().map(|c| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c });
    let shown: String = chars.by_ref().take(VIOLATION_CHARS_MAX).collect();
    if chars.next().is_some() { shown + "…" } else { shown }
}

fn compile(document: &[u8]) -> std::result::Result<jsonschema::Validator, String> {
    if SCHEMA_BYTES_MAX < document.len() {
        return Err(format!("the schema has {} bytes; the limit is {SCHEMA_BYTES_MAX}", document.len()));
    }
    let root: Value = serde_json::from_slice(without_bom(document))
        .map_err(|error| format!("the schema is not valid JSON: {error}"))?;
    Expansion { root: &root, open: Vec::new(), values: 0, has_ref: false, has_inner_id: false }
        .visit(&root)?;
    let patterns = PatternOptions::regex().size_limit(PATTERN_BYTES_MAX).dfa_size_limit(PATTERN_BYTES_MAX);
    let options =
        jsonschema::options().offline().should_validate_formats(true).with_pattern_options(patterns);
    options.build(&root).map_err(|error| match error.instance_path().as_str() {
        "" => format!("the schema is invalid: {error}"),
        pointer => format!("the schema is invalid at {pointer}: {error}"),
    })
}

/// A walk of a schema that follows its references, but not around a cycle.
struct Expansion<'a> {
    root: &'a Value,
    /// The values from the root to the current one.
    open: Vec<&'a Value>,
    values: usize,
    has_ref: bool,
    /// Whether a subschema changes the base of references, so that the walk would resolve them wrongly.
    has_inner_id: bool,
}

impl<'a> Expansion<'a> {
    fn visit(&mut self, value: &'a Value) -> std::result::Result<(), String> {
        if self.open.iter().any(|open| std::ptr::eq(*open, value)) {
            return Ok(());
        }
        self.values += 1;
        if EXPANDED_VALUES_MAX < self.values || EXPANDED_DEPTH_MAX <= self.open.len() {
            return Err(format!(
                "the schema is too complex: with its references expanded, it can have at most \
                 {EXPANDED_VALUES_MAX} values and {EXPANDED_DEPTH_MAX} levels"
            ));
        }
        self.open.push(value);
        for item in value.as_array().into_iter().flatten() {
            self.visit(item)?;
        }
        for (name, member) in value.as_object().into_iter().flatten() {
            match member.as_str() {
                Some(text) => self.visit_keyword(name, text)?,
                None => self.visit(member)?,
            }
        }
        self.open.pop();
        Ok(())
    }

    fn visit_keyword(&mut self, name: &str, text: &str) -> std::result::Result<(), String> {
        self.values += 1;
        let is_draft_4 = || self.root["$schema"].as_str().is_some_and(|draft| draft.contains("draft-04"));
        let is_id = name == "$id" || name == "id" && is_draft_4();
        self.has_inner_id |= is_id && 1 < self.open.len() && !text.starts_with('#');
        self.has_ref |= name == "$ref";
        if self.has_ref && self.has_inner_id {
            return Err("a schema with `$ref` can have an `$id` only at its root".to_owned());
        }
        match name {
            "$dynamicRef" | "$recursiveRef" => Err(format!("`{name}` is not supported; use `$ref`")),
            "$ref" => {
                let pointer = text.strip_prefix('#').map(percent_encoding::percent_decode_str);
                let target = pointer.and_then(|pointer| self.root.pointer(&pointer.decode_utf8_lossy()));
                self.visit(target.ok_or_else(|| {
                    format!("`$ref` must point into the same schema, such as \"#/$defs/port\", but {text:?} does not")
                })?)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::ConfigKey;
    use serde_json::{Map, Value, json};

    use super::{SCHEMA_BYTES_MAX, Validator, compile};

    const TEXT: &str = "text/plain";
    const JSON: &str = "Application/JSON; charset=utf-8";

    /// Returns the pointer and the message of a violation, or `ok`.
    fn check(schema: &Value, value: &[u8], content_type: &str) -> String {
        let validator = Validator::compile(String::new(), schema.to_string().as_bytes()).unwrap();
        let validated = validator.validate(&ConfigKey::new("k").unwrap(), value, content_type);
        validated.map_or_else(|found| format!("{}: {}", found.pointer, found.message), |()| "ok".to_owned())
    }

    #[test]
    fn plain_text_is_validated_as_json_or_as_a_string() {
        let (port, name) =
            (json!({"type": "integer", "maximum": 65535}), json!({"type": "string", "maxLength": 9}));
        for (schema, value, content_type, fits) in [
            (&port, "8080", TEXT, true),
            (&port, "\u{feff}8080\r\n", JSON, true),
            (&port, "80800", TEXT, false),
            (&port, "http", TEXT, false),
            (&name, "localhost", TEXT, true),
            (&name, "localhost", JSON, false),
            (&name, "1.10", TEXT, true),
            (&name, "1.10", JSON, false),
            (&name, "1234567890", TEXT, false),
            (&json!({"enum": ["true", "auto"]}), "true", TEXT, true),
            (&json!({"maximum": 100}), "8080", TEXT, false),
            (&json!({"required": ["a"]}), "{}", TEXT, false),
            (&json!({"format": "ipv4"}), "10.0.0.256", TEXT, false),
        ] {
            let found = check(schema, value.as_bytes(), content_type);
            assert_eq!(found == "ok", fits, "{schema} {value:?} {content_type}: {found}");
        }
        assert_eq!(check(&json!(true), b"\xff", TEXT), ": value is not UTF-8 text");
    }

    #[test]
    fn a_violation_has_the_path_of_the_mistake_and_not_the_value() {
        let schema = json!({"type": "object", "additionalProperties": {"$ref": "#"}});
        assert_eq!(
            check(&schema, br#"{"a": {"b\u001b": "secret"}}"#, TEXT),
            "/a/b\u{fffd}: value is not of type \"object\""
        );
        assert!(
            check(&schema, b"{\n\"a\": }", TEXT)
                .ends_with("not valid JSON: expected value at line 2 column 6")
        );
        assert!(check(&schema, "[".repeat(100_000).as_bytes(), JSON).contains("recursion limit"));
    }

    #[test]
    fn a_schema_that_is_invalid_or_too_expensive_is_refused_with_the_cause() {
        let chain = |links: usize, width: usize| {
            let link =
                |at: usize| json!({"allOf": vec![json!({"$ref": format!("#/$defs/{}", at + 1)}); width]});
            let defs =
                (0..=links).map(|at| (at.to_string(), if at < links { link(at) } else { json!(true) }));
            json!({"$defs": defs.collect::<Map<_, _>>()}).to_string()
        };
        for (schema, cause) in [
            ("{\n,".to_owned(), "at line 2"),
            (" ".repeat(SCHEMA_BYTES_MAX + 1), "the limit is"),
            (json!({"properties": {"a": {"type": "text"}}}).to_string(), "at /properties/a/type"),
            (json!({"$ref": "other.json"}).to_string(), "must point into the same schema"),
            (json!({"$ref": "#/$defs/absent"}).to_string(), "must point into the same schema"),
            (json!({"$dynamicRef": "#a"}).to_string(), "not supported"),
            (json!({"items": {"$id": "inner", "$ref": "#"}}).to_string(), "only at its root"),
            (json!({"pattern": "(a+)\\1"}).to_string(), "at /pattern"),
            (chain(30, 2), "too complex"),
            (chain(200, 1), "too complex"),
        ] {
            let error = compile(schema.as_bytes()).map(drop).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
        assert!(compile(chain(8, 2).as_bytes()).is_ok());
    }
}
