"""Shows whether a `with` statement still runs, even if its `__exit__` has not got to run a single instruction.

A signal handler can raise an exception at the very start of `__exit__`, where no `try` catches it. But a statement
looks `__exit__` up before it calls `__enter__`, and keeps the result for exactly as long as it runs. So each lookup
returns a new object, and the end of that object is the end of the statement. No Python code runs at that moment, so
nothing can interrupt it.
"""

import inspect
from collections.abc import Callable
from functools import partial
from types import FrameType
from typing import Any, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])


class Statement:
    """The code that has looked up an exit method."""

    def __init__(self, frame: FrameType | None) -> None:
        self._place = frame and (id(frame), frame.f_lineno)
        self._buffer = bytearray(1)

    def bind(self, method: Callable[..., Any], handle: object) -> Callable[..., Any]:
        bound = partial(method, handle)
        # A weak reference would end too early: the garbage collector clears it before it lets a generator clean up.
        vars(bound)["view"] = memoryview(self._buffer)
        return bound

    @property
    def has_ended(self) -> bool:
        try:
            self._buffer.clear()
        except BufferError:  # A buffer cannot be resized while it has a view.
            return False
        return True

    def is_entering(self, frame: FrameType) -> bool:
        """Returns whether this is a `with` statement, given the frame that calls the enter method."""
        return self._place == (id(frame), frame.f_lineno) and not self.has_ended


class _Exit:
    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, handle: Any, owner: type | None = None) -> Callable[..., Any]:
        if handle is None:
            return self._method
        frame = inspect.currentframe()
        statement = Statement(frame and frame.f_back)
        del frame  # It would refer to itself.
        handle._statement = statement
        return statement.bind(self._method, handle)


def exit_method(method: F) -> F:
    """Makes each lookup of `__exit__` or `__aexit__` leave a Statement in the attribute `_statement`."""
    return cast(F, _Exit(method))
