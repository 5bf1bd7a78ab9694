//! The difference between a release and another one, or the keys.

use std::collections::BTreeSet;

use holdfast_api::client::ConfigSnapshot;
use holdfast_api::releases::{Release, ReleaseStatus};
use holdfast_core::domain::KeyDiff;
use holdfast_formats::document::DocumentDiff;
use holdfast_node::service::{ConfigState, Revised, merge_layers};

use super::unreleased::SEPARATOR;
use crate::config::secret::{Masked, reveal_href};
use crate::config::value::{Diff, EDITED_BYTES_MAX, contents};
use crate::config::{href, visible};
use crate::context::Context;
use crate::error::Result;
use crate::format::Link;

/// Keys on one page of a diff.
const DIFF_KEYS: usize = 20;

pub(super) struct ChangeRow {
    pub(super) key: String,
    pub(super) link: Link,
    /// `None` if the diff of the document shows the change.
    pub(super) diff: Option<Diff>,
    pub(super) is_ephemeral: bool,
    pub(super) is_owned: bool,
}

/// Without a release to start from, all keys are new.
fn start(release: Option<&str>) -> ConfigState {
    release.map_or(ConfigState::Keys(Vec::new()), |name| ConfigState::Release(name.to_owned()))
}

pub(super) async fn read(
    context: &Context,
    prefix: &str,
    from: Option<&str>,
    to: ConfigState,
) -> Result<Revised<Vec<KeyDiff>>> {
    let from = start(from);
    Ok(Box::pin(context.service.compare_config(&context.caller, &context.namespace()?, prefix, from, to))
        .await?)
}

/// Describes a change of the layers, which can change what consumers get although no key differs.
pub(super) fn of_layers(status: &ReleaseStatus, from: Option<&str>, to: &[String]) -> Option<String> {
    let from = &status.releases.iter().find(|release| Some(release.name.as_str()) == from)?.prefixes;
    (from != to).then(|| format!("from {} to {}", from.join(SEPARATOR), to.join(SEPARATOR)))
}

/// Returns whether a session or a manager decides about a key.
pub(crate) fn is_owned(change: &KeyDiff) -> bool {
    change.from.iter().chain(&change.to).any(|item| item.session.is_some() || !item.managed_by.is_empty())
}

/// The changes from the release that the consumers have.
pub(super) struct Changes {
    /// All of them as consumers get them, unless that is too large.
    pub(super) document: Option<Diff>,
    /// One page of the keys.
    pub(super) rows: Vec<ChangeRow>,
    pub(super) pager: Vec<Link>,
}

/// Returns the merged layers of a release, or of the keys.
async fn merged(context: &Context, status: &ReleaseStatus, state: ConfigState) -> Result<ConfigSnapshot> {
    let layers = if let ConfigState::Keys(layers) = &state {
        layers.clone()
    } else {
        let is_named =
            |release: &&Release| matches!(&state, ConfigState::Release(name) if *name == release.name);
        status.releases.iter().find(is_named).map(|release| release.prefixes.clone()).unwrap_or_default()
    };
    let all = read(context, &status.prefix, None, state).await?.value;
    Ok(merge_layers(&layers, all.into_iter().filter_map(|change| change.to)))
}

/// Describes the changes between two states.
pub(super) async fn describe(
    context: &Context,
    page: &str,
    status: &ReleaseStatus,
    (from, to): (Option<&str>, ConfigState),
    mut changes: Vec<KeyDiff>,
) -> Result<Changes> {
    let masked = Masked::read(context).await?;
    let sides = [merged(context, status, start(from)).await?, merged(context, status, to).await?];
    let bytes = |side: &ConfigSnapshot| -> usize {
        side.items.values().map(|item| item.key.len() + item.value.as_ref().map_or(0, Vec::len)).sum()
    };
    let mut document = None;
    let mut shown = BTreeSet::new();
    if sides.iter().all(|side| bytes(side) <= EDITED_BYTES_MAX / 2) {
        let DocumentDiff { texts: [old, new], shown: names } =
            DocumentDiff::new(&sides[0], &sides[1], None, |key| masked.covers(key));
        let keys_of =
            |name: &String| sides.each_ref().map(|side| side.items.get(name).map(|item| item.key.clone()));
        shown.extend(names.iter().flat_map(keys_of).flatten());
        if old != new {
            document = Some(Diff::of_texts(context, &old, &new).await?);
        }
    }
    // A value that replaces a secret one is secret too.
    let overrides_secret = |side: &ConfigSnapshot, key: &str| {
        side.items
            .iter()
            .any(|(name, item)| item.key == key && side.origins(name).any(|key| masked.covers(key)))
    };

    let pager = super::paginate(context, page, &mut changes, DIFF_KEYS);
    let mut rows = Vec::new();
    for change in changes {
        let KeyDiff { key, from, to } = &change;
        let old = contents(from.as_ref());
        let new = contents(to.as_ref());
        let diff = if sides.iter().any(|side| overrides_secret(side, key.as_str())) {
            Some(Diff::unless_masked(context, old, new, reveal_href(context, key)).await?)
        } else if shown.contains(key.as_str()) {
            None
        } else {
            Some(masked.diff(context, key, old, new).await?)
        };
        rows.push(ChangeRow {
            key: key.as_str().to_owned(),
            link: Link::new(&visible(key.as_str()), href(context, key.as_str(), false), false),
            diff,
            is_ephemeral: to.as_ref().is_some_and(|item| item.session.is_some()),
            is_owned: is_owned(&change),
        });
    }
    Ok(Changes { document, rows, pager })
}
