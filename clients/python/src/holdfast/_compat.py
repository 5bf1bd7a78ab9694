"""The parts of Python 3.11 that 3.10 lacks."""

import asyncio
import sys

__all__ = ["Self", "Timeout", "Unpack", "timeout"]

if sys.version_info >= (3, 11):
    from asyncio import Timeout, timeout
    from typing import Self, Unpack
else:
    from typing_extensions import Self, Unpack

    class Timeout:
        def __init__(self, delay: float | None) -> None:
            self._delay, self._is_expired = delay, False
            self._timer: asyncio.TimerHandle | None = None

        def expired(self) -> bool:
            return self._is_expired

        def reschedule(self, when: float) -> None:
            if self._timer:
                self._timer.cancel()
            self._timer = asyncio.get_running_loop().call_at(when, self._expire)

        def _expire(self) -> None:
            self._is_expired = bool(self._task and self._task.cancel())

        async def __aenter__(self) -> Self:
            self._task = asyncio.current_task()
            if self._delay is not None:
                self.reschedule(asyncio.get_running_loop().time() + self._delay)
            return self

        async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
            if self._timer:
                self._timer.cancel()
            if self._is_expired and kind is asyncio.CancelledError:
                raise TimeoutError

    timeout = Timeout
