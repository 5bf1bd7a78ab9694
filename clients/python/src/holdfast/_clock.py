"""The clock of leases and deadlines. It keeps running during a system suspend, unlike that of asyncio."""

import asyncio
import sys
import time

SLICE = 0.5
"""The longest sleep between two readings of the clock."""


def now() -> float:
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":  # noqa: RET505
        return time.clock_gettime(time.CLOCK_MONOTONIC)
    else:
        return time.monotonic()


async def wait_until(event: asyncio.Event, deadline: float) -> bool:
    """Returns whether the event was set in time."""
    waiting = asyncio.create_task(event.wait())
    try:
        while not event.is_set() and (left := deadline - now()) > 0:
            await asyncio.wait([waiting], timeout=min(left, SLICE))
    finally:
        waiting.cancel()
    return event.is_set()


async def sleep_until(deadline: float) -> None:
    while (left := deadline - now()) > 0:
        await asyncio.sleep(min(left, SLICE))
