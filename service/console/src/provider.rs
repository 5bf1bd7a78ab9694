//! The sign-in at an identity provider. A cookie carries its state, so any member can finish what another has begun.

use std::time::SystemTime;

use askama::Template;
use axum::Extension;
use axum::http::header::{HOST, REFERER, REFRESH, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use holdfast_node::auth::SignInAttempt;

use crate::context::{Context, WithContext};
use crate::cookie::{ATTEMPT, SIGN_IN, session_cookie};
use crate::error::{ConsoleError, Result};
use crate::format::shorten;
use crate::frame::Screen;
use crate::sign_in;

/// A longer page to return to would not fit the cookie.
const NEXT_BYTES: usize = 1_024;

#[derive(Template)]
#[template(path = "signed_in.html")]
struct SignedIn<'a> {
    next: &'a str,
}

/// Returns the URL of the callback as the browser sees it. Behind a proxy, only the page that has the link shows that.
fn callback_url(headers: &HeaderMap) -> String {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let is_own_page = headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin");
    match text(REFERER)
        .filter(|_| is_own_page)
        .and_then(|page| page.split('?').next()?.rsplit_once("/console/"))
    {
        Some((base, _)) => format!("{base}/console/callback"),
        None => format!("https://{}/console/callback", text(HOST).unwrap_or_default()),
    }
}

fn failed(context: &Context, next: &str, why: &str) -> Response {
    sign_in::screen(context, next, why).with_status(StatusCode::FORBIDDEN).into_response()
}

/// Sends the browser to the provider.
pub(crate) async fn authorize(Extension(context): WithContext, headers: HeaderMap) -> Result<Response> {
    sign_in::check_available(&context)?;
    let keys =
        context.service.peer_keys().ok_or_else(|| ConsoleError::not_found("This node has no peer key."))?;
    let next = Some(context.get("next")).filter(|next| next.len() <= NEXT_BYTES).unwrap_or_default();
    let attempt = SignInAttempt::new(context.get("issuer"), callback_url(&headers));
    Ok(match Box::pin(context.service.auth().authorization_url(&attempt)).await {
        Ok(url) => {
            let cookie =
                ATTEMPT.issue(&keys, &serde_json::json!([attempt, next]).to_string(), SystemTime::now());
            ([(SET_COOKIE, cookie)], Redirect::to(&url)).into_response()
        }
        Err(why) => failed(&context, next, &why),
    })
}

/// Takes the browser back from the provider.
pub(crate) async fn callback(Extension(context): WithContext, headers: HeaderMap) -> Result<Response> {
    sign_in::check_available(&context)?;
    let begun = ATTEMPT
        .read(&context.service, &headers)
        .and_then(|json| serde_json::from_slice::<(SignInAttempt, String)>(&json).ok());
    let Some((attempt, next)) = begun.filter(|(attempt, _)| attempt.state == context.get("state")) else {
        return Ok(failed(
            &context,
            "",
            "it was not begun in this browser, took too long, or was followed by another one. Try again.",
        ));
    };
    Ok(match redeem(&context, &attempt).await {
        Ok(cookie) => {
            // A redirect would continue the provider's navigation, to which the browser adds no `Strict` cookie.
            let next = sign_in::local_url(&next);
            let headers = [
                (SET_COOKIE, cookie),
                (SET_COOKIE, ATTEMPT.remove()),
                (SET_COOKIE, SIGN_IN.remove()),
                (REFRESH, format!("0; url={next}")),
            ];
            (AppendHeaders(headers), Screen::new("Signed in", &SignedIn { next: &next })).into_response()
        }
        Err(why) => failed(&context, &next, &why),
    })
}

async fn redeem(context: &Context, attempt: &SignInAttempt) -> std::result::Result<String, String> {
    if context.get("code").is_empty() || !context.get("error").is_empty() {
        let reason = format!("{} {}", context.get("error"), context.get("error_description"));
        return Err(format!("the provider has refused it: {}", shorten(&reason, 300)));
    }
    let responder = Some(context.get("iss")).filter(|url| !url.is_empty());
    let session =
        Box::pin(context.service.auth().redeem_code(attempt, context.get("code"), responder)).await?;
    session_cookie(&context.service, session)
        .ok_or_else(|| "your groups that have bindings do not fit a cookie".to_owned())
}
