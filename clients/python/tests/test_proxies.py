"""Servers between the client and its nodes."""

import asyncio
import select
import socket
import socketserver
import threading
from contextlib import suppress

import pytest
from fake import events, foreign, script
from nodes import TIMEOUT, eventually
from test_renewal import SHARED, healthy, keepalives
from test_streams import change, keys, state

import holdfast
from holdfast._settings import Settings

STATUSES = [200, 204, 307, 401, 404, 502]


@pytest.mark.parametrize("status", STATUSES)
def test_an_endpoint_at_which_something_else_responds_is_skipped(fake, node, connect, name, status):
    def client():
        return connect([other.url, node])

    other = fake(script(foreign(status)))
    client().put(f"{name}/k", "v")
    assert client().get(f"{name}/k").text == "v"
    assert client().lock(name).acquire().held
    assert keys(client().watch(name).next(TIMEOUT)) == [f"{name}/k"]
    assert client().config(name)["k"] == "v"
    assert len(other.requests) >= 5


def test_a_call_that_reaches_no_node_says_so(fake, connect):
    server = fake(script(foreign(404)))
    with pytest.raises(holdfast.ProtocolError, match="status 404, is not from a Holdfast node") as caught:
        connect(server.url, deadline=2).put("k", "v")
    assert caught.value.applied == "unknown"


def test_such_a_response_leads_to_no_keepalives_for_single_sessions(fake, connect, clock):
    server = fake(lambda request: foreign(404) if request.method == "POST" else healthy(request))
    client = connect(server.url)
    sessions = [client.session(600).acquire() for _ in range(3)]
    for skipped in (200, 240):  # The second ends the first call.
        clock.skipped = skipped
        count = len(server.requests)
        eventually(lambda count=count: len(server.requests) > count + 8)
    assert set(keepalives(server)) == {SHARED}
    assert all(0 < session.remaining < 400 for session in sessions)


def test_an_established_watch_outlasts_such_responses(fake, connect, clock):
    responses = script(events(state(1, "x")), *[foreign(404)] * 4, events(change(2)))

    def respond(request):
        clock.skipped += 20 * (1 < len(server.requests) < 6)
        return responses(request)

    server = fake(respond)
    watch = connect(server.url).watch()
    assert [keys(watch.next(TIMEOUT)), keys(watch.next(TIMEOUT))] == [["x"], ["k2"]]


def test_every_path_with_an_encoded_character_is_repeated(fake, connect):
    server = fake(script((204, b"")))
    client = connect(server.url)
    client.delete("plain/key")
    client.delete("a?b")
    assert [request.headers["Holdfast-Path"] for request in server.requests] == [None, server.requests[1].path]


def test_a_response_that_is_arriving_is_not_hedged():
    async def serve(reader, writer):
        connections.append(writer)
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 201 Created\r\nCluster-Id: c\r\nContent-Length: 46\r\n\r\n")
        for _ in range(30):
            writer.write(b" ")
            await asyncio.sleep(0.05)
        writer.write(b'{"ttl_ms":60000}')
        writer.close()

    async def run():
        async with await asyncio.start_server(serve, "127.0.0.1") as server:
            client = holdfast.AsyncClient(f"127.0.0.1:{server.sockets[0].getsockname()[1]}", attempt_timeout=TIMEOUT)
            await client.session(60).acquire()
            await client.close(keep_sessions=True)

    connections = []
    asyncio.run(run())
    assert len(connections) == 1


@pytest.mark.parametrize(
    ("variables", "proxied"),
    [
        ({}, []),
        ({"HTTPS_PROXY": "http://user:secret@proxy.invalid:3128"}, ["a.one.invalid", "b.two.invalid"]),
        ({"https_proxy": "proxy.invalid:3128", "no_proxy": "other, .ONE.invalid,"}, ["b.two.invalid"]),
        ({"HTTPS_PROXY": "proxy.invalid:3128", "NO_PROXY": "*"}, []),
        ({"HTTPS_PROXY": "socks5://proxy.invalid"}, []),
    ],
)
def test_secure_endpoints_are_listed_again_with_the_proxy(monkeypatch, variables, proxied):
    for variable, value in variables.items():
        monkeypatch.setenv(variable, value)
    direct = ["https://a.one.invalid", "http://plain.invalid", "https://b.two.invalid"]
    routes = list(map(str, Settings(direct, {}).routes))
    assert routes == direct + [f"https://{host} through proxy.invalid:3128" for host in proxied]


class Tunnel(socketserver.StreamRequestHandler):
    """Connects to the server's `target`, whichever address the client asks for."""

    def handle(self):
        self.server.requests.append(b"".join(iter(self.rfile.readline, b"\r\n")).decode())
        with suppress(OSError), socket.create_connection(self.server.target) as upstream:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            peers = {upstream: self.request, self.request: upstream}
            while data := (source := select.select(list(peers), [], [])[0][0]).recv(65536):
                peers[source].sendall(data)


@pytest.fixture
def tunnel(secure, monkeypatch):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Tunnel) as server:
        server.daemon_threads = True
        server.requests = []
        server.target = ("127.0.0.1", int(secure.url.rpartition(":")[2]))
        monkeypatch.setenv("HTTPS_PROXY", f"http://user:secret@127.0.0.1:{server.server_address[1]}")
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        yield server
        server.shutdown()


def test_a_node_that_only_the_proxy_reaches_is_verified_and_used(secure, tunnel, connect, name):
    options = {"ca_file": secure.ca, "token_file": secure.token}
    assert connect(secure.url, **options).get("none") is None
    assert not tunnel.requests
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{refusing.getsockname()[1]}"
        with connect(address, server_name="localhost", **options).lock(name) as lock:
            assert lock.held
        assert tunnel.requests[0].startswith(f"CONNECT {address} ")
        assert "Proxy-Authorization: Basic" in tunnel.requests[0]
        with pytest.raises(holdfast.HoldfastError):
            connect(address, server_name="other.invalid", deadline=1, **options).get("none")
