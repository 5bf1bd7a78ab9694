"""The forms of HTTP/1.1 that a proxy may use, and the reuse of connections."""

import asyncio
import socket
import threading
from contextlib import closing, suppress

import pytest

import holdfast
from holdfast._url import Url

HEAD = b'HTTP/1.1 200 OK\r\ncluster-id: a\r\nETAG: "7"\r\n'
WHOLE = HEAD + b"Content-Length: 5\r\n\r\nvalue"


@pytest.fixture
def serve():
    """Starts a server that sends the same bytes for each request. Returns its URL, and the connections that it got."""
    listener = socket.create_server(("127.0.0.1", 0))
    connections = []

    def run(response, closes):
        with suppress(OSError):
            while True:
                connections.append(listener.accept()[0])
                with connections[-1] as connection, suppress(ConnectionError):
                    while connection.recv(65536):
                        connection.sendall(response)
                        if closes:
                            break

    def start(response, *, closes=False):
        threading.Thread(target=run, args=(response, closes), daemon=True).start()
        return f"http://127.0.0.1:{listener.getsockname()[1]}", connections

    with listener:
        yield start
        listener.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize(
    ("response", "closes", "expected_connections"),
    [
        (WHOLE, False, 1),
        (b"HTTP/1.1 103 Early Hints\r\n\r\n" + WHOLE, False, 1),
        (HEAD + b"Transfer-Encoding: chunked\r\n\r\n2\r\nva\r\n3\r\nlue\r\n0\r\n\r\n", False, 1),
        (HEAD + b"\r\nvalue", True, 3),
        (HEAD + b"Connection: close\r\nContent-Length: 5\r\n\r\nvalue", False, 3),
        (WHOLE + WHOLE.replace(b"value", b"wrong"), False, 3),
    ],
    ids=["length", "informational", "chunks", "until the end", "close", "a response too many"],
)
def test_a_connection_is_reused_only_after_exactly_one_response(serve, connect, response, closes, expected_connections):
    url, connections = serve(response, closes=closes)
    client = connect(url)
    assert [client.get("k").value for _ in range(3)] == [b"value"] * 3
    assert len(connections) == expected_connections


@pytest.mark.parametrize(
    "response",
    [WHOLE[:-1], HEAD, HEAD + b"Transfer-Encoding: chunked\r\n\r\n5\r\nvalue\r\n", b"SSH-2.0\r\n\r\n", b""],
)
def test_a_part_of_a_response_is_no_value(serve, connect, response):
    url, _ = serve(response, closes=True)
    with pytest.raises(holdfast.UnreachableError):
        connect(url, deadline=0.3).get("k")


def test_a_large_value_passes_in_both_directions(client, name):
    value = bytes(range(256)) * 4096
    for _ in range(2):
        client.put(name, value)
        assert client.get(name).value == value


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("HTTPS://Node.invalid:443/", "https://node.invalid"),
        ("node.invalid/a/../b/.", "http://node.invalid/b"),
        ("[::1]:7700/base/\u00e4/", "http://[::1]:7700/base/%C3%A4"),
        ("b\u00fccher.invalid:8080", "http://xn--bcher-kva.invalid:8080"),
    ],
)
def test_a_url_has_one_form(text, expected):
    assert str(Url.parse(text, "http")) == expected


@pytest.mark.parametrize("library", ["asyncio", "uvloop"])
def test_each_address_of_a_host_is_tried_on_any_event_loop(serve, library):
    url, _ = serve(WHOLE)

    async def resolve(_host, port, **_):
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (host, port)) for host in ["127.0.0.2", "127.0.0.1"]]

    class Loop(pytest.importorskip("uvloop").Loop if library == "uvloop" else asyncio.SelectorEventLoop):
        getaddrinfo = staticmethod(resolve)

    async def read():
        async with holdfast.AsyncClient(url.replace("127.0.0.1", "localhost")) as client:
            return (await client.get("k")).value

    with closing(Loop()) as loop:
        assert loop.run_until_complete(read()) == b"value"
