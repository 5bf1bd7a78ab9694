"""The driver speaks the protocol of clients/DRIVER.md."""

import json
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.parametrize("flags", [[], ["--async"]])
def test_commands_give_results_failures_and_events(node, flags):
    command, key = [sys.executable, Path(__file__).with_name("driver.py"), *flags], f"driver{len(flags)}"
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as driver:

        def send(op, **fields):
            print(json.dumps({"id": 1, "op": op, **fields}), file=driver.stdin, flush=True)
            return json.loads(driver.stdout.readline())

        assert send("connect", endpoints=[node])["ok"] == {}
        token = send("lock", handle="a", name=key, ttl_ms=60_000)["ok"]["token"]
        assert send("lock", handle="b", name=key, ttl_ms=60_000)["error"]["code"] == "lock-held"
        revision = send("put", key=key, value="v", guard={"lock": key, "token": token})["ok"]["mod_revision"]
        assert send("release", handle="a")["ok"] == {}
        assert send("held", handle="a")["ok"] == {"held": False}
        assert send("held", handle="b")["error"]["kind"] == "invalid"
        assert send("watch", handle="w", prefix=key, from_revision=revision)["ok"] == {}
        event = json.loads(driver.stdout.readline())
        assert (event["event"], event["revision"], event["changes"][0]["value"]) == ("change", revision, "v")
    assert driver.returncode == 0
