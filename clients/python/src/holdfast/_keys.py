"""The keys of a live config, between its watch and its snapshots."""

import asyncio
from collections.abc import Callable, Sequence

from . import _clock
from ._snapshot import ConfigSnapshot
from ._values import Item, WatchEvent

_PAUSE_FACTOR = 2
"""The pause after a snapshot, as a multiple of the time that it took."""


class Keys:
    """A snapshot costs as much as the whole config, so the revisions that arrive in a pause share the next one."""

    def __init__(self, prefixes: Sequence[str], deliver: Callable[[ConfigSnapshot], None]) -> None:
        self._prefixes = prefixes
        self._deliver = deliver
        self._items: dict[str, Item] = {}
        self._revision = 0
        self._pause_ends_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def apply(self, event: WatchEvent) -> None:
        self._revision = event.revision
        for change in event.changes:
            if change.item:
                self._items[change.key] = change.item
            else:
                self._items.pop(change.key, None)
        if self._timer:
            return
        if (pause := self._pause_ends_at - _clock.monotonic()) > 0:
            self._timer = asyncio.get_running_loop().call_later(pause, self._publish)
        else:
            self._publish()

    def close(self) -> None:
        """Delivers what is pending, because the watch may have ended with an error that lasts."""
        if self._timer:
            self._timer.cancel()
            self._publish()

    def _publish(self) -> None:
        self._timer = None
        began = _clock.monotonic()
        self._deliver(ConfigSnapshot(self._prefixes, self._revision, self._items.values(), None))
        ended = _clock.monotonic()
        self._pause_ends_at = ended + _PAUSE_FACTOR * (ended - began)
