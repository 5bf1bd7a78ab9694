//! Exchanges a bearer token for the sign-in cookie.

use std::time::SystemTime;

use askama::Template;
use axum::Extension;
use axum::http::header::SET_COOKIE;
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use holdfast_core::access::Actor;
use holdfast_node::auth::{Authenticated, Credentials};

use crate::context::{Context, WithContext};
use crate::cookie::{SESSION, SIGN_IN, SIGN_IN_TOKEN_BYTES_MAX};
use crate::error::{ConsoleError, Result};
use crate::format::{Link, url};
use crate::frame::Screen;

#[derive(Template)]
#[template(path = "sign_in.html")]
struct SignInForm<'a> {
    next: &'a str,
    /// The reason why the previous sign-in no longer counts.
    ended: &'a str,
    /// The reason why a sign-in at a provider has failed.
    failure: &'a str,
    providers: Vec<Link>,
}

/// Returns the form, which leads to the page `next`.
pub(crate) fn screen(context: &Context, next: &str, failure: &str) -> Screen {
    let ended = context.caller.authenticated().ignored.as_deref().unwrap_or_default();
    let link = |name: &String| Link::new(name, url("authorize", &[("issuer", name), ("next", next)]), false);
    let providers = context.service.config().access.sign_in.issuers.iter().map(link).collect();
    Screen::new("Sign in", &SignInForm { next, ended, failure, providers })
}

pub(crate) fn check_available(context: &Context) -> Result<()> {
    let detail = "Signing in needs HTTPS, and a node with --access permissive or enforced.";
    context.has_sign_in().then_some(()).ok_or_else(|| ConsoleError::not_found(detail))
}

pub(crate) async fn show(Extension(context): WithContext) -> Result<Screen> {
    check_available(&context).map(|()| screen(&context, "", ""))
}

/// Authenticates a token from a form, as if the request had carried it.
pub(crate) async fn authenticate(context: &Context, token: &str) -> Result<Authenticated> {
    let Authenticated { is_tls, address, .. } = *context.caller.authenticated();
    let credentials = Credentials { bearer: Some(token.as_bytes()), certificate: None, is_tls, address };
    Ok(Box::pin(context.service.auth().authenticate(credentials, None)).await?)
}

/// Returns the `Set-Cookie` header that signs in with a token, if that is valid.
async fn cookie_for(context: &Context, token: &str) -> Result<String> {
    let authenticated = authenticate(context, token).await?;
    let keys = context.service.peer_keys().filter(|_| authenticated.requester.actor != Actor::Anonymous);
    let keys =
        keys.ok_or_else(|| ConsoleError::unauthenticated(authenticated.ignored.unwrap_or_default()))?;
    Ok(SIGN_IN.issue(&keys, token, SystemTime::now()))
}

/// Returns the URL of a page that a request has named. With this start, it has neither a scheme nor a host.
pub(crate) fn local_url(page: &str) -> String {
    format!("./{}", if page.bytes().all(|byte| byte.is_ascii_graphic()) { page } else { "" })
}

pub(crate) async fn submit(Extension(context): WithContext) -> Result<Response> {
    check_available(&context)?;
    let cookie = cookie_for(&context, &context.line("token", SIGN_IN_TOKEN_BYTES_MAX)?).await?;
    Ok((
        AppendHeaders([(SET_COOKIE, cookie), (SET_COOKIE, SESSION.remove())]),
        Redirect::to(&local_url(context.get("next"))),
    )
        .into_response())
}

pub(crate) async fn sign_out() -> impl IntoResponse {
    (AppendHeaders([(SET_COOKIE, SIGN_IN.remove()), (SET_COOKIE, SESSION.remove())]), Redirect::to("./"))
}
