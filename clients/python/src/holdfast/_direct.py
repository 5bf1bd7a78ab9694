"""The direct route to the leader, which saves a client with many writes their forwarding.

Only the first attempt of a small write takes it. Any doubt ends it, and the endpoints serve as before.
"""

from dataclasses import replace

import httpx

from . import _clock
from ._attempt import Failure, attempt
from ._errors import ProblemError
from ._pool import Pool
from ._settings import Settings
from ._wire import Call, Reply

_WRITES_PER_QUESTION = 100
"""The client asks for the leader's address with one of this many writes."""
_LIFETIME = 30.0
"""How long an address is used, and no other is asked for."""
_TIMEOUT = 1.0
"""A follower notices a silent leader about as soon."""
_BYTES_MAX = 64 << 10


def _identity(reply: Reply) -> tuple[str | None, ...]:
    return tuple(reply.response.headers.get(name) for name in ("Cluster-Id", "Served-By"))


class DirectRoute:
    def __init__(self) -> None:
        self._writes, self._until = 0, 0.0
        self._leader: tuple[str, tuple[str | None, ...]] | None = None

    async def attempt(self, settings: Settings, pool: Pool, call: Call, endpoint: int, wait: float) -> Reply | Failure:
        """Makes the first attempt of a call."""
        is_write = call.replay != "read" and call.target.startswith("/v1/namespaces/")
        if settings.endpoints_only or not is_write or _size(call.body) > _BYTES_MAX:
            return await attempt(settings, pool, call, endpoint, wait)
        if _clock.now() >= self._until:
            self._leader, self._writes = None, (self._writes + 1) % _WRITES_PER_QUESTION
            if not self._writes:
                return await self._ask(settings, pool, call, endpoint, wait)
        if not (leader := self._leader):
            return await attempt(settings, pool, call, endpoint, wait)
        went_well = False
        try:
            direct = replace(call, base=leader[0], attempt_timeout=min(settings.attempt_timeout, _TIMEOUT))
            result = await attempt(settings, pool, direct, endpoint, wait)
            if isinstance(result, Reply):
                went_well = _identity(result) == leader[1]
            else:
                went_well = result.is_final and isinstance(result.error, ProblemError)
            return result
        finally:
            if not went_well:
                self._leader = None

    async def _ask(self, settings: Settings, pool: Pool, call: Call, endpoint: int, wait: float) -> Reply | Failure:
        asking = replace(call, headers=call.headers | {"Prefer": b"leader-address"})
        result, url = await attempt(settings, pool, asking, endpoint, wait), httpx.URL(settings.endpoints[endpoint])
        # A path means a reverse proxy.
        if isinstance(result, Reply) and url.path == "/" and (address := result.response.headers.get("Leader-Address")):
            self._until = _clock.now() + _LIFETIME
            pool.spawn(self._probe(settings, pool, f"{url.scheme}://{address}", result))
        return result

    async def _probe(self, settings: Settings, pool: Pool, base: str, named_by: Reply) -> None:
        """Takes an address once a request without a token has found the same leader there."""
        call = Call("HEAD", "/errors/", attempt_timeout=_TIMEOUT, base=base)
        found, identity = await attempt(settings, pool, call, named_by.endpoint, 0), _identity(named_by)
        if isinstance(found, Reply) and all(identity) and _identity(found) == identity:
            self._leader = base, identity


def _size(body: object) -> int:
    return len(body if isinstance(body, bytes) else str(body))
