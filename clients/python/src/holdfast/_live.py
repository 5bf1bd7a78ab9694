"""Config in memory that is replaced as a whole when it changes."""

import asyncio
import inspect
import os
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, TypeVar, overload

from ._compat import Self, run_callback
from ._errors import ClosedError, ConfigError, HoldfastError, InvalidRequestError
from ._follower import ConfigOptions, Follower
from ._snapshot import ConfigSnapshot
from ._transport import Transport, log

if TYPE_CHECKING:
    from ._runner import Runner

T = TypeVar("T")


class _Live:
    _current: ConfigSnapshot

    def __init__(self, transport: Transport, prefixes: Sequence[str], options: ConfigOptions) -> None:
        self._transport, self._new_follower = transport, partial(Follower, transport, prefixes, options)
        self._follower = self._new_follower()
        self._on_change: Callable[[ConfigSnapshot], object] = options.get("on_change") or len

    @property
    def current(self) -> ConfigSnapshot:
        """The config in effect. Read values that belong together from one such snapshot."""
        return self._current

    @property
    def follow_error(self) -> HoldfastError | None:
        """Why changes do not arrive at present, such as an expired token. The client keeps trying."""
        return self._follower.follow_error

    def __getitem__(self, name: str) -> str:
        return self.current[name]

    def __contains__(self, name: str) -> bool:
        return name in self.current

    @overload
    def get(self, name: str) -> str | None: ...
    @overload
    def get(self, name: str, default: T) -> str | T: ...
    def get(self, name: str, default: object = None) -> object:
        return self.current.get(name, default)


class AsyncLiveConfig(_Live):
    """Config that is read without a request. Its callback runs on the event loop, and may be a coroutine function."""

    async def _start(self) -> Self:
        try:
            for config in await self._follower.start():
                if not (error := await self._apply(config)):
                    self._transport.pool.spawn(self._follow())
                    return self
            raise ConfigError(f"the config was rejected: {error!r}") from error
        except BaseException:
            await self.close()
            raise

    async def _offer(self, config: ConfigSnapshot) -> None:
        if inspect.isawaitable(result := self._on_change(config)):
            await result
        self._current = config

    async def _apply(self, config: ConfigSnapshot) -> Exception | None:
        error = None
        try:
            await run_callback(self._offer(config))
        except Exception as cause:
            error = cause
        await self._follower.settle(config, error)
        return error

    async def _follow(self) -> None:
        while True:
            try:
                await self._apply(await self._follower.next())
            except ClosedError:
                return
            except HoldfastError as error:
                log.warning("keeping the current config: %s", error)

    async def close(self) -> None:
        """Stops following. The last config can still be read."""
        await self._follower.close()


class LiveConfig(_Live):
    """Config that is read without a request. After its first call, the callback runs on a thread of its own."""

    def _start(self, runner: "Runner") -> Self:
        if inspect.iscoroutinefunction(self._on_change):
            raise InvalidRequestError("a coroutine function as on_change needs AsyncClient")
        self._run = runner.run
        self._clean_up = runner.clean_up
        self._followers = {os.getpid(): self._follower}
        self._is_closed = False
        try:
            self._apply_first(None)
        except BaseException:
            self.close()
            raise
        threading.Thread(target=self._follow, name="holdfast-config", daemon=True).start()
        return self

    @property
    def current(self) -> ConfigSnapshot:
        """The config in effect. A forked process follows from its first read on, which can wait 2 s."""
        if os.getpid() not in self._followers and not self._is_closed:
            follower = self._new_follower()
            if self._followers.setdefault(os.getpid(), follower) is follower:
                self._follower = follower
                try:
                    self._apply_first(self._current)
                except HoldfastError as error:
                    log.warning("keeping the current config: %s", error)
                threading.Thread(target=self._follow, name="holdfast-config", daemon=True).start()
        return self._current

    def _apply_first(self, fallback: ConfigSnapshot | None) -> None:
        for config in self._run(partial(self._follower.start, fallback)):
            if not (error := self._apply(config)):
                return
        raise ConfigError(f"the config was rejected: {error!r}") from error

    def _apply(self, config: ConfigSnapshot) -> Exception | None:
        try:
            self._on_change(config)
            self._current, error = config, None
        except Exception as cause:
            error = cause
        self._run(partial(self._follower.settle, config, error))
        return error

    def _follow(self) -> None:
        while True:
            try:
                config = self._run(self._follower.next)
                try:
                    self._apply(config)
                except (SystemExit, asyncio.CancelledError) as error:  # They would end only this thread.
                    self._run(partial(self._follower.settle, config, ConfigError(f"on_change raised {error!r}")))
            except ClosedError:
                return
            except HoldfastError as error:
                log.warning("keeping the current config: %s", error)

    def close(self) -> None:
        """Stops following. The last config can still be read."""
        self._is_closed = True
        if follower := self._followers.get(os.getpid()):
            with suppress(ClosedError):
                self._clean_up(follower.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
