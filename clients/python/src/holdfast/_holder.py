"""The life cycle that sessions and claims share, and its implementation for sessions."""

import asyncio
import os
import secrets
from abc import ABC, abstractmethod
from collections.abc import Awaitable

from ._deadlock import Want
from ._errors import ClosedError, HoldfastError, InvalidRequestError, LockLostError, decoding
from ._keepalive import start_lease
from ._lease import Hold, Lease, Reason
from ._settings import client_name
from ._transport import OVERDUE, Transport, log
from ._wire import Call, integer, millis, path

TTL_DEFAULT = 15.0
_CLEAN_UP_TIMEOUT = 5.0


class Holder(ABC):
    """Creates one resource on the server, keeps it alive and deletes it. It can be acquired only once."""

    def __init__(self, transport: Transport, description: str) -> None:
        self.transport, self.description = transport, description
        self.id = secrets.token_hex(16)
        self.hold = Hold()
        self.is_acquired = False
        self.want = Want({})
        self._pid = os.getpid()
        self._is_started = False
        self._may_exist = False

    @abstractmethod
    async def _create(self) -> None: ...

    @abstractmethod
    async def _delete(self, deadline: float | None) -> None: ...

    async def acquire(self) -> None:
        if self._is_started or self.hold.state()[1]:
            raise InvalidRequestError(f"this object for {self.description} has been used; request a new one")
        if self.transport.is_closing:
            raise ClosedError("the client is closed")
        if self._pid != os.getpid():
            # Two processes would repeat the same id, and so both get the grant.
            raise ClosedError(f"this object for {self.description} was made before a fork; request a new one")
        self._is_started, on_close = True, self.transport.pool.on_close
        on_close[self] = lambda: self.give_up("closed")
        self.hold.on_end(lambda: on_close.pop(self))
        try:
            await self._create()
            self.check()
        except BaseException as error:
            await self.abandon()
            if isinstance(error, HoldfastError) and self.transport.is_closing:
                raise ClosedError("the client is closed") from error
            raise
        self.is_acquired = True

    def give_up(self, reason: Reason) -> Awaitable[None]:
        self.hold.end(reason)
        return self.abandon()

    def check(self) -> None:
        left, reason = self.hold.state()
        if not left:
            raise LockLostError(f"{self.description} is not held: {reason or 'not acquired'}")

    async def release(self, deadline: float | None = None) -> None:
        self.hold.end("released")
        if self._pid == os.getpid():  # A forked child never releases the locks of its parent.
            await self._delete(deadline)

    async def abandon(self) -> None:
        """Releases within a short time, even if the caller is cancelled, and only logs a failure."""

        async def release() -> None:
            try:
                await self.release(min(_CLEAN_UP_TIMEOUT, self.transport.settings.deadline))
            except HoldfastError as error:
                log.warning("cannot release %s now: %s", self.description, error)

        self.hold.end("released")
        await asyncio.wait([self.transport.pool.spawn(release())])

    async def leave(self, *, has_failed: bool) -> None:
        """Ends a `with` block. A loss is reported unless the block has its own exception."""
        await self.abandon()
        if not has_failed and self.hold.state()[1] != "released":
            self.check()


class SessionHolder(Holder):
    lease: Lease

    def __init__(self, transport: Transport, ttl: float, name: str | None = None, lock_delay: float = 0) -> None:
        super().__init__(transport, "the session")
        self._path = path("sessions", self.id)
        self._body = {
            "ttl_ms": millis(ttl),
            "name": client_name() if name is None else name,
            "lock_delay_ms": millis(lock_delay),
        }

    async def _create(self) -> None:
        self._may_exist = True
        try:
            reply = await self.transport.send(Call("PUT", self._path, "id", body=self._body, hedge=OVERDUE))
        except HoldfastError as error:
            self._may_exist = error.applied != "no"
            raise
        with decoding():
            ttl = integer(reply.json()["ttl_ms"]) / 1000
        self.lease = await start_lease(self.transport, self.id, ttl, reply, self.hold)
        self.hold.on_end(lambda: self.lease.end("closed" if self.transport.is_closing else "session-ended"))

    async def _delete(self, deadline: float | None) -> None:
        if self._may_exist:
            await self.transport.send(Call("DELETE", self._path, "id", hedge=OVERDUE, deadline=deadline))
            self._may_exist = False
