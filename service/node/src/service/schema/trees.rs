//! Checks that a release or an edited document has the keys that its tree schemas require. A write shows only one leaf, so it cannot.

use std::collections::BTreeMap;

use holdfast_api::config::ConfigItem;
use holdfast_core::NamespaceName;
use holdfast_core::access::Resource;
use holdfast_core::domain::{ReleaseAction, ReleaseCommand, ReplayKey};
use holdfast_runtime::document::{VALUES_KEYWORD, names};
use holdfast_schema::Document;
use serde_json::{Map, Value};

use crate::service::request::AccessRequest;
use crate::service::{Caller, Result, Service, ServiceError, merge_layers};

/// Deeper names of a key are left out, because the worker's parser has a limit.
const TREE_DEPTH: usize = 60;

/// Keys by their names below a prefix.
type Items = BTreeMap<String, ConfigItem>;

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
        let bound = self.tree_folders(namespace, &layers)?;
        if bound.is_empty() {
            return Ok(());
        }
        // A rejection has no log entry, so it needs the checks of a linearizable read.
        self.raft.confirm_leadership().await?;
        let raft = self.raft.clone();
        let name = namespace.clone();
        let merge =
            move || Ok(merge_layers(&layers, raft.read(|view| view.layer_items(&name, &layers))??).items);
        self.check_folders(namespace, bound, merge).await
    }

    /// Checks the keys that a prefix would have, without that prefix, against each tree schema that is bound within it.
    pub async fn check_document(
        &self,
        caller: &Caller,
        namespace: &NamespaceName,
        prefix: &str,
        items: Items,
    ) -> Result<()> {
        self.require(caller, AccessRequest::Prefix(namespace, Resource::Keys, prefix)).await?;
        let bound = self.tree_folders(namespace, &[prefix.to_owned()])?;
        if bound.is_empty() { Ok(()) } else { self.check_folders(namespace, bound, || Ok(items)).await }
    }

    /// Returns the prefix of each schema within some layers, and the folder of the merged keys that it describes.
    fn tree_folders(&self, namespace: &NamespaceName, layers: &[String]) -> Result<Vec<(String, String)>> {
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
        Ok(self
            .raft
            .read(|view| view.schema_revisions(namespace))?
            .into_keys()
            .filter_map(folder_of)
            .collect())
    }

    async fn check_folders(
        &self,
        namespace: &NamespaceName,
        bound: Vec<(String, String)>,
        items: impl FnOnce() -> Result<Items> + Send + 'static,
    ) -> Result<()> {
        let raft = self.raft.clone();
        let name = namespace.clone();
        let checked = self.validators.run(namespace, move |workers| {
            let merged = items()?;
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
fn tree(merged: &Items, folder: &str) -> Value {
    let mut root = Value::Object(Map::new());
    for (name, item) in merged {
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
