"""Finds out whether one task awaits another.

Deprecated: this reads private names of asyncio, whose public call graph also has waits that may end first, such as
`asyncio.wait`. Where the names differ it finds nothing, and a nested wait gets a warning in place of an error.
"""

import asyncio
from collections.abc import Iterator
from types import FrameType
from typing import Any


def suspended_frames(task: object) -> Iterator[FrameType]:
    coroutine: Any = task.get_coro() if isinstance(task, asyncio.Task) else None
    while frame := getattr(coroutine, "cr_frame", None):
        yield frame
        coroutine = coroutine.cr_await


def awaits(future: object, task: object) -> bool:
    """Follows `await`, `gather`, `wait_for` and TaskGroup."""
    awaited = [getattr(future, "_fut_waiter", None), *getattr(future, "_children", ())]
    for frame in suspended_frames(future):
        if frame.f_code is asyncio.wait_for.__code__:
            awaited.append(frame.f_locals.get("fut"))
        elif frame.f_globals.get("__name__") == "asyncio.taskgroups" and frame.f_code.co_name == "__aexit__":
            awaited += getattr(frame.f_locals.get("self"), "_tasks", ())
    return task in filter(None, awaited) or any(awaits(it, task) for it in awaited if asyncio.isfuture(it))
