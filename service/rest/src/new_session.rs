//! The field `new_session` of an acquire request, which creates the claim's session in the same commit.

use holdfast_api::sessions::SessionRequest;
use holdfast_core::SessionId;
use holdfast_core::domain::{Rejection, SessionSpec};
use holdfast_node::service::ServiceError;

use crate::claims::reserved;
use crate::error::{self, ApiError};
use crate::request::{Context, invalid_field};
use crate::{App, sessions};

const POINTER: &str = "/new_session";

/// A session to create, unless it exists.
pub(super) struct NewSession {
    id: SessionId,
    spec: SessionSpec,
}

impl NewSession {
    /// Validates the field, and the field `session` beside it.
    pub(super) fn parse(id: Option<&str>, request: Option<SessionRequest>) -> Result<Option<Self>, ApiError> {
        let Some(request) = request else { return Ok(None) };
        let id =
            id.ok_or_else(|| invalid_field(POINTER, "new_session requires session, the id to create"))?;
        let id = SessionId::new(id)?;
        if id.is_reserved() {
            return Err(reserved("session"));
        }
        let spec = sessions::spec(request).map_err(|mut error| {
            error.0.pointer = error.0.pointer.take().map(|pointer| format!("{POINTER}{pointer}"));
            error
        })?;
        Ok(Some(Self { id, spec }))
    }

    /// Creates the session and runs `acquire` at the same time, so that their entries share a commit.
    pub(super) async fn create_with<T, F: Future<Output = Result<T, ServiceError>>>(
        self,
        app: &App,
        context: &Context,
        acquire: impl Fn(SessionId) -> F,
    ) -> Result<T, ApiError> {
        let id = app.service.new_session_id(&context.caller, &self.id);
        let create = Box::pin(app.service.create_session(&context.caller, &self.id, self.spec));
        if app.service.knows_session(&id) {
            // The settings are compared before a claim is added.
            let (session, _) = create.await?.value;
            return Ok(Box::pin(acquire(session.id)).await?);
        }
        // `biased` polls the creation first, so that it is proposed ahead of the claim.
        let (created, mut acquired) = tokio::join!(biased; create, Box::pin(acquire(id.clone())));
        if is_rejected_as(&created, &Rejection::SessionExists) {
            // This node was behind. It is not any more when the request is repeated.
            let detail = "the session exists with different settings, and the claim may have been added";
            return Err(error::outcome_unknown(detail, true));
        }
        let is_created = created.is_ok();
        let was_taken = created.as_ref().is_ok_and(|created| created.value.0.id != id);
        // The claim may have overtaken it all the same, for instance in a retry after a change of leader.
        if was_taken || is_rejected_as(&acquired, &Rejection::SessionNotFound) {
            acquired = Box::pin(acquire(created?.value.0.id)).await;
        }
        acquired.map_err(|error| {
            let mut error = ApiError::from(error);
            if is_created {
                error.0.detail =
                    error.0.detail.replace("nothing was changed", "only the session was created");
            }
            error
        })
    }
}

fn is_rejected_as<T>(result: &Result<T, ServiceError>, expected: &Rejection) -> bool {
    matches!(result, Err(ServiceError::Rejected(rejection)) if **rejection == *expected)
}
