"""An event stream that resumes on any endpoint, without gaps or duplicates."""

import json
import re
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any

from . import _clock, _compat
from ._errors import (
    ForeignResponseError,
    HoldfastError,
    InvalidRequestError,
    ProblemError,
    ProtocolError,
    UnreachableError,
    decoding,
    from_problem,
    has_code,
)
from ._http import HttpError
from ._sse import Frame, Parser
from ._transport import HEDGE_DELAY, Transport, backoff, log
from ._wire import Call, Reply, integer, query

_SILENCE_MAX = 2.5
"""The idle timeout. The server sends a progress event every second."""
_CATCH_UP_TIMEOUT = 5.0
"""Added to the attempt timeout, because a lagging node first waits for the starting revision."""
_EVENT_ID = re.compile(r"([0-9a-f]+)-([0-9]+)")


@dataclass
class Event:
    """The initial state, or the changes of one revision. Progress has neither."""

    position: str
    revision: int
    state: list[Any] | None
    changes: list[Any]


def _split(position: str | None) -> tuple[str, int]:
    if not (match := _EVENT_ID.fullmatch(position or "")):
        raise InvalidRequestError(f"invalid event id {position!r}")
    return match[1], int(match[2])


def is_transient(error: HoldfastError) -> bool:
    """Returns whether an established watch goes on after this error."""
    return error.retryable or isinstance(error, ForeignResponseError) or has_code(error, "outcome-unknown")


class Stream:
    def __init__(
        self, transport: Transport, path: str, subject: dict[str, Any], start: dict[str, Any], after: str | None = None
    ) -> None:
        """`subject` and `start` are query parameters. The latter apply until the stream has a position."""
        if after is not None:
            _split(after)
        self._transport, self._path, self._subject, self._start = transport, path, subject, start
        self._position = after
        self._state: list[Any] = []

    async def events(self) -> AsyncGenerator[Event, None]:
        """Reconnects without limit once the stream has worked, except that a 401 lasts at most the deadline."""
        settings = self._transport.settings
        has_worked, failures = False, 0
        expires_at: float | None = _clock.now() + settings.deadline
        while True:
            reply = None
            try:
                reply = await self._open()
                async with aclosing(self._frames(reply)) as frames:
                    async for frame in frames:
                        event = self._accept(frame)
                        has_worked, failures, expires_at = True, 0, None
                        if event:
                            yield event
            except HoldfastError as error:
                # A stream also ends with this when a credential expires that a new connection does not use.
                if has_code(error, "unauthenticated") and (reply or (has_worked and settings.credential_can_change)):
                    expires_at = expires_at or _clock.now() + settings.deadline
                elif not (has_worked or reply) or not is_transient(error):
                    raise
                elif has_worked:
                    expires_at = None
                if expires_at and _clock.now() >= expires_at:
                    raise
                log.debug("the watch reconnects: %s", error)
            await _clock.sleep_until(_clock.now() + backoff(failures))
            failures += 1

    async def _open(self) -> Reply:
        self._state = []
        headers = {"Accept": b"text/event-stream"}
        if self._position:
            headers["Last-Event-ID"] = self._position.encode()
        target = self._path + query(**self._subject, **({} if self._position else self._start))
        timeout = self._transport.settings.attempt_timeout + _CATCH_UP_TIMEOUT
        call = Call("GET", target, headers=headers, hedge=HEDGE_DELAY, attempt_timeout=timeout, is_stream=True)
        return await self._transport.send(call)

    async def _frames(self, reply: Reply) -> AsyncGenerator[Frame, None]:
        """Yields frames until the connection fails or the server sends an error."""
        parser = Parser()
        try:
            if not reply.response.headers.get("content-type", "").lower().startswith("text/event-stream"):
                raise ProtocolError("the response is not an event stream")
            active_at = _clock.now()
            while True:
                async with _compat.timeout(active_at + _SILENCE_MAX - _clock.now()):
                    chunk = await reply.connection.read() if reply.connection else b""
                if not chunk:
                    raise HttpError("the response has ended")
                with decoding():
                    frames = parser.push(chunk)
                for frame in frames:
                    if replaced := self._transport.replaced.error(reply.response):
                        self._transport.avoid(reply.endpoint)
                        raise replaced
                    if frame.event == "error":
                        self._transport.avoid(reply.endpoint)
                        raise self._error(frame)
                    yield frame
                # Comments do not count, because a proxy can send them even if the node is dead.
                if frames or parser.is_within_frame:
                    active_at = _clock.now()
        except OSError as error:
            self._transport.avoid(reply.endpoint)
            raise UnreachableError(f"the event stream broke: {error!r}") from error
        finally:
            if reply.connection:
                self._transport.pool.drop(reply.connection)

    def _error(self, frame: Frame) -> ProblemError:
        with decoding():
            error = from_problem(json.loads("\n".join(frame.data)))
            if not self._position and not self._expects_state and (resume := error.problem.get("resume")):
                _split(resume)
                self._position = resume
        return error

    @property
    def _expects_state(self) -> bool:
        return "initial" in self._start and not self._position

    def _accept(self, frame: Frame) -> Event | None:
        is_known = frame.event in ("state", "change", "progress")
        # The id of an unknown event counts as progress, unless that would skip the initial state.
        if not is_known and (frame.id is None or self._expects_state):
            return None
        with decoding():
            data = json.loads("\n".join(frame.data)) if is_known else {}
            if (frame.event == "state") != self._expects_state:
                raise ValueError("the initial state is missing or unexpected")
            if frame.event == "state":
                self._state.append(data)
                if data["revision"] != self._state[0]["revision"]:
                    raise ValueError("the parts of the initial state differ in revision")
                if data.get("more"):
                    return None
            history, revision = _split(frame.id)
            if is_known and revision != integer(data["revision"]):
                raise ValueError("the event id does not match the revision")
            changes = data["changes"] if frame.event == "change" else []
        if self._position:
            known_history, known_revision = _split(self._position)
            if history != known_history:
                detail = f"event {frame.id} is from another history than event {self._position}"
                raise from_problem({"code": "history-changed", "status": 410, "applied": "no", "detail": detail})
            if revision <= known_revision:
                return None
        self._position = f"{history}-{revision}"
        if revision < self._start.get("from_revision", 0):
            changes = []
        state, self._state = self._state, []
        return Event(self._position, revision, state or None, changes)
