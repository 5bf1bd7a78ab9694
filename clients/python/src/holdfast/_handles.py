"""The parts of locks and sessions that never block, and so are the same in both clients."""

from collections.abc import Mapping
from typing import Any, Literal, TypedDict

from ._claim import ClaimHolder
from ._holder import Holder, SessionHolder
from ._lease import Reason
from ._statement import Statement
from ._transport import Transport
from ._values import Guard


class Handle:
    _holder: Holder
    _statement: Statement | None = None
    """Set by each lookup of the exit method."""

    @property
    def held(self) -> bool:
        """Whether the local lease still stands. Sends no request, and never becomes true again."""
        return self.remaining > 0

    @property
    def remaining(self) -> float:
        """The seconds left if no further keepalive succeeds."""
        return self._holder.hold.state()[0] if self._holder.is_acquired else 0

    @property
    def reason(self) -> Reason | None:
        """Why this is no longer held, or None."""
        return self._holder.hold.state()[1]

    def check(self) -> None:
        """Raises LockLostError unless this is held. Call it just before a side effect that cannot be fenced."""
        self._holder.check()


class SessionHandle(Handle):
    _holder: SessionHolder

    @property
    def id(self) -> str:
        return self._holder.id


class LockHandle(Handle):
    _holder: ClaimHolder

    @property
    def token(self) -> int:
        """The fencing token, which is larger than that of every earlier grant. For a lock set, the largest one."""
        return self.guard.token

    @property
    def tokens(self) -> Mapping[str, int]:
        """The fencing token of each lock, by name."""
        return dict(self._holder.tokens)

    @property
    def guard(self) -> Guard:
        """Pass this to a write, which then takes effect only while the lock is held."""
        return self._holder.guard()

    @property
    def claim_id(self) -> str:
        return self._holder.id

    @property
    def session_id(self) -> str:
        return self._holder.session_id


class LockOptions(TypedDict, total=False):
    """The keyword arguments of every kind of lock. Times are in seconds."""

    wait: float | None
    """How long to wait for the grant. The default, None, is without limit; 0 tries once."""
    ttl: float
    """The TTL of the lock's own session. The default is 15."""
    session: SessionHandle | None
    """An acquired session that owns the lock, in place of `ttl`."""
    label: str | None
    """A text that is shown with the claim. Without a session, the default has the host and the program."""
    min_hold: float
    """Keeps others out until this long after the grant, even after a release. `wait` then defaults to 0."""
    max_hold: float | None
    """The lock is lost this long after the grant. Others get it after its release, or else after the lock delay."""


def claim(
    transport: Transport, kind: Literal["lock", "election"], name: str | None, options: LockOptions, **fields: Any
) -> ClaimHolder:
    session = options.get("session")
    arguments: dict[str, Any] = {**options, "session": session._holder if session else None}
    return ClaimHolder(transport, kind, name, fields, **arguments)
