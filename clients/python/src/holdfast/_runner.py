"""The thread on which a blocking client runs its asyncio client. A forked process starts its own at its first call."""

import asyncio
import os
import selectors
import threading
import weakref
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, TypeVar

from . import _threads
from ._async import AsyncClient
from ._errors import ClosedError
from ._exit import crash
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


class _Loop:
    """An event loop with its thread."""

    _loop: asyncio.AbstractEventLoop

    def __init__(self, client: AsyncClient) -> None:
        self._client, self._stop, self._mutex = client, asyncio.Event(), _threads.mutex()
        self._is_stopping, started = False, threading.Event()
        self._error: OSError | None = None
        _threads.start(partial(self._serve, _threads.setter(started)))
        _threads.wait(started)
        if self._error:
            raise self._error
        _LOOPS.add(weakref.ref(self, _LOOPS.discard))

    def post(self, callback: Callable[[], object]) -> bool:
        with self._mutex:
            return not self._is_stopping and bool(self._loop.call_soon_threadsafe(callback))

    def stop(self) -> None:
        """Takes no lock, because the garbage collector calls it."""
        self._loop.call_soon_threadsafe(self._stop.set)

    def _serve(self, started: Callable[[], object]) -> None:
        try:
            # gevent ties a selector to the thread that creates it. A forked child would share an epoll instance.
            self._loop = asyncio.SelectorEventLoop(getattr(selectors, "PollSelector", selectors.DefaultSelector)())
        except OSError as error:
            self._error = error
            return
        finally:
            started()
        self._loop.set_default_executor(_Executor())
        self._loop.run_until_complete(self._until_stopped())
        self._loop.run_until_complete(self._loop.shutdown_asyncgens())
        self._loop.close()

    async def _until_stopped(self) -> None:
        await self._stop.wait()
        with self._mutex:
            self._is_stopping = True
        await asyncio.create_task(self._client.close())  # It starts after all that has been posted.
        while others := asyncio.all_tasks() - {asyncio.current_task()}:
            await cancel(*others)


_LOOPS: set[weakref.ref[_Loop]] = set()
_PAUSED: "list[threading.Lock]" = []


def _pause_loops() -> None:
    """Stops the loops between two callbacks. A child would wait for ever for a lock of an import or of OpenSSL."""

    def pause(paused: "threading.Lock", resumed: "threading.Lock") -> None:
        paused.release()
        resumed.acquire(timeout=_FORK_TIMEOUT)

    for loop in filter(None, [loop() for loop in _LOOPS.copy()]):
        paused, resumed = _threads.mutex(), _threads.mutex()
        if paused.acquire() and resumed.acquire() and loop.post(partial(pause, paused, resumed)):
            _PAUSED.append(resumed)
            paused.acquire(timeout=_FORK_TIMEOUT)


def _resume_loops() -> None:
    with suppress(IndexError):
        while True:
            _PAUSED.pop().release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_pause_loops, after_in_parent=_resume_loops, after_in_child=_LOOPS.clear)


def _stop(loops: dict[int, _Loop]) -> None:
    if loop := loops.get(os.getpid()):
        loop.stop()


class Runner:
    """Runs until it is closed, or until it holds no lock and the client and its watches have been garbage collected."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._loops: dict[int, _Loop] = {}
        self._stop = weakref.finalize(self, _stop, self._loops)
        self._stop.atexit = False
        self._loop()  # The first call may come at exit, when no thread can be started.

    @property
    def is_running(self) -> bool:
        return self._stop.alive

    def _loop(self) -> _Loop:
        pid = os.getpid()
        if pid not in self._loops:
            with _STARTING.setdefault(pid, threading.Lock()):
                self._loops[pid] = self._loops.get(pid) or _Loop(self._client)
        return self._loops[pid]

    def run(self, start: Callable[[], Awaitable[T]]) -> T:
        """Waits for a call. An exception in the waiting thread, such as KeyboardInterrupt, cancels the call."""
        tasks: list[asyncio.Task[T]] = []
        done = threading.Event()
        wake = _threads.setter(done)

        async def call() -> T:
            return await start()

        def begin() -> None:
            tasks.append(asyncio.create_task(call()))
            tasks[0].add_done_callback(lambda _: wake())

        if not self.is_running:
            raise ClosedError("the client is closed")
        loop = self._loop()
        try:
            if loop.post(begin):
                _threads.wait(done)
        except BaseException:
            loop.post(lambda: tasks and tasks[0].cancel())
            raise
        if not tasks or tasks[0].cancelled():
            raise ClosedError("the client is closed")
        return tasks.pop().result()

    def close(self, *, keep_sessions: bool) -> None:
        self._client._transport.crash = crash()
        try:
            if os.getpid() in self._loops:
                self.run(partial(self._client.close, keep_sessions=keep_sessions))
        except ClosedError:
            pass
        finally:
            self._stop()


_STARTING: "dict[int, threading.Lock]" = {}
"""A lock for each process, because an inherited one may be held for ever."""
