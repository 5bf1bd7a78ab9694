"""Spreads a burst of requests over the turns of the event loop.

A renewal needs dozens of turns, and each would take seconds if it had a step of thousands of requests.
"""

import asyncio
import math
import time
from collections import deque

_STARTS_MIN = 4
_STARTS_MAX = 128
_REQUEST_TIME = 0.002
"""Somewhat more than the CPU time of a request."""
_SAMPLES_MIN = 4


class Pace:
    """Lets a few requests start in each turn. On a busy loop, they may take as long as its other work."""

    def __init__(self) -> None:
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._is_counting = False

    async def turn(self) -> None:
        loop = asyncio.get_running_loop()
        if self._is_counting:
            self._waiting.append(loop.create_future())
            await self._waiting[-1]
        else:
            self._is_counting = True
            loop.call_soon(self._admit, time.thread_time(), math.inf, 1)

    def _admit(self, previous_at: float, shortest: float, turns: int) -> None:
        """Runs in each turn of a burst. The least CPU time of one shows how busy the loop is without the burst."""
        if not self._waiting:
            self._is_counting = False
            return
        current = time.thread_time()
        shortest = min(shortest, current - previous_at)
        affordable = min(int(shortest / _REQUEST_TIME), _STARTS_MAX) if turns >= _SAMPLES_MIN else 0
        for _ in range(min(max(affordable, _STARTS_MIN), len(self._waiting))):
            if not (start := self._waiting.popleft()).done():
                start.set_result(None)
        asyncio.get_running_loop().call_soon(self._admit, current, shortest, turns + 1)
