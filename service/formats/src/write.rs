//! Writes items as JSON, YAML, TOML, INI, properties, `.env` or a ConfigMap, such that an import gives the same keys and values.
//!
//! YAML is not left to a serializer: one would reformat `1.10`, and leave `no` unquoted, which Kubernetes and
//! other readers of YAML 1.1 take for a boolean.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::ValueEnum as _;
use holdfast_api::config::ConfigItem;
use holdfast_runtime::document::{self, Syntax};

use crate::tree::{Node, NodeKind, is_unprintable, quote};
use crate::{EnvReader, env, leaf};

/// The depth of an export's maps. Deeper segments stay joined by `/`.
const EXPORT_DEPTH: usize = 60;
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

/// Writes a value that is not a string.
fn typed(item: &ConfigItem, to: Syntax) -> Result<Option<String>, String> {
    leaf::write(item, to, &mut |_| {})
}

/// Returns a warning for each value that loses its type in a syntax.
#[must_use]
pub fn lost_types(items: &[ConfigItem], to: Syntax) -> Vec<String> {
    let is_lossy = |item: &&ConfigItem| {
        let mut is_lossy = false;
        drop(leaf::write(item, to, &mut |_| is_lossy = true));
        is_lossy
    };
    let describe = |item: &ConfigItem| {
        format!(
            "{:?} has an unquoted value such as no, inf or a date, which becomes a string in this format",
            item.key
        )
    };
    items.iter().filter(is_lossy).map(describe).collect()
}

fn string(item: &ConfigItem) -> Result<&str, String> {
    text(item).ok_or_else(|| format!("the value of {:?} is binary", item.key))
}

fn inline(item: &ConfigItem, to: Syntax) -> Result<String, String> {
    typed(item, to)?.map_or_else(|| string(item).map(quote), Ok)
}

/// Items nested by their names.
enum Nested<'a> {
    Item(&'a ConfigItem),
    Map(NestedMap<'a>),
}

/// Each name has whether it is unquoted.
type NestedMap<'a> = BTreeMap<String, (bool, Nested<'a>)>;

/// Nests items. A name cannot have both a value and a map, so `a/b` stays one name beside `a`.
fn nest(items: &[ConfigItem]) -> Result<NestedMap<'_>, String> {
    let mut paths: Vec<_> =
        items.iter().map(|item| (document::names(&item.key, &item.content_type), item)).collect();
    paths.sort_by_key(|(names, _)| names.len());
    let mut root = NestedMap::new();
    for (names, item) in paths {
        let mut map = &mut root;
        let mut rest = &names[..];
        while let [(name, is_plain), below @ ..] = rest
            && (!below.is_empty() || leaf::is_empty_map(item))
            && names.len() - rest.len() < EXPORT_DEPTH
            && !matches!(map.get(name), Some((_, Nested::Item(_))))
        {
            let (_, Nested::Map(inner)) =
                map.entry(name.clone()).or_insert((*is_plain, Nested::Map(NestedMap::new())))
            else {
                unreachable!("the name is not an item")
            };
            map = inner;
            rest = below;
        }
        let name = rest.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join("/");
        if !rest.is_empty() && map.insert(name, (matches!(rest, [(_, true)]), Nested::Item(item))).is_some() {
            return Err(format!("{:?} has the same name as another key", item.key));
        }
    }
    Ok(root)
}

pub fn json(items: &[ConfigItem]) -> Result<String, String> {
    let mut out = String::new();
    json_map(&nest(items)?, "\n", &mut out)?;
    Ok(out + "\n")
}

fn json_map(map: &NestedMap<'_>, newline: &str, out: &mut String) -> Result<(), String> {
    out.push('{');
    let inner = format!("{newline}  ");
    for (index, (name, (_, nested))) in map.iter().enumerate() {
        out.push_str(&format!("{}{inner}{}: ", if index == 0 { "" } else { "," }, quote(name)));
        match nested {
            Nested::Map(map) => json_map(map, &inner, out)?,
            Nested::Item(item) => out.push_str(&inline(item, Syntax::Json)?),
        }
    }
    out.push_str(if map.is_empty() { "" } else { newline });
    out.push('}');
    Ok(())
}

pub fn toml(items: &[ConfigItem]) -> Result<String, String> {
    Ok(toml_table(&nest(items)?, "")?.trim_start().to_owned())
}

fn toml_table(map: &NestedMap<'_>, path: &str) -> Result<String, String> {
    let mut values = String::new();
    let mut tables = String::new();
    for (name, (_, nested)) in map {
        let is_bare = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
        let name = if is_bare { name.clone() } else { quote(name) };
        match nested {
            Nested::Map(map) => {
                tables.push_str(&format!("\n[{path}{name}]\n{}", toml_table(map, &format!("{path}{name}."))?))
            }
            Nested::Item(item) => values.push_str(&format!("{name} = {}\n", inline(item, Syntax::Toml)?)),
        }
    }
    Ok(values + &tables)
}

/// Writes Java properties in ASCII. As in Spring, names are joined by `.`, and the items of a list have `[0]` and so on.
pub fn properties(items: &[ConfigItem]) -> Result<String, String> {
    let mut pairs = BTreeMap::new();
    for item in items.iter().filter(|item| !leaf::is_empty_map(item)) {
        let name = property(&item.key, item);
        let parsed = leaf::write(item, Syntax::Json, &mut |_| {})?
            .and_then(|text| super::json::parse(&text, crate::Budget::UNLIMITED).ok());
        add_properties(
            name,
            &parsed.unwrap_or(Node { line: 0, kind: NodeKind::Text(string(item)?.into()) }),
            &mut pairs,
        )?;
    }
    let escape = |text: &str, special: &str| -> String {
        let escape = |(at, unit): (usize, u16)| match u8::try_from(unit).map(char::from) {
            Ok(c) if special.contains(c) || (at, c) == (0, ' ') => format!("\\{c}"),
            Ok(c @ ' '..='~') => c.to_string(),
            Ok('\n') => r"\n".to_owned(),
            _ => format!("\\u{unit:04x}"),
        };
        text.encode_utf16().enumerate().map(escape).collect()
    };
    Ok(pairs
        .iter()
        .map(|(name, value)| format!("{}={}\n", escape(name, "\\ =:#!"), escape(value, "\\")))
        .collect())
}

/// Returns the property of an item whose key has this name below its prefix.
pub(crate) fn property(name: &str, item: &ConfigItem) -> String {
    let names = document::names(name, &item.content_type);
    names.iter().fold(String::new(), |path, (name, _)| property_name(&path, name))
}

fn property_name(path: &str, name: &str) -> String {
    format!("{path}{}{name}", if path.is_empty() || name.starts_with('[') { "" } else { "." })
}

fn add_properties(name: String, node: &Node, pairs: &mut BTreeMap<String, String>) -> Result<(), String> {
    if let Some(members) = node.members() {
        members
            .iter()
            .try_for_each(|member| add_properties(property_name(&name, &member.name), &member.value, pairs))
    } else if let Some(items @ [_, ..]) = node.list() {
        items
            .iter()
            .enumerate()
            .try_for_each(|(at, item)| add_properties(format!("{name}[{at}]"), item, pairs))
    } else {
        let old = pairs.insert(name.clone(), node.text().unwrap_or_default().to_owned());
        old.map_or(Ok(()), |_| Err(format!("two keys would be the property {name:?}")))
    }
}

/// Writes INI, in which the folder of a key is its section.
pub fn ini(items: &[ConfigItem]) -> Result<String, String> {
    let mut sections: BTreeMap<&str, String> = BTreeMap::new();
    for item in items.iter().filter(|item| !leaf::is_empty_map(item)) {
        let (section, name) = item.key.rsplit_once('/').unwrap_or(("", &item.key));
        let value = string(item)?;
        let line = format!("{name} = {}\n", value.replace('\n', "\n    "));
        let header = if section.is_empty() { String::new() } else { format!("[{section}]\n") };
        let read = super::ini::parse(&(header + &line), crate::limits::Budget::UNLIMITED, &mut Vec::new());
        let is_same = read
            .is_ok_and(|pairs| matches!(&pairs[..], [only] if only.name == item.key && only.value == value));
        if !is_same || value.contains(['\r', '\0', '\u{feff}']) {
            return Err(format!("INI cannot hold the name or the value of {:?}", item.key));
        }
        sections.entry(section).or_default().push_str(&line);
    }
    let write = |(section, lines): (&str, String)| {
        if section.is_empty() { lines } else { format!("[{section}]\n{lines}") }
    };
    Ok(Vec::from_iter(sections.into_iter().map(write)).join("\n"))
}

pub fn yaml(items: &[ConfigItem]) -> Result<String, String> {
    let mut out = if items.is_empty() { "{}\n" } else { "" }.to_owned();
    yaml_map(&nest(items)?, "", &mut out).map(|()| out)
}

fn yaml_map(map: &NestedMap<'_>, indent: &str, out: &mut String) -> Result<(), String> {
    let inner = format!("{indent}  ");
    for (name, (is_plain, nested)) in map {
        let key = if *is_plain { name.clone() } else { yaml_scalar(name) };
        let is_simple = key.len() <= SIMPLE_KEY_BYTES_MAX;
        out.push_str(&if is_simple {
            format!("{indent}{key}:")
        } else {
            format!("{indent}? {key}\n{indent}:")
        });
        match nested {
            Nested::Map(map) => {
                out.push_str(if map.is_empty() { " {}\n" } else { "\n" });
                yaml_map(map, &inner, out)?;
            }
            Nested::Item(item) => out.push_str(&match (typed(item, Syntax::Yaml)?, text(item)) {
                (Some(typed), _) => format!(" {typed}\n"),
                (None, Some(text)) if document::parameter(&item.content_type, "scalar") != Some("binary") => {
                    yaml_value(text, &inner)
                }
                (None, _) => format!(" !!binary {}\n", STANDARD.encode(bytes(item))),
            }),
        }
    }
    Ok(())
}

/// Quotes a string, unless every version of YAML reads it as that string.
pub(crate) fn yaml_scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    let is_plain = text.starts_with(|c: char| c.is_alphabetic() || c == '/')
        && !text.ends_with(' ')
        && text.chars().all(|c| c.is_alphanumeric() || " ._-/".contains(c))
        && !KEYWORDS.iter().any(|keyword| text.eq_ignore_ascii_case(keyword));
    if is_plain { text.to_owned() } else { quote(text) }
}

/// Formats the string after a map key, as a block if it has several lines.
pub(crate) fn yaml_value(text: &str, indent: &str) -> String {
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

/// Fails unless each of the readers gets every variable unchanged. Without any, that applies to all known readers.
pub fn env(items: &[ConfigItem], readers: &[EnvReader]) -> Result<String, String> {
    let readers = if readers.is_empty() { EnvReader::value_variants() } else { readers };
    env_lines(items, |name, value| env::assignment(name, value, readers))
}

/// Writes a `.env` document that is edited and imported again, and that no other program reads.
pub(crate) fn env_document(items: &[ConfigItem]) -> Result<String, String> {
    env_lines(items, env::own_assignment)
}

fn env_lines(
    items: &[ConfigItem],
    assign: impl Fn(&str, &str) -> Result<String, String>,
) -> Result<String, String> {
    let line = |item: &ConfigItem| {
        let text = text(item).filter(|text| !text.contains('\0'));
        assign(&item.key, text.ok_or_else(|| format!("the value of {:?} is binary", item.key))?)
    };
    items.iter().filter(|item| !leaf::is_empty_map(item)).map(line).collect()
}

pub fn config_map(items: &[ConfigItem], name: &str) -> Result<String, String> {
    if items.iter().map(|item| bytes(item).len()).sum::<usize>() > CONFIG_MAP_BYTES_MAX {
        return Err(format!("a ConfigMap holds at most {CONFIG_MAP_BYTES_MAX} bytes"));
    }
    let mut data = String::new();
    let mut binary = String::new();
    for item in items.iter().filter(|item| !leaf::is_empty_map(item)) {
        let key = &item.key;
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if key.len() > 253 || key.starts_with("..") || !key.chars().all(is_allowed) {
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
