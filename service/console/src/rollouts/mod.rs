//! Releases: their list, and for one prefix its rollout, consumers and history.

pub(crate) mod changes;
pub(crate) mod merged;
pub(crate) mod publish;
pub(crate) mod unreleased;

use askama::Template;
use axum::Extension;
use axum::response::Redirect;
use holdfast_api::releases::{Release, ReleaseStatus};
use holdfast_core::access::{Need, Resource, Verb};
use holdfast_core::domain::{ReleaseAction, ReleaseCommand, RolloutAction};
use holdfast_node::service::{GetReleaseStatus, ListReleases, RolloutSettings};

use crate::context::{Context, PAGE_ROWS, WithContext};
use crate::error::{ConsoleError, Result};
use crate::format::{Link, pager};
use crate::frame::Screen;

#[derive(Template)]
#[template(path = "rollouts.html")]
struct ListPage {
    prefixes: Vec<(String, ReleaseStatus)>,
}

#[derive(Template)]
#[template(path = "rollout.html")]
struct RolloutPage<'a> {
    context: &'a Context,
    /// It has one page of the consumers.
    status: ReleaseStatus,
    summary: String,
    unreleased: usize,
    may_publish: bool,
    pager: Vec<Link>,
}

impl RolloutPage<'_> {
    fn href(&self, page: &str, release: &str) -> String {
        self.context.url(page, &[("prefix", &self.status.prefix), ("release", release)])
    }

    /// Returns the person behind a subject, if the history knows it.
    fn person<'s>(&'s self, subject: &'s str) -> &'s str {
        let mut events = self.status.history.iter().filter(|event| event.caller.as_deref() == Some(subject));
        events.find_map(|event| event.caller_name.as_deref()).unwrap_or(subject)
    }
}

/// Returns whether a release is older than the current one, and not known to be bad.
fn is_earlier(status: &ReleaseStatus, name: &str) -> bool {
    let mut older =
        status.releases.iter().skip_while(|release| Some(&release.name) != status.current.as_ref()).skip(1);
    older.any(|release| release.name == name) && withdrawal(status, name).is_none()
}

/// Returns the reason if the last rollout of a release was withdrawn.
fn withdrawal<'s>(status: &'s ReleaseStatus, name: &str) -> Option<&'s str> {
    status.history.iter().find(|event| event.release == name)?.reason.as_deref()
}

fn href(context: &Context, prefix: &str) -> String {
    context.url("rollout", &[("prefix", prefix)])
}

/// Returns the link from another page of a prefix to its rollout.
fn back(context: &Context, prefix: &str) -> Link {
    Link::new(
        if prefix.is_empty() { "All keys" } else { prefix.trim_end_matches('/') },
        href(context, prefix),
        false,
    )
}

async fn read_status(context: &Context) -> Result<ReleaseStatus> {
    Ok(context.read(GetReleaseStatus(context.namespace()?, context.prefix()?.to_owned())).await?.0)
}

fn named_release<'s>(context: &Context, status: &'s ReleaseStatus) -> Result<&'s Release> {
    let found = status.releases.iter().find(|release| release.name == context.get("release"));
    found.ok_or_else(|| ConsoleError::not_found("The prefix has no such release."))
}

async fn may(context: &Context, verb: Verb) -> Result<bool> {
    Ok(context.may(Need::prefix(&context.namespace()?, verb, Resource::Keys, context.prefix()?)).await)
}

async fn change(context: &Context, action: ReleaseAction, settings: RolloutSettings) -> Result<Release> {
    let command =
        ReleaseCommand { namespace: context.namespace()?, prefix: context.prefix()?.to_owned(), action };
    Ok(Box::pin(context.service.change_releases(&context.caller, command, settings, None)).await?.value)
}

/// Keeps the rows of the page that the parameter `skip` selects, and returns the links to other pages.
fn paginate<T>(context: &Context, page: &str, rows: &mut Vec<T>, page_rows: usize) -> Vec<Link> {
    let skipped = context.get("skip").parse().unwrap_or(0).min(rows.len());
    let next = (skipped + page_rows < rows.len()).then(|| (skipped + page_rows).to_string());
    rows.truncate(skipped + page_rows);
    rows.drain(..skipped);
    let kept = ["prefix", "release", "layers"].map(|name| (name, context.get(name)));
    pager(context.get("skip"), next.as_deref(), |skipped| {
        context.url(page, &[&kept[..], &[("skip", skipped)]].concat())
    })
}

pub(crate) async fn list(Extension(context): WithContext) -> Result<Screen> {
    let found = context.read(ListReleases(context.namespace()?)).await?.0;
    let prefixes = found.into_iter().map(|status| (href(&context, &status.prefix), status)).collect();
    Ok(Screen::live("Releases", &ListPage { prefixes }))
}

pub(crate) async fn show(Extension(context): WithContext) -> Result<Screen> {
    let may_publish = may(&context, Verb::Publish).await?;
    let mut status = read_status(&context).await?;
    let summary = status.summary();
    let pager = paginate(&context, "rollout", &mut status.consumers, PAGE_ROWS);
    let unreleased = unreleased::keys(&context, &status).await.len();
    Ok(Screen::live(
        "Rollout",
        &RolloutPage { context: &context, status, summary, unreleased, may_publish, pager },
    ))
}

/// Continues, promotes or aborts the rollout.
pub(crate) async fn end(Extension(context): WithContext) -> Result<Redirect> {
    if !context.get("continue").is_empty() {
        let prefix = context.prefix()?.to_owned();
        Box::pin(context.service.continue_rollout(&context.caller, context.namespace()?, prefix, None))
            .await?;
        return Ok(Redirect::to(&href(&context, context.prefix()?)));
    }
    let action = match context.get("promote") {
        "" => {
            RolloutAction::Abort { seen: None, reason: format!("aborted by {}", context.caller.requester()) }
        }
        name if read_status(&context).await?.rollout.is_some_and(|rollout| rollout.release == name) => {
            RolloutAction::Promote
        }
        name => {
            return Err(ConsoleError::conflict(format!(
                "{name} is no longer being rolled out. Nothing was changed."
            )));
        }
    };
    change(&context, ReleaseAction::Rollout(action), RolloutSettings::default()).await?;
    Ok(Redirect::to(&href(&context, context.prefix()?)))
}
