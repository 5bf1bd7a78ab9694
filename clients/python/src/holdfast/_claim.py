"""Acquiring and releasing a lock, a lock set or the leadership of an election."""

import asyncio
import math
import secrets
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Literal

from . import _clock
from ._caller import Caller
from ._deadlock import Name, Want
from ._errors import (
    HoldfastError,
    InvalidRequestError,
    LockLostError,
    ProblemError,
    WaitTimeoutError,
    decoding,
    from_problem,
    has_code,
    is_forced,
    is_outage,
)
from ._holder import BLOCK_GRACE, TTL_DEFAULT, Holder, SessionHolder
from ._keepalive import is_fresh, renew, start_lease
from ._lease import Lease
from ._line import Place
from ._settings import client_name
from ._transport import OVERDUE, Transport, backoff, log
from ._values import Guard, granted_by
from ._wire import Call, Reply, integer, media_type, millis, to_bytes
from ._write import write

_WAIT_MAX = 5.0
"""The longest wait of one call. A longer wait repeats the call, and the claim keeps its position."""
_FIRST_WAIT_MAX = 1.0
"""The longest wait of the first of several calls, so that a frozen node does not delay a free lock for long."""
_WAIT_MIN = 0.001
_LONG_WAIT = 10.0
_SESSION_ENDED = ("session-expired", "session-not-found")
_TIMED_OUT = {"code": "wait-timeout", "status": 408, "applied": "no", "detail": "the lock was not acquired in time"}
_HELD = {"code": "lock-held", "status": 409, "applied": "no", "retryable": True}
_DEADLOCK = {"code": "would-deadlock", "status": 409, "applied": "no", "stuck": []}


class ClaimHolder(Holder):
    """A claim on one name, or on the list `fields["locks"]` if the name is None."""

    def __init__(
        self,
        transport: Transport,
        kind: Literal["lock", "election"],
        name: str | None,
        fields: dict[str, Any],
        *,
        session: SessionHolder | None = None,
        ttl: float | None = None,
        wait: float | None = None,
        label: str | None = None,
        min_hold: float = 0,
        max_hold: float | None = None,
    ) -> None:
        super().__init__(transport, "the lock set" if name is None else f"the {kind} {name!r}")
        if session and (ttl is not None or session.transport is not transport):
            raise InvalidRequestError("a session has its own ttl, and must belong to the same client")
        if min_hold and (name is None or kind != "lock"):
            raise InvalidRequestError("min_hold is only for a single lock")
        min_hold_ms = millis(min_hold)
        self._max_hold = None if max_hold is None else millis(max_hold) / 1000
        wait = 0 if wait is None and min_hold else wait
        label = client_name() if label is None and name is not None and not session else label
        requests = fields.get("locks", [fields | {"name": name}])
        self._locks: dict[Name, Any] = {(kind, it["name"]): it for it in requests}
        self._kind = kind
        self._name = name
        self._fields = fields | {"label": label}
        if min_hold_ms:
            self._fields["min_hold_ms"] = min_hold_ms
        self._ttl = millis(TTL_DEFAULT if ttl is None else ttl) / 1000
        self._wait = math.inf if wait is None or wait == math.inf else millis(wait) / 1000
        # The server creates a session for a single claim, but not for a set.
        self._own_session = SessionHolder(transport, self._ttl) if name is None and not session else None
        self.session = session
        self._has_implicit_session = not (session or self._own_session)
        collection = ("locks", "claims") if kind == "lock" else ("elections", "candidates")
        segments = ["lock-sets"] if name is None else [collection[0], name, collection[1]]
        self._collection = transport.path(*segments)
        self.session_id = ""
        self._cluster_id = ""
        self._may_probe = False
        self.tokens: dict[str, int] = {}
        self.initial_value: str | bytes | None = None

    @property
    def _path(self) -> str:
        return f"{self._collection}/{self.id}"

    def guard(self) -> Guard:
        """Returns the newest grant. The locks of a set end together, so it stands for all of them."""
        if not self.tokens:
            raise InvalidRequestError(f"{self.description} has not been acquired")
        name = max(self.tokens, key=self.tokens.__getitem__)
        return granted_by(Guard(name, self.tokens[name], self._kind), self._cluster_id)

    async def publish(self, value: str | bytes) -> None:
        self.check_process()
        guard = self.guard()
        target = self.transport.path("elections", guard.name, "value")
        await self.transport.send(write("PUT", target, to_bytes(value), media_type(value), guard=guard))

    async def downgrade(self) -> None:
        if self._name is None or self._fields.get("mode") not in ("exclusive", "shared"):
            raise InvalidRequestError("only a single lock can be downgraded")
        self.check()
        self._locks[self._kind, self._name]["mode"] = "shared"
        try:
            await self.transport.send(Call("POST", f"{self._path}/downgrade", "id", hedge=OVERDUE))
        except ProblemError as error:
            if error.code == "claim-ended":
                self.hold.end("revoked")
            raise
        self.check()
        if self.session:
            self.session.wake(self.session.claims[self])

    def _ended(self) -> None:
        """Releases a handle that was forced, because its lock stays closed until then. A block does so at its end."""
        lease = (self.session or self).lease
        was_forced = self.hold.state()[1] == "revoked" or (lease and lease.was_forced)
        if was_forced and self.is_in_use and not self.is_block:
            self.begin_abandon()
        else:
            super()._ended()

    async def _create(self, caller: Caller) -> None:
        pool = self.transport.pool
        self.is_block = caller.is_block
        want = Want(self._locks, caller, ends_by_itself=self._max_hold is not None, is_done=self.is_done)
        if not self._wait:
            want.settled.set()
        outer = [it for it in pool.held if caller.looks_nested_in(it.caller)] if self._wait else []
        self._refuse_if_nested(want, outer)
        if self.session:
            self.session.check_process()
            self.session.check()
            self._ttl = self.session.lease.ttl if self.session.lease else self._ttl
            want.is_waited_for = any(it.is_held and want.owns(it) for it in self.session.claims.values())
            self.session.claims[self] = want
        # A task of its own, so that a close can cancel it without cancelling the caller.
        obtaining = pool.spawn(self._obtain(want))
        self.hold.on_end(obtaining.cancel)
        self.hold.on_end(want.end)
        self.hold.on_end(lambda: pool.held.discard(want))
        if not (await asyncio.wait([obtaining], timeout=OVERDUE if outer else None))[0]:
            self._warn_if_nested(want, outer)
            await asyncio.wait([obtaining])
        if obtaining.cancelled():
            self.hold.end("closed")
        else:
            obtaining.result()

    def _refuse_if_nested(self, want: Want, outer: list[Want]) -> None:
        if holder := want.enclosing(outer):
            detail = f"{want.caller.place} waits for {self.description} inside its own block at {holder.caller.place}"
            # A limited wait could only time out, which its caller may expect unless it has the outer block too.
            is_mistake = self._wait == math.inf or want.caller.shares_function(holder.caller)
            raise (ProblemError if is_mistake else WaitTimeoutError)(_DEADLOCK | {"detail": detail})

    def _warn_if_nested(self, want: Want, outer: list[Want]) -> None:
        awaited = {*want.locks, *want.stuck}
        if holder := next((it for it in outer if it.is_held and not awaited.isdisjoint(it.locks)), None):
            message = "the wait for %s at %s may be inside the hold at %s, which blocks it; locks are not reentrant"
            log.warning(message, self.description, want.caller.place, holder.caller.place)

    async def _obtain(self, want: Want) -> None:
        pool = self.transport.pool
        # Only a claim with `ttl_ms` has a session whose keepalives are about nothing but its own grant.
        place = Place(pool.lines, (self._kind, self._name) if self._has_implicit_session and self._wait else self)
        warning = None
        if self.session:
            loop = asyncio.get_running_loop()
            warning = loop.call_later(_LONG_WAIT, self.session.warn_if_unchecked, want, self.description)
        try:
            lease = await self._wait_for_grant(want, place)
        finally:
            if warning:
                warning.cancel()
            place.leave()
        want.is_held = True
        want.settled.set()
        pool.held.add(want)
        if self._max_hold is not None:
            self.hold.ends_at = self.hold.known_at + self._max_hold
        self.hold.attach(lease)
        if self._max_hold is not None:
            self.transport.pool.spawn(self._end_at_max_hold())

    async def _end_at_max_hold(self) -> None:
        if await _clock.wait_until(self.finished, self.hold.ends_at):
            return
        self.hold.end("deadline")
        grace = max(self.session.lock_delay if self.session else 0, BLOCK_GRACE if self.is_block else 0)
        if not await _clock.wait_until(self.finished, _clock.now() + grace):
            await self.abandon()

    async def _wait_for_turn(self, want: Want, until: float) -> None:
        """Waits for earlier users of the session, so that all are served in the order of their calls."""
        while self.session:
            ahead = want.ahead(list(self.session.claims.values()))
            if not self._wait:
                if any(map(want.is_behind, ahead)):
                    raise from_problem(_HELD | {"detail": f"another user of the session waits for {self.description}"})
                return  # The server knows whether they really have to wait.
            if not (nearest := next(ahead, None)):
                return
            want.is_held_back = nearest.is_held_back
            await self._pause(nearest.settled, until)

    async def _pause(self, event: asyncio.Event, until: float) -> None:
        await _clock.wait_until(event, min(until, _clock.now() + OVERDUE))
        if _clock.now() >= until:
            raise from_problem(_TIMED_OUT)

    async def _wait_for_grant(self, want: Want, place: Place) -> Lease:
        """Ends only with a grant, at the limit, or with an error that asking again cannot change."""
        until = _clock.now() + self._wait
        failures = 0
        has_warned = False
        while True:
            try:
                if lease := await self._ask(want, place, until):
                    return lease
                failures = 0
                has_warned = False
            except HoldfastError as error:
                if is_outage(error) and _clock.now() < until:
                    if not has_warned:
                        log.warning("the wait for %s goes on through an outage: %s", self.description, error)
                    has_warned = True
                elif not (self._wait and self._start_over(error, place)):
                    raise
                elif _clock.now() >= until:
                    raise from_problem(_TIMED_OUT) from error
                await _clock.sleep_until(min(until, _clock.now() + max(backoff(failures), _retry_after(error))))
                failures += 1

    def _start_over(self, error: HoldfastError, place: Place) -> bool:
        """Returns whether the claim was lost before the program saw it. Replaces the ids that have certainly ended."""
        if isinstance(error, LockLostError) or has_code(error, "stale-token"):
            return True  # The next call shows what has become of the claim.
        if not (has_code(error, "claim-ended") or (has_code(error, *_SESSION_ENDED) and not self.session)):
            return False
        if self._own_session and has_code(error, *_SESSION_ENDED):
            self.stop_renewing()
            self._own_session = SessionHolder(self.transport, self._ttl)
        if is_forced(error):
            self.transport.pool.spawn(self._release_unseen(self._path))
        self.id = secrets.token_hex(16)
        self.tokens = {}
        self._may_exist = False
        place.move_to_end()
        return True

    async def _release_unseen(self, path: str) -> None:
        """Opens the lock of a grant that was forced before the program saw it. If this fails, a TTL does."""
        with suppress(HoldfastError):
            await self.transport.send(Call("DELETE", path, "id", hedge=OVERDUE))

    async def _ask(self, want: Want, place: Place, until: float) -> Lease | None:
        """Makes one call of a wait. Returns the lease of the grant, or None when the next call is due."""
        if self._own_session and (not self.lease or self.lease.state()[1]):
            self.lease = await self._own_session.open()
        if not self._may_exist:
            await self._wait_for_turn(want, until)
        want.may_retry.clear()  # Before the request, so that a release during it is not missed.
        try:
            async with place.turn(until) as may_stay_open:
                reply = await self._put(want, until, min(_WAIT_MAX, self._ttl / 3) if may_stay_open else _WAIT_MIN)
        except ProblemError as error:
            await self._handle_rejection(error, want, until)
            return None
        if reply.response.status_code != 202:
            return await self._accept(reply)
        if not place.is_foremost:
            await self._stand_by(reply, place, until)
        return None

    async def _put(self, want: Want, until: float, wait_max: float) -> Reply:
        left = max(until - _clock.now(), _WAIT_MIN) if self._wait else 0
        is_last = left <= max(wait_max, _WAIT_MIN)
        if not (is_last or self._may_exist):
            wait_max = min(wait_max, _FIRST_WAIT_MAX)
        session = self.session or self._own_session
        owner = {"session": session.id} if session else {"ttl_ms": millis(self._ttl)}
        body = self._fields | owner | {"keep_waiting": not is_last}
        if self.session and self._wait:
            own = self.session.holding(want, is_probe=False)
            # Users behind this wait can give up at any time, so their claims are named only for an instant.
            body["holding"] = self.session.holding(want, is_probe=True) if self._may_probe and not is_last else own
            self._may_probe = body["holding"] == own
            wait_max = wait_max if self._may_probe else _WAIT_MIN
        call = Call("PUT", self._path, "id", body=body, wait=min(left, wait_max), hedge=OVERDUE)
        reply = await self._send_creation(call)
        if is_last and reply.response.status_code == 202:
            raise from_problem(_TIMED_OUT)
        return reply

    async def _handle_rejection(self, error: ProblemError, want: Want, until: float) -> None:
        """Returns when the same claim may be sent again, or else raises the error."""
        if error.problem.get("reason") == "timed-out":
            raise from_problem(_TIMED_OUT) from error
        if not (error.code == "would-deadlock" and self.session):
            raise error
        want.stuck = {name for wait in error.problem.get("stuck", []) for name in wait["waits_for"].items()}
        if want.is_in_cycle(list(self.session.claims.values()), {*want.locks, *want.stuck}):
            raise error
        want.is_held_back = True
        await self._pause(want.may_retry, until)

    async def _stand_by(self, queued: Reply, place: Place, until: float) -> None:
        """Waits without a request. Keepalives keep the claim in its queue, and show a grant that comes early."""
        with decoding():
            session = queued.json()["session"]
        self.stop_renewing()
        lease = self.lease = await start_lease(self.transport, session, self._ttl, queued.sent_at)
        lease.on_change = place.wake
        await place.wait(lambda: lease.listed or lease.state()[1], until)
        self.stop_renewing()
        self.lease = None

    async def _accept(self, reply: Reply) -> Lease:
        """Returns the lease of a grant, or raises LockLostError if the grant may no longer stand."""
        with decoding():
            view = reply.json()
            if view["state"] != "held":
                raise ValueError(f"unexpected claim state {view['state']!r}")
            locks = view["locks"] if self._name is None else [view | {"name": self._name}]
            self.tokens = {lock["name"]: integer(lock["fencing_token"]) for lock in locks}
            self.session_id = view["session"]
        self._cluster_id = reply.response.headers["cluster-id"]
        namespace = self.transport.settings.namespace
        self.hold.grants = frozenset((namespace, self._kind, name, self.id, n) for name, n in self.tokens.items())
        self.hold.known_at = _clock.now()
        # After a wait or a retry the grant may be old, and only a keepalive shows that it still stands.
        is_certain = is_fresh(reply, self._ttl)
        lease = (self.session or self).lease
        if self._has_implicit_session or not lease:
            self.stop_renewing()
            sent_at = reply.sent_at if is_certain else None
            lease = self.lease = await start_lease(self.transport, self.session_id, self._ttl, sent_at)
        elif not is_certain:
            await renew(self.transport, lease, self._ttl)
        if not (is_certain or self.hold.grants <= lease.listed):
            raise LockLostError(f"{self.description} is not held: revoked")
        if self.initial_value is not None:
            await self.publish(self.initial_value)
        if reason := lease.state()[1]:
            raise LockLostError(f"{self.description} is not held: {reason}")
        return lease

    async def _delete(self, deadline: float | None) -> None:
        if self._own_session:
            await self._own_session.delete(deadline)
        elif self._may_exist:
            try:
                await self._delete_claim(deadline)
            except BaseException:
                if self.session:
                    self.transport.pool.spawn(self._delete_later(self.session))
                raise

    async def _delete_claim(self, deadline: float | None) -> None:
        await self.transport.send(Call("DELETE", self._path, "id", hedge=OVERDUE, deadline=deadline))
        self._may_exist = False

    async def _delete_later(self, session: SessionHolder) -> None:
        """Keeps trying, because the caller's session would otherwise keep the claim alive for ever."""
        while self._may_exist and session.hold.state()[0]:
            try:
                await self._delete_claim(None)
            except HoldfastError as error:
                if isinstance(error, ProblemError) and error.status in (400, 404):
                    return
                await _clock.sleep_until(_clock.now() + OVERDUE)


def _retry_after(error: HoldfastError) -> float:
    return float(error.problem.get("retry_after_ms") or 0) / 1000 if isinstance(error, ProblemError) else 0


def set_fields(exclusive: Iterable[str], shared: Iterable[str]) -> dict[str, Any]:
    if isinstance(exclusive, str) or isinstance(shared, str):
        raise InvalidRequestError("expected a list of lock names, not one string")
    return {"locks": [{"name": name} for name in exclusive] + [{"name": name, "mode": "shared"} for name in shared]}
