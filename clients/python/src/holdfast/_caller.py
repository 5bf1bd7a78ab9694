"""Who has asked for a lock, and whether one caller must wait for another.

A thread's id does not show that: a pool lends the thread to other work while a generator is suspended in its block.
Nor does a context, which also passes to tasks that are not awaited. The stack, and what a task awaits, do.
"""

import asyncio
import dis
import sys
import threading
import traceback
from collections.abc import Iterator
from contextvars import ContextVar
from types import FrameType
from typing import Any

_EARLIER: ContextVar[tuple["Caller", ...]] = ContextVar("holdfast_callers", default=())
_ENTER_OPCODES = ("SETUP_WITH", "BEFORE_WITH", "BEFORE_ASYNC_WITH", "LOAD_SPECIAL")
_AFTER_ENTER_OPCODES = ("CACHE", "EXTENDED_ARG", "GET_AWAITABLE", "LOAD_CONST", "SEND", "YIELD_FROM", "CALL")


class Caller:
    """The code that acquires one lock. It is created on that code's own stack; `task` is None for a blocking call."""

    def __init__(self, task: "asyncio.Task[Any] | None", *, is_block: bool) -> None:
        self.is_block = is_block
        self._runner: asyncio.Task[Any] | threading.Thread | None = task or threading.current_thread()
        self._stack = [frame for frame, _ in traceback.walk_stack(sys._getframe(1))]
        # An eager task starts on the stack of its creator, which does not wait for it.
        if task and (root := getattr(task.get_coro(), "cr_frame", None)) in self._stack:
            del self._stack[self._stack.index(root) + 1 :]
        self._blocks = list(_with_statements(self._stack)) if is_block else []
        self._work_item = next((it for it in self._stack if _module(it) == "concurrent.futures.thread"), None)
        self._earlier = tuple(it for it in _EARLIER.get() if it._runner)
        _EARLIER.set((*self._earlier, self))
        outside = (it for it in self._stack if not _module(it).startswith(("holdfast.", "contextlib")))
        self.place = next((f"{it.f_code.co_filename}:{it.f_lineno}" for it in outside), "the start of a task")

    def __enter__(self) -> "Caller":
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Ends the wait, and lets go of frames, which would keep the program's variables alive."""
        if kind:
            self.forget()
        self._stack = []
        self._earlier = ()

    def forget(self) -> None:
        self._blocks = []
        self._runner = None
        self._work_item = None

    def runs_in(self, holder: "Caller") -> bool:
        """Returns whether this call is made from the holder's block."""
        return any(frame in self._stack for frame in holder._blocks)

    def shares_function(self, holder: "Caller") -> bool:
        """Returns whether one call of a function has the `with` statements of both."""
        return any(frame in self._blocks for frame in holder._blocks)

    def is_nested_in(self, holder: "Caller") -> bool:
        """Returns whether the holder's block certainly waits for this call."""
        is_suspended_in_block = any(frame in holder._blocks for frame in _suspended_frames(holder._runner))
        return self.runs_in(holder) or (is_suspended_in_block and _awaits(holder._runner, self._runner))

    def looks_nested_in(self, holder: "Caller") -> bool:
        return holder._runner is self._runner or holder in self._earlier

    def continues(self, holder: "Caller") -> bool:
        """Returns whether this call belongs to the work that has acquired the holder's lock."""
        # The jobs of a pooled thread differ in their context or in their work item.
        if holder not in self._earlier:
            return False
        return (holder._runner is self._runner and holder._work_item is self._work_item) or self.is_nested_in(holder)

    def may_have_handle(self, holder: "Caller") -> bool:
        if holder.is_block:
            return False
        was_passed_on = isinstance(holder._runner, asyncio.Task) and holder._runner.done()
        is_awaited = holder in self._earlier and _awaits(holder._runner, self._runner)
        return holder._runner is self._runner or was_passed_on or is_awaited


def _module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _is_enter(frame: FrameType) -> bool:
    return frame.f_code.co_name in ("__enter__", "__aenter__")


def _with_statements(stack: list[FrameType]) -> Iterator[FrameType]:
    """Yields the frame whose `with` enters the lock, and those that enter it through wrappers like @contextmanager."""
    index = next(index for index, frame in enumerate(stack) if _is_enter(frame))
    for callee, frame in zip(stack[index:], stack[index + 1 :], strict=False):
        if _is_enter(callee) and _is_at_with(frame):
            yield frame
        elif not _is_enter(frame):
            return


def _is_at_with(frame: FrameType) -> bool:
    """Tells a `with` statement from a plain call of `__enter__`, after which the frame may go on to other work."""
    executed = (dis.opname[opcode] for opcode in frame.f_code.co_code[frame.f_lasti :: -2])
    return next((it for it in executed if it not in _AFTER_ENTER_OPCODES), None) in _ENTER_OPCODES


def _suspended_frames(task: object) -> Iterator[FrameType]:
    coroutine: Any = task.get_coro() if isinstance(task, asyncio.Task) else None
    while frame := getattr(coroutine, "cr_frame", None):
        yield frame
        coroutine = coroutine.cr_await


def _awaits(future: object, task: object) -> bool:
    """Follows `await`, `gather`, `wait_for` and TaskGroup. Where asyncio's private names differ, it finds nothing."""
    awaited = [getattr(future, "_fut_waiter", None), *getattr(future, "_children", ())]
    for frame in _suspended_frames(future):
        if frame.f_code is asyncio.wait_for.__code__:
            awaited.append(frame.f_locals.get("fut"))
        elif _module(frame) == "asyncio.taskgroups" and frame.f_code.co_name == "__aexit__":
            awaited += getattr(frame.f_locals.get("self"), "_tasks", ())
    return task in filter(None, awaited) or any(_awaits(it, task) for it in awaited if asyncio.isfuture(it))
