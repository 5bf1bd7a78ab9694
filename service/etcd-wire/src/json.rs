//! The JSON of etcd's gateway.
//!
//! It reads field names as in protobuf or in camel case, numbers also as text, and enums by name or number. It ignores `null`
//! and unknown fields. It writes 64-bit numbers as text and enums by name, and leaves out every default.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::Bytes;
use serde_json::{Map, Value};

/// The names of an enum's values, by number.
pub(crate) type Names = &'static [&'static str];

/// A value of the wrong type, with the path to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JsonError(String);

impl fmt::Display for JsonError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for JsonError {}

fn expected(what: &str) -> JsonError {
    JsonError(format!("expected {what}"))
}

/// A message or the value of a field. `names` are those of its enum, if it is one.
pub trait Json: Sized {
    /// Converts it from JSON.
    fn read(value: &Value, names: Names) -> Result<Self, JsonError>;

    /// Converts it to JSON.
    fn write(&self, names: Names) -> Value;
}

pub(crate) fn object(value: &Value) -> Result<&Map<String, Value>, JsonError> {
    value.as_object().ok_or_else(|| expected("an object"))
}

pub(crate) fn field<T: Json + Default>(
    object: &Map<String, Value>,
    name: &str,
    names: Names,
) -> Result<T, JsonError> {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    match object.iter().find(|(key, value)| !value.is_null() && letters(key).eq(letters(name))) {
        Some((key, value)) => T::read(value, names).map_err(|error| JsonError(format!("{key}: {error}"))),
        None => Ok(T::default()),
    }
}

pub(crate) fn members<const N: usize>(fields: [(&str, Option<Value>); N]) -> Value {
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

fn number<T: std::str::FromStr>(value: &Value) -> Result<T, JsonError> {
    let parsed = value.as_str().map_or_else(|| value.to_string().parse(), str::parse);
    parsed.map_err(|_| expected("an integer within its range"))
}

/// Implements [`Json`] for types that are not enums.
macro_rules! scalars {
    ($($type:ty: $read:expr, $write:expr;)*) => {$(
        impl Json for $type {
            fn read(value: &Value, _: Names) -> Result<Self, JsonError> {
                $read(value)
            }

            fn write(&self, _: Names) -> Value {
                Value::from($write(self))
            }
        }
    )*};
}

scalars! {
    i64: number, i64::to_string;
    u64: number, u64::to_string;
    u32: number, u32::clone;
    bool: |value: &Value| value.as_bool().ok_or_else(|| expected("true or false")), bool::clone;
    String: |value: &Value| value.as_str().map(str::to_owned).ok_or_else(|| expected("a string")), String::clone;
    Bytes: from_base64, |bytes| STANDARD.encode(bytes);
}

/// Accepts both alphabets, with or without padding.
fn from_base64(value: &Value) -> Result<Bytes, JsonError> {
    let text =
        value.as_str().map(|text| text.replace(['\r', '\n', '='], "").replace('-', "+").replace('_', "/"));
    text.and_then(|text| STANDARD_NO_PAD.decode(text).ok()).map(Bytes::from).ok_or_else(|| expected("base64"))
}

impl Json for i32 {
    fn read(value: &Value, names: Names) -> Result<Self, JsonError> {
        let named = (0..).zip(names).find(|(_, name)| value == **name).map(|(number, _)| number);
        named.or_else(|| number(value).ok()).ok_or_else(|| expected(&format!("one of {}", names.join(", "))))
    }

    fn write(&self, names: Names) -> Value {
        let name = usize::try_from(*self).ok().and_then(|number| names.get(number));
        name.map_or_else(|| Value::from(*self), |name| Value::from(*name))
    }
}

impl<T: Json> Json for Option<T> {
    fn read(value: &Value, names: Names) -> Result<Self, JsonError> {
        T::read(value, names).map(Some)
    }

    fn write(&self, names: Names) -> Value {
        self.as_ref().map_or(Value::Null, |value| value.write(names))
    }
}

impl<T: Json> Json for Vec<T> {
    fn read(value: &Value, names: Names) -> Result<Self, JsonError> {
        value
            .as_array()
            .ok_or_else(|| expected("an array"))?
            .iter()
            .map(|item| T::read(item, names))
            .collect()
    }

    fn write(&self, names: Names) -> Value {
        self.iter().map(|item| item.write(names)).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{Json, LeaseResponse, RangeRequest, ResponseHeader, TxnRequest};

    #[test]
    fn every_spelling_of_a_request_is_read() {
        let key = b"\xfb\xff"[..].into();
        let range_end = "a".into();
        let expected = RangeRequest { key, range_end, limit: 5, sort_order: 2, ..RangeRequest::default() };
        for sent in [
            json!({"key": "+/8=", "range_end": "YQ==", "limit": 5, "sort_order": "DESCEND"}),
            json!({"key": "-_8", "rangeEnd": "YQ==\n", "limit": "5", "sortOrder": 2, "revision": null, "new": 1}),
        ] {
            assert_eq!(RangeRequest::read(&sent, &[]), Ok(expected.clone()));
        }
    }

    #[test]
    fn an_error_names_the_field() {
        let sent = json!({"success": [{"request_put": {"key": "not base64!"}}]});
        assert_eq!(
            TxnRequest::read(&sent, &[]).unwrap_err().to_string(),
            "success: request_put: key: expected base64"
        );
    }

    #[test]
    fn defaults_are_left_out_and_large_numbers_are_text() {
        let response = LeaseResponse { header: Some(ResponseHeader::default()), id: i64::MAX, ttl: 0 };
        assert_eq!(response.write(&[]), json!({"header": {}, "ID": "9223372036854775807"}));
    }
}
