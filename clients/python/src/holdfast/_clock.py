"""The clock of leases and deadlines, and waits that follow it.

The clock of asyncio stops during a system suspend, and a test may freeze it or set it back. This one always runs.
"""

import asyncio
import sys
import threading
import time
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from typing import Any

SLICE = 0.5
"""The longest time between two readings of the clock."""
_TIMER_MAX = 3600.0

if sys.platform == "linux":
    now = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
    monotonic = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
    """The clock that asyncio has unless a test has replaced it."""
elif sys.platform == "darwin":
    now = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
    monotonic = partial(time.clock_gettime, time.CLOCK_UPTIME_RAW)
else:
    now = monotonic = partial(time.monotonic)


class _Alarms:
    """The waits of one event loop. While there are any, it ends those whose own timer is late."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self.deadlines: dict[asyncio.Future[None], float] = {}
        self._schedule()

    def _schedule(self) -> None:
        if abs(self._loop.time() - monotonic()) < SLICE:
            self._loop.call_later(SLICE, self._check)
            return
        # The loop's time is not the real one, so its timers may never run.
        timer = threading.Timer(SLICE, self._check_soon)
        timer.daemon = True
        timer.start()

    def _check_soon(self) -> None:
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._check)

    def _check(self) -> None:
        if not self.deadlines:
            del _ALARMS[self._loop]
            return
        current = now()
        for alarm in [alarm for alarm, deadline in self.deadlines.items() if deadline <= current]:
            _ring(alarm)
        self._schedule()


_ALARMS: dict[asyncio.AbstractEventLoop, _Alarms] = {}


def _alarms(loop: asyncio.AbstractEventLoop) -> _Alarms:
    if loop not in _ALARMS:
        for closed in [it for it in list(_ALARMS) if it.is_closed()]:
            _ALARMS.pop(closed, None)
        _ALARMS[loop] = _Alarms(loop)
    return _ALARMS[loop]


def _ring(alarm: asyncio.Future[None], _: object = None) -> None:
    if not alarm.done():
        alarm.set_result(None)


async def wait(futures: Collection[asyncio.Future[Any]], deadline: float) -> None:
    """Returns when one of the futures is done, or at the deadline."""
    loop = asyncio.get_running_loop()
    while not any(it.done() for it in futures) and (left := deadline - now()) > 0:
        alarm = loop.create_future()
        ring = partial(_ring, alarm)
        timer = loop.call_later(min(left, _TIMER_MAX), ring)
        deadlines = _alarms(loop).deadlines
        deadlines[alarm] = deadline
        for future in futures:
            future.add_done_callback(ring)
        try:
            await alarm
        finally:
            timer.cancel()
            del deadlines[alarm]
            for future in futures:
                future.remove_done_callback(ring)


async def wait_until(event: asyncio.Event, deadline: float) -> bool:
    """Returns whether the event was set in time."""
    if event.is_set():
        return True
    waiting = asyncio.create_task(event.wait())
    try:
        await wait([waiting], deadline)
    finally:
        waiting.cancel()
    return event.is_set()


async def sleep_until(deadline: float) -> None:
    await wait([], deadline)
