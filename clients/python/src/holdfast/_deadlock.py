"""Waits among the threads or tasks of a client. The server knows only sessions, which they may share or not."""

import asyncio
from collections.abc import Callable, Iterator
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
    is_done: Callable[[], bool]
    """Whether the caller is done with it, even if its release has not begun."""
    is_held: bool = False
    is_held_back: bool = False
    """Whether the server has refused it, or one ahead of it, and so does not know its place."""
    is_waited_for: bool = False
    """Whether others may wait for a lock of its caller. Only then can its place in the queue close a cycle."""
    stuck: set[Name] = field(default_factory=set)
    """The locks of the cycle for which the server has last refused it."""
    settled: asyncio.Event = field(default_factory=asyncio.Event)
    """Set once it does not wait."""
    may_retry: asyncio.Event = field(default_factory=asyncio.Event)

    def end(self) -> None:
        self.is_held = False
        self.settled.set()

    def overlaps(self, other: "Want") -> bool:
        return not self.locks.keys().isdisjoint(other.locks)

    def is_behind(self, earlier: "Want") -> bool:
        """Returns whether this certainly cannot be granted while the earlier one waits."""
        return earlier.is_held_back or self._conflict([earlier]) is not None

    def enclosing(self, wants: list["Want"]) -> "Want | None":
        """Returns a conflicting lock whose block cannot end before this wait does."""
        outer = [it for it in wants if it.is_held and not it.ends_by_itself and not it.is_done()]
        # The proof is costly, so it comes second.
        return self._conflict(outer) and self._conflict([it for it in outer if self.caller.runs_in(it.caller)])

    def _conflict(self, held: list["Want"]) -> "Want | None":
        for name, request in self.locks.items():
            holders = [it for it in held if name in it.locks]
            requests = [request, *(it.locks[name] for it in holders)]
            modes = {it.get("mode") for it in requests}
            has_permits = modes == {"permits"} and sum(it["permits"] for it in requests) <= request["of"]
            if holders and modes != {"shared"} and not has_permits:
                return holders[0]
        return None

    def ahead(self, session: list["Want"]) -> Iterator["Want"]:
        """Yields the earlier users that go first, the nearest first. If they wait for this caller, there are none."""
        earlier = session[: session.index(self)][::-1]
        if self.is_waited_for:
            awaited = set(self.locks)
            for it in earlier:
                if not it.settled.is_set() and not awaited.isdisjoint(it.locks):
                    awaited.update(it.locks, it.stuck)
            if self.is_in_cycle(session, awaited):
                return
        yield from (it for it in earlier if not it.settled.is_set() and self.overlaps(it))

    def is_in_cycle(self, session: list["Want"], awaited: set[Name]) -> bool:
        """Returns whether these locks depend on this caller, and marks the other users on which they depend."""
        while True:
            holders = [it for it in session if it.is_held and not awaited.isdisjoint(it.locks)]
            if any(map(self.owns, holders)):
                return True
            more: set[Name] = set()
            for it in session:
                if not it.settled.is_set() and any(map(it.owns, holders)):
                    it.is_waited_for = True
                    more.update(it.locks, it.stuck)
            if more <= awaited:
                return False
            awaited = awaited | more

    def kept(self, session: list["Want"]) -> set["Want"]:
        """Returns the locks that are not released before this wait ends: its caller's, and those of users behind it."""
        held = [it for it in session if it.is_held]
        kept: set[Want] = set()
        while True:
            known = len(kept)
            closed = {name for it in kept for name in it.locks}
            for it in session:
                if it is self or not (it.settled.is_set() or closed.isdisjoint(it.locks)):
                    closed.update(it.locks)
                    if it is self or it.is_waited_for:
                        kept.update(filter(it.owns, held))
            if len(kept) == known:
                return kept

    def owns(self, holder: "Want") -> bool:
        if holder.is_done():
            return False
        if self.caller.continues(holder.caller):
            return True
        # To want the same lock is ordinary. A cycle through another one is not, so less evidence is enough there.
        return not self.overlaps(holder) and self.caller.may_have_handle(holder.caller)
