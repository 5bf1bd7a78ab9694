//! The history of a prefix, the changes of one revision, and its rollback.

use askama::Template;
use axum::Extension;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_core::access::{Need, Resource, Verb};
use holdfast_core::domain::{KeyDiff, Rejection, RollbackPrefix};
use holdfast_core::{ConfigKey, Revision, limits};
use holdfast_node::service::{DiffPrefix, GetPrefixHistory, PageRequest, ServiceError, WriteOptions};

use super::history::VersionRow;
use super::secret::Masked;
use super::value::{Diff, contents};
use super::{href, visible};
use crate::context::{Context, PAGE_ROWS, WithContext};
use crate::error::{ConsoleError, Result};
use crate::format::{Link, ago, pager};
use crate::frame::Screen;
use crate::rollouts::changes::is_owned;

/// Keys on one page of a diff.
const DIFF_KEYS: usize = 10;

#[derive(Template)]
#[template(path = "prefix_history.html")]
struct HistoryPage {
    folder: Link,
    /// Each revision, with a summary of its changes.
    versions: Vec<(VersionRow, String)>,
    may_write: bool,
    pager: Vec<Link>,
}

#[derive(Template)]
#[template(path = "prefix_change.html")]
struct ChangePage {
    heading: String,
    folder: Link,
    /// A key without a diff is one that a rollback skips.
    changes: Vec<(Link, Option<Diff>)>,
    /// The revision from which a rollback starts.
    base: Option<Revision>,
    /// The secret keys that a rollback changes, on all pages.
    secret_keys: Vec<String>,
    pager: Vec<Link>,
}

fn folder(prefix: &str, href: String) -> Link {
    Link::new(
        &visible(if prefix.is_empty() { "All keys" } else { prefix.strip_suffix('/').unwrap_or(prefix) }),
        href,
        false,
    )
}

pub(crate) async fn history(Extension(context): WithContext) -> Result<Screen> {
    let namespace = context.namespace()?;
    let prefix = context.prefix()?;
    let before = (!context.get("before").is_empty()).then(|| context.revision("before")).transpose()?;
    let may_write = context.may(Need::prefix(&namespace, Verb::Write, Resource::Keys, prefix)).await;
    let found = context
        .read(GetPrefixHistory { namespace, prefix: prefix.to_owned(), before, limit: PAGE_ROWS })
        .await?;
    let versions = found.items.into_iter().enumerate().map(|(row, change)| {
        let revision = change.revision.to_string();
        let link = |page| context.url(page, &[("prefix", prefix), ("revision", &revision)]);
        let (action, tone) = match (change.created, change.updated, change.deleted) {
            (0, 0, _) => ("deleted", "bad"),
            (_, 0, 0) => ("created", "ok"),
            _ => ("updated", "ok"),
        };
        let summary = match change.created + change.updated + change.deleted {
            0 | 1 => visible(change.first_key.as_str()),
            keys => format!("{} and {} more", visible(change.first_key.as_str()), keys - 1),
        };
        let href = link("prefix-diff");
        let rollback_href = link("prefix-rollback");
        let is_current = row == 0 && before.is_none();
        let ago = ago(change.age_ms);
        let caller = change.note.caller.unwrap_or_default();
        let message = change.note.message;
        (
            VersionRow { revision, action, tone, ago, caller, message, href, is_current, rollback_href },
            summary,
        )
    });
    let url_before = |before: &str| context.url("prefix-history", &[("prefix", prefix), ("before", before)]);
    let pager = pager(context.get("before"), found.next.map(|next| next.to_string()).as_deref(), url_before);
    let folder = folder(prefix, href(&context, prefix, true));
    Ok(Screen::new("History", &HistoryPage { folder, versions: versions.collect(), may_write, pager }))
}

pub(crate) async fn diff(Extension(context): WithContext) -> Result<Screen> {
    changes(&context, None).await
}

/// Shows the effect of a rollback. A POST applies it, if the prefix is still as it was shown.
pub(crate) async fn rollback(Extension(context): WithContext) -> Result<Response> {
    let namespace = context.namespace()?;
    let prefix = context.prefix()?.to_owned();
    let to = context.revision("revision")?;
    if context.get("base").is_empty() {
        let newest = context.read(GetPrefixHistory { namespace, prefix, before: None, limit: 1 }).await?;
        return Ok(changes(&context, Some(newest.items.first().map_or(to, |change| change.revision)))
            .await?
            .into_response());
    }
    let base = Some(context.revision("base")?);
    if !context.is_post {
        return Ok(changes(&context, base).await?.into_response());
    }
    let target = Redirect::to(&context.url("prefix-history", &[("prefix", &prefix)]));
    let options = WriteOptions { message: context.message()?, ..WriteOptions::default() };
    let rollback = RollbackPrefix { namespace, prefix, to, unchanged_since: base, guard: None };
    match Box::pin(context.service.rollback_prefix(&context.caller, rollback, options)).await {
        Err(ServiceError::Rejected(why)) if matches!(*why, Rejection::PrefixChanged { .. }) => {
            Err(ConsoleError::conflict(
                "A key changed after you opened this page, so nothing was written. Start again from the history.",
            ))
        }
        done => Ok(done.map(|_| target.into_response())?),
    }
}

/// Shows the changes that lead to a revision: from `base` for a rollback, or else from the revision before it.
async fn changes(context: &Context, base: Option<Revision>) -> Result<Screen> {
    let prefix = context.prefix()?;
    let to = context.revision("revision")?;
    let masked = Masked::read(context).await?;
    let after =
        (!context.get("after").is_empty()).then(|| ConfigKey::from_text(context.get("after"))).transpose()?;
    let page = PageRequest { prefix: prefix.to_owned(), after, limit: DIFF_KEYS };
    let from = base.unwrap_or(Revision::new(to.as_u64().saturating_sub(1)));
    let found =
        context.read(DiffPrefix { namespace: context.namespace()?, page, from, to: Some(to) }).await?;
    let mut changes = Vec::new();
    for change in found.items {
        let is_skipped = base.is_some() && is_owned(&change);
        let KeyDiff { key, from, to } = change;
        let diff = if is_skipped {
            None
        } else {
            Some(masked.diff(context, &key, contents(from.as_ref()), contents(to.as_ref())).await?)
        };
        changes.push((Link::new(&visible(key.as_str()), href(context, key.as_str(), false), false), diff));
    }
    let (name, heading) = match base {
        Some(_) => ("prefix-rollback", format!("Roll back to revision {to}")),
        None => ("prefix-diff", format!("Changes in revision {to}")),
    };
    let pager = pager(context.get("after"), found.next.as_ref().map(ConfigKey::as_str), |after| {
        context.url(
            name,
            &[
                ("prefix", prefix),
                ("revision", &to.to_string()),
                ("base", &from.to_string()),
                ("after", after),
            ],
        )
    });
    let page = ChangePage {
        heading,
        folder: folder(prefix, context.url("prefix-history", &[("prefix", prefix)])),
        changes,
        base,
        secret_keys: if base.is_some() {
            changed_secrets(context, &masked, from, to).await?
        } else {
            Vec::new()
        },
        pager,
    };
    Ok(Screen::new(&page.heading, &page))
}

/// Returns the secret keys that a rollback of the prefix changes.
async fn changed_secrets(
    context: &Context,
    masked: &Masked,
    from: Revision,
    to: Revision,
) -> Result<Vec<String>> {
    let prefix = context.prefix()?;
    let mut keys = Vec::new();
    let mut after = None;
    while masked.touches(prefix) {
        let page = PageRequest { prefix: prefix.to_owned(), after, limit: limits::PAGE_ROWS_MAX };
        let found =
            context.read(DiffPrefix { namespace: context.namespace()?, page, from, to: Some(to) }).await?;
        let changed = found.items.iter().filter(|it| !is_owned(it) && masked.covers(it.key.as_str()));
        keys.extend(changed.map(|it| visible(it.key.as_str())));
        after = found.next;
        if after.is_none() {
            break;
        }
    }
    Ok(keys)
}
