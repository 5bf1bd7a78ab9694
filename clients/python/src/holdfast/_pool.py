"""Connections, and the background tasks of a client.

Each httpx transport here has one connection. A shared httpx pool could neither put a hedge on a new connection, nor
drop the connections to a frozen node without breaking the requests in flight, nor follow a changed CA file.
"""

import asyncio
import ssl
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from typing import TYPE_CHECKING, Any, TypeVar

import httpx

from ._deadlock import Want
from ._line import Line
from ._pace import Pace
from ._settings import Route

if TYPE_CHECKING:
    from ._holder import Holder
    from ._keepalive import Renewer

T = TypeVar("T")

_IDLE_MAX = 128
_LIMITS = httpx.Limits(max_connections=1, keepalive_expiry=30)


class Pool:
    """The state of a client on one event loop."""

    def __init__(self, *, is_closed: bool) -> None:
        self.is_closed = is_closed
        self.hedge_turn = asyncio.Lock()
        self.hedges: set[asyncio.Task[Any]] = set()
        """The attempts in flight that began beside an earlier one, except for renewals."""
        self.paces: defaultdict[str, Pace] = defaultdict(Pace)
        """One for each method, so that a release does not wait behind a burst of acquires."""
        self.lines: dict[Hashable, Line] = {}
        self.held: set[Want] = set()
        self.holders: set[Holder] = set()
        """The sessions, and the claims with a session of their own."""
        self.unfinished: set[Holder] = set()
        """All sessions and claims, from the start of their acquire."""
        self.sweeper: asyncio.Task[None] | None = None
        self.keeps_sessions = False
        """Whether a close has left the sessions to expire."""
        self.closer: asyncio.Task[None] | None = None
        self.renewer: Renewer | None = None
        self.on_close: dict[object, Callable[[], Awaitable[None]]] = {}
        """Ends the live configs."""
        self._idle: defaultdict[Route, list[httpx.AsyncHTTPTransport]] = defaultdict(list)
        self._open: set[httpx.AsyncHTTPTransport] = set()
        self._context: ssl.SSLContext | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self._closing: set[asyncio.Task[None]] = set()

    def spawn(self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Starts a task that `close` cancels."""
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def take(self, route: Route, context: ssl.SSLContext) -> httpx.AsyncHTTPTransport:
        if context is not self._context:
            self.clear()
            self._context = context
        idle = self._idle[route]
        connection = idle.pop() if idle else httpx.AsyncHTTPTransport(verify=context, proxy=route.proxy, limits=_LIMITS)
        self._open.add(connection)
        return connection

    def put_back(self, route: Route, context: ssl.SSLContext, connection: httpx.AsyncHTTPTransport) -> None:
        if self.is_closed or context is not self._context or len(self._idle[route]) >= _IDLE_MAX:
            self.drop(connection)
        else:
            self._idle[route].append(connection)

    def drop(self, connection: httpx.AsyncHTTPTransport) -> None:
        if connection in self._open:
            self._open.remove(connection)
            task = asyncio.create_task(connection.aclose())
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)

    def clear(self) -> None:
        """Drops the idle connections, so that even the address of a load balancer leads to another node."""
        for idle in self._idle.values():
            while idle:
                self.drop(idle.pop())

    async def close(self) -> None:
        try:
            await asyncio.gather(*[end() for end in list(self.on_close.values())])
        finally:
            self.is_closed = True
        while self._tasks:
            await cancel(*self._tasks)
        for connection in list(self._open):
            self.drop(connection)
        await asyncio.gather(*self._closing, return_exceptions=True)


async def cancel(*tasks: asyncio.Task[Any]) -> None:
    """Cancels until the tasks end, because httpx can absorb a cancellation that coincides with one of its own."""
    while True:
        for task in tasks:
            task.cancel()
        if not (await asyncio.wait(tasks, timeout=0.1))[1]:
            return
