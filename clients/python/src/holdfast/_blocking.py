"""The blocking client, which delegates to the asyncio client. Any thread may use it."""

import functools
import inspect
import math
import threading
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Concatenate, Generic, ParamSpec, TypeVar

from . import _clock, _compat, _threads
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
from ._statement import exit_method
from ._watch import AsyncWatch

P = ParamSpec("P")
T = TypeVar("T")


class _Lost(threading.Event):
    """Also reads the lease, because the client's thread may not have run since a pause or a fork.

    It leaves out the lock of its base class, which an interrupted wait could keep from the client's thread.
    """

    def __init__(self, hold: Hold) -> None:
        super().__init__()
        self._hold = hold
        self._is_set = False
        self._waiters: set[_threads.Signal] = set()

    def is_set(self) -> bool:
        return self._is_set or self._hold.state()[1] is not None

    def set(self) -> None:
        self._is_set = True
        with suppress(KeyError):
            while True:
                self._waiters.pop().set()

    def clear(self) -> None:
        self._is_set = False

    def wait(self, timeout: float | None = None) -> bool:
        until = math.inf if timeout is None else _clock.monotonic() + timeout
        signal = _threads.Signal()
        self._waiters.add(signal)
        try:
            while not self.is_set() and (left := until - _clock.monotonic()) > 0:
                signal.wait(min(left, _clock.SLICE))
        finally:
            self._waiters.discard(signal)
        return self.is_set()


def _after_giving_up(hold: Hold, then: Callable[[], None]) -> Callable[[], None]:
    """Returns a function that gives the hold up, and then calls `then`.

    It consists of built-ins, because a function in Python can be interrupted before its first statement.
    """
    give_up = partial(setattr, hold, "is_given_up", True)
    calls = map(lambda _: then(), iter(give_up, object()))  # noqa: C417
    return partial(next, calls)


class _BlockingHandle(Handle):
    def __init__(self, runner: Runner, holder: Holder) -> None:
        self._runner, self._holder = runner, holder
        self._is_block = False
        self.lost: threading.Event = _Lost(holder.hold)
        """Set when this stops being held, also by a release."""
        vars(self)["release"] = _after_giving_up(holder.hold, partial(runner.clean_up, holder.release))
        # The callback refers to this handle, so garbage collection cannot stop the runner while the lock is held.
        holder.hold.on_end(self._ended)

    def _ended(self) -> None:
        self.lost.set()

    def acquire(self) -> Self:
        """Acquires this and starts renewing it. An interrupt leaves the queue."""
        try:
            with Caller(None, is_block=self._is_block, statement=self._statement) as caller:
                self._runner.run(lambda: self._holder.acquire(caller))
            return self
        except HoldfastError:
            raise
        except BaseException:
            self._holder.hold.is_given_up = True  # The grant may have coincided with the interrupt.
            self._abandon()
            raise

    def release(self) -> None:
        """Releases this. It counts as released from the start of the call, whatever the result."""
        vars(self)["release"]()

    def _abandon(self) -> None:
        with suppress(ClosedError):
            self._runner.clean_up(self._holder.abandon)

    def __enter__(self) -> Self:
        """Acquires this. If it is lost meanwhile, the block raises LockLostError when it ends."""
        self._is_block = True
        try:
            return self.acquire()
        finally:
            self._is_block = False

    @exit_method
    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._holder.hold.is_given_up = True
        self._abandon()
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
        with suppress(ClosedError):
            self._runner.clean_up(self._watch.close)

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
        return LiveConfig(self._client._transport, prefixes, options)._start(self._runner)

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
