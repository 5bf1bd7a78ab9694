"""A real node for the tests of a program that uses Holdfast. `holdfast.testing.fixtures` has it as a pytest fixture."""

import json
import os
import shutil
import subprocess
import tempfile
import threading
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from typing import IO, Any

from .._async import AsyncClient
from .._blocking import Client
from .._compat import Self, Unpack
from .._errors import InvalidRequestError, SetupError, from_problem
from .._settings import ClientOptions
from .._wire import path

__all__ = ["Node"]

_ARGUMENTS = ["dev", "--nodes", "1", "--base-port", "0", "--output", "json", "--stop-with-stdin"]
_TIMEOUT = 60.0


class Node:
    """An empty cluster of one node, on free ports of this machine. It serves once the constructor has returned.

    The program is `HOLDFAST_BIN`, or else `holdfast` on the PATH. The node also stops if this process is killed.
    """

    def __init__(self) -> None:
        command = [_find_program(), *_ARGUMENTS]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")}
        with ExitStack() as stack:
            # A pipe would fill up, and then block the node.
            errors = stack.enter_context(tempfile.TemporaryFile("a+", errors="replace"))
            try:
                process = subprocess.Popen(
                    command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors
                )
            except OSError as error:
                raise SetupError(f"cannot start {command[0]}: {error}") from error
            stack.callback(_stop, process)
            self.endpoint: str = _read_endpoint(process, errors)
            """The URL of the node, as for `HOLDFAST_ENDPOINT`."""
            self._stack = stack.pop_all()

    def client(self, **options: Unpack[ClientOptions]) -> Client:
        """Returns a new client, which ignores the environment's settings and is closed with the node."""
        return self._stack.enter_context(Client(self.endpoint, **options))

    def async_client(self, **options: Unpack[ClientOptions]) -> AsyncClient:
        """Returns a new client, which ignores the environment's settings. Close it on its event loop."""
        return AsyncClient(self.endpoint, **options)

    def revoke(self, lock: str, *, namespace: str = "default") -> None:
        """Takes a lock away from its holders, or raises InvalidRequestError if it has none.

        Their guarded writes fail from now on. They notice the loss at their next keepalive, within a fifth of the TTL.
        Only then can another client get the lock.
        """
        target = path("namespaces", namespace, "locks", lock)
        holders = self._request("GET", target)["holders"]
        if not holders:
            raise InvalidRequestError(f"the lock {lock!r} in the namespace {namespace!r} is not held")
        for holder in holders:
            body = {"fencing_token": holder["fencing_token"], "reason": "revoked by a test"}
            self._request("POST", f"{target}/force-release", body)

    def stop(self) -> None:
        """Closes the clients from `client`, stops the node and removes its data."""
        self._stack.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _request(self, method: str, target: str, body: object = None) -> Any:
        with closing(HTTPConnection(self.endpoint.removeprefix("http://"), timeout=_TIMEOUT)) as connection:
            if body is None:
                connection.request(method, target)
            else:
                connection.request(method, target, json.dumps(body), {"Content-Type": "application/json"})
            response = connection.getresponse()
            content = response.read()
        if response.status >= 300:
            raise from_problem(json.loads(content))
        return json.loads(content) if content else None


def _find_program() -> str:
    if program := os.environ.get("HOLDFAST_BIN") or shutil.which("holdfast"):
        return program
    raise SetupError("cannot find the program: set HOLDFAST_BIN, or put holdfast on the PATH")


def _read_endpoint(process: "subprocess.Popen[bytes]", errors: IO[str]) -> str:
    timer = threading.Timer(_TIMEOUT, process.kill)
    timer.start()
    try:
        line = process.stdout.readline() if process.stdout else b""
    finally:
        timer.cancel()
    with suppress(LookupError, TypeError, ValueError):
        return str(json.loads(line)["endpoint"])
    _stop(process)
    errors.seek(0)
    raise SetupError(f"the node did not start (exit code {process.returncode}): {errors.read().strip()}")


def _stop(process: "subprocess.Popen[bytes]") -> None:
    with process:
        process.terminate()  # Closing its input is not enough, because a forked child may have the pipe too.
        try:
            process.wait(_TIMEOUT)
        finally:
            process.kill()
