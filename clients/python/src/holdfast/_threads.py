"""Threads and locks of the operating system, also where gevent has replaced them by greenlets.

An event loop in a greenlet would be visible to the whole program, and any busy greenlet would stop its keepalives.
"""

import importlib
import sys
import threading
from collections.abc import Callable
from functools import partial
from typing import Any

NAME = "holdfast"


def _monkey() -> Any:
    monkey = sys.modules.get("gevent.monkey")
    return monkey if monkey and monkey.is_anything_patched() else None


def _gevent() -> Any:
    """Returns gevent if the program's threads are its greenlets."""
    return sys.modules["gevent"] if (monkey := _monkey()) and monkey.is_module_patched("threading") else None


def locked() -> "threading.Lock":
    """Returns a lock that is already acquired."""
    lock = monkey.get_original("_thread", "allocate_lock")() if (monkey := _monkey()) else threading.Lock()
    lock.acquire()
    return lock


def start(work: Callable[[], object]) -> None:
    if monkey := _monkey():
        monkey.get_original("_thread", "start_new_thread")(work, ())
    else:
        threading.Thread(target=work, name=NAME, daemon=True).start()


def can_wait() -> bool:
    """Returns False in the hub of gevent, and once the interpreter has stopped its daemon threads."""
    if sys.is_finalizing():
        return False
    return not (gevent := _gevent()) or gevent.getcurrent() is not gevent.get_hub()


class Signal:
    """Wakes the thread that has created it. An interrupted wait on a `threading.Event` could block its `set`."""

    set: Callable[[], object]
    """Any thread may call this, but only once."""
    wait: Callable[[float], bool]

    def __init__(self) -> None:
        if gevent := _gevent():
            event = importlib.import_module("gevent.event").Event()
            self.set = partial(gevent.get_hub().loop.run_callback_threadsafe, event.set)
            self.wait = event.wait
        else:
            lock = locked()
            self.set = lock.release
            self.wait = partial(lock.acquire, True)
