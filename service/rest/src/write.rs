//! Proposes the writes that accept an `Idempotency-Key`.

use holdfast_api::ErrorCode;
use holdfast_core::Revision;
use holdfast_core::domain::{Command, ReplayKey, Success};

use crate::App;
use crate::error::{self, ApiError};

/// Proposes a command, and returns its result with the store's revision after it.
pub(super) async fn propose(
    app: &App,
    command: Command,
    replay: Option<ReplayKey>,
) -> Result<(Success, Revision), ApiError> {
    let has_key = replay.is_some();
    let applied =
        app.raft.propose(command, replay).await.map_err(|failure| error::from_propose(failure, has_key))?;
    match applied.outcome.map_err(error::from_rejection) {
        Ok(success) => Ok((success, applied.revision)),
        // The state machine stores every rejection under the key, so the identical request cannot succeed later.
        Err(limit) if has_key && limit.code() == ErrorCode::Overloaded => Err(limit.map(|mut problem| {
            problem.retryable = false;
            problem.retry_after_ms = None;
            problem
                .detail
                .push_str("; this response is stored under the Idempotency-Key, so retry with a new key");
            problem
        })),
        Err(rejection) => Err(rejection),
    }
}
