"""Connections, and the background tasks of a client."""

import asyncio
import ssl
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from typing import TYPE_CHECKING, Any, TypeVar

from ._deadlock import Want
from ._http import Connection
from ._line import Line
from ._pace import Pace
from ._settings import Route

if TYPE_CHECKING:
    from ._holder import Holder
    from ._keepalive import Renewer

T = TypeVar("T")

_IDLE_MAX = 128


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
        self._idle: defaultdict[Route, list[Connection]] = defaultdict(list)
        self._open: set[Connection] = set()
        self._context: ssl.SSLContext | None = None
        self._tasks: set[asyncio.Task[Any]] = set()

    def spawn(self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Starts a task that `close` cancels."""
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def take(self, route: Route, context: ssl.SSLContext, server_name: str | None) -> Connection:
        if context is not self._context:
            self.clear()
            self._context = context
        idle = self._idle[route]
        while idle and not idle[-1].is_reusable:
            self.drop(idle.pop())
        connection = idle.pop() if idle else Connection(route, context, server_name)
        self._open.add(connection)
        return connection

    def put_back(self, connection: Connection) -> None:
        idle = self._idle[connection.route]
        is_wanted = not self.is_closed and connection.context is self._context and len(idle) < _IDLE_MAX
        if is_wanted and connection.is_reusable:
            idle.append(connection)
        else:
            self.drop(connection)

    def drop(self, connection: Connection) -> None:
        self._open.discard(connection)
        connection.close()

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
        await asyncio.sleep(0)  # The sockets close in the next turn of the loop.


async def cancel(*tasks: asyncio.Task[Any]) -> None:
    """Cancels until the tasks end, because a timeout can absorb a cancellation that coincides with its own."""
    while True:
        for task in tasks:
            task.cancel()
        if not (await asyncio.wait(tasks, timeout=0.1))[1]:
            return
