//! Checks that a release has the keys that its tree schemas require. A write shows only one leaf, so it cannot.

use holdfast_api::client::ConfigSnapshot;
use holdfast_core::domain::{ReleaseAction, ReleaseCommand, ReplayKey};
use holdfast_runtime::document::{VALUES_KEYWORD, names};
use serde_json::{Map, Value};

use super::worker::Document;
use crate::service::{Result, Service, ServiceError, merge_layers};

/// Deeper names of a key are left out, because the worker's parser has a limit.
const TREE_DEPTH: usize = 60;

impl Service {
    /// Checks the merged layers of a new release against each tree schema that is bound within one of them.
    pub(in crate::service) async fn check_trees(
        &self,
        command: &ReleaseCommand,
        replay: Option<ReplayKey>,
    ) -> Result<()> {
        let ReleaseCommand { namespace, prefix, action: ReleaseAction::Create(release) } = command else {
            return Ok(());
        };
        // Apply returns the first result to a retry.
        if self.raft.read(|view| replay.map_or(Ok(false), |replay| view.has_replay(&replay)))? {
            return Ok(());
        }
        let layers: Vec<_> = release.base.iter().chain([prefix]).cloned().collect();
        let schemas = self.raft.read(|view| view.schema_revisions(namespace))?;
        // The prefix of each schema, and the folder of the merged keys that it describes.
        let folder_of = |prefix: String| {
            let folder = if prefix.is_empty() || prefix.ends_with('/') {
                prefix.clone()
            } else {
                format!("{prefix}/")
            };
            let within =
                layers.iter().filter_map(|layer| folder.strip_prefix(layer)).min_by_key(|rest| rest.len())?;
            Some((prefix, within.to_owned()))
        };
        let bound: Vec<_> = schemas.into_keys().filter_map(folder_of).collect();
        if bound.is_empty() {
            return Ok(());
        }
        // A rejection has no log entry, so it needs the checks of a linearizable read.
        self.raft.confirm_leadership().await?;
        let raft = self.raft.clone();
        let name = namespace.clone();
        let checked = self.validators.run(namespace, move |workers| {
            let merged = merge_layers(&layers, raft.read(|view| view.layer_items(&name, &layers))??);
            for (prefix, folder) in bound {
                let Some(schema) = raft.read(|view| view.schema(&name, &prefix))? else { continue };
                let is_tree = serde_json::from_slice::<Value>(&schema.document)
                    .is_ok_and(|root| root[VALUES_KEYWORD] == "tree");
                if is_tree
                    && let Some(violation) = workers
                        .check_tree(Document { prefix, json: schema.document }, &tree(&merged, &folder))?
                {
                    return Err(ServiceError::SchemaViolation(Box::new(violation)));
                }
            }
            Ok(())
        });
        checked.await
    }
}

/// Returns the document of which the keys in a folder are the leaves.
fn tree(merged: &ConfigSnapshot, folder: &str) -> Value {
    let mut root = Value::Object(Map::new());
    for (name, item) in &merged.items {
        let Some(name) = name.strip_prefix(folder) else { continue };
        let mut place = &mut root;
        for (name, _) in names(name, &item.content_type).into_iter().take(TREE_DEPTH) {
            if !place.is_object() {
                *place = Value::Null;
            }
            place = &mut place[name];
        }
        let value = item.value.as_deref().unwrap_or_default();
        *place = serde_json::from_slice(value).unwrap_or_else(|_| String::from_utf8_lossy(value).into());
    }
    root
}
