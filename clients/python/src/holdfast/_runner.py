"""The thread on which a blocking client runs its asyncio client."""

import asyncio
import os
import threading
import weakref
from collections.abc import Awaitable, Callable
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from typing import Any, TypeVar

from ._async import AsyncClient
from ._errors import ClosedError

T = TypeVar("T")


class _Resolver(ThreadPoolExecutor):
    """Runs DNS lookups. Thread pools reject work once the main thread has ended, but other threads may hold locks."""

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        try:
            return super().submit(fn, *args, **kwargs)
        except RuntimeError:
            future: Future[T] = Future()
            future.set_result(fn(*args, **kwargs))
            return future


class Runner:
    """Runs until it is closed, or until it holds no lock and the client and its watches have been garbage collected."""

    def __init__(self, client: AsyncClient) -> None:
        self._pid = os.getpid()
        self._mutex = threading.Lock()
        self._loop, stop = asyncio.new_event_loop(), asyncio.Event()
        self._loop.set_default_executor(_Resolver())
        self._stop = weakref.finalize(self, self._loop.call_soon_threadsafe, stop.set)
        self._stop.atexit = False
        self._thread = threading.Thread(target=_serve, args=(self._loop, stop, client), name="holdfast", daemon=True)
        self._thread.start()

    @property
    def is_running(self) -> bool:
        return self._stop.alive and os.getpid() == self._pid

    def run(self, start: Callable[[], Awaitable[T]]) -> T:
        """Waits for a call. An exception in the waiting thread, such as KeyboardInterrupt, cancels the call."""

        async def call() -> T:
            return await start()

        if os.getpid() != self._pid:
            raise ClosedError("a client does not survive a fork; create one in the child process")
        with self._mutex:
            if not self.is_running:
                raise ClosedError("the client is closed")
            future = asyncio.run_coroutine_threadsafe(call(), self._loop)
        try:
            return future.result()
        except CancelledError:
            raise ClosedError("the client is closed") from None
        finally:
            future.cancel()

    def close(self) -> None:
        if os.getpid() == self._pid:
            with self._mutex:
                self._stop()
            self._thread.join()


def _serve(loop: asyncio.AbstractEventLoop, stop: asyncio.Event, client: AsyncClient) -> None:
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(stop.wait())
        runner.run(client.close())
