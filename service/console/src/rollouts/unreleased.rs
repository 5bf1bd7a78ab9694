//! The edits that no consumer of releases has seen: their marks and diffs, and the forms that release or discard them.

use std::collections::BTreeSet;

use askama::Template;
use axum::Extension;
use axum::response::Redirect;
use holdfast_api::releases::ReleaseStatus;
use holdfast_core::access::Verb;
use holdfast_core::domain::{BatchValue, KeyDiff, NewRelease, ReleaseAction, WriteBatch};
use holdfast_core::{ClaimId, limits};
use holdfast_node::service::{ConfigState, ListReleases, Revised, WriteOptions};

use super::changes::{self, ChangeRow, Changes};
use crate::config::value::Diff;
use crate::context::{Context, WithContext};
use crate::error::{ConsoleError, Result};
use crate::format::{Link, digest};
use crate::frame::Screen;

/// Separates the layers in the form.
pub(super) const SEPARATOR: &str = " + ";

#[derive(Template)]
#[template(path = "unreleased.html")]
struct UnreleasedPage<'a> {
    back: Link,
    namespace: String,
    prefix: &'a str,
    baseline: Option<&'a str>,
    layers: String,
    merged_href: String,
    count: usize,
    /// The number of changes that discarding all would undo.
    own_count: usize,
    changed_layers: Option<String>,
    document: Option<Diff>,
    rows: Vec<ChangeRow>,
    pager: Vec<Link>,
    reviewed: String,
    may_discard: bool,
    may_publish: bool,
}

/// The unreleased keys of the releases that a key or a folder belongs to.
#[derive(Default)]
pub(crate) struct Marks {
    pub(crate) keys: BTreeSet<String>,
    pub(crate) prefix: String,
    pub(crate) href: String,
}

impl Marks {
    /// A page works without its marks, so an error only leaves them out.
    pub(crate) async fn read(context: &Context, name: &str) -> Option<Self> {
        let listed = context.read(ListReleases(context.namespace().ok()?)).await.ok()?.0;
        let has_layer =
            |status: &ReleaseStatus| usual_layers(status).iter().any(|layer| name.starts_with(layer));
        // Several prefixes can share a layer.
        let nearest =
            |status: &ReleaseStatus| name.starts_with(&status.prefix).then_some(status.prefix.len());
        let status = listed.into_iter().filter(has_layer).max_by_key(nearest)?;
        let href = context.url("unreleased", &[("prefix", &status.prefix)]);
        Some(Self { keys: keys(context, &status).await, href, prefix: status.prefix })
    }

    pub(crate) fn cover(&self, name: &str, is_folder: bool) -> bool {
        self.keys
            .range(name.to_owned()..)
            .next()
            .is_some_and(|key| key == name || (is_folder && key.starts_with(name)))
    }
}

/// Returns the release that the consumers have, or are about to get.
fn baseline(status: &ReleaseStatus) -> Option<&str> {
    status.rollout.as_ref().map(|rollout| rollout.release.as_str()).or(status.current.as_deref())
}

fn usual_layers(status: &ReleaseStatus) -> Vec<String> {
    status.releases.first().map_or_else(|| vec![status.prefix.clone()], |newest| newest.prefixes.clone())
}

/// Returns the layers of the next release: those in the form, or else those of the newest one.
pub(super) fn layers(context: &Context, status: &ReleaseStatus) -> Result<Vec<String>> {
    let layers: Vec<_> = match context.get("layers") {
        "" => usual_layers(status),
        text => text.split(SEPARATOR).map(|layer| layer.trim().to_owned()).collect(),
    };
    let is_folder =
        |layer: &String| layer.len() <= limits::KEY_BYTES_MAX && (layer.is_empty() || layer.ends_with('/'));
    if layers.len() > limits::LAYERS_MAX
        || !layers.iter().all(is_folder)
        || layers.last() != Some(&status.prefix)
    {
        return Err(ConsoleError::invalid(format!(
            "The layers must be up to {} prefixes that end with /, and this one last, such as: base/{SEPARATOR}{}",
            limits::LAYERS_MAX,
            status.prefix
        )));
    }
    Ok(layers)
}

async fn edits(
    context: &Context,
    status: &ReleaseStatus,
    layers: Vec<String>,
) -> Result<Revised<Vec<KeyDiff>>> {
    changes::read(context, &status.prefix, baseline(status), ConfigState::Keys(layers)).await
}

/// Returns the keys that differ from the baseline, if the caller can find that out.
pub(super) async fn keys(context: &Context, status: &ReleaseStatus) -> BTreeSet<String> {
    if context.is_stale || status.releases.is_empty() {
        return BTreeSet::new();
    }
    let edits = edits(context, status, usual_layers(status)).await;
    edits.into_iter().flat_map(|edits| edits.value).map(|change| change.key.into()).collect()
}

/// Identifies exactly these changes.
fn fingerprint(edits: &[KeyDiff]) -> String {
    let versions = edits.iter().map(|KeyDiff { key, from, to }| {
        format!("{key:?} {:?}\n", [from, to].map(|side| side.as_ref().map(|item| item.mod_revision)))
    });
    digest(&[&versions.collect::<String>()])
}

/// The keys of other layers may be in use elsewhere, so they are discarded only one by one.
fn is_own(change: &KeyDiff, layers: &[String]) -> bool {
    let layer = layers.iter().filter(|layer| change.key.has_prefix(layer)).max_by_key(|layer| layer.len());
    layer == layers.last() && !changes::is_owned(change)
}

/// With other layers than the baseline's, a key that is new to the release is no edit.
fn has_same_layers(status: &ReleaseStatus, layers: &[String]) -> bool {
    status
        .releases
        .iter()
        .any(|release| Some(release.name.as_str()) == baseline(status) && release.prefixes == layers)
}

pub(crate) async fn show(Extension(context): WithContext) -> Result<Screen> {
    let status = super::read_status(&context).await?;
    let layers = layers(&context, &status)?;
    let edits = edits(&context, &status, layers.clone()).await?.value;
    let count = edits.len();
    let own_count = edits.iter().filter(|change| is_own(change, &layers)).count();
    let reviewed = fingerprint(&edits);
    let states = (baseline(&status), ConfigState::Keys(layers.clone()));
    let Changes { document, rows, pager } =
        changes::describe(&context, "unreleased", &status, states, edits).await?;
    let page = UnreleasedPage {
        back: super::back(&context, &status.prefix),
        namespace: context.namespace()?.into(),
        prefix: &status.prefix,
        baseline: baseline(&status),
        layers: layers.join(SEPARATOR),
        merged_href: context.url("merged", &[("prefix", &status.prefix), ("layers", context.get("layers"))]),
        count,
        own_count,
        changed_layers: changes::of_layers(&status, baseline(&status), &layers),
        document,
        rows,
        pager,
        reviewed,
        may_discard: has_same_layers(&status, &layers) && super::may(&context, Verb::Write).await?,
        may_publish: super::may(&context, Verb::Publish).await?,
    };
    Ok(Screen::new("Unreleased edits", &page))
}

/// Releases or discards edits, if they are still those that the page has shown.
pub(crate) async fn submit(Extension(context): WithContext) -> Result<Redirect> {
    let status = super::read_status(&context).await?;
    let layers = layers(&context, &status)?;
    let edits = edits(&context, &status, layers.clone()).await?;
    if fingerprint(&edits.value) != context.get("reviewed") {
        return Err(ConsoleError::conflict(
            "A key or the release changed after you opened this page, so nothing was done. Reload it.",
        ));
    }
    if context.get("discard").is_empty() {
        return create(&context, layers).await;
    }
    if !has_same_layers(&status, &layers) {
        return Err(ConsoleError::conflict("Edits can be discarded only with the layers of the release."));
    }
    discard(&context, edits, &layers, baseline(&status).unwrap_or_default()).await
}

async fn create(context: &Context, mut base: Vec<String>) -> Result<Redirect> {
    base.pop();
    let name = Some(context.get("name").trim().to_owned()).filter(|name| !name.is_empty());
    if name.as_ref().is_some_and(|name| ClaimId::new(name).is_err()) {
        return Err(ConsoleError::invalid(
            "A name starts with a letter or a digit, and has up to 128 of those and . _ : -",
        ));
    }
    let message = context.line("message", limits::MESSAGE_BYTES_MAX)?;
    let action = ReleaseAction::Create(NewRelease { base, name, message, caller: None, keep: None });
    let release = super::change(context, action, Default::default()).await?;
    Ok(Redirect::to(&context.url("publish", &[("prefix", context.prefix()?), ("release", &release.name)])))
}

/// Gives one key, or all of the prefix, the values that they have in a release.
async fn discard(
    context: &Context,
    edits: Revised<Vec<KeyDiff>>,
    layers: &[String],
    release: &str,
) -> Result<Redirect> {
    let prefix = context.prefix()?;
    let key = context.get("discard").strip_prefix("key:");
    let is_meant = |change: &KeyDiff| match key {
        Some(key) => change.key.as_str() == key && !changes::is_owned(change),
        None => is_own(change, layers),
    };
    let changes = edits.value.into_iter().filter(is_meant).map(|KeyDiff { key, from, .. }| {
        (
            key,
            from.map(|item| BatchValue {
                value: item.value,
                content_type: item.content_type,
                managed_by: item.managed_by,
            }),
        )
    });
    let batch = WriteBatch {
        namespace: context.namespace()?,
        changes: changes.collect(),
        prefix: key.unwrap_or(prefix).to_owned(),
        prune: false,
        unchanged_since: Some(edits.revision),
        guard: None,
    };
    if !batch.changes.is_empty() {
        let options =
            WriteOptions { message: format!("Discard the edits since {release}"), ..WriteOptions::default() };
        Box::pin(context.service.write_batch(&context.caller, batch, options)).await?;
    }
    Ok(Redirect::to(&context.url("unreleased", &[("prefix", prefix)])))
}
