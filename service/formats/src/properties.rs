//! Reads Java properties.

use holdfast_api::text::{self, TextError};
use holdfast_types::limits::{ANY_KEY_BYTES_MAX, BATCH_BYTES_MAX};
use java_properties::{LineContent, PropertiesIter};

use crate::{Assignment, InputError};

/// Decodes a file as Java does: it is UTF-8, or else ISO-8859-1. A byte order mark rules out the latter.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let has_mark = matches!(bytes, [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    if has_mark || std::str::from_utf8(bytes).is_ok() {
        return text::read(bytes, u64::MAX);
    }
    text::read(String::from_iter(bytes.iter().copied().map(char::from)).as_bytes(), u64::MAX)
}

pub(crate) fn parse(text: &str) -> Result<Vec<Assignment>, InputError> {
    let prepared = prepare(text);
    // The parser is slow on long lines. An escape stands for at least one byte in place of at most six.
    for (number, line) in (1..).zip(prepared.lines()) {
        if line.trim_start().len() > BATCH_BYTES_MAX + ANY_KEY_BYTES_MAX + 5 * line.matches('\\').count() {
            return Err(InputError::at(number, format!("the value is larger than {BATCH_BYTES_MAX} bytes")));
        }
    }
    let mut pairs = Vec::new();
    for line in PropertiesIter::new(prepared.as_bytes()) {
        let line = line.map_err(|error| {
            InputError::at(
                error.line_number().unwrap_or(1),
                r"invalid \uXXXX escape; write a backslash as \\",
            )
        })?;
        let number = line.line_number();
        if let LineContent::KVPair(name, value) = line.consume_content() {
            pairs.push(Assignment { line: number, name, value });
        }
    }
    Ok(pairs)
}

/// Returns a notice if a value is in quotes, which Java does not remove.
pub(crate) fn quote_notice(Assignment { line, value, .. }: &Assignment) -> Option<String> {
    let is_quoted = ['"', '\'']
        .into_iter()
        .any(|quote| value.strip_prefix(quote).is_some_and(|rest| rest.ends_with(quote)));
    is_quoted.then(|| format!("line {line}: the quotes stay part of the value"))
}

/// Works around the parser, which rejects two things that Java accepts: `\u` in comments, and surrogate pairs.
/// The byte order mark makes it read UTF-8.
fn prepare(text: &str) -> String {
    let mut prepared = "\u{feff}".to_owned();
    let mut is_continued = false;
    for line in text.lines() {
        let is_comment = !is_continued && line.trim_ascii_start().starts_with(['#', '!']);
        let mut rest = if is_comment { "" } else { line };
        is_continued = false;
        while let Some((before, escape)) = rest.split_once('\\') {
            prepared.push_str(before);
            is_continued = escape.is_empty();
            let length = if let Some(c) = surrogate_pair(escape) {
                prepared.push(c);
                r"uXXXX\uXXXX".len()
            } else {
                let length = usize::from(escape.starts_with('\\'));
                prepared.push_str(&r"\\"[..=length]);
                length
            };
            rest = &escape[length..];
        }
        prepared.push_str(rest);
        prepared.push('\n');
    }
    prepared
}

fn surrogate_pair(escape: &str) -> Option<char> {
    let (high, low) = escape.get(..11)?.strip_prefix('u')?.split_once(r"\u")?;
    let units = [u16::from_str_radix(high, 16).ok()?, u16::from_str_radix(low, 16).ok()?];
    char::decode_utf16(units).next()?.ok().filter(|c| c.len_utf16() == 2)
}
