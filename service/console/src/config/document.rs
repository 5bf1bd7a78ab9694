//! The editor of a whole prefix. It saves only changes whose diff it has shown, and only to keys that no other client has changed.

use std::collections::BTreeMap;

use askama::Template;
use axum::Extension;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_api::config::ConfigItem;
use holdfast_core::access::{Need, Resource, Verb};
use holdfast_core::domain::{BatchValue, ConfigEntry, Rejection, WriteBatch};
use holdfast_core::{ConfigKey, Revision, limits};
use holdfast_formats::document::{Change, Document, DocumentFormat, line_of};
use holdfast_node::service::{ListConfig, PageRequest, ReadMode, ServiceError, WriteOptions};

use super::secret::Masked;
use super::value::{Diff, EDITED_BYTES_MAX};
use super::{href, visible};
use crate::context::{Context, WithContext};
use crate::error::{ConsoleError, Result};
use crate::format::{Link, digest, size};
use crate::frame::Screen;

/// The most keys of a document.
const KEYS_MAX: usize = 5_000;
/// The times that a save is tried while other keys of the prefix keep changing.
const ATTEMPTS_MAX: usize = 5;
/// The keys that a notice lists.
const LISTED_MAX: usize = 5;

#[derive(Template)]
#[template(path = "document.html")]
struct Editor<'a> {
    folder: Link,
    formats: Vec<Link>,
    format: &'static str,
    text: &'a str,
    message: &'a str,
    base: Revision,
    left_out: String,
    has_secrets: bool,
    may_write: bool,
    /// The mistake in the text, and its line.
    mistake: Option<(String, Option<usize>)>,
    review: Option<Review>,
}

struct Review {
    diff: Diff,
    keys: usize,
    notices: Vec<String>,
    /// A digest of everything that the diff depends on.
    digest: String,
}

/// The keys of the prefix at one revision, without that prefix.
struct Keys {
    revision: Revision,
    items: Vec<ConfigItem>,
}

async fn read(context: &Context, mut at: Option<Revision>) -> Result<Keys> {
    let prefix = context.prefix()?;
    if !prefix.is_empty() && !prefix.ends_with('/') {
        return Err(ConsoleError::invalid("The prefix must end with /."));
    }
    let mode = if context.is_stale { ReadMode::Stale } else { ReadMode::Linearizable };
    let mut items = Vec::new();
    let mut bytes = 0;
    let mut after = None;
    loop {
        let page = PageRequest { prefix: prefix.to_owned(), after, limit: limits::PAGE_ROWS_MAX };
        let query = ListConfig { namespace: context.namespace()?, page, at, with_values: true };
        let read = Box::pin(context.service.read_masked(&context.caller, mode, query)).await;
        context.caller.permit().end_scan();
        let read = read?;
        let revision = *at.get_or_insert(read.revision);
        bytes += read
            .value
            .items
            .iter()
            .map(|entry| entry.value.as_ref().map_or(0, |value| value.len()))
            .sum::<usize>();
        items.extend(read.value.items.into_iter().map(|entry| named(prefix, entry)));
        if KEYS_MAX < items.len() || EDITED_BYTES_MAX < bytes {
            return Err(ConsoleError::invalid(format!(
                "This prefix has more than {KEYS_MAX} keys or {}. Open one of its folders, or use `holdfast config edit`.",
                size(EDITED_BYTES_MAX as u64)
            )));
        }
        after = read.value.next;
        if after.is_none() {
            return Ok(Keys { revision, items });
        }
    }
}

fn named(prefix: &str, entry: ConfigEntry) -> ConfigItem {
    ConfigItem {
        key: entry.key.as_str().strip_prefix(prefix).unwrap_or_default().to_owned(),
        value: entry.value.map(Vec::from),
        content_type: entry.content_type,
        create_revision: entry.create_revision.as_u64(),
        mod_revision: entry.mod_revision.as_u64(),
        version: entry.version,
        session: entry.session.map(String::from),
        managed_by: Some(entry.managed_by).filter(|manager| !manager.is_empty()),
    }
}

async fn document(context: &Context, keys: &Keys) -> Result<Document> {
    let prefix = context.prefix()?;
    let masked = Masked::read(context).await?;
    let chosen = DocumentFormat::ALL.into_iter().find(|format| format.name() == context.get("format"));
    let format = chosen.unwrap_or_else(|| DocumentFormat::of(&keys.items));
    Ok(Document::new(&keys.items, format, |key| masked.covers(&format!("{prefix}{key}"))))
}

async fn editor<'a>(
    context: &'a Context,
    document: &Document,
    text: &'a str,
    base: Revision,
) -> Result<Editor<'a>> {
    let prefix = context.prefix()?;
    let link = |format: DocumentFormat| {
        let href = context.url("document", &[("prefix", prefix), ("format", format.name())]);
        Link::new(format.name(), href, format == document.format)
    };
    let listed = Vec::from_iter(document.left_out.iter().take(LISTED_MAX).map(|key| visible(key))).join(", ");
    let more = document.left_out.len().saturating_sub(LISTED_MAX);
    let title = if prefix.is_empty() { "All keys" } else { prefix.trim_end_matches('/') };
    Ok(Editor {
        folder: Link::new(&visible(title), href(context, prefix, true), false),
        formats: DocumentFormat::ALL.map(link).into(),
        format: document.format.name(),
        text,
        message: context.get("message"),
        base,
        left_out: if more == 0 { listed } else { format!("{listed} and {more} more") },
        has_secrets: document.has_secrets(),
        may_write: context
            .may(Need::prefix(&context.namespace()?, Verb::Write, Resource::Keys, prefix))
            .await,
        mistake: None,
        review: None,
    })
}

pub(crate) async fn open(Extension(context): WithContext) -> Result<Screen> {
    let keys = read(&context, None).await?;
    let document = document(&context, &keys).await?;
    Ok(Screen::new("Edit as a document", &editor(&context, &document, &document.text, keys.revision).await?))
}

pub(crate) async fn submit(Extension(context): WithContext) -> Result<Response> {
    let base = context.revision("base")?;
    let document = document(&context, &read(&context, Some(base)).await?).await?;
    let text = context.get("text");
    let mut page = editor(&context, &document, text, base).await?;
    let edit = match document.edit(text.as_bytes()) {
        Ok(edit) => edit,
        Err(error) => return Ok(with_mistake(page, ConsoleError::invalid(&error), error.line())),
    };
    let prefix = context.prefix()?;
    let masked = Masked::read(&context).await?;
    let after = document.text_after(&edit.changes, |key| masked.covers(&format!("{prefix}{key}")));
    let reviewed = digest(&[prefix, &base.to_string(), page.format, &format!("{:?}", edit.changes)]);
    if context.get("save") == reviewed && !edit.changes.is_empty() {
        return Ok(match Box::pin(save(&context, &edit.changes)).await {
            Ok(()) => Redirect::to(&page.folder.href).into_response(),
            Err((error, key)) => with_mistake(page, error, key.and_then(|key| line_of(&edit.changes, &key))),
        });
    }
    let mut notices = edit.notices;
    let managed = edit
        .changes
        .iter()
        .filter_map(|change| Some((&change.key, change.old.as_ref()?.managed_by.as_ref()?)));
    notices.extend(
        managed.map(|(key, manager)| format!("{key} is managed by {manager}, which may undo the change")),
    );
    for new in edit.changes.iter().filter_map(|change| change.new.as_ref()) {
        let checked = holdfast_runtime::document::check_syntax(
            &new.content_type,
            new.value.as_deref().unwrap_or_default(),
        );
        notices.extend(checked.err().map(|why| format!("the value of {} is {why}", new.key)));
    }
    let diff = Diff::of_texts(&context, &document.text, &after).await?;
    page.review = Some(Review { diff, keys: edit.changes.len(), notices, digest: reviewed });
    Ok(Screen::new("Review changes", &page).into_response())
}

/// Returns the editor again, with the text as it was sent.
fn with_mistake(page: Editor<'_>, error: ConsoleError, line: Option<usize>) -> Response {
    let detail = match line {
        Some(line) if !error.detail.starts_with("line ") => format!("line {line}: {}", error.detail),
        Some(_) | None => error.detail,
    };
    Screen::new("Edit as a document", &Editor { mistake: Some((detail, line)), ..page })
        .with_status(error.status)
        .into_response()
}

/// Writes the changes as one revision. An error comes with the key that has caused it.
async fn save(
    context: &Context,
    changes: &[Change],
) -> std::result::Result<(), (ConsoleError, Option<String>)> {
    let general = |error| (error, None);
    let prefix = context.prefix().map_err(general)?;
    let namespace = context.namespace().map_err(general)?;
    let message = context.message().map_err(general)?;
    let of_service = |error: ServiceError| {
        let key = if let ServiceError::SchemaViolation(it) = &error {
            it.key.as_str().strip_prefix(prefix)
        } else {
            None
        };
        let key = key.map(str::to_owned);
        (error.into(), key)
    };
    let mut values = BTreeMap::new();
    for Change { key, new, .. } in changes {
        let value = new.clone().map(|new| BatchValue {
            value: new.value.unwrap_or_default().into(),
            content_type: new.content_type,
            managed_by: new.managed_by.unwrap_or_default(),
        });
        let full = ConfigKey::from_text(format!("{prefix}{key}"))
            .map_err(|error| (error.into(), Some(key.clone())))?;
        values.insert(full, value);
    }

    for _ in 0..ATTEMPTS_MAX {
        let Keys { revision, items } = read(context, None).await.map_err(general)?;
        let mut items = BTreeMap::from_iter(items.into_iter().map(|item| (item.key.clone(), item)));
        for Change { key, old, new, .. } in changes {
            if items.remove(key).map(|now| now.mod_revision) != old.as_ref().map(|old| old.mod_revision) {
                let detail = format!(
                    "another client has changed {prefix}{key} since you opened this page. Undo your change of it to save the others, \
                     or open the document again in another tab to merge them."
                );
                return Err((ConsoleError::conflict(detail), Some(key.clone())));
            }
            items.extend(new.clone().map(|new| (key.clone(), new)));
        }
        Box::pin(context.service.check_document(&context.caller, &namespace, prefix, items))
            .await
            .map_err(of_service)?;
        let batch = WriteBatch {
            namespace: namespace.clone(),
            changes: values.clone(),
            prefix: prefix.to_owned(),
            prune: false,
            unchanged_since: Some(revision),
            guard: None,
        };
        let options = WriteOptions { message: message.clone(), ..WriteOptions::default() };
        match Box::pin(context.service.write_batch(&context.caller, batch, options)).await {
            Err(ServiceError::Rejected(why)) if matches!(*why, Rejection::PrefixChanged { .. }) => {}
            written => return written.map(drop).map_err(of_service),
        }
    }
    Err(general(ConsoleError::conflict("other keys of this prefix keep changing. Try again.")))
}
