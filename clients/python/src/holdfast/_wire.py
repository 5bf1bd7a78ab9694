"""Requests and responses, and the encoding of user text in them."""

import base64
import json
import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal
from urllib.parse import quote, urlencode

from ._errors import InvalidRequestError
from ._http import Connection, Response

BODY_BYTES_MAX = 64 << 20


@dataclass
class Call:
    """A request with its retry policy. Every request of this client is safe to repeat."""

    method: str
    target: str
    replay: Literal["read", "key", "id"] = "read"
    """Why a retry is safe: it changes nothing, has an idempotency key, or names the id that it creates or ends."""
    headers: dict[str, bytes] = field(default_factory=dict)
    body: bytes | dict[str, Any] | None = None
    wait: float = 0
    """How long the server may hold the request, as in a lock wait."""
    hedge: float | None = None
    """The time after the wait at which a further attempt starts while others are in flight."""
    attempt_timeout: float | None = None
    deadline: float | None = None
    is_persistent: bool = False
    """Whether a 401 or a TLS fault is retried, in case a file is replaced meanwhile."""
    has_fallback: bool = False
    """Whether overload ends the call, because the caller has another request that the node must accept."""
    is_stream: bool = False
    received_bytes: int = 0
    """Grows while a response is arriving."""


@dataclass
class Reply:
    """A successful response. That of a stream has no `body`, and the receiver must close its `connection`."""

    response: Response
    body: bytes
    endpoint: int
    sent_at: float
    connection: Connection | None = None
    is_repeated: bool = False
    """Whether another attempt of the call may have been applied."""

    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def mod_revision(self) -> int:
        return int(self.response.headers["etag"].removeprefix("W/").strip('"'))


def to_bytes(value: str | bytes) -> bytes:
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    if not isinstance(value, str):
        raise InvalidRequestError(f"expected str or bytes, not {type(value).__name__}")
    try:
        return value.encode()
    except UnicodeEncodeError as error:
        raise InvalidRequestError("the text cannot be encoded as UTF-8") from error


def path(*segments: str) -> str:
    """Returns an API path. URL parsers resolve dot segments, which would then address another resource."""
    if any(segment in ("", ".", "..") for segment in segments):
        raise InvalidRequestError("a name or a segment of a key is empty, '.' or '..'")
    return "/v1/" + "/".join(quote(to_bytes(segment), safe="") for segment in segments)


def query(**fields: object) -> str:
    pairs = [
        (name, to_bytes(str(value)))
        for name, values in fields.items()
        for value in (values if isinstance(values, list) else [values])
        if value is not None
    ]
    return "?" + urlencode(pairs) if pairs else ""


def header(value: str) -> bytes:
    if not re.fullmatch(r"[^\x00-\x1f\x7f]+", value) or value != value.strip():
        raise InvalidRequestError(f"{value!r} cannot be sent in a header")
    return to_bytes(value)


def millis(seconds: float) -> int:
    if not 0 <= seconds < math.inf:
        raise InvalidRequestError(f"{seconds!r} is not a valid number of seconds")
    return round(seconds * 1000)


def media_type(value: str | bytes) -> str:
    return "text/plain; charset=utf-8" if isinstance(value, str) else "application/octet-stream"


def encode_value(value: str | bytes) -> dict[str, str]:
    data = to_bytes(value)
    return {"value": value} if isinstance(value, str) else {"value_base64": base64.b64encode(data).decode()}


def decode_value(fields: Mapping[str, Any]) -> bytes:
    encoded = fields.get("value_base64")
    return str.encode(fields["value"]) if encoded is None else base64.b64decode(encoded, validate=True)


def integer(value: object) -> int:
    if type(value) is not int:
        raise TypeError(f"expected an integer, not {type(value).__name__}")
    return value
