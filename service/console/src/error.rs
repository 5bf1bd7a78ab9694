//! Errors as screens.

use askama::Template;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use holdfast_core::InvalidName;
use holdfast_core::access::{Denial, NamePattern};
use holdfast_core::domain::Rejection;
use holdfast_node::service::ServiceError;

use crate::frame::Screen;

pub(crate) type Result<T> = std::result::Result<T, ConsoleError>;

#[derive(Debug, Template)]
#[template(path = "error.html")]
pub(crate) struct ConsoleError {
    pub(crate) status: StatusCode,
    heading: &'static str,
    pub(crate) detail: String,
    /// After a denied list, the names that the caller may read.
    pub(crate) allowed: Vec<NamePattern>,
    pub(crate) is_missing_key: bool,
}

impl ConsoleError {
    pub(crate) fn new(status: StatusCode, heading: &'static str, detail: impl ToString) -> Self {
        Self { status, heading, detail: detail.to_string(), allowed: Vec::new(), is_missing_key: false }
    }

    pub(crate) fn invalid(detail: impl ToString) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "Invalid input", detail)
    }

    pub(crate) fn not_found(detail: impl ToString) -> Self {
        Self::new(StatusCode::NOT_FOUND, "Not found", detail)
    }

    pub(crate) fn unauthenticated(detail: impl ToString) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "Not signed in", detail)
    }

    pub(crate) fn conflict(detail: impl ToString) -> Self {
        Self::new(StatusCode::CONFLICT, "Conflict", detail)
    }

    pub(crate) fn is_denied(&self) -> bool {
        self.status == StatusCode::FORBIDDEN
    }
}

impl IntoResponse for ConsoleError {
    fn into_response(self) -> Response {
        // A page that waits for a leader or for its subject to appear keeps trying.
        let is_live = self.status.is_server_error() || self.status == StatusCode::NOT_FOUND;
        let screen = Screen::new(self.heading, &self).with_status(self.status);
        Screen { is_live, error: Some(self.detail), ..screen }.into_response()
    }
}

impl From<InvalidName> for ConsoleError {
    fn from(invalid: InvalidName) -> Self {
        Self::invalid(invalid)
    }
}

impl From<ServiceError> for ConsoleError {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the console's operations cause no other error")]
    fn from(error: ServiceError) -> Self {
        let unavailable = |detail: String| Self::new(StatusCode::SERVICE_UNAVAILABLE, "Unavailable", detail);
        match error {
            ServiceError::Rejected(rejection) => (*rejection).into(),
            ServiceError::Denied(_) => Self::new(
                StatusCode::FORBIDDEN,
                "Not allowed",
                "This needs a valid admin token. Nothing was changed.",
            ),
            ServiceError::Unauthenticated(detail) => Self::unauthenticated(detail),
            ServiceError::KeyNotFound(detail) => Self { is_missing_key: true, ..Self::not_found(detail) },
            ServiceError::SchemaViolation(violation) => Self::invalid(violation),
            ServiceError::NeedsChoice(detail) => Self::conflict(detail),
            ServiceError::TooLarge(detail) => Self::invalid(detail),
            ServiceError::NoLeader(detail)
            | ServiceError::ShuttingDown(detail)
            | ServiceError::Overloaded(detail)
            | ServiceError::OutcomeUnknown { detail, .. }
            | ServiceError::Cluster(_, detail) => unavailable(detail),
            ServiceError::DiskFull => unavailable(ServiceError::DISK_FULL.to_owned()),
            ServiceError::Standby => unavailable(ServiceError::STANDBY.to_owned()),
            ServiceError::NotBootstrapped => {
                unavailable("This node does not belong to a cluster yet.".to_owned())
            }
            ServiceError::DiskReserve => unavailable("The disks are full. Nothing was changed.".to_owned()),
            ServiceError::Unsupported => {
                unavailable("The leader runs an older version that lacks this operation.".to_owned())
            }
            other => unavailable(format!("Unexpected error: {other:?}")),
        }
    }
}

impl From<Rejection> for ConsoleError {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the console's operations cause no other rejection")]
    fn from(rejection: Rejection) -> Self {
        let forbidden = |detail: String| Self::new(StatusCode::FORBIDDEN, "Not allowed", detail);
        match rejection {
            Rejection::Denied(denial) if denial.is_unauthenticated() => Self::unauthenticated(denial),
            Rejection::Denied(denial) => {
                let allowed =
                    if let Denial::Missing { allowed, .. } = &*denial { allowed.clone() } else { Vec::new() };
                Self { allowed, ..forbidden(denial.to_string()) }
            }
            Rejection::QuotaExceeded(exceeded) => forbidden(exceeded.to_string()),
            Rejection::Release(why) => Self::conflict(why),
            Rejection::NotFounded => ServiceError::NotBootstrapped.into(),
            Rejection::NamespaceNotFound => Self::not_found("The namespace does not exist."),
            Rejection::SessionNotFound => Self::not_found("The session does not exist."),
            Rejection::SessionExpired { .. } => Self::not_found("The session has ended."),
            Rejection::KeyNotFound => Self::not_found("The key does not exist."),
            Rejection::RevisionCompacted { .. } => Self::not_found("That revision has been compacted."),
            Rejection::FutureRevision { .. } => Self::not_found("That revision does not exist yet."),
            Rejection::RevisionMismatch { .. } => Self::conflict(
                "The key changed at the same moment, so nothing was written. Submit again to see the change.",
            ),
            Rejection::PrefixChanged { .. } => {
                Self::conflict("A key changed at the same moment, so nothing was written.")
            }
            Rejection::TokenMismatch { .. } => {
                Self::conflict("The lock is no longer held with this token. Nothing was released.")
            }
            other => Self::conflict(format!("The request was rejected: {other:?}")),
        }
    }
}
