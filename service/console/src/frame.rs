//! The middleware around every page: builds the context, requires a sign-in, and puts the screen into the page.

use std::sync::Arc;

use askama::Template;
use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_SECURITY_POLICY, REFERRER_POLICY, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse, Response};
use holdfast_core::access::Actor;
use holdfast_node::service::{Caller, Service};

use crate::context::Context;
use crate::error::ConsoleError;
use crate::format::{Link, url};
use crate::offload::offload;
use crate::{assets, sign_in};

/// The sections: the text and the page of their links, and their other pages.
const SECTIONS: [(&str, &str, &[&str]); 6] = [
    ("Overview", "./", &[""]),
    ("Locks", "locks", &["lock", "force-release"]),
    (
        "Config",
        "config",
        &[
            "edit",
            "document",
            "version",
            "rollback",
            "delete",
            "prefix-history",
            "prefix-diff",
            "prefix-rollback",
        ],
    ),
    ("Releases", "releases", &["rollout", "unreleased", "publish", "merged"]),
    ("Sessions", "sessions", &["session"]),
    ("Cluster", "cluster", &[]),
];

/// The main part of a page.
#[derive(Clone)]
pub(crate) struct Screen {
    pub(crate) title: String,
    pub(crate) html: String,
    pub(crate) status: StatusCode,
    /// Whether the page's script keeps it up to date.
    pub(crate) is_live: bool,
    /// The cause of a failure, which the script shows in the form that it submitted.
    pub(crate) error: Option<String>,
}

impl Screen {
    pub(crate) fn new(title: &str, template: &impl Template) -> Self {
        let html = template.render().expect("a template formats only texts and numbers");
        Self { title: title.to_owned(), html, status: StatusCode::OK, is_live: false, error: None }
    }

    pub(crate) fn live(title: &str, template: &impl Template) -> Self {
        Self { is_live: true, ..Self::new(title, template) }
    }

    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }
}

impl IntoResponse for Screen {
    fn into_response(self) -> Response {
        Extension(self).into_response()
    }
}

#[derive(Template)]
#[template(path = "frame.html")]
struct Frame<'a> {
    screen: &'a Screen,
    assets: &'a str,
    nonce: &'a str,
    /// Empty while the user must sign in.
    sections: Vec<Link>,
    /// Empty in the sections that span all namespaces.
    namespaces: Vec<Link>,
    namespace: String,
    section: &'a str,
    has_more_namespaces: bool,
    node: &'a str,
    user: &'a str,
    has_sign_in: bool,
    is_stale: bool,
    lacks_quorum: bool,
}

pub(crate) async fn render(
    State(service): State<Arc<Service>>,
    Extension(caller): Extension<Arc<Caller>>,
    request: Request,
    next: Next,
) -> Result<Response, StatusCode> {
    let permit = Arc::clone(caller.permit());
    let stopping = |_| StatusCode::SERVICE_UNAVAILABLE;
    let (mut parts, body) = request.into_parts();
    let parsing = Context::new(service, caller, Request::from_parts(parts.clone(), body));
    let mut context = offload(&permit, parsing).await.map_err(stopping)?;
    let authenticated = context.caller.authenticated();
    let is_locked_out =
        authenticated.requester.is_enforced && authenticated.requester.actor == Actor::Anonymous;
    let ready = if matches!(
        parts.uri.path(),
        "/console/sign-in" | "/console/sign-out" | "/console/authorize" | "/console/callback"
    ) {
        Ok(())
    } else if is_locked_out {
        Err(ConsoleError::unauthenticated("Your sign-in has ended. Sign in again in another tab, and retry."))
    } else {
        context.prepare().await
    };
    let context = Arc::new(context);
    parts.extensions.insert(Arc::clone(&context));
    let rendering = async move {
        let mut response = match ready {
            Ok(()) => next.run(Request::from_parts(parts, Body::empty())).await,
            Err(error) => error.into_response(),
        };
        let Some(mut screen) = response.extensions_mut().remove::<Screen>() else { return response };
        if screen.status == StatusCode::UNAUTHORIZED && !context.is_post {
            screen = sign_in::screen(&context, &context.page, "").with_status(screen.status);
        }
        // That length is of the handler's empty body.
        response.headers_mut().remove(CONTENT_LENGTH);
        (std::mem::take(response.headers_mut()), page(&context, &screen, is_locked_out)).into_response()
    };
    offload(&permit, rendering).await.map_err(stopping)
}

fn page(context: &Context, screen: &Screen, is_locked_out: bool) -> Response {
    let name = context.page.split('?').next().unwrap_or_default();
    let current = SECTIONS.iter().find(|(_, page, others)| *page == name || others.contains(&name));
    let section = current.map_or("", |(_, page, _)| page);
    let namespace = context.namespace().map(String::from).unwrap_or_default();
    let sections = SECTIONS.iter().filter(|_| !is_locked_out);
    let namespaces = context.namespaces.iter().filter(|_| matches!(section, "locks" | "config" | "releases"));
    let nonce = format!("{:032x}", rand::random::<u128>());
    let frame = Frame {
        screen,
        assets: &assets::VERSION,
        nonce: &nonce,
        sections: sections
            .map(|(text, page, _)| Link::new(text, url(page, &[("ns", context.get("ns"))]), *page == section))
            .collect(),
        namespaces: namespaces
            .map(|other| other.name.as_str())
            .map(|other| Link::new(other, url(section, &[("ns", other)]), other == namespace))
            .collect(),
        namespace,
        section,
        has_more_namespaces: context.has_more_namespaces,
        node: if is_locked_out { "" } else { &context.service.config().name },
        user: match &context.caller.requester().actor {
            Actor::Anonymous => "",
            Actor::AdminToken => "admin",
            Actor::Principal(principal) => {
                context.caller.authenticated().name.as_deref().unwrap_or(principal.subject.as_str())
            }
        },
        has_sign_in: context.has_sign_in() && !is_locked_out,
        is_stale: context.is_stale,
        lacks_quorum: context.lacks_quorum(),
    };
    // A nonce rather than 'self', because the same origin serves stored values, which may be scripts.
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; img-src 'self'; \
         connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    );
    let headers = [(CONTENT_SECURITY_POLICY, policy.as_str()), (REFERRER_POLICY, "same-origin")];
    let mut response = (screen.status, headers, Html(Screen::new("", &frame).html)).into_response();
    if screen.status == StatusCode::UNAUTHORIZED {
        response
            .headers_mut()
            .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"holdfast\""));
    }
    response
}
