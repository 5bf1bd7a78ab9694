"""One HTTP attempt, and the meaning of its failure."""

import json
import ssl
from dataclasses import dataclass

import h11

from . import _clock, _compat
from ._errors import (
    ForeignResponseError,
    HoldfastError,
    InvalidRequestError,
    ProblemError,
    ProtocolError,
    UnreachableError,
    from_problem,
)
from ._http import ConnectError, Connection, HttpError, Response
from ._pool import Pool
from ._replaced import ReplacedClusters
from ._settings import Route, Settings
from ._wire import BODY_BYTES_MAX, Call, Reply, millis, to_bytes

_TARGET_BYTES_MAX = 64 << 10
_TOO_LARGE = (413, 414, 431)
"""These reject the request itself, so a retry is useless even if a proxy has sent them."""
_NOT_TLS = ("WRONG_VERSION_NUMBER", "PACKET_LENGTH_TOO_LONG", "RECORD_LAYER_FAILURE")
"""The reasons that the versions of OpenSSL give for a response in plain HTTP."""


@dataclass
class Failure:
    error: HoldfastError
    is_final: bool = False
    is_uncertain: bool = False
    """Whether the attempt may have been applied."""
    is_tls_fault: bool = False
    is_throttled: bool = False
    """Whether the node is healthy, and wants the client to slow down."""
    retry_after: float = 0


async def attempt(
    settings: Settings, replaced: ReplacedClusters, pool: Pool, call: Call, endpoint: int, wait: float
) -> Reply | Failure:
    """Sends the request once, on the route with this index. `wait` is what remains of the call's wait."""
    route = settings.routes[endpoint]
    try:
        head, content = _request(settings, replaced, call, route, wait)
    except (h11.LocalProtocolError, TypeError, ValueError) as error:
        return Failure(InvalidRequestError(str(error)), is_final=True)
    connection = pool.take(route, settings.tls.context(), settings.server_name)
    is_usable = False
    try:
        async with _compat.timeout((call.attempt_timeout or settings.attempt_timeout) + wait):
            sent_at = _clock.now()
            response = await connection.request(head, content)
            replaced.learn(response)
            # The body of a 503 may say that the request was not executed.
            if response.status_code != 503 and (discarded := replaced.error(response)):
                return Failure(discarded, is_uncertain=True)
            has_cluster_id = "cluster-id" in response.headers
            if response.is_success and not has_cluster_id:
                return _foreign(route, response.status_code)
            is_open = call.is_stream and response.status_code == 200
            body = b"" if is_open else await _read(call, connection)
        is_usable = True
    except OSError as error:
        is_unsent = isinstance(error, ConnectError)
        fault = _tls_fault(error) if is_unsent else None
        message = f"{route}: {fault or str(error) or type(error).__name__}"
        return Failure(UnreachableError(message), is_uncertain=not is_unsent, is_tls_fault=fault is not None)
    finally:
        if not is_usable:
            pool.drop(connection)
    if is_open:
        return Reply(response, body, endpoint, sent_at, connection)
    pool.put_back(connection)
    failure = None if response.is_success else _problem(response, body)
    if (discarded := replaced.error(response)) and not (failure and _is_refusal(failure.error)):
        return Failure(discarded, is_uncertain=True)
    if response.is_success:
        return Reply(response, body, endpoint, sent_at)
    if failure:
        return failure
    if (has_cluster_id and response.status_code < 500) or response.status_code in _TOO_LARGE:
        message = f"{route}: status {response.status_code} without a Holdfast problem document"
        return Failure(ProtocolError(message), is_final=True)
    return _foreign(route, response.status_code)


def _request(
    settings: Settings, replaced: ReplacedClusters, call: Call, route: Route, wait: float
) -> tuple[h11.Request, bytes]:
    if len(call.target) > _TARGET_BYTES_MAX:
        raise ValueError("URL too long")
    headers = {"Host": route.url.authority.encode(), **call.headers}
    body = call.body
    if isinstance(body, dict):
        # A wait of zero would make it a try, which is rejected instead of timing out.
        fields = body | {"wait_ms": max(millis(wait), 1)} if call.wait else body
        body, headers["Content-Type"] = to_bytes(json.dumps(fields, ensure_ascii=False)), b"application/json"
    if "%" in (path := call.target.partition("?")[0]):
        headers["Holdfast-Path"] = path.encode()  # A proxy may decode the path.
    if call.target.startswith("/v1/") and settings.token and (token := settings.token.for_endpoint(route.endpoint)):
        headers["Authorization"] = f"Bearer {token}".encode()
    if replaced.ids:
        headers["Replaced-Clusters"] = ", ".join(replaced.ids).encode()
    if body or call.method in ("POST", "PUT", "PATCH"):
        headers["Content-Length"] = b"%d" % len(body or b"")
    encoded = [(name.encode(), value) for name, value in headers.items()]
    return h11.Request(method=call.method, target=route.url.path + call.target, headers=encoded), body or b""


async def _read(call: Call, connection: Connection) -> bytes:
    body = bytearray()
    while chunk := await connection.read():
        body += chunk
        call.received_bytes += len(chunk)
        if len(body) > BODY_BYTES_MAX:
            raise HttpError(f"the response is larger than {BODY_BYTES_MAX} bytes")
    return bytes(body)


def _tls_fault(error: BaseException | None) -> str | None:
    """Describes the fault of the settings behind a failed connection, if there is one."""
    while error and not isinstance(error, ssl.SSLError):
        error = error.__cause__ or error.__context__
    # The subclasses other than that for verification report an interrupted handshake.
    if type(error) not in (ssl.SSLError, ssl.SSLCertVerificationError):
        return None
    if getattr(error, "reason", None) in _NOT_TLS:
        return "the server does not speak TLS; for plain HTTP, start the endpoint with http://"
    return str(error)


def _is_refusal(error: HoldfastError) -> bool:
    """Returns whether a node has declined the request because its cluster is replaced."""
    return isinstance(error, ProblemError) and error.cause == "cluster-replaced" and error.retryable


def _foreign(route: Route, status: int) -> Failure:
    """Counts as no response. A proxy may return any status for a request that it has already forwarded."""
    message = f"{route}: the response, with status {status}, is not from a Holdfast node"
    return Failure(UnreachableError(message) if status >= 500 else ForeignResponseError(message), is_uncertain=True)


def _problem(response: Response, body: bytes) -> Failure | None:
    """Classifies a problem document by its status and its fields, so that unknown codes need no special case."""
    try:
        error = from_problem(json.loads(body))
        retry_after = float(error.problem.get("retry_after_ms") or 0) / 1000
    except (LookupError, TypeError, ValueError, RecursionError):
        return None
    # Other servers have errors with a code and a status too.
    is_from_node = "cluster-id" in response.headers or "applied" in error.problem
    if error.status != (status := response.status_code) or not is_from_node:
        return None
    if not retry_after and (seconds := response.headers.get("retry-after", "")).isdecimal():
        retry_after = float(seconds)
    if error.applied == "unknown" or error.code == "idempotency-in-flight":
        may_retry = error.code == "outcome-unknown" or error.problem.get("retryable") is True
        is_final = not may_retry or error.problem.get("replayable") is False
        return Failure(error, is_final=is_final, is_uncertain=True, retry_after=retry_after)
    is_transient = error.retryable and (status == 429 or (status >= 500 and status != 507))
    return Failure(error, is_final=not is_transient, is_throttled=status == 429, retry_after=retry_after)
