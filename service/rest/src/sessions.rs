//! Session routes: create, renew, read and end.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::query::EndSessionQuery;
use holdfast_api::sessions::{
    ClaimRef as ClaimRefView, ForceEndRequest, ForceEndView, KEEPALIVES_MAX, KeepaliveView,
    KeepalivesRequest, KeepalivesView, LiveState, SessionList, SessionRequest, SessionView,
};
use holdfast_api::{ErrorCode, path};
use holdfast_core::domain::{ClaimView, SessionSpec};
use holdfast_core::{FencingToken, SessionId, limits};
use holdfast_node::service::{GetSession, ListSessions, Renewed, Revised, SessionInfo};
use http::StatusCode;

use crate::claims::reserved;
use crate::error::ApiError;
use crate::lock_names::api_name;
use crate::read::{self, PageParams};
use crate::request::{self, Context, in_range, invalid_field, short_text};
use crate::{App, respond};

pub(crate) fn spec(request: SessionRequest) -> Result<SessionSpec, ApiError> {
    let SessionRequest { ttl_ms, name, labels, lock_delay_ms } = request;
    Ok(SessionSpec {
        ttl_ms: in_range(
            "/ttl_ms",
            ttl_ms.unwrap_or(limits::TTL_MS_DEFAULT),
            limits::TTL_MS_MIN,
            limits::TTL_MS_MAX,
        )?,
        name: short_text("/name", name.unwrap_or_default(), limits::LABEL_BYTES_MAX)?,
        labels: checked_labels(labels)?,
        lock_delay_ms: in_range("/lock_delay_ms", lock_delay_ms.unwrap_or(0), 0, limits::LOCK_DELAY_MS_MAX)?,
    })
}

pub(crate) fn checked_labels(labels: BTreeMap<String, String>) -> Result<BTreeMap<String, String>, ApiError> {
    if labels.len() > limits::SESSION_LABELS_MAX {
        let why = format!("there can be at most {} labels", limits::SESSION_LABELS_MAX);
        return Err(invalid_field("/labels", why));
    }
    labels
        .into_iter()
        .map(|(name, value)| {
            if name.is_empty() {
                return Err(invalid_field("/labels", "a label name must not be empty"));
            }
            let name = short_text("/labels", name, limits::LABEL_BYTES_MAX)?;
            Ok((name, short_text("/labels", value, limits::LABEL_BYTES_MAX)?))
        })
        .collect()
}

/// Returns the session that a request means by an id.
pub(crate) async fn named(app: &App, context: &Context, id: String) -> Result<SessionId, ApiError> {
    Ok(app.service.session_id(&context.caller, SessionId::new(id)?).await)
}

/// `PUT /v1/sessions/{id}`: creates the session unless it exists.
pub(crate) async fn put(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let id = SessionId::new(id)?;
    if id.is_reserved() {
        return Err(reserved("session"));
    }
    create(&app, &context, id, body).await
}

/// `POST /v1/sessions`: creates a session with an id that this node chooses.
pub(crate) async fn post(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let id = SessionId::new(context.chosen_id()?)?;
    let location = path::session(id.as_str());
    let keyed = context.idempotency_key()?.is_some();
    let created = create(&app, &context, id, body).await;
    let mut response = respond::created_at(created, &location, keyed.then_some(ErrorCode::SessionExists))?;
    if response.status() == StatusCode::OK {
        // A repeated POST gets the response of the first one.
        *response.status_mut() = StatusCode::CREATED;
    }
    Ok(response)
}

async fn create(app: &App, context: &Context, id: SessionId, body: Body) -> Result<Response, ApiError> {
    let (request, _) = request::json::<SessionRequest>(context, body).await?;
    let Revised { value: (session, created), revision } =
        app.service.create_session(&context.caller, &id, spec(request)?).await?;
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    respond::rendered(context, session.claims.len(), move || respond::json(status, &view(session), revision))
        .await
}

pub(crate) fn view(session: SessionInfo) -> SessionView {
    let SessionInfo { id, spec, create_revision, remaining_ms, claims, keys } = session;
    let SessionSpec { ttl_ms, name, labels, lock_delay_ms } = spec;
    SessionView {
        id: id.into(),
        ttl_ms,
        remaining_ms,
        name: respond::non_empty(name),
        labels,
        lock_delay_ms,
        create_revision: create_revision.as_u64(),
        claims: claims.iter().map(claim_ref).collect(),
        keys,
    }
}

fn claim_ref(claim: &ClaimView) -> ClaimRefView {
    ClaimRefView {
        namespace: claim.claim.lock.namespace.as_str().to_owned(),
        contest: api_name(&claim.claim.lock.lock),
        claim: claim.claim.claim.as_str().to_owned(),
        state: if claim.token.is_some() { LiveState::Held } else { LiveState::Queued },
        fencing_token: claim.token.map(FencingToken::as_u64),
    }
}

/// `POST /v1/sessions/{id}/keepalive`: renews the session. No log entry is written: the leader confirms its
/// leadership and records the renewal in memory.
pub(crate) async fn keepalive(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let id = named(&app, &context, id).await?;
    if request::has_parameters(&context, body).await? {
        return Err(ApiError::new(ErrorCode::TooLarge, "a keepalive request must not have a body"));
    }
    let renewed = app.service.keepalive(&context.caller, id).await?;
    respond::rendered(&context, renewed.claims.len(), move || {
        respond::json(StatusCode::OK, &keepalive_view(&renewed), renewed.revision)
    })
    .await
}

fn keepalive_view(Renewed { ttl_ms, remaining_ms, claims, .. }: &Renewed) -> KeepaliveView {
    KeepaliveView {
        ttl_ms: *ttl_ms,
        remaining_ms: *remaining_ms,
        claims: claims.iter().map(claim_ref).collect(),
    }
}

/// `POST /v1/keepalives`: renews several sessions.
pub(crate) async fn keepalives(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let (KeepalivesRequest { sessions, .. }, _) = request::json(&context, body).await?;
    if sessions.len() > KEEPALIVES_MAX {
        return Err(invalid_field(
            "/sessions",
            format!("one request can renew at most {KEEPALIVES_MAX} sessions"),
        ));
    }
    let mut chosen = BTreeMap::new();
    for id in sessions {
        let id = SessionId::new(id)?;
        chosen.insert(app.service.new_session_id(&context.caller, &id), id);
    }
    let renewed = app.service.keepalive_many(&context.caller, chosen.keys().cloned().collect()).await?;
    let revision =
        renewed.iter().map(|(_, one)| one.revision).max().unwrap_or_else(|| app.service.revision());
    respond::rendered(&context, renewed.iter().map(|(_, one)| one.claims.len()).sum(), move || {
        let mut view = KeepalivesView::default();
        view.renewed
            .extend(renewed.into_iter().map(|(id, one)| (chosen[&id].to_string(), keepalive_view(&one))));
        respond::json(StatusCode::OK, &view, revision)
    })
    .await
}

/// `GET /v1/sessions/{id}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let id = named(&app, &context, id).await?;
    let read = app.service.read(&context.caller, read::mode(&context)?, GetSession(id)).await?;
    respond::rendered(&context, read.value.claims.len(), move || {
        respond::json(StatusCode::OK, &view(read.value), read.revision)
    })
    .await
}

/// `GET /v1/sessions`: live sessions with their claims, by id.
pub(crate) async fn list(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let page = PageParams::of(&context)?;
    let query = ListSessions(page.request(SessionId::new)?);
    let Revised { value, revision } = app.service.read(&context.caller, page.mode, query).await?;
    respond::rendered(&context, value.items.len(), move || {
        let items = value.items.into_iter().map(view).collect();
        let next_cursor = read::next_cursor(value.next, revision);
        respond::json(
            StatusCode::OK,
            &SessionList { items, revision: revision.as_u64(), next_cursor },
            revision,
        )
    })
    .await
}

/// `DELETE /v1/sessions/{id}`: end it and release everything.
pub(crate) async fn delete(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let EndSessionQuery { lost, .. } = read::query(&context)?;
    let id = named(&app, &context, id).await?;
    Ok(respond::no_content(if lost {
        Box::pin(app.service.forfeit_session(&context.caller, id)).await?
    } else {
        app.service.end_session(&context.caller, id).await?
    }))
}

/// `POST /v1/sessions/{id}/force-end`: ends the session of another client.
pub(crate) async fn force_end(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let id = named(&app, &context, id).await?;
    let (ForceEndRequest { now }, _) = request::json(&context, body).await?;
    let mut view = ForceEndView::default();
    let revision = if now {
        Box::pin(app.service.forfeit_session(&context.caller, id)).await?
    } else if id.owns_only_keys() {
        let why = "the locks of etcd and ZooKeeper clients are keys, which pass on at once; if the client is known to \
                   be dead, use --now (the field `now`)";
        return Err(invalid_field("/now", why));
    } else {
        let revoked = Box::pin(app.service.revoke_session(&context.caller, id)).await?;
        view.opens_in_ms = Some(revoked.value);
        revoked.revision
    };
    Ok(respond::json(StatusCode::OK, &view, revision))
}
