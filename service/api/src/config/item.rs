//! Config items, pages of items, and entity tags.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::config::value::{Base64, ConflictingValueFields, ValueJson};

/// One version of a config item.
///
/// In JSON, the value is in `value` if it is valid UTF-8 and in `value_base64` otherwise, never in both.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "ItemJson", into = "ItemJson")]
pub struct ConfigItem {
    /// Config key.
    pub key: String,
    /// The value. Absent in lists that were requested without values.
    pub value: Option<Vec<u8>>,
    /// Media type that the value was written with.
    pub content_type: String,
    /// Revision at which the item was created.
    pub create_revision: u64,
    /// Revision at which this version was written.
    pub mod_revision: u64,
    /// Number of writes since the item was created, starting at 1.
    pub version: u64,
    /// Session that owns the item. The item is deleted when that session ends.
    pub session: Option<String>,
    /// Tool or person that manages the item. Informational only.
    pub managed_by: Option<String>,
}

/// One version of a config item. The value is in `value` if it is valid UTF-8 and in `value_base64`
/// otherwise, never in both.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = ConfigItem))]
struct ItemJson {
    /// Config key.
    key: String,
    /// The value, if it is valid UTF-8. Absent in lists that were requested without values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// The value in base64, if it is not valid UTF-8. Absent in lists that were requested without values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>, content_encoding = "base64"))]
    value_base64: Option<Base64>,
    /// Media type that the value was written with.
    content_type: String,
    /// Revision at which the item was created.
    create_revision: u64,
    /// Revision at which this version was written.
    mod_revision: u64,
    /// Number of writes since the item was created, starting at 1.
    version: u64,
    /// Session that owns the item. The item is deleted when that session ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    session: Option<String>,
    /// Tool or person that manages the item. Informational only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    managed_by: Option<String>,
}

#[cfg(feature = "schema")]
crate::schema::same_schema_as!(ConfigItem, ItemJson);

impl From<ConfigItem> for ItemJson {
    fn from(item: ConfigItem) -> Self {
        let ConfigItem {
            key,
            value,
            content_type,
            create_revision,
            mod_revision,
            version,
            session,
            managed_by,
        } = item;
        let ValueJson { value, value_base64 } = ValueJson::from(value);
        Self {
            key,
            value,
            value_base64,
            content_type,
            create_revision,
            mod_revision,
            version,
            session,
            managed_by,
        }
    }
}

impl TryFrom<ItemJson> for ConfigItem {
    type Error = ConflictingValueFields;

    fn try_from(json: ItemJson) -> Result<Self, Self::Error> {
        let ItemJson {
            key,
            value,
            value_base64,
            content_type,
            create_revision,
            mod_revision,
            version,
            session,
            managed_by,
        } = json;
        let value = ValueJson { value, value_base64 }.into_bytes()?;
        Ok(Self { key, value, content_type, create_revision, mod_revision, version, session, managed_by })
    }
}

/// A page of config items, sorted by key and read at a single revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ConfigList {
    /// Items on this page.
    pub items: Vec<ConfigItem>,
    /// Revision at which all pages of this list are read.
    pub revision: u64,
    /// Pass as `cursor` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// The strong entity tag (RFC 9110 §8.8.3) of a config item: its `mod_revision` in double quotes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ETag(pub u64);

impl fmt::Display for ETag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0)
    }
}

/// Error returned when a string is not a valid [`ETag`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid entity tag {0:?}: expected a revision in double quotes")]
pub struct InvalidETag(pub String);

impl FromStr for ETag {
    type Err = InvalidETag;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'))
            .and_then(decimal)
            .map(Self)
            .ok_or_else(|| InvalidETag(text.to_owned()))
    }
}

/// Parses a decimal number without a sign or leading zeros, so that each number has one spelling.
pub(crate) fn decimal(digits: &str) -> Option<u64> {
    let canonical = digits == "0" || (!digits.starts_with('0') && digits.bytes().all(|b| b.is_ascii_digit()));
    if canonical { digits.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(value: Option<&[u8]>) -> ConfigItem {
        ConfigItem {
            key: "a".to_owned(),
            value: value.map(<[u8]>::to_vec),
            content_type: "text/plain".to_owned(),
            create_revision: 1,
            mod_revision: 2,
            version: 3,
            session: None,
            managed_by: None,
        }
    }

    #[test]
    fn a_value_is_text_when_it_is_utf8_and_base64_otherwise() {
        let text = serde_json::to_value(item(Some("ö".as_bytes()))).unwrap();
        assert_eq!((text.get("value"), text.get("value_base64")), (Some(&"ö".into()), None));
        let bytes = serde_json::to_value(item(Some(&[0xff, 0]))).unwrap();
        assert_eq!((bytes.get("value"), bytes.get("value_base64")), (None, Some(&"/wA=".into())));
    }

    #[test]
    fn every_value_round_trips() {
        for value in [None, Some(&b""[..]), Some(b"abc"), Some(&[0xff, 0xfe])] {
            let json = serde_json::to_string(&item(value)).unwrap();
            assert_eq!(serde_json::from_str::<ConfigItem>(&json).unwrap(), item(value));
        }
    }

    #[test]
    fn a_malformed_value_is_refused() {
        let mut both = serde_json::to_value(item(Some(b"abc"))).unwrap();
        both["value_base64"] = "YWJj".into();
        assert!(serde_json::from_value::<ConfigItem>(both).is_err());
        let mut bad = serde_json::to_value(item(None)).unwrap();
        bad["value_base64"] = "***".into();
        assert!(serde_json::from_value::<ConfigItem>(bad).is_err());
    }

    #[test]
    fn an_etag_is_a_revision_in_quotes_and_nothing_else() {
        assert_eq!(ETag(42).to_string(), "\"42\"");
        assert_eq!("\"42\"".parse(), Ok(ETag(42)));
        assert_eq!("\"0\"".parse(), Ok(ETag(0)));
        for bad in
            ["42", "W/\"42\"", "\"\"", "\"042\"", "\"+42\"", "\"a\"", "\"", "*", "\"99999999999999999999\""]
        {
            assert_eq!(bad.parse::<ETag>(), Err(InvalidETag(bad.to_owned())));
        }
    }
}
