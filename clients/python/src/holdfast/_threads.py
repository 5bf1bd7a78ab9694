"""Threads and locks of the operating system, also where gevent has replaced them by greenlets.

An event loop in a greenlet would be visible to the whole program, and any busy greenlet would stop its keepalives.
"""

import sys
import threading
from collections.abc import Callable
from typing import Any

NAME = "holdfast"


def _monkey() -> Any:
    monkey = sys.modules.get("gevent.monkey")
    return monkey if monkey and monkey.is_anything_patched() else None


def mutex() -> "threading.Lock":
    """Returns a lock for sections that never block."""
    return monkey.get_original("_thread", "allocate_lock")() if (monkey := _monkey()) else threading.Lock()


def start(work: Callable[[], object]) -> None:
    if monkey := _monkey():
        monkey.get_original("_thread", "start_new_thread")(work, ())
    else:
        threading.Thread(target=work, name=NAME, daemon=True).start()


def setter(event: threading.Event) -> Callable[[], object]:
    """Returns a function by which any thread can set an event on which this thread waits."""
    if not (_monkey() and _monkey().is_module_patched("threading")):
        return event.set
    gevent = sys.modules["gevent"]
    loop = gevent.get_hub().loop
    return lambda: loop.run_callback_threadsafe(gevent.spawn, event.set)


def wait(event: threading.Event) -> None:
    while not event.wait(60):  # Without a timer, gevent would report that it has nothing to wait for.
        pass
