//! The export format: a header line, then one item per line in key order. Each line is a JSON document.
//!
//! ```text
//!   {"format":"holdfast-config","version":1,"namespace":"default","revision":812,"prefix":"app/","items":2}
//!   {"key":"app/color","value":"blue","content_type":"text/plain","create_revision":7,"mod_revision":7,"version":1}
//!   {"key":"app/icon","value_base64":"iVBORw==","content_type":"image/png","create_revision":9, …}
//! ```
//!
//! The header counts the items, so that a truncated file is detected. Users may add blank lines, `#`
//! comments, and items with only a key and a value, in any order. A file of only such items needs no header.

use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_api::config::ConfigItem;
use holdfast_api::text;
use holdfast_types::{ConfigKey, limits};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::limits::Budget;
use crate::{Fidelity, Input, InputError, value};

/// The value of `format` in the header.
const FORMAT: &str = "holdfast-config";
/// The version that is written, and the only one that is read.
pub const VERSION: u64 = 1;
const NO_HEADER: &str = "missing or invalid export header: expected the output of `holdfast config export`, with \
    one JSON document per line; to store another file as one value, use `holdfast config put KEY -f FILE`";

/// The first line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportHeader {
    format: String,
    version: u64,
    /// The namespace that the items were exported from.
    pub namespace: String,
    /// The revision at which they were read.
    pub revision: u64,
    /// The prefix of their keys.
    pub prefix: String,
    /// The number of items.
    pub items: u64,
    /// The secret prefixes that cover any of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
}

impl ExportHeader {
    pub fn new(namespace: &str, revision: u64, prefix: &str, items: u64) -> Self {
        Self {
            format: FORMAT.to_owned(),
            version: VERSION,
            namespace: namespace.to_owned(),
            revision,
            prefix: prefix.to_owned(),
            items,
            secrets: Vec::new(),
        }
    }
}

/// Formats one line of an export, including the newline.
pub fn line(document: &impl Serialize) -> String {
    serde_json::to_string(document).expect("views hold only plain data") + "\n"
}

/// A fully validated export.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Archive {
    header: Option<ExportHeader>,
    items: Vec<ConfigItem>,
}

/// The reason why a line is invalid.
#[derive(Debug, thiserror::Error)]
enum LineError {
    #[error("{NO_HEADER}")]
    NoHeader,
    #[error("unsupported export version {0}, expected version {VERSION}")]
    Version(u64),
    #[error("{}", .0.to_string().replace(" at line 1 column ", " at column "))]
    Json(#[from] serde_json::Error),
    #[error("the item has no value")]
    NoValue,
    #[error("set either `value` or `value_base64`, not both")]
    TwoValues,
    #[error("invalid base64")]
    Base64(#[from] base64::DecodeError),
    #[error("{0}")]
    Key(#[from] holdfast_types::InvalidName),
    #[error("{0}; add --any-key to import keys that are not paths")]
    NotAPath(holdfast_types::InvalidName),
    #[error("the key does not start with the header's prefix {0:?}")]
    OutsidePrefix(String),
    #[error("the key {0:?} occurs twice")]
    Duplicate(String),
    #[error("the value is larger than {} bytes", limits::BATCH_BYTES_MAX)]
    ValueTooLarge,
    #[error("the content type is longer than {} bytes", limits::CONTENT_TYPE_BYTES_MAX)]
    ContentTypeTooLong,
    #[error("managed_by is longer than {} bytes", limits::LABEL_BYTES_MAX)]
    ManagerTooLong,
    #[error(
        "expected {expected} items but found {found}: the file is truncated; if you removed lines on purpose, \
         set \"items\" in the header to {found}"
    )]
    Count { expected: u64, found: u64 },
}

/// The field that every header has, whatever else is wrong with it.
#[derive(Deserialize)]
struct FormatName {
    format: String,
}

/// The header fields that identify an export of any version.
#[derive(Deserialize)]
struct FormatMarker {
    format: String,
    version: u64,
}

/// Returns whether a line is an item, such as `{"key":"a","value":"1"}`.
pub(crate) fn is_item(line: &str) -> bool {
    read_item(line, "", "", true).is_ok()
}

/// An item that a user has written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AddedItem<'a> {
    key: String,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    content_type: Option<String>,
    managed_by: Option<String>,
}

impl AddedItem<'_> {
    fn into_item(self) -> Result<ConfigItem, LineError> {
        let (value, media) = match (self.value.map(RawValue::get), self.value_base64) {
            (Some(json), None) if json.starts_with('"') => {
                (serde_json::from_str::<String>(json)?.into(), None)
            }
            (Some(json), None) => (json.into(), Some("application/json")),
            (None, Some(base64)) => (STANDARD.decode(base64)?, None),
            (None, None) => return Err(LineError::NoValue),
            (Some(_), Some(_)) => return Err(LineError::TwoValues),
        };
        let item = value::new_item(self.key, value, self.content_type.as_deref().or(media));
        Ok(ConfigItem { managed_by: self.managed_by, ..item })
    }
}

impl Archive {
    /// Reads and checks a whole export, and puts `prefix` before its keys. The items are sorted by key. Without `any_key`, every key
    /// must be a path.
    pub(crate) fn read(
        source: impl Read,
        mut budget: Budget,
        prefix: &str,
        any_key: bool,
    ) -> Result<Self, InputError> {
        // Parsing takes far longer than reading, so it starts only when the file is known to be within its limits.
        let mut lines = Vec::new();
        for line in text::Lines::new(source, budget.bytes_max) {
            budget.spend(1, "lines")?;
            lines.extend(Some(line?).filter(|(_, line)| !text::is_ignored(line)));
        }
        let at = |line: usize, fault: LineError| InputError::at(line, fault.to_string());
        let end = lines.last().map_or(1, |(number, _)| *number);
        let mut lines = lines.into_iter().peekable();
        lines.peek().ok_or_else(|| at(1, LineError::NoHeader))?;
        let header = lines.next_if(|(_, first)| is_header(first) || !first.contains("\"key\""));
        let header = header.map(|(number, first)| read_header(&first).map_err(|fault| at(number, fault)));
        let mut header = header.transpose()?;

        let exported = header.as_ref().map_or("", |header| &header.prefix);
        let mut items = Vec::with_capacity(lines.len());
        for (number, text) in lines {
            items.push((
                number,
                read_item(&text, exported, prefix, any_key).map_err(|fault| at(number, fault))?,
            ));
        }
        items.sort_unstable_by(|(one, a), (other, b)| (&a.key, one).cmp(&(&b.key, other)));
        if let Some([_, (number, again)]) = items.windows(2).find(|pair| pair[0].1.key == pair[1].1.key) {
            return Err(at(*number, LineError::Duplicate(again.key.clone())));
        }
        if let Some(header) = &mut header {
            header.prefix.insert_str(0, prefix);
            header.secrets.iter_mut().for_each(|secret| secret.insert_str(0, prefix));
            let found = items.len() as u64;
            if found < header.items {
                return Err(at(end, LineError::Count { expected: header.items, found }));
            }
        }
        Ok(Self { header, items: items.into_iter().map(|(_, item)| item).collect() })
    }
}

impl From<Archive> for Input {
    fn from(Archive { header, items }: Archive) -> Self {
        let (scope, secrets) = header.map(|header| (header.prefix, header.secrets)).unzip();
        Self { scope, secrets: secrets.unwrap_or_default(), ..Self::of(items, Fidelity::Metadata) }
    }
}

/// Returns whether a line is meant as a header, even if it is damaged.
pub(crate) fn is_header(line: &str) -> bool {
    line.contains(FORMAT)
        && (line.starts_with(&format!("{{\"format\":\"{FORMAT}\""))
            || serde_json::from_str::<FormatName>(line).is_ok_and(|name| name.format == FORMAT))
}

fn read_header(text: &str) -> Result<ExportHeader, LineError> {
    let is_meant = text.trim_start().starts_with('{') && text.contains(FORMAT);
    let marker: FormatMarker = serde_json::from_str(text)
        .map_err(|error| if is_meant { error.into() } else { LineError::NoHeader })?;
    if marker.format != FORMAT {
        return Err(LineError::NoHeader);
    }
    if marker.version != VERSION {
        return Err(LineError::Version(marker.version));
    }
    Ok(serde_json::from_str(text)?)
}

fn read_item(text: &str, exported: &str, prefix: &str, any_key: bool) -> Result<ConfigItem, LineError> {
    let mut item: ConfigItem = match serde_json::from_str(text) {
        Err(_) if !text.contains("\"mod_revision\"") => {
            serde_json::from_str::<AddedItem<'_>>(text)?.into_item()?
        }
        parsed => parsed?,
    };
    if !item.key.starts_with(exported) {
        return Err(LineError::OutsidePrefix(exported.to_owned()));
    }
    item.key.insert_str(0, prefix);
    let key = ConfigKey::from_text(&item.key)?;
    if !any_key {
        ConfigKey::new(item.key.as_str()).map_err(LineError::NotAPath)?;
    }
    item.key = key.into();
    let value_bytes = item.value.as_ref().ok_or(LineError::NoValue)?.len();
    if value_bytes > limits::BATCH_BYTES_MAX {
        return Err(LineError::ValueTooLarge);
    }
    if item.content_type.len() > limits::CONTENT_TYPE_BYTES_MAX {
        return Err(LineError::ContentTypeTooLong);
    }
    if item.managed_by.as_ref().is_some_and(|manager| manager.len() > limits::LABEL_BYTES_MAX) {
        return Err(LineError::ManagerTooLong);
    }
    Ok(item)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(key: &str, value: &[u8]) -> ConfigItem {
        ConfigItem {
            key: key.to_owned(),
            value: Some(value.to_vec()),
            content_type: "text/plain".to_owned(),
            create_revision: 1,
            mod_revision: 2,
            version: 2,
            session: None,
            managed_by: None,
        }
    }

    fn text(header: &ExportHeader, items: &[ConfigItem]) -> String {
        items.iter().fold(line(header), |text, item| text + &line(item))
    }

    fn message(text: &str) -> String {
        Archive::read(text.as_bytes(), Budget::UNLIMITED, "", false).unwrap_err().to_string()
    }

    fn header(items: u64) -> ExportHeader {
        ExportHeader::new("default", 812, "app/", items)
    }

    #[test]
    fn an_export_round_trips() {
        let owned = ConfigItem {
            session: Some("s".to_owned()),
            managed_by: Some("git".to_owned()),
            ..item("app/b", &[0xff, 0])
        };
        let items = vec![item("app/a", b"two\nlines"), owned];
        let text = text(&header(2), &items);
        assert_eq!(text.lines().count(), 3);
        assert_eq!(
            Archive::read(text.as_bytes(), Budget::UNLIMITED, "", false).unwrap(),
            Archive { header: Some(header(2)), items }
        );
    }

    #[test]
    fn an_export_that_was_edited_on_windows_is_read() {
        let exported = text(&header(1), &[item("app/b", "größe".as_bytes())]);
        let edited = format!("\u{feff}# staging\n{exported}\n{{\"key\":\"app/a.json\",\"value\":\"1\"}}\n\n");
        let saved: Vec<u8> = edited.replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let items = Archive::read(saved.as_slice(), Budget::UNLIMITED, "", false).unwrap().items;
        let [added, kept] = items.as_slice() else { panic!("{items:?}") };
        assert_eq!((added.key.as_str(), added.content_type.as_str()), ("app/a.json", "application/json"));
        assert_eq!(added.value.as_deref(), Some(b"1".as_slice()));
        assert_eq!(*kept, item("app/b", "größe".as_bytes()));
    }

    #[test]
    fn only_an_export_of_this_version_is_read() {
        for other in ["", "hello\n", "{}\n", "{\"format\":\"x\",\"version\":1}\n"] {
            assert_eq!(message(other), format!("line 1: {NO_HEADER}"), "{other}");
        }
        let quoted = line(&header(0)).replace("\"version\":1", "\"version\":\"1\"");
        assert!(message(&quoted).starts_with("line 1: invalid type: string \"1\", expected u64 at column "));
        let newer = line(&ExportHeader { version: 2, ..header(0) });
        assert_eq!(message(&newer), "line 1: unsupported export version 2, expected version 1");
    }

    #[test]
    fn a_malformed_line_is_reported_with_its_number() {
        let good = text(&header(2), &[item("app/a", b"")]);
        for bad in ["{", "{}", "[]", r#"{"key":"app/b"}"#, r#"{"key":"app/b","value":"","type":"a/b"}"#] {
            let message = message(&format!("{good}{bad}\n"));
            assert!(message.starts_with("line 3: "), "{bad}: {message}");
        }
        let after = |next: ConfigItem| message(&(good.clone() + &line(&next)));
        assert!(after(item("app/a", b"")).contains("\"app/a\" occurs twice"));
        assert!(after(item("other/a", b"")).contains("does not start with the header's prefix \"app/\""));
        assert!(after(item("app//b", b"")).starts_with("line 3: "));
        assert!(after(ConfigItem { value: None, ..item("app/b", b"") }).contains("no value"));
        assert!(
            after(item("app/b", &vec![0; limits::BATCH_BYTES_MAX + 1])).contains("larger than 3145728 bytes")
        );
        let long = "x".repeat(257);
        let manager = ConfigItem { managed_by: Some(long.clone()), ..item("app/b", b"") };
        assert!(after(manager).contains("managed_by is longer than 256 bytes"));
        assert!(after(ConfigItem { content_type: long, ..item("app/b", b"") }).contains("the content type"));
    }

    #[test]
    fn a_truncated_file_is_rejected() {
        let whole = text(&header(2), &[item("app/a", b"1"), item("app/b", b"2")]);
        for cut in 0..whole.len() - 1 {
            assert!(
                Archive::read(&whole.as_bytes()[..cut], Budget::UNLIMITED, "", false).is_err(),
                "cut at {cut}"
            );
        }
    }
}
