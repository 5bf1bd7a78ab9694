"""The parts of Python 3.11 that 3.10 lacks."""

import asyncio
import sys
from collections.abc import Coroutine
from typing import Any, TypeVar

__all__ = ["Self", "Timeout", "Unpack", "run_callback", "timeout"]

T = TypeVar("T")


class CallbackCancelledError(Exception):
    """A callback has raised CancelledError, although its caller was not cancelled."""


if sys.version_info >= (3, 11):
    from asyncio import Timeout, timeout
    from typing import Self, Unpack

    async def run_callback(callback: Coroutine[Any, Any, T]) -> T:
        """Raises CancelledError only if the current task was cancelled, and not just one that the callback awaited."""
        try:
            return await callback
        except asyncio.CancelledError as error:
            if (task := asyncio.current_task()) and task.cancelling():
                raise
            raise CallbackCancelledError(f"the callback raised {error!r}") from error

else:
    from typing_extensions import Self, Unpack

    async def run_callback(callback: Coroutine[Any, Any, T]) -> T:
        """A task does not record its cancellation here, so the callback gets a task of its own."""
        task = asyncio.create_task(callback)
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
            raise
        try:
            return task.result()
        except asyncio.CancelledError as error:
            raise CallbackCancelledError(f"the callback raised {error!r}") from error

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
