"""Runs the calls of a blocking client on its event loop. A forked process starts its own loop at its first call."""

import asyncio
import os
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Generic, TypeVar

from . import _threads
from ._async import AsyncClient
from ._errors import ClosedError, InvalidRequestError
from ._loop import Loop, is_client_thread

T = TypeVar("T")

_POLL_PERIOD = 0.25
_SILENT_POLLS_MAX = 4
"""After this many, a clean-up assumes that the loop needs something that the waiting thread has."""


class _Call(Generic[T]):
    """One call. `begin` and `cancel` run on the loop."""

    def __init__(self, start: Callable[[], Awaitable[T]], done: _threads.Signal | None) -> None:
        self._start = start
        self._done = done
        self._task: asyncio.Task[T] | None = None

    def begin(self) -> None:
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(self._ended)

    async def _run(self) -> T:
        return await self._start()

    def _ended(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            task.exception()  # Otherwise asyncio logs it if the caller has stopped waiting.
        if self._done:
            self._done.set()

    def cancel(self) -> None:
        if self._task:
            self._task.cancel()

    def result(self) -> T:
        if not (self._task and self._task.done()) or self._task.cancelled():
            raise ClosedError("the client is closed")
        try:
            return self._task.result()
        finally:
            self._task = None  # An exception would refer to itself through this.


def _stop(loops: dict[int, Loop]) -> None:
    if loop := loops.get(os.getpid()):
        loop.stop()


class Runner:
    """Runs until it is closed, or until it holds no lock and the client and its watches have been garbage collected."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._loops: dict[int, Loop] = {}
        self._stop = weakref.finalize(self, _stop, self._loops)
        self._stop.atexit = False
        self._loop()  # The first call may come at exit, when no thread can be started.

    def _loop(self) -> Loop:
        pid = os.getpid()
        if pid not in self._loops:
            with _STARTING.setdefault(pid, threading.Lock()):
                self._loops[pid] = self._loops.get(pid) or Loop(self._client.close)
        return self._loops[pid]

    def run(self, start: Callable[[], Awaitable[T]]) -> T:
        """Waits for a call. An exception in the waiting thread, such as KeyboardInterrupt, cancels the call."""
        if not self._stop.alive or sys.is_finalizing():
            raise ClosedError("the client is closed")
        loop = self._loop()
        if loop.is_this_thread:
            raise InvalidRequestError("a call cannot wait on the client's own thread, as in a destructor")
        done = _threads.Signal()
        call = _Call(start, done)
        try:
            loop.post(call.begin)
            while not (done.wait(_POLL_PERIOD) or loop.has_ended):
                pass
        except BaseException:
            loop.post(call.cancel)
            raise
        return call.result()

    def clean_up(self, start: Callable[[], Awaitable[None]]) -> None:
        """Starts a call that ends something, and that nothing cancels. Waits for it only while the loop keeps running.

        A destructor or a signal handler can run on any thread, while that has any lock, and after the loop's thread
        has been stopped for good.
        """
        if not self._stop.alive:
            raise ClosedError("the client is closed")
        if not (loop := self._loops.get(os.getpid())):
            return  # What a child has inherited stays with its parent.
        if is_client_thread() or not _threads.can_wait():
            loop.post(_Call(start, None).begin)
            return
        done = _threads.Signal()
        call = _Call(start, done)
        loop.post(call.begin)
        silent_polls: list[None] = []
        while not (done.wait(_POLL_PERIOD) or loop.has_ended):
            if len(silent_polls) >= _SILENT_POLLS_MAX:
                return
            silent_polls.append(None)
            loop.post(silent_polls.clear)
        call.result()

    def close(self, *, keep_sessions: bool) -> None:
        try:
            with suppress(ClosedError):
                self.clean_up(partial(self._client.close, keep_sessions=keep_sessions))
        finally:
            self._stop()


_STARTING: "dict[int, threading.Lock]" = {}
"""A lock for each process, because an inherited one may be held for ever."""
