"""Receives config and reports what became of it. Both run in the background, so a busy consumer is still listed."""

import asyncio
import os
import secrets
from collections.abc import Callable, Mapping, Sequence
from contextlib import aclosing, closing, suppress
from pathlib import Path
from typing import Any, TypedDict

from . import _clock, _snapshot
from ._compat import timeout
from ._errors import ClosedError, ConfigError, HoldfastError, decoding, has_code
from ._health import Probation
from ._keys import Keys
from ._pool import cancel
from ._settings import client_name
from ._snapshot import ConfigSnapshot
from ._stream import Stream
from ._transport import Transport, log
from ._values import Item
from ._watch import config_events
from ._wire import Call, integer

_REPORT_PERIOD = 10
_PAUSE = 1.0
"""The pause after an error, and the time that a last report may take."""
_HEALTH_PERIOD = 1
_HEALTH_FAILURES_DEFAULT = 5
_CACHE_DELAY = 2.0


class ConfigOptions(TypedDict, total=False):
    """The keyword arguments of a live config."""

    released: bool
    """Follows the releases of the last prefix instead of the keys."""
    on_change: Callable[[ConfigSnapshot], object]
    """Gets each config, also the first, before it takes effect. An exception rejects it, and aborts its rollout."""
    health: Callable[[], object]
    """Judges the running program once a second while a rollout tests its release.

    It fails by an exception, by a false result other than None, or after 5 s. Each failure starts the pause again.
    """
    health_failures: int
    """The failed health checks, after the first that passed, after which this consumer has failed. The default is 5."""
    cache: str | os.PathLike[str]
    """A file for the last good config, which is used if the cluster does not respond within 2 s.

    It is also used if the cluster refuses with another error than `forbidden`.
    """
    name: str
    """The name in `config release status`. The default has the host and the program."""
    labels: Mapping[str, str]
    """Labels by which a rollout can select this consumer."""
    allow_empty: bool
    """Accepts a prefix without keys."""
    once: bool
    """Keeps the first config, as a short job should. No rollout waits for it, and its end is no death."""


class Follower:
    def __init__(self, transport: Transport, prefixes: Sequence[str], options: ConfigOptions) -> None:
        if unknown := options.keys() - ConfigOptions.__optional_keys__:
            raise TypeError(f"unexpected keyword arguments {sorted(unknown)}")
        self._transport, self._options, self.is_released = transport, options, options.get("released", False)
        self._prefixes = [prefix and prefix.removesuffix("/") + "/" for prefix in prefixes] or [""]
        self._source = f"{transport.settings.namespace} {self._prefixes} {self.is_released}"
        self._report: dict[str, Any] = {
            "id": secrets.token_hex(16), "sequence": 0, "prefixes": self._prefixes, "released": self.is_released,
            "name": options.get("name") or client_name(), "labels": dict(options.get("labels", {})),
            "received": 0, "applied": 0, "failed": False, "once": options.get("once", False),
        }  # fmt: skip
        self._newest: ConfigSnapshot | None = None
        self._error: HoldfastError | None = None
        self.follow_error: HoldfastError | None = None
        """Unlike the other error, this stays until following works again."""
        self._arrived, self._updated = asyncio.Event(), asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self._is_closed = False
        self._probation: Probation | None = None
        """Exists while the assigned release is provisional."""
        self._confirmed = 0
        """The revision of the assigned release, unless that is provisional."""
        self._unsaved: ConfigSnapshot | None = None
        self._saving = asyncio.Lock()

    async def start(self, fallback: ConfigSnapshot | None = None) -> list[ConfigSnapshot]:
        """Returns the configs to start with, the best first."""
        pool = self._transport.pool
        pool.on_close[self] = self.close
        self._tasks = [pool.spawn(self._receive()), *([] if self.is_released else [pool.spawn(self._report_keys())])]
        if fallback is None and (cache := self._options.get("cache")):
            fallback = await asyncio.to_thread(_snapshot.load, Path(cache), self._source)
        if fallback is None:
            return [await self.next()]
        try:
            async with timeout(_CACHE_DELAY):
                return [await self.next(), fallback]
        except (TimeoutError, HoldfastError) as error:
            if isinstance(error, ConfigError) or has_code(error, "forbidden"):
                raise
        why = self.follow_error or "the cluster does not respond"
        log.warning("%s; using the last good config, of revision %d", why, fallback.revision)
        return [fallback]

    async def next(self) -> ConfigSnapshot:
        """Returns the newest config that has not been returned, or raises the reason why there is none for now."""
        while not self._is_closed:
            if (config := self._newest) is not None:
                self._newest = None
                return config
            if error := self._error:
                self._error = None
                raise error
            self._arrived.clear()
            await self._arrived.wait()
        raise ClosedError("the config is closed")

    async def settle(self, config: ConfigSnapshot, error: Exception | None) -> None:
        """Reports that a config is in effect, or why it is not."""
        if error:
            log.warning("rejected the config of revision %d: %r", config.revision, error)
            return self._fail(config, error)
        self._unsaved = config
        await self._save_if_good()
        failed = self._report["failed"] and self._report["received"] != config.revision
        return self._update(
            applied=config.revision, keys=sum(map(config._counts.__getitem__, config.prefixes)), failed=failed
        )

    async def close(self) -> None:
        self._is_closed = True
        self._arrived.set()
        if self._transport.pool.on_close.pop(self, None):
            await cancel(*self._tasks)
            self._update(leaving=not self._report["failed"])
            with suppress(HoldfastError):
                await self._confirm(await self._send(self._report, deadline=_PAUSE))

    async def _confirm(self, assigned: Any) -> bool:
        """Saves the assigned release if it is applied and no longer provisional. Returns whether it is provisional."""
        with decoding():
            revision = integer(assigned["revision"])
            is_provisional = assigned["provisional"]
        self._confirmed = 0 if is_provisional else revision
        await self._save_if_good()
        return bool(is_provisional)

    async def _save_if_good(self) -> None:
        """A release becomes the last good copy only when its rollout has ended."""
        async with self._saving:
            config = self._unsaved
            cache = self._options.get("cache")
            if config is None or not cache or (self.is_released and config.revision != self._confirmed):
                return
            try:
                await asyncio.to_thread(_snapshot.save, Path(cache), self._source, config)
            except OSError as cause:
                log.warning("cannot save the last good config: %s", cause)
                self._update(error=f"cannot save the last good copy: {cause.strerror}")
            if self._unsaved is config:
                self._unsaved = None

    def _is_in_effect(self) -> bool:
        return bool(self._report["applied"] == self._report["received"] != 0 and not self._report["failed"])

    async def _checked_report(self) -> dict[str, Any]:
        """Returns the report. It says that a provisional release runs only if a health check has just passed."""
        health = self._options.get("health")
        if health and self._probation and self._is_in_effect() and (error := await self._probation.check(health)):
            log.warning("%s", error)
            limit = max(1, self._options.get("health_failures", _HEALTH_FAILURES_DEFAULT))
            self._note(error, is_failure=limit <= self._probation.failures)
            if self._is_in_effect():
                return self._report | {"applied": 0}
        return self._report

    def _update(self, **fields: object) -> None:
        self._report = self._report | fields | {"sequence": self._report["sequence"] + 1}
        self._updated.set()

    def _fail(self, config: ConfigSnapshot, error: Exception) -> None:
        self._note(f"{type(error).__name__}: {error}", is_failure=self._report["received"] == config.revision)

    def _note(self, error: str, *, is_failure: bool) -> None:
        self._update(failed=self._report["failed"] or is_failure, error=error[:250].encode(errors="replace").decode())

    def _cannot_follow(self, error: HoldfastError) -> None:
        """Passes each new reason on once."""
        if str(error) != str(self.follow_error):
            self._error = error
            self._arrived.set()
        self.follow_error = error

    def _deliver(self, config: ConfigSnapshot) -> None:
        self.follow_error = None
        if self._report["once"] and self._report["applied"]:
            self._update(received=self._report["applied"])  # It has started from its last good copy.
            return
        if self.is_released and self._report["received"] and self._report["applied"] == config.revision:
            self._update(applied=0)  # The program may be stuck in the release that came in between.
        self._update(received=config.revision, failed=False)
        empty = [prefix for prefix, count in config._counts.items() if not count]
        if empty and not self._options.get("allow_empty"):
            self._error = ConfigError(f"no key starts with {empty[0]!r}")
            self._fail(config, self._error)
        else:
            self._newest, self._error = config, None
        self._arrived.set()

    async def _send(self, report: dict[str, Any], wait: int = 0, deadline: float | None = None) -> Any:
        call = Call("POST", self._transport.path("consumers"), body=report, wait=wait, deadline=deadline)
        reply = await self._transport.send(call)
        with decoding():
            return reply.json()

    async def _until_updated(self, seconds: float) -> None:
        await _clock.wait_until(self._updated, _clock.now() + seconds)

    def _wants_config(self) -> bool:
        return not (self._report["once"] and self._report["received"])

    async def _receive(self) -> None:
        while self._wants_config():
            try:
                await (self._follow_releases() if self.is_released else self._follow_keys())
            except HoldfastError as error:
                self._cannot_follow(error)
            await asyncio.sleep(_PAUSE)

    async def _follow_releases(self) -> None:
        """Each report waits for another release, unless it is outdated first."""
        spawn, wait = self._transport.pool.spawn, 0
        while self._wants_config():
            report = await self._checked_report()
            self._updated.clear()
            sent = spawn(self._send(report, wait))
            outdated = spawn(self._updated.wait())
            try:
                await asyncio.wait([sent, outdated], return_when=asyncio.FIRST_COMPLETED)
            finally:
                await cancel(sent, outdated)
            if sent.cancelled():
                continue
            assigned = sent.result()
            is_provisional = await self._confirm(assigned)
            if not is_provisional:
                self._probation = None
            elif not self._probation or assigned.get("release"):
                self._probation = Probation()
                await self._checked_report()  # This shows whether the program was well before the release.
            is_watchful = self._probation and (self._options.get("health") or self._options.get("cache"))
            wait = _HEALTH_PERIOD if is_watchful else _REPORT_PERIOD
            with decoding():
                if release := assigned.get("release"):
                    items = map(Item.from_json, release["items"])
                    self._deliver(ConfigSnapshot(release["prefixes"], release["revision"], items, release["name"]))
                    self._updated.clear()
                    await self._until_updated(_PAUSE)  # Replacing a request that waits would close its connection.
                elif not integer(assigned["revision"]):
                    self._update(received=0, failed=False)
                    self._cannot_follow(ConfigError(f"no release of {self._prefixes[-1]!r} has been rolled out"))
                else:
                    self.follow_error = None

    async def _follow_keys(self) -> None:
        subject = {"prefix": self._prefixes if all(self._prefixes) else []}
        stream = Stream(self._transport, self._transport.path("watch"), subject, {"initial": "state"})
        async with aclosing(config_events(stream)) as source:
            with closing(Keys(self._prefixes, self._deliver)) as keys:
                async for _, events in source:
                    for event in events:
                        keys.apply(event)
                        if not self._wants_config():
                            return
                        await asyncio.sleep(0)  # A backlog must not delay keepalives.

    async def _report_keys(self) -> None:
        """The keys arrive whether or not the reports do."""
        while True:
            await asyncio.sleep(0.05)
            self._updated.clear()
            with suppress(HoldfastError):
                await self._send(self._report)
            await self._until_updated(_REPORT_PERIOD)
