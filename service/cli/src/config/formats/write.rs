//! Writes items as JSON, YAML, `.env` or a ConfigMap, such that an import gives the same keys and values.
//!
//! YAML is not left to a serializer: one would reformat `1.10`, and leave `no` unquoted, which Kubernetes and
//! other readers of YAML 1.1 take for a boolean.

use std::collections::{BTreeMap, HashSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_api::config::ConfigItem;

use crate::config::formats::tree::{JSON, NodeKind, is_unprintable, quote};
use crate::config::formats::{EnvReader, env, json};

/// The depth of an export's maps. Deeper segments stay joined by `/`.
const EXPORT_DEPTH: usize = 16;
/// The size of a ConfigMap's values, as Kubernetes limits it.
const CONFIG_MAP_BYTES_MAX: usize = 1 << 20;
/// The longest map key that YAML parsers accept without `?`, with a margin.
const SIMPLE_KEY_BYTES_MAX: usize = 1_000;

fn bytes(item: &ConfigItem) -> &[u8] {
    item.value.as_deref().unwrap_or_default()
}

fn text(item: &ConfigItem) -> Option<&str> {
    std::str::from_utf8(bytes(item)).ok()
}

/// Returns whether a value is a number, a boolean, null or a list, in the form that an import stores.
pub(super) fn is_literal(item: &ConfigItem) -> bool {
    let Some(text) = text(item).filter(|_| item.content_type == JSON) else { return false };
    let Ok(node) = json::parse_at_depth(text, EXPORT_DEPTH + 1) else { return false };
    let mut written = String::new();
    !matches!(node.kind, NodeKind::Map(_) | NodeKind::Text(_))
        && node.write_json(&mut written).is_ok()
        && written == text
}

/// Items nested by the segments of their keys.
enum Nested<'a> {
    Item(&'a ConfigItem),
    Map(NestedMap<'a>),
}

type NestedMap<'a> = BTreeMap<&'a str, Nested<'a>>;

/// Nests items. A name cannot have both a value and a map, so `a/b` stays one name beside `a`.
fn nest(items: &[ConfigItem]) -> NestedMap<'_> {
    let keys: HashSet<&str> = items.iter().map(|item| item.key.as_str()).collect();
    let mut root = NestedMap::new();
    for item in items {
        let (mut map, mut start) = (&mut root, 0);
        for (end, _) in item.key.match_indices('/').take(EXPORT_DEPTH) {
            // A map under the name `<<` is a merge in YAML.
            if keys.contains(&item.key[..end]) || &item.key[start..end] == "<<" {
                break;
            }
            map = match map.entry(&item.key[start..end]).or_insert_with(|| Nested::Map(NestedMap::new())) {
                Nested::Map(map) => map,
                Nested::Item(_) => unreachable!("the name is not a key"),
            };
            start = end + 1;
        }
        map.insert(&item.key[start..], Nested::Item(item));
    }
    root
}

pub(in crate::config) fn json(items: &[ConfigItem]) -> Result<String, String> {
    let mut out = String::new();
    json_map(&nest(items), "\n", &mut out)?;
    Ok(out + "\n")
}

fn json_map(map: &NestedMap<'_>, newline: &str, out: &mut String) -> Result<(), String> {
    out.push('{');
    let inner = format!("{newline}  ");
    for (index, (name, nested)) in map.iter().enumerate() {
        out.push_str(&format!("{}{inner}{}: ", if index == 0 { "" } else { "," }, quote(name)));
        match nested {
            Nested::Map(map) => json_map(map, &inner, out)?,
            Nested::Item(item) => {
                let text = text(item).ok_or_else(|| format!("the value of {:?} is binary", item.key))?;
                out.push_str(&if is_literal(item) { text.to_owned() } else { quote(text) });
            }
        }
    }
    out.push_str(if map.is_empty() { "" } else { newline });
    out.push('}');
    Ok(())
}

pub(in crate::config) fn yaml(items: &[ConfigItem]) -> String {
    let mut out = if items.is_empty() { "{}\n" } else { "" }.to_owned();
    yaml_map(&nest(items), "", &mut out);
    out
}

fn yaml_map(map: &NestedMap<'_>, indent: &str, out: &mut String) {
    let inner = format!("{indent}  ");
    for (name, nested) in map {
        let key = yaml_scalar(name);
        let is_simple = key.len() <= SIMPLE_KEY_BYTES_MAX;
        out.push_str(&if is_simple {
            format!("{indent}{key}:")
        } else {
            format!("{indent}? {key}\n{indent}:")
        });
        match nested {
            Nested::Map(map) => {
                out.push('\n');
                yaml_map(map, &inner, out);
            }
            Nested::Item(item) => out.push_str(&match text(item) {
                Some(text) if *name != "<<" && !text.contains("\"<<\":") && is_literal(item) => {
                    format!(" {text}\n")
                }
                Some(text) => yaml_value(text, &inner),
                None => format!(" !!binary {}\n", STANDARD.encode(bytes(item))),
            }),
        }
    }
}

/// Quotes a string, unless every version of YAML reads it as that string.
fn yaml_scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    let is_plain = text.starts_with(|c: char| c.is_alphabetic() || c == '/')
        && !text.ends_with(' ')
        && text.chars().all(|c| c.is_alphanumeric() || " ._-/".contains(c))
        && !KEYWORDS.iter().any(|keyword| text.eq_ignore_ascii_case(keyword));
    if is_plain { text.to_owned() } else { quote(text) }
}

/// Formats the string after a map key, as a block if it has several lines.
fn yaml_value(text: &str, indent: &str) -> String {
    let is_block = text.contains('\n')
        && !text.starts_with(char::is_whitespace)
        && !text.ends_with("\n\n")
        && !text.contains(|c: char| (c.is_control() && !matches!(c, '\n' | '\t')) || is_unprintable(c))
        && !text.lines().any(|line| line.ends_with([' ', '\t']));
    if !is_block {
        return format!(" {}\n", yaml_scalar(text));
    }
    let header = if text.ends_with('\n') { " |\n" } else { " |-\n" };
    let lines = text.lines().flat_map(|line| [if line.is_empty() { "" } else { indent }, line, "\n"]);
    std::iter::once(header).chain(lines).collect()
}

/// Fails unless each of the readers gets every variable unchanged. Without readers, it warns instead where that is safe.
pub(in crate::config) fn env(items: &[ConfigItem], readers: &[EnvReader]) -> Result<String, String> {
    let line = |item: &ConfigItem| {
        let text = text(item).filter(|text| !text.contains('\0'));
        let text = text.ok_or_else(|| format!("the value of {:?} is binary", item.key))?;
        if !readers.is_empty() {
            return env::assignment(&item.key, text, readers);
        }
        let (line, warning) = env::best_assignment(&item.key, text)?;
        warning.iter().for_each(|warning| crate::output::warning(warning));
        Ok(line)
    };
    items.iter().map(line).collect()
}

pub(in crate::config) fn config_map(items: &[ConfigItem], name: &str) -> Result<String, String> {
    if CONFIG_MAP_BYTES_MAX < items.iter().map(|item| bytes(item).len()).sum() {
        return Err(format!("a ConfigMap holds at most {CONFIG_MAP_BYTES_MAX} bytes"));
    }
    let (mut data, mut binary) = (String::new(), String::new());
    for item in items {
        let key = &item.key;
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if 253 < key.len() || key.starts_with("..") || !key.chars().all(is_allowed) {
            return Err(format!(
                "{key:?} is not a ConfigMap key, which has up to 253 letters, digits, '-', '_' and '.'"
            ));
        }
        let key = yaml_scalar(key);
        match text(item) {
            Some(text) => data.push_str(&format!("  {key}:{}", yaml_value(text, "    "))),
            None => binary.push_str(&format!("  {key}: \"{}\"\n", STANDARD.encode(bytes(item)))),
        }
    }
    let mut out = format!("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {}\n", yaml_scalar(name));
    for (section, lines) in [("data", data), ("binaryData", binary)] {
        if !lines.is_empty() {
            out.push_str(&format!("{section}:\n{lines}"));
        }
    }
    Ok(out)
}
