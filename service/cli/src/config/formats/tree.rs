//! The document tree that JSON, YAML and TOML share, and its conversion to keys.

use std::collections::HashMap;
use std::rc::Rc;

use holdfast_types::limits;

use crate::config::formats::{Entries, InputError};

/// The depth of maps and lists in a document.
pub(super) const NESTING_MAX: usize = 64;
/// The media type of numbers, booleans, null and lists. It distinguishes them from strings in an export.
pub(super) const JSON: &str = "application/json";

/// A value with the line on which it starts. A clone shares the children, as a YAML alias does.
#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) line: usize,
    pub(super) kind: NodeKind,
}

#[derive(Debug, Clone)]
pub(super) enum NodeKind {
    Text(Rc<str>),
    /// A number or a boolean whose spelling is valid JSON.
    Literal(Rc<str>),
    /// Null, in the spelling of the file.
    Null(Rc<str>),
    Binary(Rc<[u8]>),
    List(Rc<[Node]>),
    Map(Rc<[Member]>),
}

/// An entry of a map.
#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) line: usize,
    pub(super) name: Rc<str>,
    pub(super) value: Node,
}

impl NodeKind {
    /// Classifies an unquoted scalar. One that JSON cannot spell the same way, such as `007`, is text.
    pub(super) fn unquoted(text: &str) -> Self {
        let is_number = text.starts_with(|c: char| c == '-' || c.is_ascii_digit())
            && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
        match text {
            "" | "~" | "null" | "Null" | "NULL" => Self::Null(text.into()),
            "true" | "false" => Self::Literal(text.into()),
            _ if is_number => Self::Literal(text.into()),
            _ => Self::Text(text.into()),
        }
    }

    /// Creates a map, unless a name occurs twice.
    pub(super) fn map(members: Vec<Member>) -> Result<Self, InputError> {
        let mut lines = HashMap::new();
        for Member { line, name, .. } in &members {
            if let Some(first) = lines.insert(name, line) {
                return Err(InputError::at(*line, format!("{name:?} is already set on line {first}")));
            }
        }
        Ok(Self::Map(members.into()))
    }
}

pub(super) fn check_depth(depth: usize, line: usize) -> Result<(), InputError> {
    if depth <= NESTING_MAX {
        return Ok(());
    }
    Err(InputError::at(line, format!("the nesting is deeper than {NESTING_MAX} levels")))
}

impl Node {
    pub(super) fn members(&self) -> Option<&[Member]> {
        if let NodeKind::Map(members) = &self.kind { Some(members) } else { None }
    }

    pub(super) fn list(&self) -> Option<&[Self]> {
        if let NodeKind::List(items) = &self.kind { Some(items) } else { None }
    }

    /// Returns the text of a scalar that is not null.
    pub(super) fn text(&self) -> Option<&str> {
        if let NodeKind::Text(text) | NodeKind::Literal(text) = &self.kind { Some(text) } else { None }
    }

    pub(super) const fn is_null(&self) -> bool {
        matches!(self.kind, NodeKind::Null(_))
    }

    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        self.members()?.iter().find(|member| &*member.name == name).map(|member| &member.value)
    }

    /// Adds one item for each scalar and list of a document.
    pub(super) fn flatten(&self, entries: &mut Entries<'_>) -> Result<(), InputError> {
        let cause = "the top level must be a map; to store the file as one value, use \
                     `holdfast config put KEY -f FILE`";
        flatten(self.members().ok_or_else(|| InputError::at(self.line, cause))?, "", entries)
    }

    /// Appends the value as compact JSON.
    pub(super) fn write_json(&self, json: &mut String) -> Result<(), InputError> {
        match &self.kind {
            NodeKind::Text(text) => json.push_str(&quote(text)),
            NodeKind::Literal(text) => json.push_str(text),
            NodeKind::Null(_) => json.push_str("null"),
            NodeKind::Binary(_) => return Err(InputError::at(self.line, "a list cannot hold binary data")),
            NodeKind::List(items) => {
                json.push('[');
                for (index, item) in items.iter().enumerate() {
                    json.push_str(if index == 0 { "" } else { "," });
                    item.write_json(json)?;
                }
                json.push(']');
            }
            NodeKind::Map(members) => {
                json.push('{');
                for (index, member) in members.iter().enumerate() {
                    json.push_str(&format!("{}{}:", if index == 0 { "" } else { "," }, quote(&member.name)));
                    member.value.write_json(json)?;
                }
                json.push('}');
            }
        }
        Ok(())
    }
}

fn flatten(members: &[Member], parent: &str, entries: &mut Entries<'_>) -> Result<(), InputError> {
    for Member { line, name, value } in members {
        let name = format!("{parent}{name}");
        let (bytes, media) = match &value.kind {
            NodeKind::Map(_) if limits::KEY_BYTES_MAX < name.len() => {
                return Err(InputError::at(
                    *line,
                    format!("a key is longer than {} bytes", limits::KEY_BYTES_MAX),
                ));
            }
            NodeKind::Map(members) => {
                if members.is_empty() {
                    entries.notices.push(format!("line {line}: skipped {name:?}, which is an empty map"));
                }
                flatten(members, &format!("{name}/"), entries)?;
                continue;
            }
            NodeKind::Text(text) => (text.as_bytes().to_vec(), None),
            NodeKind::Null(text) => (text.as_bytes().to_vec(), (&**text == "null").then_some(JSON)),
            NodeKind::Binary(bytes) => (bytes.to_vec(), None),
            NodeKind::Literal(_) | NodeKind::List(_) => {
                let mut json = String::new();
                value.write_json(&mut json)?;
                (json.into_bytes(), Some(JSON))
            }
        };
        entries.add(*line, &name, bytes, media)?;
    }
    Ok(())
}

/// Returns whether YAML needs an escape for a character, in addition to those that JSON escapes.
pub(super) const fn is_unprintable(c: char) -> bool {
    matches!(c, '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Quotes a string so that both JSON and YAML read it.
pub(super) fn quote(text: &str) -> String {
    let json = serde_json::Value::from(text).to_string();
    if !json.contains(is_unprintable) {
        return json;
    }
    let escape = |c: char| if is_unprintable(c) { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    json.chars().map(escape).collect()
}

/// Maps byte offsets of a text to line numbers.
#[derive(Debug)]
pub(super) struct LineIndex(Vec<usize>);

impl LineIndex {
    pub(super) fn of(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(at, _)| at).collect())
    }

    pub(super) fn line(&self, offset: usize) -> usize {
        self.0.partition_point(|end| *end < offset) + 1
    }
}
