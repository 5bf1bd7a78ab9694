"""The parts of Python 3.11 that 3.10 lacks."""

import asyncio
import sys

__all__ = ["Self", "Timeout", "Unpack", "is_cancelling", "timeout"]

if sys.version_info >= (3, 11):
    from asyncio import Timeout, timeout
    from typing import Self, Unpack

    def is_cancelling() -> bool:
        """Returns whether the current task was cancelled, and not only one that it awaited."""
        task = asyncio.current_task()
        return task is not None and task.cancelling() > 0

else:
    from typing_extensions import Self, Unpack

    def is_cancelling() -> bool:
        """Python 3.10 does not record it, and a task that ignored its own cancellation would never end."""
        return True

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
