"""One HTTP/1.1 connection. h11 implements the protocol, and asyncio the socket and TLS."""

import asyncio
import base64
import ipaddress
import socket
import ssl
from contextlib import suppress
from dataclasses import dataclass
from typing import cast

import h11

from . import _clock, _compat
from ._settings import Route
from ._url import Url

_CONNECT_TIMEOUT = 2.0
"""For TCP, and again for TLS."""
_ADDRESS_TIMEOUT_MIN = 0.5
"""The addresses of a host share the timeout, but each gets at least this."""
_IDLE_SECONDS_MAX = 30
_UNREAD_BYTES_MAX = 256 << 10
"""Beyond this, a stream that is not read stops reading from its socket."""
_HEAD_BYTES_MAX = 100 << 10


class HttpError(OSError):
    """The other side has broken off, or does not speak HTTP."""


class ConnectError(OSError):
    """No byte of the request was sent."""


@dataclass
class Response:
    status_code: int
    headers: dict[str, str]
    """The names are in lower case."""

    @property
    def is_success(self) -> bool:
        return 200 <= self.status_code < 300


async def _addresses(url: Url) -> list[str]:
    with suppress(ValueError):
        return [str(ipaddress.ip_address(url.host))]
    found = await asyncio.get_running_loop().getaddrinfo(url.host, url.port, type=socket.SOCK_STREAM)
    return list(dict.fromkeys(str(address[0]) for *_, address in found))


class Connection(asyncio.Protocol):
    """Connects with its first request. It must be closed after any error or cancellation."""

    def __init__(self, route: Route, context: ssl.SSLContext, server_name: str | None) -> None:
        self.route = route
        self.context = context
        self._server_name = server_name
        self._socket: asyncio.Transport | None = None
        self._transport: asyncio.Transport | None = None
        """The socket, or TLS on top of it."""
        self._http = h11.Connection(h11.CLIENT, _HEAD_BYTES_MAX)
        self._arrival: asyncio.Future[None] | None = None
        self._unread_bytes = 0
        self._has_ended = False
        self._error: Exception | None = None
        self._idle_since: float | None = None

    @property
    def is_reusable(self) -> bool:
        is_fresh = self._idle_since is not None and _clock.now() < self._idle_since + _IDLE_SECONDS_MAX
        # Anything that arrives between two requests, such as a 408 before a close, is not a response to the next one.
        return is_fresh and not self._has_ended and not self._unread_bytes

    async def request(self, head: h11.Request, body: bytes) -> Response:
        """Returns once the headers of the response have arrived."""
        if not self._transport:
            try:
                await self._connect()
            except (OSError, UnicodeError, asyncio.TimeoutError) as error:
                raise ConnectError(str(error) or "timed out while connecting") from error
        self._idle_since = None
        return await self._exchange(head, body)

    async def read(self) -> bytes:
        """Returns the next part of the response's body, or nothing at its end."""
        while isinstance(event := await self._next_event(), h11.Data):
            if event.data:
                return bytes(event.data)
        if self._http.our_state is self._http.their_state is h11.DONE:
            self._http.start_next_cycle()
            self._idle_since = _clock.now()
            self._resume_reading()
            self._unread_bytes = len(self._http.trailing_data[0])
        return b""

    def close(self) -> None:
        """The socket closes in the next turn of the event loop."""
        self._has_ended = True
        if self._socket:
            self._socket.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._http.receive_data(data)
        self._unread_bytes += len(data)
        if self._unread_bytes > _UNREAD_BYTES_MAX and self._transport:
            self._transport.pause_reading()
        self._wake()

    def connection_lost(self, exc: Exception | None) -> None:
        self._has_ended = True
        self._error = exc
        self._wake()

    async def _connect(self) -> None:
        loop = asyncio.get_running_loop()
        url = self.route.url
        async with _compat.timeout(_CONNECT_TIMEOUT):
            plain = await self._connect_socket(self.route.proxy or url)
        self._transport = plain
        if self.route.proxy:
            await self._open_tunnel(self.route.proxy)
        if url.scheme == "https":
            name = self._server_name or url.host
            async with _compat.timeout(_CONNECT_TIMEOUT):
                self._transport = await loop.start_tls(plain, self, self.context, server_hostname=name)

    async def _connect_socket(self, url: Url) -> asyncio.Transport:
        """Tries the addresses in turn. uvloop cannot race them, and asyncio leaks a socket if a race is cancelled."""
        loop = asyncio.get_running_loop()
        *earlier, last = await _addresses(url)
        share = max(_CONNECT_TIMEOUT / (len(earlier) + 1), _ADDRESS_TIMEOUT_MIN)
        for address in earlier:
            with suppress(OSError, asyncio.TimeoutError):
                async with _compat.timeout(share):
                    return (await loop.create_connection(lambda: self, address, url.port))[0]
        return (await loop.create_connection(lambda: self, last, url.port))[0]

    async def _open_tunnel(self, proxy: Url) -> None:
        target = self.route.url.host_and_port
        headers = [("Host", target)]
        if proxy.credentials:
            headers.append(("Proxy-Authorization", "Basic " + base64.b64encode(proxy.credentials.encode()).decode()))
        response = await self._exchange(h11.Request(method="CONNECT", target=target, headers=headers), b"")
        if not response.is_success:
            raise HttpError(f"the proxy has responded with status {response.status_code}")
        self._http = h11.Connection(h11.CLIENT, _HEAD_BYTES_MAX)

    async def _exchange(self, head: h11.Request, body: bytes) -> Response:
        if self._has_ended or not self._transport:
            raise self._error or HttpError("the connection was closed")
        events: list[h11.Event] = [head, h11.Data(body)] if body else [head]
        self._transport.write(b"".join([self._http.send(event) or b"" for event in [*events, h11.EndOfMessage()]]))
        # A response with a status of 1xx may come first.
        while not isinstance(event := await self._next_event(), h11.Response):
            pass
        headers: dict[str, str] = {}
        for raw_name, raw_value in event.headers.raw_items():
            name = raw_name.decode().lower()
            value = raw_value.decode(errors="replace")
            headers[name] = f"{headers[name]}, {value}" if name in headers else value
        return Response(event.status_code, headers)

    async def _next_event(self) -> object:
        try:
            while (event := self._http.next_event()) is h11.NEED_DATA:
                if not self._has_ended:
                    self._resume_reading()
                    self._arrival = asyncio.get_running_loop().create_future()
                    await self._arrival
                elif self._error or self._http.their_state is not h11.SEND_BODY:
                    raise HttpError(str(self._error or "the connection was closed without a response"))
                else:
                    # This is the end of a body without a length, and an error for any other.
                    self._http.receive_data(b"")
        except h11.RemoteProtocolError as error:
            raise HttpError(str(error)) from error
        return event

    def _resume_reading(self) -> None:
        if self._unread_bytes > _UNREAD_BYTES_MAX and self._transport and not self._has_ended:
            self._transport.resume_reading()
        self._unread_bytes = 0

    def _wake(self) -> None:
        if self._arrival and not self._arrival.done():
            self._arrival.set_result(None)
