"""The life cycle that sessions and claims share, and its implementation for sessions."""

import asyncio
import secrets
from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import suppress

from . import _clock
from ._caller import Caller
from ._deadlock import Want
from ._errors import ClosedError, HoldfastError, InvalidRequestError, LockLostError, ProblemError, decoding, has_code
from ._keepalive import start_lease
from ._lease import Hold, Lease
from ._pool import Pool
from ._settings import client_name
from ._transport import OVERDUE, Transport, log
from ._wire import Call, integer, millis, path, query

TTL_DEFAULT = 15.0
BLOCK_GRACE = 5.0
"""The time that a block gets to end, once the client has given up its lock."""
UNSUPPORTED = ("invalid-field", "not-caught-up")
"""The codes with which a cluster below level 5 rejects a newer field."""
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

    @abstractmethod
    async def _create(self, caller: Caller) -> None: ...

    @abstractmethod
    async def _delete(self, deadline: float | None) -> None: ...

    @property
    def is_in_use(self) -> bool:
        return self.is_acquired and not self.is_released

    async def acquire(self, caller: Caller) -> None:
        self.check_process()  # Two processes would repeat the same id, and so both get the grant.
        if self._pool or self.hold.state()[1]:
            raise InvalidRequestError(f"this object for {self.description} has been used; request a new one")
        if self.transport.is_closing:
            raise ClosedError("the client is closed")
        self._pool = self.transport.pool
        if not self.session:
            self._pool.holders.add(self)
        self.hold.on_end(self._ended)
        self.hold.on_end(caller.forget)
        try:
            await self._create(caller)
            self.check()
        except BaseException as error:
            await self.abandon()
            if isinstance(error, HoldfastError) and self.transport.is_closing:
                raise ClosedError("the client is closed") from error
            raise
        self.is_acquired = True

    def check_process(self) -> None:
        if self.hold.is_inherited:
            raise ClosedError(f"this object for {self.description} was made before a fork; request a new one")

    def check(self) -> None:
        left, reason = self.hold.state()
        if not left:
            raise LockLostError(f"{self.description} is not held: {reason or 'not acquired'}")

    async def release(self, deadline: float | None = None) -> None:
        if not self.hold.is_inherited:
            self.is_released = True
            self.hold.end("released")
            await self.delete(deadline)

    async def delete(self, deadline: float | None) -> None:
        self.stop_renewing()
        try:
            await self._delete(deadline)
        finally:
            self._finish()

    async def abandon(self) -> None:
        """Releases within a short time, even if the caller is cancelled, and only logs a failure."""

        async def release() -> None:
            try:
                with suppress(ClosedError):
                    await self.release(_clean_up_timeout(self.transport))
            except HoldfastError as error:
                log.warning("cannot release %s now: %s", self.description, error)

        if not self.hold.is_inherited:
            self.hold.end("released")
            await asyncio.wait([self.transport.pool.spawn(release())])

    async def end_cancelled_block(self) -> None:
        """Keeps the lock delay as for a handle, because a thread or a request that the block has awaited may go on."""
        if not (self.session and self.session.lock_delay) or self.hold.state()[1] == "revoked":
            await self.abandon()
            return
        self.is_block = False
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
        if self.session:
            self.session.remove(self)


class SessionHolder(Holder):
    def __init__(self, transport: Transport, ttl: float, name: str | None = None, lock_delay: float = 0) -> None:
        super().__init__(transport, "the session")
        self.lock_delay = lock_delay
        self.claims: dict[Holder, Want] = {}
        """The claims that have not finished, in the order of their calls."""
        self._path = path("sessions", self.id)
        self._body = {
            "ttl_ms": millis(ttl),
            "name": client_name() if name is None else name,
            "lock_delay_ms": millis(lock_delay),
        }

    async def release(self, deadline: float | None = None) -> None:
        if self.hold.is_inherited or self.transport.pool.keeps_sessions:
            return
        self.hold.end("released")
        try:
            await _wait_for_blocks(self.claims)
        finally:
            self.stop_renewing()  # Also if the caller is cancelled.
        await self.delete(deadline)

    def remove(self, claim: Holder) -> None:
        if ended := self.claims.pop(claim, None):
            self.wake(ended)

    def wake(self, changed: Want) -> None:
        for want in self.claims.values():
            if want.overlaps(changed) or not want.stuck.isdisjoint(changed.locks):
                want.may_retry.set()

    def _ended(self) -> None:
        for claim in list(self.claims):
            claim.hold.end("closed" if self.transport.is_closing else "session-ended")
        super()._ended()

    async def _create(self, caller: Caller) -> None:
        self._may_exist = True
        try:
            reply = await self.transport.send(Call("PUT", self._path, "id", body=self._body, hedge=OVERDUE))
        except HoldfastError as error:
            self._may_exist = error.applied != "no"
            raise
        with decoding():
            ttl = integer(reply.json()["ttl_ms"]) / 1000
        self.lease = await start_lease(self.transport, self.id, ttl, reply, self.hold)

    async def _delete(self, deadline: float | None) -> None:
        in_use = [it for it in self.claims if it.is_in_use]
        if not self._may_exist or any(it.is_block for it in in_use):
            return
        lost = "true" if in_use and self.lock_delay else None
        call = Call("DELETE", self._path + query(lost=lost), "id", hedge=OVERDUE, deadline=deadline)
        try:
            await self.transport.send(call)
        except ProblemError as error:
            if not (lost and has_code(error, *UNSUPPORTED)):
                raise
            log.warning("the session is left to expire, because this cluster would skip its lock delay")
        else:
            for claim in self.claims:
                claim._may_exist = False
        self._may_exist = False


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
