"""The event loop of a blocking client, with its thread.

Other threads share no lock with it, because an interrupt could leave one locked, and a destructor or a signal handler
could ask for one that its own thread has.
"""

import asyncio
import contextvars
import os
import selectors
import socket
import threading
import weakref
from collections import deque
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import Any, TypeVar

from . import _clock, _threads
from ._pool import cancel

T = TypeVar("T")

_FORK_TIMEOUT = 2.0
"""How long a fork waits for a loop, which may itself wait for the forking thread."""


class _Executor(ThreadPoolExecutor):
    """Runs DNS lookups. Thread pools reject work once the main thread has ended, but other threads may hold locks."""

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        future: Future[T] = Future()
        future.set_running_or_notify_cancel()

        def work() -> None:
            try:
                future.set_result(fn(*args, **kwargs))
            except Exception as error:
                future.set_exception(error)

        try:
            threading.Thread(target=work, name=_threads.NAME, daemon=True).start()
        except RuntimeError:
            work()
        return future


class _EventLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        # gevent ties a selector to the thread that creates it. A forked child would share an epoll instance.
        super().__init__(getattr(selectors, "PollSelector", selectors.DefaultSelector)())
        self.set_default_executor(_Executor())

    def time(self) -> float:
        """Keeps running while a test has frozen the time."""
        return _clock.monotonic()


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def is_client_thread() -> bool:
    """Returns whether this thread renews the locks of any blocking client."""
    return isinstance(running_loop(), _EventLoop)


class Loop:
    """Runs until `stop`, and then awaits `close`."""

    _loop: _EventLoop
    _waker: socket.socket

    def __init__(self, close: Callable[[], Awaitable[None]]) -> None:
        self._close = close
        self._posted: deque[tuple[Callable[[], object], contextvars.Context]] = deque()
        self._stop = asyncio.Event()
        self._error: OSError | None = None
        self.has_ended = False
        started = _threads.Signal()
        _threads.start(partial(self._serve, started))
        while not started.wait(_clock.SLICE):
            pass
        if self._error:
            raise self._error
        _LOOPS.add(weakref.ref(self, _LOOPS.discard))

    @property
    def is_this_thread(self) -> bool:
        return running_loop() is self._loop

    def post(self, callback: Callable[[], object]) -> None:
        """Never blocks. Unlike `call_soon_threadsafe`, it passes on a TimeoutError that a signal handler raises."""
        self._posted.append((callback, contextvars.copy_context()))
        try:
            self._waker.send(b"\0")
        except OSError as error:
            # With a number, the loop has ended, or has yet to read earlier bytes.
            if error.errno is None:
                raise

    def stop(self) -> None:
        self.post(self._stop.set)

    def _serve(self, started: _threads.Signal) -> None:
        with ExitStack() as stack:
            try:
                self._loop = stack.enter_context(closing(_EventLoop()))
                self._waker, wakes = map(stack.enter_context, socket.socketpair())
                self._waker.setblocking(False)
                wakes.setblocking(False)
            except OSError as error:
                self._error = error
                return
            finally:
                started.set()
            try:
                self._loop.run_until_complete(self._until_stopped(wakes))
                self._loop.run_until_complete(self._loop.shutdown_asyncgens())
            finally:
                self.has_ended = True

    def _receive(self, wakes: socket.socket) -> None:
        with suppress(BlockingIOError):
            wakes.recv(4096)
        while self._posted:
            callback, context = self._posted.popleft()
            self._loop.call_soon(callback, context=context)

    async def _until_stopped(self, wakes: socket.socket) -> None:
        self._loop.add_reader(wakes, self._receive, wakes)
        await self._stop.wait()
        self._loop.remove_reader(wakes)
        await asyncio.ensure_future(self._close())  # It starts after all that has been posted.
        while others := asyncio.all_tasks() - {asyncio.current_task()}:
            await cancel(*others)


_LOOPS: set[weakref.ref[Loop]] = set()
_PAUSED: "list[threading.Lock]" = []


def _pause_loops() -> None:
    """Stops the loops between two callbacks. A child would wait for ever for a lock of an import or of OpenSSL."""

    def pause(paused: "threading.Lock", resumed: "threading.Lock") -> None:
        paused.release()
        resumed.acquire(timeout=_FORK_TIMEOUT)

    for loop in filter(None, [loop() for loop in _LOOPS.copy()]):
        if loop._stop.is_set():
            continue
        paused = _threads.locked()
        resumed = _threads.locked()
        loop.post(partial(pause, paused, resumed))
        _PAUSED.append(resumed)
        paused.acquire(timeout=_FORK_TIMEOUT)


def _resume_loops() -> None:
    with suppress(IndexError):
        while True:
            _PAUSED.pop().release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_pause_loops, after_in_parent=_resume_loops, after_in_child=_LOOPS.clear)
