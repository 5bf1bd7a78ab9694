//! Config values as documents, or as parts of one.
//!
//! An import stores each scalar as it was written. Parameters of its media type say the rest:
//!
//! | Parameter | Meaning |
//! |---|---|
//! | `scalar` | `yaml` or `toml`: it was unquoted there. `map`: it is an empty map. `binary`: it is not a string |
//! | `plain` | For a list, in hex: which of its [ambiguous](is_ambiguous) strings were unquoted. The default is all |
//! | `names` | A letter for each of the key's last segments: `j` continues the name before it, `e` is percent-encoded, `p` was unquoted |

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// The keyword of a JSON Schema that says how values are read: `parsed` or `tree`.
pub const VALUES_KEYWORD: &str = "x-holdfast-values";

/// The syntax of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    Json,
    Yaml,
    Toml,
}

impl Syntax {
    /// Returns the syntax that a media type declares.
    #[must_use]
    pub fn of(media_type: &str) -> Option<Self> {
        let essence = media_type.split(';').next()?.trim().to_ascii_lowercase();
        match essence.rsplit(['/', '+']).next()?.trim_start_matches("x-") {
            "json" => Some(Self::Json),
            "yaml" | "yml" => Some(Self::Yaml),
            "toml" => Some(Self::Toml),
            _ => None,
        }
    }
}

/// Returns the text of a value, which is what its syntax and its schema are checked on.
pub fn text_of(value: &[u8]) -> Result<Cow<'_, str>, String> {
    let text = holdfast_text::decode_exactly(value).ok_or("not UTF-8 text; save it as UTF-8")?;
    // Joining files leaves such a mark. Some parsers skip it, and others make it part of a name.
    match text.lines().position(|line| line.starts_with('\u{feff}')) {
        Some(at) => Err(format!("text with a stray byte order mark at line {}; remove that", at + 1)),
        None => Ok(text),
    }
}

/// Checks that a value has the syntax of its media type. The error does not quote the value.
pub fn check_syntax(media_type: &str, value: &[u8]) -> Result<(), String> {
    let Some(syntax) = Syntax::of(media_type) else { return Ok(()) };
    let text = &*text_of(value)?;
    match syntax {
        Syntax::Json if std::str::from_utf8(value).is_err() => {
            Err("invalid JSON: save it as UTF-8".to_owned())
        }
        Syntax::Json => serde_json::from_str::<&serde_json::value::RawValue>(text)
            .map(drop)
            .map_err(|error| format!("invalid JSON: {error}")),
        Syntax::Yaml => granit_parser::Parser::new_from_str(text)
            .try_for_each(|event| event.map(drop))
            .map_err(|error| format!("invalid YAML: {} at line {}", error.info(), error.marker().line())),
        Syntax::Toml => toml::de::DeTable::parse(text).map(drop).map_err(|error| {
            let line = text
                .bytes()
                .take(error.span().unwrap_or_default().start)
                .filter(|byte| *byte == b'\n')
                .count()
                + 1;
            format!("invalid TOML: {} at line {line}", error.message())
        }),
    }
}

/// Returns a parameter of a media type.
#[must_use]
pub fn parameter<'a>(media_type: &'a str, name: &str) -> Option<&'a str> {
    media_type.split(';').skip(1).find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Returns the names that lead to a key in its document, and whether each was unquoted.
#[must_use]
pub fn names(key: &str, media_type: &str) -> Vec<(String, bool)> {
    let marks =
        parameter(media_type, "names").unwrap_or_default().chars().rev().chain(std::iter::repeat('-'));
    let mut names: Vec<(String, bool)> = Vec::new();
    for (segment, mark) in key.rsplit('/').zip(marks).collect::<Vec<_>>().into_iter().rev() {
        match (mark, names.last_mut()) {
            ('j', Some(last)) => *last = (format!("{}/{segment}", last.0), false),
            ('e', _) => names.push((
                percent_decode_str(segment.trim_end_matches('%')).decode_utf8_lossy().into_owned(),
                false,
            )),
            _ => names.push((segment.to_owned(), mark == 'p' && is_ambiguous(segment))),
        }
    }
    names
}

/// Returns whether some version of YAML or TOML may read this text as other than a string, unless it is quoted. Such a text is
/// safe to write without quotes.
#[must_use]
pub fn is_ambiguous(text: &str) -> bool {
    const WORDS: [&str; 14] =
        ["y", "n", "yes", "no", "on", "off", "true", "false", "null", "~", "inf", "nan", ".inf", ".nan"];
    let body = text.strip_prefix(['+', '-']).unwrap_or(text);
    let has_only = |others: &str| body.chars().all(|c| c.is_ascii_digit() || others.contains(c));
    let is_number = (has_only("_.:eE+-") && body.matches('.').count() <= 1)
        || (body.starts_with('0')
            && body[1..].starts_with(['x', 'X', 'o', 'O', 'b', 'B'])
            && has_only("_xXoOabcdefABCDEF"));
    let is_date = body.as_bytes().get(4) == Some(&b'-') && has_only("-:.TtZz+ ") && !body.contains(": ");
    let starts_well = body.strip_prefix('.').unwrap_or(body).starts_with(|c: char| c.is_ascii_digit());
    (starts_well && (is_number || is_date) && !body.ends_with([':', ' ']))
        || WORDS.iter().any(|word| body.eq_ignore_ascii_case(word))
}

/// Returns an unquoted null, boolean or number as JSON. As in YAML 1.1, a leading zero means octal.
#[must_use]
pub fn resolve(text: &str) -> Option<String> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Some("null".to_owned()),
        "true" | "True" | "TRUE" | "false" | "False" | "FALSE" => return Some(text.to_ascii_lowercase()),
        _ if !is_ambiguous(text) => return None,
        _ => {}
    }
    let sign = if text.starts_with('-') { "-" } else { "" };
    let body = text.trim_start_matches(['+', '-']).replace('_', "");
    let is_integer = body.bytes().all(|byte| byte.is_ascii_digit());
    let radix =
        [("0x", 16), ("0o", 8), ("0b", 2)].into_iter().chain((is_integer && body != "0").then_some(("0", 8)));
    if let Some((digits, radix)) =
        radix.into_iter().find_map(|(start, radix)| Some((body.strip_prefix(start)?, radix)))
    {
        return Some(format!("{sign}{}", u128::from_str_radix(digits, radix).ok()?));
    } else if is_integer {
        return Some(format!("{sign}{body}"));
    }
    body.parse::<f64>().ok().filter(|_| body.contains(|c: char| c.is_ascii_digit()))?;
    // YAML 1.1 needs the point, and the sign of an exponent.
    let (mantissa, exponent) = body.split_once(['e', 'E']).unwrap_or((&body, ""));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let mark = if exponent.is_empty() {
        ""
    } else if exponent.starts_with(['+', '-']) {
        "e"
    } else {
        "e+"
    };
    Some(format!("{sign}{:0>1}.{fraction:0>1}{mark}{exponent}", whole.trim_start_matches('0')))
}
