"""Acquiring and releasing a lock, a lock set or the leadership of an election."""

import asyncio
import math
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Literal

from . import _clock
from ._caller import Caller
from ._deadlock import Name, Want
from ._errors import (
    HoldfastError,
    InvalidRequestError,
    ProblemError,
    WaitTimeoutError,
    decoding,
    from_problem,
    has_code,
)
from ._holder import BLOCK_GRACE, TTL_DEFAULT, UNSUPPORTED, Holder, SessionHolder
from ._keepalive import is_fresh, keepalive, renew, start_lease
from ._settings import client_name
from ._transport import HEDGE_DELAY, OVERDUE, Transport, log
from ._values import Guard
from ._wire import Call, Reply, integer, media_type, millis, to_bytes
from ._write import write

_WAIT_MAX = 3600.0
"""The longest wait of one request. A longer wait repeats the request, and the claim keeps its position."""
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
        self._min_hold_ms = millis(min_hold)
        self._max_hold = None if max_hold is None else millis(max_hold) / 1000
        wait = 0 if wait is None and min_hold else wait
        label = client_name() if label is None and name is not None and not session else label
        requests = fields.get("locks", [fields | {"name": name}])
        self._locks: dict[Name, Any] = {(kind, it["name"]): it for it in requests}
        self._kind = kind
        self._name = name
        self._fields = fields | {"label": label}
        if self._min_hold_ms:
            self._fields["min_hold_ms"] = self._min_hold_ms
        self._ttl = millis(TTL_DEFAULT if ttl is None else ttl) / 1000
        self._wait = math.inf if wait is None or wait == math.inf else millis(wait) / 1000
        # The server creates a session for a single claim, but not for a set.
        self._own_session = SessionHolder(transport, self._ttl) if name is None and not session else None
        self.session = session or self._own_session
        collection = ("locks", "claims") if kind == "lock" else ("elections", "candidates")
        segments = ["lock-sets"] if name is None else [collection[0], name, collection[1]]
        self._path = transport.path(*segments, self.id)
        self._wait_ends_at = 0.0
        self.session_id = ""
        self.tokens: dict[str, int] = {}
        self.initial_value: str | bytes | None = None

    def guard(self) -> Guard:
        """Returns the newest grant. The locks of a set end together, so it stands for all of them."""
        if not self.tokens:
            raise InvalidRequestError(f"{self.description} has not been acquired")
        name = max(self.tokens, key=self.tokens.__getitem__)
        return Guard(name, self.tokens[name], self._kind)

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

    async def _create(self, caller: Caller) -> None:
        pool = self.transport.pool
        self.is_block = caller.is_block
        want = Want(self._locks, caller, ends_by_itself=self._max_hold is not None)
        if not self._wait:
            want.settled.set()
        outer = [it for it in pool.held if it.overlaps(want) and caller.looks_nested_in(it.caller)]
        self._refuse_if_nested(want, outer)
        if self._own_session:
            await self._own_session.acquire(caller)
        if self.session:
            self.session.check_process()
            self.session.check()
            want.is_waited_for = any(it.is_held and want.owns(it) for it in self.session.claims.values())
            self.session.claims[self] = want
        # A task of its own, so that a close can cancel it without cancelling the caller.
        obtaining = pool.spawn(self._obtain(want))
        self.hold.on_end(obtaining.cancel)
        self.hold.on_end(want.end)
        self.hold.on_end(lambda: pool.held.discard(want))
        suspects = outer if self._wait else []
        while not (await asyncio.wait([obtaining], timeout=OVERDUE))[0]:
            self._refuse_if_nested(want, outer)  # A holder may have begun to await this task.
            if place := next((it.caller.place for it in suspects if it.is_held), None):
                message = "the wait for %s at %s may be inside its own hold, which began at %s; locks are not reentrant"
                log.warning(message, self.description, caller.place, place)
                suspects = []
        if obtaining.cancelled():
            self.hold.end("closed")
        else:
            obtaining.result()

    def _refuse_if_nested(self, want: Want, outer: list[Want]) -> None:
        if self._wait and (holder := want.enclosing(outer)):
            detail = f"{want.caller.place} waits for {self.description} inside its own block at {holder.caller.place}"
            # A limited wait could only time out, which its caller may expect unless it has the outer block too.
            is_mistake = self._wait == math.inf or want.caller.shares_function(holder.caller)
            raise (ProblemError if is_mistake else WaitTimeoutError)(_DEADLOCK | {"detail": detail})

    async def _obtain(self, want: Want) -> None:
        reply = await self._wait_for_grant(want)
        want.is_held = True
        want.settled.set()
        self.transport.pool.held.add(want)
        with decoding():
            view = reply.json()
            if view["state"] != "held":
                raise ValueError(f"unexpected claim state {view['state']!r}")
            locks = view["locks"] if self._name is None else [view | {"name": self._name}]
            self.tokens = {lock["name"]: integer(lock["fencing_token"]) for lock in locks}
            self.session_id = view["session"]
        namespace = self.transport.settings.namespace
        self.hold.grants = frozenset((namespace, self._kind, name, self.id, n) for name, n in self.tokens.items())
        self.hold.known_at = _clock.now()
        if self._max_hold is not None:
            self.hold.ends_at = self.hold.known_at + self._max_hold
        if self.session and (lease := self.session.lease):
            self.hold.attach(lease)
            # After a wait or a retry the grant may be old, and only a keepalive shows that it still stands.
            if not is_fresh(reply, lease.ttl):
                await renew(self.transport, lease, lease.ttl)
        else:
            self.lease = await start_lease(self.transport, self.session_id, self._ttl, reply, self.hold)
        if self.initial_value is not None:
            await self.publish(self.initial_value)
        if self._min_hold_ms and "min_hold_ms" not in self._fields:
            body = {"min_hold_ms": self._min_hold_ms}
            await self.transport.send(Call("POST", f"{self._path}/hold", "id", body=body, hedge=OVERDUE))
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
        """Waits for earlier users of the session, because the server does not queue a session behind itself."""
        while self.session:
            ahead = want.ahead(list(self.session.claims.values()))
            if not self._wait:
                if any(it.is_held_back for it in ahead):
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

    async def _wait_for_grant(self, want: Want) -> Reply:
        until = _clock.now() + self._wait
        while True:
            await self._wait_for_turn(want, until)
            want.may_retry.clear()  # Before the request, so that a release during it is not missed.
            try:
                return await self._put(until)
            except ProblemError as error:
                if error.problem.get("reason") == "timed-out":
                    raise from_problem(_TIMED_OUT) from error
                if error.code in UNSUPPORTED and self._fields.pop("min_hold_ms", None):
                    continue
                if not (error.code == "would-deadlock" and self.session):
                    raise
                want.stuck = {name for wait in error.problem.get("stuck", []) for name in wait["waits_for"].items()}
                if want.is_in_cycle(list(self.session.claims.values()), {*want.locks, *want.stuck}):
                    raise
            want.is_held_back = True
            await self._pause(want.may_retry, until)

    async def _put(self, until: float) -> Reply:
        owner = {"session": self.session.id} if self.session else {"ttl_ms": millis(self._ttl)}
        body = self._fields | owner | {"keep_waiting": self._wait > _WAIT_MAX}
        while True:
            left = max(until - _clock.now(), 0.001) if self._wait else 0
            call = Call("PUT", self._path, "id", body=body, wait=min(left, _WAIT_MAX), hedge=self._until_overdue)
            existed = self._may_exist
            self._may_exist = True
            self._wait_ends_at = _clock.now() + call.wait
            try:
                reply = await self.transport.send(call)
            except HoldfastError as error:
                self._may_exist = existed or error.applied != "no"
                raise
            if reply.response.status_code != 202:
                reply.is_repeated |= existed
                return reply
            if _clock.now() >= until:
                raise from_problem(_TIMED_OUT)

    async def _until_overdue(self, call: Call) -> None:
        """Returns when the cluster is reachable and has no reason to hold the request.

        A node that holds a waiting request is as silent as a frozen one, so this reads the claim on another connection.
        """
        interval: float | None = OVERDUE
        while interval:
            await asyncio.sleep(interval)
            async with self.transport.pool.check_turn:
                interval = await self._check_wait(call, interval)

    async def _check_wait(self, call: Call, interval: float) -> float | None:
        """Returns the time until the next check, or None if the response is overdue."""
        try:
            reply = await self.transport.send(Call("GET", self._path, hedge=HEDGE_DELAY))
            with decoding():
                view = reply.json()
                if view["state"] != "queued" or _clock.now() > self._wait_ends_at + OVERDUE:
                    return None
                interval, session = OVERDUE * (1 + view.get("position", 0) // 100), view["session"]
        except HoldfastError as error:
            if has_code(error, "claim-not-found"):
                return None
            # A rejected check does not end the wait, but it shows that the cluster is there.
            if not has_code(error, "unauthenticated", "forbidden") or _clock.now() > self._wait_ends_at:
                return interval
            session = None
        call.expires_at = _clock.now() + interval + self.transport.settings.deadline
        if session and not self.session:
            # The node that holds the request may no longer be able to renew the claim's own session.
            with suppress(HoldfastError):
                await keepalive(self.transport, session, self._ttl)
        return interval

    def _finish(self) -> None:
        super()._finish()
        if self._own_session:
            self._own_session.stop_renewing()

    async def _delete(self, deadline: float | None) -> None:
        if self._own_session:
            self._own_session.hold.end("released")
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
                await asyncio.sleep(OVERDUE)


def set_fields(exclusive: Iterable[str], shared: Iterable[str]) -> dict[str, Any]:
    if isinstance(exclusive, str) or isinstance(shared, str):
        raise InvalidRequestError("expected a list of lock names, not one string")
    return {"locks": [{"name": name} for name in exclusive] + [{"name": name, "mode": "shared"} for name in shared]}
