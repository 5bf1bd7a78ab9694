//! Reads JSON, with the comments and trailing commas that config files often have.

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::InputError;
use crate::limits::Budget;
use crate::tree::{Member, Node, NodeKind, check_depth};

pub(crate) fn parse(text: &str, budget: Budget) -> Result<Node, InputError> {
    let text = without_comments(text);
    serde_json::from_str::<&RawValue>(&text).map_err(|error| failed(1, &error))?;
    let mut walk = Walk { rest: &text, line: 1, budget };
    walk.advance(0);
    walk.node(0)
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

/// One pass over a valid document. Unlike a deserializer, it keeps the line of each value, the spelling of numbers, and repeated names.
struct Walk<'a> {
    /// The text from the next value, name or closing bracket on.
    rest: &'a str,
    line: usize,
    budget: Budget,
}

impl<'a> Walk<'a> {
    /// Skips a token, and the white space and separators after it.
    fn advance(&mut self, length: usize) {
        let after = &self.rest[length..];
        let gap = after
            .bytes()
            .take_while(|byte| matches!(byte, b',' | b':') || byte.is_ascii_whitespace())
            .count();
        self.line += after[..gap].matches('\n').count();
        self.rest = &after[gap..];
    }

    fn scalar<T: Deserialize<'a>>(&mut self) -> Result<T, InputError> {
        let mut values = serde_json::Deserializer::from_str(self.rest).into_iter();
        let value =
            values.next().expect("the document is valid").map_err(|error| failed(self.line, &error))?;
        self.advance(values.byte_offset());
        Ok(value)
    }

    /// Reads the parts of a list or an object.
    fn parts<T>(&mut self, part: impl Fn(&mut Self) -> Result<T, InputError>) -> Result<Vec<T>, InputError> {
        let mut parts = Vec::new();
        self.advance(1);
        while !self.rest.starts_with([']', '}']) {
            parts.push(part(self)?);
        }
        self.advance(1);
        Ok(parts)
    }

    fn node(&mut self, depth: usize) -> Result<Node, InputError> {
        let line = self.line;
        check_depth(depth, line)?;
        self.budget.spend(1, "values")?;
        let kind = match self.rest.as_bytes().first() {
            Some(b'"') => NodeKind::Text(self.scalar::<String>()?.into()),
            Some(b'[') => NodeKind::List(self.parts(|walk| walk.node(depth + 1))?.into()),
            Some(b'{') => NodeKind::map(self.parts(|walk| {
                let line = walk.line;
                let name = walk.scalar::<String>()?.into();
                Ok(Member { line, name, is_plain: false, value: walk.node(depth + 1)? })
            })?)?,
            _ => NodeKind::unquoted(self.scalar::<&RawValue>()?.get()),
        };
        Ok(Node { line, kind })
    }
}
