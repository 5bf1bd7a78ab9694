//! Releases of config, their rollouts, and the reports of consumers.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::query::Consistency;
use holdfast_api::releases::{
    self as api, Assignment, ConsumerReport, ReleaseList, ReleaseRequest, RolloutRequest,
};
use holdfast_core::domain::{
    ConfigItem, NewRelease, ReleaseAction, ReleaseCommand, RolloutAction, RolloutOptions, RolloutStep,
};
use holdfast_core::{ClaimId, Revision, limits};
use holdfast_node::service::{
    AsJson, GetRelease, GetReleaseStatus, ListReleases, REPORT_WAIT_MS_MAX, Revised, RolloutSettings,
    default_pause_ms,
};
use http::StatusCode;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::error::ApiError;
use crate::request::{self, Context, in_range, invalid_field, short_text};
use crate::sessions::checked_labels;
use crate::{App, item, read, respond};

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReleaseQuery {
    /// Prefix that the releases belong to.
    prefix: String,
    /// Name of the release.
    #[param(required = true, example = "v1")]
    name: Option<String>,
    #[param(inline)]
    consistency: Option<Consistency>,
    min_revision: Option<u64>,
}

impl ReleaseQuery {
    fn of(context: &Context, is_named: bool) -> Result<Self, ApiError> {
        let query: Self = read::query(context)?;
        if query.name.is_some() != is_named {
            let why = if is_named { "query: missing field `name`" } else { "query: unknown field `name`" };
            return Err(ApiError::new(holdfast_api::ErrorCode::InvalidField, why));
        }
        Ok(Self { prefix: read::prefix(query.prefix)?, ..query })
    }
}

fn check_prefixes(prefixes: &[String]) -> Result<(), ApiError> {
    let is_folder = |prefix: &String| {
        prefix.len() <= limits::KEY_BYTES_MAX && (prefix.is_empty() || prefix.ends_with('/'))
    };
    if (1..=limits::LAYERS_MAX).contains(&prefixes.len()) && prefixes.iter().all(is_folder) {
        return Ok(());
    }
    Err(invalid_field(
        "/prefixes",
        format!("give 1 to {} prefixes, each no longer than a key and ending with /", limits::LAYERS_MAX),
    ))
}

fn with_items((AsJson(mut release), items): (AsJson<api::Release>, Vec<ConfigItem>)) -> api::Release {
    release.items = Some(items.into_iter().map(item::of_item).collect());
    release
}

async fn change(
    app: &App,
    context: &Context,
    command: ReleaseCommand,
    settings: RolloutSettings,
    body: &[u8],
    status: StatusCode,
) -> Result<Response, ApiError> {
    let replay = context.replay_key(command.namespace.as_str(), body)?;
    let Revised { value, revision } =
        app.service.change_releases(&context.caller, command, settings, replay).await?;
    Ok(if status == StatusCode::NO_CONTENT {
        respond::no_content(revision)
    } else {
        respond::json(status, &value, revision)
    })
}

/// `POST …/releases`.
pub(crate) async fn create(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let namespace = request::namespace(namespace)?;
    let (ReleaseRequest { prefixes: mut base, name, message, keep, .. }, body) =
        request::json(&context, body).await?;
    check_prefixes(&base)?;
    if name.as_ref().is_some_and(|name| ClaimId::new(name).is_err()) {
        return Err(invalid_field(
            "/name",
            "a name must be a letter or digit followed by up to 127 letters, digits, '.', '_', ':' or '-'",
        ));
    }
    if message.len() > limits::MESSAGE_BYTES_MAX {
        return Err(invalid_field(
            "/message",
            format!("a message can have at most {} bytes", limits::MESSAGE_BYTES_MAX),
        ));
    }
    let keep = keep.map(|keep| in_range("/keep", keep, 1, limits::RELEASES_KEPT_MAX)).transpose()?;
    let prefix = base.pop().unwrap_or_default();
    let action = ReleaseAction::Create(NewRelease { base, name, message, caller: None, keep });
    change(
        &app,
        &context,
        ReleaseCommand { namespace, prefix, action },
        RolloutSettings::default(),
        &body,
        StatusCode::CREATED,
    )
    .await
}

/// `GET …/releases`.
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let mut list = ReleaseList::default();
    let query = ListReleases(request::namespace(namespace)?);
    let Revised { value, revision } = app.service.read(&context.caller, read::mode(&context)?, query).await?;
    list.items = value.0;
    respond::page(&context, list, revision).await
}

/// `GET …/release`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let ReleaseQuery { prefix, name, consistency, min_revision } = ReleaseQuery::of(&context, true)?;
    let query = GetRelease { namespace, prefix, name: name.unwrap_or_default() };
    let Revised { value, revision } =
        app.service.read(&context.caller, read::mode_of(consistency, min_revision)?, query).await?;
    respond::page(&context, with_items(value), revision).await
}

/// `DELETE …/release`.
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let ReleaseQuery { prefix, name, .. } = ReleaseQuery::of(&context, true)?;
    let action = ReleaseAction::Delete(name.filter(|name| name != "*"));
    change(
        &app,
        &context,
        ReleaseCommand { namespace, prefix, action },
        RolloutSettings::default(),
        b"",
        StatusCode::NO_CONTENT,
    )
    .await
}

/// `GET …/rollout`.
pub(crate) async fn status(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let ReleaseQuery { prefix, consistency, min_revision, .. } = ReleaseQuery::of(&context, false)?;
    let Revised { value, revision } = app
        .service
        .read(&context.caller, read::mode_of(consistency, min_revision)?, GetReleaseStatus(namespace, prefix))
        .await?;
    respond::page(&context, value.0, revision).await
}

fn step(api::RolloutStep { percent, labels, .. }: api::RolloutStep) -> Result<RolloutStep, ApiError> {
    match (percent.map(u8::try_from), labels) {
        (Some(Ok(percent @ 1..=100)), None) => Ok(RolloutStep::Percent(percent)),
        (None, Some(labels)) if !labels.is_empty() => checked_labels(labels).map(RolloutStep::Labels),
        _ => Err(invalid_field("/steps", "a step has either a percent from 1 to 100, or labels")),
    }
}

/// `POST …/rollout`.
pub(crate) async fn roll_out(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let namespace = request::namespace(namespace)?;
    let (
        RolloutRequest {
            prefix,
            action,
            release,
            steps,
            pause_ms,
            deadline_ms,
            tolerance_percent,
            manual,
            force,
            ..
        },
        body,
    ) = request::json(&context, body).await?;
    let prefix = read::prefix(prefix)?;
    let of_start = pause_ms.or(deadline_ms).or(tolerance_percent).or((manual || force).then_some(0));
    let action = match (action, release, steps.len(), of_start) {
        (api::RolloutAction::Continue, None, 0, None) => {
            let replay = context.replay_key(namespace.as_str(), &body)?;
            let continued =
                Box::pin(app.service.continue_rollout(&context.caller, namespace, prefix, replay)).await?;
            return Ok(respond::json(StatusCode::OK, &continued.value, continued.revision));
        }
        (api::RolloutAction::Start, release, count @ ..=limits::ROLLOUT_STEPS_MAX, _) => {
            RolloutAction::Start {
                release,
                steps: steps.into_iter().map(step).collect::<Result<_, _>>()?,
                pause_ms: in_range(
                    "/pause_ms",
                    pause_ms.unwrap_or(default_pause_ms(count > 0)),
                    0,
                    limits::ROLLOUT_PAUSE_MS_MAX,
                )?,
            }
        }
        (api::RolloutAction::Start, ..) => {
            return Err(invalid_field(
                "/steps",
                format!("a rollout can have at most {} steps", limits::ROLLOUT_STEPS_MAX),
            ));
        }
        (api::RolloutAction::Rollback, release, 0, None) => RolloutAction::Rollback { release },
        (api::RolloutAction::Promote, None, 0, None) => RolloutAction::Promote,
        (api::RolloutAction::Abort, None, 0, None) => {
            RolloutAction::Abort { seen: None, reason: format!("aborted by {}", context.caller.requester()) }
        }
        _ => {
            return Err(invalid_field(
                "/action",
                "only start takes steps, pause_ms, deadline_ms, tolerance_percent, manual and force, and only start and rollback take release",
            ));
        }
    };
    if let (RolloutAction::Start { pause_ms, .. }, Some(deadline_ms)) = (&action, deadline_ms) {
        in_range("/deadline_ms", deadline_ms, pause_ms + 1, limits::ROLLOUT_DEADLINE_MS_MAX)?;
    }
    let tolerance_percent =
        tolerance_percent.map(|percent| in_range("/tolerance_percent", percent, 0, 99)).transpose()?;
    let options = RolloutOptions {
        tolerance_percent: tolerance_percent.and_then(|it| it.try_into().ok()),
        is_manual: manual,
    };
    let command = ReleaseCommand { namespace, prefix, action: ReleaseAction::Rollout(action) };
    change(
        &app,
        &context,
        command,
        RolloutSettings { deadline_ms, options, is_forced: force },
        &body,
        StatusCode::OK,
    )
    .await
}

/// `POST …/consumers`.
pub(crate) async fn report(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let namespace = request::namespace(namespace)?;
    let (mut report, _): (ConsumerReport, _) = request::json(&context, body).await?;
    check_prefixes(&report.prefixes)?;
    in_range("/wait_ms", report.wait_ms, 0, REPORT_WAIT_MS_MAX)?;
    in_range("/applied", report.applied, 0, Revision::MAX.as_u64())?;
    report.id = short_text("/id", report.id, limits::ID_BYTES_MAX)?;
    report.name = short_text("/name", report.name, limits::LABEL_BYTES_MAX)?;
    report.labels = checked_labels(report.labels)?;
    // A failure must count whatever its text is.
    report.error = report.error.map(|text| {
        text.char_indices()
            .take_while(|(at, _)| *at < limits::REASON_BYTES_MAX)
            .map(|(_, c)| if c.is_control() { ' ' } else { c })
            .collect()
    });
    let Revised { value, revision } = app.service.report_consumer(&context.caller, namespace, report).await?;
    let mut assignment = Assignment::default();
    assignment.revision = value.revision;
    assignment.release = value.contents.map(with_items);
    assignment.provisional = value.is_provisional;
    respond::page(&context, assignment, revision).await
}
