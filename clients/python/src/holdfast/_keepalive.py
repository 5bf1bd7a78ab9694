"""The task that renews a session."""

from contextlib import suppress

from . import _clock
from ._compat import Self
from ._errors import HoldfastError, decoding, has_code
from ._lease import Grant, Hold, Lease
from ._transport import HEDGE_DELAY, Transport
from ._wire import Call, Reply, integer, path


class Keepalive:
    """Sends a keepalive every third of the TTL, until the lease or the hold that owns the session ends."""

    def __init__(self, transport: Transport, session: str, ttl: float, sent_at: float, owner: Hold) -> None:
        self._transport, self._session, self._ttl = transport, session, ttl
        self.lease = Lease(ttl, sent_at)
        task = transport.pool.spawn(self._run(sent_at))
        task.add_done_callback(lambda _: self.lease.end("closed"))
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
            await _clock.sleep_until(min(sent_at + self._ttl / 3, self.lease.expires_at))
            if not (left := self.lease.state()[0]):
                return
            sent_at = _clock.now()
            with suppress(HoldfastError):
                await self.renew(persist_for=left)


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
        view = reply.json()
        integer(view["ttl_ms"])  # A 200 from another service renews nothing.
        return reply.sent_at, {
            (claim["namespace"], kind, claim[kind], claim["claim"], claim["fencing_token"])
            for claim in view.get("claims", [])
            for kind in ("lock", "election")
            if kind in claim and claim.get("state") == "held"
        }
