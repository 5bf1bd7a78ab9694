"""Generates a client from a node's OpenAPI document with openapi-python-client, and uses it against that node.

The arguments are the URL of the node's API and an empty directory.
"""

import importlib
import io
import subprocess
import sys
from typing import Any

url, directory = sys.argv[1:]
generate = ["openapi-python-client", "generate", "--fail-on-warning", "--meta", "none"]
subprocess.run([*generate, "--url", f"{url}/openapi.json", "--output-path", "generated"], cwd=directory, check=True)
sys.path.insert(0, directory)
models = importlib.import_module("generated.models")
types = importlib.import_module("generated.types")
client = importlib.import_module("generated").Client(url, raise_on_unexpected_status=True)


def call(operation: str, *path: str, **options: Any) -> Any:
    """Send a request, and return the parsed response."""
    module = importlib.import_module(f"generated.api.{operation}")
    return module.sync_detailed(*path, client=client, **options).parsed


own_session = models.ClaimRequestType1(ttl_ms=60_000)
held = call("locks.claim_lock", "default", "jobs/nightly", body=own_session)
assert isinstance(held, models.ClaimViewHeld), held
assert call("locks.get_lock", "default", "jobs/nightly").last_token == held.fencing_token
problem = call("locks.claim_lock", "default", "jobs/nightly", body=own_session)
assert problem.code == "lock-held" and problem.holders[0].fencing_token == held.fencing_token, problem

assert call("sessions.create_session", "worker", body=models.SessionRequest(ttl_ms=60_000)).id == "worker"
waiting = models.ClaimRequestType0(session="worker", wait_ms=1, keep_waiting=True)
queued = call("locks.claim_lock_as", "default", "jobs/nightly", "next", body=waiting)
assert isinstance(queued, models.ClaimViewQueued) and queued.position == 1, queued
call("locks.release_claim", "default", "jobs/nightly", held.claim)
(claim,) = call("sessions.renew_session", "worker").claims
assert claim.lock == "jobs/nightly" and claim.fencing_token > held.fencing_token, claim

lock_set = models.LockSetRequest(session="worker", locks=[models.SetLock(name="a")])
assert call("locks.claim_lock_set", "default", "set", body=lock_set).locks[0].fencing_token > claim.fencing_token
assert call("elections.campaign", "default", "scheduler", body=own_session).state == "held"

value = b"\xffnot text"
call("configuration.put_config", "default", "app/raw", body=types.File(io.BytesIO(value)))
assert call("configuration.get_config", "default", "app/raw").payload.read() == value
put = models.TxnOpType0(put=models.TxnPutType0(key="app/color", value="blue"))
written = call("configuration.transact", "default", body=models.TxnRequest(success=[put]))
assert written.results[0].put.version == 1, written
assert call("configuration.list_config", "default", prefix="app/c", values=True).items[0].value == "blue"
assert call("configuration.get_config_history", "default", "app/color").versions[0].value == "blue"

assert call("cluster.get_cluster").phase == "serving"
assert call("cluster.back_up").payload.read().startswith(b"holdfast backup\n")
