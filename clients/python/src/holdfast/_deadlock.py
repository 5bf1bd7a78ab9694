"""Waits among the threads or tasks of a client. The server knows only sessions, which they may share or not."""

import asyncio
from dataclasses import dataclass, field
from typing import Any

from ._caller import Caller

Name = tuple[str, str]
"""The kind and the name of a lock."""


@dataclass(eq=False)
class Want:
    """The locks that a caller holds or waits for, each with the fields of its request."""

    locks: dict[Name, dict[str, Any]]
    caller: Caller
    ends_by_itself: bool
    is_held: bool = False
    is_held_back: bool = False
    """Whether the server has refused it, or one ahead of it, and so does not know its place."""
    stuck: set[Name] = field(default_factory=set)
    """The locks of the cycle for which the server has last refused it."""
    settled: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once it does not wait."""

    def end(self) -> None:
        self.is_held = False
        self.settled.set()

    def overlaps(self, other: "Want") -> bool:
        return not self.locks.keys().isdisjoint(other.locks)

    def enclosing(self, wants: list["Want"]) -> "Want | None":
        """Returns a conflicting lock whose block cannot end before this wait does."""
        outer = [it for it in wants if it.is_held and not it.ends_by_itself and self.caller.is_nested_in(it.caller)]
        for name, request in self.locks.items():
            holders = [it for it in outer if name in it.locks]
            requests = [request, *(it.locks[name] for it in holders)]
            modes = {it.get("mode") for it in requests}
            has_permits = modes == {"permits"} and sum(it["permits"] for it in requests) <= request["of"]
            if holders and modes != {"shared"} and not has_permits:
                return holders[0]
        return None

    def ahead(self, session: list["Want"]) -> list["Want"]:
        """Returns the earlier users of the session that go first. If they wait for this caller, there are none."""
        ahead = []
        awaited = set(self.locks)
        for it in reversed(session[: session.index(self)]):
            if not it.settled.is_set() and not awaited.isdisjoint(it.locks):
                awaited.update(it.locks, it.stuck)
                ahead.append(it)
        if ahead and self.is_in_cycle(session, awaited):
            return []
        return list(filter(self.overlaps, ahead))

    def is_in_cycle(self, session: list["Want"], awaited: set[Name]) -> bool:
        """Returns whether these locks depend on this caller, directly or through other users of the session."""
        while True:
            holders = [it for it in session if it.is_held and not awaited.isdisjoint(it.locks)]
            if any(map(self._owns, holders)):
                return True
            waiters = [it for it in session if not it.settled.is_set() and not awaited >= {*it.locks, *it.stuck}]
            more = {name for it in waiters if any(map(it._owns, holders)) for name in (*it.locks, *it.stuck)}
            if not more:
                return False
            awaited = awaited | more

    def _owns(self, holder: "Want") -> bool:
        return self.caller.has_acquired(holder.caller, contends=self.overlaps(holder))
