"""Who has asked for a lock, and whether one caller must wait for another.

A thread's id does not show that: a pool lends the thread to other work while a generator is suspended in its block.
Nor does a context, which also passes to tasks that are not awaited. The stack does.
"""

import ast
import asyncio
import inspect
import linecache
import threading
import traceback
from collections.abc import Iterator
from contextvars import ContextVar
from functools import lru_cache
from types import FrameType
from typing import Any

from ._statement import Statement

_EARLIER: ContextVar[tuple["Caller", ...]] = ContextVar("holdfast_callers", default=())


class Caller:
    """The code that acquires one lock. It is created on that code's own stack; `task` is None for a blocking call."""

    def __init__(self, task: "asyncio.Task[Any] | None", *, is_block: bool, statement: Statement | None) -> None:
        self.is_block = is_block
        self._runner: asyncio.Task[Any] | threading.Thread | None = task or threading.current_thread()
        self._stack = [frame for frame, _ in traceback.walk_stack(inspect.currentframe())][1:]
        # An eager task starts on the stack of its creator, which does not wait for it.
        if task and (root := getattr(task.get_coro(), "cr_frame", None)) in self._stack:
            del self._stack[self._stack.index(root) + 1 :]
        self._entries = list(_entries(self._stack)) if is_block else []
        is_with = statement and self._entries and statement.is_entering(self._entries[0][0])
        self.statement = statement if is_with else None
        """The `with` statement that calls the lock's own enter method."""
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
        self._entries = []
        self._runner = None
        self._work_item = None

    @property
    def _blocks(self) -> list[FrameType]:
        """The frame whose `with` has entered the lock, and those that did so through wrappers like @contextmanager."""
        blocks = []
        for index, (frame, line) in enumerate(self._entries):
            is_with = _is_with(frame, line) if index else self.statement is not None
            if is_with:
                blocks.append(frame)
            elif not _is_enter(frame):
                break  # After a plain call of `__enter__`, the frame may go on to other work.
        return blocks

    def runs_in(self, holder: "Caller") -> bool:
        """Returns whether this call is made from the holder's block."""
        return any(frame in self._stack for frame in holder._blocks)

    def shares_function(self, holder: "Caller") -> bool:
        """Returns whether one call of a function has the `with` statements of both."""
        return not set(self._blocks).isdisjoint(holder._blocks)

    def looks_nested_in(self, holder: "Caller") -> bool:
        return holder._runner is self._runner or holder in self._earlier

    def continues(self, holder: "Caller") -> bool:
        """Returns whether this call belongs to the work that has acquired the holder's lock."""
        # The jobs of a pooled thread differ in their context or in their work item.
        if holder not in self._earlier:
            return False
        return (holder._runner is self._runner and holder._work_item is self._work_item) or self.runs_in(holder)

    def may_have_handle(self, holder: "Caller") -> bool:
        if holder.is_block:
            return False
        was_passed_on = isinstance(holder._runner, asyncio.Task) and holder._runner.done()
        return holder._runner is self._runner or was_passed_on


def _module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _is_enter(frame: FrameType) -> bool:
    return frame.f_code.co_name in ("__enter__", "__aenter__")


def _entries(stack: list[FrameType]) -> Iterator[tuple[FrameType, int]]:
    """Yields the frames that call the lock's enter method, or those of its wrappers, each with its line."""
    index = next(index for index, frame in enumerate(stack) if _is_enter(frame))
    for callee, frame in zip(stack[index:], stack[index + 1 :], strict=False):
        if _is_enter(callee):
            yield frame, frame.f_lineno
        elif not _is_enter(frame):
            return


def _is_with(frame: FrameType, line: int) -> bool:
    """A wrapper has no Statement, so only the source shows how it was entered. Without one, that is not certain."""
    return line in _with_lines("".join(linecache.getlines(frame.f_code.co_filename, frame.f_globals)))


@lru_cache(maxsize=64)
def _with_lines(source: str) -> set[int]:
    try:
        statements = [it for it in ast.walk(ast.parse(source)) if isinstance(it, ast.With | ast.AsyncWith)]
    except (SyntaxError, ValueError):
        return set()
    return {line for it in statements for line in range(it.lineno, (it.items[-1].context_expr.end_lineno or 0) + 1)}
