//! A live config whose value is the tree of its keys.

use holdfast_api::client::{Client, ConfigError, ConfigSnapshot, LiveConfig};
use serde_json::{Value, json};

use crate::DriverCommand;

pub(super) async fn start(client: &Client, command: DriverCommand) -> Result<LiveConfig<Value>, ConfigError> {
    let DriverCommand { prefixes, release, cache, reject, health_file, .. } = command;
    let mut source = match release {
        Some(prefix) => client.config(client.default_namespace(), [prefix]).released(true),
        None => client.config(client.default_namespace(), prefixes),
    };
    if let Some(path) = cache {
        source = source.cache(path);
    }
    if let Some(path) = health_file {
        source = source.health(move || std::future::ready(std::fs::metadata(&path).map(drop)));
    }
    let load = move |snapshot: &ConfigSnapshot| {
        let tree = tree(snapshot);
        match reject.as_ref().filter(|text| tree.to_string().contains(*text)) {
            Some(text) => Err(format!("the config contains {text}")),
            None => Ok(tree),
        }
    };
    source.live(load).await
}

/// A snapshot has the keys and their bytes, and leaves the rest to the program.
fn tree(snapshot: &ConfigSnapshot) -> Value {
    let mut tree = json!({});
    for (name, item) in &snapshot.items {
        let text = snapshot.text(name).unwrap_or_default();
        let is_typed = item.content_type.starts_with("application/") || text == "{}";
        let typed = serde_json::from_str(text).ok().filter(|_| is_typed);
        let leaf = name.split('/').fold(&mut tree, |parent, segment| {
            if !parent.is_object() {
                *parent = json!({});
            }
            &mut parent[segment]
        });
        *leaf = typed.unwrap_or_else(|| json!(text));
    }
    tree
}
