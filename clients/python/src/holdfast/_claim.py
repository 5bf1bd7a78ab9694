"""Acquiring and releasing a lock, a lock set or the leadership of an election."""

import asyncio
import math
from collections.abc import Iterable
from contextlib import suppress
from itertools import takewhile
from typing import Any, Literal

from . import _clock
from ._compat import timeout
from ._errors import HoldfastError, InvalidRequestError, LockHeldError, ProblemError, decoding, from_problem, has_code
from ._holder import TTL_DEFAULT, Holder, SessionHolder
from ._keepalive import is_fresh, keepalive, renew, start_lease
from ._settings import client_name
from ._transport import HEDGE_DELAY, OVERDUE, Transport, backoff
from ._values import Guard
from ._wire import Call, Reply, integer, media_type, millis, to_bytes
from ._write import write

_WAIT_MAX = 3600.0
"""The longest wait of one request. A longer wait repeats the request, and the claim keeps its position."""
_TIMED_OUT = {"code": "wait-timeout", "status": 408, "applied": "no", "detail": "the lock was not acquired in time"}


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
        self._min_hold_ms, self._max_hold = millis(min_hold), None if max_hold is None else millis(max_hold) / 1000
        wait = 0 if wait is None and min_hold else wait
        label = client_name() if label is None and name is not None and not session else label
        self.want.locks = {(kind, it["name"]): it for it in fields.get("locks", [fields | {"name": name}])}
        self._kind, self._name, self._fields = kind, name, fields | {"label": label}
        self._ttl = millis(TTL_DEFAULT if ttl is None else ttl) / 1000
        self._wait = math.inf if wait is None or wait == math.inf else millis(wait) / 1000
        # The server creates a session for a single claim, but not for a set.
        self._own_session = SessionHolder(transport, self._ttl) if name is None and not session else None
        self._session = session or self._own_session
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
        guard = self.guard()
        target = self.transport.path("elections", guard.name, "value")
        await self.transport.send(write("PUT", target, to_bytes(value), media_type(value), guard=guard))

    async def _create(self) -> None:
        if own := self._own_session:
            await own.acquire()
            self.hold.on_end(lambda: own.hold.end("released"))
        if self._session:
            self._session.check()
        wants = self.transport.pool.wants
        wants.append(self.want)
        self.hold.on_end(lambda: wants.remove(self.want))
        self.hold.on_end(self.want.ended.set)
        reply = await (self._try_nested() if self._wait and self.want.is_nested(wants) else self._wait_for_grant())
        self.want.is_held = True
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
        if self._session:
            lease = self._session.lease
            self.hold.attach(lease)
            # After a wait or a retry the grant may be old, and only a keepalive shows that it still stands.
            if not is_fresh(reply, lease.ttl):
                await renew(self.transport, lease, lease.ttl)
        else:
            lease = await start_lease(self.transport, self.session_id, self._ttl, reply, self.hold)
            self.hold.on_end(lambda: lease.end("released"))
        if self.initial_value is not None:
            await self.publish(self.initial_value)
        if self._min_hold_ms:
            await self.transport.send(Call("POST", f"{self._path}/hold", "id", body={"min_hold_ms": self._min_hold_ms}))
        if self._max_hold is not None:
            timer = self.transport.pool.spawn(self._give_up_at(self.hold.known_at + self._max_hold))
            self.hold.on_end(timer.cancel)

    async def _give_up_at(self, deadline: float) -> None:
        await _clock.sleep_until(deadline)
        await self.give_up("deadline")

    async def _try_nested(self) -> Reply:
        self._wait = 0
        try:
            return await self._wait_for_grant()
        except LockHeldError as error:
            detail = f"this thread or task already holds {self.description}, and would wait for itself"
            problem = {"code": "would-deadlock", "status": 409, "applied": "no", "detail": detail, "stuck": []}
            raise from_problem(problem) from error

    async def _wait_for_turn(self, until: float, rounds: int) -> None:
        """Waits for the other users of the session, because the server does not queue a session behind itself."""
        wants = self.transport.pool.wants
        earlier = takewhile(lambda it: it is not self.want, wants)
        ahead = [it for it in earlier if it.locks.keys() & self.want.locks.keys()]
        with suppress(TimeoutError):
            async with timeout(min(until - _clock.now(), OVERDUE * len(ahead) or backoff(rounds))):
                await (ahead[-1] if ahead else self.want).ended.wait()
        if self.hold.state()[1]:
            self.check()

    async def _wait_for_grant(self) -> Reply:
        owner = {"session": self._session.id} if self._session else {"ttl_ms": millis(self._ttl)}
        body = self._fields | owner | {"keep_waiting": self._wait > _WAIT_MAX}
        left, until, rounds = self._wait, _clock.now() + self._wait, 0
        while True:
            call = Call("PUT", self._path, "id", body=body, wait=min(left, _WAIT_MAX), hedge=self._until_overdue)
            existed, self._may_exist = self._may_exist, True
            self._wait_ends_at = _clock.now() + call.wait
            try:
                reply = await self.transport.send(call)
            except HoldfastError as error:
                self._may_exist = existed or error.applied != "no"
                if isinstance(error, ProblemError) and error.problem.get("reason") == "timed-out":
                    raise from_problem(_TIMED_OUT) from error
                if not (isinstance(error, ProblemError) and error.code == "would-deadlock"):
                    raise
                if self.want.is_in_cycle(self.transport.pool.wants, error.problem.get("stuck", [])):
                    raise
                await self._wait_for_turn(until, rounds)
                rounds += 1
            else:
                if reply.response.status_code != 202:
                    reply.is_repeated |= existed
                    return reply
            if (left := until - _clock.now()) <= 0:
                raise from_problem(_TIMED_OUT)

    async def _until_overdue(self, call: Call) -> None:
        """Returns when the cluster is reachable and has no reason to hold the request.

        A node that holds a waiting request is as silent as a frozen one, so this reads the claim on another connection.
        """
        interval = OVERDUE
        while True:
            await asyncio.sleep(interval)
            try:
                reply = await self.transport.send(Call("GET", self._path, hedge=HEDGE_DELAY))
                with decoding():
                    view = reply.json()
                    if view["state"] != "queued" or _clock.now() > self._wait_ends_at + OVERDUE:
                        return
                    interval, session = OVERDUE * (1 + view.get("position", 0) // 100), view["session"]
            except HoldfastError as error:
                if has_code(error, "claim-not-found"):
                    return
                # A rejected check does not end the wait, but it shows that the cluster is there.
                if not has_code(error, "unauthenticated", "forbidden") or _clock.now() > self._wait_ends_at:
                    continue
                session = None
            call.expires_at = _clock.now() + interval + self.transport.settings.deadline
            if session and not self._session:
                # The node that holds the request may no longer be able to renew the claim's own session.
                with suppress(HoldfastError):
                    await keepalive(self.transport, session, self._ttl)

    async def _delete(self, deadline: float | None) -> None:
        if self._own_session:
            await self._own_session.release(deadline)
        elif self._may_exist:
            try:
                await self._delete_claim(deadline)
            except BaseException:
                if self._session:
                    self.transport.pool.spawn(self._delete_later(self._session))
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
