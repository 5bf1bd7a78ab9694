"""Failover, hedging and retries, until the outcome of a call is definite or its deadline has passed."""

import asyncio
import logging
import random

from . import _clock
from ._attempt import Failure, attempt
from ._errors import (
    ClosedError,
    ForeignResponseError,
    HoldfastError,
    OutcomeUnknownError,
    ProblemError,
    TlsFaultError,
    UnreachableError,
    has_code,
)
from ._pool import Pool
from ._replaced import ReplacedClusters
from ._settings import Settings
from ._wire import Call, Reply, path

HEDGE_DELAY = 0.25
"""The delay before a keepalive or the start of a watch is hedged."""
OVERDUE = 1.0
"""The delay before a write to a session or claim is hedged."""
_HEDGE_SPACING = 0.02
"""The time between two hedges of a client, for each that is in flight. Responses may be late because of overload."""
_IN_FLIGHT_MAX = 12
# The server returns these only after it has looked up the idempotency key, so they cover earlier attempts too.
_RECORDED_CODES = ("revision-mismatch", "stale-token", "session-not-found", "session-expired")

log = logging.getLogger("holdfast")


def backoff(rounds: int) -> float:
    return min(0.05 * 2.0 ** min(rounds, 5), 1.0) * random.uniform(0.5, 1)


class Transport:
    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.is_closing = False
        self.replaced = ReplacedClusters()
        self._pools: dict[asyncio.AbstractEventLoop, Pool] = {}
        self.current = 0
        """The endpoint at which calls start."""

    @property
    def pool(self) -> Pool:
        """The pool of the running loop. That of a parent process is kept, so that nothing touches its connections."""
        loop = asyncio.get_running_loop()
        if loop not in self._pools:
            for ended in [it for it in list(self._pools) if it.is_closed()]:
                self._pools.pop(ended, None)
            self._pools[loop] = Pool(is_closed=self.is_closing)
        return self._pools[loop]

    def path(self, *segments: str) -> str:
        return path("namespaces", self.settings.namespace, *segments)

    async def send(self, call: Call) -> Reply:
        return await _Attempts(self, call).run()

    def avoid(self, endpoint: int) -> None:
        """Makes the next call start on a new connection, and at another endpoint if there is one."""
        self.pool.clear()
        if self.current == endpoint:
            self.current = (endpoint + 1) % len(self.settings.routes)


class _Attempts:
    """The attempts of one call. Once any may have been applied, only a definite response settles the call."""

    def __init__(self, transport: Transport, call: Call) -> None:
        self.transport, self.call, self.pool = transport, call, transport.pool
        self.endpoints = len(transport.settings.routes)
        self.wait_ends_at = _clock.now() + call.wait
        self.in_flight: dict[asyncio.Task[Reply | Failure], int] = {}
        self.hedge_due: asyncio.Task[None] | None = None
        self.next = transport.current
        self.last = Failure(UnreachableError("no response before the deadline"))
        self.failures = self.tls_faults = 0
        self.is_uncertain = False

    async def run(self) -> Reply:
        call = self.call
        expires_at = self.wait_ends_at + (call.deadline or self.transport.settings.deadline)
        try:
            await self._wait_for_turn()
            while _clock.now() < expires_at and not self.pool.is_closed:
                if not self.in_flight or (self.hedge_due and self.hedge_due.done()):
                    self._start()
                if call.hedge and not self.hedge_due and len(self.in_flight) < _IN_FLIGHT_MAX:
                    self.hedge_due = self.pool.spawn(self._hedge_trigger(call.hedge))
                awaited: list[asyncio.Task[object]] = [*self.in_flight, *filter(None, [self.hedge_due])]
                await _clock.wait(awaited, expires_at)
                for task in [task for task in self.in_flight if task.done()]:
                    if reply := self._finish(task):
                        return reply
                if not self.in_flight:
                    self._cancel_hedge()
                    if (resume_at := _clock.now() + self._pause()) >= expires_at:
                        break
                    await _clock.sleep_until(resume_at)
                    await self._wait_for_turn()
            if self.pool.is_closed:
                raise ClosedError("the client is closed")
            for endpoint in self.in_flight.values():
                self.is_uncertain = True
                self.transport.avoid(endpoint)
            raise self._give_up()
        finally:
            self._cancel_hedge()
            for task in self.in_flight:
                task.cancel()
                task.add_done_callback(self._discard)

    async def _wait_for_turn(self) -> None:
        if not self.call.is_persistent:
            await self.pool.paces[self.call.method].turn()

    def _remaining_wait(self) -> float:
        return max(self.wait_ends_at - _clock.now(), 0)

    def _start(self) -> None:
        if self.in_flight:
            self.pool.clear()
        self._cancel_hedge()
        settings = self.transport.settings
        replaced = self.transport.replaced
        task = self.pool.spawn(attempt(settings, replaced, self.pool, self.call, self.next, self._remaining_wait()))
        if self.in_flight and not self.call.is_persistent:
            self.pool.hedges.add(task)
            task.add_done_callback(self.pool.hedges.discard)
        self.in_flight[task] = self.next
        self.next = (self.next + 1) % self.endpoints

    async def _hedge_trigger(self, delay: float) -> None:
        received_bytes = self.call.received_bytes
        await asyncio.sleep(self._remaining_wait() + delay)
        while received_bytes < self.call.received_bytes:
            received_bytes = self.call.received_bytes
            await asyncio.sleep(delay)
        if not self.call.is_persistent:  # Renewals are few, and cannot wait behind hundreds of other calls.
            async with self.pool.hedge_turn:
                await asyncio.sleep(_HEDGE_SPACING * (1 + len(self.pool.hedges)))

    def _cancel_hedge(self) -> None:
        if self.hedge_due:
            self.hedge_due.cancel()
            self.hedge_due = None

    def _discard(self, task: asyncio.Task[Reply | Failure]) -> None:
        if not task.cancelled() and isinstance(reply := task.result(), Reply) and reply.connection:
            self.pool.drop(reply.connection)

    def _finish(self, task: asyncio.Task[Reply | Failure]) -> Reply | None:
        endpoint = self.in_flight.pop(task)
        if task.cancelled():
            self.is_uncertain = True
            return None
        result = task.result()
        if isinstance(result, Reply):
            self.transport.current = endpoint
            result.is_repeated = self.is_uncertain or bool(self.in_flight)
            return result
        self.last = result
        self.is_uncertain |= result.is_uncertain
        if self.call.has_fallback and (result.is_throttled or has_code(result.error, "overloaded")):
            result.is_final = True
        if result.is_final and not (self.call.is_persistent and has_code(result.error, "unauthenticated")):
            self.transport.current = endpoint
            self.is_uncertain |= bool(self.in_flight)
            raise self._give_up() if result.is_uncertain else self._rejected(result.error)
        log.debug("%s %s failed: %s", self.call.method, self.call.target, result.error)
        self.failures += 1
        # A proxy that does not lead to the endpoint says nothing about it.
        is_proxy_failure = self.transport.settings.routes[endpoint].proxy and isinstance(result.error, UnreachableError)
        if result.is_tls_fault:
            self.tls_faults += 1
        elif not is_proxy_failure:
            self.tls_faults = 0
        is_misconfigured = result.is_tls_fault and self.tls_faults >= max(self.endpoints, 3)
        if is_misconfigured and not (self.call.is_persistent or self.in_flight):
            result.error = TlsFaultError(str(result.error))
            raise self._give_up()
        if result.is_throttled:
            self.next = endpoint
        else:
            self.transport.avoid(endpoint)
        return None

    def _pause(self) -> float:
        # One endpoint may be a load balancer, so a round has at least three connections.
        rounds, within_round = divmod(self.failures, max(self.endpoints, 3))
        if within_round and not self.last.is_throttled:
            return 0
        pause = self.last.retry_after * random.uniform(1, 1.25) or backoff(rounds)
        # A lease has no time for a long pause.
        return min(pause, self.call.hedge) if self.call.is_persistent and self.call.hedge else pause

    def _give_up(self) -> HoldfastError:
        if not self.is_uncertain or self.call.replay == "read" or isinstance(self.last.error, ForeignResponseError):
            return self.last.error
        error = OutcomeUnknownError(f"the request may have been applied: {self.last.error}")
        error.__cause__ = self.last.error
        return error

    def _rejected(self, error: HoldfastError) -> HoldfastError:
        covers_all = self.call.replay == "read" or (self.call.replay == "key" and has_code(error, *_RECORDED_CODES))
        if self.is_uncertain and not covers_all and isinstance(error, ProblemError) and error.applied == "no":
            error.applied, error.retryable = "unknown", False
        return error
