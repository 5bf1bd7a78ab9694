"""The waits of one client for one lock. All are queued on the server, but only the foremost keep a request open."""

import asyncio
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import asynccontextmanager
from itertools import islice

from . import _clock

_OPEN_MAX = 32
_JOINING_MAX = 16
"""Claims that are sent together may be queued in any order, so this must be less than `_OPEN_MAX`."""


class _Queue:
    def __init__(self, front_size: int) -> None:
        self._front_size = front_size
        self.places: dict[Place, None] = {}

    def is_in_front(self, place: "Place") -> bool:
        return place in islice(self.places, self._front_size)

    def remove(self, place: "Place") -> None:
        del self.places[place]
        for moved in islice(self.places, self._front_size):
            moved.wake()


class Line:
    def __init__(self) -> None:
        self.waiting = _Queue(_OPEN_MAX)
        self.joining = _Queue(_JOINING_MAX)
        """The waits with a request that only puts their claim in the server's queue."""


class Place:
    """One wait in the line that has this key."""

    def __init__(self, lines: dict[Hashable, Line], key: Hashable) -> None:
        self._lines = lines
        self._key = key
        self._line = lines.get(key) or lines.setdefault(key, Line())
        self._line.waiting.places[self] = None
        self._changed = asyncio.Event()

    @property
    def is_foremost(self) -> bool:
        return self._line.waiting.is_in_front(self)

    def wake(self) -> None:
        self._changed.set()

    async def wait(self, condition: Callable[[], object], deadline: float) -> None:
        """Returns when this is foremost, at the deadline, or when the condition is true after a `wake`."""
        while not (self.is_foremost or condition()) and _clock.now() < deadline:
            self._changed.clear()
            await _clock.wait_until(self._changed, deadline)

    @asynccontextmanager
    async def turn(self, deadline: float) -> AsyncIterator[bool]:
        """Waits until a request may be sent, and yields whether it may stay open."""
        joining = self._line.joining
        joining.places[self] = None
        try:
            await self.wait(lambda: joining.is_in_front(self), deadline)
            if not self.is_foremost:
                yield False
                return
        finally:
            joining.remove(self)
        yield True

    def move_to_end(self) -> None:
        self._line.waiting.remove(self)
        self._line.waiting.places[self] = None

    def leave(self) -> None:
        self._line.waiting.remove(self)
        if not self._line.waiting.places:
            del self._lines[self._key]
