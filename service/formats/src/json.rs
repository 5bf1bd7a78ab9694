//! Reads JSON, with the comments and trailing commas that config files often have.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::InputError;
use crate::tree::{LineIndex, Member, Node, NodeKind, check_depth};

pub(crate) fn parse(text: &str) -> Result<Node, InputError> {
    let text = without_comments(text);
    let raw = serde_json::from_str(&text).map_err(|error| failed(1, &error))?;
    Document { start: text.as_ptr().addr(), lines: LineIndex::of(&text) }.node(raw, 0)
}

/// Describes an error in a text that starts on `line`.
fn failed(line: usize, error: &serde_json::Error) -> InputError {
    let cause = error.to_string().replace(&format!(" at line {} column", error.line()), " at column");
    InputError::at(line + error.line().saturating_sub(1), format!("invalid JSON: {cause}"))
}

/// Replaces comments and trailing commas by spaces, so that all positions stay the same.
pub fn without_comments(text: &str) -> String {
    let mut bytes = text.as_bytes().to_vec();
    let mut at = 0;
    // The last character outside comments, and the comma after a value if it is that character.
    let mut previous = b'[';
    let mut comma = None;
    while let Some(&byte) = bytes.get(at) {
        let comment = match (byte, bytes.get(at + 1)) {
            (b'#', _) | (b'/', Some(b'/')) => Some(text[at..].find('\n').unwrap_or(text.len() - at)),
            (b'/', Some(b'*')) => match text[at + 2..].find("*/") {
                Some(end) => Some(end + 4),
                None => break,
            },
            _ => None,
        };
        if let Some(length) = comment {
            bytes[at..at + length].iter_mut().filter(|byte| **byte != b'\n').for_each(|byte| *byte = b' ');
            at += length;
            continue;
        }
        if !byte.is_ascii_whitespace() {
            if let (Some(comma), b']' | b'}') = (comma, byte) {
                bytes[comma] = b' ';
            }
            comma = (byte == b',' && !b"[{,".contains(&previous)).then_some(at);
            previous = byte;
        }
        at += 1;
        if byte == b'"' {
            while bytes.get(at).is_some_and(|byte| *byte != b'"') {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            at += 1;
        }
    }
    String::from_utf8(bytes).expect("only whole characters are replaced")
}

/// The position of a text in memory. Raw values borrow from it, so their addresses give their lines.
struct Document {
    start: usize,
    lines: LineIndex,
}

impl Document {
    fn line(&self, raw: &RawValue) -> usize {
        self.lines.line(raw.get().as_ptr().addr() - self.start)
    }

    fn decode<'a, T: Deserialize<'a>>(&self, raw: &'a RawValue) -> Result<T, InputError> {
        serde_json::from_str(raw.get()).map_err(|error| failed(self.line(raw), &error))
    }

    fn node(&self, raw: &RawValue, depth: usize) -> Result<Node, InputError> {
        let line = self.line(raw);
        check_depth(depth, line)?;
        let kind = match raw.get().as_bytes().first() {
            Some(b'"') => NodeKind::Text(self.decode::<String>(raw)?.into()),
            Some(b'[') => {
                let items = self.decode::<Vec<&RawValue>>(raw)?.into_iter();
                NodeKind::List(items.map(|item| self.node(item, depth + 1)).collect::<Result<_, _>>()?)
            }
            Some(b'{') => {
                let members = self.decode::<RawMembers<'_>>(raw)?.0.into_iter().map(|(name, value)| {
                    let line = self.line(name);
                    let name = self.decode::<String>(name)?.into();
                    Ok(Member { line, name, is_plain: false, value: self.node(value, depth + 1)? })
                });
                NodeKind::map(members.collect::<Result<_, InputError>>()?)?
            }
            _ => NodeKind::unquoted(raw.get()),
        };
        Ok(Node { line, kind })
    }
}

/// The members of an object in their order, including duplicates.
struct RawMembers<'a>(Vec<(&'a RawValue, &'a RawValue)>);

impl<'de> Deserialize<'de> for RawMembers<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for RawMembers<'de> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
