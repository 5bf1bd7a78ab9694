"""The task that renews a session.

One keepalive for all sessions of a client is sent a little before a session's own, which follows only if that session
has not been renewed by then. So no lease depends on the shared one.
"""

from contextlib import suppress
from typing import Any

from . import _clock
from ._compat import Self
from ._errors import HoldfastError, ProblemError, ProtocolError, decoding, has_code
from ._lease import Grant, Hold, Lease
from ._transport import HEDGE_DELAY, Transport
from ._wire import Call, Reply, integer, path

_SHARED_MAX = 256
_REJECTED_PAUSE = 60.0
"""The pause after a server that lacks the shared keepalive, or rejects it for good."""


class Keepalive:
    """Sends a keepalive every third of the TTL, until the lease or the hold that owns the session ends."""

    def __init__(self, transport: Transport, session: str, ttl: float, sent_at: float, owner: Hold) -> None:
        self._transport, self._session, self._ttl = transport, session, ttl
        self.lease = Lease(ttl, sent_at)
        task = transport.pool.spawn(self._run(sent_at))
        task.add_done_callback(lambda _: self.lease.end("closed"))
        leases = transport.pool.leases
        leases[session] = self.lease
        task.add_done_callback(lambda _: leases.pop(session, None))
        owner.attach(self.lease)
        owner.on_end(task.cancel)
        owner.on_end(lambda: self.lease.end("closed" if transport.is_closing else "session-ended"))

    @classmethod
    async def start(cls, transport: Transport, session: str, ttl: float, created: Reply, owner: Hold) -> Self:
        """Starts renewing a session. After a retry or a long wait, only a keepalive shows when it was last renewed."""
        if is_first(created) and _clock.now() < created.sent_at + ttl / 3:
            return cls(transport, session, ttl, created.sent_at, owner)
        sent_at, listed = await send_keepalive(transport, session, ttl)
        keepalive = cls(transport, session, ttl, sent_at, owner)
        keepalive.lease.renew(sent_at, listed)
        return keepalive

    async def renew(self, persist_for: float | None = None) -> None:
        try:
            self.lease.renew(*await send_keepalive(self._transport, self._session, self._ttl, persist_for))
        except HoldfastError as error:
            if has_code(error, "session-not-found", "session-expired"):
                self.lease.end("session-ended")
            raise

    async def _run(self, sent_at: float) -> None:
        while not self._transport.pool.is_closed:
            await _clock.sleep_until(min(sent_at + self.lease.shared_period, self.lease.expires_at))
            self._renew_all()
            await _clock.sleep_until(min(sent_at + self._ttl / 3, self.lease.expires_at))
            if not (left := self.lease.state()[0]):
                return
            if sent_at < self.lease.renewed_at:
                sent_at = self.lease.renewed_at
                continue
            sent_at = _clock.now()
            with suppress(HoldfastError):
                await self.renew(persist_for=left)

    def _renew_all(self) -> None:
        """If this session is due, starts to renew it with all that will be due before its next turn."""
        pool, now, period = self._transport.pool, _clock.now(), self.lease.shared_period
        if now < max(self.lease.shared_due_at, pool.shared_keepalives_from):
            return
        due = [(name, it) for name, it in pool.leases.items() if it.shared_due_at <= now + period and it.state()[0]]
        for _, lease in due:
            lease.shared_due_at = now + lease.shared_period
        for first in range(0, len(due) - 1, _SHARED_MAX):
            pool.spawn(self._renew_together(dict(due[first : first + _SHARED_MAX])))

    async def _renew_together(self, leases: dict[str, Lease]) -> None:
        call = Call("POST", path("keepalives"), "id", body={"sessions": [*leases]}, deadline=self.lease.shared_period)
        try:
            reply = await self._transport.send(call)
            with decoding():
                for session, view in reply.json()["renewed"].items():
                    leases[session].renew(reply.sent_at, _grants(view))
        except HoldfastError as error:
            if isinstance(error, ProtocolError) or (isinstance(error, ProblemError) and error.status < 429):
                self._transport.pool.shared_keepalives_from = _clock.now() + _REJECTED_PAUSE


def is_first(reply: Reply) -> bool:
    """Returns whether this very attempt created the session or claim."""
    return reply.response.status_code == 201 and not reply.is_repeated


async def send_keepalive(
    transport: Transport, session: str, ttl: float, persist_for: float | None = None
) -> tuple[float, set[Grant]]:
    """Returns when the successful attempt was sent, and the claims that the session holds."""
    call = Call("POST", path("sessions", session, "keepalive"), "id", hedge=max(HEDGE_DELAY, ttl / 40))
    call.attempt_timeout = min(transport.settings.attempt_timeout, max(ttl / 6, 0.1))
    call.deadline, call.is_persistent = persist_for, persist_for is not None
    reply = await transport.send(call)
    with decoding():
        return reply.sent_at, _grants(reply.json())


def _grants(view: dict[str, Any]) -> set[Grant]:
    integer(view["ttl_ms"])  # A 200 from another service renews nothing.
    return {
        (claim["namespace"], kind, claim[kind], claim["claim"], claim["fencing_token"])
        for claim in view.get("claims", [])
        for kind in ("lock", "election")
        if kind in claim and claim.get("state") == "held"
    }
