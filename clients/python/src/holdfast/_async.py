"""The asyncio client. The blocking client runs this one on a thread of its own."""

import asyncio
import functools
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from types import TracebackType
from typing import Any, Literal, ParamSpec, TypeVar

from . import _compat
from ._caller import Caller
from ._claim import set_fields
from ._compat import Self, Unpack
from ._errors import InvalidRequestError, ProblemError, decoding
from ._follower import ConfigOptions
from ._handles import Handle, LockHandle, LockOptions, SessionHandle, claim
from ._holder import TTL_DEFAULT, Holder, SessionHolder, close
from ._lease import Hold
from ._live import AsyncLiveConfig
from ._loop import running_loop
from ._settings import ClientOptions, Settings
from ._statement import exit_method
from ._stream import Stream
from ._transport import Transport
from ._txn import Compare, Delete, Get, Put, TxnResult
from ._values import Guard, Item, Leader, WatchEvent
from ._watch import AsyncWatch, config_events, leaders
from ._wire import Call, decode_value, integer, media_type, query, to_bytes
from ._write import write

P = ParamSpec("P")
T = TypeVar("T")


class _Lost(asyncio.Event):
    """Also reads the lease, because a blocked event loop cannot set the event."""

    def __init__(self, hold: Hold) -> None:
        super().__init__()
        self._hold = hold

    def is_set(self) -> bool:
        return super().is_set() or self._hold.state()[1] is not None

    async def wait(self) -> Literal[True]:
        return self.is_set() or await super().wait()


class _AsyncHandle(Handle):
    def __init__(self, holder: Holder) -> None:
        self._holder = holder
        self.lost: asyncio.Event = _Lost(holder.hold)
        """Set when this stops being held, also by a release."""
        self._scope: _compat.Timeout | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        holder.hold.on_end(self._ended)

    async def acquire(self) -> Self:
        """Acquires this and starts renewing it. Cancelling the call leaves the queue."""
        return await self._acquire(is_block=False)

    async def _acquire(self, *, is_block: bool) -> Self:
        with Caller(asyncio.current_task(), is_block=is_block, statement=self._statement) as caller:
            await self._holder.acquire(caller)
        return self

    async def release(self) -> None:
        """Releases this. It counts as released from the start of the call, whatever the result."""
        await self._holder.release()

    def _ended(self) -> None:
        self.lost.set()
        if self._scope and not self._scope.expired() and self.reason != "released":
            self._scope.reschedule(0)

    async def __aenter__(self) -> Self:
        """Acquires this. A loss cancels the block, which then raises LockLostError."""
        await self._acquire(is_block=True)
        self._loop = running_loop()
        self._scope = await _compat.timeout(None).__aenter__()
        return self

    @exit_method
    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        scope, self._scope = self._scope, None
        if kind is GeneratorExit and running_loop() is not self._loop:
            self._holder.hold.is_given_up = True  # The garbage collector closes the coroutine, on any thread.
            return
        try:
            if scope:
                await scope.__aexit__(kind, error, trace)
        except TimeoutError:
            error = None
        if scope and scope.expired():
            await self._holder.end_cancelled_block()
        else:
            await self._holder.abandon()
        if error is None:
            self._holder.report_loss()


class AsyncSession(SessionHandle, _AsyncHandle):
    """A session, which owns locks and ephemeral keys and renews them together."""


class AsyncLock(LockHandle, _AsyncHandle):
    """One acquisition of a lock, of permits of a semaphore, or of a lock set."""

    async def downgrade(self) -> None:
        """Turns an exclusive lock into a shared one, with the same token. Finish all writes before the call."""
        await self._holder.downgrade()


class AsyncLeadership(AsyncLock):
    """One term as the leader of an election."""

    async def publish(self, value: str | bytes) -> None:
        """Publishes a value, such as an address, until the leadership ends."""
        await self._holder.publish(value)


class AsyncClient:
    """A client for one namespace of a cluster. Each lock and watch belongs to the event loop that started it.

    Without `endpoints`, settings come from the HOLDFAST_* variables and the pod directory.
    """

    def __init__(self, endpoints: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]) -> None:
        self._transport = Transport(Settings(endpoints, options))

    async def close(self, *, keep_sessions: bool = False) -> None:
        """Ends all locks, gives their blocks 5 s to end, deletes the sessions and closes the connections.

        A session whose block still runs is left to expire. With `keep_sessions` all are, and nothing is waited for.
        """
        pool = self._transport.pool
        self._transport.is_closing = True
        if not pool.closer:
            pool.keeps_sessions = keep_sessions
            pool.closer = asyncio.create_task(close(self._transport))
        await asyncio.shield(pool.closer)  # It cancels the blocks, and the caller may be in one.

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def session(
        self, ttl: float = TTL_DEFAULT, *, name: str | None = None, lock_delay: float = 0, independent: bool = False
    ) -> AsyncSession:
        """Returns a session to acquire. A lock that it loses cannot be granted again for `lock_delay` seconds.

        `independent` has no effect: the check for deadlocks always tells the threads and tasks of a session apart.
        """
        return AsyncSession(SessionHolder(self._transport, ttl, name, lock_delay))

    def lock(self, name: str, *, shared: bool = False, **options: Unpack[LockOptions]) -> AsyncLock:
        """Returns an exclusive or shared lock to acquire."""
        return AsyncLock(claim(self._transport, "lock", name, options, mode="shared" if shared else "exclusive"))

    def locked(
        self, name: str | Callable[..., str], **options: Unpack[LockOptions]
    ) -> Callable[[Callable[P, Awaitable[T]]], Callable[P, Coroutine[Any, Any, T]]]:
        """Returns a decorator that holds a lock during each call. `name` may be a function of the call's arguments."""

        def decorate(function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]:
            @functools.wraps(function)
            async def call(*args: P.args, **kwargs: P.kwargs) -> T:
                async with self.lock(name(*args, **kwargs) if callable(name) else name, **options):
                    return await function(*args, **kwargs)

            return call

        return decorate

    def semaphore(self, name: str, size: int, *, permits: int = 1, **options: Unpack[LockOptions]) -> AsyncLock:
        """Returns `permits` of a semaphore with `size` permits, to acquire."""
        return AsyncLock(claim(self._transport, "lock", name, options, mode="permits", permits=permits, of=size))

    def lock_set(
        self, names: Iterable[str], *, shared: Iterable[str] = (), **options: Unpack[LockOptions]
    ) -> AsyncLock:
        """Returns exclusive and shared locks to acquire atomically."""
        return AsyncLock(claim(self._transport, "lock", None, options, **set_fields(names, shared)))

    def campaign(self, name: str, value: str | bytes | None = None, **options: Unpack[LockOptions]) -> AsyncLeadership:
        """Returns the leadership of an election to acquire. `value` is published after the grant."""
        holder = claim(self._transport, "election", name, options)
        holder.initial_value = value
        return AsyncLeadership(holder)

    async def leader(self, name: str) -> Leader | None:
        """Returns the leader of an election, if there is one."""
        reply = await self._transport.send(Call("GET", self._transport.path("elections", name)))
        with decoding():
            view = reply.json()
            value = decode_value(view["published"]) if view.get("published") else None
            return Leader(integer(view["leader"]["fencing_token"]), value) if view["leader"] else None

    def observe(self, name: str) -> AsyncWatch[Leader | None]:
        """Yields the leader of an election now and whenever it or its value changes. Brief states may be skipped."""
        path = self._transport.path("elections", name, "events")
        source = leaders(lambda: Stream(self._transport, path, {}, {"initial": "state"}), lambda: self.leader(name))
        return AsyncWatch(self._transport, source)

    async def get(self, key: str, *, at_revision: int | None = None, stale: bool = False) -> Item | None:
        """Reads a key, or returns None if it does not exist. The read is linearizable unless `stale` is true."""
        target = self._key(key) + query(at_revision=at_revision, consistency="stale" if stale else None)
        try:
            reply = await self._transport.send(Call("GET", target))
        except ProblemError as error:
            if error.code == "key-not-found":
                return None
            raise
        with decoding():
            return Item(key, reply.body, reply.mod_revision, reply.response.headers.get("content-type", ""))

    async def items(self, prefix: str = "") -> list[Item]:
        """Reads all keys with this prefix at one revision, sorted by key."""
        items: list[Item] = []
        cursor = None
        while True:
            target = self._transport.path("config") + query(prefix=prefix or None, values="true", cursor=cursor)
            reply = await self._transport.send(Call("GET", target))
            with decoding():
                page = reply.json()
                items += map(Item.from_json, page["items"])
                if not (cursor := page.get("next_cursor")):
                    return items

    async def put(
        self,
        key: str,
        value: str | bytes,
        *,
        content_type: str | None = None,
        if_revision: int | None = None,
        guard: Guard | None = None,
        session: SessionHandle | None = None,
        message: str | None = None,
        idempotency_key: str | None = None,
    ) -> int:
        """Writes a key and returns its new `mod_revision`.

        With `if_revision`, the key must have that `mod_revision`, or not exist if it is 0. With `session`, the key is
        deleted when the session ends. `message` is shown in the key's history. Pass your own `idempotency_key` to
        repeat the call after an unknown outcome.
        """
        if session:
            session._holder.check_process()
        target = self._key(key) + query(session=session.id if session else None, message=message)
        conditions: dict[str, Any] = {"if_revision": if_revision, "guard": guard, "idempotency_key": idempotency_key}
        call = write("PUT", target, to_bytes(value), content_type or media_type(value), **conditions)
        reply = await self._transport.send(call)
        with decoding():
            return reply.mod_revision

    async def delete(
        self,
        key: str,
        *,
        if_revision: int | None = None,
        guard: Guard | None = None,
        message: str | None = None,
        idempotency_key: str | None = None,
    ) -> None:
        """Deletes a key, which need not exist. The conditions are those of `put`."""
        target = self._key(key) + query(message=message)
        call = write("DELETE", target, if_revision=if_revision, guard=guard, idempotency_key=idempotency_key)
        await self._transport.send(call)

    async def txn(
        self,
        *,
        compare: Iterable[Compare] = (),
        success: Iterable[Put | Delete | Get] = (),
        failure: Iterable[Put | Delete | Get] = (),
        guard: Guard | None = None,
        message: str | None = None,
        idempotency_key: str | None = None,
    ) -> TxnResult:
        """Atomically runs `success` if all conditions are true, and otherwise `failure`."""
        body = {
            "compare": [condition.to_json() for condition in compare],
            "success": [operation.to_json() for operation in success],
            "failure": [operation.to_json() for operation in failure],
        }
        target = self._transport.path("txn") + query(message=message)
        call = write("POST", target, body, guard=guard, idempotency_key=idempotency_key)
        reply = await self._transport.send(call)
        with decoding():
            return TxnResult.from_json(reply.json())

    def watch(
        self,
        *prefixes: str,
        key: str | None = None,
        initial: bool = True,
        from_revision: int | None = None,
        after: str | None = None,
    ) -> AsyncWatch[WatchEvent]:
        """Watches the keys with any of these prefixes, or exactly one `key`, or else all keys.

        The watch starts with the current state, or at `from_revision`, or `after` the position of an earlier watch.
        With none of these and `initial=False`, it starts at the revision at which it connects.
        """
        if from_revision is not None and after is not None:
            raise InvalidRequestError("pass either from_revision or after")
        start: dict[str, Any] = {"initial": "state"} if initial else {}
        if from_revision is not None:
            start = {"from_revision": from_revision}
        subject = {"prefix": list(prefixes), "key": key}
        stream = Stream(self._transport, self._transport.path("watch"), subject, start, after)
        return AsyncWatch(self._transport, config_events(stream), after)

    async def config(self, *prefixes: str, **options: Unpack[ConfigOptions]) -> AsyncLiveConfig:
        """Returns the keys of these prefixes, of which a later one wins, and keeps them up to date."""
        return await AsyncLiveConfig(self._transport, prefixes, options)._start()

    def _key(self, key: str) -> str:
        return self._transport.path("config", *key.split("/"))
