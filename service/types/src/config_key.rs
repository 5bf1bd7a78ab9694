//! The key of a config item: any bytes, with a text form that loses nothing.
//!
//! The text form is the key's UTF-8. A byte that is not part of valid UTF-8, and the escape character U+001A itself, is
//! written as that character and two hex digits. A path has no control character, so it is its own text form.

use std::cmp::Ordering;
use std::fmt::{self, Write as _};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::InvalidName;
use crate::limits::ANY_KEY_BYTES_MAX;
use crate::name::validate_key;

const KIND: &str = "config key";
const ESCAPE_RULE: &str = "the escape character U+001A must be followed by two hex digits";

/// The key of a config item. Keys sort by their bytes.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ConfigKey {
    text: smol_str::SmolStr,
    /// The bytes, if the text has an escape.
    raw: Option<Box<[u8]>>,
}

impl ConfigKey {
    /// The character that starts an escaped byte in the text form.
    pub const ESCAPE: char = '\u{1a}';

    /// A key that is a UTF-8 path.
    pub fn new(text: impl Into<String>) -> Result<Self, InvalidName> {
        let text = text.into();
        validate_key(KIND, &text)?;
        Ok(Self { text: text.into(), raw: None })
    }

    /// A key of any bytes.
    ///
    /// # Errors
    /// [`InvalidName`] if it is empty or too long.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidName> {
        if bytes.is_empty() {
            return Err(InvalidName::Empty { kind: KIND });
        }
        if bytes.len() > ANY_KEY_BYTES_MAX {
            return Err(InvalidName::TooLong {
                kind: KIND,
                bytes: bytes.len(),
                bytes_max: ANY_KEY_BYTES_MAX,
            });
        }
        Ok(match std::str::from_utf8(bytes) {
            Ok(text) if !text.contains(Self::ESCAPE) => Self { text: text.into(), raw: None },
            Ok(_) | Err(_) => Self { text: escaped(bytes).into(), raw: Some(bytes.into()) },
        })
    }

    /// Any key from its text form, in which any byte may be escaped.
    ///
    /// # Errors
    /// [`InvalidName`] if it is empty or too long, or has an incomplete escape.
    pub fn from_text(text: impl AsRef<str>) -> Result<Self, InvalidName> {
        Self::from_bytes(&unescaped(text.as_ref())?)
    }

    /// The text form.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.raw.as_deref().unwrap_or(self.text.as_bytes())
    }

    /// Returns whether its bytes start with those of `prefix`, in which nothing is escaped.
    #[must_use]
    pub fn has_prefix(&self, prefix: &str) -> bool {
        self.as_bytes().starts_with(prefix.as_bytes())
    }
}

fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(&chunk.valid().replace(ConfigKey::ESCAPE, "\u{1a}1a"));
        for byte in chunk.invalid() {
            write!(text, "{}{byte:02x}", ConfigKey::ESCAPE).expect("a string accepts every write");
        }
    }
    text
}

/// Returns the bytes of a text form.
pub fn unescaped(text: &str) -> Result<Vec<u8>, InvalidName> {
    let mut parts = text.split(ConfigKey::ESCAPE);
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let digits = part.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.ok_or(InvalidName::Malformed { kind: KIND, at: bytes.len(), rule: ESCAPE_RULE })?);
        bytes.extend_from_slice(&part.as_bytes()[2..]);
    }
    Ok(bytes)
}

impl Ord for ConfigKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl PartialOrd for ConfigKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for ConfigKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ConfigKey").field(&self.text).finish()
    }
}

impl fmt::Display for ConfigKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl From<ConfigKey> for String {
    fn from(key: ConfigKey) -> Self {
        key.text.into()
    }
}

impl TryFrom<String> for ConfigKey {
    type Error = InvalidName;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::new(text)
    }
}

/// Postcard encodes bytes like text, so it also reads the keys that were stored as text.
impl Serialize for ConfigKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&self.text)
        } else {
            serializer.serialize_bytes(self.as_bytes())
        }
    }
}

impl<'de> Deserialize<'de> for ConfigKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_str(KeyVisitor)
        } else {
            deserializer.deserialize_bytes(KeyVisitor)
        }
    }
}

struct KeyVisitor;

impl de::Visitor<'_> for KeyVisitor {
    type Value = ConfigKey;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a config key")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<ConfigKey, E> {
        ConfigKey::from_text(text).map_err(E::custom)
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<ConfigKey, E> {
        ConfigKey::from_bytes(bytes).map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::ConfigKey;

    fn keys() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(b"\x00\x01\x1a1a/\xc3\xa4\xff".to_vec()), 1..6)
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 2_000,
            rng_seed: proptest::test_runner::RngSeed::Fixed(0x686f_6c64_6661_7374),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn the_text_form_and_the_encoding_lose_nothing(a in keys(), b in keys()) {
            let [key, other] = [&a, &b].map(|bytes| ConfigKey::from_bytes(bytes).unwrap());
            prop_assert_eq!(key.as_bytes(), &a[..]);
            prop_assert_eq!(&ConfigKey::from_text(key.as_str()).unwrap(), &key);
            prop_assert_eq!(key.cmp(&other), a.cmp(&b));
            let encoded = postcard::to_stdvec(&key).unwrap();
            prop_assert_eq!(postcard::from_bytes::<ConfigKey>(&encoded).unwrap(), key);
        }
    }

    #[test]
    fn only_invalid_utf8_and_the_escape_character_are_escaped() {
        let key = ConfigKey::from_bytes(b"/\xc3\xa4\x00\xff\x1a").unwrap();
        assert_eq!(key.as_str(), "/ä\0\u{1a}ff\u{1a}1a");
        assert_eq!(ConfigKey::from_text("\u{1a}61"), ConfigKey::new("a"));
        for bad in ["", "\u{1a}", "\u{1a}f", "\u{1a}+f", "\u{1a}fä", &"k".repeat(4_097)] {
            assert!(ConfigKey::from_text(bad).is_err(), "{bad:?}");
        }
    }
}
