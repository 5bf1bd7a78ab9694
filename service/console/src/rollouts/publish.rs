//! One release: what it changes for the consumers, and the forms that roll it out or roll back to it.

use askama::Template;
use axum::Extension;
use axum::response::Redirect;
use holdfast_api::duration;
use holdfast_api::releases::{self as api, Release, ReleaseStatus};
use holdfast_core::access::Verb;
use holdfast_core::domain::{ReleaseAction, RolloutAction, RolloutOptions, RolloutStep};
use holdfast_core::limits;
use holdfast_node::service::{ConfigState, RolloutSettings, default_pause_ms};

use super::changes::{self, ChangeRow, Changes};
use crate::config::value::Diff;
use crate::context::{Context, WithContext};
use crate::error::{ConsoleError, Result};
use crate::format::Link;
use crate::frame::Screen;

#[derive(Template)]
#[template(path = "publish.html")]
struct PublishPage<'a> {
    back: Link,
    status: &'a ReleaseStatus,
    release: &'a Release,
    merged_href: String,
    count: usize,
    changed_layers: Option<String>,
    document: Option<Diff>,
    rows: Vec<ChangeRow>,
    pager: Vec<Link>,
    is_current: bool,
    is_earlier: bool,
    may_publish: bool,
    reviewed: String,
}

/// Identifies both sides of the diff.
fn fingerprint(status: &ReleaseStatus, release: &Release) -> String {
    format!("{}/{}", status.current.as_deref().unwrap_or_default(), release.revision)
}

pub(crate) async fn show(Extension(context): WithContext) -> Result<Screen> {
    let status = super::read_status(&context).await?;
    let release = super::named_release(&context, &status)?;
    let target = ConfigState::Release(release.name.clone());
    let changes =
        changes::read(&context, &status.prefix, status.current.as_deref(), target.clone()).await?.value;
    let count = changes.len();
    let states = (status.current.as_deref(), target);
    let Changes { document, rows, pager } =
        changes::describe(&context, "publish", &status, states, changes).await?;
    let page = PublishPage {
        back: super::back(&context, &status.prefix),
        status: &status,
        release,
        merged_href: context.url("merged", &[("prefix", &status.prefix), ("release", &release.name)]),
        count,
        changed_layers: changes::of_layers(&status, status.current.as_deref(), &release.prefixes),
        document,
        rows,
        pager,
        is_current: status.current.as_ref() == Some(&release.name),
        is_earlier: super::is_earlier(&status, &release.name),
        may_publish: super::may(&context, Verb::Publish).await?,
        reviewed: fingerprint(&status, release),
    };
    Ok(Screen::new(&format!("Release {}", release.name), &page))
}

pub(crate) async fn submit(Extension(context): WithContext) -> Result<Redirect> {
    let status = super::read_status(&context).await?;
    let release = super::named_release(&context, &status)?;
    if fingerprint(&status, release) != context.get("reviewed") {
        return Err(ConsoleError::conflict(
            "The releases changed after you opened this page, so nothing was done. Reload it.",
        ));
    }
    let release = Some(release.name.clone());
    let deadline_ms = millis(&context, "deadline", limits::ROLLOUT_DEADLINE_MS_MAX)?;
    let action = if context.get("rollback").is_empty() {
        let steps = steps(&context)?;
        let pause_ms = millis(&context, "pause", limits::ROLLOUT_PAUSE_MS_MAX)?
            .unwrap_or(default_pause_ms(!steps.is_empty()));
        if deadline_ms.is_some_and(|deadline_ms| deadline_ms <= pause_ms) {
            return Err(ConsoleError::invalid("The deadline must be longer than the pause."));
        }
        RolloutAction::Start { release, steps, pause_ms }
    } else {
        RolloutAction::Rollback { release }
    };
    let options = RolloutOptions {
        tolerance_percent: tolerance(&context)?,
        is_manual: !context.get("manual").is_empty(),
    };
    let settings = RolloutSettings { deadline_ms, options, is_forced: !context.get("force").is_empty() };
    super::change(&context, ReleaseAction::Rollout(action), settings).await?;
    Ok(Redirect::to(&super::href(&context, &status.prefix)))
}

fn steps(context: &Context) -> Result<Vec<RolloutStep>> {
    let step = |text: &str| {
        let step: api::RolloutStep =
            text.parse().map_err(|why| ConsoleError::invalid(format!("Step “{text}”: {why}.")))?;
        let percent = step.percent.and_then(|percent| percent.try_into().ok());
        Ok(percent.map_or_else(|| RolloutStep::Labels(step.labels.unwrap_or_default()), RolloutStep::Percent))
    };
    let text = context.line("steps", limits::MESSAGE_BYTES_MAX)?;
    if text.split_whitespace().count() > limits::ROLLOUT_STEPS_MAX {
        return Err(ConsoleError::invalid(format!(
            "A rollout can have at most {} steps.",
            limits::ROLLOUT_STEPS_MAX
        )));
    }
    text.split_whitespace()
        .map(|text| step(text.strip_suffix("%,").map_or(text, |_| text.trim_end_matches(','))))
        .collect()
}

fn tolerance(context: &Context) -> Result<Option<u8>> {
    let parse = |text: &str| text.trim_end_matches('%').trim().parse().ok().filter(|percent| *percent < 100);
    let invalid = || ConsoleError::invalid("The tolerance must be a share from 0% to 99%.");
    let text = Some(context.get("tolerance").trim()).filter(|text| !text.is_empty());
    text.map(|text| parse(text).ok_or_else(invalid)).transpose()
}

fn millis(context: &Context, field: &str, max: u64) -> Result<Option<u64>> {
    let text = context.get(field).trim();
    let ms = duration::parse(text)
        .ok()
        .and_then(|time| u64::try_from(time.as_millis()).ok())
        .filter(|ms| *ms <= max);
    if ms.is_none() && !text.is_empty() {
        return Err(ConsoleError::invalid(format!(
            "The {field} must be a time such as 30s or 5m, of at most {}.",
            duration::brief(max)
        )));
    }
    Ok(ms)
}
