//! Maps a failed call to an exit code, a description and advice.

use std::error::Error;

use holdfast_api::client::{AttemptError, ClientError, InvalidRequest, TlsFault};
use holdfast_api::terminal::printable;
use holdfast_api::{Applied, ErrorCode, Problem, duration};
use holdfast_runtime::error::root_cause;
use holdfast_runtime::exit::ExitReason;

/// Returns the help text that lists the exit codes of client commands.
pub fn exit_codes() -> String {
    let mut text = "Exit codes:\n  0  success\n".to_owned();
    for exit_reason in ExitReason::OF_CLIENT_COMMANDS {
        text.push_str(&format!("  {}  {}\n", exit_reason.code(), meaning(exit_reason)));
    }
    text.push_str(
        "\n`lock run` and `elect run` exit with the code of the command they run, or with 120 to 127.\n\
         `lock acquire`, `lock renew` and `lock release` fail with 120 to 125.\n\
         `serve`, `dev` and `restore` also use the codes from 10 up that `holdfast serve --help` lists,\n\
         and print the reason to standard error.",
    );
    text
}

/// Returns the meaning of an exit code, or an empty string for one that client commands do not use.
const fn meaning(exit_reason: ExitReason) -> &'static str {
    match exit_reason {
        ExitReason::Refused => {
            "negative result (`config diff`, `cluster health`, `can-i`), or an error not listed below"
        }
        ExitReason::Usage => "invalid command line",
        ExitReason::NotFound => "not found, or no longer exists",
        ExitReason::Conflict => "conflict with the current state, or a precondition failed",
        ExitReason::Unavailable => "cluster unavailable, timeout, or outcome unknown",
        ExitReason::Denied => "permission denied",
        ExitReason::Held => "the lock is held by another client",
        ExitReason::OutputClosed
        | ExitReason::DataInUse
        | ExitReason::DataUnwritable
        | ExitReason::DataForeign
        | ExitReason::DataNewer
        | ExitReason::DataOlder
        | ExitReason::DataDamaged
        | ExitReason::KeyMissing
        | ExitReason::AddressInUse
        | ExitReason::StorageFailed
        | ExitReason::ConsensusStopped
        | ExitReason::DiskFull => "",
    }
}

/// Returns the exit reason for a failed call.
pub fn exit_reason(error: &ClientError) -> ExitReason {
    match error {
        // The command line is valid in both cases.
        ClientError::Problem(problem) if problem.violation.is_some() || error.is_unsupported() => {
            ExitReason::Refused
        }
        ClientError::Problem(problem) => {
            problem.known_code().map_or_else(|| exit_reason_of_status(problem.status()), exit_reason_of)
        }
        // A foreign response means that Holdfast was not reached.
        ClientError::OutcomeUnknown { .. }
        | ClientError::Unreachable { .. }
        | ClientError::Protocol { .. } => ExitReason::Unavailable,
        ClientError::InvalidRequest(_) => ExitReason::Usage,
    }
}

/// Returns the exit reason for an error code that this version does not know.
const fn exit_reason_of_status(status: u16) -> ExitReason {
    match status {
        400 | 422 => ExitReason::Usage,
        401 | 403 => ExitReason::Denied,
        409 | 412 => ExitReason::Conflict,
        408 | 429 | 500.. => ExitReason::Unavailable,
        // This includes 404 and 410: a script would take `NotFound` to mean that its key does not exist.
        _ => ExitReason::Refused,
    }
}

/// Returns the exit reason for an error code.
const fn exit_reason_of(code: ErrorCode) -> ExitReason {
    match code {
        ErrorCode::InvalidJson
        | ErrorCode::InvalidField
        | ErrorCode::InvalidName
        | ErrorCode::InvalidHeader
        | ErrorCode::OutOfRange => ExitReason::Usage,
        ErrorCode::Unauthenticated | ErrorCode::Forbidden => ExitReason::Denied,
        ErrorCode::NamespaceNotFound
        | ErrorCode::SessionNotFound
        | ErrorCode::ClaimNotFound
        | ErrorCode::KeyNotFound
        | ErrorCode::MemberNotFound
        | ErrorCode::ClaimEnded
        | ErrorCode::SessionExpired => ExitReason::NotFound,
        ErrorCode::LockHeld => ExitReason::Held,
        ErrorCode::SessionExists
        | ErrorCode::ClaimConflict
        | ErrorCode::LockModeConflict
        | ErrorCode::WouldDeadlock
        | ErrorCode::NamespaceNotEmpty
        | ErrorCode::IdempotencyInFlight
        | ErrorCode::IdempotencyKeyReused
        | ErrorCode::AlreadyBootstrapped
        | ErrorCode::ChangeInFlight
        | ErrorCode::NotCaughtUp
        | ErrorCode::WouldLoseQuorum
        | ErrorCode::LastVoter
        | ErrorCode::RevisionMismatch
        | ErrorCode::StaleToken
        | ErrorCode::TokenMismatch
        | ErrorCode::MembershipChanged => ExitReason::Conflict,
        ErrorCode::WaitTimeout
        | ErrorCode::QueueFull
        | ErrorCode::Overloaded
        | ErrorCode::NoLeader
        | ErrorCode::ShuttingDown
        | ErrorCode::NotBootstrapped
        | ErrorCode::RevisionNotReached
        | ErrorCode::OutcomeUnknown
        | ErrorCode::DiskReserve => ExitReason::Unavailable,
        // Scripts must be able to distinguish an unreadable revision from a missing key.
        ErrorCode::FutureRevision
        | ErrorCode::RevisionCompacted
        | ErrorCode::HistoryChanged
        | ErrorCode::TooLarge
        | ErrorCode::RouteNotFound
        | ErrorCode::MethodNotAllowed
        | ErrorCode::UnsupportedMediaType => ExitReason::Refused,
    }
}

/// Describes the error, including the details that the server sent with its message.
pub fn describe(error: &ClientError) -> String {
    let mut text = error.to_string();
    match error {
        ClientError::Problem(problem) => {
            if problem.violation.is_some() {
                // It quotes the schema and the names in the value.
                text = printable(&text);
            }
            text.push_str(&holders(problem));
            if let Some(hint) = problem.hint.as_ref().filter(|_| problem.code() == ErrorCode::Forbidden) {
                text.push_str(&format!("\n  to allow it:{}", indented(hint)));
            }
            if problem.applied == Applied::Unknown {
                text.push_str("\n  warning: an earlier attempt of this request may have been applied");
            }
        }
        ClientError::Unreachable { attempts, last } if last.tls_fault().is_some() => {
            let cause = printable(&cause_of(last).unwrap_or_default());
            text = format!("{} (after {attempts} attempts: {cause})", describe_attempt(last));
        }
        ClientError::OutcomeUnknown { last, .. } | ClientError::Unreachable { last, .. } => {
            text.push_str(&cause_of(last).map(|cause| format!(": {cause}")).unwrap_or_default());
        }
        ClientError::Protocol { .. } | ClientError::InvalidRequest(_) => {}
    }
    text
}

/// Puts each line of a server's text on an indented line of its own.
pub(crate) fn indented(text: &str) -> String {
    text.lines().flat_map(|line| ["\n    ".to_owned(), printable(line)]).collect()
}

/// Describes a failed attempt briefly, without the URL of the request.
pub(crate) fn describe_attempt(attempt: &AttemptError) -> String {
    if let Some(fault) = attempt.tls_fault() {
        return format!("cannot connect: {fault}");
    }
    match (attempt, cause_of(attempt)) {
        (AttemptError::Connect(_), Some(cause)) => format!("cannot connect: {cause}"),
        (AttemptError::NoAnswer(_), Some(cause)) => format!("no response: {cause}"),
        _ => attempt.to_string(),
    }
}

/// Returns the root cause of a failed attempt, such as "Connection refused".
fn cause_of(attempt: &AttemptError) -> Option<String> {
    // The attempt's own source is part of its message.
    Some(root_cause(attempt.source()?.source()?).to_string())
}

/// Lists the holders of the requested lock.
fn holders(problem: &Problem) -> String {
    let mut text = String::new();
    for holder in problem.holders.iter().flatten() {
        text.push_str(&format!(
            "\n  held by {}, for {}, token {}",
            printable(holder.known_as()),
            duration::brief(holder.held_ms),
            holder.fencing_token
        ));
    }
    text
}

/// Returns advice, if there is any beyond the error message.
pub fn advice(error: &ClientError) -> Option<&'static str> {
    match error {
        // The usual advice for its code does not apply.
        ClientError::Problem(problem)
            if problem.code() == ErrorCode::NamespaceNotEmpty && cause(problem).is_some() =>
        {
            None
        }
        ClientError::Problem(problem) if problem.quota.is_some() => Some(
            "`holdfast whoami` shows the usage; an admin can raise the limit with `holdfast access quota put`",
        ),
        ClientError::Problem(problem)
            if problem.code() == ErrorCode::InvalidField && error.is_unsupported() =>
        {
            Some(
                "the node is older than this client and lacks this option; upgrade the cluster, or omit the option",
            )
        }
        ClientError::Problem(problem) if problem.violation.is_some() => {
            Some("correct the value; `holdfast config schema get PREFIX` shows the schema")
        }
        ClientError::Problem(problem) if cause(problem) == Some("schema-not-found") => {
            Some("`holdfast config schema list` shows the prefixes that have one")
        }
        ClientError::Problem(problem)
            if problem.code() == ErrorCode::NotCaughtUp && cause(problem) == Some("level-unsupported") =>
        {
            Some(
                "upgrade, start or remove the members that lack the cluster level, or else raise the cluster to that level; then retry",
            )
        }
        ClientError::Problem(problem) if cause(problem) == Some("quiet-period") => Some(
            "wait; if no earlier holder can still be working, an admin can end it with `holdfast cluster resume`",
        ),
        ClientError::Problem(problem) if cause(problem) == Some("disk-full") => {
            advice_on(ErrorCode::DiskReserve)
        }
        ClientError::Problem(problem) if cause(problem) == Some("standby") => {
            Some("add the address of the primary to --endpoint or HOLDFAST_ENDPOINT, or read with --stale")
        }
        ClientError::Problem(problem) if cause(problem) == Some("cluster-retired") => {
            Some("add the address of the promoted cluster to --endpoint or HOLDFAST_ENDPOINT")
        }
        ClientError::Problem(problem) if cause(problem) == Some("value-in-release") => {
            Some("`holdfast config release rm PREFIX NAME...` deletes releases")
        }
        ClientError::Problem(problem) if requires_tls(problem) => Some(
            "use https:// in --endpoint or HOLDFAST_ENDPOINT, and pass the cluster's CA with --ca-file or HOLDFAST_CA_FILE",
        ),
        ClientError::Problem(problem) => problem.known_code().map_or(
            Some("the node is newer than this client; upgrade holdfast for advice on this error"),
            advice_on,
        ),
        ClientError::Unreachable { last, .. } => Some(last.tls_fault().map_or(
            "check that the node is running and that --endpoint or HOLDFAST_ENDPOINT is its API address; \
             --timeout sets how long to retry",
            advice_on_tls,
        )),
        ClientError::OutcomeUnknown { .. } => {
            Some("the request may have been applied, or may still be; check before you retry")
        }
        ClientError::Protocol { .. } => Some("check that the endpoint is the API address of a Holdfast node"),
        ClientError::InvalidRequest(InvalidRequest::Path) => {
            Some("check the arguments, -n and HOLDFAST_NAMESPACE for an empty value or a stray '/'")
        }
        ClientError::InvalidRequest(_) => None,
    }
}

/// Returns whether a secure node rejected the request because it came over plain HTTP.
fn requires_tls(problem: &Problem) -> bool {
    cause(problem) == Some("tls-required")
}

pub(crate) fn cause(problem: &Problem) -> Option<&str> {
    problem.cause.as_deref()
}

fn advice_on_tls(fault: TlsFault) -> &'static str {
    if fault == TlsFault::NotTls {
        "with a token or a TLS setting, host:port means https://; use http:// if the node is in mode open, or check that the port is its API port"
    } else if fault == TlsFault::UnknownCa {
        "pass the cluster's CA certificate with --ca-file or HOLDFAST_CA_FILE"
    } else if fault == TlsFault::WrongName {
        "use one of the certificate's names in --endpoint, or pass it with --tls-server-name"
    } else {
        "check this machine's clock, and the certificate in the nodes' --tls-cert-file"
    }
}

const fn advice_on(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::Unauthenticated => {
            "pass a valid token with --token-file, HOLDFAST_TOKEN_FILE or HOLDFAST_TOKEN; admin tokens are in \
             the nodes' --admin-token-file"
        }
        ErrorCode::NamespaceNotFound => {
            "check -n or HOLDFAST_NAMESPACE against `holdfast namespace list`, or run `holdfast namespace \
             create NAME`"
        }
        ErrorCode::SessionNotFound | ErrorCode::SessionExpired => {
            "`holdfast session list` shows the active sessions"
        }
        ErrorCode::KeyNotFound => "`holdfast config list` shows the keys",
        ErrorCode::MemberNotFound => "`holdfast cluster status` lists the members",
        ErrorCode::NamespaceNotEmpty => {
            "delete its keys and releases, and release its claims first; `default` is never deleted"
        }
        ErrorCode::LockHeld => "`holdfast lock get NAME` shows the holders and waiters",
        ErrorCode::TokenMismatch => {
            "`holdfast lock get NAME` shows the current holder's fencing token, if there is one"
        }
        ErrorCode::RevisionMismatch => "read the key or prefix again, then retry if the change still applies",
        ErrorCode::AlreadyBootstrapped => {
            "add other nodes to this cluster with `holdfast cluster add`; to bootstrap a new cluster, use a \
             node with an empty data directory"
        }
        ErrorCode::ChangeInFlight => "retry when the change that is in progress has ended",
        ErrorCode::MembershipChanged => {
            "check `holdfast cluster status`, then retry if the change is still needed"
        }
        ErrorCode::NotCaughtUp => {
            "wait until `holdfast cluster status` shows the member as healthy with little lag, then retry"
        }
        ErrorCode::WouldLoseQuorum => {
            "recover or remove the unreachable and lagging members first; `holdfast cluster status` shows \
             them"
        }
        ErrorCode::LastVoter => "add and promote another node first",
        ErrorCode::NoLeader => {
            "a quorum of voters must be running and able to reach each other; `holdfast cluster status` \
             shows one node's view"
        }
        ErrorCode::NotBootstrapped => {
            "create a cluster with `holdfast cluster bootstrap`, or add the node to one with `holdfast \
             cluster add`"
        }
        ErrorCode::OutcomeUnknown => {
            "the request may have been applied, or may still be; check before you retry"
        }
        ErrorCode::RouteNotFound | ErrorCode::MethodNotAllowed => {
            "if --endpoint has a path, the proxy must remove it; otherwise the node may be older than this \
             client: compare `holdfast --version` with the node's version"
        }
        ErrorCode::FutureRevision => "`holdfast config history KEY` lists the revisions of a key",
        ErrorCode::StaleToken => {
            "the claim with this fencing token has ended; acquire the lock or campaign again"
        }
        ErrorCode::Overloaded | ErrorCode::ShuttingDown => "retry later, or list more nodes in --endpoint",
        ErrorCode::DiskReserve => {
            "free up disk space on the nodes or expand their volumes, or shorten the history with `holdfast config \
             retention` and delete keys, fewer at a time; `holdfast cluster gossip` shows the free space of each node"
        }
        ErrorCode::InvalidJson
        | ErrorCode::InvalidField
        | ErrorCode::InvalidName
        | ErrorCode::InvalidHeader
        | ErrorCode::Forbidden
        | ErrorCode::ClaimNotFound
        | ErrorCode::WaitTimeout
        | ErrorCode::SessionExists
        | ErrorCode::ClaimConflict
        | ErrorCode::LockModeConflict
        | ErrorCode::WouldDeadlock
        | ErrorCode::IdempotencyInFlight
        | ErrorCode::ClaimEnded
        | ErrorCode::RevisionCompacted
        | ErrorCode::HistoryChanged
        | ErrorCode::TooLarge
        | ErrorCode::UnsupportedMediaType
        | ErrorCode::OutOfRange
        | ErrorCode::IdempotencyKeyReused
        | ErrorCode::QueueFull
        | ErrorCode::RevisionNotReached => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_code_has_a_documented_exit_code() {
        let text = exit_codes();
        for code in ErrorCode::ALL {
            let exit_code = exit_reason(&Problem::new(code, "x").into()).code();
            assert!((1..=7).contains(&exit_code), "{code}: {exit_code}");
            assert!(text.contains(&format!("\n  {exit_code}  ")), "{code}: {text}");
        }
        assert!(!text.contains("  \n"), "an exit code without a meaning: {text}");
    }

    #[test]
    fn an_unknown_code_exits_by_its_status_but_never_as_not_found_or_held() {
        for (status, exit_code) in [(400, 2), (403, 6), (404, 1), (409, 4), (410, 1), (423, 1), (503, 5)] {
            let mut json = serde_json::json!(Problem::new(ErrorCode::LockHeld, "x"));
            json["code"] = "brand-new".into();
            json["status"] = status.into();
            let error = serde_json::from_value::<Problem>(json).unwrap().into();
            assert_eq!(exit_reason(&error).code(), exit_code, "{status}");
            assert!(describe(&error).contains("(brand-new)"));
        }
    }

    #[test]
    fn each_class_of_error_has_its_own_exit_code() {
        let exit_code = |code| exit_reason(&Problem::new(code, "x").into()).code();
        assert_eq!(exit_code(ErrorCode::LockHeld), 7);
        assert_eq!(exit_code(ErrorCode::KeyNotFound), 3);
        assert_eq!(exit_code(ErrorCode::RevisionMismatch), 4);
        assert_eq!(exit_code(ErrorCode::NoLeader), 5);
        assert_eq!(exit_code(ErrorCode::Forbidden), 6);
        assert_eq!(exit_code(ErrorCode::InvalidName), 2);
    }
}
