//! Decides whether a request may be retried after an error, and what its client learns if not.
//!
//! Only an error that changed nothing may always be retried. Once a response is lost, the error of a later attempt must not hide
//! that the outcome is unknown.
//!
//! A rejection says that no attempt was applied. After a lost response, it is therefore passed on only if the earlier attempt
//! can no longer execute: that one was bound to its term, and the rejection is from a later one.

use std::time::Duration;

use holdfast_core::domain::Rejection;
use holdfast_error::ServiceError;
use tokio::time::Instant;

/// How long a request waits for a leader: longer than an election, and shorter than a client's timeout.
const LEADER_TIMEOUT: Duration = Duration::from_millis(5_000);
/// How long an idempotent request is retried after a lost response. Half of the time after which an ended id may be
/// forgotten (`limits::TOMBSTONE_MS_MIN`), less what the last attempt may take.
const REPLAY_TIMEOUT: Duration = Duration::from_millis(20_000);

/// The effect of executing a request twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// It changes nothing.
    ReadOnly,
    /// The second time changes nothing.
    Idempotent,
    /// It is idempotent, and waits for a lock until this instant.
    WaitsUntil(Instant),
    /// It must not be executed twice.
    Once,
}

/// The failed attempts of one request.
pub(super) struct Attempts {
    effect: Effect,
    /// The error of the last attempt that may have been applied, and the last term in which such an attempt can still execute.
    lost: Option<(ServiceError, u64)>,
}

/// The consequence of a failed attempt.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Failure {
    /// The error for the client, unless another attempt follows.
    pub(super) error: ServiceError,
    /// The time from the start of the request in which another attempt may begin.
    pub(super) retry_within: Option<Duration>,
}

impl Attempts {
    pub(super) const fn new(effect: Effect) -> Self {
        Self { effect, lost: None }
    }

    /// Returns the error of an attempt that was never made, or that changed nothing. It says nothing about the earlier ones.
    pub(super) fn or_unknown(&self, error: ServiceError) -> ServiceError {
        self.lost.as_ref().map_or(error, |(lost, _)| lost.clone())
    }

    /// Records the error of an attempt in this term. `may_replay` says whether a retry on this node could still succeed.
    pub(super) fn failed(&mut self, error: ServiceError, term: u64, may_replay: bool) -> Failure {
        let pending_until = self.lost.as_ref().map(|(_, term)| *term);
        let retry_within = if let ServiceError::OutcomeUnknown { detail, .. } = &error {
            let is_replayed = self.effect != Effect::Once && may_replay;
            if is_replayed {
                self.lost = Some((ServiceError::unknown(detail, true), term.max(pending_until.unwrap_or(0))));
            }
            is_replayed.then_some(REPLAY_TIMEOUT)
        } else if lacks_leader(&error) {
            Some(LEADER_TIMEOUT)
        } else if pending_until.is_some() && error.is_lack_of_capacity() {
            Some(REPLAY_TIMEOUT)
        } else {
            // A denial and a retirement come before the replay lookup, so they say nothing about an earlier attempt.
            let is_undecided = error.denial_reason().is_some()
                || error.is_retired()
                || (Some(term) <= pending_until && !is_permanent(&error));
            if !is_undecided || self.effect == Effect::ReadOnly {
                return Failure { error, retry_within: None };
            }
            None
        };
        Failure { error: self.or_unknown(error), retry_within }
    }
}

const fn lacks_leader(error: &ServiceError) -> bool {
    matches!(
        error,
        ServiceError::NoLeader(_)
            | ServiceError::ShuttingDown(_)
            | ServiceError::Standby
            | ServiceError::Unsupported
    )
}

/// Returns whether an attempt that executes later gets the same error, or the error is no rejection at all.
fn is_permanent(error: &ServiceError) -> bool {
    if let ServiceError::Rejected(rejection) = error {
        return matches!(**rejection, Rejection::ClaimEnded { .. } | Rejection::SessionExpired { .. });
    }
    matches!(error, ServiceError::RejectedUnderKey(_) | ServiceError::WaitTimeout)
}

#[cfg(test)]
mod tests {
    use holdfast_core::domain::EndReason;

    use super::*;

    #[test]
    fn an_error_settles_a_lost_response_only_if_that_attempt_can_no_longer_change_it() {
        let lost = || ServiceError::unknown("lost", true);
        let no_leader = ServiceError::no_leader("none");
        let busy = ServiceError::Overloaded("busy".to_owned());
        let rejected = ServiceError::from(Rejection::SessionNotFound);
        let ended = ServiceError::from(Rejection::ClaimEnded { reason: EndReason::Released, token: None });
        let stored = ServiceError::RejectedUnderKey(Box::new(Rejection::SessionNotFound));
        let denied = ServiceError::Unauthenticated("expired".to_owned());
        let retired = ServiceError::from(Rejection::Retired);
        // The error and its term, whether the client gets it after a response was lost in term 2, and the time for a retry then.
        let table = [
            (&no_leader, 3, false, Some(LEADER_TIMEOUT)),
            (&busy, 3, false, Some(REPLAY_TIMEOUT)),
            (&rejected, 2, false, None),
            (&rejected, 3, true, None),
            (&ended, 2, true, None),
            (&stored, 2, true, None),
            (&denied, 3, false, None),
            (&retired, 3, false, None),
        ];
        for (error, term, settles, retry_within) in table {
            let mut attempts = Attempts::new(Effect::Idempotent);
            let first = attempts.failed(error.clone(), 1, true);
            assert_eq!(
                first,
                Failure { error: error.clone(), retry_within: retry_within.filter(|_| *error != busy) }
            );
            assert_eq!(
                attempts.failed(lost(), 2, true),
                Failure { error: lost(), retry_within: Some(REPLAY_TIMEOUT) }
            );
            let expected = if settles { error.clone() } else { lost() };
            assert_eq!(attempts.failed(error.clone(), term, true), Failure { error: expected, retry_within });
        }
    }

    #[test]
    fn only_a_request_that_is_safe_to_repeat_is_retried_after_a_lost_response() {
        for (effect, may_replay, retry_within) in [
            (Effect::ReadOnly, true, Some(REPLAY_TIMEOUT)),
            (Effect::Idempotent, false, None),
            (Effect::Once, true, None),
        ] {
            let lost = ServiceError::unknown("lost", effect != Effect::Once);
            assert_eq!(
                Attempts::new(effect).failed(lost.clone(), 2, may_replay),
                Failure { error: lost, retry_within }
            );
        }
    }

    #[test]
    fn the_rejection_of_a_read_needs_no_earlier_outcome() {
        let mut attempts = Attempts::new(Effect::ReadOnly);
        attempts.failed(ServiceError::unknown("lost", true), 2, true);
        assert_eq!(attempts.failed(Rejection::Retired.into(), 2, true).error, Rejection::Retired.into());
    }
}
