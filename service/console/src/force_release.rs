//! The forced release of a lock.

use std::sync::Arc;

use askama::Template;
use axum::Extension;
use axum::http::HeaderMap;
use axum::response::Redirect;
use holdfast_api::header;
use holdfast_core::access::Actor;
use holdfast_core::domain::Rejection;
use holdfast_core::{FencingToken, limits};
use holdfast_node::service::{Caller, InspectLock};

use crate::context::{Context, PAGE_ROWS, WithContext};
use crate::error::{ConsoleError, Result};
use crate::format::Link;
use crate::frame::Screen;
use crate::locks::{ClaimRow, HoldRow, LockRow, lock_link, selected_lock};
use crate::sign_in;

#[derive(Template)]
#[template(path = "release.html")]
struct ReleaseForm {
    lock: Link,
    claim: Option<ClaimRow>,
    hold: Option<HoldRow>,
    /// Whether the claim has ended already, and the lock waits for its holder.
    is_revoked: bool,
    needs_admin_token: bool,
}

fn needs_admin_token(context: &Context) -> bool {
    context.caller.requester().actor == Actor::Anonymous
        && context.service.config().admin_token_file.is_some()
}

pub(crate) async fn confirm(Extension(context): WithContext) -> Result<Screen> {
    let lock = selected_lock(&context)?;
    let LockRow { link, holders, hold, .. } =
        LockRow::new(&context.read(InspectLock(lock.clone(), PAGE_ROWS)).await?);
    let is_revoked = context
        .service
        .known_revocations(&lock)
        .iter()
        .any(|token| token.to_string() == context.get("token"));
    let claim = holders.into_iter().find(|holder| holder.token == context.get("token"));
    let hold = hold.filter(|hold| hold.view.token.to_string() == context.get("token"));
    if claim.is_none() && hold.is_none() && !is_revoked {
        return Err(Rejection::TokenMismatch { held: Vec::new() }.into());
    }
    let form =
        ReleaseForm { lock: link, claim, hold, is_revoked, needs_admin_token: needs_admin_token(&context) };
    Ok(Screen::new("Force release", &form))
}

pub(crate) async fn execute(Extension(context): WithContext, headers: HeaderMap) -> Result<Redirect> {
    let lock = selected_lock(&context)?;
    if lock.lock.as_election().is_some() {
        return Err(ConsoleError::invalid("An election cannot be released by force."));
    }
    let mut caller = Arc::clone(&context.caller);
    if needs_admin_token(&context) {
        let admin = sign_in::authenticate(&context, context.get("admin_token").trim()).await?;
        let id = headers.get(header::REQUEST_ID).and_then(|id| id.to_str().ok()).unwrap_or_default();
        caller = Arc::new(Caller::new(admin, Arc::clone(caller.permit())).with_request_id(id));
    }
    let admin = Box::pin(context.service.lock_admin(&caller, lock.clone())).await?;
    let reason = context.line("reason", limits::REASON_BYTES_MAX)?;
    if reason.is_empty() {
        return Err(ConsoleError::invalid("Give a reason for the log."));
    }
    let token = FencingToken::of_grant(context.revision("token")?);
    Box::pin(admin.force_release(token, reason, !context.get("now").is_empty(), None)).await?;
    Ok(Redirect::to(&lock_link(&lock).href))
}
