//! The reasons why a standby does not follow its primary. None of them changes its data.

use std::error::Error;
use std::fmt::Display;

use holdfast_api::client::ClientError;
use holdfast_api::terminal::printable;
use holdfast_raft::supported_level;
use holdfast_runtime::error::root_cause;

/// A reason, as the status reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    /// One of those that `StandbyView` lists.
    pub(super) cause: &'static str,
    pub(super) detail: String,
}

impl Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.detail)
    }
}

impl Problem {
    pub(super) const DENIED: &str = "denied";

    pub(super) fn new(cause: &'static str, detail: impl Display) -> Self {
        // It can quote a response.
        Self { cause, detail: printable(&detail.to_string()) }
    }

    pub(super) fn of_request(error: &ClientError) -> Self {
        match error {
            ClientError::Problem(problem) if matches!(problem.status(), 401 | 403) => Self::new(
                Self::DENIED,
                format_args!("{error}; the token in --standby-token-file needs the role backup"),
            ),
            ClientError::Protocol { .. } => Self::invalid(error),
            ClientError::Problem(_) | ClientError::InvalidRequest(_) => Self::new("unreachable", error),
            ClientError::Unreachable { last, .. } | ClientError::OutcomeUnknown { last, .. } => {
                Self::of_transfer(last)
            }
        }
    }

    pub(super) fn of_transfer(error: &(dyn Error + 'static)) -> Self {
        // The root cause names a refused connection or a bad certificate.
        let root = Some(root_cause(error).to_string()).filter(|root| !error.to_string().contains(root));
        Self::new(
            "unreachable",
            format_args!("{error}{}", root.map(|root| format!(": {root}")).unwrap_or_default()),
        )
    }

    pub(super) fn invalid(why: impl Display) -> Self {
        Self::new("invalid-response", format_args!("its response was discarded: {why}"))
    }

    pub(super) fn level(level: u32) -> Self {
        let own = supported_level().0;
        Self::new(
            "level-unsupported",
            format_args!(
                "it is at cluster level {level}, and this build supports {own}; upgrade this standby"
            ),
        )
    }

    pub(super) fn diverged() -> Self {
        let detail = "the primary has lost committed entries that this standby has; to keep them, run \
                      `holdfast standby switchover --force`, or else start it on an empty directory";
        Self::new("diverged", detail)
    }

    pub(super) fn replaced(successor: &str) -> Self {
        Self::new(
            "replaced",
            format_args!("it has a successor, cluster {successor}, which this standby does not follow yet"),
        )
    }

    pub(super) fn disk_full() -> Self {
        Self::new("disk-full", "this standby's disk has no space for its data; expand the volume")
    }
}
