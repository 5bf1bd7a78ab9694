//! The operating state of the cluster, and its revision.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use holdfast_api::ErrorCode;
use holdfast_api::operating::{OperatingChange, OperatingRequest, RaiseRevisionRequest};
use holdfast_core::Revision;
use holdfast_core::domain::OperatingCommand;
use holdfast_core::limits::RAISED_REVISION_MAX;
use http::StatusCode;

use crate::error::ApiError;
use crate::request::{self, Context, invalid_field};
use crate::{App, respond};

/// `POST /v1/cluster/state`: retire or resume the cluster, or end its quiet period.
pub(crate) async fn change(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let admin = app.service.cluster_admin(&context.caller).await?;
    let (request, _) = request::json::<OperatingRequest>(&context, body).await?;
    let command = match request.change {
        OperatingChange::Retire => OperatingCommand::Retire,
        OperatingChange::Resume => OperatingCommand::Resume,
        OperatingChange::EndQuietPeriod => OperatingCommand::Quiet { period_ms: 0 },
        OperatingChange::Unknown(_) | _ => {
            let detail = format!("change must be one of {}", OperatingChange::NAMES.join(", "));
            return Err(invalid_field("/change", detail));
        }
    };
    let changed = admin.operate(&request.cluster_id, command).await?;
    Ok(respond::json(StatusCode::OK, &changed.value, changed.revision))
}

/// `POST /v1/cluster/revision`: raise the revision.
pub(crate) async fn raise_revision(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let admin = app.service.cluster_admin(&context.caller).await?;
    let (request, _) = request::json::<RaiseRevisionRequest>(&context, body).await?;
    if RAISED_REVISION_MAX < request.revision {
        let mut error =
            ApiError::new(ErrorCode::OutOfRange, format!("revision must be at most {RAISED_REVISION_MAX}"));
        error.0.pointer = Some("/revision".to_owned());
        return Err(error);
    }
    let command = OperatingCommand::RaiseRevision { revision: Revision::new(request.revision) };
    let raised = admin.operate(&request.cluster_id, command).await?;
    Ok(respond::json(StatusCode::OK, &raised.value, raised.revision))
}
