//! The operating state of the cluster, and its revision.

use std::ops::RangeInclusive;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use holdfast_api::ErrorCode;
use holdfast_api::operating::{OperatingChange, OperatingRequest, RaiseRevisionRequest};
use holdfast_core::Revision;
use holdfast_core::domain::OperatingCommand;
use holdfast_core::limits::{QUIET_MS_MAX, RAISED_REVISION_MAX};
use http::StatusCode;

use crate::error::ApiError;
use crate::request::{self, Context, invalid_field};
use crate::{App, respond};

/// `POST /v1/cluster/state`: retire or resume the cluster, end its quiet period, or limit its TTLs.
pub(crate) async fn change(State(app): State<Arc<App>>, request: Request) -> Result<Response, ApiError> {
    let (context, body) = Context::without_query(request)?;
    let admin = app.service.cluster_admin(&context.caller).await?;
    let (request, _) = request::json::<OperatingRequest>(&context, body).await?;
    if request.max_ttl_ms.is_some() && request.change != OperatingChange::LimitTtl {
        return Err(invalid_field("/max_ttl_ms", "max_ttl_ms needs the change limit-ttl"));
    }
    let command = match request.change {
        OperatingChange::LimitTtl => {
            check_range("max_ttl_ms", request.max_ttl_ms, 1_000..=QUIET_MS_MAX)?;
            let limited = admin.limit_leases(&request.cluster_id, request.max_ttl_ms).await?;
            return Ok(respond::json(StatusCode::OK, &limited.value, limited.revision));
        }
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

/// Checks an optional number of a request.
pub(crate) fn check_range(
    field: &str,
    value: Option<u64>,
    range: RangeInclusive<u64>,
) -> Result<(), ApiError> {
    if value.is_none_or(|value| range.contains(&value)) {
        return Ok(());
    }
    let detail = format!("{field} must be between {} and {}", range.start(), range.end());
    let mut error = ApiError::new(ErrorCode::OutOfRange, detail);
    error.0.pointer = Some(format!("/{field}"));
    Err(error)
}
