"""The local lease: the time for which a client may assume that its session is alive.

The server ends a session no earlier than one TTL after it received the last acknowledged keepalive. A lease that
counts from when that keepalive was sent therefore ends first, whatever the network delay.

Any thread may read a lease, and needs no lock for that. Only the client's event loop renews it or signals its end.
"""

import math
import os
from collections.abc import Callable
from typing import Literal

from . import _clock

Reason = Literal["deadline", "session-ended", "revoked", "released", "closed", "forked"]
Grant = tuple[str, str, str, str, int]
"""A held claim: its namespace, kind, name, claim id and fencing token."""


class Lease:
    """The lease of one session. Once it has ended, nothing revives it."""

    def __init__(self, ttl: float, sent_at: float, session: str = "") -> None:
        self.session = session
        self.ttl = ttl
        self.period = ttl / 6  # A little less than a fifth, because timers are late.
        self._usable = ttl * 0.99 - 0.01  # Allows for clock drift, and for the delay between a check and an action.
        self.expires_at = sent_at + self._usable
        self.holds: set[Hold] = set()
        self.listed: set[Grant] = set()
        """The grants in the last response to a keepalive."""
        self.was_forced = False
        """Whether an administrator has ended the session, or the claim that created it."""
        self.on_change: Callable[[], object] = lambda: None
        self._reason: Reason | None = None

    def state(self) -> tuple[float, Reason | None]:
        """Returns the remaining time, or else the reason for the end."""
        current = _clock.now()
        left = self.expires_at - current
        if left <= 0:
            # Recorded, so that a renewal on another thread cannot undo an expiry that this one has seen.
            self._reason = self._reason or "deadline"
        return (0, self._reason) if self._reason else (left, None)

    def renew(self, sent_at: float, listed: set[Grant]) -> None:
        """Records an acknowledged keepalive. One that was sent before a grant says nothing about that grant."""
        for hold in [hold for hold in self.holds if hold.known_at <= sent_at and not hold.grants <= listed]:
            hold.end("revoked")
        if not self.state()[1]:
            self.expires_at = max(self.expires_at, sent_at + self._usable)
        self.listed = listed
        self.on_change()

    def end(self, reason: Reason) -> None:
        self._reason = self.state()[1] or reason
        for hold in list(self.holds):
            hold.end(self._reason)
        self.on_change()


class Hold:
    """A session or a claim, which lasts while its lease does and keepalives list its grants."""

    def __init__(self) -> None:
        self.grants: frozenset[Grant] = frozenset()
        self.known_at = 0.0
        self.ends_at = math.inf
        self.is_given_up = False
        """Any thread may set this. The client then releases the resource, even if nothing else asks it to."""
        self._pid = os.getpid()
        self._lease: Lease | None = None
        self._reason: Reason | None = None
        self._callbacks: list[Callable[[], object]] = []

    @property
    def is_inherited(self) -> bool:
        return self._pid != os.getpid()

    def attach(self, lease: Lease) -> None:
        self._lease = lease
        if reason := self.state()[1]:
            self.end(reason)
        else:
            lease.holds.add(self)

    def state(self) -> tuple[float, Reason | None]:
        if self.is_inherited:
            return 0, self._reason or "forked"
        left, reason = self._lease.state() if self._lease else (0, None)
        if reason := self._reason or reason:
            return 0, reason
        allowed = self.ends_at - _clock.now()
        if allowed <= 0:
            return 0, "deadline"
        return (0, "released") if self.is_given_up else (min(left, allowed), None)

    def on_end(self, callback: Callable[[], object]) -> None:
        if self._reason:
            callback()
        else:
            self._callbacks.append(callback)

    def end(self, reason: Reason) -> None:
        self._reason = self.state()[1] or reason
        if self._lease:
            self._lease.holds.discard(self)
        while self._callbacks:
            self._callbacks.pop()()
