//! The history of a key, the change in one version, and the confirmations of a rollback and a delete.

use askama::Template;
use axum::Extension;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_core::domain::{
    ConfigItem, ConfigVersionView, DeleteConfig, Precondition, Rejection, RollbackConfig,
};
use holdfast_core::{ConfigKey, Revision};
use holdfast_node::service::{GetHistory, KeyHistory, WriteOptions};

use super::secret::Masked;
use super::value::{Diff, contents};
use super::{href, read_item};
use crate::context::{Context, WithContext};
use crate::error::Result;
use crate::format::{Link, ago, pager};
use crate::frame::Screen;

/// Versions on one page.
const VERSION_ROWS: usize = 10;

pub(super) struct VersionRow {
    pub(super) revision: String,
    pub(super) action: &'static str,
    pub(super) tone: &'static str,
    pub(super) ago: String,
    pub(super) caller: String,
    pub(super) message: String,
    pub(super) href: String,
    pub(super) is_current: bool,
    /// Empty for a delete and for the current version.
    pub(super) rollback_href: String,
}

/// Returns a page of the versions of a key, and the links to other pages.
pub(super) async fn list(
    context: &Context,
    key: &ConfigKey,
    current: Option<&ConfigItem>,
) -> Result<(Vec<VersionRow>, Vec<Link>)> {
    let before = if context.get("before").is_empty() { None } else { Some(context.revision("before")?) };
    let query = GetHistory { namespace: context.namespace()?, key: key.clone(), before, limit: VERSION_ROWS };
    let KeyHistory { history, mut notes } = context.read(query).await?;
    let rows = history.versions.iter().map(|version| {
        let (revision, age_ms, action, tone) = match version {
            ConfigVersionView::Put { item, age_ms } => {
                (item.mod_revision, *age_ms, if item.version == 1 { "created" } else { "updated" }, "ok")
            }
            ConfigVersionView::Deleted { revision, age_ms, expired } => {
                (*revision, *age_ms, if *expired { "expired" } else { "deleted" }, "bad")
            }
        };
        let note = notes.remove(&revision).unwrap_or_default();
        let link = |page| context.url(page, &[("key", key.as_str()), ("revision", &revision.to_string())]);
        let is_current = current.is_some_and(|item| item.mod_revision == revision);
        let is_restorable = !is_current && matches!(version, ConfigVersionView::Put { .. });
        VersionRow {
            revision: revision.to_string(),
            action,
            tone,
            ago: ago(age_ms),
            caller: note.caller.unwrap_or_default(),
            message: note.message,
            href: link("version"),
            is_current,
            rollback_href: if is_restorable { link("rollback") } else { String::new() },
        }
    });
    let next = history.next.map(|next| next.to_string());
    let url_before = |before: &str| context.url("config", &[("key", key.as_str()), ("before", before)]);
    Ok((rows.collect(), pager(context.get("before"), next.as_deref(), url_before)))
}

#[derive(Template)]
#[template(path = "change.html")]
struct ChangePage<'a> {
    heading: &'a str,
    key: Link,
    diff: Diff,
    /// The text of the button that applies the change; empty for a change that is history.
    action: &'a str,
    base: Revision,
    message: &'a str,
    managed_by: &'a str,
    is_conflict: bool,
}

pub(crate) async fn version(Extension(context): WithContext) -> Result<Screen> {
    let key = context.key()?;
    let revision = context.revision("revision")?;
    let new = read_item(&context, &key, Some(revision)).await?;
    let mut heading = format!("Changes in revision {revision}");
    let old = match read_item(&context, &key, Some(Revision::new(revision.as_u64().saturating_sub(1)))).await
    {
        Err(_) if new.as_ref().is_some_and(|item| item.version == 1) => None,
        Err(error) if error.status == StatusCode::NOT_FOUND => {
            heading = format!("Value at revision {revision}; earlier ones are compacted");
            new.clone().map(|mut item| {
                item.value.clear();
                item
            })
        }
        old => old?,
    };
    let page = ChangePage {
        heading: &heading,
        key: Link::new(&super::visible(key.as_str()), href(&context, key.as_str(), false), false),
        diff: Masked::read(&context)
            .await?
            .diff(&context, &key, contents(old.as_ref()), contents(new.as_ref()))
            .await?,
        action: "",
        base: revision,
        message: "",
        managed_by: "",
        is_conflict: false,
    };
    Ok(Screen::new(&heading, &page))
}

pub(crate) async fn rollback(Extension(context): WithContext) -> Result<Response> {
    replace(&context, Some(context.revision("revision")?)).await
}

pub(crate) async fn delete(Extension(context): WithContext) -> Result<Response> {
    replace(&context, None).await
}

/// Returns the revision of a key, which is 0 if it does not exist, and the condition that it is still that.
pub(super) fn base_of(current: Option<&ConfigItem>) -> (Revision, Precondition) {
    current.map_or((Revision::ZERO, Precondition::Absent), |item| {
        (item.mod_revision, Precondition::ModRevision(item.mod_revision))
    })
}

/// Shows the effect of a rollback or a delete. A POST applies it, if the key is still as it was shown.
async fn replace(context: &Context, to: Option<Revision>) -> Result<Response> {
    let namespace = context.namespace()?;
    let key = context.key()?;
    let link = Link::new(&super::visible(key.as_str()), href(context, key.as_str(), false), false);
    let current = read_item(context, &key, None).await?;
    let restored = if to.is_some() { read_item(context, &key, to).await? } else { None };
    if to.map_or(current.is_none(), |_| restored.is_none()) {
        return Err(Rejection::KeyNotFound.into());
    }
    let (base, precondition) = base_of(current.as_ref());
    let managed_by = current.as_ref().map_or("", |item| &item.managed_by);
    if context.is_post && context.revision("base")? == base {
        let message = context.message()?;
        let options = WriteOptions { message, ..WriteOptions::default() };
        let service = &context.service;
        let caller = &context.caller;
        let guard = None;
        if let Some(to) = to {
            let rollback =
                RollbackConfig { namespace, key, to, managed_by: managed_by.to_owned(), precondition, guard };
            Box::pin(service.rollback_config(caller, rollback, options)).await?;
        } else {
            let delete = DeleteConfig { namespace, key, precondition, guard };
            Box::pin(service.delete_config(caller, delete, options)).await?;
        }
        return Ok(Redirect::to(&link.href).into_response());
    }
    let heading = to.map_or_else(|| "Delete key".to_owned(), |to| format!("Roll back to revision {to}"));
    let page = ChangePage {
        heading: &heading,
        key: link,
        diff: Masked::read(context)
            .await?
            .diff(context, &key, contents(current.as_ref()), contents(restored.as_ref()))
            .await?,
        action: if to.is_some() { "Roll back" } else { "Delete" },
        base,
        message: context.get("message"),
        managed_by,
        is_conflict: context.is_post,
    };
    let status = if context.is_post { StatusCode::CONFLICT } else { StatusCode::OK };
    Ok(Screen::new(&heading, &page).with_status(status).into_response())
}
