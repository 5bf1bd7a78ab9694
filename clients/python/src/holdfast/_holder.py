"""The life cycle that sessions and claims share, and its implementation for sessions.

Clean-up belongs to the client. The program only shows that it is done, in ways that nothing can interrupt or block: it
sets `Hold.is_given_up`, or its `with` statement ends. It then asks for the release, but the sweeper starts that anyway.
A release is a task of the client, so it goes on if its caller is cancelled.
"""

import asyncio
import secrets
from abc import ABC, abstractmethod
from collections.abc import Iterable
from itertools import takewhile

from . import _clock
from ._caller import Caller
from ._deadlock import Want
from ._errors import ClosedError, HoldfastError, InvalidRequestError, LockLostError, ProblemError, decoding
from ._keepalive import is_fresh, start_lease
from ._lease import Hold, Lease
from ._pool import Pool
from ._settings import client_name
from ._statement import Statement
from ._transport import OVERDUE, Transport, log
from ._wire import Call, Reply, integer, millis, path, query

TTL_DEFAULT = 15.0
BLOCK_GRACE = 5.0
"""The time that a block gets to end, once the client has given up its lock."""
_HOLDING_MAX = 64
_CLEAN_UP_TIMEOUT = 5.0
_DELETES_MAX = 8


class Holder(ABC):
    """Creates one resource on the server, keeps it alive and deletes it. It can be acquired only once.

    The end of `hold` tells the program to stop. The resource stays until `delete`, because the work may still run.
    """

    def __init__(self, transport: Transport, description: str) -> None:
        self.transport = transport
        self.description = description
        self.id = secrets.token_hex(16)
        self.hold = Hold()
        self.session: SessionHolder | None = None
        self.lease: Lease | None = None
        """The lease of its own session, if it has no `session`."""
        self.is_block = False
        self.is_acquired = False
        self.is_released = False
        self.finished = asyncio.Event()
        """Set when the client has nothing left to wait for or to delete."""
        self._pool: Pool | None = None
        self._may_exist = False
        self._statement: Statement | None = None
        self._releasing: asyncio.Task[HoldfastError | None] | None = None

    @abstractmethod
    async def _create(self, caller: Caller) -> None: ...

    @abstractmethod
    async def _delete(self, deadline: float | None) -> None: ...

    @property
    def is_in_use(self) -> bool:
        return self.is_acquired and not self.is_released

    def is_done(self) -> bool:
        """Returns whether the program has no more use for this."""
        return self.hold.is_given_up or bool(self._statement and self._statement.has_ended)

    @property
    def is_releasing(self) -> bool:
        return self._releasing is not None and not self._releasing.done()

    async def acquire(self, caller: Caller) -> None:
        self.check_process()  # Two processes would repeat the same id, and so both get the grant.
        if self._pool or self.hold.state()[1]:
            raise InvalidRequestError(f"this object for {self.description} has been used; request a new one")
        if self.transport.is_closing:
            raise ClosedError("the client is closed")
        self._statement = caller.statement
        self._pool = self.transport.pool
        self._pool.unfinished.add(self)
        if not self._pool.sweeper or self._pool.sweeper.done():
            self._pool.sweeper = self._pool.spawn(_sweep(self._pool))
        if not self.session:
            self._pool.holders.add(self)
        self.hold.on_end(self._ended)
        self.hold.on_end(caller.forget)
        try:
            await self._create(caller)
            self.check()
        except GeneratorExit:  # The coroutine is being closed, and cannot wait.
            self.hold.is_given_up = True
            raise
        except BaseException as error:
            await self.abandon()
            if isinstance(error, HoldfastError) and self.transport.is_closing:
                raise ClosedError("the client is closed") from error
            raise
        self.is_acquired = True

    async def _send_creation(self, call: Call) -> Reply:
        """Sends a request that may create the resource, and keeps track of whether it has to be deleted."""
        existed = self._may_exist
        self._may_exist = True
        try:
            reply = await self.transport.send(call)
        except HoldfastError as error:
            self._may_exist = existed or error.applied != "no"
            raise
        reply.is_repeated |= existed
        return reply

    def check_process(self) -> None:
        if self.hold.is_inherited:
            raise ClosedError(f"this object for {self.description} was made before a fork; request a new one")

    def check(self) -> None:
        left, reason = self.hold.state()
        if not left:
            raise LockLostError(f"{self.description} is not held: {reason or 'not acquired'}")

    async def release(self) -> None:
        if self.hold.is_inherited:
            return
        releasing = self._begin_release(None)
        await asyncio.wait([releasing])
        if releasing.cancelled():
            raise ClosedError("the client is closed")
        if error := releasing.result():
            raise error

    async def abandon(self) -> None:
        """Releases within a short time, and only logs a failure."""
        if not self.hold.is_inherited:
            await asyncio.wait([self.begin_abandon()])

    def begin_abandon(self) -> asyncio.Task[HoldfastError | None]:
        def log_failure(releasing: asyncio.Task[HoldfastError | None]) -> None:
            if not releasing.cancelled() and (error := releasing.result()) and not isinstance(error, ClosedError):
                log.warning("cannot release %s now: %s", self.description, error)

        releasing = self._begin_release(_clean_up_timeout(self.transport))
        releasing.add_done_callback(log_failure)
        return releasing

    def _begin_release(self, deadline: float | None) -> asyncio.Task[HoldfastError | None]:
        async def release() -> HoldfastError | None:
            try:
                await self._release(deadline)
            except HoldfastError as error:
                return error
            return None

        self.is_released = True
        self.hold.end("released")
        self.hold.is_given_up = True
        if not self._releasing or self._releasing.done():
            self._releasing = self.transport.pool.spawn(release())
        return self._releasing

    async def _release(self, deadline: float | None) -> None:
        await self.delete(deadline)

    async def delete(self, deadline: float | None) -> None:
        self.stop_renewing()
        try:
            await self._delete(deadline)
        finally:
            self._finish()

    async def end_cancelled_block(self) -> None:
        """Keeps the lock delay as for a handle, because a thread or a request that the block has awaited may go on."""
        if not (self.session and self.session.lock_delay) or self.hold.state()[1] == "revoked":
            await self.abandon()
            return
        self.is_block = False
        self._statement = None
        if self.session.hold.state()[1]:
            self.finished.set()

    def report_loss(self) -> None:
        if self.hold.state()[1] not in ("released", "forked"):
            self.check()

    def stop_renewing(self) -> None:
        if self.lease:
            self.lease.end("closed")

    def _ended(self) -> None:
        """Forgets a handle that is gone from the server or will expire there, because it may never be released."""
        is_gone = self.hold.state()[1] == "revoked" or (self.lease and self.lease.state()[1])
        if is_gone and not self.is_block:
            self.stop_renewing()
            self._finish()

    def _finish(self) -> None:
        self.finished.set()
        if self._pool:
            self._pool.holders.discard(self)
            self._pool.unfinished.discard(self)
        if self.session:
            self.session.remove(self)


class SessionHolder(Holder):
    def __init__(self, transport: Transport, ttl: float, name: str | None = None, lock_delay: float = 0) -> None:
        super().__init__(transport, "the session")
        self.lock_delay = lock_delay
        self.claims: dict[Holder, Want] = {}
        """The claims that have not finished, in the order of their calls."""
        self._has_warned = False
        self._path = path("sessions", self.id)
        self._body = {
            "ttl_ms": millis(ttl),
            "name": client_name() if name is None else name,
            "lock_delay_ms": millis(lock_delay),
        }

    async def _release(self, deadline: float | None) -> None:
        if not self.transport.pool.keeps_sessions:
            await _wait_for_blocks(self.claims)
            await self.delete(deadline)

    def remove(self, claim: Holder) -> None:
        if ended := self.claims.pop(claim, None):
            self.wake(ended)

    def holding(self, want: Want, *, is_probe: bool) -> list[str]:
        """Returns the field `holding` of a wait: the locks in its way, its caller's, and for a probe those behind it.

        The server does not queue a wait behind the locks that it names, so that their holders can pass it.
        """
        held = {it: claim.id for claim, it in self.claims.items() if it.is_held}
        kept = want.kept(list(self.claims.values())) if is_probe else set()
        named = [*filter(want.overlaps, held), *filter(want.owns, held), *(it for it in held if it in kept)]
        return [held[it] for it in dict.fromkeys(named)][:_HOLDING_MAX]

    def warn_if_unchecked(self, want: Want, description: str) -> None:
        """Warns once of a long wait that may depend on a lock which the check for deadlocks takes for another's."""
        earlier = takewhile(lambda it: it is not want, () if self._has_warned else self.claims.values())
        if holder := next((it for it in earlier if it.is_held and not (want.overlaps(it) or want.owns(it))), None):
            self._has_warned = True
            message = "the wait for %s at %s goes on; if the hold at %s depends on it, it may be an unreported deadlock"
            log.warning(message, description, want.caller.place, holder.caller.place)

    def wake(self, changed: Want) -> None:
        for want in self.claims.values():
            if want.overlaps(changed) or not want.stuck.isdisjoint(changed.locks):
                want.may_retry.set()

    def _ended(self) -> None:
        for claim in list(self.claims):
            claim.hold.end("closed" if self.transport.is_closing else "session-ended")
        super()._ended()

    async def _create(self, caller: Caller) -> None:
        self.hold.attach(await self.open())

    async def open(self) -> Lease:
        """Creates the session unless it exists, and starts a lease."""
        reply = await self._send_creation(Call("PUT", self._path, "id", body=self._body, hedge=OVERDUE))
        with decoding():
            ttl = integer(reply.json()["ttl_ms"]) / 1000
        self.lease = await start_lease(self.transport, self.id, ttl, reply.sent_at if is_fresh(reply, ttl) else None)
        return self.lease

    async def _delete(self, deadline: float | None) -> None:
        in_use = [it for it in self.claims if it.is_in_use]
        if not self._may_exist or any(it.is_block for it in in_use):
            return
        lost = "true" if in_use and self.lock_delay else None
        await self.transport.send(Call("DELETE", self._path + query(lost=lost), "id", hedge=OVERDUE, deadline=deadline))
        for claim in self.claims:
            claim._may_exist = False
        self._may_exist = False


async def _sweep(pool: Pool) -> None:
    """Releases what the program is done with, in case its own request for that was interrupted."""
    while pool.unfinished:
        await _clock.sleep_until(_clock.now() + _clock.SLICE)
        for holder in [it for it in pool.unfinished if it.is_done() and not it.is_releasing]:
            holder.begin_abandon()


async def close(transport: Transport) -> None:
    """Ends the locks and sessions of a client, and then its connections."""
    pool = transport.pool
    for holder in list(pool.holders):
        holder.hold.end("closed")
    try:
        if not pool.keeps_sessions:
            await _delete_all(transport, pool.holders)
    finally:
        await pool.close()


async def _delete_all(transport: Transport, holders: set[Holder]) -> None:
    claims = [claim for it in holders if isinstance(it, SessionHolder) for claim in it.claims]
    await _wait_for_blocks([*holders, *claims])
    for holder in list(holders):
        holder.stop_renewing()
    owners = [it for it in holders if not (it.is_block and it.is_in_use)]

    async def delete_in_turn() -> None:
        while owners:
            owner = owners.pop()
            try:
                await owner.delete(_clean_up_timeout(transport))
            except HoldfastError as error:
                log.warning("%s is left to expire: %s", owner.description, error)
                if error.retryable or not isinstance(error, ProblemError):
                    return

    await asyncio.gather(*[delete_in_turn() for _ in range(_DELETES_MAX)])


async def _wait_for_blocks(holders: Iterable[Holder]) -> None:
    """Also waits for cancelled acquires, which withdraw their claims."""
    until = _clock.now() + BLOCK_GRACE
    for holder in [it for it in holders if it.is_block or not it.is_acquired]:
        await _clock.wait_until(holder.finished, until)


def _clean_up_timeout(transport: Transport) -> float:
    return min(_CLEAN_UP_TIMEOUT, transport.settings.deadline)
