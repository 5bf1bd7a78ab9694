"""The renewal of sessions: one task for a client, and as few requests as the cluster allows."""

import asyncio
import math
from typing import Any

from . import _clock
from ._errors import ForeignResponseError, HoldfastError, ProblemError, ProtocolError, decoding, has_code, is_forced
from ._lease import Grant, Lease
from ._transport import HEDGE_DELAY, Transport
from ._wire import Call, Reply, integer, path

_SHARED_MAX = 256
_SINGLE_CALLS_MAX = 8
_CALL_MAX = 30.0
"""A renewal starts anew after this time, without the sessions that have ended meanwhile."""


class Renewer:
    """Renews each lease until it ends. A session is part of at most one call at a time."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._pool = transport.pool
        self._due_at: dict[Lease, float] = {}
        """The next turn of every lease, which is infinite while it is being renewed."""
        self._singles: set[Lease] = set()
        """The leases that wait for a keepalive of their own."""
        self._single_calls = asyncio.Semaphore(_SINGLE_CALLS_MAX)
        self._shortest_ttl = math.inf
        """Sets the pace of all calls, because its session may have to wait for any of them."""
        self._wakes_at = math.inf
        self._wake = asyncio.Event()
        self._pool.spawn(self._run()).add_done_callback(self._stopped)

    def schedule(self, lease: Lease, due_at: float) -> None:
        self._due_at[lease] = due_at
        if due_at < self._wakes_at:
            self._wake.set()

    def _stopped(self, _: object) -> None:
        self._pool.renewer = None
        for lease in self._due_at:
            lease.end("closed")

    async def _run(self) -> None:
        while not self._pool.is_closed:
            for lease in [it for it in self._due_at if it.state()[1]]:
                del self._due_at[lease]
                lease.end("deadline")
            self._start_due(_clock.now())
            # Ended leases are swept at least this often.
            sweep_at = _clock.now() + _clock.SLICE
            self._wakes_at = min([sweep_at, *self._due_at.values(), *(it.expires_at for it in self._due_at)])
            self._wake.clear()
            await _clock.wait_until(self._wake, self._wakes_at)

    def _start_due(self, now: float) -> None:
        """If a session is due, starts to renew it with all that will be due before its next turn."""
        periods = [it.period for it, due_at in self._due_at.items() if due_at <= now]
        if not periods:
            return
        self._shortest_ttl = min(it.ttl for it in self._due_at)
        next_turn = now + min(periods)
        leases = [it for it, due_at in self._due_at.items() if due_at <= next_turn]
        self._due_at.update(dict.fromkeys(leases, math.inf))
        for first in range(0, len(leases), _SHARED_MAX):
            self._pool.spawn(self._renew_together(leases[first : first + _SHARED_MAX]))

    async def _renew_together(self, leases: list[Lease]) -> None:
        missing = {it.session: it for it in leases}
        try:
            if len(leases) > 1:
                call = _call(path("keepalives"), self._shortest_ttl, is_persistent=True)
                call.body = {"sessions": list(missing)}
                call.has_fallback = True
                reply = await self._transport.send(call)
                with decoding():
                    for session, view in reply.json()["renewed"].items():
                        lease = missing[session]
                        lease.renew(reply.sent_at, _grants(view))
                        self.schedule(lease, reply.sent_at + lease.period)
                        del missing[session]
        except HoldfastError as error:
            if not _is_rejection(error):
                for lease in leases:
                    self.schedule(lease, _clock.now() + HEDGE_DELAY)
                return
        for lease in missing.values():
            self._singles.add(lease)
            self._pool.spawn(self._renew_most_urgent())

    async def _renew_most_urgent(self) -> None:
        async with self._single_calls:
            lease = min(self._singles, key=lambda it: it.expires_at)
            self._singles.remove(lease)
            if lease.state()[1]:
                return
            due_at = _clock.now() + lease.period
            try:
                await renew(self._transport, lease, self._shortest_ttl, is_persistent=True)
            except HoldfastError as error:
                if error.retryable or not _is_rejection(error):
                    due_at = _clock.now() + HEDGE_DELAY
            self.schedule(lease, due_at)


async def start_lease(transport: Transport, session: str, ttl: float, sent_at: float | None) -> Lease:
    """Starts renewing a session. Unless a request that was sent at a known time has renewed it, a keepalive does."""
    listed: set[Grant] = set()
    if sent_at is None:
        sent_at, listed = await keepalive(transport, session, ttl)
    lease = Lease(ttl, sent_at, session)
    lease.listed = listed
    pool = transport.pool
    pool.renewer = pool.renewer or Renewer(transport)
    pool.renewer.schedule(lease, sent_at + lease.period)
    return lease


def is_fresh(reply: Reply, ttl: float) -> bool:
    """Returns whether this very attempt created the session or claim, a short time ago."""
    return reply.response.status_code == 201 and not reply.is_repeated and _clock.now() < reply.sent_at + ttl / 3


async def renew(transport: Transport, lease: Lease, ttl: float, *, is_persistent: bool = False) -> None:
    """Renews one lease, with the haste that `ttl` calls for."""
    try:
        lease.renew(*await keepalive(transport, lease.session, ttl, is_persistent=is_persistent))
    except HoldfastError as error:
        if has_code(error, "session-not-found", "session-expired"):
            lease.was_forced = is_forced(error)
            lease.end("session-ended")
        raise


async def keepalive(
    transport: Transport, session: str, ttl: float, *, is_persistent: bool = False
) -> tuple[float, set[Grant]]:
    """Returns when the successful attempt was sent, and the claims that the session holds."""
    call = _call(path("sessions", session, "keepalive"), ttl, is_persistent=is_persistent)
    reply = await transport.send(call)
    with decoding():
        return reply.sent_at, _grants(reply.json())


def _call(target: str, ttl: float, *, is_persistent: bool) -> Call:
    hedge = max(HEDGE_DELAY, ttl / 40)
    call = Call("POST", target, "id", hedge=hedge, is_persistent=is_persistent)
    if is_persistent:
        call.deadline = min(ttl, _CALL_MAX)
    return call


def _is_rejection(error: HoldfastError) -> bool:
    """Returns whether a node has responded, and does not serve this request."""
    if isinstance(error, ProblemError):
        return error.code == "overloaded" or (error.status < 500 and error.status != 401)
    return isinstance(error, ProtocolError) and not isinstance(error, ForeignResponseError)


def _grants(view: dict[str, Any]) -> set[Grant]:
    integer(view["ttl_ms"])  # A 200 from another service renews nothing.
    return {
        (claim["namespace"], kind, claim[kind], claim["claim"], claim["fencing_token"])
        for claim in view.get("claims", [])
        for kind in ("lock", "election")
        if kind in claim and claim.get("state") == "held"
    }
