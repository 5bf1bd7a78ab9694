//! Streams of events (`text/event-stream`): config keys, locks, elections and sessions.
//!
//! An isolated node ends its streams, because their progress events would hide that they miss changes.

mod sse;

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::response::Response;
use axum::routing::{MethodRouter, get};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use holdfast_api::ErrorCode;
use holdfast_api::claims::ContestKind;
use holdfast_api::query::{Consistency, EventsQuery, Initial, WatchQuery};
use holdfast_api::watch::EventId;
use holdfast_core::Revision;
use holdfast_node::service::{InitialState, OpenWatch, WatchFrom};
use holdfast_node::watch::{Prefixes, Subject};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use http::{HeaderValue, StatusCode, header};
use serde::Deserialize;

use crate::error::ApiError;
use crate::lock_names::lock_ref;
use crate::request::{self, Context, invalid_header};
use crate::{App, locks, read, respond, sessions};

/// The most prefixes of one watch: enough for a program's own and shared keys. Each costs one comparison per
/// change.
pub(super) const PREFIXES_MAX: usize = 128;

/// The query of a watch of one key.
#[derive(Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeyWatchQuery {
    /// Watch exactly this key. Cannot be combined with `prefix`.
    #[param(required = false)]
    key: String,
    from_revision: Option<u64>,
    #[param(inline)]
    initial: Option<Initial>,
    #[param(inline)]
    consistency: Option<Consistency>,
}

/// `GET …/watch`: changes of config keys.
pub(crate) async fn config(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::with_keys(request);
    let namespace = request::namespace(namespace)?;
    let has = |name| {
        context.uri.query().unwrap_or_default().split('&').any(|pair| pair.split('=').next() == Some(name))
    };
    if has("key") {
        if has("prefix") {
            return Err(ApiError::new(ErrorCode::InvalidField, "key and prefix cannot be used together"));
        }
        let KeyWatchQuery { key, from_revision, initial, consistency } = read::query(&context)?;
        let subject = Subject::Config { namespace, prefixes: Prefixes::exact(context.key(key)?) };
        return open(&app, &context, subject, &EventsQuery { from_revision, initial, consistency }).await;
    }
    let WatchQuery { prefix, from_revision, initial, consistency } = read::query(&context)?;
    if prefix.len() > PREFIXES_MAX {
        let why = format!("a watch can have at most {PREFIXES_MAX} prefixes");
        return Err(ApiError::new(ErrorCode::InvalidField, why));
    }
    let prefixes = Prefixes::new(prefix.into_iter().map(read::prefix).collect::<Result<Vec<_>, _>>()?);
    let subject = Subject::Config { namespace, prefixes };
    let query = EventsQuery { from_revision, initial, consistency };
    open(&app, &context, subject, &query).await
}

/// `GET …/locks/{name}/events` and `GET …/elections/{name}/events`: claims that are queued, granted and
/// ended.
pub(crate) fn contest(kind: ContestKind) -> MethodRouter<Arc<App>> {
    get(
        move |State(app): State<Arc<App>>, Path((namespace, name)): Path<(String, String)>, request| async move {
            let (context, _) = Context::split(request);
            let lock = lock_ref(kind, namespace, name)?;
            let query = read::query(&context)?;
            open(&app, &context, Subject::Lock(lock), &query).await
        },
    )
}

/// `GET /v1/sessions/{id}/events`.
pub(crate) async fn session(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let id = crate::sessions::named(&app, &context, id).await?;
    let query = read::query(&context)?;
    open(&app, &context, Subject::Session(id), &query).await
}

/// Returns the position at which the client wants to begin.
fn position(context: &Context, query: &EventsQuery) -> Result<WatchFrom, ApiError> {
    let EventsQuery { from_revision, initial, consistency: _ } = query;
    let last_seen = context.header("last-event-id")?;
    if from_revision.is_some() && initial.is_some() {
        let why = "from_revision and initial cannot be used together";
        return Err(ApiError::new(ErrorCode::InvalidField, why));
    }
    if let Some(text) = last_seen {
        let EventId { history_id, revision } =
            text.parse().map_err(|invalid: holdfast_api::watch::InvalidEventId| {
                invalid_header("Last-Event-ID", &invalid.to_string())
            })?;
        let revision = if seeded_bugs::active(SeededBug::WatchResumeInclusive) {
            revision.saturating_sub(1)
        } else {
            revision
        };
        return Ok(WatchFrom::After { revision: Revision::new(revision), history: Some(history_id) });
    }
    Ok(match (from_revision, initial) {
        (Some(from), _) => {
            WatchFrom::After { revision: Revision::new(from.saturating_sub(1)), history: None }
        }
        (None, Some(Initial::State)) => WatchFrom::State,
        (None, None) => WatchFrom::Now,
    })
}

async fn open(
    app: &App,
    context: &Context,
    subject: Subject,
    query: &EventsQuery,
) -> Result<Response, ApiError> {
    let form = subject.form();
    let stale = query.consistency == Some(Consistency::Stale);
    let OpenWatch { history, after, initial, stream } =
        app.service.watch(&context.caller, subject, position(context, query)?, stale).await?;
    let permit = context.caller.permit();
    let state = match initial {
        Some(InitialState::Lock(lock)) => {
            permit.offload(move || sse::lock_state(locks::view(lock), history, after)).await?
        }
        Some(InitialState::Session(session)) => {
            permit.offload(move || sse::session_state(sessions::view(session), history, after)).await?
        }
        None => Bytes::new(),
    };
    permit.reserve_response(state.len()).await?;
    let request_id = context.header(holdfast_api::header::REQUEST_ID).ok().flatten().map(Arc::<str>::from);
    let frames = stream::unfold((stream, permit.take_result()), move |(mut stream, state_charge)| {
        // The connection asks for a frame once it has sent the state.
        drop(state_charge);
        let request_id = request_id.clone();
        async move {
            let parts = stream
                .next_encoded(move |frame| sse::frame(frame, history, form, request_id.as_deref()))
                .await?;
            Some((stream::iter(parts), (stream, None)))
        }
    });
    let preamble = stream::iter([Bytes::from([sse::RETRY, &state].concat())]);
    let body = Body::from_stream(preamble.chain(frames.flatten()).map(Ok::<Bytes, Infallible>));
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::OK;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream; charset=utf-8"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // A buffering proxy would delay the events.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(respond::with_revision(response, after))
}
