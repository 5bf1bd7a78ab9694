"""The exceptions of the client."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Literal

Applied = Literal["no", "yes", "unknown"]


class HoldfastError(Exception):
    """The base of all errors of this package."""

    applied: Applied = "no"
    """Whether the call took effect."""
    retryable: bool = False
    """Whether the call was not applied and may succeed later unchanged."""


class SetupError(HoldfastError, ValueError):
    """A setting, or a file that it names, is unusable."""


class InvalidRequestError(HoldfastError, ValueError):
    """The request is invalid and was not sent."""


class UnreachableError(HoldfastError):
    """No endpoint responded before the deadline, or TLS is misconfigured."""

    retryable = True


class TlsFaultError(UnreachableError):
    """TLS has failed at every endpoint, for a reason that a retry does not change."""


class OutcomeUnknownError(HoldfastError):
    """An attempt may have been applied, and no retry gave a definite result."""

    applied: Applied = "unknown"


class ProtocolError(HoldfastError):
    """The response is not valid for this API. It may come from a proxy or another service."""

    applied: Applied = "unknown"


class ForeignResponseError(ProtocolError):
    """No node responded before the deadline, and the last response came from something else."""


class ClosedError(HoldfastError):
    """The client was closed before or during the call."""

    applied: Applied = "unknown"


class LockLostError(HoldfastError):
    """A lock, leadership or session is no longer held."""

    applied: Applied = "unknown"


class ConfigError(HoldfastError):
    """A prefix has no keys or no release, or the callback rejected the config."""


class ProblemError(HoldfastError):
    """The server returned an error. `problem` is the whole problem document."""

    def __init__(self, problem: Mapping[str, Any]) -> None:
        super().__init__(problem)
        self.problem = problem
        self.code = str(problem["code"])
        self.cause: str | None = problem.get("cause")
        """For a code that has several causes: which one it is, such as `release-exists`."""
        self.status = int(problem["status"])
        applied = problem.get("applied")
        self.applied = "yes" if applied == "yes" else "no" if applied == "no" and self.status != 504 else "unknown"
        self.retryable = self.applied == "no" and problem.get("retryable") is True

    def __str__(self) -> str:
        return "; ".join(filter(None, [f"{self.code}: {self.problem.get('detail')}", self.problem.get("hint")]))


class LockHeldError(ProblemError):
    """The lock is not available, and the request did not wait."""


class WaitTimeoutError(ProblemError):
    """The lock did not become available within the wait."""


class RevisionMismatchError(ProblemError):
    """The key is not at the revision that the write requires."""


class StaleTokenError(ProblemError):
    """The lock that guards the write is no longer held with that fencing token."""


class CompactedError(ProblemError):
    """The requested revisions have been compacted. Read the current state again."""


class HistoryChangedError(ProblemError):
    """The position belongs to another history, as after a restore. Read the current state again."""


_BY_CODE: dict[str, type[ProblemError]] = {
    "lock-held": LockHeldError,
    "wait-timeout": WaitTimeoutError,
    "revision-mismatch": RevisionMismatchError,
    "stale-token": StaleTokenError,
    "revision-compacted": CompactedError,
    "history-changed": HistoryChangedError,
}


def from_problem(problem: Mapping[str, Any]) -> ProblemError:
    return _BY_CODE.get(problem["code"], ProblemError)(problem)


def is_forced(error: HoldfastError) -> bool:
    """Returns whether the error says that an administrator has ended a claim or a session."""
    return isinstance(error, ProblemError) and error.problem.get("reason") == "forced"


def has_code(error: BaseException, *codes: str) -> bool:
    return isinstance(error, ProblemError) and error.code in codes


def is_outage(error: HoldfastError) -> bool:
    """Returns whether a call has failed only because the cluster does not serve it now."""
    cause = error.__cause__ if isinstance(error, OutcomeUnknownError) else error
    if isinstance(cause, ProblemError):
        return cause.status >= 500 or (cause.status == 429 and cause.problem.get("retryable") is True)
    return isinstance(cause, UnreachableError | ForeignResponseError) and not isinstance(cause, TlsFaultError)


@contextmanager
def decoding() -> Iterator[None]:
    """Reports a successful response of the wrong shape as a ProtocolError."""
    try:
        yield
    except (LookupError, TypeError, ValueError, AttributeError, RecursionError) as cause:
        error = ProtocolError(f"cannot decode the response: {type(cause).__name__}: {cause}")
        error.applied = "yes"
        raise error from cause
