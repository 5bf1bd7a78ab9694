//! `POST /v1/cluster/members/{id}/rebuild`: give a member the state of the leader.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use bytes::Bytes;
use holdfast_api::ErrorCode;
use holdfast_api::cluster::RebuildView;
use holdfast_node::auth::{Resource, Verb};
use holdfast_raft::RebuildError;
use http::StatusCode;

use crate::App;
use crate::cluster::{api_id, path_id};
use crate::dispatch::{Call, dispatch};
use crate::error::{self, ApiError};
use crate::request::Context;
use crate::respond;

/// Begins the rebuild or waits for the one that is under way.
pub(crate) async fn post(
    State(app): State<Arc<App>>,
    Path(id): Path<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, _) = Context::without_query(request)?;
    app.authorize(&context, Verb::Administer, &[Resource::Cluster])?;
    let id = path_id(&id)?;
    let no_body = |_| Bytes::new();
    dispatch(&app, Call::same(&context, &no_body, false), || async {
        let rebuilt = app.raft.rebuild(id, &app.peers).await.map_err(problem)?;
        let view = RebuildView { id: api_id(id), rebuilt };
        Ok(respond::json(StatusCode::OK, &view, app.raft.applied().revision))
    })
    .await
}

fn problem(failure: RebuildError) -> ApiError {
    let detail = failure.to_string();
    match failure {
        RebuildError::NotLeading => error::no_leader("this node is not the leader; nothing was changed"),
        RebuildError::NotMember(_) => ApiError::new(ErrorCode::MemberNotFound, detail),
        RebuildError::Failed { .. } => ApiError::new(ErrorCode::NotCaughtUp, detail),
        RebuildError::Unknown { .. } => error::outcome_unknown(detail, true),
    }
}
