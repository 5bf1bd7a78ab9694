//! Reads the documents in which other stores list their keys: ConfigMaps, and the dumps of Consul and etcd.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_types::ConfigKey;

use crate::tree::{Member, Node};
use crate::{Entries, InputError, InputFormat};

/// Returns the format of documents that are more than plain maps.
pub(crate) fn recognize(documents: &[Node]) -> Option<InputFormat> {
    let first = documents.first()?;
    if documents.iter().any(|document| is_config_map(document) || listed(document).is_some()) {
        Some(InputFormat::Configmap)
    } else if first.list().and_then(<[Node]>::first).is_some_and(|entry| field(entry, "flags").is_some()) {
        Some(InputFormat::Consul)
    } else {
        let header = first.get("header")?;
        (header.get("cluster_id").is_some() && header.get("revision").is_some()).then_some(InputFormat::Etcd)
    }
}

/// Returns a member that is not null. Consul's HTTP API capitalizes the names that its export does not.
fn field<'a>(node: &'a Node, name: &str) -> Option<&'a Node> {
    let member = node.members()?.iter().find(|member| member.name.eq_ignore_ascii_case(name))?;
    (!member.value.is_null()).then_some(&member.value)
}

fn kind(object: &Node) -> Option<&str> {
    object.get("apiVersion").and(object.get("kind"))?.text()
}

fn is_config_map(object: &Node) -> bool {
    kind(object) == Some("ConfigMap")
}

/// Returns the objects of a Kubernetes list.
fn listed(document: &Node) -> Option<&[Node]> {
    document.get("items").filter(|_| matches!(kind(document), Some("List" | "ConfigMapList")))?.list()
}

pub(crate) fn base64(text: &str, line: usize) -> Result<Vec<u8>, InputError> {
    let text: String = text.split_ascii_whitespace().collect();
    STANDARD.decode(text).map_err(|_| InputError::at(line, "invalid base64"))
}

/// Returns the text of a scalar. Null is the empty string.
fn string(node: &Node) -> Result<&str, InputError> {
    node.text()
        .or_else(|| node.is_null().then_some(""))
        .ok_or_else(|| InputError::at(node.line, "expected a string"))
}

/// Decodes the value of a dump's entry. Both tools omit an empty one.
fn value(entry: &Node) -> Result<Vec<u8>, InputError> {
    field(entry, "value").map_or(Ok(Vec::new()), |value| base64(string(value)?, value.line))
}

fn key(entry: &Node) -> Result<&str, InputError> {
    string(field(entry, "key").ok_or_else(|| InputError::at(entry.line, "the entry has no key"))?)
}

/// Adds the `data` and `binaryData` of every ConfigMap, and skips other objects.
pub(crate) fn config_maps(documents: &[Node], entries: &mut Entries<'_>) -> Result<(), InputError> {
    let mut is_found = false;
    for document in documents {
        for object in listed(document).unwrap_or(std::slice::from_ref(document)) {
            // The API server omits the kind in a typed list.
            if !is_config_map(object) && kind(document) != Some("ConfigMapList") {
                entries
                    .notices
                    .push(format!("line {}: skipped an object that is not a ConfigMap", object.line));
                continue;
            }
            is_found = true;
            for (section, is_binary) in [("data", false), ("binaryData", true)] {
                let Some(data) = field(object, section) else { continue };
                let members = data.members().ok_or_else(|| InputError::at(data.line, "expected a map"))?;
                for Member { line, name, value, .. } in members {
                    let text = string(value)?;
                    let bytes = if is_binary { base64(text, *line)? } else { text.into() };
                    entries.add(*line, name, bytes, None)?;
                }
            }
        }
    }
    if is_found { Ok(()) } else { Err(InputError::Other("it contains no ConfigMap".to_owned())) }
}

/// Adds Consul's keys. A folder is a key that ends with `/`, and is skipped unless it has a value.
pub(crate) fn consul(document: &Node, entries: &mut Entries<'_>) -> Result<(), InputError> {
    let cause = "expected the list that `consul kv export` prints";
    for entry in document.list().ok_or_else(|| InputError::at(document.line, cause))? {
        let key = key(entry)?;
        let value = value(entry)?;
        if field(entry, "flags").is_some_and(|flags| flags.text() != Some("0")) {
            entries.notices.push(format!("line {}: the flags of {key:?} are not imported", entry.line));
        }
        if !(key.ends_with('/') && value.is_empty()) {
            entries.add(entry.line, key.strip_prefix('/').unwrap_or(key), value, None)?;
        }
    }
    Ok(())
}

/// Adds etcd's keys: unchanged if any key is accepted, and otherwise without their leading `/`.
pub(crate) fn etcd(document: &Node, entries: &mut Entries<'_>) -> Result<(), InputError> {
    let invalid = || InputError::at(document.line, "expected the output of `etcdctl get -w json`");
    document.get("header").ok_or_else(invalid)?;
    if let Some(more) = document.get("more").filter(|more| more.text() == Some("true")) {
        return Err(InputError::at(more.line, "the dump is incomplete; run `etcdctl get` without --limit"));
    }
    for entry in field(document, "kvs").map_or(Some(&[][..]), Node::list).ok_or_else(invalid)? {
        let key = ConfigKey::from_bytes(&base64(key(entry)?, entry.line)?)
            .map_err(|error| InputError::at(entry.line, error.to_string()))?;
        if !entries.any_key && std::str::from_utf8(key.as_bytes()).is_err() {
            return Err(InputError::at(entry.line, "a key is not UTF-8; add --any-key to import it"));
        }
        let key = key.as_str();
        if field(entry, "lease").is_some_and(|lease| lease.text() != Some("0")) {
            entries.notices.push(format!("line {}: {key:?} has a lease, and becomes permanent", entry.line));
        }
        let name = key.strip_prefix('/').filter(|_| !entries.any_key).unwrap_or(key);
        entries.add(entry.line, name, value(entry)?, None)?;
    }
    Ok(())
}
