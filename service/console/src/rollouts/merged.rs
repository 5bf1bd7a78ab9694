//! The layers of a prefix or of a release, merged as a consumer gets them.

use std::collections::BTreeSet;

use askama::Template;
use axum::Extension;
use holdfast_node::service::{ConfigState, merge_layers};

use super::unreleased::{self, SEPARATOR};
use crate::config::secret::Masked;
use crate::config::{href, value, visible};
use crate::context::{PAGE_ROWS, WithContext};
use crate::error::Result;
use crate::format::Link;
use crate::frame::Screen;

struct MergedRow {
    link: Link,
    /// `None` if it is masked.
    value: Option<String>,
    layer: String,
    /// The other layers that have this name.
    overrides: String,
}

#[derive(Template)]
#[template(path = "merged.html")]
struct MergedPage<'a> {
    back: Link,
    release: &'a str,
    layers: String,
    conflicts: Vec<String>,
    rows: Vec<MergedRow>,
    pager: Vec<Link>,
}

pub(crate) async fn show(Extension(context): WithContext) -> Result<Screen> {
    let status = super::read_status(&context).await?;
    let masked = Masked::read(&context).await?;
    let release = context.get("release");
    let layers = match release {
        "" => unreleased::layers(&context, &status)?,
        _ => super::named_release(&context, &status)?.prefixes.clone(),
    };
    let state = if release.is_empty() {
        ConfigState::Keys(layers.clone())
    } else {
        ConfigState::Release(release.to_owned())
    };
    let all = super::changes::read(&context, &status.prefix, None, state).await?.value;
    let keys: BTreeSet<_> = all.iter().map(|change| change.key.as_str().to_owned()).collect();
    let merged = merge_layers(&layers, all.into_iter().filter_map(|change| change.to));
    let mut items: Vec<_> = merged.items.iter().collect();
    let pager = super::paginate(&context, "merged", &mut items, PAGE_ROWS);
    let rows = items.into_iter().map(|(name, item)| {
        let layer = item.key.strip_suffix(name).unwrap_or_default();
        let others =
            layers.iter().filter(|other| *other != layer && keys.contains(&format!("{other}{name}")));
        let is_shown = merged.origins(name).all(|key| !masked.covers(key));
        MergedRow {
            link: Link::new(&visible(name), href(&context, &item.key, false), false),
            value: is_shown.then(|| value::excerpt(item.value.as_deref().unwrap_or_default())),
            layer: layer.to_owned(),
            overrides: others.cloned().collect::<Vec<_>>().join(", "),
        }
    });
    let page = MergedPage {
        back: super::back(&context, &status.prefix),
        release,
        layers: layers.join(SEPARATOR),
        conflicts: merged.conflicts().into_iter().take(PAGE_ROWS).collect(),
        rows: rows.collect(),
        pager,
    };
    Ok(Screen::new("Merged view", &page))
}
