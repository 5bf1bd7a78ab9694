//! The editor. It saves only a value whose diff it has shown, and only over the revision that the diff began with.

use askama::Template;
use axum::Extension;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_core::domain::{ConfigItem, PutConfig};
use holdfast_core::{ConfigKey, Revision, limits};
use holdfast_formats::leaf;
use holdfast_formats::value::new_item;
use holdfast_node::service::WriteOptions;
use holdfast_runtime::document::check_syntax;

use super::history::base_of;
use super::secret::Masked;
use super::value::{self, Diff, EDITED_BYTES_MAX, contents};
use super::{href, read_item};
use crate::context::WithContext;
use crate::error::{ConsoleError, Result};
use crate::format::{digest, size};
use crate::frame::Screen;

#[derive(Template)]
#[template(path = "edit.html")]
struct Editor<'a> {
    key: &'a str,
    /// Whether the key's name can be edited.
    is_new: bool,
    cancel_href: String,
    value: &'a str,
    is_crlf: bool,
    content_type: &'a str,
    message: &'a str,
    managed_by: &'a str,
    base: Revision,
    /// The diff from the current value, and a digest of everything that it depends on.
    review: Option<(Diff, String)>,
    /// The change that another client made since the editor was opened.
    conflict: Option<Diff>,
    syntax_error: Option<String>,
}

pub(crate) async fn open(Extension(context): WithContext) -> Result<Screen> {
    let key = context.optional_key()?;
    let current = match &key {
        Some(key) => read_item(&context, key, None).await?,
        None => None,
    };
    if let Some(current) = &current
        && Masked::read(&context).await?.reveal_href(&context, &current.key).is_some()
    {
        return Err(ConsoleError::invalid(
            "This value is secret. Show it on the key's page, and then edit it.",
        ));
    }
    let (bytes, content_type) = contents(current.as_ref()).unwrap_or((&[][..], "text/plain"));
    let (value, is_crlf) = value::editable(bytes).ok_or_else(|| {
        ConsoleError::invalid(
            "This value is binary, is too large, or mixes line endings. Use `holdfast config put`.",
        )
    })?;
    let name = key.as_ref().map_or(context.get("prefix"), ConfigKey::as_str);
    let editor = Editor {
        key: name,
        is_new: key.is_none(),
        cancel_href: href(&context, name, key.is_none()),
        value,
        is_crlf,
        content_type,
        message: "",
        managed_by: current.as_ref().map_or("", |item| &item.managed_by),
        base: base_of(current.as_ref()).0,
        review: None,
        conflict: None,
        syntax_error: None,
    };
    Ok(Screen::new(if key.is_none() { "New key" } else { "Edit key" }, &editor))
}

/// Returns the value and its type in the form in which a number, a boolean or a list stays one.
fn as_setting(
    key: &ConfigKey,
    current: Option<&ConfigItem>,
    value: String,
    content_type: &str,
) -> (String, String) {
    let old = current.filter(|old| old.content_type == content_type);
    let old = old.map(|old| new_item(key.as_str().to_owned(), old.value.to_vec(), Some(content_type)));
    match old.map(|old| leaf::edited(&old, value.clone().into_bytes())).filter(leaf::is_typed) {
        Some(new) => (String::from_utf8_lossy(&new.value.unwrap_or_default()).into_owned(), new.content_type),
        None => (value, content_type.to_owned()),
    }
}

pub(crate) async fn submit(Extension(context): WithContext) -> Result<Response> {
    let is_new = context.get("key").is_empty();
    let key = if is_new { ConfigKey::new(context.get("name"))? } else { context.key()? };
    let is_crlf = context.get("line_endings") == "crlf";
    let value = value::from_editor(context.get("value"), is_crlf);
    if value::editable(value.as_bytes()).is_none() {
        let limit = size(EDITED_BYTES_MAX as u64);
        return Err(ConsoleError::invalid(format!(
            "The value must be text of at most {limit}, without NUL."
        )));
    }
    let content_type = context.get("content_type");
    let is_header = content_type.bytes().all(|byte| matches!(byte, b'\t' | b' '..=b'~'));
    if content_type.trim().is_empty() || content_type.len() > limits::CONTENT_TYPE_BYTES_MAX || !is_header {
        return Err(ConsoleError::invalid("The content type must be a media type, such as text/plain."));
    }
    let message = context.line("message", limits::MESSAGE_BYTES_MAX)?;
    let current = read_item(&context, &key, None).await?;
    let (value, content_type) = &as_setting(&key, current.as_ref(), value, content_type);
    let opened_at = context.revision("base")?;
    let (base, precondition) = base_of(current.as_ref());
    let managed_by = current.as_ref().map_or("", |item| &item.managed_by);
    let reviewed = digest(&[key.as_str(), &base.to_string(), content_type, value]);
    if context.get("save") == reviewed {
        let target = Redirect::to(&href(&context, key.as_str(), false));
        let put = PutConfig {
            namespace: context.namespace()?,
            key,
            value: value.clone().into(),
            content_type: content_type.to_owned(),
            session: current.as_ref().and_then(|item| item.session.clone()),
            managed_by: managed_by.to_owned(),
            precondition,
            guard: None,
        };
        let options = WriteOptions { message: context.message()?, ..WriteOptions::default() };
        Box::pin(context.service.put_config(&context.caller, put, options)).await?;
        return Ok(target.into_response());
    }
    let mut conflict = None;
    let masked = Masked::read(&context).await?;
    if opened_at != base && !(is_new && current.is_none()) {
        // A version that is compacted by now counts as absent.
        let opened = read_item(&context, &key, Some(opened_at)).await.unwrap_or_default();
        conflict =
            Some(masked.diff(&context, &key, contents(opened.as_ref()), contents(current.as_ref())).await?);
    }
    let diff = masked
        .diff(&context, &key, contents(current.as_ref()), Some((value.as_bytes(), content_type)))
        .await?;
    let status = if conflict.is_some() { StatusCode::CONFLICT } else { StatusCode::OK };
    let editor = Editor {
        key: key.as_str(),
        is_new,
        cancel_href: href(&context, if is_new { context.get("prefix") } else { key.as_str() }, is_new),
        value,
        is_crlf,
        content_type,
        message: &message,
        managed_by,
        base,
        review: Some((diff, reviewed)),
        conflict,
        syntax_error: check_syntax(content_type, value.as_bytes()).err(),
    };
    Ok(Screen::new("Review changes", &editor).with_status(status).into_response())
}
