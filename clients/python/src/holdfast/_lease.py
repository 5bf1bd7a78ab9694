"""The local lease: the time for which a client may assume that its session is alive.

The server ends a session no earlier than one TTL after it received the last acknowledged keepalive. A lease that
counts from when that keepalive was sent therefore ends first, whatever the network delay.

Any thread may read a lease. Only the client's event loop changes it.
"""

import math
import os
from collections.abc import Callable
from typing import Literal

from . import _clock, _threads

Reason = Literal["deadline", "session-ended", "revoked", "released", "closed", "forked"]
Grant = tuple[str, str, str, str, int]
"""A held claim: its namespace, kind, name, claim id and fencing token."""


class Lease:
    """The lease of one session. Once it has ended, nothing revives it."""

    def __init__(self, ttl: float, sent_at: float, session: str = "") -> None:
        self.session = session
        self.ttl = ttl
        self.period = ttl * 0.3  # A little less than a third, because timers are late.
        self._usable = ttl * 0.99 - 0.01  # Allows for clock drift, and for the delay between a check and an action.
        self.expires_at = sent_at + self._usable
        self.holds: set[Hold] = set()
        self._reason: Reason | None = None
        # The clock is read under the mutex, so that no renewal can undo an expiry that a reader has seen.
        self._mutex = _threads.mutex()

    def state(self) -> tuple[float, Reason | None]:
        """Returns the remaining time, or else the reason for the end."""
        with self._mutex:
            left = self.expires_at - _clock.now()
            return (left, None) if left > 0 and not self._reason else (0, self._reason or "deadline")

    def renew(self, sent_at: float, listed: set[Grant]) -> None:
        """Records an acknowledged keepalive. One that was sent before a grant says nothing about that grant."""
        for hold in [hold for hold in self.holds if hold.known_at <= sent_at and not hold.grants <= listed]:
            hold.end("revoked")
        with self._mutex:
            if _clock.now() < self.expires_at:
                self.expires_at = max(self.expires_at, sent_at + self._usable)

    def end(self, reason: Reason) -> None:
        self._reason = self.state()[1] or reason
        for hold in list(self.holds):
            hold.end(self._reason)


class Hold:
    """A session or a claim, which lasts while its lease does and keepalives list its grants."""

    def __init__(self) -> None:
        self.grants: frozenset[Grant] = frozenset()
        self.known_at = 0.0
        self.ends_at = math.inf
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
        if self.is_inherited:  # First, because the fork may have copied the lease's mutex while it was locked.
            return 0, self._reason or "forked"
        left, reason = self._lease.state() if self._lease else (0, None)
        if reason := self._reason or reason:
            return 0, reason
        allowed = self.ends_at - _clock.now()
        return (min(left, allowed), None) if allowed > 0 else (0, "deadline")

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
