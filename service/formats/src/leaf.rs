//! Converts the leaves of a document to items and back. [`holdfast_runtime::document`] describes their media types.

use std::collections::HashSet;

use holdfast_api::config::ConfigItem;
use holdfast_runtime::document::{Syntax, is_ambiguous, parameter, resolve};
use holdfast_types::{ConfigKey, limits};

use crate::limits::Budget;
use crate::tree::{JSON, Member, Node, NodeKind, quote};
use crate::value;
use crate::{Entries, InputError, json, toml};

const TEXT: &str = "text/plain; charset=utf-8";
/// The hex digits of the parameter `plain`.
const MASK_DIGITS_MAX: usize = 128;

/// Adds one item for each scalar, list and empty map of a document.
pub(crate) fn flatten(document: &Node, syntax: Syntax, entries: &mut Entries<'_>) -> Result<(), InputError> {
    let cause =
        "the top level must be a map; to store the file as one value, use `holdfast config put KEY -f FILE`";
    flatten_map(
        document.members().ok_or_else(|| InputError::at(document.line, cause))?,
        ("", ""),
        syntax,
        entries,
    )
}

fn children(node: &Node) -> Option<&[Member]> {
    node.members().filter(|members| !members.is_empty())
}

fn flatten_map(
    members: &[Member],
    (parent, marks): (&str, &str),
    syntax: Syntax,
    entries: &mut Entries<'_>,
) -> Result<(), InputError> {
    if let Some(long) = members.iter().find(|it| parent.len() + it.name.len() > limits::ANY_KEY_BYTES_MAX) {
        return Err(InputError::at(
            long.line,
            format!("a key is longer than {} bytes", limits::KEY_BYTES_MAX),
        ));
    }
    let maps: HashSet<&str> =
        members.iter().filter(|it| children(&it.value).is_some()).map(|it| &*it.name).collect();
    let escapes: HashSet<String> =
        members.iter().filter_map(|it| Some(escaped(&it.name)).filter(|text| **text != *it.name)).collect();
    let pattern = members.iter().find(|it| it.name.contains(['*', '^']) || it.name.starts_with('/'));
    if let Some(Member { line, name, .. }) = pattern.filter(|_| !members.is_sorted_by_key(|it| &it.name)) {
        entries.notices.push(format!(
            "line {line}: the map with {name:?} will be delivered sorted by name; if its order matters, store the file as one value"
        ));
    }
    for Member { line, name, is_plain, value } in members {
        let may_collide =
            escapes.contains(&**name) || name.match_indices('/').any(|(at, _)| maps.contains(&name[..at]));
        let (key, marks) = if may_collide || (!entries.any_key && ConfigKey::new(&**name).is_err()) {
            entries.notices.push(format!("line {line}: {name:?} is written {} in its key", escaped(name)));
            (parent.to_owned() + &escaped(name), format!("{marks}e"))
        } else {
            (
                parent.to_owned() + name,
                format!(
                    "{marks}{}{}",
                    if *is_plain { 'p' } else { '-' },
                    "j".repeat(name.matches('/').count())
                ),
            )
        };
        if let Some(members) = children(value) {
            flatten_map(members, (&(key + "/"), &marks), syntax, entries)?;
            continue;
        }
        let (bytes, mut media) =
            store(&key, value, syntax).map_err(|cause| InputError::at(value.line, cause))?;
        media.extend(
            Some(marks.trim_start_matches('-'))
                .filter(|marks| !marks.is_empty())
                .map(|marks| format!("; names={marks}")),
        );
        entries.add(*line, &key, bytes, Some(&media))?;
    }
    Ok(())
}

/// Returns a name as one segment of a key.
fn escaped(name: &str) -> String {
    let mut segment = String::with_capacity(name.len());
    for c in name.chars() {
        if c.is_control() || matches!(c, '/' | '%') {
            segment.extend(c.to_string().bytes().map(|byte| format!("%{byte:02X}")));
        } else {
            segment.push(c);
        }
    }
    if matches!(name, "" | "." | "..") { segment + "%" } else { segment }
}

/// Returns the value and the media type of a leaf.
fn store(key: &str, node: &Node, syntax: Syntax) -> Result<(Vec<u8>, String), String> {
    let unquoted = if syntax == Syntax::Toml { "; scalar=toml" } else { "; scalar=yaml" };
    Ok(match &node.kind {
        NodeKind::Text(text) => {
            let inferred = Some(value::media_type([key], text.as_bytes()))
                .filter(|media| *media != JSON || literal(text).is_none_or(|(_, written)| written != **text));
            (text.as_bytes().to_vec(), inferred.unwrap_or(TEXT).to_owned())
        }
        NodeKind::Plain(text) | NodeKind::Null(text) if &**text != "null" => {
            (text.as_bytes().to_vec(), format!("{TEXT}{unquoted}"))
        }
        NodeKind::Binary(bytes) => (
            bytes.to_vec(),
            format!(
                "{}{}",
                value::media_type([key], bytes),
                std::str::from_utf8(bytes).map_or("", |_| "; scalar=binary")
            ),
        ),
        NodeKind::Map(_) => (b"{}".to_vec(), format!("{JSON}; scalar=map")),
        NodeKind::Plain(_) | NodeKind::Null(_) | NodeKind::Literal(_) | NodeKind::List(_) => {
            let mut plains = Vec::new();
            let mut has_exponent = false;
            let json = inline(node, Syntax::Json, &mut |text, kind| {
                has_exponent |= kind == Scalar::Literal && syntax == Syntax::Yaml && is_exponential(text);
                let is_certain = |json: &String| {
                    kind == Scalar::Plain && (syntax == Syntax::Toml || json.parse::<bool>().is_ok())
                };
                (kind == Scalar::Literal)
                    .then(|| text.to_owned())
                    .or_else(|| resolve(text).filter(is_certain))
                    .unwrap_or_else(|| {
                        plains.extend(
                            is_ambiguous(text).then_some(matches!(kind, Scalar::Plain | Scalar::Name(true))),
                        );
                        quote(text)
                    })
            })?;
            let mut media = JSON.to_owned();
            if has_exponent || plains.contains(&true) {
                media.push_str(unquoted);
                if plains.contains(&false) {
                    let digits = plains.chunks(4).map(|bits| {
                        format!("{:x}", bits.iter().rfold(0, |digit, bit| digit << 1 | u8::from(*bit)))
                    });
                    media = format!("{media}; plain={}", digits.collect::<String>());
                    if plains.len() > 4 * MASK_DIGITS_MAX {
                        return Err("the list has too many values that readers of YAML disagree on, such as no or 0644; quote them".to_owned());
                    }
                }
            }
            (json.into_bytes(), media)
        }
    })
}

fn is_exponential(literal: &str) -> bool {
    literal.contains(['e', 'E']) && !literal.ends_with('e')
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scalar {
    Text,
    Literal,
    Plain,
    /// The name of a member, and whether it is unquoted.
    Name(bool),
}

/// Writes a node on one line. `scalar` writes each of its scalars, in order.
fn inline(
    node: &Node,
    to: Syntax,
    scalar: &mut impl FnMut(&str, Scalar) -> String,
) -> Result<String, String> {
    Ok(match &node.kind {
        NodeKind::Text(text) => scalar(text, Scalar::Text),
        NodeKind::Literal(text) => scalar(text, Scalar::Literal),
        NodeKind::Plain(text) => scalar(text, Scalar::Plain),
        NodeKind::Null(_) if to == Syntax::Toml => return Err("TOML has no null".to_owned()),
        NodeKind::Null(_) => "null".to_owned(),
        NodeKind::Binary(_) => return Err("a list cannot hold binary data".to_owned()),
        NodeKind::List(items) => format!(
            "[{}]",
            items.iter().map(|item| inline(item, to, scalar)).collect::<Result<Vec<_>, _>>()?.join(",")
        ),
        NodeKind::Map(members) => {
            let members = members.iter().map(|member| {
                let name = scalar(&member.name, Scalar::Name(member.is_plain));
                let value = inline(&member.value, to, scalar)?;
                let is_json = to == Syntax::Json
                    || (name.ends_with('"')
                        && (value.starts_with('"') || !matches!(member.value.kind, NodeKind::Text(_))));
                Ok(format!(
                    "{name}{}{value}",
                    if to == Syntax::Toml {
                        "="
                    } else if is_json {
                        ":"
                    } else {
                        ": "
                    }
                ))
            });
            format!("{{{}}}", members.collect::<Result<Vec<_>, String>>()?.join(","))
        }
    })
}

/// Parses a number, a boolean, null or a list. Returns it with the form that an import stores.
fn literal(text: &str) -> Option<(Node, String)> {
    serde_json::from_str::<serde::de::IgnoredAny>(text).ok()?;
    let node = json::parse(text, Budget::UNLIMITED)
        .ok()
        .filter(|node| !matches!(node.kind, NodeKind::Map(_) | NodeKind::Text(_)))?;
    let written = inline(&node, Syntax::Json, &mut |text, kind| {
        if kind == Scalar::Literal { text.to_owned() } else { quote(text) }
    });
    Some((node, written.ok()?))
}

/// Returns whether an item is a setting that is not a string.
#[must_use]
pub fn is_typed(item: &ConfigItem) -> bool {
    matches!(write(item, Syntax::Json, &mut |_| {}), Ok(Some(_)))
}

/// Returns an item with a new value that a person has typed. It keeps its place in the document, and its type if the value has one.
#[must_use]
pub fn edited(old: &ConfigItem, value: Vec<u8>) -> ConfigItem {
    if !is_typed(old) || old.value.as_ref() == Some(&value) {
        return ConfigItem { value: Some(value), ..old.clone() };
    }
    let with = |value: Vec<u8>, media: &str| ConfigItem {
        value: Some(value),
        content_type: with_names(media, old),
        ..old.clone()
    };
    // White space around such a value would make `false` true for a program that gets it as a file or a variable.
    let text = std::str::from_utf8(&value).map(str::trim).ok();
    let as_json = text.and_then(literal).map(|(_, written)| with(written.into_bytes(), JSON));
    let unquoted = parameter(&old.content_type, "scalar").filter(|syntax| Syntax::of(syntax).is_some());
    let as_plain =
        text.zip(unquoted).map(|(text, syntax)| with(text.into(), &format!("{TEXT}; scalar={syntax}")));
    as_json.or(as_plain.filter(is_typed)).unwrap_or_else(|| with(value, TEXT))
}

/// Returns a media type that keeps the place of an item in its document.
#[must_use]
pub fn with_names(media: &str, old: &ConfigItem) -> String {
    let names = parameter(&old.content_type, "names").map(|marks| format!("; names={marks}"));
    media.to_owned() + &names.unwrap_or_default()
}

/// Returns whether an item stands for an empty map, which is neither a file nor a variable.
pub fn is_empty_map(item: &ConfigItem) -> bool {
    parameter(&item.content_type, "scalar") == Some("map") && item.value.as_deref() == Some(b"{}")
}

/// Writes an item in a syntax, unless it is a string or binary. `lossy` gets each scalar that becomes a string there.
pub(crate) fn write(
    item: &ConfigItem,
    to: Syntax,
    lossy: &mut impl FnMut(&str),
) -> Result<Option<String>, String> {
    let Ok(text) = std::str::from_utf8(item.value.as_deref().unwrap_or_default()) else { return Ok(None) };
    let media = item.content_type.as_str();
    let from = parameter(media, "scalar").and_then(Syntax::of);
    let node = if is_empty_map(item) {
        return Ok(Some("{}".to_owned()));
    } else if media.split("; names=").next() == Some(JSON) || (from.is_some() && media.starts_with(JSON)) {
        // A file is delivered as it was stored.
        let is_file = value::media_type([item.key.as_str()], &[]) == JSON;
        literal(text).filter(|(_, written)| !is_file || written == text).map(|(node, _)| node)
    } else {
        from.map(|_| Node { line: 0, kind: NodeKind::unquoted(text) })
            .filter(|_| text.is_empty() || is_ambiguous(text))
    };
    let Some(node) = node else { return Ok(None) };
    let mut bits = parameter(media, "plain").map(|mask| {
        mask.chars().flat_map(|digit| (0..4).map(move |bit| digit.to_digit(16).unwrap_or(0) >> bit & 1 == 1))
    });
    let written = inline(&node, to, &mut |text, kind| {
        if kind == Scalar::Literal {
            return resolve(text)
                .filter(|_| to == Syntax::Yaml && from != Some(to) && is_exponential(text))
                .unwrap_or_else(|| text.to_owned());
        }
        let is_plain = from.is_some()
            && is_ambiguous(text)
            && bits.as_mut().is_none_or(|bits| bits.next() == Some(true));
        if is_plain && from == Some(to) && to == Syntax::Yaml {
            text.to_owned()
        } else if !is_plain || matches!(kind, Scalar::Name(_)) {
            quote(text)
        } else {
            convert(text, from, to).unwrap_or_else(|| {
                lossy(text);
                quote(text)
            })
        }
    });
    written.map(Some).map_err(|cause| format!("{:?}: {cause}", item.key))
}

/// Spells an unquoted scalar in a syntax that has its type.
fn convert(text: &str, from: Option<Syntax>, to: Syntax) -> Option<String> {
    let is_date = text.as_bytes().get(4) == Some(&b'-');
    let lower = text.to_ascii_lowercase();
    let is_special = (lower.ends_with("inf") || lower.ends_with("nan"))
        && (from == Some(Syntax::Toml)) != text.contains('.');
    match to {
        Syntax::Toml if is_special => Some(lower.replace('.', "")),
        Syntax::Yaml if is_special => {
            Some(if lower.ends_with("nan") { ".nan".to_owned() } else { lower.replace("inf", ".inf") })
        }
        Syntax::Toml
            if (is_date || from == Some(to))
                && toml::parse(&format!("a={text}"), Budget::UNLIMITED).is_ok() =>
        {
            Some(text.to_owned())
        }
        Syntax::Yaml => resolve(text).or_else(|| is_date.then(|| text.to_ascii_uppercase())),
        Syntax::Json | Syntax::Toml => resolve(text),
    }
}
