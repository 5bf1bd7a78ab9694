//! Reads and writes `.env` files.
//!
//! `dotenvy` always replaces `$NAME` from the environment of the process, which would copy the caller's
//! variables into the store. This parser substitutes nothing.

use crate::config::formats::tree::LineIndex;
use crate::config::formats::{Assignment, InputError};

const BLANKS: [char; 2] = [' ', '\t'];

/// Returns whether the common readers of `.env` files accept a name.
pub(super) fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c))
}

pub(super) fn parse(text: &str) -> Result<Vec<Assignment>, InputError> {
    let (lines, mut pairs, mut rest) = (LineIndex::of(text), Vec::new(), text);
    loop {
        rest = rest.trim_start();
        let line = lines.line(text.len() - rest.len());
        let (first, following) = split_line(rest);
        if first.is_empty() {
            return Ok(pairs);
        }
        if first.starts_with('#') {
            rest = following;
            continue;
        }
        let invalid = || InputError::at(line, "expected NAME=VALUE");
        let (left, unquoted) = first.split_once('=').ok_or_else(invalid)?;
        let (["export", name] | [name]) = left.split_whitespace().collect::<Vec<_>>()[..] else {
            return Err(invalid());
        };
        let right = rest[left.len() + 1..].trim_start_matches(BLANKS);
        let value = if let Some(quote @ ('"' | '\'')) = right.chars().next() {
            let (value, after) = quoted(&right[1..], quote)
                .ok_or_else(|| InputError::at(line, format!("the quote {quote} is not closed")))?;
            let (trailer, following) = split_line(after);
            if !holdfast_api::text::is_ignored(trailer) {
                let cause = "text follows the closing quote; quote the whole value";
                return Err(InputError::at(line, cause));
            }
            rest = following;
            value
        } else {
            rest = following;
            let comment = unquoted.match_indices('#').find(|(at, _)| unquoted[..*at].ends_with(BLANKS));
            comment.map_or(unquoted, |(at, _)| &unquoted[..at]).trim_matches(BLANKS).to_owned()
        };
        pairs.push(Assignment { line, name: name.to_owned(), value });
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Reads up to the closing quote, and returns the value and the remaining text.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut value, mut chars) = (String::new(), text.chars());
    loop {
        match chars.next()? {
            c if c == quote => return Some((value, chars.as_str())),
            '\\' if quote == '"' => match chars.next()? {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                '\n' => {}
                c @ ('\\' | '"' | '$' | '`') => value.push(c),
                c => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }
}

/// Quotes a value so that neither a `.env` reader nor a shell expands anything in it.
pub(super) fn quote(value: &str) -> String {
    if value.chars().all(|c| c.is_alphanumeric() || "_.-/:@,+%".contains(c)) {
        return value.to_owned();
    }
    if !value.contains(['\'', '\r', '\u{feff}']) {
        return format!("'{value}'");
    }
    let escaped =
        ["\\", "\"", "$", "`"].iter().fold(value.to_owned(), |text, c| text.replace(c, &format!("\\{c}")));
    // Readers drop a byte order mark at the start of a line.
    format!("\"{}\"", escaped.replace('\r', "\\r").replace("\n\u{feff}", "\\n\u{feff}"))
}
