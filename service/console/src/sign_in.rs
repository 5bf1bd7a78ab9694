//! Exchanges a bearer token for the sign-in cookie.

use std::time::SystemTime;

use askama::Template;
use axum::Extension;
use axum::http::header::SET_COOKIE;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_core::access::Actor;
use holdfast_node::auth::{Authenticated, Credentials};

use crate::context::{Context, WithContext};
use crate::cookie::{self, SIGN_IN_TOKEN_BYTES_MAX};
use crate::error::{ConsoleError, Result};
use crate::frame::Screen;

#[derive(Template)]
#[template(path = "sign_in.html")]
struct SignInForm<'a> {
    next: &'a str,
    /// The reason why the previous sign-in no longer counts.
    ended: &'a str,
}

/// Returns the form, which leads to the page `next`.
pub(crate) fn screen(context: &Context, next: &str) -> Screen {
    let ended = context.caller.authenticated().ignored.as_deref().unwrap_or_default();
    Screen::new("Sign in", &SignInForm { next, ended })
}

fn check_available(context: &Context) -> Result<()> {
    let detail = "Signing in needs HTTPS, and a node with --access permissive or enforced.";
    context.has_sign_in().then_some(()).ok_or_else(|| ConsoleError::not_found(detail))
}

pub(crate) async fn show(Extension(context): WithContext) -> Result<Screen> {
    check_available(&context).map(|()| screen(&context, ""))
}

/// Authenticates a token from a form, as if the request had carried it.
pub(crate) async fn authenticate(context: &Context, token: &str) -> Result<Authenticated> {
    let Authenticated { is_tls, address, .. } = *context.caller.authenticated();
    let credentials = Credentials { bearer: Some(token.as_bytes()), certificate: None, is_tls, address };
    Ok(Box::pin(context.service.authenticate(credentials, None)).await?)
}

pub(crate) async fn submit(Extension(context): WithContext) -> Result<Response> {
    check_available(&context)?;
    let token = context.line("token", SIGN_IN_TOKEN_BYTES_MAX)?;
    let authenticated = authenticate(&context, &token).await?;
    let keys = context.service.peer_keys().filter(|_| authenticated.requester.actor != Actor::Anonymous);
    let keys =
        keys.ok_or_else(|| ConsoleError::unauthenticated(authenticated.ignored.unwrap_or_default()))?;
    // With this start, the URL has neither a scheme nor a host.
    let next = Some(context.get("next")).filter(|next| next.bytes().all(|byte| byte.is_ascii_graphic()));
    let next = Redirect::to(&format!("./{}", next.unwrap_or_default()));
    Ok(([(SET_COOKIE, cookie::issue(&keys, &token, SystemTime::now()))], next).into_response())
}

pub(crate) async fn sign_out() -> impl IntoResponse {
    ([(SET_COOKIE, cookie::remove())], Redirect::to("./"))
}
