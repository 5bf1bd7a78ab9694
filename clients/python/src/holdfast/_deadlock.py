"""Deadlocks among the threads or tasks of a client. The server knows only sessions, which they may share or not."""

import asyncio
import threading
from dataclasses import dataclass, field
from typing import Any

Name = tuple[str, str]
"""The kind and the name of a lock."""


@dataclass(eq=False)
class Want:
    """The locks that a thread or task holds or waits for, each with the fields of its request."""

    locks: dict[Name, dict[str, Any]]
    owner: "threading.Thread | asyncio.Task[Any] | None" = None
    is_scoped: bool = False
    """Whether it belongs to a `with` block. Otherwise its owner may have passed it on."""
    is_alone: bool = False
    """Whether the program had no other thread when it asked."""
    is_held: bool = False
    ended: asyncio.Event = field(default_factory=asyncio.Event)

    def is_nested(self, wants: list["Want"]) -> bool:
        """Returns whether a wait would be for a lock that only the waiter can release."""
        own = [it for it in wants if it.is_held and it.owner is self.owner and (it.is_scoped or self.is_alone)]
        for name, request in self.locks.items():
            if held := [it.locks[name] for it in own if name in it.locks]:
                modes = {it.get("mode") for it in [*held, request]}
                if modes == {"permits"}:
                    return bool(sum(it["permits"] for it in [*held, request]) > request["of"])
                # A reader waits only for a writer, and that waits for the first reader. A set has other reasons.
                if modes != {"shared"} or len(self.locks) == 1:
                    return True
        return False

    def is_in_cycle(self, wants: list["Want"], stuck: list[dict[str, Any]]) -> bool:
        """Returns whether a cycle of sessions depends on this owner, rather than on another user of its session."""
        awaited = {*self.locks, *(name for wait in stuck for name in wait["waits_for"].items())}
        for _ in wants:
            owners = [it.owner for it in wants if it.is_held and awaited & it.locks.keys()]
            # An owner that has ended may have acquired its lock for this one.
            if any(it is self.owner or _has_ended(it) for it in owners):
                return True
            more = {name for it in wants if not it.is_held and it.owner in owners for name in it.locks}
            if more <= awaited:
                break
            awaited |= more
        return False


def _has_ended(owner: object) -> bool:
    return isinstance(owner, asyncio.Task) and owner.done()
