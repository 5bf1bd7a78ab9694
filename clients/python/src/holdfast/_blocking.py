"""The blocking client, which delegates to the asyncio client. Any thread may use it."""

import functools
import inspect
import threading
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Concatenate, Generic, ParamSpec, TypeVar

from . import _compat, _threads
from ._async import AsyncClient
from ._caller import Caller
from ._compat import Self, Unpack
from ._errors import ClosedError, HoldfastError, InvalidRequestError
from ._follower import ConfigOptions
from ._handles import Handle, LockHandle, LockOptions, SessionHandle
from ._holder import Holder
from ._lease import Hold
from ._live import LiveConfig
from ._runner import Runner
from ._settings import ClientOptions
from ._watch import AsyncWatch

P = ParamSpec("P")
T = TypeVar("T")


class _Lost(threading.Event):
    """Also reads the lease, because the client's thread may not have run since a pause or a fork."""

    def __init__(self, hold: Hold) -> None:
        super().__init__()
        self._hold = hold

    def is_set(self) -> bool:
        return super().is_set() or self._hold.state()[1] is not None

    def wait(self, timeout: float | None = None) -> bool:
        if timeout is None:
            _threads.wait(self)
        return self.is_set() or super().wait(timeout) or self.is_set()


class _BlockingHandle(Handle):
    def __init__(self, runner: Runner, holder: Holder) -> None:
        self._runner, self._holder = runner, holder
        self.lost: threading.Event = _Lost(holder.hold)
        """Set when this stops being held, also by a release."""
        self._set_lost = _threads.setter(self.lost)
        # The callback refers to this handle, so garbage collection cannot stop the runner while the lock is held.
        holder.hold.on_end(self._ended)

    def _ended(self) -> None:
        self._set_lost()

    def acquire(self) -> Self:
        """Acquires this and starts renewing it. An interrupt leaves the queue."""
        return self._acquire(is_block=False)

    def _acquire(self, *, is_block: bool) -> Self:
        try:
            with Caller(None, is_block=is_block) as caller:
                self._runner.run(lambda: self._holder.acquire(caller))
        except HoldfastError:
            raise
        except BaseException:
            self._runner.run(self._holder.abandon)  # The grant may have coincided with the interrupt.
            raise
        return self

    def release(self) -> None:
        """Releases this. It counts as released from the start of the call, whatever the result."""
        self._runner.run(self._holder.release)

    def __enter__(self) -> Self:
        """Acquires this. If it is lost meanwhile, the block raises LockLostError when it ends."""
        return self._acquire(is_block=True)

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        with suppress(ClosedError):
            self._runner.run(self._holder.abandon)
        if kind is None:
            self._holder.report_loss()


class Session(SessionHandle, _BlockingHandle):
    """A session, which owns locks and ephemeral keys and renews them together."""


class Lock(LockHandle, _BlockingHandle):
    """One acquisition of a lock, of permits of a semaphore, or of a lock set."""

    def downgrade(self) -> None:
        """Turns an exclusive lock into a shared one, with the same token. Finish all writes before the call."""
        self._runner.run(self._holder.downgrade)


class Leadership(Lock):
    """One term as the leader of an election."""

    def publish(self, value: str | bytes) -> None:
        """Publishes a value, such as an address, until the leadership ends."""
        self._runner.run(lambda: self._holder.publish(value))


class Watch(Generic[T]):
    """An iterator that connects when it is first read."""

    def __init__(self, runner: Runner, watch: AsyncWatch[T]) -> None:
        self._runner, self._watch = runner, watch

    @property
    def position(self) -> str | None:
        """Everything up to this event id has been delivered. Pass it as `after` to resume in a new watch."""
        return self._watch.position

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        return self.next()

    def next(self, timeout: float | None = None) -> T:
        """Returns the next event. After a TimeoutError, the watch continues without a gap."""

        async def read() -> T:
            async with _compat.timeout(timeout):
                return await anext(self._watch)

        try:
            return self._runner.run(read)
        except StopAsyncIteration:
            raise StopIteration from None

    def close(self) -> None:
        """Closes the connection and ends the iteration, also in another thread."""
        if self._runner.is_running:
            self._runner.run(self._watch.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


H = TypeVar("H", bound=_BlockingHandle)


def _call(method: Callable[Concatenate[AsyncClient, P], Awaitable[T]]) -> Callable[Concatenate["Client", P], T]:
    def blocking(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._runner.run(lambda: method(self._client, *args, **kwargs))

    return functools.update_wrapper(blocking, method)


def _handle(
    method: Callable[Concatenate[AsyncClient, P], Handle], kind: type[H]
) -> Callable[Concatenate["Client", P], H]:
    def blocking(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> H:
        return kind(self._runner, method(self._client, *args, **kwargs)._holder)

    return functools.update_wrapper(blocking, method)


def _watch(
    method: Callable[Concatenate[AsyncClient, P], AsyncWatch[T]],
) -> Callable[Concatenate["Client", P], Watch[T]]:
    def blocking(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> Watch[T]:
        return Watch(self._runner, method(self._client, *args, **kwargs))

    return functools.update_wrapper(blocking, method)


class Client:
    """A client for one namespace of a cluster, with the methods of AsyncClient. A daemon thread renews its locks.

    Without `endpoints`, settings come from the HOLDFAST_* variables and the pod directory.
    """

    def __init__(self, endpoints: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]) -> None:
        self._client = AsyncClient(endpoints, **options)
        self._runner = Runner(self._client)

    def close(self, *, keep_sessions: bool = False) -> None:
        """Ends all locks, gives their blocks 5 s to end, deletes the sessions and closes the connections.

        A session whose block still runs is left to expire. With `keep_sessions` all are, and nothing is waited for.
        """
        self._runner.close(keep_sessions=keep_sessions)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def locked(
        self, name: str | Callable[..., str], **options: Unpack[LockOptions]
    ) -> Callable[[Callable[P, T]], Callable[P, T]]:
        """Returns a decorator that holds a lock during each call. `name` may be a function of the call's arguments."""

        def decorate(function: Callable[P, T]) -> Callable[P, T]:
            lazy = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
            if any(is_lazy(function) for is_lazy in lazy):
                raise InvalidRequestError("a generator or coroutine would run after the release of its lock")

            @functools.wraps(function)
            def call(*args: P.args, **kwargs: P.kwargs) -> T:
                with self.lock(name(*args, **kwargs) if callable(name) else name, **options):
                    return function(*args, **kwargs)

            return call

        return decorate

    def config(self, *prefixes: str, **options: Unpack[ConfigOptions]) -> LiveConfig:
        """Returns the keys of these prefixes, of which a later one wins, and keeps them up to date."""
        return LiveConfig(self._client._transport, prefixes, options)._start(self._runner.run)

    session = _handle(AsyncClient.session, Session)
    lock = _handle(AsyncClient.lock, Lock)
    semaphore = _handle(AsyncClient.semaphore, Lock)
    lock_set = _handle(AsyncClient.lock_set, Lock)
    campaign = _handle(AsyncClient.campaign, Leadership)
    leader = _call(AsyncClient.leader)
    observe = _watch(AsyncClient.observe)
    get = _call(AsyncClient.get)
    items = _call(AsyncClient.items)
    put = _call(AsyncClient.put)
    delete = _call(AsyncClient.delete)
    txn = _call(AsyncClient.txn)
    watch = _watch(AsyncClient.watch)
