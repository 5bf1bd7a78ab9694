//! Lock routes: reading holders and waiters, listing, maintenance holds and forced releases.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use holdfast_api::claims::ContestKind;
use holdfast_api::holds::{LockStatus, LockStatusList, MaintenanceRequest};
use holdfast_api::locks::{
    EtcdContenderView, EtcdLockList, EtcdLockView, ForceReleaseRequest, ForceReleaseView, LockView,
    QUEUE_SHOWN_IN_LIST_MAX, QueuedView,
};
use holdfast_core::domain::{Contender, EtcdLock, LockKind, LockRef, Maintenance};
use holdfast_core::{ConfigKey, FencingToken, LockName, Revision, limits};
use holdfast_node::service::{ForceReleased, GetLock, ListEtcdLocks, ListLocks, LockInfo, Revised};
use http::StatusCode;
use serde::Serialize;

use crate::error::{self, ApiError};
use crate::lock_names::{api_mode, kind_and_name, lock_ref};
use crate::read::{self, PageParams};
use crate::request::{self, Context, in_range, invalid_field, short_text};
use crate::{App, respond};

/// Returns the view of a lock, or of an election as a lock.
pub(crate) fn view(info: LockInfo) -> LockView {
    let LockInfo { lock, state: found, .. } = info;
    let queue = found.queue.into_iter().zip(1..).map(|(waiter, position)| QueuedView {
        claim: waiter.claim.as_str().to_owned(),
        session: waiter.session.as_str().to_owned(),
        label: respond::non_empty(waiter.label),
        mode: api_mode(waiter.mode).0,
        permits: api_mode(waiter.mode).1,
        position,
        waiting_ms: waiter.waited_ms,
    });
    LockView {
        namespace: lock.namespace.as_str().to_owned(),
        name: kind_and_name(&lock.lock).1.to_owned(),
        mode: found.mode.map(|mode| api_mode(mode).0),
        permits: found.mode.and_then(|mode| api_mode(mode).1),
        of: found.mode.and_then(|mode| match mode.kind() {
            LockKind::Permits { of } => Some(of),
            LockKind::Exclusion => None,
        }),
        holders: found.holders.iter().map(error::holder_view).collect(),
        queue: queue.collect(),
        last_token: found.last_token.as_u64(),
        delay_remaining_ms: Some(found.delay_remaining_ms).filter(|ms| *ms != 0),
    }
}

fn status(mut info: LockInfo) -> LockStatus {
    let hold = info.hold.take();
    LockStatus::new(view(info), hold)
}

/// `GET …/locks/{name}`.
pub(crate) async fn get(
    State(app): State<Arc<App>>,
    Path((namespace, name)): Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let lock = lock_ref(ContestKind::Lock, namespace, name)?;
    show(&app, request, lock, status).await
}

/// Handles a read of a lock, or of an election as a lock.
pub(super) async fn show<V: Serialize>(
    app: &App,
    request: Request,
    lock: LockRef,
    view: impl FnOnce(LockInfo) -> V + Send + 'static,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let read = app.service.read(&context.caller, read::mode(&context)?, GetLock(lock)).await?;
    let holders = read.value.state.holders.len();
    respond::rendered(&context, holders, move || {
        respond::json(StatusCode::OK, &view(read.value), read.revision)
    })
    .await
}

/// `GET …/locks`: locks that are used or were recently.
pub(crate) async fn list(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let page = PageParams::of(&context)?;
    let query =
        ListLocks { namespace, page: page.request(LockName::new)?, queue_max: QUEUE_SHOWN_IN_LIST_MAX };
    let Revised { value, revision } = app.service.read(&context.caller, page.mode, query).await?;
    let mut list = LockStatusList::default();
    list.items = value.items.into_iter().map(status).collect();
    list.revision = revision.as_u64();
    list.next_cursor = read::next_cursor(value.next, revision);
    respond::page(&context, list, revision).await
}

fn etcd_view(EtcdLock { prefix, holder, queue }: EtcdLock) -> EtcdLockView {
    let contender = |Contender { create_revision, key, session }| EtcdContenderView {
        key: key.into(),
        session: session.into(),
        create_revision: create_revision.as_u64(),
    };
    let mut name = String::from(prefix);
    name.pop();
    EtcdLockView { name, holder: holder.map(contender), queue: queue.into_iter().map(contender).collect() }
}

/// `GET …/etcd-locks`: the locks and elections of etcd clients.
pub(crate) async fn list_etcd(
    State(app): State<Arc<App>>,
    Path(namespace): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::split(request);
    let namespace = request::namespace(namespace)?;
    let params = PageParams::of(&context)?;
    let page = params.request(ConfigKey::from_text)?;
    let query = ListEtcdLocks { namespace, page, queue_max: QUEUE_SHOWN_IN_LIST_MAX };
    let Revised { value, revision } = app.service.read(&context.caller, params.mode, query).await?;
    let list = EtcdLockList {
        items: value.items.into_iter().map(etcd_view).collect(),
        revision: revision.as_u64(),
        next_cursor: read::next_cursor(value.next, revision),
    };
    respond::page(&context, list, revision).await
}

/// `POST …/locks/{name}/force-release`.
pub(crate) async fn force_release(
    State(app): State<Arc<App>>,
    Path((namespace, lock)): Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let lock = lock_ref(ContestKind::Lock, namespace, lock)?;
    let admin = app.service.lock_admin(&context.caller, lock.clone()).await?;
    let (ForceReleaseRequest { fencing_token, reason, now }, sent) = request::json(&context, body).await?;
    let reason = short_text("/reason", reason, limits::REASON_BYTES_MAX)?;
    let token = FencingToken::of_grant(Revision::new(fencing_token));
    let replay = context.replay_key(lock.namespace.as_str(), &sent)?;
    let released = admin.force_release(token, reason, now, replay).await?;
    let (ForceReleased { claim, session, revision }, opens_in_ms) = released.value;
    let view = ForceReleaseView {
        claim: claim.into(),
        session: session.into(),
        fencing_token,
        revision: revision.as_u64(),
        opens_in_ms,
    };
    Ok(respond::json(StatusCode::OK, &view, released.revision))
}

/// `POST …/holds/{name}`: closes the lock for maintenance.
pub(crate) async fn close(
    State(app): State<Arc<App>>,
    Path((namespace, lock)): Path<(String, String)>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let lock = lock_ref(ContestKind::Lock, namespace, lock)?;
    app.service.check_may_close(&context.caller, &lock).await?;
    let (MaintenanceRequest { for_ms, reason, by, .. }, sent) = request::json(&context, body).await?;
    if reason.is_empty() {
        return Err(invalid_field("/reason", "give a reason, which refused callers are shown"));
    }
    let replay = context.replay_key(lock.namespace.as_str(), &sent)?;
    let maintenance = Maintenance {
        lock,
        for_ms: in_range("/for_ms", for_ms, 1, limits::MAINTENANCE_MS_MAX)?,
        by: short_text("/by", by.unwrap_or_default(), limits::LABEL_BYTES_MAX)?,
        reason: short_text("/reason", reason, limits::REASON_BYTES_MAX)?,
    };
    let closed = app.service.close_lock(&context.caller, maintenance, replay).await?;
    Ok(respond::json(StatusCode::OK, &closed.value, closed.revision))
}
