"""Real nodes, from the binary that HOLDFAST_BIN names."""

import os
import random
import socket
import subprocess
import time
from contextlib import ExitStack, contextmanager

import httpx
import pytest

BINARY = os.environ.get("HOLDFAST_BIN")
TIMEOUT = 30


def eventually(condition):
    """Polls until the condition returns a true value, and returns that."""
    deadline = time.monotonic() + TIMEOUT
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.01)
    return value


def free_ports():
    """Returns the first of four free ports below the ephemeral range."""
    while True:
        base = random.randrange(20_000, 30_000, 10)
        try:
            with ExitStack() as stack:
                for port in range(base, base + 4):
                    stack.enter_context(socket.socket()).bind(("127.0.0.1", port))
        except OSError:
            continue
        return base


@contextmanager
def running(*arguments):
    if not BINARY:
        pytest.skip("HOLDFAST_BIN is not set")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")}
    command = [BINARY, *map(str, arguments), "--log-level=error"]
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def serving(directory, *flags):
    """Runs a node that has no cluster yet. Yields its process, its URL and its id."""
    base = free_ports()
    ports = [f"--{name}-addr=127.0.0.1:{base + n}" for n, name in enumerate(["api", "peer", "gossip", "ops"])]
    url = f"http://127.0.0.1:{base}"
    with running("serve", f"--name=n{base}", f"--data-dir={directory}", *ports, *flags) as process, api(url) as http:

        def node_id():
            assert process.poll() is None, "the node has exited"
            try:
                return http.get("/cluster").json().get("node_id")
            except httpx.TransportError:
                return None

        yield process, url, eventually(node_id)


def api(url, **options):
    return httpx.Client(base_url=f"{url}/v1", **{"trust_env": False, "timeout": TIMEOUT} | options)
