"""Watches: iterators over the events of a stream."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from typing import Generic, TypeVar

from ._compat import Self
from ._errors import ClosedError, CompactedError, HistoryChangedError, HoldfastError, decoding
from ._pool import Pool, cancel
from ._stream import Stream, is_transient
from ._transport import Transport
from ._values import Change, Item, Leader, WatchEvent

T = TypeVar("T")
Source = AsyncGenerator[tuple[str, list[T]], None]
"""Yields each position with the one item that it completes, or with none."""


class AsyncWatch(Generic[T]):
    """An async iterator that connects when it is first read. Cancelling a read loses nothing."""

    def __init__(self, transport: Transport, source: Source[T], position: str | None = None) -> None:
        self.position = position
        """Everything up to this event id has been delivered. Pass it as `after` to resume in a new watch."""
        self._transport, self._source = transport, source
        self._pool: Pool | None = None
        self._reading: asyncio.Task[tuple[str, T] | HoldfastError] | None = None
        self._is_closed = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        self._pool = self._pool or self._transport.pool
        if self._pool is not self._transport.pool:
            raise ClosedError("the watch belongs to another process or event loop; resume it from its position")
        while not self._is_closed:
            reading = self._reading = self._reading or self._pool.spawn(self._read())
            await asyncio.wait([reading])
            if self._is_closed or self._reading is not reading:
                continue
            result = ClosedError("the client is closed") if reading.cancelled() else reading.result()
            if isinstance(result, HoldfastError):
                raise result  # On every read, so that a failed watch never looks like a finished one.
            self._reading, (self.position, item) = None, result
            return item
        raise StopAsyncIteration

    async def _read(self) -> tuple[str, T] | HoldfastError:
        try:
            while not self._transport.pool.is_closed:
                position, items = await anext(self._source)
                if items:
                    return position, items[0]
                self.position = position
        except HoldfastError as error:
            return error
        return ClosedError("the client is closed")

    async def close(self) -> None:
        """Closes the connection and ends the iteration."""
        self._is_closed = True
        if self._pool is not self._transport.pool:
            return
        if self._reading:
            await cancel(self._reading)
        await self._source.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


async def config_events(stream: Stream) -> Source[WatchEvent]:
    async with aclosing(stream.events()) as events:
        async for event in events:
            with decoding():
                state = [item | {"op": "put"} for part in event.state or [] for item in part["items"]]
                changes = tuple(
                    Change(change["op"], change["key"], Item.from_json(change) if change["op"] == "put" else None)
                    for change in state or event.changes
                    if change["op"] in ("put", "delete", "expire")
                )
            is_initial = event.state is not None
            yield event.position, [WatchEvent(event.revision, changes, is_initial)] if changes or is_initial else []


async def leaders(
    new_stream: Callable[[], Stream], read: Callable[[], Awaitable[Leader | None]]
) -> Source[Leader | None]:
    """Reads the leader after every event of its election, and yields it if it differs from the last one."""
    last: list[Leader | None] = []
    is_stale = False
    while True:
        with suppress(CompactedError, HistoryChangedError):
            async with aclosing(new_stream().events()) as events:
                async for event in events:
                    if is_stale := is_stale or bool(event.state or event.changes):
                        try:
                            current, is_stale = [await read()], False
                        except HoldfastError as error:
                            if not is_transient(error):
                                raise
                            continue  # The next progress event repeats the read.
                        yield event.position, current if current != last else []
                        last = current
