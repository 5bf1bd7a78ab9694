//! Lays a document out for a person: each item of a list has its own lines, so that a diff shows the one that has changed.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::tree::{Member, Node, NodeKind, quote};
use crate::write::{yaml_scalar, yaml_value};

/// Writes the top-level map of a YAML document.
pub(crate) fn yaml(document: &Node) -> String {
    yaml_members(document.members().unwrap_or_default(), "")
}

fn yaml_members(members: &[Member], indent: &str) -> String {
    let write = |Member { name, is_plain, value, .. }: &Member| {
        let name = if *is_plain { (**name).to_owned() } else { yaml_text(name) };
        format!("{indent}{name}:{}", yaml_node(value, &format!("{indent}  ")))
    };
    members.iter().map(write).collect()
}

/// Writes what follows a name or a dash.
fn yaml_node(node: &Node, indent: &str) -> String {
    match &node.kind {
        NodeKind::Text(text) if text.contains('\n') => yaml_value(text, indent),
        NodeKind::Text(text) => format!(" {}\n", yaml_text(text)),
        NodeKind::Null(text) if text.is_empty() => "\n".to_owned(),
        NodeKind::Literal(text) | NodeKind::Plain(text) | NodeKind::Null(text) => format!(" {text}\n"),
        NodeKind::Binary(bytes) => format!(" !!binary {}\n", STANDARD.encode(bytes)),
        NodeKind::Map(members) if members.is_empty() => " {}\n".to_owned(),
        NodeKind::List(items) if items.is_empty() => " []\n".to_owned(),
        NodeKind::Map(members) => format!("\n{}", yaml_members(members, indent)),
        NodeKind::List(items) => {
            let inner = format!("{indent}  ");
            let write = |item: &Node| {
                let text = yaml_node(item, &inner);
                // The first member of a map stands beside the dash.
                let beside = text.strip_prefix('\n').and_then(|rest| rest.strip_prefix(&inner));
                beside.map_or_else(|| format!("{indent}-{text}"), |rest| format!("{indent}- {rest}"))
            };
            std::iter::once("\n".to_owned()).chain(items.iter().map(write)).collect()
        }
    }
}

/// Also leaves the quotes off the usual strings of config files, such as URLs, durations and placeholders.
fn yaml_text(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphanumeric() || "/$".contains(c))
        && text.chars().all(|c| c.is_ascii_alphanumeric() || " ._-/:${}?=&@*+,()%".contains(c))
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && matches!(NodeKind::unquoted(text), NodeKind::Text(_));
    if is_plain { text.to_owned() } else { yaml_scalar(text) }
}

/// Writes a node of a JSON document. `newline` ends with its indentation.
pub(crate) fn json(node: &Node, newline: &str) -> String {
    let inner = format!("{newline}  ");
    let enclose = |[open, close]: [char; 2], parts: Vec<String>| {
        if parts.is_empty() {
            return format!("{open}{close}");
        }
        format!("{open}{inner}{}{newline}{close}", parts.join(&format!(",{inner}")))
    };
    match &node.kind {
        NodeKind::Map(members) => {
            let write = |member: &Member| format!("{}: {}", quote(&member.name), json(&member.value, &inner));
            enclose(['{', '}'], members.iter().map(write).collect())
        }
        NodeKind::List(items) => enclose(['[', ']'], items.iter().map(|item| json(item, &inner)).collect()),
        NodeKind::Text(text) => quote(text),
        NodeKind::Literal(text) | NodeKind::Plain(text) => (**text).to_owned(),
        NodeKind::Null(_) | NodeKind::Binary(_) => "null".to_owned(),
    }
}
