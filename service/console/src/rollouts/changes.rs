//! The difference between a release and another one, or the keys.

use holdfast_api::releases::ReleaseStatus;
use holdfast_core::domain::KeyDiff;
use holdfast_node::service::{ConfigState, Revised};

use super::unreleased::SEPARATOR;
use crate::config::secret::Masked;
use crate::config::value::{Diff, contents};
use crate::config::{href, visible};
use crate::context::Context;
use crate::error::Result;
use crate::format::Link;

/// Keys on one page of a diff.
const DIFF_KEYS: usize = 20;

pub(super) struct ChangeRow {
    pub(super) key: String,
    pub(super) link: Link,
    pub(super) diff: Diff,
    pub(super) is_ephemeral: bool,
    pub(super) is_owned: bool,
}

/// Without a release to start from, all keys are new.
pub(super) async fn read(
    context: &Context,
    prefix: &str,
    from: Option<&str>,
    to: ConfigState,
) -> Result<Revised<Vec<KeyDiff>>> {
    let from = from.map_or(ConfigState::Keys(Vec::new()), |name| ConfigState::Release(name.to_owned()));
    Ok(Box::pin(context.service.compare_config(&context.caller, &context.namespace()?, prefix, from, to))
        .await?)
}

/// Describes a change of the layers, which can change what consumers get although no key differs.
pub(super) fn of_layers(status: &ReleaseStatus, from: Option<&str>, to: &[String]) -> Option<String> {
    let from = &status.releases.iter().find(|release| Some(release.name.as_str()) == from)?.prefixes;
    (from != to).then(|| format!("from {} to {}", from.join(SEPARATOR), to.join(SEPARATOR)))
}

/// Returns whether a session or a manager decides about a key.
pub(super) fn is_owned(change: &KeyDiff) -> bool {
    change.from.iter().chain(&change.to).any(|item| item.session.is_some() || !item.managed_by.is_empty())
}

/// Returns one page of diffs, and the links to the others.
pub(super) async fn rows(
    context: &Context,
    page: &str,
    mut changes: Vec<KeyDiff>,
) -> Result<(Vec<ChangeRow>, Vec<Link>)> {
    let pager = super::paginate(context, page, &mut changes, DIFF_KEYS);
    let masked = Masked::read(context).await?;
    let mut rows = Vec::new();
    for change in changes {
        let KeyDiff { key, from, to } = &change;
        rows.push(ChangeRow {
            key: key.as_str().to_owned(),
            link: Link::new(&visible(key.as_str()), href(context, key.as_str(), false), false),
            diff: masked.diff(context, key, contents(from.as_ref()), contents(to.as_ref())).await?,
            is_ephemeral: to.as_ref().is_some_and(|item| item.session.is_some()),
            is_owned: is_owned(&change),
        });
    }
    Ok((rows, pager))
}
