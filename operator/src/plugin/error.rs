//! The plugin's errors, each with its exit code, cause and remedy.

use std::error::Error;

use holdfast_api::client::{AttemptError, ClientError};
use holdfast_api::{Applied, ErrorCode};
use holdfast_crds::names;
use holdfast_runtime::error::root_cause;

use crate::exit::ExitReason;
use crate::kubernetes::describe_error;

/// The failure of a command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(super) struct PluginError {
    /// Determines the exit code.
    pub(super) exit: ExitReason,
    /// The cause and the remedy.
    pub(super) reason: String,
}

impl PluginError {
    /// Creates an error without a remedy.
    pub(super) fn new(exit: ExitReason, reason: impl Into<String>) -> Self {
        Self { exit, reason: reason.into() }
    }

    /// Creates an error with a remedy. `what` follows "cannot", as in "read the pods".
    pub(super) fn with_advice(exit: ExitReason, what: &str, why: &str, next: &str) -> Self {
        Self::new(exit, format!("cannot {what}: {why}\n  next:  {next}"))
    }

    /// Converts a failed request to the API server. `may` is the RBAC permission that it needs, as in "get
    /// secrets".
    pub(super) fn of_kubernetes(what: &str, may: &str, error: &kube::Error) -> Self {
        let why = describe_error(error);
        let kube::Error::Api(status) = error else {
            let next = "check the connection with `kubectl version` and the context with \
                        `kubectl config current-context`";
            return Self::with_advice(ExitReason::Unavailable, what, &why, next);
        };
        if status.is_forbidden() {
            let next = format!("request RBAC permission to {may}");
            return Self::with_advice(ExitReason::Denied, what, &why, &next);
        }
        let exit = match status.code {
            401 => ExitReason::Denied,
            404 => ExitReason::NotFound,
            409 => ExitReason::Conflict,
            500.. => ExitReason::Unavailable,
            _ => ExitReason::Refused,
        };
        Self::new(exit, format!("cannot {what}: {why}"))
    }

    /// Converts a failed request to the members. `extra` is further context, such as the error of a
    /// port-forward.
    pub(super) fn of_members(cluster: &str, what: &str, error: &ClientError, extra: Option<&str>) -> Self {
        let mut reason = format!("cannot {what}: {error}");
        if let ClientError::OutcomeUnknown { last, .. } | ClientError::Unreachable { last, .. } = error
            && let Some(cause) = cause_of(last)
        {
            reason.push_str(&format!(": {cause}"));
        }
        if let ClientError::Problem(problem) = error
            && problem.applied == Applied::Unknown
        {
            reason.push_str("\n  note:  an earlier attempt of this request may have been applied");
        }
        if let Some(extra) = extra {
            reason.push_str(&format!("\n  note:  {extra}"));
        }
        if let Some(next) = advice(cluster, error) {
            reason.push_str(&format!("\n  next:  {next}"));
        }
        Self::new(exit_reason_of(error), reason)
    }
}

/// Maps a client error to an exit reason. The HTTP status is enough for nearly all errors that the plugin can
/// get.
fn exit_reason_of(error: &ClientError) -> ExitReason {
    match error {
        ClientError::Problem(problem) if problem.code() == ErrorCode::RouteNotFound => ExitReason::Refused,
        ClientError::Problem(problem) => match problem.status() {
            400 | 422 => ExitReason::Usage,
            401 | 403 => ExitReason::Denied,
            404 | 410 => ExitReason::NotFound,
            409 | 412 => ExitReason::Conflict,
            408 | 429 | 503 | 504 | 507 => ExitReason::Unavailable,
            _ => ExitReason::Refused,
        },
        ClientError::InvalidRequest(_) => ExitReason::Usage,
        ClientError::OutcomeUnknown { .. }
        | ClientError::Unreachable { .. }
        | ClientError::Protocol { .. } => ExitReason::Unavailable,
    }
}

/// Returns the remedy, if the error's own message lacks one.
fn advice(cluster: &str, error: &ClientError) -> Option<String> {
    match error {
        ClientError::Problem(problem) => advice_on(cluster, problem.code()),
        ClientError::Unreachable { .. } => Some(why_hint(cluster)),
        ClientError::OutcomeUnknown { .. } => Some(
            "the request may have been applied or may still be; check the current state before you retry"
                .to_owned(),
        ),
        ClientError::Protocol { .. } | ClientError::InvalidRequest(_) => None,
    }
}

fn advice_on(cluster: &str, code: ErrorCode) -> Option<String> {
    if code == ErrorCode::Unauthenticated || code == ErrorCode::Forbidden {
        let secret = names::keys_secret(cluster);
        return Some(format!("the admin token is in Secret {secret}; request RBAC permission to get it"));
    }
    if code == ErrorCode::NamespaceNotFound {
        let both = "--holdfast-namespace selects the Holdfast namespace; -n selects the Kubernetes namespace";
        return Some(both.to_owned());
    }
    (code.status() == 503).then(|| why_hint(cluster))
}

fn why_hint(cluster: &str) -> String {
    format!("run `kubectl holdfast why {cluster}` to see the operator's plan")
}

/// Returns the root cause of a failed attempt, such as "Connection refused". Skips the direct source, which
/// the attempt's message includes.
fn cause_of(attempt: &AttemptError) -> Option<String> {
    Some(root_cause(attempt.source()?.source()?).to_string())
}

#[cfg(test)]
mod tests {
    use holdfast_api::Problem;
    use kube::core::Status;

    use super::{ErrorCode, ExitReason, PluginError};
    use crate::exit::EXIT_CODES;

    fn rejected(code: ErrorCode) -> PluginError {
        PluginError::of_members("prod", "transfer leadership", &Problem::new(code, "no").into(), None)
    }

    #[test]
    fn member_errors_have_the_exit_codes_of_the_holdfast_command() {
        for (code, exit_code) in [
            (ErrorCode::InvalidName, 2),
            (ErrorCode::Unauthenticated, 6),
            (ErrorCode::NamespaceNotFound, 3),
            (ErrorCode::MemberNotFound, 3),
            (ErrorCode::RouteNotFound, 1),
            (ErrorCode::ChangeInFlight, 4),
            (ErrorCode::NoLeader, 5),
            (ErrorCode::OutcomeUnknown, 5),
            (ErrorCode::DiskReserve, 5),
        ] {
            let exit = rejected(code).exit;
            assert_eq!(exit.code(), exit_code, "{code}");
            assert!(EXIT_CODES.contains(&format!("\n  {exit_code}  ")), "{code}");
        }
    }

    #[test]
    fn an_error_names_its_remedy() {
        let token = rejected(ErrorCode::Unauthenticated);
        assert!(token.reason.ends_with(
            "\n  next:  the admin token is in Secret prod-keys; request RBAC permission to get it"
        ));
        let leaderless = rejected(ErrorCode::NoLeader);
        assert!(leaderless.reason.ends_with("run `kubectl holdfast why prod` to see the operator's plan"));
    }

    #[test]
    fn a_forbidden_request_names_the_missing_permission() {
        let status = Status::failure("pods is forbidden", "Forbidden").with_code(403);
        let error =
            PluginError::of_kubernetes("list the pods", "list pods", &kube::Error::Api(status.boxed()));
        assert_eq!(error.exit, ExitReason::Denied);
        assert_eq!(
            error.reason,
            "cannot list the pods: pods is forbidden\n  next:  request RBAC permission to list pods"
        );
    }
}
