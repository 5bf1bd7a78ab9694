import os
import secrets
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from types import SimpleNamespace

import httpx
import pytest
from fake import DROP, Fake
from nodes import api, eventually, free_ports, running, serving

import holdfast
from holdfast import _clock, _settings


@pytest.fixture(autouse=True)
def _isolated(monkeypatch, tmp_path):
    for name in [name for name in os.environ if name.upper().startswith(("HOLDFAST_", "HTTPS_PROXY", "NO_PROXY"))]:
        monkeypatch.delenv(name)
    monkeypatch.setattr(_settings, "POD_DIR", tmp_path / "no-pod")


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    """The URL of an open node that compacts its history at once."""
    retention = ["--compaction-period-ms=100", "--found-history-versions=3", "--found-history-ms=1"]
    with serving(tmp_path_factory.mktemp("node") / "data", *retention) as (_, url, node_id), api(url) as http:
        http.post("/cluster/bootstrap", json={"node_id": node_id}).raise_for_status()
        yield url


@pytest.fixture(scope="session")
def secure(tmp_path_factory):
    """A node that enforces access control, with its CA file and admin token file."""
    directory, port = tmp_path_factory.mktemp("secure"), free_ports()
    with running("dev", "--secure", "--nodes=1", f"--base-port={port}", f"--data-dir={directory}") as process:
        assert process.stdout.readline(), "the node has exited"
        url, ca, token = f"https://127.0.0.1:{port}", *(next(directory.rglob(n)) for n in ("ca.crt", "admin.token"))
        headers = {"Authorization": f"Bearer {token.read_text().strip()}"}
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(ca)
        with api(url, verify=context, headers=headers) as admin:
            eventually(lambda: admin.get("/namespaces/default").is_success)
            yield SimpleNamespace(url=url, ca=ca, token=token, admin=admin)


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda *args, **options: stack.enter_context(holdfast.Client(*args, **options))


@pytest.fixture
def client(node, connect):
    return connect(node)


@pytest.fixture(scope="session")
def http(node):
    with api(node) as http:
        yield http


@pytest.fixture
def fake():
    with ExitStack() as stack:

        def start(respond):
            server = Fake(respond)
            stack.callback(server.stop)
            return server

        yield start


@pytest.fixture
def forward(node, http):
    """Lets the node respond to the request that a fake server has received."""

    def send(request):
        response = http.send(
            httpx.Request(request.method, node + request.path, headers=request.headers.items(), content=request.body)
        )
        headers = {"ETag": response.headers.get("ETag", ""), "Cluster-Id": response.headers["Cluster-Id"]}
        return response.status_code, response.content, headers

    return send


@pytest.fixture
def lossy(forward, fake):
    """A proxy to the node that loses the first response to each distinct write."""
    seen = set()

    def respond(request):
        response = forward(request)
        identity = (request.method, request.path, request.headers["Idempotency-Key"])
        if request.method != "GET" and identity not in seen:
            seen.add(identity)
            return DROP
        return response

    return fake(respond)


@pytest.fixture
def clock(monkeypatch):
    """Lets a test move the lease clock forward, as a suspend does."""
    real, clock = _clock.now, SimpleNamespace(skipped=0)
    monkeypatch.setattr(_clock, "now", lambda: real() + clock.skipped)
    monkeypatch.setattr(_clock, "SLICE", 0.01)
    return clock


@pytest.fixture
def name():
    """A lock name that no other test uses."""
    return secrets.token_hex(8)


@pytest.fixture
def threads():
    with ThreadPoolExecutor(8) as threads:
        yield threads
