//! Reads and writes `.env` files.
//!
//! `dotenvy` always replaces `$NAME` from the environment of the process, which would copy the caller's
//! variables into the store. This parser substitutes nothing.

use clap::ValueEnum;

use crate::tree::LineIndex;
use crate::{Assignment, InputError};

const BLANKS: [char; 2] = [' ', '\t'];

/// Returns whether the common readers of `.env` files accept a name.
pub(crate) fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c))
}

pub(crate) fn parse(text: &str) -> Result<Vec<Assignment>, InputError> {
    let lines = LineIndex::of(text);
    let mut pairs = Vec::new();
    let mut rest = text;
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

/// Returns a notice if a value has what other readers take for a variable.
pub(crate) fn reference_notice(Assignment { line, name, value }: &Assignment) -> Option<String> {
    let is_variable = |rest: &str| rest.starts_with(|c: char| c == '{' || c.is_ascii_uppercase());
    let has_reference = value.split('$').skip(1).any(is_variable);
    has_reference
        .then(|| format!("line {line}: the reference in {name:?} is stored as written, not expanded"))
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Reads up to the closing quote, and returns the value and the remaining text.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.chars();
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

/// A program that reads `.env` files. No way to escape a character means the same to all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum EnvReader {
    /// A POSIX shell
    Sh,
    /// Node.js with --env-file
    Node,
    /// The Python package python-dotenv
    PythonDotenv,
    /// Docker Compose
    Compose,
}

impl EnvReader {
    fn reads_name(self, name: &str) -> bool {
        is_name(name)
            && match self {
                Self::Sh => name.is_ascii() && !name.contains(['.', '-']),
                Self::Compose => name.is_ascii(),
                Self::Node | Self::PythonDotenv => true,
            }
    }

    /// Returns whether it reads a value unchanged in single quotes, or else in double quotes with escapes.
    fn reads_value(self, value: &str, is_single_quoted: bool) -> bool {
        // python-dotenv expands `${NAME}` in any quotes.
        let has_variable = || value.split_once("${").is_some_and(|(_, rest)| rest.contains('}'));
        // Some readers take a backslash before the closing quote for an escape, even if it is escaped itself.
        let ends_safely = !value.ends_with('\\');
        // A raw carriage return is a line end, and a byte order mark is dropped at the start of a line.
        let is_raw = !value.contains('\r') && !value.contains("\n\u{feff}");
        match (self, is_single_quoted) {
            (_, true) if !is_raw || value.contains('\'') => false,
            (Self::Sh | Self::Node, true) => true,
            (Self::PythonDotenv, true) => ends_safely && !value.contains(r"\\") && !has_variable(),
            (Self::Compose, true) => ends_safely,
            (Self::Sh, false) => is_raw,
            (Self::Node, false) => !value.contains(['\\', '"', '$', '`', '\r']),
            (Self::PythonDotenv, false) => ends_safely && !value.contains(['$', '`']),
            (Self::Compose, false) => ends_safely && !value.contains('`'),
        }
    }
}

/// Returns a line from which each of the readers, and an import, gets exactly this variable.
pub(crate) fn assignment(name: &str, value: &str, readers: &[EnvReader]) -> Result<String, String> {
    let is_read = |is_single_quoted| readers.iter().all(|it| it.reads_value(value, is_single_quoted));
    let advice = || {
        let able = EnvReader::value_variants().iter();
        let able = able.filter(|it| {
            it.reads_name(name) && (it.reads_value(value, true) || it.reads_value(value, false))
        });
        match names(able).as_str() {
            "" => String::new(),
            able => format!("; it can be written for one of these with --env-reader: {able}"),
        }
    };
    if !is_name(name) {
        Err(format!("{name:?} is not a variable name"))
    } else if !readers.iter().all(|reader| reader.reads_name(name)) {
        Err(format!("{name:?} is not a variable name for each reader{}", advice()))
    } else if value.chars().all(|c| c.is_alphanumeric() || "_.-/:@,+%".contains(c)) {
        Ok(format!("{name}={value}\n"))
    } else if is_read(true) {
        Ok(format!("{name}='{value}'\n"))
    } else if is_read(false) {
        Ok(double_quoted(name, value))
    } else {
        Err(format!(
            "the value of {name:?} cannot be quoted so that each reader gets it unchanged{}",
            advice()
        ))
    }
}

fn double_quoted(name: &str, value: &str) -> String {
    let escape = |text: String, c: &&str| text.replace(c, &format!("\\{c}"));
    let escaped = ["\\", "\"", "$", "`"].iter().fold(value.to_owned(), escape);
    format!("{name}=\"{}\"\n", escaped.replace('\r', "\\r").replace("\n\u{feff}", "\\n\u{feff}"))
}

/// Returns a line that only an import must read. Fails only for a name that is none.
pub(crate) fn own_assignment(name: &str, value: &str) -> Result<String, String> {
    // Node takes every name, and every value that single quotes can hold.
    let line = assignment(name, value, &[EnvReader::Node]);
    line.or_else(|error| if is_name(name) { Ok(double_quoted(name, value)) } else { Err(error) })
}

fn names<'a>(readers: impl Iterator<Item = &'a EnvReader>) -> String {
    let names: Vec<_> =
        readers.filter_map(|it| Some(it.to_possible_value()?.get_name().to_owned())).collect();
    names.join(", ")
}
