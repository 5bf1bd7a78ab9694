//! Compiles one JSON Schema within limits, and validates config values against it.

use holdfast_core::ConfigKey;
use holdfast_core::limits::SCHEMA_BYTES_MAX;
use holdfast_error::Violation;
use holdfast_runtime::document::{self, VALUES_KEYWORD};
use jsonschema::{PatternOptions, ValidationError};
use serde_json::Value;

use super::documents;
use crate::cost;

/// The product of a schema's largest union and a value's size, up to which the mistake in the value is located. For a union
/// that does not match, the validator collects every error of every branch.
const LOCATED_ERRORS_MAX: usize = 1_000_000;
/// The memory of one compiled `pattern`.
const PATTERN_BYTES_MAX: usize = 1 << 20;
/// The length of a pointer or a message in a violation. Both can quote their input.
const VIOLATION_CHARS_MAX: usize = 400;

/// A compiled schema with its prefix.
pub(crate) struct Validator {
    prefix: String,
    schema: jsonschema::Validator,
    largest_union: usize,
    /// The schema, if it has [`VALUES_KEYWORD`].
    parsing: Option<Value>,
}

impl Validator {
    pub(crate) fn compile(prefix: String, document: &[u8]) -> Result<Self, String> {
        let (schema, largest_union) = compile(document).map_err(|why| printable(&why))?;
        let parsing = serde_json::from_slice::<Value>(without_bom(document))
            .ok()
            .filter(|root| matches!(root[VALUES_KEYWORD].as_str(), Some("parsed" | "tree")));
        Ok(Self { prefix, schema, largest_union, parsing })
    }

    /// Finds a required member that a whole tree lacks. Its leaves were validated when they were written.
    pub(crate) fn missing_member(&self, key: &ConfigKey, tree: &[u8]) -> Option<Violation> {
        let tree = serde_json::from_slice(tree).ok()?;
        let error = self.schema.iter_errors(&tree).find(|error| error.kind().keyword() == "required")?;
        Some(Violation {
            key: key.clone(),
            prefix: self.prefix.clone(),
            pointer: printable(error.instance_path().as_str()),
            message: printable(&error.masked().to_string()),
        })
    }

    /// Validates a value as JSON if it is JSON, and else as a string. Unless its media type is JSON, a value such as `8080`
    /// is also accepted as a string where the schema does not want a number.
    pub(crate) fn validate(
        &self,
        key: &ConfigKey,
        value: &[u8],
        content_type: &str,
    ) -> Result<(), Violation> {
        let Self { prefix, schema, largest_union, parsing } = self;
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
        let mut is_text = !is_json(content_type);
        let mut read = serde_json::from_slice::<Value>(without_bom(value));
        if let Some(root) = parsing {
            let declared = documents::parse(value, content_type).map_err(|why| violation("", why))?;
            if let Some(mut documents) = declared {
                is_text = false;
                read = Ok(documents.pop().unwrap_or_default());
                documents.iter().try_for_each(|document| schema.validate(document).map_err(of_error))?;
            }
            let names = document::names(
                key.as_str().get(prefix.len()..).unwrap_or_default().trim_start_matches('/'),
                content_type,
            );
            let is_member = root["properties"].get(&names[0].0).is_some()
                && (!read.as_ref().is_ok_and(Value::is_object)
                    || document::parameter(content_type, "scalar").is_some());
            if is_member || root[VALUES_KEYWORD] == "tree" {
                let text = is_text.then(|| Value::from(String::from_utf8_lossy(value)));
                return documents::check_leaf(schema, &names, read.ok(), text)
                    .map_err(|(pointer, message)| violation(&pointer, message));
            }
            // Every string fits keywords that are about objects and lists.
            let expects_document = root["type"].is_null()
                && ["properties", "required", "items"].iter().any(|keyword| !root[keyword].is_null());
            is_text &=
                !(expects_document && matches!(without_bom(value).trim_ascii_start(), [b'{' | b'[', ..]));
        }
        match read {
            Ok(json) if schema.is_valid(&json) => Ok(()),
            Ok(json) if largest_union.saturating_mul(inner_values(&json)) > LOCATED_ERRORS_MAX => {
                let message = "value does not match, and the schema's `anyOf` or `oneOf` is too complex to locate the mistake";
                Err(violation("", message.to_owned()))
            }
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

/// Counts the values inside a JSON value, at any depth.
fn inner_values(json: &Value) -> usize {
    let items = json.as_array().into_iter().flatten();
    let members = json.as_object().into_iter().flatten();
    items.chain(members.map(|(_, member)| member)).map(|inner| 1 + inner_values(inner)).sum()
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

fn compile(document: &[u8]) -> Result<(jsonschema::Validator, usize), String> {
    if document.len() > SCHEMA_BYTES_MAX {
        return Err(format!("the schema has {} bytes; the limit is {SCHEMA_BYTES_MAX}", document.len()));
    }
    let root: Value = serde_json::from_slice(without_bom(document))
        .map_err(|error| format!("the schema is not valid JSON: {error}"))?;
    let largest_union = cost::largest_union(&root)?;
    let patterns = PatternOptions::regex().size_limit(PATTERN_BYTES_MAX).dfa_size_limit(PATTERN_BYTES_MAX);
    let options =
        jsonschema::options().offline().should_validate_formats(true).with_pattern_options(patterns);
    options.build(&root).map(|schema| (schema, largest_union)).map_err(|error| {
        match error.instance_path().as_str() {
            "" => format!("the schema is invalid: {error}"),
            pointer => format!("the schema is invalid at {pointer}: {error}"),
        }
    })
}

#[cfg(test)]
mod tests {
    use holdfast_core::ConfigKey;
    use holdfast_core::domain::WrittenValue;
    use serde_json::{Map, Value, json};

    use super::{SCHEMA_BYTES_MAX, compile};
    use crate::pool::Workers;
    use crate::worker::Document;

    const TEXT: &str = "text/plain";
    const JSON: &str = "Application/JSON; charset=utf-8";

    /// Returns the pointer and the message of a violation, or `ok`.
    fn check(schema: &Value, value: &[u8], content_type: &str) -> String {
        let schema = Document { prefix: String::new(), json: schema.to_string().into() };
        let key = ConfigKey::new("k").unwrap();
        let value = value.to_vec().into();
        let value = WrittenValue { key, value, content_type: content_type.to_owned() };
        let found = Workers::default().validate(vec![schema], [value], 1).unwrap().pop();
        found.map_or_else(|| "ok".to_owned(), |found| format!("{}: {}", found.pointer, found.message))
    }

    #[test]
    fn a_document_is_validated_in_the_encoding_in_which_its_syntax_is_checked() {
        let schema = json!({"x-holdfast-values": "parsed", "properties": {"port": {"type": "integer"}}});
        for (text, content_type) in [("port: ?\n", "application/yaml"), ("port = ?\n", "application/toml")] {
            for (port, pointer) in [("1", "ok"), ("true", "/port: ")] {
                let marked = format!("\u{feff}{}", text.replace('?', port));
                let wide = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
                let found = check(&schema, &wide, content_type);
                assert!(found.starts_with(pointer), "{marked:?}: {found}");
            }
        }
    }

    #[test]
    fn a_document_is_checked_as_it_is_stored() {
        let schema = json!({"x-holdfast-values": "parsed", "required": ["a"]});
        for (text, content_type) in [
            ("\n\u{feff}a=1\n", "application/toml"),
            ("\ra=1\r", "application/toml"),
            ("\u{feff}\u{feff}a=1\n", "application/toml"),
            ("# c\n\u{feff}a: 1\n", "application/yaml"),
            ("x: 1\n\u{feff}a: 1\n", "application/yaml"),
        ] {
            assert_ne!(check(&schema, text.as_bytes(), content_type), "ok", "{text:?}");
        }
        assert_eq!(check(&schema, b"\xef\xbb\xbfa=1\r\n", "application/toml"), "ok");
        assert!(holdfast_runtime::document::check_syntax(JSON, b"\xff\xfe1\0").is_err());
    }

    #[test]
    fn plain_text_is_validated_as_json_or_as_a_string() {
        let port = json!({"type": "integer", "maximum": 65535});
        let name = json!({"type": "string", "maxLength": 9});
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

    fn nested(levels: usize, innermost: Value, wrap: impl Fn(Value) -> Value) -> Value {
        (0..levels).fold(innermost, |inner, _| wrap(inner))
    }

    #[test]
    fn recursive_schemas_finish_on_the_deepest_values_within_the_stack() {
        let [fitting, other] =
            [json!([]), json!(1)].map(|leaf| nested(125, leaf, |inner| json!([inner])).to_string());
        let array = json!({"type": "array", "items": {"$ref": "#"}});
        let again = json!({"$ref": "#"});
        for cycle in [again.clone(), json!({"allOf": [again]})] {
            assert_eq!(check(&cycle, other.as_bytes(), JSON), "ok");
        }
        for (schema, mistake) in [
            (nested(60, array.clone(), |inner| json!({"allOf": [inner]})), "/0/0/0"),
            (json!({"allOf": [array, array]}), "/0/0/0"),
            (json!({"anyOf": [array, array]}), "too complex to locate"),
            (json!({"oneOf": [array, {"minItems": 2, "allOf": [array]}]}), "too complex to locate"),
        ] {
            assert_eq!(check(&schema, fitting.as_bytes(), JSON), "ok");
            assert!(check(&schema, other.as_bytes(), JSON).contains(mistake), "{schema}");
        }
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
            (
                nested(30, json!({}), |inner| json!({"anyOf": [inner], "unevaluatedItems": false}))
                    .to_string(),
                "too complex",
            ),
        ] {
            let error = compile(schema.as_bytes()).map(drop).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
        assert!(compile(chain(8, 2).as_bytes()).is_ok());
    }
}
