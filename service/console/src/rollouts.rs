//! The prefixes that have releases, and the rollout of one with its consumers.

use askama::Template;
use axum::Extension;
use axum::response::Redirect;
use holdfast_api::releases::ReleaseStatus;
use holdfast_core::access::{Need, Resource, Verb};
use holdfast_core::domain::{ReleaseAction, ReleaseCommand, RolloutAction};
use holdfast_node::service::{GetReleaseStatus, ListReleases};

use crate::context::{Context, PAGE_ROWS, WithContext};
use crate::error::Result;
use crate::format::{Link, pager};
use crate::frame::Screen;

#[derive(Template)]
#[template(path = "rollouts.html")]
struct ListPage {
    prefixes: Vec<(String, ReleaseStatus)>,
}

#[derive(Template)]
#[template(path = "rollout.html")]
struct RolloutPage {
    /// It has one page of the consumers.
    status: ReleaseStatus,
    consumers: usize,
    up_to_date: usize,
    keys_href: String,
    may_publish: bool,
    pager: Vec<Link>,
}

fn href(context: &Context, prefix: &str, skipped: &str) -> String {
    context.url("rollout", &[("prefix", prefix), ("skip", skipped)])
}

pub(crate) async fn list(Extension(context): WithContext) -> Result<Screen> {
    let found = context.read(ListReleases(context.namespace()?)).await?.0;
    let prefixes = found.into_iter().map(|status| (href(&context, &status.prefix, ""), status)).collect();
    Ok(Screen::live("Releases", &ListPage { prefixes }))
}

pub(crate) async fn show(Extension(context): WithContext) -> Result<Screen> {
    let (namespace, prefix) = (context.namespace()?, context.prefix()?);
    let may_publish = context.may(Need::prefix(&namespace, Verb::Publish, Resource::Keys, prefix)).await;
    let mut status = context.read(GetReleaseStatus(namespace, prefix.to_owned())).await?.0;
    let (consumers, up_to_date) =
        (status.consumers.len(), status.consumers.iter().filter(|it| it.up_to_date).count());
    let skipped = context.get("skip").parse().unwrap_or(0).min(consumers);
    status.consumers = status.consumers.drain(skipped..).take(PAGE_ROWS).collect();
    let next = (skipped + PAGE_ROWS < consumers).then(|| (skipped + PAGE_ROWS).to_string());
    let pager = pager(context.get("skip"), next.as_deref(), |skipped| href(&context, prefix, skipped));
    let keys_href = context.url("config", &[("prefix", prefix)]);
    Ok(Screen::live("Rollout", &RolloutPage { status, consumers, up_to_date, keys_href, may_publish, pager }))
}

pub(crate) async fn abort(Extension(context): WithContext) -> Result<Redirect> {
    let abort =
        RolloutAction::Abort { seen: None, reason: format!("aborted by {}", context.caller.requester()) };
    let (namespace, prefix, action) =
        (context.namespace()?, context.prefix()?.to_owned(), ReleaseAction::Rollout(abort));
    Box::pin(context.service.change_releases(
        &context.caller,
        ReleaseCommand { namespace, prefix, action },
        None,
    ))
    .await?;
    Ok(Redirect::to(&href(&context, context.prefix()?, "")))
}
