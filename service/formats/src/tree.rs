//! The document tree that JSON, YAML and TOML share.

use std::collections::HashMap;
use std::rc::Rc;

use holdfast_runtime::document::is_ambiguous;

use crate::InputError;

/// The depth of maps and lists in a document.
pub(crate) const NESTING_MAX: usize = 64;
/// The media type of numbers, booleans, null and lists. It distinguishes them from strings in an export.
pub(crate) const JSON: &str = "application/json";

/// A value with the line on which it starts. A clone shares the children, as a YAML alias does.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) line: usize,
    pub(crate) kind: NodeKind,
}

#[derive(Debug, Clone)]
pub(crate) enum NodeKind {
    Text(Rc<str>),
    /// A number or a boolean whose spelling is valid JSON.
    Literal(Rc<str>),
    /// Any other unquoted scalar that may not be a string, such as `0o640`, `no` or a date.
    Plain(Rc<str>),
    /// Null, in the spelling of the file.
    Null(Rc<str>),
    Binary(Rc<[u8]>),
    List(Rc<[Node]>),
    Map(Rc<[Member]>),
}

/// An entry of a map.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) line: usize,
    pub(crate) name: Rc<str>,
    /// Whether the name is unquoted, and may not be a string.
    pub(crate) is_plain: bool,
    pub(crate) value: Node,
}

impl NodeKind {
    /// Classifies an unquoted scalar.
    pub(crate) fn unquoted(text: &str) -> Self {
        let is_number = text.starts_with(|c: char| c == '-' || c.is_ascii_digit())
            && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
        match text {
            "" | "~" | "null" | "Null" | "NULL" => Self::Null(text.into()),
            "true" | "false" => Self::Literal(text.into()),
            _ if is_number => Self::Literal(text.into()),
            _ if is_ambiguous(text) => Self::Plain(text.into()),
            _ => Self::Text(text.into()),
        }
    }

    /// Creates a map, unless a name occurs twice.
    pub(crate) fn map(members: Vec<Member>) -> Result<Self, InputError> {
        let mut lines = HashMap::new();
        for Member { line, name, .. } in &members {
            if let Some(first) = lines.insert(name, line) {
                return Err(InputError::at(*line, format!("{name:?} is already set on line {first}")));
            }
        }
        Ok(Self::Map(members.into()))
    }
}

pub(crate) fn check_depth(depth: usize, line: usize) -> Result<(), InputError> {
    if depth <= NESTING_MAX {
        return Ok(());
    }
    Err(InputError::at(line, format!("the nesting is deeper than {NESTING_MAX} levels")))
}

impl Node {
    pub(crate) fn members(&self) -> Option<&[Member]> {
        if let NodeKind::Map(members) = &self.kind { Some(members) } else { None }
    }

    pub(crate) fn list(&self) -> Option<&[Self]> {
        if let NodeKind::List(items) = &self.kind { Some(items) } else { None }
    }

    /// Returns the text of a scalar that is not null.
    pub(crate) fn text(&self) -> Option<&str> {
        if let NodeKind::Text(text) | NodeKind::Literal(text) | NodeKind::Plain(text) = &self.kind {
            Some(text)
        } else {
            None
        }
    }

    pub(crate) const fn is_null(&self) -> bool {
        matches!(self.kind, NodeKind::Null(_))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        self.members()?.iter().find(|member| &*member.name == name).map(|member| &member.value)
    }
}

/// Returns whether YAML needs an escape for a character, in addition to those that JSON escapes.
pub(crate) const fn is_unprintable(c: char) -> bool {
    matches!(c, '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Quotes a string so that both JSON and YAML read it.
pub(crate) fn quote(text: &str) -> String {
    let json = serde_json::Value::from(text).to_string();
    if !json.contains(is_unprintable) {
        return json;
    }
    let escape = |c: char| if is_unprintable(c) { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    json.chars().map(escape).collect()
}

/// Maps byte offsets of a text to line numbers.
#[derive(Debug)]
pub(crate) struct LineIndex(Vec<usize>);

impl LineIndex {
    pub(crate) fn of(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(at, _)| at).collect())
    }

    pub(crate) fn line(&self, offset: usize) -> usize {
        self.0.partition_point(|end| *end < offset) + 1
    }
}
