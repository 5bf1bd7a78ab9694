"""The helper for the tests of programs."""

import asyncio
import os
import socket
import subprocess
import sys

import pytest
from nodes import BINARY, TIMEOUT, eventually

import holdfast
from holdfast.testing import Node

EXAMPLE = """
import holdfast
import pytest

pytest_plugins = ["holdfast.testing.fixtures"]


def test_a_lost_lock_cannot_write(holdfast_node):
    client = holdfast_node.client()
    lock = client.lock("report").acquire()
    holdfast_node.revoke("report")
    with pytest.raises(holdfast.StaleTokenError):
        client.put("report/status", "ready", guard=lock.guard)
"""


@pytest.fixture
def program(monkeypatch):
    if not BINARY:
        pytest.skip("HOLDFAST_BIN is not set")
    monkeypatch.setenv("HOLDFAST_BIN", BINARY)
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(sys.path))


def is_listening(endpoint):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", int(endpoint.rpartition(":")[2]))) == 0


@pytest.mark.usefixtures("program")
def test_a_node_ignores_the_environment_and_revokes_every_holder(monkeypatch):
    async def read():
        async with node.async_client() as client:
            return await client.get("k")

    monkeypatch.setenv("HOLDFAST_NAMESPACE", "other")
    monkeypatch.setenv("HOLDFAST_LOG_LEVEL", "no such level")
    with Node() as node:
        client = node.client()
        readers = [client.lock("a/b", shared=True, ttl=3).acquire() for _ in range(2)]
        client.put("k", "v", guard=readers[0].guard)
        node.revoke("a/b")
        with pytest.raises(holdfast.InvalidRequestError, match=r"'a/b'.* is not held"):
            node.revoke("a/b")
        with pytest.raises(holdfast.ProblemError, match="namespace-not-found"):
            node.revoke("a/b", namespace="other")
        assert all(reader.lost.wait(TIMEOUT) for reader in readers)
        assert asyncio.run(read()).text == "v"
    assert not is_listening(node.endpoint)
    with pytest.raises(holdfast.ClosedError):
        client.get("k")


@pytest.mark.usefixtures("program")
def test_the_fixture_needs_one_line(tmp_path):
    (tmp_path / "test_example.py").write_text(EXAMPLE)
    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=tmp_path, timeout=4 * TIMEOUT, check=True)


@pytest.mark.usefixtures("program")
def test_a_node_does_not_outlive_a_killed_test():
    test = "import os, holdfast.testing as t; node = t.Node(); print(node.endpoint, flush=True); os._exit(0)"
    endpoint = subprocess.check_output([sys.executable, "-c", test], text=True, timeout=4 * TIMEOUT).strip()
    eventually(lambda: not is_listening(endpoint))


def test_a_program_that_is_missing_or_fails_is_reported(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(holdfast.SetupError, match=r"HOLDFAST_BIN.*PATH"):
        Node()
    (tmp_path / "holdfast").write_text("#!/bin/sh\necho the disk is full >&2\nexit 3\n")
    (tmp_path / "holdfast").chmod(0o755)
    with pytest.raises(holdfast.SetupError, match="the disk is full"):
        Node()
