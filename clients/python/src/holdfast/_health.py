"""The check that judges a running program while its release is being rolled out."""

import asyncio
import inspect
from collections.abc import Callable

from ._compat import run_callback, timeout

_TIMEOUT = 5


async def _call(health: Callable[[], object]) -> object:
    # On a thread, so that a check that hangs delays no keepalive.
    result = await asyncio.to_thread(health)
    return await result if inspect.isawaitable(result) else result


class Probation:
    """The results of the checks for one provisional release."""

    def __init__(self) -> None:
        self._has_passed = False
        self.failures = 0
        """The failures after the first pass. Before it, the program may be starting, or ill for another reason."""

    async def check(self, health: Callable[[], object]) -> str | None:
        """Returns the reason if the program is not healthy."""
        try:
            async with timeout(_TIMEOUT):
                result = await run_callback(_call(health))
        except Exception as error:
            reason = repr(error)
        else:
            if result is None or result:
                self._has_passed = True
                return None
            reason = f"the check returned {result!r}"
        if not self._has_passed:
            return f"not healthy yet: {reason}"
        self.failures += 1
        return f"unhealthy ({self.failures}x): {reason}"
