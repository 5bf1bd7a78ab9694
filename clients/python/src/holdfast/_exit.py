"""Tells a program that stops in order from one that crashes, because only the second withdraws a release."""

import atexit
import signal
import sys
import threading
from collections.abc import Callable
from functools import cache
from typing import Any, NoReturn

ON_EXIT: dict[object, Callable[[], None]] = {}
"""Closes the blocking configs that follow releases."""
_ORDERLY_CODES = (None, 0, 128 + signal.SIGINT, 128 + signal.SIGTERM)
_exit_codes: list[object] = [None]
"""The code that the main thread has last passed to `sys.exit`."""


def crash() -> BaseException | None:
    """Returns the error, or the exit with a failure, for which this thread is running its cleanup code."""
    error = sys.exc_info()[1]
    has_failed = isinstance(error, SystemExit) and error.code not in _ORDERLY_CODES
    return error if has_failed or isinstance(error, Exception) else None


@cache
def _record_exit_codes() -> None:
    """An exit handler has no other way to learn the code."""
    original = sys.exit

    def recording_exit(code: Any = None, /) -> NoReturn:
        if threading.current_thread() is threading.main_thread():
            _exit_codes[0] = code
        original(code)

    sys.exit = recording_exit


def watch_forked_exit() -> None:
    """A child of `multiprocessing` runs no exit handlers, but its own finalizers."""
    if util := sys.modules.get("multiprocessing.util"):
        util.Finalize(None, _at_exit, exitpriority=0)


def watch_exit() -> None:
    """Closes the configs at a successful exit. Signals are left to the program."""
    _record_exit_codes()
    watch_forked_exit()


@atexit.register
def _at_exit() -> None:
    has_crashed = isinstance(getattr(sys, "last_value", None), Exception) and not hasattr(sys, "ps1")
    if not has_crashed and _exit_codes[0] in _ORDERLY_CODES:
        for close in list(ON_EXIT.values()):
            close()
