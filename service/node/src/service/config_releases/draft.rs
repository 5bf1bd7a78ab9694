//! The keys that are not released yet: their difference from a release, and their merged view.

use std::collections::BTreeMap;

use holdfast_api::client::ConfigSnapshot;
use holdfast_core::NamespaceName;
use holdfast_core::access::Resource;
use holdfast_core::domain::{ConfigItem, KeyDiff, Rejection};

use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::secrets::visit_diffs;
use crate::service::{Caller, Result, Revised, Service};

/// One side of a comparison.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum ConfigState {
    /// The present keys of these prefixes.
    Keys(Vec<String>),
    /// The release with this name.
    Release(String),
}

impl StateAt<'_> {
    fn items_of(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
        side: &ConfigState,
    ) -> Result<Vec<ConfigItem>> {
        let check =
            |layers: &[String]| layers.iter().try_for_each(|layer| self.check_reads(namespace, layer));
        match side {
            ConfigState::Keys(layers) => {
                check(layers)?;
                Ok(self.view.layer_items(namespace, layers)??)
            }
            ConfigState::Release(name) => {
                let releases = self.view.releases(namespace, prefix)?;
                let release = releases.named(Some(name)).map_err(Rejection::Release)?;
                check(&release.prefixes)?;
                Ok(self.view.release_items(release)?)
            }
        }
    }
}

impl Service {
    /// Returns the keys whose value or media type differs between two states of a prefix. The read is linearizable.
    /// A viewer gets stand-ins for secret values.
    pub async fn compare_config(
        &self,
        caller: &Caller,
        namespace: &NamespaceName,
        prefix: &str,
        from: ConfigState,
        to: ConfigState,
    ) -> Result<Revised<Vec<KeyDiff>>> {
        self.catch_up(caller).await?;
        let audited = self.begin(caller, AccessRequest::Prefix(namespace, Resource::Keys, prefix));
        let requester = caller.requester().clone();
        let namespace = namespace.clone();
        let prefix = prefix.to_owned();
        let compared = self.scan_state(caller, move |state| {
            state.read_as(&requester, &AccessRequest::Prefix(&namespace, Resource::Keys, &prefix), |state| {
                state.check_namespace(&namespace)?;
                let mut diffs = differences(
                    state.items_of(&namespace, &prefix, &from)?,
                    state.items_of(&namespace, &prefix, &to)?,
                );
                if requester.is_enforced
                    && let Some(guard) = state.service.secret_guard(state.view, &requester, &namespace)?
                {
                    visit_diffs(&mut diffs, &mut |key, revision, value| guard.mask(key, revision, value));
                }
                Ok(diffs)
            })
        });
        audited.finish(compared.await)
    }
}

fn differences(from: Vec<ConfigItem>, to: Vec<ConfigItem>) -> Vec<KeyDiff> {
    let mut from: BTreeMap<_, _> = from.into_iter().map(|item| (item.key.clone(), item)).collect();
    let mut changes = Vec::new();
    for new in to {
        let old = from.remove(&new.key);
        if old.as_ref().is_none_or(|old| old.value != new.value || old.content_type != new.content_type) {
            changes.push(KeyDiff { key: new.key.clone(), from: old, to: Some(new) });
        }
    }
    changes.extend(from.into_iter().map(|(key, old)| KeyDiff { key, from: Some(old), to: None }));
    changes.sort_by(|a, b| a.key.cmp(&b.key));
    changes
}

/// Merges layers as a consumer does.
pub fn merge_layers(layers: &[String], items: impl IntoIterator<Item = ConfigItem>) -> ConfigSnapshot {
    let items = items.into_iter().map(|item| holdfast_api::config::ConfigItem {
        key: item.key.into(),
        value: Some(item.value.into()),
        content_type: item.content_type,
        create_revision: item.create_revision.as_u64(),
        mod_revision: item.mod_revision.as_u64(),
        version: item.version,
        session: item.session.map(String::from),
        managed_by: None,
    });
    ConfigSnapshot::merge(layers, 0, items)
}
